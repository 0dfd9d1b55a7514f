//! The gateway as an HTTP service: it begins a request's [`Exchange`], and runs the layers of `stack`.

mod around;
mod head_limits;
pub(crate) mod inbound;
mod outbound;
mod responses;
mod stack;

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::audit::ResponseSummary;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::routing::RouteService;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::origin::RemotePeer;
use futures::future::BoxFuture;
use http::{HeaderMap, Response, StatusCode};
use tower::Service as _;

pub(crate) use self::head_limits::plain_http_error;
use self::outbound::InFlightGuard;
pub use self::outbound::OutboundBody;
use crate::exchange::{BodyState, Exchange, ServiceLevel, render};
use crate::header_case::HeaderCase;
use crate::options::ServerHooks;
use crate::state::{PortRole, ServerState};

/// The gateway's HTTP request handler. Cheap to clone.
#[derive(Clone)]
pub struct GatewayService {
    state: Arc<ServerState>,
    stack: Arc<RouteService>,
}

/// A response and the state of the request body, which decides whether the connection can be reused.
pub struct HandledRequest {
    pub response: Response<OutboundBody>,
    pub left: BodyState,
}

impl GatewayService {
    pub fn new(gateway: Gateway, hooks: ServerHooks) -> Self {
        Self::for_port(PortRole::Both, gateway, hooks)
    }

    pub(crate) fn for_port(port: PortRole, gateway: Gateway, hooks: ServerHooks) -> Self {
        let state = Arc::new(ServerState::new(port, gateway, hooks));
        Self { stack: Arc::new(stack::build_stack(&state)), state }
    }

    /// Handles one request.
    pub async fn handle<B>(&self, request: http::Request<B>) -> HandledRequest
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        self.handle_boxed(request.map(Body::new)).await
    }

    /// Like [`Self::handle`], without compiling the request path again in the caller's crate.
    #[inline(never)]
    pub fn handle_boxed(&self, request: http::Request<Body>) -> BoxFuture<'_, HandledRequest> {
        Box::pin(self.serve(request, ServiceLevel::Full))
    }

    pub(crate) fn serve(
        &self,
        mut request: http::Request<Body>,
        level: ServiceLevel,
    ) -> impl Future<Output = HandledRequest> + use<> {
        let state = self.state.clone();
        let mut stack = RouteService::clone(&self.stack);
        async move {
            let in_flight = InFlightGuard::new();
            let peer = request.extensions().get().copied();
            let exchange = Exchange::begin(state, level, request.uri().path(), peer, request.headers());
            request.extensions_mut().insert(exchange.clone());
            // No layer applies backpressure, so the stack is always ready.
            let response = exchange.context.enter(|| stack.call(request));
            let Ok(response) = exchange.context.scope(response).await;
            let body_state = exchange.lock_facts().body_state;
            HandledRequest {
                response: OutboundBody::wrap_with_logging(response, exchange, in_flight),
                left: body_state,
            }
        }
    }

    /// Builds a complete S3 error response to replace the one that hyper generates for a request it cannot parse.
    pub(crate) fn record_and_render_parse_error(
        &self,
        status: StatusCode,
        peer: RemotePeer,
        header_case: HeaderCase,
    ) -> Bytes {
        let error = match status {
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => head_limits::head_too_large_error(&self.state.hooks.limits),
            StatusCode::URI_TOO_LONG => Code::InvalidURI.into(),
            _ => S3Error::with_message(Code::BadRequest, "An error occurred when parsing the HTTP request."),
        };
        let exchange = Exchange::begin(self.state.clone(), ServiceLevel::Full, "/", Some(peer), &HeaderMap::new());
        tracing::debug!(request_id = exchange.request_id(), %error, "failed to parse HTTP request");
        let message = render::raw_error_response(&error, exchange.request_id(), &self.state.host_id, header_case);
        let status = exchange.record_and_render_error(error).status().as_u16();
        let facts = exchange.lock_facts();
        facts.trail.record_response(&ResponseSummary {
            operation: facts.operation,
            status,
            received: 0,
            sent: 0,
            is_whole: true,
        });
        message
    }
}

#[cfg(test)]
mod audit_test;
#[cfg(test)]
mod console_test;
#[cfg(test)]
mod cors_test;
#[cfg(test)]
mod denied_test;
#[cfg(test)]
mod post_test;
#[cfg(test)]
mod targets_test;
#[cfg(test)]
#[path = "service_test.rs"]
mod tests;
