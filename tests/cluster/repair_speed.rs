//! Measures how fast three servers rebuild an emptied hard disk, and the clients' latency meanwhile:
//!
//! ```text
//! scripts/cargo test --release --workspace --test end_to_end -- --ignored --nocapture repair_speed
//! ```
//!
//! The disks are [modelled](crate::powercut::spindle), and the metadata is on the real file system. `CAIRN_SLOWDOWN=N`
//! makes the disks N times slower, and divides the reported times by N, for machines whose cores would be the limit.
//! `CAIRN_CASES='copies:0 4+2:16'` selects the redundancies and the numbers of clients.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;

use super::TestCluster;
use crate::harness::{
    ROOT_ACCESS_KEY, ROOT_SECRET_KEY, TestS3Client, eventually, free_port, seeded_body, segment_files,
};
use crate::powercut::mount::MountedVolume;
use crate::powercut::spindle::{BYTES_PER_SECOND, DiskTiming};
use crate::powercut::volume::MemoryVolume;

const TIMEOUT: Duration = Duration::from_secs(180);
const BUCKET: &str = "repair";
const CHUNK_LEN: u64 = 8 << 20;
/// The length of each copy or shard of a client's object. It is written past the page cache, so the GET reads the disk.
const PIECE_LEN: usize = 256 << 10;

/// Three servers. The first disk of the first one is the one that is emptied.
struct RepairCluster {
    cluster: TestCluster,
    servers: Vec<TestS3Client>,
    disks: Vec<PathBuf>,
    /// How many pieces are needed to read a chunk.
    data_pieces: usize,
    request_count: Cell<u64>,
}

impl RepairCluster {
    async fn start(has_shards: bool) -> Self {
        let redundancy = if has_shards { "4+2" } else { "copies" };
        // An `--rpc-` setting leaves out the test's proxies.
        let mut cluster = TestCluster::without_nodes(&[
            "--metadata-groups",
            "1",
            "--redundancy",
            redundancy,
            "--recent-chunks=0",
            "--rpc-http=2",
        ]);
        let mut servers = Vec::new();
        let mut disks = Vec::new();
        for node in 0..3 {
            let directory = cluster.directory.path().join(format!("node{node}"));
            let address = format!("127.0.0.1:{}", free_port());
            let second = directory.join("second");
            let ssd = directory.join("ssd");
            std::fs::create_dir_all(&ssd).expect("a directory");
            let mut arguments = vec!["--listen", &address, "--metadata-dir", ssd.to_str().expect("UTF-8")];
            disks.push(directory.join("disk"));
            if has_shards {
                arguments.push(second.to_str().expect("UTF-8"));
                disks.push(second.clone());
            }
            cluster.add_node_in(directory, &arguments).await;
            servers.push(TestS3Client::new(format!("http://{address}"), ROOT_ACCESS_KEY, ROOT_SECRET_KEY));
            if node == 0 {
                cluster.restart_gateway().await;
            }
        }
        cluster.wait_until_healthy(TIMEOUT).await;
        cluster.restart_gateway().await;
        servers[1].create_bucket(BUCKET).await;
        Self { cluster, servers, disks, data_pieces: if has_shards { 4 } else { 1 }, request_count: Cell::new(0) }
    }

    async fn put_objects(&self, chunks: u64) {
        for key in 0..chunks {
            self.servers[1].put(BUCKET, &key.to_string(), seeded_body(key, CHUNK_LEN as usize)).await;
        }
        self.cluster.wait_until_healthy(TIMEOUT).await;
    }

    /// Stops the first server, and deletes the chunks of its first disk.
    async fn empty_first_disk(&mut self) {
        self.cluster.terminate(0).await;
        for segment in segment_files(&self.disks[0]) {
            std::fs::remove_file(segment).expect("the segment is removed");
        }
        let identity = std::fs::read(self.disks[0].join("cairn.json")).expect("an identity");
        let identity: serde_json::Value = serde_json::from_slice(&identity).expect("JSON");
        let id = identity["disk"].as_str().expect("the disk's id");
        let mut entries = std::fs::read_dir(self.disks[0].with_file_name("ssd")).expect("a directory").flatten();
        let metadata = entries.find(|entry| entry.file_name().to_string_lossy().starts_with(id)).expect("its metadata");
        std::fs::remove_dir_all(metadata.path().join("index")).expect("the index is removed");
    }

