//! Version lookup and listing across the two version column families. `apply/versions` describes their layout.

use std::borrow::Cow;

use cairn_storage_api::meta::query::{Answer, DeleteMarker, ListFrom, VersionEntry};
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_base::types::{BucketId, VersionId};

use crate::error::MetaError;
use crate::list::{Rules, common_prefix, skip_to, text};
use crate::overlay::Read;
use crate::schema::{self, Key, KeyRange, Keys, successor};
use crate::stored::{self, Listed, VersionHead};
use crate::view::{Iter, View};

/// Returns the database key under which the selected version is stored if it exists, or `None` if the version certainly
/// does not exist.
pub(crate) fn slot(
    state: &impl Read,
    keys: &Keys,
    (bucket, key): (BucketId, &str),
    which: VersionSelector,
) -> Result<Option<Key>, MetaError> {
    let key = key.as_bytes();
    let current = keys.current(bucket, key);
    let (found, other) = match which {
        VersionSelector::Current => return Ok(Some(current)),
        VersionSelector::Null => {
            let known: Option<VersionId> = state.load(&keys.null_version(bucket, key))?;
            match known {
                Some(version) => return Ok(Some(keys.version(bucket, key, version))),
                None => (state.load::<VersionHead>(&current)?.is_some_and(|head| head.null), None),
            }
        }
        VersionSelector::Noncurrent(version) => return Ok(Some(keys.version(bucket, key, version))),
        VersionSelector::Id(version) => (
            state.load::<VersionHead>(&current)?.is_some_and(|head| head.version == version),
            Some(keys.version(bucket, key, version)),
        ),
    };
    Ok(if found { Some(current) } else { other })
}

/// Returns the delete marker that hides an object or that `which` selects. Called when no object was found.
pub(crate) fn marker(
    view: &View<'_>,
    (bucket, key): (BucketId, &str),
    which: VersionSelector,
) -> Result<Option<DeleteMarker>, MetaError> {
    let found = match which {
        VersionSelector::Current if !view.is_versioned(bucket)? => None,
        VersionSelector::Current => {
            let iter = view.iter(&view.keys.versions_to(bucket, key.as_bytes()))?;
            let newest = iter.item().map(|(key, value)| stored::decode::<VersionHead>(value, key)).transpose()?;
            iter.status()?;
            newest
        }
        _ => match slot(view, &view.keys, (bucket, key), which)? {
            Some(slot) => view.load(&slot)?,
            None => None,
        },
    };
    let marker = found.filter(VersionHead::is_delete_marker);
    Ok(marker.map(|VersionHead { version, modified_ms, null, .. }| DeleteMarker { version, modified_ms, null }))
}

/// A cursor over one of the two column families, in key order.
struct Side<'v> {
    iter: Iter<'v>,
    key_of: fn(&[u8]) -> Option<Cow<'_, [u8]>>,
}

impl<'v> Side<'v> {
    fn new(
        view: &'v View<'_>,
        range: &KeyRange,
        key_of: fn(&[u8]) -> Option<Cow<'_, [u8]>>,
    ) -> Result<Self, MetaError> {
        Ok(Self { iter: view.iter(range)?, key_of })
    }

    /// Returns the object key at the cursor.
    fn key(&self) -> Result<Option<Vec<u8>>, MetaError> {
        let Some(raw) = self.iter.key() else {
            self.iter.status()?;
            return Ok(None);
        };
        (self.key_of)(raw).map(|key| Some(key.into_owned())).ok_or_else(|| MetaError::corrupt("key", raw))
    }

    /// Returns the version at the cursor and advances.
    fn take(&mut self, decode: Decode) -> Result<VersionRecord, MetaError> {
        let (key, value) = self.iter.item().ok_or_else(|| MetaError::corrupt("version", &[]))?;
        let record = decode(value, key)?;
        self.iter.next();
        Ok(record)
    }
}

/// Evaluates `Query::Versions`: lists all versions of each object key, the newest first.
pub(crate) fn list(view: &View<'_>, rules: &Rules<'_>, after: Option<VersionSelector>) -> Result<Answer, MetaError> {
    list_with(view, rules, after, |value, key| stored::decode(value, key).map(|Listed(record)| record))
}

/// Decodes as much of a version as a listing needs, given its value and its database key.
type Decode = fn(&[u8], &[u8]) -> Result<VersionRecord, MetaError>;

