//! Static website hosting. A request is recognized by its host before anything else is examined. Website hosts have no
//! signatures, S3 operations or Cairn endpoints; they serve only objects that the bucket's policy or ACLs make public.
//!
//! A host name serves either websites or the S3 API, and a website shows only what is public.
//!
//! Source: S3 User Guide, "Website endpoints", "Configuring an index document", "Configuring a custom error document".

use axum::body::Body;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Identity;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_ops::dispatch::dispatch;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::{Operation, Target, website_of_host};
use cairn_gateway_protocol::origin::{Origin, Peer};
use cairn_gateway_protocol::table::ROWS;
use cairn_gateway_protocol::url_encoding::url_encode;
use cairn_gateway_protocol::website::Asked;
use http::header::{ALLOW, AUTHORIZATION, COOKIE, LOCATION, RANGE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, request};

use super::cors::CrossOrigin;
use super::render::Form;
use super::{Inner, Progress, authenticate, resource};

const OBJECT_REDIRECT: HeaderName = HeaderName::from_static("x-amz-website-redirect-location");

/// Returns the bucket whose website is served at `host`, if any.
pub(super) fn bucket_of(gateway: &Gateway, host: &str) -> Option<String> {
    let settings = gateway.settings();
    website_of_host(host, &settings.website_domains, &settings.domains)
}

pub(super) async fn respond(
    service: &Inner,
    head: request::Parts,
    (host, bucket): (&str, String),
    progress: &mut Progress,
) -> Reply {
    let gateway = &service.gateway;
    progress.form = Form::Html;
    let target = Target::of_website(bucket, head.uri.path())?;
    progress.trail.about(&head.method, &target);
    progress.resource = resource(&target.bucket, &target.key);
    let operation = match head.method {
        Method::GET => Operation::GetObject,
        Method::HEAD => Operation::HeadObject,
        _ => {
            let error = S3Error::new(Code::MethodNotAllowed).detail("Method", head.method.as_str());
            return Err(error.detail("ResourceType", "OBJECT").header(ALLOW, HeaderValue::from_static("GET, HEAD")));
        }
    };
    progress.operation = operation.as_str();
    authenticate::count(gateway, (&Identity::anonymous(), ""), &head)?;
    let found = gate::bucket_for_browsers(gateway, &target.bucket).await?;
    progress.bucket.clone_from(&target.bucket);
    progress.cross_origin = CrossOrigin::of(&head, &target).map(CrossOrigin::without_default);
    let no_website = || S3Error::new(Code::NoSuchWebsiteConfiguration).detail("BucketName", target.bucket.as_str());
    let website = found.website.as_ref().ok_or_else(no_website)?;

    let peer = head.extensions.get::<Peer>().copied();
    let trusted = &gateway.settings().trusted_proxies;
    let secure = peer.is_some_and(|peer| Origin::of(peer, &head.headers, trusted).secure);
    let asked = Asked { secure, host, key: &target.key, query: head.uri.query() };
    if let Some((status, location)) = website.redirect(&asked, None) {
        return moved(status, &location);
    }
    let visitor = Visitor { gateway, head: &head, bucket: &target.bucket, peer, progress };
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
        visitor.progress.trail.failed(error.code);
        *page.status_mut() = error.code.status();
        return Ok(page);
    }
    Err(error)
}

/// An anonymous website visitor.
struct Visitor<'a> {
    gateway: &'a Gateway,
    head: &'a request::Parts,
    bucket: &'a str,
    peer: Option<Peer>,
    progress: &'a Progress,
}

impl Visitor<'_> {
    /// Fetches an object as an anonymous S3 request. Range and conditional headers apply only to the requested page
    /// (`is_the_page`), not to error documents or index probes.
    async fn get(&self, operation: Operation, key: &str, is_the_page: bool) -> Reply {
        let row = ROWS.iter().find(|row| row.operation == operation).ok_or(Code::InternalError)?;
        let is_meant = |name: &HeaderName| {
            let is_condition = name.as_str().starts_with("if-") || *name == RANGE;
            let is_of_s3 = name.as_str().starts_with("x-amz-") || *name == AUTHORIZATION || *name == COOKIE;
            !is_of_s3 && (is_the_page || !is_condition)
        };
        let headers = self.head.headers.iter().filter(|(name, _)| is_meant(name));
        let headers: HeaderMap = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
        let request = Request {
            id: self.progress.id.clone(),
            bucket: self.bucket.to_owned(),
            key: key.to_owned(),
            virtual_host: true,
            peer: self.peer,
            trail: self.progress.trail.clone(),
            ..Request::unsigned(
                Identity::anonymous(),
                if operation == Operation::HeadObject { Method::HEAD } else { Method::GET },
                headers,
                Body::empty(),
            )
        };
        Box::pin(dispatch(self.gateway, row, request)).await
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
