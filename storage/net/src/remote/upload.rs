//! Uploads a chunk to a remote disk, on a dedicated connection if it is long.

use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::types::{DiskId, now_ms};
use http::{Method, Request, StatusCode};
use tokio::time::{Instant, timeout_at};

use super::call::{Answer, Body, unreachable};
use super::connection::describe;
use super::pool::Lane;
use super::{CallError, Remote, bulk};
use crate::wire::auth::SignedBody;
use crate::wire::{Pieces, Protocol, request_id};

impl Remote {
    /// Sends a chunk to `disk` at `address`. It may arrive twice, which is harmless because its name is its hash.
    pub(super) async fn upload(
        &self,
        (disk, address): (DiskId, &str),
        target: &str,
        pieces: Vec<Bytes>,
        timeout: Duration,
    ) -> Result<Answer, CallError> {
        let deadline = Instant::now() + timeout;
        let mut sent = None;
        if self.pool.protocol() == Protocol::Http2 && pieces.iter().map(Bytes::len).sum::<usize>() >= bulk::MIN_LEN {
            sent = Box::pin(self.send_dedicated((disk, address), target, pieces.clone(), deadline)).await.transpose();
        }
        let sent = match sent {
            Some(sent) => sent,
            None => self.send((None, Some(disk)), address, Method::PUT, target, Body::Chunk(pieces), deadline).await,
        };
        self.check_status(address, sent).await
    }

    /// Sends the chunk on a dedicated connection. Returns `None` if it should be sent over HTTP/2 instead, because no
    /// connection was idle or the connection failed. A node that rejects an upload without reading it closes the
    /// connection, and only HTTP/2 reliably delivers its reason.
    async fn send_dedicated(
        &self,
        (disk, address): (DiskId, &str),
        target: &str,
        pieces: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Option<Answer>, CallError> {
        let lease = self.lease(address, Lane::Disk(disk), deadline).await?;
        let Some((pool, peer)) = lease.bulk().zip(lease.connection.http2_peer()) else { return Ok(None) };
        let Some((mut connection, _disk_slot)) = pool.take(&lease.connection) else { return Ok(None) };
        let request = Request::put(target).body(Pieces::new(pieces));
        let mut request = request.map_err(|error| CallError::NotSent(error.to_string()))?;
        let context = self.context(None, Some(disk));
        connection.signer.sign(request.headers_mut(), &Method::PUT, target, SignedBody::Chunk, &context, now_ms());
        request_id::insert_current(request.headers_mut());
        let exchange = timeout_at(deadline, peer.lost.run_until_cancelled(connection.transport.exchange(request)));
        let response = match exchange.await.map_err(|late| unreachable(&late))? {
            Some(Ok(response)) => response,
            Some(Err(cause)) => {
                tracing::debug!(address, error = describe(&*cause), "a dedicated connection for uploads failed");
                return Ok(None);
            }
            None => return Err(CallError::Unreachable("the connection to the node was lost".to_owned())),
        };
        // After an error, part of the request may still be unsent.
        if response.status() == StatusCode::OK {
            pool.put_back(connection);
        }
        Ok(Some(Answer::new(response.map(axum::body::Body::from), deadline, lease)))
    }
}
