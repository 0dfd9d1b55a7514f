//! The segment file format: a header and self-describing records. Pure encoding and verification, without I/O.
//!
//! A segment begins with two copies of its header, one page each. Records follow, each at a multiple of [`SEGMENT_PAGE_LEN`]: a
//! header, the chunk's bytes, then zeros up to the next page. A record's header ends in a keyed BLAKE3 of the header
//! and its file offset. The key is the segment's secret salt, so neither user data nor a record copied from elsewhere
//! can be mistaken for a record.
//!
//! Integers are little-endian. This is format version 1; later versions must keep these functions for old segments.

use bytes::Bytes;
use cairn_storage_base::layout::{
    CHECKSUM_BLOCK_LEN, FIXED_HEADER_LEN, MAC_LEN, SEGMENT_PAGE_LEN, block_count, record_header_len,
};
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN, UnixMillis};
use cairn_storage_digest::{crc32c, start_crc, update_crc};
use crc_fast::CrcAlgorithm::Crc32Iscsi as Crc32c;

/// The byte offset of a segment's first record.
pub const FIRST_RECORD_OFFSET: u64 = 2 * SEGMENT_PAGE_LEN;
/// The format version in which segments and records are written.
pub const SEGMENT_FORMAT_VERSION: u32 = 1;

pub(crate) const SEGMENT_MAGIC: &[u8; 8] = b"CAIRNSEG";
pub(crate) const RECORD_MAGIC: &[u8; 8] = b"CAIRNREC";
pub(crate) const SEGMENT_FIXED_LEN: usize = 8 + 4 + 8 + 32;

/// A segment's header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The segment's number, as in its file name.
    pub number: u64,
    /// The random, secret key of the segment's record header checksums.
    pub salt: [u8; 32],
}

impl SegmentHeader {
    /// Creates a header with a new random salt.
    pub fn new(number: u64) -> Self {
        Self { number, salt: rand::random() }
    }

    /// Encodes the first [`FIRST_RECORD_OFFSET`] bytes of the segment. The header is stored twice, so that one bad sector
    /// cannot destroy the salt, which is needed to rebuild the index.
    pub fn encode(&self) -> Vec<u8> {
        let mut page = Vec::with_capacity(FIRST_RECORD_OFFSET as usize);
        page.extend_from_slice(SEGMENT_MAGIC);
        page.extend_from_slice(&SEGMENT_FORMAT_VERSION.to_le_bytes());
        page.extend_from_slice(&self.number.to_le_bytes());
        page.extend_from_slice(&self.salt);
        let header_check = blake3::hash(&page);
        page.extend_from_slice(&header_check.as_bytes()[..MAC_LEN]);
        page.resize(SEGMENT_PAGE_LEN as usize, 0);
        page.extend_from_within(..);
        page
    }

    /// Decodes the output of [`SegmentHeader::encode`], which may be truncated. `None` if neither copy is valid.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        bytes.chunks(SEGMENT_PAGE_LEN as usize).take(2).find_map(Self::decode_page)
    }

    fn decode_page(page: &[u8]) -> Option<Self> {
        let fixed = page.get(..SEGMENT_FIXED_LEN)?;
        let header_check = page.get(SEGMENT_FIXED_LEN..SEGMENT_FIXED_LEN + MAC_LEN)?;
        if &fixed[..8] != SEGMENT_MAGIC || header_check != &blake3::hash(fixed).as_bytes()[..MAC_LEN] {
            return None;
        }
        (u32_at(fixed, 8)? == SEGMENT_FORMAT_VERSION).then_some(())?;
        Some(Self { number: u64_at(fixed, 12)?, salt: fixed[20..].try_into().ok()? })
    }
}

/// The header that precedes a chunk's bytes in a segment: the chunk's id, its length, and a checksum for each block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordHeader {
    pub id: ChunkId,
    /// The chunk's length, in bytes.
    pub len: u32,
    /// When the record was written, by this disk's clock.
    pub stored_ms: UnixMillis,
    /// CRC-32C of each [`CHECKSUM_BLOCK_LEN`] bytes of the chunk; the last block may be shorter.
    pub checksums: Box<[u32]>,
}

