//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::sync::atomic::AtomicBool;

use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_api::meta::{CommandBatch, Query, QueryResponse};
use cairn_storage_base::types::GroupId;

use crate::archive::{ChunkScanner, MetadataArchive};
use crate::store::salvage::UnreadableKeyRange;
use crate::synthetic::SyntheticLoad;
use crate::{GroupStore, MetaError};

impl GroupStore {
    #[deprecated(note = "renamed to `install_snapshot`")]
    pub fn install(
        &self,
        frames: impl IntoIterator<Item = std::io::Result<Vec<u8>>>,
        marker: &[u8],
    ) -> Result<(), MetaError> {
        self.install_snapshot(frames, marker)
    }

    #[deprecated(note = "renamed to `applied_marker`")]
    pub fn applied(&self) -> Option<Vec<u8>> {
        self.applied_marker()
    }

    #[deprecated(note = "renamed to `query_cancellable`")]
    pub fn query_until(&self, query: &Query, cancelled: &AtomicBool) -> Result<Option<QueryResponse>, MetaError> {
        self.query_cancellable(query, cancelled)
    }

    #[deprecated(note = "renamed to `find_objects_in_ranges`")]
    pub fn objects_in(&self, unreadable: &[UnreadableKeyRange<'_>], limit: usize) -> Vec<String> {
        self.find_objects_in_ranges(unreadable, limit)
    }
}

impl MetadataArchive {
    #[deprecated(note = "renamed to `install_group`")]
    pub fn install(
        &self,
        group: GroupId,
        frames: impl IntoIterator<Item = std::io::Result<Vec<u8>>>,
    ) -> Result<(), MetaError> {
        self.install_group(group, frames)
    }
}

impl SyntheticLoad {
    #[deprecated(note = "renamed to `create_bucket_batch`")]
    pub fn first(&mut self) -> CommandBatch {
        self.create_bucket_batch()
    }

    #[deprecated(note = "renamed to `inline_put_batch`")]
    pub fn batch(&mut self, count: usize, len: usize) -> CommandBatch {
        self.inline_put_batch(count, len)
    }

    #[deprecated(note = "renamed to `chunked_put_batch`")]
    pub fn batch_of_objects(&mut self, count: usize) -> CommandBatch {
        self.chunked_put_batch(count)
    }
}

impl ChunkScanner {
    #[deprecated(note = "renamed to `verify_frame_and_list_chunks`")]
    pub fn push(&mut self, frame: &[u8]) -> Result<Vec<ChunkEntry>, MetaError> {
        self.verify_frame_and_list_chunks(frame)
    }

    #[deprecated(note = "renamed to `require_last_frame_seen`")]
    pub fn finish(&self) -> Result<(), MetaError> {
        self.require_last_frame_seen()
    }
}
