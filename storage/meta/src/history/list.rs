//! Lists a bucket's objects at a mark, and its rows.

use cairn_storage_api::meta::history::SavedState;
use cairn_storage_api::meta::query::ListEntry;
use cairn_storage_base::types::BucketId;

use super::cursor::HistoryCursor;
use crate::error::MetaError;
use crate::list::{ListingParams, common_prefix_len, decode_key_text};
use crate::schema::history::{HistoryMark, parse_row_key, parse_row_mark};
use crate::stored::history::HistoryRow;
use crate::stored::{self, TrimmedVersion};
use crate::view::StateView;

/// The number of absent keys and gaps after which a page ends. Lower in tests.
const MAX_SKIPPED_PER_PAGE: usize = if cfg!(test) { 2 } else { 100_000 };

/// The result of a listing at a mark.
pub(super) enum PastListing {
    /// The entries, and whether there may be more.
    Page(Vec<ListEntry>, bool),
    /// The keys up to this one were absent, and no later key was examined.
    Skipped(String),
}

/// Lists a page of the keys at `mark` (now, if `None`).
pub(super) fn list_objects_at(
    view: &StateView<'_>,
    params: &ListingParams<'_>,
    mark: Option<HistoryMark>,
) -> Result<PastListing, MetaError> {
    let mut entries = Vec::new();
    let mut skipped = 0;
    if params.limit == 0 {
        return Ok(PastListing::Page(entries, false));
    }
    let mut cursor = HistoryCursor::new(view, params.bucket, params.prefix, params.from, mark)?;
    while let Some((mut key, version)) = cursor.next_key_and_version_at_mark()? {
        let Some(TrimmedVersion(record)) = version else {
            skipped += 1 + cursor.skip_absent(&mut key)?;
            match (skipped < MAX_SKIPPED_PER_PAGE, entries.is_empty()) {
                (true, _) => continue,
                (false, true) => return Ok(PastListing::Skipped(decode_key_text(&key, &key)?)),
                (false, false) => return Ok(PastListing::Page(entries, true)),
            }
        };
        if entries.len() == params.limit {
            return Ok(PastListing::Page(entries, true));
        }
        entries.push(match common_prefix_len(&key, params).and_then(|length| key.get(..length)) {
            Some(prefix) => {
                cursor.skip_prefix(prefix);
                ListEntry::CommonPrefix(decode_key_text(prefix, prefix)?)
            }
            None => ListEntry::Key(decode_key_text(&key, &key)?, record),
        });
    }
    Ok(PastListing::Page(entries, false))
}

/// Returns the first `limit` rows of a bucket that come after a key and a position, and whether there are more.
pub(super) fn list_saved_states(
    view: &StateView<'_>,
    bucket: BucketId,
    after: Option<&(String, u128)>,
    limit: usize,
) -> Result<(Vec<SavedState>, bool), MetaError> {
    let from = after.map(|(key, position)| {
        view.keys.history_row(bucket, key.as_bytes(), HistoryMark::from_number(*position).next())
    });
    let range = view.keys.rows_with_prefix(bucket, b"").starting_at(from.map(|row| row.bytes).unwrap_or_default());
    let mut entries = Vec::new();
    let more = view.scan(&range, limit, |raw, value| {
        let (key, mark) =
            parse_row_key(raw).zip(parse_row_mark(raw)).ok_or_else(|| MetaError::corrupt("history row", raw))?;
        let HistoryRow(version) = stored::decode::<HistoryRow<TrimmedVersion>>(value, raw)?;
        let record = version.map(|TrimmedVersion(record)| Box::new(record));
        entries.push(SavedState { key: decode_key_text(&key, raw)?, position: mark.to_number(), record });
        Ok(())
    })?;
    Ok((entries, more))
}
