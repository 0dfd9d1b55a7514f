//! Stores metadata frames so that backups share those that did not change.
//!
//! The records of a frame form a *block*, which is named by its hash. A backup's own series lists the blocks in
//! *parity sets*, with the rest of each frame. The loss of a block would ruin every backup that shares it, so each set
//! has a parity block, the XOR of the others, from which any one of them can be rebuilt.

use anyhow::{Context, Result};
use bytes::{Buf, BufMut, Bytes};
use cairn_storage_base::types::GroupId;
use cairn_storage_meta::archive::split_frame;
use futures::future::join_all;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use super::layout::{self, SeriesKind};
use super::series::{SeriesDescriptor, SeriesPart, SeriesWriter};
use super::{BackupIndex, Repository, RepositoryFault};
use crate::sort::{ExternalSorter, take_field};

/// Fewer bytes of records than this stay in the backup's own series.
const MIN_BLOCK_LEN: usize = 4 << 10;
/// One block in this many ends its parity set. The hash decides, so an inserted block does not shift later sets.
const PARITY_SET_END_ODDS: u8 = 16;
const MAX_PARITY_SET_FRAMES: usize = 24;
/// The most lost blocks that a repository remembers for its warnings.
const MAX_REPORTED_BLOCKS: usize = 20;

type BlockHash = [u8; 32];

/// One frame of a parity set: `head`, followed by a block of `len` bytes unless that is zero.
struct ParitySetFrame {
    head: Bytes,
    len: usize,
    hash: BlockHash,
}

/// Stored as the parity's hash and then, for each member, its hash, its two lengths (32 bits, big endian) and its head.
#[derive(Default)]
struct ParitySet {
    parity: BlockHash,
    members: Vec<ParitySetFrame>,
}

impl ParitySet {
    fn encode(&self) -> Result<Vec<u8>> {
        let mut bytes = self.parity.to_vec();
        for ParitySetFrame { head, len, hash } in &self.members {
            bytes.put_slice(hash);
            bytes.put_u32(u32::try_from(*len)?);
            bytes.put_u32(u32::try_from(head.len())?);
            bytes.put_slice(head);
        }
        Ok(bytes)
    }

    fn decode(mut bytes: &[u8]) -> Result<Self> {
        let mut parity_set = Self { parity: take_field(&mut bytes)?, members: Vec::new() };
        while !bytes.is_empty() {
            let hash = take_field(&mut bytes)?;
            let len = bytes.try_get_u32()?;
            let head_len = bytes.try_get_u32()?;
            let head = bytes.split_off(..head_len as usize).context("a list of metadata blocks is truncated")?;
            parity_set.members.push(ParitySetFrame { head: Bytes::copy_from_slice(head), len: len as usize, hash });
        }
        Ok(parity_set)
    }

    /// The hashes of the stored blocks, with the parity last.
    fn block_hashes(&self) -> Vec<BlockHash> {
        let mut hashes: Vec<_> =
            self.members.iter().filter(|member| member.len > 0).map(|member| member.hash).collect();
        if !hashes.is_empty() {
            hashes.push(self.parity);
        }
        hashes
    }
}

fn xor_into(sum: &mut Vec<u8>, block: &[u8]) {
    sum.resize(sum.len().max(block.len()), 0);
    sum.iter_mut().zip(block).for_each(|(sum, byte)| *sum ^= byte);
}

/// Packs the frames of one group into parts and blocks.
pub(crate) struct BackupFrameWriter<'a> {
    repository: &'a Repository,
    series: SeriesWriter,
    is_shared: bool,
    parity_set: ParitySet,
    parity: Vec<u8>,
    frames: u64,
    bytes: u64,
}

impl<'a> BackupFrameWriter<'a> {
    /// Unless `is_shared`, writes whole frames into the series, which the release of cluster level 4 can read.
    pub fn new(repository: &'a Repository, backup: &str, group: GroupId, is_shared: bool) -> Self {
        let series = SeriesWriter::new(backup, group, SeriesKind::Frames);
        Self {
            repository,
            series,
            is_shared,
            parity_set: ParitySet::default(),
            parity: Vec::new(),
            frames: 0,
            bytes: 0,
        }
    }

    /// Adds a frame, and returns the parts to store.
    pub fn push_and_take_parts(&mut self, frame: &[u8]) -> Result<Vec<SeriesPart>> {
        if !self.is_shared {
            return Ok(self.series.push_and_take_full_part(frame)?.into_iter().collect());
        }
        self.frames += 1;
        self.bytes += frame.len() as u64;
        let (head, block) = split_frame(frame).filter(|(_, rest)| rest.len() >= MIN_BLOCK_LEN).unwrap_or((frame, &[]));
        let hash = *blake3::hash(block).as_bytes();
        self.parity_set.members.push(ParitySetFrame { head: Bytes::copy_from_slice(head), len: block.len(), hash });
        let mut parts = Vec::new();
        if !block.is_empty() {
            xor_into(&mut self.parity, block);
            parts.push(SeriesPart::for_shared_block(self.repository.block_name(&hash), block.to_vec()));
        }
        if hash[0].is_multiple_of(PARITY_SET_END_ODDS) || self.parity_set.members.len() == MAX_PARITY_SET_FRAMES {
            parts.extend(self.close_parity_set()?);
        }
        Ok(parts)
    }

