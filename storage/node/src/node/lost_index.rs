//! Keeps the rebuild of a lost chunk index, which seeks once for every chunk, from delaying a node's start.

use std::path::PathBuf;

use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_chunk::needs_index_rebuild;
use cairn_storage_net::cluster::LockedDirectory;
use cairn_storage_net::cluster::peers::SavedClusterState;

use super::metadata_dir::MetadataDir;

/// Returns why such a disk is absent. Older releases recognize the last three words.
pub fn rebuilding_failure() -> DiskFailure {
    DiskFailureKind::Repairing.with_reason("its chunk index is being repaired")
}

/// Splits `present` into the disks to open now and the paths of those that their supervisors open after the start.
/// Defers nothing if no other disk, here or on another node, could serve meanwhile. Blocks the thread.
pub fn split_off_deferred(present: Vec<LockedDirectory>) -> (Vec<LockedDirectory>, Vec<PathBuf>) {
    let (lost, intact): (Vec<_>, Vec<_>) = present.into_iter().partition(|directory| {
        MetadataDir::locate(&directory.path)
            .is_ok_and(|metadata| needs_index_rebuild(&directory.path, &metadata.index_path()))
    });
    let paths: Vec<_> = lost.iter().map(|directory| directory.path.clone()).collect();
    if intact.is_empty() && SavedClusterState::load(&paths).is_none_or(|saved| saved.map.nodes.len() < 2) {
        return (lost, Vec::new());
    }
    (intact, paths)
}
