//! The one repair operation that the data path uses: looking up pieces. The fake disks refuse all others.

use std::ops::RangeInclusive;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, RangeService, RepairService};
use cairn_storage_api::status::{Listed, PieceInfo, RangeReport, Release, ScrubStatus, Stat, WalkStatus};
use cairn_storage_base::types::{ChunkId, Epoch};
use futures::future::BoxFuture;

use super::FakeDisk;

type Response<T> = BoxFuture<'static, Result<T, DiskError>>;

fn refused<T: Send + 'static>() -> Response<T> {
    Box::pin(std::future::ready(Err(DiskError::Refused("not an operation of the data path".into()))))
}

impl RangeService for FakeDisk {
    fn lookup(&self, ids: Vec<ChunkId>) -> Response<Vec<Option<PieceInfo>>> {
        let chunks = self.chunks.lock();
        let info = |id| {
            Some(PieceInfo { id, len: chunks.get(&id)?.len() as u32, stored_ms: 0, touched_ms: 0, is_marked: false })
        };
        let response = match self.faults.lock().get_error.clone() {
            Some(error @ DiskError::Unavailable(_)) => Err(error),
            _ => Ok(ids.into_iter().map(info).collect()),
        };
        Box::pin(std::future::ready(response))
    }

    fn list_spans(&self, _: Vec<RangeInclusive<ChunkId>>, _: u32) -> Response<Vec<PieceInfo>> {
        refused()
    }

    fn fetch(&self, _: Vec<(ChunkId, u32)>) -> Response<Vec<Option<Bytes>>> {
        refused()
    }

    fn confirm(&self, _: Vec<(ChunkId, Epoch)>) -> Response<Vec<bool>> {
        refused()
    }

    fn release(&self, _: Vec<Release>) -> Response<Vec<bool>> {
        refused()
    }

    fn hint_garbage(&self, _: Vec<ChunkId>) -> Response<()> {
        refused()
    }

    fn range_report(&self) -> Response<RangeReport> {
        refused()
    }
}

impl RepairService for FakeDisk {
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Ok(self)
    }

    fn list(&self, _: Option<ChunkId>, _: u32) -> Response<Vec<Listed>> {
        refused()
    }

    fn stat(&self, _: Vec<ChunkId>) -> Response<Vec<Option<Stat>>> {
        refused()
    }

    fn scrub(&self, _: bool) -> Response<ScrubStatus> {
        refused()
    }

    fn walk(&self, _: bool) -> Response<WalkStatus> {
        refused()
    }

    fn verify(&self, _: ChunkId) -> Response<()> {
        refused()
    }

    fn hold(&self, _: ChunkId, _: Epoch) -> Response<()> {
        refused()
    }
}
