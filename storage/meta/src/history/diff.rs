//! Compares two points of a bucket. A key can differ only if it has a row from the earlier mark on and before the later
//! one, so unchanged keys are never read.

use std::collections::BTreeSet;

use cairn_storage_api::meta::history::{MAX_HISTORY_KEYS, VersionDifference};
use cairn_storage_api::meta::query::ListFrom;
use cairn_storage_api::meta::record::{ObjectAttributes, VersionLabel, VersionRecord};
use cairn_storage_base::types::BucketId;

use super::cursor::{HistoryCursor, advance_to};
use crate::error::MetaError;
use crate::list::decode_key_text;
use crate::object_ref::ObjectRef;
use crate::schema::history::{HistoryMark, parse_row_index_entry, parse_row_key, parse_row_mark};
use crate::view::StateView;

/// The most keys or index entries that one search for a page examines. Lower in tests.
const MAX_EXAMINED_PER_PAGE: usize = if cfg!(test) { 12 } else { 10_000 };
/// A page is full once its keys and attributes have this many bytes.
const MAX_PAGE_LEN: usize = 1 << 20;

/// Selects a page of a comparison.
pub(super) struct DiffPageRequest<'a> {
    pub bucket: BucketId,
    pub prefix: &'a str,
    pub after: Option<&'a str>,
    pub limit: usize,
}

impl DiffPageRequest<'_> {
    fn clamped_limit(&self) -> usize {
        self.limit.clamp(1, MAX_HISTORY_KEYS)
    }
}

/// The entries of a page, and the key after which the next page starts.
type DiffResultPage = (Vec<VersionDifference>, Option<String>);

/// Keys in byte order, and the last key examined if there may be more.
type CandidateKeys = (Vec<String>, Option<String>);

/// Returns a page of all keys at `mark` (now, if `None`).
pub(super) fn diff_from_empty(
    view: &StateView<'_>,
    page: &DiffPageRequest<'_>,
    mark: Option<HistoryMark>,
) -> Result<DiffResultPage, MetaError> {
    let from = page.after.map_or(ListFrom::Start, |key| ListFrom::AfterKey(key.to_owned()));
    let mut cursor = HistoryCursor::new(view, page.bucket, page.prefix, &from, mark)?;
    let mut entries = Vec::new();
    let mut len = 0;
    let mut examined = 0;
    let mut last = None;
    while let Some((mut key, version)) = cursor.next_key_and_version_at_mark::<VersionRecord>()? {
        if entries.len() == page.clamped_limit() || len >= MAX_PAGE_LEN || examined >= MAX_EXAMINED_PER_PAGE {
            return Ok((entries, last));
        }
        if version.is_none() {
            examined += cursor.skip_absent(&mut key)?;
        }
        let key = decode_key_text(&key, &key)?;
        if let Some(version) = version {
            let entry = VersionDifference { key: key.clone(), from: None, to: Some(Box::new(version)) };
            len += entry_len(&entry);
            entries.push(entry);
        }
        (examined, last) = (examined + 1, Some(key));
    }
    Ok((entries, None))
}

/// Returns a page of the keys that differ between two marks, where `None` is the present.
pub(super) fn diff_between_marks(
    view: &StateView<'_>,
    page: &DiffPageRequest<'_>,
    from: Option<HistoryMark>,
    to: Option<HistoryMark>,
) -> Result<DiffResultPage, MetaError> {
    let (first, end) = match (from, to) {
        (Some(from), Some(to)) => (from.min(to), Some(from.max(to))),
        (Some(mark), None) | (None, Some(mark)) => (mark, None),
        (None, None) => return Ok((Vec::new(), None)),
    };
    let (keys, next) = match find_candidates_by_index(view, page, first, end)? {
        Some(candidates) => candidates,
        None => find_candidates_by_rows(view, page, first, end)?,
    };
    let mut rows = view.iter(&view.keys.rows_with_prefix(page.bucket, page.prefix.as_bytes()))?;
    let mut entries = Vec::<VersionDifference>::new();
    let mut len = 0;
    for key in keys {
        if len >= MAX_PAGE_LEN {
            let last = entries.last().map(|entry| entry.key.clone());
            return Ok((entries, last));
        }
        let from = HistoryCursor::load_state_at(view, &mut rows, ObjectRef::new(page.bucket, &key), from)?;
        let to = HistoryCursor::load_state_at(view, &mut rows, ObjectRef::new(page.bucket, &key), to)?;
        if !has_same_restorable_state(from.as_ref(), to.as_ref()) {
            let entry = VersionDifference { key, from: from.map(Box::new), to: to.map(Box::new) };
            len += entry_len(&entry);
            entries.push(entry);
        }
    }
    Ok((entries, next))
}

