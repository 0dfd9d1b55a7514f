//! Steps through a bucket's keys as they were at a mark, by merging its rows with its current versions.

use cairn_storage_api::meta::query::ListFrom;
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_base::types::BucketId;

use super::gaps;
use crate::error::MetaError;
use crate::list::skip_to;
use crate::overlay::Read;
use crate::schema::history::{Mark, row_key};
use crate::schema::{Keys, current_key, successor};
use crate::stored::history::Row;
use crate::stored::{self, Stored};
use crate::view::{Iter, View};

/// An object key, and the version that it had at the mark.
type KeyAtMark<T> = (Vec<u8>, Option<T>);

pub(super) struct Cursor<'v> {
    keys: Keys,
    bucket: BucketId,
    current: Iter<'v>,
    /// The rows, and the mark to read them at. `None` for the present.
    rows: Option<(Iter<'v>, Mark)>,
    gaps: Iter<'v>,
}

/// Moves `iter` forward to the first key at or after `target`, unless it is already there.
pub(super) fn reach(iter: &mut Iter<'_>, target: &[u8]) {
    if iter.key().is_some_and(|key| key < target) {
        skip_to(iter, target);
    }
}

impl<'v> Cursor<'v> {
    /// Returns a cursor over the keys that start with `prefix` and come after `from`.
    pub(super) fn new(
        view: &'v View<'_>,
        (bucket, prefix): (BucketId, &str),
        from: &ListFrom,
        mark: Option<Mark>,
    ) -> Result<Self, MetaError> {
        let keys = view.keys;
        let (current, rows) = match from {
            ListFrom::Start => (Vec::new(), Vec::new()),
            ListFrom::AfterKey(key) => {
                let current = [&keys.current(bucket, key.as_bytes()).bytes[..], &[0]].concat();
                (current, keys.rows_to(bucket, key.as_bytes()).to)
            }
            ListFrom::AfterPrefix(prefix) => {
                (keys.current_of(bucket, prefix.as_bytes()).to, keys.rows_of(bucket, prefix.as_bytes()).to)
            }
        };
        let current = view.iter(&keys.current_of(bucket, prefix.as_bytes()).starting_at(current))?;
        let rows = match mark {
            Some(mark) => Some((view.iter(&keys.rows_of(bucket, prefix.as_bytes()).starting_at(rows))?, mark)),
            None => None,
        };
        let gaps = view.iter(&keys.gaps_of(bucket, prefix.as_bytes()))?;
        Ok(Self { keys, bucket, current, rows, gaps })
    }

    /// Returns the next object key that has a current version or a row, and the version that it had at the mark.
    pub(super) fn step<T: Stored>(&mut self) -> Result<Option<KeyAtMark<T>>, MetaError> {
        let corrupt = |raw: &[u8]| MetaError::corrupt("key", raw);
        self.current.status()?;
        let current = self.current.key().map(|raw| current_key(raw).ok_or_else(|| corrupt(raw))).transpose()?;
        let saved = match &self.rows {
            Some((rows, _)) => {
                rows.status()?;
                rows.key().map(|raw| row_key(raw).ok_or_else(|| corrupt(raw))).transpose()?
            }
            None => None,
        };
        let Some(key) = current.iter().chain(&saved).min().map(|key| key.to_vec()) else { return Ok(None) };
        let (is_current, is_saved) = (current.as_deref() == Some(&key[..]), saved.as_deref() == Some(&key[..]));

        let mut row: Option<Row<T>> = None;
        if let Some((rows, mark)) = self.rows.as_mut().filter(|_| is_saved) {
            let end = self.keys.rows_to(self.bucket, &key).to;
            reach(rows, &self.keys.row(self.bucket, &key, *mark).bytes);
            rows.status()?;
            let found = rows.item().filter(|(raw, _)| *raw < end.as_slice());
            row = found.map(|(raw, value)| stored::decode(value, raw)).transpose()?;
            reach(rows, &end);
        }
        let version = match (row, self.current.item().filter(|_| is_current)) {
            (Some(Row(version)), _) => version,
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
        reach(&mut self.gaps, &self.keys.gap(self.bucket, key, Mark::from_number(u128::MAX)).bytes);
        let followed = gaps::follow(&mut self.gaps, key, *mark)?;
        if followed > 0 {
            reach(&mut self.current, &[&self.keys.current(self.bucket, key).bytes[..], &[0]].concat());
            reach(rows, &self.keys.rows_to(self.bucket, key).to);
        }
        Ok(followed)
    }

    /// Skips the remaining keys that start with `prefix`.
    pub(super) fn skip_prefix(&mut self, prefix: &[u8]) {
        reach(&mut self.current, &successor(&self.keys.current(self.bucket, prefix).bytes));
        if let Some((rows, _)) = &mut self.rows {
            reach(rows, &self.keys.rows_of(self.bucket, prefix).to);
        }
    }

    /// Returns the version that one key had at `mark` (now, if `None`). `rows` must cover the key's rows.
    pub(super) fn state_of(
        view: &View<'_>,
        rows: &mut Iter<'_>,
        (bucket, key): (BucketId, &str),
        mark: Option<Mark>,
    ) -> Result<Option<VersionRecord>, MetaError> {
        if let Some(mark) = mark {
            rows.seek(view.keys.row(bucket, key.as_bytes(), mark).bytes);
            rows.status()?;
            let is_of_key = |raw: &[u8]| row_key(raw).is_some_and(|found| *found == *key.as_bytes());
            if let Some((raw, value)) = rows.item().filter(|(raw, _)| is_of_key(raw)) {
                return Ok(stored::decode::<Row<VersionRecord>>(value, raw)?.0);
            }
        }
        view.load(&view.keys.current(bucket, key.as_bytes()))
    }
}
