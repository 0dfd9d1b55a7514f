//! Stores and reads chunks, and compares the chunks that backups need with those that a repository has.

use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_storage_api::meta::record::ChunkEntry;
use futures::{StreamExt, TryStreamExt, stream};

use super::keys::ENCRYPTION_OVERHEAD;
use super::layout::{self, ChunkName};
use super::{PARALLEL_REQUESTS, Repository, RepositoryFault};
use crate::sort::{ExternalSorter, MergedRecords, take_field};
use crate::task::run_blocking;

/// Server-side encryption adds `SSE_OVERHEAD` bytes to every `SSE_SEGMENT_LEN` bytes of a chunk.
const SSE_OVERHEAD: u64 = 28;
const SSE_SEGMENT_LEN: u64 = (64 << 10) - SSE_OVERHEAD;

/// Returns whether a cluster can store `stored_len` bytes for a chunk. A manifest records the length before
/// server-side encryption, and does not record whether that was applied.
fn is_valid_stored_len(entry: &ChunkEntry, stored_len: u64) -> bool {
    let len = u64::from(entry.len);
    stored_len == len || stored_len == len + len.div_ceil(SSE_SEGMENT_LEN) * SSE_OVERHEAD
}

/// Records of name, hash, length and owner. An owner is a number that the caller gives to a group or to a backup.
#[derive(Default)]
pub(crate) struct NeededChunkSet(ExternalSorter<72>);

/// Records of name and size, for the chunks in a repository.
pub(crate) struct RepositoryInventory(ExternalSorter<40>);

/// A chunk that at least one owner needs.
pub(crate) struct NeededChunk {
    pub entry: ChunkEntry,
    pub owners: Vec<u32>,
    /// Set if the repository lacks the chunk, or has it with the wrong size.
    pub fault: Option<RepositoryFault>,
}

impl NeededChunkSet {
    pub fn add(&mut self, repository: &Repository, entry: &ChunkEntry, owner: u32) -> Result<()> {
        self.0.push(&[
            &repository.keys.keyed_hash(&entry.hash),
            &entry.hash,
            &entry.len.to_be_bytes(),
            &owner.to_be_bytes(),
        ])
    }

    /// Returns each needed chunk once, with its state in `inventory`.
    pub fn compare_with<'a>(
        &'a mut self,
        inventory: &'a mut RepositoryInventory,
    ) -> Result<impl Iterator<Item = Result<NeededChunk>> + Send + 'a> {
        let mut needed = self.0.iter_sorted()?;
        let mut stored = inventory.0.iter_sorted()?;
        Ok(std::iter::from_fn(move || next_needed(&mut needed, &mut stored).transpose()))
    }
}

fn next_needed(needed: &mut MergedRecords<'_, 72>, stored: &mut MergedRecords<'_, 40>) -> Result<Option<NeededChunk>> {
    let Some(first) = needed.next().transpose()? else { return Ok(None) };
    let (name, entry, owner) = decode_needed_record(&first)?;
    let mut owners = vec![owner];
    while let Some(next) = needed.take_if(|next| next.starts_with(&name))? {
        owners.push(decode_needed_record(&next)?.2);
    }
    let fault = match stored.skip_to_and_take(&name)?.map(|record| decode_stored_record(&record)).transpose()? {
        Some((_, size)) if is_valid_stored_len(&entry, size.saturating_sub(ENCRYPTION_OVERHEAD as u64)) => None,
        Some(_) => Some(RepositoryFault::Damaged(layout::chunk_path(&name))),
        None => Some(RepositoryFault::Missing(layout::chunk_path(&name))),
    };
    Ok(Some(NeededChunk { entry, owners, fault }))
}

fn decode_needed_record(mut record: &[u8]) -> Result<(ChunkName, ChunkEntry, u32)> {
    let name = take_field(&mut record)?;
    let entry = ChunkEntry::new(take_field(&mut record)?, u32::from_be_bytes(take_field(&mut record)?));
    Ok((name, entry, u32::from_be_bytes(take_field(&mut record)?)))
}

fn decode_stored_record(mut record: &[u8]) -> Result<(ChunkName, u64)> {
    Ok((take_field(&mut record)?, u64::from_be_bytes(take_field(&mut record)?)))
}

