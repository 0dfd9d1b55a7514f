//! Skips the keys that were created after a mark, without reading them.
//!
//! One key in 32 is an *anchor*. When an anchor is created, it gets a [`HistoryGap`], which records until when the keys
//! between the previous anchor and itself were all absent. The past does not change, so a gap stays true whatever is
//! written later. Gaps only save work: a listing steps over the keys that none covers.

use crate::error::MetaError;
use crate::schema::history::{HistoryMark, parse_row_key};
use crate::stored;
use crate::stored::history::HistoryGap;
use crate::view::CancellableIter;

/// The most gaps that one call of [`advance_key_past_gaps`] reads.
const MAX_GAPS_FOLLOWED: usize = 10_000;

/// Whether a key is an anchor. Replicas must agree on this, so it is part of cluster level 5.
pub(crate) fn is_anchor(key: &[u8]) -> bool {
    blake3::hash(key).as_bytes()[0] < 8
}

/// Advances `key` for as long as `gaps` show that the keys after it were absent at `mark`, and returns the number of
/// gaps that it passed. `gaps` must be at the first anchor after `key`.
pub(super) fn advance_key_past_gaps(
    gaps: &mut CancellableIter<'_>,
    key: &mut Vec<u8>,
    mark: HistoryMark,
) -> Result<usize, MetaError> {
    let mut followed = 0;
    while let Some((raw, value)) = gaps.item().filter(|_| followed < MAX_GAPS_FOLLOWED) {
        let HistoryGap(ranges) = stored::decode(value, raw)?;
        if !ranges.iter().any(|(after, until)| after.as_bytes() <= key.as_slice() && mark <= *until) {
            break;
        }
        *key = parse_row_key(raw).ok_or_else(|| MetaError::corrupt("history gap", raw))?.into_owned();
        followed += 1;
        gaps.next();
    }
    gaps.status()?;
    Ok(followed)
}
