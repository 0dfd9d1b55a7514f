//! Lists a bucket's objects at a mark, and its rows.

use cairn_storage_api::meta::history::SavedState;
use cairn_storage_api::meta::query::ListEntry;
use cairn_storage_base::types::BucketId;

use super::cursor::Cursor;
use crate::error::MetaError;
use crate::list::{Rules, common_prefix, text};
use crate::schema::history::{Mark, row_key, row_mark};
use crate::stored::history::Row;
use crate::stored::{self, Listed};
use crate::view::View;

/// The number of absent keys and gaps after which a page ends. Lower in tests.
const MAX_SKIPPED: usize = if cfg!(test) { 2 } else { 100_000 };

/// The result of a listing at a mark.
pub(super) enum Listing {
    /// The entries, and whether there may be more.
    Page(Vec<ListEntry>, bool),
    /// The keys up to this one were absent, and no later key was examined.
    Skipped(String),
}

/// Lists a page of the keys at `mark` (now, if `None`).
pub(super) fn objects(view: &View<'_>, rules: &Rules<'_>, mark: Option<Mark>) -> Result<Listing, MetaError> {
    let (mut entries, mut skipped) = (Vec::new(), 0);
    if rules.limit == 0 {
        return Ok(Listing::Page(entries, false));
    }
    let mut cursor = Cursor::new(view, (rules.bucket, rules.prefix), rules.from, mark)?;
    while let Some((mut key, version)) = cursor.step()? {
        let Some(Listed(record)) = version else {
            skipped += 1 + cursor.skip_absent(&mut key)?;
            match (skipped < MAX_SKIPPED, entries.is_empty()) {
                (true, _) => continue,
                (false, true) => return Ok(Listing::Skipped(text(&key, &key)?)),
                (false, false) => return Ok(Listing::Page(entries, true)),
            }
        };
        if entries.len() == rules.limit {
            return Ok(Listing::Page(entries, true));
        }
        entries.push(match common_prefix(&key, rules).and_then(|length| key.get(..length)) {
            Some(prefix) => {
                cursor.skip_prefix(prefix);
                ListEntry::CommonPrefix(text(prefix, prefix)?)
            }
            None => ListEntry::Key(text(&key, &key)?, record),
        });
    }
    Ok(Listing::Page(entries, false))
}

/// Returns the first `limit` rows of a bucket that come after a key and a position, and whether there are more.
pub(super) fn saved(
    view: &View<'_>,
    bucket: BucketId,
    after: Option<&(String, u128)>,
    limit: usize,
) -> Result<(Vec<SavedState>, bool), MetaError> {
    let from = after.map(|(key, position)| view.keys.row(bucket, key.as_bytes(), Mark::from_number(*position).next()));
    let range = view.keys.rows_of(bucket, b"").starting_at(from.map(|row| row.bytes).unwrap_or_default());
    let mut entries = Vec::new();
    let more = view.scan(&range, limit, |raw, value| {
        let (key, mark) = row_key(raw).zip(row_mark(raw)).ok_or_else(|| MetaError::corrupt("history row", raw))?;
        let Row(version) = stored::decode::<Row<Listed>>(value, raw)?;
        let record = version.map(|Listed(record)| Box::new(record));
        entries.push(SavedState { key: text(&key, raw)?, position: mark.number(), record });
        Ok(())
    })?;
    Ok((entries, more))
}
