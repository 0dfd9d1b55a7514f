//! Checks, once and while the server serves, an import that release 0.5.0 began. That release could join the shards of a
//! multipart object in the wrong order.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::terminal::escape_for_terminal;
use cairn_cli_minio_disks::{MinioDisks, SYSTEM_DIRECTORY};
use cairn_cli_tools::import::{BackgroundRepair, NamedVersions, RepairProgress};
use cairn_gateway::gateway::Gateway;
use cairn_storage::cluster::RootCredentials;
use cairn_storage::types::ClusterLevel;
use tokio::task::spawn_blocking;

use super::super::own_gateway;
use super::state::SharedImportState;

const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(600);
/// A pass that leaves something to do is followed by a pause of this many times its length.
const PAUSE_FACTOR: u32 = 10;
/// The level at which the content of a version can be replaced.
const REPAIR_LEVEL: ClusterLevel = ClusterLevel::V8;

#[derive(Clone)]
pub struct ImportRepair {
    pub gateway: Gateway,
    pub root: Option<RootCredentials>,
    pub volumes: Vec<PathBuf>,
    pub state: SharedImportState,
    pub has_random_etags: bool,
}

impl ImportRepair {
    /// Returns once a pass has left nothing wrong or unchecked.
    pub async fn run(&self) {
        let mut warnings = Vec::new();
        while !self.state.get().is_content_verified {
            let (started, level) = (Instant::now(), self.gateway.cluster_level());
            let pass =
                BackgroundRepair::new(Box::new(|failure| tracing::error!(failure, "failed to repair the import")));
            let result = tokio::select! {
                result = self.run_pass(&pass) => result,
                () = self.show_progress(&pass, &warnings) => return,
            };
            let progress = pass.progress();
            pass.notes().iter().for_each(|note| tracing::warn!(note, "a note on the repair of the import"));
            warnings = describe_outcome(&progress, result.err(), level);
            self.gateway.space_cache().set_import_warnings(warnings.clone());
            if warnings.is_empty() {
                let state = self.state.clone();
                // A failed disk is reported elsewhere, and costs only another pass at the next start.
                drop(spawn_blocking(move || state.update(|state| state.is_content_verified = true)).await);
                return tracing::info!(repaired = progress.repaired, "the import from MinIO has no wrong objects left");
            }
            warnings.iter().for_each(|warning| tracing::error!(warning, "the import from MinIO needs attention"));
            let retry_at = Instant::now() + MIN_RETRY_INTERVAL.max(started.elapsed() * PAUSE_FACTOR);
            while Instant::now() < retry_at && self.gateway.cluster_level() == level {
                tokio::time::sleep(STATUS_INTERVAL).await;
            }
        }
    }

    async fn run_pass(&self, pass: &BackgroundRepair) -> Result<()> {
        let target = Arc::new(own_gateway::connect_as_root(&self.gateway, self.root.as_ref(), "the check needs")?);
        let Self { volumes, state, has_random_etags, .. } = self.clone();
        let open = move || {
            let has_files = volumes.iter().any(|volume| volume.join(SYSTEM_DIRECTORY).exists());
            has_files.then(|| MinioDisks::open(&volumes, state.temporary_directory(), has_random_etags)).transpose()
        };
        let repaired = match spawn_blocking(open).await? {
            Ok(Some(disks)) => pass.repair_from(Arc::new(disks), &target).await,
            Ok(None) => Ok(()),
            Err(error) => Err(error),
        };
        // This finds the wrong objects that MinIO's files do not cover, such as renamed ones.
        if pass.progress().wrong.count == 0 && !has_random_etags {
            pass.find_contradicted_etags(&target).await?;
        }
        repaired
    }

    /// Never returns. `earlier_warnings` remain until the pass has ended.
    async fn show_progress(&self, pass: &BackgroundRepair, earlier_warnings: &[String]) {
        loop {
            let progress = pass.progress();
            let mut warnings = vec![format!(
                "checking the objects that Cairn 0.5.0 imported from MinIO: {} checked, {} repaired; keep MinIO's files",
                format_count(progress.keys, "key"),
                format_count(progress.repaired, "version")
            )];
            match earlier_warnings {
                [] => warnings.extend(describe_wrong_copies(&progress, self.gateway.cluster_level())),
                _ => warnings.extend_from_slice(earlier_warnings),
            }
            self.gateway.space_cache().set_import_warnings(warnings);
            tokio::time::sleep(STATUS_INTERVAL).await;
        }
    }
}

fn list_names(versions: &NamedVersions) -> String {
    format!(
        "{} ({} in all; the log names each)",
        escape_for_terminal(&versions.first_names.join(", ")),
        format_count(versions.count, "version")
    )
}

fn describe_wrong_copies(progress: &RepairProgress, level: ClusterLevel) -> Option<String> {
    let remedy = match level < REPAIR_LEVEL {
        true => "Keep MinIO's files, and run `cairn upgrade finish`; the server then repairs them",
        false => {
            "Keep MinIO's files. The log says why their repair failed; the server tries again after ten minutes or more, \
             and at its next start"
        }
    };
    let names = list_names(&progress.wrong);
    (progress.wrong.count > 0)
        .then(|| format!("Cairn 0.5.0 imported these objects from MinIO with wrong bytes: {names}. {remedy}"))
}

/// Returns no warning if the pass has shown that every object is right.
fn describe_outcome(progress: &RepairProgress, error: Option<anyhow::Error>, level: ClusterLevel) -> Vec<String> {
    let contradicted = (progress.contradicted.count > 0).then(|| {
        format!(
            "these objects contradict their ETags, perhaps because Cairn 0.5.0 imported them wrongly, and MinIO's files \
             cannot repair them: {}. `cairn fsck --verify` says what to do",
            list_names(&progress.contradicted)
        )
    });
    let unchecked = progress.unchecked;
    let cause = error
        .map(|error| format!("{error:#}"))
        .or_else(|| (unchecked > 0).then(|| format!("the log names {}", format_count(unchecked, "failure"))));
    let unfinished =
        cause.map(|cause| format!("not all objects that Cairn 0.5.0 imported from MinIO are checked: {cause}"));
    [describe_wrong_copies(progress, level), contradicted, unfinished].into_iter().flatten().collect()
}
