//! Checks that a snapshot fits before it is sent, from cluster level 7.
//!
//! A receiver keeps its old state until the new one is complete. If only that state is in the way, the member *resigns*:
//! it stops, and the controller replaces it under a new id, as it does any stopped replica. So does a starved member
//! whose log lacks the deletions that would free its disk, because they follow entries that it has no space for.
//!
//! # Why the group can spare that state
//! - Raft stays safe, because the id never votes again once its state is deleted.
//! - The leader first commits a new entry, which the voter lacks. A live majority thus has every committed entry
//!   without it. The controller checks again that a majority runs, before it lets the node delete the state.
//! - A voter that cannot install a snapshot helps to commit nothing, so no write waits for it in any case.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::cluster::report::SnapshotShortage;
use cairn_storage_api::meta::{Command, CommandEnvelope};
use cairn_storage_base::types::{ClusterLevel, DiskId, OperationId, ReplicaId, now_ms};
use cairn_storage_base::{ballast, runtime};
use futures::future::join_all;

use super::{REQUEST_TIMEOUT, SpaceLevel};
use crate::consensus::{LogId, codec};
use crate::disk_db::snapshot_space::SnapshotSpaceOutcome;
use crate::group::message::{SpaceReply, SpaceRequest};
use crate::group::replica::{Replica, StoppedLocalReplica};
use crate::group::replicas::ReplicaRegistry;

/// A snapshot is uncompressed, and rarely larger than this multiple of its sender's whole database. Most receivers have
/// that much space, so most snapshots need not be measured.
const SNAPSHOT_ESTIMATE_FACTOR: u64 = 4;
/// The most that an installation adds to the snapshot's size: a step of the spool, and RocksDB's logs.
const MAX_INSTALL_OVERHEAD: u64 = 32 << 20;
/// How long a member waits for compactions to free the space, before it offers to resign.
const RESIGN_DELAY: Duration = Duration::from_secs(10);

/// The space for a snapshot on its receiver's disk, in bytes.
#[derive(Clone, Copy)]
struct SnapshotSpace {
    needed: u64,
    free: u64,
    /// With less free space, the disk would be starved, and refuse the remaining frames.
    min_free: u64,
}

impl SnapshotSpace {
    fn usable_bytes(self) -> u64 {
        self.free.saturating_sub(self.min_free)
    }

    fn missing_bytes(self) -> u64 {
        self.needed.saturating_add(self.min_free).saturating_sub(self.free)
    }
}

impl ReplicaRegistry {
    /// Returns whether the member has accepted a snapshot from `leader`. Lets it resign if that is the only way.
    pub(crate) async fn offer_snapshot(&self, leader: &Arc<Replica>, member: ReplicaId, disk: DiskId) -> bool {
        let offer = match leader.measured_state_bytes() {
            Some(bytes) => SpaceRequest::OfferSnapshot { bytes, is_measured: true },
            None => {
                let db = leader.db.clone();
                let stored = runtime::spawn_blocking(move || db.measure_file_bytes()).await.unwrap_or(u64::MAX);
                SpaceRequest::OfferSnapshot {
                    bytes: stored.saturating_mul(SNAPSHOT_ESTIMATE_FACTOR),
                    is_measured: false,
                }
            }
        };
        match self.send_space_request(leader.group, member, disk, offer).await {
            Some(SpaceReply::Accepted) => return true,
            Some(SpaceReply::Declined) => leader.start_measuring_state_if_due(),
            Some(SpaceReply::FitsWithoutState) => {
                leader.start_measuring_state_if_due();
                self.request_resignation(leader, member, disk).await;
            }
            None => {}
        }
        false
    }

