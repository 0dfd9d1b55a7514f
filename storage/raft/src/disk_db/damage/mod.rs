//! Damage in a disk's metadata database: a block or blob that fails its checksum.
//!
//! A failed read does not take the disk out of service. It marks the column family as damaged and pauses that family's
//! compaction, because a compaction that hits a bad block stops the whole database. The repair then takes these steps:
//!
//! | Step | Module | After a crash |
//! | --- | --- | --- |
//! | Find the unreadable key ranges | `scan` | The mark is on disk; the scan is repeated |
//! | Pause the peers, stop this disk's replicas, fetch the ranges at one log entry | `group::repair` | Pauses expire |
//! | Copy the damaged families to a checkpoint, verify it, swap it in | `rebuild` | Old database stays or is restored |
//!
//! Votes and unapplied log entries are kept, so the replicas resume under their own ids.

mod rebuild;
pub(crate) mod scan;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use cairn_storage_api::status::MetadataDamage;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::durable;
use parking_lot::Mutex;

pub(crate) use self::rebuild::DbRecord;
pub(crate) use self::rebuild::undo_or_finish_interrupted_swap;
pub use self::rebuild::{RepairPatch, rebuild_damaged_families};
use super::DiskDb;
use crate::hole::UnreadableRange;
use crate::store::StateMachineStore;

/// The name of the file that lists the damaged column families, one per line. Older releases ignore it.
const DAMAGE_MARK_FILE: &str = "damaged";
/// The maximum number of read errors kept until they are attributed to a column family.
const MAX_PENDING_ERRORS: usize = 16;
/// The maximum number of damaged S3 objects to report by name.
const MAX_NAMED_OBJECTS: usize = 100;

/// Returns the kind of the RocksDB error that `error` wraps, if any.
pub fn classify_io_error(error: &io::Error) -> DatabaseErrorKind {
    let source = error.get_ref().and_then(|source| source.downcast_ref::<rocksdb::Error>());
    source.map_or(DatabaseErrorKind::Other, DatabaseErrorKind::from_status)
}

/// Whether the metadata at `path` is marked as damaged. Blocks the thread.
pub fn is_marked_damaged(path: &Path) -> bool {
    path.join(DAMAGE_MARK_FILE).exists()
}

/// The known damage of one metadata database.
pub(crate) struct DamageTracker {
    mark_file: PathBuf,
    state: Mutex<DamageState>,
    /// Held during a scan for damage, so that only one runs at a time.
    scan_lock: Mutex<()>,
    /// Held while the file that lists the damaged column families is written.
    mark_file_lock: Mutex<()>,
}

#[derive(Default)]
struct DamageState {
    pending_errors: BTreeSet<String>,
    families: BTreeSet<&'static str>,
    holes: Vec<UnreadableRange>,
    /// The error with which reopening the database would fail, for example after a table file or its index was lost.
    fatal_error: Option<String>,
    repair_obstacle: Option<String>,
    /// The state machines on the disk, used to find the S3 objects that the damage affects.
    stores: Vec<Weak<dyn StateMachineStore>>,
}

impl DamageTracker {
    /// Loads the damaged column families from the mark file in `path`. If the file exists but lists none of `names`,
    /// all of them count as damaged.
    pub(crate) fn load(path: &Path, names: &[&'static str]) -> Self {
        let mark_file = path.join(DAMAGE_MARK_FILE);
        let mut families = BTreeSet::new();
        if mark_file.exists() {
            let listed = std::fs::read(&mark_file).unwrap_or_default();
            let is_listed = |name: &&str| listed.split(|byte| *byte == b'\n').any(|line| line == name.as_bytes());
            families.extend(names.iter().copied().filter(is_listed));
            if families.is_empty() {
                families.extend(names);
            }
        }
        let state = Mutex::new(DamageState { families, ..DamageState::default() });
        Self { mark_file, state, scan_lock: Mutex::default(), mark_file_lock: Mutex::default() }
    }
}

impl DiskDb {
    /// Records a read error if its `kind` means damage, and returns whether it does. Does not block.
    pub fn record_if_damage(&self, kind: DatabaseErrorKind, message: &str) -> bool {
        let is_damage = kind.is_damage();
        let mut state = self.damage.state.lock();
        if is_damage && state.pending_errors.len() < MAX_PENDING_ERRORS {
            state.pending_errors.insert(message.to_owned());
        }
        is_damage
    }

    pub fn is_damaged(&self) -> bool {
        let state = self.damage.state.lock();
        !state.families.is_empty() || !state.pending_errors.is_empty()
    }

