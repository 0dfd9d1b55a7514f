//! Tests of what an opening of the index recovers from its write-ahead logs.

use std::fs::{self, File};

use cairn_storage_base::database_opening::list_write_ahead_logs;

use super::*;
use crate::{ChunkStoreOptions, sim};

/// A reserve that no disk meets, so that an opening keeps the logs.
const UNMET_RESERVE: u64 = u64::MAX / 2;

fn open(path: &Path, reserve_bytes: u64) -> ChunkIndex {
    ChunkIndex::open_or_create(path, &ChunkStoreOptions { reserve_bytes, ..ChunkStoreOptions::default() }).unwrap()
}

fn write_segment(index: &ChunkIndex, segment: u64) {
    let mut changes = IndexChanges::default();
    changes.set_live_totals(segment, LiveTotals::default());
    index.write(changes, false).unwrap();
}

fn list_segments(index: &ChunkIndex) -> Vec<u64> {
    index.list_live_totals().unwrap().into_iter().map(|(segment, _)| segment).collect()
}

#[test]
fn recovery_ends_at_a_gap_between_two_logs_and_later_writes_are_kept() {
    for (has_gap, reserve) in [(false, 0), (false, UNMET_RESERVE), (true, 0), (true, UNMET_RESERVE)] {
        let (live, crashed) = (sim::tempdir(), sim::tempdir());
        let copy = |file: &Path| fs::copy(file, crashed.path().join(file.file_name().unwrap())).unwrap();
        let index = open(live.path(), 0);
        write_segment(&index, 1);
        if !has_gap {
            write_segment(&index, 2);
        }
        fs::read_dir(live.path()).unwrap().for_each(|file| _ = copy(&file.unwrap().path()));
        if has_gap {
            write_segment(&index, 2);
        }
        // The power fails after this flush has begun the next log, and before it has written a table.
        index.flush().unwrap();
        write_segment(&index, 3);
        copy(list_write_ahead_logs(live.path()).unwrap().last().unwrap());

        let mut expected = if has_gap { vec![1] } else { vec![1, 2, 3] };
        for segment in 4..7 {
            let index = open(crashed.path(), reserve);
            assert_eq!(list_segments(&index), expected, "with a reserve of {reserve}");
            write_segment(&index, segment);
            expected.push(segment);
        }
    }
}

#[test]
fn an_opening_that_keeps_the_logs_writes_them_again() {
    let dir = sim::tempdir();
    write_segment(&open(dir.path(), 0), 1);
    // RocksDB itself touches the newest log.
    write_segment(&open(dir.path(), UNMET_RESERVE), 2);
    let oldest = File::open(&list_write_ahead_logs(dir.path()).unwrap()[0]).unwrap();
    oldest.set_modified(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(list_segments(&open(dir.path(), UNMET_RESERVE)), [1, 2]);
    assert_ne!(oldest.metadata().unwrap().modified().unwrap(), std::time::UNIX_EPOCH);
}

#[test]
fn an_index_whose_creation_was_cut_off_before_its_first_log_opens() {
    let dir = sim::tempdir();
    drop(open(dir.path(), 0));
    list_write_ahead_logs(dir.path()).unwrap().iter().for_each(|log| fs::remove_file(log).unwrap());
    assert_eq!(list_segments(&open(dir.path(), 0)), [0; 0]);
}
