//! Checks that frequent commands and queries skip no more tombstones after much churn than after little.
//!
//! These scans avoid tombstones through their bounds. All others, such as those of the repair queue, rely on the
//! compactions that `disk_db::tombstones` in `cairn-storage-raft` triggers.

use cairn_storage_api::meta::command::{Command, CommandEnvelope, DeleteTarget, NewBody, WriteCondition};
use cairn_storage_api::meta::query::{ByteSelection, Query, QueryResponse};
use cairn_storage_api::meta::record::{BucketSetting, VersionSelector};
use cairn_storage_base::types::{GroupId, UserId};
use rocksdb::perf::{PerfContext, PerfMetric};

use crate::overlay::WriteOverlay;
use crate::store::GroupStore;
use crate::testing::{BUCKET, GroupRig, chunk_hash, create_bucket_command, memory_db, put_command};

/// Returns a rig with its own database, so that no other test causes a compaction.
fn isolated_group() -> GroupRig {
    let mut rig = GroupRig::from_store(GroupStore::open(memory_db(), GroupId(1)).unwrap());
    rig.apply_command(create_bucket_command(BUCKET)).unwrap();
    rig
}

/// Repeats `cycle`, and compares the tombstones that an early and a late repetition skip.
#[track_caller]
fn assert_constant_cost(mut rig: GroupRig, mut cycle: impl FnMut(&mut GroupRig)) {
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
    assert_constant_cost(isolated_group(), |rig| {
        let hashes = vec![chunk_hash(rig.put_chunked_object("k", &[5, 5]), 0)];
        assert_eq!((rig.read_spans("k", ByteSelection::All, 10).len(), rig.list_keys().len()), (2, 1));
        assert_eq!(rig.query(Query::Referenced { hashes: hashes.clone() }), QueryResponse::Referenced(vec![true]));
        assert_eq!(rig.query(Query::Needed { hashes }), QueryResponse::Referenced(vec![true]));
        rig.query(Query::DueGarbage { now_ms: rig.now, grace_ms: 0, limit: 100 });
        rig.collect_all_garbage(100, 0);
        assert_eq!(rig.statistics().manifests, 1);
    });
}

#[test]
fn multipart_uploads_to_one_key_have_a_constant_cost() {
    assert_constant_cost(isolated_group(), |rig| {
        // Records of completed uploads expire after a day.
        rig.now += 60 * 60 * 1000;
        let upload = rig.start_upload("k");
        let part = rig.upload_part("k", upload, 1, &[5]);
        rig.complete_upload("k", upload, vec![part], 5).unwrap();
        rig.collect_all_garbage(100, 0);
    });
}

#[test]
fn finding_the_newest_version_ignores_the_expired_ones() {
    let mut rig = isolated_group();
    rig.set_setting(BucketSetting::Versioning, Some(b"Enabled")).unwrap();
    rig.put_bytes("k", b"1");
    assert_constant_cost(rig, |rig| {
        let old = VersionSelector::Id(rig.read_object("k", ByteSelection::Nothing, 1).unwrap().0.version);
        rig.put_bytes("k", b"2");
        let versions = rig.store.view().keys.noncurrent_for_key(BUCKET, b"k");
        assert_eq!(WriteOverlay::new(&rig.store.db).scan(&versions, 1).unwrap().len(), 1);
        let target = DeleteTarget { key: "k".into(), condition: WriteCondition::Always, modified_ms: None, size: None };
        let owner = UserId([9; 16]);
        let targets = vec![(target, old)];
        rig.apply_command(Command::DeleteVersions { bucket: BUCKET, owner, targets, bypass: false }).unwrap();
    });
}

#[test]
fn following_a_feed_has_a_constant_cost() {
    let mut cursor = None;
    assert_constant_cost(isolated_group(), |rig| {
        rig.apply_command(Command::Listen { buckets: vec![BUCKET] }).unwrap();
        let envelope = rig.next_envelope(put_command("k", NewBody::Empty, 0));
        rig.apply(vec![CommandEnvelope { author: Some(Box::default()), ..envelope }]).remove(0).unwrap();
        let QueryResponse::Feeds(mut feeds) = rig.query(Query::Feeds { cursors: vec![(BUCKET, cursor)], limit: 10 })
        else {
            panic!("expected feeds")
        };
        cursor = Some(feeds.remove(0).unwrap().0);
        rig.collect_all_garbage(100, 0);
    });
}
