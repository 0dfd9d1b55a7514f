//! Uploads a chunk to a remote disk or downloads a range of it, on a dedicated connection if the transfer is long.

use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::types::{DiskId, now_ms};
use futures::future::BoxFuture;
use http::{Method, Request, StatusCode};
use tokio::time::{Instant, timeout_at};

use super::call::{MAX_ERROR_TEXT_LEN, RpcBody, RpcResponse, unreachable_error};
use super::connection::format_error_chain;
use super::pool::ConnectionLane;
use super::{RpcClient, RpcError, bulk, http1};
use crate::wire::auth::SignedBody;
use crate::wire::{MultiBufferBody, RpcProtocol, request_id};

/// Either kind may be sent twice, because a chunk's name is its hash.
#[derive(Clone)]
pub(super) enum ChunkTransfer {
    Upload(Vec<Bytes>),
    Download { len: usize },
}

impl ChunkTransfer {
    fn is_long(&self) -> bool {
        match self {
            Self::Upload(buffers) => buffers.iter().map(Bytes::len).sum::<usize>() >= bulk::MIN_DEDICATED_UPLOAD_LEN,
            Self::Download { len } => *len >= bulk::MIN_DEDICATED_DOWNLOAD_LEN,
        }
    }

    fn method(&self) -> Method {
        match self {
            Self::Upload(_) => Method::PUT,
            Self::Download { .. } => Method::GET,
        }
    }
}

impl RpcClient {
    /// Sends the request for a transfer to `disk` at `address`. `timeout` covers the whole exchange.
    pub(super) async fn transfer_chunk(
        &self,
        disk: DiskId,
        address: &str,
        target: &str,
        transfer: ChunkTransfer,
        timeout: Duration,
    ) -> Result<RpcResponse, RpcError> {
        let deadline = Instant::now() + timeout;
        if self.pool.protocol() == RpcProtocol::Http2 && transfer.is_long() {
            let dedicated: BoxFuture<'_, _> =
                Box::pin(self.try_send_on_bulk_connection(disk, address, target, transfer.clone(), deadline));
            if let Some(send_result) = dedicated.await.transpose() {
                return self.check_status_or_avoid_node(address, send_result).await;
            }
        }
        let method = transfer.method();
        let body = match transfer {
            ChunkTransfer::Upload(buffers) => RpcBody::Chunk(buffers),
            ChunkTransfer::Download { .. } => RpcBody::Empty,
        };
        let send_result = self.send_request((None, Some(disk)), address, method, target, body, deadline).await;
        self.check_status_or_avoid_node(address, send_result).await
    }

    /// Uses a dedicated connection. Returns `None` if the request should be sent over HTTP/2 instead, because no
    /// connection was idle or the connection failed. A node that rejects an upload without reading it closes the
    /// connection, and only HTTP/2 reliably delivers its reason.
    async fn try_send_on_bulk_connection(
        &self,
        disk: DiskId,
        address: &str,
        target: &str,
        transfer: ChunkTransfer,
        deadline: Instant,
    ) -> Result<Option<RpcResponse>, RpcError> {
        let lease = self.lease_connection(address, ConnectionLane::Disk(disk), deadline).await?;
        let Some((pool, peer)) = lease.bulk_pool().zip(lease.connection.http2_peer()) else { return Ok(None) };
        let Some((mut connection, _disk_slot)) = pool.take_idle_or_start_opening(&lease.connection) else {
            return Ok(None);
        };
        let method = transfer.method();
        let (body, signed, max_len) = match transfer {
            ChunkTransfer::Upload(buffers) => (buffers, SignedBody::Chunk, MAX_ERROR_TEXT_LEN),
            ChunkTransfer::Download { len } => (Vec::new(), SignedBody::Small(&[]), len),
        };
        let request = Request::builder().method(&method).uri(target).body(body);
        let mut request = request.map_err(|error| RpcError::NotSent(error.to_string()))?;
        let context = self.request_context(None, Some(disk));
        connection.signer.add_signature_headers(request.headers_mut(), &method, target, signed, &context, now_ms());
        request_id::insert_id_and_priority(request.headers_mut());
        let exchange = http1::exchange(&mut connection.stream, request, max_len);
        let exchange = timeout_at(deadline, peer.connection_lost.run_until_cancelled(exchange));
        let response = match exchange.await.map_err(|elapsed| unreachable_error(&elapsed))? {
            Some(Ok(response)) => response,
            Some(Err(cause)) => {
                tracing::debug!(address, error = format_error_chain(&*cause), "a dedicated connection failed");
                return Ok(None);
            }
            None => return Err(RpcError::Unreachable("the connection to the node was lost".to_owned())),
        };
        // A node that has rejected an upload may not have read all of it.
        let is_in_step = response.status() == StatusCode::OK || method == Method::GET;
        if is_in_step && !response.headers().contains_key(http::header::CONNECTION) {
            pool.return_connection(connection);
        }
        let response = response.map(|buffers| axum::body::Body::new(MultiBufferBody::new(buffers)));
        Ok(Some(RpcResponse::new(response, deadline, lease)))
    }
}
