//! Maps times and snapshot names to marks, and decides which marks are live.
//!
//! A bucket's clock counts ticks, which are Unix seconds until the group's clock goes back. From then on they are ahead
//! by a fixed amount, so that marks stay in log order and the window goes on recording.

use cairn_storage_api::meta::history::{HistoryError, HistoryPoint};
use cairn_storage_base::types::{BucketId, UnixMillis};

use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::KeyBuilder;
use crate::schema::history::HistoryMark;
use crate::stored::history::{BucketHistory, DefaultWindow, StoredSnapshot};

/// How many backward jumps of the clock a bucket remembers. One more ends its window at the oldest that remains.
const MAX_CLOCK_SHIFTS: usize = 16;

/// The group's clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HistoryClock {
    /// The latest time that is not in the future. For a command, its timestamp.
    pub latest_ms: UnixMillis,
    /// The time by which history expires.
    pub expiry_ms: UnixMillis,
}

/// A bucket's history state, with everything that is needed to interpret it.
#[derive(Debug)]
pub(crate) struct BucketTimeline {
    pub bucket: BucketId,
    pub history: BucketHistory,
    pub default_window: DefaultWindow,
    now: HistoryClock,
    /// The Unix second in which the bucket was created; zero if that does not matter.
    created_s: u64,
}

impl BucketTimeline {
    pub(crate) fn load(
        reader: &impl StateReader,
        keys: &KeyBuilder,
        bucket: BucketId,
        now: HistoryClock,
    ) -> Result<Self, MetaError> {
        let history = reader.load(&keys.history(bucket))?.unwrap_or_default();
        Ok(Self::new(bucket, history, reader.load(&keys.default_window())?.unwrap_or_default(), now))
    }

    pub(crate) fn new(
        bucket: BucketId,
        history: BucketHistory,
        default_window: DefaultWindow,
        now: HistoryClock,
    ) -> Self {
        Self { bucket, history, default_window, now, created_s: 0 }
    }

    /// Excludes the time before the bucket's creation, unless a fast clock dated that in the future.
    pub(crate) fn with_creation_time(self, created_ms: UnixMillis) -> Self {
        Self { created_s: if created_ms <= self.now.latest_ms { created_ms / 1000 } else { 0 }, ..self }
    }

    fn current_second(&self) -> u64 {
        self.now.latest_ms / 1000
    }

    fn window_ms(&self) -> u64 {
        self.history.window_ms.unwrap_or(self.default_window.window_ms)
    }

    pub(crate) fn second_to_tick(&self, second: u64) -> u64 {
        let shift = self.history.shifts.iter().rev().find(|(from, _)| *from <= second);
        second.saturating_add(shift.map_or(0, |(_, ahead)| *ahead))
    }

    /// Returns the latest Unix second that starts at or before `tick`.
    pub(crate) fn tick_to_second(&self, tick: u64) -> u64 {
        let mut latest = self.current_second();
        for (from, ahead) in self.history.shifts.iter().rev() {
            match tick.checked_sub(*ahead) {
                Some(second) if second >= *from => return second.min(latest),
                _ => latest = latest.min(from.saturating_sub(1)),
            }
        }
        tick.min(latest)
    }

    /// Whether the group's clock has gone back since the bucket's clock last advanced.
    pub(crate) fn has_clock_gone_back(&self) -> bool {
        self.second_to_tick(self.current_second()) < self.history.clock
    }

    /// Advances the bucket's clock to the time of the command.
    pub(crate) fn advance_clock(&mut self) {
        let second = self.current_second();
        if self.has_clock_gone_back() {
            let history = &mut self.history;
            history.shifts.retain(|(from, _)| *from < second);
            history.shifts.push((second, history.clock.saturating_add(1).saturating_sub(second)));
            history.floor_s = history.floor_s.min(second);
            if history.shifts.len() > MAX_CLOCK_SHIFTS {
                history.shifts.remove(0);
                history.floor_s = history.floor_s.max(history.shifts.first().map_or(0, |(from, _)| *from));
            }
        }
        self.history.clock = self.second_to_tick(second);
    }

