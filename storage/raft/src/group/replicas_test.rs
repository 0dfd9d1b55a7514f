//! Tests of three replicas in one process: commands, reads, disk loss and recovery.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use cairn_storage_api::client::{MetaService, ServiceError};
use cairn_storage_api::meta::Query;
use cairn_storage_base::runtime;
use cairn_storage_base::types::MAX_COMMAND_LEN;

use super::*;
use crate::group::membership::MEMBERSHIP_CHANGE_TIMEOUT;
use crate::testing::*;
use crate::{DiskDb, RaftSettings};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_voter_reads_its_own_writes() {
    let process = RaftTestProcess::with_group(&[1], test_settings()).await;
    process.submit_operation(5).await;
    assert!(process.has_operation(5).await);
    assert!(!process.has_operation(6).await);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_is_applied_on_all_three_disks() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    for number in 0..20 {
        process.submit_operation(number).await;
        assert!(process.has_operation(number).await, "a read sees an acknowledged write");
    }
    for number in 1..=3 {
        process.wait_until_caught_up(number).await;
        assert_eq!(process.operation_count_on(number), 20);
    }
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commands_share_entries_and_fsyncs() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    let counts = || {
        let all = process.replicas.replica_statuses();
        let syncs = process.dbs.values().map(|db| db.writer_statistics().syncs.load(Ordering::Relaxed)).max();
        let entries: u64 = all.iter().map(|status| status.proposed_entries).sum();
        (entries, all.iter().map(|status| status.proposed_commands).sum::<u64>(), syncs.unwrap_or(0))
    };
    let before = counts();
    let rounds = 10;
    for round in 0..rounds {
        let puts = (0..64).map(|number| process.submit_operation(round * 64 + number));
        futures::future::join_all(puts).await;
    }
    let after = counts();
    let entries = after.0 - before.0;
    let commands = after.1 - before.1;
    let syncs = after.2 - before.2;
    // There can be more if a slow leader was replaced and commands were proposed again.
    assert!(commands >= rounds * 64);
    assert!(entries <= commands / 4, "{entries} entries for {commands} commands");
    assert!(syncs <= entries + 20, "{syncs} fsyncs for {entries} entries");
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_survives_the_loss_of_the_leaders_disk_and_catches_it_up() {
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    for number in 0..10 {
        process.submit_operation(number).await;
    }
    let lost = process.leader().expect("a leader");
    process.remove_disk(lost).await;
    let started = Instant::now();
    process.wait_until("another leader", |process| process.leader().is_some_and(|leader| leader != lost)).await;
    eprintln!("another leader after {:?}", started.elapsed());
    for number in 10..20 {
        process.submit_operation(number).await;
    }
    assert!(process.has_operation(3).await && process.has_operation(15).await);
    process.start_replica(lost, ReplicaOrigin::Existing).await;
    process.wait_until_caught_up(lost).await;
    assert_eq!(process.operation_count_on(lost), 20);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_leader_transfers_leadership() {
    // Long timeouts, so that only a leadership transfer can elect a new leader.
    let slow_elections = RaftSettings { election_min_ms: 20_000, election_max_ms: 30_000, ..test_settings() };
    let mut process = RaftTestProcess::empty(slow_elections);
    for number in 1..=3 {
        process.start_replica(number, ReplicaOrigin::New).await;
    }
    process.replicas.initialize_group(GROUP, members(&[1, 2, 3])).await.unwrap();
    process.wait_until("a leader", |process| process.replicas.has_leader(GROUP)).await;
    process.submit_operation(1).await;
    let leader = process.leader().expect("a leader");
    process.remove_disk(leader).await;
    process.submit_operation(2).await;
    assert!(process.has_operation(1).await && process.has_operation(2).await);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_was_offline_too_long_is_sent_a_snapshot() {
    let small = RaftSettings { log_bytes: 2 << 20, log_entries: 4, log_cache_bytes: 1 << 20, ..test_settings() };
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], small).await;
    process.submit_operation(1_000).await;
    let lost = (1..=3).find(|number| Some(*number) != process.leader()).expect("a follower");
    process.wait_until_caught_up(lost).await;
    let last_index = process.status(lost).last_index;
    process.remove_disk(lost).await;
    for number in 0..30 {
        let result = process.replicas.command(GROUP, envelope(number, 512 << 10)).await;
        result.expect("the group responds").expect("the command is accepted");
    }
    let is_purged = |process: &RaftTestProcess| {
        process.replicas.replica_statuses().iter().all(|status| status.purged_index > last_index)
    };
    process.wait_until("the logs to be purged", is_purged).await;
    process.start_replica(lost, ReplicaOrigin::Existing).await;
    process.wait_until_caught_up(lost).await;
    assert_eq!(process.operation_count_on(lost), 31);
    assert_eq!(process.status(lost).installed_snapshots, 1);
    // Later entries arrive through the log again, also after a restart.
    process.submit_operation(2_000).await;
    process.wait_until_caught_up(lost).await;
    process.remove_disk(lost).await;
    process.start_replica(lost, ReplicaOrigin::Existing).await;
    process.wait_until_caught_up(lost).await;
    assert_eq!(process.operation_count_on(lost), 32);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_disk_stops_only_its_own_replica() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(1).await;
    let failing = process.leader().expect("a leader");
    process.dbs[&failing].writer().fail_next_write();
    process.submit_operation(2).await;
    process
        .wait_until("its replica to stop", |process| {
            process.replicas.replica_statuses().iter().all(|status| status.replica.0 != failing)
        })
        .await;
    assert!(process.dbs[&failing].watch_failure().borrow().is_some());
    process.submit_operation(3).await;
    for number in 1..=3 {
        assert!(process.has_operation(number).await);
    }
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_leader_disk_does_not_block_commands() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(0).await;
    let hanging = process.leader().expect("a leader");
    process.dbs[&hanging].writer().set_hung(true);
    // At first the followers make its entries durable. Once its queue is full, one of them takes over.
    for number in 1..160 {
        let result = process.replicas.command(GROUP, envelope(number, 512 << 10)).await;
        result.expect("the group responds").expect("the command is accepted");
        assert!(process.has_operation(number).await);
    }
    assert_ne!(process.leader(), Some(hanging));
    process.dbs[&hanging].writer().set_hung(false);
    process.wait_until_caught_up(hanging).await;
    assert_eq!(process.operation_count_on(hanging), 160);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_abandoned_on_a_hung_disk_catches_up_after_a_restart() {
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(0).await;
    let hanging = process.leader().expect("a leader");
    let db = process.dbs.remove(&hanging).expect("its disk");
    db.writer().set_hung(true);
    process.replicas.move_leaders_off_disk(disk(hanging)).await;
    for number in 1..20 {
        process.submit_operation(number).await;
    }
    let replicas = process.replicas.clone();
    let removing = tokio::spawn(async move { replicas.stop_disk_replicas_and_close(disk(hanging)).await });
    process
        .wait_until("the hung replica to be abandoned", |process| process.replicas.replica_statuses().len() == 2)
        .await;
    db.writer().set_hung(false);
    drop(db);
    removing.await.unwrap();
    process.start_replica(hanging, ReplicaOrigin::Existing).await;
    // No further command is sent: the leader must replicate only because the replica is behind.
    process.wait_until_caught_up(hanging).await;
    assert_eq!(process.operation_count_on(hanging), 20);
    process.replicas.shutdown().await;
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to);
        } else if let Err(error) = std::fs::copy(entry.path(), to) {
            // A running database renames its temporary files.
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{}: {error}", entry.path().display());
        }
    }
}

