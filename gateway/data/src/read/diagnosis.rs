//! Collects the failures of one read, which decide whether its chunk needs repair and which error the client gets.

use cairn_storage_api::client::DiskError;
use cairn_storage_base::request_context::record_failure_cause;
use cairn_storage_base::types::{ChunkId, DiskId};
use parking_lot::Mutex;

use crate::error::ReadError;

#[derive(Default)]
pub(super) struct ReadDiagnosis(Mutex<DiagnosisState>);

#[derive(Default)]
struct DiagnosisState {
    is_damaged: bool,
    is_unreadable: bool,
    /// Whether a disk lacks a piece that it should have.
    is_missing: bool,
    is_transient: bool,
    is_out_of_memory: bool,
    /// The disk that returned an intact copy.
    intact_disk: Option<DiskId>,
}

impl ReadDiagnosis {
    /// Records a failed read of the piece `id`. `is_expected` says whether the disk should have the piece.
    pub(super) fn record_failure(&self, disk: DiskId, id: ChunkId, error: &DiskError, is_expected: bool) {
        metrics::counter!("cairn_read_failovers_total").increment(1);
        tracing::debug!(%disk, chunk = %id, %error, "failed to read a chunk from a disk");
        record_failure_cause(format_args!("disk {disk}: {error}"));
        let state = &mut *self.0.lock();
        match error {
            DiskError::Corrupt => state.is_damaged = true,
            DiskError::Unreadable(_) => {
                (state.is_damaged, state.is_unreadable, state.is_transient) = (true, true, true)
            }
            DiskError::NotFound => state.is_missing |= is_expected,
            DiskError::Full | DiskError::Busy | DiskError::Unavailable(_) | DiskError::Refused(_) => {
                state.is_transient = true;
            }
        }
    }

    /// Records that shards did not decode to the bytes that their checksums describe.
    pub(super) fn record_mismatch(&self) {
        self.0.lock().is_damaged = true;
    }

    /// Records that a disk that may have a piece could not be reached.
    pub(super) fn record_unreachable(&self) {
        self.0.lock().is_transient = true;
    }

    pub(super) fn record_out_of_memory(&self) {
        self.0.lock().is_out_of_memory = true;
    }

    pub(super) fn record_intact_copy(&self, disk: DiskId) {
        self.0.lock().intact_disk = Some(disk);
    }

    /// Forgets the missing pieces, because the chunk has yet to be converted to their form.
    pub(super) fn clear_missing(&self) {
        let mut state = self.0.lock();
        (state.is_missing, state.intact_disk) = (false, None);
    }

    /// Forgets all but damage, before the disks are tried again.
    pub(super) fn reset_for_retry(&self) {
        let mut state = self.0.lock();
        (state.is_missing, state.is_transient) = (false, false);
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.0.lock().is_damaged
    }

    pub(super) fn is_transient(&self) -> bool {
        self.0.lock().is_transient
    }

    pub(super) fn is_out_of_memory(&self) -> bool {
        self.0.lock().is_out_of_memory
    }

    /// If the chunk needs repair, returns the disks that are known to have an intact copy.
    pub(super) fn intact_disks_if_needs_repair(&self) -> Option<Vec<DiskId>> {
        let state = self.0.lock();
        // An unreadable copy is still in its disk's index. Repair reads every copy only if none is known good.
        let intact_disk = state.intact_disk.filter(|_| !state.is_unreadable);
        (state.is_damaged || state.is_missing).then(|| intact_disk.into_iter().collect())
    }

    /// Returns the error of a read that has no disk left to try.
    pub(super) fn to_read_error(&self) -> ReadError {
        match *self.0.lock() {
            DiagnosisState { is_out_of_memory: true, .. } => ReadError::Busy,
            DiagnosisState { is_transient: true, .. } => ReadError::Unavailable,
            _ => ReadError::Lost,
        }
    }
}