    /// If `leader` leads, lets those lagging members on starved disks resign whose own state keeps them from catching up.
    /// Works in the background.
    pub(crate) fn spawn_starved_member_resignations(self: &Arc<Self>, leader: &Arc<Replica>) {
        if leader.term_if_leader().is_none() || self.cluster_level() < ClusterLevel::V7 {
            return;
        }
        let starved: Vec<(ReplicaId, DiskId)> = leader.with_metrics(|metrics| {
            let matched = |member: &ReplicaId| *metrics.replication.as_ref()?.get(member)?;
            let members = metrics.membership_config.nodes().map(|(member, disk)| (*member, *disk));
            let starved = members.filter(|(_, disk)| self.space_levels.level_of(*disk) == SpaceLevel::Starved);
            starved.filter(|(member, _)| *member != leader.id && matched(member) < metrics.last_applied).collect()
        });
        if starved.is_empty() {
            return;
        }
        let Ok(check_guard) = leader.starved_check_lock.clone().try_lock_owned() else { return };
        leader.start_measuring_state_if_due();
        let Some(bytes) = leader.measured_state_bytes() else { return };
        let registry = self.clone();
        let leader = leader.clone();
        runtime::spawn(async move {
            let _check_guard = check_guard;
            let check = async |(member, disk)| {
                let reply = registry
                    .send_space_request(leader.group, member, disk, SpaceRequest::CheckSnapshot { bytes })
                    .await;
                if reply == Some(SpaceReply::FitsWithoutState) {
                    registry.request_resignation(&leader, member, disk).await;
                }
            };
            join_all(starved.into_iter().map(check)).await;
        });
    }

    async fn request_resignation(&self, leader: &Replica, member: ReplicaId, disk: DiskId) {
        if leader.request_purge_of_first_entry().await
            && let Some(committed) = self.commit_noop_if_replaceable(leader, member).await
        {
            let request = SpaceRequest::Resign { committed: (&committed).into() };
            self.send_space_request(leader.group, member, disk, request).await;
        }
    }

    /// Commits a new entry, and returns the last committed one. Returns `None` if that fails, or if the controller could
    /// not replace `member` now, because another change of members is in progress.
    async fn commit_noop_if_replaceable(&self, leader: &Replica, member: ReplicaId) -> Option<LogId> {
        let membership = leader.membership();
        let [voters] = &membership.get_joint_config()[..] else { return None };
        if voters.contains(&member) && membership.nodes().count() > voters.len() {
            return None;
        }
        let operation = OperationId { issued_ms: now_ms(), random: rand::random() };
        let envelope = CommandEnvelope { operation, command: Command::Nothing, judged: Vec::new(), author: None };
        let encoded = codec::encode_envelope(&envelope).ok()?;
        let proposed = tokio::time::timeout(
            REQUEST_TIMEOUT,
            leader.propose_and_await_apply(envelope, encoded, self.cluster_level()),
        )
        .await;
        proposed.ok()?.ok().and(leader.log.state_for_reads().committed)
    }
}

impl Replica {
    /// Reserves the space for a snapshot, or records why it does not fit.
    pub(super) async fn handle_snapshot_offer(
        self: &Arc<Self>,
        bytes: u64,
        is_measured: bool,
    ) -> io::Result<SpaceReply> {
        if !self.snapshot_receiver.discard_spool_unless_installing().await {
            return Err(io::Error::other("a snapshot is still being installed"));
        }
        if !is_measured && self.snapshot_receiver.has_overflowed.load(Ordering::Relaxed) {
            return Ok(SpaceReply::Declined);
        }
        let space = self.measure_space_for_snapshot(bytes).await?;
        match self.db.snapshot_reservations.try_reserve(self.group, space.needed, space.usable_bytes()) {
            // With a separate metadata directory, the data directory may be the full one.
            SnapshotSpaceOutcome::Granted if self.check_space_for_snapshot().is_err() => {
                self.db.snapshot_reservations.cancel(self.group);
                self.shortage.record_full_disk();
                Ok(SpaceReply::Declined)
            }
            SnapshotSpaceOutcome::Granted => {
                self.shortage.clear();
                Ok(SpaceReply::Accepted)
            }
            SnapshotSpaceOutcome::TooLarge if is_measured => {
                let shortage = self.measure_snapshot_shortage(bytes, space).await?;
                Ok(self.record_snapshot_shortage(shortage))
            }
            SnapshotSpaceOutcome::TooLarge | SnapshotSpaceOutcome::Contended => Ok(SpaceReply::Declined),
        }
    }

