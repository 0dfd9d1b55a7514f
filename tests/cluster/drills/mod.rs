//! Operator drills: seeded runs that mix client load, faults and operator commands on small real file systems.
//!
//! After every step, an [`oracle`] counts the pieces on the disks, and these rules are checked:
//!
//! 1. The status claims no more tolerance than the weakest chunk or Raft group has.
//! 2. No request fails, except for a moment after a fault, and no acknowledged object is lost. Faults stay within the
//!    failures that the cluster promises to survive; commands are tried at any time.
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
use self::oracle::Pieces;
use self::restore::Restore;
use self::site::{CHUNK, Site, State, only_awaits_restore};
use crate::harness::{S3, body, segments};
use crate::hung::Frozen;

const BUCKET: &str = "drill";
/// The objects' sizes: inline, a short chunk, a long one, and long ones with a short tail.
const SIZES: [usize; 4] = [3_000, 40_000, CHUNK, 3 * CHUNK + 50_000];
const INLINE_LEN: usize = 16 << 10;
const MAX_OBJECTS: usize = 80;
const MAX_NODES: usize = 8;
/// How long the nodes may take to notice a fault.
const DETECTION: Duration = Duration::from_secs(5);
/// For how long after a fault a request may have to be repeated.
const FAILOVER: Duration = Duration::from_secs(20);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// The settings of a drill's cluster.
#[derive(Debug, Clone, Copy)]
struct Layout {
    nodes: usize,
    redundancy: &'static str,
    failures: usize,
    /// If set, the only fault of the drill.
    host_fault: Option<HostFault>,
    /// Whether the cluster awaits the chunks of a backup until the drill's end.
    is_restoring: bool,
}

const COPIES: Layout = Layout { nodes: 4, redundancy: "copies", failures: 1, host_fault: None, is_restoring: false };
const CODED: Layout = Layout { nodes: 6, redundancy: "4+2", ..COPIES };
const TWO_FAILURES: Layout = Layout { failures: 2, ..CODED };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Load,
    Stop,
    Destroy,
    Fill,
    SlowDisk,
    SlowLink,
    LoseSegments,
    FlipBits,
    Host(HostFault),
    Add,
    Drain,
    Remove,
    Convert,
    FollowAdvice,
    RestoreSome,
    InspectRestore,
}

const FAULTS: [Step; 7] =
    [Step::Stop, Step::Destroy, Step::Fill, Step::SlowDisk, Step::SlowLink, Step::LoseSegments, Step::FlipBits];
const COMMANDS: [Step; 4] = [Step::Add, Step::Drain, Step::Remove, Step::Convert];

struct Drill {
    site: Site,
    s3: S3,
    layout: Layout,
    random: StdRng,
    /// The length of each acknowledged object, by the number that is its key and the seed of its bytes.
    objects: BTreeMap<u64, usize>,
    next_key: u64,
    /// The faults and forced removals since the cluster was last healthy.
    faults: usize,
    last_fault: Option<Instant>,
    /// The faults of hosts that have not ended, each with its node.
    host_faults: Vec<(HostFault, usize)>,
    restore: Option<Restore>,
}

impl Drill {
    async fn start(layout: Layout, seed: u64) -> Option<Self> {
        println!("seed {seed}, {layout:?}");
        let failures = layout.failures.to_string();
        let redundancy = ["--redundancy", layout.redundancy, "--failures", &failures];
        let restore = if layout.is_restoring { Some(Restore::back_up().await) } else { None };
        let prepare_node = layout.host_fault.map(HostFault::preparation).unwrap_or(|_| {});
        let Some(site) = Site::start(layout.nodes, &redundancy, prepare_node, restore.as_ref()).await else {
            eprintln!("skipped: a file system image cannot be mounted here");
            return None;
        };
        let (s3, random) = (site.cluster.s3(), StdRng::seed_from_u64(seed));
        if restore.is_none() {
            s3.create_bucket(BUCKET).await;
        }
        Some(Self {
            site,
            s3,
            layout,
            random,
            objects: BTreeMap::new(),
            next_key: 0,
            faults: 0,
            last_fault: None,
            host_faults: Vec::new(),
            restore,
        })
    }

    fn draw(&mut self) -> Step {
        let steps: &[Step] = match self.random.random_range(0..10) {
            0..3 if self.faults < self.layout.failures => match self.layout.host_fault {
                Some(fault) => return Step::Host(fault),
                None => &FAULTS,
            },
            3..6 => &COMMANDS,
            6..8 => &[Step::FollowAdvice],
            _ if self.restore.is_some() => &[Step::RestoreSome, Step::InspectRestore],
            _ => &[Step::Load],
        };
        *steps.choose(&mut self.random).expect("a step")
    }

