//! Tests that `fsck --verify` uses all disks at once, and that the scrub keeps its schedule.
//!
//! To measure both on modelled hard disks, run:
//!
//! ```text
//! scripts/cargo test --release --workspace --test end_to_end -- --ignored --nocapture --test-threads 1 verify_speed
//! ```

use std::cell::Cell;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use futures::{StreamExt, stream};
use serde_json::{Value, json};

use crate::harness::{TestServer, eventually, flip_byte, seeded_body};
use crate::powercut::mount::MountedVolume;
use crate::powercut::spindle::DiskTiming;
use crate::powercut::volume::MemoryVolume;

const TIMEOUT: Duration = Duration::from_secs(60);
const BUCKET: &str = "verified";
const MIB: usize = 1 << 20;

/// A server with each disk's segments on a volume of its own.
struct HardDiskServer {
    server: TestServer,
    volumes: Vec<MountedVolume>,
}

impl HardDiskServer {
    async fn start(disks: usize, arguments: &[&str], objects: u64, len: usize) -> Option<Self> {
        let server = TestServer::start(disks, &[&["--metadata-groups", "1"], arguments].concat()).await;
        let mounts = server
            .disks()
            .iter()
            .map(|disk| MountedVolume::mount(MemoryVolume::default(), &disk.join("chunks/segments")));
        let Some(volumes) = mounts.collect() else {
            eprintln!("skipped: file systems cannot be mounted here");
            return None;
        };
        let s3 = &server.s3();
        s3.create_bucket(BUCKET).await;
        let put = |key: u64| async move { s3.put(BUCKET, &key.to_string(), seeded_body(key, len)).await };
        stream::iter(0..objects).for_each_concurrent(4, put).await;
        server.wait_until_settled().await;
        Some(Self { server, volumes })
    }

    /// Restarts the server with no segment in the page cache.
    async fn restart_cold(&mut self, timing: DiskTiming) {
        self.server.terminate().await;
        for (volume, disk) in std::mem::take(&mut self.volumes).into_iter().zip(self.server.disks()) {
            self.volumes.push(MountedVolume::mount(volume.unmount(), &disk.join("chunks/segments")).expect("a mount"));
        }
        self.server.restart().await;
        self.server.wait_until_settled().await;
        self.volumes.iter().for_each(|volume| volume.set_timing(timing));
    }

    fn stop(mut self) {
        self.server.kill();
        self.volumes.into_iter().for_each(|volume| drop(volume.unmount()));
    }
}

