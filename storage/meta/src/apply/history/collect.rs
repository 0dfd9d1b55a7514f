//! Garbage collection of history. Each pass visits the buckets that have history, runs their schedules, and sweeps
//! their rows in mark order up to the start of the window.
//!
//! Deleted and expired history releases everything that only it held.

use cairn_storage_base::types::BucketId;

use crate::apply::Applier;
use crate::apply::objects::Place;
use crate::error::MetaError;
use crate::history::timeline::Timeline;
use crate::overlay::Read;
use crate::schema::history::{Mark, indexed};
use crate::schema::sealed_id;
use crate::stored::history::{DefaultWindow, EncodedRow, History, Pass};
use crate::stored::{self, VersionHead};

/// The most buckets and snapshots that one command examines before it leaves the rest of the pass to the next. Lower in
/// tests.
const MAX_VISITS: usize = if cfg!(test) { 8 } else { 2_000 };

/// The number of index entries read at a time.
const SCAN: u32 = 64;

impl Applier<'_> {
    /// Takes scheduled snapshots, and releases rows that no snapshot or window needs. Uses at most half of `left`, so
    /// that the collection of manifests keeps up. Returns whether more work is ready.
    pub(in crate::apply) fn collect_history(&mut self, left: &mut u32) -> Result<bool, MetaError> {
        let mut default = self.default_window()?;
        if default.window_ms > 0 && default.since_s > self.next_second() {
            // It was turned on while the clock was ahead.
            default.since_s = self.next_second();
            self.overlay.put(self.keys.default_window(), &default)?;
        }
        let resumed: Option<Pass> = self.overlay.load(&self.keys.history_pass())?;
        let from = resumed.map(|pass| self.keys.history(pass.next).bytes).unwrap_or_default();
        let mut is_behind = resumed.is_some_and(|pass| pass.is_behind);
        let allowed = left.div_ceil(2);
        let (mut rows, mut visits, mut next) = (allowed, 0, None);
        for (raw, value) in self.overlay.scan(&self.keys.all_histories().starting_at(from), MAX_VISITS + 1)? {
            let bucket = sealed_id(&raw).ok_or_else(|| MetaError::corrupt("bucket history", &raw))?;
            if visits >= MAX_VISITS {
                next = Some(bucket);
                break;
            }
            let history = stored::decode(&value, &raw)?;
            is_behind |= self.visit_history((bucket, &history), default, &mut rows, &mut visits)?;
        }
        *left -= allowed - rows;
        match next {
            Some(next) => self.overlay.put(self.keys.history_pass(), &Pass { next, is_behind })?,
            None if resumed.is_some() => self.overlay.delete(self.keys.history_pass()),
            None => {}
        }
        Ok(is_behind || next.is_some())
    }

    /// Does what is due in one bucket, and returns whether more rows are ready to be swept.
    fn visit_history(
        &mut self,
        (bucket, before): (BucketId, &History),
        default: DefaultWindow,
        left: &mut u32,
        visits: &mut usize,
    ) -> Result<bool, MetaError> {
        let mut timeline = Timeline::new(bucket, before.clone(), default, self.history_time());
        if timeline.is_ahead() {
            timeline.advance();
        }
        *visits += 1;
        let has_new = before.has_schedules && self.run_schedules(&mut timeline)?;
        if has_new || before.next_expiry_ms.is_some_and(|expiry_ms| expiry_ms <= self.state.expiry_time_ms()) {
            *visits += self.prune_snapshots(&mut timeline)?;
        }
        let more = self.sweep_rows(&mut timeline, left)?;
        if timeline.history != *before || timeline.is_blank() {
            self.put_timeline(&timeline)?;
        }
        Ok(more)
    }

    /// Sweeps up to `left` rows that are before the window and not under a snapshot's mark. Returns whether more
    /// remain, in which case `left` is zero.
    pub(super) fn sweep_rows(&mut self, timeline: &mut Timeline, left: &mut u32) -> Result<bool, MetaError> {
        let (bucket, horizon) = (timeline.bucket, timeline.horizon());
        let is_expired = |mark: Mark| horizon.is_none_or(|horizon| mark < horizon);
        if timeline.history.sweep.as_ref().is_some_and(|(mark, _)| is_expired(*mark))
            && self.sweep_activity(bucket, horizon, left)?
        {
            return Ok(true);
        }
        // The last mark seen, and the newest snapshot at or before it.
        let mut known: Option<(Mark, Option<Mark>)> = None;
        while let Some((mark, key)) = timeline.history.sweep.as_ref().filter(|(mark, _)| is_expired(*mark)) {
            if *left == 0 {
                return Ok(true);
            }
            let from = self.keys.row_index(bucket, *mark, key.as_bytes()).bytes;
            let page =
                self.overlay.scan(&self.keys.row_index_of(bucket).starting_at(from), SCAN.min(*left) as usize)?;
            timeline.forget_expired();
            let history = &mut timeline.history;
            if page.is_empty() {
                // The window has no rows, so any counts that remain are of purged keys.
                if self.sweep_activity(bucket, None, left)? {
                    return Ok(true);
                }
                history.sweep = None;
                history.top = history.top.min(history.newest_snapshot.unwrap_or_default());
            }
            for (raw, _) in page {
                let (mark, key) = indexed(&raw).ok_or_else(|| MetaError::corrupt("row index", &raw))?;
                history.sweep = Some((mark, key.to_owned()));
                if !is_expired(mark) {
                    break;
                }
                let snapshot = match known {
                    Some((seen, snapshot)) if seen == mark => snapshot,
                    _ if history.newest_snapshot <= Some(mark) => history.newest_snapshot,
                    _ => self.snapshot_until(bucket, mark)?,
                };
                known = Some((mark, snapshot));
                *left = left.saturating_sub(1);
                if snapshot == Some(mark) {
                    history.sweep = Some((mark.next(), String::new()));
                    break;
                }
                self.sweep_row(history, (bucket, key), mark, snapshot)?;
            }
        }
        Ok(false)
    }

    /// Moves the row at the dead `mark` to the preceding `snapshot` if that reads it, and otherwise releases it. The
    /// rows between the two marks were swept earlier.
    fn sweep_row(
        &mut self,
        history: &mut History,
        place: Place<'_>,
        mark: Mark,
        snapshot: Option<Mark>,
    ) -> Result<(), MetaError> {
        let slot = self.keys.row(place.0, place.1.as_bytes(), mark);
        let row: EncodedRow = self.overlay.load(&slot)?.ok_or_else(|| MetaError::corrupt("row index", &slot.bytes))?;
        self.delete_row(place, mark);
        self.release_last_tags(place, mark, snapshot)?;
        // Only a key's first row has a gap, and that row moves if there is a snapshot.
        self.move_gap(place, mark, snapshot)?;
        match snapshot {
            Some(snapshot) if !self.overlay.contains(&self.keys.row(place.0, place.1.as_bytes(), snapshot))? => {
                self.put_row(place, snapshot, &row)
            }
            _ if row.0.is_empty() => Ok(()),
            _ => self.release_row(history, place, &stored::decode::<VersionHead>(&row.0, &slot.bytes)?),
        }
    }
}
