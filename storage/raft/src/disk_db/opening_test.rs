//! Tests of what an opening of the metadata database recovers from its write-ahead logs.

use cairn_storage_base::database_opening::list_write_ahead_logs;

use super::*;
use crate::testing::disk;

/// A reserve that no disk meets, so that an opening keeps the logs.
const UNMET_RESERVE: u64 = u64::MAX / 2;

fn open(path: &Path, reserve: u64) -> Arc<DiskDb> {
    let cache = &Cache::new_lru_cache(4 << 20);
    let write_buffers = &WriteBufferManager::new_write_buffer_manager(64 << 20, false);
    DiskDb::open(disk(1), path, DiskDbOptions { cache, write_buffers, column_families: Vec::new(), reserve }).unwrap()
}

fn write_key(db: &DiskDb, key: u8) {
    db.db.put([key], []).unwrap();
    db.db.flush_wal(false).unwrap();
}

fn list_keys(db: &DiskDb) -> Vec<u8> {
    db.db.iterator(rocksdb::IteratorMode::Start).map(|record| record.unwrap().0[0]).collect()
}

#[test]
fn recovery_ends_at_a_gap_between_two_logs_and_later_writes_are_kept() {
    for (has_gap, reserve) in [(false, 0), (false, UNMET_RESERVE), (true, 0), (true, UNMET_RESERVE)] {
        let (live, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (live_db, crashed_db) = (live.path().join("db"), crashed.path().join("db"));
        let copy = |file: &Path| fs::copy(file, crashed_db.join(file.file_name().unwrap())).unwrap();
        fs::write(crashed.path().join("format"), FORMAT_FILE_CONTENTS).unwrap();
        fs::create_dir(&crashed_db).unwrap();
        let db = open(live.path(), 0);
        write_key(&db, 1);
        if !has_gap {
            write_key(&db, 2);
        }
        fs::read_dir(&live_db).unwrap().for_each(|file| _ = copy(&file.unwrap().path()));
        if has_gap {
            write_key(&db, 2);
        }
        // The power fails after this flush has begun the next log, and before it has synced the previous one.
        db.db.flush().unwrap();
        write_key(&db, 3);
        copy(list_write_ahead_logs(&live_db).unwrap().last().unwrap());

        let mut expected = if has_gap { vec![1] } else { vec![1, 2, 3] };
        for key in 4..7 {
            let db = open(crashed.path(), reserve);
            assert_eq!(list_keys(&db), expected, "with a reserve of {reserve}");
            write_key(&db, key);
            expected.push(key);
        }
    }
}

#[test]
fn a_database_whose_creation_was_cut_off_before_its_first_log_opens() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), 0));
    list_write_ahead_logs(&dir.path().join("db")).unwrap().iter().for_each(|log| fs::remove_file(log).unwrap());
    assert_eq!(open(dir.path(), 0).sequence_at_open(), 0);
}
