//! The state of one replica of one Raft group. It shares its disk's metadata database with the Raft log and other
//! groups, and touches only its own group's keys.

#[cfg(test)]
mod cold_test;
mod prefetch;
pub(crate) mod salvage;
mod size;

use std::borrow::Borrow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_storage_api::meta::backup::BackupStatus;
use cairn_storage_api::meta::command::{CommandBatch, CommandOutcome, Rejection};
use cairn_storage_api::meta::query::{Query, QueryResponse};
use cairn_storage_base::types::{GroupId, VersionId};
use parking_lot::{Mutex, RwLock};
use rocksdb::{DB, WriteBatch, WriteOptions};

use crate::apply::CommandApplier;
use crate::error::MetaError;
use crate::overlay::{StateReader, WriteOverlay, cf_handle};
use crate::queries;
use crate::schema::{self, FIRST_GENERATION, KeyBuilder, KeyRange, MetaCf, SCHEMA_VERSION};
use crate::stored::backup::{BackupHolds, GroupRestoreState, LoadProgress, StoredDestinations, VersionBase};
use crate::stored::{self, AppliedMarker, GenerationPointer, GroupState, StoredValue};
use crate::view::{SettingsEpochCache, StateView};

/// The state of one Raft group on one disk. Any number of queries can run concurrently with one apply.
///
/// After an error from [`GroupStore::apply`] the replica stops. The database then holds an earlier state, which log
/// replay brings up to date after a restart.
pub struct GroupStore {
    pub(crate) db: Arc<DB>,
    pub(crate) group: GroupId,
    /// The active generation of keys; each installed snapshot starts a new one. Locked while a view is created, so that
    /// no view refers to a deleted generation.
    pub(crate) generation: RwLock<u32>,
    /// The settings epoch cache that new views share; `None` while buckets change. Also locked while a view is created.
    epoch_cache: RwLock<Option<SettingsEpochCache>>,
    /// The in-memory state. Locked by every operation that writes.
    pub(crate) in_memory: Mutex<InMemoryState>,
}

/// The part of the state that is kept in memory.
#[derive(Default)]
pub(crate) struct InMemoryState {
    pub state: GroupState,
    pub restore_state: GroupRestoreState,
    pub marker: Option<Vec<u8>>,
    /// Whether the database has the record that names the active generation.
    pub has_pointer: bool,
}

/// The results of a log entry's commands, in order.
pub type EntryResults = Vec<Result<CommandOutcome, Rejection>>;

impl GroupStore {
    /// Opens the state of `group`, or an empty state if there is none. The database must have been opened with
    /// [`crate::column_families`]. Removes the leftovers of an interrupted snapshot install.
    ///
    /// # Errors
    /// [`MetaError::NewerSchema`] if a newer release wrote the state, which is then left untouched.
    pub fn open(db: Arc<DB>, group: GroupId) -> Result<Self, MetaError> {
        let pointer: Option<GenerationPointer> = load(&db, &schema::generation_pointer_key(group))?;
        if let Some(pointer) = pointer.as_ref().filter(|pointer| pointer.schema > SCHEMA_VERSION) {
            return Err(MetaError::NewerSchema { found: pointer.schema, known: SCHEMA_VERSION });
        }
        let generation = pointer.as_ref().map_or(FIRST_GENERATION, |pointer| pointer.generation);
        let in_memory = InMemoryState::load(&db, KeyBuilder::new(group, generation), pointer.is_some())?;
        let epoch_cache = RwLock::new(Some(SettingsEpochCache::default()));
        let store =
            Self { db, group, generation: RwLock::new(generation), epoch_cache, in_memory: Mutex::new(in_memory) };
        store.delete_generations_after(generation)?;
        Ok(store)
    }

    /// The group that this state belongs to.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the marker that the last apply or install recorded: the caller's own record of its log position.
    pub fn applied_marker(&self) -> Option<Vec<u8>> {
        self.in_memory.lock().marker.clone()
    }

    /// Applies log entries in order and stores `marker` (the caller's log position), all in one unsynced write. Raft's
    /// own entries only advance the marker.
    ///
    /// Returns the results of each entry's commands. Blocks on the database.
    pub fn apply<B: Borrow<CommandBatch>>(
        &self,
        entries: &[(u64, B)],
        marker: &[u8],
    ) -> Result<Vec<EntryResults>, MetaError> {
        self.apply_skipping(entries, marker, &[], &mut VersionId::default())
    }

