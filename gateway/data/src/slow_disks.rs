//! Remembers for a few seconds which disks were slow to respond, so that requests can prefer others.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage_base::types::DiskId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a disk counts as slow.
pub(crate) const SLOW_DISK_PENALTY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct SlowDisks(Mutex<HashMap<DiskId, Instant>>);

impl SlowDisks {
    pub(crate) fn record_slow(&self, disks: &[DiskId]) {
        let mut slow = self.0.lock();
        slow.retain(|_, slow_since| slow_since.elapsed() < SLOW_DISK_PENALTY);
        slow.extend(disks.iter().map(|disk| (*disk, Instant::now())));
    }

    pub(crate) fn is_slow(&self, disk: DiskId) -> bool {
        self.0.lock().get(&disk).is_some_and(|slow_since| slow_since.elapsed() < SLOW_DISK_PENALTY)
    }
}
