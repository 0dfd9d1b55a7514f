//! Why a disk is not in use. Code decides by the kind, and the text is only for the operator.

use std::fmt::Display;

use cairn_storage_base::{ballast, descriptors};
use serde::{Deserialize, Serialize};

/// The device or resource that failed, and how. The names travel between nodes as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskFailureKind {
    /// The directory is absent, empty, or holds another disk.
    Missing,
    /// The node was started without the directory.
    NotConfigured,
    /// The device does not respond.
    Hung,
    /// A read, a write or an fsync failed.
    Device,
    Full,
    NoDescriptors,
    /// The node has closed the disk briefly, to repair a database.
    Repairing,
    /// The chunk index is damaged, and can be rebuilt from the segments.
    IndexDamaged,
    /// The metadata is missing or corrupt. The chunks may be intact.
    MetadataLost,
    /// The separate metadata directory is absent, or does not respond.
    MetadataDirectoryMissing,
    /// The separate metadata directory is stale, or its device failed.
    MetadataDirectoryFailed,
    /// The disk has lost the record of where its metadata directory is.
    Unlinked,
    /// The cluster has seen a newer state of this disk.
    StaleCopy,
    /// Any other cause, including the kinds of a newer release. It proves neither loss nor damage.
    #[serde(other)]
    Unknown,
}

impl DiskFailureKind {
    pub fn with_reason(self, reason: impl Display) -> DiskFailure {
        DiskFailure { kind: self, why: reason.to_string() }
    }

    /// Whether an open disk that fails in this way stays closed until the process restarts. A failed write must never
    /// be retried, and an unknown failure may have been one.
    pub fn forbids_reopening(self) -> bool {
        match self {
            Self::Device | Self::MetadataDirectoryFailed | Self::StaleCopy | Self::Unknown => true,
            Self::Missing
            | Self::NotConfigured
            | Self::Hung
            | Self::Full
            | Self::NoDescriptors
            | Self::Repairing
            | Self::IndexDamaged
            | Self::MetadataLost
            | Self::Unlinked
            | Self::MetadataDirectoryMissing => false,
        }
    }

    pub fn concerns_metadata_directory(self) -> bool {
        matches!(self, Self::MetadataDirectoryMissing | Self::MetadataDirectoryFailed)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct DiskFailure {
    pub kind: DiskFailureKind,
    pub why: String,
}

impl DiskFailure {
    /// Classifies a failure by the C library's message for its `errno`, which RocksDB passes on in no other form.
    pub fn from_system_error(error: impl Display) -> Self {
        const DEVICE_ERRORS: [&str; 4] =
            [": Input/output error", ": Read-only file system", ": No such device", ": Structure needs cleaning"];
        let text = format!(": {error}");
        let kind = match () {
            () if descriptors::reports_fd_exhaustion(&text) => DiskFailureKind::NoDescriptors,
            () if ballast::reports_out_of_space(&text) => DiskFailureKind::Full,
            () if DEVICE_ERRORS.iter().any(|message| text.contains(message)) => DiskFailureKind::Device,
            () => DiskFailureKind::Unknown,
        };
        kind.with_reason(error)
    }
}

#[cfg(test)]
mod tests {
    use super::DiskFailureKind::*;
    use super::*;

    #[test]
    fn errors_of_the_system_are_classified() {
        for (errno, kind) in
            [(5, Device), (30, Device), (23, NoDescriptors), (24, NoDescriptors), (28, Full), (13, Unknown)]
        {
            assert_eq!(DiskFailure::from_system_error(std::io::Error::from_raw_os_error(errno)).kind, kind, "{errno}");
        }
    }

    #[test]
    fn a_kind_of_a_newer_release_is_unknown() {
        let kinds: Vec<DiskFailureKind> = serde_json::from_str(r#"["metadata-lost", "overheated"]"#).unwrap();
        assert_eq!(kinds, [MetadataLost, Unknown]);
    }
}
