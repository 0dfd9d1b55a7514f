//! Measures the size of a replica's state as a snapshot. RocksDB's estimates omit blob files and count compressed
//! bytes, so this reads the whole state, in the background.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_storage_base::runtime;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::group::replica::Replica;
use crate::transfer::spooled_len;

/// A measurement is repeated after this multiple of its duration at the earliest, and expires after twice as long.
const REMEASURE_DELAY_FACTOR: u32 = 20;
const MIN_REMEASURE_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct StateSizeCache {
    latest: Mutex<Option<StateMeasurement>>,
    /// Held while the state is read.
    measure_lock: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone, Copy)]
struct StateMeasurement {
    bytes: u64,
    finished_at: Instant,
    remeasure_delay: Duration,
}

impl Replica {
    /// Returns the bytes of a snapshot of this replica's state, if they were measured recently.
    pub(super) fn measured_state_bytes(&self) -> Option<u64> {
        let latest = *self.state_size.latest.lock();
        latest.filter(|latest| latest.finished_at.elapsed() < 2 * latest.remeasure_delay).map(|latest| latest.bytes)
    }

    /// Starts a measurement, unless one is running or has just ended.
    pub(super) fn start_measuring_state_if_due(self: &Arc<Self>) {
        let Ok(measuring) = self.state_size.measure_lock.clone().try_lock_owned() else { return };
        if self.state_size.latest.lock().is_some_and(|latest| latest.finished_at.elapsed() < latest.remeasure_delay) {
            return;
        }
        let replica = Arc::downgrade(self);
        drop(runtime::spawn_blocking(move || {
            let _measuring = measuring;
            measure_and_record_state_size(&replica)
        }));
    }
}

/// Reads the state and records its size, unless the replica stops first. Blocks the thread.
fn measure_and_record_state_size(replica: &Weak<Replica>) -> Option<()> {
    let running = || replica.upgrade().filter(|replica| !replica.is_stopped());
    let started = Instant::now();
    let mut frames = running()?.store.snapshot().ok();
    let mut bytes = 0;
    // A read error ends the count early. The transfer then meets the same error, and reports it.
    while let Some(Ok(Some(frame))) = frames.as_mut().map(|frames| frames.next_frame()) {
        running()?;
        bytes += spooled_len(&frame);
    }
    let remeasure_delay = MIN_REMEASURE_DELAY.max(started.elapsed() * REMEASURE_DELAY_FACTOR);
    *running()?.state_size.latest.lock() =
        Some(StateMeasurement { bytes, finished_at: Instant::now(), remeasure_delay });
    Some(())
}
