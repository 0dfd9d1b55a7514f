//! Offline maintenance of a data directory that no node is using.

use std::path::Path;

use cairn_storage_api::cluster::StartError;
use cairn_storage_chunk as chunk;
use cairn_storage_chunk::{ChunkError, ReplayReport};
use cairn_storage_net::cluster::identity::{self, DirectoryContents};

use super::metadata_dir::{MetadataDir, describe_with_advice, to_disk_failure};

/// Why an offline operation failed.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    #[error(transparent)]
    Directory(#[from] StartError),
    #[error("{0} is not a Cairn data directory")]
    NotADisk(String),
    #[error(transparent)]
    Chunks(#[from] ChunkError),
}

/// Rebuilds a disk's chunk index from its segments. Reads the whole disk once.
///
/// # Errors
/// The directory is in use, is not a Cairn disk (it is then left untouched), or cannot be read or written.
pub fn rebuild_index(directory: &Path) -> Result<ReplayReport, OfflineError> {
    match identity::inspect_directory(directory)? {
        DirectoryContents::Disk(_) => {
            let metadata = MetadataDir::locate(directory).map_err(|error| StartError::Directory {
                path: directory.to_owned(),
                message: describe_with_advice(&to_disk_failure(error)),
            })?;
            Ok(chunk::rebuild_index_at(directory, &metadata.index_path(), chunk::ChunkStoreOptions::default())?)
        }
        DirectoryContents::Missing | DirectoryContents::Empty | DirectoryContents::Unreadable(_) => {
            Err(OfflineError::NotADisk(directory.display().to_string()))
        }
    }
}
