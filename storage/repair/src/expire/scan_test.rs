//! Counts the work of a lifecycle scan over a real state machine.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use cairn_storage_api::client::{CommandResult, MetaService};
use cairn_storage_api::meta::load::GroupLoad;
use cairn_storage_api::meta::{CommandBatch, CommandEnvelope, Query, QueryResponse};
use cairn_storage_meta::GroupStore;
use cairn_storage_meta::synthetic::SyntheticLoad;
use futures::future::BoxFuture;
use rocksdb::{Cache, DB, Options};
use tokio::time::Instant;

use super::*;
use crate::fake::FakeRepairNode;

const GROUP: GroupId = GroupId(1);
const BUCKET: BucketId = BucketId(1);
const OBJECTS: u64 = 8000;
const PAGE_TIME: Duration = Duration::from_millis(25);

/// A group with objects under `prefix-0/` to `prefix-9/`, whose listings take time.
struct CountingGroup {
    store: GroupStore,
    load: GroupLoad,
    pages: AtomicU64,
    listed_versions: AtomicU64,
    bookmarks: AtomicU64,
}

impl MetaService for CountingGroup {
    fn command(&self, _: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        assert!(matches!(envelope.command, Command::SetBookmark { .. }), "no object is due");
        self.bookmarks.fetch_add(1, Relaxed);
        let batch = CommandBatch { stamped_ms: envelope.operation.issued_ms, envelopes: vec![envelope] };
        Box::pin(async move { Ok(self.store.apply(&[(3, batch)], b"").unwrap().remove(0).remove(0)) })
    }

    fn query(&self, _: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        Box::pin(async move {
            let response =
                if query == Query::Load { QueryResponse::Load(self.load) } else { self.store.query(&query).unwrap() };
            if let QueryResponse::Versions { entries, .. } = &response {
                self.pages.fetch_add(1, Relaxed);
                self.listed_versions.fetch_add(entries.len() as u64, Relaxed);
                tokio::time::sleep(PAGE_TIME).await;
            }
            Ok(response)
        })
    }
}

impl CountingGroup {
    fn new(reads_per_second: u64) -> Arc<Self> {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_env(&rocksdb::Env::mem_env().unwrap());
        let families = cairn_storage_meta::column_families(&Cache::new_lru_cache(8 << 20));
        let store =
            GroupStore::open(Arc::new(DB::open_cf_with_opts(&options, "/scan", families).unwrap()), GROUP).unwrap();
        let mut load = SyntheticLoad::new(BUCKET, 1);
        store.apply(&[(1, load.bucket_creation_batch())], b"").unwrap();
        store.apply(&[(2, load.next_one_chunk_put_batch(OBJECTS as usize))], b"").unwrap();
        let (pages, listed_versions, bookmarks) = Default::default();
        let load = GroupLoad { reads_per_second, ..GroupLoad::default() };
        Arc::new(Self { store, load, pages, listed_versions, bookmarks })
    }

    /// Scans with a rule for each prefix, and returns how many times longer that took than its pages.
    async fn scan(self: &Arc<Self>, prefixes: &[&str], from: ListFrom) -> f64 {
        let rule = |prefix: &&str| LifecycleRule {
            enabled: true,
            prefix: (*prefix).to_owned(),
            expiration: Some(lifecycle::Expiration::Days(1)),
            ..LifecycleRule::default()
        };
        let scan = LifecycleScan {
            node: &FakeRepairNode::with_meta_service(self.clone()),
            group: GROUP,
            bucket: BUCKET,
            owner: UserId::default(),
            settings_epoch: 0,
            reports_author: false,
            rules: &prefixes.iter().map(rule).collect::<Vec<_>>(),
            calendar: LifecycleClock { now_ms: 0, day_ms: 1000 },
        };
        let started = Instant::now();
        assert!(scan.apply_rules_to_range(Versioning::Unversioned, (0, 0), from, None).await.unwrap());
        started.elapsed().div_duration_f64(PAGE_TIME) / self.pages.swap(0, Relaxed) as f64
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_lists_only_the_rules_prefixes_and_resumes_among_them() {
    let group = CountingGroup::new(0);
    let keys = SyntheticLoad::new(BUCKET, 1);
    let count_under =
        |prefix| (1..=OBJECTS).filter(|number| keys.object_key(*number).starts_with(prefix)).count() as u64;
    let rules = ["prefix-7/", "prefix-2/", "prefix-2/a"];
    group.scan(&rules, ListFrom::Start).await;
    assert_eq!(group.listed_versions.swap(0, Relaxed), count_under("prefix-2/") + count_under("prefix-7/"));
    group.scan(&rules, ListFrom::AfterKey("prefix-3/".to_owned())).await;
    assert_eq!(group.listed_versions.swap(0, Relaxed), count_under("prefix-7/"));
}

#[tokio::test(start_paused = true)]
async fn a_scan_takes_half_of_an_idle_groups_time_and_a_fifth_of_a_busy_ones() {
    for (reads_per_second, slowdown) in [(0, 2.0), (5000, 5.0)] {
        let group = CountingGroup::new(reads_per_second);
        assert_eq!(group.scan(&[""], ListFrom::Start).await.round(), slowdown);
        assert_eq!((group.listed_versions.load(Relaxed), group.bookmarks.load(Relaxed)), (OBJECTS, 1));
    }
}
