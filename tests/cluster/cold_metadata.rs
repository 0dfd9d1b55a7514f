//! Large commands and queries on modelled hard disks whose metadata is not cached.

use std::fmt::Write;
use std::fs::File;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use rustix::fs::{Advice, fadvise};

use super::TestCluster;
use crate::harness::s3::content_md5;
use crate::harness::{TestS3Client, eventually, free_port, seeded_body};
use crate::powercut::mount::MountedVolume;
use crate::powercut::spindle::DiskTiming;
use crate::powercut::volume::MemoryVolume;

const TIMEOUT: Duration = Duration::from_secs(60);
const KEYS: u64 = 1000;
/// Padded like this, three objects fill a block. Every third one then needs a read of its own, as in a large bucket.
const PADDING_LEN: usize = 6000;
const KEYS_PER_BLOCK: u64 = 3;

/// Three nodes with one metadata group, which holds the buckets `large` and `other`.
struct ColdMetadataCluster {
    cluster: TestCluster,
    volumes: Vec<MountedVolume>,
    /// The address of each node's metrics.
    metrics_addresses: [String; 3],
    _directory: tempfile::TempDir,
}

/// Returns one key of each block, each far from the previous one.
fn scattered_keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("{:04}", number * 381 % KEYS * KEYS_PER_BLOCK))
}

async fn put_padded_objects(s3: &TestS3Client, count: u64, padding_len: usize) {
    let put = |number: u64| async move {
        let path = format!("/large/{number:04}");
        let padding = hex::encode(seeded_body(number, padding_len / 2));
        let response = s3.send_with_headers("PUT", &path, "", &[("content-disposition", &padding)], vec![1]).await;
        assert_eq!(response.expect("a response").status(), 200);
    };
    futures::stream::iter(0..count).for_each_concurrent(32, put).await;
}

/// Returns the number of keys that one DeleteObjects deleted.
async fn delete_scattered_keys(s3: &TestS3Client) -> usize {
    let mut xml = "<Delete>".to_owned();
    scattered_keys().for_each(|key| write!(xml, "<Object><Key>{key}</Key></Object>").expect("a string"));
    xml += "</Delete>";
    let digest = content_md5(xml.as_bytes());
    let response = s3.send_with_headers("POST", "/large", "delete", &[("content-md5", &digest)], xml.into()).await;
    response.expect("a response").text().await.expect("a body").matches("<Deleted>").count()
}

impl ColdMetadataCluster {
    async fn start(blocks: u64) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let nodes: Vec<_> = (0..3).map(|node| directory.path().join(format!("node{node}"))).collect();
        let volumes = nodes.iter().map(|node| MountedVolume::mount(MemoryVolume::default(), &node.join("disk")));
        let Some(volumes) = volumes.collect::<Option<Vec<_>>>() else {
            eprintln!("skipped: file systems cannot be mounted here");
            return None;
        };
        let mut cluster = TestCluster::start_in(nodes, &["--metadata-groups", "1"]).await;
        let s3 = cluster.s3();
        s3.create_bucket("large").await;
        s3.create_bucket("other").await;
        s3.put("other", "key", vec![1]).await;
        put_padded_objects(&s3, blocks * KEYS_PER_BLOCK, PADDING_LEN).await;
        // A restart empties the memtables and the block cache.
        (0..3).for_each(|node| cluster.kill(node));
        let metrics_addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        for (node, address) in metrics_addresses.iter().enumerate() {
            cluster.nodes[node].arguments.extend(["--metrics".to_owned(), address.clone()]);
            cluster.restart(node);
        }
        cluster.wait_until_all_up(TIMEOUT).await;
        cluster.restart_gateway().await;
        eventually("a read succeeds", TIMEOUT, async || s3.try_get("other", "key").await.is_ok()).await;
        evict_table_files(directory.path());
        volumes.iter().for_each(|volume| volume.set_timing(DiskTiming::HardDisk));
        Some(Self { cluster, volumes, metrics_addresses, _directory: directory })
    }

    /// Runs `delete` while a client reads the other bucket. No read may fail, or wait for a third of the seeks.
    async fn assert_reads_succeed_during(&self, delete: impl Future<Output = usize>) -> usize {
        let leader = &self.volumes[super::leases::metadata_leader(&self.cluster).await];
        let s3 = self.cluster.s3();
        let started = Instant::now();
        let deleted = std::cell::Cell::new(None);
        let mut failures = 0;
        let mut max_latency = Duration::ZERO;
        let mut max_seeks = 0;
        let read = async {
            let mut polls = tokio::time::interval(Duration::from_millis(20));
            while deleted.get().is_none() {
                polls.tick().await;
                let sent_at = Instant::now();
                let seeks = leader.disk_activity().seeks;
                while s3.try_get("other", "key").await.is_err() && started.elapsed() < TIMEOUT {
                    failures += 1;
                }
                (max_latency, max_seeks) =
                    (max_latency.max(sent_at.elapsed()), max_seeks.max(leader.disk_activity().seeks - seeks));
            }
        };
        tokio::join!(read, async { deleted.set(Some((delete.await, started.elapsed()))) });
        let (count, time) = deleted.get().expect("a result");
        let seeks: Vec<_> = self.volumes.iter().map(|volume| volume.disk_activity().seeks).collect();
        println!("{count} keys deleted in {time:.1?}, with {seeks:?} seeks");
        println!(
            "the other bucket: {failures} reads failed; the longest wait was {max_latency:.1?}, or {max_seeks} seeks"
        );
        assert!(leader.disk_activity().seeks as usize > count / 2, "the metadata was cached");
        assert!(failures == 0 && max_seeks < leader.disk_activity().seeks / 3);
        count
    }
}