pub(crate) fn list_with(
    view: &View<'_>,
    rules: &Rules<'_>,
    after: Option<VersionSelector>,
    decode: Decode,
) -> Result<Answer, MetaError> {
    let Some(settings) = view.settings(rules.bucket)? else {
        return Ok(Answer::Versions { settings: None, entries: Vec::new(), more: false });
    };
    let (keys, bucket, prefix) = (view.keys, rules.bucket, rules.prefix.as_bytes());
    let at = |key: &[u8]| keys.current(bucket, key).bytes;
    // The key whose newest version has already been listed.
    let mut shown = None;
    let (current, others) = match rules.from {
        ListFrom::Start => (Vec::new(), Vec::new()),
        ListFrom::AfterPrefix(prefix) => {
            (successor(&at(prefix.as_bytes())), keys.versions_of(bucket, prefix.as_bytes()).to)
        }
        ListFrom::AfterKey(key) => {
            let current = keys.current(bucket, key.as_bytes());
            let past = [&current.bytes[..], &[0][..]].concat();
            match after {
                Some(which) => {
                    let (marker, others) = following(view, (bucket, key), which)?;
                    // The listed versions may have been deleted since, making an unlisted one current.
                    let head: Option<VersionHead> = view.load(&current)?;
                    let comes = head.as_ref().is_some_and(|head| marker.is_none_or(|marker| head.version < marker));
                    // Likewise, an unlisted delete marker may have become the newest version.
                    let newest = view.iter(&keys.versions_to(bucket, key.as_bytes()))?;
                    let is_newest = head.is_none() && newest.key().is_some_and(|newest| newest >= &others[..]);
                    newest.status()?;
                    if !comes && !is_newest {
                        shown = Some(key.as_bytes().to_vec());
                    }
                    (if comes { current.bytes } else { past }, others)
                }
                None => (past, keys.versions_to(bucket, key.as_bytes()).to),
            }
        }
    };
    let current_range = keys.current_of(bucket, prefix).starting_at(current);
    let other_range = keys.versions_of(bucket, prefix).starting_at(others);
    let mut current = Side::new(view, &current_range, schema::current_key)?;
    let mut others = Side::new(view, &other_range, schema::versioned_key)?;

    let mut entries = Vec::new();
    loop {
        let (newest, older) = (current.key()?, others.key()?);
        let is_current = match (&newest, &older) {
            (None, None) => return Ok(Answer::Versions { settings: Some(settings), entries, more: false }),
            (Some(newest), Some(older)) => newest <= older,
            (newest, _) => newest.is_some(),
        };
        if entries.len() >= rules.limit {
            return Ok(Answer::Versions { settings: Some(settings), entries, more: rules.limit > 0 });
        }
        let Some(key) = (if is_current { newest } else { older }) else { continue };
        if let Some(length) = common_prefix(&key, rules) {
            let prefix = &key[..length];
            entries.push(VersionEntry::CommonPrefix(text(prefix, prefix)?));
            skip_past(&mut current, &successor(&at(prefix)));
            skip_past(&mut others, &keys.versions_of(bucket, prefix).to);
            continue;
        }
        let record = Box::new(if is_current { current.take(decode)? } else { others.take(decode)? });
        let is_latest = shown.as_ref() != Some(&key);
        entries.push(VersionEntry::Version { key: text(&key, &key)?, record, is_latest });
        shown = Some(key);
    }
}

fn skip_past(side: &mut Side<'_>, target: &[u8]) {
    if side.iter.key().is_some_and(|key| key < target) {
        skip_to(&mut side.iter, target);
    }
}

/// Returns the version after which the listing of an object key resumes, and the database key to resume at. If `which`
/// selects a null version that is gone, the listing restarts at the key's first version to avoid missing any.
fn following(
    view: &View<'_>,
    (bucket, key): (BucketId, &str),
    which: VersionSelector,
) -> Result<(Option<VersionId>, Vec<u8>), MetaError> {
    let version = match which {
        VersionSelector::Id(version) | VersionSelector::Noncurrent(version) => Some(version),
        VersionSelector::Current | VersionSelector::Null => match slot(view, &view.keys, (bucket, key), which)? {
            Some(slot) => view.load::<VersionHead>(&slot)?.map(|head| head.version),
            None => None,
        },
    };
    let from = match version {
        Some(version) => [&view.keys.version(bucket, key.as_bytes(), version).bytes, &[0][..]].concat(),
        None => view.keys.versions_to(bucket, key.as_bytes()).from,
    };
    Ok((version, from))
}
