//! The full check after a fault: acknowledged writes exist, listings are correct, `fsck --verify` is clean, and the
//! disks hold only live data. The workload checks linearizability itself when it ends.

use std::collections::VecDeque;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use super::shape::{SCHEME, SHARDS, Shape};
use super::workload::retry_until_ok;
use super::{CHUNK, Cluster};
use crate::harness::{S3, body, eventually, segments};

const BUCKET: &str = "ledger";
/// The length of the last chunk of each object, which follows two full ones and is always stored as copies.
const TAIL: usize = 18_928;
/// Number of objects that the ledger keeps. Older ones are deleted.
const KEPT: usize = 64;
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// Disk space that a chunk uses in addition to its data.
const OVERHEAD: u64 = 8 << 10;
/// Space preallocated for the active segment, plus as much again for holes that are still being punched.
const AHEAD: u64 = 64 << 20;

/// Expires objects with the tag of [`EXPIRING`] after one day, which these tests shorten to a few seconds.
const LIFECYCLE: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Tag><Key>ends</Key>\
    <Value>soon</Value></Tag></Filter><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
const EXPIRING: &str = "expiring";

/// Tracks one acknowledged object per round. Each round also writes an object that the lifecycle rule must expire.
pub struct Ledger {
    s3: S3,
    length: usize,
    acknowledged: VecDeque<u64>,
}

impl Ledger {
    pub async fn new(s3: S3, shape: Shape) -> Self {
        s3.create_bucket(BUCKET).await;
        s3.configure(BUCKET, "lifecycle", LIFECYCLE).await;
        Self { s3, length: 2 * shape.chunk_len() + TAIL, acknowledged: VecDeque::new() }
    }

    pub async fn write(&mut self, round: u64) {
        eventually("a write is acknowledged", WAIT_TIMEOUT, async || {
            let put = self.s3.try_put(BUCKET, &key(round), body(round, self.length)).await;
            put.is_ok_and(|status| status.is_success())
        })
        .await;
        eventually("the expiring object is acknowledged", WAIT_TIMEOUT, async || {
            let (path, tags) = (format!("/{BUCKET}/{EXPIRING}"), [("x-amz-tagging", "ends=soon")]);
            let put = self.s3.send_with("PUT", &path, "", &tags, body(!round, self.length)).await;
            put.is_ok_and(|answer| answer.status().is_success())
        })
        .await;
        self.acknowledged.push_back(round);
        if self.acknowledged.len() > KEPT {
            let oldest = self.acknowledged.pop_front().expect("the oldest");
            eventually("the oldest is deleted", WAIT_TIMEOUT, async || {
                self.s3.try_delete(BUCKET, &key(oldest)).await.is_ok_and(|status| status.is_success())
            })
            .await;
        }
    }

    /// Checks the ledger's objects. A group's clock, which drives lifecycles, may stand still until `late_until`.
    pub async fn check(&self, late_until: Instant) {
        let time_limit = late_until.saturating_duration_since(Instant::now()) + WAIT_TIMEOUT;
        eventually("the lifecycle rule expires the object", time_limit, async || {
            self.s3.try_list(BUCKET).await.is_ok_and(|keys| !keys.iter().any(|key| key == EXPIRING))
        })
        .await;
        for round in &self.acknowledged {
            let found = retry_until_ok(async || self.s3.try_get(BUCKET, &key(*round)).await).await;
            assert!(found == Some(body(*round, self.length)), "the object of round {round}");
        }
        let expected: Vec<_> = self.acknowledged.iter().map(|round| key(*round)).collect();
        assert_eq!(retry_until_ok(async || self.s3.try_list(BUCKET).await).await, expected);
    }

    /// Returns the sizes of the ledger's objects.
    pub fn lengths(&self) -> Vec<usize> {
        vec![self.length; self.acknowledged.len()]
    }

    /// Asserts that the full chunks of the newest object are stored as intact shards, and in no other form.
    pub async fn assert_coded(&self, cluster: &Cluster) {
        let object = format!("s3://{BUCKET}/{}", key(*self.acknowledged.back().expect("a round has run")));
        let output = retry_until_ok(async || cluster.command(&["explain", &object, "--json"]).await).await;
        let explained: serde_json::Value = serde_json::from_str(&output).expect("JSON");
        for chunk in &explained["chunks"].as_array().expect("chunks")[..2] {
            let pieces = chunk["copies"].as_array().expect("pieces");
            let shards = pieces.iter().filter(|piece| piece["form"] == SCHEME && piece["state"] == "whole").count();
            assert_eq!((shards, pieces.len()), (SHARDS, SHARDS), "{chunk}");
        }
    }
}

/// Returns a round's key. Keys sort in round order.
fn key(round: u64) -> String {
    format!("round{round:06}")
}

/// Waits until fsck is clean and the disks hold all copies and shards of objects of these `lengths`, and nothing else.
/// Allows for the grace period (a few seconds) and the checks themselves. Data created while a clock was ahead may stay
/// until `late_until`.
pub async fn check_disks(cluster: &Cluster, shape: Shape, lengths: &[usize], late_until: Instant) {
    let chunks: usize = lengths.iter().map(|length| length.div_ceil(shape.chunk_len())).sum();
    let pieces: usize = lengths.iter().map(|length| shape.pieces(*length)).sum();
    let deadline = late_until.max(Instant::now()) + WAIT_TIMEOUT;
    loop {
        let (code, said) = cluster.run(&["fsck", "--verify", "--json"]).await;
        let found: serde_json::Value = serde_json::from_str(said.trim()).unwrap_or_default();
        let is_clean = code == 0 && found["garbage_chunks"] == 0 && found["misplaced"] == 0;
        let status = cluster.status().await.unwrap_or_default();
        let disks = status["disks"].as_array().map_or(&[][..], Vec::as_slice);
        let held: u64 = disks.iter().filter_map(|disk| disk["chunks"].as_u64()).sum();
        let allocated: Vec<u64> =
            cluster.nodes.iter().flat_map(|node| node.disks()).map(|disk| allocated(&disk)).collect();
        // A disk has at most one piece of each chunk, and in either shape no piece is longer than `CHUNK`.
        let is_freed =
            allocated.iter().all(|allocated| *allocated <= chunks as u64 * (CHUNK as u64 + OVERHEAD) + AHEAD);
        if is_clean && held == pieces as u64 && is_freed {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "of {chunks} chunks there are {held} pieces, not {pieces}, in {allocated:?} bytes; fsck: {code} {said}\n{status:#}\n{}",
            cluster.logs()
        );
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Returns the bytes that the file system has allocated to a disk's segments.
fn allocated(disk: &std::path::Path) -> u64 {
    segments(disk).iter().filter_map(|path| path.metadata().ok()).map(|found| found.blocks() * 512).sum()
}
