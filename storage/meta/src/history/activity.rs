//! Sums the writes and deletes in a history window into bins.

use std::ops::Range;

use cairn_storage_api::meta::changes::{Activity, Bin, MAX_BINS};

use super::timeline::Timeline;
use crate::error::MetaError;
use crate::schema::history::changes_tick;
use crate::stored;
use crate::stored::history::Changes;
use crate::view::View;

/// The most seconds with changes that one query reads: eight days without a pause. Lower in tests.
const MAX_SECONDS: usize = if cfg!(test) { 20 } else { 8 * 24 * 60 * 60 };

/// Evaluates `HistoryQuery::Activity`. It reads the newest seconds first, so that its bound cuts off the oldest.
pub(super) fn sum(view: &View<'_>, timeline: &Timeline, seconds: Range<u64>, bins: u32) -> Result<Activity, MetaError> {
    let to_s = seconds.end;
    let from_s = timeline.oldest_ms().map_or(to_s, |oldest_ms| seconds.start.max(oldest_ms / 1000).min(to_s));
    let step_s = (to_s - from_s).div_ceil(bins.clamp(1, MAX_BINS).into()).max(1);
    let bins = vec![Bin::default(); (to_s - from_s).div_ceil(step_s) as usize];
    let mut activity = Activity { from_s, to_s, step_s, bins, counted_from_s: None };

    let range = view.keys.changes_in(timeline.bucket, timeline.tick_of(from_s)..timeline.tick_of(to_s));
    let mut examined = 0;
    view.scan_back(&range, |raw, value| {
        let second = timeline.second_of(changes_tick(raw).ok_or_else(|| MetaError::corrupt("history activity", raw))?);
        if examined == MAX_SECONDS {
            activity.counted_from_s = Some(second.saturating_add(1));
            return Ok(false);
        }
        examined += 1;
        let Changes { writes, deletes } = stored::decode(value, raw)?;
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
