//! Rebuilds the damaged column families of a metadata database that no replica is using.
//!
//! RocksDB cannot drop a single bad block. So this checkpoints the database, recreates the damaged column families in
//! the checkpoint, verifies them, and only then swaps the two. The sequence number carries over, so neither the check
//! for lost writes nor the other nodes mistake the rebuilt database for a stale copy.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use cairn_storage_base::durable;
use cairn_storage_base::types::GroupId;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{WriteBatch, WriteOptions};
use tokio_util::sync::CancellationToken;

use super::super::keys;
use super::scan::{END_KEY, remove_tree_if_exists, scan_for_unreadable_ranges, uncached_iterator};
use crate::consensus::{LogId, codec};
use crate::disk_db::{DiskDb, DiskDbOpenError, LOG_FAMILY, STATE_FAMILY, column_family};
use crate::hole::UnreadableRange;
use crate::store::StateMachineFactory;

/// The name of the old database while the rebuilt one is swapped in.
const REPLACED_DB_DIR: &str = "db.replaced";
const WRITE_BATCH_BYTES: usize = 4 << 20;

/// A database record: column family, key and value.
pub(crate) type DbRecord = (&'static str, Vec<u8>, Vec<u8>);

/// Replacement records for the unreadable key ranges (holes) of a stopped database.
pub struct RepairPatch {
    /// The database's sequence number when the patch was fetched from other replicas. Any later write invalidates the
    /// patch.
    pub(crate) sequence: u64,
    pub(crate) holes: Vec<UnreadableRange>,
    /// The Raft groups that had a replica on the disk when the patch was fetched.
    pub(crate) groups: BTreeSet<GroupId>,
    /// The column families whose unreadable key ranges `records` fills completely.
    pub(crate) families: BTreeSet<&'static str>,
    pub(crate) records: Vec<DbRecord>,
    /// Why the patch does not cover the other damaged column families.
    pub obstacle: Option<String>,
}

/// The contents of the rebuilt column families.
#[derive(Default)]
struct RebuildPlan {
    families: BTreeSet<&'static str>,
    /// The key ranges that are not copied from the old database, in order.
    skipped: Vec<UnreadableRange>,
    records: Vec<DbRecord>,
}

/// Repairs the metadata at `path` as far as its own contents and `patch` allow. Returns the rebuilt column families.
/// Blocks the thread.
///
/// # Errors
/// Fails if the database cannot be opened or copied. The database is then unchanged.
pub fn rebuild_damaged_families(
    path: &Path,
    open: impl Fn(&Path) -> Result<Arc<DiskDb>, DiskDbOpenError>,
    stores: &dyn StateMachineFactory,
    patch: Option<&RepairPatch>,
) -> io::Result<Vec<&'static str>> {
    let open = |path: &Path| open(path).map_err(io::Error::other);
    let old = open(path)?;
    let plan = plan_rebuild(&old, stores, patch)?;
    if plan.families.is_empty() {
        return Ok(Vec::new());
    }
    let staging = old.incoming_dir().join("rebuild");
    if let Err(error) = build_staged_database(&old, &staging, &plan, open) {
        remove_tree_if_exists(&staging)?;
        return Err(error);
    }
    let mut damaged = old.damage.state.lock().families.clone();
    damaged.retain(|name| !plan.families.contains(name));
    // Close the old database first; otherwise it would delete the new one's files that have the same names.
    close_or_fail_if_in_use(old)?;
    remove_tree_if_exists(&path.join(REPLACED_DB_DIR))?;
    durable::rename(&path.join("db"), &path.join(REPLACED_DB_DIR))?;
    durable::rename(&staging.join("db"), &path.join("db"))?;
    let new = open(path)?;
    new.update_damage_and_mark_file(|state| state.families = damaged);
    metrics::counter!("cairn_meta_rebuilds_total").increment(1);
    Ok(plan.families.into_iter().collect())
}

