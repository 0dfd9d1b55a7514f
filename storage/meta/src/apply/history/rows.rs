//! Saves the state of a key before it changes, and purges a key from history.
//!
//! A snapshot, and each second of the window, shows every key as it was then, whatever is changed or collected later.
//! Only a purge alters it.

use cairn_storage_api::meta::command::CommandOutcome;
use cairn_storage_api::meta::record::UsageAmount;

use crate::apply::ledger::{HeldContent, HoldChange};
use crate::apply::quota::usage_of_version;
use crate::apply::{ApplyResult, CommandApplier, add_saturating, check_object_key, subtract_saturating};
use crate::error::MetaError;
use crate::history::timeline::BucketTimeline;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::history::{HistoryMark, parse_row_mark};
use crate::schema::{DbKey, MetaCf};
use crate::stored::history::{BucketHistory, EncodedHistoryRow, HistoryRow};
use crate::stored::{self, PresenceFlag, VersionHead};

/// The most rows that one command purges.
const MAX_PURGED_ROWS: u32 = 10_000;

impl CommandApplier<'_> {
    /// Saves the current version of a key if history needs it, before the version at `db_key` changes in place or moves.
    pub(in crate::apply) fn save_history_before_change(
        &mut self,
        object: ObjectRef<'_>,
        db_key: &DbKey,
    ) -> Result<(), MetaError> {
        if db_key.cf == MetaCf::Current
            && let Some((timeline, mark)) = self.newest_mark_if_key_unsaved(object)?
            && let Some(head) = self.save_history_row(timeline, object, mark, true)?
        {
            self.add_content_reference(&head.body, head.annotations)?;
        }
        Ok(())
    }

    /// Saves the current version of a key, or its absence, if history needs it. Returns whether it saved a version, in
    /// which case the row needs a reference to its content: the caller adds one or passes on its own.
    pub(in crate::apply) fn save_history_before_replace(
        &mut self,
        object: ObjectRef<'_>,
        exists: bool,
    ) -> Result<bool, MetaError> {
        let is_saved = match self.newest_mark_if_key_unsaved(object)? {
            Some((timeline, mark)) => self.save_history_row(timeline, object, mark, exists)?.is_some(),
            None => false,
        };
        if exists {
            self.save_last_tags_if_changed(object)?;
        }
        Ok(is_saved)
    }

    /// Whether history would save the key's current version if that changed now.
    pub(in crate::apply) fn would_save_to_history(&self, object: ObjectRef<'_>) -> Result<bool, MetaError> {
        Ok(self.newest_mark_if_key_unsaved(object)?.is_some())
    }

    /// Returns the newest live mark, if a key has not changed since then.
    fn newest_mark_if_key_unsaved(
        &self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
    ) -> Result<Option<(BucketTimeline, HistoryMark)>, MetaError> {
        let mut timeline = BucketTimeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
        timeline.advance_clock();
        Ok(match timeline.newest_live_mark() {
            Some(mark)
                if self
                    .first_history_row_from_mark(&timeline.history, ObjectRef::new(bucket, key), mark)?
                    .is_none() =>
            {
                Some((timeline, mark))
            }
            _ => None,
        })
    }

    /// Returns a key's first row at or after `mark`. Usually no later mark has rows, and then it needs no iterator.
    pub(super) fn first_history_row_from_mark(
        &self,
        history: &BucketHistory,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        mark: HistoryMark,
    ) -> Result<Option<EncodedHistoryRow>, MetaError> {
        if history.top < mark {
            return Ok(None);
        }
        let db_key = self.keys.history_row(bucket, key.as_bytes(), mark);
        let row = self.overlay.load(&db_key)?;
        if row.is_some() || history.top == mark {
            return Ok(row);
        }
        let later_rows = self.keys.rows_for_key(bucket, key.as_bytes()).starting_at(db_key.bytes);
        self.overlay.scan(&later_rows, 1)?.pop().map(|(raw, value)| stored::decode(&value, &raw)).transpose()
    }

    /// Writes the row of a key's current version, or of its absence unless `exists`. Returns the saved version.
    fn save_history_row(
        &mut self,
        mut timeline: BucketTimeline,
        object: ObjectRef<'_>,
        mark: HistoryMark,
        exists: bool,
    ) -> Result<Option<VersionHead>, MetaError> {
        let db_key = self.current_version_key(object);
        let encoded = if exists { self.overlay.get(&db_key)? } else { None };
        let head = encoded.as_ref().map(|bytes| stored::decode::<VersionHead>(bytes, &db_key.bytes)).transpose()?;
        self.put_history_row(object, mark, &EncodedHistoryRow(encoded.unwrap_or_default()))?;
        if head.is_none() {
            self.record_gap_if_anchor(object)?;
        }
        let history = &mut timeline.history;
        history.top = history.top.max(mark);
        if history.newest_snapshot != Some(mark) {
            history.schedule_sweep_from(mark);
        }
        if let Some(head) = &head {
            self.adjust_usage_for_history_row(history, object, HoldChange::Hold, head)?;
        }
        self.put_or_delete_timeline(&timeline)?;
        Ok(head)
    }

    pub(super) fn put_history_row(
        &mut self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        mark: HistoryMark,
        row: &EncodedHistoryRow,
    ) -> Result<(), MetaError> {
        self.overlay.put(self.keys.history_row(bucket, key.as_bytes(), mark), row)?;
        self.overlay.put(self.keys.row_index_key(bucket, mark, key.as_bytes()), &PresenceFlag)
    }

    pub(super) fn delete_history_row(&mut self, ObjectRef { bucket, key }: ObjectRef<'_>, mark: HistoryMark) {
        self.overlay.delete(self.keys.history_row(bucket, key.as_bytes(), mark));
        self.overlay.delete(self.keys.row_index_key(bucket, mark, key.as_bytes()));
    }

    /// Releases the version of a deleted row.
    pub(super) fn release_history_row(
        &mut self,
        history: &mut BucketHistory,
        object: ObjectRef<'_>,
        head: &VersionHead,
    ) -> Result<(), MetaError> {
        self.adjust_usage_for_history_row(history, object, HoldChange::Release, head)?;
        self.release_content_reference(&head.body, head.annotations)
    }

    /// Adjusts usage for a saved version. It counts toward quotas with its bytes, but not as an object.
    fn adjust_usage_for_history_row(
        &mut self,
        history: &mut BucketHistory,
        object: ObjectRef<'_>,
        change: HoldChange,
        head: &VersionHead,
    ) -> Result<(), MetaError> {
        let UsageAmount { objects, bytes } = usage_of_version(head);
        let adjust = if change == HoldChange::Hold { add_saturating } else { subtract_saturating };
        adjust(&mut history.objects, objects);
        adjust(&mut history.bytes, bytes);
        self.adjust_usage_and_ledger(object, change, HeldContent::for_history_row(head))
    }

    /// Applies `HistoryCommand::Purge`. Rows go oldest first, and the last one that a command reaches stays as a row of
    /// absence if there is a later version, so that no earlier mark falls through to that.
    pub(super) fn purge_key_history(&mut self, object: ObjectRef<'_>, limit: u32) -> ApplyResult<CommandOutcome> {
        check_object_key(object.key)?;
        let mut timeline = self.load_live_timeline_at_now(object.bucket)?;
        let limit = limit.clamp(1, MAX_PURGED_ROWS);
        // The first row may be the one that the previous command left.
        let rows =
            self.overlay.scan(&self.keys.rows_for_key(object.bucket, object.key.as_bytes()), limit as usize + 2)?;
        let mut taken = 0;
        let mut last_mark = None;
        let mut more = false;
        for (examined, (raw, value)) in (0..).zip(rows) {
            if taken == limit || examined > limit {
                more = true;
                break;
            }
            let mark = parse_row_mark(&raw).ok_or_else(|| MetaError::corrupt("history row", &raw))?;
            self.delete_history_row(object, mark);
            self.move_or_delete_last_tags(object, mark, None)?;
            self.move_or_delete_gap(object, mark, None)?;
            if let HistoryRow(Some(head)) = stored::decode::<HistoryRow<VersionHead>>(&value, &raw)? {
                self.release_history_row(&mut timeline.history, object, &head)?;
                taken += 1;
            }
            last_mark = Some(mark);
        }
        let exists = self.overlay.contains(&self.current_version_key(object))?;
        if let Some(mark) = last_mark {
            if more || exists {
                self.put_history_row(object, mark, &EncodedHistoryRow::default())?;
            }
            self.put_or_delete_timeline(&timeline)?;
        }
        if !more && exists {
            // Otherwise the marks since the key's last change would still show it, and save it again when it changes.
            self.save_history_before_replace(object, false)?;
        }
        Ok(CommandOutcome::Progress { taken, more })
    }
}
