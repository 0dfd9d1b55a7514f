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

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::history::{HistoryCommand, HistoryError, MAX_HISTORY_WINDOW_MS};
use cairn_storage_base::types::BucketId;

use super::{ApplyResult, CommandApplier, require_valid};
use crate::error::MetaError;
use crate::history::timeline::{BucketTimeline, HistoryClock};
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::stored::StoredBucket;
use crate::stored::history::{BucketHistory, DefaultWindow};

impl CommandApplier<'_> {
    pub(super) fn apply_history_command(&mut self, command: &HistoryCommand) -> ApplyResult<CommandOutcome> {
        match command {
            HistoryCommand::CreateSnapshot { bucket, name, at, kind, lifetime_ms } => {
                self.create_snapshot(*bucket, name, at, kind, *lifetime_ms)
            }
            HistoryCommand::DeleteSnapshot { bucket, name } => self.delete_snapshot(*bucket, name),
            HistoryCommand::SetWindow { bucket, window_ms } => self.set_history_window(*bucket, *window_ms),
            HistoryCommand::SetDefaultWindow { window_ms } => self.set_default_window(*window_ms),
            HistoryCommand::PutSchedule { bucket, schedule } => self.put_schedule(*bucket, schedule),
            HistoryCommand::DeleteSchedule { bucket, name } => self.delete_schedule(*bucket, name),
            HistoryCommand::Copy { source, at, bucket, owner, keys } => {
                self.copy_keys_from_history(*source, at, *bucket, *owner, keys)
            }
            HistoryCommand::Purge { bucket, key, limit } => {
                self.purge_key_history(ObjectRef::new(*bucket, key), *limit)
            }
            HistoryCommand::Undelete { bucket, incarnation, name, owner } => {
                self.undelete_bucket(*bucket, *incarnation, name, *owner)
            }
            HistoryCommand::DiscardDeleted { bucket, incarnation } => {
                self.discard_deleted_bucket(*bucket, *incarnation)
            }
            HistoryCommand::ResealDeleted { bucket, old, new } => self.reseal_deleted_bucket_keys(*bucket, old, new),
        }
    }

    fn set_history_window(&mut self, bucket: BucketId, window_ms: Option<u64>) -> ApplyResult<CommandOutcome> {
        require_valid(window_ms.is_none_or(|window_ms| window_ms <= MAX_HISTORY_WINDOW_MS))?;
        let mut timeline = self.load_live_timeline_at_now(bucket)?;
        timeline.set_window(window_ms);
        self.put_or_delete_timeline(&timeline)?;
        Ok(CommandOutcome::Done)
    }

    fn set_default_window(&mut self, window_ms: u64) -> ApplyResult<CommandOutcome> {
        require_valid(window_ms <= MAX_HISTORY_WINDOW_MS)?;
        let mut default_window = self.load_default_window()?;
        if default_window.window_ms == 0 && window_ms > 0 {
            default_window.since_s = self.next_second();
            default_window.generation = default_window.generation.saturating_add(1);
        }
        self.overlay.put(self.keys.default_window(), &DefaultWindow { window_ms, ..default_window })?;
        Ok(CommandOutcome::Done)
    }

    /// Rejects the deletion of a bucket that has snapshots.
    pub(super) fn check_no_snapshots(&self, bucket: BucketId) -> ApplyResult<()> {
        match self.overlay.load::<BucketHistory>(&self.keys.history(bucket))?.map_or(0, |history| history.snapshots) {
            0 => Ok(()),
            count => Err(Rejection::from(HistoryError::HasSnapshots { count }).into()),
        }
    }

    /// Ends the schedules and the window of a bucket that is being deleted.
    pub(super) fn end_schedules_and_window(&mut self, bucket: BucketId) -> Result<(), MetaError> {
        let Some(history) = self.overlay.load::<BucketHistory>(&self.keys.history(bucket))? else { return Ok(()) };
        self.overlay.delete(self.keys.schedules(bucket));
        let history = BucketHistory { window_ms: Some(0), has_schedules: false, reserved: 0, ..history };
        self.overlay.put(self.keys.history(bucket), &history)
    }

    /// Removes up to `remaining` rows of a deleted bucket, and its history record after the last.
    pub(super) fn purge_history(&mut self, bucket: BucketId, remaining: &mut u32) -> Result<(), MetaError> {
        let db_key = self.keys.history(bucket);
        let Some(history) = self.overlay.load(&db_key)? else { return Ok(()) };
        let mut timeline = BucketTimeline::new(bucket, history, DefaultWindow::default(), self.history_time());
        if self.sweep_history_rows(&mut timeline, remaining)? {
            return self.overlay.put(db_key, &timeline.history);
        }
        self.overlay.delete(db_key);
        Ok(())
    }

    fn history_time(&self) -> HistoryClock {
        HistoryClock { latest_ms: self.timestamp_ms, expiry_ms: self.state.expiry_time_ms() }
    }

    fn next_second(&self) -> u64 {
        self.timestamp_ms / 1000 + 1
    }

    fn load_default_window(&self) -> Result<DefaultWindow, MetaError> {
        Ok(self.overlay.load(&self.keys.default_window())?.unwrap_or_default())
    }

    /// Checks that the bucket exists, and returns its timeline with the clock advanced.
    fn load_live_timeline_at_now(&self, bucket: BucketId) -> ApplyResult<BucketTimeline> {
        let created_ms = match self.overlay.load(&self.keys.bucket(bucket))? {
            Some(StoredBucket::Present { record, .. }) if !record.sealed => record.created_ms,
            _ => return Err(Rejection::UnknownBucket.into()),
        };
        let mut timeline = BucketTimeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
        timeline.advance_clock();
        Ok(timeline.with_creation_time(created_ms))
    }

    fn put_or_delete_timeline(&mut self, timeline: &BucketTimeline) -> Result<(), MetaError> {
        let db_key = self.keys.history(timeline.bucket);
        if timeline.needs_no_record() {
            self.overlay.delete(db_key);
            return Ok(());
        }
        self.overlay.put(db_key, &timeline.history)
    }
}

#[cfg(test)]
#[path = "history_test.rs"]
mod tests;