    /// Applies log entries as [`GroupStore::apply`] does, but a command that hits a damaged block gets
    /// `Rejection::Damaged` and has no effect. The result depends on this disk, so it is only for a group with a single
    /// replica.
    pub fn apply_rejecting_damaged_commands<B: Borrow<CommandBatch>>(
        &self,
        entries: &[(u64, B)],
        marker: &[u8],
    ) -> Result<Vec<EntryResults>, MetaError> {
        let mut skipped = Vec::new();
        let mut failed_position = VersionId::default();
        loop {
            match self.apply_skipping(entries, marker, &skipped, &mut failed_position) {
                Err(error) if error.is_damage() && !skipped.contains(&failed_position) => skipped.push(failed_position),
                result => return result,
            }
        }
    }

    /// Applies all but the commands at `skipped`. If a command fails, its position is left in `failed_position`.
    fn apply_skipping<B: Borrow<CommandBatch>>(
        &self,
        entries: &[(u64, B)],
        marker: &[u8],
        skipped: &[VersionId],
        failed_position: &mut VersionId,
    ) -> Result<Vec<EntryResults>, MetaError> {
        let mut in_memory = self.in_memory.lock();
        let generation = *self.generation.read();
        let keys = KeyBuilder::new(self.group, generation);
        let mut applier = CommandApplier::new(WriteOverlay::new(&self.db), keys, self.group, in_memory.state.clone());
        (applier.skipped_positions, applier.restore_state) = (skipped, in_memory.restore_state);
        let mut results = Vec::with_capacity(entries.len());
        for (log_index, batch) in entries {
            let result = applier.apply_entry(*log_index, batch.borrow());
            results.push(result.inspect_err(|_| *failed_position = applier.log_position)?);
        }

        let CommandApplier { mut overlay, state, restore_state, has_bucket_changes, .. } = applier;
        if !in_memory.has_pointer {
            overlay.put(
                schema::generation_pointer_key(self.group),
                &GenerationPointer { schema: SCHEMA_VERSION, generation },
            )?;
        }
        if state != in_memory.state {
            overlay.put(keys.group_state(), &state)?;
        }
        overlay.put(keys.applied_marker(), &AppliedMarker(bytes::Bytes::copy_from_slice(marker)))?;
        let batch = overlay.into_batch()?;
        let unsynced = WriteOptions::default();
        if has_bucket_changes {
            self.write_batch_and_reset_epoch_cache(batch, &unsynced)?;
        } else {
            self.db.write_opt(batch, &unsynced)?;
        }
        *in_memory = InMemoryState { state, restore_state, marker: Some(marker.to_vec()), has_pointer: true };
        // The database buffers its write-ahead log. Without this, a kill would undo the last entries until they are replayed.
        self.db.flush_wal(false)?;
        Ok(results)
    }

    /// Evaluates a query against the applied state. Blocks on the database.
    pub fn query(&self, query: &Query) -> Result<QueryResponse, MetaError> {
        self.evaluate(&self.view(), query)
    }

    /// Like [`GroupStore::query`], but stops before the next row and returns `None` once `cancelled` is set.
    pub fn query_cancellable(&self, query: &Query, cancelled: &AtomicBool) -> Result<Option<QueryResponse>, MetaError> {
        let result = self.evaluate(&self.view().with_cancellation(cancelled), query);
        if cancelled.load(Ordering::Relaxed) { Ok(None) } else { result.map(Some) }
    }

    fn evaluate(&self, view: &StateView<'_>, query: &Query) -> Result<QueryResponse, MetaError> {
        match query {
            Query::Backup => query_backup_status(view),
            Query::BackupDestinations => query_backup_destinations(view),
            query => queries::evaluate_query(view, self.group, query),
        }
    }

    /// Evaluates a query without disk I/O. Returns `None` if the query needs the disk or may read many keys.
    pub fn try_query_without_disk_io(&self, query: &Query) -> Result<Option<QueryResponse>, MetaError> {
        match queries::evaluate_if_cheap(|| self.view().memory_only(), self.group, query) {
            Err(error) if error.needs_disk_read() => Ok(None),
            result => result,
        }
    }

    /// Durably removes all of the group's state from this disk. Later applies start from an empty state.
    pub fn wipe(&self) -> Result<(), MetaError> {
        let mut in_memory = self.in_memory.lock();
        let mut generation = self.generation.write();
        let mut batch = WriteBatch::default();
        self.add_generation_deletes(&mut batch, 0, None)?;
        self.write_batch_and_reset_epoch_cache(batch, &sync_write_options())?;
        *in_memory = InMemoryState::default();
        *generation = FIRST_GENERATION;
        Ok(())
    }

