//! Runs the scans of a disk's metadata that `fsck --verify` and the scrub request, one at a time.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::status::{MetadataCheck, MetadataDamage};
use cairn_storage_base::runtime;
use cairn_storage_raft::DiskDb;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// How long a poll waits for a scan before it reports that the scan is still running.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

type SharedScan = Shared<BoxFuture<'static, Result<MetadataDamage, String>>>;

pub struct MetadataScanner {
    db: Arc<DiskDb>,
    stop: CancellationToken,
    /// The last metadata scan, and a token that is cancelled when it has ended.
    last: Mutex<Option<(SharedScan, CancellationToken)>>,
}

impl MetadataScanner {
    pub fn new(db: Arc<DiskDb>, stop: CancellationToken) -> Self {
        Self { db, stop, last: Mutex::default() }
    }

    /// Waits briefly for a scan, starting one if `start`; see
    /// [`cairn_storage_api::client::RepairService::check_metadata`].
    pub async fn start_or_await_scan_briefly(&self, start: bool) -> MetadataCheck {
        match tokio::time::timeout(POLL_TIMEOUT, self.join_or_start_scan(start)).await {
            Ok(Ok(damage)) => MetadataCheck::Done(damage),
            Ok(Err(cause)) => MetadataCheck::Failed(cause),
            Err(_) => MetadataCheck::Running,
        }
    }

    /// Returns the running scan, if any. Otherwise starts a new scan if `start` is set or none has run, or else returns
    /// the last one.
    pub fn join_or_start_scan(&self, start: bool) -> SharedScan {
        let mut last = self.last.lock();
        if let Some((scan, _)) = last.as_ref().filter(|(_, finished)| !start || !finished.is_cancelled()) {
            return scan.clone();
        }
        let db = self.db.clone();
        let stop = self.stop.clone();
        let finished = CancellationToken::new();
        let guard = finished.clone().drop_guard();
        let task = runtime::spawn_blocking(move || {
            let _guard = guard;
            db.scan_and_record_damage(&stop).map_err(|error| error.to_string())?;
            Ok(MetadataDamage { objects: db.find_damaged_object_names(), ..db.known_damage() })
        });
        let scan = task.map(|result| result.unwrap_or_else(|error| Err(error.to_string()))).boxed().shared();
        last.insert((scan, finished)).0.clone()
    }
}
