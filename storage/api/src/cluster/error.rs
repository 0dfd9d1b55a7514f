//! Startup errors of a node, worded for the operator.

use std::path::PathBuf;

use cairn_storage_base::types::{ClusterId, ClusterLevel, DiskId};

/// Why the directories could not be opened, or the node did not start. Rejected directories are left untouched.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("no data directory was given")]
    NoDirectory,
    #[error("{} is in use by another process (its lock is held)", .0.display())]
    Locked(PathBuf),
    #[error("{} was given twice, or under two names; list each directory once", .0.display())]
    GivenTwice(PathBuf),
    #[error("{} is not empty and is not a Cairn data directory; use an empty directory", .0.display())]
    Foreign(PathBuf),
    #[error("{} has format {format}, which is newer than this version of Cairn understands ({known})", .path.display())]
    NewerFormat { path: PathBuf, format: u32, known: u32 },
    #[error(
        "{} belongs to a cluster at level {level}, and this release supports levels up to {}; install a newer release",
        .path.display(),
        ClusterLevel::NEWEST
    )]
    NewerLevel { path: PathBuf, level: ClusterLevel },
    #[error("{} belongs to cluster {found}, {} to cluster {expected}", .path.display(), .other.display())]
    OtherCluster { path: PathBuf, found: ClusterId, other: PathBuf, expected: ClusterId },
    #[error(
        "{} and {} are the same disk {disk}; one is a copy of the other, so start without the copy",
        .path.display(), .other.display()
    )]
    SameDisk { path: PathBuf, other: PathBuf, disk: DiskId },
    #[error("{} was left out of the cluster by a recovery or a replacement; start without it, or with an empty directory in its place", .0.display())]
    LeftOut(PathBuf),
    #[error("cannot join the cluster: {0}")]
    Join(String),
    #[error("recovery is refused: {0}")]
    Recovery(String),
    #[error("the first start was interrupted; start again with the same {expected} directories ({given} were given)")]
    FormationCutOff { expected: usize, given: usize },
    #[error("none of the directories can be used: {0}")]
    NoDisk(String),
    #[error("the cluster secret must have at least {} characters", super::secret::MIN_SECRET_LEN)]
    SecretTooShort,
    #[error("{}: {message}", .path.display())]
    Directory { path: PathBuf, message: String },
    #[error("cannot listen on {address}: {source}; --rpc selects another address for the internal port")]
    Listen { address: String, source: std::io::Error },
    #[error("failed to start the metadata groups: {0}")]
    Metadata(String),
    #[error("invalid settings: {0}")]
    Settings(String),
}

impl StartError {
    /// Wraps a file system error with the path on which it occurred.
    pub fn from_io(path: impl Into<PathBuf>, error: &std::io::Error) -> Self {
        let mut message = error.to_string();
        if error.kind() == std::io::ErrorKind::PermissionDenied {
            message.push_str("; run Cairn as the owner of the data directory, or change its owner");
        }
        Self::Directory { path: path.into(), message }
    }
}
