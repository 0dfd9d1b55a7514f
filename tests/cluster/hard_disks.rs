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

use super::Cluster;
use crate::harness::{S3, Server, body, eventually};
use crate::powercut::mount::Mounted;
use crate::powercut::spindle::Timing;
use crate::powercut::volume::Volume;

const TIMEOUT: Duration = Duration::from_secs(60);
const BUCKET: &str = "spinning";
const CLIENTS: u64 = 16;
const ONE_GROUP: [&str; 2] = ["--metadata-groups", "1"];

fn mount(at: &Path) -> Option<Mounted> {
    let mounted = Mounted::mount(Volume::default(), at);
    if mounted.is_none() {
        eprintln!("skipped: file systems cannot be mounted here");
    }
    mounted
}

/// Three nodes, each with its disk on a volume of its own.
struct Rig {
    cluster: Cluster,
    volumes: Vec<Mounted>,
    _directory: tempfile::TempDir,
}

impl Rig {
    /// With `has_ssd`, the metadata directories are on the real file system.
    async fn start(arguments: &[&str], has_ssd: bool, timing: Timing) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (mut volumes, mut cluster) = (Vec::new(), Cluster::empty(arguments));
        for node in 0..3 {
            let home = directory.path().join(format!("node{node}"));
            volumes.push(mount(&home.join("disk"))?);
            let ssd = home.join("ssd");
            std::fs::create_dir(&ssd).expect("a directory");
            let flag = ["--metadata-dir", ssd.to_str().expect("UTF-8")];
            cluster.add_node_in(home, if has_ssd { &flag } else { &[] }).await;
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
        cluster.s3().put(BUCKET, "first", body(u64::MAX, 20_000)).await;
        let has_chunk = |status: &serde_json::Value| (0..3).all(|disk| status["disks"][disk]["chunks"] == 1);
        cluster.wait_until(TIMEOUT, has_chunk).await;
        cluster.wait_until_healthy(TIMEOUT).await;
        volumes.iter().for_each(|volume| volume.set_timing(timing));
        Some(Self { cluster, volumes, _directory: directory })
    }
}

