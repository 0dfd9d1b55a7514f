//! Rounds of faults, drawn from a seed, each followed by the full check of [`post_fault`]. With
//! `CAIRN_FAULT_REDUNDANCY=4+2`, they run on an erasure-coded cluster.
//!
//! `CAIRN_FAULT_ROUNDS` and `CAIRN_FAULT_SEED` set the length and the seed of a run, and
//! `CAIRN_FAULT_KINDS=PowerCut,Clock` limits it to those kinds. The test needs root to mount file systems, and
//! `libfaketime` to move clocks.
//!
//! [`post_fault`]: super::post_fault

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use tempfile::TempDir;

use super::post_fault::{ObjectLedger, wait_for_only_live_data};
use super::power::PowerCutVolumes;
use super::shape::ClusterShape;
use super::snapshots::{self, SnapshotWorkload};
use super::versions::VersionsWorkload;
use super::workload::{KEYS, KeyWorkload, chunked_lengths};
use super::{TestCluster, clock, databases, old_disk, segments};
use crate::full::fill_free_space;
use crate::harness::{LoopDisk, TestS3Client, env_number, eventually, flip_random_byte, seeded_body};
use crate::hung::FrozenFileSystem;
use crate::powercut::mount::can_mount_volumes;

const ARGUMENTS: &[&str] = &["--gc-grace", "2s", "--reserve", "64MiB", "--lifecycle-day", "2s"];
const RESTART_SETTINGS: [&[&str]; 4] =
    [&[], &["--cache", "32MiB"], &["--log-format", "json", "--repair-rate", "8MiB"], &["--body-pool", "128MiB"]];
/// Space left free on each disk for small objects to fill: the reserve plus a little more.
const FREE_BYTES_TO_FILL: u64 = (64 + 30) << 20;
const SMALL_OBJECT_LEN: usize = 10 << 10;
/// A timeout that is long enough even on a heavily loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
/// The maximum tolerated clock skew. A clock that is ahead by no more than this advances a group's time for good.
const MAX_SKEW_SECONDS: i64 = 6 * 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RoundFault {
    Kill,
    KillTwo,
    Pause,
    /// Lasts minutes in a long run.
    LongPause,
    /// Two nodes cannot reach each other, but both reach the third.
    PartialPartition,
    OneWayPartition,
    Isolation,
    SlowNetwork,
    Rot,
    /// Flips bits in two copies or shards of the same chunks.
    FlippedBits,
    DeletedSegment,
    /// Flips bits in the table and blob files of a node's metadata and chunk index.
    FlippedDatabaseBits,
    DeletedDatabaseFile,
    Clock,
    OlderCopy,
    HungDisk,
    FullDisks,
    RollingRestart,
    /// Affects one node, or all of them simultaneously.
    PowerCut,
    /// A node starts on an empty mount point, and again once its volume is there.
    LateMount,
}

const ALL_FAULTS: [RoundFault; 20] = [
    RoundFault::Kill,
    RoundFault::KillTwo,
    RoundFault::Pause,
    RoundFault::LongPause,
    RoundFault::PartialPartition,
    RoundFault::OneWayPartition,
    RoundFault::Isolation,
    RoundFault::SlowNetwork,
    RoundFault::Rot,
    RoundFault::FlippedBits,
    RoundFault::DeletedSegment,
    RoundFault::FlippedDatabaseBits,
    RoundFault::DeletedDatabaseFile,
    RoundFault::Clock,
    RoundFault::OlderCopy,
    RoundFault::HungDisk,
    RoundFault::FullDisks,
    RoundFault::RollingRestart,
    RoundFault::PowerCut,
    RoundFault::LateMount,
];
/// The faults of a short run, applied once each. The full suite applies all kinds.
const SHORT_RUN_FAULTS: [RoundFault; 2] = [RoundFault::PartialPartition, RoundFault::Clock];
/// The faults that the full suite applies to an erasure-coded cluster.
const CODED_RUN_FAULTS: [RoundFault; 3] = [RoundFault::Kill, RoundFault::FlippedBits, RoundFault::DeletedSegment];

/// A cluster of three nodes, each on its own file system if mounting is permitted.
struct FaultTestbed {
    cluster: TestCluster,
    shape: ClusterShape,
    power: Option<PowerCutVolumes>,
    disks: Vec<LoopDisk>,
    rng: StdRng,
    can_fake_clock: bool,
    is_long_run: bool,
    /// A group's time may be ahead until this instant.
    clock_settles_at: Instant,
    _directory: TempDir,
}

