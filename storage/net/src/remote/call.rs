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

use super::RpcClient;
use super::connection::{SendFailure, format_error_chain};
use super::pool::{ConnectionLane, ConnectionLease};
use crate::wire::auth::SignedBody;
use crate::wire::context::OLDER_GENERATION_CODE;
use crate::wire::{self, MultiBufferBody, message, path, request_id};

/// Maximum length of an error text that is read, in bytes.
pub(super) const MAX_ERROR_TEXT_LEN: usize = 1024;
/// Raft messages longer than this many bytes use [`ConnectionLane::RaftBulk`].
const RAFT_BULK_LEN: usize = 64 << 10;

/// The source and destination disks of a request, if any.
pub(crate) type DiskRoute = (Option<DiskId>, Option<DiskId>);

/// Why a request failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RpcError {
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

impl RpcError {
    /// Whether the request failed because the node runs a release that lacks the requested route.
    pub fn is_unknown_route(&self) -> bool {
        matches!(self, Self::Typed { code, text } if code == "refused" && text == message::UNKNOWN_ROUTE_TEXT)
    }
}

impl From<RpcError> for DiskError {
    fn from(error: RpcError) -> Self {
        match error {
            RpcError::Typed { code, text } => message::decode_disk_error(&code, text),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<RpcError> for ServiceError {
    fn from(error: RpcError) -> Self {
        match error {
            RpcError::Typed { code, text } => message::decode_service_error(&code, text),
            RpcError::NotSent(_) | RpcError::Unreachable(_) => Self::Unavailable,
            RpcError::Unauthorized(_) | RpcError::Refused(_) => Self::Refused(error.to_string()),
        }
    }
}

impl From<wire::message::WireMessageError> for RpcError {
    fn from(error: wire::message::WireMessageError) -> Self {
        Self::Refused(error.to_string())
    }
}

/// The body of a request to a node.
pub enum RpcBody {
    Empty,
    Small(Vec<u8>),
    /// A Raft message.
    Raft(Bytes),
    /// A chunk, whose hash is in the path.
    Chunk(Vec<Bytes>),
}

impl RpcBody {
    pub fn from_message<T: Serialize>(message: &T) -> Result<Self, RpcError> {
        Ok(Self::Small(wire::encode(message)?))
    }
}

/// A response whose body is still unread. The request's deadline also applies to the body.
pub struct RpcResponse {
    response: Response<axum::body::Body>,
    deadline: Instant,
    _lease: ConnectionLease,
}

impl RpcClient {
    /// Sends a request to a node. `timeout` covers the whole exchange, including the response body.
    pub async fn call(
        &self,
        address: &str,
        method: Method,
        target: &str,
        body: RpcBody,
        timeout: Duration,
    ) -> Result<RpcResponse, RpcError> {
        self.call_between_disks((None, None), address, method, target, body, timeout).await
    }

    /// Sends a request to a node, as [`Self::call`] does, and names the request's source and destination disks.
    pub async fn call_between_disks(
        &self,
        disk_route: DiskRoute,
        address: &str,
        method: Method,
        target: &str,
        body: RpcBody,
        timeout: Duration,
    ) -> Result<RpcResponse, RpcError> {
        let send_result = self.send_request(disk_route, address, method, target, body, Instant::now() + timeout).await;
        self.check_status_or_avoid_node(address, send_result).await
    }

    /// Converts an error response into a [`RpcError`], and avoids a node that failed or rejected this process.
    pub(super) async fn check_status_or_avoid_node(
        &self,
        address: &str,
        send_result: Result<RpcResponse, RpcError>,
    ) -> Result<RpcResponse, RpcError> {
        let response = send_result.inspect_err(|_| self.avoid_node_for_backoff(address))?;
        let status = response.response.status();
        let headers = response.response.headers();
        if status == StatusCode::OK {
            return Ok(response);
        }
        if status == StatusCode::UNAUTHORIZED {
            // Further requests to this node would be rejected too.
            self.avoid_node_for_backoff(address);
        }
        let code = headers.get(message::ERROR_HEADER).and_then(|code| code.to_str().ok()).map(str::to_owned);
        let text = response.read_bytes(MAX_ERROR_TEXT_LEN).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&text).into_owned();
        if code.as_deref() == Some(OLDER_GENERATION_CODE) {
            self.record_recovered_node(address);
        }
        Err(match code {
            _ if status == StatusCode::UNAUTHORIZED => RpcError::Unauthorized(text),
            Some(code) => RpcError::Typed { code, text },
            None => RpcError::Refused(format!("status {status}")),
        })
    }

    #[inline(never)]
    pub(super) fn lease_connection<'a>(
        &'a self,
        address: &'a str,
        lane: ConnectionLane,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<ConnectionLease, RpcError>> {
        Box::pin(self.lease_connection_unboxed(address, lane, deadline))
    }

    async fn lease_connection_unboxed(
        &self,
        address: &str,
        lane: ConnectionLane,
        deadline: Instant,
    ) -> Result<ConnectionLease, RpcError> {
        let lease = timeout_at(deadline, self.pool.acquire_lease(address, lane)).await;
        lease.map_err(|_| RpcError::NotSent(format!("{address}: no connection was free in time")))?
    }

    /// Sends the request, retrying once if the connection was already closed. Never resends one that may have arrived.
    #[inline(never)]
    pub(super) fn send_request<'a>(
        &'a self,
        disk_route: DiskRoute,
        address: &'a str,
        method: Method,
        target: &'a str,
        body: RpcBody,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<RpcResponse, RpcError>> {
        Box::pin(self.send_request_unboxed(disk_route, address, method, target, body, deadline))
    }

    async fn send_request_unboxed(
        &self,
        (from, to): DiskRoute,
        address: &str,
        method: Method,
        target: &str,
        body: RpcBody,
        deadline: Instant,
    ) -> Result<RpcResponse, RpcError> {
        let lane = choose_lane(target, &body, to);
        let context = self.request_context(from, to);
        let (small_body, buffers) = match body {
            RpcBody::Empty => (Some(Bytes::new()), Vec::new()),
            RpcBody::Small(bytes) => (Some(bytes.into()), Vec::new()),
            RpcBody::Raft(bytes) => (Some(bytes), Vec::new()),
            RpcBody::Chunk(buffers) => (None, buffers),
        };
        let signed = small_body.as_deref().map_or(SignedBody::Chunk, SignedBody::Small);
        let mut is_first_attempt = true;
        loop {
            let lease = self.lease_connection(address, lane, deadline).await?;
            let body = MultiBufferBody::new(small_body.iter().chain(&buffers).cloned().collect());
            let request = Request::builder().method(&method).uri(target).body(body);
            let mut request = request.map_err(|error| RpcError::NotSent(error.to_string()))?;
            lease.connection.signer.add_signature_headers(
                request.headers_mut(),
                &method,
                target,
                signed,
                &context,
                now_ms(),
            );
            request_id::insert_id_and_priority(request.headers_mut());
            let send_result = timeout_at(deadline, lease.connection.send(request, deadline)).await;
            match send_result.map_err(|elapsed| unreachable_error(&elapsed))? {
                Ok(response) => return Ok(RpcResponse::new(response, deadline, lease)),
                Err(SendFailure::NotSent(_)) if is_first_attempt => is_first_attempt = false,
                Err(SendFailure::NotSent(cause)) => return Err(RpcError::NotSent(format_error_chain(&*cause))),
                Err(SendFailure::OutcomeUnknown(cause)) => return Err(unreachable_error(&*cause)),
            }
        }
    }
}

fn choose_lane(target: &str, body: &RpcBody, to: Option<DiskId>) -> ConnectionLane {
    match (body, to) {
        (RpcBody::Raft(message), _) if message.len() > RAFT_BULK_LEN => ConnectionLane::RaftBulk,
        (RpcBody::Raft(_), _) => ConnectionLane::Raft,
        (_, Some(disk)) => ConnectionLane::Disk(disk),
        _ if matches!(target, path::HELLO | path::VIEW | path::OVERVIEW | path::WAITING | path::LEVEL) => {
            ConnectionLane::Heartbeats
        }
        _ if matches!(target, report::NODE_REPORT_PATH | report::ALL_REPORTS_PATH | path::FORMATION) => {
            ConnectionLane::Heartbeats
        }
        _ if matches!(target, path::BEAT | path::VIEW_CHANGES | path::SCARCE_MEMORY) => ConnectionLane::Heartbeats,
        _ => ConnectionLane::Metadata,
    }
}

impl RpcResponse {
    pub(super) fn new(response: Response<axum::body::Body>, deadline: Instant, lease: ConnectionLease) -> Self {
        Self { response, deadline, _lease: lease }
    }

    /// Returns the disk of the Raft group's leader, if the response has that hint.
    pub fn leader_hint(&self) -> Option<DiskId> {
        self.response.headers().get(message::LEADER_HEADER)?.to_str().ok()?.parse().ok()
    }

    /// Reads the body, of at most `max_len` bytes, and decodes it as a message.
    pub async fn read_message<T: DeserializeOwned>(self, max_len: usize) -> Result<T, RpcError> {
        Ok(match self.read_buffers(max_len).await?.as_slice() {
            [whole] => wire::decode(whole)?,
            buffers => wire::decode(&buffers.concat())?,
        })
    }

    /// Reads the body in the pieces in which it arrives. Fails if it is longer than `max_len`.
    pub async fn read_buffers(mut self, max_len: usize) -> Result<Vec<Bytes>, RpcError> {
        let mut buffers = Vec::new();
        let mut len = 0;
        let body = self.response.body_mut();
        while let Some(frame) =
            timeout_at(self.deadline, body.frame()).await.map_err(|elapsed| unreachable_error(&elapsed))?
        {
            let Ok(buffer) = frame.map_err(|error| unreachable_error(&error))?.into_data() else { continue };
            len += buffer.len();
            if len > max_len {
                return Err(RpcError::Refused(format!("the response is too long (limit {max_len} bytes)")));
            }
            buffers.push(buffer);
        }
        Ok(buffers)
    }

    pub async fn read_bytes(self, max_len: usize) -> Result<Vec<u8>, RpcError> {
        Ok(self.read_buffers(max_len).await?.concat())
    }
}

pub(super) fn unreachable_error(error: &(dyn std::error::Error + 'static)) -> RpcError {
    RpcError::Unreachable(format_error_chain(error))
}
