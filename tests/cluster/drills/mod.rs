//! Operator drills: seeded runs that mix client load, faults and operator commands on small real file systems.
//!
//! After every step, an [`oracle`] counts the pieces on the disks, and these rules are checked:
//!
//! 1. The status claims no more tolerance than the weakest chunk or Raft group has.
//! 2. No request fails, except for a moment after a fault, and no acknowledged object is lost. Faults stay within the
//!    failures that the cluster guarantees to survive; commands are tried at any time.
//! 3. Following the status's [`advice`] leads back to `healthy`. After a fault of a [`host`], no node is restarted.
//!
//! One drill runs during an unfinished [`restore`].

mod advice;
mod host;
mod oracle;
mod restore;
mod site;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::Value;

use self::host::HostFault;
use self::oracle::PieceOracle;
use self::restore::PendingRestore;
use self::site::{CHUNK_LEN, DrillNodeState, DrillSite, only_awaits_restore};
use crate::harness::{TestS3Client, seeded_body, segment_files};
use crate::hung::FrozenFileSystem;

const BUCKET: &str = "drill";
/// The objects' sizes: inline, a short chunk, a long one, and long ones with a short tail.
const OBJECT_SIZES: [usize; 4] = [3_000, 40_000, CHUNK_LEN, 3 * CHUNK_LEN + 50_000];
const INLINE_LEN: usize = 16 << 10;
const MAX_OBJECTS: usize = 80;
const MAX_NODES: usize = 8;
/// How long the nodes may take to notice a fault.
const DETECTION_DELAY: Duration = Duration::from_secs(5);
/// For how long after a fault a request may have to be repeated.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// The settings of a drill's cluster.
#[derive(Debug, Clone, Copy)]
struct DrillLayout {
    nodes: usize,
    redundancy: &'static str,
    failures: usize,
    /// If set, the only fault of the drill.
    host_fault: Option<HostFault>,
    /// Whether the cluster awaits the chunks of a backup until the drill's end.
    is_restoring: bool,
}

const COPIES_LAYOUT: DrillLayout =
    DrillLayout { nodes: 4, redundancy: "copies", failures: 1, host_fault: None, is_restoring: false };
const CODED_LAYOUT: DrillLayout = DrillLayout { nodes: 6, redundancy: "4+2", ..COPIES_LAYOUT };
const TWO_FAILURES_LAYOUT: DrillLayout = DrillLayout { failures: 2, ..CODED_LAYOUT };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DrillStep {
    ClientLoad,
    StopNode,
    DestroyDisk,
    FillDisk,
    SlowDisk,
    SlowLink,
    LoseSegments,
    FlipBits,
    Host(HostFault),
    AddNode,
    DrainNode,
    RemoveNode,
    ChangeRedundancy,
    FollowAdvice,
    RestoreObjects,
    InspectRestore,
}

const FAULT_STEPS: [DrillStep; 7] = [
    DrillStep::StopNode,
    DrillStep::DestroyDisk,
    DrillStep::FillDisk,
    DrillStep::SlowDisk,
    DrillStep::SlowLink,
    DrillStep::LoseSegments,
    DrillStep::FlipBits,
];
const COMMAND_STEPS: [DrillStep; 4] =
    [DrillStep::AddNode, DrillStep::DrainNode, DrillStep::RemoveNode, DrillStep::ChangeRedundancy];

struct OperatorDrill {
    site: DrillSite,
    s3: TestS3Client,
    layout: DrillLayout,
    rng: StdRng,
    /// The length of each acknowledged object, by the number that is its key and the seed of its bytes.
    objects: BTreeMap<u64, usize>,
    next_key: u64,
    /// The faults and forced removals since the cluster was last healthy.
    fault_count: usize,
    last_fault: Option<Instant>,
    /// The faults of hosts that have not ended, each with its node.
    host_faults: Vec<(HostFault, usize)>,
    restore: Option<PendingRestore>,
}

