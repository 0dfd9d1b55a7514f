//! Counts the pieces that are really on the disks, by reading their segment files. It shares no code with the server.

use std::collections::{BTreeSet, HashMap};

const PAGE_LEN: usize = 4096;
const BLOCK_LEN: usize = 64 << 10;
/// A record has a magic number, a version, the length, a time and the id. Then come a checksum for each block, a MAC of
/// 16 bytes, and padding.
const LENGTH_OFFSET: usize = 12;
const ID_OFFSET: usize = 24;
const CHECKSUMS_OFFSET: usize = 60;
const HEADER_ALIGNMENT: usize = 64;

pub type OracleChunkHash = [u8; 32];

/// The numbers of data and parity shards; `(1, 0)` for copies.
pub type ShardCounts = (usize, usize);

/// The intact pieces of each chunk: for each form, pairs of a disk's number and a shard's index.
#[derive(Default)]
pub struct PieceOracle(HashMap<OracleChunkHash, HashMap<ShardCounts, BTreeSet<(usize, usize)>>>);

impl PieceOracle {
    /// Adds the pieces in a segment file of disk `disk`.
    pub fn scan_segment(&mut self, disk: usize, segment: &[u8]) {
        let mut offset = 0;
        while let Some(rest) = segment.get(offset..).filter(|rest| !rest.is_empty()) {
            let Some((hash, form, index, len)) = parse_intact_record(rest) else {
                offset += PAGE_LEN;
                continue;
            };
            self.insert(disk, hash, form, index);
            offset += len.next_multiple_of(PAGE_LEN);
        }
    }

    pub fn insert(&mut self, disk: usize, chunk: OracleChunkHash, form: ShardCounts, index: usize) {
        self.0.entry(chunk).or_default().entry(form).or_default().insert((disk, index));
    }

    /// Returns how many disks may fail, whichever they are, with the chunk still readable; `None` if it is not readable.
    pub fn tolerated_disk_losses(&self, chunk: &OracleChunkHash) -> Option<usize> {
        let forms = self.0.get(chunk)?;
        let disks: BTreeSet<usize> = forms.values().flatten().map(|(disk, _)| *disk).collect();
        let is_readable = |lost_mask: &u32| {
            let survives = |disk: &usize| lost_mask >> disks.range(..disk).count() & 1 == 0;
            forms.iter().any(|((data, _), pieces)| {
                let surviving = pieces.iter().filter(|(disk, _)| survives(disk));
                surviving.map(|(_, index)| index).collect::<BTreeSet<_>>().len() >= *data
            })
        };
        let fewest_fatal =
            (0..1 << disks.len()).filter(|lost_mask| !is_readable(lost_mask)).map(u32::count_ones).min()?;
        (fewest_fatal as usize).checked_sub(1)
    }
}

/// Parses the record at the start of `bytes`, if all its blocks match their checksums. Returns the chunk, the form, the
/// shard's index and the record's length.
pub fn parse_intact_record(bytes: &[u8]) -> Option<(OracleChunkHash, ShardCounts, usize, usize)> {
    let field = |offset: usize| bytes.get(offset..)?.first_chunk::<4>().copied();
    bytes.starts_with(b"CAIRNREC").then_some(())?;
    let len = u32::from_le_bytes(field(LENGTH_OFFSET)?) as usize;
    let start = (CHECKSUMS_OFFSET + 4 * len.div_ceil(BLOCK_LEN) + 16).next_multiple_of(HEADER_ALIGNMENT);
    for (number, block) in bytes.get(start..start + len)?.chunks(BLOCK_LEN).enumerate() {
        let checksum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, block) as u32;
        (checksum.to_le_bytes() == field(CHECKSUMS_OFFSET + 4 * number)?).then_some(())?;
    }
    let [first, second, ..] = field(ID_OFFSET)?.map(usize::from);
    let (form, index) = if first == 0 { ((1, 0), 0) } else { ((first & 15, second >> 4), second & 15) };
    Some((*bytes.get(ID_OFFSET + 4..)?.first_chunk()?, form, index, start + len))
}
