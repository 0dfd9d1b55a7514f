//! A request that has reached its API, and is not authenticated yet.

use axum::body::Body;
use axum::extract::FromRequest;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult, UnreadBody};
use cairn_gateway_core::routing::ApiRouter;
use cairn_gateway_core::routing::extract::require_extension;
use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::{RequestTarget, RequestedVersion};
use cairn_gateway_protocol::origin::RemotePeer;
use futures::future::BoxFuture;
use http::request;

use crate::exchange::Exchange;

pub(super) struct IncomingRequest {
    pub exchange: Exchange,
    pub head: request::Parts,
    pub target: RequestTarget,
    pub body: Body,
}

/// Returns the path below `/_cairn/`, where Cairn's own endpoints are. No bucket name starts with an underscore.
pub(super) fn cairn_api_path(target: &RequestTarget) -> Option<&str> {
    (target.bucket == "_cairn" && !target.virtual_host).then_some(&target.key)
}

impl IncomingRequest {
    /// Passes the request to a router, whose handlers can extract it again.
    pub fn route_to(mut self, router: &ApiRouter, path: &str) -> BoxFuture<'static, HandlerResult> {
        self.head.extensions.insert(self.target);
        router.dispatch(path, http::Request::from_parts(self.head, self.body))
    }

    /// Returns the request for an operation, as yet without a signature or a limit for its document.
    pub fn into_request(self, caller: Caller) -> GatewayRequest {
        let Self { exchange, head, target, body } = self;
        GatewayRequest {
            id: exchange.request_id().into(),
            caller,
            method: head.method,
            bucket: target.bucket,
            key: target.key,
            query: target.query.into(),
            version: RequestedVersion::Current,
            document_len: 0,
            virtual_host: target.virtual_host,
            signature: None,
            peer: head.extensions.get::<RemotePeer>().copied(),
            trail: exchange.trail(),
            headers: head.headers.into(),
            payload: PayloadEncoding::Unsigned,
            body: UnreadBody::new(body),
        }
    }
}

impl FromRequest<()> for IncomingRequest {
    type Rejection = S3Error;

    async fn from_request(request: axum::extract::Request, (): &()) -> Result<Self, S3Error> {
        let (head, body) = request.into_parts();
        Ok(Self {
            exchange: require_extension(&head.extensions)?,
            target: require_extension(&head.extensions)?,
            head,
            body,
        })
    }
}
