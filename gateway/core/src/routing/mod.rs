//! Builds the axum routers of the gateway's APIs, with the rules that these share with S3.
//!
//! - **A path is decoded before it is routed,** because that is what a signature covers. `users%2Fann` is `users/ann`.
//!   Nothing else is normalized: `..` and empty segments are ordinary segments.
//! - **Each method has its own [`axum::Router`].** A GET route therefore does not serve HEAD, and `POST keys/rotate`
//!   does not hide `GET keys/{key}`.
//! - **axum never writes a response.** A request without a route goes to the fallback, and the extractors in
//!   [`extract`] fail with an [`S3Error`].

pub mod extract;
pub mod response;

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use cairn_gateway_admin_types::call::AdminRouteSpec;
use cairn_gateway_protocol::error::{Code, S3Error};
use futures::future::BoxFuture;
use http::Uri;
use tower::util::BoxCloneSyncService;
use tower::{Layer, Service, ServiceExt, service_fn};

use self::extract::RawPathParams;
use crate::request::HandlerResult;

/// All methods. The last stands for every method that is not named.
pub const ANY_METHOD: &[&str] = &["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "*"];
pub const READ_METHODS: &[&str] = &["GET", "HEAD"];
pub const NON_READ_METHODS: &[&str] = ANY_METHOD.split_at(READ_METHODS.len()).1;
pub const GET: &[&str] = &["GET"];
pub const POST: &[&str] = &["POST"];

/// More segments than any route has.
const MAX_SEGMENTS: usize = 16;

/// A handler, or a layer around one.
pub type RouteService = BoxCloneSyncService<Request, Response, Infallible>;

struct RouteEntry {
    methods: Vec<&'static str>,
    /// The path with its parameters in braces.
    pattern: String,
    /// What axum matches: `pattern`, or a path for each fixed value of a parameter.
    paths: Vec<String>,
    service: RouteService,
}

/// A list of routes. Paths have no leading slash, and a last parameter `{*name}` takes the rest of the path.
#[must_use]
pub struct RouterBuilder {
    entries: Vec<RouteEntry>,
    fallback: RouteService,
    min_segments: usize,
}

impl Default for RouterBuilder {
    /// No routes, and `MethodNotAllowed` as the fallback.
    fn default() -> Self {
        let fallback = into_route_service(async || S3Error::new(Code::MethodNotAllowed));
        Self { entries: Vec::new(), fallback, min_segments: 0 }
    }
}

impl RouterBuilder {
    /// Extends shorter paths with empty segments, so that `users` equals `users/`.
    pub fn with_min_segments(self, min_segments: usize) -> Self {
        Self { min_segments, ..self }
    }

    pub fn route<T: 'static>(self, methods: &[&'static str], path: &str, handler: impl Handler<T, ()>) -> Self {
        self.add_entry(methods, path, vec![path.to_owned()], into_route_service(handler))
    }

    /// Binds a route of the list that the clients and the OpenAPI document use.
    pub fn bind<T: 'static>(self, route: AdminRouteSpec, handler: impl Handler<T, ()>) -> Self {
        self.add_entry(&[route.method], route.path, route.paths(), into_route_service(handler))
    }

    /// Like [`Self::bind`], but the last parameter may contain slashes.
    pub fn bind_with_rest<T: 'static>(self, route: AdminRouteSpec, handler: impl Handler<T, ()>) -> Self {
        let path = route.path.rsplit_once('{').map(|(start, name)| format!("{start}{{*{name}"));
        self.add_entry(&[route.method], route.path, path.into_iter().collect(), into_route_service(handler))
    }

    pub fn fallback<T: 'static>(self, handler: impl Handler<T, ()>) -> Self {
        Self { fallback: into_route_service(handler), ..self }
    }

    /// Adds the routes of `other`. The fallback stays.
    pub fn merge(mut self, other: Self) -> Self {
        self.entries.extend(other.entries);
        self
    }

    /// Wraps the routes that were added so far, and the fallback.
    pub fn layer<L>(mut self, layer: L) -> Self
    where
        L: Layer<RouteService, Service: Clone + Send + Sync + 'static>,
        L::Service: Service<Request, Response = Response, Error = Infallible, Future: Send + 'static>,
    {
        for endpoint in self.entries.iter_mut().map(|entry| &mut entry.service).chain([&mut self.fallback]) {
            *endpoint = RouteService::new(layer.layer(endpoint.clone()));
        }
        self
    }

    /// Returns whether `route` is bound.
    pub fn contains(&self, route: &AdminRouteSpec) -> bool {
        self.entries.iter().any(|entry| entry.pattern == route.path && entry.methods == [route.method])
    }

    /// # Panics
    /// Two routes conflict.
    pub fn build(self) -> ApiRouter {
        let router_for_method = |method: &&str| {
            let mut router =
                axum::Router::new().fallback_service(with_path_params(String::new(), self.fallback.clone()));
            for entry in self.entries.iter().filter(|entry| entry.methods.contains(method)) {
                let service = with_path_params(pad_path(&entry.pattern, self.min_segments), entry.service.clone());
                for path in &entry.paths {
                    let path = pad_path(path, self.min_segments);
                    let segments =
                        path.split('/').map(|segment| if segment.is_empty() { EMPTY_SEGMENT } else { segment });
                    router = router.route_service(
                        &segments.flat_map(|segment| ["/", segment]).collect::<String>(),
                        service.clone(),
                    );
                }
            }
            router
        };
        ApiRouter { by_method: ANY_METHOD.iter().map(router_for_method).collect(), min_segments: self.min_segments }
    }

    fn add_entry(mut self, methods: &[&'static str], pattern: &str, paths: Vec<String>, service: RouteService) -> Self {
        self.entries.push(RouteEntry { methods: methods.to_vec(), pattern: pattern.to_owned(), paths, service });
        self
    }
}

