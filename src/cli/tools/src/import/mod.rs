//! `cairn import`: copies the buckets of another S3 store, which stays online, or of a stopped MinIO's directories. An
//! import can be interrupted and run again at any time,
//! and does not resend what the target already has.
//!
//! Requests that either store rejects with 429 or `SlowDown` are retried for about three minutes. `--delete` confirms
//! with a HEAD request that the source lacks an object before it deletes the copy.

mod annotations;
mod arguments;
mod attributes;
mod audit;
mod buckets;
mod consent;
mod content;
mod copy;
mod counts;
mod deferred_policies;
mod disks;
mod dry_run;
mod evidence;
mod export;
mod extras;
mod give_up;
mod identities;
mod in_place;
mod list;
mod locks;
mod matching;
mod objects;
mod omissions;
mod parts;
mod policy;
mod preserve;
mod recognize;
mod relay;
mod repair;
mod report;
mod seaweedfs;
mod settings;
mod stores;
mod summary;
mod treatment;
mod unchanged;
mod unreadable;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Context, Result, ensure};
use cairn_cli_common::confirm::{format_count, needs_confirmation};
use cairn_cli_common::json::print_json_or_text;
use cairn_cli_common::store::{RemoteStore, StoreProduct, error_status, s3_error_code};
use futures::future::BoxFuture;
use http::StatusCode;
use indicatif::ProgressBar;
use serde_json::json;
use tokio::sync::Semaphore;

pub use self::arguments::ImportArgs;
use self::arguments::{ImportKind, ImportOptions};
use self::audit::AuditMode;
pub use self::audit::{BackgroundRepair, NamedVersions, RepairProgress};
use self::copy::BucketPair;
use self::counts::{FailureLog, ImportTotals};
use self::dry_run::DryRunPlan;
pub use self::in_place::{InPlaceImport, InPlaceProgress};
use self::list::ImportListOptions;
use self::objects::BucketImport;
use self::preserve::PreservationSupport;
use self::report::SignedImportReport;
use self::settings::BucketSettingsImporter;
use self::stores::ImportSource;
use self::treatment::SettingProbe;

/// Describes, for the summary, what no import copies: S3 offers no way to write it, or the import does not read it.
const NEVER_COPIED_NOTE: &str = "the owners of buckets, and the version ids, owners and ACLs of objects";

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
    let (mut options, is_minio) = match args.kind {
        Some(ImportKind::Minio(options)) => (options, true),
        Some(ImportKind::S3(options)) => (options, false),
        Some(ImportKind::Verify { options, give_up }) => {
            return Box::pin(audit::run_command(AuditMode::Verify, options, give_up.names)).await;
        }
        Some(ImportKind::Repair(options)) => {
            return Box::pin(audit::run_command(AuditMode::Repair, options, Vec::new())).await;
        }
        None => (args.options, false),
    };
    let report = options.report.as_ref().zip(options.signing_key.as_ref());
    let mut report = report.map(|(path, key)| SignedImportReport::create(path, key, options.read_all)).transpose()?;
    let (source, target) = stores::open_source_and_target(&mut options, is_minio).await?;
    let ImportOptions { buckets, endpoint, .. } = &options;
    let buckets = &buckets::select_for_import(&source.store, buckets).await?;
    ensure_distinct_stores(&source.store, &target)?;
    match target.list_bucket_names().await {
        Err(error) if s3_error_code(&error) != Some("AccessDenied") => return Err(error.context(target.endpoint())),
        _ => {}
    }
    let counts = Arc::new(ImportTotals {
        dry_run_plan: options.dry_run.then(DryRunPlan::default),
        // A failure that the directories cause will not go away, so each must be named.
        failure_log: source.disks.is_some().then(FailureLog::to_standard_error),
        given_up: options.give_up.names.clone(),
        ..ImportTotals::default()
    });
    counts.omissions.add(NEVER_COPIED_NOTE);
    if source.disks.is_none() && options.buckets.is_empty() {
        counts.omissions.add_unseen(buckets::UNLISTED_BUCKETS_NOTE);
    }
    if !is_minio {
        counts.omissions.add("users, their keys and their policies");
    }
    if options.without_settings {
        counts.omissions.add("the settings of buckets");
    }
    if (options.delete || options.overwrite) && !options.dry_run && needs_confirmation(options.yes) {
        let preview = Arc::new(ImportTotals {
            dry_run_plan: Some(DryRunPlan::default()),
            given_up: counts.given_up.clone(),
            ..ImportTotals::default()
        });
        let dry_run = ImportOptions { dry_run: true, ..options.clone() };
        import_all(&source, &target, buckets, &dry_run, is_minio, &preview).await?.1.finish_and_clear();
        consent::confirm_if_destructive(&preview, &target.endpoint(), options.overwrite)?;
    }
    let (pairs, bar) = import_all(&source, &target, buckets, &options, is_minio, &counts).await?;
    buckets::record_target_only_buckets(&target, buckets, &options, is_minio, &counts).await;
    if is_minio || counts.is_from_minio.load(Relaxed) {
        counts.omissions.add_note_if_minio_defaults_off(&target).await;
    }
    if let Some(report) = &mut report {
        for pair in &pairs {
            if let Err(error) = report.compare_bucket_and_write_lines(pair, options.workers.into(), &counts, &bar).await
            {
                counts.record_failure(format!("{}: {error:#}", pair.bucket));
            }
        }
    }
    if let Some(disks) = &source.disks {
        disks.record_if_minio_was_active(&counts).await?;
    }
    let summary = json!({ "source": source.store.endpoint(), "target": target.endpoint(), "buckets": buckets, "with_identities": is_minio });
    let report_totals = report.map(|report| report.sign_and_save(summary, &counts)).transpose()?;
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
        "{} (keys, settings, buckets or identities) {verb} not be imported, or {} only in the target",
        format_count(failed, "item"),
        if failed == 1 { "exists" } else { "exist" }
    );
    ensure!(
        report_totals.is_none_or(|report_totals| report_totals.differences == 0),
        "the stores differ; see the report"
    );
    // Such a run checks an import before MinIO's files are deleted.
    let is_check = options.dry_run && options.repair && source.disks.is_some();
    let pending = counts.copied.load(Relaxed) + counts.repaired.load(Relaxed);
    ensure!(
        !is_check || pending == 0,
        "Cairn lacks the bytes of {}; `cairn import verify` says whether MinIO's files can be deleted",
        format_count(pending, "version")
    );
    Ok(())
}

