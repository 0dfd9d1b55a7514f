//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::disk_share::DiskScheduler;
use cairn_storage_base::types::ChunkId;

use crate::{ChunkStore, DiskOrderCursor, DiskOrderStep, LostSegments, Worklist, WorklistItem};

impl ChunkStore {
    #[deprecated(note = "renamed to `add_deletion_candidates`")]
    pub async fn add_candidates(&self, added: Vec<ChunkId>) -> Result<(), DiskError> {
        self.add_deletion_candidates(added).await
    }

    #[deprecated(note = "renamed to `withdraw_deletion_candidates`")]
    pub async fn withdraw_candidates(&self, removed: Option<Vec<ChunkId>>) -> Result<(), DiskError> {
        self.withdraw_deletion_candidates(removed).await
    }

    #[deprecated(note = "renamed to `delete_if_still_candidates`")]
    pub async fn delete_candidates(&self, ids: Vec<ChunkId>) -> Result<Vec<bool>, DiskError> {
        self.delete_if_still_candidates(ids).await
    }

    #[deprecated(note = "renamed to `disk_order_cursor`")]
    pub fn disk_cursor(&self) -> DiskOrderCursor {
        self.disk_order_cursor()
    }

    #[deprecated(note = "renamed to `next_in_disk_order`")]
    pub fn next_on_disk(&self, cursor: &mut DiskOrderCursor) -> Result<DiskOrderStep, DiskError> {
        self.next_in_disk_order(cursor)
    }

    #[deprecated(note = "renamed to `scheduler`")]
    pub fn share(&self) -> &Arc<DiskScheduler> {
        self.scheduler()
    }

    #[deprecated(note = "renamed to `mark_garbage`")]
    pub async fn condemn(&self, ids: Vec<ChunkId>) -> Result<Vec<bool>, DiskError> {
        self.mark_garbage(ids).await
    }

    #[deprecated(note = "renamed to `delete_if_marked_past_grace`")]
    pub async fn drop_condemned(&self, id: ChunkId, grace_ms: u64) -> Result<bool, DiskError> {
        self.delete_if_marked_past_grace(id, grace_ms).await
    }

    #[deprecated(note = "renamed to `can_punch_holes`")]
    pub fn can_punch(&self) -> bool {
        self.can_punch_holes()
    }

    #[deprecated(note = "renamed to `verify_without_repair`")]
    pub async fn inspect(&self, id: ChunkId) -> Result<(), DiskError> {
        self.verify_without_repair(id).await
    }

    #[deprecated(note = "renamed to `has_failed`")]
    pub fn failed(&self) -> bool {
        self.has_failed()
    }

    #[deprecated(note = "renamed to `fail_if_index_corrupt`")]
    pub fn check_index(&self) {
        self.fail_if_index_corrupt();
    }

    #[deprecated(note = "renamed to `wait_for_failure`")]
    pub async fn until_failed(&self) {
        self.wait_for_failure().await;
    }

    #[deprecated(note = "renamed to `enable_worklists`")]
    pub fn start_worklists(&self) -> Result<(), DiskError> {
        self.enable_worklists()
    }

    #[deprecated(note = "renamed to `worklist_addition_count`")]
    pub fn work_additions(&self, list: Worklist) -> u64 {
        self.worklist_addition_count(list)
    }

    #[deprecated(note = "renamed to `forget_resolved_lost_segments`")]
    pub fn losses_scanned(&self, loss_count: u64, needed: &BTreeSet<u64>) -> Result<(), DiskError> {
        self.forget_resolved_lost_segments(loss_count, needed)
    }

    #[deprecated(note = "renamed to `list_work`")]
    pub fn work(&self, list: Worklist, after: Option<ChunkId>, limit: usize) -> Result<Vec<WorklistItem>, DiskError> {
        self.list_work(list, after, limit)
    }

    #[deprecated(note = "renamed to `update_worklists`")]
    pub async fn change_work(
        &self,
        finished: Vec<WorklistItem>,
        added: Vec<(Worklist, ChunkId)>,
    ) -> Result<(), DiskError> {
        self.update_worklists(finished, added).await
    }

    #[deprecated(note = "renamed to `load_note`")]
    pub fn note(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        self.load_note(name)
    }

    #[deprecated(note = "renamed to `save_note`")]
    pub fn set_note(&self, name: &str, value: &[u8]) -> Result<(), DiskError> {
        self.save_note(name, value)
    }
}

impl LostSegments {
    #[deprecated(note = "renamed to `loss_count`")]
    pub fn noticed(&self) -> u64 {
        self.loss_count()
    }

    #[deprecated(note = "renamed to `finish_scan`")]
    pub fn scanned(&self, loss_count: u64, needed: &BTreeSet<u64>) {
        self.finish_scan(loss_count, needed);
    }

    #[deprecated(note = "renamed to `needs_scan`")]
    pub fn awaits_scan(&self) -> bool {
        self.needs_scan()
    }
}
