//! Snapshot schedules, and the automatic deletion of snapshots. A schedule reserves its `keep` places among the
//! bucket's snapshots, so that the limit on their number never stops it.

use std::cmp::Reverse;

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::history::{
    BucketSnapshot, HistoryError, MAX_SCHEDULE_NAME_LEN, MAX_SCHEDULES, MAX_SNAPSHOTS, SnapshotKind, SnapshotSchedule,
    is_valid_snapshot_name,
};
use cairn_storage_base::types::{BucketId, UnixMillis};
use time::OffsetDateTime;

use crate::apply::{ApplyResult, CommandApplier, require_valid};
use crate::error::MetaError;
use crate::history::timeline::BucketTimeline;
use crate::overlay::StateReader;
use crate::stored::history::{StoredSchedules, StoredSnapshot};

/// The shortest period, in milliseconds. The names of scheduled snapshots show whole seconds.
const MIN_PERIOD_MS: u64 = 1000;

impl CommandApplier<'_> {
    /// Applies `HistoryCommand::PutSchedule`.
    pub(super) fn put_schedule(
        &mut self,
        bucket: BucketId,
        schedule: &SnapshotSchedule,
    ) -> ApplyResult<CommandOutcome> {
        require_valid(is_valid_snapshot_name(&schedule.name) && schedule.name.len() <= MAX_SCHEDULE_NAME_LEN)?;
        require_valid(schedule.every_ms >= MIN_PERIOD_MS && schedule.keep >= 1)?;
        let timeline = self.load_live_timeline_at_now(bucket)?;
        let StoredSchedules(mut schedules) = self.load_schedules(bucket)?;
        match schedules.iter_mut().find(|(other, _)| other.name == schedule.name) {
            Some((other, _)) => *other = schedule.clone(),
            None => schedules.push((schedule.clone(), None)),
        }
        schedules.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
        let snapshots = self.load_all_snapshots(bucket)?;
        let others = snapshots
            .iter()
            .filter(|stored| !schedules.iter().any(|(schedule, _)| is_taken_by_schedule(schedule, stored)));
        let reserved: u64 = schedules.iter().map(|(schedule, _)| u64::from(schedule.keep)).sum();
        if schedules.len() > MAX_SCHEDULES || others.count() as u64 + reserved > MAX_SNAPSHOTS as u64 {
            return Err(Rejection::LimitExceeded.into());
        }
        self.put_schedules_and_prune(timeline, &StoredSchedules(schedules))
    }

    /// Applies `HistoryCommand::DeleteSchedule`.
    pub(super) fn delete_schedule(&mut self, bucket: BucketId, name: &str) -> ApplyResult<CommandOutcome> {
        let timeline = self.load_live_timeline_at_now(bucket)?;
        let StoredSchedules(mut schedules) = self.load_schedules(bucket)?;
        let index = schedules.iter().position(|(schedule, _)| schedule.name == name);
        schedules.remove(index.ok_or(Rejection::History(HistoryError::NoSuchSchedule))?);
        self.put_schedules_and_prune(timeline, &StoredSchedules(schedules))
    }

    fn load_schedules(&self, bucket: BucketId) -> Result<StoredSchedules, MetaError> {
        Ok(self.overlay.load(&self.keys.schedules(bucket))?.unwrap_or_default())
    }

    pub(super) fn put_schedules_and_prune(
        &mut self,
        mut timeline: BucketTimeline,
        schedules: &StoredSchedules,
    ) -> ApplyResult<CommandOutcome> {
        let db_key = self.keys.schedules(timeline.bucket);
        timeline.history.has_schedules = !schedules.0.is_empty();
        match timeline.history.has_schedules {
            true => self.overlay.put(db_key, schedules)?,
            false => self.overlay.delete(db_key),
        }
        self.prune_snapshots(&mut timeline)?;
        self.put_or_delete_timeline(&timeline)?;
        Ok(CommandOutcome::Done)
    }

    /// Takes a snapshot for each schedule that has none in the current period. Returns whether any was due.
    pub(super) fn take_due_snapshots(&mut self, timeline: &mut BucketTimeline) -> Result<bool, MetaError> {
        let bucket = timeline.bucket;
        let now_ms = self.timestamp_ms;
        let mut schedules = self.load_schedules(bucket)?;
        let mut was_due = false;
        for (schedule, taken_ms) in &mut schedules.0 {
            // Any other period counts, so that a clock that was once ahead does not suspend the schedule.
            let period = |time_ms: UnixMillis| time_ms / schedule.every_ms.max(MIN_PERIOD_MS);
            if taken_ms.map(period) == Some(period(now_ms)) {
                continue;
            }
            // If the name is taken, a later second has another.
            let Some(name) = scheduled_snapshot_name(&schedule.name, now_ms) else { continue };
            if self.overlay.contains(&self.keys.snapshot(bucket, &name))? {
                continue;
            }
            let kind = SnapshotKind::Scheduled(schedule.name.clone());
            let snapshot = BucketSnapshot { name, at_ms: now_ms, id: self.log_position, kind, expires_ms: None };
            timeline.advance_clock();
            let stored = StoredSnapshot { mark: timeline.allocate_mark(), snapshot };
            self.add_snapshot(timeline, &stored)?;
            (*taken_ms, was_due) = (Some(now_ms), true);
        }
        if was_due {
            self.overlay.put(self.keys.schedules(bucket), &schedules)?;
        }
        Ok(was_due)
    }

    /// Deletes the snapshots that have expired or exceed their schedule's `keep`. Returns how many it examined.
    pub(super) fn prune_snapshots(&mut self, timeline: &mut BucketTimeline) -> Result<usize, MetaError> {
        let StoredSchedules(mut schedules) = self.load_schedules(timeline.bucket)?;
        let mut snapshots = self.load_all_snapshots(timeline.bucket)?;
        snapshots.sort_by_key(|stored| Reverse(stored.snapshot.id));
        let mut next_expiry_ms = None;
        for stored in &snapshots {
            let expires_ms = stored.snapshot.expires_ms;
            // `keep` counts down the places that are left.
            let is_kept = match schedules.iter_mut().find(|(schedule, _)| is_taken_by_schedule(schedule, stored)) {
                Some((SnapshotSchedule { keep: 0, .. }, _)) => false,
                Some((schedule, _)) => {
                    schedule.keep -= 1;
                    true
                }
                None => expires_ms.is_none_or(|expires_ms| expires_ms > self.state.expiry_time_ms()),
            };
            match is_kept {
                true => next_expiry_ms = next_expiry_ms.into_iter().chain(expires_ms).min(),
                false => self.remove_snapshot(timeline, stored)?,
            }
        }
        timeline.history.next_expiry_ms = next_expiry_ms;
        timeline.history.reserved = schedules.iter().fold(0, |sum, (schedule, _)| schedule.keep.saturating_add(sum));
        Ok(snapshots.len())
    }
}

fn is_taken_by_schedule(schedule: &SnapshotSchedule, stored: &StoredSnapshot) -> bool {
    matches!(&stored.snapshot.kind, SnapshotKind::Scheduled(name) if *name == schedule.name)
}

/// Returns `SCHEDULE-YYYYMMDD-HHMMSS` in UTC; `None` after the year 9999.
fn scheduled_snapshot_name(schedule: &str, time_ms: UnixMillis) -> Option<String> {
    // The calendar's own limit depends on the features that it was built with.
    const YEAR_10000_S: i64 = 253_402_300_800;
    let second = i64::try_from(time_ms / 1000).ok().filter(|second| *second < YEAR_10000_S)?;
    let time = OffsetDateTime::from_unix_timestamp(second).ok()?;
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second) = time.to_hms();
    Some(format!("{schedule}-{year:04}{:02}{day:02}-{hour:02}{minute:02}{second:02}", u8::from(month)))
}
