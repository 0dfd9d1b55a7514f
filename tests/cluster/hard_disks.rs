//! Runs servers and clusters on modelled hard disks; see [`crate::powercut::spindle`].
//!
//! To compare small PUTs with and without an SSD for metadata, run:
//!
//! ```text
//! scripts/cargo test --release --workspace --test end_to_end -- --ignored --nocapture small_puts_with
//! ```

use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::join_all;

use super::TestCluster;
use crate::harness::{TestS3Client, TestServer, eventually, seeded_body};
use crate::powercut::mount::MountedVolume;
use crate::powercut::spindle::DiskTiming;
use crate::powercut::volume::MemoryVolume;

const TIMEOUT: Duration = Duration::from_secs(60);
const BUCKET: &str = "spinning";
const CLIENTS: u64 = 16;
const ONE_GROUP: [&str; 2] = ["--metadata-groups", "1"];

fn mount_or_skip(mount_point: &Path) -> Option<MountedVolume> {
    let mounted = MountedVolume::mount(MemoryVolume::default(), mount_point);
    if mounted.is_none() {
        eprintln!("skipped: file systems cannot be mounted here");
    }
    mounted
}

/// Three nodes, each with its disk on a volume of its own.
struct HardDiskCluster {
    cluster: TestCluster,
    volumes: Vec<MountedVolume>,
    _directory: tempfile::TempDir,
}

impl HardDiskCluster {
    /// With `has_ssd`, the metadata directories are on the real file system.
    async fn start(arguments: &[&str], has_ssd: bool, timing: DiskTiming) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut volumes = Vec::new();
        let mut cluster = TestCluster::without_nodes(arguments);
        for node in 0..3 {
            let data_dir = directory.path().join(format!("node{node}"));
            volumes.push(mount_or_skip(&data_dir.join("disk"))?);
            let ssd = data_dir.join("ssd");
            std::fs::create_dir(&ssd).expect("a directory");
            let flag = ["--metadata-dir", ssd.to_str().expect("UTF-8")];
            cluster.add_node_in(data_dir, if has_ssd { &flag } else { &[] }).await;
            if node == 0 {
                cluster.start_gateway();
                cluster.wait_until_ready(TIMEOUT).await;
            }
        }
        cluster.wait_until_healthy(TIMEOUT).await;
        // A new gateway has the final cluster map, and knows every node's address.
        cluster.restart_gateway().await;
        cluster.s3().create_bucket(BUCKET).await;
        // Only a cluster with chunks reports the placement check that follows a join.
        cluster.s3().put(BUCKET, "first", seeded_body(u64::MAX, 20_000)).await;
        let has_chunk = |status: &serde_json::Value| (0..3).all(|disk| status["disks"][disk]["chunks"] == 1);
        cluster.wait_for_status(TIMEOUT, has_chunk).await;
        cluster.wait_until_healthy(TIMEOUT).await;
        volumes.iter().for_each(|volume| volume.set_timing(timing));
        Some(Self { cluster, volumes, _directory: directory })
    }
}

