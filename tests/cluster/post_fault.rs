//! The full check after a fault: acknowledged writes exist, listings are correct, `fsck --verify` is clean, and the
//! disks hold only live data. The workload checks linearizability itself when it ends.

use std::collections::VecDeque;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use super::shape::{ClusterShape, SCHEME, TOTAL_SHARDS};
use super::workload::retry_until_ok;
use super::{CHUNK_LEN, TestCluster};
use crate::harness::{TestS3Client, eventually, seeded_body, segment_files};

const BUCKET: &str = "ledger";
/// The length of the last chunk of each object, which follows two full ones and is always stored as copies.
const TAIL_LEN: usize = 18_928;
/// Number of objects that the ledger keeps. Older ones are deleted.
const MAX_LEDGER_OBJECTS: usize = 64;
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// Disk space that a chunk uses in addition to its data.
const CHUNK_OVERHEAD_BYTES: u64 = 8 << 10;
/// Space preallocated for the active segment, plus as much again for holes that are still being punched.
const PREALLOCATED_BYTES: u64 = 64 << 20;

/// Expires objects with the tag of [`EXPIRING_KEY`] after one day, which these tests shorten to a few seconds.
const LIFECYCLE_XML: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Tag><Key>ends</Key>\
    <Value>soon</Value></Tag></Filter><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
const EXPIRING_KEY: &str = "expiring";

/// Tracks one acknowledged object per round. Each round also writes an object that the lifecycle rule must expire.
pub struct ObjectLedger {
    s3: TestS3Client,
    object_len: usize,
    acknowledged: VecDeque<u64>,
}

impl ObjectLedger {
    pub async fn new(s3: TestS3Client, shape: ClusterShape) -> Self {
        s3.create_bucket(BUCKET).await;
        s3.put_bucket_subresource(BUCKET, "lifecycle", LIFECYCLE_XML).await;
        Self { s3, object_len: 2 * shape.chunk_len() + TAIL_LEN, acknowledged: VecDeque::new() }
    }

    pub async fn write_round(&mut self, round: u64) {
        eventually("a write is acknowledged", WAIT_TIMEOUT, async || {
            let put = self.s3.try_put(BUCKET, &round_key(round), seeded_body(round, self.object_len)).await;
            put.is_ok_and(|status| status.is_success())
        })
        .await;
        eventually("the expiring object is acknowledged", WAIT_TIMEOUT, async || {
            let path = format!("/{BUCKET}/{EXPIRING_KEY}");
            let tags = [("x-amz-tagging", "ends=soon")];
            let put = self.s3.send_with_headers("PUT", &path, "", &tags, seeded_body(!round, self.object_len)).await;
            put.is_ok_and(|answer| answer.status().is_success())
        })
        .await;
        self.acknowledged.push_back(round);
        if self.acknowledged.len() > MAX_LEDGER_OBJECTS {
            let oldest = self.acknowledged.pop_front().expect("the oldest");
            eventually("the oldest is deleted", WAIT_TIMEOUT, async || {
                self.s3.try_delete(BUCKET, &round_key(oldest)).await.is_ok_and(|status| status.is_success())
            })
            .await;
        }
    }

    /// Checks the ledger's objects. A group's clock, which drives lifecycles, may stand still until `clock_settles_at`.
    pub async fn verify_objects(&self, clock_settles_at: Instant) {
        let time_limit = clock_settles_at.saturating_duration_since(Instant::now()) + WAIT_TIMEOUT;
        eventually("the lifecycle rule expires the object", time_limit, async || {
            self.s3.try_list(BUCKET).await.is_ok_and(|keys| !keys.iter().any(|key| key == EXPIRING_KEY))
        })
        .await;
        for round in &self.acknowledged {
            let stored = retry_until_ok(async || self.s3.try_get(BUCKET, &round_key(*round)).await).await;
            assert!(stored == Some(seeded_body(*round, self.object_len)), "the object of round {round}");
        }
        let expected: Vec<_> = self.acknowledged.iter().map(|round| round_key(*round)).collect();
        assert_eq!(retry_until_ok(async || self.s3.try_list(BUCKET).await).await, expected);
    }

    /// Returns the sizes of the ledger's objects.
    pub fn object_lengths(&self) -> Vec<usize> {
        vec![self.object_len; self.acknowledged.len()]
    }

    /// Asserts that the full chunks of the newest object are stored as intact shards, and in no other form.
    pub async fn assert_coded(&self, cluster: &TestCluster) {
        let object = format!("s3://{BUCKET}/{}", round_key(*self.acknowledged.back().expect("a round has run")));
        let output = retry_until_ok(async || cluster.try_cli(&["explain", &object, "--json"]).await).await;
        let explanation: serde_json::Value = serde_json::from_str(&output).expect("JSON");
        for chunk in &explanation["chunks"].as_array().expect("chunks")[..2] {
            let pieces = chunk["copies"].as_array().expect("pieces");
            let shards = pieces.iter().filter(|piece| piece["form"] == SCHEME && piece["state"] == "whole").count();
            assert_eq!((shards, pieces.len()), (TOTAL_SHARDS, TOTAL_SHARDS), "{chunk}");
        }
    }
}

/// Returns a round's key. Keys sort in round order.
fn round_key(round: u64) -> String {
    format!("round{round:06}")
}

/// Waits until fsck is clean and the disks hold all copies and shards of objects of these `lengths`, and nothing else.
/// Allows for the grace period (a few seconds) and the checks themselves. Data created while a clock was ahead may stay
/// until `clock_settles_at`.
pub async fn wait_for_only_live_data(
    cluster: &TestCluster,
    shape: ClusterShape,
    lengths: &[usize],
    clock_settles_at: Instant,
) {
    let chunks: usize = lengths.iter().map(|length| length.div_ceil(shape.chunk_len())).sum();
    let pieces: usize = lengths.iter().map(|length| shape.piece_count(*length)).sum();
    let deadline = clock_settles_at.max(Instant::now()) + WAIT_TIMEOUT;
    loop {
        let (code, output) = cluster.run_cli(&["fsck", "--verify", "--json"]).await;
        let report: serde_json::Value = serde_json::from_str(output.trim()).unwrap_or_default();
        let is_clean = code == 0 && report["garbage_chunks"] == 0 && report["misplaced"] == 0;
        let status = cluster.status().await.unwrap_or_default();
        let disks = status["disks"].as_array().map_or(&[][..], Vec::as_slice);
        let stored_pieces: u64 = disks.iter().filter_map(|disk| disk["chunks"].as_u64()).sum();
        let allocated: Vec<u64> =
            cluster.nodes.iter().flat_map(|node| node.disks()).map(|disk| allocated_bytes(&disk)).collect();
        // A disk has at most one piece of each chunk, and in either shape no piece is longer than `CHUNK_LEN`.
        let is_freed = allocated.iter().all(|allocated| {
            *allocated <= chunks as u64 * (CHUNK_LEN as u64 + CHUNK_OVERHEAD_BYTES) + PREALLOCATED_BYTES
        });
        if is_clean && stored_pieces == pieces as u64 && is_freed {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "of {chunks} chunks there are {stored_pieces} pieces, not {pieces}, in {allocated:?} bytes; fsck: {code} {output}\n{status:#}\n{}",
            cluster.log_tails()
        );
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Returns the bytes that the file system has allocated to a disk's segments.
fn allocated_bytes(disk: &std::path::Path) -> u64 {
    segment_files(disk).iter().filter_map(|path| path.metadata().ok()).map(|metadata| metadata.blocks() * 512).sum()
}