/// Finds the page's keys that have a row in `first..end`, by merging the index entries of those marks. Returns `None`
/// if they are spread over too many marks for that.
fn find_candidates_by_index(
    view: &StateView<'_>,
    page: &DiffPageRequest<'_>,
    first: HistoryMark,
    end: Option<HistoryMark>,
) -> Result<Option<CandidateKeys>, MetaError> {
    let index_key = |mark, key: &str| view.keys.row_index_key(page.bucket, mark, key.as_bytes()).bytes;
    let start = page.after.map(|key| format!("{key}\0")).unwrap_or_default().max(page.prefix.to_owned());
    let mut index = view.iter(&view.keys.row_index_range(page.bucket).starting_at(index_key(first, &start)))?;
    // One key more than a page holds shows that there is a next page.
    let mut keys = BTreeSet::<String>::new();
    for _ in 0..MAX_EXAMINED_PER_PAGE {
        index.status()?;
        let entry =
            index.key().map(|raw| parse_row_index_entry(raw).ok_or_else(|| MetaError::corrupt("row index", raw)));
        let Some((mark, key)) = entry.transpose()?.filter(|(mark, _)| end.is_none_or(|end| *mark < end)) else {
            let has_more = keys.len() > page.clamped_limit() && keys.pop_last().is_some();
            let next = keys.last().filter(|_| has_more).cloned();
            return Ok(Some((keys.into_iter().collect(), next)));
        };
        let is_beyond = keys.len() > page.clamped_limit() && keys.last().is_some_and(|last| key >= last.as_str());
        if key < start.as_str() {
            advance_to(&mut index, &index_key(mark, &start));
        } else if is_beyond || !key.starts_with(page.prefix) {
            advance_to(&mut index, &index_key(mark.next(), &start));
        } else {
            keys.insert(key.to_owned());
            if keys.len() > page.clamped_limit() + 1 {
                keys.pop_last();
            }
            index.next();
        }
    }
    Ok(None)
}

/// Finds the page's keys that have a row in `first..end`, by examining each key that has any row.
fn find_candidates_by_rows(
    view: &StateView<'_>,
    page: &DiffPageRequest<'_>,
    first: HistoryMark,
    end: Option<HistoryMark>,
) -> Result<CandidateKeys, MetaError> {
    let bucket = page.bucket;
    let start = page.after.map(|key| view.keys.rows_for_key(bucket, key.as_bytes()).to).unwrap_or_default();
    let mut rows = view.iter(&view.keys.rows_with_prefix(bucket, page.prefix.as_bytes()).starting_at(start))?;
    let mut keys = Vec::new();
    let mut examined = 0;
    let mut last = None;
    while let Some(raw) = rows.key() {
        if keys.len() == page.clamped_limit() || examined == MAX_EXAMINED_PER_PAGE {
            return Ok((keys, last));
        }
        let key = decode_key_text(&parse_row_key(raw).ok_or_else(|| MetaError::corrupt("history row", raw))?, raw)?;
        let key_end = view.keys.rows_for_key(bucket, key.as_bytes()).to;
        advance_to(&mut rows, &view.keys.history_row(bucket, key.as_bytes(), first).bytes);
        let mark = rows.key().filter(|raw| *raw < key_end.as_slice()).and_then(parse_row_mark);
        if mark.is_some_and(|mark| end.is_none_or(|end| mark < end)) {
            keys.push(key.clone());
        }
        advance_to(&mut rows, &key_end);
        (examined, last) = (examined + 1, Some(key));
    }
    rows.status()?;
    Ok((keys, None))
}

/// Whether two versions have the same content and metadata. A restore does not bring back a lock or a replication
/// status, so those are ignored.
pub(super) fn has_same_restorable_state(one: Option<&VersionRecord>, other: Option<&VersionRecord>) -> bool {
    let (Some(one), Some(other)) = (one, other) else { return one.is_none() && other.is_none() };
    let restorable = |record: &VersionRecord| {
        let mut attributes = record.attributes.clone();
        attributes.labels.retain(|(label, _)| {
            !matches!(label, VersionLabel::Lock | VersionLabel::Replication | VersionLabel::Lineage)
        });
        attributes
    };
    (one.size, one.etag, &one.checksum, one.owner) == (other.size, other.etag, &other.checksum, other.owner)
        && restorable(one) == restorable(other)
}

/// Returns the size of the parts of an entry that vary in length, in bytes.
fn entry_len(entry: &VersionDifference) -> usize {
    let encoded_len = |attributes: &ObjectAttributes| {
        postcard::serialize_with_flavor(attributes, postcard::ser_flavors::Size::default()).unwrap_or(MAX_PAGE_LEN)
    };
    entry.key.len() + entry.from.iter().chain(&entry.to).map(|record| encoded_len(&record.attributes)).sum::<usize>()
}
