//! The client for a disk on another node.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, DiskService, RangeService, RepairService};
use cairn_storage_api::status::{
    ChunkCopyStat, DamagedCopy, DiskCondition, ListedChunk, MetadataCheck, ScanRequestState, ScanStatus, ScrubStatus,
};
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::types::{ChunkId, DiskId, Epoch};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::call::{RpcBody, RpcResponse};
use super::transfer::ChunkTransfer;
use super::{RpcClient, RpcError};
use crate::wire::{message, path};

/// Timeout for transferring or verifying a whole chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
const SMALL_REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A handle to a remote disk. Each call looks up the disk's current address.
pub struct RemoteDisk {
    pub(super) remote: Arc<RpcClient>,
    pub(super) id: DiskId,
}

impl RemoteDisk {
    fn address(&self) -> Result<String, DiskError> {
        let not_in_map = || DiskError::Unavailable("the disk is not in the cluster map".to_owned());
        self.remote.disk_address(self.id).ok_or_else(not_in_map)
    }

    async fn call(
        &self,
        method: Method,
        target: &str,
        body: RpcBody,
        timeout: Duration,
    ) -> Result<RpcResponse, DiskError> {
        Ok(self
            .remote
            .call_between_disks((None, Some(self.id)), &self.address()?, method, target, body, timeout)
            .await?)
    }

    pub(super) async fn post_message<Q: Serialize, A: DeserializeOwned>(
        &self,
        target: String,
        request: Q,
    ) -> Result<A, DiskError> {
        let body = RpcBody::from_message(&request)?;
        // Background work may wait for its share of the disk.
        let timeout = if IoPriority::current().is_some() { CHUNK_TIMEOUT } else { SMALL_REQUEST_TIMEOUT };
        let response = self.call(Method::POST, &target, body, timeout).await?;
        Ok(response.read_message(message::MAX_RESPONSE_LEN).await?)
    }
}

/// Returns `response`, or `default` if the node runs a release that lacks the requested route.
fn default_if_unknown_route<T>(response: Result<T, DiskError>, default: T) -> Result<T, DiskError> {
    match response {
        Err(DiskError::Refused(text)) if text == message::UNKNOWN_ROUTE_TEXT => Ok(default),
        response => response,
    }
}

impl DiskService for RemoteDisk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        async move {
            let target = path::chunk(self.id, &id);
            let upload = ChunkTransfer::Upload(data);
            self.remote.transfer_chunk(self.id, &self.address()?, &target, upload, CHUNK_TIMEOUT).await?;
            Ok(())
        }
        .boxed()
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        async move {
            let target = path::chunk_range(self.id, &id, &range);
            let download = ChunkTransfer::Download { len: range.len() };
            let response =
                self.remote.transfer_chunk(self.id, &self.address()?, &target, download, CHUNK_TIMEOUT).await?;
            let buffers = response.read_buffers(range.len()).await?;
            if buffers.iter().map(Bytes::len).sum::<usize>() != range.len() {
                return Err(RpcError::Unreachable("the response was truncated".to_owned()).into());
            }
            Ok(buffers)
        }
        .boxed()
    }

    fn touch(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.post_message(path::touch(self.id), ids).boxed()
    }
}

impl RepairService for RemoteDisk {
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Ok(self)
    }

    fn list(&self, after: Option<ChunkId>, limit: u32) -> BoxFuture<'_, Result<Vec<ListedChunk>, DiskError>> {
        self.post_message(path::list(self.id), (after, limit)).boxed()
    }

    fn stat(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<ChunkCopyStat>>, DiskError>> {
        self.post_message(path::stat(self.id), ids).boxed()
    }

    fn damaged(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<DamagedCopy>>, DiskError>> {
        // A release without the route drops a copy as soon as it finds it corrupt.
        let none = vec![None; ids.len()];
        self.post_message(path::damaged(self.id), ids).map(|response| default_if_unknown_route(response, none)).boxed()
    }

    fn condition(&self) -> BoxFuture<'_, Result<Option<DiskCondition>, DiskError>> {
        self.post_message(path::condition(self.id), ()).map(|response| default_if_unknown_route(response, None)).boxed()
    }

    fn chunk_bytes(&self) -> BoxFuture<'_, Result<Option<u64>, DiskError>> {
        self.post_message(path::chunk_bytes(self.id), ())
            .map(|response| default_if_unknown_route(response, None))
            .boxed()
    }

    fn check_metadata(&self, start: bool) -> BoxFuture<'_, Result<Option<MetadataCheck>, DiskError>> {
        self.post_message(path::check_metadata(self.id), start)
            .map(|response| default_if_unknown_route(response, None))
            .boxed()
    }

    fn scrub(&self, start: bool) -> BoxFuture<'_, Result<ScrubStatus, DiskError>> {
        self.post_message(path::scrub(self.id), start).boxed()
    }

    fn walk(&self, start: bool) -> BoxFuture<'_, Result<ScanStatus, DiskError>> {
        self.post_message(path::scan(self.id), start).boxed()
    }

    fn early_sweep(&self, start: bool) -> BoxFuture<'_, Result<ScanRequestState, DiskError>> {
        self.post_message(path::early_sweep(self.id), start).boxed()
    }

    fn verify(&self, id: ChunkId) -> BoxFuture<'_, Result<(), DiskError>> {
        async move {
            let body = RpcBody::from_message(&id)?;
            self.call(Method::POST, &path::verify(self.id), body, CHUNK_TIMEOUT).await.map(drop)
        }
        .boxed()
    }

    fn hold(&self, id: ChunkId, epoch: Epoch) -> BoxFuture<'_, Result<(), DiskError>> {
        async move {
            let body = RpcBody::from_message(&(epoch, id))?;
            self.call(Method::POST, &path::hold(self.id), body, CHUNK_TIMEOUT).await.map(drop)
        }
        .boxed()
    }
}
