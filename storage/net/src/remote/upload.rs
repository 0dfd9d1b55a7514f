//! Uploads a chunk to a remote disk, on a dedicated connection if it is long.

use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::types::{DiskId, now_ms};
use http::{Method, Request, StatusCode};
use tokio::time::{Instant, timeout_at};

use super::call::{RpcBody, RpcResponse, unreachable_error};
use super::connection::format_error_chain;
use super::pool::ConnectionLane;
use super::{RpcClient, RpcError, bulk};
use crate::wire::auth::SignedBody;
use crate::wire::{MultiBufferBody, RpcProtocol, request_id};

impl RpcClient {
    /// Sends a chunk to `disk` at `address`. It may arrive twice, which is harmless because its name is its hash.
    pub(super) async fn upload_chunk(
        &self,
        disk: DiskId,
        address: &str,
        target: &str,
        buffers: Vec<Bytes>,
        timeout: Duration,
    ) -> Result<RpcResponse, RpcError> {
        let deadline = Instant::now() + timeout;
        let mut send_result = None;
        if self.pool.protocol() == RpcProtocol::Http2
            && buffers.iter().map(Bytes::len).sum::<usize>() >= bulk::MIN_DEDICATED_UPLOAD_LEN
        {
            send_result = Box::pin(self.try_send_on_bulk_connection(disk, address, target, buffers.clone(), deadline))
                .await
                .transpose();
        }
        let send_result = match send_result {
            Some(send_result) => send_result,
            None => {
                self.send_request((None, Some(disk)), address, Method::PUT, target, RpcBody::Chunk(buffers), deadline)
                    .await
            }
        };
        self.check_status_or_avoid_node(address, send_result).await
    }

    /// Sends the chunk on a dedicated connection. Returns `None` if it should be sent over HTTP/2 instead, because no
    /// connection was idle or the connection failed. A node that rejects an upload without reading it closes the
    /// connection, and only HTTP/2 reliably delivers its reason.
    async fn try_send_on_bulk_connection(
        &self,
        disk: DiskId,
        address: &str,
        target: &str,
        buffers: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Option<RpcResponse>, RpcError> {
        let lease = self.lease_connection(address, ConnectionLane::Disk(disk), deadline).await?;
        let Some((pool, peer)) = lease.bulk_pool().zip(lease.connection.http2_peer()) else { return Ok(None) };
        let Some((mut connection, _disk_slot)) = pool.take_idle_or_start_opening(&lease.connection) else {
            return Ok(None);
        };
        let request = Request::put(target).body(MultiBufferBody::new(buffers));
        let mut request = request.map_err(|error| RpcError::NotSent(error.to_string()))?;
        let context = self.request_context(None, Some(disk));
        connection.signer.add_signature_headers(
            request.headers_mut(),
            &Method::PUT,
            target,
            SignedBody::Chunk,
            &context,
            now_ms(),
        );
        request_id::insert_id_and_priority(request.headers_mut());
        let exchange =
            timeout_at(deadline, peer.connection_lost.run_until_cancelled(connection.transport.send_request(request)));
        let response = match exchange.await.map_err(|elapsed| unreachable_error(&elapsed))? {
            Some(Ok(response)) => response,
            Some(Err(cause)) => {
                tracing::debug!(
                    address,
                    error = format_error_chain(&*cause),
                    "a dedicated connection for uploads failed"
                );
                return Ok(None);
            }
            None => return Err(RpcError::Unreachable("the connection to the node was lost".to_owned())),
        };
        // After an error, part of the request may still be unsent.
        if response.status() == StatusCode::OK {
            pool.return_connection(connection);
        }
        Ok(Some(RpcResponse::new(response.map(axum::body::Body::from), deadline, lease)))
    }
}
