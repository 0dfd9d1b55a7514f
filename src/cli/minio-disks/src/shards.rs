//! Reads the blocks of one part from its shards. Each shard of a block follows its HighwayHash-256.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use highway::{HighwayHash, HighwayHasher, Key};
use md5::{Digest, Md5};

use crate::drive::FileStamp;
use crate::erasure::reconstruct_shard;
use crate::metadata::{BLOCK_LEN, METADATA_FILE, PartLayout};
use crate::version::{RESTORE_DRIVES, ShardLocation, StoredObject};

const HASH_LEN: u64 = 32;
/// The key that MinIO uses for all bitrot hashes, as little-endian words.
const BITROT_KEY: Key =
    Key([0xcd8a_238e_fa34_e74b, 0x5285_96bb_e683_3e26, 0x1444_9fa3_5d93_0f04, 0xa036_de22_139d_e097]);

/// The stored bytes of a part, which are still compressed if the object is.
pub struct PartBlocks {
    object: Arc<StoredObject>,
    part: PartLayout,
    next_block: u64,
    /// For each of the object's shards, its file and its position in that, once it has been opened.
    files: Vec<Option<(File, Range<u64>)>>,
    /// The rest of the block that [`Read`] has begun.
    unread: io::Cursor<Vec<u8>>,
    /// Whether a block needed parity.
    pub has_reconstructed: bool,
    /// Whether each block is also compared with the shards that it does not need.
    checks_parity: bool,
    /// Whether that comparison has confirmed every block so far; see [`crate::Evidence::Parity`].
    pub is_confirmed_by_parity: bool,
    /// If set, receives each block.
    pub md5: Option<Md5>,
}

impl PartBlocks {
    pub fn new(object: Arc<StoredObject>, part: PartLayout, first_block: u64, checks_parity: bool) -> Self {
        let files = object.shards.iter().map(|_| None).collect();
        Self {
            object,
            part,
            next_block: first_block,
            files,
            unread: io::Cursor::default(),
            has_reconstructed: false,
            checks_parity,
            is_confirmed_by_parity: checks_parity,
            md5: None,
        }
    }

    /// Returns the next block, or `None` after the last. Parity replaces data that is missing or damaged.
    pub fn read_next_block(&mut self) -> Result<Option<Vec<u8>>> {
        let block_len = self.part.stored_len.saturating_sub(self.next_block * BLOCK_LEN).min(BLOCK_LEN) as usize;
        if block_len == 0 {
            return Ok(None);
        }
        let object = self.object.clone();
        let data_shards = object.layout.data_shards;
        let shard_len = block_len.div_ceil(data_shards);
        // The shards are sorted by index, so without damage this is the block already.
        let mut block = vec![0; shard_len * data_shards];
        let mut indexes: Vec<u8> = Vec::new();
        let mut last_failure = String::new();
        let mut unused_shards = object.shards.iter().enumerate();
        while let Some(shard) = block.chunks_exact_mut(shard_len).nth(indexes.len())
            && let Some((position, location)) = unused_shards.next()
        {
            match self.read_verified_shard(position, shard) {
                Ok(()) => indexes.push(location.index),
                Err(error) => last_failure = format!(" ({}: {error:#})", location.drive.path.display()),
            }
        }
        if indexes.len() < data_shards {
            bail!(
                "block {} of part {} has {} intact shards, and needs {data_shards}{last_failure}; {RESTORE_DRIVES}",
                self.next_block + 1,
                self.part.number,
                indexes.len()
            );
        }
        if self.checks_parity {
            let known: Vec<_> = indexes.iter().copied().zip(block.chunks_exact(shard_len)).collect();
            let mut spare = vec![0; shard_len];
            let mut agreeing = 0;
            for (position, location) in unused_shards {
                if self.read_verified_shard(position, &mut spare).is_ok() {
                    ensure!(
                        spare == reconstruct_shard(location.index, &known),
                        "the shards of part {} contradict its parity; restore it from a backup",
                        self.part.number
                    );
                    agreeing += 1;
                }
            }
            self.is_confirmed_by_parity &= agreeing >= 2;
        }
        if indexes.iter().any(|index| usize::from(*index) >= data_shards) {
            self.has_reconstructed = true;
            block = join_with_reconstructed_shards(&indexes, &block);
        }
        block.truncate(block_len);
        self.md5.iter_mut().for_each(|md5| md5.update(&block));
        self.next_block += 1;
        Ok(Some(block))
    }

    fn read_verified_shard(&mut self, position: usize, shard: &mut [u8]) -> Result<()> {
        let (file, extent) = match &mut self.files[position] {
            Some(opened) => opened,
            unopened => unopened.insert(open_shard(&self.object, &self.object.shards[position], self.part)?),
        };
        let full_shard_len = BLOCK_LEN.div_ceil(self.object.layout.data_shards as u64);
        let start = extent.start + self.next_block * (HASH_LEN + full_shard_len);
        ensure!(start + HASH_LEN + shard.len() as u64 <= extent.end, "the shard is truncated");
        let mut hash = [0; HASH_LEN as usize];
        file.read_exact_at(&mut hash, start)?;
        file.read_exact_at(shard, start + HASH_LEN)?;
        let computed = HighwayHasher::new(BITROT_KEY).hash256(shard).map(u64::to_le_bytes);
        ensure!(hash == computed.as_flattened(), "the bitrot checksum is wrong");
        Ok(())
    }
}

impl Read for PartBlocks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.position() == self.unread.get_ref().len() as u64 {
            self.unread = io::Cursor::new(self.read_next_block().map_err(io::Error::other)?.unwrap_or_default());
        }
        self.unread.read(buffer)
    }
}

fn open_shard(object: &StoredObject, location: &ShardLocation, part: PartLayout) -> Result<(File, Range<u64>)> {
    let path = format!("{}/{}/part.{}", object.directory, object.layout.data_directory, part.number);
    // An inline shard beside a part file is left over from an earlier null version.
    let (extent, stamp) = match (location.drive.open_file(&path), &location.inline) {
        (Err(error), Some(inline)) if error.kind() == io::ErrorKind::NotFound => inline,
        (file, _) => {
            let file = file.with_context(|| format!("part.{}", part.number))?;
            let len = file.metadata()?.len();
            return Ok((file, 0..len));
        }
    };
    let file = location.drive.open_file(&format!("{}/{METADATA_FILE}", object.directory))?;
    // The position could now be that of another version's shard, whose checksum is right too.
    ensure!(FileStamp::of(&file)? == *stamp, "{METADATA_FILE} has changed; stop MinIO");
    Ok((file, extent.clone()))
}

/// Returns all data shards in order, given the shards with these `indexes`.
fn join_with_reconstructed_shards(indexes: &[u8], shards: &[u8]) -> Vec<u8> {
    let known: Vec<_> = indexes.iter().copied().zip(shards.chunks_exact(shards.len() / indexes.len())).collect();
    let mut block = Vec::with_capacity(shards.len());
    for index in 0..indexes.len() as u8 {
        match known.iter().find(|(known_index, _)| *known_index == index) {
            Some((_, shard)) => block.extend_from_slice(shard),
            None => block.extend(reconstruct_shard(index, &known)),
        }
    }
    block
}
