//! One run of a bucket's restore: writes the versions that the new bucket lacks, one page of keys at a time.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use cairn_cli_backup::contents::version_name;
use cairn_cli_backup::progress::Progress;
use cairn_cli_backup::repository::{Fault, Repository};
use cairn_cli_common::endpoint::{Endpoint, status_of};
use cairn_gateway_admin_types::routes;
use cairn_gateway_maintenance::restore::wire::{Begun, Content, Data, Existing, NewVersion, Step, StepOfRun};
use cairn_storage::types::{ChunkId, VersionId};
use cairn_storage_api::meta::command::NamedPart;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::query::ObjectPart;
use cairn_storage_api::meta::record::{AnnotationSet, Body, VersionRecord, VersionSelector, Versioning};
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::batch::{Batch, MAX_VERSIONS_OF_KEY};
use super::plan::Phase;
use crate::api;
use crate::arguments::Restore;
use crate::faults::Faults;
use crate::source::{Key, Source};

const CONCURRENT_KEYS: usize = 32;
const CONCURRENT_PARTS: usize = 8;

/// What all runs of this process have written.
pub struct Totals {
    versions: AtomicU64,
    bytes: AtomicU64,
    progress: Progress,
}

impl Totals {
    pub fn new() -> Self {
        Self { versions: AtomicU64::new(0), bytes: AtomicU64::new(0), progress: Progress::new("Restoring", None) }
    }

    fn add(&self, versions: u64, bytes: u64) {
        self.versions.fetch_add(versions, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the number of versions and delete markers, and their size.
    pub fn get(&self) -> (u64, u64) {
        (self.versions.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed))
    }
}

pub struct Copier<'a> {
    endpoint: &'a Endpoint,
    bucket: String,
    begun: Begun,
    repository: &'a Repository,
    source: &'a Source,
    totals: &'a Totals,
    /// The most chunks in memory, for all keys together.
    workers: usize,
    chunk_permits: Semaphore,
    allows_missing: bool,
    /// Whether the gateway knows `Step::PutMany`.
    has_batches: bool,
    faults: RefCell<Faults>,
}

impl<'a> Copier<'a> {
    pub fn new(
        arguments: &'a Restore,
        bucket: &str,
        begun: Begun,
        (repository, source): (&'a Repository, &'a Source),
        totals: &'a Totals,
        workers: usize,
    ) -> Self {
        let (bucket, chunk_permits) = (bucket.to_owned(), Semaphore::new(workers));
        let (endpoint, allows_missing, faults) = (&arguments.endpoint, arguments.allow_missing, RefCell::default());
        Self {
            endpoint,
            bucket,
            begun,
            repository,
            source,
            totals,
            workers,
            chunk_permits,
            allows_missing,
            has_batches: false,
            faults,
        }
    }

    pub async fn step<T: DeserializeOwned>(&self, step: Step) -> Result<T> {
        api::post(
            self.endpoint,
            |body| routes::restore_step(&self.bucket, body),
            &StepOfRun { run: self.begun.run, step },
        )
        .await
    }

    /// Writes all keys, and returns those whose data the repository lacks.
    pub async fn copy_all(&mut self) -> Result<Faults> {
        self.has_batches = match self.step::<()>(Step::PutMany { versions: Vec::new() }).await {
            Err(error) if status_of(&error) == Some(StatusCode::BAD_REQUEST) => false,
            result => result.map(|()| true)?,
        };
        let (mut after, mut is_enabled) = (self.begun.after.clone(), None);
        loop {
            let keys = self.source.keys_after(after.as_deref())?;
            let Some(last) = keys.last().map(|key| key.name.clone()) else { break };
            self.copy_page(&keys, &mut is_enabled).await?;
            if self.faults.borrow().count() == 0 {
                self.step::<()>(Step::Checkpoint { after: last.clone() }).await?;
            }
            after = Some(last);
        }
        self.set_versioning(self.source.versioning == Versioning::Enabled, &mut is_enabled).await?;
        Ok(self.faults.take())
    }

    /// `is_enabled` is the state that this run has set, if any.
    async fn set_versioning(&self, enabled: bool, is_enabled: &mut Option<bool>) -> Result<()> {
        if self.source.versioning != Versioning::Unversioned && is_enabled.replace(enabled) != Some(enabled) {
            self.step::<()>(Step::SetVersioning { enabled }).await?;
        }
        Ok(())
    }