    async fn take(&mut self, step: Step) {
        let target = *self.site.in_state(State::Running).choose(&mut self.random).expect("a running node");
        println!("{step:?} {target}");
        match step {
            Step::Load => {}
            Step::RestoreSome => self.restore_some().await,
            Step::InspectRestore => self.inspect_restore().await,
            Step::FollowAdvice => self.recover().await,
            Step::Host(_) => self.inject(step, target).await,
            _ if FAULTS.contains(&step) => self.inject(step, target).await,
            _ => self.command(step, target).await,
        }
        self.load().await;
        self.check().await;
    }

    async fn inject(&mut self, fault: Step, target: usize) {
        let site = &mut self.site;
        match fault {
            Step::Stop => site.stop(target, State::Stopped),
            Step::Destroy => site.stop(target, State::Destroyed),
            Step::Fill => site.members[target].fill(),
            Step::SlowLink => site.cluster.network.limit_rate(target, 250 << 10),
            Step::LoseSegments => site.members[target].delete_segments(),
            Step::Host(fault) => {
                fault.begin(&site.cluster, target, &mut self.random).await;
                self.host_faults.push((fault, target));
            }
            Step::SlowDisk => {
                let _frozen = Frozen::freeze(&site.members[target].volume);
                (self.faults, self.last_fault) = (self.faults + 1, Some(Instant::now()));
                tokio::join!(self.load(), tokio::time::sleep(DETECTION));
                return;
            }
            _ => {
                // Silent damage counts once a read has met it.
                site.members[target].flip_bits(&mut self.random);
                site.cluster.run(&["fsck", "--verify"]).await;
            }
        }
        (self.faults, self.last_fault) = (self.faults + 1, Some(Instant::now()));
        if !matches!(fault, Step::FlipBits | Step::Fill) {
            tokio::join!(self.load(), tokio::time::sleep(DETECTION));
        }
    }

    /// Runs a command, which the cluster may refuse.
    async fn command(&mut self, command: Step, target: usize) {
        let node = self.site.members[target].node_id.clone();
        let words = match command {
            Step::Add if self.site.in_state(State::Running).len() >= MAX_NODES => return,
            Step::Add => return self.site.add().await.expect("a file system is mounted"),
            Step::Drain => ["node", "drain", &node].to_vec(),
            Step::Remove => ["node", "remove", &node, "--force"].to_vec(),
            _ => {
                let form = *["copies", "2+2", self.layout.redundancy].choose(&mut self.random).expect("a form");
                ["config", "set", "redundancy", form].to_vec()
            }
        };
        match self.site.cluster.command(&words).await {
            Ok(_) if command == Step::Remove => {
                self.site.stop(target, State::Removed);
                (self.faults, self.last_fault) = (self.faults + 1, Some(Instant::now()));
                tokio::time::sleep(DETECTION).await;
            }
            Ok(_) => println!("  {}", words.join(" ")),
            Err(refusal) => println!("  refused: {}", refusal.trim()),
        }
    }

    /// Writes an object of each size, reads a few, and deletes the oldest.
    async fn load(&mut self) {
        for len in SIZES {
            let key = self.next_key;
            self.next_key += 1;
            self.must("PUT", key, async || self.put(&format!("/{BUCKET}/{key}"), body(key, len)).await).await;
            self.objects.insert(key, len);
        }
        let keys: Vec<u64> = self.objects.keys().copied().collect();
        for key in keys.choose_multiple(&mut self.random, 4).copied().collect::<Vec<_>>() {
            self.read(key).await;
        }
        for key in keys.iter().take(keys.len().saturating_sub(MAX_OBJECTS)).copied() {
            self.objects.remove(&key);
            self.must("DELETE", key, async || match self.s3.try_delete(BUCKET, &key.to_string()).await {
                Ok(status) if status.is_success() => Ok(()),
                failure => Err(format!("{failure:?}")),
            })
            .await;
        }
    }

    async fn put(&self, path: &str, bytes: Vec<u8>) -> Result<(), String> {
        let response = self.s3.send("PUT", path, "", bytes).await.map_err(|error| error.to_string())?;
        if response.status().is_success() { Ok(()) } else { Err(response.text().await.unwrap_or_default()) }
    }

    async fn read(&self, key: u64) {
        self.must("GET", key, async || {
            let bytes = self.s3.try_get(BUCKET, &key.to_string()).await?;
            assert!(bytes == Some(body(key, self.objects[&key])), "object {key} is missing or wrong");
            Ok(())
        })
        .await;
    }

