//! Collects the failures of one read, which decide whether its chunk needs repair and which error the client gets.

use cairn_storage_api::client::DiskError;
use cairn_storage_base::request_context::note_failure;
use cairn_storage_base::types::{ChunkId, DiskId};
use parking_lot::Mutex;

use crate::error::ReadError;

#[derive(Default)]
pub(super) struct Findings(Mutex<State>);

#[derive(Default)]
struct State {
    is_damaged: bool,
    is_unreadable: bool,
    /// Whether a disk lacks a piece that it should have.
    is_missing: bool,
    may_come_back: bool,
    is_out_of_memory: bool,
    /// The disk that returned an intact copy.
    intact: Option<DiskId>,
}

impl Findings {
    /// Records a failed read of the piece `id`. `is_expected` says whether the disk should have the piece.
    pub(super) fn note(&self, disk: DiskId, id: ChunkId, error: &DiskError, is_expected: bool) {
        metrics::counter!("cairn_read_failovers_total").increment(1);
        tracing::debug!(%disk, chunk = %id, %error, "failed to read a chunk from a disk");
        note_failure(format_args!("disk {disk}: {error}"));
        let state = &mut *self.0.lock();
        match error {
            DiskError::Corrupt => state.is_damaged = true,
            DiskError::Unreadable(_) => {
                (state.is_damaged, state.is_unreadable, state.may_come_back) = (true, true, true)
            }
            DiskError::NotFound => state.is_missing |= is_expected,
            DiskError::Full | DiskError::Busy | DiskError::Unavailable(_) | DiskError::Refused(_) => {
                state.may_come_back = true;
            }
        }
    }

    /// Records that shards did not decode to the bytes that their checksums describe.
    pub(super) fn note_mismatch(&self) {
        self.0.lock().is_damaged = true;
    }

    /// Records that a disk that may have a piece could not be asked.
    pub(super) fn note_unreachable(&self) {
        self.0.lock().may_come_back = true;
    }

    pub(super) fn note_out_of_memory(&self) {
        self.0.lock().is_out_of_memory = true;
    }

    pub(super) fn note_intact_copy(&self, disk: DiskId) {
        self.0.lock().intact = Some(disk);
    }

    /// Forgets the missing pieces, because the chunk has yet to be converted to their form.
    pub(super) fn excuse_missing(&self) {
        let mut state = self.0.lock();
        (state.is_missing, state.intact) = (false, None);
    }

    /// Forgets all but damage, before the disks are asked again.
    pub(super) fn restart(&self) {
        let mut state = self.0.lock();
        (state.is_missing, state.may_come_back) = (false, false);
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.0.lock().is_damaged
    }

    pub(super) fn may_come_back(&self) -> bool {
        self.0.lock().may_come_back
    }

    pub(super) fn is_out_of_memory(&self) -> bool {
        self.0.lock().is_out_of_memory
    }

    /// If the chunk needs repair, returns the disks that are known to have an intact copy.
    pub(super) fn repair(&self) -> Option<Vec<DiskId>> {
        let state = self.0.lock();
        // An unreadable copy is still in its disk's index. Repair reads every copy only if none is known good.
        let known = state.intact.filter(|_| !state.is_unreadable);
        (state.is_damaged || state.is_missing).then(|| known.into_iter().collect())
    }

    /// Returns the error of a read that has no disk left to ask.
    pub(super) fn error(&self) -> ReadError {
        match *self.0.lock() {
            State { is_out_of_memory: true, .. } => ReadError::Busy,
            State { may_come_back: true, .. } => ReadError::Unavailable,
            _ => ReadError::Lost,
        }
    }
}
