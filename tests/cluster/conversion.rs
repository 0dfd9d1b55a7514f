//! Converts stored data between copies and erasure coding under load, with faults during each conversion.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;

use super::workload::retry_until_ok;
use super::{Cluster, end, log};
use crate::harness::{S3, body, cairn, cairn_at, eventually, extents, segments};

const TIMEOUT: Duration = Duration::from_secs(180);
const BUCKET: &str = "converted";
const ARGUMENTS: &[&str] = &["--gc-grace", "2s", "--reserve", "64MiB", "--metadata-groups", "2"];
/// The length of the objects that are written during a conversion: enough for four data shards.
const FRESH_LEN: usize = 300_000;
/// The space allowed for the workload's objects, in bytes.
const SLACK: f64 = (4 << 20) as f64;

/// A cluster with objects that never change.
struct Drill {
    cluster: Cluster,
    objects: u64,
    object_len: usize,
}

impl Drill {
    async fn write(mut cluster: Cluster, objects: u64, object_len: usize) -> Self {
        start_default_gateway(&mut cluster).await;
        let s3 = cluster.s3();
        s3.create_bucket(BUCKET).await;
        for object in 0..objects {
            put(&s3, &object.to_string(), body(object, object_len)).await;
        }
        cluster.wait_until_healthy(TIMEOUT).await;
        Self { cluster, objects, object_len }
    }

    /// Starts a conversion to `form`, and clients that read the stored objects and write new ones meanwhile.
    async fn start_conversion(&self, form: &str) -> Load {
        let (s3, objects, object_len) = (self.cluster.s3(), self.objects, self.object_len);
        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = stop.clone();
        let client = tokio::spawn(async move {
            let mut written = Vec::new();
            for turn in (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                let object = turn % objects;
                if let Ok(found) = s3.try_get(BUCKET, &object.to_string()).await {
                    assert!(found == Some(body(object, object_len)), "object {object} during the conversion");
                }
                let seed: u64 = rand::random();
                let status = s3.try_put(BUCKET, &fresh_key(seed), body(seed, FRESH_LEN)).await;
                written.push((seed, status.is_ok_and(|status| status.is_success())));
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
            written
        });
        let change = async || self.cluster.command(&["config", "set", "redundancy", form, "--yes"]).await.is_ok();
        eventually("the redundancy is changed", TIMEOUT, change).await;
        eventually("the conversion is under way", TIMEOUT, async || self.pieces_left().await > 0).await;
        Load { stop, client }
    }

    /// Returns the number of pieces that the status shows as unconverted; 0 without a conversion.
    async fn pieces_left(&self) -> u64 {
        let status = retry_until_ok(async || self.cluster.status().await.ok_or_else(|| "no status".to_owned())).await;
        status["conversion"]["pieces_left"].as_u64().unwrap_or(0)
    }

    /// Restarts stopped nodes. A conversion that is unfinished afterwards was under way when they stopped.
    async fn restart_during_conversion(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.cluster.restart(*node));
        let (all, drill) = (self.cluster.nodes.len(), &*self);
        eventually("the fault interrupted the conversion", TIMEOUT, async || {
            drill.cluster.disks_up().await == all && drill.pieces_left().await > 0
        })
        .await;
    }

    /// Waits for the conversion, then checks all objects, and that the disks store `overhead` bytes for each byte.
    async fn finish_conversion(&self, load: Load, form: &str, overhead: f64) {
        let (cluster, s3) = (&self.cluster, self.cluster.s3());
        cluster.wait_until(TIMEOUT, |status| status["redundancy"] == form && status["conversion"].is_null()).await;
        load.stop.store(true, Ordering::Relaxed);
        let written = load.client.await.expect("the client does not panic");
        assert!(written.iter().any(|(_, is_acknowledged)| *is_acknowledged), "no write succeeded");
        for (seed, is_acknowledged) in written {
            let key = fresh_key(seed);
            let found = retry_until_ok(async || s3.try_get(BUCKET, &key).await).await;
            assert!(found == Some(body(seed, FRESH_LEN)) || (found.is_none() && !is_acknowledged), "{key}");
            let delete = async || s3.try_delete(BUCKET, &key).await.is_ok_and(|status| status.is_success());
            eventually("the object is deleted", TIMEOUT, delete).await;
        }
        cluster.wait_until_healthy(TIMEOUT).await;
        let expected = self.objects as f64 * self.object_len as f64 * overhead;
        eventually("the old form's space is free", TIMEOUT, async || self.allocated() < expected * 1.03 + SLACK).await;
        assert!(self.allocated() >= expected * 0.99, "{} bytes are too few for {form}", self.allocated());
        for object in 0..self.objects {
            let found = retry_until_ok(async || s3.try_get(BUCKET, &object.to_string()).await).await;
            assert!(found == Some(body(object, self.object_len)), "object {object} as {form}");
        }
        eventually("fsck is clean", TIMEOUT, async || cluster.run(&["fsck", "--verify"]).await.0 == 0).await;
    }

