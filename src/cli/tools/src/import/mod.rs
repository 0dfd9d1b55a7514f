//! `cairn import`: copies the buckets of another S3 store, which stays online. An import can be interrupted and run
//! again at any time, and does not resend what the target already has.
//!
//! Requests that either store rejects with 429 or `SlowDown` are retried for about three minutes. `--delete` confirms
//! with a HEAD request that the source lacks an object before it deletes the copy.

mod arguments;
mod attributes;
mod buckets;
mod consent;
mod copy;
mod counts;
mod dry_run;
mod export;
mod extras;
mod identities;
mod list;
mod locks;
mod omissions;
mod policy;
mod preserve;
mod recognize;
mod repair;
mod report;
mod seaweedfs;
mod settings;
mod sort;
mod stores;
mod summary;
mod treatment;
mod unchanged;

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::confirm::needs_confirmation;
use cairn_cli_common::json::print_json_or_text;
use cairn_cli_common::store::{RemoteRequest, RemoteStore, StoreProduct, error_status, is_throttled, s3_error_code};
use cairn_gateway_protocol::lineage::LINEAGE_HEADER;
use cairn_gateway_remote::plan::{KeyCopyPlan, is_copy_of_version, pair_with_copies, plan_key_copy};
use futures::TryStreamExt;
use futures::future::BoxFuture;
use http::{Method, StatusCode, header};
use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressStyle};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

pub use self::arguments::ImportArgs;
use self::arguments::{ImportKind, ImportOptions};
use self::copy::{BucketPair, OverwriteGuard};
use self::counts::ImportTotals;
use self::dry_run::{DryRunPlan, ImportAction};
use self::list::{ImportListOptions, RemoteVersion, list_source_and_target, source_still_lists};
use self::preserve::{PreservationSupport, prepare_to_write_on_top};
use self::repair::DamagedCopies;
use self::report::SignedImportReport;
use self::settings::BucketSettingsImporter;

/// Maximum attempts to copy a version that fails, or is replaced while it is read.
const MAX_COPY_ATTEMPTS: u32 = 4;

/// After this many failures, a scan checks that both stores still respond. Otherwise every key that is already listed
/// would use up its retries against a store that is down.
const FAILURES_PER_PROBE: u64 = 16;

/// Describes, for the summary, what no import copies: S3 offers no way to write it, or the import does not read it.
const NEVER_COPIED_NOTE: &str = "the owners of buckets, and the version ids, owners, ACLs and annotations of objects";

const HIDDEN_BY_MINIO_NOTE: &str = "any objects that MinIO hides from listings: while an object `data` exists, it does not list \
                               `data/part-1`; see docs/guide/migration.md";

/// Runs `cairn import`.
///
/// # Errors
/// A store is unreachable or rejects the credentials, or anything could not be imported.
#[inline(never)]
pub fn run(args: ImportArgs) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(args))
}

