//! Tests of replicas in separate simulated processes, which communicate only by encoded messages.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use cairn_storage_base::types::{BucketId, ClusterId};

use super::*;
use crate::lease::{LEADER_LEASE, MAX_DRIFT};
use crate::testing::*;
use crate::{Origin, RemoteTransport, Settings};

/// Three processes with a disk and a replica each, and one, like a gateway's, with none.
struct Network {
    wires: Arc<TestNetwork>,
    processes: Vec<Process>,
    gateway: Process,
}

impl Network {
    async fn formed(settings: Settings) -> Self {
        let wires = Arc::new(TestNetwork::default());
        let cluster = ClusterId::random();
        let process = || {
            let transport: Arc<dyn RemoteTransport> = wires.clone();
            Process::of(cluster, tempfile::tempdir().unwrap(), Some(transport), settings.clone())
        };
        let mut processes = Vec::new();
        for number in 1..=3 {
            let mut process = process();
            process.start(number, Origin::New).await;
            wires.connect(disk(number), &process.replicas);
            processes.push(process);
        }
        let gateway = process();
        gateway.replicas.set_members(GROUP, members(&[1, 2, 3]).into_iter().collect());
        processes[0].replicas.initialize(GROUP, members(&[1, 2, 3])).await.unwrap();
        Self { wires, processes, gateway }
    }

    fn process(&mut self, number: u64) -> &mut Process {
        &mut self.processes[number as usize - 1]
    }

    /// Returns the number of a follower.
    async fn follower(&self) -> u64 {
        self.gateway.put(u64::MAX).await;
        let leader = self.leader().await;
        (1..=3).find(|number| *number != leader).unwrap()
    }

    async fn leader(&self) -> u64 {
        let leads = |process: &Process| {
            process.replicas.local_replicas().iter().find(|status| status.leads).map(|status| status.replica.0)
        };
        self.gateway.until("a leader", |_| self.processes.iter().any(|process| leads(process).is_some())).await;
        self.processes.iter().find_map(leads).unwrap()
    }

