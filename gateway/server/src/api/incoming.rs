//! A request that has reached its API, and is not authenticated yet.

use axum::body::Body;
use axum::extract::FromRequest;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::{Reply, Request, Unread};
use cairn_gateway_core::routing::Router;
use cairn_gateway_core::routing::extract::extension;
use cairn_gateway_protocol::auth::Payload;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::{Target, Version};
use cairn_gateway_protocol::origin::Peer;
use futures::future::BoxFuture;
use http::request;

use crate::exchange::Exchange;

pub(super) struct Incoming {
    pub exchange: Exchange,
    pub head: request::Parts,
    pub target: Target,
    pub body: Body,
}

/// Returns the path below `/_cairn/`, where Cairn's own endpoints are. No bucket name starts with an underscore.
pub(super) fn own_path(target: &Target) -> Option<&str> {
    (target.bucket == "_cairn" && !target.virtual_host).then_some(&target.key)
}

impl Incoming {
    /// Passes the request to a router, whose handlers can extract it again.
    pub fn route(mut self, router: &Router, path: &str) -> BoxFuture<'static, Reply> {
        self.head.extensions.insert(self.target);
        router.call(path, http::Request::from_parts(self.head, self.body))
    }

    /// Returns the request for an operation, as yet without a signature or a limit for its document.
    pub fn into_request(self, caller: Caller) -> Request {
        let Self { exchange, head, target, body } = self;
        Request {
            id: exchange.id().into(),
            caller,
            method: head.method,
            bucket: target.bucket,
            key: target.key,
            query: target.query.into(),
            version: Version::Current,
            document_len: 0,
            virtual_host: target.virtual_host,
            signature: None,
            peer: head.extensions.get::<Peer>().copied(),
            trail: exchange.trail(),
            headers: head.headers.into(),
            payload: Payload::Unsigned,
            body: Unread::new(body),
        }
    }
}

impl FromRequest<()> for Incoming {
    type Rejection = S3Error;

    async fn from_request(request: axum::extract::Request, (): &()) -> Result<Self, S3Error> {
        let (head, body) = request.into_parts();
        Ok(Self { exchange: extension(&head.extensions)?, target: extension(&head.extensions)?, head, body })
    }
}
