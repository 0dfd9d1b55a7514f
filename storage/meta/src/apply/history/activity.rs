//! Counts the writes and deletes in each second of a history window, from cluster level 5 on.

use cairn_storage_base::types::{BucketId, Level};

use crate::apply::{Applier, increase};
use crate::error::MetaError;
use crate::history::timeline::Timeline;
use crate::overlay::Read;
use crate::schema::Key;
use crate::schema::history::Mark;
use crate::stored::history::Changes;

impl Applier<'_> {
    /// Counts a key that got new content.
    pub(in crate::apply) fn count_write(&mut self, bucket: BucketId) -> Result<(), MetaError> {
        self.count_change(bucket, |changes| &mut changes.writes)
    }

    /// Counts a key that lost its current version.
    pub(in crate::apply) fn count_delete(&mut self, bucket: BucketId) -> Result<(), MetaError> {
        self.count_change(bucket, |changes| &mut changes.deletes)
    }

    fn count_change(&mut self, bucket: BucketId, counter: fn(&mut Changes) -> &mut u64) -> Result<(), MetaError> {
        let mut timeline = Timeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
        timeline.advance();
        if !timeline.is_recording() || self.level()? < Level::V5 {
            return Ok(());
        }
        let tick = timeline.history.clock;
        let slot = self.keys.changes(bucket, tick);
        let stored: Option<Changes> = self.overlay.load(&slot)?;
        if stored.is_none() {
            // A pending sweep keeps the bucket's history record until its counts are deleted.
            timeline.history.sweep_from(Mark::start_of(tick));
            self.put_timeline(&timeline)?;
        }
        let mut changes = stored.unwrap_or_default();
        increase(counter(&mut changes), 1);
        self.overlay.put(slot, &changes)
    }

    /// Deletes up to `left` of a bucket's counts before `horizon`, or of all its counts. Returns whether more remain.
    pub(super) fn sweep_activity(
        &mut self,
        bucket: BucketId,
        horizon: Option<Mark>,
        left: &mut u32,
    ) -> Result<bool, MetaError> {
        let range = self.keys.changes_in(bucket, 0..horizon.map_or(u64::MAX, |horizon| horizon.tick));
        for (bytes, _) in self.overlay.scan(&range, *left as usize + 1)? {
            let Some(rest) = left.checked_sub(1) else { return Ok(true) };
            *left = rest;
            self.overlay.delete(Key { cf: range.cf, bytes });
        }
        Ok(false)
    }
}
