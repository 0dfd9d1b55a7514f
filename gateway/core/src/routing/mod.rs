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
use cairn_gateway_admin_types::call::Route;
use cairn_gateway_protocol::error::{Code, S3Error};
use futures::future::BoxFuture;
use http::Uri;
use tower::util::BoxCloneSyncService;
use tower::{Layer, Service, ServiceExt, service_fn};

use self::extract::PathParameters;
use crate::request::Reply;

/// All methods. The last stands for every method that is not named.
pub const ANY: &[&str] = &["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "*"];
pub const READ: &[&str] = &["GET", "HEAD"];
pub const NOT_READ: &[&str] = ANY.split_at(READ.len()).1;
pub const GET: &[&str] = &["GET"];
pub const POST: &[&str] = &["POST"];

/// More segments than any route has.
const MAX_SEGMENTS: usize = 16;

/// A handler, or a layer around one.
pub type Endpoint = BoxCloneSyncService<Request, Response, Infallible>;

struct Entry {
    methods: Vec<&'static str>,
    /// The path with its parameters in braces.
    pattern: String,
    /// What axum matches: `pattern`, or a path for each fixed value of a parameter.
    paths: Vec<String>,
    endpoint: Endpoint,
}

/// A list of routes. Paths have no leading slash, and a last parameter `{*name}` takes the rest of the path.
#[must_use]
pub struct Routes {
    entries: Vec<Entry>,
    fallback: Endpoint,
    min_segments: usize,
}

impl Default for Routes {
    /// No routes, and `MethodNotAllowed` as the fallback.
    fn default() -> Self {
        let fallback = endpoint(async || S3Error::new(Code::MethodNotAllowed));
        Self { entries: Vec::new(), fallback, min_segments: 0 }
    }
}

impl Routes {
    /// Extends shorter paths with empty segments, so that `users` equals `users/`.
    pub fn min_segments(self, min_segments: usize) -> Self {
        Self { min_segments, ..self }
    }

    pub fn route<T: 'static>(self, methods: &[&'static str], path: &str, handler: impl Handler<T, ()>) -> Self {
        self.add(methods, path, vec![path.to_owned()], endpoint(handler))
    }

    /// Binds a route of the list that the clients and the OpenAPI document use.
    pub fn bind<T: 'static>(self, route: Route, handler: impl Handler<T, ()>) -> Self {
        self.add(&[route.method], route.path, route.paths(), endpoint(handler))
    }

    /// Like [`Self::bind`], but the last parameter may contain slashes.
    pub fn bind_with_rest<T: 'static>(self, route: Route, handler: impl Handler<T, ()>) -> Self {
        let path = route.path.rsplit_once('{').map(|(start, name)| format!("{start}{{*{name}"));
        self.add(&[route.method], route.path, path.into_iter().collect(), endpoint(handler))
    }

    pub fn fallback<T: 'static>(self, handler: impl Handler<T, ()>) -> Self {
        Self { fallback: endpoint(handler), ..self }
    }

    /// Adds the routes of `other`. The fallback stays.
    pub fn merge(mut self, other: Self) -> Self {
        self.entries.extend(other.entries);
        self
    }

    /// Wraps the routes that were added so far, and the fallback.
    pub fn layer<L>(mut self, layer: L) -> Self
    where
        L: Layer<Endpoint, Service: Clone + Send + Sync + 'static>,
        L::Service: Service<Request, Response = Response, Error = Infallible, Future: Send + 'static>,
    {
        for endpoint in self.entries.iter_mut().map(|entry| &mut entry.endpoint).chain([&mut self.fallback]) {
            *endpoint = Endpoint::new(layer.layer(endpoint.clone()));
        }
        self
    }

    /// Returns whether `route` is bound.
    pub fn contains(&self, route: &Route) -> bool {
        self.entries.iter().any(|entry| entry.pattern == route.path && entry.methods == [route.method])
    }

    /// # Panics
    /// Two routes conflict.
    pub fn build(self) -> Router {
        let of_method = |method: &&str| {
            let mut router = axum::Router::new().fallback_service(routed(String::new(), self.fallback.clone()));
            for entry in self.entries.iter().filter(|entry| entry.methods.contains(method)) {
                let service = routed(padded(&entry.pattern, self.min_segments), entry.endpoint.clone());
                for path in &entry.paths {
                    let path = padded(path, self.min_segments);
                    let segments = path.split('/').map(|segment| if segment.is_empty() { EMPTY } else { segment });
                    router =
                        router.route_service(&segments.flat_map(|it| ["/", it]).collect::<String>(), service.clone());
                }
            }
            router
        };
        Router { by_method: ANY.iter().map(of_method).collect(), min_segments: self.min_segments }
    }

    fn add(mut self, methods: &[&'static str], pattern: &str, paths: Vec<String>, endpoint: Endpoint) -> Self {
        self.entries.push(Entry { methods: methods.to_vec(), pattern: pattern.to_owned(), paths, endpoint });
        self
    }
}