/// Puts the old database back if its swap with a rebuilt one was cut off halfway, and removes the old one if the swap
/// is complete.
pub(crate) fn undo_or_finish_interrupted_swap(path: &Path) -> io::Result<()> {
    let current = path.join("db");
    let replaced = path.join(REPLACED_DB_DIR);
    match (replaced.try_exists()?, current.try_exists()?) {
        (true, false) => durable::rename(&replaced, &current),
        // A kill may have come before the swap was fsynced.
        (true, true) => durable::sync_dir(path).and_then(|()| remove_tree_if_exists(&replaced)),
        (false, _) => Ok(()),
    }
}

fn close_or_fail_if_in_use(db: Arc<DiskDb>) -> io::Result<()> {
    let database = Arc::downgrade(db.database());
    db.close();
    drop(db);
    match database.strong_count() {
        0 => Ok(()),
        _ => Err(io::Error::other("the database is still in use")),
    }
}

fn plan_rebuild(
    old: &DiskDb,
    stores: &dyn StateMachineFactory,
    patch: Option<&RepairPatch>,
) -> io::Result<RebuildPlan> {
    let suspects = old.damage.state.lock().families.clone();
    // The patch rewrites the list of replicas if that is what is damaged.
    let replicas = old.list_replica_records().unwrap_or_default();
    let is_current = |patch: &&RepairPatch| {
        patch.sequence == old.sequence_at_open()
            && replicas.iter().all(|record| record.retired || patch.groups.contains(&record.group))
    };
    let mut plan = RebuildPlan::default();
    let holes = match patch.filter(is_current) {
        Some(patch) => {
            plan.families.extend(&patch.families);
            plan.records.extend(patch.records.iter().filter(|record| plan.families.contains(record.0)).cloned());
            patch.holes.clone()
        }
        None => {
            // A compaction can fail on a block that no read reaches. A plain copy leaves that block behind.
            let holes = old.scan_and_record_damage(&CancellationToken::new())?;
            let has_holes = |name: &str| holes.iter().any(|hole| hole.family == name);
            plan.families.extend(suspects.iter().filter(|name| **name != "default" && !has_holes(name)));
            holes
        }
    };
    plan.skipped.extend(holes.iter().filter(|hole| plan.families.contains(hole.family)).cloned());
    // Salvaging the log needs the replicas' records. If those are being rebuilt too, salvage it at the next opening.
    if holes.iter().any(|hole| hole.family == LOG_FAMILY) && !plan.families.contains(STATE_FAMILY) {
        match plan_log_salvage(old, stores) {
            Ok(records) => {
                plan.families.insert(LOG_FAMILY);
                plan.skipped.push(UnreadableRange { family: LOG_FAMILY, from: Vec::new(), to: END_KEY.to_vec() });
                plan.records.extend(records);
            }
            Err(error) => tracing::error!(disk = %old.disk(), %error, "failed to salvage the Raft log"),
        }
    }
    Ok(plan)
}

/// Returns the records that rebuild each replica's log from the entry after its last applied one. Earlier entries are
/// already reflected in the state, so they are recorded as purged.
fn plan_log_salvage(old: &DiskDb, stores: &dyn StateMachineFactory) -> io::Result<Vec<DbRecord>> {
    let mut records = Vec::new();
    for record in old.list_replica_records()?.into_iter().filter(|record| !record.retired) {
        let state_key = |kind| keys::state_key(record.group, record.replica, kind);
        let log_id = |kind| -> io::Result<Option<LogId>> {
            Ok(old
                .read_state_record(&state_key(kind))?
                .map(|bytes| codec::decode_log_id(&bytes))
                .transpose()?
                .flatten())
        };
        let store = stores.open(old.database().clone(), record.group).map_err(io::Error::other)?;
        let marker = store.applied().map_err(io::Error::other)?;
        let applied = marker.map(|marker| codec::decode_marker(&marker)).transpose()?.and_then(|marker| marker.0);
        let purged = log_id(keys::PURGED)?;
        let last = log_id(keys::LAST_LOG_ID)?;
        let next_index = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index() + 1);
        let purged = std::cmp::max_by_key(purged, std::cmp::min_by_key(applied, last, next_index), next_index);
        for index in next_index(&purged)..next_index(&last) {
            let key = keys::log_entry_key(record.group, record.replica, index);
            let entry = old.database().get_cf(&old.log_family()?, key).map_err(io::Error::other)?;
            records.push((
                LOG_FAMILY,
                key.to_vec(),
                entry.ok_or_else(|| io::Error::other("an unapplied Raft log entry is missing"))?,
            ));
        }
        records.push((STATE_FAMILY, state_key(keys::PURGED).to_vec(), codec::encode_log_id(purged.as_ref())?));
    }
    Ok(records)
}

