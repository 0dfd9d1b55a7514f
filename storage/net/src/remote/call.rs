//! Sends one request to one node and reads its response.

use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, ServiceError};
use cairn_storage_api::cluster::report;
use cairn_storage_base::types::{DiskId, now_ms};
use futures::future::BoxFuture;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use super::Remote;
use super::connection::{Failure, describe};
use super::pool::{Lane, Lease};
use crate::wire::auth::SignedBody;
use crate::wire::context::OLDER;
use crate::wire::{self, Pieces, message, path, request_id};

/// Maximum length of an error text that is read, in bytes.
pub(super) const MAX_TEXT_LEN: usize = 1024;
/// Raft messages longer than this many bytes use [`Lane::RaftBulk`].
const RAFT_BULK_LEN: usize = 64 << 10;

/// The source and destination disks of a request, if any.
type DiskRoute = (Option<DiskId>, Option<DiskId>);

/// Why a request failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// No connection was available, so the node did nothing.
    #[error("the node cannot be reached: {0}")]
    NotSent(String),
    /// The response was missing or incomplete. Whether the request took effect is unknown.
    #[error("the node does not respond: {0}")]
    Unreachable(String),
    #[error("authentication with the node failed: {0}")]
    Unauthorized(String),
    /// The node returned an error with a machine-readable code.
    #[error("the node returned {code}: {text}")]
    Typed { code: String, text: String },
    #[error("invalid response from the node: {0}")]
    Refused(String),
}

impl CallError {
    /// Whether the request failed because the node runs a release that lacks the requested route.
    pub fn is_unknown_route(&self) -> bool {
        matches!(self, Self::Typed { code, text } if code == "refused" && text == message::UNKNOWN_ROUTE)
    }
}

impl From<CallError> for DiskError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Typed { code, text } => message::to_disk_error(&code, text),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<CallError> for ServiceError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Typed { code, text } => message::to_service_error(&code, text),
            CallError::NotSent(_) | CallError::Unreachable(_) => Self::Unavailable,
            CallError::Unauthorized(_) | CallError::Refused(_) => Self::Refused(error.to_string()),
        }
    }
}

impl From<wire::message::MessageError> for CallError {
    fn from(error: wire::message::MessageError) -> Self {
        Self::Refused(error.to_string())
    }
}

/// The body of a request to a node.
pub enum Body {
    Empty,
    Small(Vec<u8>),
    /// A Raft message.
    Raft(Bytes),
    /// A chunk, whose hash is in the path.
    Chunk(Vec<Bytes>),
}

impl Body {
    pub fn message<T: Serialize>(message: &T) -> Result<Self, CallError> {
        Ok(Self::Small(wire::encode(message)?))
    }
}

/// A response whose body is still unread. The request's deadline also applies to the body.
pub struct Answer {
    response: Response<axum::body::Body>,
    deadline: Instant,
    _lease: Lease,
}

impl Remote {
    /// Sends a request to a node. `timeout` covers the whole exchange, including the response body.
    pub async fn call(
        &self,
        address: &str,
        method: Method,
        target: &str,
        body: Body,
        timeout: Duration,
    ) -> Result<Answer, CallError> {
        self.call_as((None, None), address, method, target, body, timeout).await
    }

    /// Sends a request to a node, as [`Self::call`] does, and names the request's source and destination disks.
    pub async fn call_as(
        &self,
        between: DiskRoute,
        address: &str,
        method: Method,
        target: &str,
        body: Body,
        timeout: Duration,
    ) -> Result<Answer, CallError> {
        let sent = self.send(between, address, method, target, body, Instant::now() + timeout).await;
        self.check_status(address, sent).await
    }

