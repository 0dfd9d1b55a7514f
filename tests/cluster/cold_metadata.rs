//! Large commands and queries on modelled hard disks whose metadata is not cached.

use std::fmt::Write;
use std::fs::File;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use rustix::fs::{Advice, fadvise};

use super::Cluster;
use crate::harness::s3::content_md5;
use crate::harness::{S3, body, eventually, free_port};
use crate::powercut::mount::Mounted;
use crate::powercut::spindle::Timing;
use crate::powercut::volume::Volume;

const TIMEOUT: Duration = Duration::from_secs(60);
const KEYS: u64 = 1000;
/// Padded like this, three objects fill a block. Every third one then needs a read of its own, as in a large bucket.
const PADDING_LEN: usize = 6000;
const KEYS_PER_BLOCK: u64 = 3;

/// Three nodes with one metadata group, which holds the buckets `large` and `other`.
struct Rig {
    cluster: Cluster,
    volumes: Vec<Mounted>,
    /// The address of each node's metrics.
    metrics: [String; 3],
    _directory: tempfile::TempDir,
}

/// Returns one key of each block, each far from the previous one.
fn scattered_keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("{:04}", number * 381 % KEYS * KEYS_PER_BLOCK))
}

async fn fill(s3: &S3, count: u64, padding_len: usize) {
    let put = |number: u64| async move {
        let (path, padding) = (format!("/large/{number:04}"), hex::encode(body(number, padding_len / 2)));
        let response = s3.send_with("PUT", &path, "", &[("content-disposition", &padding)], vec![1]).await;
        assert_eq!(response.expect("a response").status(), 200);
    };
    futures::stream::iter(0..count).for_each_concurrent(32, put).await;
}

/// Returns the number of keys that one DeleteObjects deleted.
async fn delete_objects(s3: &S3) -> usize {
    let mut xml = "<Delete>".to_owned();
    scattered_keys().for_each(|key| write!(xml, "<Object><Key>{key}</Key></Object>").expect("a string"));
    xml += "</Delete>";
    let digest = content_md5(xml.as_bytes());
    let response = s3.send_with("POST", "/large", "delete", &[("content-md5", &digest)], xml.into()).await;
    response.expect("a response").text().await.expect("a body").matches("<Deleted>").count()
}

impl Rig {
    async fn start(blocks: u64) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let nodes: Vec<_> = (0..3).map(|node| directory.path().join(format!("node{node}"))).collect();
        let volumes = nodes.iter().map(|node| Mounted::mount(Volume::default(), &node.join("disk")));
        let Some(volumes) = volumes.collect::<Option<Vec<_>>>() else {
            eprintln!("skipped: file systems cannot be mounted here");
            return None;
        };
        let mut cluster = Cluster::start_in(nodes, &["--metadata-groups", "1"]).await;
        let s3 = cluster.s3();
        s3.create_bucket("large").await;
        s3.create_bucket("other").await;
        s3.put("other", "key", vec![1]).await;
        fill(&s3, blocks * KEYS_PER_BLOCK, PADDING_LEN).await;
        // A restart empties the memtables and the block cache.
        (0..3).for_each(|node| cluster.kill(node));
        let metrics = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        for (node, address) in metrics.iter().enumerate() {
            cluster.nodes[node].arguments.extend(["--metrics".to_owned(), address.clone()]);
            cluster.restart(node);
        }
        cluster.wait_until_all_up(TIMEOUT).await;
        cluster.restart_gateway().await;
        eventually("a read succeeds", TIMEOUT, async || s3.try_get("other", "key").await.is_ok()).await;
        evict(directory.path());
        volumes.iter().for_each(|volume| volume.set_timing(Timing::HardDisk));
        Some(Self { cluster, volumes, metrics, _directory: directory })
    }

    /// Runs `delete` while a client reads the other bucket. No read may fail, or wait for a third of the seeks.
    async fn read_during(&self, delete: impl Future<Output = usize>) -> usize {
        let leader = &self.volumes[super::leases::leader(&self.cluster).await];
        let (s3, begun, deleted) = (self.cluster.s3(), Instant::now(), std::cell::Cell::new(None));
        let (mut failures, mut longest, mut most_seeks) = (0, Duration::ZERO, 0);
        let read = async {
            let mut polls = tokio::time::interval(Duration::from_millis(20));
            while deleted.get().is_none() {
                polls.tick().await;
                let (sent, seeks) = (Instant::now(), leader.work().seeks);
                while s3.try_get("other", "key").await.is_err() && begun.elapsed() < TIMEOUT {
                    failures += 1;
                }
                (longest, most_seeks) = (longest.max(sent.elapsed()), most_seeks.max(leader.work().seeks - seeks));
            }
        };
        tokio::join!(read, async { deleted.set(Some((delete.await, begun.elapsed()))) });
        let (count, time) = deleted.get().expect("a result");
        let seeks: Vec<_> = self.volumes.iter().map(|volume| volume.work().seeks).collect();
        println!("{count} keys deleted in {time:.1?}, with {seeks:?} seeks");
        println!(
            "the other bucket: {failures} reads failed; the longest wait was {longest:.1?}, or {most_seeks} seeks"
        );
        assert!(leader.work().seeks as usize > count / 2, "the metadata was cached");
        assert!(failures == 0 && most_seeks < leader.work().seeks / 3);
        count
    }
}

