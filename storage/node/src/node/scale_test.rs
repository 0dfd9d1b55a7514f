use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::meta::query::{ByteSelection, ListEntry, ListFrom};
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_api::meta::{Query, QueryResponse};
use cairn_storage_base::types::{BucketId, DiskId, GroupId};
use cairn_storage_meta::GroupStore;
use cairn_storage_meta::synthetic::SyntheticLoad;
use cairn_storage_raft::DiskDb;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::disk::DiskResources;
use super::options::NodeOptions;

const BUCKET: BucketId = BucketId(7);
const SEED: u64 = 3;

fn open_store(dir: &Path) -> (Arc<DiskDb>, GroupStore) {
    let resources = DiskResources::new(&NodeOptions::default());
    let db = resources.open_db(DiskId([1; 16]), dir).unwrap();
    let store = GroupStore::open(db.database().clone(), GroupId(1)).unwrap();
    (db, store)
}

fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
}

fn tree_size(dir: &Path) -> u64 {
    let lens = std::fs::read_dir(dir).unwrap().map(|entry| {
        let entry = entry.unwrap();
        let metadata = entry.metadata().unwrap();
        if metadata.is_dir() { tree_size(&entry.path()) } else { metadata.len() }
    });
    lens.sum()
}

/// Runs `work` repeatedly. Returns the median and the 99th percentile of its duration.
fn percentiles(times: usize, mut work: impl FnMut()) -> (Duration, Duration) {
    let mut durations: Vec<Duration> = (0..times)
        .map(|_| {
            let started = Instant::now();
            work();
            started.elapsed()
        })
        .collect();
    durations.sort_unstable();
    (durations[times / 2], durations[times * 99 / 100])
}

/// Measures reads, listings and startup with the metadata of many 64 MiB objects. `CAIRN_SCALE_OBJECTS` sets their
/// number (default 10 million), `CAIRN_BENCH_DIR` the directory.
#[test]
#[ignore = "a measurement"]
fn ten_million_objects() {
    let objects: u64 =
        std::env::var("CAIRN_SCALE_OBJECTS").ok().and_then(|text| text.parse().ok()).unwrap_or(10_000_000);
    let dir =
        tempfile::TempDir::new_in(std::env::var("CAIRN_BENCH_DIR").unwrap_or_else(|_| "/tmp".to_owned())).unwrap();
    let mut load = SyntheticLoad::new(BUCKET, SEED);
    let started = Instant::now();
    {
        let (_db, store) = open_store(dir.path());
        store.apply(&[(1, load.bucket_creation_batch())], b"m").unwrap();
        let mut index = 2;
        let mut remaining = objects;
        while remaining > 0 {
            let count = remaining.min(256);
            let batch = load.next_chunked_put_batch(usize::try_from(count).unwrap());
            let results = store.apply(&[(index, batch)], b"m").unwrap();
            assert!(results[0].iter().all(Result::is_ok));
            index += 1;
            remaining -= count;
            if remaining % 1_000_000 < 256 {
                eprintln!(
                    "{} objects after {:?}, {} MiB resident",
                    objects - remaining,
                    started.elapsed(),
                    resident_bytes() >> 20
                );
            }
        }
    }
    eprintln!("loaded in {:?}, {} bytes an object", started.elapsed(), tree_size(dir.path()) / objects);

    let started = Instant::now();
    let (_db, store) = open_store(dir.path());
    eprintln!("opened in {:?}", started.elapsed());
    let mut random = StdRng::seed_from_u64(SEED);
    let get = || {
        let key = load.object_key(random.random_range(1..=objects));
        let query = Query::Object {
            bucket: BUCKET,
            key,
            which: VersionSelector::Current,
            wanted: ByteSelection::All,
            limit: 8,
        };
        assert!(matches!(store.query(&query).unwrap(), QueryResponse::Object { object: Some(_), .. }));
    };
    eprintln!("a read of metadata: {:?} (p50, p99)", percentiles(20_000, get));
    let mut random = StdRng::seed_from_u64(SEED + 1);
    let list = |prefix: &str, delimiter: Option<&str>, from: ListFrom| {
        let delimiter = delimiter.map(str::to_owned);
        let query = Query::List { bucket: BUCKET, prefix: prefix.to_owned(), delimiter, from, limit: 1000 };
        match store.query(&query).unwrap() {
            QueryResponse::List { entries, .. } => entries,
            other => panic!("{other:?}"),
        }
    };
    let page = || {
        let from = ListFrom::AfterKey(load.object_key(random.random_range(1..=objects)));
        assert!(!list("", None, from).is_empty());
    };
    eprintln!("a list of 1,000: {:?} (p50, p99)", percentiles(500, page));
    let prefixes = || {
        let entries = list("", Some("/"), ListFrom::Start);
        assert!(entries.len() == 10 && entries.iter().all(|entry| matches!(entry, ListEntry::CommonPrefix(_))));
    };
    eprintln!("a list of ten prefixes: {:?} (p50, p99)", percentiles(500, prefixes));
    eprintln!("{} MiB resident", resident_bytes() >> 20);
}
