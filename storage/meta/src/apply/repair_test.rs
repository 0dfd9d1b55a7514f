use cairn_storage_api::meta::command::{Command, NewBody};
use cairn_storage_api::meta::query::{Query, QueryResponse};
use cairn_storage_api::meta::record::{ChunkEntry, RepairEntry};
use cairn_storage_testing::fixtures::disk_id;

use super::*;
use crate::check::check_invariants;
use crate::testing::{GroupRig, open_db};

fn repair_queue(rig: &GroupRig) -> Vec<RepairEntry> {
    match rig.query(Query::Repairs { limit: 100 }) {
        QueryResponse::Repairs(entries) => entries,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_chunk_is_queued_once_at_its_latest_queue_time() {
    let mut rig = GroupRig::new();
    let add = |hashes: &[u8], known: &[u8]| Command::QueueRepair {
        hashes: hashes.iter().map(|hash| [*hash; 32]).collect(),
        known: known.iter().map(|id| disk_id(*id)).collect(),
    };
    rig.apply_command(add(&[1, 2], &[7])).unwrap();
    rig.now += 10;
    rig.apply_command(add(&[3, 1], &[8, 7])).unwrap();
    let entries = repair_queue(&rig);
    assert_eq!(entries.iter().map(|entry| entry.hash[0]).collect::<Vec<_>>(), [2, 1, 3]);
    assert_eq!(entries[1].known, [disk_id(8), disk_id(7)]);
    assert_eq!(rig.statistics().queued_repairs, 3);
    check_invariants(&rig.store);

    let many = vec![[0; 32]; MAX_CHUNKS_PER_BODY + 1];
    assert_eq!(
        rig.apply_command(Command::QueueRepair { hashes: many, known: Vec::new() }),
        Err(cairn_storage_api::meta::Rejection::Invalid)
    );
}

#[test]
fn a_finished_repair_does_not_clear_a_requeued_chunk() {
    let mut rig = GroupRig::new();
    let add = Command::QueueRepair { hashes: vec![[1; 32], [2; 32]], known: Vec::new() };
    rig.apply_command(add).unwrap();
    let seen: Vec<_> = repair_queue(&rig).iter().map(|entry| (entry.hash, entry.queued_ms)).collect();
    // Queued again before the clock moved on.
    rig.apply_command(Command::QueueRepair { hashes: vec![[1; 32]], known: Vec::new() }).unwrap();
    rig.apply_command(Command::FinishRepair { done: seen }).unwrap();
    let remaining = repair_queue(&rig);
    assert_eq!(remaining.iter().map(|entry| entry.hash[0]).collect::<Vec<_>>(), [1]);
    check_invariants(&rig.store);
    let done = remaining.iter().map(|entry| (entry.hash, entry.queued_ms)).chain([([9; 32], u64::MAX)]).collect();
    rig.apply_command(Command::FinishRepair { done }).unwrap();
    assert_eq!(rig.statistics().queued_repairs, 0);
    check_invariants(&rig.store);
}

#[test]
fn only_an_empty_queue_is_reported_without_a_scan() {
    // Use a separate database, so that no other test flushes it.
    let dir = tempfile::tempdir().unwrap();
    let mut rig = GroupRig::from_store(
        crate::GroupStore::open(open_db(dir.path()), cairn_storage_base::types::GroupId(1)).unwrap(),
    );
    let query_in_memory = |rig: &GroupRig| rig.store.try_query_without_disk_io(&Query::Repairs { limit: 100 }).unwrap();
    rig.apply_command(Command::QueueRepair { hashes: vec![[1; 32]], known: Vec::new() }).unwrap();
    assert_eq!(query_in_memory(&rig), None);
    let done = repair_queue(&rig).iter().map(|entry| (entry.hash, entry.queued_ms)).collect();
    rig.apply_command(Command::FinishRepair { done }).unwrap();
    assert_eq!(query_in_memory(&rig), Some(QueryResponse::Repairs(Vec::new())));
}

#[test]
fn after_a_report_of_damage_no_copy_is_known_until_the_chunk_is_written_again() {
    let mut rig = GroupRig::with_bucket();
    let commit = |rig: &mut GroupRig, acknowledged: u32| {
        let body = NewBody::Chunks {
            id: rig.next_manifest_id(),
            chunks: vec![ChunkEntry::new([1; 32], 5)],
            disks: vec![disk_id(1), disk_id(2), disk_id(3)],
            acknowledged: vec![acknowledged],
            homes: vec![0b111],
            oldest_touch_age_ms: 0,
            round: 0,
            is_pending: false,
        };
        rig.put_object("k", body, 5).unwrap();
        repair_queue(rig).remove(0).known
    };
    assert_eq!(commit(&mut rig, 0b011), [disk_id(1), disk_id(2)]);
    // A damage report, followed by the scan of a disk that lists its copy.
    for known in [Vec::new(), vec![disk_id(1)]] {
        rig.apply_command(Command::QueueRepair { hashes: vec![[1; 32]], known }).unwrap();
        assert!(repair_queue(&rig)[0].known.is_empty());
    }
    assert_eq!(commit(&mut rig, 0b110), [disk_id(2), disk_id(3)]);
    assert_eq!(
        commit(&mut rig, 0b011),
        [disk_id(1), disk_id(2), disk_id(3)],
        "repeated writes do not clear the known disks"
    );
}
