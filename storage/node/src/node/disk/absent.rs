//! The handle to a disk of this node that is not open.

use std::ops::Range;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, DiskService};
use cairn_storage_base::types::ChunkId;
use futures::FutureExt;
use futures::future::BoxFuture;

/// Placeholder for a disk in the cluster map that is not open here: every call fails as unavailable.
pub struct AbsentDisk;

impl AbsentDisk {
    fn unavailable<T: Send + 'static>() -> BoxFuture<'static, Result<T, DiskError>> {
        std::future::ready(Err(DiskError::Unavailable("the disk is not there".to_owned()))).boxed()
    }
}

impl DiskService for AbsentDisk {
    fn put(&self, _: ChunkId, _: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        Self::unavailable()
    }

    fn get(&self, _: ChunkId, _: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        Self::unavailable()
    }

    fn touch(&self, _: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        Self::unavailable()
    }
}
