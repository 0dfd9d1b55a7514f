use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::command::{DeleteTarget, WriteCondition};
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_base::types::{BucketId, GroupId, UserId};
use cairn_storage_meta::GroupStore;
use cairn_storage_meta::synthetic::SyntheticLoad;
use rocksdb::{Cache, DB, Options};

use super::*;

const BUCKET: BucketId = BucketId(1);
const ROWS: usize = 4000;

/// Returns a store whose rows are in table files, of which no block is cached, and the load that wrote them.
fn cold_store() -> (GroupStore, SyntheticLoad) {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_env(&rocksdb::Env::mem_env().unwrap());
    let mut families = cairn_storage_meta::column_families(&Cache::new_lru_cache(64 << 20));
    // A compaction would replace the table files whose blocks were preloaded.
    families.iter_mut().for_each(|(_, options)| options.set_disable_auto_compactions(true));
    let names: Vec<_> = families.iter().map(|(name, _)| *name).collect();
    let db = Arc::new(DB::open_cf_with_opts(&options, "/cold", families).unwrap());
    let store = GroupStore::open(db.clone(), GroupId(1)).unwrap();
    let mut load = SyntheticLoad::new(BUCKET, 1);
    store.apply(&[(1, load.bucket_creation_batch()), (2, load.next_one_chunk_put_batch(ROWS))], b"").unwrap();
    names.iter().for_each(|name| db.flush_cf(&db.cf_handle(name).unwrap()).unwrap());
    (store, load)
}

fn overwrites(load: &mut SyntheticLoad) -> CommandBatch {
    load.next_overwrite_batch(64)
}

fn bulk_delete(load: &mut SyntheticLoad) -> CommandBatch {
    let mut batch = load.next_chunked_put_batch(1);
    let target = |key| DeleteTarget { key, condition: WriteCondition::Always, modified_ms: None, size: None };
    let targets = (1..=250).map(|number| (target(load.object_key(number * 16)), VersionSelector::Current)).collect();
    batch.envelopes[0].command =
        Command::DeleteVersions { bucket: BUCKET, owner: UserId::default(), targets, bypass: false };
    batch
}

#[test]
fn the_parts_of_all_threads_leave_apply_no_block_to_read() {
    for (next_batch, is_preloaded) in [(overwrites as fn(&mut _) -> _, false), (overwrites, true), (bulk_delete, true)]
    {
        let (store, mut load) = cold_store();
        let batch = next_batch(&mut load);
        let parts = divide_between_threads(&[&batch]);
        assert_eq!(parts.len(), THREADS_PER_DISK);
        for part in parts.iter().filter(|_| is_preloaded) {
            store.prefetch(part, &AtomicBool::new(false));
        }
        let (results, reads) = BlockReads::measure(1, true, || store.apply(&[(3, &batch)], b"").unwrap());
        assert!(results[0].iter().all(Result::is_ok));
        if is_preloaded {
            assert_eq!(reads.count, 0);
        } else {
            assert!(reads.count > 20 && !reads.time.is_zero(), "{reads:?}");
        }
    }
}

#[test]
fn only_waits_for_the_disk_start_preloading_and_it_ends_after_them() {
    let reads = |count, micros| BlockReads { commands: 10, count, time: Duration::from_micros(micros) };
    let mut detector = ColdRowDetector::default();
    let mut after = |threads: &[BlockReads]| {
        detector.record_batch(threads);
        (detector.should_time_reads(), detector.should_preload())
    };
    assert_eq!(after(&[reads(0, 0)]), (false, false));
    assert_eq!(after(&[reads(30, 200)]), (true, false), "the page cache");
    assert_eq!(after(&[reads(1, 90)]), (true, false), "a rare read from an SSD");
    assert_eq!(after(&[reads(30, 200), reads(30, 9000), reads(30, 200)]), (true, false), "a busy CPU");
    assert_eq!(after(&[reads(1, 8000), reads(0, 0), reads(0, 0)]), (true, true), "a hard disk");
    assert!((1..WARM_BATCHES_TO_STOP).all(|_| after(&[reads(0, 0)]) == (true, true)));
    assert_eq!(after(&[reads(0, 0)]), (false, false));
}
