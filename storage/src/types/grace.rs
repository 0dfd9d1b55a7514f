//! The grace time of garbage: how it is divided among the steps of collection, and when it shrinks. Pure.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ClusterSettings;

const MINUTE_MS: u64 = 60_000;
/// A command is refused ten minutes after its issue (`meta/apply/operations`), by a clock that is less than six behind
/// (`meta/apply/time`). So no commit that is accepted was under way for this long.
const MAX_TRANSIT_MS: u64 = 16 * MINUTE_MS;
/// What commits in flight need: see `repair::plan::judge`.
const MIN_CHUNKS_MS: u64 = 2 * MAX_TRANSIT_MS;
/// What is left of [`Grace::FLOOR`] for downloads in flight.
const MIN_MANIFESTS_MS: u64 = 18 * MINUTE_MS;
/// By how many percentage points the fullest disk must be below the threshold for pressure to end.
const HYSTERESIS: u8 = 5;

/// The time from a delete until its space is free, in milliseconds. The steps fit into it from [`Grace::FLOOR`] on. Below that
/// they keep what requests in flight need, up to the whole grace time each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grace(pub u64);

impl Grace {
    /// Pressure never shrinks it below this.
    pub const FLOOR: Self = Self(60 * MINUTE_MS);

    /// The one that is in force.
    pub fn of(settings: &ClusterSettings, pressure: &Pressure) -> Self {
        let most = if pressure.active { pressure.grace_ms.max(Self::FLOOR.0) } else { u64::MAX };
        Self(settings.gc_grace_ms().min(most))
    }

    /// The first step: how long a manifest without holders stays whole, for downloads that have begun. It leaves a sixth of the
    /// grace time for the loops to notice what is due.
    pub fn manifests_ms(self) -> u64 {
        (self.0 - self.0 / 6).saturating_sub(self.chunks_ms()).max(self.0.min(MIN_MANIFESTS_MS))
    }

    /// The second step: how long a chunk stands condemned, for commits in flight. This is what groups and disks know as their
    /// grace time (`Command::SetGrace`).
    pub fn chunks_ms(self) -> u64 {
        (self.0 / 4).max(self.0.min(MIN_CHUNKS_MS))
    }

    /// How often a group looks for manifests that are due.
    pub fn collect_every(self) -> Duration {
        Duration::from_millis((self.0 / 10).clamp(250, MINUTE_MS))
    }

    /// How often a disk begins to walk over its chunks.
    pub fn walk_every(self) -> Duration {
        Duration::from_millis((self.0 / 24).clamp(500, 360 * MINUTE_MS))
    }

    /// How often an upload touches the chunks that it has written, so that none is condemned even if pressure sets in.
    pub fn touch_every_ms(self) -> u64 {
        self.chunks_ms().min(MIN_CHUNKS_MS) / 4
    }
}

/// When the cluster is short of space, and what holds then. A record of the root group; its form is frozen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pressure {
    /// How full one disk must be, in percent of its file system; `None` for never.
    pub percent: Option<u8>,
    /// The grace time under pressure, in milliseconds; no less than [`Grace::FLOOR`].
    pub grace_ms: u64,
    /// Whether the cluster is under pressure now.
    pub active: bool,
}

/// One field of [`Pressure`]: an administrator and the root group's leader do not undo each other's changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PressureChange {
    Percent(Option<u8>),
    GraceMs(u64),
    Active(bool),
}

impl Default for Pressure {
    fn default() -> Self {
        Self { percent: Some(90), grace_ms: Grace::FLOOR.0, active: false }
    }
}

impl Pressure {
    /// After the change; `None` for more than 100 percent, and for a grace time below the floor.
    pub fn changed(mut self, change: PressureChange) -> Option<Self> {
        match change {
            PressureChange::Percent(percent) => self.percent = percent,
            PressureChange::GraceMs(grace_ms) => self.grace_ms = grace_ms,
            PressureChange::Active(active) => self.active = active,
        }
        self.active &= self.percent.is_some();
        (self.percent <= Some(100) && self.grace_ms >= Grace::FLOOR.0).then_some(self)
    }

    /// Whether a disk with so many bytes puts the cluster under pressure, or keeps it there.
    pub fn is_caused_by(&self, capacity: u64, free: u64) -> bool {
        let Some(percent) = self.percent.filter(|_| capacity > 0) else { return false };
        let percent = if self.active { percent.saturating_sub(HYSTERESIS) } else { percent };
        u128::from(capacity.saturating_sub(free)) * 100 >= u128::from(capacity) * u128::from(percent)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn from_the_floor_on_all_steps_fit_into_the_grace_time(more in 0..1u64 << 39, shift in 0..40) {
            let grace = Grace(Grace::FLOOR.0 + (more >> shift));
            // A chunk is not condemned before half of its time has passed since it was written.
            let unreferenced = Duration::from_millis(grace.manifests_ms().max(grace.chunks_ms() / 2)) + grace.collect_every();
            // Twice it waits for a walk, which takes half of its period.
            let dropped = unreferenced + Duration::from_millis(grace.chunks_ms()) + grace.walk_every() * 3;
            prop_assert!(dropped <= Duration::from_millis(grace.0));
        }

        #[test]
        fn pressure_neither_lengthens_the_grace_time_nor_passes_the_floor(set in 1..9_000_000u64, grace_ms in 0..9_000_000u64) {
            let settings = ClusterSettings { gc_grace_ms: Some(set), out_after_ms: None };
            let grace = Grace::of(&settings, &Pressure { percent: Some(0), grace_ms, active: true });
            prop_assert!((set.min(Grace::FLOOR.0)..=set).contains(&grace.0));
            prop_assert!(Grace(set).touch_every_ms() <= grace.chunks_ms() / 4);
        }
    }

    #[test]
    fn pressure_begins_at_the_threshold_and_ends_five_points_below_it() {
        let calm = Pressure::default();
        let pressed = calm.changed(PressureChange::Active(true)).unwrap();
        assert_eq!([101, 100].map(|free| calm.is_caused_by(1000, free)), [false, true]);
        assert_eq!([151, 150].map(|free| pressed.is_caused_by(1000, free)), [false, true]);
        assert!(!calm.is_caused_by(0, 0) && calm.is_caused_by(u64::MAX, 0));
        let off = pressed.changed(PressureChange::Percent(None)).unwrap();
        assert!(!off.active && !off.is_caused_by(1000, 0));
        assert_eq!(off.changed(PressureChange::Active(true)), Some(off), "a leader that is late");
    }

    #[test]
    fn the_stored_form_is_frozen() {
        assert_eq!(postcard::to_extend(&Pressure::default(), Vec::new()).unwrap(), [1, 90, 0x80, 0xdd, 0xdb, 0x01, 0]);
    }
}
