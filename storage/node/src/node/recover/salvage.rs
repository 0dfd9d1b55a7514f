//! The first step of `cairn recover`: salvages metadata databases that do not open, where that is safe.

use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::StartError;
use cairn_storage_base::types::{DiskId, UnixMillis};
use cairn_storage_net::cluster::identity::{Found, inspect};
use cairn_storage_net::cluster::peers::SavedState;
use cairn_storage_net::cluster::{Claim, Directory, Founding, claim};
use cairn_storage_raft::{Salvaged, knowledge};
use futures::future::BoxFuture;

use crate::node::disk::Memory;
use crate::node::metadata_dir::MetadataDir;
use crate::node::options::NodeOptions;
use crate::node::{blocking, rollback, store};

/// The result of salvaging one disk's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Salvage {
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
pub struct Salvaging {
    salvaged: Vec<(Salvage, Salvaged)>,
    _locked: Vec<Directory>,
}

impl Salvaging {
    /// Salvages copies of the metadata that does not open. Returns `None` if there is none, or none can be used. A copy
    /// that has lost writes is used only in a cluster of one node in which no other metadata opens.
    ///
    /// # Errors
    /// A directory is in use or cannot be read. No data is changed.
    #[inline(never)]
    pub fn plan(directories: Vec<PathBuf>) -> BoxFuture<'static, Result<Option<Self>, StartError>> {
        Box::pin(Self::plan_unboxed(directories))
    }

    async fn plan_unboxed(directories: Vec<PathBuf>) -> Result<Option<Self>, StartError> {
        for path in &directories {
            if !matches!(inspect(path)?, Found::Disk(identity) if identity.formed) {
                return Ok(None);
            }
        }
        let memory = Memory::new(&NodeOptions { directories: directories.clone(), ..NodeOptions::default() });
        let opening = memory.clone();
        let (locked, found) = blocking(move || {
            let map = SavedState::load(&directories).map(|kept| kept.map);
            let Claim { present, .. } = claim(&directories, Founding::Cluster { groups: 1 })?;
            let is_whole_cluster = map.is_none_or(|map| map.nodes.len() <= 1)
                && present.iter().all(|directory| directory.identity.siblings.len() <= present.len());
            let found = salvage_all(&present, &opening, is_whole_cluster);
            Ok::<_, StartError>((present, found))
        })
        .await??;
        let mut salvaged = Vec::new();
        for (disk, directory, damage, copy) in found {
            let (corrected, lost_records) = (copy.corrected.clone(), copy.lost_records);
            let last_write_ms = if lost_records > 0 { last_write(&memory, disk, copy.path()).await? } else { None };
            salvaged.push((Salvage { directory, damage, corrected, lost_records, last_write_ms }, copy));
        }
        Ok((!salvaged.is_empty()).then_some(Self { salvaged, _locked: locked }))
    }

    pub fn what(&self) -> impl Iterator<Item = &Salvage> {
        self.salvaged.iter().map(|(salvage, _)| salvage)
    }

    /// Replaces the damaged metadata with the copies, and returns where the originals are kept. Blocks the thread.
    ///
    /// # Errors
    /// A directory cannot be written.
    pub fn adopt(self) -> Result<Vec<PathBuf>, StartError> {
        let adopt = |(salvage, copy): (Salvage, Salvaged)| {
            if salvage.lost_records > 0 {
                rollback::require_audit(&salvage.directory)?;
            }
            copy.adopt().map_err(|error| StartError::io(salvage.directory, &error))
        };
        self.salvaged.into_iter().map(adopt).collect()
    }
}

/// Returns the usable copies, each with its disk, directory and damage. Blocks the thread.
fn salvage_all(
    present: &[Directory],
    memory: &Memory,
    is_whole_cluster: bool,
) -> Vec<(DiskId, PathBuf, String, Salvaged)> {
    let (mut complete, mut partial, mut any_opens) = (Vec::new(), Vec::new(), false);
    for directory in present {
        let Ok(metadata) = MetadataDir::locate(&directory.path) else {
            // Its volume may return with intact replicas.
            any_opens = true;
            continue;
        };
        let (disk, path) = (directory.identity.disk, metadata.database());
        if !path.join("db").exists() {
            continue;
        }
        let damage = match memory.open_db(disk, &path).map(|db| db.close()) {
            Err(error) if error.is_loss() => error.to_string(),
            _ => {
                any_opens = true;
                continue;
            }
        };
        match Salvaged::prepare(&path, |copy| memory.open_db(disk, copy)) {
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
async fn last_write(memory: &Memory, disk: DiskId, path: &Path) -> Result<Option<UnixMillis>, StartError> {
    let (memory, path) = (memory.clone(), path.to_owned());
    let Ok(db) = blocking(move || memory.open_db(disk, &path)).await? else { return Ok(None) };
    let mut latest = None;
    for record in db.replicas().unwrap_or_default().into_iter().filter(|record| !record.retired) {
        let view = knowledge(db.clone(), &store::open, record.group, record.replica).await;
        latest = latest.max(view.ok().and_then(|view| view.last_write_ms));
    }
    blocking(move || db.close()).await?;
    Ok(latest)
}
