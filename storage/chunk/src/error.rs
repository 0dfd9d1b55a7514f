//! Errors from opening, closing or rebuilding a chunk store. Individual operations return `client::DiskError`.

use std::io;
use std::path::PathBuf;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::database_error::DatabaseErrorKind;

/// An error that affects a whole chunk store.
#[derive(Debug, thiserror::Error)]
pub enum ChunkError {
    /// A file system operation failed.
    #[error("{what}: {source}")]
    Io { what: String, source: io::Error },
    /// A newer release of Cairn wrote the store. Nothing was changed.
    #[error("{path} has format {found}; this release supports formats up to {known}", path = path.display())]
    NewerFormat { path: PathBuf, found: u32, known: u32 },
    /// The directory does not look like a chunk store. Nothing was changed.
    #[error("{path} is not a chunk store: {why}", path = path.display())]
    NotAStore { path: PathBuf, why: &'static str },
    /// Another process has the store open.
    #[error("{path} is in use by another process", path = path.display())]
    InUse { path: PathBuf },
    /// The index cannot be read or written; `cairn rebuild-index` rebuilds it from the segments.
    #[error("chunk index error: {0} (run `cairn rebuild-index` to rebuild the index)")]
    Index(String),
    /// The disk failed while it was in use, or the store is closed.
    #[error("the chunk store cannot be used: {0}")]
    Unusable(String),
}

impl ChunkError {
    /// Returns the kind of the RocksDB error that caused this one.
    pub fn database_error_kind(&self) -> DatabaseErrorKind {
        match self {
            Self::Index(status) => DatabaseErrorKind::from_status(status),
            _ => DatabaseErrorKind::Other,
        }
    }

    /// Returns a function that adds the context `context` to an I/O error.
    pub(crate) fn io_mapper(context: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let context = context.into();
        move |source| Self::Io { what: context, source }
    }
}

impl From<rocksdb::Error> for ChunkError {
    fn from(error: rocksdb::Error) -> Self {
        Self::Index(error.into_string())
    }
}

impl From<ChunkError> for DiskError {
    fn from(error: ChunkError) -> Self {
        DiskError::Unavailable(error.to_string())
    }
}