impl FaultTestbed {
    async fn new(shape: ClusterShape, seed: u64, is_long_run: bool) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let disks: Option<Vec<_>> =
            (0..3).map(|node| LoopDisk::mount(&directory, &format!("node{node}"), 768)).collect();
        let disks = disks.unwrap_or_default();
        let directories: Vec<PathBuf> = (0..3).map(|node| directory.path().join(format!("node{node}"))).collect();
        let mut cluster = shape.start_cluster(directories, ARGUMENTS).await;
        cluster.register_node_ids();
        let can_fake_clock = clock::install(&mut cluster.nodes[0]);
        if can_fake_clock {
            cluster.terminate(0).await;
            cluster.restart(0);
            cluster.wait_until_healthy(WAIT_TIMEOUT).await;
        }
        let rng = StdRng::seed_from_u64(seed);
        let clock_settles_at = Instant::now();
        Self {
            cluster,
            shape,
            power: None,
            disks,
            rng,
            can_fake_clock,
            is_long_run,
            clock_settles_at,
            _directory: directory,
        }
    }

    /// Returns the fault kinds that this machine supports, and reports the others as skipped.
    fn supported_faults(&self, kinds: &[RoundFault]) -> Vec<RoundFault> {
        let has_power = can_mount_volumes();
        let (supported, unsupported) = kinds.iter().copied().partition::<Vec<RoundFault>, _>(|fault| match fault {
            RoundFault::Clock => self.can_fake_clock,
            RoundFault::HungDisk | RoundFault::FullDisks => !self.disks.is_empty(),
            RoundFault::PowerCut => has_power,
            _ => true,
        });
        for fault in unsupported {
            eprintln!("skipped: the fault {fault:?}, which needs libfaketime or the right to mount file systems");
        }
        supported
    }

    async fn stop_all(&mut self) {
        for node in 0..3 {
            self.cluster.terminate(node).await;
        }
    }

    async fn start_all(&mut self) {
        for node in 0..3 {
            self.cluster.restart(node);
        }
        self.cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    }

    /// Does the setup that a fault needs before clients start.
    async fn prepare_for(&mut self, fault: RoundFault) {
        if fault == RoundFault::Clock && self.is_long_run {
            // Restart the node: its cached `Date` header may still show a time from an earlier clock fault.
            self.cluster.terminate(0).await;
            self.cluster.restart(0);
            self.cluster.wait_until_healthy(WAIT_TIMEOUT).await;
        }
        if fault == RoundFault::PowerCut {
            self.stop_all().await;
            self.power = Some(PowerCutVolumes::install(&self.cluster).expect("it could be mounted before"));
            self.start_all().await;
        }
    }

    /// Undoes `prepare_for`.
    async fn clean_up(&mut self) {
        if self.power.is_some() {
            self.stop_all().await;
            self.power.take().expect("it is there").uninstall(&self.cluster);
            self.start_all().await;
        }
    }

    async fn inject(&mut self, fault: RoundFault) {
        let node = self.rng.random_range(0..3);
        let other = (node + self.rng.random_range(1..3)) % 3;
        let max_ms = if self.is_long_run { 6000 } else { 3000 };
        let duration = Duration::from_millis(self.rng.random_range(500..max_ms));
        println!("  {fault:?} of node {node} (and {other}) for {duration:?}");
        let cluster = &mut self.cluster;
        match fault {
            RoundFault::Kill => {
                cluster.kill(node);
                tokio::time::sleep(duration).await;
                cluster.restart(node);
            }
            RoundFault::KillTwo => {
                cluster.kill(node);
                cluster.kill(other);
                tokio::time::sleep(duration / 4).await;
                cluster.restart(other);
                tokio::time::sleep(duration / 4).await;
                cluster.restart(node);
            }
            RoundFault::Pause | RoundFault::LongPause => {
                let duration = match (fault, self.is_long_run) {
                    (RoundFault::Pause, _) => duration,
                    (_, false) => Duration::from_secs(8),
                    (_, true) => Duration::from_secs(self.rng.random_range(60..150)),
                };
                println!("  it is paused for {duration:?}");
                cluster.pause(node);
                tokio::time::sleep(duration).await;
                cluster.resume(node);
            }
            RoundFault::PartialPartition
            | RoundFault::OneWayPartition
            | RoundFault::Isolation
            | RoundFault::SlowNetwork => {
                match fault {
                    RoundFault::PartialPartition => cluster.network.cut_link(node, other),
                    RoundFault::OneWayPartition => cluster.network.cut_one_way(node, other),
                    RoundFault::Isolation => {
                        (1..3).for_each(|offset| cluster.network.cut_link(node, (node + offset) % 3))
                    }
                    _ => cluster.network.delay_traffic(node, Duration::from_millis(self.rng.random_range(20..300))),
                }
                tokio::time::sleep(duration).await;
                cluster.network.heal();
            }
            RoundFault::Rot => {
                for _ in 0..self.rng.random_range(1..20) {
                    flip_random_byte(&cluster.nodes[node].random_disk(&mut self.rng), &mut self.rng);
                }
                // Repair before the next fault: the damage of several nodes together may exceed the redundancy.
                eventually("every copy is intact", WAIT_TIMEOUT, || async {
                    cluster.run_cli(&["fsck", "--verify", "--repair"]).await.0 == 0
                })
                .await;
            }
            RoundFault::FlippedBits => {
                segments::flip_bits_and_await_repair(cluster, self.shape, FILL_BUCKET, &mut self.rng, WAIT_TIMEOUT)
                    .await
            }
            RoundFault::FlippedDatabaseBits => {
                databases::damage_database_files(cluster, node, false, &mut self.rng).await
            }
            RoundFault::DeletedDatabaseFile => {
                databases::damage_database_files(cluster, node, true, &mut self.rng).await
            }
            RoundFault::DeletedSegment => segments::delete_random_segment(cluster, node, &mut self.rng),
            RoundFault::Clock => self.skew_clock(duration).await,
            RoundFault::OlderCopy => self.restore_stale_disk(node).await,
            RoundFault::LateMount => super::faults::simulate_late_mount(cluster, node, duration, WAIT_TIMEOUT).await,
            RoundFault::HungDisk => {
                let frozen = FrozenFileSystem::freeze(&self.disks[node]);
                tokio::time::sleep(duration * 2).await;
                drop(frozen);
            }
            RoundFault::FullDisks => self.fill_all_disks().await,
            RoundFault::RollingRestart => {
                for node in 0..3 {
                    cluster.terminate(node).await;
                    let settings = *RESTART_SETTINGS.choose(&mut self.rng).expect("one of them");
                    let shape_arguments = self.shape.node_arguments(&cluster.nodes[node].directory);
                    cluster.nodes[node].arguments =
                        [ARGUMENTS, settings].concat().into_iter().map(str::to_owned).chain(shape_arguments).collect();
                    cluster.restart(node);
                    cluster.wait_until_all_up(WAIT_TIMEOUT).await;
                }
            }
            RoundFault::PowerCut => {
                tokio::time::sleep(duration).await;
                let nodes = if self.rng.random() { vec![node] } else { vec![0, 1, 2] };
                println!("  the power of {nodes:?} is cut");
                self.power.as_mut().expect("it was prepared").cut_power(cluster, &nodes, &mut self.rng);
                for node in nodes {
                    cluster.restart(node);
                }
            }
        }
    }

    /// Sets a node's clock ahead, then behind, then back to the correct time.
    async fn skew_clock(&mut self, duration: Duration) {
        // Offsets below and above the tolerated skew. Those below take real time to wear off, so only long runs have
        // them.
        let ahead: &[i64] = if self.is_long_run { &[40, 200, 3600, 90_000] } else { &[3600] };
        let ahead = *ahead.choose(&mut self.rng).expect("one of them");
        for seconds in [ahead, -ahead, 0] {
            println!("  the clock is set by {seconds} s");
            clock::set_offset(&self.cluster.nodes[0], seconds).await;
            if ahead > MAX_SKEW_SECONDS {
                let up = self.shape.disks_per_node() * if seconds == 0 { 3 } else { 2 };
                eventually("the other nodes notice its clock", WAIT_TIMEOUT, async || {
                    self.cluster.count_disks_up().await == up
                })
                .await;
            }
            tokio::time::sleep(duration / 2).await;
        }
        if ahead <= MAX_SKEW_SECONDS {
            self.clock_settles_at = Instant::now() + Duration::from_secs(ahead.unsigned_abs());
        }
    }

    /// Restores a node's disks from older copies and, once those have been rejected, replaces them with empty disks.
    async fn restore_stale_disk(&mut self, node: usize) {
        let cluster = &mut self.cluster;
        let disks = cluster.nodes[node].disks();
        let directory = cluster.nodes[node].directory.clone();
        let image = |number: usize| directory.with_extension(format!("image{number}"));
        let old_node = old_disk::read_node_id(&disks[0]);
        cluster.kill(node);
        disks.iter().enumerate().for_each(|(number, disk)| old_disk::copy_directory(disk, &image(number)));
        // The copy becomes stale only once the other nodes have seen a newer incarnation.
        eventually("the disk is marked down", WAIT_TIMEOUT, async || cluster.count_disks_up().await == 2 * disks.len())
            .await;
        cluster.restart(node);
        cluster.wait_until_all_up(WAIT_TIMEOUT).await;
        // Heartbeats report a disk's progress to the other nodes every second.
        tokio::time::sleep(Duration::from_secs(3)).await;
        cluster.kill(node);
        for (number, disk) in disks.iter().enumerate() {
            fs::remove_dir_all(disk).expect("the disk is wiped");
            old_disk::copy_directory(&image(number), disk);
            fs::remove_dir_all(image(number)).expect("the image is removed");
        }
        cluster.restart(node);
        eventually("it is refused", WAIT_TIMEOUT, async || {
            old_disk::refusal_reason(cluster).await.contains("older copy")
        })
        .await;
        cluster.kill(node);
        for disk in &disks {
            fs::remove_dir_all(disk).expect("the disk is wiped");
            fs::create_dir(disk).expect("an empty directory");
        }
        cluster.restart(node);
        eventually("the node is removed", WAIT_TIMEOUT, async || {
            cluster.try_cli(&["node", "remove", &old_node, "--force"]).await.is_ok()
        })
        .await;
        cluster.wait_until_all_up(WAIT_TIMEOUT).await;
        cluster.register_node_ids();
    }

    /// Fills most of every disk with unrelated files, and the rest with small objects.
    async fn fill_all_disks(&mut self) {
        let s3 = self.cluster.s3();
        for disk in &self.disks {
            fill_free_space(&disk.path.join("filler"), FREE_BYTES_TO_FILL);
        }
        let stored = put_until_full(&s3).await;
        println!("  {stored} small objects until the disks were full");
        assert!(stored > 100, "more objects should have fit");
        // Deletes must still work.
        eventually("all of it is deleted", WAIT_TIMEOUT, async || {
            let Ok(keys) = s3.try_list(FILL_BUCKET).await else { return false };
            for keys in keys.chunks(16) {
                join_all(keys.iter().map(|key| s3.try_delete(FILL_BUCKET, key))).await;
            }
            keys.is_empty()
        })
        .await;
        for disk in &self.disks {
            fs::remove_file(disk.path.join("filler")).expect("the file is removed");
        }
        eventually("space is available again", WAIT_TIMEOUT, async || {
            s3.try_put(FILL_BUCKET, "room", seeded_body(0, 1000)).await.is_ok_and(|status| status.is_success())
        })
        .await;
    }
}

