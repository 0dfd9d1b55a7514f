//! The state of one replica of one Raft group. It shares its disk's metadata database with the Raft log and other
//! groups, and touches only its own group's keys.

#[cfg(test)]
mod cold_test;
mod prefetch;
mod salvage;

use std::borrow::Borrow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_storage_api::meta::backup::BackupStatus;
use cairn_storage_api::meta::command::{Batch, Outcome, Rejection};
use cairn_storage_api::meta::query::{Answer, Query};
use cairn_storage_base::types::{GroupId, VersionId};
use parking_lot::{Mutex, RwLock};
use rocksdb::{DB, WriteBatch, WriteOptions};

use crate::apply::Applier;
use crate::error::MetaError;
use crate::overlay::{Overlay, Read, handle};
use crate::queries;
use crate::schema::{self, Cf, FIRST_GENERATION, KeyRange, Keys, SCHEMA};
use crate::stored::backup::{Destinations, Holds, Loading, Origin, VersionBase};
use crate::stored::{self, GroupState, Marker, Pointer, Stored};
use crate::view::{Epochs, View};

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
    epochs: RwLock<Option<Epochs>>,
    /// The in-memory state. Locked by every operation that writes.
    pub(crate) live: Mutex<Live>,
}

/// The part of the state that is kept in memory.
#[derive(Default)]
pub(crate) struct Live {
    pub state: GroupState,
    pub origin: Origin,
    pub marker: Option<Vec<u8>>,
    /// Whether the database has the record that names the active generation.
    pub pointed: bool,
}

/// The results of a log entry's commands, in order.
pub type EntryResults = Vec<Result<Outcome, Rejection>>;

impl GroupStore {
    /// Opens the state of `group`, or an empty state if there is none. The database must have been opened with
    /// [`crate::column_families`]. Removes the leftovers of an interrupted snapshot install.
    ///
    /// # Errors
    /// [`MetaError::NewerSchema`] if a newer release wrote the state, which is then left untouched.
    pub fn open(db: Arc<DB>, group: GroupId) -> Result<Self, MetaError> {
        let pointer: Option<Pointer> = load(&db, &schema::pointer(group))?;
        if let Some(pointer) = pointer.as_ref().filter(|pointer| pointer.schema > SCHEMA) {
            return Err(MetaError::NewerSchema { found: pointer.schema, known: SCHEMA });
        }
        let generation = pointer.as_ref().map_or(FIRST_GENERATION, |pointer| pointer.generation);
        let live = Live::load(&db, Keys::new(group, generation), pointer.is_some())?;
        let epochs = RwLock::new(Some(Epochs::default()));
        let store = Self { db, group, generation: RwLock::new(generation), epochs, live: Mutex::new(live) };
        store.clear_after(generation)?;
        Ok(store)
    }

    /// The group that this state belongs to.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the marker that the last apply or install recorded: the caller's own record of its log position.
    pub fn applied(&self) -> Option<Vec<u8>> {
        self.live.lock().marker.clone()
    }

    /// Applies log entries in order and stores `marker` (the caller's log position), all in one unsynced write. Raft's
    /// own entries only advance the marker.
    ///
    /// Returns the results of each entry's commands. Blocks on the database.
    pub fn apply<B: Borrow<Batch>>(&self, entries: &[(u64, B)], marker: &[u8]) -> Result<Vec<EntryResults>, MetaError> {
        self.apply_skipping(entries, marker, &[], &mut VersionId::default())
    }

    /// Applies log entries as [`GroupStore::apply`] does, but a command that hits a damaged block gets
    /// `Rejection::Damaged` and has no effect. The result depends on this disk, so it is only for a group with a single
    /// replica.
    pub fn apply_around_damage<B: Borrow<Batch>>(
        &self,
        entries: &[(u64, B)],
        marker: &[u8],
    ) -> Result<Vec<EntryResults>, MetaError> {
        let (mut skipped, mut failed) = (Vec::new(), VersionId::default());
        loop {
            match self.apply_skipping(entries, marker, &skipped, &mut failed) {
                Err(error) if error.is_damage() && !skipped.contains(&failed) => skipped.push(failed),
                result => return result,
            }
        }
    }

