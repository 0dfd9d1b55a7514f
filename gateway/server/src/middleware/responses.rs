//! The layers that complete a response: errors in the format of the API, the memory of its body, and CORS headers.

use std::any::Any;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use cairn_gateway_console::InMemoryPage;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::into_handler_result;
use cairn_gateway_ops::deferred::DeferredReply;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Operation;
use cairn_gateway_protocol::xml;
use cairn_storage_base::request_context::current_request_id;
use http::{Method, StatusCode};

use super::around::InnerService;
use crate::api::s3::compatibility;
use crate::exchange::Exchange;
use crate::retry;

/// In-memory response bodies up to this many bytes count as connection overhead, not against the memory budget for
/// responses.
const SMALL_RESPONSE_LEN: u64 = 16 << 10;

pub(super) fn add_cors_headers<S: InnerService>(
    exchange: Exchange,
    request: Request,
    inner: &mut S,
) -> impl Future<Output = Response> + use<S> {
    let response = inner.call(request);
    async move {
        let Ok(mut response) = response.await;
        let cross_origin = exchange.lock_facts().cross_origin.take();
        // Do not spend a bucket lookup on a client that is being throttled.
        if let Some(cross_origin) = cross_origin.filter(|_| response.status() != StatusCode::SERVICE_UNAVAILABLE) {
            Box::pin(cross_origin.add_cors_headers(&exchange.server.gateway, response.headers_mut())).await;
        }
        response
    }
}

/// Renders the error that a response carries, or reserves the memory of its body.
pub(super) fn reserve_memory_and_finalize_reply<S: InnerService>(
    exchange: Exchange,
    request: Request,
    inner: &mut S,
) -> impl Future<Output = Response> + use<S> {
    let is_head = request.method() == Method::HEAD;
    let response = inner.call(request);
    async move {
        let Ok(response) = response.await;
        let mut result = into_handler_result(response);
        if let Some(len) = result.as_ref().ok().and_then(|response| len_to_reserve(&exchange, response)) {
            match Box::pin(exchange.server.gateway.data_path().reserve_response_memory(len)).await {
                None => result = Err(Code::SlowDown.into()),
                reservation => exchange.lock_facts().reservation = reservation,
            }
        }
        finalize_response(&exchange, result, is_head)
    }
}

fn finalize_response(exchange: &Exchange, result: HandlerResult, is_head: bool) -> Response {
    let mut response = result.unwrap_or_else(|error| {
        let error = {
            let facts = exchange.lock_facts();
            compatibility::advise_and_warn_if_acl_refused(
                &exchange.server.gateway,
                error,
                facts.operation,
                &facts.bucket,
            )
        };
        exchange.record_and_render_error(error)
    });
    if let Some(deferred) = response.extensions_mut().remove::<DeferredReply>() {
        let exchange = exchange.clone();
        let render = move |error: &S3Error| {
            let mut facts = exchange.lock_facts();
            facts.trail.record_error(error.code);
            facts.error = Some(Box::new(error.clone()));
            xml::error_document(error, &facts.resource, exchange.request_id(), &exchange.server.host_id)
        };
        *response.body_mut() = deferred.spawn_into_body(render).unwrap_or_default();
    }
    if exchange.lock_facts().is_region_discovery {
        compatibility::add_region_header(&exchange.server.signature_rules, response.headers_mut());
    }
    retry::add_retry_after_if_retryable(&mut response);
    if is_head {
        *response.body_mut() = Body::empty();
    }
    response
}

/// Returns the length of an in-memory body that counts against the response budget until the client has read it. Object
/// data is accounted for in the read path instead.
fn len_to_reserve(exchange: &Exchange, response: &Response) -> Option<u64> {
    let is_object = || {
        exchange.lock_facts().operation == Operation::GetObject.as_str()
            && response.extensions().get::<InMemoryPage>().is_none()
    };
    response.body().size_hint().exact().filter(|len| *len > SMALL_RESPONSE_LEN && !is_object())
}

/// Turns a panic into an `InternalError` for that request only.
pub(super) fn log_panic_and_respond(_: Box<dyn Any + Send>) -> Response {
    let id = current_request_id();
    tracing::error!(
        request_id = id.as_ref().map(|id| id.as_str()),
        "a request panicked; responding with InternalError"
    );
    metrics::counter!("cairn_s3_panics_total").increment(1);
    S3Error::new(Code::InternalError).into_response()
}
