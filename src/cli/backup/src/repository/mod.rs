//! A repository of encrypted backups, in a directory or on an S3 store. `golden_test` pins the format, because
//! every later release must open what this one wrote.
//!
//! To read a backup, [`open`](Repository::open) the repository, [`lock`](Repository::lock) it,
//! [`select`](Repository::select) the backup and [`check`](Repository::check) it. Then stream its
//! [`frames`](Repository::frames) and [`chunks`](Repository::chunks).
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

pub use self::check::{Depth, Report};
pub(crate) use self::chunks::{Needed, NeededChunk};
use self::header::Header;
pub(crate) use self::hold::RestoreHold;
pub use self::index::{GroupIndex, Index};
pub(crate) use self::index::{KeyBytes, format_time};
use self::keys::Keys;
pub(crate) use self::layout::{Content, new_backup_name};
pub(crate) use self::location::Location;
pub use self::lock::{Lock, Purpose};
use self::medium::Medium;
pub use self::needed_keys::NeededKeys;
pub use self::options::RepositoryOptions;
pub use self::queue::ChunkQueue;
pub use self::series::Series;
pub(crate) use self::series::{Part, SeriesWriter, chunk_entry};
pub(crate) use self::shared::FrameWriter;
pub(crate) use self::sweep::{Swept, explain_unreadable};
use crate::place::Place;
use crate::task::blocking;

/// The most bytes that are read of one object, whatever size the store reports.
const MAX_OBJECT_LEN: usize = 32 << 20;

/// Concurrent requests when listing, verifying and deleting.
pub(crate) const PARALLEL_REQUESTS: usize = 16;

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
    faulty_blocks: Arc<parking_lot::Mutex<Vec<Fault>>>,
}

impl Repository {
    /// Opens the repository at `location`, which is a directory, `ALIAS/BUCKET/PREFIX` or `s3://BUCKET/PREFIX`.
    ///
    /// # Errors
    /// The key file is unusable or belongs to another repository, or `location` holds no repository.
    pub async fn open(location: &str, options: &RepositoryOptions) -> Result<Self> {
        Location::examine(Place::parse(location, options.s3_endpoint.as_deref())?, options).await?.open()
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
