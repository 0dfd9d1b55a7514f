//! `cairn import`: copies the buckets of another S3 store, which stays online, or of a stopped MinIO's directories. An
//! import can be interrupted and run again at any time,
//! and does not resend what the target already has.
//!
//! Requests that either store rejects with 429 or `SlowDown` are retried for about three minutes. `--delete` confirms
//! with a HEAD request that the source lacks an object before it deletes the copy.

mod arguments;
mod attributes;
mod buckets;
mod consent;
mod copy;
mod counts;
mod deferred_policies;
mod disks;
mod dry_run;
mod export;
mod extras;
mod identities;
mod in_place;
mod list;
mod locks;
mod objects;
mod omissions;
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
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::confirm::{format_count, needs_confirmation};
use cairn_cli_common::errln;
use cairn_cli_common::json::print_json_or_text;
use cairn_cli_common::store::{RemoteStore, StoreProduct, error_status, s3_error_code};
use cairn_cli_common::terminal::escape_for_terminal;
use futures::future::BoxFuture;
use http::StatusCode;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use tokio::sync::Semaphore;

pub use self::arguments::ImportArgs;
use self::arguments::{ImportKind, ImportOptions};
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
    let (mut options, is_minio) = match args.kind {
        Some(ImportKind::Minio(options)) => (options, true),
        Some(ImportKind::S3(options)) => (options, false),
        None => (args.options, false),
    };
    let report = options.report.as_ref().zip(options.signing_key.as_ref());
    let report = report.map(|(path, key)| SignedImportReport::create(path, key, options.read_all)).transpose()?;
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
        failure_log: source
            .disks
            .is_some()
            .then(|| FailureLog { takes_only_overflow: true, write: Box::new(print_failure) }),
        ..ImportTotals::default()
    });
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
    buckets::record_target_only_buckets(&target, buckets, &options, is_minio, &counts).await;
    if is_minio || counts.is_from_minio.load(Relaxed) {
        counts.omissions.add_note_if_minio_defaults_off(&target).await;
    }
    let mut report_totals = None;
    if let Some(mut report) = report {
        for pair in &pairs {
            if let Err(error) = report.compare_bucket_and_write_lines(pair, options.workers.into(), &counts, &bar).await
            {
                counts.record_failure(format!("{}: {error:#}", pair.bucket));
            }
        }
        let summary = json!({ "source": source.store.endpoint(), "target": target.endpoint(), "buckets": buckets, "with_identities": is_minio });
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
        "{} (keys, settings, buckets or identities) {verb} not be imported, or {} only in the target",
        format_count(failed, "item"),
        if failed == 1 { "exists" } else { "exist" }
    );
    ensure!(
        report_totals.is_none_or(|report_totals| report_totals.differences == 0),
        "the stores differ; see the report"
    );
    Ok(())
}

fn print_failure(description: &str) {
    errln!("{}", escape_for_terminal(description));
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
    let ImportSource { store: source, disks, deferred_policies } = source;
    let product = source.probe_bucket(bucket).await.context("cannot list the bucket in the source")?;
    let product = if is_minio { StoreProduct::Minio } else { product };
    if product == StoreProduct::Minio && disks.is_none() {
        counts.omissions.add(HIDDEN_BY_MINIO_NOTE);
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
    if preservation == PreservationSupport::Allowed {
        settings.note_target_only_expirations().await;
    }
    let pair = BucketPair {
        source: source.clone(),
        disks: disks.clone(),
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
        has_opaque_etags,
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
