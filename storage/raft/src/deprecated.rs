//! Released names that no other code uses.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::descriptors;
use cairn_storage_base::disk_share::DiskScheduler;
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    DiskDb, DiskDbOpenError, LocalReplicas, MembershipChangeError, PreparedMetadataRepair, ReclaimProgress,
    ReclaimUrgency, RepairPatch, ReplicaRecord, ReplicaStartError, ReplicaStatus, SpaceLevel, StoppedLocalReplica,
    UnreadableRange, WriterStatistics,
};

/// Whether an error's text mentions damaged data or a deleted data file.
#[deprecated(note = "a path can match too; use `DatabaseErrorKind::is_damage`")]
pub fn is_corruption(error: &str) -> bool {
    let missing = [".sst: No such file or directory", ".blob: No such file or directory"];
    !descriptors::reports_fd_exhaustion(error)
        && (error.contains("Corruption: ") || missing.iter().any(|text| error.contains(text)))
}

impl DiskDb {
    #[deprecated(note = "renamed to `scan_and_record_damage`")]
    pub fn scan_for_damage(&self, stop: &CancellationToken) -> io::Result<Vec<UnreadableRange>> {
        self.scan_and_record_damage(stop)
    }

    #[deprecated(note = "renamed to `estimate_unflushed_bytes`")]
    pub fn unflushed_bytes(&self) -> u64 {
        self.estimate_unflushed_bytes()
    }

    #[deprecated(note = "renamed to `measure_file_bytes`")]
    pub fn stored_bytes(&self) -> u64 {
        self.measure_file_bytes()
    }

    #[deprecated(note = "renamed to `find_damaged_object_names`")]
    pub fn damaged_objects(&self) -> Vec<String> {
        self.find_damaged_object_names()
    }

    #[deprecated(note = "renamed to `is_space_exhausted`")]
    pub fn is_exhausted(&self) -> bool {
        self.is_space_exhausted()
    }

    #[deprecated(note = "renamed to `refresh_space_exhaustion`")]
    pub fn measure_space(&self) {
        self.refresh_space_exhaustion();
    }

    #[deprecated(note = "renamed to `attach_disk_scheduler`")]
    pub fn share_disk(&self, share: &Arc<DiskScheduler>) {
        self.attach_disk_scheduler(share);
    }

    #[deprecated(note = "renamed to `writer_statistics`")]
    pub fn statistics(&self) -> &WriterStatistics {
        self.writer_statistics()
    }

    #[deprecated(note = "renamed to `sequence_at_open`")]
    pub fn began(&self) -> u64 {
        self.sequence_at_open()
    }

    #[deprecated(note = "renamed to `synced_sequence`")]
    pub fn synced(&self) -> u64 {
        self.synced_sequence()
    }

    #[deprecated(note = "renamed to `watch_failure`")]
    pub fn failure(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.watch_failure()
    }

    #[deprecated(note = "use `mark_failed`, or `mark_failed_with_kind` for an error of RocksDB")]
    pub fn fail(&self, reason: &str) {
        self.mark_failed_with_kind(DatabaseErrorKind::from_wrapped_status(reason), reason);
    }

    #[deprecated(note = "renamed to `is_compaction_enabled`")]
    pub fn is_compacting(&self) -> bool {
        self.is_compaction_enabled()
    }

    #[deprecated(note = "renamed to `set_compaction_enabled`")]
    pub fn set_compacting(&self, enabled: bool) {
        self.set_compaction_enabled(enabled);
    }

    #[deprecated(note = "renamed to `list_replica_records`")]
    pub fn replicas(&self) -> Result<Vec<ReplicaRecord>, io::Error> {
        self.list_replica_records()
    }

    #[deprecated(note = "renamed to `pace_catch_up_by_free_space`")]
    pub fn note_free_space(&self, free: u64) {
        self.pace_catch_up_by_free_space(free);
    }

    #[deprecated(note = "renamed to `unreadable_ranges`")]
    pub fn holes(&self) -> Vec<UnreadableRange> {
        self.unreadable_ranges()
    }

    #[deprecated(note = "renamed to `mark_damaged_families`")]
    pub fn contain_damage(&self) {
        self.mark_damaged_families();
    }

    #[deprecated(note = "renamed to `reclaim_space`")]
    pub fn reclaim(&self, urgency: ReclaimUrgency) -> ReclaimProgress {
        self.reclaim_space(urgency)
    }

    #[deprecated(note = "renamed to `reclaim_space_urgently`")]
    pub fn make_room(&self, max_step_bytes: u64) {
        self.reclaim_space_urgently(max_step_bytes);
    }

