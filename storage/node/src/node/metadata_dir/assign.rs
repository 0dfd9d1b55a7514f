//! `--metadata-dir`: gives each new disk a metadata directory. An existing disk follows its link, whatever the flag says.

use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::StartError;
use cairn_storage_base::types::{ClusterLevel, ClusterMap};
use cairn_storage_net::cluster::directory::resolve_path;
use cairn_storage_net::cluster::{LockedDirectory, find_cluster_id};
use cairn_storage_net::remote::RpcClient;

use super::link::{self, LINK_FILE, MetadataLink};
use super::{FEATURE_NAME, META_DIR, MetadataDir, describe_with_advice, to_disk_failure};
use crate::node::options::NodeOptions;

/// Checks, without writing, that the node can keep its metadata where the settings say.
pub fn check_settings(options: &NodeOptions) -> Result<(), StartError> {
    let roots = &options.metadata_directories;
    let Some(root) = roots.first() else { return Ok(()) };
    // A node that has disks starts without a lost volume, and serves from the others.
    if find_cluster_id(&options.directories)?.is_none() {
        return resolve_roots(roots).map(drop);
    }
    for path in options.directories.iter().filter(|path| !is_new_data_dir(path)) {
        match MetadataLink::read(path) {
            Ok(None) if MetadataDir::locate(path).is_ok() => {
                let message = format!(
                    "--metadata-dir is set, but this disk keeps its metadata in its data directory; run \
                     `cairn move-metadata {} --to {}`, or start without the setting",
                    path.display(),
                    root.display()
                );
                return Err(StartError::Directory { path: path.clone(), message });
            }
            Ok(Some(link)) if !roots.iter().any(|root| link.path.parent() == Some(&*resolve_path(root))) => {
                tracing::warn!(
                    path = %path.display(), metadata = %link.path.display(),
                    "a disk's metadata is outside --metadata-dir; `cairn move-metadata` moves it"
                )
            }
            // Opening the disk reports a lost or unreadable link.
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

/// Checks that the cluster which a new node is about to join allows metadata directories.
pub async fn require_peers_allow_metadata_dirs(rpc: &RpcClient, map: &ClusterMap) -> Result<(), StartError> {
    for node in &map.nodes {
        if let Ok(report) = rpc.raise_or_fetch_levels(map, node.id, None).await {
            let level = report.map_or(ClusterLevel::V1, |report| report.levels.active);
            return level.require(ClusterLevel::V5, FEATURE_NAME).map_err(|error| StartError::Join(error.to_string()));
        }
    }
    Err(StartError::Join("no node reported the cluster level, which --metadata-dir depends on; start again".to_owned()))
}

/// Creates a metadata directory for each new disk, in the one of `roots` that serves the fewest disks.
pub fn assign_to_new_disks(present: &[LockedDirectory], roots: &[PathBuf]) -> Result<(), StartError> {
    if roots.is_empty() {
        return Ok(());
    }
    for new in present.iter().filter(|directory| is_new_data_dir(&directory.path)) {
        let roots = resolve_roots(roots)?;
        let mut used = Vec::new();
        for directory in present {
            // While one is missing, a root may be the bare mount point of its volume.
            let metadata = MetadataDir::locate(&directory.path).map_err(|error| StartError::Directory {
                path: directory.path.clone(),
                message: format!("the node cannot add a disk while {}", describe_with_advice(&to_disk_failure(error))),
            })?;
            used.extend(metadata.link.and_then(|link| link.path.parent().map(Path::to_owned)));
        }
        let Some(root) = roots.iter().min_by_key(|root| used.iter().filter(|it| it == root).count()) else { break };
        let path =
            link::create_metadata_dir(root, new.identity.disk).map_err(|error| StartError::from_io(root, &error))?;
        MetadataLink::new(&new.path, path).write(&new.path).map_err(|error| StartError::from_io(&new.path, &error))?;
    }
    Ok(())
}

fn resolve_roots(roots: &[PathBuf]) -> Result<Vec<PathBuf>, StartError> {
    roots.iter().map(|root| link::resolve_root(root).map_err(|error| StartError::from_io(root, &error))).collect()
}

/// Whether a data directory certainly has no database, link or chunk store.
fn is_new_data_dir(data_dir: &Path) -> bool {
    [data_dir.join(META_DIR).join(LINK_FILE), data_dir.join("chunks")]
        .iter()
        .all(|path| matches!(path.try_exists(), Ok(false)))
}
