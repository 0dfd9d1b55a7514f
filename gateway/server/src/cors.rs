//! CORS handling: responds to unsigned preflight requests and adds CORS headers to cross-origin responses.
//!
//! A bucket's own rules always decide. On S3 routes, a bucket without rules follows the server's default.
//!
//! A CORS request costs no more than any other anonymous request, and CORS adds no cost for buckets without rules.

use axum::body::Body;
use cairn_gateway_core::gate;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_protocol::bucket_name::strip_view_suffix;
use cairn_gateway_protocol::cors::{CorsConfiguration, CorsRequest, CorsRule};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestTarget;
use http::header::{ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, request};

use crate::warnings::try_admit_warning;

/// The headers that a response gets after its CORS headers.
const HEADERS_ADDED_LATER: [HeaderName; 3] =
    [HeaderName::from_static("x-amz-request-id"), HeaderName::from_static("x-amz-id-2"), http::header::DATE];

const NO_RULES_MESSAGE: &str = "CORSResponse: CORS is not enabled for this bucket.";

const NOT_ALLOWED_MESSAGE: &str = "CORSResponse: This CORS request is not allowed. This is usually because the evalution of \
    Origin, request method / Access-Control-Request-Method or Access-Control-Request-Headers are not whitelisted by \
    the resource's CORS spec.";

/// Returns whether [`handle_preflight`] handles the request. Without a bucket, only ListBuckets is an S3 route.
pub(crate) fn is_preflight(gateway: &Gateway, head: &request::Parts, target: &RequestTarget) -> bool {
    let lists_buckets =
        || header_text(&head.headers, ACCESS_CONTROL_REQUEST_METHOD) == Some("GET") && is_s3_route(target);
    head.method == Method::OPTIONS && (!target.bucket.is_empty() || (lists_buckets() && has_default_cors(gateway)))
}

/// Handles a preflight request.
///
/// Source: API Reference, "OPTIONS object".
pub(crate) async fn handle_preflight(
    gateway: &Gateway,
    head: &request::Parts,
    target: &RequestTarget,
) -> HandlerResult {
    let bad_request = |message: &str| S3Error::with_message(Code::BadRequest, message);
    let text = |name| header_text(&head.headers, name);
    let origin = text(ORIGIN).ok_or_else(|| bad_request("Insufficient information. Origin request header needed."))?;
    let method = text(ACCESS_CONTROL_REQUEST_METHOD)
        .ok_or_else(|| bad_request("Invalid Access-Control-Request-Method: null"))?;
    let headers = text(ACCESS_CONTROL_REQUEST_HEADERS).unwrap_or_default();
    let request = CorsRequest { origin, method, headers };
    let bucket = strip_view_suffix(&target.bucket);
    let mut response = Response::new(Body::empty());
    let mut default_allows =
        || is_s3_route(target) && apply_default_cors(gateway, &request, Vec::new(), response.headers_mut());
    let settings = match bucket {
        "" => None,
        _ => match gate::get_or_load_bucket_rate_limited(gateway, bucket).await {
            // The page may be about to create the bucket.
            Err(error) if error.code == Code::NoSuchBucket && default_allows() => return Ok(response),
            settings => Some(settings?),
        },
    };
    let message = match settings.as_ref().and_then(|settings| settings.cors.as_ref()) {
        Some(cors) => {
            (!cors.add_headers_if_allowed(&request, response.headers_mut())).then(|| NOT_ALLOWED_MESSAGE.to_owned())
        }
        None => (!default_allows()).then(|| {
            warn_of_refusal(gateway, bucket, origin);
            format!("{NO_RULES_MESSAGE} {}", refusal_advice(gateway))
        }),
    };
    let Some(message) = message else { return Ok(response) };
    let resource = if target.key.is_empty() { "BUCKET" } else { "OBJECT" };
    Err(S3Error::with_message(Code::AccessForbidden, message)
        .with_detail("Method", method)
        .with_detail("ResourceType", resource))
}

/// A cross-origin request from a browser.
pub(crate) struct CrossOriginRequest {
    bucket: String,
    origin: String,
    method: String,
    /// Whether the server's default applies if the bucket has no rules.
    uses_default: bool,
}

