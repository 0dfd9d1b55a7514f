//! Compares MinIO's directories with a cluster that clients may have used since the import.
//!
//! An audit never adds or deletes a version, so it cannot bring back what a client has deleted or overwritten. A repair
//! only replaces the bytes of a copy that claims, by its ETag or its time, to have those of its original.

mod background;
mod command;

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::Result;
use cairn_cli_common::store::{RemoteStore, s3_error_code};
use cairn_cli_minio_disks::Evidence;
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::runtime;
use futures::TryStreamExt;
use parking_lot::Mutex;

pub use self::background::{BackgroundRepair, RepairProgress};
pub(super) use self::command::run_command;
use super::content::{CheckDepth, CopyVerdict};
use super::copy::BucketPair;
use super::counts::ImportTotals;
use super::list::{ImportListOptions, RemoteVersion, list_source_and_target};
use super::matching::{VersionCopies, find_copies};
use super::stores::ImportSource;

/// How many objects a status names. Each is also a failure, and all failures are logged.
const MAX_NAMED_OBJECTS: usize = 20;

const WRONG_CAUSE: &str = "the copy has wrong bytes; run `cairn import repair` with the same directories";
const INCOMPARABLE_CAUSE: &str = "it is in Cairn, but only MinIO can read the original; compare them with `cairn import \
                                  minio URL --report FILE --read-all`, and then give it up";
const SAME_SIZE_DETAIL: &str = "; Cairn has other bytes of the same size under this key, which may be a client's copy of \
                                a wrong import, so check those before you give it up";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AuditMode {
    /// Reads the copy of every version, and names those that are missing or wrong.
    Verify,
    /// Corrects the copies that were written in parts. Any other one had to match its MD5 to be stored.
    Repair,
}

struct Audit {
    mode: AuditMode,
    workers: usize,
    /// `None` for that of a client's request.
    priority: Option<IoPriority>,
    counts: ImportTotals,
    /// The versions whose copies were found right, or were repaired.
    matching: AtomicU64,
    missing: AtomicU64,
    /// The wrong copies that remain.
    wrong: Mutex<NamedVersions>,
}

/// A number of versions, and the first of their objects.
#[derive(Debug, Clone, Default)]
pub struct NamedVersions {
    pub count: u64,
    pub first_names: Vec<String>,
}

impl NamedVersions {
    fn add(&mut self, name: String) {
        self.count += 1;
        if self.first_names.len() < MAX_NAMED_OBJECTS && !self.first_names.contains(&name) {
            self.first_names.push(name);
        }
    }
}

impl Audit {
    fn new(mode: AuditMode, workers: usize, priority: Option<IoPriority>, counts: ImportTotals) -> Arc<Self> {
        let [matching, missing] = Default::default();
        Arc::new(Self { mode, workers, priority, counts, matching, missing, wrong: Mutex::default() })
    }

    /// Audits these buckets. A failure is counted, and does not stop the others.
    async fn run(self: &Arc<Self>, source: &ImportSource, target: &Arc<RemoteStore>, buckets: &[String]) {
        for bucket in buckets {
            self.counts.buckets.fetch_add(1, Relaxed);
            if let Err(error) = self.audit_bucket(source, target, bucket).await {
                self.counts.record_missing(bucket, "", &format!("{error:#}"));
            }
        }
    }

    async fn audit_bucket(
        self: &Arc<Self>,
        source: &ImportSource,
        target: &Arc<RemoteStore>,
        bucket: &str,
    ) -> Result<()> {
        let target_exists = match target.probe_bucket(bucket).await {
            Err(error) if s3_error_code(&error) == Some("NoSuchBucket") => false,
            result => result.map(|_| true)?,
        };
        match (target_exists, self.mode) {
            (true, _) => {}
            (false, AuditMode::Repair) => return Ok(()),
            (false, AuditMode::Verify) => anyhow::bail!("the bucket is only in MinIO"),
        }
        let pair = BucketPair::probe_existing(source, target, bucket, &self.counts).await?;
        let keys = list_source_and_target(&pair, ImportListOptions::default()).await?;
        // Tasks let the hashing use all cores.
        let audits = keys.map_ok(|(key, versions, target_versions)| {
            let (audit, pair) = (self.clone(), pair.clone());
            let work = async move { audit.audit_key(&pair, &key, &versions, &target_versions).await };
            let work = IoPriority::scope_optional(self.priority, Box::pin(work));
            async move { anyhow::Ok(runtime::spawn(work).await?) }
        });
        let mut audits = pin!(audits.try_buffer_unordered(self.workers));
        while audits.try_next().await?.is_some() {}
        Ok(())
    }

