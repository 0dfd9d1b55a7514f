//! One run of a bucket's restore: writes the versions that the new bucket lacks, one page of keys at a time.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use cairn_cli_backup::contents::s3_version_id;
use cairn_cli_backup::progress::ByteProgress;
use cairn_cli_backup::repository::{Repository, RepositoryFault};
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_gateway_admin_types::routes;
use cairn_gateway_maintenance::restore::wire::{
    BeginRestoreResponse, BucketRestoreStep, ExistingVersions, RestoreContent, RestoreData, RestoreStepRequest,
    RestoreVersion,
};
use cairn_storage::types::{ChunkId, VersionId};
use cairn_storage_api::meta::command::CompletedPartRef;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::query::ObjectPart;
use cairn_storage_api::meta::record::{AnnotationSet, StoredBody, VersionRecord, VersionSelector, Versioning};
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::batch::{MAX_VERSIONS_PER_KEY, RestoreVersionBatch};
use super::plan::VersionWritePhase;
use crate::api;
use crate::arguments::RestoreArgs;
use crate::faults::RestoreProblemList;
use crate::source::{BackupBucket, BackupKeyVersions};

const CONCURRENT_KEYS: usize = 32;
const CONCURRENT_PARTS: usize = 8;

/// What all runs of this process have written.
pub struct BucketRestoreTotals {
    versions: AtomicU64,
    bytes: AtomicU64,
    progress: ByteProgress,
}

impl BucketRestoreTotals {
    pub fn new() -> Self {
        Self { versions: AtomicU64::new(0), bytes: AtomicU64::new(0), progress: ByteProgress::new("Restoring", None) }
    }

