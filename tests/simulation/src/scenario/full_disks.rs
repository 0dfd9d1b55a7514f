//! Small disks of unequal sizes fill up with chunks and metadata. Once those objects are deleted, writes must resume and
//! every voter must catch up, without an operator and before the disks grow again.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use rand::seq::SliceRandom;
use tokio::time::sleep;

use super::early::{self, EarlyGcTrigger};
use super::scripts::nodes_by_role;
use super::{LOAD_LOCK, objects};
use crate::check::status::{self, json_items};
use crate::check::{availability, pieces};
use crate::cluster::{ClientRequest, RESERVE_BYTES, SimCluster, SimMember};
use crate::machine::disk::HostDisk;
use crate::machine::journal::{self, fail, note};
use crate::machine::scheduler::{HostId, now};
use crate::plan::pick_random;

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);
/// Short enough to be stored in the metadata.
const INLINE_LEN: usize = 16_000;
/// The pause between two inline objects, so that the disks' sizes are measured before they have changed much.
const INLINE_PUT_INTERVAL: Duration = Duration::from_millis(80);
const LARGE_OBJECT_CHUNKS: usize = 4;
/// How long a deletion, a write after the deletions, or the voters' catching up may take.
const RESUME_TIMEOUT: Duration = Duration::from_secs(240);

/// The objects that fill the disks, including those whose upload has failed.
struct DiskFiller {
    cluster: &'static SimCluster,
    large_keys: Vec<String>,
    inline_keys: Vec<String>,
}

impl DiskFiller {
    /// Shrinks each disk, so that it has `spare_mib` beyond its contents and its reserve.
    async fn shrink_disks(cluster: &'static SimCluster, spare_mib: impl Fn(&HostDisk) -> u64) -> Self {
        for disk in cluster.disks() {
            let spare_mib = spare_mib(disk);
            note!("{} has {spare_mib} MiB to spare", disk.path.display());
            disk.faults.lock().capacity_bytes = Some(disk.used_bytes() + RESERVE_BYTES + spare_mib * MIB);
        }
        // A node seldom measures a disk that is far from full.
        sleep(5 * SECOND).await;
        Self { cluster, large_keys: Vec::new(), inline_keys: Vec::new() }
    }

    fn gateway(&self) -> HostId {
        self.cluster.gateways()[1]
    }

    async fn put_large(&self, key: &str) -> bool {
        let body = objects::unique_content(self.cluster, LARGE_OBJECT_CHUNKS);
        let put = ClientRequest { body: body.clone(), ..ClientRequest::new("PUT", key) };
        let is_stored = availability::send_checked(self.cluster, self.gateway(), put).await.is_some();
        if is_stored {
            pieces::check_new_object(key, &body, self.cluster.plan.chunk_len());
        }
        is_stored
    }

    async fn put_inline(&self, key: &str) -> bool {
        let put = ClientRequest { body: Bytes::from(vec![7; INLINE_LEN]), ..ClientRequest::new("PUT", key) };
        availability::send_checked(self.cluster, self.gateway(), put).await.is_some()
    }

    fn large_len(&self) -> u64 {
        (LARGE_OBJECT_CHUNKS * self.cluster.plan.chunk_len()) as u64
    }

    /// Writes up to `mib` of chunks, until a write is refused.
    async fn add_chunks(&mut self, mib: u64) {
        for _ in 0..mib * MIB / self.large_len() {
            let key = objects::new_key();
            self.large_keys.push(key.clone());
            if !self.put_large(&key).await {
                return journal::increment_counter("chunks refused by small disks");
            }
        }
    }

    /// Writes up to `mib` of metadata, until a write is refused.
    async fn add_metadata(&mut self, mib: u64) {
        for _ in 0..mib * MIB / INLINE_LEN as u64 {
            let key = objects::new_key();
            self.inline_keys.push(key.clone());
            if !self.put_inline(&key).await {
                return journal::increment_counter("metadata refused by small disks");
            }
            sleep(INLINE_PUT_INTERVAL).await;
        }
    }

    /// Writes up to `mib` over the inline objects, which makes the log longer and the state no larger.
    async fn overwrite_metadata(&self, mib: u64) {
        for key in self.inline_keys.iter().take((mib * MIB) as usize / INLINE_LEN) {
            if !self.put_inline(key).await {
                return;
            }
            sleep(INLINE_PUT_INTERVAL).await;
        }
    }

    async fn delete_objects(&self, keys: &[String]) {
        for key in keys {
            pieces::release_object(key, Duration::ZERO);
            let delete = || availability::send_checked(self.cluster, self.gateway(), ClientRequest::new("DELETE", key));
            self.retry_until_success("a delete on full disks", || delete().map(|response| response.is_some())).await;
        }
    }

