//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::borrow::Borrow;
use std::sync::atomic::AtomicBool;

use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_api::meta::{CommandBatch, Query, QueryResponse};
use cairn_storage_base::types::GroupId;

use crate::archive::{ChunkScanner, MetadataArchive};
use crate::store::salvage::UnreadableKeyRange;
use crate::synthetic::SyntheticLoad;
use crate::{EntryResults, GroupStore, MetaError};

impl GroupStore {
    #[deprecated(note = "renamed to `apply_rejecting_damaged_commands`")]
    pub fn apply_around_damage<B: Borrow<CommandBatch>>(
        &self,
        entries: &[(u64, B)],
        marker: &[u8],
    ) -> Result<Vec<EntryResults>, MetaError> {
        self.apply_rejecting_damaged_commands(entries, marker)
    }

    #[deprecated(note = "renamed to `try_query_without_disk_io`")]
    pub fn query_in_memory(&self, query: &Query) -> Result<Option<QueryResponse>, MetaError> {
        self.try_query_without_disk_io(query)
    }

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

    #[deprecated(note = "renamed to `urls_of_unreadable_inline_objects`")]
    pub fn objects_in(&self, unreadable: &[UnreadableKeyRange<'_>], limit: usize) -> Vec<String> {
        self.urls_of_unreadable_inline_objects(unreadable, limit)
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
    #[deprecated(note = "renamed to `bucket_creation_batch`")]
    pub fn first(&mut self) -> CommandBatch {
        self.bucket_creation_batch()
    }

    #[deprecated(note = "renamed to `next_inline_put_batch`")]
    pub fn batch(&mut self, count: usize, len: usize) -> CommandBatch {
        self.next_inline_put_batch(count, len)
    }

    #[deprecated(note = "renamed to `next_chunked_put_batch`")]
    pub fn batch_of_objects(&mut self, count: usize) -> CommandBatch {
        self.next_chunked_put_batch(count)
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
