//! Decodes the failures of nodes up to release 0.3.0, which report them only as text. The texts here are those
//! releases', and never change.

use super::failure::{DiskFailure, DiskFailureKind};

/// Returns the kind of a disk's failure.
pub(super) fn parse_disk_failure(reason: &str) -> DiskFailureKind {
    let contains_any = |parts: &[&str]| parts.iter().any(|part| reason.contains(part));
    match DiskFailure::from_system_error(reason).kind {
        DiskFailureKind::NoDescriptors => DiskFailureKind::NoDescriptors,
        _ if reason.starts_with("the metadata at")
            && contains_any(&["has lost writes", "Corruption", "No such file"]) =>
        {
            DiskFailureKind::MetadataLost
        }
        _ if reason.ends_with("is being repaired") => DiskFailureKind::Repairing,
        _ if reason.starts_with("the metadata directory") => match reason.ends_with("is missing or not mounted") {
            true => DiskFailureKind::MetadataDirectoryMissing,
            false => DiskFailureKind::MetadataDirectoryFailed,
        },
        _ if reason.starts_with("it is an older copy") => DiskFailureKind::StaleCopy,
        _ if reason.starts_with("it is full") => DiskFailureKind::Full,
        _ if reason.ends_with("without this directory") => DiskFailureKind::NotConfigured,
        DiskFailureKind::Unknown if contains_any(&["not respond"]) => DiskFailureKind::Hung,
        DiskFailureKind::Unknown
            if contains_any(&["is it mounted?", "no longer mounted", "not exist", "not there", "now holds disk"]) =>
        {
            DiskFailureKind::Missing
        }
        kind => kind,
    }
}

/// Whether a replica that is not running has lost its state.
pub(super) fn is_replica_lost(reason: &str) -> bool {
    matches!(reason, "the disk has no record of it" | "the disk has no memory of it")
}

#[cfg(test)]
mod tests {
    use super::DiskFailureKind::*;
    use super::*;

    #[test]
    fn the_texts_of_older_releases_are_decoded() {
        for (text, kind) in [
            ("it is empty; is it mounted?", Missing),
            ("its file system is no longer mounted", Missing),
            ("the directory does not exist", Missing),
            ("the disk's directory is not there any more", Missing),
            ("its directory now holds disk 09", Missing),
            ("the node was started without this directory", NotConfigured),
            ("the disk did not respond within 9 seconds", Hung),
            ("its I/O probe failed: Input/output error (os error 5)", Device),
            ("it is full: 0 bytes are free", Full),
            ("its chunk index is being repaired", Repairing),
            ("the metadata at /d has lost writes that were acknowledged", MetadataLost),
            ("the metadata at /d cannot be opened: Corruption: bad block", MetadataLost),
            ("the metadata at /d cannot be opened: Corruption: IO error: 1.sst: Too many open files", NoDescriptors),
            ("the metadata directory /ssd/d is missing or not mounted", MetadataDirectoryMissing),
            ("the metadata directory /ssd/d is a stale copy", MetadataDirectoryFailed),
            ("it is an older copy of a disk that others have seen since", StaleCopy),
            ("/mounted/d: Permission denied (os error 13)", Unknown),
        ] {
            assert_eq!(parse_disk_failure(text), kind, "{text}");
        }
        assert!(is_replica_lost("the disk has no record of it") && !is_replica_lost("the Raft task panicked"));
    }
}