impl OperatorDrill {
    async fn start(layout: DrillLayout, seed: u64) -> Option<Self> {
        println!("seed {seed}, {layout:?}");
        let failures = layout.failures.to_string();
        let redundancy = ["--redundancy", layout.redundancy, "--failures", &failures];
        let restore = if layout.is_restoring { Some(PendingRestore::with_new_backup().await) } else { None };
        let prepare_node = layout.host_fault.map(HostFault::node_setup).unwrap_or(|_| {});
        let Some(site) = DrillSite::start(layout.nodes, &redundancy, prepare_node, restore.as_ref()).await else {
            eprintln!("skipped: a file system image cannot be mounted here");
            return None;
        };
        let s3 = site.cluster.s3();
        let rng = StdRng::seed_from_u64(seed);
        if restore.is_none() {
            s3.create_bucket(BUCKET).await;
        }
        Some(Self {
            site,
            s3,
            layout,
            rng,
            objects: BTreeMap::new(),
            next_key: 0,
            fault_count: 0,
            last_fault: None,
            host_faults: Vec::new(),
            restore,
        })
    }

    fn choose_step(&mut self) -> DrillStep {
        let steps: &[DrillStep] = match self.rng.random_range(0..10) {
            0..3 if self.fault_count < self.layout.failures => match self.layout.host_fault {
                Some(fault) => return DrillStep::Host(fault),
                None => &FAULT_STEPS,
            },
            3..6 => &COMMAND_STEPS,
            6..8 => &[DrillStep::FollowAdvice],
            _ if self.restore.is_some() => &[DrillStep::RestoreObjects, DrillStep::InspectRestore],
            _ => &[DrillStep::ClientLoad],
        };
        *steps.choose(&mut self.rng).expect("a step")
    }

    async fn run_step(&mut self, step: DrillStep) {
        let target =
            *self.site.members_in_state(DrillNodeState::Running).choose(&mut self.rng).expect("a running node");
        println!("{step:?} {target}");
        match step {
            DrillStep::ClientLoad => {}
            DrillStep::RestoreObjects => self.restore_some_objects().await,
            DrillStep::InspectRestore => self.inspect_restore().await,
            DrillStep::FollowAdvice => self.follow_advice_until_healthy().await,
            DrillStep::Host(_) => self.inject_fault(step, target).await,
            _ if FAULT_STEPS.contains(&step) => self.inject_fault(step, target).await,
            _ => self.run_operator_command(step, target).await,
        }
        self.run_client_load().await;
        self.check_status().await;
    }

    async fn inject_fault(&mut self, fault: DrillStep, target: usize) {
        let site = &mut self.site;
        match fault {
            DrillStep::StopNode => site.stop_node(target, DrillNodeState::Stopped),
            DrillStep::DestroyDisk => site.stop_node(target, DrillNodeState::Destroyed),
            DrillStep::FillDisk => site.members[target].fill_disk(),
            DrillStep::SlowLink => site.cluster.network.limit_rate(target, 250 << 10),
            DrillStep::LoseSegments => site.members[target].delete_segments(),
            DrillStep::Host(fault) => {
                fault.inject(&site.cluster, target, &mut self.rng).await;
                self.host_faults.push((fault, target));
            }
            DrillStep::SlowDisk => {
                let _frozen = FrozenFileSystem::freeze(&site.members[target].volume);
                (self.fault_count, self.last_fault) = (self.fault_count + 1, Some(Instant::now()));
                tokio::join!(self.run_client_load(), tokio::time::sleep(DETECTION_DELAY));
                return;
            }
            _ => {
                // Silent damage counts once a read has met it.
                site.members[target].flip_bits(&mut self.rng);
                site.cluster.run_cli(&["fsck", "--verify"]).await;
            }
        }
        (self.fault_count, self.last_fault) = (self.fault_count + 1, Some(Instant::now()));
        if !matches!(fault, DrillStep::FlipBits | DrillStep::FillDisk) {
            tokio::join!(self.run_client_load(), tokio::time::sleep(DETECTION_DELAY));
        }
    }

