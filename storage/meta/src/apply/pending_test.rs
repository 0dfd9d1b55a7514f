use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::command::{NewBody, Rejection};
use cairn_storage_api::meta::record::{ChunkEntry, RepairEntry};
use cairn_storage_api::meta::{Answer, Command, Query};
use cairn_storage_base::types::{DiskId, Level};
use proptest::prelude::*;

use super::*;
use crate::testing::{Rig, hash};

const DISKS: [DiskId; 3] = [DiskId([1; 16]), DiskId([2; 16]), DiskId([3; 16])];

fn at_level_6() -> Rig {
    let mut rig = Rig::with_bucket();
    rig.run(Command::SetLevel { level: Level::V6 }).unwrap();
    rig
}

/// Commits a chunk whose third copy is in flight.
fn commit(rig: &mut Rig) -> Result<ManifestId, Rejection> {
    let id = rig.id();
    let body = NewBody::Chunks {
        id,
        chunks: vec![ChunkEntry::new(hash(id, 0), 5)],
        disks: DISKS.to_vec(),
        acknowledged: vec![0b011],
        homes: vec![0b111],
        oldest_touch_age_ms: 0,
        round: 0,
        is_pending: true,
    };
    rig.put("k", body, 5).map(|_| id)
}

fn send(rig: &mut Rig, command: PendingCommand) -> Outcome {
    rig.run(Command::Pending(command)).unwrap()
}

fn queue(rig: &Rig) -> Vec<RepairEntry> {
    let Answer::Repairs(entries) = rig.ask(Query::Repairs { limit: 100 }) else { panic!("not the queue") };
    entries
}

#[test]
fn a_pending_write_needs_level_6() {
    assert_eq!(commit(&mut Rig::with_bucket()), Err(Rejection::LevelTooLow));
}

#[test]
fn a_report_of_damage_outlasts_both_outcomes_of_a_pending_write() {
    let mut rig = at_level_6();
    let [confirmed, failed] = [(); 2].map(|()| commit(&mut rig).unwrap());
    rig.run(Command::QueueRepair { hashes: vec![hash(confirmed, 0), hash(failed, 0)], known: Vec::new() }).unwrap();
    send(&mut rig, PendingCommand::Confirm { manifests: vec![confirmed] });
    send(&mut rig, PendingCommand::Fail { manifest: failed });
    assert_eq!(Vec::from_iter(queue(&rig).iter().map(|entry| entry.known.len())), [0, 0]);
}

#[test]
fn a_long_generation_expires_in_pages() {
    let mut rig = at_level_6();
    for _ in 0..=MAX_WRITES {
        commit(&mut rig).unwrap();
    }
    for (taken, more) in [(0, false), (MAX_WRITES as u32, true), (1, false)] {
        assert_eq!(send(&mut rig, PendingCommand::Expire), Outcome::Progress { taken, more });
    }
    assert_eq!(rig.statistics().queued_repairs, MAX_WRITES as u64 + 1);
    assert_eq!(rig.ask(Query::PendingWrites), Answer::PendingWrites(0));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn exactly_the_failed_and_expired_writes_are_queued(steps in prop::collection::vec((0..5u8, 0..4usize), 1..40)) {
        let mut rig = at_level_6();
        let (mut ids, mut ages, mut queued) = (vec![rig.id()], BTreeMap::<_, u8>::new(), BTreeSet::new());
        for (step, back) in steps {
            let id = ids[ids.len().saturating_sub(back + 1)];
            match step {
                0 => {
                    send(&mut rig, PendingCommand::Confirm { manifests: vec![id, id] });
                    ages.remove(&id);
                }
                1 => {
                    send(&mut rig, PendingCommand::Fail { manifest: id });
                    queued.extend(ages.remove(&id).map(|_| hash(id, 0)));
                }
                2 => {
                    send(&mut rig, PendingCommand::Expire);
                    ages.values_mut().for_each(|age| *age += 1);
                    queued.extend(ages.extract_if(.., |_, age| *age == 2).map(|(id, _)| hash(id, 0)));
                }
                _ => {
                    let id = commit(&mut rig).unwrap();
                    ids.push(id);
                    ages.insert(id, 0);
                }
            }
            let entries = queue(&rig);
            prop_assert!(entries.iter().all(|entry| entry.known == DISKS[..2]));
            prop_assert_eq!(&BTreeSet::from_iter(entries.iter().map(|entry| entry.hash)), &queued);
            prop_assert_eq!(rig.ask(Query::PendingWrites), Answer::PendingWrites(ages.len() as u64));
            for limit in [1, 100] {
                let Answer::Repairs(listed) = rig.ask(Query::PendingChunks { limit }) else { panic!("wrong answer") };
                prop_assert_eq!(listed.len(), ages.len().min(limit as usize));
                prop_assert!(listed.iter().all(|entry| ages.keys().any(|id| hash(*id, 0) == entry.hash)));
            }
        }
    }
}
