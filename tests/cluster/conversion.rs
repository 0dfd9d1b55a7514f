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
use super::{TestCluster, kill_and_wait, open_log_file};
use crate::harness::{
    TestS3Client, cairn_command, cairn_command_for, data_extents, eventually, seeded_body, segment_files,
};

const TIMEOUT: Duration = Duration::from_secs(180);
const BUCKET: &str = "converted";
const ARGUMENTS: &[&str] = &["--gc-grace", "2s", "--reserve", "64MiB", "--metadata-groups", "2"];
/// The length of the objects that are written during a conversion: enough for four data shards.
const NEW_OBJECT_LEN: usize = 300_000;
/// The space allowed for the workload's objects, in bytes.
const SLACK_BYTES: f64 = (4 << 20) as f64;

/// A cluster with objects that never change.
struct ConversionDrill {
    cluster: TestCluster,
    object_count: u64,
    object_len: usize,
}

impl ConversionDrill {
    async fn with_objects(mut cluster: TestCluster, object_count: u64, object_len: usize) -> Self {
        start_default_gateway(&mut cluster).await;
        let s3 = cluster.s3();
        s3.create_bucket(BUCKET).await;
        for object in 0..object_count {
            put_with_retries(&s3, &object.to_string(), seeded_body(object, object_len)).await;
        }
        cluster.wait_until_healthy(TIMEOUT).await;
        Self { cluster, object_count, object_len }
    }

    /// Starts a conversion to `form`, and clients that read the stored objects and write new ones meanwhile.
    async fn start_conversion(&self, form: &str) -> ConversionClient {
        let s3 = self.cluster.s3();
        let object_count = self.object_count;
        let object_len = self.object_len;
        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut written = Vec::new();
            for iteration in (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                let object = iteration % object_count;
                if let Ok(stored) = s3.try_get(BUCKET, &object.to_string()).await {
                    assert!(stored == Some(seeded_body(object, object_len)), "object {object} during the conversion");
                }
                let seed: u64 = rand::random();
                let status = s3.try_put(BUCKET, &new_object_key(seed), seeded_body(seed, NEW_OBJECT_LEN)).await;
                written.push((seed, status.is_ok_and(|status| status.is_success())));
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
            written
        });
        let change = async || self.cluster.try_cli(&["config", "set", "redundancy", form, "--yes"]).await.is_ok();
        eventually("the redundancy is changed", TIMEOUT, change).await;
        eventually("the conversion is under way", TIMEOUT, async || self.unconverted_pieces().await > 0).await;
        ConversionClient { stop, task }
    }

    /// Returns the number of pieces that the status shows as unconverted; 0 without a conversion.
    async fn unconverted_pieces(&self) -> u64 {
        let status = retry_until_ok(async || self.cluster.status().await.ok_or_else(|| "no status".to_owned())).await;
        status["conversion"]["pieces_left"].as_u64().unwrap_or(0)
    }

    /// Restarts stopped nodes. A conversion that is unfinished afterwards was under way when they stopped.
    async fn restart_during_conversion(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.cluster.restart(*node));
        let all_nodes = self.cluster.nodes.len();
        let drill = &*self;
        eventually("the fault interrupted the conversion", TIMEOUT, async || {
            drill.cluster.count_disks_up().await == all_nodes && drill.unconverted_pieces().await > 0
        })
        .await;
    }

    /// Waits for the conversion, then checks all objects, and that the disks store `overhead` bytes for each byte.
    async fn finish_conversion(&self, load: ConversionClient, form: &str, overhead: f64) {
        let cluster = &self.cluster;
        let s3 = self.cluster.s3();
        cluster.wait_for_status(TIMEOUT, |status| status["redundancy"] == form && status["conversion"].is_null()).await;
        load.stop.store(true, Ordering::Relaxed);
        let written = load.task.await.expect("the client does not panic");
        assert!(written.iter().any(|(_, is_acknowledged)| *is_acknowledged), "no write succeeded");
        for (seed, is_acknowledged) in written {
            let key = new_object_key(seed);
            let stored = retry_until_ok(async || s3.try_get(BUCKET, &key).await).await;
            assert!(
                stored == Some(seeded_body(seed, NEW_OBJECT_LEN)) || (stored.is_none() && !is_acknowledged),
                "{key}"
            );
            let delete = async || s3.try_delete(BUCKET, &key).await.is_ok_and(|status| status.is_success());
            eventually("the object is deleted", TIMEOUT, delete).await;
        }
        cluster.wait_until_healthy(TIMEOUT).await;
        let expected = self.object_count as f64 * self.object_len as f64 * overhead;
        eventually("the old form's space is free", TIMEOUT, async || {
            self.allocated_bytes() < expected * 1.03 + SLACK_BYTES
        })
        .await;
        assert!(self.allocated_bytes() >= expected * 0.99, "{} bytes are too few for {form}", self.allocated_bytes());
        for object in 0..self.object_count {
            let stored = retry_until_ok(async || s3.try_get(BUCKET, &object.to_string()).await).await;
            assert!(stored == Some(seeded_body(object, self.object_len)), "object {object} as {form}");
        }
        eventually("fsck is clean", TIMEOUT, async || cluster.run_cli(&["fsck", "--verify"]).await.0 == 0).await;
    }

    /// Returns the bytes of all segment files that are not holes.
    fn allocated_bytes(&self) -> f64 {
        let files = self.cluster.nodes.iter().flat_map(|node| segment_files(&node.directory.join("disk")));
        files.filter_map(|file| allocated_len(&file)).sum::<u64>() as f64
    }
}