    /// Finds out whether this replica, if it refuses log entries, could catch up by a snapshot in place of its state.
    pub(super) async fn record_shortage_if_state_blocks(self: &Arc<Self>, bytes: u64) -> io::Result<SpaceReply> {
        if self.shortage.was_disk_recently_full() {
            let shortage = self.measure_snapshot_shortage(bytes, self.measure_space_for_snapshot(bytes).await?).await?;
            if shortage.fits_without_state && shortage.missing_bytes > 0 {
                return Ok(self.record_snapshot_shortage(shortage));
            }
        }
        Ok(SpaceReply::Declined)
    }

    async fn measure_space_for_snapshot(&self, bytes: u64) -> io::Result<SnapshotSpace> {
        let db = self.db.clone();
        let free = runtime::spawn_blocking(move || ballast::free_bytes(&db.path)).await??;
        let needed = bytes.saturating_add(bytes.min(MAX_INSTALL_OVERHEAD));
        Ok(SnapshotSpace { needed, free, min_free: self.db.reserve_bytes / 2 })
    }

    async fn measure_snapshot_shortage(
        self: &Arc<Self>,
        bytes: u64,
        space: SnapshotSpace,
    ) -> io::Result<SnapshotShortage> {
        self.start_measuring_state_if_due();
        let db = self.db.clone();
        let stored = runtime::spawn_blocking(move || db.measure_file_bytes()).await?;
        let own_bytes = self.measured_state_bytes().map(|state| stored.min(state + self.log.size_bytes()));
        let missing_bytes = space.missing_bytes();
        Ok(SnapshotShortage { bytes, missing_bytes, fits_without_state: own_bytes >= Some(missing_bytes) })
    }

    fn record_snapshot_shortage(&self, shortage: SnapshotShortage) -> SpaceReply {
        if self.shortage.refused_snapshots().is_none() {
            tracing::warn!(
                group = %self.group, replica = %self.id, disk = %self.db.disk(),
                bytes = shortage.bytes, missing_bytes = shortage.missing_bytes,
                "a replica has no space for the Raft snapshot that it needs"
            );
        }
        self.shortage.record_refused_snapshot(shortage);
        if self.is_blocked_by_own_state() { SpaceReply::FitsWithoutState } else { SpaceReply::Declined }
    }

    fn is_blocked_by_own_state(&self) -> bool {
        let refused = self.shortage.refused_snapshots();
        refused.is_some_and(|refused| refused.since.elapsed() >= RESIGN_DELAY && refused.latest.fits_without_state)
    }

    /// Returns whether the log's first entry is purged, and starts that otherwise. A new member then gets a snapshot.
    /// Replaying the whole log would take as much space as the state ever had.
    async fn request_purge_of_first_entry(&self) -> bool {
        if self.with_metrics(|metrics| metrics.purged.is_some()) {
            return true;
        }
        // These fail only if the replica has stopped.
        let _ = match self.with_metrics(|metrics| metrics.snapshot.is_some()) {
            true => self.raft.trigger().purge_log(1).await,
            false => self.raft.trigger().snapshot().await,
        };
        false
    }

    /// Agrees to be replaced, unless the request is outdated. `upkeep` then stops the replica.
    pub(super) fn resign_if_blocked_by_own_state(&self, committed: LogId) -> SpaceReply {
        if !self.is_blocked_by_own_state() || self.log.last_log_id() >= Some(committed) {
            return SpaceReply::Declined;
        }
        tracing::warn!(
            group = %self.group, replica = %self.id, disk = %self.db.disk(),
            "stopping a replica, so that its replacement can use the space of its outdated state"
        );
        metrics::counter!("cairn_raft_resignations_total").increment(1);
        self.shortage.record_resignation();
        SpaceReply::Accepted
    }

    /// Returns the reason to stop this replica, if it has resigned.
    pub(crate) fn stop_reason_if_resigned(&self) -> Option<StoppedLocalReplica> {
        self.shortage.has_resigned().then(|| StoppedLocalReplica {
            group: self.group,
            replica: self.id,
            disk: self.db.disk(),
            broken: false,
            is_lost: false,
            why: "it has no space for a snapshot beside its outdated state".to_owned(),
        })
    }
}
