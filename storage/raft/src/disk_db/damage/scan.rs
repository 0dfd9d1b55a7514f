//! Finds the key ranges of a metadata database that cannot be read.

use std::io;
use std::path::Path;

use cairn_storage_base::ballast;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::descriptors;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{DB, DBRawIteratorWithThreadMode, Options, ReadOptions};
use tokio_util::sync::CancellationToken;

use crate::disk_db::{DiskDb, column_family};
use crate::hole::UnreadableRange;

/// A database key that sorts after all real ones: each starts with a Raft group id, and none is this high.
pub(crate) const END_KEY: [u8; 4] = [0xff; 4];
/// The maximum number of unreadable ranges (holes) per column family. Beyond it, the rest of the family counts as one
/// hole.
const MAX_HOLES: usize = 4096;
/// The search for the end of an unreadable key range tries keys up to this many bytes longer than its first key.
const EXTRA_KEY_LEN: usize = 64;

impl DiskDb {
    /// Reads every record, updates the known damage and returns the unreadable key ranges. Blocks until it is done or
    /// `stop` is cancelled.
    ///
    /// # Errors
    /// Fails on an I/O error that does not indicate damage, or if `stop` is cancelled.
    pub fn scan_and_record_damage(&self, stop: &CancellationToken) -> io::Result<Vec<UnreadableRange>> {
        let _scanning = self.damage.scan_lock.lock();
        let known_errors = self.damage.state.lock().pending_errors.clone();
        let path = self.incoming_dir().join("scan");
        remove_tree_if_exists(&path)?;
        let scan = |db: &DB| -> io::Result<Vec<UnreadableRange>> {
            let holes = self.family_names.iter().map(|name| scan_for_unreadable_ranges(db, name, stop));
            Ok(holes.collect::<io::Result<Vec<_>>>()?.concat())
        };
        // Scan a checkpoint, because the live database would serve cached blocks and hide damage on the disk. Creating
        // one flushes the memtables, so a full disk is scanned live.
        let has_space = self.has_space_to_flush();
        let mut fatal = None;
        let holes = match has_space.then(|| self.create_and_open_checkpoint(&path, &mut fatal)) {
            Some(Ok(checkpoint)) => scan(&checkpoint),
            Some(Err(_)) if fatal.is_some() => Ok(Vec::new()),
            failed => {
                let cause = failed.and_then(Result::err).map_or("the disk is full".to_owned(), String::from);
                tracing::warn!(
                    disk = %self.disk(),
                    cause,
                    "failed to checkpoint metadata; scanning the live database, whose cached blocks may hide damage"
                );
                scan(self.database())
            }
        };
        remove_tree_if_exists(&path)?;
        let holes = holes?;
        let affected = fatal.as_deref().map(|error| self.families_affected_by(error)).unwrap_or_default();
        self.update_damage_and_mark_file(|state| {
            state.pending_errors.retain(|error| !known_errors.contains(error));
            state.families = holes.iter().map(|hole| hole.family).chain(affected).collect();
            state.holes.clone_from(&holes);
            state.fatal_error = fatal;
        });
        Ok(holes)
    }

    fn has_space_to_flush(&self) -> bool {
        let in_memory: u64 =
            self.family_names.iter().map(|name| self.int_property(name, "rocksdb.cur-size-all-mem-tables")).sum();
        ballast::free_bytes(&self.path).is_ok_and(|free| free / 4 > in_memory + (1 << 20))
    }

    /// Opens a checkpoint for reading. `fatal` receives the error with which the database itself would fail to open.
    fn create_and_open_checkpoint(&self, path: &Path, fatal: &mut Option<String>) -> Result<DB, rocksdb::Error> {
        let open = |is_paranoid| {
            let mut options = Options::default();
            options.set_paranoid_checks(is_paranoid);
            // A scan reads one file after the other, and the live database keeps its own open.
            options.set_max_open_files(descriptors::installed_limits().per_cache as i32);
            options.set_table_cache_num_shard_bits(2);
            // Use the live database's setting. Otherwise a read-only open dereferences a null pointer in RocksDB.
            options.set_track_and_verify_wals_in_manifest(true);
            DB::open_cf_for_read_only(&options, path, &self.family_names, false)
        };
        let created = Checkpoint::new(self.database()).and_then(|checkpoint| checkpoint.create_checkpoint(path));
        // A checkpoint of a live database need not have every write-ahead log that its manifest names.
        let is_fatal = |error: &rocksdb::Error| {
            let is_about_log = error.as_ref().contains("WAL") || error.as_ref().contains(".log");
            !is_about_log && DatabaseErrorKind::from_status(error).is_loss_at_open()
        };
        match created.and_then(|()| open(true)) {
            Err(error) if is_fatal(&error) => {
                *fatal = Some(error.into_string());
                open(false)
            }
            result => result,
        }
    }
}

pub(super) fn remove_tree_if_exists(path: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns an iterator over the keys below `to` in column family `name`. It does not fill the block cache.
pub(crate) fn uncached_iterator<'a>(
    db: &'a DB,
    name: &str,
    to: &[u8],
) -> io::Result<DBRawIteratorWithThreadMode<'a, DB>> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_iterate_upper_bound(to);
    Ok(db.raw_iterator_cf_opt(&column_family(db, name)?, options))
}

