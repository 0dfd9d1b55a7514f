//! Progress of a disk's chunk scan, and requests to start one now. A disk never runs two scans concurrently.

use cairn_storage_api::status::{Requested, WalkStatus};
use cairn_storage_base::types::{UnixMillis, now_ms};
use parking_lot::Mutex;

/// The progress of a disk's chunk scan, shared by the disk and its scan task. Not persisted.
#[derive(Default)]
pub struct WalkProgress {
    status: Mutex<WalkStatus>,
    early_sweep: Mutex<Requested>,
}

impl WalkProgress {
    /// Requests a full-speed scan that starts after this call. One scan serves all pending requests.
    pub fn request(&self) {
        self.status.lock().requested = Requested::Waiting;
    }

    /// Returns the scan's status, for a disk that holds `chunks` chunks.
    pub fn status(&self, chunks: u64) -> WalkStatus {
        WalkStatus { chunks, ..self.status.lock().clone() }
    }

    /// Requests that the unreferenced pieces which the disk knows of are deleted without the grace time.
    pub fn request_early_sweep(&self) {
        *self.early_sweep.lock() = Requested::Waiting;
    }

    /// Returns the state of the latest [`Self::request_early_sweep`].
    pub fn early_sweep(&self) -> Requested {
        *self.early_sweep.lock()
    }

    /// Changes that state if it is `from`, and returns whether it was.
    pub(crate) fn change_early_sweep(&self, from: Requested, to: Requested) -> bool {
        let mut state = self.early_sweep.lock();
        let is_expected = *state == from;
        if is_expected {
            *state = to;
        }
        is_expected
    }

    /// Records that a piece which was marked as garbage has been deleted early.
    pub(crate) fn unmark(&self, bytes: u64) {
        let mut status = self.status.lock();
        status.condemned_bytes = status.condemned_bytes.saturating_sub(bytes);
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.status.lock().requested == Requested::Waiting
    }

    /// Records the start of a scan. Returns whether it serves a call of [`WalkProgress::request`].
    pub(crate) fn begin(&self) -> bool {
        let mut status = self.status.lock();
        status.checked = 0;
        if status.requested == Requested::Waiting {
            status.requested = Requested::Running;
        }
        status.requested == Requested::Running
    }

    pub(crate) fn note(&self, checked: usize, freed_bytes: u64) {
        let mut status = self.status.lock();
        status.checked += checked as u64;
        status.freed_bytes += freed_bytes;
    }

    /// Makes the request that the current scan serves, if any, wait for the next scan.
    pub(crate) fn requeue(&self) {
        let mut status = self.status.lock();
        if status.requested == Requested::Running {
            status.requested = Requested::Waiting;
        }
    }

    /// When the last complete scan ended.
    pub(crate) fn finished_ms(&self) -> Option<UnixMillis> {
        self.status.lock().finished_ms
    }

    /// Records the end of a complete pass over the pieces that may be garbage, which include all marked ones. `before`
    /// is [`Self::finished_ms`] at the start of the pass: the result of a scan that ended meanwhile is kept.
    pub(crate) fn end_garbage_pass(&self, before: Option<UnixMillis>, condemned_bytes: u64) {
        let mut status = self.status.lock();
        if status.finished_ms == before {
            (status.condemned_bytes, status.finished_ms) = (condemned_bytes, Some(now_ms()));
        }
    }

    /// Records the end of a scan. `condemned_bytes` is the total size of the chunks marked as garbage, or `None` if the
    /// scan was incomplete.
    pub(crate) fn end(&self, condemned_bytes: Option<u64>) {
        let mut status = self.status.lock();
        if let Some(bytes) = condemned_bytes {
            (status.condemned_bytes, status.finished_ms) = (bytes, Some(now_ms()));
        }
        if status.requested == Requested::Running {
            status.requested = if condemned_bytes.is_some() { Requested::Done } else { Requested::Failed };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_served_only_by_a_scan_that_began_after_it() {
        let progress = WalkProgress::default();
        for was_requested in [false, true] {
            assert_eq!(progress.begin(), was_requested);
            progress.request();
            progress.end(Some(7));
            assert!(progress.is_requested());
        }
        assert!(progress.begin());
        progress.end(None);
        let status = progress.status(0);
        assert_eq!((status.requested, status.condemned_bytes), (Requested::Failed, 7));
    }
}