async fn run_unboxed(args: ImportArgs) -> Result<()> {
    let (options, is_minio) = match args.kind {
        Some(ImportKind::Minio(options)) => (options, true),
        Some(ImportKind::S3(options)) => (options, false),
        None => (args.options, false),
    };
    let ImportOptions { buckets, endpoint, .. } = &options;
    let report = options.report.as_ref().zip(options.signing_key.as_ref());
    let report = report.map(|(path, key)| SignedImportReport::create(path, key, options.read_all)).transpose()?;
    let (source, target) = stores::connect_source_and_target(&options)?;
    let buckets = &buckets::select_for_import(&source, buckets).await?;
    ensure_distinct_stores(&source, &target)?;
    match target.list_bucket_names().await {
        Err(error) if s3_error_code(&error) != Some("AccessDenied") => return Err(error.context(target.endpoint())),
        _ => {}
    }
    let counts =
        Arc::new(ImportTotals { dry_run_plan: options.dry_run.then(DryRunPlan::default), ..ImportTotals::default() });
    counts.omissions.add(NEVER_COPIED_NOTE);
    if !is_minio {
        counts.omissions.add("users, their keys and their policies");
    }
    if options.without_settings {
        counts.omissions.add("the settings of buckets");
    }
    if (options.delete || options.overwrite) && !options.dry_run && needs_confirmation(options.yes) {
        let preview = Arc::new(ImportTotals { dry_run_plan: Some(DryRunPlan::default()), ..ImportTotals::default() });
        let dry_run = ImportOptions { dry_run: true, ..options.clone() };
        import_all(&source, &target, buckets, &dry_run, is_minio, &preview).await?.1.finish_and_clear();
        consent::confirm_if_destructive(&preview, &target.endpoint(), options.overwrite)?;
    }
    let (pairs, bar) = import_all(&source, &target, buckets, &options, is_minio, &counts).await?;
    buckets::report_target_only(&target, buckets, &options, is_minio, &counts).await;
    if is_minio || counts.is_from_minio.load(Relaxed) {
        counts.omissions.add_minio_defaults(&target).await;
    }
    let mut report_totals = None;
    if let Some(mut report) = report {
        for pair in &pairs {
            if let Err(error) = report.compare_bucket(pair, options.workers.into(), &counts, &bar).await {
                counts.record_failure(format!("{}: {error:#}", pair.bucket));
            }
        }
        let summary = json!({ "source": source.endpoint(), "target": target.endpoint(), "buckets": buckets, "with_identities": is_minio });
        report_totals = Some(report.sign_and_save(summary, &counts)?);
    }
    bar.finish_and_clear();
    let mut output = counts.to_json();
    output["compared"] = json!(report_totals);
    output["dry_run"] = json!(options.dry_run);
    if let Some(planned) = &counts.dry_run_plan {
        output["planned"] = json!(planned.lines());
    }
    print_json_or_text(endpoint, &output, || summary::print(&counts, is_minio, options.repair, report_totals.as_ref()));
    let failed = counts.failed.load(Relaxed);
    let verb = if options.dry_run { "would" } else { "could" };
    ensure!(
        failed == 0,
        "{failed} keys, settings, buckets or identities {verb} not be imported, or exist only in the target"
    );
    ensure!(
        report_totals.is_none_or(|report_totals| report_totals.differences == 0),
        "the stores differ; see the report"
    );
    Ok(())
}

