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
use super::scan::{END, find_holes, iterator, remove_directory};
use crate::consensus::{LogId, codec};
use crate::disk_db::{DiskDb, LOG, OpenError, STATE, family};
use crate::hole::Hole;
use crate::store::Stores;

/// The name of the old database while the rebuilt one is swapped in.
const REPLACED: &str = "db.replaced";
const BATCH_LEN: usize = 4 << 20;

/// A database record: column family, key and value.
pub(crate) type Record = (&'static str, Vec<u8>, Vec<u8>);

/// Replacement records for the unreadable key ranges (holes) of a stopped database.
pub struct Patch {
    /// The database's sequence number when the patch was fetched from other replicas. Any later write invalidates the
    /// patch.
    pub(crate) sequence: u64,
    pub(crate) holes: Vec<Hole>,
    /// The Raft groups that had a replica on the disk when the patch was fetched.
    pub(crate) groups: BTreeSet<GroupId>,
    /// The column families whose unreadable key ranges `records` fills completely.
    pub(crate) families: BTreeSet<&'static str>,
    pub(crate) records: Vec<Record>,
    /// Why the patch does not cover the other damaged column families.
    pub obstacle: Option<String>,
}

/// The contents of the rebuilt column families.
#[derive(Default)]
struct Plan {
    families: BTreeSet<&'static str>,
    /// The key ranges that are not copied from the old database, in order.
    skipped: Vec<Hole>,
    records: Vec<Record>,
}

/// Repairs the metadata at `path` as far as its own contents and `patch` allow. Returns the rebuilt column families.
/// Blocks the thread.
///
/// # Errors
/// Fails if the database cannot be opened or copied. The database is then unchanged.
pub fn rebuild(
    path: &Path,
    open: impl Fn(&Path) -> Result<Arc<DiskDb>, OpenError>,
    stores: &dyn Stores,
    patch: Option<&Patch>,
) -> io::Result<Vec<&'static str>> {
    let open = |path: &Path| open(path).map_err(io::Error::other);
    let old = open(path)?;
    let plan = plan(&old, stores, patch)?;
    if plan.families.is_empty() {
        return Ok(Vec::new());
    }
    let staging = old.incoming().join("rebuild");
    if let Err(error) = stage(&old, &staging, &plan, open) {
        remove_directory(&staging)?;
        return Err(error);
    }
    let mut damaged = old.damage.state.lock().families.clone();
    damaged.retain(|name| !plan.families.contains(name));
    // Close the old database first; otherwise it would delete the new one's files that have the same names.
    close(old)?;
    remove_directory(&path.join(REPLACED))?;
    durable::rename(&path.join("db"), &path.join(REPLACED))?;
    durable::rename(&staging.join("db"), &path.join("db"))?;
    let new = open(path)?;
    new.change_damage(|state| state.families = damaged);
    metrics::counter!("cairn_meta_rebuilds_total").increment(1);
    Ok(plan.families.into_iter().collect())
}

/// Puts the old database back if its swap with a rebuilt one was cut off halfway, and removes the old one if the swap
/// is complete.
pub(crate) fn undo_interrupted_swap(path: &Path) -> io::Result<()> {
    let (current, replaced) = (path.join("db"), path.join(REPLACED));
    match (replaced.try_exists()?, current.try_exists()?) {
        (true, false) => durable::rename(&replaced, &current),
        (true, true) => remove_directory(&replaced),
        (false, _) => Ok(()),
    }
}

fn close(db: Arc<DiskDb>) -> io::Result<()> {
    let database = Arc::downgrade(db.database());
    db.close();
    drop(db);
    match database.strong_count() {
        0 => Ok(()),
        _ => Err(io::Error::other("the database is still in use")),
    }
}

fn plan(old: &DiskDb, stores: &dyn Stores, patch: Option<&Patch>) -> io::Result<Plan> {
    let suspects = old.damage.state.lock().families.clone();
    // The patch rewrites the list of replicas if that is what is damaged.
    let replicas = old.replicas().unwrap_or_default();
    let is_current = |patch: &&Patch| {
        patch.sequence == old.began()
            && replicas.iter().all(|record| record.retired || patch.groups.contains(&record.group))
    };
    let mut plan = Plan::default();
    let holes = match patch.filter(is_current) {
        Some(patch) => {
            plan.families.extend(&patch.families);
            plan.records.extend(patch.records.iter().filter(|record| plan.families.contains(record.0)).cloned());
            patch.holes.clone()
        }
        None => {
            // A compaction can fail on a block that no read reaches. A plain copy leaves that block behind.
            let holes = old.scan_for_damage(&CancellationToken::new())?;
            let has_holes = |name: &str| holes.iter().any(|hole| hole.family == name);
            plan.families.extend(suspects.iter().filter(|name| **name != "default" && !has_holes(name)));
            holes
        }
    };
    plan.skipped.extend(holes.iter().filter(|hole| plan.families.contains(hole.family)).cloned());
    // Salvaging the log needs the replicas' records. If those are being rebuilt too, salvage it at the next opening.
    if holes.iter().any(|hole| hole.family == LOG) && !plan.families.contains(STATE) {
        match plan_log(old, stores) {
            Ok(records) => {
                plan.families.insert(LOG);
                plan.skipped.push(Hole { family: LOG, from: Vec::new(), to: END.to_vec() });
                plan.records.extend(records);
            }
            Err(error) => tracing::error!(disk = %old.disk(), %error, "failed to salvage the Raft log"),
        }
    }
    Ok(plan)
}

