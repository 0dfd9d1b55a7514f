//! Reads one bucket of a backup, from a temporary database that holds the root group and the bucket's group.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli_backup::progress::Progress;
use cairn_cli_backup::repository::{Index, Repository};
use cairn_cli_backup::task::blocking;
use cairn_gateway_admin::api::restore::wire::{Data, MAX_KEYS, Owner};
use cairn_storage::meta::archive::Archive;
use cairn_storage::types::{GroupId, ROOT_GROUP, VersionId};
use cairn_storage_api::meta::queries::{Page, PartsOfObject, Settings};
use cairn_storage_api::meta::query::{ListFrom, ObjectAnswer, ObjectPart, VersionEntry, Wanted, WantedBytes};
use cairn_storage_api::meta::record::{
    Body, DirectoryEntry, Quota, Setting, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_api::meta::{TypedQuery, queries};
use futures::StreamExt;
use tempfile::TempDir;

use super::plan::Key;

/// The most parts or chunks in the result of one query. No object has more parts.
const MAX_ENTRIES: u32 = 10_000;
const UNEXPECTED: &str = "unexpected result from the backup's metadata";

/// The database. The fields are dropped in this order, so it is closed before its files are removed.
struct Unpacked {
    archive: Archive,
    _directory: TempDir,
}

pub struct Source {
    unpacked: Arc<Unpacked>,
    pub entry: DirectoryEntry,
    pub owner: Owner,
    pub settings: Vec<(Setting, Bytes)>,
    pub versioning: Versioning,
    pub quota: Option<Quota>,
}

impl Source {
    pub async fn open(repository: &Repository, index: &Index, name: &str) -> Result<Self> {
        let unpacked = blocking(|| {
            let directory = tempfile::Builder::new().prefix("cairn-restore-").tempdir();
            let directory = directory.context("cannot create a temporary directory; set TMPDIR")?;
            Ok(Arc::new(Unpacked { archive: Archive::open(directory.path())?, _directory: directory }))
        });
        let unpacked = unpacked.await?;
        let absent = || format!("backup {} has no bucket {name}", index.name);
        install(&unpacked, repository, index, ROOT_GROUP).await?;
        let entry = query(&unpacked, ROOT_GROUP, queries::Directory { name: name.to_owned() }).await?;
        let entry = entry.with_context(absent)?;
        let Some(user) = query(&unpacked, ROOT_GROUP, queries::UserById { id: entry.owner }).await? else {
            bail!("backup {} lacks the owner of bucket {name}", index.name)
        };
        let owner = Owner::Original { id: user.id, name: user.name.clone(), is_root: user.root };

        install(&unpacked, repository, index, entry.group).await?;
        let settings = query(&unpacked, entry.group, queries::BucketSettings { bucket: entry.id }).await?;
        let Settings { epoch: Some(_), values: settings } = settings else { bail!(absent()) };
        let value = |wanted| settings.iter().find(|(setting, _)| *setting == wanted).map(|(_, value)| value);
        ensure!(
            value(Setting::Fork).is_none(),
            "in backup {}, bucket {name} is an unfinished fork or restore",
            index.name
        );
        let versioning = value(Setting::Versioning).and_then(|value| Versioning::named(value)).unwrap_or_default();
        let usage = query(&unpacked, entry.group, queries::Usage { bucket: entry.id }).await?;
        let quota = usage.map(|usage| usage.quota).filter(|quota| *quota != Quota::default());
        Ok(Self { unpacked, entry, owner, settings, versioning, quota })
    }

    async fn query<Q: TypedQuery>(&self, request: Q) -> Result<Q::Response> {
        query(&self.unpacked, self.entry.group, request).await
    }

    /// Returns the next keys after `after`, each with all of its versions. Empty at the end.
    pub async fn keys_after(&self, after: Option<&str>) -> Result<Vec<Key>> {
        let mut from = after.map_or(ListFrom::Start, |key| ListFrom::AfterKey(key.to_owned()));
        let (mut keys, mut after) = (Vec::<Key>::new(), None);
        loop {
            let (bucket, prefix, limit) = (self.entry.id, String::new(), MAX_KEYS as u32);
            let page =
                self.query(queries::LabeledVersions { bucket, prefix, delimiter: None, from, after, limit }).await?;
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
    pub async fn version(&self, key: &str, version: VersionId) -> Result<(VersionRecord, Vec<ObjectPart>)> {
        let (bucket, key, which) = (self.entry.id, key.to_owned(), VersionSelector::Id(version));
        match self.query(queries::ObjectParts { bucket, key, which, after: 0, limit: MAX_ENTRIES }).await? {
            Some(PartsOfObject { record, page, .. }) if !page.more => Ok((*record, page.entries)),
            _ => bail!(UNEXPECTED),
        }
    }

    /// Returns the stored bytes of a version, or of one of its parts.
    pub async fn data(&self, key: &str, version: VersionId, part: Option<u16>) -> Result<Data> {
        let (bucket, key, which) = (self.entry.id, key.to_owned(), VersionSelector::Id(version));
        let wanted = part.map_or(Wanted::All, Wanted::Part);
        let found = self.query(queries::Object { bucket, key, which, wanted, limit: MAX_ENTRIES }).await?;
        self.data_of(*found.object.context(UNEXPECTED)?).await
    }

    /// Returns a version's first annotation with a name after `after`.
    pub async fn annotation_after(
        &self,
        key: &str,
        version: VersionId,
        after: String,
    ) -> Result<Option<(String, VersionRecord, Data)>> {
        let (bucket, key, which, prefix) = (self.entry.id, key.to_owned(), VersionSelector::Id(version), String::new());
        let page =
            self.query(queries::Annotations { bucket, key, which, prefix, after, limit: 1, with_bytes: true }).await?;
        let Some((name, annotation)) = page.ok().and_then(|(_, mut page)| page.entries.pop()) else { return Ok(None) };
        Ok(Some((name, annotation.record.clone(), self.data_of(annotation).await?)))
    }

    async fn data_of(&self, ObjectAnswer { record, bytes }: ObjectAnswer) -> Result<Data> {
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
            spans = self.query(queries::Chunks { manifest, offset, limit: MAX_ENTRIES }).await?;
        }
    }
}

async fn install(unpacked: &Arc<Unpacked>, repository: &Repository, index: &Index, group: GroupId) -> Result<()> {
    let (unpacked, mut frames) = (unpacked.clone(), repository.frames(index, group));
    let total = index.groups.iter().find(|other| other.group == group).map(|group| group.frames.bytes);
    let (runtime, progress) = (tokio::runtime::Handle::current(), Progress::new("Reading metadata", total));
    let installed = blocking(move || {
        let frames = std::iter::from_fn(|| runtime.block_on(frames.next())).map(|frame| {
            let frame = frame.map_err(|error| std::io::Error::other(format!("{error:#}")))?;
            progress.add(frame.len() as u64);
            Ok(frame.into())
        });
        Ok(unpacked.archive.install(group, frames)?)
    });
    installed.await.with_context(|| format!("failed to read group {group} of backup {}", index.name))
}

async fn query<Q: TypedQuery>(unpacked: &Arc<Unpacked>, group: GroupId, query: Q) -> Result<Q::Response> {
    let (unpacked, query) = (unpacked.clone(), query.encode());
    Ok(Q::decode(blocking(move || Ok(unpacked.archive.query(group, &query)?)).await?)?)
}