    /// Returns a view of the current state, unaffected by later applies.
    pub(crate) fn view(&self) -> StateView<'_> {
        let generation = self.generation.read();
        let epoch_cache = self.epoch_cache.read();
        StateView::new(&self.db, KeyBuilder::new(self.group, *generation), epoch_cache.clone())
    }

    /// Writes a batch that changes bucket records; the caller holds `in_memory`. Views from before and after the write
    /// never share [`SettingsEpochCache`]. A view created during the write may see either state, and shares none.
    pub(crate) fn write_batch_and_reset_epoch_cache(
        &self,
        batch: WriteBatch,
        options: &WriteOptions,
    ) -> Result<(), MetaError> {
        *self.epoch_cache.write() = None;
        self.db.write_opt(batch, options)?;
        *self.epoch_cache.write() = Some(SettingsEpochCache::default());
        Ok(())
    }

    /// Removes the keys of generations after `generation`, which an interrupted snapshot install leaves behind.
    pub(crate) fn delete_generations_after(&self, generation: u32) -> Result<(), MetaError> {
        let Some(next) = generation.checked_add(1) else { return Ok(()) };
        let mut batch = WriteBatch::default();
        for cf in MetaCf::ALL {
            let range = self.generation_range(cf, next, None);
            let is_empty = match WriteOverlay::new(&self.db).is_range_empty(&range) {
                // The damage may be in another group's keys, and must not keep this group from opening.
                Err(error) if error.is_damage() => false,
                result => result?,
            };
            if !is_empty {
                batch.delete_range_cf(&cf_handle(&self.db, cf)?, &range.from, &range.to);
            }
        }
        if !batch.is_empty() {
            self.db.write_opt(batch, &sync_write_options())?;
        }
        Ok(())
    }

    /// Adds the removal of generations `first..end` to `batch`.
    pub(crate) fn add_generation_deletes(
        &self,
        batch: &mut WriteBatch,
        first: u32,
        end: Option<u32>,
    ) -> Result<(), MetaError> {
        for cf in MetaCf::ALL {
            let range = self.generation_range(cf, first, end);
            batch.delete_range_cf(&cf_handle(&self.db, cf)?, &range.from, &range.to);
        }
        Ok(())
    }

    fn generation_range(&self, cf: MetaCf, first: u32, end: Option<u32>) -> KeyRange {
        let start = |generation| KeyBuilder::new(self.group, generation).whole_family_range(cf).from;
        let to = end.map_or_else(|| schema::prefix_successor(&self.group.0.to_be_bytes()), start);
        KeyRange { cf, from: start(first), to }
    }
}

impl InMemoryState {
    /// Loads the in-memory state from the generation of `keys`.
    pub(crate) fn load(db: &DB, keys: KeyBuilder, has_pointer: bool) -> Result<Self, MetaError> {
        let state: Option<GroupState> = load(db, &keys.group_state())?;
        let marker: Option<AppliedMarker> = load(db, &keys.applied_marker())?;
        let loading: Option<LoadProgress> = load(db, &keys.load_progress_key())?;
        let VersionBase(version_base) = load(db, &keys.version_base())?.unwrap_or_default();
        let tracking: Option<crate::stored::PresenceFlag> = load(db, &keys.awaited_tracking_flag_key())?;
        let is_loading = loading.is_some_and(|loading| !loading.is_finished);
        let restore_state = GroupRestoreState { is_loading, tracks_awaited_chunks: tracking.is_some(), version_base };
        Ok(Self {
            state: state.unwrap_or_default(),
            restore_state,
            marker: marker.map(|marker| marker.0.into()),
            has_pointer,
        })
    }
}

/// Evaluates `Query::Backup`.
fn query_backup_status(view: &StateView<'_>) -> Result<QueryResponse, MetaError> {
    let BackupHolds(holds) = view.load(&view.keys.backup_holds())?.unwrap_or_default();
    Ok(QueryResponse::Backup(Box::new(BackupStatus { holds, last_completed: view.load(&view.keys.last_backup())? })))
}

fn query_backup_destinations(view: &StateView<'_>) -> Result<QueryResponse, MetaError> {
    let StoredDestinations(all) = view.load(&view.keys.backup_destinations())?.unwrap_or_default();
    Ok(QueryResponse::BackupDestinations(all))
}

/// Options for a write that must be durable before anything depends on it.
pub(crate) fn sync_write_options() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(true);
    options
}

fn load<T: StoredValue>(db: &DB, key: &schema::DbKey) -> Result<Option<T>, MetaError> {
    let bytes = db.get_cf(&cf_handle(db, key.cf)?, &key.bytes)?;
    bytes.map(|bytes| stored::decode(&bytes, &key.bytes)).transpose()
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
