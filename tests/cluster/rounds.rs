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

use super::post_fault::{Ledger, check_disks};
use super::power::{self, Power};
use super::shape::Shape;
use super::snapshots::{self, Snapshots};
use super::versions::Versions;
use super::workload::{KEYS, Workload, chunked_lengths};
use super::{Cluster, clock, databases, old_disk, segments};
use crate::full::take_space;
use crate::harness::{LoopDisk, S3, body, eventually, flip_any_byte};
use crate::hung::Frozen;

const ARGUMENTS: &[&str] = &["--gc-grace", "2s", "--reserve", "64MiB", "--lifecycle-day", "2s"];
const SETTINGS: [&[&str]; 4] =
    [&[], &["--cache", "32MiB"], &["--log-format", "json", "--repair-rate", "8MiB"], &["--body-pool", "128MiB"]];
/// Space left free on each disk for small objects to fill: the reserve plus a little more.
const LEFT_TO_FILL: u64 = (64 + 30) << 20;
const SMALL: usize = 10 << 10;
/// A timeout that is long enough even on a heavily loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
/// The maximum tolerated clock skew. A clock that is ahead by no more than this advances a group's time for good.
const MAX_SKEW_SECONDS: i64 = 6 * 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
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

const ALL: [Fault; 20] = [
    Fault::Kill,
    Fault::KillTwo,
    Fault::Pause,
    Fault::LongPause,
    Fault::PartialPartition,
    Fault::OneWayPartition,
    Fault::Isolation,
    Fault::SlowNetwork,
    Fault::Rot,
    Fault::FlippedBits,
    Fault::DeletedSegment,
    Fault::FlippedDatabaseBits,
    Fault::DeletedDatabaseFile,
    Fault::Clock,
    Fault::OlderCopy,
    Fault::HungDisk,
    Fault::FullDisks,
    Fault::RollingRestart,
    Fault::PowerCut,
    Fault::LateMount,
];
/// The faults of a short run, applied once each. The full suite applies all kinds.
const SHORT: [Fault; 2] = [Fault::PartialPartition, Fault::Clock];
/// The faults that the full suite applies to an erasure-coded cluster.
const SHORT_CODED: [Fault; 3] = [Fault::Kill, Fault::FlippedBits, Fault::DeletedSegment];

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|value| value.parse().ok())
}

/// A cluster of three nodes, each on its own file system if mounting is permitted.
struct Testbed {
    cluster: Cluster,
    shape: Shape,
    power: Option<Power>,
    disks: Vec<LoopDisk>,
    random: StdRng,
    has_clocks: bool,
    is_long: bool,
    /// A group's time may be ahead until this instant.
    late_until: Instant,
    _directory: TempDir,
}

