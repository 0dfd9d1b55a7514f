//! Watches MinIO's files after the import, and tells the status how much space they hold and whether they have changed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use cairn_cli_minio_disks::{DiskSurvey, MinioDisks, SYSTEM_DIRECTORY, activity_stamp, allocated_bytes};
use cairn_gateway::gateway::{Gateway, MinioFiles};
use cairn_storage::cluster::identity::{HIDDEN_DATA_DIRECTORY, is_ignorable_entry};

use super::state::{CompletedImport, MinioFilesCheck, SharedImportState};

const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A check is followed by a pause of this many times its length, in case a running MinIO keeps causing checks.
const PAUSE_FACTOR: u32 = 10;

#[derive(Clone)]
pub struct MinioFilesWatch {
    pub gateway: Gateway,
    pub volumes: Vec<PathBuf>,
    pub state: SharedImportState,
    pub has_random_etags: bool,
    pub import: CompletedImport,
}

impl MinioFilesWatch {
    pub async fn run(mut self) {
        let mut was_changed = false;
        loop {
            let started = Instant::now();
            let watch = self.clone();
            match tokio::task::spawn_blocking(move || watch.check_and_save())
                .await
                .unwrap_or_else(|error| Err(error.into()))
            {
                Ok(check) => {
                    let MinioFilesCheck { bytes, has_changed, .. } = check;
                    if has_changed && !was_changed {
                        tracing::warn!(
                            "MinIO's files have changed since the import, and Cairn does not have those changes; see \
                             docs/guide/migration.md"
                        );
                    }
                    was_changed = has_changed;
                    self.import.last_check = Some(check);
                    self.gateway.space_cache().set_minio_files(MinioFiles {
                        bytes,
                        has_changed,
                        accepted_failures: self.import.accepted_failures,
                    });
                }
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "cannot check MinIO's files for changes");
                    tokio::time::sleep(Duration::from_secs(600)).await;
                }
            }
            tokio::time::sleep(MIN_CHECK_INTERVAL.max(started.elapsed() * PAUSE_FACTOR)).await;
        }
    }

    /// Scans the files only if MinIO or the operator has been active since the last check.
    fn check_and_save(&self) -> Result<MinioFilesCheck> {
        let activity_stamp = activity_stamp(&self.volumes);
        if let Some(check) = self.import.last_check.filter(|check| check.activity_stamp == activity_stamp) {
            return Ok(check);
        }
        let is_minio_entry = |name: &str| name != HIDDEN_DATA_DIRECTORY && !is_ignorable_entry(name);
        let with_files = self.volumes.iter().filter(|volume| volume.join(SYSTEM_DIRECTORY).exists());
        let bytes = with_files.map(|volume| allocated_bytes(volume, &is_minio_entry)).fold(0, u64::saturating_add);
        let has_changed = bytes > 0
            && match MinioDisks::open(&self.volumes, self.state.temporary_directory(), self.has_random_etags) {
                Ok(disks) => DiskSurvey::take(&Arc::new(disks))?.fingerprint != self.state.get().fingerprint,
                // It could be opened for the import.
                Err(_) => true,
            };
        let check = MinioFilesCheck { activity_stamp, bytes, has_changed };
        let import = CompletedImport { last_check: Some(check), ..self.import };
        // A failed disk is reported elsewhere, and costs only another scan at the next start.
        drop(self.state.update(|state| state.completed = Some(import)));
        Ok(check)
    }
}
