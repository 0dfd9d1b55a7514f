//! The error that a state machine's store reports to the Raft layer.

use cairn_storage_base::database_error::DatabaseErrorKind;

/// Why a store operation failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The disk's database failed: nothing on the disk can be trusted any more.
    #[error("{0}")]
    Disk(String),
    /// The state is invalid, or rejects a command that it must accept. All replicas have the same state, so any disk
    /// would fail the same way. The Raft group stops, but the disk's other groups continue.
    #[error("{0}")]
    State(String),
}

impl StoreError {
    /// Returns the kind of the RocksDB error that caused this one.
    pub fn database_error_kind(&self) -> DatabaseErrorKind {
        match self {
            Self::Disk(message) => DatabaseErrorKind::from_wrapped_status(message),
            Self::State(_) => DatabaseErrorKind::Other,
        }
    }
}
