//! Imports the objects of one bucket: compares both listings, and copies, updates or deletes each key that differs.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use cairn_cli_common::store::{RemoteRequest, error_status, is_throttled, s3_error_code};
use cairn_gateway_protocol::lineage::LINEAGE_HEADER;
use cairn_gateway_remote::plan::{KeyCopyPlan, is_copy_of_version, pair_with_copies, plan_key_copy};
use futures::TryStreamExt;
use http::{Method, header};
use indicatif::{HumanBytes, HumanCount, ProgressBar};
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

use super::copy::{BucketPair, OverwriteGuard};
use super::counts::ImportTotals;
use super::disks::UNREADABLE_CODE;
use super::dry_run::ImportAction;
use super::list::{ImportListOptions, RemoteVersion, list_source_and_target, source_still_lists};
use super::preserve::without_outranked_lineages;
use super::repair::DamagedCopies;
use super::{preserve, unchanged};

/// Maximum attempts to copy a version that fails, or is replaced while it is read.
const MAX_COPY_ATTEMPTS: u32 = 4;

/// After this many failures, a scan checks that both stores still respond. Otherwise every key that is already listed
/// would use up its retries against a store that is down.
const FAILURES_PER_PROBE: u64 = 16;

/// The import of one bucket's objects.
#[derive(Clone)]
pub(super) struct BucketImport {
    pub pair: BucketPair,
    pub list_options: ImportListOptions,
    pub counts: Arc<ImportTotals>,
    pub overwrite: bool,
    pub delete: bool,
    pub quick: bool,
    pub repair: bool,
    /// Whether no client has reached the target yet, so that all its versions come from this import.
    pub owns_target: bool,
    /// False if each version that is written to the target replaces the one before.
    pub target_keeps_versions: bool,
    pub worker_permits: Arc<Semaphore>,
}

impl BucketImport {
    /// Scans the source and the target together, in key order, and waits for all copies to finish.
    pub async fn import_objects(&self, bar: &ProgressBar) -> Result<()> {
        let mut copy_tasks = JoinSet::new();
        let scan_result = self.scan_and_spawn_copies(bar, &mut copy_tasks).await;
        while let Some(join_result) = copy_tasks.join_next().await {
            self.record_if_panicked(join_result);
        }
        scan_result
    }

    /// Calls [`ImportTotals::record_if_dry_run`] for an object of this bucket.
    pub fn record_if_dry_run(&self, action: ImportAction, key: &str) -> bool {
        self.counts.record_if_dry_run(action, || format!("{}/{key}", self.pair.bucket))
    }

    /// Counts a copy task that panicked as a failure.
    fn record_if_panicked(&self, join_result: Result<(), JoinError>) {
        if let Err(error) = join_result {
            self.counts.record_failure(format!("{}: {error}", self.pair.bucket));
        }
    }

    async fn scan_and_spawn_copies(&self, bar: &ProgressBar, copy_tasks: &mut JoinSet<()>) -> Result<()> {
        let bucket = &self.pair.bucket;
        bar.set_message(format!("{bucket}: listing"));
        let mut listing = pin!(list_source_and_target(&self.pair, self.list_options).await?);
        let mut failed_at_probe = self.counts.failed.load(Relaxed);
        while let Some((key, versions, target_versions)) = listing.try_next().await? {
            let failed = self.counts.failed.load(Relaxed);
            if failed >= failed_at_probe + FAILURES_PER_PROBE {
                self.pair.check_reachable().await?;
                failed_at_probe = failed;
            }
            if !self.repair && unchanged::is_key_known_unchanged(&versions, &target_versions, self.quick) {
                self.counts.keys.fetch_add(1, Relaxed);
                self.counts.unchanged.fetch_add(1, Relaxed);
            } else if self.counts.is_given_up(bucket, &key) {
                self.counts.keys.fetch_add(u64::from(!versions.is_empty()), Relaxed);
                if without_copy(&versions, &target_versions).next().is_some() {
                    self.counts.record_missing(bucket, &key, "it is left in the source");
                }
            } else {
                let permit = self.worker_permits.clone().acquire_owned().await?;
                let bucket_import = self.clone();
                copy_tasks.spawn(async move {
                    let target_versions =
                        Box::pin(bucket_import.repair_wrong_copies(&key, &versions, target_versions)).await;
                    let readable = bucket_import.record_and_remove_unreadable(&key, versions, target_versions).await;
                    if let Some((versions, target_versions)) = readable {
                        Box::pin(bucket_import.import_key(&key, &versions, &target_versions)).await;
                    }
                    drop(permit);
                });
            }
            while let Some(join_result) = copy_tasks.try_join_next() {
                self.record_if_panicked(join_result);
            }
            let keys = self.counts.keys.load(Relaxed);
            let bytes = self.counts.bytes.load(Relaxed);
            bar.set_message(format!("{bucket}: {} keys, {} copied", HumanCount(keys), HumanBytes(bytes)));
        }
        Ok(())
    }