impl CrossOriginRequest {
    pub(crate) fn from_request(head: &request::Parts, target: &RequestTarget) -> Option<Self> {
        let origin = header_text(&head.headers, ORIGIN)?.to_owned();
        let method =
            header_text(&head.headers, ACCESS_CONTROL_REQUEST_METHOD).unwrap_or(head.method.as_str()).to_owned();
        // A view has the CORS rules of its bucket.
        let bucket = strip_view_suffix(&target.bucket).to_owned();
        // Browsers also send `Origin` with a write to the page's own origin, which needs no permission.
        let is_same_origin = head.headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin");
        let uses_default = is_s3_route(target) && !is_same_origin;
        (!bucket.is_empty() || head.method == Method::GET).then_some(Self { bucket, origin, method, uses_default })
    }

    /// Leaves the decision to the bucket's own rules.
    pub(crate) fn without_default(self) -> Self {
        Self { uses_default: false, ..self }
    }

    /// Adds the CORS headers that the bucket's rules grant. Error responses need them too, or the page cannot read the
    /// error.
    pub(crate) async fn add_cors_headers(&self, gateway: &Gateway, headers: &mut HeaderMap) {
        // Handling the request has just refreshed the cached bucket.
        let settings = match gateway.cached_bucket(&self.bucket) {
            Some(cached) => Some(cached),
            None if self.bucket.is_empty() => None,
            None => match gate::get_or_load_bucket_rate_limited(gateway, &self.bucket).await {
                Ok(settings) => Some(settings),
                Err(error) if error.code == Code::NoSuchBucket => None,
                // The bucket may have rules that are stricter than the default.
                Err(_) => return,
            },
        };
        let request = CorsRequest { origin: &self.origin, method: &self.method, headers: "" };
        if let Some(cors) = settings.as_ref().and_then(|settings| settings.cors.as_ref()) {
            cors.add_headers_if_allowed(&request, headers);
        } else if self.uses_default {
            // Browsers ignore a wildcard here if the request has credentials.
            let exposed = headers.keys().cloned().chain(HEADERS_ADDED_LATER);
            let exposed = exposed.map(|name| name.to_string()).collect();
            if !apply_default_cors(gateway, &request, exposed, headers) && settings.is_some() {
                warn_of_refusal(gateway, &self.bucket, &self.origin);
            }
        }
    }
}

/// Marks the response to a request without `Origin`. Otherwise a browser that has cached an image would reuse that
/// response, which has no CORS headers, when a script fetches it.
pub(crate) fn add_vary_origin_if_default_cors(gateway: &Gateway, headers: &mut HeaderMap) {
    if has_default_cors(gateway) {
        headers.append(VARY, HeaderValue::from_static("Origin"));
    }
}

/// Returns false for the paths of STS and MinIO's admin API, whose preflights look like those of S3 requests.
fn is_s3_route(target: &RequestTarget) -> bool {
    match target.bucket.as_str() {
        "" => !target.query.has("Action"),
        "minio" => target.virtual_host || !target.key.starts_with("admin/"),
        _ => true,
    }
}

fn has_default_cors(gateway: &Gateway) -> bool {
    gateway.settings().cors_origins.as_ref().map_or_else(|| gateway.has_minio_defaults(), |list| !list.is_empty())
}

/// Adds the CORS headers of the server's default. Returns false if it does not allow the request.
///
/// Unlike in MinIO, `*` does not allow credentials: any page could then act with a visitor's client certificate.
fn apply_default_cors(
    gateway: &Gateway,
    request: &CorsRequest<'_>,
    exposed: Vec<String>,
    response: &mut HeaderMap,
) -> bool {
    if !has_default_cors(gateway) {
        return false;
    }
    let any = || vec!["*".to_owned()];
    let origins = gateway.settings().cors_origins.clone().unwrap_or_else(any);
    let rule =
        CorsRule { origins, methods: vec![request.method.to_owned()], headers: any(), exposed, ..CorsRule::default() };
    CorsConfiguration(vec![rule]).add_headers_if_allowed(request, response)
}

fn refusal_advice(gateway: &Gateway) -> &'static str {
    if gateway.settings().cors_origins.is_some() {
        "Add CORS rules to the bucket, or the origin to --cors-allow-origin."
    } else {
        "Add CORS rules to the bucket, set --cors-allow-origin, or allow every origin as MinIO does with \
         `cairn config set minio-defaults on`."
    }
}

/// Logs a refusal, because a browser hides the response from the page.
fn warn_of_refusal(gateway: &Gateway, bucket: &str, origin: &str) {
    if try_admit_warning("cors") {
        tracing::warn!(bucket, origin, advice = refusal_advice(gateway), "no CORS rule allows a browser's request");
    }
}

fn header_text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok().filter(|text| !text.is_empty())
}
