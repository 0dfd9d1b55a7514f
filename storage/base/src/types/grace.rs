//! The garbage collection grace period: how it is split among the collection steps, and when it shrinks. No I/O.
//!
//! Deleted data frees its space within the grace time, if that is an hour or more. A nearly full disk shortens it, but
//! never below what requests in flight need.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ClusterSettings;

const MINUTE_MS: u64 = 60_000;
/// The longest that the command which commits an upload can be in flight and still be accepted. A Raft group rejects a
/// command that is over ten minutes old by the group's clock, and that clock is less than six minutes behind the
/// sender's (`apply::operations` and `apply::time` in the meta crate).
const MAX_TRANSIT_MS: u64 = 16 * MINUTE_MS;
/// The minimum time that a chunk stays marked for deletion, so that an upload whose commit is in flight cannot lose it:
/// see `plan::gc_verdict` in the repair crate.
const MIN_CHUNKS_MS: u64 = 2 * MAX_TRANSIT_MS;
/// The part of [`GcGrace::FLOOR`] that remains for downloads in progress.
const MIN_MANIFESTS_MS: u64 = 18 * MINUTE_MS;
/// By how many percentage points the fullest disk must be below [`SpacePressure::percent`] for space pressure to end.
const HYSTERESIS_PERCENT: u8 = 5;

/// The garbage collection grace period: the time from a delete until its space is free, in milliseconds. From
/// [`GcGrace::FLOOR`] up, all collection steps fit within it. Below that, each step keeps the minimum that in-flight
/// requests need, capped at the full grace period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GcGrace(pub u64);

impl GcGrace {
    /// A nearly full disk never shortens the garbage collection grace period below this.
    pub const FLOOR: Self = Self(60 * MINUTE_MS);

    /// Returns the grace period in effect: the configured one, or a shorter one while a disk is nearly full.
    pub fn effective(settings: &ClusterSettings, pressure: &SpacePressure) -> Self {
        let max_ms = if pressure.active { pressure.grace_ms.max(Self::FLOOR.0) } else { u64::MAX };
        Self(settings.gc_grace_ms().min(max_ms))
    }

    /// Returns the first collection step: how long a manifest that no object references stays intact for downloads in
    /// progress. A sixth of the grace period is left over for the background loops to notice due work.
    pub fn manifest_grace_ms(self) -> u64 {
        (self.0 - self.0 / 6).saturating_sub(self.chunk_grace_ms()).max(self.0.min(MIN_MANIFESTS_MS))
    }

    /// Returns the second collection step: how long a chunk stays marked for deletion, to protect in-flight commits.
    /// Raft groups and disks know this value as their grace period (`Command::SetGrace`).
    pub fn chunk_grace_ms(self) -> u64 {
        (self.0 / 4).max(self.0.min(MIN_CHUNKS_MS))
    }

    /// How often a Raft group checks for manifests that are due for collection.
    pub fn collect_interval(self) -> Duration {
        Duration::from_millis((self.0 / 10).clamp(250, MINUTE_MS))
    }

    /// How often a disk starts a scan of its chunks. Each scan reads every marked piece again, so the interval is about
    /// a sixth of the time that pieces stay marked, unless the steps would then not fit into the grace period.
    pub fn scan_interval(self) -> Duration {
        let below_floor_ms = (self.0 / 6).min(Self::FLOOR.0 / 24);
        Duration::from_millis((self.0 / 24).max(below_floor_ms).clamp(500, 360 * MINUTE_MS))
    }

    /// How often an upload renews the protection of the chunks it has written, so that none is marked for deletion even
    /// if a nearly full disk shortens the grace period.
    pub fn touch_interval_ms(self) -> u64 {
        self.chunk_grace_ms().min(MIN_CHUNKS_MS) / 4
    }
}

/// The settings and state of space pressure, in which a nearly full disk shortens the grace period. Stored by the root
/// group; the encoding is frozen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpacePressure {
    /// The file system usage, in percent, at which any one disk triggers pressure; `None` disables pressure.
    pub percent: Option<u8>,
    /// The garbage collection grace period while a disk is nearly full, in milliseconds; no less than [`GcGrace::FLOOR`].
    pub grace_ms: u64,
    /// Whether a disk is nearly full now, so that the shorter grace period applies.
    pub active: bool,
}

