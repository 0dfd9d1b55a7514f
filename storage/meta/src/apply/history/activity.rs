//! Counts the writes and deletes in each second of a history window, from cluster level 5 on.

use cairn_storage_base::types::{BucketId, ClusterLevel};

use crate::apply::{CommandApplier, add_saturating};
use crate::error::MetaError;
use crate::history::timeline::BucketTimeline;
use crate::overlay::StateReader;
use crate::schema::DbKey;
use crate::schema::history::HistoryMark;
use crate::stored::history::ActivityCounts;

impl CommandApplier<'_> {
    /// Counts a key that got new content.
    pub(in crate::apply) fn record_write_activity(&mut self, bucket: BucketId) -> Result<(), MetaError> {
        self.record_activity(bucket, |changes| &mut changes.writes)
    }

    /// Counts a key that lost its current version.
    pub(in crate::apply) fn record_delete_activity(&mut self, bucket: BucketId) -> Result<(), MetaError> {
        self.record_activity(bucket, |changes| &mut changes.deletes)
    }

    fn record_activity(
        &mut self,
        bucket: BucketId,
        counter: fn(&mut ActivityCounts) -> &mut u64,
    ) -> Result<(), MetaError> {
        let mut timeline = BucketTimeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
        timeline.advance_clock();
        if !timeline.is_recording() || self.committed_level()? < ClusterLevel::V5 {
            return Ok(());
        }
        let tick = timeline.history.clock;
        let db_key = self.keys.activity_key(bucket, tick);
        let stored: Option<ActivityCounts> = self.overlay.load(&db_key)?;
        if stored.is_none() {
            // A pending sweep keeps the bucket's history record until its counts are deleted.
            timeline.history.schedule_sweep_from(HistoryMark::start_of_tick(tick));
            self.put_or_delete_timeline(&timeline)?;
        }
        let mut changes = stored.unwrap_or_default();
        add_saturating(counter(&mut changes), 1);
        self.overlay.put(db_key, &changes)
    }

    /// Deletes up to `remaining` of a bucket's counts before `horizon`, or of all its counts. Returns whether more remain.
    pub(super) fn sweep_activity(
        &mut self,
        bucket: BucketId,
        horizon: Option<HistoryMark>,
        remaining: &mut u32,
    ) -> Result<bool, MetaError> {
        let range = self.keys.activity_range(bucket, 0..horizon.map_or(u64::MAX, |horizon| horizon.tick));
        for (bytes, _) in self.overlay.scan(&range, *remaining as usize + 1)? {
            let Some(rest) = remaining.checked_sub(1) else { return Ok(true) };
            *remaining = rest;
            self.overlay.delete(DbKey { cf: range.cf, bytes });
        }
        Ok(false)
    }
}