    fn mount_on_each_disk(&self, volumes: impl Iterator<Item = MemoryVolume>) -> Vec<MountedVolume> {
        let mounts =
            volumes.zip(&self.disks).map(|(volume, disk)| MountedVolume::mount(volume, &disk.join("chunks/segments")));
        mounts.collect::<Option<_>>().expect("file systems can be mounted")
    }

    fn mount_segment_volumes(&self) -> Vec<MountedVolume> {
        self.mount_on_each_disk(std::iter::repeat_with(MemoryVolume::default))
    }

    /// Empties the first disk, and restarts all servers with empty caches.
    async fn restart_on_hard_disks_with_one_emptied(
        &mut self,
        volumes: Vec<MountedVolume>,
        slowdown: u32,
    ) -> Vec<MountedVolume> {
        self.empty_first_disk().await;
        self.cluster.terminate(1).await;
        self.cluster.terminate(2).await;
        let volumes = self.mount_on_each_disk(volumes.into_iter().map(MountedVolume::unmount));
        volumes.iter().for_each(|volume| volume.set_timing(DiskTiming::SlowedHardDisk(slowdown)));
        self.cluster.restart(1);
        self.cluster.restart(2);
        self.cluster.restart_gateway().await;
        self.cluster.restart(0);
        volumes
    }

