//! The client for a disk on another node.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, DiskService, RangeService, RepairService};
use cairn_storage_api::status::{
    DamagedCopy, DiskCondition, Listed, MetadataCheck, Requested, ScrubStatus, Stat, WalkStatus,
};
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::types::{ChunkId, DiskId, Epoch};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::call::{Answer, Body};
use super::{CallError, Remote};
use crate::wire::{message, path};

/// Timeout for transferring or verifying a whole chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
const SMALL_TIMEOUT: Duration = Duration::from_secs(15);

/// A handle to a remote disk. Each call looks up the disk's current address.
pub struct RemoteDisk {
    pub(super) remote: Arc<Remote>,
    pub(super) id: DiskId,
}

impl RemoteDisk {
    fn address(&self) -> Result<String, DiskError> {
        let gone = || DiskError::Unavailable("the disk is not in the cluster map".to_owned());
        self.remote.address_of(self.id).ok_or_else(gone)
    }

    async fn call(&self, method: Method, target: &str, body: Body, timeout: Duration) -> Result<Answer, DiskError> {
        Ok(self.remote.call_as((None, Some(self.id)), &self.address()?, method, target, body, timeout).await?)
    }

    pub(super) async fn post_message<Q: Serialize, A: DeserializeOwned>(
        &self,
        target: String,
        question: Q,
    ) -> Result<A, DiskError> {
        let body = Body::message(&question)?;
        // Background work may wait for its share of the disk.
        let timeout = if Priority::current().is_some() { CHUNK_TIMEOUT } else { SMALL_TIMEOUT };
        let answer = self.call(Method::POST, &target, body, timeout).await?;
        Ok(answer.message(message::MAX_ANSWER_LEN).await?)
    }
}

/// Returns `response`, or `default` if the node runs a release that lacks the requested route.
fn or_without_route<T>(response: Result<T, DiskError>, default: T) -> Result<T, DiskError> {
    match response {
        Err(DiskError::Refused(text)) if text == message::UNKNOWN_ROUTE => Ok(default),
        response => response,
    }
}

impl DiskService for RemoteDisk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        async move {
            let target = path::chunk(self.id, &id);
            self.remote.upload((self.id, &self.address()?), &target, data, CHUNK_TIMEOUT).await?;
            Ok(())
        }
        .boxed()
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        async move {
            let target = path::chunk_range(self.id, &id, &range);
            let answer = self.call(Method::GET, &target, Body::Empty, CHUNK_TIMEOUT).await?;
            let pieces = answer.pieces(range.len()).await?;
            if pieces.iter().map(Bytes::len).sum::<usize>() != range.len() {
                return Err(CallError::Unreachable("the response was truncated".to_owned()).into());
            }
            Ok(pieces)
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

    fn list(&self, after: Option<ChunkId>, limit: u32) -> BoxFuture<'_, Result<Vec<Listed>, DiskError>> {
        self.post_message(path::list(self.id), (after, limit)).boxed()
    }

    fn stat(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<Stat>>, DiskError>> {
        self.post_message(path::stat(self.id), ids).boxed()
    }

    fn damaged(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<DamagedCopy>>, DiskError>> {
        // A release without the route drops a copy as soon as it finds it corrupt.
        let none = vec![None; ids.len()];
        self.post_message(path::damaged(self.id), ids).map(|response| or_without_route(response, none)).boxed()
    }

    fn condition(&self) -> BoxFuture<'_, Result<Option<DiskCondition>, DiskError>> {
        self.post_message(path::condition(self.id), ()).map(|response| or_without_route(response, None)).boxed()
    }

    fn chunk_bytes(&self) -> BoxFuture<'_, Result<Option<u64>, DiskError>> {
        self.post_message(path::chunk_bytes(self.id), ()).map(|response| or_without_route(response, None)).boxed()
    }

    fn check_metadata(&self, start: bool) -> BoxFuture<'_, Result<Option<MetadataCheck>, DiskError>> {
        self.post_message(path::check_metadata(self.id), start).map(|response| or_without_route(response, None)).boxed()
    }

    fn scrub(&self, start: bool) -> BoxFuture<'_, Result<ScrubStatus, DiskError>> {
        self.post_message(path::scrub(self.id), start).boxed()
    }

    fn walk(&self, start: bool) -> BoxFuture<'_, Result<WalkStatus, DiskError>> {
        self.post_message(path::walk(self.id), start).boxed()
    }

    fn early_sweep(&self, start: bool) -> BoxFuture<'_, Result<Requested, DiskError>> {
        self.post_message(path::early_sweep(self.id), start).boxed()
    }

    fn verify(&self, id: ChunkId) -> BoxFuture<'_, Result<(), DiskError>> {
        async move {
            let body = Body::message(&id)?;
            self.call(Method::POST, &path::verify(self.id), body, CHUNK_TIMEOUT).await.map(drop)
        }
        .boxed()
    }

    fn hold(&self, id: ChunkId, epoch: Epoch) -> BoxFuture<'_, Result<(), DiskError>> {
        async move {
            let body = Body::message(&(epoch, id))?;
            self.call(Method::POST, &path::hold(self.id), body, CHUNK_TIMEOUT).await.map(drop)
        }
        .boxed()
    }
}
