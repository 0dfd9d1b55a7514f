//! The place that holds a repository's objects. Names use `/` and are relative to the repository.

mod directory;
mod s3;

use std::sync::Arc;
use std::{fmt, io};

use anyhow::{Context, Error, Result};
use bytes::Bytes;
use cairn_cli_common::store::error_status;
use cairn_storage_base::types::UnixMillis;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http::StatusCode;

use self::directory::DirectoryMedium;
pub(super) use self::directory::is_temporary;
use self::s3::S3Medium;
use super::RepositoryOptions;
use crate::place::RepositoryAddress;

#[derive(Clone)]
pub(super) enum RepositoryMedium {
    Directory(DirectoryMedium),
    S3(Arc<S3Medium>),
}

/// A direct child of a directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct MediumEntry {
    pub name: String,
    pub is_directory: bool,
    pub size: u64,
    /// By the clock of the store.
    pub modified_ms: UnixMillis,
}

impl RepositoryMedium {
    pub fn new(place: RepositoryAddress<'_>, options: &RepositoryOptions) -> Result<Self> {
        Ok(match place {
            RepositoryAddress::Directory(path) => Self::Directory(DirectoryMedium::new(path.as_ref())),
            RepositoryAddress::Bucket(bucket) => Self::S3(Arc::new(S3Medium::new(bucket, options)?)),
            RepositoryAddress::Alias(name, bucket) => Self::S3(Arc::new(S3Medium::from_alias(name, bucket, options)?)),
        })
    }

    /// Returns the absolute path or the URL, which does not depend on whether the location exists.
    pub fn address(&self) -> Result<String> {
        match self {
            Self::Directory(directory) => directory.address().with_context(|| format!("cannot resolve {self}")),
            Self::S3(bucket) => Ok(bucket.address()),
        }
    }

    /// Returns the id of the Cairn cluster that stores the objects, if one does.
    pub async fn fetch_hosting_cluster_id(&self) -> Result<Option<String>> {
        let Self::S3(bucket) = self else { return Ok(None) };
        bucket.fetch_hosting_cluster_id().await.with_context(|| format!("cannot list {self}"))
    }

    /// Reads at most `limit` bytes of an object; `None` if it does not exist.
    pub async fn read_up_to(&self, name: &str, limit: usize) -> Result<Option<Vec<u8>>> {
        match self {
            Self::Directory(directory) => directory.read_up_to(name, limit).await,
            Self::S3(bucket) => bucket.read_up_to(name, limit).await,
        }
        .with_context(|| format!("cannot read {self}/{name}"))
    }

    pub async fn exists(&self, name: &str) -> Result<bool> {
        match self {
            Self::Directory(directory) => directory.read_up_to(name, 0).await.map(|bytes| bytes.is_some()),
            Self::S3(bucket) => bucket.exists(name).await,
        }
        .with_context(|| format!("cannot read {self}/{name}"))
    }

    /// Creates or replaces an object atomically. A crash may undo that until its directory has been synced, but never
    /// leaves a part of it.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        match self {
            Self::Directory(directory) => directory.put(name, bytes).await,
            Self::S3(bucket) => bucket.put(name, bytes).await,
        }
        .with_context(|| format!("cannot write {self}/{name}"))
    }

    /// Like [`Self::put`], but leaves an existing object as it is.
    pub async fn put_if_absent(&self, name: &str, bytes: Bytes) -> Result<()> {
        match self {
            Self::Directory(directory) => directory.put_if_absent(name, bytes).await,
            Self::S3(bucket) => bucket.put_if_absent(name, bytes).await,
        }
        .with_context(|| format!("cannot write {self}/{name}"))
    }

    /// Creates an empty object, or renews its modification time.
    pub async fn create_empty_or_touch(&self, name: &str) -> Result<()> {
        match self {
            Self::Directory(directory) => directory.create_empty_or_touch(name).await,
            Self::S3(bucket) => bucket.put(name, Bytes::new()).await,
        }
        .with_context(|| format!("cannot write {self}/{name}"))
    }

    /// Deletes an object, and succeeds if it does not exist.
    pub async fn delete(&self, name: &str) -> Result<()> {
        match self {
            Self::Directory(directory) => directory.delete(name).await,
            Self::S3(bucket) => bucket.delete(name).await,
        }
        .with_context(|| format!("cannot delete {self}/{name}"))
    }

    /// Makes the creation and deletion of a directory's children durable.
    pub async fn sync_dir(&self, name: &str) -> Result<()> {
        let Self::Directory(directory) = self else { return Ok(()) };
        directory.sync(name).await.with_context(|| format!("cannot fsync {self}/{name}"))
    }

    /// Removes a directory that has no children.
    pub fn remove_if_empty(&self, name: &str) {
        if let Self::Directory(directory) = self {
            directory.remove_if_empty(name);
        }
    }

    /// Lists the children of a directory, in any order. A directory that does not exist has none.
    pub fn list(&self, name: &str) -> BoxStream<'static, Result<MediumEntry>> {
        let pages = match self {
            Self::Directory(directory) => directory.list(name),
            Self::S3(bucket) => bucket.clone().list(name),
        };
        let error_context = format!("cannot list {self}/{name}");
        let entries = pages.map_ok(|page| futures::stream::iter(page).map(anyhow::Ok)).try_flatten();
        entries.map_err(move |error| error.context(error_context.clone())).boxed()
    }
}

impl fmt::Display for RepositoryMedium {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(directory) => directory.fmt(formatter),
            Self::S3(bucket) => bucket.fmt(formatter),
        }
    }
}

/// Returns whether a write failed because the medium is read-only or full.
pub(super) fn is_unwritable(error: &Error) -> bool {
    use io::ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
    matches!(kind, Some(PermissionDenied | QuotaExceeded | ReadOnlyFilesystem | StorageFull))
        || matches!(error_status(error), Some(StatusCode::FORBIDDEN | StatusCode::INSUFFICIENT_STORAGE))
}
