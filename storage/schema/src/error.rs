//! Errors between the state machine and its database. None of them is caused by a client.

use cairn_storage_api::meta::StoreError;
use cairn_storage_base::database_error::DatabaseErrorKind;

/// A failure of the state machine itself. The replica must stop applying entries, because its state is either
/// untrustworthy or unwritable.
#[derive(Debug, thiserror::Error)]
pub enum MetaError {
    /// RocksDB returned an error. Whether the write took effect is unknown.
    #[error("metadata database: {0}")]
    Database(#[from] rocksdb::Error),
    /// The database was opened without one of [`crate::column_families`].
    #[error("the metadata database has no column family {0}")]
    MissingColumnFamily(&'static str),
    /// A key or value that is not valid in this format.
    #[error("corrupt {what} at key {key}")]
    Corrupt { what: &'static str, key: String },
    /// The state or snapshot was written by a newer release.
    #[error(
        "the group's state has schema version {found}, but this release supports only up to {known}: use a newer release"
    )]
    NewerSchema { found: u32, known: u32 },
    /// The frames of a snapshot are inconsistent or truncated. The old state is kept.
    #[error("unusable snapshot: {0}")]
    BadSnapshot(&'static str),
    /// The frames of a snapshot could not be read. The old state stays.
    #[error("snapshot transfer failed: {0}")]
    Transfer(#[from] std::io::Error),
}

impl MetaError {
    /// Whether a memory-only read failed because it needs disk I/O.
    pub fn needs_disk_read(&self) -> bool {
        matches!(self, Self::Database(error) if error.kind() == rocksdb::ErrorKind::Incomplete)
    }

    /// Whether a block or blob failed its checksum, or its file is gone.
    pub fn is_damage(&self) -> bool {
        let Self::Database(error) = self else { return false };
        let kind = DatabaseErrorKind::from_status(error);
        kind.is_damage() || matches!(kind, DatabaseErrorKind::UnopenedFile | DatabaseErrorKind::MissingPath)
    }

    /// Returns the error that ends a cancelled read. It never leaves the state machine.
    pub fn cancelled() -> Self {
        std::io::Error::from(std::io::ErrorKind::Interrupted).into()
    }

    /// Returns the error for a `record_kind` at `key` that cannot be decoded.
    pub fn corrupt(record_kind: &'static str, key: &[u8]) -> Self {
        Self::Corrupt { what: record_kind, key: hex::encode(key) }
    }
}

impl From<MetaError> for StoreError {
    fn from(error: MetaError) -> Self {
        match error {
            MetaError::Database(_) => Self::Disk(error.to_string()),
            _ => Self::State(error.to_string()),
        }
    }
}
