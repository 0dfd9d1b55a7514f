//! Reads the metadata of one bucket of a backup.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli_backup::contents::{Group, Listing};
use cairn_cli_backup::repository::{Index, Repository};
use cairn_cli_common::scope::Found;
use cairn_gateway_maintenance::restore::wire::{Data, MAX_KEYS, Owner};
use cairn_storage::types::{ROOT_GROUP, VersionId};
use cairn_storage_api::meta::queries::{Page, PartsOfObject, Settings};
use cairn_storage_api::meta::query::{ListFrom, ObjectAnswer, ObjectPart, VersionEntry, Wanted, WantedBytes};
use cairn_storage_api::meta::record::{
    Body, DirectoryEntry, Quota, Setting, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_api::meta::{TypedQuery, queries};

/// The most parts or chunks in the result of one query. No object has more parts.
const MAX_ENTRIES: u32 = 10_000;
const UNEXPECTED: &str = "unexpected result from the backup's metadata";

/// A key with its versions and delete markers, oldest first. The records are reduced as in a listing.
#[derive(Debug)]
pub struct Key {
    pub name: String,
    pub versions: Vec<VersionRecord>,
}

pub struct Source {
    group: Group,
    pub entry: DirectoryEntry,
    pub owner: Owner,
    pub settings: Vec<(Setting, Bytes)>,
    pub versioning: Versioning,
    pub quota: Option<Quota>,
}

impl Source {
    pub async fn open(repository: &Repository, index: &Index, name: &str) -> Result<Self> {
        let root = Group::unpack(repository, index, ROOT_GROUP).await?;
        let entry = root.bucket(index, name)?;
        let Some(user) = root.query(queries::UserById { id: entry.owner })? else {
            bail!("backup {} lacks the owner of bucket {name}", index.name)
        };
        let owner = Owner::Original { id: user.id, name: user.name.clone(), is_root: user.root };

        let group = Group::unpack(repository, index, entry.group).await?;
        let settings = group.query(queries::BucketSettings { bucket: entry.id })?;
        let Settings { epoch: Some(_), values: settings } = settings else {
            bail!("backup {} has no bucket {name}", index.name)
        };
        let value = |wanted| settings.iter().find(|(setting, _)| *setting == wanted).map(|(_, value)| value);
        ensure!(
            value(Setting::Fork).is_none(),
            "in backup {}, bucket {name} is an unfinished fork or restore",
            index.name
        );
        let versioning = value(Setting::Versioning).and_then(|value| Versioning::named(value)).unwrap_or_default();
        let usage = group.query(queries::Usage { bucket: entry.id })?;
        let quota = usage.map(|usage| usage.quota).filter(|quota| *quota != Quota::default());
        Ok(Self { group, entry, owner, settings, versioning, quota })
    }

    fn query<Q: TypedQuery>(&self, request: Q) -> Result<Q::Response> {
        self.group.query(request)
    }

    /// See [`Group::find`].
    pub fn find(&self, path: &str) -> Result<Found> {
        self.group.find(self.entry.id, path)
    }

    /// See [`Group::list`].
    pub fn list(&self, prefix: &str) -> Listing<'_> {
        self.group.list(self.entry.id, prefix)
    }

    /// Returns a version's whole record, for [`Self::data_of`]. `None` if it is absent or a delete marker.
    pub fn object(&self, key: &str, which: VersionSelector) -> Result<Option<ObjectAnswer>> {
        let (bucket, key) = (self.entry.id, key.to_owned());
        let found = self.query(queries::Object { bucket, key, which, wanted: Wanted::All, limit: MAX_ENTRIES })?;
        Ok(found.object.map(|object| *object))
    }

    /// Returns the next keys after `after`, each with all of its versions. Empty at the end.
    pub fn keys_after(&self, after: Option<&str>) -> Result<Vec<Key>> {
        let mut from = after.map_or(ListFrom::Start, |key| ListFrom::AfterKey(key.to_owned()));
        let (mut keys, mut after) = (Vec::<Key>::new(), None);
        loop {
            let (bucket, prefix, limit) = (self.entry.id, String::new(), MAX_KEYS as u32);
            let page = self.query(queries::LabeledVersions { bucket, prefix, delimiter: None, from, after, limit })?;
            let Page { entries, more } = page;
            ensure!(!more || !entries.is_empty(), UNEXPECTED);
            for entry in entries {
                let VersionEntry::Version { key: name, record, .. } = entry else { bail!(UNEXPECTED) };
                after = Some(VersionSelector::Id(record.version));
                match keys.last_mut().filter(|key| key.name == name) {
                    Some(key) => key.versions.push(*record),
                    None => keys.push(Key { name, versions: vec![*record] }),
                }
            }
            match &keys[..] {
                [only] if more => from = ListFrom::AfterKey(only.name.clone()),
                _ => {
                    // The last key may have more versions.
                    keys.truncate(keys.len().saturating_sub(usize::from(more)).min(MAX_KEYS));
                    keys.iter_mut().for_each(|key| key.versions.reverse());
                    return Ok(keys);
                }
            }
        }
    }

    /// Returns a version's whole record, and its parts if it has any.
    pub fn version(&self, key: &str, version: VersionId) -> Result<(VersionRecord, Vec<ObjectPart>)> {
        let (bucket, key, which) = (self.entry.id, key.to_owned(), VersionSelector::Id(version));
        match self.query(queries::ObjectParts { bucket, key, which, after: 0, limit: MAX_ENTRIES })? {
            Some(PartsOfObject { record, page, .. }) if !page.more => Ok((*record, page.entries)),
            _ => bail!(UNEXPECTED),
        }
    }

    /// Returns the stored bytes of a version, or of one of its parts.
    pub fn data(&self, key: &str, version: VersionId, part: Option<u16>) -> Result<Data> {
        let (bucket, key, which) = (self.entry.id, key.to_owned(), VersionSelector::Id(version));
        let wanted = part.map_or(Wanted::All, Wanted::Part);
        let found = self.query(queries::Object { bucket, key, which, wanted, limit: MAX_ENTRIES })?;
        self.data_of(*found.object.context(UNEXPECTED)?)
    }

    /// Returns a version's first annotation with a name after `after`.
    pub fn annotation_after(
        &self,
        key: &str,
        version: VersionId,
        after: String,
    ) -> Result<Option<(String, VersionRecord, Data)>> {
        let (bucket, key, which, prefix) = (self.entry.id, key.to_owned(), VersionSelector::Id(version), String::new());
        let page =
            self.query(queries::Annotations { bucket, key, which, prefix, after, limit: 1, with_bytes: true })?;
        let Some((name, annotation)) = page.ok().and_then(|(_, mut page)| page.entries.pop()) else { return Ok(None) };
        Ok(Some((name, annotation.record.clone(), self.data_of(annotation)?)))
    }

    /// Returns the inline bytes or all chunks of a lookup.
    pub fn data_of(&self, ObjectAnswer { record, bytes }: ObjectAnswer) -> Result<Data> {
        let (manifest, mut spans, mut offset, last) = match (record.body, bytes) {
            (_, WantedBytes::Inline { bytes, .. }) if bytes.is_empty() => return Ok(Data::Empty),
            (_, WantedBytes::Inline { bytes, .. }) => return Ok(Data::Inline(bytes)),
            (_, WantedBytes::Chunks { first, last, .. }) if first > last => return Ok(Data::Empty),
            (Body::Manifest(manifest), WantedBytes::Chunks { spans, first, last, .. }) => {
                (manifest, spans, first, last)
            }
            _ => bail!(UNEXPECTED),
        };
        let mut chunks = Vec::new();
        loop {
            let start = offset;
            for span in spans.into_iter().filter(|span| span.offset <= last) {
                ensure!(span.offset == offset, "the backup's list of chunks has a gap");
                offset = offset.saturating_add(span.len.into());
                chunks.push(span.entry());
            }
            if offset > last {
                return Ok(Data::Chunks(chunks));
            }
            ensure!(offset > start, "the backup's list of chunks is incomplete");
            spans = self.query(queries::Chunks { manifest, offset, limit: MAX_ENTRIES })?;
        }
    }
}
