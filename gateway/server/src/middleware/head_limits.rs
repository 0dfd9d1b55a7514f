//! Refuses a request whose head exceeds Cairn's limits, which are stricter than hyper's, or that lacks TLS on a TLS port.

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use cairn_gateway_protocol::error::{Code, S3Error};
use http::{HeaderName, HeaderValue};
use tower_http::validate_request::ValidateRequest;

use crate::exchange::{Exchange, ServiceLevel};
use crate::options::ServerLimits;

#[derive(Clone, Copy)]
pub(super) struct HeadLimits;

impl ValidateRequest<Body> for HeadLimits {
    type ResponseBody = Body;

    fn validate(&mut self, request: &mut Request) -> Result<(), Response> {
        check_tls_and_head_limits(request).map_err(IntoResponse::into_response)
    }
}

pub(crate) fn plain_http_error() -> S3Error {
    S3Error::with_message(Code::BadRequest, "The request was sent over HTTP, but this port accepts only HTTPS.")
}

fn check_tls_and_head_limits(request: &Request) -> Result<(), S3Error> {
    let exchange = request.extensions().get::<Exchange>().ok_or(Code::InternalError)?;
    if exchange.service_level == ServiceLevel::NotSecure {
        return Err(plain_http_error());
    }
    let limits = &exchange.server.hooks.limits;
    let uri = request.uri();
    let headers = request.headers();
    let header_len = |(name, value): (&HeaderName, &HeaderValue)| name.as_str().len() + value.len() + 4;
    let line_len = request.method().as_str().len() + uri.path().len() + uri.query().map_or(0, str::len) + 14;
    // In HTTP/2 the host is not one of the headers.
    let authority_len = uri.authority().map_or(0, |authority| authority.as_str().len());
    let head_len = line_len + authority_len + headers.iter().map(header_len).sum::<usize>();
    if head_len > limits.head_bytes || headers.len() > limits.headers {
        return Err(head_too_large_error(limits));
    }
    let max_len = exchange.server.gateway.settings().bounds.url_len;
    if uri.path_and_query().is_some_and(|url| url.as_str().len() > max_len) {
        return Err(S3Error::with_message(Code::InvalidURI, format!("The URL is longer than {max_len} bytes.")));
    }
    Ok(())
}

pub(super) fn head_too_large_error(limits: &ServerLimits) -> S3Error {
    S3Error::new(Code::RequestHeaderSectionTooLarge)
        .with_detail("MaxSizeAllowed", limits.head_bytes.to_string())
        .with_detail("MaxHeadersAllowed", limits.headers.to_string())
}