/// Imports the identities and buckets. Returns the buckets that did not fail, and the progress line.
async fn import_all(
    source: &ImportSource,
    target: &Arc<RemoteStore>,
    buckets: &[String],
    options: &ImportOptions,
    is_minio: bool,
    counts: &Arc<ImportTotals>,
) -> Result<(Vec<BucketPair>, ProgressBar)> {
    let bar = summary::start_progress_line(options.endpoint.json)?;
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
            Err(error) => counts.record_missing(bucket, "", &format!("{error:#}")),
        }
    }
    if let Some(disks) = &source.disks {
        disks.record_findings(counts).await;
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
    source: &ImportSource,
    target: &Arc<RemoteStore>,
    bucket: &str,
    options: &ImportOptions,
    is_minio: bool,
    counts: &Arc<ImportTotals>,
    bar: &ProgressBar,
) -> Result<BucketPair> {
    let ImportOptions { workers, delete, overwrite, without_settings, quick, repair, .. } = *options;
    let plain_pair = BucketPair::new(source, target, bucket, counts);
    let ImportSource { store: source, disks, deferred_policies } = source;
    let product = source.probe_bucket(bucket).await.context("cannot list the bucket in the source")?;
    let product = if is_minio { StoreProduct::Minio } else { product };
    if product == StoreProduct::Minio && disks.is_none() {
        counts.omissions.add_unseen(HIDDEN_BY_MINIO_NOTE);
        counts.is_from_minio.store(true, Relaxed);
    }
    let mut settings = BucketSettingsImporter::new(source, target, bucket, overwrite, is_minio);
    settings.dry_run_plan = counts.dry_run_plan.as_ref();
    settings.deferred_policies = deferred_policies.as_deref();
    if !without_settings {
        settings.create_bucket_and_early_settings(options.any_owner).await?;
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
    if preservation.is_allowed() {
        settings.note_target_only_expirations().await;
    }
    let pair = BucketPair {
        target_exists,
        is_seaweedfs: options.seaweedfs || product == StoreProduct::Seaweedfs,
        target_has_locks,
        source_has_locks,
        avoids_default_retention: !without_settings
            && settings::has_default_retention(settings_store, bucket).await?
            && settings::has_default_retention(source, bucket).await?,
        target_encrypts: settings::has_default_encryption(settings_store, bucket).await?,
        preservation,
        has_opaque_etags: settings::uses_sse_kms(source, bucket).await?
            || settings::uses_sse_kms(settings_store, bucket).await?,
        source_may_have_annotations: Arc::new(AtomicBool::new(matches!(
            product,
            StoreProduct::Cairn | StoreProduct::Other
        ))),
        ..plain_pair
    };
    // With its settings, the target is versioned for as long as the source's history needs that.
    let target_keeps_versions = !without_settings
        || !matches!(
            settings::read_setting(target, bucket, SettingProbe::new("versioning", ">Enabled<")).await,
            Ok(None)
        );
    let worker_permits = Arc::new(Semaphore::new(workers.into()));
    let list_options =
        if is_minio { unchanged::probe_minio_list_options(&pair, quick).await } else { ImportListOptions::default() };
    let bucket_import = BucketImport {
        pair,
        list_options,
        counts: counts.clone(),
        overwrite,
        delete,
        quick,
        repair,
        owns_target: deferred_policies.is_some(),
        target_keeps_versions,
        worker_permits,
    };
    let copy_result = bucket_import.import_objects(bar).await;
    if !without_settings {
        settings.apply_after_objects().await;
        counts.omissions.probe_and_add_uncopied_settings(source, target, bucket, product).await;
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
