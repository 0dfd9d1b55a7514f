//! Offline maintenance of a data directory that no node is using.

use std::path::Path;

use cairn_storage_api::cluster::StartError;
use cairn_storage_chunk as chunk;
use cairn_storage_chunk::{ChunkError, Report};
use cairn_storage_net::cluster::identity::{self, Found};

use super::metadata_dir::{MetadataDir, failure_of, with_advice};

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
pub fn rebuild_index(directory: &Path) -> Result<Report, OfflineError> {
    match identity::inspect(directory)? {
        Found::Disk(_) => {
            let metadata = MetadataDir::locate(directory).map_err(|error| StartError::Directory {
                path: directory.to_owned(),
                message: with_advice(&failure_of(error)),
            })?;
            Ok(chunk::rebuild_index_at(directory, &metadata.index(), chunk::Options::default())?)
        }
        Found::Missing | Found::Empty | Found::Unreadable(_) => {
            Err(OfflineError::NotADisk(directory.display().to_string()))
        }
    }
}