    /// Applies all but the commands at `skipped`. If a command fails, its position is left in `failed`.
    fn apply_skipping<B: Borrow<Batch>>(
        &self,
        entries: &[(u64, B)],
        marker: &[u8],
        skipped: &[VersionId],
        failed: &mut VersionId,
    ) -> Result<Vec<EntryResults>, MetaError> {
        let mut live = self.live.lock();
        let generation = *self.generation.read();
        let keys = Keys::new(self.group, generation);
        let mut applier = Applier::new(Overlay::new(&self.db), keys, self.group, live.state.clone());
        (applier.skipped, applier.origin) = (skipped, live.origin);
        let mut results = Vec::with_capacity(entries.len());
        for (log_index, batch) in entries {
            let result = applier.entry(*log_index, batch.borrow());
            results.push(result.inspect_err(|_| *failed = applier.place)?);
        }

        let Applier { mut overlay, state, origin, changes_buckets, .. } = applier;
        if !live.pointed {
            overlay.put(schema::pointer(self.group), &Pointer { schema: SCHEMA, generation })?;
        }
        if state != live.state {
            overlay.put(keys.state(), &state)?;
        }
        overlay.put(keys.marker(), &Marker(bytes::Bytes::copy_from_slice(marker)))?;
        let (batch, unsynced) = (overlay.into_batch()?, WriteOptions::default());
        if changes_buckets {
            self.write_buckets(batch, &unsynced)?;
        } else {
            self.db.write_opt(batch, &unsynced)?;
        }
        *live = Live { state, origin, marker: Some(marker.to_vec()), pointed: true };
        Ok(results)
    }

    /// Evaluates a query against the applied state. Blocks on the database.
    pub fn query(&self, query: &Query) -> Result<Answer, MetaError> {
        self.evaluate(&self.view(), query)
    }

    /// Like [`GroupStore::query`], but stops before the next row and returns `None` once `cancelled` is set.
    pub fn query_until(&self, query: &Query, cancelled: &AtomicBool) -> Result<Option<Answer>, MetaError> {
        let result = self.evaluate(&self.view().until(cancelled), query);
        if cancelled.load(Ordering::Relaxed) { Ok(None) } else { result.map(Some) }
    }

    fn evaluate(&self, view: &View<'_>, query: &Query) -> Result<Answer, MetaError> {
        match query {
            Query::Backup => backup_status(view),
            Query::BackupDestinations => backup_destinations(view),
            query => queries::evaluate(view, self.group, query),
        }
    }

    /// Evaluates a query without disk I/O. Returns `None` if the query needs the disk or may read many keys.
    pub fn query_in_memory(&self, query: &Query) -> Result<Option<Answer>, MetaError> {
        match queries::evaluate_if_cheap(|| self.view().in_memory(), self.group, query) {
            Err(error) if error.needs_disk() => Ok(None),
            answer => answer,
        }
    }

    /// Durably removes all of the group's state from this disk. Later applies start from an empty state.
    pub fn wipe(&self) -> Result<(), MetaError> {
        let mut live = self.live.lock();
        let mut generation = self.generation.write();
        let mut batch = WriteBatch::default();
        self.drop_generations(&mut batch, 0, None)?;
        self.write_buckets(batch, &synced())?;
        *live = Live::default();
        *generation = FIRST_GENERATION;
        Ok(())
    }