/// Removes the table files under `directory` from the page cache.
fn evict(directory: &std::path::Path) {
    for path in std::fs::read_dir(directory).expect("a directory").flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            evict(&path);
        } else if path.extension().is_some_and(|extension| extension == "sst")
            && let Ok(file) = File::open(&path)
        {
            fadvise(&file, 0, None, Advice::DontNeed).expect("the advice is valid");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_deleting_a_thousand_cold_keys_succeeds_and_leaves_other_buckets_readable() {
    let Some(rig) = Rig::start(KEYS).await else { return };
    let s3 = rig.cluster.s3();
    assert_eq!(rig.read_during(delete_objects(&s3)).await as u64, KEYS);
    assert_eq!(s3.list("large").await.len() as u64, KEYS * (KEYS_PER_BLOCK - 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_burst_of_single_cold_deletes_leaves_other_buckets_readable() {
    const CLIENTS: usize = 250;
    let Some(rig) = Rig::start(KEYS).await else { return };
    let s3 = &rig.cluster.s3();
    let deletes = scattered_keys().take(CLIENTS).map(|key| async move { s3.delete("large", &key).await });
    rig.read_during(async { join_all(deletes).await.len() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_remote_query_stops_when_its_client_leaves() {
    let Some(rig) = Rig::start(50).await else { return };
    let s3 = rig.cluster.s3();
    assert!(s3.get("large", "0000").await.is_some());
    let hung: Vec<_> = rig.volumes.iter().map(Mounted::hang_reads).collect();
    let listing = s3.send("GET", "/large", "list-type=2", Vec::new());
    // By now the gateway has given up on the leader, and has repeated the query through another node.
    assert!(tokio::time::timeout(Duration::from_secs(2), listing).await.is_err());
    // These round trips follow the cancellation to the leader.
    for _ in 0..20 {
        assert!(s3.get("other", "key").await.is_some());
    }
    drop(hung);
    let counts = || rig.metrics.iter().map(|node| super::leases::metric(node, "cairn_raft_cancelled_queries_total"));
    let cancelled = async || join_all(counts()).await.into_iter().sum::<u64>();
    eventually("both attempts stop", Duration::from_secs(10), async || cancelled().await >= 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn warm_deletes() {
    let cluster = Cluster::start(3, &[]).await;
    let (s3, mut puts, mut deletes) = (cluster.s3(), Vec::new(), Vec::new());
    s3.create_bucket("large").await;
    for _ in 0..9 {
        let begun = Instant::now();
        fill(&s3, KEYS * KEYS_PER_BLOCK, 2).await;
        puts.push(begun.elapsed());
        let begun = Instant::now();
        assert_eq!(delete_objects(&s3).await as u64, KEYS);
        deletes.push(begun.elapsed());
    }
    puts.sort();
    deletes.sort();
    println!("medians: {:.1?} for 3,000 small PUTs, {:.1?} for a DeleteObjects of 1,000 keys", puts[4], deletes[4]);
}