    /// Runs a command, which the cluster may refuse.
    async fn run_operator_command(&mut self, command: DrillStep, target: usize) {
        let node = self.site.members[target].node_id.clone();
        let arguments = match command {
            DrillStep::AddNode if self.site.members_in_state(DrillNodeState::Running).len() >= MAX_NODES => return,
            DrillStep::AddNode => return self.site.add_node().await.expect("a file system is mounted"),
            DrillStep::DrainNode => ["node", "drain", &node].to_vec(),
            DrillStep::RemoveNode => ["node", "remove", &node, "--force"].to_vec(),
            _ => {
                let form = *["copies", "2+2", self.layout.redundancy].choose(&mut self.rng).expect("a form");
                ["config", "set", "redundancy", form].to_vec()
            }
        };
        match self.site.cluster.try_cli(&arguments).await {
            Ok(_) if command == DrillStep::RemoveNode => {
                self.site.stop_node(target, DrillNodeState::Removed);
                (self.fault_count, self.last_fault) = (self.fault_count + 1, Some(Instant::now()));
                tokio::time::sleep(DETECTION_DELAY).await;
            }
            Ok(_) => println!("  {}", arguments.join(" ")),
            Err(refusal) => println!("  refused: {}", refusal.trim()),
        }
    }

    /// Writes an object of each size, reads a few, and deletes the oldest.
    async fn run_client_load(&mut self) {
        for len in OBJECT_SIZES {
            let key = self.next_key;
            self.next_key += 1;
            self.assert_succeeds("PUT", key, async || {
                self.try_put(&format!("/{BUCKET}/{key}"), seeded_body(key, len)).await
            })
            .await;
            self.objects.insert(key, len);
        }
        let keys: Vec<u64> = self.objects.keys().copied().collect();
        for key in keys.choose_multiple(&mut self.rng, 4).copied().collect::<Vec<_>>() {
            self.assert_object_readable(key).await;
        }
        for key in keys.iter().take(keys.len().saturating_sub(MAX_OBJECTS)).copied() {
            self.objects.remove(&key);
            self.assert_succeeds("DELETE", key, async || match self.s3.try_delete(BUCKET, &key.to_string()).await {
                Ok(status) if status.is_success() => Ok(()),
                failure => Err(format!("{failure:?}")),
            })
            .await;
        }
    }

    async fn try_put(&self, path: &str, bytes: Vec<u8>) -> Result<(), String> {
        let response = self.s3.send("PUT", path, "", bytes).await.map_err(|error| error.to_string())?;
        if response.status().is_success() { Ok(()) } else { Err(response.text().await.unwrap_or_default()) }
    }

    async fn assert_object_readable(&self, key: u64) {
        self.assert_succeeds("GET", key, async || {
            let bytes = self.s3.try_get(BUCKET, &key.to_string()).await?;
            assert!(bytes == Some(seeded_body(key, self.objects[&key])), "object {key} is missing or wrong");
            Ok(())
        })
        .await;
    }

