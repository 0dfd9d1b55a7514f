//! Keeps a full disk closed while another program is still filling it.
//!
//! Opening a full disk deletes its ballast. If another program takes that space, the disk neither opens nor has a
//! ballast for a later attempt. So a [`ballast::ReleaseTrial`] first risks a small part. A failed trial loses that
//! part, so the pauses between trials double, and only the first may draw on the last quarter of the ballast.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::ballast::{self, ReleaseTrial};
use cairn_storage_base::runtime;
use cairn_storage_net::cluster::directory;
use cairn_storage_net::cluster::identity::{self, DirectoryContents};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::node::metadata_dir::MetadataDir;
use crate::node::reserve::ReserveRule;
use crate::node::stage::{StartStage, StartStageObserver};

/// How long another program gets to take the space of a trial.
const TRIAL_DURATION: Duration = Duration::from_millis(500);
const TRIAL_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(3600));
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Decides when one disk has the space to be opened.
pub struct OpenSpaceCheck {
    path: PathBuf,
    reserve: ReserveRule,
    /// After a failed trial: when it ended, and the pause before the next.
    last_failure: Option<(Instant, Duration)>,
}

impl OpenSpaceCheck {
    pub fn new(path: &Path, reserve: ReserveRule) -> Self {
        Self { path: path.to_owned(), reserve, last_failure: None }
    }

    /// Like [`Self::probe_space_for_opening`], but also refuses a disk with so little space that it would fail again at its first write.
    pub async fn probe_space_for_reopening(&mut self) -> Result<(), DiskFailure> {
        let volumes = self.find_volumes_short_of_space().await?;
        match volumes
            .iter()
            .find(|volume| volume.free + volume.ballast < ballast::free_bytes_needed_to_reopen(volume.reserve))
        {
            Some(volume) => Err(volume.full_failure("")),
            None => self.probe_space_can_be_freed(volumes).await,
        }
    }

    /// Fails if the disk must stay closed for now. Leaves all faults other than a lack of space to the opening.
    async fn probe_space_for_opening(&mut self) -> Result<(), DiskFailure> {
        let volumes = self.find_volumes_short_of_space().await?;
        self.probe_space_can_be_freed(volumes).await
    }

    async fn find_volumes_short_of_space(&self) -> Result<Vec<ShortVolume>, DiskFailure> {
        let path = self.path.clone();
        let rule = self.reserve;
        run_blocking(move || {
            let metadata = MetadataDir::locate(&path).ok().filter(MetadataDir::is_separate);
            let metadata = metadata.and_then(|metadata| {
                ShortVolume::measure_if_short(metadata.path(), metadata.compute_reserve_bytes(rule))
            });
            let reserve = rule.bytes_for_path(&path);
            ShortVolume::measure_if_short(path, reserve).into_iter().chain(metadata).collect()
        })
        .await
    }

    async fn probe_space_can_be_freed(&mut self, volumes: Vec<ShortVolume>) -> Result<(), DiskFailure> {
        for volume in volumes {
            let directory = volume.directory.clone();
            if volume.ballast == 0 {
                if run_blocking(move || ballast::trial_file_finds_disk_full(&directory)).await? {
                    return Err(volume.full_failure(""));
                }
            } else if !self.probe_released_space_stays_free(directory, volume.reserve).await? {
                return Err(volume.full_failure(", and another program took the space that was released"));
            }
        }
        Ok(())
    }

    /// Returns whether a trial was due, and showed that released space stays free.
    async fn probe_released_space_stays_free(&mut self, directory: PathBuf, reserve: u64) -> Result<bool, DiskFailure> {
        if self.last_failure.is_some_and(|(ended_at, delay)| ended_at.elapsed() < delay) {
            return Ok(false);
        }
        let keep_bytes = self.last_failure.map_or(0, |_| ballast::free_bytes_needed_to_reopen(reserve));
        let Some(trial) =
            run_blocking(move || ReleaseTrial::release_part_of_ballast(&directory, reserve, keep_bytes)).await?
        else {
            return Ok(false);
        };
        sleep(TRIAL_DURATION).await;
        let has_passed = run_blocking(move || trial.try_regrow_ballast()).await?;
        if !has_passed {
            let delay = self.last_failure.map_or(TRIAL_BACKOFF.first, |(_, delay)| TRIAL_BACKOFF.next_delay(delay));
            self.last_failure = Some((Instant::now(), delay));
        }
        Ok(has_passed)
    }
}

/// A data or metadata directory whose file system has too little free space for opening. Sizes are in bytes.
struct ShortVolume {
    directory: PathBuf,
    reserve: u64,
    free: u64,
    ballast: u64,
}

impl ShortVolume {
    /// Blocks the thread.
    fn measure_if_short(directory: PathBuf, reserve: u64) -> Option<Self> {
        let free = ballast::free_bytes(&directory)
            .ok()
            .filter(|free| *free < ballast::free_bytes_needed_to_reopen(reserve))?;
        Some(Self { ballast: ballast::releasable_for_opening(&directory), directory, reserve, free })
    }

    fn full_failure(&self, detail: &str) -> DiskFailure {
        let Self { directory, free, .. } = self;
        DiskFailureKind::Full
            .with_reason(format!("it is full: {free} bytes are free in {}{detail}", directory.display()))
    }
}

/// Waits while all of a starting node's disks are too full to be opened. Returns those that still are.
pub async fn wait_for_space_and_list_full_disks(
    directories: &[PathBuf],
    reserve: ReserveRule,
    observer: &StartStageObserver,
) -> Vec<(PathBuf, DiskFailure)> {
    let mut disks = directories.to_vec();
    let find_disks = move || {
        // The ballast of a disk that another process has open is not this one's to release.
        disks.retain(|path| matches!(identity::read(path), Ok(DirectoryContents::Disk(it)) if it.formed));
        disks.retain(|path| directory::lock_directory(path).is_ok());
        disks
    };
    let disks = run_blocking(find_disks).await.unwrap_or_default();
    let mut checks: Vec<_> = disks.iter().map(|path| OpenSpaceCheck::new(path, reserve)).collect();
    let mut logged_at: Option<Instant> = None;
    loop {
        let results = join_all(checks.iter_mut().map(OpenSpaceCheck::probe_space_for_opening)).await;
        let full: Vec<_> =
            disks.iter().zip(results).filter_map(|(path, result)| Some((path.clone(), result.err()?))).collect();
        if full.is_empty() || full.len() < disks.len() {
            return full;
        }
        observer(StartStage::DisksFull);
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            logged_at = Some(Instant::now());
            for (path, why) in full {
                tracing::error!(path = %path.display(), %why, "waiting to open a disk; free space on its file system");
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, DiskFailure> {
    runtime::spawn_blocking(work).await.map_err(DiskFailure::from_system_error)
}
