//! Sums the writes and deletes in a history window into bins.

use std::ops::Range;

use cairn_storage_api::meta::changes::{BucketActivity, ChangeCountBin, MAX_ACTIVITY_BINS};

use super::timeline::BucketTimeline;
use crate::error::MetaError;
use crate::schema::history::parse_activity_tick;
use crate::stored;
use crate::stored::history::ActivityCounts;
use crate::view::StateView;

/// The most seconds with changes that one query reads: eight days without a pause. Lower in tests.
const MAX_SECONDS_PER_QUERY: usize = if cfg!(test) { 20 } else { 8 * 24 * 60 * 60 };

/// Evaluates `HistoryQuery::Activity`. It reads the newest seconds first, so that its bound cuts off the oldest.
pub(super) fn build_activity_histogram(
    view: &StateView<'_>,
    timeline: &BucketTimeline,
    seconds: Range<u64>,
    bins: u32,
) -> Result<BucketActivity, MetaError> {
    let to_s = seconds.end;
    let from_s = timeline.oldest_readable_ms().map_or(to_s, |oldest_ms| seconds.start.max(oldest_ms / 1000).min(to_s));
    let step_s = (to_s - from_s).div_ceil(bins.clamp(1, MAX_ACTIVITY_BINS).into()).max(1);
    let bins = vec![ChangeCountBin::default(); (to_s - from_s).div_ceil(step_s) as usize];
    let mut activity = BucketActivity { from_s, to_s, step_s, bins, counted_from_s: None };

    let range =
        view.keys.activity_range(timeline.bucket, timeline.second_to_tick(from_s)..timeline.second_to_tick(to_s));
    let mut examined = 0;
    view.scan_back(&range, |raw, value| {
        let second = timeline
            .tick_to_second(parse_activity_tick(raw).ok_or_else(|| MetaError::corrupt("history activity", raw))?);
        if examined == MAX_SECONDS_PER_QUERY {
            activity.counted_from_s = Some(second.saturating_add(1));
            return Ok(false);
        }
        examined += 1;
        let ActivityCounts { writes, deletes } = stored::decode(value, raw)?;
        if let Some(bin) = activity.bins.get_mut((second.saturating_sub(from_s) / step_s) as usize) {
            bin.writes = bin.writes.saturating_add(writes);
            bin.deletes = bin.deletes.saturating_add(deletes);
            if deletes > 0 {
                bin.first_delete_s = Some(second);
            }
        }
        Ok(true)
    })?;
    Ok(activity)
}