/// Copies the directories while commands are running, which simulates killing the process at that moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_when_all_are_killed_at_once() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    let acknowledged = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    let copies = tempfile::tempdir().unwrap();
    let writing = async {
        let mut number = 0;
        while !stop.load(Ordering::Relaxed) {
            process.submit_operation(number).await;
            number += 1;
            acknowledged.store(number, Ordering::Release);
        }
    };
    let killing = async {
        let mut expected = Vec::new();
        for copy in 0..5 {
            let more = acknowledged.load(Ordering::Acquire) + 20;
            process.wait_until("some commands", |_| acknowledged.load(Ordering::Acquire) >= more).await;
            expected.push(acknowledged.load(Ordering::Acquire));
            let from = process.dir.path().to_owned();
            let to = copies.path().join(copy.to_string());
            runtime::spawn_blocking(move || copy_dir(&from, &to)).await.unwrap();
        }
        stop.store(true, Ordering::Relaxed);
        expected
    };
    let ((), expected) = tokio::join!(writing, killing);
    process.replicas.shutdown().await;

    for (copy, expected) in expected.into_iter().enumerate() {
        let replicas = LocalReplicas::new(process.cluster, None, test_settings(), toy_store_factory()).unwrap();
        for number in 1..=3 {
            let path = copies.path().join(copy.to_string()).join(number.to_string());
            let db = open_db(disk(number), &path).await;
            replicas.start_replica(db, GROUP, ReplicaId(number), ReplicaOrigin::Existing).await.unwrap();
        }
        for number in 0..expected {
            assert!(has_operation(&replicas, number).await, "{number} of {expected} in copy {copy}");
        }
        submit_operation(&replicas, u64::MAX).await;
        replicas.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_goes_from_one_voter_to_three_in_one_change() {
    let mut process = RaftTestProcess::with_group(&[1], test_settings()).await;
    for number in 0..10 {
        process.submit_operation(number).await;
    }
    for number in [2, 3] {
        process.start_replica(number, ReplicaOrigin::New).await;
        process.replicas.add_learner(GROUP, ReplicaId(number), disk(number)).await.unwrap();
    }
    process.replicas.change_membership(GROUP, members(&[1, 2, 3])).await.unwrap();
    process.wait_until("three voters", |process| process.status(3).voters.len() == 3).await;
    process.submit_operation(10).await;
    // Replace one voter with a replica that has a new id.
    process.remove_disk(1).await;
    process.wait_until("a leader", |process| process.leader().is_some_and(|leader| leader != 1)).await;
    process.start_replica(4, ReplicaOrigin::New).await;
    process.replicas.add_learner(GROUP, ReplicaId(4), disk(4)).await.unwrap();
    process.replicas.change_membership(GROUP, members(&[2, 3, 4])).await.unwrap();
    process.wait_until_caught_up(4).await;
    assert_eq!(process.operation_count_on(4), 11);
    let status = process.replicas.group_status(GROUP).unwrap();
    assert_eq!(status.voters, [ReplicaId(2), ReplicaId(3), ReplicaId(4)]);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_wait_for_a_learner_ends_when_another_change_removes_it() {
    let process = RaftTestProcess::with_group(&[1], test_settings()).await;
    process.submit_operation(0).await;
    // The learner is never started, so it cannot catch up.
    let add = process.replicas.add_learner_as_leader(GROUP, ReplicaId(2), disk(2));
    let remove = async {
        process.wait_until("the learner", |process| process.status(1).members.len() == 2).await;
        process.replicas.change_membership(GROUP, members(&[1])).await.unwrap();
    };
    let (added, ()) = tokio::join!(tokio::time::timeout(MEMBERSHIP_CHANGE_TIMEOUT / 2, add), remove);
    assert!(matches!(added, Ok(Err(MembershipChangeError::Unavailable))), "{added:?}");
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_membership_is_not_committed_until_its_voters_have_it() {
    let mut process = RaftTestProcess::with_group(&[1], test_settings()).await;
    process.submit_operation(0).await;
    let replicas = process.replicas.clone();
    let change = tokio::spawn(async move { replicas.change_membership(GROUP, members(&[1, 2])).await });
    process.wait_until("the proposal", |process| process.status(1).voters.len() == 2).await;
    assert!(process.replicas.leads_joint_membership(GROUP) && !process.replicas.leads_committed_membership(GROUP));
    let committed = |process: &RaftTestProcess| process.replicas.committed_voters()[0].replicas.len();
    assert_eq!(committed(&process), 1);
    change.abort();
    process.start_replica(2, ReplicaOrigin::New).await;
    process.wait_until("the commit", |process| process.replicas.leads_committed_membership(GROUP)).await;
    assert_eq!(committed(&process), 1, "the joint membership still needs the first voter");
    process.replicas.change_membership(GROUP, members(&[1, 2])).await.unwrap();
    process.wait_until("both voters", |process| committed(process) == 2).await;
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_concurrent_with_writes_see_all_acknowledged_writes() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    let acknowledged = AtomicU64::new(0);
    let writing = async {
        for number in 0..300 {
            process.submit_operation(number).await;
            acknowledged.store(number + 1, Ordering::Release);
        }
    };
    let reading = async {
        loop {
            let newest = acknowledged.load(Ordering::Acquire);
            if newest > 0 {
                assert!(process.has_operation(newest - 1).await, "{newest}");
            }
            if newest == 300 {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(writing, reading, async {
        // Change the leader midway.
        process.wait_until("some commands", |_| acknowledged.load(Ordering::Acquire) > 100).await;
        let leader = process.leader().expect("a leader");
        process.replicas.stop_replica(GROUP, ReplicaId(leader)).await;
    });
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_no_request_succeeds() {
    let short_retries = RaftSettings { retry_for: std::time::Duration::from_secs(3), ..test_settings() };
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], short_retries).await;
    process.submit_operation(1).await;
    let leader = process.leader().expect("a leader");
    for number in (1..=3).filter(|number| *number != leader) {
        process.remove_disk(number).await;
    }
    let result = process.replicas.command(GROUP, envelope(2, 0)).await;
    assert!(matches!(result, Err(ServiceError::Unavailable)), "{result:?}");
    let result = process.replicas.query(GROUP, cairn_storage_api::meta::Query::Statistics).await;
    assert!(matches!(result, Err(ServiceError::Unavailable)), "{result:?}");
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_over_the_size_limit_is_refused_and_one_at_it_is_not() {
    let process = RaftTestProcess::with_group(&[1], test_settings()).await;
    let result = process.replicas.command(GROUP, envelope(1, MAX_COMMAND_LEN + 8192)).await;
    assert!(matches!(result, Err(ServiceError::Refused(_))), "{result:?}");
    let result = process.replicas.command(GROUP, envelope(2, MAX_COMMAND_LEN)).await;
    result.expect("the group responds").expect("the command is accepted");
    process.replicas.shutdown().await;
}

async fn start_error(
    replicas: &LocalReplicas,
    db: &Arc<DiskDb>,
    replica: u64,
    origin: ReplicaOrigin,
) -> ReplicaStartError {
    replicas.start_replica(db.clone(), GROUP, ReplicaId(replica), origin).await.expect_err("a refusal")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_its_records_is_not_started() {
    let mut process = RaftTestProcess::with_group(&[5], test_settings()).await;
    process.submit_operation(1).await;
    // An existing voter must not start on an empty directory.
    let empty = open_db(disk(9), &process.path(9)).await;
    let error = start_error(&process.replicas, &empty, 4, ReplicaOrigin::Existing).await;
    assert!(matches!(error, ReplicaStartError::Lost { .. }), "{error}");
    process.remove_disk(5).await;
    let db = open_db(disk(5), &process.path(5)).await;
    // A new replica must not start on a directory that has the old one's records.
    let error = start_error(&process.replicas, &db, 5, ReplicaOrigin::New).await;
    assert!(matches!(error, ReplicaStartError::Refused { .. }), "{error}");
    let error = start_error(&process.replicas, &db, 6, ReplicaOrigin::New).await;
    assert!(matches!(error, ReplicaStartError::Refused { .. }), "{error}");
    // Nor may a replica of another cluster.
    let other_cluster = LocalReplicas::new(ClusterId::random(), None, test_settings(), toy_store_factory()).unwrap();
    let error = start_error(&other_cluster, &db, 5, ReplicaOrigin::Existing).await;
    assert!(matches!(error, ReplicaStartError::Refused { .. }), "{error}");
    // A retired id is never used again, nor a smaller one; a greater one starts from nothing.
    process.replicas.erase_and_retire_replica(db.clone(), GROUP, ReplicaId(5)).await.unwrap();
    for (replica, origin) in [(5, ReplicaOrigin::Existing), (5, ReplicaOrigin::New), (4, ReplicaOrigin::New)] {
        start_error(&process.replicas, &db, replica, origin).await;
    }
    process.replicas.start_replica(db.clone(), GROUP, ReplicaId(6), ReplicaOrigin::New).await.unwrap();
    process.dbs.insert(6, db);
    assert_eq!(process.operation_count_on(6), 0);
    process.replicas.shutdown().await;
}

/// The group `GROUP` on three disks, and another on the first of them.
async fn two_groups() -> (RaftTestProcess, GroupId) {
    let short_retries = RaftSettings { retry_for: Duration::from_secs(2), ..test_settings() };
    let process = RaftTestProcess::with_group(&[1, 2, 3], short_retries).await;
    let other = GroupId(GROUP.0 + 1);
    process.replicas.start_replica(process.dbs[&1].clone(), other, ReplicaId(81), ReplicaOrigin::New).await.unwrap();
    process.replicas.initialize_group(other, BTreeMap::from([(ReplicaId(81), disk(1))])).await.unwrap();
    process.wait_until("a leader", |process| process.replicas.has_leader(other)).await;
    (process, other)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_breaks_the_state_machine_stops_its_group_and_nothing_else() {
    for breaks in [FAILING_OPERATION, PANICKING_OPERATION] {
        let (mut process, other) = two_groups().await;
        process.submit_operation(1).await;
        let result = process.replicas.command(GROUP, envelope(breaks, 0)).await;
        assert!(matches!(result, Err(ServiceError::Unavailable)), "{result:?}");
        // The third replica stops only if it learned of the commit before the others stopped.
        let stopped = |process: &RaftTestProcess| process.replicas.stopped_replicas().len() >= 2;
        process.wait_until("the replicas to stop", stopped).await;
        let ended = process.replicas.stopped_replicas();
        assert!(
            ended.iter().all(|ended| ended.broken && ended.group == GROUP && ended.why.contains("toy")),
            "{ended:?}"
        );
        for db in process.dbs.values() {
            assert_eq!(*db.watch_failure().borrow(), None, "the disks have not failed");
        }
        process.replicas.command(other, envelope(2, 0)).await.unwrap().unwrap();

        // The command does not fail the disk at the next start either.
        process.remove_disk(1).await;
        let is_gone = |ended: &StoppedLocalReplica| ended.replica != ReplicaId(1);
        assert!(process.replicas.stopped_replicas().iter().all(is_gone), "a removed disk's replica is not listed");
        let db = open_db(disk(1), &process.path(1)).await;
        let again = process.replicas.start_replica(db.clone(), GROUP, ReplicaId(1), ReplicaOrigin::Existing).await;
        assert!(matches!(again, Ok(()) | Err(ReplicaStartError::Broken { .. })), "{again:?}");
        process.replicas.start_replica(db, other, ReplicaId(81), ReplicaOrigin::Existing).await.unwrap();
        process.replicas.command(other, envelope(3, 0)).await.unwrap().unwrap();
        process.replicas.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_that_breaks_the_state_machine_is_refused_and_fails_no_disk() {
    let (process, other) = two_groups().await;
    for group in [GROUP, other] {
        for query in [Query::Users, Query::Map] {
            let result = process.replicas.query(group, query).await;
            assert!(matches!(result, Err(ServiceError::Refused(_))), "{result:?}");
        }
        process.replicas.command(group, envelope(1, 0)).await.unwrap().unwrap();
        assert!(process.replicas.group_status(group).unwrap().broken.is_some(), "the status reports the failure");
    }
    for db in process.dbs.values() {
        assert_eq!(*db.watch_failure().borrow(), None);
    }
    process.replicas.shutdown().await;
}
