//! Candidates for early deletion. A piece stops being one when it is put or touched, or the store is closed. No clock is
//! involved: the committer keeps the set in memory, in the order of all other changes.
//!
//! Only one task may use the set, and it must limit its size.

use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::ChunkId;

use crate::commit::CommitOp;
use crate::store::ChunkStore;

impl ChunkStore {
    pub async fn add_deletion_candidates(&self, added: Vec<ChunkId>) -> Result<(), DiskError> {
        self.send_to_committer_and_wait(|responder| CommitOp::UpdateCandidates {
            removed: Some(Vec::new()),
            added,
            responder,
        })
        .await
        .map(drop)
    }

    /// Keeps these candidates on disk, or all of them with `None`.
    pub async fn withdraw_deletion_candidates(&self, removed: Option<Vec<ChunkId>>) -> Result<(), DiskError> {
        self.send_to_committer_and_wait(|responder| CommitOp::UpdateCandidates {
            removed,
            added: Vec::new(),
            responder,
        })
        .await
        .map(drop)
    }

    /// Durably deletes each piece that is still a candidate, and returns for each whether it did.
    pub async fn delete_if_still_candidates(&self, ids: Vec<ChunkId>) -> Result<Vec<bool>, DiskError> {
        let deleted =
            self.send_to_committer_and_wait(|responder| CommitOp::DeleteCandidates { ids, responder }).await?;
        self.start_reclaiming_now();
        Ok(deleted)
    }

    /// Starts returning the space of all pieces that were deleted so far, which a busy disk would otherwise delay.
    pub fn start_reclaiming_now(&self) {
        self.shared.maintenance.signal_urgent_reclaim();
    }
}