    async fn import_key(&self, key: &str, versions: &[RemoteVersion], target_versions: &[RemoteVersion]) {
        let counts = &self.counts;
        if versions.is_empty() {
            if target_versions.last().is_none_or(|newest| newest.is_marker) {
                return;
            }
            if !self.delete {
                counts.only_in_target.fetch_add(1, Relaxed);
            } else if let Err(error) = self.delete_from_target(key, target_versions).await {
                counts.record_failure(format!("{}/{key}: {error:#}", self.pair.bucket));
            }
            return;
        }
        counts.keys.fetch_add(1, Relaxed);
        let comparable_copies = &Box::pin(self.match_copies_and_adopt_etags(key, versions, target_versions)).await;
        let first = match plan_key_copy(versions, comparable_copies, self.overwrite) {
            KeyCopyPlan::UpToDate => versions.len(),
            KeyCopyPlan::CopyFrom(first)
                if self.overwrite || !preserve::is_newer_in_target(versions, target_versions) =>
            {
                first
            }
            KeyCopyPlan::CopyFrom(_) | KeyCopyPlan::TargetIsNewer => {
                counts.newer_in_target.fetch_add(1, Relaxed);
                let cause = "it is newer in the target; see --overwrite";
                return match without_copy(versions, comparable_copies).next() {
                    Some(_) => counts.record_missing(&self.pair.bucket, key, &format!("{cause} and --give-up")),
                    None => counts.record_problem(format!("{}/{key}: {cause}", self.pair.bucket)),
                };
            }
        };
        self.record_versions_left_behind(key, versions, first, comparable_copies);
        let damage = match self.repair {
            true => self.read_copies_and_record_damage(key, &versions[..first], comparable_copies).await,
            false => DamagedCopies::default(),
        };
        if first == versions.len() && !damage.has_damage {
            counts.unchanged.fetch_add(1, Relaxed);
        }
        let already_copied = &versions[..if self.quick { 0 } else { first }];
        let first = damage.first_index_to_recopy().unwrap_or(first);
        let copies_by_id: HashMap<_, _> = target_versions.iter().map(|copy| (&copy.id, copy)).collect();
        for (number, (version, copy)) in
            (1..=first).zip(already_copied.iter().zip(pair_with_copies(already_copied, comparable_copies)))
        {
            if let Some(copy) = copy.filter(|copy| !version.is_marker && is_copy_of_version(version, copy))
                && let Some(copy) = copies_by_id.get(&copy.id)
                && !unchanged::is_version_known_unchanged(version, copy)
                && let Err(error) = self.sync_or_report_attributes(key, version, copy, number == versions.len()).await
            {
                counts.record_failure(format!("{}/{key}: {error:#}", self.pair.bucket));
            }
        }
        if first < versions.len() {
            self.record_if_dry_run(ImportAction::Copy, key);
        }
        let mut guard = if self.overwrite { None } else { OverwriteGuard::for_target_versions(target_versions) };
        for version in &without_outranked_lineages(&versions[first..], target_versions) {
            let copy_result = match counts.dry_run_plan {
                Some(_) => Ok(Some(version.size)),
                None => self.copy_with_retries(key, version, &mut guard).await,
            };
            match copy_result {
                Ok(None) => {}
                Ok(Some(size)) => {
                    counts.copied.fetch_add(1, Relaxed);
                    counts.bytes.fetch_add(size, Relaxed);
                }
                Err(error) => return counts.record_missing(&self.pair.bucket, key, &format!("{error:#}")),
            }
        }
        if let Err(error) = Box::pin(self.import_annotations(key, versions, if self.quick { first } else { 0 })).await {
            counts.record_missing(&self.pair.bucket, key, &format!("{error:#}"));
        }
        if let Err(error) = self.verify_and_count_repairs(key, versions, &damage).await {
            counts.record_failure(format!("{}/{key}: {error:#}", self.pair.bucket));
        }
    }

