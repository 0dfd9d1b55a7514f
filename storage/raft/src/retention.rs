//! Log retention for replicas that catch up by snapshot. A receiver needs the entries after its snapshot. If they were
//! purged before it had them, it would need another snapshot and might never catch up.
//!
//! A hold lasts through the transfer, the installation and the replication of those entries. The log may meanwhile grow
//! with the snapshot, because all three take longer for a larger state. Holds end early when the log passes that limit,
//! or their receiver stops making progress.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::types::ReplicaId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A receiver that makes no progress for this long has to start over.
pub(crate) const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Replaces [`SNAPSHOT_STALL_TIMEOUT`] while the log is so long that commands are throttled, or its disk is short of space.
const SHORT_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The holds on one replica's log.
#[derive(Default)]
pub(crate) struct LogHolds(Mutex<LogHoldsState>);

#[derive(Default)]
struct LogHoldsState {
    holds: Vec<LogHold>,
    last_id: u64,
    /// The bytes by which the log may exceed its usual limit.
    extra_bytes: u64,
}

struct LogHold {
    id: u64,
    receiver: ReplicaId,
    /// The last entry that the receiver does not need.
    index: u64,
    /// The bytes of the snapshot that have arrived.
    delivered_bytes: u64,
    progressed_at: Instant,
    is_installed: bool,
}

/// The facts about a log that decide which holds remain.
#[derive(Clone, Copy)]
pub(crate) struct LogUsage {
    pub(crate) bytes: u64,
    /// See `Settings::log_held_bytes`.
    pub(crate) base_limit: u64,
    /// The last entry that would be purged if there were no holds.
    pub(crate) purge_index: Option<u64>,
    pub(crate) is_disk_short: bool,
}

impl LogHolds {
    /// Retains the entries after `index` for `receiver`, in place of any earlier hold for it.
    pub(crate) fn add_hold(self: &Arc<Self>, receiver: ReplicaId, index: u64) -> LogHoldGuard {
        let mut state = self.0.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.holds.retain(|hold| hold.receiver != receiver);
        state.holds.push(LogHold {
            id,
            receiver,
            index,
            delivered_bytes: 0,
            progressed_at: Instant::now(),
            is_installed: false,
        });
        LogHoldGuard { holds: self.clone(), id }
    }

    /// Returns the log size at which all holds end. Commands are throttled from half of it.
    pub(crate) fn log_size_limit_for_holds(&self, base_limit: u64) -> u64 {
        base_limit.saturating_add(self.0.lock().extra_bytes)
    }

    /// Whether a receiver has part of a snapshot, and has not caught up yet.
    pub(crate) fn has_catching_up_receiver(&self) -> bool {
        self.0.lock().holds.iter().any(|hold| hold.delivered_bytes > 0)
    }

    /// Advances and ends holds, and returns the last entry that may be purged now. `matched` returns the last entry that
    /// a replica has stored, or `None` if the log is no longer replicated to it.
    pub(crate) fn update_holds_and_get_purge_index(
        &self,
        log: LogUsage,
        matched: &dyn Fn(ReplicaId) -> Option<u64>,
    ) -> Option<u64> {
        let state = &mut *self.0.lock();
        // Throttling thus begins when the log has outgrown the snapshot, and a new snapshot would be the shorter way.
        let largest = state.holds.iter().map(|hold| hold.delivered_bytes).max().unwrap_or(0);
        state.extra_bytes = if log.is_disk_short { 0 } else { largest.saturating_mul(2) };
        let limit = log.base_limit.saturating_add(state.extra_bytes);
        let timeout =
            if log.is_disk_short || log.bytes > limit / 2 { SHORT_STALL_TIMEOUT } else { SNAPSHOT_STALL_TIMEOUT };
        state.holds.retain_mut(|hold| {
            if hold.is_installed {
                let Some(matched) = matched(hold.receiver) else { return false };
                if matched > hold.index {
                    (hold.index, hold.progressed_at) = (matched, Instant::now());
                }
                if Some(hold.index) >= log.purge_index {
                    return false;
                }
            }
            let stalled = hold.progressed_at.elapsed();
            let remains = log.bytes <= limit && stalled < timeout;
            if !remains {
                tracing::warn!(
                    replica = %hold.receiver, log_bytes = log.bytes, limit, stalled_seconds = stalled.as_secs(),
                    "no longer retaining the Raft log for a lagging replica; it will need a new snapshot"
                );
            }
            remains
        });
        Some(state.holds.iter().map(|hold| hold.index).fold(log.purge_index?, u64::min))
    }
}

