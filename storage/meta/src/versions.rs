//! Version lookup and listing across the two version column families. `apply/versions` describes their layout.

use std::borrow::Cow;

use cairn_storage_api::meta::query::{DeleteMarker, ListFrom, QueryResponse, VersionEntry};
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_base::types::VersionId;

use crate::error::MetaError;
use crate::list::{ListingParams, common_prefix_len, decode_key_text, skip_to};
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::{self, DbKey, KeyBuilder, KeyRange, prefix_successor};
use crate::stored::{self, TrimmedVersion, VersionHead};
use crate::view::{CancellableIter, StateView};

/// Returns the database key under which the selected version is stored if it exists, or `None` if the version certainly
/// does not exist.
pub(crate) fn candidate_version_db_key(
    reader: &impl StateReader,
    keys: &KeyBuilder,
    ObjectRef { bucket, key }: ObjectRef<'_>,
    selector: VersionSelector,
) -> Result<Option<DbKey>, MetaError> {
    let key = key.as_bytes();
    let current = keys.current_version(bucket, key);
    let (is_current, noncurrent_key) = match selector {
        VersionSelector::Current => return Ok(Some(current)),
        VersionSelector::Null => {
            let null_version: Option<VersionId> = reader.load(&keys.null_version_id_key(bucket, key))?;
            match null_version {
                Some(version) => return Ok(Some(keys.noncurrent_version(bucket, key, version))),
                None => (reader.load::<VersionHead>(&current)?.is_some_and(|head| head.null), None),
            }
        }
        VersionSelector::Noncurrent(version) => return Ok(Some(keys.noncurrent_version(bucket, key, version))),
        VersionSelector::Id(version) => (
            reader.load::<VersionHead>(&current)?.is_some_and(|head| head.version == version),
            Some(keys.noncurrent_version(bucket, key, version)),
        ),
    };
    Ok(if is_current { Some(current) } else { noncurrent_key })
}

/// Returns the delete marker that hides an object or that `selector` selects. Called when no object was found.
pub(crate) fn find_delete_marker(
    view: &StateView<'_>,
    ObjectRef { bucket, key }: ObjectRef<'_>,
    selector: VersionSelector,
) -> Result<Option<DeleteMarker>, MetaError> {
    let head = match selector {
        VersionSelector::Current if !view.was_ever_versioned(bucket)? => None,
        VersionSelector::Current => {
            let iter = view.iter(&view.keys.noncurrent_for_key(bucket, key.as_bytes()))?;
            let newest = iter.item().map(|(key, value)| stored::decode::<VersionHead>(value, key)).transpose()?;
            iter.status()?;
            newest
        }
        _ => match candidate_version_db_key(view, &view.keys, ObjectRef::new(bucket, key), selector)? {
            Some(db_key) => view.load(&db_key)?,
            None => None,
        },
    };
    let marker = head.filter(VersionHead::is_delete_marker);
    Ok(marker.map(|VersionHead { version, modified_ms, null, .. }| DeleteMarker { version, modified_ms, null }))
}

/// A cursor over one of the two column families, in key order.
struct FamilyCursor<'v> {
    iter: CancellableIter<'v>,
    parse_key: fn(&[u8]) -> Option<Cow<'_, [u8]>>,
}

impl<'v> FamilyCursor<'v> {
    fn new(
        view: &'v StateView<'_>,
        range: &KeyRange,
        parse_key: fn(&[u8]) -> Option<Cow<'_, [u8]>>,
    ) -> Result<Self, MetaError> {
        Ok(Self { iter: view.iter(range)?, parse_key })
    }

    /// Returns the object key at the cursor.
    fn object_key(&self) -> Result<Option<Vec<u8>>, MetaError> {
        let Some(raw) = self.iter.key() else {
            self.iter.status()?;
            return Ok(None);
        };
        (self.parse_key)(raw).map(|key| Some(key.into_owned())).ok_or_else(|| MetaError::corrupt("key", raw))
    }

    /// Returns the version at the cursor and advances.
    fn take_version(&mut self, decode: VersionDecoder) -> Result<VersionRecord, MetaError> {
        let (key, value) = self.iter.item().ok_or_else(|| MetaError::corrupt("version", &[]))?;
        let record = decode(value, key)?;
        self.iter.next();
        Ok(record)
    }
}

/// Evaluates `Query::Versions`: lists all versions of each object key, the newest first.
pub(crate) fn list_versions(
    view: &StateView<'_>,
    params: &ListingParams<'_>,
    after: Option<VersionSelector>,
) -> Result<QueryResponse, MetaError> {
    list_versions_with(view, params, after, |value, key| {
        stored::decode(value, key).map(|TrimmedVersion(record)| record)
    })
}

/// Decodes as much of a version as a listing needs, given its value and its database key.
type VersionDecoder = fn(&[u8], &[u8]) -> Result<VersionRecord, MetaError>;

