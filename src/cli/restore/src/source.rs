//! Reads the metadata of one bucket of a backup.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli_backup::contents::{BackupListing, UnpackedGroup};
use cairn_cli_backup::repository::{BackupIndex, Repository};
use cairn_cli_common::scope::PathMatches;
use cairn_gateway_maintenance::restore::wire::{MAX_KEYS_PER_STEP, RestoreData, RestoreOwner};
use cairn_storage::types::{ROOT_GROUP, VersionId};
use cairn_storage_api::meta::queries::{BucketSettingValues, ListingPage, ObjectPartsPage};
use cairn_storage_api::meta::query::{ByteSelection, ListFrom, LocatedBytes, LocatedObject, ObjectPart, VersionEntry};
use cairn_storage_api::meta::record::{
    BucketSetting, DirectoryEntry, Quota, StoredBody, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_api::meta::{TypedQuery, queries};

/// The most parts or chunks in the result of one query. No object has more parts.
const MAX_QUERY_ENTRIES: u32 = 10_000;
const UNEXPECTED_RESULT: &str = "unexpected result from the backup's metadata";

/// A key with its versions and delete markers, oldest first. The records are reduced as in a listing.
#[derive(Debug)]
pub struct BackupKeyVersions {
    pub name: String,
    pub versions: Vec<VersionRecord>,
}

pub struct BackupBucket {
    group: UnpackedGroup,
    pub entry: DirectoryEntry,
    pub owner: RestoreOwner,
    pub settings: Vec<(BucketSetting, Bytes)>,
    pub versioning: Versioning,
    pub quota: Option<Quota>,
}

impl BackupBucket {
    pub async fn unpack_from_backup(repository: &Repository, index: &BackupIndex, name: &str) -> Result<Self> {
        let root = UnpackedGroup::unpack_to_temp_dir(repository, index, ROOT_GROUP).await?;
        let entry = root.find_bucket(index, name)?;
        let Some(user) = root.query(queries::UserById { id: entry.owner })? else {
            bail!("backup {} lacks the owner of bucket {name}", index.name)
        };
        let owner = RestoreOwner::Original { id: user.id, name: user.name.clone(), is_root: user.root };

        let group = UnpackedGroup::unpack_to_temp_dir(repository, index, entry.group).await?;
        let settings = group.query(queries::BucketSettings { bucket: entry.id })?;
        let BucketSettingValues { epoch: Some(_), values: settings } = settings else {
            bail!("backup {} has no bucket {name}", index.name)
        };
        let value = |requested| settings.iter().find(|(setting, _)| *setting == requested).map(|(_, value)| value);
        ensure!(
            value(BucketSetting::Fork).is_none(),
            "in backup {}, bucket {name} is an unfinished fork or restore",
            index.name
        );
        let versioning =
            value(BucketSetting::Versioning).and_then(|value| Versioning::from_setting(value)).unwrap_or_default();
        let usage = group.query(queries::Usage { bucket: entry.id })?;
        let quota = usage.map(|usage| usage.quota).filter(|quota| *quota != Quota::default());
        Ok(Self { group, entry, owner, settings, versioning, quota })
    }

    fn query<Q: TypedQuery>(&self, request: Q) -> Result<Q::Response> {
        self.group.query(request)
    }

    /// See [`UnpackedGroup::match_path`].
    pub fn match_path(&self, path: &str) -> Result<PathMatches> {
        self.group.match_path(self.entry.id, path)
    }

    /// See [`UnpackedGroup::start_listing`].
    pub fn list(&self, prefix: &str) -> BackupListing<'_> {
        self.group.start_listing(self.entry.id, prefix)
    }

    /// Returns a version's whole record, for [`Self::resolve_stored_data`]. `None` if it is absent or a delete marker.
    pub fn find_object(&self, key: &str, selector: VersionSelector) -> Result<Option<LocatedObject>> {
        let bucket = self.entry.id;
        let key = key.to_owned();
        let response = self.query(queries::Object {
            bucket,
            key,
            which: selector,
            wanted: ByteSelection::All,
            limit: MAX_QUERY_ENTRIES,
        })?;
        Ok(response.object.map(|object| *object))
    }

    /// Returns the next keys after `after`, each with all of its versions. Empty at the end.
    pub fn list_keys_after(&self, after: Option<&str>) -> Result<Vec<BackupKeyVersions>> {
        let mut from = after.map_or(ListFrom::Start, |key| ListFrom::AfterKey(key.to_owned()));
        let mut keys = Vec::<BackupKeyVersions>::new();
        let mut after = None;
        loop {
            let bucket = self.entry.id;
            let prefix = String::new();
            let limit = MAX_KEYS_PER_STEP as u32;
            let page = self.query(queries::LabeledVersions { bucket, prefix, delimiter: None, from, after, limit })?;
            let ListingPage { entries, more } = page;
            ensure!(!more || !entries.is_empty(), UNEXPECTED_RESULT);
            for entry in entries {
                let VersionEntry::Version { key: name, record, .. } = entry else { bail!(UNEXPECTED_RESULT) };
                after = Some(VersionSelector::Id(record.version));
                match keys.last_mut().filter(|key| key.name == name) {
                    Some(key) => key.versions.push(*record),
                    None => keys.push(BackupKeyVersions { name, versions: vec![*record] }),
                }
            }
            match &keys[..] {
                [only] if more => from = ListFrom::AfterKey(only.name.clone()),
                _ => {
                    // The last key may have more versions.
                    keys.truncate(keys.len().saturating_sub(usize::from(more)).min(MAX_KEYS_PER_STEP));
                    keys.iter_mut().for_each(|key| key.versions.reverse());
                    return Ok(keys);
                }
            }
        }
    }

    /// Returns a version's whole record, and its parts if it has any.
    pub fn record_and_parts(&self, key: &str, version: VersionId) -> Result<(VersionRecord, Vec<ObjectPart>)> {
        let bucket = self.entry.id;
        let key = key.to_owned();
        let selector = VersionSelector::Id(version);
        match self.query(queries::ObjectParts { bucket, key, which: selector, after: 0, limit: MAX_QUERY_ENTRIES })? {
            Some(ObjectPartsPage { record, page, .. }) if !page.more => Ok((*record, page.entries)),
            _ => bail!(UNEXPECTED_RESULT),
        }
    }

    /// Returns the stored bytes of a version, or of one of its parts.
    pub fn read_stored_data(&self, key: &str, version: VersionId, part: Option<u16>) -> Result<RestoreData> {
        let bucket = self.entry.id;
        let key = key.to_owned();
        let selector = VersionSelector::Id(version);
        let wanted = part.map_or(ByteSelection::All, ByteSelection::Part);
        let response =
            self.query(queries::Object { bucket, key, which: selector, wanted, limit: MAX_QUERY_ENTRIES })?;
        self.resolve_stored_data(*response.object.context(UNEXPECTED_RESULT)?)
    }

    /// Returns a version's first annotation with a name after `after`.
    pub fn annotation_after(
        &self,
        key: &str,
        version: VersionId,
        after: String,
    ) -> Result<Option<(String, VersionRecord, RestoreData)>> {
        let bucket = self.entry.id;
        let key = key.to_owned();
        let selector = VersionSelector::Id(version);
        let prefix = String::new();
        let page = self.query(queries::Annotations {
            bucket,
            key,
            which: selector,
            prefix,
            after,
            limit: 1,
            with_bytes: true,
        })?;
        let Some((name, annotation)) = page.ok().and_then(|(_, mut page)| page.entries.pop()) else { return Ok(None) };
        Ok(Some((name, annotation.record.clone(), self.resolve_stored_data(annotation)?)))
    }

    /// Returns the inline bytes or all chunks of a lookup.
    pub fn resolve_stored_data(&self, LocatedObject { record, bytes }: LocatedObject) -> Result<RestoreData> {
        let (manifest, mut spans, mut offset, last) = match (record.body, bytes) {
            (_, LocatedBytes::Inline { bytes, .. }) if bytes.is_empty() => return Ok(RestoreData::Empty),
            (_, LocatedBytes::Inline { bytes, .. }) => return Ok(RestoreData::Inline(bytes)),
            (_, LocatedBytes::Chunks { first, last, .. }) if first > last => return Ok(RestoreData::Empty),
            (StoredBody::Manifest(manifest), LocatedBytes::Chunks { spans, first, last, .. }) => {
                (manifest, spans, first, last)
            }
            _ => bail!(UNEXPECTED_RESULT),
        };
        let mut chunks = Vec::new();
        loop {
            let start = offset;
            for span in spans.into_iter().filter(|span| span.offset <= last) {
                ensure!(span.offset == offset, "the backup's list of chunks has a gap");
                offset = offset.saturating_add(span.len.into());
                chunks.push(span.to_entry());
            }
            if offset > last {
                return Ok(RestoreData::Chunks(chunks));
            }
            ensure!(offset > start, "the backup's list of chunks is incomplete");
            spans = self.query(queries::Chunks { manifest, offset, limit: MAX_QUERY_ENTRIES })?;
        }
    }
}
