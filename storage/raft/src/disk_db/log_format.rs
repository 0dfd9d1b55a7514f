//! Checks and corrects the files in RocksDB's log format: the write-ahead logs and the MANIFEST.
//!
//! Such a file consists of blocks of 32 KiB. A block holds whole records, each a masked CRC-32C (4 bytes), the
//! payload's length (2), a type (1) and the payload. The checksum covers type and payload, and suffices to locate and
//! correct one wrong byte.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const BLOCK_LEN: usize = 32 << 10;
const RECORD_HEADER_LEN: usize = 7;
const SECTOR_LEN: usize = 512;
/// RocksDB stores a checksum rotated, and with this added.
const CRC_MASK_DELTA: u32 = 0xa282_ead8;
/// The polynomial of CRC-32C, reflected.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The first record of a file that fails its checksum or is cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BadLogRecord {
    pub offset: u64,
    /// The offset and the right value of the one byte that makes the record valid, if there is exactly one such byte
    /// and the record does not look like an interrupted write.
    pub correction: Option<(u64, u8)>,
    /// Whether a valid record follows the corrected one.
    pub has_valid_successor: bool,
}

/// Lists the write-ahead logs and MANIFEST files in a database's directory.
pub(super) fn list_log_files(db: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(db)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(|name| name.ends_with(".log") || name.starts_with("MANIFEST-")) {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

/// Reads a file up to its first bad record. Blocks the thread.
pub(super) fn first_bad_record(path: &Path) -> io::Result<Option<BadLogRecord>> {
    let mut file = File::open(path)?;
    let mut block = Vec::with_capacity(BLOCK_LEN);
    let mut start = 0;
    loop {
        block.clear();
        if (&mut file).take(BLOCK_LEN as u64).read_to_end(&mut block)? == 0 {
            return Ok(None);
        }
        let mut at = 0;
        while let Some(end) = valid_record_end(&block, at) {
            at = end;
        }
        // The last bytes of a block are padding if no header fits.
        if at + RECORD_HEADER_LEN <= block.len() {
            let correction = find_byte_correction(&block, at);
            let mut has_valid_successor = false;
            if let Some((position, byte)) = correction {
                block[position] = byte;
                let mut next = valid_record_end(&block, at).unwrap_or(BLOCK_LEN);
                if next + RECORD_HEADER_LEN > BLOCK_LEN {
                    (block, next) = (Vec::new(), 0);
                    file.take(BLOCK_LEN as u64).read_to_end(&mut block)?;
                }
                has_valid_successor = valid_record_end(&block, next).is_some();
            }
            let correction = correction.map(|(position, byte)| (start + position as u64, byte));
            return Ok(Some(BadLogRecord { offset: start + at as u64, correction, has_valid_successor }));
        }
        start += BLOCK_LEN as u64;
    }
}

/// Returns the stored checksum of the record at `at`, and the bytes that it covers.
fn parse_record(block: &[u8], at: usize) -> Option<([u8; 4], &[u8])> {
    let [a, b, c, d, low, high] = *block.get(at..)?.first_chunk()?;
    Some(([a, b, c, d], block.get(at + 6..at + RECORD_HEADER_LEN + usize::from(u16::from_le_bytes([low, high])))?))
}

fn crc(bytes: &[u8]) -> u32 {
    cairn_storage_digest::crc32c(bytes)
}

fn mask_crc(crc: u32) -> [u8; 4] {
    crc.rotate_right(15).wrapping_add(CRC_MASK_DELTA).to_le_bytes()
}

/// Returns the end of the record at `at`, if it is valid.
fn valid_record_end(block: &[u8], at: usize) -> Option<usize> {
    let (stored, covered) = parse_record(block, at)?;
    (stored == mask_crc(crc(covered))).then_some(at + 6 + covered.len())
}

/// Returns the position and right value of the only byte whose change makes the record at `at` valid.
fn find_byte_correction(block: &[u8], at: usize) -> Option<(usize, u8)> {
    let mut corrections = Vec::new();
    let mut changed = block.to_vec();
    for position in [at + 4, at + 5] {
        for byte in 0..=u8::MAX {
            changed[position] = byte;
            corrections.extend(valid_record_end(&changed, at).map(|_| (position, byte)));
        }
        changed[position] = block[position];
    }
    // An interrupted write leaves whole sectors of zeros, which a wrong correction could pass off as data.
    let has_zero_sector = |len: usize| {
        let sectors = block[..at + 6 + len].get(at.next_multiple_of(SECTOR_LEN)..).unwrap_or_default();
        sectors.as_chunks::<SECTOR_LEN>().0.contains(&[0; SECTOR_LEN])
    };
    if let Some((stored, covered)) = parse_record(block, at) {
        let computed = crc(covered);
        let differing: Vec<usize> = (0..4).filter(|index| stored[*index] != mask_crc(computed)[*index]).collect();
        if let [index] = differing[..] {
            corrections.push((at + index, mask_crc(computed)[index]));
        }
        // A wrong byte changes the checksum by that byte's error, shifted through the bytes after it.
        let mut error = computed ^ u32::from_le_bytes(stored).wrapping_sub(CRC_MASK_DELTA).rotate_left(15);
        for (index, byte) in covered.iter().enumerate().rev() {
            for _ in 0..8 {
                error = if error >> 31 == 1 { (error ^ POLYNOMIAL) << 1 | 1 } else { error << 1 };
            }
            let bits =
                u8::try_from(error).ok().filter(|bits| bits.count_ones() == 1 || !has_zero_sector(covered.len()));
            corrections.extend(bits.map(|bits| (at + 6 + index, byte ^ bits)));
        }
    }
    let [(position, byte)] = corrections[..] else { return None };
    let is_end_of_lost_sector = block[position] == 0 && (position + 1).is_multiple_of(SECTOR_LEN);
    (!is_end_of_lost_sector).then_some((position, byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_record(payload: &[u8]) -> Vec<u8> {
        let covered = [&[1], payload].concat();
        [&mask_crc(crc(&covered))[..], &(payload.len() as u16).to_le_bytes(), &covered].concat()
    }

    fn find_bad_record_in(bytes: &[u8]) -> Option<BadLogRecord> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), bytes).unwrap();
        first_bad_record(file.path()).unwrap()
    }

    #[test]
    fn any_wrong_byte_of_a_record_is_corrected() {
        let first = encode_record(b"the first record");
        let last = encode_record(b"the last");
        let whole = [first.clone(), last].concat();
        assert_eq!(find_bad_record_in(&whole), None);
        for (at, error) in (0..whole.len()).flat_map(|at| [1, 0x80, 0xff].map(|error| (at, error))) {
            let mut damaged = whole.clone();
            damaged[at] ^= error;
            let bad = find_bad_record_in(&damaged).unwrap();
            assert_eq!(
                (bad.correction, bad.has_valid_successor),
                (Some((at as u64, whole[at])), at < first.len()),
                "{at}"
            );
        }
    }

    #[test]
    fn an_interrupted_write_is_not_corrected() {
        let whole = [encode_record(&[7; 5000]), encode_record(b"later")].concat();
        let mut holed = whole.clone();
        holed[1024..1536].fill(0);
        for torn in [&whole[..3000], &holed[..], &[0; 4096][..]] {
            assert_eq!(
                find_bad_record_in(torn),
                Some(BadLogRecord { offset: 0, correction: None, has_valid_successor: false })
            );
        }
    }
}