/// A sender's handle to its hold. Dropping it ends the hold, unless the snapshot was installed.
pub(crate) struct LogHoldGuard {
    holds: Arc<LogHolds>,
    id: u64,
}

impl LogHoldGuard {
    fn with_hold<T>(&self, action: impl FnOnce(&mut LogHold) -> T) -> Option<T> {
        self.holds.0.lock().holds.iter_mut().find(|hold| hold.id == self.id).map(action)
    }

    /// Whether the transfer is still worth finishing.
    pub(crate) fn has_recent_progress(&self) -> bool {
        self.with_hold(|hold| hold.progressed_at.elapsed() < SNAPSHOT_STALL_TIMEOUT) == Some(true)
    }

    /// Records that the receiver is at work, and has got `bytes` more of the snapshot.
    pub(crate) fn record_progress(&self, bytes: u64) {
        self.with_hold(|hold| {
            (hold.delivered_bytes, hold.progressed_at) = (hold.delivered_bytes + bytes, Instant::now())
        });
    }

    /// Leaves the hold in place until the receiver has caught up with the log.
    pub(crate) fn record_installed(&self) {
        self.with_hold(|hold| (hold.is_installed, hold.progressed_at) = (true, Instant::now()));
    }
}

impl Drop for LogHoldGuard {
    fn drop(&mut self) {
        self.holds.0.lock().holds.retain(|hold| hold.id != self.id || hold.is_installed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn log_usage(gibibytes: u64) -> LogUsage {
        LogUsage { bytes: gibibytes * GIB, base_limit: GIB, purge_index: Some(1_000), is_disk_short: false }
    }

    /// Returns a hold after entry 7, whose receiver has got 100 GiB.
    fn large_hold() -> (Arc<LogHolds>, LogHoldGuard) {
        let holds = Arc::new(LogHolds::default());
        let guard = holds.add_hold(ReplicaId(2), 7);
        assert!(!holds.has_catching_up_receiver());
        guard.record_progress(100 * GIB);
        (holds, guard)
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_after_a_large_snapshot_is_retained_until_the_receiver_has_it() {
        let (holds, guard) = large_hold();
        assert_eq!(holds.update_holds_and_get_purge_index(log_usage(60), &|_| Some(0)), Some(7));
        assert_eq!(holds.log_size_limit_for_holds(GIB), 201 * GIB);
        guard.record_installed();
        drop(guard);
        for matched in [8, 500, 999, 1_000] {
            assert!(holds.has_catching_up_receiver());
            tokio::time::advance(SNAPSHOT_STALL_TIMEOUT / 2).await;
            assert_eq!(holds.update_holds_and_get_purge_index(log_usage(60), &|_| Some(matched)), Some(matched));
        }
        holds.update_holds_and_get_purge_index(log_usage(0), &|_| None);
        assert_eq!((holds.has_catching_up_receiver(), holds.log_size_limit_for_holds(GIB)), (false, GIB));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hold_for_a_snapshot_is_bounded_in_size_and_time() {
        for (log, stalled) in [
            (log_usage(202), Duration::ZERO),
            (LogUsage { is_disk_short: true, ..log_usage(2) }, Duration::ZERO),
            (log_usage(101), SHORT_STALL_TIMEOUT),
            (log_usage(0), SNAPSHOT_STALL_TIMEOUT),
        ] {
            for is_installed in [false, true] {
                let (holds, guard) = large_hold();
                if is_installed {
                    guard.record_installed();
                }
                tokio::time::advance(stalled).await;
                assert_eq!(holds.update_holds_and_get_purge_index(log, &|_| Some(7)), Some(1_000));
                assert!(!guard.has_recent_progress());
            }
        }
    }

    #[test]
    fn a_hold_ends_when_its_snapshot_fails_or_its_receiver_leaves() {
        let (holds, first) = large_hold();
        holds.add_hold(ReplicaId(3), 9).record_installed();
        assert_eq!(holds.update_holds_and_get_purge_index(log_usage(0), &|_| Some(0)), Some(7));
        drop(first);
        assert_eq!(holds.update_holds_and_get_purge_index(log_usage(0), &|_| Some(0)), Some(9));
        assert_eq!(holds.update_holds_and_get_purge_index(log_usage(0), &|_| None), Some(1_000));
    }
}
