//! The interface to a state machine's store. A node implements it with `GroupStore` of `cairn-storage-meta`; the tests
//! use a toy store.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cairn_storage_api::meta::load::GroupSize;
use cairn_storage_api::meta::{Command, CommandBatch, Query, QueryResponse, StoreError};
use cairn_storage_base::types::GroupId;
use rocksdb::DB;

use crate::consensus::AppliedResults;
use crate::hole::UnreadableRange;

/// The state of one Raft group on one disk. It is stored with a *marker*: opaque bytes that encode the last applied log
/// entry and the membership. All calls block, for microseconds unless stated otherwise.
pub trait StateMachineStore: Send + Sync + 'static {
    /// Returns the marker stored by the last [`StateMachineStore::apply`] or [`StateMachineStore::install`], if any.
    fn applied(&self) -> Result<Option<Vec<u8>>, StoreError>;

    /// Applies the commands of the given log entries and stores the marker, in one write without an fsync. With no
    /// entries, stores only the marker. Returns the command results of each entry.
    fn apply(&self, entries: &[(u64, &CommandBatch)], marker: &[u8]) -> Result<Vec<AppliedResults>, StoreError>;

    /// Applies log entries as [`StateMachineStore::apply`] does, but a command that hits damaged records is rejected
    /// and changes nothing. Other replicas would apply that command, so this is only for a group with a single replica.
    fn apply_around_damage(
        &self,
        entries: &[(u64, &CommandBatch)],
        marker: &[u8],
    ) -> Result<Vec<AppliedResults>, StoreError> {
        self.apply(entries, marker)
    }

    /// Returns the prefix of every database key of the replicated state, in each column family.
    fn key_prefix(&self) -> Vec<u8> {
        Vec::new()
    }

    /// Returns the records that the store keeps outside its key prefix, as column family, key and value. They come from
    /// memory, so a repair can restore them.
    fn local_records(&self) -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
        Vec::new()
    }

    /// Returns the names of up to `limit` S3 objects whose bodies lie in the unreadable key ranges. Blocks the thread.
    fn objects_in(&self, _holes: &[UnreadableRange], _limit: usize) -> Vec<String> {
        Vec::new()
    }

    /// Serves a query from the current state. Blocks for as long as the disk takes.
    fn query(&self, query: &Query) -> Result<QueryResponse, StoreError>;

    /// Like [`StateMachineStore::query`], but may stop and return `None` once `cancelled` is set.
    fn query_until(&self, query: &Query, _cancelled: &AtomicBool) -> Result<Option<QueryResponse>, StoreError> {
        self.query(query).map(Some)
    }

    /// Whether a leader should call [`StateMachineStore::prefetch`] before it proposes the command.
    fn needs_prefetch(&self, _command: &Command) -> bool {
        false
    }

    /// Caches the rows that applying `batch` would read, and changes nothing. Blocks for as long as the disk takes, or
    /// until `cancelled` is set.
    fn prefetch(&self, _batch: &CommandBatch, _cancelled: &AtomicBool) {}

    /// Estimates the space that the state takes. Blocks for as long as a few hundred reads take.
    fn estimate_size(&self) -> GroupSize {
        GroupSize::default()
    }

    /// Serves a query from memory, or returns `None` if it needs the disk or may take long. Does not block.
    fn query_in_memory(&self, query: &Query) -> Result<Option<QueryResponse>, StoreError>;

    /// Returns a point-in-time view of the whole state and its marker. The view costs nothing until it is read.
    fn snapshot(&self) -> Result<Box<dyn SnapshotFrames>, StoreError>;

    /// Returns a point-in-time view of the state as the frames of a backup, by default those of a snapshot.
    fn export(&self) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        self.snapshot()
    }

    /// Durably and atomically replaces the state and the marker with a snapshot's contents: a crash leaves either the
    /// old state or the new one. May block for minutes.
    fn install(&self, frames: &mut dyn SnapshotFrames, marker: &[u8]) -> Result<(), StoreError>;

    /// Removes the state and its marker (last applied entry and membership).
    fn wipe(&self) -> Result<(), StoreError>;
}

/// A snapshot in transit, as frames of at most about one mebibyte.
pub trait SnapshotFrames: Send + 'static {
    /// Returns the next frame, or `None` after the last. Blocks the thread.
    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, StoreError>;

    /// Returns the marker (last applied entry and membership) of the snapshot's state; `None` if nothing was applied.
    fn marker(&self) -> Option<&[u8]>;
}

/// Opens the stores of groups in a disk's database.
pub trait StateMachineFactory: Send + Sync + 'static {
    /// Opens the store of `group`. Blocks the thread.
    fn open(&self, db: Arc<DB>, group: GroupId) -> Result<Arc<dyn StateMachineStore>, StoreError>;
}

impl<F> StateMachineFactory for F
where
    F: Fn(Arc<DB>, GroupId) -> Result<Arc<dyn StateMachineStore>, StoreError> + Send + Sync + 'static,
{
    fn open(&self, db: Arc<DB>, group: GroupId) -> Result<Arc<dyn StateMachineStore>, StoreError> {
        self(db, group)
    }
}
