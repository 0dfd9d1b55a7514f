//! Reads a range of an object's bytes, block by block.

use std::ops::Range;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use md5::Md5;

use crate::evidence::EvidenceCheck;
use crate::metadata::{BLOCK_LEN, ObjectEncoding};
use crate::s2;
use crate::shards::PartBlocks;
use crate::version::{StoredObject, VerifiedContent};

/// Returns only bytes whose bitrot checksums are right. If the range is the whole object, the last block is withheld
/// unless the whole agrees with its [evidence](crate::Evidence).
pub struct ContentReader {
    object: Arc<StoredObject>,
    /// The offsets that are still to be returned.
    unread: Range<u64>,
    part: Option<OpenPart>,
    /// Present until the end, if the range is the whole object.
    check: Option<EvidenceCheck>,
    is_confirmed_by_parity: bool,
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
        let check = (range == (0..object.size())).then(|| EvidenceCheck::new(&object));
        let is_confirmed_by_parity = !range.is_empty();
        let mut reader =
            Self { object, unread: range, part: None, check, is_confirmed_by_parity, has_reconstructed: false };
        reader.check_evidence(&[])?;
        Ok(reader)
    }

    /// Reads the whole object, unless an earlier read has verified it.
    ///
    /// # Errors
    /// See [`Self::new`] and [`Self::read_next_block`].
    pub fn verify(object: &Arc<StoredObject>) -> Result<VerifiedContent> {
        if object.verified.get().is_none() {
            let mut reader = Self::new(object.clone(), 0..object.size())?;
            while reader.read_next_block()?.is_some() {}
        }
        object.verified.get().cloned().context("the content was not read to its end")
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
            if let Some(check) = self.check.as_mut().filter(|_| part.remaining.is_empty() && part.blocks.md5.is_some())
            {
                // An index may follow the last compressed block.
                while part.blocks.read_next_block()?.is_some() {}
                check.add_compressed_part(part.blocks.md5.take().unwrap_or_default());
            }
            self.has_reconstructed |= part.blocks.has_reconstructed;
            self.is_confirmed_by_parity &= part.blocks.is_confirmed_by_parity;
            self.part = Some(part);
            if end <= self.unread.start {
                continue;
            }
            block.truncate((end.min(self.unread.end) - start) as usize);
            block.drain(..(self.unread.start - start) as usize);
            self.unread.start += block.len() as u64;
            self.check_evidence(&block)?;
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
        let checks_parity = self.check.as_ref().is_some_and(|check| check.needs_parity);
        let mut blocks = PartBlocks::new(self.object.clone(), part, first_block, checks_parity);
        blocks.md5 = self.check.as_ref().is_some_and(EvidenceCheck::needs_compressed_parts).then(Md5::default);
        Ok(OpenPart { blocks, remaining: start + first_block * BLOCK_LEN..start + part.len })
    }

    fn check_evidence(&mut self, block: &[u8]) -> Result<()> {
        self.check.iter_mut().for_each(|check| check.update(block));
        if let Some(check) = self.check.take_if(|_| self.unread.is_empty()) {
            let verified = check.finish(&self.object, self.is_confirmed_by_parity)?;
            self.object.verified.get_or_init(|| verified);
        }
        Ok(())
    }
}
