//! Maps times and snapshot names to marks, and decides which marks are live.
//!
//! A bucket's clock counts ticks, which are Unix seconds until the group's clock goes back. From then on they are ahead
//! by a fixed amount, so that marks stay in log order and the window goes on recording.

use cairn_storage_api::meta::history::{HistoryError, Point};
use cairn_storage_base::types::{BucketId, UnixMillis};

use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::Keys;
use crate::schema::history::Mark;
use crate::stored::history::{DefaultWindow, History, StoredSnapshot};

/// How many backward jumps of the clock a bucket remembers. One more ends its window at the oldest that remains.
const MAX_SHIFTS: usize = 16;

/// The group's clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    /// The latest time that is not in the future. For a command, its timestamp.
    pub latest_ms: UnixMillis,
    /// The time by which history expires.
    pub expiry_ms: UnixMillis,
}

/// A bucket's history state, with everything that is needed to interpret it.
#[derive(Debug)]
pub(crate) struct Timeline {
    pub bucket: BucketId,
    pub history: History,
    pub default: DefaultWindow,
    now: Now,
    /// The Unix second in which the bucket was created; zero if that does not matter.
    created_s: u64,
}

impl Timeline {
    pub(crate) fn load(state: &impl Read, keys: &Keys, bucket: BucketId, now: Now) -> Result<Self, MetaError> {
        let history = state.load(&keys.history(bucket))?.unwrap_or_default();
        Ok(Self::new(bucket, history, state.load(&keys.default_window())?.unwrap_or_default(), now))
    }

    pub(crate) fn new(bucket: BucketId, history: History, default: DefaultWindow, now: Now) -> Self {
        Self { bucket, history, default, now, created_s: 0 }
    }

    /// Excludes the time before the bucket's creation, unless a fast clock dated that in the future.
    pub(crate) fn created_at(self, created_ms: UnixMillis) -> Self {
        Self { created_s: if created_ms <= self.now.latest_ms { created_ms / 1000 } else { 0 }, ..self }
    }

    fn second(&self) -> u64 {
        self.now.latest_ms / 1000
    }

    fn window_ms(&self) -> u64 {
        self.history.window_ms.unwrap_or(self.default.window_ms)
    }

    pub(crate) fn tick_of(&self, second: u64) -> u64 {
        let shift = self.history.shifts.iter().rev().find(|(from, _)| *from <= second);
        second.saturating_add(shift.map_or(0, |(_, ahead)| *ahead))
    }

    /// Returns the latest Unix second that starts at or before `tick`.
    pub(crate) fn second_of(&self, tick: u64) -> u64 {
        let mut latest = self.second();
        for (from, ahead) in self.history.shifts.iter().rev() {
            match tick.checked_sub(*ahead) {
                Some(second) if second >= *from => return second.min(latest),
                _ => latest = latest.min(from.saturating_sub(1)),
            }
        }
        tick.min(latest)
    }

    /// Whether the group's clock has gone back since the bucket's clock last advanced.
    pub(crate) fn is_ahead(&self) -> bool {
        self.tick_of(self.second()) < self.history.clock
    }

    /// Advances the bucket's clock to the time of the command.
    pub(crate) fn advance(&mut self) {
        let second = self.second();
        if self.is_ahead() {
            let history = &mut self.history;
            history.shifts.retain(|(from, _)| *from < second);
            history.shifts.push((second, history.clock.saturating_add(1).saturating_sub(second)));
            history.floor_s = history.floor_s.min(second);
            if history.shifts.len() > MAX_SHIFTS {
                history.shifts.remove(0);
                history.floor_s = history.floor_s.max(history.shifts.first().map_or(0, |(from, _)| *from));
            }
        }
        self.history.clock = self.tick_of(second);
    }

    /// The Unix second since which every change is recorded; `None` without a window.
    fn recorded_since(&self) -> Option<u64> {
        let is_inherited = self.history.window_ms.is_none() && self.history.default_seen != self.default.generation;
        let since = if is_inherited { self.default.since_s } else { 0 };
        (self.window_ms() > 0).then_some(since.max(self.history.floor_s))
    }

    /// The earliest Unix second within the window; `None` without a window.
    fn oldest_s(&self) -> Option<u64> {
        let unexpired = self.now.expiry_ms.saturating_sub(self.window_ms()) / 1000;
        self.recorded_since().map(|since| since.max(unexpired))
    }

    /// The earliest time that can be read; `None` without a window.
    pub(crate) fn oldest_ms(&self) -> Option<UnixMillis> {
        self.oldest_s().map(|oldest| oldest.max(self.created_s).saturating_mul(1000))
    }

    /// The earliest mark that the window keeps live; `None` without a window.
    pub(crate) fn horizon(&self) -> Option<Mark> {
        self.oldest_s().map(|oldest| Mark::start_of(self.tick_of(oldest)))
    }

    /// Gives up the time before [`Self::horizon`] for good, so that a longer window cannot reach collected rows.
    pub(crate) fn forget_expired(&mut self) {
        self.history.floor_s = self.oldest_s().unwrap_or(self.history.floor_s);
    }

    /// Changes the bucket's window. One that was off starts with the next second. The clock must have been advanced.
    pub(crate) fn set_window(&mut self, window_ms: Option<u64>) {
        self.history.floor_s = self.oldest_s().unwrap_or(self.second().saturating_add(1));
        self.history.default_seen = self.default.generation;
        self.history.window_ms = window_ms;
    }

    /// Whether the window covers the current second.
    pub(crate) fn is_recording(&self) -> bool {
        self.recorded_since().is_some_and(|since| since <= self.second())
    }

    /// The mark under which a change is saved, if any mark is live. The clock must have been advanced.
    pub(crate) fn newest_live(&self) -> Option<Mark> {
        self.is_recording().then(|| Mark::start_of(self.history.clock)).max(self.history.newest_snapshot)
    }

    /// Returns a mark that is after every change so far. The clock must have been advanced.
    pub(crate) fn new_mark(&mut self) -> Mark {
        self.history.serial = self.history.serial.saturating_add(1);
        Mark { tick: self.history.clock, serial: self.history.serial }
    }

    /// Whether the bucket needs no history record.
    pub(crate) fn is_blank(&self) -> bool {
        let History { window_ms, snapshots, has_schedules, sweep, .. } = &self.history;
        window_ms.is_none() && self.default.window_ms == 0 && *snapshots == 0 && !has_schedules && sweep.is_none()
    }

    /// Returns the mark of `point`, or `None` for the present.
    pub(crate) fn resolve(
        &self,
        state: &impl Read,
        keys: &Keys,
        point: &Point,
    ) -> Result<Result<Option<Mark>, HistoryError>, MetaError> {
        Ok(match point {
            Point::Now => Ok(None),
            Point::Snapshot(name) => {
                let stored: Option<StoredSnapshot> = state.load(&keys.snapshot(self.bucket, name))?;
                stored.map(|stored| Some(stored.mark)).ok_or(HistoryError::NoSuchSnapshot)
            }
            Point::Time(time_ms) => match self.oldest_ms() {
                Some(oldest_ms) if (oldest_ms / 1000..=self.second()).contains(&(time_ms / 1000)) => {
                    Ok(Some(Mark::start_of(self.tick_of(time_ms / 1000))))
                }
                oldest_ms => Err(HistoryError::OutsideWindow { oldest_ms }),
            },
        })
    }
}
