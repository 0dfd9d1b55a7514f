use cairn_storage_api::client::{MetaService, ServiceError};
use cairn_storage_api::meta::{CommandEnvelope, CommandOutcome, RootCommand};
use cairn_storage_base::types::{ReplicaId, UserId};

use super::*;
use crate::ReplicaOrigin;
use crate::testing::*;

fn growing_command(number: u64) -> CommandEnvelope {
    let name = "bucket".to_owned();
    let region = String::new();
    let command = RootCommand::ReserveBucket { name, owner: UserId([1; 16]), region, group: GROUP };
    CommandEnvelope { command: Command::Root(command), ..envelope(number, 0) }
}

fn space_levels(levels: &[(u64, SpaceLevel)]) -> HashMap<DiskId, SpaceLevel> {
    levels.iter().map(|(number, room)| (disk(*number), *room)).collect()
}

#[test]
fn free_space_is_classified_against_the_reserve() {
    let classify = |free| SpaceLevel::classify(free, 100);
    assert_eq!([classify(100), classify(99), classify(50), classify(49), classify(0)], {
        use SpaceLevel::*;
        [Ample, Short, Short, Starved, Starved]
    });
    assert_eq!(SpaceLevel::classify(0, 0), SpaceLevel::Ample, "without a reserve nothing is kept free");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_rejects_growth_while_most_of_its_disks_are_short_of_space() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.replicas.set_space_levels(space_levels(&[(1, SpaceLevel::Short)]));
    assert_eq!(process.replicas.command(GROUP, growing_command(1)).await.unwrap(), Ok(CommandOutcome::Done));
    process.replicas.set_space_levels(space_levels(&[(1, SpaceLevel::Short), (3, SpaceLevel::Short)]));
    assert!(matches!(process.replicas.command(GROUP, growing_command(2)).await, Err(ServiceError::Full)));
    process.submit_operation(3).await;
    process.replicas.set_space_levels(HashMap::new());
    assert_eq!(process.replicas.command(GROUP, growing_command(4)).await.unwrap(), Ok(CommandOutcome::Done));
    assert!(!process.has_operation(2).await);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_starved_disk_rejects_growth_and_catches_up_when_it_has_space() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(1).await;
    let leader = process.leader().unwrap();
    let starving = leader % 3 + 1;
    process.wait_until_caught_up(starving).await;
    process.replicas.set_space_levels(space_levels(&[(starving, SpaceLevel::Starved)]));
    for number in 2..=20 {
        assert_eq!(process.replicas.command(GROUP, growing_command(number)).await.unwrap(), Ok(CommandOutcome::Done));
    }
    assert_eq!((process.operation_count_on(starving), process.operation_count_on(leader)), (1, 20));
    assert!(process.status(starving).leader.is_some(), "it still knows its leader");
    process.replicas.set_space_levels(HashMap::new());
    process.wait_until_caught_up(starving).await;
    assert_eq!(process.operation_count_on(starving), 20);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_starved_voter_stores_a_recovery_floor_that_holds_until_it_has_caught_up() {
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(1).await;
    let leader = process.leader().unwrap();
    let starved = leader % 3 + 1;
    let is_below_floor = |process: &RaftTestProcess| {
        crate::is_below_recovery_floor(process.dbs[&starved].clone(), &*toy_store_factory(), GROUP, ReplicaId(starved))
            .unwrap()
    };
    process.wait_until_caught_up(starved).await;
    process.replicas.set_space_levels(space_levels(&[(starved, SpaceLevel::Starved)]));
    assert_eq!(process.replicas.command(GROUP, growing_command(2)).await.unwrap(), Ok(CommandOutcome::Done));
    let index =
        process.replicas.registry.find_replica(GROUP, ReplicaId(leader)).unwrap().log.last_log_id().unwrap().index();
    assert!(!process.replicas.survives_recovery(GROUP, index) && !is_below_floor(&process));

    let has_floor = |process: &RaftTestProcess| {
        process.replicas.request_recovery_floors(GROUP, index);
        process.replicas.survives_recovery(GROUP, index)
    };
    process.wait_until("a recovery floor", has_floor).await;
    assert!(!process.replicas.is_stored_by_all_voters(GROUP, index));
    process.remove_disk(starved).await;
    process.start_replica(starved, ReplicaOrigin::Existing).await;
    assert!(is_below_floor(&process), "the floor is durable");

    process.replicas.set_space_levels(HashMap::new());
    process.wait_until_caught_up(starved).await;
    process.wait_until("the log to pass the floor", |process| !is_below_floor(process)).await;
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_voter_that_cannot_catch_up_accepts_a_recovery_floor() {
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(1).await;
    let inner = process.replicas.registry.clone();
    let floor = inner.group_replicas(GROUP).iter().find_map(|replica| replica.log.last_log_id()).unwrap();
    let request = async |number| {
        let request = SpaceRequest::RaiseRecoveryFloor { disk: disk(number), floor: (&floor).into() };
        inner.send_space_request(GROUP, ReplicaId(number), disk(number), request).await
    };
    assert_eq!(request(1).await, Some(SpaceReply::Declined), "it has space");
    process.replicas.stop_replica(GROUP, ReplicaId(1)).await;
    assert_eq!(request(1).await, Some(SpaceReply::Declined), "it may start again");
    process.replicas.erase_and_retire_replica(process.dbs[&1].clone(), GROUP, ReplicaId(1)).await.unwrap();
    assert_eq!(request(1).await, Some(SpaceReply::Accepted), "its state is gone");
    process.remove_disk(2).await;
    assert_eq!(request(2).await, None, "its disk is down");
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_entries_and_deletes_commit_when_all_disks_are_starved() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    let starving = process.leader().unwrap() % 3 + 1;
    process.replicas.set_space_levels(space_levels(&[(starving, SpaceLevel::Starved)]));
    assert_eq!(process.replicas.command(GROUP, growing_command(1)).await.unwrap(), Ok(CommandOutcome::Done));
    process.replicas.set_space_levels(space_levels(&[
        (1, SpaceLevel::Starved),
        (2, SpaceLevel::Starved),
        (3, SpaceLevel::Starved),
    ]));
    assert!(matches!(process.replicas.command(GROUP, growing_command(2)).await, Err(ServiceError::Full)));
    process.submit_operation(3).await;
    process.wait_until_caught_up(starving).await;
    assert_eq!(process.operation_count_on(starving), 2);
    process.replicas.shutdown().await;
}

/// Starts a group of three, and returns it with its two followers, which have caught up.
async fn group_with_followers() -> (RaftTestProcess, [u64; 2]) {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(1).await;
    let leader = process.leader().unwrap();
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for follower in followers {
        process.wait_until_caught_up(follower).await;
    }
    (process, followers)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_starved_voter_commits_accepted_entries_and_deletes_while_a_voter_with_space_is_down() {
    let (mut process, [starved, down]) = group_with_followers().await;
    process.replicas.set_space_levels(space_levels(&[(starved, SpaceLevel::Starved)]));
    process.remove_disk(down).await;
    assert_eq!(process.replicas.command(GROUP, growing_command(2)).await.unwrap(), Ok(CommandOutcome::Done));

    process.wait_until("the stopped voter to lag", |process| !process.replicas.lagging_voters().is_empty()).await;
    assert!(matches!(process.replicas.command(GROUP, growing_command(3)).await, Err(ServiceError::Full)));
    process.submit_operation(4).await;

    // A disk that is merely short of space still carries the group.
    process.replicas.set_space_levels(space_levels(&[(starved, SpaceLevel::Short)]));
    assert_eq!(process.replicas.command(GROUP, growing_command(5)).await.unwrap(), Ok(CommandOutcome::Done));

    process.replicas.set_space_levels(space_levels(&[(starved, SpaceLevel::Starved)]));
    process.start_replica(down, ReplicaOrigin::Existing).await;
    process.wait_until("the voter to catch up", |process| process.replicas.lagging_voters().is_empty()).await;
    assert_eq!(process.replicas.command(GROUP, growing_command(6)).await.unwrap(), Ok(CommandOutcome::Done));
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_starved_voter_takes_no_backlog_while_a_voter_with_space_restarts() {
    let (mut process, [starved, restarting]) = group_with_followers().await;
    process.replicas.set_space_levels(space_levels(&[(starved, SpaceLevel::Starved)]));
    assert_eq!(process.replicas.command(GROUP, growing_command(2)).await.unwrap(), Ok(CommandOutcome::Done));
    process.remove_disk(restarting).await;
    let stalled = process.replicas.command(GROUP, envelope(3, 0));
    assert!(tokio::time::timeout(Duration::from_secs(4), stalled).await.is_err());
    process.start_replica(restarting, ReplicaOrigin::Existing).await;
    process.submit_operation(3).await;
    assert_eq!(process.operation_count_on(starved), 1);
    process.replicas.shutdown().await;
}

/// Returns a group whose leader has failed after the other voter with space stored `commands`, and its starved voter.
async fn group_without_leader(commands: impl Iterator<Item = CommandEnvelope>) -> (RaftTestProcess, u64) {
    let (mut process, [starved, successor]) = group_with_followers().await;
    let leader = process.leader().unwrap();
    process.replicas.set_space_levels(space_levels(&[(starved, SpaceLevel::Starved)]));
    for command in commands {
        assert_eq!(process.replicas.command(GROUP, command).await.unwrap(), Ok(CommandOutcome::Done));
    }
    process.wait_until_caught_up(successor).await;
    // An orderly stop could commit the successor's first entry, and so reveal the commit index.
    process.dbs[&leader].mark_failed("IO error: Input/output error");
    process.remove_disk(leader).await;
    (process, starved)
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_starved_voter_takes_a_few_entries_from_a_new_leader_that_needs_it() {
    let (process, starved) = group_without_leader((2..5).map(growing_command)).await;
    process.submit_operation(5).await;
    process.wait_until_caught_up(starved).await;
    assert_eq!(process.operation_count_on(starved), 5);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_starved_voter_takes_only_its_allowance_of_a_backlog_from_a_new_leader() {
    let large_command = |number| {
        let command = RootCommand::ReserveBucket {
            name: "b".repeat(1 << 20),
            owner: UserId([1; 16]),
            region: String::new(),
            group: GROUP,
        };
        CommandEnvelope { command: Command::Root(command), ..envelope(number, 0) }
    };
    let (process, starved) = group_without_leader((2..10).map(large_command)).await;
    let replica = process.replicas.registry.find_replica(GROUP, ReplicaId(starved)).unwrap();
    replica.commit_watch.charge(quorum::overdue_allowance(replica.db.reserve_bytes) - 1);
    process.wait_until("a part of the backlog", |process| process.status(starved).log_bytes > 1 << 20).await;
    let taken = process.status(starved).last_index;
    // Long enough for the next append to be overdue.
    tokio::time::sleep(Duration::from_millis(3500)).await;
    assert_eq!(process.status(starved).last_index, taken);
    assert!(taken < process.replicas.replica_statuses().iter().filter_map(|status| status.last_index).max());
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exhausted_voter_asks_for_its_ballast_while_a_voter_with_space_is_down() {
    let (mut process, [exhausted, down]) = group_with_followers().await;
    process.replicas.set_space_levels(space_levels(&[(exhausted, SpaceLevel::Starved)]));
    process.remove_disk(down).await;
    let db = process.dbs[&exhausted].clone();
    db.writer().is_exhausted.store(true, Ordering::Relaxed);
    let release_ballast = async {
        process.wait_until("a request for space", |_| db.ballast_demand.is_requested.load(Ordering::Relaxed)).await;
        db.writer().is_exhausted.store(false, Ordering::Relaxed);
    };
    tokio::join!(process.submit_operation(2), release_ballast);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_starved_leader_hands_over_to_a_voter_with_space() {
    // The first command is refused only when its retries end.
    let short_retries = crate::RaftSettings { retry_for: Duration::from_secs(4), ..test_settings() };
    let process = RaftTestProcess::with_group(&[1, 2, 3], short_retries).await;
    let leader = process.leader().unwrap();
    process.replicas.set_space_levels(space_levels(&[(leader, SpaceLevel::Starved)]));
    // The caller retries, because the next leader has space.
    let refused = process.replicas.command(GROUP, growing_command(1)).await;
    assert!(matches!(refused, Err(ServiceError::Unavailable)), "{refused:?}");
    process.replicas.move_leaders_off_starved_disks().await;
    process.wait_until("another leader", |process| process.leader().is_some_and(|now| now != leader)).await;
    assert_eq!(process.replicas.command(GROUP, growing_command(2)).await.unwrap(), Ok(CommandOutcome::Done));
    // Leadership is not transferred to a starved disk.
    process.replicas.transfer_leadership(GROUP, ReplicaId(leader)).await;
    assert_ne!(process.leader(), Some(leader));
    // Nor is it transferred when all disks are starved.
    let leader = process.leader().unwrap();
    process.replicas.set_space_levels(space_levels(&[
        (1, SpaceLevel::Starved),
        (2, SpaceLevel::Starved),
        (3, SpaceLevel::Starved),
    ]));
    process.replicas.move_leaders_off_starved_disks().await;
    assert_eq!(process.leader(), Some(leader));
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_purged_while_it_outgrows_its_limit_in_every_round_of_upkeep() {
    let short_log = crate::RaftSettings { log_bytes: 64 << 10, log_entries: 2, ..test_settings() };
    let process = RaftTestProcess::with_group(&[1], short_log).await;
    let writes = async {
        for number in 1.. {
            process.replicas.command(GROUP, envelope(number, 64 << 10)).await.unwrap().unwrap();
            if process.status(1).purged_index.is_some() {
                return;
            }
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(8), writes).await.is_ok(), "the log is never purged");
    process.replicas.shutdown().await;
}

const NO_SPACE: &str = "IO error: No space left on device";

async fn run_out_of_space(process: &RaftTestProcess, number: u64) {
    process.dbs[&number].mark_failed(NO_SPACE);
    process.wait_until("the replica to stop", |process| !process.replicas.is_running(GROUP, ReplicaId(number))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exhausted_disks_refuse_every_command_and_serve_reads() {
    let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(1).await;
    let exhaust = |is_exhausted| {
        process.dbs.values().for_each(|db| db.writer().is_exhausted.store(is_exhausted, Ordering::Relaxed));
    };
    exhaust(true);
    assert!(matches!(process.replicas.command(GROUP, envelope(2, 0)).await, Err(ServiceError::Full)));
    assert!(process.has_operation(1).await && !process.has_operation(2).await);
    exhaust(false);
    process.submit_operation(3).await;
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_with_an_uncommitted_command_serves_reads_from_exhausted_disks() {
    // With two voters, only the one that has the command can win the next election.
    let mut process = RaftTestProcess::with_group(&[1, 2], test_settings()).await;
    process.submit_operation(1).await;
    let leader = process.leader().unwrap();
    let follower = 3 - leader;
    process.wait_until_caught_up(follower).await;
    process.dbs[&follower].writer().is_exhausted.store(true, Ordering::Relaxed);
    process.replicas.set_space_levels(space_levels(&[(follower, SpaceLevel::Starved)]));
    let last = |process: &RaftTestProcess| {
        process.replicas.registry.find_replica(GROUP, ReplicaId(leader)).unwrap().log.last_log_id()
    };
    let before = last(&process);
    tokio::select! {
        result = process.replicas.command(GROUP, envelope(2, 0)) => panic!("the command ended with {result:?}"),
        () = process.wait_until("the leader to append it", |process| last(process) > before) => {}
    }
    process.remove_disk(leader).await;
    process.start_replica(leader, ReplicaOrigin::Existing).await;
    assert!(process.has_operation(1).await);
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_whose_majority_ran_out_of_space_serves_reads() {
    // Counted from the leader.
    for failing in [&[1, 2][..], &[1, 2, 0]] {
        let process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
        process.submit_operation(1).await;
        let leader = process.leader().unwrap();
        for offset in failing {
            run_out_of_space(&process, (leader - 1 + offset) % 3 + 1).await;
        }
        assert!(matches!(process.replicas.command(GROUP, envelope(2, 0)).await, Err(ServiceError::Full)));
        assert!(process.has_operation(1).await && !process.has_operation(2).await);
        process.replicas.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_ran_out_of_space_serves_no_reads_once_another_has_led() {
    let mut process = RaftTestProcess::with_group(&[1, 2, 3], test_settings()).await;
    process.submit_operation(1).await;
    let first = process.leader().unwrap();
    run_out_of_space(&process, first).await;
    process.submit_operation(2).await;
    assert!(process.has_operation(2).await);

    let second = process.leader().unwrap();
    run_out_of_space(&process, second).await;
    assert!(process.has_operation(2).await);

    process.remove_disk(second).await;
    let inner = &process.replicas.registry;
    assert!(
        inner.find_read_only_leader(GROUP, &inner.group_replicas(GROUP)).is_none(),
        "only the first leader's stale state is left"
    );
    process.replicas.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_failed_for_another_reason_serves_no_reads() {
    let process = RaftTestProcess::with_group(&[1], test_settings()).await;
    process.submit_operation(1).await;
    process.dbs[&1].mark_failed("IO error: Input/output error");
    process.wait_until("the replica to stop", |process| !process.replicas.is_running(GROUP, ReplicaId(1))).await;
    assert!(process.replicas.registry.find_read_only_leader(GROUP, &[]).is_none());
    process.replicas.shutdown().await;
}