    async fn copy_page(&self, keys: &[Key], is_enabled: &mut Option<bool>) -> Result<()> {
        let existing: Vec<Existing> = match self.begun.is_resumed {
            true => self.step(Step::Count { keys: keys.iter().map(|key| key.name.clone()).collect() }).await?,
            false => vec![Existing::default(); keys.len()],
        };
        ensure!(existing.len() == keys.len(), "the server did not count the versions of all keys");
        let completions = keys
            .iter()
            .zip(existing)
            .map(|(key, existing)| async move { (key, existing.count, self.complete_newest(key, existing).await) });
        let mut intact = run_all(completions, &self.faults).await?;
        for phase in Phase::ALL {
            if intact.iter().all(|(key, existing)| key.versions_in(phase, *existing).is_empty()) {
                continue;
            }
            self.set_versioning(phase != Phase::Null, is_enabled).await?;
            let (mut batch, mut large) = (Batch::default(), Vec::new());
            for (key, existing) in std::mem::take(&mut intact) {
                let Some(versions) = self.small_versions(&key.name, key.versions_in(phase, existing))? else {
                    large.push((key, existing));
                    continue;
                };
                if let Some(full) = batch.push(versions)? {
                    self.send(full).await?;
                }
                intact.push((key, existing));
            }
            self.send(batch).await?;
            let copies = large.into_iter().map(|(key, existing)| async move {
                (key, existing, self.copy_versions(&key.name, key.versions_in(phase, existing)).await)
            });
            intact.extend(run_all(copies, &self.faults).await?);
        }
        Ok(())
    }

    /// Returns a key's versions for a batch, or `None` if they need steps of their own.
    fn small_versions(&self, key: &str, listed: &[VersionRecord]) -> Result<Option<Vec<NewVersion>>> {
        let is_large = |record: &VersionRecord| matches!(record.body, Body::Manifest(_)) || record.etag.parts.is_some();
        if !self.has_batches || listed.len() > MAX_VERSIONS_OF_KEY || listed.iter().any(is_large) {
            return Ok(None);
        }
        let mut versions = Vec::new();
        for listed in listed {
            let (record, content) = if listed.is_delete_marker() {
                (listed.clone(), Content::DeleteMarker)
            } else {
                let object = self.source.object(key, VersionSelector::Id(listed.version))?;
                let object = object.context("the backup lacks a version that it lists")?;
                (object.record.clone(), Content::Whole(self.source.data_of(object)?))
            };
            if AnnotationSet::of(&record.attributes).is_some() {
                return Ok(None);
            }
            versions.push(NewVersion { key: key.to_owned(), record: self.with_new_owner(record), content });
        }
        Ok(Some(versions))
    }

    async fn send(&self, Batch { versions, .. }: Batch) -> Result<()> {
        let (count, bytes) = (versions.len() as u64, versions.iter().map(|version| version.record.size).sum());
        if count > 0 {
            self.step::<()>(Step::PutMany { versions }).await?;
            self.totals.add(count, bytes);
            self.totals.progress.add(bytes);
        }
        Ok(())
    }

    fn with_new_owner(&self, record: VersionRecord) -> VersionRecord {
        let owner = if record.owner == self.source.entry.owner { self.begun.owner } else { record.owner };
        VersionRecord { owner, ..record }
    }