impl RecordHeader {
    /// Encodes the header for a record at `offset` in the segment that has this salt.
    pub fn encode(&self, salt: &[u8; 32], offset: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(record_header_len(self.len));
        out.extend_from_slice(RECORD_MAGIC);
        out.extend_from_slice(&SEGMENT_FORMAT_VERSION.to_le_bytes());
        out.extend_from_slice(&self.len.to_le_bytes());
        out.extend_from_slice(&self.stored_ms.to_le_bytes());
        out.extend_from_slice(&self.id.to_bytes());
        for checksum in &self.checksums {
            out.extend_from_slice(&checksum.to_le_bytes());
        }
        let header_check = record_header_mac(salt, offset, &out);
        out.extend_from_slice(&header_check);
        out.resize(record_header_len(self.len), 0);
        out
    }

    /// The inverse of [`RecordHeader::encode`], from the page at `offset`; `None` where no record begins there.
    pub fn decode(page: &[u8], salt: &[u8; 32], offset: u64) -> Option<Self> {
        let fixed = page.get(..FIXED_HEADER_LEN)?;
        if &fixed[..8] != RECORD_MAGIC || u32_at(fixed, 8)? != SEGMENT_FORMAT_VERSION {
            return None;
        }
        let len = u32_at(fixed, 12)?;
        if len as usize > MAX_CHUNK_LEN {
            return None;
        }
        let end = FIXED_HEADER_LEN + 4 * block_count(len);
        let checksum_bytes = page.get(FIXED_HEADER_LEN..end)?;
        if page.get(end..end + MAC_LEN)? != record_header_mac(salt, offset, &page[..end]) {
            return None;
        }
        let checksums = decode_checksums(checksum_bytes);
        Some(Self { id: ChunkId::from_bytes(&fixed[24..])?, len, stored_ms: u64_at(fixed, 16)?, checksums })
    }
}

/// Returns the length in bytes of the record for a chunk of `len` bytes, including header and padding.
pub fn record_len(len: u32) -> u64 {
    (record_header_len(len) as u64 + u64::from(len)).next_multiple_of(SEGMENT_PAGE_LEN)
}

/// CRC-32C of one block.
pub fn block_checksum(block: &[u8]) -> u32 {
    crc32c(block)
}

/// Returns the CRC-32C of each block of a chunk that is split into pieces.
pub fn block_checksums(parts: &[Bytes]) -> Box<[u32]> {
    let total: usize = parts.iter().map(Bytes::len).sum();
    let mut out = Vec::with_capacity(total.div_ceil(CHECKSUM_BLOCK_LEN));
    let mut digest = start_crc(Crc32c);
    let mut block_remaining = CHECKSUM_BLOCK_LEN;
    for part in parts {
        let mut rest = &part[..];
        while !rest.is_empty() {
            let (head, tail) = rest.split_at(rest.len().min(block_remaining));
            update_crc(&mut digest, head);
            block_remaining -= head.len();
            rest = tail;
            if block_remaining == 0 {
                out.push(digest.finalize_reset() as u32);
                block_remaining = CHECKSUM_BLOCK_LEN;
            }
        }
    }
    if block_remaining < CHECKSUM_BLOCK_LEN {
        out.push(digest.finalize() as u32);
    }
    out.into_boxed_slice()
}

/// Decodes block checksums as stored in a record's header or an index entry.
pub fn decode_checksums(bytes: &[u8]) -> Box<[u32]> {
    bytes.as_chunks::<4>().0.iter().map(|four| u32::from_le_bytes(*four)).collect()
}

/// Reads a little-endian `u32` at offset `at`; `None` if `bytes` is too short.
pub fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

/// Reads a little-endian `u64` at offset `at`; `None` if `bytes` is too short.
pub fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}