    /// Writes and deletes `mib` of chunks, and a few inline objects. A write may wait for garbage collection.
    async fn check_writes_resume(&self, mib: u64) {
        for _ in 0..mib * MIB / self.large_len() {
            let keys = [objects::new_key(), objects::new_key()];
            self.retry_until_success("a large write after the deletions", || self.put_large(&keys[0])).await;
            self.retry_until_success("a small write after the deletions", || self.put_inline(&keys[1])).await;
            self.delete_objects(&keys).await;
        }
        journal::increment_counter("writes resumed after deletions");
    }

    async fn check_voters_catch_up(&self) {
        let have_caught_up = || async {
            let Ok(status) = self.cluster.admin_request("GET", "status").await else { return false };
            let is_about_voters = |kind: &str| kind.starts_with("voter-") || kind == "collection-blocked";
            !json_items(&status["problems"]).iter().filter_map(|problem| problem["kind"].as_str()).any(is_about_voters)
        };
        // A shortage shows only after a few seconds.
        sleep(10 * SECOND).await;
        self.retry_until_success("the voters' catching up", have_caught_up).await;
    }

    async fn retry_until_success<F: Future<Output = bool>>(&self, description: &str, attempt: impl Fn() -> F) {
        let deadline = now() + RESUME_TIMEOUT;
        while !attempt().await {
            if now() > deadline {
                let status = self.cluster.admin_request("GET", "status").await;
                let status = status.map_or_else(|error| error, |status| status::summary(&status));
                fail!("space: {description} has not succeeded in {RESUME_TIMEOUT:?}: {status}");
            }
            sleep(2 * SECOND).await;
        }
    }

    /// Gives the disks their usual size again.
    fn restore_capacity(self) {
        self.cluster.disks().iter().for_each(|disk| disk.faults.lock().capacity_bytes = None);
    }
}

enum FillStep {
    AddChunks,
    AddMetadata,
    OverwriteMetadata,
}

/// Fills the disks in a random order, maybe while a node is down.
pub async fn run(cluster: &'static SimCluster) {
    note!("== small disks fill up");
    availability::allow_failures();
    let mut filler = DiskFiller::shrink_disks(cluster, |_| pick_random(&[6, 10, 16, 24])).await;
    let mut steps = [FillStep::AddChunks, FillStep::AddMetadata, FillStep::AddMetadata, FillStep::OverwriteMetadata];
    steps.shuffle(&mut rand::rng());
    let stop_step = rand::random_range(0..2 * steps.len());
    for (number, step) in steps.into_iter().enumerate() {
        let stopped = (number == stop_step).then(|| pick_random(&cluster.nodes())).filter(|node| !node.has_gateway);
        if let Some(node) = &stopped {
            note!("{} is stopped", node.name);
            pieces::record_disturbance(node.host, RESUME_TIMEOUT);
            cluster.shut_down(node.host).await;
        }
        match step {
            FillStep::AddChunks => filler.add_chunks(pick_random(&[6, 12, 24])).await,
            FillStep::AddMetadata => filler.add_metadata(pick_random(&[2, 5])).await,
            FillStep::OverwriteMetadata => filler.overwrite_metadata(2).await,
        }
        if let Some(node) = stopped {
            cluster.restart(node.host);
            sleep(pick_random(&[0, 30]) * SECOND).await;
        }
    }
    let _load_guard = early::collect_during(cluster, EarlyGcTrigger::Requests, LOAD_LOCK.write()).await;
    note!("the objects that fill the disks are deleted");
    filler.delete_objects(&filler.large_keys).await;
    filler.delete_objects(&filler.inline_keys).await;
    filler.check_writes_resume(pick_random(&[2, 16])).await;
    filler.check_voters_catch_up().await;
    filler.restore_capacity();
}

/// Returns a follower of the first metadata group, and a filler for disks of which the follower's is the smallest.
async fn shrink_around_follower(
    cluster: &'static SimCluster,
    own_mib: u64,
    others_mib: u64,
) -> (SimMember, DiskFiller) {
    let follower = nodes_by_role(cluster, 1).await.remove(1);
    let filler =
        DiskFiller::shrink_disks(cluster, |disk| if disk.host == follower.host { own_mib } else { others_mib }).await;
    (follower, filler)
}

fn counter_value(counter: &str) -> u64 {
    journal::counter(counter).load(Relaxed)
}