    /// Whether a column family is damaged. A damaged one must not be compacted.
    pub(crate) fn is_family_damaged(&self, name: &str) -> bool {
        self.damage.state.lock().families.contains(name)
    }

    /// The key ranges that the last scan for damage could not read.
    pub fn unreadable_ranges(&self) -> Vec<UnreadableRange> {
        self.damage.state.lock().holes.clone()
    }

    /// Returns the error with which reopening the database would fail, as of the last scan. A rebuild cannot repair
    /// such damage.
    pub fn fatal_damage(&self) -> Option<String> {
        self.damage.state.lock().fatal_error.clone()
    }

    /// Records why the damage could not be repaired.
    pub fn set_repair_obstacle(&self, obstacle: String) {
        self.damage.state.lock().repair_obstacle = Some(obstacle);
    }

    pub(crate) fn register_store(&self, store: &Arc<dyn StateMachineStore>) {
        let stores = &mut self.damage.state.lock().stores;
        stores.retain(|known| known.strong_count() > 0);
        stores.push(Arc::downgrade(store));
    }

    /// Returns the names of S3 objects whose bodies the last scan could not read. Reads the affected Raft groups;
    /// blocks.
    pub fn find_damaged_object_names(&self) -> Vec<String> {
        let holes = self.unreadable_ranges();
        let stores = self.damage.state.lock().stores.clone();
        let mut objects = Vec::new();
        for store in stores.iter().filter_map(Weak::upgrade) {
            objects.extend(store.objects_in(&holes, MAX_NAMED_OBJECTS.saturating_sub(objects.len())));
        }
        objects
    }

    /// Returns the known damage, without object names.
    pub fn known_damage(&self) -> MetadataDamage {
        let state = self.damage.state.lock();
        MetadataDamage {
            families: state.families.iter().map(|name| (*name).to_owned()).collect(),
            ranges: state.holes.len() as u64,
            objects: Vec::new(),
            obstacle: state.repair_obstacle.clone(),
        }
    }

    /// Marks the column families of the recorded read errors as damaged. Blocks the thread.
    pub fn mark_damaged_families(&self) {
        let errors = self.damage.state.lock().pending_errors.clone();
        let affected: Vec<_> = errors.iter().flat_map(|error| self.families_affected_by(error)).collect();
        self.update_damage_and_mark_file(|state| {
            state.families.extend(affected);
            state.pending_errors.retain(|error| !errors.contains(error));
        });
    }

    /// Returns the column families that a read error may concern. RocksDB's errors name a table file but not a blob
    /// file, so a blob error may concern any family that has blobs.
    fn families_affected_by(&self, error: &str) -> Vec<&'static str> {
        let files = self.database().live_files().unwrap_or_default();
        let file = files.iter().find(|file| error.contains(&file.name));
        let is_about_blob = error.to_ascii_lowercase().contains("blob");
        let is_affected = |name: &&str| match file {
            Some(file) => file.column_family_name == *name,
            None => !is_about_blob || self.int_property(name, "rocksdb.num-blob-files") > 0,
        };
        self.family_names.iter().copied().filter(is_affected).collect()
    }

    /// Applies `change` to the known damage. If the set of damaged column families changed, updates the mark file and
    /// pauses or resumes their compaction. Blocks the thread.
    fn update_damage_and_mark_file(&self, change: impl FnOnce(&mut DamageState)) {
        let _marking = self.damage.mark_file_lock.lock();
        let families = {
            let mut state = self.damage.state.lock();
            let before = state.families.clone();
            change(&mut state);
            if state.families.is_empty() {
                state.repair_obstacle = None;
            }
            if state.families == before {
                return;
            }
            state.families.iter().map(|name| format!("{name}\n")).collect::<String>()
        };
        let write_result = if families.is_empty() {
            durable::remove_if_exists(&self.damage.mark_file).map(drop)
        } else {
            let names = families.trim_end().replace('\n', ",");
            tracing::error!(disk = %self.disk(), path = %self.path.display(), families = names, "metadata is damaged");
            metrics::counter!("cairn_meta_damage_total").increment(1);
            durable::write_atomic(&self.damage.mark_file, families.as_bytes(), durable::PRIVATE_MODE)
        };
        if let Err(error) = write_result {
            tracing::warn!(
                path = %self.damage.mark_file.display(), %error,
                "failed to write the file that marks the metadata as damaged"
            );
        }
        if !self.writer().has_failed() {
            self.set_compaction_enabled(self.is_compaction_enabled());
        }
    }
}
