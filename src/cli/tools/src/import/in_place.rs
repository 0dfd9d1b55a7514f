//! The import with which a server takes over MinIO's directories before it serves any client.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, Result};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::store::{RemoteRequest, RemoteStore};
use cairn_cli_minio_disks::MinioDisks;
use cairn_gateway_protocol::xml::XmlElement;
use futures::future::BoxFuture;
use http::Method;

use super::arguments::{DEFAULT_WORKERS, GiveUpOption, ImportOptions};
use super::counts::{FailureLog, ImportTotals};
use super::deferred_policies::DeferredPolicies;
use super::disks::DiskSource;
use super::stores::ImportSource;
use super::{NEVER_COPIED_NOTE, buckets, import_all};

/// Makes a cluster a mirror of the directories. It replaces and deletes whatever differs, so no client may have written
/// to the cluster.
pub struct InPlaceImport {
    counts: Arc<ImportTotals>,
}

/// The totals of this run so far.
#[derive(Debug, Clone, Copy)]
pub struct InPlaceProgress {
    /// The keys that were compared, with those that an interrupted run has copied.
    pub keys: u64,
    pub copied_bytes: u64,
    pub failures: u64,
}

impl InPlaceImport {
    /// `log_failure` receives the description of each failure.
    pub fn new(log_failure: Box<dyn Fn(&str) + Send + Sync>) -> Self {
        let failure_log = Some(FailureLog { takes_only_overflow: false, write: log_failure });
        Self { counts: Arc::new(ImportTotals { failure_log, ..ImportTotals::default() }) }
    }

    /// Returns a number that is the same for two runs with the same failures.
    pub fn failure_digest(&self) -> u64 {
        self.counts.failure_digest.load(Relaxed)
    }

    pub fn progress(&self) -> InPlaceProgress {
        let ImportTotals { keys, bytes, failed, .. } = &*self.counts;
        InPlaceProgress { keys: keys.load(Relaxed), copied_bytes: bytes.load(Relaxed), failures: failed.load(Relaxed) }
    }

    /// The line that counts the copied versions that no evidence confirms, if there are any.
    pub fn describe_unverified(&self) -> Option<String> {
        self.counts.evidence.lock().describe_unverified()
    }

    /// Describes the problems that are not failures.
    pub fn problems(&self) -> Vec<String> {
        self.counts.problems.lock().clone()
    }

    /// Describes what was left out without failing.
    pub fn omissions(&self) -> Vec<String> {
        self.counts.omissions.lines()
    }

    /// Imports all identities and buckets. `target` has root's keys.
    ///
    /// # Errors
    /// The buckets of either side cannot be listed, or a policy cannot be restored. Any other failure is only counted.
    #[inline(never)]
    pub fn run(&self, disks: Arc<MinioDisks>, target: RemoteStore) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let source = Arc::new(DiskSource::for_kept_volume(disks));
            let policies = Arc::new(DeferredPolicies::default());
            let source =
                ImportSource { deferred_policies: Some(policies.clone()), ..ImportSource::for_disks(source, &target)? };
            let target = Arc::new(target);
            for bucket in target.list_bucket_names().await? {
                policies.lift(&target, &bucket).await?;
                if let Err(error) = abort_uploads(&target, &bucket).await {
                    self.counts.record_problem(format!("{bucket}: cannot abort the interrupted uploads: {error:#}"));
                }
            }
            let options = mirror_options();
            let buckets = source.store.list_bucket_names().await?;
            self.counts.omissions.add(NEVER_COPIED_NOTE);
            import_all(&source, &target, &buckets, &options, true, &self.counts).await?;
            policies.restore_all(&target).await?;
            buckets::record_target_only_buckets(&target, &buckets, &options, true, &self.counts).await;
            Ok(())
        })
    }
}

fn mirror_options() -> ImportOptions {
    ImportOptions {
        url: None,
        buckets: Vec::new(),
        source_region: String::new(),
        seaweedfs: false,
        no_compat: false,
        give_up: GiveUpOption::default(),
        workers: DEFAULT_WORKERS,
        delete: true,
        overwrite: true,
        yes: true,
        without_settings: false,
        any_owner: false,
        quick: false,
        repair: false,
        dry_run: false,
        report: None,
        signing_key: None,
        read_all: false,
        // Only `json` has an effect: the server logs its progress instead of drawing a line.
        endpoint: AdminEndpoint::local_with_json(),
    }
}

/// Frees the parts that a killed run has left. It had one upload at most for each worker, so one page lists them all.
async fn abort_uploads(target: &RemoteStore, bucket: &str) -> Result<()> {
    let list = RemoteRequest { bucket, query: vec![("uploads", String::new())], ..RemoteRequest::default() };
    let uploads = XmlElement::parse(&target.fetch_document(&list).await?).ok().context("the listing is invalid")?;
    for upload in uploads.children_named("Upload") {
        let query = vec![("uploadId", upload.child_text("UploadId").to_owned())];
        let key = upload.child_text("Key");
        let abort = RemoteRequest { method: Method::DELETE, bucket, key, query, ..RemoteRequest::default() };
        target.send_with_retries(&abort, b"").await?;
    }
    Ok(())
}
