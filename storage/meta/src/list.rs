//! Object and upload listings: a scan in key byte order that seeks past each common prefix. The cost grows with the
//! entries returned, not with those skipped.

use std::borrow::Cow;

use cairn_storage_api::meta::query::{ListEntry, ListFrom, QueryResponse, UploadEntry};
use cairn_storage_api::meta::record::{ObjectAttributes, UploadRecord, VersionLabel};
use cairn_storage_base::types::{BucketId, UploadId};

use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::{self, KeyRange, prefix_successor};
use crate::stored::{self, TrimmedVersion, UploadHandle};
use crate::view::{CancellableIter, StateView};

/// The maximum number of entries in a result, regardless of the requested limit.
pub(crate) const MAX_RESULT_ENTRIES: usize = 10_000;

/// How many iterator steps to try before a seek, which is slower for skipping only a few keys.
const STEPS_BEFORE_SEEK: usize = 4;

/// The parameters of a listing.
pub(crate) struct ListingParams<'a> {
    pub bucket: BucketId,
    pub prefix: &'a str,
    /// The delimiter, if any. Never empty.
    pub delimiter: Option<&'a str>,
    pub from: &'a ListFrom,
    pub limit: usize,
}

/// An item found by a listing scan.
enum ListingItem<'a> {
    /// The object key, and the database key and value that it was found in.
    Entry(&'a [u8], &'a [u8], &'a [u8]),
    CommonPrefix(&'a [u8]),
}

/// Evaluates `Query::List`. Records are decoded in the reduced form of [`TrimmedVersion`].
pub(crate) fn list_objects(view: &StateView<'_>, params: &ListingParams<'_>) -> Result<QueryResponse, MetaError> {
    let Some(settings) = view.settings_epoch(params.bucket)? else {
        return Ok(QueryResponse::List { settings: None, entries: Vec::new(), more: false });
    };
    let db_key_for = |key: &[u8]| view.keys.current_version(params.bucket, key).bytes;
    let from = match params.from {
        ListFrom::Start => Vec::new(),
        ListFrom::AfterKey(key) => [&db_key_for(key.as_bytes()), &[0][..]].concat(),
        ListFrom::AfterPrefix(prefix) => prefix_successor(&db_key_for(prefix.as_bytes())),
    };
    let range = view.keys.current_with_prefix(params.bucket, params.prefix.as_bytes()).starting_at(from);
    // Entries are large, and listings with a delimiter are usually short.
    let mut entries = Vec::with_capacity(params.limit.min(if params.delimiter.is_some() { 64 } else { 1000 }));
    let key_after_prefix = |prefix: &[u8]| prefix_successor(&db_key_for(prefix));
    let more = scan_listing(view, range, params, schema::parse_current_key, key_after_prefix, |item| {
        entries.push(match item {
            ListingItem::Entry(key, raw, value) => {
                let TrimmedVersion(record) = stored::decode(value, raw)?;
                ListEntry::Key(decode_key_text(key, raw)?, record)
            }
            ListingItem::CommonPrefix(prefix) => ListEntry::CommonPrefix(decode_key_text(prefix, prefix)?),
        });
        Ok(())
    })?;
    Ok(QueryResponse::List { settings: Some(settings), entries, more })
}

/// Lists a bucket's multipart uploads for `Query::Uploads`, each trimmed by [`trim_upload_for_listing`] to the listed fields.
/// `after_upload` is S3's `upload-id-marker`: the upload of the key in `params.from` after which the listing resumes.
pub(crate) fn list_uploads(
    view: &StateView<'_>,
    params: &ListingParams<'_>,
    after_upload: Option<UploadId>,
) -> Result<QueryResponse, MetaError> {
    let Some(settings) = view.settings_epoch(params.bucket)? else {
        return Ok(QueryResponse::Uploads { settings: None, entries: Vec::new(), more: false });
    };
    let from = match (params.from, after_upload) {
        (ListFrom::Start, _) => Vec::new(),
        (ListFrom::AfterKey(key), Some(upload)) => {
            resume_key_after_upload(view, params.bucket, key.as_bytes(), upload)?
        }
        (ListFrom::AfterKey(key), None) => view.keys.uploads_for_key(params.bucket, key.as_bytes()).to,
        (ListFrom::AfterPrefix(prefix), _) => view.keys.uploads_with_prefix(params.bucket, prefix.as_bytes()).to,
    };
    let range = view.keys.uploads_with_prefix(params.bucket, params.prefix.as_bytes()).starting_at(from);
    let mut entries = Vec::new();
    let key_after_prefix = |prefix: &[u8]| view.keys.uploads_with_prefix(params.bucket, prefix).to;
    let more = scan_listing(view, range, params, schema::parse_upload_key, key_after_prefix, |item| {
        entries.push(match item {
            ListingItem::Entry(_, raw, value) => {
                UploadEntry::Upload(trim_upload_for_listing(stored::decode(value, raw)?))
            }
            ListingItem::CommonPrefix(prefix) => UploadEntry::CommonPrefix(decode_key_text(prefix, prefix)?),
        });
        Ok(())
    })?;
    Ok(QueryResponse::Uploads { settings: Some(settings), entries, more })
}

/// Drops the attributes that listings do not show, so that a page's size does not depend on the uploads' headers.
fn trim_upload_for_listing(upload: UploadRecord) -> UploadRecord {
    let mut labels = upload.attributes.labels;
    labels.retain(|(label, _)| matches!(label, VersionLabel::Initiator | VersionLabel::StorageClass));
    UploadRecord { attributes: ObjectAttributes { labels, ..ObjectAttributes::default() }, ..upload }
}

/// Returns where a listing resumes within an object key, after `upload`. If that upload is gone its initiation time is
/// unknown, so the listing restarts at the key's first upload to avoid missing any.
fn resume_key_after_upload(
    view: &StateView<'_>,
    bucket: BucketId,
    key: &[u8],
    upload: UploadId,
) -> Result<Vec<u8>, MetaError> {
    let handle: Option<UploadHandle> = view.load(&view.keys.upload_initiation_time_key(bucket, key, upload))?;
    Ok(match handle {
        Some(handle) => {
            [&view.keys.upload_record_key(bucket, key, handle.initiated_ms, upload).bytes, &[0][..]].concat()
        }
        None => view.keys.uploads_for_key(bucket, key).from,
    })
}

/// Scans `range` and returns whether more entries exist beyond the limit. `key_after_prefix` returns the first database key after
/// all keys with a given prefix.
fn scan_listing(
    view: &StateView<'_>,
    range: KeyRange,
    params: &ListingParams<'_>,
    parse_key: impl Fn(&[u8]) -> Option<Cow<'_, [u8]>>,
    key_after_prefix: impl Fn(&[u8]) -> Vec<u8>,
    mut on_item: impl FnMut(ListingItem<'_>) -> Result<(), MetaError>,
) -> Result<bool, MetaError> {
    if params.limit == 0 || range.from >= range.to {
        return Ok(false);
    }
    let mut iter = view.iter(&range)?;
    let mut count = 0;
    while let Some((raw, value)) = iter.item() {
        if count == params.limit {
            return Ok(true);
        }
        count += 1;
        let key = parse_key(raw).ok_or_else(|| MetaError::corrupt("key", raw))?;
        match common_prefix_len(&key, params) {
            Some(length) => {
                let prefix = &key[..length];
                on_item(ListingItem::CommonPrefix(prefix))?;
                let next_key = key_after_prefix(prefix);
                skip_to(&mut iter, &next_key);
            }
            None => {
                on_item(ListingItem::Entry(&key, raw, value))?;
                iter.next();
            }
        }
    }
    iter.status()?;
    Ok(false)
}

/// Moves to the first key at or after `target`.
pub(crate) fn skip_to(iter: &mut CancellableIter<'_>, target: &[u8]) {
    for _ in 0..STEPS_BEFORE_SEEK {
        iter.next();
        if iter.key().is_none_or(|key| key >= target) {
            return;
        }
    }
    iter.seek(target);
}

/// Returns the length of the common prefix that `key` rolls up into: through the first delimiter after the prefix.
pub(crate) fn common_prefix_len(key: &[u8], params: &ListingParams<'_>) -> Option<usize> {
    let delimiter = params.delimiter?.as_bytes();
    let rest = key.get(params.prefix.len()..)?;
    let at = match delimiter {
        [] => None,
        [byte] => rest.iter().position(|other| other == byte),
        _ => rest.windows(delimiter.len()).position(|window| window == delimiter),
    }?;
    Some(params.prefix.len() + at + delimiter.len())
}

pub(crate) fn decode_key_text(bytes: &[u8], raw: &[u8]) -> Result<String, MetaError> {
    String::from_utf8(bytes.to_vec()).map_err(|_| MetaError::corrupt("key", raw))
}

#[cfg(test)]
#[path = "list_test.rs"]
mod tests;
