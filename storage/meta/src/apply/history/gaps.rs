//! Maintains the gaps that `history/gaps` reads, from cluster level 5 on. A gap belongs to the first row of its anchor,
//! and is moved and deleted with that row.

use cairn_storage_base::types::ClusterLevel;

use crate::apply::CommandApplier;
use crate::error::MetaError;
use crate::history::gaps::is_anchor;
use crate::list::decode_key_text;
use crate::object_ref::ObjectRef;
use crate::schema::history::{HistoryMark, parse_row_key, parse_row_mark};
use crate::schema::{KeyRange, parse_current_key};
use crate::stored;
use crate::stored::history::{EncodedHistoryRow, HistoryGap};

/// The most rows that are read for one gap.
const MAX_ROWS_PER_GAP: usize = 256;
/// The most ranges in one gap.
const MAX_RANGES_PER_GAP: usize = 4;

/// Keys in descending order, each with the last mark before it was first created.
type NewKeys = Vec<(String, HistoryMark)>;

impl CommandApplier<'_> {
    /// Stores the gap of a key that has just got a row of absence, if it is an anchor.
    ///
    /// Both scans go backward. Keys are mostly created in ascending order, and a forward scan would cross the same
    /// tombstones for every anchor.
    pub(super) fn record_gap_if_anchor(
        &mut self,
        ObjectRef { bucket, key: anchor }: ObjectRef<'_>,
    ) -> Result<(), MetaError> {
        if !is_anchor(anchor.as_bytes()) || self.committed_level()? < ClusterLevel::V5 {
            return Ok(());
        }
        let (mut new_keys, mut after) = self.find_new_key_run_ending_at(ObjectRef::new(bucket, anchor))?;
        let Some(&(_, mark)) = new_keys.first() else { return Ok(()) };
        let from = self.current_version_key(ObjectRef::new(bucket, &after));
        let to = self.current_version_key(ObjectRef::new(bucket, anchor));
        self.overlay.scan_back(&KeyRange { cf: from.cf, from: from.bytes, to: to.bytes }, |raw, _| {
            let key = parse_current_key(raw).ok_or_else(|| MetaError::corrupt("key", raw))?;
            let is_new = new_keys.binary_search_by(|(new, _)| key[..].cmp(new.as_bytes())).is_ok();
            if !is_new {
                // An object without rows existed at every mark.
                after = decode_key_text(&key, raw)?;
            }
            Ok(is_new)
        })?;
        new_keys.retain(|(key, _)| *key > after);
        self.overlay.put(self.keys.history_gap(bucket, anchor.as_bytes(), mark), &build_gap(new_keys, after, mark))
    }

    /// Returns the consecutive keys up to `anchor` whose first row is one of absence, and the key before them, which
    /// is empty at the start of the bucket. Stops at the previous anchor.
    fn find_new_key_run_ending_at(
        &self,
        ObjectRef { bucket, key: anchor }: ObjectRef<'_>,
    ) -> Result<(NewKeys, String), MetaError> {
        let range = KeyRange {
            to: self.keys.rows_for_key(bucket, anchor.as_bytes()).to,
            ..self.keys.rows_with_prefix(bucket, b"")
        };
        let mut keys = NewKeys::new();
        let mut is_last_new = true;
        let mut examined = 0;
        self.overlay.scan_back(&range, |raw, value| {
            let (key, mark) =
                parse_row_key(raw).zip(parse_row_mark(raw)).ok_or_else(|| MetaError::corrupt("history row", raw))?;
            match keys.last_mut() {
                Some((last, first_mark)) if *last.as_bytes() == *key => *first_mark = mark,
                _ if is_last_new => keys.push((decode_key_text(&key, raw)?, mark)),
                _ => return Ok(false),
            }
            examined += 1;
            let is_end = examined == MAX_ROWS_PER_GAP || keys.len() > 1 && is_anchor(&key);
            is_last_new = !is_end && stored::decode::<EncodedHistoryRow>(value, raw)?.0.is_empty();
            Ok(!is_end)
        })?;
        let after = keys.pop_if(|_| !is_last_new).map(|(key, _)| key).unwrap_or_default();
        Ok((keys, after))
    }

    /// Moves the gap of the row at `mark`, if it has one, to the row at `to`, or deletes it.
    pub(super) fn move_or_delete_gap(
        &mut self,
        object: ObjectRef<'_>,
        mark: HistoryMark,
        to: Option<HistoryMark>,
    ) -> Result<(), MetaError> {
        let keys = self.keys;
        let key = object.key.as_bytes();
        let gap_key = |mark| keys.history_gap(object.bucket, key, mark);
        if is_anchor(key) && self.overlay.contains(&gap_key(mark))? {
            match to {
                Some(to) => self.overlay.move_value(gap_key(mark), gap_key(to))?,
                None => self.overlay.delete(gap_key(mark)),
            }
        }
        Ok(())
    }
}

/// Builds the gap over `new_keys`, which are all the keys after `after`. A range ends before each older key, so that
/// the gap also serves the marks at which that key existed.
fn build_gap(new_keys: NewKeys, after: String, mut until: HistoryMark) -> HistoryGap {
    let mut ranges = Vec::new();
    for (key, mark) in new_keys {
        if mark < until && ranges.len() + 1 < MAX_RANGES_PER_GAP {
            ranges.push((key, until));
        }
        until = until.min(mark);
    }
    ranges.push((after, until));
    HistoryGap(ranges)
}