pub(crate) fn record_header_mac(salt: &[u8; 32], offset: u64, header: &[u8]) -> [u8; MAC_LEN] {
    let mut hasher = blake3::Hasher::new_keyed(salt);
    hasher.update(header).update(&offset.to_le_bytes());
    let mut out = [0; MAC_LEN];
    out.copy_from_slice(&hasher.finalize().as_bytes()[..MAC_LEN]);
    out
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::GroupId;

    use super::*;

    fn record(len: usize) -> (RecordHeader, Vec<u8>) {
        let data: Vec<u8> = (0..len).map(|i| (i * 7 % 251) as u8).collect();
        let checksums = block_checksums(&[Bytes::from(data.clone())]);
        (RecordHeader { id: ChunkId::from_content(GroupId(3), &data), len: len as u32, stored_ms: 99, checksums }, data)
    }

    #[test]
    fn a_record_header_decodes_only_at_its_offset_and_with_its_salt() {
        let salt = [7; 32];
        for len in [0, 1, CHECKSUM_BLOCK_LEN - 1, CHECKSUM_BLOCK_LEN, CHECKSUM_BLOCK_LEN + 1, MAX_CHUNK_LEN] {
            let (header, _) = record(len);
            let bytes = header.encode(&salt, 8192);
            assert_eq!(bytes.len(), record_header_len(len as u32));
            assert!(bytes.len() <= SEGMENT_PAGE_LEN as usize);
            assert_eq!(RecordHeader::decode(&bytes, &salt, 8192), Some(header));
            assert_eq!(RecordHeader::decode(&bytes, &salt, 4096), None);
            assert_eq!(RecordHeader::decode(&bytes, &[8; 32], 8192), None);
        }
    }

    #[test]
    fn any_flipped_bit_of_a_record_header_is_found() {
        let salt = [7; 32];
        let (header, _) = record(CHECKSUM_BLOCK_LEN + 5);
        let bytes = header.encode(&salt, 8192);
        for bit in 0..(FIXED_HEADER_LEN + 2 * 4 + MAC_LEN) * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(RecordHeader::decode(&flipped, &salt, 8192), None, "bit {bit}");
        }
    }

    #[test]
    fn block_checksums_do_not_depend_on_how_the_bytes_are_cut() {
        let (header, data) = record(3 * CHECKSUM_BLOCK_LEN + 11);
        for cut in [1, 1000, CHECKSUM_BLOCK_LEN, CHECKSUM_BLOCK_LEN + 1, 2 * CHECKSUM_BLOCK_LEN] {
            let parts: Vec<Bytes> = data.chunks(cut).map(Bytes::copy_from_slice).collect();
            assert_eq!(block_checksums(&parts), header.checksums);
        }
        let one_by_one: Box<[u32]> = data.chunks(CHECKSUM_BLOCK_LEN).map(block_checksum).collect();
        assert_eq!(one_by_one, header.checksums);
    }

    #[test]
    fn a_segment_header_survives_the_loss_of_one_of_its_pages() {
        let header = SegmentHeader::new(12);
        let bytes = header.encode();
        assert_eq!(bytes.len() as u64, FIRST_RECORD_OFFSET);
        for page in [0, SEGMENT_PAGE_LEN as usize] {
            let mut damaged = bytes.clone();
            damaged[page + 30] ^= 1;
            assert_eq!(SegmentHeader::decode(&damaged), Some(header.clone()));
        }
        assert_eq!(SegmentHeader::decode(&bytes[..SEGMENT_PAGE_LEN as usize]), Some(header));
        assert_eq!(SegmentHeader::decode(&vec![0; FIRST_RECORD_OFFSET as usize]), None);
        assert_eq!(SegmentHeader::decode(&[]), None);
    }

    /// The original bytes of format version 1, which must stay readable forever.
    #[test]
    fn format_version_1_is_frozen() {
        let segment = SegmentHeader { number: 5, salt: [9; 32] };
        let record = RecordHeader {
            id: ChunkId { group: GroupId(1), hash: [2; 32] },
            len: 3,
            stored_ms: 4,
            checksums: Box::new([0x0102_0304]),
        };
        assert_eq!(hex::encode(&segment.encode()[..SEGMENT_FIXED_LEN + MAC_LEN]), SEGMENT_V1);
        assert_eq!(hex::encode(record.encode(&segment.salt, 8192)), RECORD_V1);
    }

    const SEGMENT_V1: &str = "434149524e5345470100000005000000000000000909090909090909090909090909090909090909090909090909090909090909\
                              890afe3474b8d7784d48fde3d6365f12";
    const RECORD_V1: &str = "434149524e524543010000000300000004000000000000000000000102020202020202020202020202020202020202020202\
                             02020202020202020202040302015acd32aa47635fb7d1734520eeecafac0000000000000000000000000000000000000000\
                             00000000000000000000000000000000000000000000000000000000";
}
