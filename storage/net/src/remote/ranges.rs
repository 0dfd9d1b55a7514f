//! The client for the batched operations of placement by ranges on a remote disk.

use std::ops::RangeInclusive;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, RangeService};
use cairn_storage_api::status::{PieceRelease, PieceStat, RangeReport};
use cairn_storage_base::types::{ChunkId, Epoch};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::disk::RemoteDisk;
use crate::wire::path;

impl RemoteDisk {
    /// Calls an operation that returns one result for each item.
    async fn call_batch_operation<Q: Serialize, A: DeserializeOwned>(
        &self,
        operation: &str,
        items: Vec<Q>,
    ) -> Result<Vec<A>, DiskError> {
        let count = items.len();
        let results: Vec<A> = self.post_message(path::pieces(self.id, operation), items).await?;
        if results.len() != count {
            return Err(DiskError::Unavailable(format!(
                "the disk returned {} results for {count} pieces",
                results.len()
            )));
        }
        Ok(results)
    }
}

impl RangeService for RemoteDisk {
    fn list_spans(
        &self,
        spans: Vec<RangeInclusive<ChunkId>>,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<PieceStat>, DiskError>> {
        self.post_message(path::pieces(self.id, "list"), (spans, limit)).boxed()
    }

    fn lookup(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<PieceStat>>, DiskError>> {
        self.call_batch_operation("lookup", ids).boxed()
    }

    fn fetch(&self, pieces: Vec<(ChunkId, u32)>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, DiskError>> {
        self.call_batch_operation("fetch", pieces).boxed()
    }

    fn confirm(&self, pieces: Vec<(ChunkId, Epoch)>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.call_batch_operation("confirm", pieces).boxed()
    }

    fn release(&self, pieces: Vec<PieceRelease>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.call_batch_operation("release", pieces).boxed()
    }

    fn hint_garbage(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<(), DiskError>> {
        self.post_message(path::pieces(self.id, "hint"), ids).boxed()
    }

    fn range_report(&self) -> BoxFuture<'_, Result<RangeReport, DiskError>> {
        async move {
            let json: String = self.post_message(path::pieces(self.id, "report"), ()).await?;
            serde_json::from_str(&json).map_err(|error| DiskError::Unavailable(format!("malformed report: {error}")))
        }
        .boxed()
    }
}