/// Removes the table files under `directory` from the page cache.
fn evict_table_files(directory: &std::path::Path) {
    for path in std::fs::read_dir(directory).expect("a directory").flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            evict_table_files(&path);
        } else if path.extension().is_some_and(|extension| extension == "sst")
            && let Ok(file) = File::open(&path)
        {
            fadvise(&file, 0, None, Advice::DontNeed).expect("the advice is valid");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_deleting_a_thousand_cold_keys_succeeds_and_leaves_other_buckets_readable() {
    let Some(setup) = ColdMetadataCluster::start(KEYS).await else { return };
    let s3 = setup.cluster.s3();
    assert_eq!(setup.assert_reads_succeed_during(delete_scattered_keys(&s3)).await as u64, KEYS);
    assert_eq!(s3.list("large").await.len() as u64, KEYS * (KEYS_PER_BLOCK - 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_burst_of_single_cold_deletes_leaves_other_buckets_readable() {
    const CLIENTS: usize = 250;
    let Some(setup) = ColdMetadataCluster::start(KEYS).await else { return };
    let s3 = &setup.cluster.s3();
    let deletes = scattered_keys().take(CLIENTS).map(|key| async move { s3.delete("large", &key).await });
    setup.assert_reads_succeed_during(async { join_all(deletes).await.len() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_every_voter_preloads_the_rows_of_cold_overwrites() {
    const OVERWRITES: usize = 600;
    let Some(setup) = ColdMetadataCluster::start(KEYS).await else { return };
    let s3 = &setup.cluster.s3();
    let started = Instant::now();
    let overwrite = |key: String| async move { s3.put("large", &key, vec![2]).await };
    futures::stream::iter(scattered_keys().take(OVERWRITES)).for_each_concurrent(64, overwrite).await;
    println!("{:.0} overwrites a second", OVERWRITES as f64 / started.elapsed().as_secs_f64());
    for node in &setup.metrics_addresses {
        let count = async |phase| {
            super::leases::read_counter(node, &format!("cairn_raft_block_reads_total{{phase=\"{phase}\"}}")).await
        };
        let reads = async || count("preload").await + count("apply").await;
        eventually("the voter applies the overwrites", TIMEOUT, async || reads().await > OVERWRITES as u64 / 2).await;
        let [preloaded, applied] = [count("preload").await, count("apply").await];
        println!("block reads: {preloaded} preloaded, {applied} inside apply");
        assert!(applied < preloaded / 4);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_remote_query_stops_when_its_client_leaves() {
    let Some(setup) = ColdMetadataCluster::start(50).await else { return };
    let s3 = setup.cluster.s3();
    assert!(s3.get("large", "0000").await.is_some());
    let hang_guards: Vec<_> = setup.volumes.iter().map(MountedVolume::hang_reads).collect();
    let listing = s3.send("GET", "/large", "list-type=2", Vec::new());
    // By now the gateway has given up on the leader, and has repeated the query through another node.
    assert!(tokio::time::timeout(Duration::from_secs(2), listing).await.is_err());
    // These round trips follow the cancellation to the leader.
    for _ in 0..20 {
        assert!(s3.get("other", "key").await.is_some());
    }
    drop(hang_guards);
    let counts = || {
        setup
            .metrics_addresses
            .iter()
            .map(|node| super::leases::read_counter(node, "cairn_raft_cancelled_queries_total"))
    };
    let cancelled = async || join_all(counts()).await.into_iter().sum::<u64>();
    eventually("both attempts stop", Duration::from_secs(10), async || cancelled().await >= 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn warm_deletes() {
    let cluster = TestCluster::start(3, &[]).await;
    let s3 = cluster.s3();
    let mut puts = Vec::new();
    let mut deletes = Vec::new();
    s3.create_bucket("large").await;
    for _ in 0..9 {
        let started = Instant::now();
        put_padded_objects(&s3, KEYS * KEYS_PER_BLOCK, 2).await;
        puts.push(started.elapsed());
        let started = Instant::now();
        assert_eq!(delete_scattered_keys(&s3).await as u64, KEYS);
        deletes.push(started.elapsed());
    }
    puts.sort();
    deletes.sort();
    println!("medians: {:.1?} for 3,000 small PUTs, {:.1?} for a DeleteObjects of 1,000 keys", puts[4], deletes[4]);
}
