//! Paces a lifecycle scan by the load of its group, and spaces out its bookmarks.

use std::time::Duration;

use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_base::types::{ClusterLevel, GroupId};
use tokio::time::Instant;

/// A group with more requests per second has clients, or the scan itself keeps it busy.
const BUSY_REQUESTS_PER_SECOND: u64 = 100;
/// A scan pauses for this multiple of the time that it has worked, so it takes a fifth of a busy group's time and half
/// of an idle one's. Pages take longer on a loaded machine or disk, and so do the pauses.
const BUSY_PAUSE_FACTOR: u32 = 4;
const IDLE_PAUSE_FACTOR: u32 = 1;
/// A scan works for this long between pauses, because shorter ones could not be timed.
const WORK_SLICE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// Each bookmark is a Raft entry. An interrupted scan repeats at most this much work.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct ScanPacer {
    group: GroupId,
    slice_started: Instant,
    last_bookmark: Option<Instant>,
}

impl ScanPacer {
    pub(super) fn new(group: GroupId) -> Self {
        Self { group, slice_started: Instant::now(), last_bookmark: None }
    }

    /// Whether to store a bookmark now. The first is due at once, so that even short runs make progress.
    pub(super) fn claim_due_bookmark(&mut self) -> bool {
        let is_due = self.last_bookmark.is_none_or(|last| last.elapsed() >= BOOKMARK_INTERVAL);
        if is_due {
            self.last_bookmark = Some(Instant::now());
        }
        is_due
    }

    /// Call it after each page.
    pub(super) async fn pause_if_due(&mut self, client: &Client) {
        let worked = self.slice_started.elapsed();
        if worked < WORK_SLICE {
            return;
        }
        let is_idle = client.level() >= ClusterLevel::V7
            && client
                .read(self.group, queries::Load {})
                .await
                .is_ok_and(|load| load.requests_per_second() < BUSY_REQUESTS_PER_SECOND);
        tokio::time::sleep(MAX_PAUSE.min(worked * if is_idle { IDLE_PAUSE_FACTOR } else { BUSY_PAUSE_FACTOR })).await;
        self.slice_started = Instant::now();
    }
}