/// Whether the iterator has stopped at damage. A damaged table footer shows as an unsupported format.
fn stopped_at_damage(iterator: &DBRawIteratorWithThreadMode<'_, DB>) -> io::Result<bool> {
    use DatabaseErrorKind::{Corruption, DeviceError, UnopenedFile, Unsupported};
    let Err(error) = iterator.status() else { return Ok(false) };
    match DatabaseErrorKind::from_status(&error) {
        Corruption | UnopenedFile | Unsupported | DeviceError => Ok(true),
        _ => Err(io::Error::other(error)),
    }
}

pub(super) fn scan_for_unreadable_ranges(
    db: &DB,
    name: &'static str,
    stop: &CancellationToken,
) -> io::Result<Vec<UnreadableRange>> {
    let is_readable_from = |key: &[u8]| -> io::Result<bool> {
        if stop.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let mut probe = uncached_iterator(db, name, &END_KEY)?;
        probe.seek(key);
        Ok(key >= END_KEY.as_slice() || !stopped_at_damage(&probe)?)
    };
    let mut holes = Vec::new();
    let mut from = Vec::new();
    while from.as_slice() < END_KEY.as_slice() {
        let mut records = uncached_iterator(db, name, &END_KEY)?;
        records.seek(&from);
        let has_advanced = records.valid();
        while let Some(key) = records.key() {
            if stop.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            write_successor_key(key, &mut from);
            records.next();
        }
        if !stopped_at_damage(&records)? {
            break;
        }
        // After progress, a fresh seek shows whether the damage really starts here.
        if !has_advanced {
            let to =
                if holes.len() < MAX_HOLES { find_end_of_hole(&from, is_readable_from)? } else { END_KEY.to_vec() };
            holes.push(UnreadableRange { family: name, from: std::mem::replace(&mut from, to.clone()), to });
        }
    }
    Ok(holes)
}

/// Sets `next` to the least key after `key`.
pub(crate) fn write_successor_key(key: &[u8], next: &mut Vec<u8>) {
    next.clear();
    next.extend_from_slice(key);
    next.push(0);
}

/// Finds a key soon after `from` at which reading works again. The keys inside a bad block are unknown, so this treats
/// keys as numbers of a fixed width: it tries steps that grow 256-fold, then bisects the last one.
fn find_end_of_hole(from: &[u8], is_readable_from: impl Fn(&[u8]) -> io::Result<bool>) -> io::Result<Vec<u8>> {
    let width = from.len().min(2048) + EXTRA_KEY_LEN;
    let padded = |key: &[u8]| key.iter().copied().chain(std::iter::repeat(0)).take(width).collect::<Vec<u8>>();
    let mut bad = padded(from);
    let mut good = padded(&END_KEY);
    let start = bad.clone();
    for length in (1..=width).rev().filter(|length| start[length - 1] < 0xff) {
        let mut step = padded(&start[..length]);
        step[length - 1] += 1;
        if step >= good {
            break;
        }
        if is_readable_from(&step)? {
            good = step;
            break;
        }
        bad = step;
    }
    loop {
        let middle = midpoint(&bad, &good);
        if middle <= bad {
            return Ok(good);
        }
        if is_readable_from(&middle)? { good = middle } else { bad = middle }
    }
}

/// The mean, rounded down, of two big-endian numbers of one width.
fn midpoint(low: &[u8], high: &[u8]) -> Vec<u8> {
    let mut sum = vec![0; low.len()];
    let mut carry = 0;
    for ((digit, low), high) in sum.iter_mut().zip(low).zip(high).rev() {
        [carry, *digit] = (u16::from(*low) + u16::from(*high) + u16::from(carry)).to_be_bytes();
    }
    for digit in &mut sum {
        (*digit, carry) = (carry << 7 | *digit >> 1, *digit & 1);
    }
    sum
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key_strategy() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(vec![0u8, 1, 0x7f, 0xfe]), 0..6)
    }

    proptest! {
        #[test]
        fn a_hole_ends_between_its_last_bad_key_and_the_next_key(from in key_strategy(), last_bad in key_strategy(), next in key_strategy()) {
            let mut keys = [from, last_bad, next];
            keys.sort();
            let [from, last_bad, next] = keys;
            let end = find_end_of_hole(&from, |key| Ok(key > last_bad.as_slice())).unwrap();
            prop_assert!(end > last_bad);
            // Keys that only append zeros lie within the padding.
            if next.strip_prefix(last_bad.as_slice()).is_none_or(|rest| rest.iter().any(|byte| *byte != 0)) {
                prop_assert!(end <= next, "{end:?}");
            }
        }

        #[test]
        fn the_part_of_a_hole_within_a_prefix_has_the_same_keys(from in key_strategy(), to in key_strategy(), prefix in key_strategy(), suffix in key_strategy()) {
            prop_assume!(from < to);
            let hole = UnreadableRange { family: "any", from, to };
            let is_within = hole.within_prefix(&prefix).is_some_and(|(from, to)| from <= suffix && to.is_none_or(|to| suffix < to));
            prop_assert_eq!(is_within, hole.contains(&[prefix, suffix].concat()));
        }
    }
}