/// A voter misses more than the log keeps, and has space for the snapshot only without its old state.
pub async fn snapshot_does_not_fit(cluster: &'static SimCluster) {
    let _load_guard = LOAD_LOCK.write().await;
    let (follower, mut filler) = shrink_around_follower(cluster, 7, 24).await;
    filler.add_metadata(4).await;
    cluster.shut_down(follower.host).await;
    filler.overwrite_metadata(1).await;
    let received_before = counter_value("cairn_raft_snapshot_received_bytes_total");
    cluster.restart(follower.host);
    filler.check_voters_catch_up().await;
    let received = counter_value("cairn_raft_snapshot_received_bytes_total") - received_before;
    assert!((4 * MIB..7 * MIB).contains(&received), "{received} bytes of snapshots were sent");
    // A simulated database does not fail when its disk overflows.
    let resignations = counter_value("cairn_raft_resignations_total");
    if resignations != 1 {
        fail!("space: a snapshot that does not fit beside the voter's state has led to {resignations} resignations");
    }
    filler.delete_objects(&filler.inline_keys).await;
    filler.restore_capacity();
}

/// Fills the smallest disk to its reserve with chunks, and then with metadata until its voter refuses entries.
async fn fill_followers_disk(cluster: &'static SimCluster) -> (SimMember, DiskFiller) {
    let (follower, mut filler) = shrink_around_follower(cluster, 10, 20).await;
    filler.add_chunks(11).await;
    filler.add_metadata(5).await;
    sleep(10 * SECOND).await;
    let status = cluster.admin_request("GET", "status").await.expect("a status");
    assert!(status["problems"].to_string().contains("voter-needs-space"), "{}", status::summary(&status));
    (follower, filler)
}

/// Only a sweep can free a voter's disk, although that voter cannot store the deletions.
pub async fn voter_is_full(cluster: &'static SimCluster) {
    let _load_guard = LOAD_LOCK.write().await;
    let (_, filler) = fill_followers_disk(cluster).await;
    filler.delete_objects(&filler.large_keys).await;
    filler.check_writes_resume(8).await;
    filler.check_voters_catch_up().await;
    assert!(counter_value("cairn_raft_recovery_floors_total") > 0, "no round has passed without the full voter");
    filler.delete_objects(&filler.inline_keys).await;
    filler.restore_capacity();
}

/// Chunks are swept while a voter stays full. `recover` must not bring their objects back from that voter.
pub async fn full_voter_survives_alone(cluster: &'static SimCluster) {
    let _load_guard = LOAD_LOCK.write().await;
    let (follower, filler) = fill_followers_disk(cluster).await;
    follower.disks[0].faults.lock().free_bytes = Some(RESERVE_BYTES / 4);
    let swept_before = counter_value(early::SWEEPS_METRIC);
    filler.delete_objects(&filler.large_keys).await;
    filler
        .retry_until_success("a sweep", || std::future::ready(counter_value(early::SWEEPS_METRIC) > swept_before))
        .await;
    let others: Vec<_> = cluster.nodes().into_iter().filter(|node| node.host != follower.host).collect();
    for node in &others {
        cluster.shut_down(node.host).await;
    }
    let result = cluster.run_recover(follower.host).await;
    if !result.as_ref().is_err_and(|refusal| refusal.contains("--accept-data-loss")) {
        fail!("deletion: `recover` from a voter that lacks swept deletions has returned {result:?}");
    }
    others.iter().for_each(|node| cluster.restart(node.host));
    follower.disks[0].faults.lock().free_bytes = None;
    filler.delete_objects(&filler.inline_keys).await;
    filler.restore_capacity();
}

/// A voter's disk fills up while another voter is down. Uploads must be refused, and must not hold up the deletes.
pub async fn full_voter_is_needed(cluster: &'static SimCluster) {
    let _load_guard = LOAD_LOCK.write().await;
    let mut filler = DiskFiller::shrink_disks(cluster, |_| 24).await;
    filler.add_metadata(1).await;
    let mut nodes = nodes_by_role(cluster, 1).await;
    let down = nodes.remove(nodes.iter().rposition(|node| !node.has_gateway).expect("a node without a gateway"));
    let full = nodes.pop().expect("a second node");
    pieces::record_disturbance(down.host, RESUME_TIMEOUT);
    cluster.shut_down(down.host).await;
    sleep(10 * SECOND).await;
    full.disks.iter().for_each(|disk| disk.faults.lock().free_bytes = Some(RESERVE_BYTES / 4));
    sleep(5 * SECOND).await;
    filler.add_metadata(1).await;
    let key = objects::new_key();
    let put = ClientRequest { body: Bytes::from(vec![7; INLINE_LEN]), ..ClientRequest::new("PUT", &key) };
    let response = cluster.send(filler.gateway(), put).await;
    if response.xml_elements("Code") != ["StorageFull"] {
        fail!("space: an upload that needs a full voter has returned {response}");
    }
    filler.delete_objects(&filler.inline_keys).await;
    cluster.restart(down.host);
    full.disks.iter().for_each(|disk| disk.faults.lock().free_bytes = None);
    filler.check_voters_catch_up().await;
    filler.restore_capacity();
}