    /// Sends a request, and repeats it only shortly after a fault.
    async fn assert_succeeds(&self, method: &str, key: u64, request: impl AsyncFn() -> Result<(), String>) {
        loop {
            let is_failover = self.last_fault.is_some_and(|at| at.elapsed() < FAILOVER_TIMEOUT);
            let Err(error) = request().await else { return };
            if !is_failover {
                panic!("{method} {key} failed: {error}\n{}", self.site.cluster.run_cli(&["status"]).await.1);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Compares the status with the oracle, and returns the status.
    async fn check_status(&self) -> Value {
        let mut pieces = PieceOracle::default();
        let running = self.site.members_in_state(DrillNodeState::Running);
        let scan = |pieces: &mut PieceOracle| {
            for at in &running {
                for path in segment_files(&self.site.members[*at].directory()) {
                    pieces.scan_segment(*at, &std::fs::read(path).unwrap_or_default());
                }
            }
        };
        scan(&mut pieces);
        let status = self.site.cluster.status().await.expect("a status");
        if let Some(restore) = &self.restore {
            restore.assert_reported_in_status(&status);
        }
        let claimed = status["tolerance"]["disks"].as_u64().expect("a tolerance") as usize;
        let weakest = |pieces: &PieceOracle| {
            self.live_chunks().map(|(key, chunk)| (pieces.tolerated_disk_losses(&chunk), key)).min()
        };
        if weakest(&pieces).is_some_and(|(tolerance, _)| tolerance < Some(claimed)) {
            // Pieces were written or moved during the first scan.
            scan(&mut pieces);
        }
        if let Some((tolerance, key)) = weakest(&pieces) {
            assert!(tolerance >= Some(claimed), "a chunk of object {key} survives {tolerance:?} losses: {status:#}");
        }
        let is_running = |voter: &&Value| running.iter().any(|at| voter["disk"] == self.site.members[*at].disk_id);
        for voters in status["groups"].as_array().into_iter().flatten().filter_map(|group| group["voters"].as_array()) {
            let spare = voters.iter().filter(is_running).count().saturating_sub(voters.len() / 2 + 1);
            assert!(spare >= claimed, "a group survives {spare} losses: {status:#}");
        }
        status
    }

    /// Returns the hash of each chunk that the objects need, with an object's key.
    fn live_chunks(&self) -> impl Iterator<Item = (u64, oracle::OracleChunkHash)> {
        self.objects.iter().filter(|(_, len)| **len > INLINE_LEN).flat_map(|(key, len)| {
            let hashes: Vec<_> =
                seeded_body(*key, *len).chunks(CHUNK_LEN).map(|chunk| (*key, blake3::hash(chunk).into())).collect();
            hashes
        })
    }

    /// Follows the advice until the cluster is healthy and survives its failures again.
    async fn follow_advice_until_healthy(&mut self) {
        self.site.cluster.network.heal();
        for (fault, target) in self.host_faults.drain(..) {
            fault.revert(&self.site.cluster, target).await;
        }
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            let status = self.check_status().await;
            let has_acted = advice::follow_status_advice(&mut self.site, &status).await;
            let is_healthy = status["health"] == "healthy" || self.restore.is_some() && only_awaits_restore(&status);
            if !has_acted && is_healthy && status["tolerance"]["shortfall"].is_null() {
                break;
            }
            if Instant::now() > deadline {
                panic!("the advice does not lead back to healthy:\n{}", self.site.cluster.run_cli(&["status"]).await.1);
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        self.fault_count = 0;
    }

    async fn finish(mut self) {
        self.follow_advice_until_healthy().await;
        self.finish_restore().await;
        for key in self.objects.keys() {
            self.assert_object_readable(*key).await;
        }
    }
}

/// Runs `CAIRN_DRILL_STEPS` steps, by default a few, that are drawn from `CAIRN_FAULT_SEED` or else `seed`.
async fn run_seeded_drill(layout: DrillLayout, seed: u64) {
    let env_number = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>().expect("a number"));
    let Some(mut drill) = OperatorDrill::start(layout, env_number("CAIRN_FAULT_SEED").unwrap_or(seed)).await else {
        return;
    };
    let steps = cairn_storage_testing::default_or_full(4, if layout.is_restoring { 100 } else { 25 });
    for number in 0..env_number("CAIRN_DRILL_STEPS").unwrap_or(steps) {
        print!("{number}: ");
        let step = drill.choose_step();
        drill.run_step(step).await;
    }
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_is_accurate_in_a_drill_with_copies() {
    run_seeded_drill(COPIES_LAYOUT, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_status_is_accurate_in_a_drill_with_erasure_coding() {
    run_seeded_drill(CODED_LAYOUT, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_status_is_accurate_in_a_drill_with_two_failures() {
    run_seeded_drill(TWO_FAILURES_LAYOUT, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_status_is_accurate_in_a_drill_during_an_unfinished_restore() {
    run_seeded_drill(DrillLayout { is_restoring: true, ..CODED_LAYOUT }, 9).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_a_full_log() {
    run_seeded_drill(DrillLayout { host_fault: Some(HostFault::FullLog), ..COPIES_LAYOUT }, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_a_blocked_log() {
    run_seeded_drill(DrillLayout { host_fault: Some(HostFault::BlockedLog), ..COPIES_LAYOUT }, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_exhausted_descriptors() {
    run_seeded_drill(DrillLayout { host_fault: Some(HostFault::NoDescriptors), ..COPIES_LAYOUT }, 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_a_one_way_firewall() {
    run_seeded_drill(DrillLayout { host_fault: Some(HostFault::Firewall), ..COPIES_LAYOUT }, 7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_a_wrong_clock() {
    if super::clock::find_libfaketime().is_none() {
        return eprintln!("skipped: libfaketime is not installed");
    }
    run_seeded_drill(DrillLayout { host_fault: Some(HostFault::WrongClock), ..COPIES_LAYOUT }, 8).await;
}
