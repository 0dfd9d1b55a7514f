//! Snapshots, the history window, restores and forks. The crate's `history` module describes marks and rows.

mod activity;
mod collect;
mod copy;
mod delete_run;
mod gaps;
mod last_tags;
mod rows;
mod schedules;
mod sharing;
mod snapshots;
mod undelete;

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::history::{HistoryCommand, HistoryError, MAX_WINDOW_MS};
use cairn_storage_base::types::BucketId;

use super::{Applied, Applier, require};
use crate::error::MetaError;
use crate::history::timeline::{Now, Timeline};
use crate::overlay::Read;
use crate::stored::StoredBucket;
use crate::stored::history::{DefaultWindow, History};

impl Applier<'_> {
    pub(super) fn history(&mut self, command: &HistoryCommand) -> Applied<Outcome> {
        match command {
            HistoryCommand::CreateSnapshot { bucket, name, at, kind, lifetime_ms } => {
                self.create_snapshot(*bucket, name, at, (kind, *lifetime_ms))
            }
            HistoryCommand::DeleteSnapshot { bucket, name } => self.delete_snapshot(*bucket, name),
            HistoryCommand::SetWindow { bucket, window_ms } => self.set_window(*bucket, *window_ms),
            HistoryCommand::SetDefaultWindow { window_ms } => self.set_default_window(*window_ms),
            HistoryCommand::PutSchedule { bucket, schedule } => self.put_schedule(*bucket, schedule),
            HistoryCommand::DeleteSchedule { bucket, name } => self.delete_schedule(*bucket, name),
            HistoryCommand::Copy { source, at, bucket, owner, keys } => {
                self.copy_keys((*source, at), *bucket, *owner, keys)
            }
            HistoryCommand::Purge { bucket, key, limit } => self.purge_key((*bucket, key), *limit),
            HistoryCommand::Undelete { bucket, incarnation, name, owner } => {
                self.undelete_bucket((*bucket, *incarnation), name, *owner)
            }
            HistoryCommand::DiscardDeleted { bucket, incarnation } => self.discard_deleted(*bucket, *incarnation),
            HistoryCommand::ResealDeleted { bucket, old, new } => self.reseal_deleted(*bucket, old, new),
        }
    }

    fn set_window(&mut self, bucket: BucketId, window_ms: Option<u64>) -> Applied<Outcome> {
        require(window_ms.is_none_or(|window_ms| window_ms <= MAX_WINDOW_MS))?;
        let mut timeline = self.timeline(bucket)?;
        timeline.set_window(window_ms);
        self.put_timeline(&timeline)?;
        Ok(Outcome::Done)
    }

    fn set_default_window(&mut self, window_ms: u64) -> Applied<Outcome> {
        require(window_ms <= MAX_WINDOW_MS)?;
        let mut default = self.default_window()?;
        if default.window_ms == 0 && window_ms > 0 {
            default.since_s = self.next_second();
            default.generation = default.generation.saturating_add(1);
        }
        self.overlay.put(self.keys.default_window(), &DefaultWindow { window_ms, ..default })?;
        Ok(Outcome::Done)
    }

    /// Rejects the deletion of a bucket that has snapshots.
    pub(super) fn check_no_snapshots(&self, bucket: BucketId) -> Applied<()> {
        match self.overlay.load::<History>(&self.keys.history(bucket))?.map_or(0, |history| history.snapshots) {
            0 => Ok(()),
            count => Err(Rejection::from(HistoryError::HasSnapshots { count }).into()),
        }
    }

    /// Ends the schedules and the window of a bucket that is being sealed.
    pub(super) fn end_history(&mut self, bucket: BucketId) -> Result<(), MetaError> {
        let Some(history) = self.overlay.load::<History>(&self.keys.history(bucket))? else { return Ok(()) };
        self.overlay.delete(self.keys.schedules(bucket));
        let history = History { window_ms: Some(0), has_schedules: false, reserved: 0, ..history };
        self.overlay.put(self.keys.history(bucket), &history)
    }

    /// Removes up to `left` rows of a sealed bucket, and its history record after the last.
    pub(super) fn purge_history(&mut self, bucket: BucketId, left: &mut u32) -> Result<(), MetaError> {
        let slot = self.keys.history(bucket);
        let Some(history) = self.overlay.load(&slot)? else { return Ok(()) };
        let mut timeline = Timeline::new(bucket, history, DefaultWindow::default(), self.history_time());
        if self.sweep_rows(&mut timeline, left)? {
            return self.overlay.put(slot, &timeline.history);
        }
        self.overlay.delete(slot);
        Ok(())
    }

    fn history_time(&self) -> Now {
        Now { latest_ms: self.timestamp_ms, expiry_ms: self.state.expiry_time_ms() }
    }

    fn next_second(&self) -> u64 {
        self.timestamp_ms / 1000 + 1
    }

    fn default_window(&self) -> Result<DefaultWindow, MetaError> {
        Ok(self.overlay.load(&self.keys.default_window())?.unwrap_or_default())
    }

    /// Checks that the bucket exists, and returns its timeline with the clock advanced.
    fn timeline(&self, bucket: BucketId) -> Applied<Timeline> {
        let created_ms = match self.overlay.load(&self.keys.bucket(bucket))? {
            Some(StoredBucket::Kept { record, .. }) if !record.sealed => record.created_ms,
            _ => return Err(Rejection::UnknownBucket.into()),
        };
        let mut timeline = Timeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
        timeline.advance();
        Ok(timeline.created_at(created_ms))
    }

    fn put_timeline(&mut self, timeline: &Timeline) -> Result<(), MetaError> {
        let slot = self.keys.history(timeline.bucket);
        if timeline.is_blank() {
            self.overlay.delete(slot);
            return Ok(());
        }
        self.overlay.put(slot, &timeline.history)
    }
}

#[cfg(test)]
#[path = "history_test.rs"]
mod tests;
