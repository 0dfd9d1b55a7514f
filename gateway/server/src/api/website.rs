//! Static website hosting. A request is recognized by its host before anything else is examined. Website hosts have no
//! signatures, S3 operations or Cairn endpoints; they serve only objects that the bucket's policy or ACLs make public.
//!
//! A host name serves either websites or the S3 API, and a website shows only what is public.
//!
//! Source: S3 User Guide, "Website endpoints", "Configuring an index document", "Configuring a custom error document".

use std::sync::LazyLock;

use axum::body::Body;
use cairn_gateway_core::gate;
use cairn_gateway_core::identity::CallerIdentity;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::{ApiRouter, READ_METHODS, RouterBuilder};
use cairn_gateway_ops::dispatch::authorize_and_dispatch;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Operation, RequestTarget};
use cairn_gateway_protocol::table::OPERATION_TABLE;
use cairn_gateway_protocol::url_encoding::push_url_encoded;
use cairn_gateway_protocol::website::WebsiteRequest;
use futures::future::BoxFuture;
use http::header::{ALLOW, AUTHORIZATION, COOKIE, HOST, LOCATION, RANGE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, request};

use super::authenticate;
use super::incoming::IncomingRequest;
use crate::cors::CrossOriginRequest;
use crate::exchange::Exchange;

const WEBSITE_REDIRECT_HEADER: HeaderName = HeaderName::from_static("x-amz-website-redirect-location");

static ROUTER: LazyLock<ApiRouter> = LazyLock::new(|| {
    RouterBuilder::default().route(READ_METHODS, "{*key}", serve_page).fallback(method_not_allowed).build()
});

pub(super) fn handle(incoming: IncomingRequest) -> Result<BoxFuture<'static, HandlerResult>, S3Error> {
    let IncomingRequest { exchange, head, target, body } = incoming;
    let target = RequestTarget::for_website(target.bucket, head.uri.path())?;
    exchange.trail().record_target(&head.method, &target);
    exchange.set_resource(&target.bucket, &target.key);
    let key = target.key.clone();
    Ok(IncomingRequest { exchange, head, target, body }.route_to(&ROUTER, &key))
}

async fn method_not_allowed(method: Method) -> S3Error {
    let error = S3Error::new(Code::MethodNotAllowed).with_detail("Method", method.as_str());
    error.with_detail("ResourceType", "OBJECT").with_header(ALLOW, HeaderValue::from_static("GET, HEAD"))
}

async fn serve_page(IncomingRequest { exchange, head, target, .. }: IncomingRequest) -> HandlerResult {
    let operation = if head.method == Method::HEAD { Operation::HeadObject } else { Operation::GetObject };
    exchange.set_operation_name(operation.as_str());
    authenticate::charge_rate_limit(&exchange.server, &CallerIdentity::anonymous(), "", &head)?;
    let bucket = gate::get_or_load_bucket_rate_limited(&exchange.server.gateway, &target.bucket).await?;
    exchange.lock_facts().bucket.clone_from(&target.bucket);
    exchange.lock_facts().cross_origin =
        CrossOriginRequest::from_request(&head, &target).map(|it| Box::new(it.without_default()));
    let no_website =
        || S3Error::new(Code::NoSuchWebsiteConfiguration).with_detail("BucketName", target.bucket.as_str());
    let website = bucket.website.as_ref().ok_or_else(no_website)?;

    let secure = exchange.server.client_origin(&head).is_some_and(|origin| origin.secure);
    let host = head.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let request = WebsiteRequest { secure, host, key: &target.key, query: head.uri.query() };
    if let Some((status, location)) = website.find_redirect(&request, None) {
        return redirect_response(status, &location);
    }
    let visitor = WebsiteVisitor { exchange: &exchange, head: &head, bucket: &target.bucket };
    let error = match visitor.fetch_object_anonymously(operation, &website.resolve_index_key(&target.key), true).await {
        Ok(page) => return apply_object_redirect(page),
        Err(error) if error.code.status().is_client_error() => error,
        Err(error) => return Err(error),
    };
    let is_missing = matches!(error.code, Code::NoSuchKey | Code::AccessDenied) && !target.key.ends_with('/');
    if is_missing && !target.key.is_empty() {
        // Redirect a directory to its name with a trailing slash, or browsers would resolve relative links wrongly.
        let directory = format!("{}/", target.key);
        if visitor
            .fetch_object_anonymously(Operation::HeadObject, &website.resolve_index_key(&directory), false)
            .await
            .is_ok()
        {
            // A location that starts with two slashes would point to another host.
            let (start, rest) = directory.strip_prefix('/').map_or(("/", &*directory), |rest| ("/%2F", rest));
            let mut location = start.to_owned();
            push_url_encoded(&mut location, rest);
            return redirect_response(302, &location);
        }
    }
    if let Some((status, location)) = website.find_redirect(&request, Some(error.code.status().as_u16())) {
        return redirect_response(status, &location);
    }
    if let Some(key) = &website.error
        && let Ok(mut page) = visitor.fetch_object_anonymously(operation, key, false).await
    {
        exchange.trail().record_page_error(&error);
        *page.status_mut() = error.code.status();
        return Ok(page);
    }
    Err(error)
}

/// An anonymous website visitor.
struct WebsiteVisitor<'a> {
    exchange: &'a Exchange,
    head: &'a request::Parts,
    bucket: &'a str,
}

impl WebsiteVisitor<'_> {
    /// Fetches an object as an anonymous S3 request. Range and conditional headers apply only to the requested page
    /// (`is_requested_page`), not to error documents or index probes.
    async fn fetch_object_anonymously(
        &self,
        operation: Operation,
        key: &str,
        is_requested_page: bool,
    ) -> HandlerResult {
        let route = OPERATION_TABLE.iter().find(|route| route.operation == operation).ok_or(Code::InternalError)?;
        let is_forwarded = |name: &HeaderName| {
            let is_condition = name.as_str().starts_with("if-") || *name == RANGE;
            let is_s3_header = name.as_str().starts_with("x-amz-") || *name == AUTHORIZATION || *name == COOKIE;
            !is_s3_header && (is_requested_page || !is_condition)
        };
        let headers = self.head.headers.iter().filter(|(name, _)| is_forwarded(name));
        let headers: HeaderMap = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
        let request = GatewayRequest {
            id: self.exchange.request_id().into(),
            bucket: self.bucket.to_owned(),
            key: key.to_owned(),
            virtual_host: true,
            peer: self.head.extensions.get().copied(),
            trail: self.exchange.trail(),
            ..GatewayRequest::new_internal(
                CallerIdentity::anonymous(),
                if operation == Operation::HeadObject { Method::HEAD } else { Method::GET },
                headers,
                Body::empty(),
            )
        };
        Box::pin(authorize_and_dispatch(&self.exchange.server.gateway, route, request)).await
    }
}

/// Turns the response into a 301 if the object has a website redirect location.
fn apply_object_redirect(page: Response<Body>) -> HandlerResult {
    let Some(location) = page.headers().get(WEBSITE_REDIRECT_HEADER) else { return Ok(page) };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(LOCATION, location.clone());
    Ok(response)
}

fn redirect_response(status: u16, location: &str) -> HandlerResult {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::from_u16(status).map_err(|_| Code::InternalError)?;
    response.headers_mut().insert(LOCATION, HeaderValue::try_from(location).map_err(|_| Code::InvalidURI)?);
    Ok(response)
}