/// Returns the records that rebuild each replica's log from the entry after its last applied one. Earlier entries are
/// already reflected in the state, so they are recorded as purged.
fn plan_log(old: &DiskDb, stores: &dyn Stores) -> io::Result<Vec<Record>> {
    let mut records = Vec::new();
    for record in old.replicas()?.into_iter().filter(|record| !record.retired) {
        let state_key = |kind| keys::state(record.group, record.replica, kind);
        let log_id = |kind| -> io::Result<Option<LogId>> {
            Ok(old.state(&state_key(kind))?.map(|bytes| codec::decode_log_id(&bytes)).transpose()?.flatten())
        };
        let store = stores.open(old.database().clone(), record.group).map_err(io::Error::other)?;
        let marker = store.applied().map_err(io::Error::other)?;
        let applied = marker.map(|marker| codec::decode_marker(&marker)).transpose()?.and_then(|marker| marker.0);
        let (purged, last) = (log_id(keys::PURGED)?, log_id(keys::PROMISED)?);
        let next = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index() + 1);
        let purged = std::cmp::max_by_key(purged, std::cmp::min_by_key(applied, last, next), next);
        for index in next(&purged)..next(&last) {
            let key = keys::entry(record.group, record.replica, index);
            let entry = old.database().get_cf(&old.log_family()?, key).map_err(io::Error::other)?;
            records.push((
                LOG,
                key.to_vec(),
                entry.ok_or_else(|| io::Error::other("an unapplied Raft log entry is missing"))?,
            ));
        }
        records.push((STATE, state_key(keys::PURGED).to_vec(), codec::encode_log_id(purged.as_ref())?));
    }
    Ok(records)
}

/// Builds and verifies the repaired database in `staging`.
fn stage(old: &DiskDb, staging: &Path, plan: &Plan, open: impl Fn(&Path) -> io::Result<Arc<DiskDb>>) -> io::Result<()> {
    durable::create_dir(staging)?;
    std::fs::copy(old.path.join("format"), staging.join("format"))?;
    let checkpoint =
        Checkpoint::new(old.database()).and_then(|checkpoint| checkpoint.create_checkpoint(staging.join("db")));
    checkpoint.map_err(io::Error::other)?;
    let new = open(staging)?;
    for name in &plan.families {
        new.database().drop_cf(name).map_err(io::Error::other)?;
    }
    close(new)?;

    // Opening creates the dropped column families again, with their options.
    let new = open(staging)?;
    let mut batch = WriteBatch::default();
    let mut options = WriteOptions::default();
    // A crash discards the staged database as a whole.
    options.disable_wal(true);
    let mut put = |name: &str, key: &[u8], value: &[u8]| -> io::Result<()> {
        batch.put_cf(&family(new.database(), name)?, key, value);
        if batch.size_in_bytes() >= BATCH_LEN {
            new.database().write_opt(std::mem::take(&mut batch), &options).map_err(io::Error::other)?;
        }
        Ok(())
    };
    for name in &plan.families {
        let holes = || plan.skipped.iter().filter(|hole| hole.family == *name);
        let starts = std::iter::once(&[][..]).chain(holes().map(|hole| hole.to.as_slice()));
        let ends = holes().map(|hole| hole.from.as_slice()).chain([&END[..]]);
        for (from, to) in starts.zip(ends).filter(|(from, to)| from < to) {
            copy_range(old, name, from, to, &mut put)?;
        }
    }
    for (name, key, value) in &plan.records {
        put(name, key, value)?;
    }
    new.database().write_opt(batch, &options).map_err(io::Error::other)?;
    if !new.flush() {
        return Err(io::Error::other("failed to flush the rebuilt database"));
    }
    for name in &plan.families {
        if !find_holes(new.database(), name, &CancellationToken::new())?.is_empty() {
            return Err(io::Error::other(format!("the rebuilt column family {name} cannot be read back")));
        }
    }
    close(new)
}

/// Passes each record of column family `name` in `from..to` to `put`.
fn copy_range(
    old: &DiskDb,
    name: &str,
    from: &[u8],
    to: &[u8],
    put: &mut impl FnMut(&str, &[u8], &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut records = iterator(old.database(), name, to)?;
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