/// Returns the bytes that a file occupies, without the space preallocated beyond its end.
fn allocated_len(path: &Path) -> Option<u64> {
    let file = File::open(path).ok()?;
    let len: u64 = data_extents(&file).iter().map(|extent| extent.end - extent.start).sum();
    // A file system that cannot find holes reports none.
    Some(len.min(file.metadata().ok()?.blocks() * 512))
}

/// A client that returns the seed of each object that it wrote, and whether the write was acknowledged.
struct ConversionClient {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Vec<(u64, bool)>>,
}

fn new_object_key(seed: u64) -> String {
    format!("fresh-{seed}")
}

async fn put_with_retries(s3: &TestS3Client, key: &str, bytes: Vec<u8>) {
    let put = async || s3.try_put(BUCKET, key, bytes.clone()).await.is_ok_and(|status| status.is_success());
    eventually("a write is acknowledged", TIMEOUT, put).await;
}

/// Replaces the harness's gateway, whose chunks are too short to be coded, with one that writes full-size chunks.
async fn start_default_gateway(cluster: &mut TestCluster) {
    if let Some(mut gateway) = cluster.gateway.take() {
        kill_and_wait(&mut gateway);
    }
    let mut command = cluster.binary.as_ref().map_or_else(cairn_command, cairn_command_for);
    command.arg("gateway").args(["--listen", &format!("127.0.0.1:{}", cluster.s3_port)]);
    command.args(["--join", &cluster.addresses().join(",")]);
    command.stdout(Stdio::null()).stderr(open_log_file(&cluster.directory.path().join("gateway.log")));
    cluster.gateway = Some(command.spawn().expect("the gateway starts"));
    cluster.wait_until_ready(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_copies_convert_to_shards_and_back_while_nodes_are_killed() {
    // At this rate a conversion takes four seconds or more, so the kill lands during it.
    let cluster = TestCluster::start(4, &[ARGUMENTS, &["--repair-rate", "1MiB"]].concat()).await;
    let mut drill = ConversionDrill::with_objects(cluster, 20, 1 << 20).await;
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
    use crate::cluster::mixed_releases::{RELEASE_0_2, build_old_binary};
    use crate::cluster::power::PowerCutVolumes;
    use crate::cluster::workload::KeyWorkload;

    const NODES: usize = 6;

    #[tokio::test(flavor = "multi_thread")]
    async fn data_of_an_old_release_converts_through_two_schemes_and_back_despite_kills_and_power_cuts() {
        let cluster = TestCluster::start_release(&build_old_binary(&RELEASE_0_2), NODES, ARGUMENTS).await;
        let mut drill = ConversionDrill::with_objects(cluster, 16, 16 << 20).await;
        let all_nodes: Vec<usize> = (0..NODES).collect();
        all_nodes.iter().for_each(|node| drill.cluster.kill(*node));
        let mut power = PowerCutVolumes::install(&drill.cluster);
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
        let finish = async || drill.cluster.try_cli(&["upgrade", "finish"]).await.is_ok();
        eventually("the upgrade is finished", TIMEOUT, finish).await;

        let mut rng = StdRng::seed_from_u64(1);
        let mut values = KeyWorkload::start(drill.cluster.s3(), 0).await.verify_final_values().await;
        for (step, (form, overhead)) in [("2+2", 2.0), ("4+2", 1.5), ("copies", 3.0)].into_iter().enumerate() {
            let load = drill.start_conversion(form).await;
            let workload = KeyWorkload::resume(drill.cluster.s3(), step as u64 + 1, values);
            drill.cluster.kill(step);
            drill.restart_during_conversion(&[step]).await;
            for nodes in [&all_nodes[step + 1..step + 3], &all_nodes[..]] {
                match &mut power {
                    Some(power) => power.cut_power(&mut drill.cluster, nodes, &mut rng),
                    None => nodes.iter().for_each(|node| drill.cluster.kill(*node)),
                }
                drill.restart_during_conversion(nodes).await;
            }
            values = workload.verify_final_values().await;
            drill.finish_conversion(load, form, overhead).await;
        }
        // The nodes must stop before their volumes are unmounted.
        drop(drill);
    }
}