    /// Returns a view of the current state, unaffected by later applies.
    pub(crate) fn view(&self) -> View<'_> {
        let generation = self.generation.read();
        let epochs = self.epochs.read();
        View::new(&self.db, Keys::new(self.group, *generation), epochs.clone())
    }

    /// Writes a batch that changes bucket records; the caller holds `live`. Views from before and after the write never
    /// share [`Epochs`]. A view created during the write may see either state, and shares none.
    pub(crate) fn write_buckets(&self, batch: WriteBatch, options: &WriteOptions) -> Result<(), MetaError> {
        *self.epochs.write() = None;
        self.db.write_opt(batch, options)?;
        *self.epochs.write() = Some(Epochs::default());
        Ok(())
    }

    /// Removes the keys of generations after `generation`, which an interrupted snapshot install leaves behind.
    pub(crate) fn clear_after(&self, generation: u32) -> Result<(), MetaError> {
        let Some(next) = generation.checked_add(1) else { return Ok(()) };
        let mut batch = WriteBatch::default();
        for cf in Cf::ALL {
            let range = self.generations(cf, next, None);
            let is_empty = match Overlay::new(&self.db).is_empty(&range) {
                // The damage may be in another group's keys, and must not keep this group from opening.
                Err(error) if error.is_damage() => false,
                result => result?,
            };
            if !is_empty {
                batch.delete_range_cf(&handle(&self.db, cf)?, &range.from, &range.to);
            }
        }
        if !batch.is_empty() {
            self.db.write_opt(batch, &synced())?;
        }
        Ok(())
    }

    /// Adds the removal of generations `first..end` to `batch`.
    pub(crate) fn drop_generations(
        &self,
        batch: &mut WriteBatch,
        first: u32,
        end: Option<u32>,
    ) -> Result<(), MetaError> {
        for cf in Cf::ALL {
            let range = self.generations(cf, first, end);
            batch.delete_range_cf(&handle(&self.db, cf)?, &range.from, &range.to);
        }
        Ok(())
    }

    fn generations(&self, cf: Cf, first: u32, end: Option<u32>) -> KeyRange {
        let start = |generation| Keys::new(self.group, generation).all(cf).from;
        let to = end.map_or_else(|| schema::successor(&self.group.0.to_be_bytes()), start);
        KeyRange { cf, from: start(first), to }
    }
}

impl Live {
    /// Loads the in-memory state from the generation of `keys`.
    pub(crate) fn load(db: &DB, keys: Keys, pointed: bool) -> Result<Self, MetaError> {
        let state: Option<GroupState> = load(db, &keys.state())?;
        let marker: Option<Marker> = load(db, &keys.marker())?;
        let loading: Option<Loading> = load(db, &keys.loading())?;
        let VersionBase(version_base) = load(db, &keys.version_base())?.unwrap_or_default();
        let tracking: Option<crate::stored::Flag> = load(db, &keys.tracks_awaited_chunks())?;
        let is_loading = loading.is_some_and(|loading| !loading.is_finished);
        let origin = Origin { is_loading, tracks_awaited_chunks: tracking.is_some(), version_base };
        Ok(Self { state: state.unwrap_or_default(), origin, marker: marker.map(|marker| marker.0.into()), pointed })
    }
}

/// Evaluates `Query::Backup`.
fn backup_status(view: &View<'_>) -> Result<Answer, MetaError> {
    let Holds(holds) = view.load(&view.keys.backup_holds())?.unwrap_or_default();
    Ok(Answer::Backup(Box::new(BackupStatus { holds, last_completed: view.load(&view.keys.last_backup())? })))
}

fn backup_destinations(view: &View<'_>) -> Result<Answer, MetaError> {
    let Destinations(all) = view.load(&view.keys.backup_destinations())?.unwrap_or_default();
    Ok(Answer::BackupDestinations(all))
}

/// Options for a write that must be durable before anything depends on it.
pub(crate) fn synced() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(true);
    options
}

fn load<T: Stored>(db: &DB, key: &schema::Key) -> Result<Option<T>, MetaError> {
    let bytes = db.get_cf(&handle(db, key.cf)?, &key.bytes)?;
    bytes.map(|bytes| stored::decode(&bytes, &key.bytes)).transpose()
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