/// The bucket of the small objects.
const FILL_BUCKET: &str = "filled";
/// A little less than the time for which a write to full disks waits for garbage collection.
const MIN_SPACE_WAIT: Duration = Duration::from_secs(45);

/// Writes small objects concurrently until every writer is refused for lack of space. Returns how many were stored.
///
/// While the other clients keep creating garbage, the refusal is `SlowDown` after a wait, instead of `StorageFull`.
async fn put_until_full(s3: &TestS3Client) -> usize {
    let writers = (0..16).map(|writer| {
        let s3 = s3.clone();
        tokio::spawn(async move {
            let mut stored = 0;
            let mut deadline = Instant::now() + WAIT_TIMEOUT;
            loop {
                assert!(Instant::now() < deadline, "no write was accepted or rejected after {stored} objects");
                assert!(stored < 10_000, "more than fits was taken: {stored}");
                let path = format!("/{FILL_BUCKET}/{writer}/{stored}");
                let sent_at = Instant::now();
                if let Ok(response) = s3.send("PUT", &path, "", seeded_body(stored, SMALL_OBJECT_LEN)).await {
                    if response.status().is_success() {
                        (stored, deadline) = (stored + 1, Instant::now() + WAIT_TIMEOUT);
                        continue;
                    }
                    let text = response.text().await.unwrap_or_default();
                    let has_waited = text.contains("<Code>SlowDown</Code>") && sent_at.elapsed() >= MIN_SPACE_WAIT;
                    if has_waited || text.contains("<Code>StorageFull</Code>") {
                        return stored;
                    }
                }
                // Retry during leader changes.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
    });
    let stored = join_all(writers).await.into_iter().map(|stored| stored.expect("a writer ends"));
    stored.map(|stored| usize::try_from(stored).expect("a number")).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn after_each_fault_nothing_is_lost_stale_or_left_behind() {
    let round_count = env_number("CAIRN_FAULT_ROUNDS");
    let seed = env_number("CAIRN_FAULT_SEED").unwrap_or(11);
    let mut kinds = if round_count.is_some() || std::env::var_os("CAIRN_FAULT_KINDS").is_some() {
        ALL_FAULTS.to_vec()
    } else {
        SHORT_RUN_FAULTS.to_vec()
    };
    // `CAIRN_FAULT_KINDS` restricts the run to the named kinds.
    if let Ok(kind_names) = std::env::var("CAIRN_FAULT_KINDS") {
        kinds.retain(|fault| kind_names.split(',').any(|kind| kind == format!("{fault:?}")));
    }
    run_rounds(ClusterShape::from_environment(), &kinds, seed, round_count).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_shards_survive_faults_under_load() {
    run_rounds(ClusterShape::Coded, &CODED_RUN_FAULTS, 11, None).await;
}

/// Runs `round_count` rounds with faults of these `kinds`, or else one short round of each kind.
async fn run_rounds(shape: ClusterShape, kinds: &[RoundFault], seed: u64, round_count: Option<u64>) {
    println!("seed {seed}, {shape:?}");
    let mut testbed = FaultTestbed::new(shape, seed, round_count.is_some()).await;
    let supported = testbed.supported_faults(kinds);
    let s3 = testbed.cluster.s3();
    s3.create_bucket(super::workload::BUCKET).await;
    s3.create_bucket(FILL_BUCKET).await;
    snapshots::create_bucket(&s3).await;
    VersionsWorkload::create_bucket(&s3).await;
    let mut ledger = ObjectLedger::new(s3.clone(), shape).await;
    let mut values = [0; KEYS];
    let mut deck = Vec::new();
    let mut fault_stats = BTreeMap::<RoundFault, (u32, Duration)>::new();
    let mut requests = 0;
    let started = Instant::now();
    for round in 0..round_count.unwrap_or(supported.len() as u64) {
        // Each kind comes once before any comes again.
        if deck.is_empty() {
            deck.clone_from(&supported);
            deck.shuffle(&mut testbed.rng);
        }
        let Some(fault) = deck.pop() else { break };
        println!("round {round}, seed {seed}: {fault:?}");
        let started = Instant::now();
        testbed.prepare_for(fault).await;
        let workload = KeyWorkload::resume_for_shape(shape, s3.clone(), seed ^ (round << 20), values);
        let versions = VersionsWorkload::start(s3.clone(), seed ^ (round << 20));
        let snapshots = SnapshotWorkload::start(s3.clone(), seed ^ (round << 20));
        ledger.write_round(round).await;
        testbed.inject(fault).await;
        tokio::time::sleep(Duration::from_millis(testbed.rng.random_range(0..1000))).await;
        testbed.cluster.wait_until_all_up(WAIT_TIMEOUT).await;
        let responses = workload.completed_requests();
        let version_responses;
        (values, version_responses, ()) =
            tokio::join!(workload.verify_final_values(), versions.stop_and_verify(), snapshots.stop_and_verify());
        let responses = responses + version_responses;
        println!("  {responses} requests, the check after {:?}", started.elapsed());
        testbed.cluster.wait_until_healthy(WAIT_TIMEOUT).await;
        ledger.verify_objects(testbed.clock_settles_at).await;
        let lengths = [ledger.object_lengths(), chunked_lengths(&values)].concat();
        wait_for_only_live_data(&testbed.cluster, shape, &lengths, testbed.clock_settles_at).await;
        if shape == ClusterShape::Coded {
            ledger.assert_coded(&testbed.cluster).await;
        }
        testbed.clean_up().await;
        println!("  {:?} in all", started.elapsed());
        let (times, total_time) = fault_stats.entry(fault).or_default();
        (*times, *total_time, requests) = (*times + 1, *total_time + started.elapsed(), requests + responses);
    }
    assert!(requests > 0, "clients were answered");
    for (fault, (times, total_time)) in &fault_stats {
        println!("{fault:?}: {times} times, {:?} each", *total_time / *times);
    }
    println!("seed {seed}: {requests} requests, {:?}", started.elapsed());
}