    /// Returns the sum of a server's samples of a metric, or 0 if it has none or is starting.
    async fn sum_metric(&self, server: usize, sample: &str) -> f64 {
        let Ok(response) = self.servers[server].send("GET", "/_cairn/metrics", "", Vec::new()).await else {
            return 0.0;
        };
        let text = response.text().await.unwrap_or_default();
        text.lines().filter_map(|line| line.strip_prefix(sample)?.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    /// Waits until the first server has rebuilt `bytes`, but at most for `time_limit`. Returns the time and the exact amount.
    async fn wait_until_rebuilt(&self, bytes: f64, time_limit: Duration) -> (Instant, f64) {
        let rebuilt = async || self.sum_metric(0, "cairn_moved_bytes_total").await;
        let deadline = Instant::now() + time_limit;
        while rebuilt().await < bytes && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        (Instant::now(), rebuilt().await)
    }

    /// Puts an object and gets it, and returns both latencies. Reading old objects would have the repair queue rebuild
    /// all of so small a disk.
    async fn time_put_and_get(&self) -> [Duration; 2] {
        let number = self.request_count.replace(self.request_count.get() + 1);
        let s3 = &self.servers[number as usize % 3];
        let key = format!("new{number}");
        let bytes = seeded_body(u64::MAX - number, self.data_pieces * PIECE_LEN);
        let started = Instant::now();
        s3.put(BUCKET, &key, bytes).await;
        let stored_at = Instant::now();
        assert_eq!(s3.get(BUCKET, &key).await.map(|bytes| bytes.len()), Some(self.data_pieces * PIECE_LEN));
        [stored_at - started, stored_at.elapsed()]
    }

    /// Runs `clients` for as long as `work` takes. Returns its result and their sorted latencies.
    async fn run_with_clients<T>(&self, clients: usize, work: impl Future<Output = T>) -> (T, Vec<Duration>) {
        let is_done = Cell::new(false);
        let client = async |_| {
            let mut latencies = Vec::new();
            while !is_done.get() {
                latencies.extend(self.time_put_and_get().await);
            }
            latencies
        };
        let work = async { (work.await, is_done.set(true)).0 };
        let (result, latencies) = tokio::join!(work, join_all((0..clients).map(client)));
        let mut latencies = latencies.concat();
        latencies.sort_unstable();
        (result, latencies)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_disks_of_other_nodes_distinguish_repair_from_client_reads() {
    const REPAIR_OPERATIONS_METRIC: &str = r#"cairn_background_disk_operations_total{priority="repair"}"#;
    let mut setup = RepairCluster::start(false).await;
    setup.put_objects(3).await;
    let source_operations = async |setup: &RepairCluster| {
        setup.sum_metric(1, REPAIR_OPERATIONS_METRIC).await + setup.sum_metric(2, REPAIR_OPERATIONS_METRIC).await
    };
    let before = source_operations(&setup).await;
    setup.time_put_and_get().await;
    assert!(source_operations(&setup).await <= before);
    setup.empty_first_disk().await;
    // The node's saved map may be outdated, and only a leader can supply the current one.
    eventually("the root group has a leader", TIMEOUT, async || setup.cluster.run_cli(&["user", "list"]).await.0 == 0)
        .await;
    setup.cluster.restart(0);
    eventually("the sources count each read", TIMEOUT, async || source_operations(&setup).await >= before + 3.0).await;
    setup.cluster.wait_until_healthy(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_hard_disk_of_objects_beyond_the_inline_limit_is_rebuilt() {
    const OBJECTS: u64 = 3000;
    const LEN: usize = 10 << 10;
    let has_all_copies = |status: &serde_json::Value| (0..3).all(|disk| status["disks"][disk]["chunks"] == OBJECTS);
    let mut setup = RepairCluster::start(false).await;
    setup.cluster.try_cli(&["config", "set", "inline-limit", "0"]).await.expect("the limit is set");
    setup.cluster.wait_for_status(TIMEOUT, |status| status["groups"][1]["at_inline_limit"] == true).await;
    // A running gateway gets the new map up to a second later.
    setup.cluster.restart_gateway().await;
    let s3 = setup.cluster.s3();
    let volumes = setup.mount_segment_volumes();
    let put = async |key: u64| s3.put(BUCKET, &key.to_string(), seeded_body(key, LEN)).await;
    futures::stream::iter(0..OBJECTS).for_each_concurrent(32, put).await;
    setup.cluster.wait_until_healthy(TIMEOUT).await;
    setup.cluster.wait_for_status(TIMEOUT, has_all_copies).await;

    let _volumes = setup.restart_on_hard_disks_with_one_emptied(volumes, 1).await;
    let from = setup.wait_until_rebuilt(1.0, TIMEOUT).await;
    let to = setup.wait_until_rebuilt(0.95 * (OBJECTS * LEN as u64) as f64, TIMEOUT).await;
    println!("{:.0} chunks of 10 KiB a second", (to.1 - from.1) / LEN as f64 / (to.0 - from.0).as_secs_f64());
    setup.cluster.wait_until_healthy(TIMEOUT).await;
    setup.cluster.wait_for_status(TIMEOUT, has_all_copies).await;
    setup.cluster.try_cli(&["fsck", "--verify"]).await.expect("every copy is intact");
}

async fn measure_repair(has_shards: bool, clients: usize, slowdown: u32) {
    let chunks = if has_shards { 192 } else { 64 };
    let mut setup = RepairCluster::start(has_shards).await;
    let volumes = setup.mount_segment_volumes();
    setup.put_objects(chunks).await;
    let total = (chunks * CHUNK_LEN / setup.data_pieces as u64) as f64;
    let volumes = setup.restart_on_hard_disks_with_one_emptied(volumes, slowdown).await;
    let (started, _) = setup.wait_until_rebuilt(1.0, TIMEOUT).await;
    let time_limit = Duration::from_secs(12) * slowdown;
    let rebuild = async {
        (
            setup.wait_until_rebuilt(0.15 * total, time_limit / 4).await,
            setup.wait_until_rebuilt(0.95 * total, time_limit).await,
        )
    };
    let ((from, to), during) = setup.run_with_clients(clients, rebuild).await;
    let rate = (to.1 - from.1) / ((to.0 - from.0) / slowdown).as_secs_f64();
    println!(
        "shards {has_shards}, {clients} clients: {:.0} MB/s, {:.0}% of sequential",
        rate / 1e6,
        100.0 * rate / BYTES_PER_SECOND
    );
    println!(
        "  disks: {:?} in {:?}",
        volumes.iter().map(MountedVolume::disk_activity).collect::<Vec<_>>(),
        to.0 - started
    );
    setup.cluster.wait_until_healthy(TIMEOUT).await;
    if clients == 0 {
        return;
    }
    let ((), after) = setup.run_with_clients(clients, tokio::time::sleep(to.0 - started)).await;
    for (phase, latencies) in [("during repair", during), ("without repair", after)] {
        let at = |percent: usize| (latencies[(latencies.len() - 1) * percent / 100] / slowdown).as_millis();
        println!("  {phase}: {} requests, p50 {} ms, p99 {} ms", latencies.len(), at(50), at(99));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn repair_speed() {
    let slowdown = std::env::var("CAIRN_SLOWDOWN").map_or(1, |factor| factor.parse().expect("a whole number"));
    let cases = std::env::var("CAIRN_CASES").unwrap_or("copies:0 copies:2 copies:16 4+2:0 4+2:2 4+2:16".to_owned());
    for (form, clients) in cases.split(' ').map(|case| case.split_once(':').expect("FORM:CLIENTS")) {
        measure_repair(form != "copies", clients.parse().expect("a number of clients"), slowdown).await;
    }
}