/// Built [`RouterBuilder`].
pub struct ApiRouter {
    /// In the order of [`ANY_METHOD`].
    by_method: Vec<axum::Router>,
    min_segments: usize,
}

impl ApiRouter {
    /// Runs the handler for the request's method and the decoded `path`. The handler sees the request's own URI.
    pub fn dispatch(&self, path: &str, mut request: Request) -> BoxFuture<'static, HandlerResult> {
        let method_index =
            ANY_METHOD.iter().position(|method| request.method() == *method).unwrap_or(ANY_METHOD.len() - 1);
        let router = self.by_method[method_index].clone();
        let path = pad_path(path, self.min_segments);
        Box::pin(async move {
            let uri =
                std::mem::replace(request.uri_mut(), to_matchable_path(&path).parse().map_err(|_| Code::InvalidURI)?);
            request.extensions_mut().insert(OriginalTarget { uri, path });
            let Ok(response) = router.oneshot(request).await;
            into_handler_result(response)
        })
    }
}

/// Takes the error out of a response that was converted from one.
///
/// # Errors
/// That error.
pub fn into_handler_result(mut response: Response) -> HandlerResult {
    match response.extensions_mut().remove::<S3Error>() {
        Some(error) => Err(error),
        None => Ok(response),
    }
}

/// What axum sees of an empty segment, and of one that can only be a parameter.
const EMPTY_SEGMENT: &str = "~";
const OPAQUE_SEGMENT: &str = "_";

/// Returns the path that axum matches in place of a decoded one, which may not be a valid URI.
fn to_matchable_path(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let segments = path.split('/').take(MAX_SEGMENTS).map(|segment| match segment.len() {
        0 => EMPTY_SEGMENT,
        ..=64 if segment.bytes().all(is_plain) => segment,
        _ => OPAQUE_SEGMENT,
    });
    segments.flat_map(|segment| ["/", segment]).collect()
}

fn pad_path(path: &str, min_segments: usize) -> String {
    path.to_owned() + &"/".repeat(min_segments.saturating_sub(path.split('/').count()))
}

/// The URI and the decoded path of a request, while axum routes it.
#[derive(Clone)]
struct OriginalTarget {
    uri: Uri,
    path: String,
}

/// Wraps an endpoint, so that its requests have their own URI again, and the values of the parameters in `pattern`.
fn with_path_params(pattern: String, endpoint: RouteService) -> RouteService {
    RouteService::new(endpoint.map_request(move |mut request: Request| {
        if let Some(OriginalTarget { uri, path }) = request.extensions_mut().remove() {
            let segments = pattern.split('/').zip(path.splitn(pattern.split('/').count(), '/'));
            let values = segments.filter(|(name, _)| name.starts_with('{')).map(|(_, value)| value.to_owned());
            request.extensions_mut().insert(RawPathParams(values.collect()));
            *request.uri_mut() = uri;
        }
        request
    }))
}

/// Erases a handler's type first, so that little code is generated for each one.
fn into_route_service<T: 'static>(handler: impl Handler<T, ()>) -> RouteService {
    #[inline(never)]
    fn from_erased_handler(
        handler: Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>,
    ) -> RouteService {
        RouteService::new(service_fn(move |request| futures::FutureExt::map(handler(request), Ok)))
    }
    from_erased_handler(Arc::new(move |request| Box::pin(handler.clone().call(request, ()))))
}

#[cfg(test)]
mod routing_test;
