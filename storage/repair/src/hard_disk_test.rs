//! The timing of a hard disk behind its scheduler, for tests with a paused clock. One head serves operations in their
//! order of arrival. Each read seeks once. The writes that wait together share an fsync, which seeks twice.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::disk_share::{DiskIo, DiskScheduler};
use tokio::sync::Mutex;

pub const BYTES_PER_SECOND: f64 = 150e6;
const SEEK_TIME: Duration = Duration::from_millis(8);

#[derive(Default)]
pub struct TimedHardDisk {
    scheduler: DiskScheduler,
    head: Mutex<()>,
    /// The bytes written, and those of them that are durable.
    written: AtomicUsize,
    synced: Mutex<usize>,
}

impl TimedHardDisk {
    pub async fn perform_io(&self, io: DiskIo) -> Result<(), DiskError> {
        let work = || async move {
            match io {
                DiskIo::Read(len) => self.occupy_head(1, len).await,
                DiskIo::Write(len) => self.write(len).await,
            }
        };
        Ok(self.scheduler.run_io(io, work).await?)
    }

    async fn write(&self, len: usize) {
        let end = self.written.fetch_add(len, Relaxed) + len;
        // The writes that start in the same instant reach the writer together.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let mut synced = self.synced.lock().await;
        if *synced < end {
            let dirty = self.written.load(Relaxed) - *synced;
            self.occupy_head(2, dirty).await;
            *synced += dirty;
        }
    }

    async fn occupy_head(&self, seeks: u32, len: usize) {
        let _head = self.head.lock().await;
        tokio::time::sleep(SEEK_TIME * seeks + Duration::from_secs_f64(len as f64 / BYTES_PER_SECOND)).await;
    }
}