    /// Returns the bytes of all segment files that are not holes.
    fn allocated(&self) -> f64 {
        let files = self.cluster.nodes.iter().flat_map(|node| segments(&node.directory.join("disk")));
        files.filter_map(|file| data_len(&file)).sum::<u64>() as f64
    }
}

/// Returns the bytes that a file occupies, without the space preallocated beyond its end.
fn data_len(path: &Path) -> Option<u64> {
    let file = File::open(path).ok()?;
    let len: u64 = extents(&file).iter().map(|extent| extent.end - extent.start).sum();
    // A file system that cannot find holes reports none.
    Some(len.min(file.metadata().ok()?.blocks() * 512))
}

/// A client that returns the seed of each object that it wrote, and whether the write was acknowledged.
struct Load {
    stop: Arc<AtomicBool>,
    client: JoinHandle<Vec<(u64, bool)>>,
}

fn fresh_key(seed: u64) -> String {
    format!("fresh-{seed}")
}

async fn put(s3: &S3, key: &str, bytes: Vec<u8>) {
    let put = async || s3.try_put(BUCKET, key, bytes.clone()).await.is_ok_and(|status| status.is_success());
    eventually("a write is acknowledged", TIMEOUT, put).await;
}

/// Replaces the harness's gateway, whose chunks are too short to be coded, with one that writes full-size chunks.
async fn start_default_gateway(cluster: &mut Cluster) {
    if let Some(mut gateway) = cluster.gateway.take() {
        end(&mut gateway);
    }
    let mut command = cluster.binary.as_ref().map_or_else(cairn, cairn_at);
    command.arg("gateway").args(["--listen", &format!("127.0.0.1:{}", cluster.s3_port)]);
    command.args(["--join", &cluster.addresses().join(",")]);
    command.stdout(Stdio::null()).stderr(log(&cluster.directory.path().join("gateway.log")));
    cluster.gateway = Some(command.spawn().expect("the gateway starts"));
    cluster.wait_until_ready(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_copies_convert_to_shards_and_back_while_nodes_are_killed() {
    // At this rate a conversion takes four seconds or more, so the kill lands during it.
    let cluster = Cluster::start(4, &[ARGUMENTS, &["--repair-rate", "1MiB"]].concat()).await;
    let mut drill = Drill::write(cluster, 20, 1 << 20).await;
    for (node, form, overhead) in [(3, "2+2", 2.0), (1, "copies", 3.0)] {
        let load = drill.start_conversion(form).await;
        drill.cluster.kill(node);
        drill.restart_during_conversion(&[node]).await;
        drill.finish_conversion(load, form, overhead).await;
    }
}

/// It builds the old binary, so only `make test-full` runs it.
mod full {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;
    use crate::cluster::mixed_releases::{RELEASE_0_2, old_binary};
    use crate::cluster::power::Power;
    use crate::cluster::workload::Workload;

    const NODES: usize = 6;

    #[tokio::test(flavor = "multi_thread")]
    async fn data_of_an_old_release_converts_through_two_schemes_and_back_despite_kills_and_power_cuts() {
        let cluster = Cluster::start_release(&old_binary(&RELEASE_0_2), NODES, ARGUMENTS).await;
        let mut drill = Drill::write(cluster, 16, 16 << 20).await;
        let all: Vec<usize> = (0..NODES).collect();
        all.iter().for_each(|node| drill.cluster.kill(*node));
        let mut power = Power::install(&drill.cluster);
        if power.is_none() {
            eprintln!("skipped: power cuts during conversion need the right to mount FUSE file systems");
        }
        for node in 0..NODES {
            drill.cluster.nodes[node].binary = None;
            // At this rate a conversion takes over half a minute, so the faults land during it.
            drill.cluster.nodes[node].arguments.extend(["--repair-rate", "1MiB"].map(str::to_owned));
            drill.cluster.restart(node);
        }
        drill.cluster.binary = None;
        start_default_gateway(&mut drill.cluster).await;
        let finish = async || drill.cluster.command(&["upgrade", "finish"]).await.is_ok();
        eventually("the upgrade is finished", TIMEOUT, finish).await;

        let mut random = StdRng::seed_from_u64(1);
        let mut values = Workload::start(drill.cluster.s3(), 0).await.end().await;
        for (step, (form, overhead)) in [("2+2", 2.0), ("4+2", 1.5), ("copies", 3.0)].into_iter().enumerate() {
            let load = drill.start_conversion(form).await;
            let workload = Workload::resume(drill.cluster.s3(), step as u64 + 1, values);
            drill.cluster.kill(step);
            drill.restart_during_conversion(&[step]).await;
            for nodes in [&all[step + 1..step + 3], &all[..]] {
                match &mut power {
                    Some(power) => power.cut(&mut drill.cluster, nodes, &mut random),
                    None => nodes.iter().for_each(|node| drill.cluster.kill(*node)),
                }
                drill.restart_during_conversion(nodes).await;
            }
            values = workload.end().await;
            drill.finish_conversion(load, form, overhead).await;
        }
        // The nodes must stop before their volumes are unmounted.
        drop(drill);
    }
}
