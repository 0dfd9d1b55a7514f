//! One run of a bucket's restore: writes the versions that the new bucket lacks, one page of keys at a time.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use cairn_cli_backup::progress::Progress;
use cairn_cli_backup::repository::Repository;
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin::api::restore::wire::{Begun, Content, Data, Existing, Step, StepOfRun};
use cairn_gateway_admin_types::routes;
use cairn_storage::types::{ChunkId, VersionId};
use cairn_storage_api::meta::command::NamedPart;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::query::ObjectPart;
use cairn_storage_api::meta::record::{AnnotationSet, VersionRecord, Versioning};
use futures::{StreamExt, TryStreamExt, stream};
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::plan::{Key, Phase};
use super::source::Source;
use crate::api;
use crate::faults::Faults;

const CONCURRENT_KEYS: usize = 32;
const CONCURRENT_PARTS: usize = 8;
/// The most chunks in memory, for all keys together.
const CONCURRENT_CHUNKS: usize = 12;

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
    chunk_permits: Semaphore,
}

impl<'a> Copier<'a> {
    pub fn new(
        endpoint: &'a Endpoint,
        bucket: &str,
        begun: Begun,
        (repository, source): (&'a Repository, &'a Source),
        totals: &'a Totals,
    ) -> Self {
        let (bucket, chunk_permits) = (bucket.to_owned(), Semaphore::new(CONCURRENT_CHUNKS));
        Self { endpoint, bucket, begun, repository, source, totals, chunk_permits }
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
    pub async fn copy_all(&self) -> Result<Faults> {
        let (mut after, mut faults, mut is_enabled) = (self.begun.after.clone(), Faults::default(), None);
        loop {
            let keys = self.source.keys_after(after.as_deref()).await?;
            let Some(last) = keys.last().map(|key| key.name.clone()) else { break };
            self.copy_page(&keys, &mut is_enabled, &mut faults).await?;
            if faults.count() == 0 {
                self.step::<()>(Step::Checkpoint { after: last.clone() }).await?;
            }
            after = Some(last);
        }
        self.set_versioning(self.source.versioning == Versioning::Enabled, &mut is_enabled).await?;
        Ok(faults)
    }

    /// `is_enabled` is the state that this run has set, if any.
    async fn set_versioning(&self, enabled: bool, is_enabled: &mut Option<bool>) -> Result<()> {
        if self.source.versioning != Versioning::Unversioned && is_enabled.replace(enabled) != Some(enabled) {
            self.step::<()>(Step::SetVersioning { enabled }).await?;
        }
        Ok(())
    }

    async fn copy_page(&self, keys: &[Key], is_enabled: &mut Option<bool>, faults: &mut Faults) -> Result<()> {
        let existing: Vec<Existing> = match self.begun.is_resumed {
            true => self.step(Step::Count { keys: keys.iter().map(|key| key.name.clone()).collect() }).await?,
            false => vec![Existing::default(); keys.len()],
        };
        ensure!(existing.len() == keys.len(), "the server did not count the versions of all keys");
        let completions = keys
            .iter()
            .zip(existing)
            .map(|(key, existing)| async move { (key, existing.count, self.complete_newest(key, existing).await) });
        let mut intact = run_all(completions, faults).await?;
        for phase in Phase::ALL {
            if intact.iter().all(|(key, existing)| key.versions_in(phase, *existing).is_empty()) {
                continue;
            }
            self.set_versioning(phase != Phase::Null, is_enabled).await?;
            let copies = intact.into_iter().map(|(key, existing)| async move {
                (key, existing, self.copy_versions(&key.name, key.versions_in(phase, existing)).await)
            });
            intact = run_all(copies, faults).await?;
        }
        Ok(())
    }

    /// Repeats what follows the creation of the key's newest version, in case an earlier run was interrupted there.
    async fn complete_newest(&self, key: &Key, Existing { count, newest }: Existing) -> Result<()> {
        let Some(version) = newest else { return Ok(()) };
        let old = count.checked_sub(1).and_then(|at| key.versions.get(at));
        let old = old.context("the bucket has more versions than the backup")?;
        let (modified_ms, lineage) = (old.modified_ms, Lineage::of(old));
        if self.step::<()>(Step::SetLineage { key: key.name.clone(), version, modified_ms, lineage }).await.is_err() {
            // The gateway may be of an older release. Any other failure repeats here.
            self.step::<()>(Step::SetModified { key: key.name.clone(), version, modified_ms }).await?;
        }
        self.copy_annotations(&key.name, old.version, version).await
    }

    async fn copy_versions(&self, key: &str, versions: &[VersionRecord]) -> Result<()> {
        for listed in versions {
            Box::pin(self.copy_version(key, listed)).await?;
            self.totals.versions.fetch_add(1, Ordering::Relaxed);
            self.totals.bytes.fetch_add(listed.size, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn copy_version(&self, key: &str, listed: &VersionRecord) -> Result<()> {
        let (mut record, parts) = match listed.is_delete_marker() {
            true => (listed.clone(), Vec::new()),
            false => self.source.version(key, listed.version).await?,
        };
        if record.owner == self.source.entry.owner {
            record.owner = self.begun.owner;
        }
        let content = if record.is_delete_marker() {
            Content::DeleteMarker
        } else if parts.is_empty() {
            Content::Whole(self.upload(self.source.data(key, record.version, None).await?).await?)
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
            let data = self.upload(self.source.data(key, record.version, Some(part.number)).await?).await?;
            self.step::<NamedPart>(Step::PutPart { key: key.to_owned(), upload, part, data }).await
        });
        Ok(Content::Parts { upload, parts: parts.buffered(CONCURRENT_PARTS).try_collect().await? })
    }

    async fn copy_annotations(&self, key: &str, old: VersionId, version: VersionId) -> Result<()> {
        let mut after = String::new();
        while let Some((name, record, data)) = self.source.annotation_after(key, old, after).await? {
            after = name.clone();
            let (key, record, data) = (key.to_owned(), Box::new(record), self.upload(data).await?);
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
                stream::iter(ids).try_for_each_concurrent(CONCURRENT_CHUNKS, |id| self.upload_chunk(id)).await?;
            }
        }
        Ok(data)
    }

    async fn upload_chunk(&self, id: ChunkId) -> Result<()> {
        let _permit = self.chunk_permits.acquire().await?;
        let bytes = self.repository.read_chunk(&id.hash).await?;
        api::put_chunk(self.endpoint, id, &bytes).await?;
        self.totals.progress.add(bytes.len() as u64);
        Ok(())
    }
}

/// Runs the work of many keys, each of which passes on the number of versions that existed before this run. Returns the
/// keys that succeeded. The others must get no newer version, which would take the place of the missing one.
async fn run_all<'k>(
    work: impl Iterator<Item = impl Future<Output = (&'k Key, usize, Result<()>)>>,
    faults: &mut Faults,
) -> Result<Vec<(&'k Key, usize)>> {
    let (mut results, mut intact) = (stream::iter(work).buffer_unordered(CONCURRENT_KEYS), Vec::new());
    while let Some((key, existing, result)) = results.next().await {
        match result.with_context(|| format!("key {:?}", key.name)) {
            Ok(()) => intact.push((key, existing)),
            Err(error) => faults.add_if_of_repository(error)?,
        }
    }
    Ok(intact)
}
