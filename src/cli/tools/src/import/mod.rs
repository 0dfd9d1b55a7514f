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
use cairn_cli_common::confirm::must_ask;
use cairn_cli_common::json::show;
use cairn_cli_common::store::{Product, S3Request, Store, code_of, is_throttled, status_of};
use cairn_gateway_protocol::lineage::LINEAGE;
use cairn_gateway_remote::plan::{Plan, copies, is_same, plan};
use futures::TryStreamExt;
use futures::future::BoxFuture;
use http::{Method, StatusCode, header};
use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressStyle};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

pub use self::arguments::Import;
use self::arguments::{Kind, Options};
use self::copy::{BucketPair, Guard};
use self::counts::Counts;
use self::dry_run::{Action, Planned};
use self::list::{Scan, Version, is_listed, list_both};
use self::preserve::{Preservation, on_top};
use self::repair::Damage;
use self::report::Report;
use self::settings::Settings;

/// Maximum attempts to copy a version that fails, or is replaced while it is read.
const ATTEMPTS: u32 = 4;

/// After this many failures, a scan checks that both stores still respond. Otherwise every key that is already listed
/// would use up its retries against a store that is down.
const FAILURES_PER_PROBE: u64 = 16;

/// Describes, for the summary, what no import copies: S3 offers no way to write it, or the import does not read it.
const NEVER_COPIED: &str = "the owners of buckets, and the version ids, owners, ACLs and annotations of objects";

const HIDDEN_BY_MINIO: &str = "any objects that MinIO hides from listings: while an object `data` exists, it does not list \
                               `data/part-1`; see docs/guide/migration.md";

/// Runs `cairn import`.
///
/// # Errors
/// A store is unreachable or rejects the credentials, or anything could not be imported.
#[inline(never)]
pub fn run(args: Import) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(args))
}

async fn run_unboxed(args: Import) -> Result<()> {
    let (options, is_minio) = match args.kind {
        Some(Kind::Minio(options)) => (options, true),
        Some(Kind::S3(options)) => (options, false),
        None => (args.options, false),
    };
    let Options { buckets, endpoint, .. } = &options;
    let report = options.report.as_ref().zip(options.signing_key.as_ref());
    let report = report.map(|(path, key)| Report::create(path, key, options.read_all)).transpose()?;
    let (source, target) = stores::connect(&options)?;
    let buckets = &buckets::select(&source, buckets).await?;
    check_distinct(&source, &target)?;
    match target.list_bucket_names().await {
        Err(error) if code_of(&error) != Some("AccessDenied") => return Err(error.context(target.name())),
        _ => {}
    }
    let counts = Arc::new(Counts { planned: options.dry_run.then(Planned::default), ..Counts::default() });
    counts.omissions.add(NEVER_COPIED);
    if !is_minio {
        counts.omissions.add("users, their keys and their policies");
    }
    if options.without_settings {
        counts.omissions.add("the settings of buckets");
    }
    if (options.delete || options.overwrite) && !options.dry_run && must_ask(options.yes) {
        let preview = Arc::new(Counts { planned: Some(Planned::default()), ..Counts::default() });
        let dry_run = Options { dry_run: true, ..options.clone() };
        import_all(&source, &target, buckets, &dry_run, is_minio, &preview).await?.1.finish_and_clear();
        consent::ask(&preview, &target.name(), options.overwrite)?;
    }
    let (ways, bar) = import_all(&source, &target, buckets, &options, is_minio, &counts).await?;
    buckets::compare(&target, buckets, &options, is_minio, &counts).await;
    if is_minio || counts.is_from_minio.load(Relaxed) {
        counts.omissions.add_minio_defaults(&target).await;
    }
    let mut compared = None;
    if let Some(mut report) = report {
        for way in &ways {
            if let Err(error) = report.compare(way, options.workers.into(), &counts, &bar).await {
                counts.failed(format!("{}: {error:#}", way.bucket));
            }
        }
        let summary = json!({ "source": source.name(), "target": target.name(), "buckets": buckets, "with_identities": is_minio });
        compared = Some(report.sign(summary, &counts)?);
    }
    bar.finish_and_clear();
    let mut output = counts.to_json();
    output["compared"] = json!(compared);
    output["dry_run"] = json!(options.dry_run);
    if let Some(planned) = &counts.planned {
        output["planned"] = json!(planned.lines());
    }
    show(endpoint, &output, || summary::print(&counts, is_minio, options.repair, compared.as_ref()));
    let failed = counts.failed.load(Relaxed);
    let verb = if options.dry_run { "would" } else { "could" };
    ensure!(
        failed == 0,
        "{failed} keys, settings, buckets or identities {verb} not be imported, or exist only in the target"
    );
    ensure!(compared.is_none_or(|compared| compared.differences == 0), "the stores differ; see the report");
    Ok(())
}