    async fn shutdown(self) {
        for process in self.processes.iter().chain([&self.gateway]) {
            process.replicas.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_process_takes_commands_and_queries() {
    let network = Network::formed(settings()).await;
    network.gateway.put(1).await;
    for (number, process) in (2..).zip(&network.processes) {
        process.put(number).await;
        assert!(network.gateway.holds(number).await);
    }
    for process in &network.processes {
        assert!(process.holds(1).await && process.holds(4).await);
        assert!(!process.holds(5).await);
    }
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_without_a_replica_tries_the_preferred_member_first() {
    let network = Network::formed(Settings { election_min_ms: 1_500, election_max_ms: 2_000, ..settings() }).await;
    let (follower, leader) = (network.follower().await, network.leader().await);
    for (first, requests) in [(follower, 2), (leader, 1)] {
        network.gateway.replicas.prefer_member(GROUP, ReplicaId(first));
        network.wires.requests.store(0, Relaxed);
        network.gateway.put(first).await;
        assert_eq!(network.wires.requests.load(Relaxed), requests);
    }
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_to_a_silent_leader_is_retried_when_another_is_elected() {
    let network = Network::formed(Settings { election_min_ms: 1_500, election_max_ms: 2_000, ..settings() }).await;
    let (follower, leader) = (network.follower().await, network.leader().await);
    let [follower, old] = [follower, leader].map(|number| &network.processes[number as usize - 1]);
    follower.put(1).await;
    *network.wires.swallows_queries.lock() = Some(disk(leader));
    let before = network.wires.requests.load(Relaxed);
    let depose = async {
        old.until("the query", |_| network.wires.requests.load(Relaxed) > before).await;
        old.replicas.remove_disk(disk(leader)).await;
    };
    let (holds, ()) = tokio::join!(tokio::time::timeout(Duration::from_secs(60), follower.holds(1)), depose);
    assert_eq!(holds, Ok(true));
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_without_a_replica_leaves_a_silent_member_when_another_is_reported_as_leader() {
    let network = Network::formed(Settings { election_min_ms: 1_500, election_max_ms: 2_000, ..settings() }).await;
    let (silent, leader) = (network.follower().await, network.leader().await);
    let gateway = &network.gateway;
    gateway.put(1).await;
    // Preferring the leader swaps the two, which puts the silent one where the second attempt would look.
    let order = [silent, leader, 6 - silent - leader];
    gateway.replicas.set_members(GROUP, order.map(|number| (ReplicaId(number), disk(number))).into());
    *network.wires.swallows_queries.lock() = Some(disk(silent));
    network.wires.requests.store(0, Relaxed);
    let tell = async {
        gateway.until("the query", |_| network.wires.requests.load(Relaxed) > 0).await;
        gateway.replicas.prefer_member(GROUP, ReplicaId(leader));
    };
    let (holds, ()) = tokio::join!(tokio::time::timeout(Duration::from_secs(60), gateway.holds(1)), tell);
    assert_eq!(holds, Ok(true));
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_was_cut_off_catches_up_by_a_snapshot_over_the_wire() {
    let small = Settings { log_bytes: 2 << 20, log_entries: 4, log_cache_bytes: 1 << 20, ..settings() };
    let mut network = Network::formed(small).await;
    network.gateway.put(1_000).await;
    let cut = network.follower().await;
    let ends = network.wires.cut(disk(cut));
    network.process(cut).remove(cut).await;
    for number in 0..30 {
        let result = network.gateway.replicas.command(GROUP, envelope(number, 512 << 10)).await;
        result.expect("the group responds").expect("the command is accepted");
    }
    for number in (1..=3).filter(|number| *number != cut) {
        let cut = |process: &Process| process.status(number).purged_index > Some(10);
        network.process(number).until("the log to be purged", cut).await;
    }
    network.wires.connect(disk(cut), &ends.unwrap());
    let process = network.process(cut);
    process.start(cut, Origin::Existing).await;
    process.until("all commands", |process| process.count_on(cut) == 32).await;
    process.until("an installed snapshot", |process| process.status(cut).installed_snapshots == 1).await;
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_replica_catches_up_with_one_snapshot_during_writes() {
    let small = Settings { log_bytes: 2 << 20, log_entries: 4, log_cache_bytes: 1 << 20, ..settings() };
    let mut network = Network::formed(small).await;
    for number in 0..320 {
        network.gateway.put(1_000_000 + number).await;
    }
    let cut = network.follower().await;
    let ends = network.wires.cut(disk(cut));
    network.process(cut).remove(cut).await;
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
        process.until("the log to be purged", |process| process.status(number).purged_index > Some(330)).await;
    }
    // The snapshot has at least twenty frames. During the transfer, more is written than the log normally keeps.
    *network.wires.snapshot_pause.lock() = Duration::from_millis(50);
    network.wires.connect(disk(cut), &ends.unwrap());
    let process = &mut network.processes[cut as usize - 1];
    process.start(cut, Origin::Existing).await;
    let gateway = &network.gateway;
    let write = async || {
        let number = number.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let result = gateway.replicas.command(GROUP, envelope(number, 256 << 10)).await;
        result.expect("the group responds").expect("the command is accepted");
    };
    let process = &network.processes[cut as usize - 1];
    let began = tokio::time::Instant::now();
    while process.status(cut).installed_snapshots == 0 {
        write().await;
        assert!(began.elapsed() < Duration::from_secs(60));
    }
    let target = number.load(std::sync::atomic::Ordering::Relaxed) + 320;
    while process.count_on(cut) < target {
        write().await;
        assert!(began.elapsed() < Duration::from_secs(120));
    }
    assert_eq!(process.status(cut).installed_snapshots, 1);
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loss_of_the_leaders_process_is_survived() {
    let mut network = Network::formed(settings()).await;
    network.gateway.put(1).await;
    let lost = network.leader().await;
    network.wires.cut(disk(lost));
    network.process(lost).replicas.shutdown().await;
    network.gateway.put(2).await;
    assert!(network.gateway.holds(1).await && network.gateway.holds(2).await);
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_leader_serves_no_reads() {
    let brief = Settings { retry_for: Duration::from_secs(5), ..settings() };
    let network = Network::formed(brief).await;
    network.gateway.put(1).await;
    let old = leased(&network).await.0.id.0;
    // It still runs and believes that it leads, but hears nobody: the others elect another.
    let ends: Vec<_> = (1..=3).filter_map(|number| network.wires.cut(disk(number)).map(|end| (number, end))).collect();
    let replica = network.processes[old as usize - 1].replicas.inner.replicas(GROUP)[0].clone();
    let query = || Query::Referenced { hashes: vec![[0; 32]] };
    tokio::time::sleep(LEADER_LEASE).await;
    let read = query_here(&replica, std::slice::from_ref(&replica), query()).await;
    assert!(read.is_err(), "{read:?}");
    for (number, end) in ends {
        network.wires.connect(disk(number), &end);
    }
    network.gateway.put(2).await;
    assert!(network.gateway.holds(2).await);
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_somebody_else_are_refused() {
    let process = Process::formed(&[1], settings()).await;
    let right = Address { cluster: process.cluster, group: GROUP, replica: ReplicaId(1) };
    let reply = async |to: Address| {
        let message = Message { to, body: Body::Query(Box::new(Query::Statistics)) }.encode().unwrap();
        Reply::decode(&process.replicas.handle(message).await).unwrap()
    };
    assert!(matches!(reply(right).await, Reply::Query(_)));
    assert!(matches!(reply(Address { cluster: ClusterId::random(), ..right }).await, Reply::Refused(_)));
    assert!(matches!(reply(Address { group: GroupId(8), ..right }).await, Reply::Refused(_)));
    assert!(matches!(reply(Address { replica: ReplicaId(2), ..right }).await, Reply::Refused(_)));
    for garbage in [&b""[..], b"\x02", b"\x01garbage"] {
        let reply = process.replicas.handle(Bytes::from_static(garbage)).await;
        assert!(matches!(Reply::decode(&reply).unwrap(), Reply::Refused(_)));
    }
    process.replicas.shutdown().await;
}

fn newest_leader(network: &Network) -> Option<Arc<Replica>> {
    leader_of(&network.processes.iter().flat_map(|process| process.replicas.inner.all()).collect::<Vec<_>>())
}

/// Waits until the leader grants a lease on a key of bucket 1. Returns it and the latest expiry at any gateway.
async fn leased(network: &Network) -> (Arc<Replica>, Instant) {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        if let Some(leader) = newest_leader(network) {
            drop(leader.rounds.read_index().await);
            let asked = Instant::now();
            if let Some(lease) = leader.log.leases().grant(BucketId(1), "key") {
                return (leader, asked + lease * MAX_DRIFT);
            }
        }
        assert!(Instant::now() < deadline, "no lease is granted");
        tokio::time::sleep(BACKOFF.first).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_transfer_vote_write_or_membership_overtakes_a_key_lease() {
    let network = Network::formed(settings()).await;
    let (leader, until) = leased(&network).await;
    let term = leader.leads();
    leader.hand_over(|_| true).await;
    network.gateway.until("a new leader", |_| newest_leader(&network).is_some_and(|new| new.leads() > term)).await;
    assert!(Instant::now() >= until, "a transfer");

    let (leader, until) = leased(&network).await;
    assert!(forced_vote(&leader).await && Instant::now() >= until, "a vote");

    let (_, until) = leased(&network).await;
    let command = cairn_storage_api::meta::Command::SealBucket { bucket: BucketId(1) };
    network.gateway.replicas.command(GROUP, Envelope { command, ..envelope(1, 0) }).await.unwrap().unwrap();
    assert!(Instant::now() >= until, "a write");

    let (leader, until) = leased(&network).await;
    network.gateway.replicas.change_membership(GROUP, members(&[leader.id.0])).await.unwrap();
    assert!(Instant::now() >= until, "a membership");
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_membership_change_as_leader_is_not_forwarded_to_another_leader() {
    let network = Network::formed(Settings { election_min_ms: 1_500, election_max_ms: 2_000, ..settings() }).await;
    let follower = &network.processes[network.follower().await as usize - 1].replicas;
    let changed = follower.set_voters_as_leader(GROUP, members(&[1, 2])).await;
    assert!(matches!(changed, Err(ChangeError::Unavailable)), "{changed:?}");
    let added = follower.add_learner_as_leader(GROUP, ReplicaId(4), disk(4)).await;
    assert!(matches!(added, Err(ChangeError::Unavailable)), "{added:?}");
    for process in &network.processes {
        assert!(process.replicas.status(GROUP).unwrap().members.iter().all(|(id, _)| *id != ReplicaId(4)));
    }
    network.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lead_goes_elsewhere_if_the_chosen_successor_is_gone() {
    let network = Network::formed(settings()).await;
    let (leader, _) = leased(&network).await;
    let (term, gone) = (leader.leads(), leader.id.0 % 3 + 1);
    network.wires.cut(disk(gone));
    leader.hand_over(|voter| voter.0 == gone).await;
    network.gateway.until("a new leader", |_| newest_leader(&network).is_some_and(|new| new.leads() > term)).await;
    network.shutdown().await;
}

/// Requests a vote for another candidate, in a way that openraft never rejects.
async fn forced_vote(voter: &Replica) -> bool {
    let vote = crate::consensus::Vote::new(1000, ReplicaId(9));
    let mut request = openraft::raft::VoteRequest::new(vote, Some(LogId::new(vote.leader_id, 1000)));
    request.leadership_transfer = true;
    voter.raft.vote(request).await.unwrap().vote_granted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_voter_elects_nobody_for_a_full_lease() {
    let mut process = Process::formed(&[1], settings()).await;
    process.remove(1).await;
    let stopped = Instant::now();
    process.start(1, Origin::Existing).await;
    assert!(forced_vote(&process.replicas.inner.replicas(GROUP)[0]).await);
    assert!(stopped.elapsed() >= LEADER_LEASE);
    process.replicas.shutdown().await;
    let hasty = Settings { election_min_ms: 299, ..settings() };
    assert!(Replicas::new(process.cluster, None, hasty, toys()).is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_leases_off_a_round_gives_none() {
    let process = Process::formed(&[1], Settings { leases: false, ..settings() }).await;
    process.put(1).await;
    let leader = process.replicas.inner.replicas(GROUP)[0].clone();
    leader.rounds.read_index().await.unwrap();
    assert!(!leader.log.leases().holds(|| ()));
    process.replicas.shutdown().await;
}

/// A benchmark. Run it with `cargo test --release -- --ignored --nocapture throughput`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "benchmark; needs an idle machine"]
async fn throughput_of_three_replicas_in_one_process() {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Instant;
    for (voters, padding) in [(&[1, 2, 3][..], 0), (&[1, 2, 3], 4096), (&[1], 0)] {
        let process = Process::formed(voters, Settings::default()).await;
        let next = AtomicU64::new(0);
        let started = Instant::now();
        let for_a_while = || started.elapsed() < Duration::from_secs(5);
        let writer = async || {
            while for_a_while() {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let result = process.replicas.command(GROUP, envelope(number, padding)).await;
                result.expect("the group responds").expect("the command is accepted");
            }
        };
        futures::future::join_all((0..32).map(|_| writer())).await;
        let status = process.replicas.status(GROUP).unwrap();
        let db = process.dbs.values().next().unwrap();
        let syncs = db.statistics().syncs.load(Ordering::Relaxed);
        let (commands, seconds) = (next.load(Ordering::Relaxed), started.elapsed().as_secs_f64());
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
                process.holds(1).await;
                reads.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
            }
        };
        futures::future::join_all((0..32).map(|_| reader())).await;
        eprintln!("{} voters: {:.0} queries/s", voters.len(), reads.load(Ordering::Relaxed) as f64 / 2.0);
        process.replicas.shutdown().await;
    }
}
