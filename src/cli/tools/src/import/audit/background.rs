//! The repair that a server runs on a kept volume while it serves.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::Result;
use cairn_cli_common::store::{RemoteRequest, RemoteStore};
use cairn_cli_minio_disks::MinioDisks;
use cairn_gateway_admin_types::chunks::{ETagCursor, ETagPage};
use cairn_storage_base::disk_share::IoPriority;
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;

use super::{Audit, AuditMode, NamedVersions};
use crate::import::counts::{FailureLog, ImportTotals};
use crate::import::disks::DiskSource;
use crate::import::stores::ImportSource;

/// Few, so that clients keep most of the disks and cores.
const WORKERS: usize = 2;

/// One pass over all buckets.
pub struct BackgroundRepair {
    audit: Arc<Audit>,
    contradicted: Mutex<NamedVersions>,
}

/// The totals of a pass so far.
#[derive(Debug, Clone, Default)]
pub struct RepairProgress {
    pub keys: u64,
    pub repaired: u64,
    /// The copies that differ from MinIO's files, and could not be repaired.
    pub wrong: NamedVersions,
    /// See [`BackgroundRepair::find_contradicted_etags`].
    pub contradicted: NamedVersions,
    /// The number of versions and buckets that could not be checked.
    pub unchecked: u64,
}

impl BackgroundRepair {
    /// `log_failure` receives the description of each failure.
    pub fn new(log_failure: Box<dyn Fn(&str) + Send + Sync>) -> Self {
        let failure_log = Some(FailureLog { takes_only_overflow: false, write: log_failure });
        let counts = ImportTotals { failure_log, ..ImportTotals::default() };
        Self {
            audit: Audit::new(AuditMode::Repair, WORKERS, Some(IoPriority::Low), counts),
            contradicted: Mutex::default(),
        }
    }

    pub fn progress(&self) -> RepairProgress {
        let counts = &self.audit.counts;
        let (wrong, contradicted) = (self.audit.wrong.lock().clone(), self.contradicted.lock().clone());
        RepairProgress {
            keys: counts.keys.load(Relaxed),
            repaired: counts.repaired.load(Relaxed),
            unchecked: counts.failed.load(Relaxed).saturating_sub(wrong.count + contradicted.count),
            wrong,
            contradicted,
        }
    }

    /// Names the first of the repaired versions, and counts those whose ETags cannot be checked.
    pub fn notes(&self) -> Vec<String> {
        self.audit.counts.problems.lock().clone()
    }

    /// Does the work of `cairn import repair`. `target` has root's keys.
    ///
    /// # Errors
    /// MinIO's buckets cannot be listed. Any other failure is only counted.
    #[inline(never)]
    pub fn repair_from<'a>(
        &'a self,
        disks: Arc<MinioDisks>,
        target: &'a Arc<RemoteStore>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let source = ImportSource::for_disks(Arc::new(DiskSource::for_kept_volume(disks)), target)?;
            let buckets = source.store.list_bucket_names().await?;
            self.audit.run(&source, target, &buckets).await;
            Ok(())
        })
    }

    /// Has the cluster compare its objects with their ETags, as `cairn fsck --verify` does.
    ///
    /// # Errors
    /// The cluster does not finish the check.
    #[inline(never)]
    pub fn find_contradicted_etags<'a>(&'a self, target: &'a RemoteStore) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let key = "admin/v1/fsck/etags";
            let request = RemoteRequest { method: Method::POST, bucket: "_cairn", key, ..RemoteRequest::default() };
            let mut next = Some(ETagCursor::default());
            let mut sealed = 0;
            while let Some(cursor) = next {
                let page = target.send_with_retries(&request, &serde_json::to_vec(&cursor)?).await?.bytes().await?;
                let page: ETagPage = serde_json::from_slice(&page)?;
                for name in page.contradicting {
                    self.audit.counts.record_failure(format!("{name}: its content contradicts its ETag"));
                    self.contradicted.lock().add(name);
                }
                for name in page.unreadable {
                    self.audit.counts.record_failure(format!("{name}: it cannot be read"));
                }
                sealed += page.sealed;
                next = page.next;
            }
            if sealed > 0 {
                let note = format!(
                    "only MinIO's files can confirm multipart versions with SSE-KMS, of which there are {sealed}"
                );
                self.audit.counts.problems.lock().push(note);
            }
            Ok(())
        })
    }
}
