//! Tests of replicas in separate simulated processes, which communicate only by encoded messages.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use cairn_storage_base::lease::KEY_LEASE_DURATION;
use cairn_storage_base::types::{BucketId, ClusterId};

use super::*;
use crate::lease::{LEADER_LEASE, MAX_CLOCK_DRIFT};
use crate::testing::*;
use crate::{RaftSettings, RaftTransport, ReplicaOrigin};

/// Three processes with a disk and a replica each, and one, like a gateway's, with none.
struct TestProcesses {
    transport: Arc<TestNetwork>,
    processes: Vec<RaftTestProcess>,
    gateway: RaftTestProcess,
}

impl TestProcesses {
    async fn form(settings: RaftSettings) -> Self {
        let test_network = Arc::new(TestNetwork::default());
        let cluster = ClusterId::random();
        let process = || {
            let transport: Arc<dyn RaftTransport> = test_network.clone();
            RaftTestProcess::new(cluster, tempfile::tempdir().unwrap(), Some(transport), settings.clone())
        };
        let mut processes = Vec::new();
        for number in 1..=3 {
            let mut process = process();
            process.start_replica(number, ReplicaOrigin::New).await;
            test_network.connect(disk(number), &process.replicas);
            processes.push(process);
        }
        let gateway = process();
        gateway.replicas.set_members_to_contact(GROUP, members(&[1, 2, 3]).into_iter().collect());
        processes[0].replicas.initialize_group(GROUP, members(&[1, 2, 3])).await.unwrap();
        Self { transport: test_network, processes, gateway }
    }

    fn process(&mut self, number: u64) -> &mut RaftTestProcess {
        &mut self.processes[number as usize - 1]
    }

    /// Returns the number of a follower.
    async fn follower(&self) -> u64 {
        self.gateway.submit_operation(u64::MAX).await;
        let leader = self.leader().await;
        (1..=3).find(|number| *number != leader).unwrap()
    }

    async fn leader(&self) -> u64 {
        let leads = |process: &RaftTestProcess| {
            process.replicas.replica_statuses().iter().find(|status| status.leads).map(|status| status.replica.0)
        };
        self.gateway.wait_until("a leader", |_| self.processes.iter().any(|process| leads(process).is_some())).await;
        self.processes.iter().find_map(leads).unwrap()
    }