    /// Returns the last parts to store, and the description of the frames.
    pub fn finish(mut self) -> Result<(Vec<SeriesPart>, SeriesDescriptor)> {
        let mut parts = if self.parity_set.members.is_empty() { Vec::new() } else { self.close_parity_set()? };
        let (last, mut series) = self.series.finish();
        parts.extend(last);
        if self.is_shared {
            (series.items, series.bytes, series.shared) = (self.frames, self.bytes, true);
        }
        Ok((parts, series))
    }

    fn close_parity_set(&mut self) -> Result<Vec<SeriesPart>> {
        let mut parity_set = std::mem::take(&mut self.parity_set);
        let mut parity = std::mem::take(&mut self.parity);
        let mut parts = Vec::new();
        if !parity.is_empty() {
            // Otherwise the parity of a single block would be the same file as that block.
            parity.push(0);
            parity_set.parity = *blake3::hash(&parity).as_bytes();
            parts.push(SeriesPart::for_shared_block(self.repository.block_name(&parity_set.parity), parity));
        }
        parts.extend(self.series.push_and_take_full_part(&parity_set.encode()?)?);
        Ok(parts)
    }
}

impl Repository {
    /// Streams the snapshot frames of a group, in order. Each is authenticated before it is returned.
    pub fn stream_frames(&self, index: &BackupIndex, group: GroupId) -> BoxStream<'static, Result<Bytes>> {
        let items = self.stream_series_items(index, group, SeriesKind::Frames);
        if !index.group(group).is_ok_and(|group| group.frames.shared) {
            return items;
        }
        let repository = self.clone();
        let parity_sets = items.map_ok(move |item| repository.clone().read_or_rebuild_frames(item)).try_buffered(2);
        parity_sets.map_ok(|frames| stream::iter(frames).map(anyhow::Ok)).try_flatten().boxed()
    }

    /// Returns the first metadata blocks that reads found missing or damaged, and could do without.
    pub(crate) fn faulty_blocks(&self) -> Vec<RepositoryFault> {
        self.faulty_blocks.lock().clone()
    }

    /// Returns the names of the blocks that `backups` use; `None` if one of their lists is missing or damaged.
    pub(super) async fn collect_used_blocks(&self, backups: &[BackupIndex]) -> Result<Option<ExternalSorter<32>>> {
        let mut used = ExternalSorter::default();
        for index in backups {
            for group in index.groups.iter().filter(|group| group.frames.shared) {
                let mut items = self.stream_series_items(index, group.group, SeriesKind::Frames);
                while let Some(item) = items.next().await {
                    if item.as_ref().is_err_and(anyhow::Error::is::<RepositoryFault>) {
                        return Ok(None);
                    }
                    ParitySet::decode(&item?)?
                        .block_hashes()
                        .iter()
                        .try_for_each(|hash| used.push(&[&self.keys.keyed_hash(hash)]))?;
                }
            }
        }
        Ok(Some(used))
    }

    fn block_name(&self, hash: &BlockHash) -> String {
        layout::hashed_path(layout::BLOCKS_DIR, &self.keys.keyed_hash(hash))
    }

    /// Returns the frames of a parity set. Reads the parity even if it is not needed, so that its loss is noticed.
    async fn read_or_rebuild_frames(self, item: Bytes) -> Result<Vec<Bytes>> {
        let parity_set = ParitySet::decode(&item)?;
        let reads: Vec<_> =
            parity_set.block_hashes().iter().map(|hash| self.clone().read_part(self.block_name(hash))).collect();
        let mut blocks = Vec::new();
        let mut lost_block = None;
        for result in join_all(reads).await {
            blocks.push(match result {
                Ok(block) => Some(block),
                Err(error) if lost_block.is_some() => return Err(error),
                Err(error) => {
                    lost_block = Some(error.downcast::<RepositoryFault>()?);
                    None
                }
            });
        }
        let mut rebuilt = Vec::new();
        if let Some(fault) = lost_block {
            blocks.iter().flatten().for_each(|block| xor_into(&mut rebuilt, block));
            let mut known_faults = self.faulty_blocks.lock();
            if known_faults.len() < MAX_REPORTED_BLOCKS && !known_faults.contains(&fault) {
                known_faults.push(fault);
            }
        }
        let mut blocks = blocks.iter();
        let frame = |ParitySetFrame { head, len, hash }: &ParitySetFrame| {
            let stored = if *len > 0 { blocks.next().and_then(Option::as_deref) } else { None };
            let block = stored.or(rebuilt.get(..*len)).filter(|block| blake3::hash(block) == *hash);
            let block = block.ok_or_else(|| RepositoryFault::Damaged(self.block_name(hash)))?;
            anyhow::Ok(Bytes::from([&head[..], block].concat()))
        };
        parity_set.members.iter().map(frame).collect()
    }
}

#[cfg(test)]
#[path = "shared_test.rs"]
mod tests;
