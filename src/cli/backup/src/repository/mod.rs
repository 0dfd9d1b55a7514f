//! A repository of encrypted backups, in a directory or on an S3 store. `golden_test` pins the format, because
//! every later release must open what this one wrote.
//!
//! To read a backup, [`open`](Repository::open) the repository, [`lock`](Repository::lock) it,
//! [`select`](Repository::read_index_or_newest) the backup and [`check`](Repository::check_backup) it. Then stream its
//! [`frames`](Repository::stream_frames) and [`chunks`](Repository::stream_chunk_entries).
//!
//! # Format
//!
//! - `cairn-backup.json` and `cairn-backup.copy.json` hold the `header`.
//! - `backups/NAME` is a backup's `index`: its moment, groups, metadata digests and the derived master key.
//! - `metadata/NAME/` has each group's lists of blocks and chunks, as `series`. Below cluster level 5, it has the
//!   records instead of the list of blocks, so every backup stores all metadata again.
//! - `blocks/XX/` has the `shared` metadata records, in blocks of about 100 KiB, and their parity.
//! - `chunks/XX/` has one object for each distinct chunk, named by a keyed hash.
//! - `locks/` has the locks, and a `hold` for each unfinished restore of a cluster.
//! - `tmp/` has the files that are being written.
//!
//! The `keys` are derived from the key file with Argon2id. The store sees the times of backups and the number and sizes
//! of objects, but no bucket name, object key or content.
//!
//! # Invariants
//! - A prune never runs together with a backup, and deletes nothing that a kept backup needs.
//! - The destination holds no object, name or secret in plain text. A missing, changed or substituted file is detected.

mod check;
mod chunks;
mod header;
mod hold;
mod index;
mod keys;
mod layout;
mod location;
mod lock;
mod medium;
mod needed_keys;
mod options;
mod queue;
mod series;
mod shared;
mod sweep;

#[cfg(test)]
mod golden_test;
#[cfg(test)]
mod repository_test;
#[cfg(test)]
mod testing;

use std::fmt;
use std::sync::Arc;

use anyhow::Result;
use serde::Serialize;

pub use self::check::{BackupCheckReport, CheckDepth};
pub(crate) use self::chunks::{NeededChunk, NeededChunkSet};
use self::header::RepositoryHeader;
pub(crate) use self::hold::RestoreHold;
pub use self::index::{BackupGroupIndex, BackupIndex};
pub(crate) use self::index::{PortableKeyBytes, format_time};
use self::keys::RepositoryKeys;
pub(crate) use self::layout::{SeriesKind, new_backup_name};
pub(crate) use self::location::RepositoryLocation;
pub use self::lock::{LockPurpose, RepositoryLock};
use self::medium::RepositoryMedium;
pub use self::needed_keys::NeededKeys;
pub use self::options::RepositoryOptions;
pub use self::queue::RestoreChunkQueue;
pub use self::series::SeriesDescriptor;
pub(crate) use self::series::{SeriesPart, SeriesWriter, decode_chunk_entry};
pub(crate) use self::shared::BackupFrameWriter;
pub(crate) use self::sweep::{PruneTotals, explain_unreadable_backup};
use crate::place::RepositoryAddress;
use crate::task::run_blocking;

/// The most bytes that are read of one object, whatever size the store reports.
const MAX_OBJECT_LEN: usize = 32 << 20;

/// Concurrent requests when listing, verifying and deleting.
pub(crate) const PARALLEL_REQUESTS: usize = 16;

/// An object that a backup needs and cannot use, with its name in the repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "problem", content = "object", rename_all = "lowercase")]
pub enum RepositoryFault {
    #[error("{0} is missing")]
    Missing(String),
    #[error("{0} is damaged")]
    Damaged(String),
}

/// An open repository. Cheap to clone. It displays as its location.
#[derive(Clone)]
pub struct Repository {
    medium: RepositoryMedium,
    header: RepositoryHeader,
    keys: Arc<RepositoryKeys>,
    faulty_blocks: Arc<parking_lot::Mutex<Vec<RepositoryFault>>>,
}

impl Repository {
    /// Opens the repository at `location`, which is a directory, `ALIAS/BUCKET/PREFIX` or `s3://BUCKET/PREFIX`.
    ///
    /// # Errors
    /// The key file is unusable or belongs to another repository, or `location` holds no repository.
    pub async fn open(location: &str, options: &RepositoryOptions) -> Result<Self> {
        RepositoryLocation::read_key_and_header(
            RepositoryAddress::parse(location, options.s3_endpoint.as_deref())?,
            options,
        )
        .await?
        .open()
    }

    /// Returns the copies of the header that are missing or damaged. The next backup replaces them.
    pub(crate) async fn find_faulty_headers(&self) -> Result<Vec<&'static str>> {
        self.header.find_faulty_copies(&self.medium).await
    }

    /// Reads and decrypts an object. Fails with a [`RepositoryFault`] if it is missing or damaged.
    async fn read_decrypted(&self, name: String) -> Result<Vec<u8>> {
        let Some(ciphertext) = self.medium.read_up_to(&name, MAX_OBJECT_LEN).await? else {
            return Err(RepositoryFault::Missing(name).into());
        };
        let keys = self.keys.clone();
        run_blocking(move || {
            keys.decrypt_object(&name, ciphertext).ok_or_else(|| RepositoryFault::Damaged(name).into())
        })
        .await
    }

    async fn write_encrypted(&self, name: String, bytes: Vec<u8>) -> Result<()> {
        let keys = self.keys.clone();
        let object = name.clone();
        self.medium.put(&name, run_blocking(move || keys.encrypt_object(&object, bytes)).await?.into()).await
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.medium.fmt(formatter)
    }
}