    pub fn record_missing_version(&self, key: &str, version: &RemoteVersion, cause: &str) {
        self.counts.record_missing(&self.pair.bucket, key, &format!("version {}: {cause}", version.id));
    }

    /// Records the versions that the target still lacks once those from index `first` on are copied.
    fn record_versions_left_behind(
        &self,
        key: &str,
        versions: &[RemoteVersion],
        first: usize,
        copies: &[RemoteVersion],
    ) {
        let (left_behind, copies, cause) = match (self.target_keeps_versions, &self.pair.disks) {
            (false, _) => (
                &versions[..versions.len() - 1],
                &[][..],
                "the target keeps only a key's newest version; enable its versioning",
            ),
            (true, Some(_)) => (
                &versions[..first],
                copies,
                "the target lacks it, but has later versions; --overwrite copies them all again",
            ),
            (true, None) => (
                &versions[..first],
                copies,
                "the target lacks it, but has later versions; delete those and repeat the import, or see --give-up",
            ),
        };
        without_copy(left_behind, copies).for_each(|version| self.record_missing_version(key, version, cause));
    }

    /// Deletes from the target an object key that the source did not list. First checks that the source lacks the
    /// object, because an out-of-order listing may still include the key later.
    async fn delete_from_target(&self, key: &str, target_versions: &[RemoteVersion]) -> Result<()> {
        ensure!(
            !self.pair.probe_exists_in_source(key).await?,
            "the source has it but did not list it, so it is not deleted"
        );
        // This marker has no original, so it gets the time of the deletion.
        let marker = RemoteVersion { is_marker: true, ..RemoteVersion::default() };
        if !self.record_if_dry_run(ImportAction::Delete, key) {
            self.pair
                .copy_version_or_marker(key, &marker, OverwriteGuard::for_target_versions(target_versions).as_ref())
                .await?;
        }
        self.counts.deleted.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Brings the metadata, tags and locks of `copy` in line with the source's `version`. Without `--overwrite`, only
    /// reports a difference, because it may come from a change in either store.
    async fn sync_or_report_attributes(
        &self,
        key: &str,
        version: &RemoteVersion,
        copy: &RemoteVersion,
        is_newest: bool,
    ) -> Result<()> {
        let target_version = self.pair.target_version(key, &copy.id);
        let (mut desired, current) =
            match self.pair.source_version(key, &version.id).fetch_both_attributes(target_version).await {
                // Deleted since it was listed.
                Err(error)
                    if matches!(s3_error_code(&error), Some("NoSuchKey" | "NoSuchVersion" | "404 Not Found")) =>
                {
                    return Ok(());
                }
                result => result?,
            };
        let mut missing = if self.pair.target_has_locks { Vec::new() } else { desired.remove_and_describe_locks() };
        missing.extend(desired.extras.describe_missing_from(&current.extras));
        missing.extend(self.pair.preservation.missing_from_copy(version, copy));
        // The source was written again with the same bytes. With its old time, the copy would expire too early.
        let is_outdated = is_newest && self.pair.preservation.is_allowed() && copy.modified < version.modified;
        let has_metadata = desired.has_same_metadata(&current) && !is_outdated;
        // If the metadata differs, the version is copied again, and that copy records what is missing.
        if !self.overwrite || has_metadata {
            self.pair.omissions.add_missing_attributes(&self.pair.bucket, key, missing);
        }
        if !self.delete {
            desired.merge_locks_from(&current);
        }
        let difference = desired.first_difference(&current).or(is_outdated.then_some("the source has a later time"));
        let Some(difference) = difference else { return Ok(()) };
        if !self.overwrite {
            self.counts.record_problem(format!("{}/{key}: {difference}; see --overwrite", self.pair.bucket));
            return Ok(());
        }
        ensure!(has_metadata || is_newest, "the metadata of an earlier version differs, and cannot be changed");
        match (self.record_if_dry_run(ImportAction::Update, key), has_metadata) {
            (true, _) => {}
            (false, true) => target_version.update_tags_and_locks(&current, &desired).await?,
            (false, false) => {
                for version in without_outranked_lineages(std::slice::from_ref(version), std::slice::from_ref(copy)) {
                    if self.copy_with_retries(key, &version, &mut None).await?.is_none() {
                        return Ok(());
                    }
                }
            }
        }
        self.counts.updated.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Copies a version and returns its size, or `None` if the source no longer has it. If the source object is
    /// replaced during the read, it is copied again. Otherwise the copy could have the new bytes under the old time,
    /// or the old bytes under a later time and pass as current.
    async fn copy_with_retries(
        &self,
        key: &str,
        version: &RemoteVersion,
        guard: &mut Option<OverwriteGuard>,
    ) -> Result<Option<u64>> {
        let mut version = version.clone();
        for attempt in 1..=MAX_COPY_ATTEMPTS {
            let is_copied = match self.pair.copy_version_or_marker(key, &version, guard.as_ref()).await {
                Ok(updated) => {
                    *guard = updated.filter(|_| guard.is_some());
                    true
                }
                Err(error) => match s3_error_code(&error) {
                    // A HEAD response has no error code.
                    Some("NoSuchKey" | "NoSuchVersion" | "404 Not Found") => {
                        if Box::pin(source_still_lists(&self.pair, key, &version)).await? {
                            return Err(error.context("the source lists this object, but it could not be copied"));
                        }
                        return Ok(None);
                    }
                    // The response to an earlier write may have been lost. A DELETE is retried within one attempt.
                    Some("PreconditionFailed")
                        if (attempt > 1 || version.is_marker)
                            && self.pair.probe_is_current_in_target(key, &version).await =>
                    {
                        *guard = OverwriteGuard::for_target_versions(std::slice::from_ref(&version));
                        true
                    }
                    Some("PreconditionFailed") => {
                        return Err(error.context("the target object was modified during the import"));
                    }
                    Some("AccessDenied" | UNREADABLE_CODE) => return Err(error),
                    _ if attempt == MAX_COPY_ATTEMPTS || is_throttled(&error) => return Err(error),
                    _ => false,
                },
            };
            match (is_copied, self.fetch_replacement_in_source(key, &version).await?) {
                (true, None) => return Ok(Some(version.size)),
                (true, Some(updated)) => version = updated,
                (false, updated) => {
                    version = updated.unwrap_or(version);
                    tokio::time::sleep(Duration::from_millis(500) * attempt).await;
                }
            }
        }
        bail!("the source object keeps changing; run the import again later")
    }

    /// Checks whether an unversioned object or null version was overwritten in the source, and returns its replacement.
    /// Returns `None` if the version is unchanged or gone, or has a version ID of its own.
    async fn fetch_replacement_in_source(&self, key: &str, version: &RemoteVersion) -> Result<Option<RemoteVersion>> {
        if version.is_marker || !matches!(version.id.as_str(), "" | "null") {
            return Ok(None);
        }
        let query = if version.id.is_empty() { Vec::new() } else { vec![("versionId", version.id.clone())] };
        let headers = preserve::lineage_request_headers();
        let request = RemoteRequest { method: Method::HEAD, bucket: &self.pair.bucket, key, query, headers };
        let head = match self.pair.source.send_with_retries(&request, b"").await {
            Ok(head) => head,
            Err(error) => match error_status(&error).map(|status| status.as_u16()) {
                Some(404) => return Ok(None),
                // It has become a delete marker.
                Some(405) => return Ok(Some(RemoteVersion { is_marker: true, ..RemoteVersion::default() })),
                _ => return Err(error),
            },
        };
        let text = |name: &str| head.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let etag = text("etag").trim_matches('"').to_owned();
        if etag == version.etag {
            return Ok(None);
        }
        let size = text("content-length").parse().unwrap_or(version.size);
        let modified = preserve::parse_date_header(head.headers(), &header::LAST_MODIFIED).unwrap_or_default();
        let modified_ms = u64::try_from(modified).unwrap_or_default() * 1000;
        // The replacement is on top by its lineage only if the version that it replaces was.
        let lineage = version.lineage.as_ref().map(|_| text(LINEAGE_HEADER).to_owned());
        Ok(Some(RemoteVersion { etag, size, modified, modified_ms, lineage, ..version.clone() }))
    }
}

/// Returns the objects among `versions` whose bytes none of `copies` has.
fn without_copy<'a>(
    versions: &'a [RemoteVersion],
    copies: &'a [RemoteVersion],
) -> impl Iterator<Item = &'a RemoteVersion> {
    let contents: HashSet<_> =
        copies.iter().filter(|copy| !copy.is_marker).map(|copy| (copy.size, &copy.etag)).collect();
    versions.iter().filter(move |version| {
        !version.is_marker
            && !contents.contains(&(version.size, &version.etag))
            && !copies.iter().any(|copy| is_copy_of_version(version, copy))
    })
}
