//! Steps through a bucket's keys as they were at a mark, by merging its rows with its current versions.

use cairn_storage_api::meta::query::ListFrom;
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_base::types::BucketId;

use super::gaps;
use crate::error::MetaError;
use crate::list::skip_to;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::history::{HistoryMark, parse_row_key};
use crate::schema::{KeyBuilder, parse_current_key, prefix_successor};
use crate::stored::history::HistoryRow;
use crate::stored::{self, StoredValue};
use crate::view::{CancellableIter, StateView};

/// An object key, and the version that it had at the mark.
type KeyAtMark<T> = (Vec<u8>, Option<T>);

pub(super) struct HistoryCursor<'v> {
    keys: KeyBuilder,
    bucket: BucketId,
    current: CancellableIter<'v>,
    /// The rows, and the mark to read them at. `None` for the present.
    rows: Option<(CancellableIter<'v>, HistoryMark)>,
    gaps: CancellableIter<'v>,
}

/// Moves `iter` forward to the first key at or after `target`, unless it is already there.
pub(super) fn advance_to(iter: &mut CancellableIter<'_>, target: &[u8]) {
    if iter.key().is_some_and(|key| key < target) {
        skip_to(iter, target);
    }
}

impl<'v> HistoryCursor<'v> {
    /// Returns a cursor over the keys that start with `prefix` and come after `from`.
    pub(super) fn new(
        view: &'v StateView<'_>,
        bucket: BucketId,
        prefix: &str,
        from: &ListFrom,
        mark: Option<HistoryMark>,
    ) -> Result<Self, MetaError> {
        let keys = view.keys;
        let (current, rows) = match from {
            ListFrom::Start => (Vec::new(), Vec::new()),
            ListFrom::AfterKey(key) => {
                let current = [&keys.current_version(bucket, key.as_bytes()).bytes[..], &[0]].concat();
                (current, keys.rows_for_key(bucket, key.as_bytes()).to)
            }
            ListFrom::AfterPrefix(prefix) => (
                keys.current_with_prefix(bucket, prefix.as_bytes()).to,
                keys.rows_with_prefix(bucket, prefix.as_bytes()).to,
            ),
        };
        let current = view.iter(&keys.current_with_prefix(bucket, prefix.as_bytes()).starting_at(current))?;
        let rows = match mark {
            Some(mark) => Some((view.iter(&keys.rows_with_prefix(bucket, prefix.as_bytes()).starting_at(rows))?, mark)),
            None => None,
        };
        let gaps = view.iter(&keys.gaps_with_prefix(bucket, prefix.as_bytes()))?;
        Ok(Self { keys, bucket, current, rows, gaps })
    }

    /// Returns the next object key that has a current version or a row, and the version that it had at the mark.
    pub(super) fn next_key_and_version_at_mark<T: StoredValue>(&mut self) -> Result<Option<KeyAtMark<T>>, MetaError> {
        let corrupt = |raw: &[u8]| MetaError::corrupt("key", raw);
        self.current.status()?;
        let current = self.current.key().map(|raw| parse_current_key(raw).ok_or_else(|| corrupt(raw))).transpose()?;
        let row_object_key = match &self.rows {
            Some((rows, _)) => {
                rows.status()?;
                rows.key().map(|raw| parse_row_key(raw).ok_or_else(|| corrupt(raw))).transpose()?
            }
            None => None,
        };
        let Some(key) = current.iter().chain(&row_object_key).min().map(|key| key.to_vec()) else { return Ok(None) };
        let is_current = current.as_deref() == Some(&key[..]);
        let is_saved = row_object_key.as_deref() == Some(&key[..]);

        let mut row: Option<HistoryRow<T>> = None;
        if let Some((rows, mark)) = self.rows.as_mut().filter(|_| is_saved) {
            let end = self.keys.rows_for_key(self.bucket, &key).to;
            advance_to(rows, &self.keys.history_row(self.bucket, &key, *mark).bytes);
            rows.status()?;
            let row_item = rows.item().filter(|(raw, _)| *raw < end.as_slice());
            row = row_item.map(|(raw, value)| stored::decode(value, raw)).transpose()?;
            advance_to(rows, &end);
        }
        let version = match (row, self.current.item().filter(|_| is_current)) {
            (Some(HistoryRow(version)), _) => version,
            (None, Some((raw, value))) => Some(stored::decode(value, raw)?),
            (None, None) => None,
        };
        if is_current {
            self.current.next();
        }
        Ok(Some((key, version)))
    }

    /// Skips the keys after `key`, the last one returned, that gaps show to have been absent, and sets `key` to the
    /// last of them. Returns the number of gaps that it read.
    pub(super) fn skip_absent(&mut self, key: &mut Vec<u8>) -> Result<usize, MetaError> {
        let Some((rows, mark)) = &mut self.rows else { return Ok(0) };
        advance_to(&mut self.gaps, &self.keys.history_gap(self.bucket, key, HistoryMark::from_number(u128::MAX)).bytes);
        let followed = gaps::advance_key_past_gaps(&mut self.gaps, key, *mark)?;
        if followed > 0 {
            advance_to(&mut self.current, &[&self.keys.current_version(self.bucket, key).bytes[..], &[0]].concat());
            advance_to(rows, &self.keys.rows_for_key(self.bucket, key).to);
        }
        Ok(followed)
    }

    /// Skips the remaining keys that start with `prefix`.
    pub(super) fn skip_prefix(&mut self, prefix: &[u8]) {
        advance_to(&mut self.current, &prefix_successor(&self.keys.current_version(self.bucket, prefix).bytes));
        if let Some((rows, _)) = &mut self.rows {
            advance_to(rows, &self.keys.rows_with_prefix(self.bucket, prefix).to);
        }
    }

    /// Returns the version that one key had at `mark` (now, if `None`). `rows` must cover the key's rows.
    pub(super) fn load_state_at(
        view: &StateView<'_>,
        rows: &mut CancellableIter<'_>,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        mark: Option<HistoryMark>,
    ) -> Result<Option<VersionRecord>, MetaError> {
        if let Some(mark) = mark {
            rows.seek(view.keys.history_row(bucket, key.as_bytes(), mark).bytes);
            rows.status()?;
            let is_of_key = |raw: &[u8]| parse_row_key(raw).is_some_and(|row_item| *row_item == *key.as_bytes());
            if let Some((raw, value)) = rows.item().filter(|(raw, _)| is_of_key(raw)) {
                return Ok(stored::decode::<HistoryRow<VersionRecord>>(value, raw)?.0);
            }
        }
        view.load(&view.keys.current_version(bucket, key.as_bytes()))
    }
}
