//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::time::Duration;

use cairn_storage_api::status::ScanRequestState;
use futures::future::BoxFuture;

use crate::{DiskScrubber, RepairLimiter, ScanProgress};

impl DiskScrubber {
    #[deprecated(note = "renamed to `load_or_create_progress`")]
    pub fn open(directory: &std::path::Path) -> Self {
        Self::load_or_create_progress(directory)
    }

    #[deprecated(note = "renamed to `with_metadata_scan`")]
    pub fn with_metadata(
        self,
        scan: impl Fn() -> BoxFuture<'static, Result<u64, String>> + Send + Sync + 'static,
    ) -> Self {
        self.with_metadata_scan(scan)
    }

    #[deprecated(note = "renamed to `restart_scrub_now`")]
    pub fn start(&self) {
        self.restart_scrub_now();
    }
}

impl RepairLimiter {
    #[deprecated(note = "renamed to `throttle`")]
    pub async fn take(&self, len: u32) {
        self.throttle(len).await;
    }

    #[deprecated(note = "renamed to `adapt_rate`")]
    pub fn made(&self, len: u32, elapsed: Duration) {
        self.adapt_rate(len, elapsed);
    }

    #[deprecated(note = "renamed to `record_repaired`")]
    pub fn settled(&self, chunks: u64) {
        self.record_repaired(chunks);
    }

    #[deprecated(note = "renamed to `repaired_last_minute`")]
    pub fn per_minute(&self) -> u64 {
        self.repaired_last_minute()
    }
}

impl ScanProgress {
    #[deprecated(note = "renamed to `request_scan`")]
    pub fn request(&self) {
        self.request_scan();
    }

    #[deprecated(note = "renamed to `early_sweep_state`")]
    pub fn early_sweep(&self) -> ScanRequestState {
        self.early_sweep_state()
    }
}