    /// The Unix second since which every change is recorded; `None` without a window.
    fn recorded_since(&self) -> Option<u64> {
        let is_inherited =
            self.history.window_ms.is_none() && self.history.default_seen != self.default_window.generation;
        let since = if is_inherited { self.default_window.since_s } else { 0 };
        (self.window_ms() > 0).then_some(since.max(self.history.floor_s))
    }

    /// The earliest Unix second within the window; `None` without a window.
    fn window_start_s(&self) -> Option<u64> {
        let unexpired = self.now.expiry_ms.saturating_sub(self.window_ms()) / 1000;
        self.recorded_since().map(|since| since.max(unexpired))
    }

    /// The earliest time that can be read; `None` without a window.
    pub(crate) fn oldest_readable_ms(&self) -> Option<UnixMillis> {
        self.window_start_s().map(|oldest| oldest.max(self.created_s).saturating_mul(1000))
    }

    /// The earliest mark that the window keeps live; `None` without a window.
    pub(crate) fn oldest_window_mark(&self) -> Option<HistoryMark> {
        self.window_start_s().map(|oldest| HistoryMark::start_of_tick(self.second_to_tick(oldest)))
    }

    /// Gives up the time before [`Self::oldest_window_mark`] for good, so that a longer window cannot reach collected rows.
    pub(crate) fn raise_floor_to_window(&mut self) {
        self.history.floor_s = self.window_start_s().unwrap_or(self.history.floor_s);
    }

    /// Changes the bucket's window. One that was off starts with the next second. The clock must have been advanced.
    pub(crate) fn set_window(&mut self, window_ms: Option<u64>) {
        self.history.floor_s = self.window_start_s().unwrap_or(self.current_second().saturating_add(1));
        self.history.default_seen = self.default_window.generation;
        self.history.window_ms = window_ms;
    }

    /// Whether the window covers the current second.
    pub(crate) fn is_recording(&self) -> bool {
        self.recorded_since().is_some_and(|since| since <= self.current_second())
    }

    /// The mark under which a change is saved, if any mark is live. The clock must have been advanced.
    pub(crate) fn newest_live_mark(&self) -> Option<HistoryMark> {
        self.is_recording().then(|| HistoryMark::start_of_tick(self.history.clock)).max(self.history.newest_snapshot)
    }

    /// Returns a mark that is after every change so far. The clock must have been advanced.
    pub(crate) fn allocate_mark(&mut self) -> HistoryMark {
        self.history.serial = self.history.serial.saturating_add(1);
        HistoryMark { tick: self.history.clock, serial: self.history.serial }
    }

    /// Whether the bucket needs no history record.
    pub(crate) fn needs_no_record(&self) -> bool {
        let BucketHistory { window_ms, snapshots, has_schedules, sweep, .. } = &self.history;
        window_ms.is_none()
            && self.default_window.window_ms == 0
            && *snapshots == 0
            && !has_schedules
            && sweep.is_none()
    }

    /// Returns the mark of `point`, or `None` for the present.
    pub(crate) fn resolve_point_to_mark(
        &self,
        reader: &impl StateReader,
        keys: &KeyBuilder,
        point: &HistoryPoint,
    ) -> Result<Result<Option<HistoryMark>, HistoryError>, MetaError> {
        Ok(match point {
            HistoryPoint::Now => Ok(None),
            HistoryPoint::Snapshot(name) => {
                let stored: Option<StoredSnapshot> = reader.load(&keys.snapshot(self.bucket, name))?;
                stored.map(|stored| Some(stored.mark)).ok_or(HistoryError::NoSuchSnapshot)
            }
            HistoryPoint::Time(time_ms) => match self.oldest_readable_ms() {
                Some(oldest_ms) if (oldest_ms / 1000..=self.current_second()).contains(&(time_ms / 1000)) => {
                    Ok(Some(HistoryMark::start_of_tick(self.second_to_tick(time_ms / 1000))))
                }
                oldest_ms => Err(HistoryError::OutsideWindow { oldest_ms }),
            },
        })
    }
}
