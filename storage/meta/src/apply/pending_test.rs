use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::command::{NewBody, Rejection};
use cairn_storage_api::meta::record::{ChunkEntry, RepairEntry};
use cairn_storage_api::meta::{Command, Query, QueryResponse};
use cairn_storage_base::types::{ClusterLevel, DiskId};
use proptest::prelude::*;

use super::*;
use crate::testing::{GroupRig, chunk_hash};

const DISKS: [DiskId; 3] = [DiskId([1; 16]), DiskId([2; 16]), DiskId([3; 16])];

fn group_at_level_6() -> GroupRig {
    let mut rig = GroupRig::with_bucket();
    rig.apply_command(Command::SetLevel { level: ClusterLevel::V6 }).unwrap();
    rig
}

/// Commits a chunk whose third copy is in flight.
fn commit_pending_write(rig: &mut GroupRig) -> Result<ManifestId, Rejection> {
    let id = rig.next_manifest_id();
    let body = NewBody::Chunks {
        id,
        chunks: vec![ChunkEntry::new(chunk_hash(id, 0), 5)],
        disks: DISKS.to_vec(),
        acknowledged: vec![0b011],
        homes: vec![0b111],
        oldest_touch_age_ms: 0,
        round: 0,
        is_pending: true,
    };
    rig.put_object("k", body, 5).map(|_| id)
}

fn run_pending_command(rig: &mut GroupRig, command: PendingCommand) -> CommandOutcome {
    rig.apply_command(Command::Pending(command)).unwrap()
}

fn repair_queue(rig: &GroupRig) -> Vec<RepairEntry> {
    let QueryResponse::Repairs(entries) = rig.query(Query::Repairs { limit: 100 }) else { panic!("not the queue") };
    entries
}

#[test]
fn a_pending_write_needs_level_6() {
    assert_eq!(commit_pending_write(&mut GroupRig::with_bucket()), Err(Rejection::LevelTooLow));
}

#[test]
fn a_report_of_damage_outlasts_both_outcomes_of_a_pending_write() {
    let mut rig = group_at_level_6();
    let [confirmed, failed] = [(); 2].map(|()| commit_pending_write(&mut rig).unwrap());
    rig.apply_command(Command::QueueRepair {
        hashes: vec![chunk_hash(confirmed, 0), chunk_hash(failed, 0)],
        known: Vec::new(),
    })
    .unwrap();
    run_pending_command(&mut rig, PendingCommand::Confirm { manifests: vec![confirmed] });
    run_pending_command(&mut rig, PendingCommand::Fail { manifest: failed });
    assert_eq!(Vec::from_iter(repair_queue(&rig).iter().map(|entry| entry.known.len())), [0, 0]);
}

#[test]
fn a_long_generation_expires_in_pages() {
    let mut rig = group_at_level_6();
    for _ in 0..=MAX_WRITES_PER_COMMAND {
        commit_pending_write(&mut rig).unwrap();
    }
    for (taken, more) in [(0, false), (MAX_WRITES_PER_COMMAND as u32, true), (1, false)] {
        assert_eq!(run_pending_command(&mut rig, PendingCommand::Expire), CommandOutcome::Progress { taken, more });
    }
    assert_eq!(rig.statistics().queued_repairs, MAX_WRITES_PER_COMMAND as u64 + 1);
    assert_eq!(rig.query(Query::PendingWrites), QueryResponse::PendingWrites(0));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn exactly_the_failed_and_expired_writes_are_queued(steps in prop::collection::vec((0..5u8, 0..4usize), 1..40)) {
        let mut rig = group_at_level_6();
        let mut ids = vec![rig.next_manifest_id()];
let mut ages = BTreeMap::<_, u8>::new();
let mut queued = BTreeSet::new();
        for (step, back) in steps {
            let id = ids[ids.len().saturating_sub(back + 1)];
            match step {
                0 => {
                    run_pending_command(&mut rig, PendingCommand::Confirm { manifests: vec![id, id] });
                    ages.remove(&id);
                }
                1 => {
                    run_pending_command(&mut rig, PendingCommand::Fail { manifest: id });
                    queued.extend(ages.remove(&id).map(|_| chunk_hash(id, 0)));
                }
                2 => {
                    run_pending_command(&mut rig, PendingCommand::Expire);
                    ages.values_mut().for_each(|age| *age += 1);
                    queued.extend(ages.extract_if(.., |_, age| *age == 2).map(|(id, _)| chunk_hash(id, 0)));
                }
                _ => {
                    let id = commit_pending_write(&mut rig).unwrap();
                    ids.push(id);
                    ages.insert(id, 0);
                }
            }
            let entries = repair_queue(&rig);
            prop_assert!(entries.iter().all(|entry| entry.known == DISKS[..2]));
            prop_assert_eq!(&BTreeSet::from_iter(entries.iter().map(|entry| entry.hash)), &queued);
            prop_assert_eq!(rig.query(Query::PendingWrites), QueryResponse::PendingWrites(ages.len() as u64));
            for limit in [1, 100] {
                let QueryResponse::Repairs(listed) = rig.query(Query::PendingChunks { limit }) else { panic!("wrong answer") };
                prop_assert_eq!(listed.len(), ages.len().min(limit as usize));
                prop_assert!(listed.iter().all(|entry| ages.keys().any(|id| chunk_hash(*id, 0) == entry.hash)));
            }
        }
    }
}
