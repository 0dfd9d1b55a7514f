//! The first step of `cairn recover`: salvages metadata databases that do not open, where that is safe.

use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::StartError;
use cairn_storage_base::types::{DiskId, UnixMillis};
use cairn_storage_net::cluster::identity::{DirectoryContents, inspect_directory};
use cairn_storage_net::cluster::peers::SavedClusterState;
use cairn_storage_net::cluster::{ClaimedDirectories, FirstStartMode, LockedDirectory, claim_directories};
use cairn_storage_raft::{SalvagedDatabase, read_replica_view};
use futures::future::BoxFuture;

use crate::node::disk::DiskResources;
use crate::node::metadata_dir::MetadataDir;
use crate::node::options::NodeOptions;
use crate::node::{rollback, run_blocking, store};

/// The result of salvaging one disk's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SalvageReport {
    pub directory: PathBuf,
    /// Why the metadata does not open.
    pub damage: String,
    /// The file and offset of each byte that its checksum has corrected.
    pub corrected: Vec<(PathBuf, u64)>,
    /// How many fsynced records are lost. An object takes about eight.
    pub lost_records: u64,
    /// The time of the last write that survives, if records are lost.
    pub last_write_ms: Option<UnixMillis>,
}

/// Salvaged copies of a stopped node's damaged metadata. The directories stay locked until this is adopted or dropped.
pub struct PlannedSalvage {
    salvaged: Vec<(SalvageReport, SalvagedDatabase)>,
    _locked: Vec<LockedDirectory>,
}

impl PlannedSalvage {
    /// Salvages copies of the metadata that does not open. Returns `None` if there is none, or none can be used. A copy
    /// that has lost writes is used only in a cluster of one node in which no other metadata opens.
    ///
    /// # Errors
    /// A directory is in use or cannot be read. No data is changed.
    #[inline(never)]
    pub fn prepare_salvaged_copies(directories: Vec<PathBuf>) -> BoxFuture<'static, Result<Option<Self>, StartError>> {
        Box::pin(Self::prepare_salvaged_copies_unboxed(directories))
    }

    async fn prepare_salvaged_copies_unboxed(directories: Vec<PathBuf>) -> Result<Option<Self>, StartError> {
        for path in &directories {
            if !matches!(inspect_directory(path)?, DirectoryContents::Disk(identity) if identity.formed) {
                return Ok(None);
            }
        }
        let resources = DiskResources::new(&NodeOptions { directories: directories.clone(), ..NodeOptions::default() });
        let open_resources = resources.clone();
        let (locked, copies) = run_blocking(move || {
            let map = SavedClusterState::load(&directories).map(|saved| saved.map);
            let ClaimedDirectories { present, .. } =
                claim_directories(&directories, FirstStartMode::Cluster { groups: 1 })?;
            let is_whole_cluster = map.is_none_or(|map| map.nodes.len() <= 1)
                && present.iter().all(|directory| directory.identity.siblings.len() <= present.len());
            let copies = salvage_all(&present, &open_resources, is_whole_cluster);
            Ok::<_, StartError>((present, copies))
        })
        .await??;
        let mut salvaged = Vec::new();
        for (disk, directory, damage, copy) in copies {
            let corrected = copy.corrected.clone();
            let lost_records = copy.lost_records;
            let last_write_ms =
                if lost_records > 0 { read_last_write_time(&resources, disk, copy.path()).await? } else { None };
            salvaged.push((SalvageReport { directory, damage, corrected, lost_records, last_write_ms }, copy));
        }
        Ok((!salvaged.is_empty()).then_some(Self { salvaged, _locked: locked }))
    }

    pub fn reports(&self) -> impl Iterator<Item = &SalvageReport> {
        self.salvaged.iter().map(|(salvage, _)| salvage)
    }

    /// Replaces the damaged metadata with the copies, and returns where the originals are kept. Blocks the thread.
    ///
    /// # Errors
    /// A directory cannot be written.
    pub fn replace_originals(self) -> Result<Vec<PathBuf>, StartError> {
        let adopt = |(salvage, copy): (SalvageReport, SalvagedDatabase)| {
            if salvage.lost_records > 0 {
                rollback::mark_audit_due(&salvage.directory)?;
            }
            copy.replace_original().map_err(|error| StartError::from_io(salvage.directory, &error))
        };
        self.salvaged.into_iter().map(adopt).collect()
    }
}

/// Returns the usable copies, each with its disk, directory and damage. Blocks the thread.
fn salvage_all(
    present: &[LockedDirectory],
    resources: &DiskResources,
    is_whole_cluster: bool,
) -> Vec<(DiskId, PathBuf, String, SalvagedDatabase)> {
    let mut complete = Vec::new();
    let mut partial = Vec::new();
    let mut any_opens = false;
    for directory in present {
        let Ok(metadata) = MetadataDir::locate(&directory.path) else {
            // Its volume may return with intact replicas.
            any_opens = true;
            continue;
        };
        let disk = directory.identity.disk;
        let path = metadata.database_path();
        if !path.join("db").exists() {
            continue;
        }
        let damage = match resources.open_db(disk, &path).map(|db| db.close()) {
            Err(error) if error.is_data_loss() => error.to_string(),
            _ => {
                any_opens = true;
                continue;
            }
        };
        match SalvagedDatabase::copy_and_repair(&path, |copy| resources.open_db(disk, copy)) {
            Ok(copy) if copy.lost_records == 0 => complete.push((disk, directory.path.clone(), damage, copy)),
            Ok(copy) => partial.push((disk, directory.path.clone(), damage, copy)),
            Err(error) => tracing::warn!(path = %path.display(), %error, "damaged metadata cannot be salvaged"),
        }
    }
    if complete.is_empty() && is_whole_cluster && !any_opens {
        // Replicas that have lost different writes must not meet again, so only one disk keeps its replicas.
        complete.extend(partial.into_iter().min_by_key(|(.., copy)| copy.lost_records));
    }
    complete
}

/// Returns the time of the latest command in any replica of the metadata at `path`.
async fn read_last_write_time(
    resources: &DiskResources,
    disk: DiskId,
    path: &Path,
) -> Result<Option<UnixMillis>, StartError> {
    let resources = resources.clone();
    let path = path.to_owned();
    let Ok(db) = run_blocking(move || resources.open_db(disk, &path)).await? else { return Ok(None) };
    let mut latest = None;
    for record in db.list_replica_records().unwrap_or_default().into_iter().filter(|record| !record.retired) {
        let view = read_replica_view(db.clone(), &store::open_group_store, record.group, record.replica).await;
        latest = latest.max(view.ok().and_then(|view| view.last_write_ms));
    }
    run_blocking(move || db.close()).await?;
    Ok(latest)
}
