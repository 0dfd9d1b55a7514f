//! Checks that frequent commands and queries skip no more tombstones after much churn than after little.
//!
//! These scans avoid tombstones through their bounds. All others, such as those of the repair queue, rely on the
//! compactions that `disk_db::tombstones` in `cairn-storage-raft` triggers.

use cairn_storage_api::meta::command::{Command, DeleteTarget, Envelope, NewBody, WriteCondition};
use cairn_storage_api::meta::query::{Answer, Query, Wanted};
use cairn_storage_api::meta::record::{Setting, VersionSelector};
use cairn_storage_base::types::{GroupId, UserId};
use rocksdb::perf::{PerfContext, PerfMetric};

use crate::overlay::Overlay;
use crate::store::GroupStore;
use crate::testing::{BUCKET, Rig, create_bucket, hash, memory_db, put};

/// Returns a rig with its own database, so that no other test causes a compaction.
fn rig() -> Rig {
    let mut rig = Rig::over(GroupStore::open(memory_db(), GroupId(1)).unwrap());
    rig.run(create_bucket(BUCKET)).unwrap();
    rig
}

/// Repeats `cycle`, and compares the tombstones that an early and a late repetition skip.
#[track_caller]
fn assert_constant_cost(mut rig: Rig, mut cycle: impl FnMut(&mut Rig)) {
    let mut counters = PerfContext::default();
    let [early, late] = [30, 200].map(|cycles| {
        for _ in 0..cycles {
            rig.now += 1;
            counters.reset();
            cycle(&mut rig);
        }
        counters.metric(PerfMetric::InternalDeleteSkippedCount)
    });
    assert!(late <= early, "{early} tombstones were skipped at first, and {late} later");
}

#[test]
fn overwriting_and_collecting_a_key_has_a_constant_cost() {
    assert_constant_cost(rig(), |rig| {
        let hashes = vec![hash(rig.put_chunks("k", &[5, 5]), 0)];
        assert_eq!((rig.spans("k", Wanted::All, 10).len(), rig.keys().len()), (2, 1));
        assert_eq!(rig.ask(Query::Referenced { hashes: hashes.clone() }), Answer::Referenced(vec![true]));
        assert_eq!(rig.ask(Query::Needed { hashes }), Answer::Referenced(vec![true]));
        rig.ask(Query::DueGarbage { now_ms: rig.now, grace_ms: 0, limit: 100 });
        rig.collect_all(100, 0);
        assert_eq!(rig.statistics().manifests, 1);
    });
}

#[test]
fn multipart_uploads_to_one_key_have_a_constant_cost() {
    assert_constant_cost(rig(), |rig| {
        // Records of completed uploads expire after a day.
        rig.now += 60 * 60 * 1000;
        let upload = rig.create_upload("k");
        let part = rig.put_part("k", upload, 1, &[5]);
        rig.complete("k", upload, vec![part], 5).unwrap();
        rig.collect_all(100, 0);
    });
}

#[test]
fn finding_the_newest_version_ignores_the_expired_ones() {
    let mut rig = rig();
    rig.set(Setting::Versioning, Some(b"Enabled")).unwrap();
    rig.put_bytes("k", b"1");
    assert_constant_cost(rig, |rig| {
        let old = VersionSelector::Id(rig.read("k", Wanted::Nothing, 1).unwrap().0.version);
        rig.put_bytes("k", b"2");
        let versions = rig.store.view().keys.versions_to(BUCKET, b"k");
        assert_eq!(Overlay::new(&rig.store.db).scan(&versions, 1).unwrap().len(), 1);
        let target = DeleteTarget { key: "k".into(), condition: WriteCondition::Always, modified_ms: None, size: None };
        let (owner, targets) = (UserId([9; 16]), vec![(target, old)]);
        rig.run(Command::DeleteVersions { bucket: BUCKET, owner, targets, bypass: false }).unwrap();
    });
}

#[test]
fn following_a_feed_has_a_constant_cost() {
    let mut cursor = None;
    assert_constant_cost(rig(), |rig| {
        rig.run(Command::Listen { buckets: vec![BUCKET] }).unwrap();
        let envelope = rig.envelope(put("k", NewBody::Empty, 0));
        rig.apply(vec![Envelope { author: Some(Box::default()), ..envelope }]).remove(0).unwrap();
        let Answer::Feeds(mut feeds) = rig.ask(Query::Feeds { cursors: vec![(BUCKET, cursor)], limit: 10 }) else {
            panic!("expected feeds")
        };
        cursor = Some(feeds.remove(0).unwrap().0);
        rig.collect_all(100, 0);
    });
}