/// Built [`Routes`].
pub struct Router {
    /// In the order of [`ANY`].
    by_method: Vec<axum::Router>,
    min_segments: usize,
}

impl Router {
    /// Runs the handler for the request's method and the decoded `path`. The handler sees the request's own URI.
    pub fn call(&self, path: &str, mut request: Request) -> BoxFuture<'static, Reply> {
        let at = ANY.iter().position(|method| request.method() == *method).unwrap_or(ANY.len() - 1);
        let (router, path) = (self.by_method[at].clone(), padded(path, self.min_segments));
        Box::pin(async move {
            let uri = std::mem::replace(request.uri_mut(), matchable(&path).parse().map_err(|_| Code::InvalidURI)?);
            request.extensions_mut().insert(Original { uri, path });
            let Ok(response) = router.oneshot(request).await;
            into_reply(response)
        })
    }
}

/// Takes the error out of a response that was converted from one.
///
/// # Errors
/// That error.
pub fn into_reply(mut response: Response) -> Reply {
    match response.extensions_mut().remove::<S3Error>() {
        Some(error) => Err(error),
        None => Ok(response),
    }
}

/// What axum sees of an empty segment, and of one that can only be a parameter.
const EMPTY: &str = "~";
const OPAQUE: &str = "_";

/// Returns the path that axum matches in place of a decoded one, which may not be a valid URI.
fn matchable(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let segments = path.split('/').take(MAX_SEGMENTS).map(|segment| match segment.len() {
        0 => EMPTY,
        ..=64 if segment.bytes().all(is_plain) => segment,
        _ => OPAQUE,
    });
    segments.flat_map(|segment| ["/", segment]).collect()
}

fn padded(path: &str, min_segments: usize) -> String {
    path.to_owned() + &"/".repeat(min_segments.saturating_sub(path.split('/').count()))
}

/// The URI and the decoded path of a request, while axum routes it.
#[derive(Clone)]
struct Original {
    uri: Uri,
    path: String,
}

/// Wraps an endpoint, so that its requests have their own URI again, and the values of the parameters in `pattern`.
fn routed(pattern: String, endpoint: Endpoint) -> Endpoint {
    Endpoint::new(endpoint.map_request(move |mut request: Request| {
        if let Some(Original { uri, path }) = request.extensions_mut().remove() {
            let segments = pattern.split('/').zip(path.splitn(pattern.split('/').count(), '/'));
            let values = segments.filter(|(name, _)| name.starts_with('{')).map(|(_, value)| value.to_owned());
            request.extensions_mut().insert(PathParameters(values.collect()));
            *request.uri_mut() = uri;
        }
        request
    }))
}

/// Erases a handler's type first, so that little code is generated for each one.
fn endpoint<T: 'static>(handler: impl Handler<T, ()>) -> Endpoint {
    #[inline(never)]
    fn erased(handler: Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>) -> Endpoint {
        Endpoint::new(service_fn(move |request| futures::FutureExt::map(handler(request), Ok)))
    }
    erased(Arc::new(move |request| Box::pin(handler.clone().call(request, ()))))
}

#[cfg(test)]
mod routing_test;
