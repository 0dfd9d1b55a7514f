//! Stores and reads chunks, and compares the chunks that backups need with those that a repository has.

use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_storage_api::meta::record::ChunkEntry;
use futures::{StreamExt, TryStreamExt, stream};

use super::keys::OVERHEAD;
use super::layout::{self, ChunkName};
use super::{Fault, PARALLEL_REQUESTS, Repository};
use crate::sort::{Merge, Sorter, field};
use crate::task::blocking;

/// Server-side encryption adds `SSE_OVERHEAD` bytes to every `SSE_SEGMENT` bytes of a chunk.
const SSE_OVERHEAD: u64 = 28;
const SSE_SEGMENT: u64 = (64 << 10) - SSE_OVERHEAD;

/// Returns whether a cluster can store `stored_len` bytes for a chunk. A manifest records the length before
/// server-side encryption, and does not record whether that was applied.
fn is_stored_len(entry: &ChunkEntry, stored_len: u64) -> bool {
    let len = u64::from(entry.len);
    stored_len == len || stored_len == len + len.div_ceil(SSE_SEGMENT) * SSE_OVERHEAD
}

/// Records of name, hash, length and owner. An owner is a number that the caller gives to a group or to a backup.
#[derive(Default)]
pub(crate) struct Needed(Sorter<72>);

/// Records of name and size, for the chunks in a repository.
pub(crate) struct Inventory(Sorter<40>);

/// A chunk that at least one owner needs.
pub(crate) struct NeededChunk {
    pub entry: ChunkEntry,
    pub owners: Vec<u32>,
    /// Set if the repository lacks the chunk, or has it with the wrong size.
    pub fault: Option<Fault>,
}

impl Needed {
    pub fn add(&mut self, repository: &Repository, entry: &ChunkEntry, owner: u32) -> Result<()> {
        self.0.push(&[&repository.keys.name(&entry.hash), &entry.hash, &entry.len.to_be_bytes(), &owner.to_be_bytes()])
    }

    /// Returns each needed chunk once, with its state in `inventory`.
    pub fn compare<'a>(
        &'a mut self,
        inventory: &'a mut Inventory,
    ) -> Result<impl Iterator<Item = Result<NeededChunk>> + Send + 'a> {
        let (mut needed, mut stored) = (self.0.sorted()?, inventory.0.sorted()?);
        Ok(std::iter::from_fn(move || next_needed(&mut needed, &mut stored).transpose()))
    }
}

fn next_needed(needed: &mut Merge<'_, 72>, stored: &mut Merge<'_, 40>) -> Result<Option<NeededChunk>> {
    let Some(first) = needed.next().transpose()? else { return Ok(None) };
    let (name, entry, owner) = needed_fields(&first)?;
    let mut owners = vec![owner];
    while let Some(next) = needed.take_if(|next| next.starts_with(&name))? {
        owners.push(needed_fields(&next)?.2);
    }
    let fault = match stored.advance_to(&name)?.map(|record| stored_fields(&record)).transpose()? {
        Some((_, size)) if is_stored_len(&entry, size.saturating_sub(OVERHEAD as u64)) => None,
        Some(_) => Some(Fault::Damaged(layout::chunk(&name))),
        None => Some(Fault::Missing(layout::chunk(&name))),
    };
    Ok(Some(NeededChunk { entry, owners, fault }))
}

fn needed_fields(mut record: &[u8]) -> Result<(ChunkName, ChunkEntry, u32)> {
    let name = field(&mut record)?;
    let entry = ChunkEntry::new(field(&mut record)?, u32::from_be_bytes(field(&mut record)?));
    Ok((name, entry, u32::from_be_bytes(field(&mut record)?)))
}

fn stored_fields(mut record: &[u8]) -> Result<(ChunkName, u64)> {
    Ok((field(&mut record)?, u64::from_be_bytes(field(&mut record)?)))
}