    /// Converts an error response into a [`CallError`], and avoids a node that failed or rejected this process.
    pub(super) async fn check_status(
        &self,
        address: &str,
        sent: Result<Answer, CallError>,
    ) -> Result<Answer, CallError> {
        let answer = sent.inspect_err(|_| self.avoid(address))?;
        let (status, headers) = (answer.response.status(), answer.response.headers());
        if status == StatusCode::OK {
            return Ok(answer);
        }
        if status == StatusCode::UNAUTHORIZED {
            // Further requests to this node would be rejected too.
            self.avoid(address);
        }
        let code = headers.get(message::ERROR_HEADER).and_then(|code| code.to_str().ok()).map(str::to_owned);
        let text = answer.bytes(MAX_TEXT_LEN).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&text).into_owned();
        if code.as_deref() == Some(OLDER) {
            self.note_newer(address);
        }
        Err(match code {
            _ if status == StatusCode::UNAUTHORIZED => CallError::Unauthorized(text),
            Some(code) => CallError::Typed { code, text },
            None => CallError::Refused(format!("status {status}")),
        })
    }

    #[inline(never)]
    pub(super) fn lease<'a>(
        &'a self,
        address: &'a str,
        lane: Lane,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Lease, CallError>> {
        Box::pin(self.lease_unboxed(address, lane, deadline))
    }

    async fn lease_unboxed(&self, address: &str, lane: Lane, deadline: Instant) -> Result<Lease, CallError> {
        let lease = timeout_at(deadline, self.pool.lease(address, lane)).await;
        lease.map_err(|_| CallError::NotSent(format!("{address}: no connection was free in time")))?
    }

    /// Sends the request, retrying once if the connection was already closed. Never resends one that may have arrived.
    #[inline(never)]
    pub(super) fn send<'a>(
        &'a self,
        between: DiskRoute,
        address: &'a str,
        method: Method,
        target: &'a str,
        body: Body,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Answer, CallError>> {
        Box::pin(self.send_unboxed(between, address, method, target, body, deadline))
    }

    async fn send_unboxed(
        &self,
        (from, to): DiskRoute,
        address: &str,
        method: Method,
        target: &str,
        body: Body,
        deadline: Instant,
    ) -> Result<Answer, CallError> {
        let (lane, context) = (lane(target, &body, to), self.context(from, to));
        let (small, pieces) = match body {
            Body::Empty => (Some(Bytes::new()), Vec::new()),
            Body::Small(bytes) => (Some(bytes.into()), Vec::new()),
            Body::Raft(bytes) => (Some(bytes), Vec::new()),
            Body::Chunk(pieces) => (None, pieces),
        };
        let signed = small.as_deref().map_or(SignedBody::Chunk, SignedBody::Small);
        let mut is_first = true;
        loop {
            let lease = self.lease(address, lane, deadline).await?;
            let body = Pieces::new(small.iter().chain(&pieces).cloned().collect());
            let request = Request::builder().method(&method).uri(target).body(body);
            let mut request = request.map_err(|error| CallError::NotSent(error.to_string()))?;
            lease.connection.signer.sign(request.headers_mut(), &method, target, signed, &context, now_ms());
            request_id::insert_current(request.headers_mut());
            let sent = timeout_at(deadline, lease.connection.send(request, deadline)).await;
            match sent.map_err(|late| unreachable(&late))? {
                Ok(response) => return Ok(Answer::new(response, deadline, lease)),
                Err(Failure::NotSent(_)) if is_first => is_first = false,
                Err(Failure::NotSent(cause)) => return Err(CallError::NotSent(describe(&*cause))),
                Err(Failure::Unknown(cause)) => return Err(unreachable(&*cause)),
            }
        }
    }
}

fn lane(target: &str, body: &Body, to: Option<DiskId>) -> Lane {
    match (body, to) {
        (Body::Raft(message), _) if message.len() > RAFT_BULK_LEN => Lane::RaftBulk,
        (Body::Raft(_), _) => Lane::Raft,
        (_, Some(disk)) => Lane::Disk(disk),
        _ if matches!(target, path::HELLO | path::VIEW | path::OVERVIEW | path::WAITING | path::LEVEL) => {
            Lane::Greetings
        }
        _ if matches!(target, report::PATH | report::ALL_PATH | path::FORMATION) => Lane::Greetings,
        _ if matches!(target, path::BEAT | path::VIEW_CHANGES | path::SCARCE_MEMORY) => Lane::Greetings,
        _ => Lane::Metadata,
    }
}

impl Answer {
    pub(super) fn new(response: Response<axum::body::Body>, deadline: Instant, lease: Lease) -> Self {
        Self { response, deadline, _lease: lease }
    }

    /// Returns the disk of the Raft group's leader, if the response has that hint.
    pub fn leader(&self) -> Option<DiskId> {
        self.response.headers().get(message::LEADER_HEADER)?.to_str().ok()?.parse().ok()
    }

    /// Reads the body, of at most `max_len` bytes, and decodes it as a message.
    pub async fn message<T: DeserializeOwned>(self, max_len: usize) -> Result<T, CallError> {
        Ok(match self.pieces(max_len).await?.as_slice() {
            [whole] => wire::decode(whole)?,
            pieces => wire::decode(&pieces.concat())?,
        })
    }

    /// Reads the body in the pieces in which it arrives. Fails if it is longer than `max_len`.
    pub async fn pieces(mut self, max_len: usize) -> Result<Vec<Bytes>, CallError> {
        let mut pieces = Vec::new();
        let mut len = 0;
        let body = self.response.body_mut();
        while let Some(frame) = timeout_at(self.deadline, body.frame()).await.map_err(|late| unreachable(&late))? {
            let Ok(piece) = frame.map_err(|error| unreachable(&error))?.into_data() else { continue };
            len += piece.len();
            if len > max_len {
                return Err(CallError::Refused(format!("the response is too long (limit {max_len} bytes)")));
            }
            pieces.push(piece);
        }
        Ok(pieces)
    }

    pub async fn bytes(self, max_len: usize) -> Result<Vec<u8>, CallError> {
        Ok(self.pieces(max_len).await?.concat())
    }
}

pub(super) fn unreachable(error: &(dyn std::error::Error + 'static)) -> CallError {
    CallError::Unreachable(describe(error))
}
