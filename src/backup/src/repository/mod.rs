//! A repository of encrypted backups, in a directory or on an S3 store. `docs/reference/backup.md` describes the
//! format, and `golden_test` pins it: every later release must open what this one wrote.
//!
//! To read a backup, [`open`](Repository::open) the repository, [`lock`](Repository::lock) it,
//! [`select`](Repository::select) the backup and [`check`](Repository::check) it. Then stream its
//! [`frames`](Repository::frames) and [`chunks`](Repository::chunks).

mod check;
mod chunks;
mod header;
mod index;
mod keys;
mod layout;
mod lock;
mod medium;
mod options;
mod series;
mod sweep;

#[cfg(test)]
mod golden_test;
#[cfg(test)]
mod repository_test;
#[cfg(test)]
mod testing;

use std::fmt;
use std::sync::Arc;

use anyhow::{Context, Result};
use serde::Serialize;

pub use self::check::{Depth, Report};
pub(crate) use self::chunks::{Needed, NeededChunk};
use self::header::Header;
pub(crate) use self::index::KeyBytes;
pub use self::index::{GroupIndex, Index};
use self::keys::{Keys, Secret};
pub(crate) use self::layout::{Content, new_backup_name};
pub use self::lock::{Lock, Purpose};
use self::medium::Medium;
pub use self::options::RepositoryOptions;
pub use self::series::Series;
pub(crate) use self::series::{Part, SeriesWriter, chunk_entry};
pub(crate) use self::sweep::{Swept, explain_unreadable};
use crate::task::blocking;

/// The most bytes that are read of one object, whatever size the store reports.
const MAX_OBJECT_LEN: usize = 32 << 20;

/// Concurrent requests when listing, verifying and deleting.
const PARALLEL_REQUESTS: usize = 16;

/// An object that a backup needs and cannot use, with its name in the repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "problem", content = "object", rename_all = "lowercase")]
pub enum Fault {
    #[error("{0} is missing")]
    Missing(String),
    #[error("{0} is damaged")]
    Damaged(String),
}

/// An open repository. Cheap to clone. It displays as its location.
#[derive(Clone)]
pub struct Repository {
    medium: Medium,
    header: Header,
    keys: Arc<Keys>,
}

impl Repository {
    /// Opens the repository at `location`, which is a directory or `s3://BUCKET/PREFIX`.
    ///
    /// # Errors
    /// The key file is unusable or belongs to another repository, or `location` holds no repository.
    pub async fn open(location: &str, options: &RepositoryOptions) -> Result<Self> {
        Self::connect(location, options, false).await
    }

    /// Like [`Self::open`], but starts a repository if `location` is empty.
    pub(crate) async fn open_or_create(location: &str, options: &RepositoryOptions) -> Result<Self> {
        let repository = Self::connect(location, options, true).await?;
        repository.header.mend(&repository.medium).await?;
        Ok(repository)
    }

    async fn connect(location: &str, options: &RepositoryOptions, may_create: bool) -> Result<Self> {
        let key_file = options.key_file.as_deref().context("`--key-file` is required")?;
        let secret = Secret::read(key_file)?;
        let medium = Medium::new(location, options)?;
        let header = match Header::read(&medium).await? {
            None if may_create => Header::create(&medium, &secret).await?,
            found => found.with_context(|| format!("{medium} holds no backups: it has no {}", layout::HEADERS[0]))?,
        };
        let wrong_key = || format!("wrong key: the backups in {medium} were not made with {}", key_file.display());
        let keys = Arc::new(header.keys(&secret)?.with_context(wrong_key)?);
        Ok(Self { medium, header, keys })
    }

    /// Returns the copies of the header that are missing or damaged. The next backup replaces them.
    pub(crate) async fn faulty_headers(&self) -> Result<Vec<&'static str>> {
        self.header.faulty_copies(&self.medium).await
    }

    /// Reads and decrypts an object. Fails with a [`Fault`] if it is missing or damaged.
    async fn read(&self, name: String) -> Result<Vec<u8>> {
        let Some(sealed) = self.medium.get(&name, MAX_OBJECT_LEN).await? else {
            return Err(Fault::Missing(name).into());
        };
        let keys = self.keys.clone();
        blocking(move || keys.open(&name, sealed).ok_or_else(|| Fault::Damaged(name).into())).await
    }

    async fn write(&self, name: String, bytes: Vec<u8>) -> Result<()> {
        let (keys, object) = (self.keys.clone(), name.clone());
        self.medium.put(&name, blocking(move || keys.seal(&object, bytes)).await?.into()).await
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.medium.fmt(formatter)
    }
}