impl Inventory {
    /// Returns the name and size of each chunk that is not in `used`.
    pub(super) fn unused<'a>(
        &'a mut self,
        used: &'a mut Sorter<32>,
    ) -> Result<impl Iterator<Item = Result<(ChunkName, u64)>> + 'a> {
        let (stored, mut used) = (self.0.sorted()?, used.sorted()?);
        let mut if_unused = move |record: Result<[u8; 40]>| {
            let (name, size) = stored_fields(&record?)?;
            anyhow::Ok(used.advance_to(&name)?.is_none().then_some((name, size)))
        };
        Ok(stored.filter_map(move |record| if_unused(record).transpose()))
    }
}

impl Repository {
    /// Returns a chunk as the cluster stored it, after checking its hash.
    ///
    /// # Errors
    /// A [`Fault`], or the repository cannot be read.
    pub async fn read_chunk(&self, hash: &[u8; 32]) -> Result<Bytes> {
        let (name, hash) = (layout::chunk(&self.keys.name(hash)), *hash);
        let bytes = self.read(name.clone()).await?;
        blocking(move || {
            ensure!(blake3::hash(&bytes) == hash, Fault::Damaged(name));
            Ok(bytes.into())
        })
        .await
    }

    /// Like [`Self::read_chunk`], but returns `None` if the repository lacks the chunk.
    pub async fn find_chunk(&self, hash: &[u8; 32]) -> Result<Option<Bytes>> {
        match self.read_chunk(hash).await {
            Err(error) if matches!(error.downcast_ref(), Some(Fault::Missing(_))) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Checks that the chunks exist, without reading them or listing the repository.
    ///
    /// # Errors
    /// [`Fault::Missing`], or the repository cannot be read.
    pub async fn ensure_present(&self, chunks: &[ChunkEntry]) -> Result<()> {
        let names = chunks.iter().map(|chunk| Ok(layout::chunk(&self.keys.name(&chunk.hash))));
        let check = |name: String| async move {
            ensure!(self.medium.exists(&name).await?, Fault::Missing(name));
            Ok(())
        };
        stream::iter(names).try_for_each_concurrent(PARALLEL_REQUESTS, check).await
    }

    /// Stores a chunk, after checking it against its manifest entry.
    pub(crate) async fn write_chunk(&self, entry: &ChunkEntry, bytes: Bytes) -> Result<()> {
        let (name, entry, keys) = (layout::chunk(&self.keys.name(&entry.hash)), entry.clone(), self.keys.clone());
        let object = name.clone();
        let sealed = blocking(move || {
            let is_intact = blake3::hash(&bytes) == entry.hash && is_stored_len(&entry, bytes.len() as u64);
            ensure!(is_intact, "chunk {} arrived with the wrong hash or length", hex::encode(entry.hash));
            let mut buffer = Vec::with_capacity(bytes.len() + OVERHEAD);
            buffer.extend_from_slice(&bytes);
            keys.seal(&object, buffer)
        });
        self.medium.put(&name, sealed.await?.into()).await
    }

    pub(super) async fn directories_in(&self, top: &str) -> Result<Vec<String>> {
        let entries: Vec<_> = self.medium.list(top).try_collect().await?;
        let directories = entries.into_iter().filter(|entry| entry.is_directory);
        Ok(directories.map(|entry| format!("{top}/{}", entry.name)).collect())
    }

    /// Lists the stored chunks. On an S3 store, that takes one request for every thousand.
    pub(crate) async fn inventory(&self) -> Result<Inventory> {
        self.inventory_of(layout::CHUNKS).await
    }

    pub(super) async fn inventory_of(&self, top: &'static str) -> Result<Inventory> {
        let medium = self.medium.clone();
        let mut entries = stream::iter(self.directories_in(top).await?)
            .map(move |directory| {
                medium.list(&directory).map_ok(move |entry| (format!("{directory}/{}", entry.name), entry)).boxed()
            })
            .flatten_unordered(PARALLEL_REQUESTS)
            .boxed();
        let mut inventory = Sorter::default();
        while let Some((object, entry)) = entries.try_next().await? {
            if let Some(name) = layout::parse_hashed(top, &object).filter(|_| !entry.is_directory) {
                inventory.push(&[&name, &entry.size.to_be_bytes()])?;
            }
        }
        Ok(Inventory(inventory))
    }
}