    /// Records a read error if its text reports damage, and returns whether it does.
    #[deprecated(note = "use `record_if_damage`")]
    pub fn note_read_error(&self, error: &str) -> bool {
        self.record_if_damage(DatabaseErrorKind::from_wrapped_status(error), error)
    }
}

impl DiskDbOpenError {
    #[deprecated(note = "renamed to `is_data_loss`")]
    pub fn is_loss(&self) -> bool {
        self.is_data_loss()
    }
}

impl LocalReplicas {
    #[deprecated(note = "renamed to `wait_briefly_for_catch_up`")]
    pub async fn is_caught_up(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.wait_briefly_for_catch_up(group, replica).await
    }

    #[deprecated(note = "renamed to `pause_peers_for_repair`")]
    pub async fn prepare_repair(
        &self,
        db: &Arc<DiskDb>,
        holes: Vec<UnreadableRange>,
        may_contact: impl Fn(DiskId) -> bool,
    ) -> Result<PreparedMetadataRepair, String> {
        self.pause_peers_for_repair(db, holes, may_contact).await
    }

    #[deprecated(note = "renamed to `stop_disk_replicas_and_close`")]
    pub async fn remove_disk(&self, disk: DiskId) {
        self.stop_disk_replicas_and_close(disk).await;
    }

    #[deprecated(note = "renamed to `erase_and_retire_replica`")]
    pub async fn retire_replica(
        &self,
        db: Arc<DiskDb>,
        group: GroupId,
        replica: ReplicaId,
    ) -> Result<(), ReplicaStartError> {
        self.erase_and_retire_replica(db, group, replica).await
    }

    #[deprecated(note = "renamed to `set_members_to_contact`")]
    pub fn set_members(&self, group: GroupId, members: Vec<(ReplicaId, DiskId)>) {
        self.set_members_to_contact(group, members);
    }

    #[deprecated(note = "renamed to `transfer_leadership`")]
    pub async fn hand_over(&self, group: GroupId, to: ReplicaId) {
        self.transfer_leadership(group, to).await;
    }

    #[deprecated(note = "renamed to `transfer_leadership_to_any`")]
    pub async fn hand_over_to_any(&self, group: GroupId, voters: Vec<ReplicaId>) {
        self.transfer_leadership_to_any(group, voters).await;
    }

    #[deprecated(note = "renamed to `initialize_group`")]
    pub async fn initialize(
        &self,
        group: GroupId,
        members: BTreeMap<ReplicaId, DiskId>,
    ) -> Result<(), MembershipChangeError> {
        self.initialize_group(group, members).await
    }

    #[deprecated(note = "renamed to `is_running`")]
    pub fn runs(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.is_running(group, replica)
    }

    #[deprecated(note = "renamed to `stopped_replicas`")]
    pub fn ended(&self) -> Vec<StoppedLocalReplica> {
        self.stopped_replicas()
    }

    #[deprecated(note = "renamed to `replica_statuses`")]
    pub fn local_replicas(&self) -> Vec<ReplicaStatus> {
        self.replica_statuses()
    }

    #[deprecated(note = "renamed to `group_status`")]
    pub fn status(&self, group: GroupId) -> Option<ReplicaStatus> {
        self.group_status(group)
    }

    #[deprecated(note = "renamed to `leader_with_term`")]
    pub fn elected(&self, group: GroupId) -> Option<(u64, ReplicaId, DiskId)> {
        self.leader_with_term(group)
    }

    #[deprecated(note = "renamed to `has_leader`")]
    pub fn ready(&self, group: GroupId) -> bool {
        self.has_leader(group)
    }

    #[deprecated(note = "renamed to `handle_message`")]
    pub async fn handle(&self, message: Bytes) -> Bytes {
        self.handle_message(message).await
    }

    #[deprecated(note = "renamed to `set_space_levels`")]
    pub fn set_rooms(&self, levels: HashMap<DiskId, SpaceLevel>) {
        self.set_space_levels(levels);
    }

    #[deprecated(note = "renamed to `move_leaders_off_disk`")]
    pub async fn leave_disk(&self, disk: DiskId) {
        self.move_leaders_off_disk(disk).await;
    }

    #[deprecated(note = "renamed to `move_leaders_off_starved_disks`")]
    pub async fn leave_starved(&self) {
        self.move_leaders_off_starved_disks().await;
    }
}

impl PreparedMetadataRepair {
    #[deprecated(note = "renamed to `fetch_patch_and_resume_peers`")]
    pub async fn fetch(self) -> RepairPatch {
        self.fetch_patch_and_resume_peers().await
    }
}

impl SpaceLevel {
    #[deprecated(note = "renamed to `classify`")]
    pub fn of(free: u64, reserve: u64) -> Self {
        Self::classify(free, reserve)
    }
}