impl RepositoryInventory {
    /// Returns the name and size of each chunk that is not in `used`.
    pub(super) fn unused_objects<'a>(
        &'a mut self,
        used: &'a mut ExternalSorter<32>,
    ) -> Result<impl Iterator<Item = Result<(ChunkName, u64)>> + 'a> {
        let stored = self.0.iter_sorted()?;
        let mut used = used.iter_sorted()?;
        let mut if_unused = move |record: Result<[u8; 40]>| {
            let (name, size) = decode_stored_record(&record?)?;
            anyhow::Ok(used.skip_to_and_take(&name)?.is_none().then_some((name, size)))
        };
        Ok(stored.filter_map(move |record| if_unused(record).transpose()))
    }
}

impl Repository {
    /// Returns a chunk as the cluster stored it, after checking its hash.
    ///
    /// # Errors
    /// A [`RepositoryFault`], or the repository cannot be read.
    pub async fn read_chunk(&self, hash: &[u8; 32]) -> Result<Bytes> {
        let name = layout::chunk_path(&self.keys.keyed_hash(hash));
        let hash = *hash;
        let bytes = self.read_decrypted(name.clone()).await?;
        run_blocking(move || {
            ensure!(blake3::hash(&bytes) == hash, RepositoryFault::Damaged(name));
            Ok(bytes.into())
        })
        .await
    }

    /// Like [`Self::read_chunk`], but returns `None` if the repository lacks the chunk.
    pub async fn read_chunk_if_present(&self, hash: &[u8; 32]) -> Result<Option<Bytes>> {
        match self.read_chunk(hash).await {
            Err(error) if matches!(error.downcast_ref(), Some(RepositoryFault::Missing(_))) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Checks that the chunks exist, without reading them or listing the repository.
    ///
    /// # Errors
    /// [`RepositoryFault::Missing`], or the repository cannot be read.
    pub async fn ensure_present(&self, chunks: &[ChunkEntry]) -> Result<()> {
        let names = chunks.iter().map(|chunk| Ok(layout::chunk_path(&self.keys.keyed_hash(&chunk.hash))));
        let check = |name: String| async move {
            ensure!(self.medium.exists(&name).await?, RepositoryFault::Missing(name));
            Ok(())
        };
        stream::iter(names).try_for_each_concurrent(PARALLEL_REQUESTS, check).await
    }

    /// Stores a chunk, after checking it against its manifest entry.
    pub(crate) async fn write_chunk(&self, entry: &ChunkEntry, bytes: Bytes) -> Result<()> {
        let name = layout::chunk_path(&self.keys.keyed_hash(&entry.hash));
        let entry = entry.clone();
        let keys = self.keys.clone();
        let object = name.clone();
        let encrypted = run_blocking(move || {
            let is_intact = blake3::hash(&bytes) == entry.hash && is_valid_stored_len(&entry, bytes.len() as u64);
            ensure!(is_intact, "chunk {} arrived with the wrong hash or length", hex::encode(entry.hash));
            let mut buffer = Vec::with_capacity(bytes.len() + ENCRYPTION_OVERHEAD);
            buffer.extend_from_slice(&bytes);
            keys.encrypt_object(&object, buffer)
        });
        self.medium.put(&name, encrypted.await?.into()).await
    }

    pub(super) async fn list_subdirectories(&self, top_dir: &str) -> Result<Vec<String>> {
        let entries: Vec<_> = self.medium.list(top_dir).try_collect().await?;
        let directories = entries.into_iter().filter(|entry| entry.is_directory);
        Ok(directories.map(|entry| format!("{top_dir}/{}", entry.name)).collect())
    }

    /// Lists the stored chunks. On an S3 store, that takes one request for every thousand.
    pub(crate) async fn list_stored_chunks(&self) -> Result<RepositoryInventory> {
        self.list_hashed_objects(layout::CHUNKS_DIR).await
    }

    pub(super) async fn list_hashed_objects(&self, top_dir: &'static str) -> Result<RepositoryInventory> {
        let medium = self.medium.clone();
        let mut entries = stream::iter(self.list_subdirectories(top_dir).await?)
            .map(move |directory| {
                medium.list(&directory).map_ok(move |entry| (format!("{directory}/{}", entry.name), entry)).boxed()
            })
            .flatten_unordered(PARALLEL_REQUESTS)
            .boxed();
        let mut inventory = ExternalSorter::default();
        while let Some((object, entry)) = entries.try_next().await? {
            if let Some(name) = layout::parse_hashed_path(top_dir, &object).filter(|_| !entry.is_directory) {
                inventory.push(&[&name, &entry.size.to_be_bytes()])?;
            }
        }
        Ok(RepositoryInventory(inventory))
    }
}