    async fn audit_key(
        &self,
        pair: &BucketPair,
        key: &str,
        versions: &[RemoteVersion],
        target_versions: &[RemoteVersion],
    ) {
        self.counts.keys.fetch_add(u64::from(!versions.is_empty()), Relaxed);
        let matches = find_copies(versions, target_versions);
        let matched_ids: HashSet<_> = matches.iter().flat_map(|found| &found.copies).map(|copy| &copy.id).collect();
        for VersionCopies { version, copies } in &matches {
            let mut has_copy = false;
            for copy in copies.iter().filter(|copy| self.mode == AuditMode::Verify || copy.etag.contains('-')) {
                has_copy |= self.audit_copy(pair, key, version, copy).await;
            }
            if self.mode == AuditMode::Verify && !has_copy {
                let is_candidate = |other: &&RemoteVersion| {
                    !other.is_marker && other.size == version.size && !matched_ids.contains(&other.id)
                };
                self.audit_missing_version(pair, key, version, target_versions.iter().rfind(is_candidate)).await;
            }
        }
        let is_hidden = target_versions.last().is_some_and(|newest| newest.is_marker)
            && versions.last().is_some_and(|newest| !newest.is_marker)
            && matches.last().is_some_and(|newest| !newest.copies.is_empty());
        if self.mode == AuditMode::Verify && is_hidden {
            self.counts.record_problem(format!("{}/{key}: it is in Cairn, but below a delete marker", pair.bucket));
        }
    }

    /// Returns whether the copy still exists, and is one of `version`.
    async fn audit_copy(&self, pair: &BucketPair, key: &str, version: &RemoteVersion, copy: &RemoteVersion) -> bool {
        let depth = if self.mode == AuditMode::Verify { CheckDepth::Bytes } else { CheckDepth::Digests };
        let record_unchecked =
            |cause: &str| self.counts.record_missing(&pair.bucket, key, &format!("version {}: {cause}", copy.id));
        match (pair.check_copy(key, version, copy, depth).await, self.mode) {
            (Ok(CopyVerdict::NoCopy), _) => return false,
            (Ok(CopyVerdict::Matches(evidence)), _) => self.record_match(evidence),
            (Ok(CopyVerdict::Incomparable), AuditMode::Repair) => {}
            (Ok(CopyVerdict::Incomparable), AuditMode::Verify) => record_unchecked(INCOMPARABLE_CAUSE),
            (Ok(CopyVerdict::Wrong), AuditMode::Verify) => self.record_wrong_copy(pair, key, copy, WRONG_CAUSE),
            (Ok(CopyVerdict::Wrong), AuditMode::Repair) => match pair.repair_copy(key, version, copy).await {
                Ok(true) => self.counts.record_repair(&pair.bucket, key, &copy.id),
                Ok(false) => return false,
                Err(error) => self.record_wrong_copy(pair, key, copy, &format!("{error:#}")),
            },
            (Err(error), _) => record_unchecked(&format!("{error:#}")),
        }
        true
    }

    fn record_match(&self, evidence: Evidence) {
        self.matching.fetch_add(1, Relaxed);
        self.counts.evidence.lock().add(evidence);
    }

    /// A wrong copy cannot be given up, because Cairn would go on serving it.
    fn record_wrong_copy(&self, pair: &BucketPair, key: &str, copy: &RemoteVersion, cause: &str) {
        self.wrong.lock().add(format!("{}/{key}", pair.bucket));
        self.counts.record_failure(format!("{}/{key}: version {}: {cause}", pair.bucket, copy.id));
    }

    /// `same_size` is a version that a client has written under the key. A copy of an object onto itself is one, and has
    /// another ETag.
    async fn audit_missing_version(
        &self,
        pair: &BucketPair,
        key: &str,
        version: &RemoteVersion,
        same_size: Option<&RemoteVersion>,
    ) {
        let readable = match &pair.disks {
            Some(disks) => disks.check_readable(&pair.bucket, key, &version.id, false).await,
            None => Ok(()),
        };
        let detail = match (readable, same_size) {
            (Err(error), _) => format!(", and {error:#}"),
            (Ok(()), None) => String::new(),
            (Ok(()), Some(other)) => match pair.check_copy(key, version, other, CheckDepth::Bytes).await {
                Ok(CopyVerdict::Matches(evidence)) => return self.record_match(evidence),
                _ => SAME_SIZE_DETAIL.to_owned(),
            },
        };
        self.missing.fetch_add(1, Relaxed);
        self.counts.record_missing(&pair.bucket, key, &format!("version {}: it is only in MinIO{detail}", version.id));
    }
}