/// Has each client put objects of `len` bytes for the time `duration`. Returns the keys, which are their bodies' seeds.
async fn run_put_load(s3: &TestS3Client, len: usize, duration: Duration) -> Vec<u64> {
    let started = Instant::now();
    let client = async |first: u64| {
        let mut keys = Vec::new();
        for key in (first..).step_by(CLIENTS as usize).take_while(|_| started.elapsed() < duration) {
            s3.put(BUCKET, &key.to_string(), seeded_body(key, len)).await;
            keys.push(key);
        }
        keys
    };
    join_all((0..CLIENTS).map(client)).await.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_loaded_cluster_on_hard_disks_stays_healthy_and_queues_no_repair() {
    assert_healthy_under_puts(100_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_commits_that_overlap_third_copies_on_hard_disks_queue_no_repair() {
    assert_healthy_under_puts(super::CHUNK_LEN).await;
}

async fn assert_healthy_under_puts(len: usize) {
    const LOAD_DURATION: Duration = Duration::from_secs(15);
    let Some(setup) = HardDiskCluster::start(&[], false, DiskTiming::HardDisk).await else { return };
    let s3 = setup.cluster.s3();
    let started = Instant::now();
    let watch = async {
        let mut polls = tokio::time::interval(Duration::from_millis(250));
        while started.elapsed() < LOAD_DURATION {
            polls.tick().await;
            let status = setup.cluster.status().await.expect("a status");
            assert_eq!(status["queued_repairs"], 0, "after {:?}", started.elapsed());
            assert_eq!(status["health"], "healthy", "{status:#}");
        }
    };
    let (keys, ()) = tokio::join!(run_put_load(&s3, len, LOAD_DURATION), watch);
    for volume in &setup.volumes {
        assert!(volume.disk_activity().busy > LOAD_DURATION / 2, "the disk was not busy: {:?}", volume.disk_activity());
    }
    assert_eq!(setup.cluster.chunk_counts().await, [(1 + keys.len() * len.div_ceil(super::CHUNK_LEN)) as u64; 3]);
    for key in keys {
        assert!(s3.get(BUCKET, &key.to_string()).await == Some(seeded_body(key, len)), "object {key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_longer_election_timeout_elects_a_leader_despite_slow_fsyncs() {
    let arguments = [ONE_GROUP, ["--election-timeout", "3s"]].concat();
    let Some(mut setup) =
        HardDiskCluster::start(&arguments, false, DiskTiming::SlowFsync(Duration::from_millis(700))).await
    else {
        return;
    };
    let leader = super::leases::metadata_leader(&setup.cluster).await;
    setup.cluster.kill(leader);
    let s3 = setup.cluster.s3();
    eventually("a write succeeds", TIMEOUT, async || {
        s3.try_put(BUCKET, "key", seeded_body(0, 100)).await.is_ok_and(|status| status.is_success())
    })
    .await;
}

/// Stores `count` objects of `len` bytes, with the first disk's segments on a volume. Leaves the server stopped, and
/// the segments out of the page cache.
async fn start_with_segment_volume(disks: usize, count: u64, len: usize) -> Option<(MountedVolume, TestServer)> {
    let mut server = TestServer::start(disks, &ONE_GROUP).await;
    let segments = server.disks()[0].join("chunks/segments");
    let volume = mount_or_skip(&segments)?;
    let s3 = server.s3();
    s3.create_bucket(BUCKET).await;
    for key in 0..count {
        s3.put(BUCKET, &key.to_string(), seeded_body(key, len)).await;
    }
    server.wait_for_healthy_pieces(count * disks as u64, TIMEOUT).await;
    server.terminate().await;
    Some((MountedVolume::mount(volume.unmount(), &segments)?, server))
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_scrub_does_not_seek_for_each_chunk() {
    const CHUNKS: u32 = 100;
    const LEN: u32 = 200_000;
    let Some((volume, mut server)) = start_with_segment_volume(1, CHUNKS.into(), LEN as usize).await else { return };
    server.restart().await;
    volume.set_timing(DiskTiming::HardDisk);
    server.try_cli(&["scrub", "start"]).await.expect("a scrub starts");
    let has_read_all = async || server.sum_metric("cairn_scrub_bytes_total", "").await == f64::from(CHUNKS * LEN);
    eventually("the scrub reads every chunk", TIMEOUT, has_read_all).await;
    let seeks = volume.disk_activity().seeks;
    println!("{seeks} seeks for {CHUNKS} chunks");
    assert!((1..CHUNKS / 10).contains(&seeks));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_disks_serve_while_a_lost_index_is_rebuilt() {
    const LEN: usize = 20_000;
    let Some((volume, mut server)) = start_with_segment_volume(3, 1, LEN).await else { return };
    std::fs::remove_dir_all(server.disks()[0].join("chunks/index")).expect("the index is removed");
    let hang_guard = volume.hang_reads();
    tokio::time::timeout(TIMEOUT, server.restart()).await.expect("the start does not wait for the rebuild");
    assert!(server.s3().get(BUCKET, "0").await == Some(seeded_body(0, LEN)));
    let status =
        server.wait_for_status("a report", |status| status.to_string().contains("index is being repaired")).await;
    assert!(status.to_string().contains("It returns when the repair is done"), "{status:#}");
    drop(hang_guard);
    server.wait_for_healthy_pieces(3, TIMEOUT).await;
    assert_eq!(crate::harness::segment_files(&server.disks()[0]).len(), 1, "a copied chunk would begin a new segment");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn small_puts_with_and_without_an_ssd() {
    const LOAD_DURATION: Duration = Duration::from_secs(5);
    for has_ssd in [false, true] {
        let Some(setup) = HardDiskCluster::start(&[], has_ssd, DiskTiming::HardDisk).await else { return };
        tokio::time::sleep(LOAD_DURATION).await;
        let busy = setup.volumes[0].disk_activity().busy.div_duration_f64(LOAD_DURATION);
        println!("SSD {has_ssd}: without clients, the hard disk is {:.1}% busy", 100.0 * busy);
        for kibibytes in [4, 32] {
            let started = Instant::now();
            let puts = run_put_load(&setup.cluster.s3(), kibibytes << 10, LOAD_DURATION).await.len();
            println!("SSD {has_ssd}: {:.0} PUTs/s of {kibibytes} KiB", puts as f64 / started.elapsed().as_secs_f64());
        }
    }
}
