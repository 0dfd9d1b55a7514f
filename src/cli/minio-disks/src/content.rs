//! Reads a range of an object's bytes, block by block.

use std::ops::Range;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use md5::{Digest, Md5};

use crate::layout::IMPORT_OVER_S3;
use crate::metadata::{BLOCK_LEN, ObjectEncoding};
use crate::s2;
use crate::shards::PartBlocks;
use crate::version::StoredObject;

/// Returns only bytes whose checksums are right. The last block is withheld if the whole does not match an MD5 ETag.
pub struct ContentReader {
    object: Arc<StoredObject>,
    /// The offsets that are still to be returned.
    unread: Range<u64>,
    part: Option<OpenPart>,
    /// The hash so far, and the ETag that it must become.
    md5: Option<(Md5, [u8; 16])>,
    has_reconstructed: bool,
}

struct OpenPart {
    blocks: PartBlocks,
    /// The object's offsets that `blocks` has yet to yield.
    remaining: Range<u64>,
}

impl ContentReader {
    /// # Errors
    /// See [`StoredObject::check_supported`].
    pub fn new(object: Arc<StoredObject>, range: Range<u64>) -> Result<Self> {
        object.check_supported()?;
        let mut etag = [0; 16];
        let is_hashed =
            range == (0..object.size()) && hex::decode_to_slice(object.header_text("etag"), &mut etag).is_ok();
        let md5 = is_hashed.then(|| (Md5::new(), etag));
        Ok(Self { object, unread: range, part: None, md5, has_reconstructed: false })
    }

    pub fn is_finished(&self) -> bool {
        self.unread.is_empty()
    }

    /// Whether any block so far needed parity.
    pub fn has_reconstructed(&self) -> bool {
        self.has_reconstructed
    }

    /// Returns the next bytes, up to 4 MiB, or `None` at the end.
    ///
    /// # Errors
    /// Too few shards of a block are intact, or the bytes are not those that the metadata describes.
    pub fn read_next_block(&mut self) -> Result<Option<Vec<u8>>> {
        while !self.is_finished() {
            let mut part = match self.part.take() {
                Some(part) if !part.remaining.is_empty() => part,
                _ => self.open_part()?,
            };
            let mut block = match self.object.layout.encoding {
                ObjectEncoding::S2 => s2::read_next_block(&mut part.blocks)?,
                _ => part.blocks.read_next_block()?.context("a part ends early")?,
            };
            let start = part.remaining.start;
            let end = start + block.len() as u64;
            ensure!(end <= part.remaining.end, "a part is longer than its metadata states");
            part.remaining.start = end;
            self.has_reconstructed |= part.blocks.has_reconstructed;
            self.part = Some(part);
            if end <= self.unread.start {
                continue;
            }
            block.truncate((end.min(self.unread.end) - start) as usize);
            block.drain(..(self.unread.start - start) as usize);
            self.unread.start += block.len() as u64;
            self.hash_and_check_etag(&block)?;
            return Ok(Some(block));
        }
        Ok(None)
    }

    /// Opens the part with the next offset, at the last position before it from which the part can be decoded.
    fn open_part(&self) -> Result<OpenPart> {
        let mut start = 0;
        let part = self.object.layout.parts.iter().find(|part| {
            let is_later = start + part.len <= self.unread.start;
            start += if is_later { part.len } else { 0 };
            !is_later
        });
        let part = *part.context("the range is not within the object")?;
        let is_seekable = self.object.layout.encoding == ObjectEncoding::Plain;
        let first_block = if is_seekable { (self.unread.start - start) / BLOCK_LEN } else { 0 };
        Ok(OpenPart {
            blocks: PartBlocks::new(self.object.clone(), part, first_block),
            remaining: start + first_block * BLOCK_LEN..start + part.len,
        })
    }

    /// Catches shards that are intact by themselves but belong elsewhere, such as files copied between drives.
    fn hash_and_check_etag(&mut self, block: &[u8]) -> Result<()> {
        let Some((md5, etag)) = &mut self.md5 else { return Ok(()) };
        md5.update(block);
        ensure!(
            !self.unread.is_empty() || md5.clone().finalize()[..] == etag[..],
            "its content does not match its ETag; restore it from a backup, or {IMPORT_OVER_S3}"
        );
        Ok(())
    }
}