    /// With `--allow-missing`, records that the repository lacks the data of `what`, and returns `None`.
    fn unless_missing<T>(&self, result: Result<T>, what: impl FnOnce() -> String) -> Result<Option<T>> {
        match result {
            Err(error) if self.allows_missing && error.is::<Fault>() => {
                self.faults.borrow_mut().add(&format!("{}: {error:#}", what()));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Repeats what follows the creation of the key's newest version, in case an earlier run was interrupted there.
    async fn complete_newest(&self, key: &Key, existing: Existing) -> Result<()> {
        let Existing { count, newest, markers, is_newest_marker } = existing;
        let Some(version) = newest else { return Ok(()) };
        let old = count.checked_sub(1).and_then(|at| key.versions.get(at));
        let old = old.context("the bucket has more versions than the backup")?;
        let (modified_ms, lineage) = (old.modified_ms, Lineage::of(old));
        if self.step::<()>(Step::SetLineage { key: key.name.clone(), version, modified_ms, lineage }).await.is_err() {
            // The gateway may be of an older release. Any other failure repeats here.
            self.step::<()>(Step::SetModified { key: key.name.clone(), version, modified_ms }).await?;
        }
        for _ in key.versions.iter().take(count).filter(|old| old.is_delete_marker()).count()..markers {
            self.faults.borrow_mut().add(&format!("key {:?}: an earlier run left out a version", key.name));
        }
        if is_newest_marker { Ok(()) } else { self.copy_annotations(&key.name, old.version, version).await }
    }

    async fn copy_versions(&self, key: &str, versions: &[VersionRecord]) -> Result<()> {
        for listed in versions {
            let copied = Box::pin(self.copy_version(key, listed)).await;
            if self.unless_missing(copied, || format!("key {key:?}, version {}", version_name(listed)))?.is_some() {
                self.totals.add(1, listed.size);
            } else if self.source.versioning != Versioning::Unversioned {
                // Without a marker, an older version could pass for the current one, and a later run would miscount.
                Box::pin(self.copy_version(key, &VersionRecord { body: Body::DeleteMarker, ..listed.clone() })).await?;
            }
        }
        Ok(())
    }

    async fn copy_version(&self, key: &str, listed: &VersionRecord) -> Result<()> {
        let (record, parts) = match listed.is_delete_marker() {
            true => (listed.clone(), Vec::new()),
            false => self.source.version(key, listed.version)?,
        };
        let record = self.with_new_owner(record);
        let content = if record.is_delete_marker() {
            Content::DeleteMarker
        } else if parts.is_empty() {
            Content::Whole(self.upload(self.source.data(key, record.version, None)?).await?)
        } else {
            self.copy_parts(key, &record, parts).await?
        };
        let has_annotations = AnnotationSet::of(&record.attributes).is_some();
        let version = self.step(Step::Put { key: key.to_owned(), record: Box::new(record), content }).await?;
        if has_annotations { self.copy_annotations(key, listed.version, version).await } else { Ok(()) }
    }

    async fn copy_parts(&self, key: &str, record: &VersionRecord, parts: Vec<ObjectPart>) -> Result<Content> {
        let (owner, attributes) = (record.owner, Box::new(record.attributes.clone()));
        let upload = self.step(Step::CreateUpload { key: key.to_owned(), owner, attributes }).await?;
        let parts = stream::iter(parts).map(|part| async move {
            let data = self.upload(self.source.data(key, record.version, Some(part.number))?).await?;
            self.step::<NamedPart>(Step::PutPart { key: key.to_owned(), upload, part, data }).await
        });
        Ok(Content::Parts { upload, parts: parts.buffered(CONCURRENT_PARTS).try_collect().await? })
    }

    async fn copy_annotations(&self, key: &str, old: VersionId, version: VersionId) -> Result<()> {
        let mut after = String::new();
        while let Some((name, record, data)) = self.source.annotation_after(key, old, after)? {
            after = name.clone();
            let data = self.unless_missing(self.upload(data).await, || format!("key {key:?}, annotation {name:?}"))?;
            let Some(data) = data else { continue };
            let (key, record) = (key.to_owned(), Box::new(record));
            self.step::<()>(Step::Annotate { key, version, name, record, data }).await?;
        }
        Ok(())
    }

    /// Stores the chunks that `data` lists in the cluster, and returns it.
    async fn upload(&self, data: Data) -> Result<Data> {
        match &data {
            Data::Empty => {}
            Data::Inline(bytes) => self.totals.progress.add(bytes.len() as u64),
            Data::Chunks(chunks) => {
                let ids = chunks.iter().map(|chunk| Ok(ChunkId { group: self.begun.group, hash: chunk.hash }));
                stream::iter(ids).try_for_each_concurrent(self.workers, |id| self.upload_chunk(id)).await?;
            }
        }
        Ok(data)
    }

    async fn upload_chunk(&self, id: ChunkId) -> Result<()> {
        let _permit = self.chunk_permits.acquire().await?;
        let bytes = self.repository.read_chunk(&id.hash).await?;
        api::put_chunk(self.endpoint, id, bytes.clone()).await?;
        self.totals.progress.add(bytes.len() as u64);
        Ok(())
    }
}

/// Runs the work of many keys, each of which passes on the number of versions that existed before this run. Returns the
/// keys that succeeded. The others must get no newer version, which would take the place of the missing one.
async fn run_all<'k>(
    work: impl Iterator<Item = impl Future<Output = (&'k Key, usize, Result<()>)>>,
    faults: &RefCell<Faults>,
) -> Result<Vec<(&'k Key, usize)>> {
    let (mut results, mut intact) = (stream::iter(work).buffer_unordered(CONCURRENT_KEYS), Vec::new());
    while let Some((key, existing, result)) = results.next().await {
        match result.with_context(|| format!("key {:?}", key.name)) {
            Ok(()) => intact.push((key, existing)),
            Err(error) => faults.borrow_mut().add_if_of_repository(error)?,
        }
    }
    Ok(intact)
}