impl Testbed {
    async fn new(shape: Shape, seed: u64, is_long: bool) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let disks: Option<Vec<_>> =
            (0..3).map(|node| LoopDisk::mount(&directory, &format!("node{node}"), 768)).collect();
        let disks = disks.unwrap_or_default();
        let directories: Vec<PathBuf> = (0..3).map(|node| directory.path().join(format!("node{node}"))).collect();
        let mut cluster = shape.start(directories, ARGUMENTS).await;
        cluster.name_nodes();
        let has_clocks = clock::install(&mut cluster.nodes[0]);
        if has_clocks {
            cluster.terminate(0).await;
            cluster.restart(0);
            cluster.wait_until_healthy(WAIT_TIMEOUT).await;
        }
        let random = StdRng::seed_from_u64(seed);
        let late_until = Instant::now();
        Self { cluster, shape, power: None, disks, random, has_clocks, is_long, late_until, _directory: directory }
    }

    /// Returns the fault kinds that this machine supports, and reports the others as skipped.
    fn able(&self, kinds: &[Fault]) -> Vec<Fault> {
        let has_power = power::is_possible();
        let (able, unable) = kinds.iter().copied().partition::<Vec<Fault>, _>(|fault| match fault {
            Fault::Clock => self.has_clocks,
            Fault::HungDisk | Fault::FullDisks => !self.disks.is_empty(),
            Fault::PowerCut => has_power,
            _ => true,
        });
        for fault in unable {
            eprintln!("skipped: the fault {fault:?}, which needs libfaketime or the right to mount file systems");
        }
        able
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
    async fn prepare(&mut self, fault: Fault) {
        if fault == Fault::Clock && self.is_long {
            // Restart the node: its cached `Date` header may still show a time from an earlier clock fault.
            self.cluster.terminate(0).await;
            self.cluster.restart(0);
            self.cluster.wait_until_healthy(WAIT_TIMEOUT).await;
        }
        if fault == Fault::PowerCut {
            self.stop_all().await;
            self.power = Some(Power::install(&self.cluster).expect("it could be mounted before"));
            self.start_all().await;
        }
    }

    /// Undoes `prepare`.
    async fn clean_up(&mut self) {
        if self.power.is_some() {
            self.stop_all().await;
            self.power.take().expect("it is there").take(&self.cluster);
            self.start_all().await;
        }
    }

    async fn apply(&mut self, fault: Fault) {
        let node = self.random.random_range(0..3);
        let other = (node + self.random.random_range(1..3)) % 3;
        let most = if self.is_long { 6000 } else { 3000 };
        let long = Duration::from_millis(self.random.random_range(500..most));
        println!("  {fault:?} of node {node} (and {other}) for {long:?}");
        let cluster = &mut self.cluster;
        match fault {
            Fault::Kill => {
                cluster.kill(node);
                tokio::time::sleep(long).await;
                cluster.restart(node);
            }
            Fault::KillTwo => {
                cluster.kill(node);
                cluster.kill(other);
                tokio::time::sleep(long / 4).await;
                cluster.restart(other);
                tokio::time::sleep(long / 4).await;
                cluster.restart(node);
            }
            Fault::Pause | Fault::LongPause => {
                let long = match (fault, self.is_long) {
                    (Fault::Pause, _) => long,
                    (_, false) => Duration::from_secs(8),
                    (_, true) => Duration::from_secs(self.random.random_range(60..150)),
                };
                println!("  it is paused for {long:?}");
                cluster.freeze(node);
                tokio::time::sleep(long).await;
                cluster.thaw(node);
            }
            Fault::PartialPartition | Fault::OneWayPartition | Fault::Isolation | Fault::SlowNetwork => {
                match fault {
                    Fault::PartialPartition => cluster.network.cut(node, other),
                    Fault::OneWayPartition => cluster.network.cut_one_way(node, other),
                    Fault::Isolation => (1..3).for_each(|by| cluster.network.cut(node, (node + by) % 3)),
                    _ => cluster.network.slow_down(node, Duration::from_millis(self.random.random_range(20..300))),
                }
                tokio::time::sleep(long).await;
                cluster.network.heal();
            }
            Fault::Rot => {
                for _ in 0..self.random.random_range(1..20) {
                    flip_any_byte(&cluster.nodes[node].any_disk(&mut self.random), &mut self.random);
                }
                // Repair before the next fault: the damage of several nodes together may exceed the redundancy.
                eventually("every copy is intact", WAIT_TIMEOUT, || async {
                    cluster.run(&["fsck", "--verify", "--repair"]).await.0 == 0
                })
                .await;
            }
            Fault::FlippedBits => {
                segments::flip_bits(cluster, self.shape, FILLED, &mut self.random, WAIT_TIMEOUT).await
            }
            Fault::FlippedDatabaseBits => databases::damage(cluster, node, false, &mut self.random).await,
            Fault::DeletedDatabaseFile => databases::damage(cluster, node, true, &mut self.random).await,
            Fault::DeletedSegment => segments::delete_one(cluster, node, &mut self.random),
            Fault::Clock => self.skew_clock(long).await,
            Fault::OlderCopy => self.restore_stale_disk(node).await,
            Fault::LateMount => super::faults::mount_late(cluster, node, long, WAIT_TIMEOUT).await,
            Fault::HungDisk => {
                let frozen = Frozen::freeze(&self.disks[node]);
                tokio::time::sleep(long * 2).await;
                drop(frozen);
            }
            Fault::FullDisks => self.fill_all().await,
            Fault::RollingRestart => {
                for node in 0..3 {
                    cluster.terminate(node).await;
                    let given = *SETTINGS.choose(&mut self.random).expect("one of them");
                    let own = self.shape.arguments(&cluster.nodes[node].directory);
                    cluster.nodes[node].arguments =
                        [ARGUMENTS, given].concat().into_iter().map(str::to_owned).chain(own).collect();
                    cluster.restart(node);
                    cluster.wait_until_all_up(WAIT_TIMEOUT).await;
                }
            }
            Fault::PowerCut => {
                tokio::time::sleep(long).await;
                let nodes = if self.random.random() { vec![node] } else { vec![0, 1, 2] };
                println!("  the power of {nodes:?} is cut");
                self.power.as_mut().expect("it was prepared").cut(cluster, &nodes, &mut self.random);
                for node in nodes {
                    cluster.restart(node);
                }
            }
        }
    }

    /// Sets a node's clock ahead, then behind, then back to the correct time.
    async fn skew_clock(&mut self, long: Duration) {
        // Offsets below and above the tolerated skew. Those below take real time to wear off, so only long runs have
        // them.
        let ahead: &[i64] = if self.is_long { &[40, 200, 3600, 90_000] } else { &[3600] };
        let ahead = *ahead.choose(&mut self.random).expect("one of them");
        for seconds in [ahead, -ahead, 0] {
            println!("  the clock is set by {seconds} s");
            clock::set(&self.cluster.nodes[0], seconds).await;
            if ahead > MAX_SKEW_SECONDS {
                let up = self.shape.disks_per_node() * if seconds == 0 { 3 } else { 2 };
                eventually("the other nodes notice its clock", WAIT_TIMEOUT, async || {
                    self.cluster.disks_up().await == up
                })
                .await;
            }
            tokio::time::sleep(long / 2).await;
        }
        if ahead <= MAX_SKEW_SECONDS {
            self.late_until = Instant::now() + Duration::from_secs(ahead.unsigned_abs());
        }
    }

    /// Restores a node's disks from older copies and, once those have been rejected, replaces them with empty disks.
    async fn restore_stale_disk(&mut self, node: usize) {
        let cluster = &mut self.cluster;
        let (disks, directory) = (cluster.nodes[node].disks(), cluster.nodes[node].directory.clone());
        let image = |number: usize| directory.with_extension(format!("image{number}"));
        let old = old_disk::node_id(&disks[0]);
        cluster.kill(node);
        disks.iter().enumerate().for_each(|(number, disk)| old_disk::copy(disk, &image(number)));
        // The copy becomes stale only once the other nodes have seen a newer incarnation.
        eventually("the disk is marked down", WAIT_TIMEOUT, async || cluster.disks_up().await == 2 * disks.len()).await;
        cluster.restart(node);
        cluster.wait_until_all_up(WAIT_TIMEOUT).await;
        // Heartbeats report a disk's progress to the other nodes every second.
        tokio::time::sleep(Duration::from_secs(3)).await;
        cluster.kill(node);
        for (number, disk) in disks.iter().enumerate() {
            fs::remove_dir_all(disk).expect("the disk is wiped");
            old_disk::copy(&image(number), disk);
            fs::remove_dir_all(image(number)).expect("the image is removed");
        }
        cluster.restart(node);
        eventually("it is refused", WAIT_TIMEOUT, async || old_disk::refused(cluster).await.contains("older copy"))
            .await;
        cluster.kill(node);
        for disk in &disks {
            fs::remove_dir_all(disk).expect("the disk is wiped");
            fs::create_dir(disk).expect("an empty directory");
        }
        cluster.restart(node);
        eventually("the node is removed", WAIT_TIMEOUT, async || {
            cluster.command(&["node", "remove", &old, "--force"]).await.is_ok()
        })
        .await;
        cluster.wait_until_all_up(WAIT_TIMEOUT).await;
        cluster.name_nodes();
    }

    /// Fills most of every disk with unrelated files, and the rest with small objects.
    async fn fill_all(&mut self) {
        let s3 = self.cluster.s3();
        for disk in &self.disks {
            take_space(&disk.path.join("stranger"), LEFT_TO_FILL);
        }
        let stored = fill(&s3).await;
        println!("  {stored} small objects until the disks were full");
        assert!(stored > 100, "more objects should have fit");
        // Deletes must still work.
        eventually("all of it is deleted", WAIT_TIMEOUT, async || {
            let Ok(keys) = s3.try_list(FILLED).await else { return false };
            for keys in keys.chunks(16) {
                join_all(keys.iter().map(|key| s3.try_delete(FILLED, key))).await;
            }
            keys.is_empty()
        })
        .await;
        for disk in &self.disks {
            fs::remove_file(disk.path.join("stranger")).expect("the file is removed");
        }
        eventually("space is available again", WAIT_TIMEOUT, async || {
            s3.try_put(FILLED, "room", body(0, 1000)).await.is_ok_and(|status| status.is_success())
        })
        .await;
    }
}

