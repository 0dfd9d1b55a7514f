//! A Raft group's singleton state record, and its earlier formats.

use cairn_storage_api::meta::query::GroupStatistics;
use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

use super::{StoredValue, decode_exact};

/// The maximum clock skew in a cluster, in milliseconds. Nodes reject each other beyond five minutes.
pub const MAX_CLOCK_SKEW_MS: u64 = 6 * 60 * 1000;

/// A Raft group's singleton state: clocks, garbage collection cursors and statistics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupState {
    /// The group's time, which decides what has expired; see `apply/time.rs` in `cairn-storage-meta`.
    pub time_ms: UnixMillis,
    /// The maximum of `time_ms` since the last clock reset.
    pub max_time_ms: UnixMillis,
    /// The most recently set grace period for collecting chunks. The effective one is [`GroupState::effective_grace_ms`].
    pub grace_ms: u64,
    /// The lesser of `grace_ms` and the grace period that was in effect when `grace_ms` was set, at `grace_set_ms`.
    pub grace_before_ms: u64,
    pub grace_set_ms: UnixMillis,
    /// No command results (kept to serve retries) are stored for operations issued before this time.
    pub operations_from_ms: UnixMillis,
    /// Results of operations issued before this time may have been deleted, so such operations are rejected.
    pub results_purged_ms: UnixMillis,
    /// The greatest leader timestamp since a leader's clock last jumped back by more than the allowed skew.
    pub stamped_ms: UnixMillis,
    /// How much of the current minute without a clock jump has passed; see `apply/time.rs` in `cairn-storage-meta`.
    pub jump_free_ms: u64,
    /// The latest issue time of any operation. `issued_ms` has its value before each of the last ten minutes without a
    /// clock jump, oldest first.
    pub newest_issued_ms: UnixMillis,
    pub issued_ms: [UnixMillis; 10],
    /// No manifest in the garbage queue is dated before this time. Scans of that queue start here, to skip tombstones.
    pub garbage_from_ms: UnixMillis,
    /// No completed upload that is remembered to serve retries is older than this.
    pub completed_from_ms: UnixMillis,
    /// The id that the next bucket gets. Root group only.
    pub next_bucket: u64,
    pub statistics: GroupStatistics,
    /// When garbage with a future date was last re-dated, or when the time last jumped forward within the grace period
    /// after that. No manifests are collected until a full grace period later.
    pub redated_ms: UnixMillis,
    /// A time that no wrong clock can move far; see `apply/time.rs` in `cairn-storage-meta`.
    pub steady_ms: UnixMillis,
    /// For how much longer the group counts as newly created, and so accepts any clock, in milliseconds.
    pub new_period_left_ms: u64,
}

impl GroupState {
    /// Returns the time used to evaluate retention periods and lifecycle expiration.
    pub fn expiry_time_ms(&self) -> UnixMillis {
        self.steady_ms.min(self.time_ms)
    }

    /// Returns the effective grace period; a write whose chunks were last touched over half of it ago is rejected. A
    /// decrease applies immediately. An increase takes effect gradually, because disks may have deleted chunks touched
    /// earlier under the shorter period.
    pub fn effective_grace_ms(&self) -> u64 {
        self.grace_before_ms.max(self.grace_ms.min(self.time_ms.saturating_sub(self.grace_set_ms)))
    }

    /// Returns how long disks must keep a chunk marked as garbage before deleting it, in milliseconds. This is infinite
    /// while the group's time lags behind the leader's timestamps, because a long-delayed commit would then not be
    /// rejected as too old, so its chunks must stay.
    pub fn chunk_grace_ms(&self) -> u64 {
        if self.stamped_ms.saturating_sub(self.time_ms) > MAX_CLOCK_SKEW_MS { u64::MAX } else { self.grace_ms }
    }
}

impl Default for GroupState {
    fn default() -> Self {
        let grace_ms = 24 * 60 * 60 * 1000;
        Self {
            time_ms: 0,
            max_time_ms: 0,
            grace_ms,
            grace_before_ms: grace_ms,
            grace_set_ms: 0,
            operations_from_ms: 0,
            results_purged_ms: 0,
            stamped_ms: 0,
            jump_free_ms: 0,
            newest_issued_ms: 0,
            issued_ms: [0; 10],
            garbage_from_ms: 0,
            completed_from_ms: 0,
            next_bucket: 1,
            statistics: GroupStatistics::default(),
            redated_ms: 0,
            steady_ms: 0,
            new_period_left_ms: 60 * 60 * 1000,
        }
    }
}

/// Format version 1 of [`GroupState`].
#[derive(Debug, Serialize, Deserialize)]
struct GroupStateV1 {
    time_ms: UnixMillis,
    grace_ms: u64,
    operations_from_ms: UnixMillis,
    garbage_from_ms: UnixMillis,
    completed_from_ms: UnixMillis,
    next_bucket: u64,
    statistics: GroupStatistics,
}

impl From<GroupStateV1> for GroupState {
    fn from(old: GroupStateV1) -> Self {
        let GroupStateV1 { time_ms, grace_ms, operations_from_ms, .. } = old;
        Self {
            time_ms,
            max_time_ms: time_ms,
            grace_ms,
            grace_before_ms: grace_ms,
            grace_set_ms: time_ms,
            operations_from_ms,
            results_purged_ms: operations_from_ms,
            stamped_ms: time_ms,
            jump_free_ms: 0,
            newest_issued_ms: operations_from_ms,
            issued_ms: [0; 10],
            garbage_from_ms: old.garbage_from_ms,
            completed_from_ms: old.completed_from_ms,
            next_bucket: old.next_bucket,
            statistics: old.statistics,
            redated_ms: 0,
            steady_ms: time_ms,
            new_period_left_ms: 0,
        }
    }
}

/// Format version 2 of [`GroupState`]: the same fields in order, without the last three.
type GroupStateV2 = ([UnixMillis; 10], [UnixMillis; 10], [u64; 3], GroupStatistics);

impl From<GroupStateV2> for GroupState {
    fn from((times, issued_ms, last, statistics): GroupStateV2) -> Self {
        let [time_ms, max_time_ms, grace_ms, grace_before_ms, grace_set_ms, ..] = times;
        let [.., operations_from_ms, results_purged_ms, stamped_ms, jump_free_ms, newest_issued_ms] = times;
        let [garbage_from_ms, completed_from_ms, next_bucket] = last;
        Self {
            time_ms,
            max_time_ms,
            grace_ms,
            grace_before_ms,
            grace_set_ms,
            operations_from_ms,
            results_purged_ms,
            stamped_ms,
            jump_free_ms,
            newest_issued_ms,
            issued_ms,
            garbage_from_ms,
            completed_from_ms,
            next_bucket,
            statistics,
            redated_ms: 0,
            steady_ms: time_ms,
            new_period_left_ms: 0,
        }
    }
}

/// Format version 3 of [`GroupState`], from before the steady time.
type GroupStateV3 = (GroupStateV2, UnixMillis);

impl StoredValue for GroupState {
    const TYPE_NAME: &'static str = "group state";
    const VERSION: u8 = 4;

    fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        postcard::to_extend(self, out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => decode_exact::<GroupStateV1>(bytes).map(Self::from),
            2 => decode_exact::<GroupStateV2>(bytes).map(Self::from),
            3 => decode_exact::<GroupStateV3>(bytes).map(|(old, redated_ms)| Self { redated_ms, ..old.into() }),
            4 => decode_exact(bytes),
            _ => None,
        }
    }
}
