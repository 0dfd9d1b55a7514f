//! Progress of a disk's chunk scan, and requests to start one now. A disk never runs two scans concurrently.

use cairn_storage_api::status::{ScanRequestState, ScanStatus};
use cairn_storage_base::types::{UnixMillis, now_ms};
use parking_lot::Mutex;

/// The progress of a disk's chunk scan, shared by the disk and its scan task. Not persisted.
#[derive(Default)]
pub struct ScanProgress {
    status: Mutex<ScanStatus>,
    early_sweep: Mutex<ScanRequestState>,
}

impl ScanProgress {
    /// Requests a full-speed scan that starts after this call. One scan serves all pending requests.
    pub fn request_scan(&self) {
        self.status.lock().requested = ScanRequestState::Waiting;
    }

    /// Returns the scan's status, for a disk that holds `chunks` chunks.
    pub fn status(&self, chunks: u64) -> ScanStatus {
        ScanStatus { chunks, ..self.status.lock().clone() }
    }

    /// Requests that the unreferenced pieces which the disk knows of are deleted without the grace time.
    pub fn request_early_sweep(&self) {
        *self.early_sweep.lock() = ScanRequestState::Waiting;
    }

    /// Returns the state of the latest [`Self::request_early_sweep`].
    pub fn early_sweep_state(&self) -> ScanRequestState {
        *self.early_sweep.lock()
    }

    /// Changes that state if it is `from`, and returns whether it was.
    pub(crate) fn transition_early_sweep(&self, from: ScanRequestState, to: ScanRequestState) -> bool {
        let mut state = self.early_sweep.lock();
        let is_expected = *state == from;
        if is_expected {
            *state = to;
        }
        is_expected
    }

    /// Records that a piece which was marked as garbage has been deleted early.
    pub(crate) fn subtract_marked_bytes(&self, bytes: u64) {
        let mut status = self.status.lock();
        status.condemned_bytes = status.condemned_bytes.saturating_sub(bytes);
    }

    pub(crate) fn is_scan_requested(&self) -> bool {
        self.status.lock().requested == ScanRequestState::Waiting
    }

    /// Records the start of a scan. Returns whether it serves a call of [`ScanProgress::request_scan`].
    pub(crate) fn begin_scan(&self) -> bool {
        let mut status = self.status.lock();
        status.checked = 0;
        if status.requested == ScanRequestState::Waiting {
            status.requested = ScanRequestState::Running;
        }
        status.requested == ScanRequestState::Running
    }

    pub(crate) fn add_checked_and_freed(&self, checked: usize, freed_bytes: u64) {
        let mut status = self.status.lock();
        status.checked += checked as u64;
        status.freed_bytes += freed_bytes;
    }

    /// Makes the request that the current scan serves, if any, wait for the next scan.
    pub(crate) fn requeue_request(&self) {
        let mut status = self.status.lock();
        if status.requested == ScanRequestState::Running {
            status.requested = ScanRequestState::Waiting;
        }
    }

    /// When the last complete scan ended.
    pub(crate) fn finished_ms(&self) -> Option<UnixMillis> {
        self.status.lock().finished_ms
    }

    /// Records the end of a complete pass over the pieces that may be garbage, which include all marked ones. `previous_finished_ms`
    /// is [`Self::finished_ms`] at the start of the pass: the result of a scan that ended meanwhile is kept.
    pub(crate) fn end_garbage_pass(&self, previous_finished_ms: Option<UnixMillis>, marked_bytes: u64) {
        let mut status = self.status.lock();
        if status.finished_ms == previous_finished_ms {
            (status.condemned_bytes, status.finished_ms) = (marked_bytes, Some(now_ms()));
        }
    }

    /// Records the end of a scan. `marked_bytes` is the total size of the chunks marked as garbage, or `None` if the
    /// scan was incomplete.
    pub(crate) fn end_scan(&self, marked_bytes: Option<u64>) {
        let mut status = self.status.lock();
        if let Some(bytes) = marked_bytes {
            (status.condemned_bytes, status.finished_ms) = (bytes, Some(now_ms()));
        }
        if status.requested == ScanRequestState::Running {
            status.requested = if marked_bytes.is_some() { ScanRequestState::Done } else { ScanRequestState::Failed };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_served_only_by_a_scan_that_began_after_it() {
        let progress = ScanProgress::default();
        for was_requested in [false, true] {
            assert_eq!(progress.begin_scan(), was_requested);
            progress.request_scan();
            progress.end_scan(Some(7));
            assert!(progress.is_scan_requested());
        }
        assert!(progress.begin_scan());
        progress.end_scan(None);
        let status = progress.status(0);
        assert_eq!((status.requested, status.condemned_bytes), (ScanRequestState::Failed, 7));
    }
}
