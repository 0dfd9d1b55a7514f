//! Faults that damage segment files. Neither requests a repair: the cluster must find and repair the damage itself.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, index};
use rand::{Rng, SeedableRng};

use super::shape::{CODED_CHUNK_LEN, ClusterShape, DATA_SHARDS};
use super::workload::retry_until_ok;
use super::{CHUNK_LEN, NodeProcess, TestCluster};
use crate::disks::damage::flip_bit;
use crate::harness::{eventually, seeded_body, segment_files};

const KEY: &str = "flipped";

fn disk_path(cluster: &TestCluster, node: usize) -> PathBuf {
    cluster.nodes[node].directory.join("disk")
}

/// Flips a bit in two copies or two data shards of each chunk of a new object. Reads the object, has a scrub find the
/// rest, and deletes the object once all its pieces are whole.
pub async fn flip_bits_and_await_repair(
    cluster: &TestCluster,
    shape: ClusterShape,
    bucket: &str,
    rng: &mut StdRng,
    time_limit: Duration,
) {
    let s3 = cluster.s3();
    let bytes = seeded_body(rng.random(), 3 * shape.chunk_len());
    let object = format!("s3://{bucket}/{KEY}");
    let is_complete = async || {
        let explanation = cluster.run_cli(&["explain", &object]).await.1;
        let pieces = shape.piece_count(bytes.len());
        let shards = if shape == ClusterShape::Coded { pieces } else { 0 };
        (explanation.matches("whole ").count(), explanation.matches(" shard ").count()) == (pieces, shards)
    };
    eventually("the object is stored", time_limit, async || {
        s3.try_put(bucket, KEY, bytes.clone()).await.is_ok_and(|status| status.is_success())
    })
    .await;
    eventually("it has all its pieces", time_limit, async || is_complete().await).await;
    for chunk in 0..3 {
        if shape == ClusterShape::Coded {
            for shard in index::sample(rng, DATA_SHARDS, 2) {
                let offset = chunk * CODED_CHUNK_LEN + shard * CHUNK_LEN + rng.random_range(0..CHUNK_LEN - 32);
                // The space of a released copy may still hold the same bytes, so every disk is tried.
                let disks = cluster.nodes.iter().flat_map(NodeProcess::disks);
                assert!(
                    disks.filter(|disk| flip_bit(disk, &bytes, offset)).count() > 0,
                    "shard {shard} of chunk {chunk}"
                );
            }
            continue;
        }
        for node in (0..3).filter(|node| *node != chunk) {
            let offset = chunk * CHUNK_LEN + rng.random_range(0..CHUNK_LEN - 32);
            assert!(flip_bit(&disk_path(cluster, node), &bytes, offset), "node {node} has chunk {chunk}");
        }
    }
    assert!(retry_until_ok(async || s3.try_get(bucket, KEY).await).await == Some(bytes), "the object reads back");
    eventually("a scrub starts", time_limit, async || cluster.try_cli(&["scrub", "start"]).await.is_ok()).await;
    // Unlike `explain`, this queues no repair.
    eventually("every copy is intact", time_limit, async || cluster.run_cli(&["fsck", "--verify"]).await.0 == 0).await;
    eventually("the object is deleted", time_limit, async || {
        s3.try_delete(bucket, KEY).await.is_ok_and(|status| status.is_success())
    })
    .await;
}

/// Deletes one segment file of a node, while it runs or while it is down.
pub fn delete_random_segment(cluster: &mut TestCluster, node: usize, rng: &mut StdRng) {
    let is_down = rng.random();
    if is_down {
        cluster.kill(node);
    }
    let mut files: Vec<_> = cluster.nodes[node].disks().iter().flat_map(|disk| segment_files(disk)).collect();
    files.sort();
    let path = files.choose(rng).expect("the node has a segment");
    println!("  {} is deleted, node down: {is_down}", path.display());
    // Garbage collection may have been faster.
    assert!(fs::remove_file(path).is_ok() || !path.exists(), "the segment is deleted");
    if is_down {
        cluster.restart(node);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_flipped_bits_and_a_deleted_segment_are_repaired_across_nodes() {
    let mut cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    let s3 = cluster.s3();
    let time_limit = Duration::from_secs(60);
    let mut rng = StdRng::seed_from_u64(1);
    s3.create_bucket("segments").await;
    s3.put("segments", "kept", seeded_body(1, 3 * CHUNK_LEN)).await;
    flip_bits_and_await_repair(&cluster, ClusterShape::Copies, "segments", &mut rng, time_limit).await;
    delete_random_segment(&mut cluster, 1, &mut rng);
    let needle = seeded_body(1, 32);
    eventually("the node has a new copy", time_limit, async || {
        let files = segment_files(&disk_path(&cluster, 1));
        files.iter().any(|path| fs::read(path).unwrap_or_default().windows(32).any(|window| window == needle))
    })
    .await;
    eventually("every copy is intact", time_limit, async || cluster.run_cli(&["fsck", "--verify"]).await.0 == 0).await;
    cluster.wait_until_healthy(time_limit).await;
}
