//! Static website hosting. A request is recognized by its host before anything else is examined. Website hosts have no
//! signatures, S3 operations or Cairn endpoints; they serve only objects that the bucket's policy or ACLs make public.
//!
//! A host name serves either websites or the S3 API, and a website shows only what is public.
//!
//! Source: S3 User Guide, "Website endpoints", "Configuring an index document", "Configuring a custom error document".

use std::sync::LazyLock;

use axum::body::Body;
use cairn_gateway_core::gate;
use cairn_gateway_core::identity::Identity;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::{READ, Router, Routes};
use cairn_gateway_ops::dispatch::dispatch;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Operation, Target};
use cairn_gateway_protocol::table::ROWS;
use cairn_gateway_protocol::url_encoding::url_encode;
use cairn_gateway_protocol::website::Asked;
use futures::future::BoxFuture;
use http::header::{ALLOW, AUTHORIZATION, COOKIE, HOST, LOCATION, RANGE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, request};

use super::authenticate;
use super::incoming::Incoming;
use crate::cors::CrossOrigin;
use crate::exchange::Exchange;

const OBJECT_REDIRECT: HeaderName = HeaderName::from_static("x-amz-website-redirect-location");

static ROUTER: LazyLock<Router> =
    LazyLock::new(|| Routes::default().route(READ, "{*key}", page).fallback(method_not_allowed).build());

pub(super) fn respond(incoming: Incoming) -> Result<BoxFuture<'static, Reply>, S3Error> {
    let Incoming { exchange, head, target, body } = incoming;
    let target = Target::of_website(target.bucket, head.uri.path())?;
    exchange.trail().about(&head.method, &target);
    exchange.set_resource(&target.bucket, &target.key);
    let key = target.key.clone();
    Ok(Incoming { exchange, head, target, body }.route(&ROUTER, &key))
}

async fn method_not_allowed(method: Method) -> S3Error {
    let error = S3Error::new(Code::MethodNotAllowed).detail("Method", method.as_str());
    error.detail("ResourceType", "OBJECT").header(ALLOW, HeaderValue::from_static("GET, HEAD"))
}

async fn page(Incoming { exchange, head, target, .. }: Incoming) -> Reply {
    let operation = if head.method == Method::HEAD { Operation::HeadObject } else { Operation::GetObject };
    exchange.set_operation(operation.as_str());
    authenticate::count(&exchange.server, (&Identity::anonymous(), ""), &head)?;
    let found = gate::bucket_for_browsers(&exchange.server.gateway, &target.bucket).await?;
    exchange.facts().bucket.clone_from(&target.bucket);
    exchange.facts().cross_origin = CrossOrigin::of(&head, &target).map(|it| Box::new(it.without_default()));
    let no_website = || S3Error::new(Code::NoSuchWebsiteConfiguration).detail("BucketName", target.bucket.as_str());
    let website = found.website.as_ref().ok_or_else(no_website)?;

    let secure = exchange.server.origin(&head).is_some_and(|origin| origin.secure);
    let host = head.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let asked = Asked { secure, host, key: &target.key, query: head.uri.query() };
    if let Some((status, location)) = website.redirect(&asked, None) {
        return moved(status, &location);
    }
    let visitor = Visitor { exchange: &exchange, head: &head, bucket: &target.bucket };
    let error = match visitor.get(operation, &website.page(&target.key), true).await {
        Ok(page) => return redirected(page),
        Err(error) if error.code.status().is_client_error() => error,
        Err(error) => return Err(error),
    };
    let is_missing = matches!(error.code, Code::NoSuchKey | Code::AccessDenied) && !target.key.ends_with('/');
    if is_missing && !target.key.is_empty() {
        // Redirect a directory to its name with a trailing slash, or browsers would resolve relative links wrongly.
        let directory = format!("{}/", target.key);
        if visitor.get(Operation::HeadObject, &website.page(&directory), false).await.is_ok() {
            // A location that starts with two slashes would point to another host.
            let (start, rest) = directory.strip_prefix('/').map_or(("/", &*directory), |rest| ("/%2F", rest));
            let mut location = start.to_owned();
            url_encode(&mut location, rest);
            return moved(302, &location);
        }
    }
    if let Some((status, location)) = website.redirect(&asked, Some(error.code.status().as_u16())) {
        return moved(status, &location);
    }
    if let Some(key) = &website.error
        && let Ok(mut page) = visitor.get(operation, key, false).await
    {
        exchange.trail().failed_on_page(&error);
        *page.status_mut() = error.code.status();
        return Ok(page);
    }
    Err(error)
}

/// An anonymous website visitor.
struct Visitor<'a> {
    exchange: &'a Exchange,
    head: &'a request::Parts,
    bucket: &'a str,
}

impl Visitor<'_> {
    /// Fetches an object as an anonymous S3 request. Range and conditional headers apply only to the requested page
    /// (`is_the_page`), not to error documents or index probes.
    async fn get(&self, operation: Operation, key: &str, is_the_page: bool) -> Reply {
        let route = ROWS.iter().find(|route| route.operation == operation).ok_or(Code::InternalError)?;
        let is_meant = |name: &HeaderName| {
            let is_condition = name.as_str().starts_with("if-") || *name == RANGE;
            let is_of_s3 = name.as_str().starts_with("x-amz-") || *name == AUTHORIZATION || *name == COOKIE;
            !is_of_s3 && (is_the_page || !is_condition)
        };
        let headers = self.head.headers.iter().filter(|(name, _)| is_meant(name));
        let headers: HeaderMap = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
        let request = Request {
            id: self.exchange.id().into(),
            bucket: self.bucket.to_owned(),
            key: key.to_owned(),
            virtual_host: true,
            peer: self.head.extensions.get().copied(),
            trail: self.exchange.trail(),
            ..Request::unsigned(
                Identity::anonymous(),
                if operation == Operation::HeadObject { Method::HEAD } else { Method::GET },
                headers,
                Body::empty(),
            )
        };
        Box::pin(dispatch(&self.exchange.server.gateway, route, request)).await
    }
}

/// Turns the response into a 301 if the object has a website redirect location.
fn redirected(page: Response<Body>) -> Reply {
    let Some(location) = page.headers().get(OBJECT_REDIRECT) else { return Ok(page) };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(LOCATION, location.clone());
    Ok(response)
}

fn moved(status: u16, location: &str) -> Reply {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::from_u16(status).map_err(|_| Code::InternalError)?;
    response.headers_mut().insert(LOCATION, HeaderValue::try_from(location).map_err(|_| Code::InvalidURI)?);
    Ok(response)
}
