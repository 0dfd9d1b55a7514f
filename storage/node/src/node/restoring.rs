//! The marker of a data directory that `cairn restore` has not finished filling.

use std::path::PathBuf;

use cairn_storage_api::cluster::StartError;

use super::options::NodeOptions;

/// The name of the marker file. A directory that holds nothing else counts as empty.
pub const RESTORING_FILE: &str = ".cairn-restoring";

/// Refuses directories with an unfinished restore, unless the node is the one that restores them. Blocks on the file
/// system.
pub(super) fn reject_unfinished_restore(options: &NodeOptions) -> Result<(), StartError> {
    let is_marked = |path: &&PathBuf| !options.is_restoring && path.join(RESTORING_FILE).exists();
    let Some(path) = options.directories.iter().find(is_marked) else { return Ok(()) };
    let message = format!(
        "a restore into this directory has not finished; repeat `cairn restore`, or delete everything in the \
         directory, including {RESTORING_FILE}"
    );
    Err(StartError::Directory { path: path.clone(), message })
}