/// Has each client put objects of `len` bytes for the time `run_for`. Returns the keys, which are their bodies' seeds.
async fn load(s3: &S3, len: usize, run_for: Duration) -> Vec<u64> {
    let begun = Instant::now();
    let client = async |first: u64| {
        let mut keys = Vec::new();
        for key in (first..).step_by(CLIENTS as usize).take_while(|_| begun.elapsed() < run_for) {
            s3.put(BUCKET, &key.to_string(), body(key, len)).await;
            keys.push(key);
        }
        keys
    };
    join_all((0..CLIENTS).map(client)).await.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_loaded_cluster_on_hard_disks_stays_healthy_and_queues_no_repair() {
    stays_healthy_under_puts_of(100_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_commits_that_overlap_third_copies_on_hard_disks_queue_no_repair() {
    stays_healthy_under_puts_of(super::CHUNK).await;
}

async fn stays_healthy_under_puts_of(len: usize) {
    const RUN_FOR: Duration = Duration::from_secs(15);
    let Some(rig) = Rig::start(&[], false, Timing::HardDisk).await else { return };
    let (s3, begun) = (rig.cluster.s3(), Instant::now());
    let watch = async {
        let mut polls = tokio::time::interval(Duration::from_millis(250));
        while begun.elapsed() < RUN_FOR {
            polls.tick().await;
            let status = rig.cluster.status().await.expect("a status");
            assert_eq!(status["queued_repairs"], 0, "after {:?}", begun.elapsed());
            assert_eq!(status["health"], "healthy", "{status:#}");
        }
    };
    let (keys, ()) = tokio::join!(load(&s3, len, RUN_FOR), watch);
    for volume in &rig.volumes {
        assert!(volume.work().busy > RUN_FOR / 2, "the disk was not busy: {:?}", volume.work());
    }
    assert_eq!(rig.cluster.chunks().await, [(1 + keys.len() * len.div_ceil(super::CHUNK)) as u64; 3]);
    for key in keys {
        assert!(s3.get(BUCKET, &key.to_string()).await == Some(body(key, len)), "object {key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_longer_election_timeout_elects_a_leader_despite_slow_fsyncs() {
    let arguments = [ONE_GROUP, ["--election-timeout", "3s"]].concat();
    let Some(mut rig) = Rig::start(&arguments, false, Timing::SlowFsync(Duration::from_millis(700))).await else {
        return;
    };
    let leader = super::leases::leader(&rig.cluster).await;
    rig.cluster.kill(leader);
    let s3 = rig.cluster.s3();
    eventually("a write succeeds", TIMEOUT, async || {
        s3.try_put(BUCKET, "key", body(0, 100)).await.is_ok_and(|status| status.is_success())
    })
    .await;
}

/// Stores `count` objects of `len` bytes, with the first disk's segments on a volume. Leaves the server stopped, and
/// the segments out of the page cache.
async fn with_segments_on_a_volume(disks: usize, count: u64, len: usize) -> Option<(Mounted, Server)> {
    let mut server = Server::start(disks, &ONE_GROUP).await;
    let segments = server.disks()[0].join("chunks/segments");
    let (volume, s3) = (mount(&segments)?, server.s3());
    s3.create_bucket(BUCKET).await;
    for key in 0..count {
        s3.put(BUCKET, &key.to_string(), body(key, len)).await;
    }
    server.wait_until_healthy_with(count * disks as u64, TIMEOUT).await;
    server.terminate().await;
    Some((Mounted::mount(volume.unmount(), &segments)?, server))
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_scrub_does_not_seek_for_each_chunk() {
    const CHUNKS: u32 = 100;
    const LEN: u32 = 200_000;
    let Some((volume, mut server)) = with_segments_on_a_volume(1, CHUNKS.into(), LEN as usize).await else { return };
    server.restart().await;
    volume.set_timing(Timing::HardDisk);
    server.admin(&["scrub", "start"]).await.expect("a scrub starts");
    let has_read_all = async || server.metric("cairn_scrub_bytes_total", "").await == f64::from(CHUNKS * LEN);
    eventually("the scrub reads every chunk", TIMEOUT, has_read_all).await;
    let seeks = volume.work().seeks;
    println!("{seeks} seeks for {CHUNKS} chunks");
    assert!((1..CHUNKS / 10).contains(&seeks));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_disks_serve_while_a_lost_index_is_rebuilt() {
    const LEN: usize = 20_000;
    let Some((volume, mut server)) = with_segments_on_a_volume(3, 1, LEN).await else { return };
    std::fs::remove_dir_all(server.disks()[0].join("chunks/index")).expect("the index is removed");
    let hung = volume.hang_reads();
    tokio::time::timeout(TIMEOUT, server.restart()).await.expect("the start does not wait for the rebuild");
    assert!(server.s3().get(BUCKET, "0").await == Some(body(0, LEN)));
    let status = server.status_when("a report", |status| status.to_string().contains("index is being repaired")).await;
    assert!(status.to_string().contains("It returns when the repair is done"), "{status:#}");
    drop(hung);
    server.wait_until_healthy_with(3, TIMEOUT).await;
    assert_eq!(crate::harness::segments(&server.disks()[0]).len(), 1, "a copied chunk would begin a new segment");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn small_puts_with_and_without_an_ssd() {
    const RUN_FOR: Duration = Duration::from_secs(5);
    for has_ssd in [false, true] {
        let Some(rig) = Rig::start(&[], has_ssd, Timing::HardDisk).await else { return };
        tokio::time::sleep(RUN_FOR).await;
        let busy = rig.volumes[0].work().busy.div_duration_f64(RUN_FOR);
        println!("SSD {has_ssd}: without clients, the hard disk is {:.1}% busy", 100.0 * busy);
        for kibibytes in [4, 32] {
            let begun = Instant::now();
            let puts = load(&rig.cluster.s3(), kibibytes << 10, RUN_FOR).await.len();
            println!("SSD {has_ssd}: {:.0} PUTs/s of {kibibytes} KiB", puts as f64 / begun.elapsed().as_secs_f64());
        }
    }
}
