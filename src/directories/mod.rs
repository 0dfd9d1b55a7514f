//! Data directory arguments: expands ranges such as `data{1...4}`, refuses URLs, and finds hidden data directories.

pub mod survey;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use cairn_cli_common::ranges::expand_directory_ranges;
use cairn_storage::cluster::identity::{HIDDEN_DATA_DIRECTORY, IDENTITY_FILE};

/// Short, because every start waits this long for a hung disk. If all disks are slower, the node refuses their volumes.
const HIDDEN_DIRECTORY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the directories that `arguments` name. An argument that names an existing directory is taken literally.
///
/// # Errors
/// An argument is a URL, or has a malformed range.
pub fn expand_ranges(arguments: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut directories = Vec::new();
    for argument in arguments {
        ensure!(
            !argument.to_string_lossy().contains("://") || argument.is_dir(),
            "data directories are local paths, not URLs. To form a cluster, run this on each of its nodes, with \
             the same CAIRN_CLUSTER_SECRET and root keys:\n\n  \
             cairn server '/data{{1...4}}' --listen :9000 --rpc :9100 --advertise THIS_NODE:9100 \
             --join node1:9100,node2:9100,node3:9100 --bootstrap-expect 3"
        );
        directories.extend(expand_directory_ranges(argument)?);
    }
    Ok(directories)
}

/// Like [`expand_ranges`], but returns the hidden data directories of a node that has taken over MinIO's volumes.
///
/// One such volume decides for all. A volume that is not mounted then has a missing directory, and does not pass for a
/// new disk.
pub fn find_data_directories(arguments: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut directories = expand_ranges(arguments)?;
    let findings = survey::map_until(HIDDEN_DIRECTORY_TIMEOUT, &directories, |path| {
        let is_data_directory = path.ends_with(HIDDEN_DATA_DIRECTORY) || path.join(IDENTITY_FILE).exists();
        (is_data_directory, !is_data_directory && path.join(HIDDEN_DATA_DIRECTORY).is_dir())
    });
    if findings.iter().flatten().any(|(_, has_hidden)| *has_hidden) {
        let volumes = directories.iter_mut().zip(findings).filter(|(_, finding)| !matches!(finding, Some((true, _))));
        volumes.for_each(|(volume, _)| volume.push(HIDDEN_DATA_DIRECTORY));
    }
    Ok(directories)
}
