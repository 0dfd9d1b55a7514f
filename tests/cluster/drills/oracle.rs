//! Counts the pieces that are really on the disks, by reading their segment files. It shares no code with the server.

use std::collections::{BTreeSet, HashMap};

const PAGE: usize = 4096;
const BLOCK: usize = 64 << 10;
/// A record has a magic number, a version, the length, a time and the id. Then come a checksum for each block, a MAC of
/// 16 bytes, and padding.
const LENGTH_AT: usize = 12;
const ID_AT: usize = 24;
const CHECKSUMS_AT: usize = 60;
const HEADER_ALIGNMENT: usize = 64;

pub type Hash = [u8; 32];

/// The numbers of data and parity shards; `(1, 0)` for copies.
pub type Form = (usize, usize);

/// The intact pieces of each chunk: for each form, pairs of a disk's number and a shard's index.
#[derive(Default)]
pub struct Pieces(HashMap<Hash, HashMap<Form, BTreeSet<(usize, usize)>>>);

impl Pieces {
    /// Adds the pieces in a segment file of disk `number`.
    pub fn scan(&mut self, number: usize, segment: &[u8]) {
        let mut at = 0;
        while let Some(rest) = segment.get(at..).filter(|rest| !rest.is_empty()) {
            let Some((hash, form, index, len)) = intact_record(rest) else {
                at += PAGE;
                continue;
            };
            self.insert(number, hash, form, index);
            at += len.next_multiple_of(PAGE);
        }
    }

    pub fn insert(&mut self, disk: usize, chunk: Hash, form: Form, index: usize) {
        self.0.entry(chunk).or_default().entry(form).or_default().insert((disk, index));
    }

    /// Returns how many disks may fail, whichever they are, with the chunk still readable; `None` if it is not readable.
    pub fn tolerance(&self, chunk: &Hash) -> Option<usize> {
        let forms = self.0.get(chunk)?;
        let disks: BTreeSet<usize> = forms.values().flatten().map(|(disk, _)| *disk).collect();
        let is_readable = |lost: &u32| {
            let is_left = |disk: &usize| lost >> disks.range(..disk).count() & 1 == 0;
            forms.iter().any(|((data, _), pieces)| {
                let left = pieces.iter().filter(|(disk, _)| is_left(disk));
                left.map(|(_, index)| index).collect::<BTreeSet<_>>().len() >= *data
            })
        };
        let fewest_fatal = (0..1 << disks.len()).filter(|lost| !is_readable(lost)).map(u32::count_ones).min()?;
        (fewest_fatal as usize).checked_sub(1)
    }
}

/// Parses the record at the start of `bytes`, if all its blocks match their checksums. Returns the chunk, the form, the
/// shard's index and the record's length.
pub fn intact_record(bytes: &[u8]) -> Option<(Hash, Form, usize, usize)> {
    let field = |at: usize| bytes.get(at..)?.first_chunk::<4>().copied();
    bytes.starts_with(b"CAIRNREC").then_some(())?;
    let len = u32::from_le_bytes(field(LENGTH_AT)?) as usize;
    let start = (CHECKSUMS_AT + 4 * len.div_ceil(BLOCK) + 16).next_multiple_of(HEADER_ALIGNMENT);
    for (number, block) in bytes.get(start..start + len)?.chunks(BLOCK).enumerate() {
        let checksum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, block) as u32;
        (checksum.to_le_bytes() == field(CHECKSUMS_AT + 4 * number)?).then_some(())?;
    }
    let [first, second, ..] = field(ID_AT)?.map(usize::from);
    let (form, index) = if first == 0 { ((1, 0), 0) } else { ((first & 15, second >> 4), second & 15) };
    Some((*bytes.get(ID_AT + 4..)?.first_chunk()?, form, index, start + len))
}