    async fn shutdown(self) {
        for process in self.processes.iter().chain([&self.gateway]) {
            process.replicas.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_process_accepts_commands_and_queries() {
    let network = TestProcesses::form(test_settings()).await;
    network.gateway.submit_operation(1).await;
    for (number, process) in (2..).zip(&network.processes) {
        process.submit_operation(number).await;
        assert!(network.gateway.has_operation(number).await);
    }
    for process in &network.processes {
        assert!(process.has_operation(1).await && process.has_operation(4).await);
        assert!(!process.has_operation(5).await);
    }
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_without_a_replica_tries_the_preferred_member_first() {
    let network =
        TestProcesses::form(RaftSettings { election_min_ms: 1_500, election_max_ms: 2_000, ..test_settings() }).await;
    let follower = network.follower().await;
    let leader = network.leader().await;
    for (first, requests) in [(follower, 2), (leader, 1)] {
        network.gateway.replicas.prefer_member(GROUP, ReplicaId(first));
        network.transport.requests.store(0, Relaxed);
        network.gateway.submit_operation(first).await;
        assert_eq!(network.transport.requests.load(Relaxed), requests);
    }
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_to_a_silent_leader_is_retried_when_another_is_elected() {
    let network =
        TestProcesses::form(RaftSettings { election_min_ms: 1_500, election_max_ms: 2_000, ..test_settings() }).await;
    let follower = network.follower().await;
    let leader = network.leader().await;
    let [follower, old] = [follower, leader].map(|number| &network.processes[number as usize - 1]);
    follower.submit_operation(1).await;
    *network.transport.hung_query_disk.lock() = Some(disk(leader));
    let before = network.transport.requests.load(Relaxed);
    let depose = async {
        old.wait_until("the query", |_| network.transport.requests.load(Relaxed) > before).await;
        old.replicas.stop_disk_replicas_and_close(disk(leader)).await;
    };
    let (is_applied, ()) =
        tokio::join!(tokio::time::timeout(Duration::from_secs(60), follower.has_operation(1)), depose);
    assert_eq!(is_applied, Ok(true));
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_without_a_replica_leaves_a_silent_member_when_another_is_reported_as_leader() {
    let network =
        TestProcesses::form(RaftSettings { election_min_ms: 1_500, election_max_ms: 2_000, ..test_settings() }).await;
    let silent = network.follower().await;
    let leader = network.leader().await;
    let gateway = &network.gateway;
    gateway.submit_operation(1).await;
    // Preferring the leader swaps the two, which puts the silent one where the second attempt would look.
    let order = [silent, leader, 6 - silent - leader];
    gateway.replicas.set_members_to_contact(GROUP, order.map(|number| (ReplicaId(number), disk(number))).into());
    *network.transport.hung_query_disk.lock() = Some(disk(silent));
    network.transport.requests.store(0, Relaxed);
    let report_leader = async {
        gateway.wait_until("the query", |_| network.transport.requests.load(Relaxed) > 0).await;
        gateway.replicas.prefer_member(GROUP, ReplicaId(leader));
    };
    let (is_applied, ()) =
        tokio::join!(tokio::time::timeout(Duration::from_secs(60), gateway.has_operation(1)), report_leader);
    assert_eq!(is_applied, Ok(true));
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_was_cut_off_catches_up_by_a_snapshot_over_the_wire() {
    let small = RaftSettings { log_bytes: 2 << 20, log_entries: 4, log_cache_bytes: 1 << 20, ..test_settings() };
    let mut network = TestProcesses::form(small).await;
    network.gateway.submit_operation(1_000).await;
    let cut = network.follower().await;
    let disconnected = network.transport.disconnect(disk(cut));
    network.process(cut).remove_disk(cut).await;
    for number in 0..30 {
        let result = network.gateway.replicas.command(GROUP, envelope(number, 512 << 10)).await;
        result.expect("the group responds").expect("the command is accepted");
    }
    for number in (1..=3).filter(|number| *number != cut) {
        let cut = |process: &RaftTestProcess| process.status(number).purged_index > Some(10);
        network.process(number).wait_until("the log to be purged", cut).await;
    }
    network.transport.connect(disk(cut), &disconnected.unwrap());
    let process = network.process(cut);
    process.start_replica(cut, ReplicaOrigin::Existing).await;
    process.wait_until("all commands", |process| process.operation_count_on(cut) == 32).await;
    process.wait_until("an installed snapshot", |process| process.status(cut).installed_snapshots == 1).await;
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_replica_catches_up_with_one_snapshot_during_writes() {
    let small = RaftSettings { log_bytes: 2 << 20, log_entries: 4, log_cache_bytes: 1 << 20, ..test_settings() };
    let mut network = TestProcesses::form(small).await;
    for number in 0..320 {
        network.gateway.submit_operation(1_000_000 + number).await;
    }
    let cut = network.follower().await;
    let disconnected = network.transport.disconnect(disk(cut));
    network.process(cut).remove_disk(cut).await;
    let number = std::sync::atomic::AtomicU64::new(0);
    let write = async || {
        let number = number.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let result = network.gateway.replicas.command(GROUP, envelope(number, 256 << 10)).await;
        result.expect("the group responds").expect("the command is accepted");
    };
    for _ in 0..60 {
        write().await;
    }
    for number in (1..=3).filter(|number| *number != cut) {
        let process = &network.processes[number as usize - 1];
        process.wait_until("the log to be purged", |process| process.status(number).purged_index > Some(330)).await;
    }
    // The snapshot has at least twenty frames. During the transfer, more is written than the log normally keeps.
    *network.transport.snapshot_frame_delay.lock() = Duration::from_millis(50);
    network.transport.connect(disk(cut), &disconnected.unwrap());
    let process = &mut network.processes[cut as usize - 1];
    process.start_replica(cut, ReplicaOrigin::Existing).await;
    let gateway = &network.gateway;
    let write = async || {
        let number = number.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let result = gateway.replicas.command(GROUP, envelope(number, 256 << 10)).await;
        result.expect("the group responds").expect("the command is accepted");
    };
    let process = &network.processes[cut as usize - 1];
    let started = tokio::time::Instant::now();
    while process.status(cut).installed_snapshots == 0 {
        write().await;
        assert!(started.elapsed() < Duration::from_secs(60));
    }
    let target = number.load(std::sync::atomic::Ordering::Relaxed) + 320;
    while process.operation_count_on(cut) < target {
        write().await;
        assert!(started.elapsed() < Duration::from_secs(120));
    }
    assert_eq!(process.status(cut).installed_snapshots, 1);
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loss_of_the_leaders_process_is_survived() {
    let mut network = TestProcesses::form(test_settings()).await;
    network.gateway.submit_operation(1).await;
    let lost = network.leader().await;
    network.transport.disconnect(disk(lost));
    network.process(lost).replicas.shutdown().await;
    network.gateway.submit_operation(2).await;
    assert!(network.gateway.has_operation(1).await && network.gateway.has_operation(2).await);
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_leader_serves_no_reads() {
    let short_retries = RaftSettings { retry_for: Duration::from_secs(5), ..test_settings() };
    let network = TestProcesses::form(short_retries).await;
    network.gateway.submit_operation(1).await;
    let old = wait_for_key_lease(&network).await.0.id.0;
    // It still runs and believes that it leads, but hears nobody: the others elect another.
    let disconnected: Vec<_> =
        (1..=3).filter_map(|number| network.transport.disconnect(disk(number)).map(|end| (number, end))).collect();
    let replica = network.processes[old as usize - 1].replicas.registry.group_replicas(GROUP)[0].clone();
    let query = || Query::Referenced { hashes: vec![[0; 32]] };
    tokio::time::sleep(LEADER_LEASE).await;
    let read = query_local_leader(&replica, std::slice::from_ref(&replica), query()).await;
    assert!(read.is_err(), "{read:?}");
    for (number, end) in disconnected {
        network.transport.connect(disk(number), &end);
    }
    network.gateway.submit_operation(2).await;
    assert!(network.gateway.has_operation(2).await);
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_another_recipient_are_refused() {
    let process = RaftTestProcess::with_group(&[1], test_settings()).await;
    let right = ReplicaAddress { cluster: process.cluster, group: GROUP, replica: ReplicaId(1) };
    let reply = async |to: ReplicaAddress| {
        let message = RaftMessage { to, body: RaftMessageBody::Query(Box::new(Query::Statistics)) }.encode().unwrap();
        RaftReply::decode(&process.replicas.handle_message(message).await).unwrap()
    };
    assert!(matches!(reply(right).await, RaftReply::Query(_)));
    assert!(matches!(reply(ReplicaAddress { cluster: ClusterId::random(), ..right }).await, RaftReply::Refused(_)));
    assert!(matches!(reply(ReplicaAddress { group: GroupId(8), ..right }).await, RaftReply::Refused(_)));
    assert!(matches!(reply(ReplicaAddress { replica: ReplicaId(2), ..right }).await, RaftReply::Refused(_)));
    for garbage in [&b""[..], b"\x02", b"\x01garbage"] {
        let reply = process.replicas.handle_message(Bytes::from_static(garbage)).await;
        assert!(matches!(RaftReply::decode(&reply).unwrap(), RaftReply::Refused(_)));
    }
    process.replicas.shutdown().await;
}

fn newest_leader(network: &TestProcesses) -> Option<Arc<Replica>> {
    local_leader(
        &network.processes.iter().flat_map(|process| process.replicas.registry.all_replicas()).collect::<Vec<_>>(),
    )
}

/// Waits until the leader grants a lease on a key of bucket 1. Returns it and the latest expiry at any gateway.
async fn wait_for_key_lease(network: &TestProcesses) -> (Arc<Replica>, Instant) {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        if let Some(leader) = newest_leader(network) {
            drop(leader.read_rounds.confirm_read_index().await);
            let requested_at = Instant::now();
            if let Some(lease) = leader.log.leases().grant_key_lease(BucketId(1), "key") {
                return (leader, requested_at + lease * MAX_CLOCK_DRIFT);
            }
        }
        assert!(Instant::now() < deadline, "no lease is granted");
        tokio::time::sleep(RETRY_BACKOFF.first).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_transfer_vote_write_or_membership_overtakes_a_key_lease() {
    let network = TestProcesses::form(test_settings()).await;
    let (leader, lease_expiry) = wait_for_key_lease(&network).await;
    let term = leader.term_if_leader();
    leader.transfer_leadership_if_leader(|_| true).await;
    network
        .gateway
        .wait_until("a new leader", |_| newest_leader(&network).is_some_and(|new| new.term_if_leader() > term))
        .await;
    assert!(Instant::now() >= lease_expiry, "a transfer");

    let (leader, lease_expiry) = wait_for_key_lease(&network).await;
    assert!(request_forced_vote(&leader).await && Instant::now() >= lease_expiry, "a vote");

    let (_, lease_expiry) = wait_for_key_lease(&network).await;
    let command = cairn_storage_api::meta::Command::SealBucket { bucket: BucketId(1) };
    network.gateway.replicas.command(GROUP, CommandEnvelope { command, ..envelope(1, 0) }).await.unwrap().unwrap();
    assert!(Instant::now() >= lease_expiry, "a write");

    let (leader, lease_expiry) = wait_for_key_lease(&network).await;
    network.gateway.replicas.change_membership(GROUP, members(&[leader.id.0])).await.unwrap();
    assert!(Instant::now() >= lease_expiry, "a membership");
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_membership_change_as_leader_is_not_forwarded_to_another_leader() {
    let network =
        TestProcesses::form(RaftSettings { election_min_ms: 1_500, election_max_ms: 2_000, ..test_settings() }).await;
    let follower = &network.processes[network.follower().await as usize - 1].replicas;
    let changed = follower.set_voters_as_leader(GROUP, members(&[1, 2])).await;
    assert!(matches!(changed, Err(MembershipChangeError::Unavailable)), "{changed:?}");
    let added = follower.add_learner_as_leader(GROUP, ReplicaId(4), disk(4)).await;
    assert!(matches!(added, Err(MembershipChangeError::Unavailable)), "{added:?}");
    for process in &network.processes {
        assert!(process.replicas.group_status(GROUP).unwrap().members.iter().all(|(id, _)| *id != ReplicaId(4)));
    }
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_is_elected_if_the_chosen_successor_is_gone() {
    let network = TestProcesses::form(test_settings()).await;
    let (leader, _) = wait_for_key_lease(&network).await;
    let term = leader.term_if_leader();
    let gone = leader.id.0 % 3 + 1;
    network.transport.disconnect(disk(gone));
    leader.transfer_leadership_if_leader(|voter| voter.0 == gone).await;
    network
        .gateway
        .wait_until("a new leader", |_| newest_leader(&network).is_some_and(|new| new.term_if_leader() > term))
        .await;
    network.shutdown().await;
}

/// Requests a vote for another candidate, in a way that openraft never rejects.
async fn request_forced_vote(voter: &Replica) -> bool {
    let vote = crate::consensus::Vote::new(1000, ReplicaId(9));
    let mut request = openraft::raft::VoteRequest::new(vote, Some(LogId::new(vote.leader_id, 1000)));
    request.leadership_transfer_from = voter.log.vote();
    voter.raft.vote(request).await.unwrap().vote_granted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_leader_elects_nobody_while_its_key_leases_may_last() {
    let mut process = RaftTestProcess::with_group(&[1], test_settings()).await;
    process.remove_disk(1).await;
    let stopped = Instant::now();
    process.start_replica(1, ReplicaOrigin::Existing).await;
    assert!(request_forced_vote(&process.replicas.registry.group_replicas(GROUP)[0]).await);
    assert!(stopped.elapsed() >= KEY_LEASE_DURATION * MAX_CLOCK_DRIFT);
    process.replicas.shutdown().await;
    let too_fast = RaftSettings { election_min_ms: 299, ..test_settings() };
    assert!(LocalReplicas::new(process.cluster, None, too_fast, toy_store_factory()).is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_round_grants_no_lease_when_leases_are_off() {
    let process = RaftTestProcess::with_group(&[1], RaftSettings { leases: false, ..test_settings() }).await;
    process.submit_operation(1).await;
    let leader = process.replicas.registry.group_replicas(GROUP)[0].clone();
    leader.read_rounds.confirm_read_index().await.unwrap();
    assert!(!leader.log.leases().check_lease_and_renew_if_due(|| ()));
    process.replicas.shutdown().await;
}

/// A benchmark. Run it with `cargo test --release -- --ignored --nocapture throughput`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "benchmark; needs an idle machine"]
async fn throughput_of_three_replicas_in_one_process() {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Instant;
    for (voters, padding) in [(&[1, 2, 3][..], 0), (&[1, 2, 3], 4096), (&[1], 0)] {
        let process = RaftTestProcess::with_group(voters, RaftSettings::default()).await;
        let next = AtomicU64::new(0);
        let started = Instant::now();
        let should_continue = || started.elapsed() < Duration::from_secs(5);
        let writer = async || {
            while should_continue() {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let result = process.replicas.command(GROUP, envelope(number, padding)).await;
                result.expect("the group responds").expect("the command is accepted");
            }
        };
        futures::future::join_all((0..32).map(|_| writer())).await;
        let status = process.replicas.group_status(GROUP).unwrap();
        let db = process.dbs.values().next().unwrap();
        let syncs = db.writer_statistics().syncs.load(Ordering::Relaxed);
        let commands = next.load(Ordering::Relaxed);
        let seconds = started.elapsed().as_secs_f64();
        eprintln!(
            "{} voters, {padding} bytes: {:.0} commands/s, {:.1} commands an entry, {:.0} fsyncs/s a disk",
            voters.len(),
            commands as f64 / seconds,
            status.proposed_commands as f64 / status.proposed_entries as f64,
            syncs as f64 / seconds,
        );
        let started = Instant::now();
        let reads = AtomicU64::new(0);
        let reader = async || {
            while started.elapsed() < Duration::from_secs(2) {
                process.has_operation(1).await;
                reads.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
            }
        };
        futures::future::join_all((0..32).map(|_| reader())).await;
        eprintln!("{} voters: {:.0} queries/s", voters.len(), reads.load(Ordering::Relaxed) as f64 / 2.0);
        process.replicas.shutdown().await;
    }
}
