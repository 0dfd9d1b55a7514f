//! Classifies RocksDB's errors, so that other code decides by a kind and never searches a message.
//!
//! RocksDB's C API reports an error only as a *status*: a code, a colon, and details that name a path and the operating
//! system's error. An error is classified where it is received. Released error types that can hold only a string, such
//! as `StoreError`, keep the status in it, and have a method that returns its kind.

use crate::descriptors;

/// The codes with which a status begins, as in RocksDB's `Status::ToString`.
const STATUS_CODES: [&str; 15] = [
    "NotFound",
    "Corruption",
    "Not implemented",
    "Invalid argument",
    "IO error",
    "Merge in progress",
    "Result incomplete",
    "Shutdown in progress",
    "Operation timed out",
    "Operation aborted",
    "Resource busy",
    "Operation expired",
    "Operation failed. Try again.",
    "Compaction too large",
    "Column family dropped",
];

/// What a RocksDB error says about the stored data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatabaseErrorKind {
    /// Stored bytes are invalid, such as a block that fails its checksum.
    Corruption,
    /// RocksDB reported a file as corrupt because the process had no descriptor left to open it.
    UnopenedFile,
    /// A table or blob file is gone.
    MissingDataFile,
    /// Another file or a directory is gone, as when a volume is unmounted.
    MissingPath,
    /// An unsupported format or operation. A damaged table footer shows as this.
    Unsupported,
    /// The device returned `EIO`, as for a bad sector.
    DeviceError,
    /// Any other error, including one that did not come from RocksDB.
    Other,
}

impl DatabaseErrorKind {
    /// Classifies a `rocksdb::Error`, which this crate knows only as its status.
    pub fn from_status(status: impl AsRef<str>) -> Self {
        let status = status.as_ref();
        let is_missing = |suffix| status.contains(&format!("{suffix}: No such file or directory"));
        let lacks_descriptors = descriptors::reports_fd_exhaustion(status);
        match status_code(status) {
            Some("Corruption") if lacks_descriptors => Self::UnopenedFile,
            Some("Corruption") => Self::Corruption,
            Some("Not implemented") => Self::Unsupported,
            _ if lacks_descriptors => Self::Other,
            _ if is_missing(".sst") || is_missing(".blob") => Self::MissingDataFile,
            _ if status.contains("No such file or directory") => Self::MissingPath,
            _ if status.contains("Input/output error") => Self::DeviceError,
            _ => Self::Other,
        }
    }

    /// Classifies the status in a message of the form `context: context: status`. Only for the errors whose released or
    /// transmitted form is a string. The first status code counts, so nothing in the details can pass for one.
    pub fn from_wrapped_status(mut message: &str) -> Self {
        while status_code(message).is_none() {
            let Some((_context, rest)) = message.split_once(": ") else { return Self::Other };
            message = rest;
        }
        Self::from_status(message)
    }

    /// Whether data is damaged or deleted, which a rebuild may repair, as opposed to a fault of the device or the host.
    pub fn is_damage(self) -> bool {
        matches!(self, Self::Corruption | Self::MissingDataFile)
    }

    /// Whether a database that fails to open with this error has lost data, so that retrying cannot help.
    pub fn is_loss_at_open(self) -> bool {
        self.is_damage() || self == Self::MissingPath
    }
}

fn status_code(status: &str) -> Option<&str> {
    status.split_once(':').map(|(code, _)| code).filter(|code| STATUS_CODES.contains(code))
}

#[cfg(test)]
mod tests {
    use super::DatabaseErrorKind::{self, *};

    #[test]
    fn a_status_has_the_same_kind_with_and_without_context() {
        for (status, kind) in [
            ("Corruption: block checksum mismatch in /d/7.sst offset 0", Corruption),
            ("Corruption: IO error: /d/7.sst: Too many open files", UnopenedFile),
            ("IO error: While open a file for random read: /d/7.sst: Too many open files", Other),
            ("IO error: No such file or directory: While open: /d/7.sst: No such file or directory", MissingDataFile),
            ("IO error: No such file or directory: While open: /d/8.blob: No such file or directory", MissingDataFile),
            ("IO error: No such file or directory: While open: /d/9.log: No such file or directory", MissingPath),
            ("Not implemented: unknown footer version", Unsupported),
            ("IO error: While pread offset 0 len 9: /d/7.sst: Input/output error", DeviceError),
            ("IO error: No space left on device", Other),
        ] {
            assert_eq!(DatabaseErrorKind::from_status(status), kind, "{status}");
            let wrapped = format!("when Read Vote: metadata database: {status}");
            assert_eq!(DatabaseErrorKind::from_wrapped_status(&wrapped), kind, "{wrapped}");
        }
    }

    #[test]
    fn an_error_that_only_mentions_corruption_is_not_damage() {
        for message in [
            "IO error: While lock file: /mnt/Corruption: Permission denied",
            "IO error: While fsync: /mnt/a: Corruption: b/7.sst: Input/output error",
            "metadata database: IO error: While mkdir: /mnt/Corruption: Read-only file system",
            "failed to read /mnt/Corruption: Permission denied",
        ] {
            assert!(!DatabaseErrorKind::from_status(message).is_damage(), "{message}");
            assert!(!DatabaseErrorKind::from_wrapped_status(message).is_damage(), "{message}");
        }
    }
}