async fn run_fsck(server: &TestServer, arguments: &[&str]) -> Value {
    let (_, output) = server.run_cli(&[&["fsck", "--json"], arguments].concat()).await;
    serde_json::from_str(&output).expect(&output)
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_verification_keeps_twelve_disks_busy() {
    const CHUNKS: u64 = 1536;
    let Some(mut setup) = HardDiskServer::start(12, &["--chunk-size", "64KiB"], CHUNKS / 16, MIB).await else { return };
    setup.restart_cold(DiskTiming::SlowedHardDisk(6)).await;
    let mut samples = Vec::new();
    let sample = async {
        let mut polls = tokio::time::interval(Duration::from_millis(100));
        loop {
            polls.tick().await;
            samples.push((
                Instant::now(),
                setup.volumes.iter().map(|volume| volume.disk_activity().busy).sum::<Duration>(),
            ));
        }
    };
    let report = tokio::select! {
        report = run_fsck(&setup.server, &["--verify"]) => report,
        () = sample => unreachable!(),
    };
    let counts = json!([report["clean"], report["chunks"], report["copies"]]);
    assert_eq!(counts, json!([true, CHUNKS, 3 * CHUNKS]));
    // The first and last pages cannot use every disk.
    let total = samples.last().expect("a sample").1;
    let [from, to] = [1, 3].map(|quarters| samples[samples.partition_point(|(_, busy)| *busy < total * quarters / 4)]);
    let busy = to.1.saturating_sub(from.1).div_duration_f64(to.0 - from.0);
    let seeks: u64 = setup.volumes.iter().map(|volume| u64::from(volume.disk_activity().seeks)).sum();
    println!("{busy:.1} of 12 disks were busy, with {seeks} seeks for {} copies", 3 * CHUNKS);
    setup.stop();
    assert!(seeks < 3 * CHUNKS * 11 / 10, "a copy takes one seek");
    assert!(busy > 9.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_in_slices_counts_each_chunk_once_and_finds_all_damage() {
    const CHUNKS: usize = 200;
    const LEN: usize = 64 << 10;
    let server = TestServer::start(1, &["--metadata-groups", "1", "--chunk-size", "64KiB"]).await;
    let s3 = server.s3();
    let bytes = seeded_body(1, CHUNKS * LEN);
    s3.create_bucket(BUCKET).await;
    s3.put(BUCKET, "key", bytes.clone()).await;
    for chunk in bytes.chunks(LEN).take(8) {
        assert!(flip_byte(&server.disks()[0], &chunk[100..132]));
    }
    let report = run_fsck(&server, &["--verify"]).await;
    let counts = json!([report["chunks"], report["findings"].as_array().map(Vec::len), report["damaged"]]);
    assert_eq!(counts, json!([CHUNKS, 8, ["s3://verified/key"]]));
    let response = s3.send("POST", "/_cairn/admin/v1/fsck/groups/1", "until=7", Vec::new()).await;
    assert_eq!(response.expect("a response").status(), 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_ends_within_four_weeks_of_the_last_one_across_a_restart() {
    let mut server = TestServer::start(1, &["--metadata-groups", "1"]).await;
    server.s3().create_bucket(BUCKET).await;
    server.s3().put(BUCKET, "key", seeded_body(1, 20_000)).await;
    server.terminate().await;
    let finished = SystemTime::now() - Duration::from_secs((28 * 24 - 1) * 3600);
    let progress = json!({"finished_ms": finished.duration_since(UNIX_EPOCH).expect("a time").as_secs() * 1000});
    let file = server.disks()[0].join("scrub.json");
    std::fs::write(&file, progress.to_string()).expect("it is written");
    server.restart().await;
    eventually("the round is saved as finished", Duration::from_secs(20), async || {
        let saved: Value = serde_json::from_slice(&std::fs::read(&file).expect("a file")).expect("JSON");
        saved["checked"] == 1 && saved["finished_ms"] != progress["finished_ms"]
    })
    .await;
}

/// Runs `work` while `clients` read distinct blocks of the first `objects` objects of `len` bytes without a pause.
/// Returns the seconds that it took, and the clients' p99.
async fn time_with_clients(
    server: &TestServer,
    clients: usize,
    objects: usize,
    len: usize,
    work: impl Future<Output = ()>,
) -> (f64, Duration) {
    const BLOCK_LEN: usize = 64 << 10;
    let s3 = server.s3();
    let started = Instant::now();
    let elapsed_secs = Cell::new(None);
    let reads = Cell::new(0);
    let client = async |_| {
        let mut latencies = Vec::new();
        while elapsed_secs.get().is_none() {
            let number = reads.replace(reads.get() + 1);
            let sent_at = Instant::now();
            let path = format!("/{BUCKET}/{}", number * 37 % objects);
            let offset = number / objects * 13 * BLOCK_LEN % len;
            let range = format!("bytes={offset}-{}", offset + BLOCK_LEN - 1);
            let response = s3.send_with_headers("GET", &path, "", &[("range", &range)], Vec::new()).await;
            assert_eq!(response.expect("a response").bytes().await.expect("a body").len(), BLOCK_LEN);
            latencies.push(sent_at.elapsed());
        }
        latencies
    };
    let timed = async {
        work.await;
        elapsed_secs.set(Some(started.elapsed().as_secs_f64()));
    };
    let mut latencies = tokio::join!(join_all((0..clients).map(client)), timed).0.concat();
    latencies.sort_unstable();
    (elapsed_secs.get().expect("it ended"), latencies.get(latencies.len() * 99 / 100).copied().unwrap_or_default())
}

/// Prints the rates at which one hard disk verifies and scrubs pieces of `len` bytes.
async fn measure_verify_and_scrub(len: usize) {
    const BYTES: usize = 128 * MIB;
    const CLIENTS: usize = 4;
    let objects = BYTES / len;
    let Some(mut setup) = HardDiskServer::start(1, &[], objects as u64, len).await else { return };
    setup.restart_cold(DiskTiming::HardDisk).await;
    let (_, p99) =
        time_with_clients(&setup.server, CLIENTS, objects, len, tokio::time::sleep(Duration::from_secs(3))).await;
    println!("{CLIENTS} clients alone: p99 {p99:.0?}");
    for (name, clients) in [("verify", 0), ("scrub", 0), ("verify", CLIENTS), ("scrub", CLIENTS)] {
        setup.restart_cold(DiskTiming::HardDisk).await;
        let server = &setup.server;
        let work = async {
            if name == "verify" {
                return assert_eq!(run_fsck(server, &["--verify"]).await["clean"], true);
            }
            server.try_cli(&["scrub", "start"]).await.expect("a scrub starts");
            let has_read_all = async || server.sum_metric("cairn_scrub_bytes_total", "").await >= BYTES as f64;
            eventually("the scrub reads every chunk", 3 * TIMEOUT, has_read_all).await;
        };
        let (seconds, p99) = time_with_clients(server, clients, objects, len, work).await;
        let rate = BYTES as f64 / 1e6 / seconds;
        let seeks = setup.volumes[0].disk_activity().seeks;
        println!("{name} of {objects} pieces, {clients} clients: {rate:.1} MB/s, {seeks} seeks, p99 {p99:.0?}");
    }
    setup.stop();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn rates_for_copies_of_8_mib() {
    measure_verify_and_scrub(8 * MIB).await;
}

/// These are the size of the shards of 4+2.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn rates_for_pieces_of_2_mib() {
    measure_verify_and_scrub(2 * MIB).await;
}