/// Imports the identities and buckets. Returns the buckets that did not fail, and the progress line.
async fn import_all(
    source: &Arc<RemoteStore>,
    target: &Arc<RemoteStore>,
    buckets: &[String],
    options: &ImportOptions,
    is_minio: bool,
    counts: &Arc<ImportTotals>,
) -> Result<(Vec<BucketPair>, ProgressBar)> {
    let bar = if options.endpoint.json { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    bar.set_style(ProgressStyle::with_template("{spinner} {elapsed_precise} {msg}")?);
    bar.enable_steady_tick(Duration::from_millis(200));
    // Import identities first, because bucket policies may name users.
    if is_minio && let Err(error) = identities::import(source, target, options, counts).await {
        counts.record_failure(format!("identities: {error:#}"));
    }
    let mut pairs = Vec::new();
    for bucket in buckets {
        counts.buckets.fetch_add(1, Relaxed);
        // A failed bucket does not stop the others.
        match import_bucket(source, target, bucket, options, is_minio, counts, &bar).await {
            Ok(pair) => pairs.push(pair),
            Err(error) => counts.record_failure(format!("{bucket}: {error:#}")),
        }
    }
    Ok((pairs, bar))
}

/// Refuses to import a store into itself, which would report every object as already present.
fn ensure_distinct_stores(source: &RemoteStore, target: &RemoteStore) -> Result<()> {
    let address = |store: &RemoteStore| store.endpoint().replace("//localhost", "//127.0.0.1");
    ensure!(
        address(source) != address(target),
        "the source and the target are both {}; name the target with --alias or --endpoint",
        target.endpoint()
    );
    Ok(())
}

/// Imports one bucket with its settings.
async fn import_bucket(
    source: &Arc<RemoteStore>,
    target: &Arc<RemoteStore>,
    bucket: &str,
    options: &ImportOptions,
    is_minio: bool,
    counts: &Arc<ImportTotals>,
    bar: &ProgressBar,
) -> Result<BucketPair> {
    let ImportOptions { workers, delete, overwrite, without_settings, quick, repair, .. } = *options;
    let product = source.probe_bucket(bucket).await.context("cannot list the bucket in the source")?;
    let product = if is_minio { StoreProduct::Minio } else { product };
    if product == StoreProduct::Minio {
        counts.omissions.add(HIDDEN_BY_MINIO_NOTE);
        counts.is_from_minio.store(true, Relaxed);
    }
    let mut settings = BucketSettingsImporter::new(source, target, bucket, overwrite, is_minio);
    settings.dry_run_plan = counts.dry_run_plan.as_ref();
    if !without_settings {
        settings.apply_before_objects(options.any_owner).await?;
    }
    let target_exists = settings.target_exists;
    // A bucket that a dry run has not created would have the settings of the source's.
    let settings_store = if target_exists { target } else { source };
    let target_has_locks = settings::has_object_lock(settings_store, bucket).await?;
    let source_has_locks = match settings::has_object_lock(source, bucket).await {
        // This happens only with `--without-settings`. Assume Object Lock: each version's locks are then requested, and
        // the version fails if that is denied too.
        Err(error) if error_status(&error) == Some(StatusCode::FORBIDDEN) => true,
        result => result?,
    };
    let preservation =
        if target_exists { PreservationSupport::probe(target, bucket).await? } else { PreservationSupport::Unknown };
    if let Some(line) = preservation.omission_note() {
        counts.omissions.add(line);
    }
    if preservation == PreservationSupport::Allowed {
        settings.warn_about_target_expirations().await;
    }
    let pair = BucketPair {
        source: source.clone(),
        target: target.clone(),
        bucket: bucket.to_owned(),
        target_exists,
        is_seaweedfs: options.seaweedfs || product == StoreProduct::Seaweedfs,
        target_has_locks,
        source_has_locks,
        avoids_default_retention: !without_settings
            && settings::has_default_retention(settings_store, bucket).await?
            && settings::has_default_retention(source, bucket).await?,
        target_encrypts: settings::has_default_encryption(settings_store, bucket).await?,
        preservation,
        rejected_classes: Arc::default(),
        omissions: counts.omissions.clone(),
    };
    let has_opaque_etags =
        settings::uses_sse_kms(source, bucket).await? || settings::uses_sse_kms(settings_store, bucket).await?;
    let worker_permits = Arc::new(Semaphore::new(workers.into()));
    let list_options =
        if is_minio { unchanged::list_options_for_minio(&pair, quick).await } else { ImportListOptions::default() };
    let bucket_import = BucketImport {
        pair,
        list_options,
        counts: counts.clone(),
        overwrite,
        delete,
        quick,
        repair,
        has_opaque_etags,
        worker_permits,
    };
    let copy_result = bucket_import.import_objects(bar).await;
    if !without_settings {
        settings.apply_after_objects().await;
        counts.omissions.add_uncopied_settings(source, target, bucket, product).await;
    }
    settings.problems.iter().for_each(|description| counts.record_failure(format!("{bucket}: {description}")));
    settings.notes.iter().for_each(|description| counts.record_problem(format!("{bucket}: {description}")));
    for (setting, difference) in settings.differences {
        let is_failure = if setting == "policy" { options.is_strict() } else { options.is_exact_mirror() };
        counts.record_difference(format!("{bucket}: {setting}: {difference}"), is_failure);
    }
    counts.replaced.lock().extend(settings.replaced.iter().map(|setting| format!("{bucket}: {setting}")));
    copy_result.map(|()| bucket_import.pair)
}

/// The import of one bucket's objects.
#[derive(Clone)]
struct BucketImport {
    pair: BucketPair,
    list_options: ImportListOptions,
    counts: Arc<ImportTotals>,
    overwrite: bool,
    delete: bool,
    quick: bool,
    repair: bool,
    /// Whether either bucket uses SSE-KMS, whose ETags are not MD5 hashes and cannot be compared.
    has_opaque_etags: bool,
    worker_permits: Arc<Semaphore>,
}

impl BucketImport {
    /// Scans the source and the target together, in key order, and waits for all copies to finish.
    async fn import_objects(&self, bar: &ProgressBar) -> Result<()> {
        let mut copy_tasks = JoinSet::new();
        let scan_result = self.scan_and_spawn_copies(bar, &mut copy_tasks).await;
        while let Some(join_result) = copy_tasks.join_next().await {
            self.record_if_panicked(join_result);
        }
        scan_result
    }

    /// Calls [`ImportTotals::record_if_dry_run`] for an object of this bucket.
    fn record_if_dry_run(&self, action: ImportAction, key: &str) -> bool {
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
            if !self.repair && unchanged::is_key_unchanged(&versions, &target_versions, self.quick) {
                self.counts.keys.fetch_add(1, Relaxed);
                self.counts.unchanged.fetch_add(1, Relaxed);
            } else {
                let permit = self.worker_permits.clone().acquire_owned().await?;
                let bucket_import = self.clone();
                copy_tasks.spawn(async move {
                    Box::pin(bucket_import.import_key(&key, &versions, &target_versions)).await;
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
        let comparable_copies = &Box::pin(self.with_comparable_etags(key, versions, target_versions)).await;
        let first = match plan_key_copy(versions, comparable_copies, self.overwrite) {
            KeyCopyPlan::UpToDate => versions.len(),
            KeyCopyPlan::CopyFrom(first)
                if self.overwrite || !preserve::is_newer_in_target(versions, target_versions) =>
            {
                first
            }
            KeyCopyPlan::CopyFrom(_) | KeyCopyPlan::TargetIsNewer => {
                counts.newer_in_target.fetch_add(1, Relaxed);
                return counts
                    .record_problem(format!("{}/{key}: it is newer in the target; see --overwrite", self.pair.bucket));
            }
        };
        let damage = match self.repair {
            true => self.find_damage(key, &versions[..first], comparable_copies).await,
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
                && !unchanged::is_version_unchanged(version, copy)
                && let Err(error) = self.update_attributes(key, version, copy, number == versions.len()).await
            {
                counts.record_failure(format!("{}/{key}: {error:#}", self.pair.bucket));
            }
        }
        if first < versions.len() {
            self.record_if_dry_run(ImportAction::Copy, key);
        }
        let mut guard = if self.overwrite { None } else { OverwriteGuard::for_target_versions(target_versions) };
        for version in &prepare_to_write_on_top(&versions[first..], target_versions) {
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
                Err(error) => return counts.record_failure(format!("{}/{key}: {error:#}", self.pair.bucket)),
            }
        }
        if let Err(error) = self.confirm_repair(key, versions, &damage).await {
            counts.record_failure(format!("{}/{key}: {error:#}", self.pair.bucket));
        }
    }

    /// Deletes from the target an object key that the source did not list. First checks that the source lacks the
    /// object, because an out-of-order listing may still include the key later.
    async fn delete_from_target(&self, key: &str, target_versions: &[RemoteVersion]) -> Result<()> {
        ensure!(!self.pair.is_in_source(key).await?, "the source has it but did not list it, so it is not deleted");
        // This marker has no original, so it gets the time of the deletion.
        let marker = RemoteVersion { is_marker: true, ..RemoteVersion::default() };
        if !self.record_if_dry_run(ImportAction::Delete, key) {
            self.pair.copy_version(key, &marker, OverwriteGuard::for_target_versions(target_versions).as_ref()).await?;
        }
        self.counts.deleted.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Brings the metadata, tags and locks of `copy` in line with the source's `version`. Without `--overwrite`, only
    /// reports a difference, because it may come from a change in either store.
    async fn update_attributes(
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
        let mut missing = if self.pair.target_has_locks { Vec::new() } else { desired.drop_locks() };
        missing.extend(desired.extras.missing_from(&current.extras));
        missing.extend(self.pair.preservation.missing_from_copy(version, copy));
        // The source was written again with the same bytes. With its old time, the copy would expire too early.
        let is_outdated =
            is_newest && self.pair.preservation == PreservationSupport::Allowed && copy.modified < version.modified;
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
                for version in prepare_to_write_on_top(std::slice::from_ref(version), std::slice::from_ref(copy)) {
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
            let is_copied = match self.pair.copy_version(key, &version, guard.as_ref()).await {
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
                            && self.pair.is_current_in_target(key, &version).await =>
                    {
                        *guard = OverwriteGuard::for_target_versions(std::slice::from_ref(&version));
                        true
                    }
                    Some("PreconditionFailed") => {
                        return Err(error.context("the target object was modified during the import"));
                    }
                    Some("AccessDenied") => return Err(error),
                    _ if attempt == MAX_COPY_ATTEMPTS || is_throttled(&error) => return Err(error),
                    _ => false,
                },
            };
            match (is_copied, self.find_replacement(key, &version).await?) {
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
    async fn find_replacement(&self, key: &str, version: &RemoteVersion) -> Result<Option<RemoteVersion>> {
        if version.is_marker || !matches!(version.id.as_str(), "" | "null") {
            return Ok(None);
        }
        let query = if version.id.is_empty() { Vec::new() } else { vec![("versionId", version.id.clone())] };
        let headers = preserve::lineage_request_headers();
        let request = RemoteRequest { method: Method::HEAD, bucket: &self.pair.bucket, key, query, headers };
        let head = match self.pair.source.send(&request, b"").await {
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