/// Imports the identities and buckets. Returns the buckets that did not fail, and the progress line.
async fn import_all(
    source: &Arc<Store>,
    target: &Arc<Store>,
    buckets: &[String],
    options: &Options,
    is_minio: bool,
    counts: &Arc<Counts>,
) -> Result<(Vec<BucketPair>, ProgressBar)> {
    let bar = if options.endpoint.json { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    bar.set_style(ProgressStyle::with_template("{spinner} {elapsed_precise} {msg}")?);
    bar.enable_steady_tick(Duration::from_millis(200));
    // Import identities first, because bucket policies may name users.
    if is_minio && let Err(error) = identities::import(source, target, options, counts).await {
        counts.failed(format!("identities: {error:#}"));
    }
    let mut ways = Vec::new();
    for bucket in buckets {
        counts.buckets.fetch_add(1, Relaxed);
        // A failed bucket does not stop the others.
        match import(source, target, bucket, options, is_minio, counts, &bar).await {
            Ok(way) => ways.push(way),
            Err(error) => counts.failed(format!("{bucket}: {error:#}")),
        }
    }
    Ok((ways, bar))
}

/// Refuses to import a store into itself, which would report every object as already present.
fn check_distinct(source: &Store, target: &Store) -> Result<()> {
    let address = |store: &Store| store.name().replace("//localhost", "//127.0.0.1");
    ensure!(
        address(source) != address(target),
        "the source and the target are both {}; name the target with --alias or --endpoint",
        target.name()
    );
    Ok(())
}

/// Imports one bucket with its settings.
async fn import(
    source: &Arc<Store>,
    target: &Arc<Store>,
    bucket: &str,
    options: &Options,
    is_minio: bool,
    counts: &Arc<Counts>,
    bar: &ProgressBar,
) -> Result<BucketPair> {
    let Options { workers, delete, overwrite, without_settings, quick, repair, .. } = *options;
    let product = source.probe(bucket).await.context("cannot list the bucket in the source")?;
    let product = if is_minio { Product::Minio } else { product };
    if product == Product::Minio {
        counts.omissions.add(HIDDEN_BY_MINIO);
        counts.is_from_minio.store(true, Relaxed);
    }
    let mut settings = Settings::new(source, target, bucket, overwrite, is_minio);
    settings.planned = counts.planned.as_ref();
    if !without_settings {
        settings.begin(options.any_owner).await?;
    }
    let target_exists = settings.target_exists;
    // A bucket that a dry run has not created would have the settings of the source's.
    let configured = if target_exists { target } else { source };
    let has_locks = settings::has_locks(configured, bucket).await?;
    let source_has_locks = match settings::has_locks(source, bucket).await {
        // This happens only with `--without-settings`. Assume Object Lock: each version's locks are then requested, and
        // the version fails if that is denied too.
        Err(error) if status_of(&error) == Some(StatusCode::FORBIDDEN) => true,
        found => found?,
    };
    let preservation = if target_exists { Preservation::of(target, bucket).await? } else { Preservation::Unknown };
    if let Some(line) = preservation.omission() {
        counts.omissions.add(line);
    }
    if preservation == Preservation::Allowed {
        settings.note_own_expirations().await;
    }
    let way = BucketPair {
        source: source.clone(),
        target: target.clone(),
        bucket: bucket.to_owned(),
        target_exists,
        is_seaweedfs: options.seaweedfs || product == Product::Seaweedfs,
        has_locks,
        source_has_locks,
        avoids_default: !without_settings
            && settings::has_default_retention(configured, bucket).await?
            && settings::has_default_retention(source, bucket).await?,
        encrypts: settings::encrypts(configured, bucket).await?,
        preservation,
        rejected_classes: Arc::default(),
        omissions: counts.omissions.clone(),
    };
    let is_hidden = settings::hides_etags(source, bucket).await? || settings::hides_etags(configured, bucket).await?;
    let turns = Arc::new(Semaphore::new(workers.into()));
    let scan = if is_minio { unchanged::scan_of_minio(&way, quick).await } else { Scan::default() };
    let run = Run { way, scan, counts: counts.clone(), overwrite, delete, quick, repair, is_hidden, turns };
    let copied = run.objects(bar).await;
    if !without_settings {
        settings.end().await;
        counts.omissions.add_settings(source, target, bucket, product).await;
    }
    settings.problems.iter().for_each(|what| counts.failed(format!("{bucket}: {what}")));
    settings.notes.iter().for_each(|what| counts.problem(format!("{bucket}: {what}")));
    for (setting, difference) in settings.differences {
        let fails = if setting == "policy" { options.is_strict() } else { options.mirrors() };
        counts.leftover(format!("{bucket}: {setting}: {difference}"), fails);
    }
    counts.replaced.lock().extend(settings.replaced.iter().map(|setting| format!("{bucket}: {setting}")));
    copied.map(|()| run.way)
}

/// The import of one bucket's objects.
#[derive(Clone)]
struct Run {
    way: BucketPair,
    scan: Scan,
    counts: Arc<Counts>,
    overwrite: bool,
    delete: bool,
    quick: bool,
    repair: bool,
    /// Whether either bucket uses SSE-KMS, whose ETags are not MD5 hashes and cannot be compared.
    is_hidden: bool,
    turns: Arc<Semaphore>,
}

impl Run {
    /// Scans the source and the target together, in key order, and waits for all copies to finish.
    async fn objects(&self, bar: &ProgressBar) -> Result<()> {
        let mut under_way = JoinSet::new();
        let walked = self.walk(bar, &mut under_way).await;
        while let Some(ended) = under_way.join_next().await {
            self.note(ended);
        }
        walked
    }

    /// Calls [`Counts::plan`] for an object of this bucket.
    fn plan(&self, action: Action, key: &str) -> bool {
        self.counts.plan(action, || format!("{}/{key}", self.way.bucket))
    }

    /// Counts a copy task that panicked as a failure.
    fn note(&self, ended: Result<(), JoinError>) {
        if let Err(error) = ended {
            self.counts.failed(format!("{}: {error}", self.way.bucket));
        }
    }

    async fn walk(&self, bar: &ProgressBar, under_way: &mut JoinSet<()>) -> Result<()> {
        let bucket = &self.way.bucket;
        bar.set_message(format!("{bucket}: listing"));
        let mut listed = pin!(list_both(&self.way, self.scan).await?);
        let mut failed_at_probe = self.counts.failed.load(Relaxed);
        while let Some((key, versions, known)) = listed.try_next().await? {
            let failed = self.counts.failed.load(Relaxed);
            if failed >= failed_at_probe + FAILURES_PER_PROBE {
                self.way.check_reachable().await?;
                failed_at_probe = failed;
            }
            if !self.repair && unchanged::is_key_unchanged(&versions, &known, self.quick) {
                self.counts.keys.fetch_add(1, Relaxed);
                self.counts.same.fetch_add(1, Relaxed);
            } else {
                let turn = self.turns.clone().acquire_owned().await?;
                let run = self.clone();
                under_way.spawn(async move {
                    Box::pin(run.key(&key, &versions, &known)).await;
                    drop(turn);
                });
            }
            while let Some(ended) = under_way.try_join_next() {
                self.note(ended);
            }
            let (keys, bytes) = (self.counts.keys.load(Relaxed), self.counts.bytes.load(Relaxed));
            bar.set_message(format!("{bucket}: {} keys, {} copied", HumanCount(keys), HumanBytes(bytes)));
        }
        Ok(())
    }

    async fn key(&self, key: &str, versions: &[Version], known: &[Version]) {
        let counts = &self.counts;
        if versions.is_empty() {
            if known.last().is_none_or(|newest| newest.is_marker) {
                return;
            }
            if !self.delete {
                counts.only_in_target.fetch_add(1, Relaxed);
            } else if let Err(error) = self.remove(key, known).await {
                counts.failed(format!("{}/{key}: {error:#}", self.way.bucket));
            }
            return;
        }
        counts.keys.fetch_add(1, Relaxed);
        let compared = &Box::pin(self.comparable(key, versions, known)).await;
        let first = match plan(versions, compared, self.overwrite) {
            Plan::Nothing => versions.len(),
            Plan::From(first) if self.overwrite || !preserve::is_newer_in_target(versions, known) => first,
            Plan::From(_) | Plan::IsNewer => {
                counts.newer.fetch_add(1, Relaxed);
                return counts
                    .problem(format!("{}/{key}: it is newer in the target; see --overwrite", self.way.bucket));
            }
        };
        let damage = match self.repair {
            true => self.find_damage(key, &versions[..first], compared).await,
            false => Damage::default(),
        };
        if first == versions.len() && !damage.is_found {
            counts.same.fetch_add(1, Relaxed);
        }
        let here_already = &versions[..if self.quick { 0 } else { first }];
        let first = damage.first().unwrap_or(first);
        let listed: HashMap<_, _> = known.iter().map(|copy| (&copy.id, copy)).collect();
        for (number, (version, copy)) in (1..=first).zip(here_already.iter().zip(copies(here_already, compared))) {
            if let Some(copy) = copy.filter(|copy| !version.is_marker && is_same(version, copy))
                && let Some(copy) = listed.get(&copy.id)
                && !unchanged::is_unchanged(version, copy)
                && let Err(error) = self.update(key, version, copy, number == versions.len()).await
            {
                counts.failed(format!("{}/{key}: {error:#}", self.way.bucket));
            }
        }
        if first < versions.len() {
            self.plan(Action::Copy, key);
        }
        let mut guard = if self.overwrite { None } else { Guard::of(known) };
        for version in &on_top(&versions[first..], known) {
            let copied = match counts.planned {
                Some(_) => Ok(Some(version.size)),
                None => self.version(key, version, &mut guard).await,
            };
            match copied {
                Ok(None) => {}
                Ok(Some(size)) => {
                    counts.copied.fetch_add(1, Relaxed);
                    counts.bytes.fetch_add(size, Relaxed);
                }
                Err(error) => return counts.failed(format!("{}/{key}: {error:#}", self.way.bucket)),
            }
        }
        if let Err(error) = self.confirm_repair(key, versions, &damage).await {
            counts.failed(format!("{}/{key}: {error:#}", self.way.bucket));
        }
    }

    /// Deletes from the target an object key that the source did not list. First checks that the source lacks the
    /// object, because an out-of-order listing may still include the key later.
    async fn remove(&self, key: &str, known: &[Version]) -> Result<()> {
        ensure!(!self.way.is_in_source(key).await?, "the source has it but did not list it, so it is not deleted");
        // This marker has no original, so it gets the time of the deletion.
        let marker = Version { is_marker: true, ..Version::default() };
        if !self.plan(Action::Delete, key) {
            self.way.copy(key, &marker, Guard::of(known).as_ref()).await?;
        }
        self.counts.deleted.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Brings the metadata, tags and locks of `copy` in line with the source's `version`. Without `--overwrite`, only
    /// reports a difference, because it may come from a change in either store.
    async fn update(&self, key: &str, version: &Version, copy: &Version, is_newest: bool) -> Result<()> {
        let place = self.way.in_target(key, &copy.id);
        let (mut wanted, present) = match self.way.in_source(key, &version.id).attributes_with_copy(place).await {
            // Deleted since it was listed.
            Err(error) if matches!(code_of(&error), Some("NoSuchKey" | "NoSuchVersion" | "404 Not Found")) => {
                return Ok(());
            }
            both => both?,
        };
        let mut missing = if self.way.has_locks { Vec::new() } else { wanted.drop_locks() };
        missing.extend(wanted.extras.missing_from(&present.extras));
        missing.extend(self.way.preservation.missing(version, copy));
        // The source was written again with the same bytes. With its old time, the copy would expire too early.
        let is_outdated =
            is_newest && self.way.preservation == Preservation::Allowed && copy.modified < version.modified;
        let has_metadata = wanted.has_metadata_of(&present) && !is_outdated;
        // If the metadata differs, the version is copied again, and that copy records what is missing.
        if !self.overwrite || has_metadata {
            self.way.omissions.add_version(&self.way.bucket, key, missing);
        }
        if !self.delete {
            wanted.keep_locks_of(&present);
        }
        let difference = wanted.difference(&present).or(is_outdated.then_some("the source has a later time"));
        let Some(difference) = difference else { return Ok(()) };
        if !self.overwrite {
            self.counts.problem(format!("{}/{key}: {difference}; see --overwrite", self.way.bucket));
            return Ok(());
        }
        ensure!(has_metadata || is_newest, "the metadata of an earlier version differs, and cannot be changed");
        match (self.plan(Action::Update, key), has_metadata) {
            (true, _) => {}
            (false, true) => place.update(&present, &wanted).await?,
            (false, false) => {
                for version in on_top(std::slice::from_ref(version), std::slice::from_ref(copy)) {
                    if self.version(key, &version, &mut None).await?.is_none() {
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
    async fn version(&self, key: &str, version: &Version, guard: &mut Option<Guard>) -> Result<Option<u64>> {
        let mut version = version.clone();
        for attempt in 1..=ATTEMPTS {
            let is_copied = match self.way.copy(key, &version, guard.as_ref()).await {
                Ok(now) => {
                    *guard = now.filter(|_| guard.is_some());
                    true
                }
                Err(error) => match code_of(&error) {
                    // A HEAD response has no error code.
                    Some("NoSuchKey" | "NoSuchVersion" | "404 Not Found") => {
                        if Box::pin(is_listed(&self.way, key, &version)).await? {
                            return Err(error.context("the source lists this object, but it could not be copied"));
                        }
                        return Ok(None);
                    }
                    // The response to an earlier write may have been lost. A DELETE is retried within one attempt.
                    Some("PreconditionFailed")
                        if (attempt > 1 || version.is_marker) && self.way.has(key, &version).await =>
                    {
                        *guard = Guard::of(std::slice::from_ref(&version));
                        true
                    }
                    Some("PreconditionFailed") => {
                        return Err(error.context("the target object was modified during the import"));
                    }
                    Some("AccessDenied") => return Err(error),
                    _ if attempt == ATTEMPTS || is_throttled(&error) => return Err(error),
                    _ => false,
                },
            };
            match (is_copied, self.current(key, &version).await?) {
                (true, None) => return Ok(Some(version.size)),
                (true, Some(now)) => version = now,
                (false, now) => {
                    version = now.unwrap_or(version);
                    tokio::time::sleep(Duration::from_millis(500) * attempt).await;
                }
            }
        }
        bail!("the source object keeps changing; run the import again later")
    }

    /// Checks whether an unversioned object or null version was overwritten in the source, and returns its replacement.
    /// Returns `None` if the version is unchanged or gone, or has a version ID of its own.
    async fn current(&self, key: &str, version: &Version) -> Result<Option<Version>> {
        if version.is_marker || !matches!(version.id.as_str(), "" | "null") {
            return Ok(None);
        }
        let query = if version.id.is_empty() { Vec::new() } else { vec![("versionId", version.id.clone())] };
        let headers = preserve::read_lineage();
        let request = S3Request { method: Method::HEAD, bucket: &self.way.bucket, key, query, headers };
        let head = match self.way.source.send(&request, b"").await {
            Ok(head) => head,
            Err(error) => match status_of(&error).map(|status| status.as_u16()) {
                Some(404) => return Ok(None),
                // It has become a delete marker.
                Some(405) => return Ok(Some(Version { is_marker: true, ..Version::default() })),
                _ => return Err(error),
            },
        };
        let text = |name: &str| head.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let etag = text("etag").trim_matches('"').to_owned();
        if etag == version.etag {
            return Ok(None);
        }
        let size = text("content-length").parse().unwrap_or(version.size);
        let modified = preserve::seconds(head.headers(), &header::LAST_MODIFIED).unwrap_or_default();
        let modified_ms = u64::try_from(modified).unwrap_or_default() * 1000;
        // The replacement is on top by its lineage only if the version that it replaces was.
        let lineage = version.lineage.as_ref().map(|_| text(LINEAGE).to_owned());
        Ok(Some(Version { etag, size, modified, modified_ms, lineage, ..version.clone() }))
    }
}