/// A change to one field of [`SpacePressure`], so that an administrator and the root group's leader do not overwrite each
/// other's changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PressureChange {
    Percent(Option<u8>),
    GraceMs(u64),
    Active(bool),
}

impl Default for SpacePressure {
    fn default() -> Self {
        Self { percent: Some(90), grace_ms: GcGrace::FLOOR.0, active: false }
    }
}

impl SpacePressure {
    /// Returns the state after `change`, or `None` if the percentage exceeds 100 or the grace period is below the
    /// floor.
    pub fn with_change(mut self, change: PressureChange) -> Option<Self> {
        match change {
            PressureChange::Percent(percent) => self.percent = percent,
            PressureChange::GraceMs(grace_ms) => self.grace_ms = grace_ms,
            PressureChange::Active(active) => self.active = active,
        }
        self.active &= self.percent.is_some();
        (self.percent <= Some(100) && self.grace_ms >= GcGrace::FLOOR.0).then_some(self)
    }

    /// Whether a disk with this capacity and free space, in bytes, puts or keeps the cluster under pressure.
    pub fn is_triggered_by(&self, capacity: u64, free: u64) -> bool {
        let Some(percent) = self.percent.filter(|_| capacity > 0) else { return false };
        let percent = if self.active { percent.saturating_sub(HYSTERESIS_PERCENT) } else { percent };
        u128::from(capacity.saturating_sub(free)) * 100 >= u128::from(capacity) * u128::from(percent)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn at_or_above_the_floor_all_steps_fit_in_the_grace_period(extra_ms in 0..1u64 << 39, shift in 0..40) {
            let grace = GcGrace(GcGrace::FLOOR.0 + (extra_ms >> shift));
            // A chunk is not marked until half of the chunk grace period has passed since it was written.
            let unreferenced = Duration::from_millis(grace.manifest_grace_ms().max(grace.chunk_grace_ms() / 2)) + grace.collect_interval();
            // It waits for a scan twice, and a scan takes half of its interval.
            let swept_after = unreferenced + Duration::from_millis(grace.chunk_grace_ms()) + grace.scan_interval() * 3;
            prop_assert!(swept_after <= Duration::from_millis(grace.0));
        }

        #[test]
        fn pressure_neither_lengthens_the_grace_time_nor_passes_the_floor(configured_ms in 1..9_000_000u64, grace_ms in 0..9_000_000u64) {
            let settings = ClusterSettings { gc_grace_ms: Some(configured_ms), out_after_ms: None };
            let grace = GcGrace::effective(&settings, &SpacePressure { percent: Some(0), grace_ms, active: true });
            prop_assert!((configured_ms.min(GcGrace::FLOOR.0)..=configured_ms).contains(&grace.0));
            prop_assert!(GcGrace(configured_ms).touch_interval_ms() <= grace.chunk_grace_ms() / 4);
        }
    }

    #[test]
    fn pressure_begins_at_the_threshold_and_ends_five_points_below_it() {
        let inactive = SpacePressure::default();
        let under_pressure = inactive.with_change(PressureChange::Active(true)).unwrap();
        assert_eq!([101, 100].map(|free| inactive.is_triggered_by(1000, free)), [false, true]);
        assert_eq!([151, 150].map(|free| under_pressure.is_triggered_by(1000, free)), [false, true]);
        assert!(!inactive.is_triggered_by(0, 0) && inactive.is_triggered_by(u64::MAX, 0));
        let off = under_pressure.with_change(PressureChange::Percent(None)).unwrap();
        assert!(!off.active && !off.is_triggered_by(1000, 0));
        assert_eq!(
            off.with_change(PressureChange::Active(true)),
            Some(off),
            "a late update from the leader has no effect"
        );
    }

    #[test]
    fn the_stored_form_is_frozen() {
        assert_eq!(
            postcard::to_extend(&SpacePressure::default(), Vec::new()).unwrap(),
            [1, 90, 0x80, 0xdd, 0xdb, 0x01, 0]
        );
    }
}