    /// Sends a request, and repeats it only shortly after a fault.
    async fn must(&self, method: &str, key: u64, request: impl AsyncFn() -> Result<(), String>) {
        loop {
            let is_failover = self.last_fault.is_some_and(|at| at.elapsed() < FAILOVER);
            let Err(error) = request().await else { return };
            if !is_failover {
                panic!("{method} {key} failed: {error}\n{}", self.site.cluster.run(&["status"]).await.1);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Compares the status with the oracle, and returns the status.
    async fn check(&self) -> Value {
        let (mut pieces, running) = (Pieces::default(), self.site.in_state(State::Running));
        let scan = |pieces: &mut Pieces| {
            for at in &running {
                for path in segments(&self.site.members[*at].directory()) {
                    pieces.scan(*at, &std::fs::read(path).unwrap_or_default());
                }
            }
        };
        scan(&mut pieces);
        let status = self.site.cluster.status().await.expect("a status");
        if let Some(restore) = &self.restore {
            restore.check(&status);
        }
        let claimed = status["tolerance"]["disks"].as_u64().expect("a tolerance") as usize;
        let weakest = |pieces: &Pieces| self.chunks().map(|(key, chunk)| (pieces.tolerance(&chunk), key)).min();
        if weakest(&pieces).is_some_and(|(tolerance, _)| tolerance < Some(claimed)) {
            // Pieces were written or moved during the first scan.
            scan(&mut pieces);
        }
        if let Some((tolerance, key)) = weakest(&pieces) {
            assert!(tolerance >= Some(claimed), "a chunk of object {key} survives {tolerance:?} losses: {status:#}");
        }
        let runs = |voter: &&Value| running.iter().any(|at| voter["disk"] == self.site.members[*at].disk_id);
        for voters in status["groups"].as_array().into_iter().flatten().filter_map(|group| group["voters"].as_array()) {
            let spare = voters.iter().filter(runs).count().saturating_sub(voters.len() / 2 + 1);
            assert!(spare >= claimed, "a group survives {spare} losses: {status:#}");
        }
        status
    }

    /// Returns the hash of each chunk that the objects need, with an object's key.
    fn chunks(&self) -> impl Iterator<Item = (u64, oracle::Hash)> {
        self.objects.iter().filter(|(_, len)| **len > INLINE_LEN).flat_map(|(key, len)| {
            let hashes: Vec<_> =
                body(*key, *len).chunks(CHUNK).map(|chunk| (*key, blake3::hash(chunk).into())).collect();
            hashes
        })
    }

    /// Follows the advice until the cluster is healthy and survives its failures again.
    async fn recover(&mut self) {
        self.site.cluster.network.heal();
        for (fault, target) in self.host_faults.drain(..) {
            fault.end(&self.site.cluster, target).await;
        }
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            let status = self.check().await;
            let has_acted = advice::follow(&mut self.site, &status).await;
            let is_healthy = status["health"] == "healthy" || self.restore.is_some() && only_awaits_restore(&status);
            if !has_acted && is_healthy && status["tolerance"]["shortfall"].is_null() {
                break;
            }
            if Instant::now() > deadline {
                panic!("the advice does not lead back to healthy:\n{}", self.site.cluster.run(&["status"]).await.1);
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        self.faults = 0;
    }

    async fn finish(mut self) {
        self.recover().await;
        self.finish_restore().await;
        for key in self.objects.keys() {
            self.read(*key).await;
        }
    }
}

/// Runs `CAIRN_DRILL_STEPS` steps, by default a few, that are drawn from `CAIRN_FAULT_SEED` or else `seed`.
async fn seeded(layout: Layout, seed: u64) {
    let setting = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>().expect("a number"));
    let Some(mut drill) = Drill::start(layout, setting("CAIRN_FAULT_SEED").unwrap_or(seed)).await else { return };
    let steps = cairn_storage_testing::scaled(4, if layout.is_restoring { 100 } else { 25 });
    for number in 0..setting("CAIRN_DRILL_STEPS").unwrap_or(steps) {
        print!("{number}: ");
        let step = drill.draw();
        drill.take(step).await;
    }
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_is_true_in_a_drill_with_copies() {
    seeded(COPIES, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_status_is_true_in_a_drill_with_erasure_coding() {
    seeded(CODED, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_status_is_true_in_a_drill_with_two_failures() {
    seeded(TWO_FAILURES, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_status_is_true_in_a_drill_during_an_unfinished_restore() {
    seeded(Layout { is_restoring: true, ..CODED }, 9).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_a_full_log() {
    seeded(Layout { host_fault: Some(HostFault::FullLog), ..COPIES }, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_a_blocked_log() {
    seeded(Layout { host_fault: Some(HostFault::BlockedLog), ..COPIES }, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_exhausted_descriptors() {
    seeded(Layout { host_fault: Some(HostFault::NoDescriptors), ..COPIES }, 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_a_one_way_firewall() {
    seeded(Layout { host_fault: Some(HostFault::Firewall), ..COPIES }, 7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_recovers_from_a_wrong_clock() {
    if super::clock::library().is_none() {
        return eprintln!("skipped: libfaketime is not installed");
    }
    seeded(Layout { host_fault: Some(HostFault::WrongClock), ..COPIES }, 8).await;
}
