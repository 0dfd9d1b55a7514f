//! The one repair operation that the data path uses: looking up pieces. The fake disks refuse all others.

use std::ops::RangeInclusive;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, RangeService, RepairService};
use cairn_storage_api::status::{
    ChunkCopyStat, ListedChunk, PieceRelease, PieceStat, RangeReport, ScanStatus, ScrubStatus,
};
use cairn_storage_base::types::{ChunkId, Epoch};
use futures::future::BoxFuture;

use super::FakeDisk;

type FakeDiskFuture<T> = BoxFuture<'static, Result<T, DiskError>>;

fn unsupported_operation<T: Send + 'static>() -> FakeDiskFuture<T> {
    Box::pin(std::future::ready(Err(DiskError::Refused("not an operation of the data path".into()))))
}

impl RangeService for FakeDisk {
    fn lookup(&self, ids: Vec<ChunkId>) -> FakeDiskFuture<Vec<Option<PieceStat>>> {
        let chunks = self.chunks.lock();
        let info = |id| {
            Some(PieceStat { id, len: chunks.get(&id)?.len() as u32, stored_ms: 0, touched_ms: 0, is_marked: false })
        };
        let response = match self.faults.lock().get_error.clone() {
            Some(error @ DiskError::Unavailable(_)) => Err(error),
            _ => Ok(ids.into_iter().map(info).collect()),
        };
        Box::pin(std::future::ready(response))
    }

    fn list_spans(&self, _: Vec<RangeInclusive<ChunkId>>, _: u32) -> FakeDiskFuture<Vec<PieceStat>> {
        unsupported_operation()
    }

    fn fetch(&self, _: Vec<(ChunkId, u32)>) -> FakeDiskFuture<Vec<Option<Bytes>>> {
        unsupported_operation()
    }

    fn confirm(&self, _: Vec<(ChunkId, Epoch)>) -> FakeDiskFuture<Vec<bool>> {
        unsupported_operation()
    }

    fn release(&self, _: Vec<PieceRelease>) -> FakeDiskFuture<Vec<bool>> {
        unsupported_operation()
    }

    fn hint_garbage(&self, _: Vec<ChunkId>) -> FakeDiskFuture<()> {
        unsupported_operation()
    }

    fn range_report(&self) -> FakeDiskFuture<RangeReport> {
        unsupported_operation()
    }
}

impl RepairService for FakeDisk {
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Ok(self)
    }

    fn list(&self, _: Option<ChunkId>, _: u32) -> FakeDiskFuture<Vec<ListedChunk>> {
        unsupported_operation()
    }

    fn stat(&self, _: Vec<ChunkId>) -> FakeDiskFuture<Vec<Option<ChunkCopyStat>>> {
        unsupported_operation()
    }

    fn scrub(&self, _: bool) -> FakeDiskFuture<ScrubStatus> {
        unsupported_operation()
    }

    fn walk(&self, _: bool) -> FakeDiskFuture<ScanStatus> {
        unsupported_operation()
    }

    fn verify(&self, _: ChunkId) -> FakeDiskFuture<()> {
        unsupported_operation()
    }

    fn hold(&self, _: ChunkId, _: Epoch) -> FakeDiskFuture<()> {
        unsupported_operation()
    }
}