    fn add(&self, versions: u64, bytes: u64) {
        self.versions.fetch_add(versions, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the number of versions and delete markers.
    pub fn versions(&self) -> u64 {
        self.versions.load(Ordering::Relaxed)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

pub struct BucketRestorer<'a> {
    endpoint: &'a AdminEndpoint,
    bucket: String,
    restore_run: BeginRestoreResponse,
    repository: &'a Repository,
    source: &'a BackupBucket,
    totals: &'a BucketRestoreTotals,
    /// The most chunks in memory, for all keys together.
    workers: usize,
    chunk_permits: Semaphore,
    allows_missing: bool,
    /// Whether the gateway knows `BucketRestoreStep::PutMany`.
    has_batches: bool,
    faults: RefCell<RestoreProblemList>,
}

impl<'a> BucketRestorer<'a> {
    pub fn new(
        arguments: &'a RestoreArgs,
        bucket: &str,
        restore_run: BeginRestoreResponse,
        repository: &'a Repository,
        source: &'a BackupBucket,
        totals: &'a BucketRestoreTotals,
        workers: usize,
    ) -> Self {
        let bucket = bucket.to_owned();
        let chunk_permits = Semaphore::new(workers);
        let endpoint = &arguments.endpoint;
        let allows_missing = arguments.allow_missing;
        let faults = RefCell::default();
        Self {
            endpoint,
            bucket,
            restore_run,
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

    pub async fn send_step<T: DeserializeOwned>(&self, step: BucketRestoreStep) -> Result<T> {
        api::post_restore_request(
            self.endpoint,
            |body| routes::restore_step(&self.bucket, body),
            &RestoreStepRequest { run: self.restore_run.run, step },
        )
        .await
    }

    /// Writes all keys, and returns those whose data the repository lacks.
    pub async fn copy_all(&mut self) -> Result<RestoreProblemList> {
        self.has_batches = match self.send_step::<()>(BucketRestoreStep::PutMany { versions: Vec::new() }).await {
            Err(error) if error_status(&error) == Some(StatusCode::BAD_REQUEST) => false,
            result => result.map(|()| true)?,
        };
        let mut after = self.restore_run.after.clone();
        let mut versioning_state = None;
        loop {
            let keys = self.source.list_keys_after(after.as_deref())?;
            let Some(last) = keys.last().map(|key| key.name.clone()) else { break };
            self.copy_page(&keys, &mut versioning_state).await?;
            if self.faults.borrow().count() == 0 {
                self.send_step::<()>(BucketRestoreStep::Checkpoint { after: last.clone() }).await?;
            }
            after = Some(last);
        }
        self.set_versioning_if_needed(self.source.versioning == Versioning::Enabled, &mut versioning_state).await?;
        Ok(self.faults.take())
    }

    /// `versioning_state` is the state that this run has set, if any.
    async fn set_versioning_if_needed(&self, enabled: bool, versioning_state: &mut Option<bool>) -> Result<()> {
        if self.source.versioning != Versioning::Unversioned && versioning_state.replace(enabled) != Some(enabled) {
            self.send_step::<()>(BucketRestoreStep::SetVersioning { enabled }).await?;
        }
        Ok(())
    }

    async fn copy_page(&self, keys: &[BackupKeyVersions], versioning_state: &mut Option<bool>) -> Result<()> {
        let existing: Vec<ExistingVersions> = match self.restore_run.is_resumed {
            true => {
                self.send_step(BucketRestoreStep::Count { keys: keys.iter().map(|key| key.name.clone()).collect() })
                    .await?
            }
            false => vec![ExistingVersions::default(); keys.len()],
        };
        ensure!(existing.len() == keys.len(), "the server did not count the versions of all keys");
        let completions = keys.iter().zip(existing).map(|(key, existing)| async move {
            (key, existing.count, self.complete_newest_version(key, existing).await)
        });
        let mut intact_keys = run_and_keep_intact_keys(completions, &self.faults).await?;
        for phase in VersionWritePhase::ALL {
            if intact_keys.iter().all(|(key, existing)| key.versions_to_write(phase, *existing).is_empty()) {
                continue;
            }
            self.set_versioning_if_needed(phase != VersionWritePhase::Null, versioning_state).await?;
            let mut batch = RestoreVersionBatch::default();
            let mut large_keys = Vec::new();
            for (key, existing) in std::mem::take(&mut intact_keys) {
                let Some(versions) = self.batchable_versions(&key.name, key.versions_to_write(phase, existing))? else {
                    large_keys.push((key, existing));
                    continue;
                };
                if let Some(full_batch) = batch.push_and_take_if_full(versions)? {
                    self.send_batch(full_batch).await?;
                }
                intact_keys.push((key, existing));
            }
            self.send_batch(batch).await?;
            let copies = large_keys.into_iter().map(|(key, existing)| async move {
                (key, existing, self.copy_versions(&key.name, key.versions_to_write(phase, existing)).await)
            });
            intact_keys.extend(run_and_keep_intact_keys(copies, &self.faults).await?);
        }
        Ok(())
    }

    /// Returns a key's versions for a batch, or `None` if they need steps of their own.
    fn batchable_versions(&self, key: &str, listed: &[VersionRecord]) -> Result<Option<Vec<RestoreVersion>>> {
        let is_large =
            |record: &VersionRecord| matches!(record.body, StoredBody::Manifest(_)) || record.etag.parts.is_some();
        if !self.has_batches || listed.len() > MAX_VERSIONS_PER_KEY || listed.iter().any(is_large) {
            return Ok(None);
        }
        let mut versions = Vec::new();
        for listed in listed {
            let (record, content) = if listed.is_delete_marker() {
                (listed.clone(), RestoreContent::DeleteMarker)
            } else {
                let object = self.source.find_object(key, VersionSelector::Id(listed.version))?;
                let object = object.context("the backup lacks a version that it lists")?;
                (object.record.clone(), RestoreContent::Whole(self.source.resolve_stored_data(object)?))
            };
            if AnnotationSet::from_attributes(&record.attributes).is_some() {
                return Ok(None);
            }
            versions.push(RestoreVersion {
                key: key.to_owned(),
                record: self.with_bucket_owner_remapped(record),
                content,
            });
        }
        Ok(Some(versions))
    }

    async fn send_batch(&self, RestoreVersionBatch { versions, .. }: RestoreVersionBatch) -> Result<()> {
        let count = versions.len() as u64;
        let bytes = versions.iter().map(|version| version.record.size).sum();
        if count > 0 {
            self.send_step::<()>(BucketRestoreStep::PutMany { versions }).await?;
            self.totals.add(count, bytes);
            self.totals.progress.add_bytes(bytes);
        }
        Ok(())
    }

    fn with_bucket_owner_remapped(&self, record: VersionRecord) -> VersionRecord {
        let owner = if record.owner == self.source.entry.owner { self.restore_run.owner } else { record.owner };
        VersionRecord { owner, ..record }
    }

    /// With `--allow-missing`, records that the repository lacks the data of `describe`, and returns `None`.
    fn record_missing_data_if_allowed<T>(
        &self,
        result: Result<T>,
        describe: impl FnOnce() -> String,
    ) -> Result<Option<T>> {
        match result {
            Err(error) if self.allows_missing && error.is::<RepositoryFault>() => {
                self.faults.borrow_mut().add(&format!("{}: {error:#}", describe()));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Repeats what follows the creation of the key's newest version, in case an earlier run was interrupted there.
    async fn complete_newest_version(&self, key: &BackupKeyVersions, existing: ExistingVersions) -> Result<()> {
        let ExistingVersions { count, newest, markers, is_newest_marker } = existing;
        let Some(version) = newest else { return Ok(()) };
        let backup_version = count.checked_sub(1).and_then(|at| key.versions.get(at));
        let backup_version = backup_version.context("the bucket has more versions than the backup")?;
        let modified_ms = backup_version.modified_ms;
        let lineage = Lineage::from_record(backup_version);
        if self
            .send_step::<()>(BucketRestoreStep::SetLineage { key: key.name.clone(), version, modified_ms, lineage })
            .await
            .is_err()
        {
            // The gateway may be of an older release. Any other failure repeats here.
            self.send_step::<()>(BucketRestoreStep::SetModified { key: key.name.clone(), version, modified_ms })
                .await?;
        }
        for _ in
            key.versions.iter().take(count).filter(|backup_version| backup_version.is_delete_marker()).count()..markers
        {
            self.faults.borrow_mut().add(&format!("key {:?}: an earlier run left out a version", key.name));
        }
        if is_newest_marker { Ok(()) } else { self.copy_annotations(&key.name, backup_version.version, version).await }
    }

    async fn copy_versions(&self, key: &str, versions: &[VersionRecord]) -> Result<()> {
        for listed in versions {
            let result = Box::pin(self.copy_version(key, listed)).await;
            if self
                .record_missing_data_if_allowed(result, || format!("key {key:?}, version {}", s3_version_id(listed)))?
                .is_some()
            {
                self.totals.add(1, listed.size);
            } else if self.source.versioning != Versioning::Unversioned {
                // Without a marker, an older version could pass for the current one, and a later run would miscount.
                Box::pin(self.copy_version(key, &VersionRecord { body: StoredBody::DeleteMarker, ..listed.clone() }))
                    .await?;
            }
        }
        Ok(())
    }

    async fn copy_version(&self, key: &str, listed: &VersionRecord) -> Result<()> {
        let (record, parts) = match listed.is_delete_marker() {
            true => (listed.clone(), Vec::new()),
            false => self.source.record_and_parts(key, listed.version)?,
        };
        let record = self.with_bucket_owner_remapped(record);
        let content = if record.is_delete_marker() {
            RestoreContent::DeleteMarker
        } else if parts.is_empty() {
            RestoreContent::Whole(self.upload_chunks(self.source.read_stored_data(key, record.version, None)?).await?)
        } else {
            self.copy_parts(key, &record, parts).await?
        };
        let has_annotations = AnnotationSet::from_attributes(&record.attributes).is_some();
        let version =
            self.send_step(BucketRestoreStep::Put { key: key.to_owned(), record: Box::new(record), content }).await?;
        if has_annotations { self.copy_annotations(key, listed.version, version).await } else { Ok(()) }
    }

    async fn copy_parts(&self, key: &str, record: &VersionRecord, parts: Vec<ObjectPart>) -> Result<RestoreContent> {
        let owner = record.owner;
        let attributes = Box::new(record.attributes.clone());
        let upload = self.send_step(BucketRestoreStep::CreateUpload { key: key.to_owned(), owner, attributes }).await?;
        let parts = stream::iter(parts).map(|part| async move {
            let data =
                self.upload_chunks(self.source.read_stored_data(key, record.version, Some(part.number))?).await?;
            self.send_step::<CompletedPartRef>(BucketRestoreStep::PutPart { key: key.to_owned(), upload, part, data })
                .await
        });
        Ok(RestoreContent::Parts { upload, parts: parts.buffered(CONCURRENT_PARTS).try_collect().await? })
    }

    async fn copy_annotations(&self, key: &str, backup_version: VersionId, version: VersionId) -> Result<()> {
        let mut after = String::new();
        while let Some((name, record, data)) = self.source.annotation_after(key, backup_version, after)? {
            after = name.clone();
            let data = self.record_missing_data_if_allowed(self.upload_chunks(data).await, || {
                format!("key {key:?}, annotation {name:?}")
            })?;
            let Some(data) = data else { continue };
            let key = key.to_owned();
            let record = Box::new(record);
            self.send_step::<()>(BucketRestoreStep::Annotate { key, version, name, record, data }).await?;
        }
        Ok(())
    }

    /// Stores the chunks that `data` lists in the cluster, and returns it.
    async fn upload_chunks(&self, data: RestoreData) -> Result<RestoreData> {
        match &data {
            RestoreData::Empty => {}
            RestoreData::Inline(bytes) => self.totals.progress.add_bytes(bytes.len() as u64),
            RestoreData::Chunks(chunks) => {
                let ids = chunks.iter().map(|chunk| Ok(ChunkId { group: self.restore_run.group, hash: chunk.hash }));
                stream::iter(ids).try_for_each_concurrent(self.workers, |id| self.upload_chunk(id)).await?;
            }
        }
        Ok(data)
    }

    async fn upload_chunk(&self, id: ChunkId) -> Result<()> {
        let _permit = self.chunk_permits.acquire().await?;
        let bytes = self.repository.read_chunk(&id.hash).await?;
        api::put_chunk(self.endpoint, id, bytes.clone()).await?;
        self.totals.progress.add_bytes(bytes.len() as u64);
        Ok(())
    }
}

/// Runs the work of many keys, each of which passes on the number of versions that existed before this run. Returns the
/// keys that succeeded. The others must get no newer version, which would take the place of the missing one.
async fn run_and_keep_intact_keys<'k>(
    work: impl Iterator<Item = impl Future<Output = (&'k BackupKeyVersions, usize, Result<()>)>>,
    faults: &RefCell<RestoreProblemList>,
) -> Result<Vec<(&'k BackupKeyVersions, usize)>> {
    let mut results = stream::iter(work).buffer_unordered(CONCURRENT_KEYS);
    let mut intact_keys = Vec::new();
    while let Some((key, existing, result)) = results.next().await {
        match result.with_context(|| format!("key {:?}", key.name)) {
            Ok(()) => intact_keys.push((key, existing)),
            Err(error) => faults.borrow_mut().add_repository_fault_or_propagate(error)?,
        }
    }
    Ok(intact_keys)
}