/// Builds and verifies the repaired database in `staging`.
fn build_staged_database(
    old: &DiskDb,
    staging: &Path,
    plan: &RebuildPlan,
    open: impl Fn(&Path) -> io::Result<Arc<DiskDb>>,
) -> io::Result<()> {
    durable::create_dir(staging)?;
    std::fs::copy(old.path.join("format"), staging.join("format"))?;
    let checkpoint =
        Checkpoint::new(old.database()).and_then(|checkpoint| checkpoint.create_checkpoint(staging.join("db")));
    checkpoint.map_err(io::Error::other)?;
    let new = open(staging)?;
    for name in &plan.families {
        new.database().drop_cf(name).map_err(io::Error::other)?;
    }
    close_or_fail_if_in_use(new)?;

    // Opening creates the dropped column families again, with their options.
    let new = open(staging)?;
    let mut batch = WriteBatch::default();
    let mut options = WriteOptions::default();
    // A crash discards the staged database as a whole.
    options.disable_wal(true);
    let mut put = |name: &str, key: &[u8], value: &[u8]| -> io::Result<()> {
        batch.put_cf(&column_family(new.database(), name)?, key, value);
        if batch.size_in_bytes() >= WRITE_BATCH_BYTES {
            new.database().write_opt(std::mem::take(&mut batch), &options).map_err(io::Error::other)?;
        }
        Ok(())
    };
    for name in &plan.families {
        let holes = || plan.skipped.iter().filter(|hole| hole.family == *name);
        let starts = std::iter::once(&[][..]).chain(holes().map(|hole| hole.to.as_slice()));
        let ends = holes().map(|hole| hole.from.as_slice()).chain([&END_KEY[..]]);
        for (from, to) in starts.zip(ends).filter(|(from, to)| from < to) {
            pass_range_records_to(old, name, from, to, &mut put)?;
        }
    }
    for (name, key, value) in &plan.records {
        put(name, key, value)?;
    }
    new.database().write_opt(batch, &options).map_err(io::Error::other)?;
    if !new.flush_memtables() {
        return Err(io::Error::other("failed to flush the rebuilt database"));
    }
    for name in &plan.families {
        if !scan_for_unreadable_ranges(new.database(), name, &CancellationToken::new())?.is_empty() {
            return Err(io::Error::other(format!("the rebuilt column family {name} cannot be read back")));
        }
    }
    close_or_fail_if_in_use(new)
}

/// Passes each record of column family `name` in `from..to` to `put`.
fn pass_range_records_to(
    old: &DiskDb,
    name: &str,
    from: &[u8],
    to: &[u8],
    put: &mut impl FnMut(&str, &[u8], &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut records = uncached_iterator(old.database(), name, to)?;
    records.seek(from);
    while let Some((key, value)) = records.item() {
        put(name, key, value)?;
        // A hole starts right after a key. Stepping past that key would touch the bad block.
        if to.strip_prefix(key) == Some(&[0]) {
            return Ok(());
        }
        records.next();
    }
    records.status().map_err(io::Error::other)
}