pub(crate) fn list_versions_with(
    view: &StateView<'_>,
    params: &ListingParams<'_>,
    after: Option<VersionSelector>,
    decode: VersionDecoder,
) -> Result<QueryResponse, MetaError> {
    let Some(settings) = view.settings_epoch(params.bucket)? else {
        return Ok(QueryResponse::Versions { settings: None, entries: Vec::new(), more: false });
    };
    let keys = view.keys;
    let bucket = params.bucket;
    let prefix = params.prefix.as_bytes();
    let current_key_for = |key: &[u8]| keys.current_version(bucket, key).bytes;
    // The key whose newest version has already been listed.
    let mut last_listed_key = None;
    let (current, noncurrent) = match params.from {
        ListFrom::Start => (Vec::new(), Vec::new()),
        ListFrom::AfterPrefix(prefix) => (
            prefix_successor(&current_key_for(prefix.as_bytes())),
            keys.noncurrent_with_prefix(bucket, prefix.as_bytes()).to,
        ),
        ListFrom::AfterKey(key) => {
            let current = keys.current_version(bucket, key.as_bytes());
            let key_after = [&current.bytes[..], &[0][..]].concat();
            match after {
                Some(selector) => {
                    let (marker, noncurrent) = find_resume_point(view, ObjectRef::new(bucket, key), selector)?;
                    // The listed versions may have been deleted since, making an unlisted one current.
                    let head: Option<VersionHead> = view.load(&current)?;
                    let is_current_unlisted =
                        head.as_ref().is_some_and(|head| marker.is_none_or(|marker| head.version < marker));
                    // Likewise, an unlisted delete marker may have become the newest version.
                    let newest = view.iter(&keys.noncurrent_for_key(bucket, key.as_bytes()))?;
                    let is_newest = head.is_none() && newest.key().is_some_and(|newest| newest >= &noncurrent[..]);
                    newest.status()?;
                    if !is_current_unlisted && !is_newest {
                        last_listed_key = Some(key.as_bytes().to_vec());
                    }
                    (if is_current_unlisted { current.bytes } else { key_after }, noncurrent)
                }
                None => (key_after, keys.noncurrent_for_key(bucket, key.as_bytes()).to),
            }
        }
    };
    let current_range = keys.current_with_prefix(bucket, prefix).starting_at(current);
    let other_range = keys.noncurrent_with_prefix(bucket, prefix).starting_at(noncurrent);
    let mut current = FamilyCursor::new(view, &current_range, schema::parse_current_key)?;
    let mut noncurrent = FamilyCursor::new(view, &other_range, schema::parse_noncurrent_key)?;

    let mut entries = Vec::new();
    loop {
        let newest = current.object_key()?;
        let older = noncurrent.object_key()?;
        let is_current = match (&newest, &older) {
            (None, None) => return Ok(QueryResponse::Versions { settings: Some(settings), entries, more: false }),
            (Some(newest), Some(older)) => newest <= older,
            (newest, _) => newest.is_some(),
        };
        if entries.len() >= params.limit {
            return Ok(QueryResponse::Versions { settings: Some(settings), entries, more: params.limit > 0 });
        }
        let Some(key) = (if is_current { newest } else { older }) else { continue };
        if let Some(length) = common_prefix_len(&key, params) {
            let prefix = &key[..length];
            entries.push(VersionEntry::CommonPrefix(decode_key_text(prefix, prefix)?));
            advance_cursor_to(&mut current, &prefix_successor(&current_key_for(prefix)));
            advance_cursor_to(&mut noncurrent, &keys.noncurrent_with_prefix(bucket, prefix).to);
            continue;
        }
        let record =
            Box::new(if is_current { current.take_version(decode)? } else { noncurrent.take_version(decode)? });
        let is_latest = last_listed_key.as_ref() != Some(&key);
        entries.push(VersionEntry::Version { key: decode_key_text(&key, &key)?, record, is_latest });
        last_listed_key = Some(key);
    }
}

fn advance_cursor_to(cursor: &mut FamilyCursor<'_>, target: &[u8]) {
    if cursor.iter.key().is_some_and(|key| key < target) {
        skip_to(&mut cursor.iter, target);
    }
}

/// Returns the version after which the listing of an object key resumes, and the database key to resume at. If `selector`
/// selects a null version that is gone, the listing restarts at the key's first version to avoid missing any.
fn find_resume_point(
    view: &StateView<'_>,
    ObjectRef { bucket, key }: ObjectRef<'_>,
    selector: VersionSelector,
) -> Result<(Option<VersionId>, Vec<u8>), MetaError> {
    let version = match selector {
        VersionSelector::Id(version) | VersionSelector::Noncurrent(version) => Some(version),
        VersionSelector::Current | VersionSelector::Null => {
            match candidate_version_db_key(view, &view.keys, ObjectRef::new(bucket, key), selector)? {
                Some(db_key) => view.load::<VersionHead>(&db_key)?.map(|head| head.version),
                None => None,
            }
        }
    };
    let from = match version {
        Some(version) => [&view.keys.noncurrent_version(bucket, key.as_bytes(), version).bytes, &[0][..]].concat(),
        None => view.keys.noncurrent_for_key(bucket, key.as_bytes()).from,
    };
    Ok((version, from))
}
