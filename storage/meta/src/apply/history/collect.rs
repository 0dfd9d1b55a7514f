//! Garbage collection of history. Each pass visits the buckets that have history, runs their schedules, and sweeps
//! their rows in mark order up to the start of the window.
//!
//! Deleted and expired history releases everything that only it held.

use cairn_storage_base::types::BucketId;

use crate::apply::CommandApplier;
use crate::error::MetaError;
use crate::history::timeline::BucketTimeline;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::history::{HistoryMark, parse_row_index_entry};
use crate::schema::parse_bucket_id;
use crate::stored::history::{BucketHistory, DefaultWindow, EncodedHistoryRow, HistorySweepPass};
use crate::stored::{self, VersionHead};

/// The most buckets and snapshots that one command examines before it leaves the rest of the pass to the next. Lower in
/// tests.
const MAX_VISITS: usize = if cfg!(test) { 8 } else { 2_000 };

/// The number of index entries read at a time.
const SCAN_BATCH_LEN: u32 = 64;

impl CommandApplier<'_> {
    /// Takes scheduled snapshots, and releases rows that no snapshot or window needs. Uses at most half of `remaining`, so
    /// that the collection of manifests keeps up. Returns whether more work is ready.
    pub(in crate::apply) fn run_schedules_and_prune_history(&mut self, remaining: &mut u32) -> Result<bool, MetaError> {
        let mut default_window = self.load_default_window()?;
        if default_window.window_ms > 0 && default_window.since_s > self.next_second() {
            // It was turned on while the clock was ahead.
            default_window.since_s = self.next_second();
            self.overlay.put(self.keys.default_window(), &default_window)?;
        }
        let saved_pass: Option<HistorySweepPass> = self.overlay.load(&self.keys.history_sweep_position_key())?;
        let from = saved_pass.map(|pass| self.keys.history(pass.next).bytes).unwrap_or_default();
        let mut is_behind = saved_pass.is_some_and(|pass| pass.is_behind);
        let row_limit = remaining.div_ceil(2);
        let mut rows_left = row_limit;
        let mut visits = 0;
        let mut next = None;
        for (raw, value) in self.overlay.scan(&self.keys.all_histories().starting_at(from), MAX_VISITS + 1)? {
            let bucket = parse_bucket_id(&raw).ok_or_else(|| MetaError::corrupt("bucket history", &raw))?;
            if visits >= MAX_VISITS {
                next = Some(bucket);
                break;
            }
            let history = stored::decode(&value, &raw)?;
            is_behind |=
                self.run_due_snapshots_and_sweep(bucket, &history, default_window, &mut rows_left, &mut visits)?;
        }
        *remaining -= row_limit - rows_left;
        match next {
            Some(next) => {
                self.overlay.put(self.keys.history_sweep_position_key(), &HistorySweepPass { next, is_behind })?
            }
            None if saved_pass.is_some() => self.overlay.delete(self.keys.history_sweep_position_key()),
            None => {}
        }
        Ok(is_behind || next.is_some())
    }

    /// Does what is due in one bucket, and returns whether more rows are ready to be swept.
    fn run_due_snapshots_and_sweep(
        &mut self,
        bucket: BucketId,
        old_history: &BucketHistory,
        default_window: DefaultWindow,
        remaining: &mut u32,
        visits: &mut usize,
    ) -> Result<bool, MetaError> {
        let mut timeline = BucketTimeline::new(bucket, old_history.clone(), default_window, self.history_time());
        if timeline.has_clock_gone_back() {
            timeline.advance_clock();
        }
        *visits += 1;
        let has_new = old_history.has_schedules && self.take_due_snapshots(&mut timeline)?;
        if has_new || old_history.next_expiry_ms.is_some_and(|expiry_ms| expiry_ms <= self.state.expiry_time_ms()) {
            *visits += self.prune_snapshots(&mut timeline)?;
        }
        let more = self.sweep_history_rows(&mut timeline, remaining)?;
        if timeline.history != *old_history || timeline.needs_no_record() {
            self.put_or_delete_timeline(&timeline)?;
        }
        Ok(more)
    }

    /// Sweeps up to `remaining` rows that are before the window and not under a snapshot's mark. Returns whether more
    /// remain, in which case `remaining` is zero.
    pub(super) fn sweep_history_rows(
        &mut self,
        timeline: &mut BucketTimeline,
        remaining: &mut u32,
    ) -> Result<bool, MetaError> {
        let bucket = timeline.bucket;
        let horizon = timeline.oldest_window_mark();
        let is_expired = |mark: HistoryMark| horizon.is_none_or(|horizon| mark < horizon);
        if timeline.history.sweep.as_ref().is_some_and(|(mark, _)| is_expired(*mark))
            && self.sweep_activity(bucket, horizon, remaining)?
        {
            return Ok(true);
        }
        // The last mark seen, and the newest snapshot at or before it.
        let mut last_lookup: Option<(HistoryMark, Option<HistoryMark>)> = None;
        while let Some((mark, key)) = timeline.history.sweep.as_ref().filter(|(mark, _)| is_expired(*mark)) {
            if *remaining == 0 {
                return Ok(true);
            }
            let from = self.keys.row_index_key(bucket, *mark, key.as_bytes()).bytes;
            let page = self
                .overlay
                .scan(&self.keys.row_index_range(bucket).starting_at(from), SCAN_BATCH_LEN.min(*remaining) as usize)?;
            timeline.raise_floor_to_window();
            let history = &mut timeline.history;
            if page.is_empty() {
                // The window has no rows, so any counts that remain are of purged keys.
                if self.sweep_activity(bucket, None, remaining)? {
                    return Ok(true);
                }
                history.sweep = None;
                history.top = history.top.min(history.newest_snapshot.unwrap_or_default());
            }
            for (raw, _) in page {
                let (mark, key) = parse_row_index_entry(&raw).ok_or_else(|| MetaError::corrupt("row index", &raw))?;
                history.sweep = Some((mark, key.to_owned()));
                if !is_expired(mark) {
                    break;
                }
                let snapshot = match last_lookup {
                    Some((seen_mark, snapshot)) if seen_mark == mark => snapshot,
                    _ if history.newest_snapshot <= Some(mark) => history.newest_snapshot,
                    _ => self.newest_snapshot_until(bucket, mark)?,
                };
                last_lookup = Some((mark, snapshot));
                *remaining = remaining.saturating_sub(1);
                if snapshot == Some(mark) {
                    history.sweep = Some((mark.next(), String::new()));
                    break;
                }
                self.move_row_to_snapshot_or_release(history, ObjectRef::new(bucket, key), mark, snapshot)?;
            }
        }
        Ok(false)
    }

    /// Moves the row at the dead `mark` to the preceding `snapshot` if that reads it, and otherwise releases it. The
    /// rows between the two marks were swept earlier.
    fn move_row_to_snapshot_or_release(
        &mut self,
        history: &mut BucketHistory,
        object: ObjectRef<'_>,
        mark: HistoryMark,
        snapshot: Option<HistoryMark>,
    ) -> Result<(), MetaError> {
        let db_key = self.keys.history_row(object.bucket, object.key.as_bytes(), mark);
        let row: EncodedHistoryRow =
            self.overlay.load(&db_key)?.ok_or_else(|| MetaError::corrupt("row index", &db_key.bytes))?;
        self.delete_history_row(object, mark);
        self.move_or_delete_last_tags(object, mark, snapshot)?;
        // Only a key's first row has a gap, and that row moves if there is a snapshot.
        self.move_or_delete_gap(object, mark, snapshot)?;
        match snapshot {
            Some(snapshot)
                if !self.overlay.contains(&self.keys.history_row(
                    object.bucket,
                    object.key.as_bytes(),
                    snapshot,
                ))? =>
            {
                self.put_history_row(object, snapshot, &row)
            }
            _ if row.0.is_empty() => Ok(()),
            _ => self.release_history_row(history, object, &stored::decode::<VersionHead>(&row.0, &db_key.bytes)?),
        }
    }
}
