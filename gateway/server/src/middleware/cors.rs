//! CORS handling: responds to unsigned preflight requests and adds CORS headers to cross-origin responses.

use axum::body::Body;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Reply;
use cairn_gateway_protocol::bucket_name::without_view;
use cairn_gateway_protocol::cors::Asked;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Target;
use http::header::{ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN};
use http::{HeaderMap, HeaderName, Response, request};

/// Handles a preflight request.
///
/// Source: API Reference, "OPTIONS object".
pub(super) async fn preflight(gateway: &Gateway, head: &request::Parts, target: &Target) -> Reply {
    let bad = |problem: &str| S3Error::with(Code::BadRequest, problem);
    let text = |name| text(&head.headers, name);
    let origin = text(ORIGIN).ok_or_else(|| bad("Insufficient information. Origin request header needed."))?;
    let method =
        text(ACCESS_CONTROL_REQUEST_METHOD).ok_or_else(|| bad("Invalid Access-Control-Request-Method: null"))?;
    let headers = text(ACCESS_CONTROL_REQUEST_HEADERS).unwrap_or_default();
    let found = gate::bucket_for_browsers(gateway, without_view(&target.bucket)).await?;
    let mut response = Response::new(Body::empty());
    let problem = match &found.cors {
        None => "CORSResponse: CORS is not enabled for this bucket.",
        Some(cors) if cors.add_headers(&Asked { origin, method, headers }, response.headers_mut()) => {
            return Ok(response);
        }
        Some(_) => {
            "CORSResponse: This CORS request is not allowed. This is usually because the evalution of Origin, request \
             method / Access-Control-Request-Method or Access-Control-Request-Headers are not whitelisted by the \
             resource's CORS spec."
        }
    };
    let resource = if target.key.is_empty() { "BUCKET" } else { "OBJECT" };
    Err(S3Error::with(Code::AccessForbidden, problem).detail("Method", method).detail("ResourceType", resource))
}

/// A cross-origin request from a browser.
pub(super) struct CrossOrigin {
    bucket: String,
    origin: String,
    method: String,
}

impl CrossOrigin {
    pub(super) fn of(head: &request::Parts, target: &Target) -> Option<Self> {
        let origin = text(&head.headers, ORIGIN)?.to_owned();
        let method = text(&head.headers, ACCESS_CONTROL_REQUEST_METHOD).unwrap_or(head.method.as_str()).to_owned();
        // A view has the CORS rules of its bucket.
        let bucket = without_view(&target.bucket).to_owned();
        Some(Self { bucket, origin, method }).filter(|_| !target.bucket.is_empty())
    }

    /// Adds the CORS headers that the bucket's rules grant. Error responses need them too, or the page cannot read the
    /// error.
    pub(super) async fn add_headers(&self, gateway: &Gateway, headers: &mut HeaderMap) {
        // Handling the request has just refreshed the cached bucket.
        let found = match gateway.known_bucket(&self.bucket) {
            Some(known) => Some(known),
            None => gate::bucket_for_browsers(gateway, &self.bucket).await.ok(),
        };
        if let Some(cors) = found.as_ref().and_then(|found| found.cors.as_ref()) {
            cors.add_headers(&Asked { origin: &self.origin, method: &self.method, headers: "" }, headers);
        }
    }
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok().filter(|text| !text.is_empty())
}

#[cfg(test)]
#[path = "cors_test.rs"]
mod tests;
