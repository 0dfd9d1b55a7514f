//! Faults that damage segment files. Neither asks for a repair: the cluster must find and repair the damage itself.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, index};
use rand::{Rng, SeedableRng};

use super::shape::{CODED_CHUNK, DATA_SHARDS, Shape};
use super::workload::retry_until_ok;
use super::{CHUNK, Cluster, Node};
use crate::disks::damage::flip_bit;
use crate::harness::{body, eventually, segments};

const KEY: &str = "flipped";

fn disk(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.nodes[node].directory.join("disk")
}

/// Flips a bit in two copies or two data shards of each chunk of a new object. Reads the object, has a scrub find the
/// rest, and deletes the object once all its pieces are whole.
pub async fn flip_bits(cluster: &Cluster, shape: Shape, bucket: &str, random: &mut StdRng, time_limit: Duration) {
    let (s3, bytes) = (cluster.s3(), body(random.random(), 3 * shape.chunk_len()));
    let object = format!("s3://{bucket}/{KEY}");
    let is_complete = async || {
        let (explained, pieces) = (cluster.run(&["explain", &object]).await.1, shape.pieces(bytes.len()));
        let shards = if shape == Shape::Coded { pieces } else { 0 };
        (explained.matches("whole ").count(), explained.matches(" shard ").count()) == (pieces, shards)
    };
    eventually("the object is stored", time_limit, async || {
        s3.try_put(bucket, KEY, bytes.clone()).await.is_ok_and(|status| status.is_success())
    })
    .await;
    eventually("it has all its pieces", time_limit, async || is_complete().await).await;
    for chunk in 0..3 {
        if shape == Shape::Coded {
            for shard in index::sample(random, DATA_SHARDS, 2) {
                let at = chunk * CODED_CHUNK + shard * CHUNK + random.random_range(0..CHUNK - 32);
                // The space of a released copy may still hold the same bytes, so every disk is tried.
                let disks = cluster.nodes.iter().flat_map(Node::disks);
                assert!(disks.filter(|disk| flip_bit(disk, &bytes, at)).count() > 0, "shard {shard} of chunk {chunk}");
            }
            continue;
        }
        for node in (0..3).filter(|node| *node != chunk) {
            let at = chunk * CHUNK + random.random_range(0..CHUNK - 32);
            assert!(flip_bit(&disk(cluster, node), &bytes, at), "node {node} has chunk {chunk}");
        }
    }
    assert!(retry_until_ok(async || s3.try_get(bucket, KEY).await).await == Some(bytes), "the object reads back");
    eventually("a scrub starts", time_limit, async || cluster.command(&["scrub", "start"]).await.is_ok()).await;
    // Unlike `explain`, this queues no repair.
    eventually("every copy is intact", time_limit, async || cluster.run(&["fsck", "--verify"]).await.0 == 0).await;
    eventually("the object is deleted", time_limit, async || {
        s3.try_delete(bucket, KEY).await.is_ok_and(|status| status.is_success())
    })
    .await;
}

/// Deletes one segment file of a node, while it runs or while it is down.
pub fn delete_one(cluster: &mut Cluster, node: usize, random: &mut StdRng) {
    let is_down = random.random();
    if is_down {
        cluster.kill(node);
    }
    let mut files: Vec<_> = cluster.nodes[node].disks().iter().flat_map(|disk| segments(disk)).collect();
    files.sort();
    let path = files.choose(random).expect("the node has a segment");
    println!("  {} is deleted, node down: {is_down}", path.display());
    // Garbage collection may have been faster.
    assert!(fs::remove_file(path).is_ok() || !path.exists(), "the segment is deleted");
    if is_down {
        cluster.restart(node);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_flipped_bits_and_a_deleted_segment_are_repaired_across_nodes() {
    let mut cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    let (s3, time_limit, mut random) = (cluster.s3(), Duration::from_secs(60), StdRng::seed_from_u64(1));
    s3.create_bucket("segments").await;
    s3.put("segments", "kept", body(1, 3 * CHUNK)).await;
    flip_bits(&cluster, Shape::Copies, "segments", &mut random, time_limit).await;
    delete_one(&mut cluster, 1, &mut random);
    let needle = body(1, 32);
    eventually("the node has a new copy", time_limit, async || {
        let files = segments(&disk(&cluster, 1));
        files.iter().any(|path| fs::read(path).unwrap_or_default().windows(32).any(|window| window == needle))
    })
    .await;
    eventually("every copy is intact", time_limit, async || cluster.run(&["fsck", "--verify"]).await.0 == 0).await;
    cluster.wait_until_healthy(time_limit).await;
}