/// The bucket of the small objects.
const FILLED: &str = "filled";
/// A little less than the time for which a write to full disks waits for garbage collection.
const SPACE_WAIT: Duration = Duration::from_secs(45);

/// Writes small objects concurrently until every writer is refused for lack of space. Returns how many were stored.
///
/// While the other clients keep creating garbage, the refusal is `SlowDown` after a wait, instead of `StorageFull`.
async fn fill(s3: &S3) -> usize {
    let writers = (0..16).map(|writer| {
        let s3 = s3.clone();
        tokio::spawn(async move {
            let (mut stored, mut deadline) = (0, Instant::now() + WAIT_TIMEOUT);
            loop {
                assert!(Instant::now() < deadline, "no write was accepted or rejected after {stored} objects");
                assert!(stored < 10_000, "more than fits was taken: {stored}");
                let path = format!("/{FILLED}/{writer}/{stored}");
                let sent = Instant::now();
                if let Ok(answer) = s3.send("PUT", &path, "", body(stored, SMALL)).await {
                    if answer.status().is_success() {
                        (stored, deadline) = (stored + 1, Instant::now() + WAIT_TIMEOUT);
                        continue;
                    }
                    let text = answer.text().await.unwrap_or_default();
                    let has_waited = text.contains("<Code>SlowDown</Code>") && sent.elapsed() >= SPACE_WAIT;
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
    let long_run = setting("CAIRN_FAULT_ROUNDS");
    let seed = setting("CAIRN_FAULT_SEED").unwrap_or(11);
    let mut kinds = if long_run.is_some() || std::env::var_os("CAIRN_FAULT_KINDS").is_some() {
        ALL.to_vec()
    } else {
        SHORT.to_vec()
    };
    // `CAIRN_FAULT_KINDS` restricts the run to the named kinds.
    if let Ok(named) = std::env::var("CAIRN_FAULT_KINDS") {
        kinds.retain(|fault| named.split(',').any(|kind| kind == format!("{fault:?}")));
    }
    run(Shape::from_environment(), &kinds, seed, long_run).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_shards_survive_faults_under_load() {
    run(Shape::Coded, &SHORT_CODED, 11, None).await;
}

/// Runs `long_run` rounds with faults of these `kinds`, or else one short round of each kind.
async fn run(shape: Shape, kinds: &[Fault], seed: u64, long_run: Option<u64>) {
    println!("seed {seed}, {shape:?}");
    let mut testbed = Testbed::new(shape, seed, long_run.is_some()).await;
    let able = testbed.able(kinds);
    let s3 = testbed.cluster.s3();
    s3.create_bucket(super::workload::BUCKET).await;
    s3.create_bucket(FILLED).await;
    snapshots::create_bucket(&s3).await;
    Versions::create_bucket(&s3).await;
    let mut ledger = Ledger::new(s3.clone(), shape).await;
    let (mut values, mut deck, mut done) = ([0; KEYS], Vec::new(), BTreeMap::<Fault, (u32, Duration)>::new());
    let (mut requests, began) = (0, Instant::now());
    for round in 0..long_run.unwrap_or(able.len() as u64) {
        // Each kind comes once before any comes again.
        if deck.is_empty() {
            deck.clone_from(&able);
            deck.shuffle(&mut testbed.random);
        }
        let Some(fault) = deck.pop() else { break };
        println!("round {round}, seed {seed}: {fault:?}");
        let began = Instant::now();
        testbed.prepare(fault).await;
        let workload = Workload::resume_on(shape, s3.clone(), seed ^ (round << 20), values);
        let versions = Versions::start(s3.clone(), seed ^ (round << 20));
        let snapshots = Snapshots::start(s3.clone(), seed ^ (round << 20));
        ledger.write(round).await;
        testbed.apply(fault).await;
        tokio::time::sleep(Duration::from_millis(testbed.random.random_range(0..1000))).await;
        testbed.cluster.wait_until_all_up(WAIT_TIMEOUT).await;
        let answered = workload.done();
        let of_versions;
        (values, of_versions, ()) = tokio::join!(workload.end(), versions.end(), snapshots.end());
        let answered = answered + of_versions;
        println!("  {answered} requests, the check after {:?}", began.elapsed());
        testbed.cluster.wait_until_healthy(WAIT_TIMEOUT).await;
        ledger.check(testbed.late_until).await;
        let lengths = [ledger.lengths(), chunked_lengths(&values)].concat();
        check_disks(&testbed.cluster, shape, &lengths, testbed.late_until).await;
        if shape == Shape::Coded {
            ledger.assert_coded(&testbed.cluster).await;
        }
        testbed.clean_up().await;
        println!("  {:?} in all", began.elapsed());
        let (times, took) = done.entry(fault).or_default();
        (*times, *took, requests) = (*times + 1, *took + began.elapsed(), requests + answered);
    }
    assert!(requests > 0, "clients were answered");
    for (fault, (times, took)) in &done {
        println!("{fault:?}: {times} times, {:?} each", *took / *times);
    }
    println!("seed {seed}: {requests} requests, {:?}", began.elapsed());
}
