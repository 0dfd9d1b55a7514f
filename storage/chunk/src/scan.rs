//! Scans a segment's records without the index. It skips holes and torn records up to the next page with a valid
//! header, and stops only at the end of the file.

use std::io;

use cairn_storage_base::layout::{CHECKSUM_BLOCK_LEN, SEGMENT_PAGE_LEN, record_header_len};

use crate::error::ChunkError;
use crate::file::SegmentFile;
use crate::format::{FIRST_RECORD_OFFSET, RecordHeader, SegmentHeader, block_checksum, record_len};

/// How many blocks of a record are read at once.
const BLOCKS_PER_READ: usize = 16;
/// The unit that a disk writes atomically, in bytes.
const SECTOR_BYTES: usize = 512;

/// Reads the segment's header. `None` if neither copy is valid; an error if a copy that might be valid is unreadable.
pub fn read_segment_header(file: &dyn SegmentFile) -> io::Result<Option<SegmentHeader>> {
    let mut read_error = None;
    for offset in (0..FIRST_RECORD_OFFSET).step_by(SEGMENT_PAGE_LEN as usize) {
        let mut page = [0; SEGMENT_PAGE_LEN as usize];
        match file.read_at(&mut page, offset) {
            Ok(()) => match SegmentHeader::decode(&page) {
                None => {}
                header => return Ok(header),
            },
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) => read_error = Some(error),
        }
    }
    read_error.map_or(Ok(None), Err)
}

/// Reads the header of the record at `offset`; `None` if no record begins there.
pub fn read_record_header(file: &dyn SegmentFile, salt: &[u8; 32], offset: u64) -> io::Result<Option<RecordHeader>> {
    let mut page = [0; SEGMENT_PAGE_LEN as usize];
    match file.read_at(&mut page, offset) {
        Ok(()) => Ok(RecordHeader::decode(&page, salt, offset)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error),
    }
}

/// Visits each record with a valid header from `from` on, in order, with its offset. Skips unreadable pages, and
/// returns whether every page could be read.
pub fn scan_records(
    file: &dyn SegmentFile,
    salt: &[u8; 32],
    from: u64,
    mut visit: impl FnMut(u64, RecordHeader) -> Result<(), ChunkError>,
) -> Result<bool, ChunkError> {
    let mut is_fully_read = true;
    let end = file.end().map_err(ChunkError::io_mapper("failed to get the length of a segment"))?;
    let mut offset = from.max(FIRST_RECORD_OFFSET);
    while offset + SEGMENT_PAGE_LEN <= end {
        match read_record_header(file, salt, offset) {
            Ok(Some(header)) => {
                let len = record_len(header.len);
                visit(offset, header)?;
                offset += len;
                continue;
            }
            Ok(None) => {}
            Err(error) => {
                is_fully_read = false;
                tracing::warn!(offset, %error, "failed to read a segment page");
            }
        }
        let next = file
            .next_data(offset + SEGMENT_PAGE_LEN)
            .map_err(ChunkError::io_mapper("failed to seek to data in a segment"))?;
        let Some(next) = next else { break };
        offset = (next - next % SEGMENT_PAGE_LEN).max(offset + SEGMENT_PAGE_LEN);
    }
    Ok(is_fully_read)
}

/// Returns the mask of bad blocks of a record that was written completely and has since been corrupted. Returns `None`
/// if the record looks torn by an interrupted write, which leaves a short file or sectors of zeros.
pub fn corrupt_block_mask_unless_torn(
    file: &dyn SegmentFile,
    offset: u64,
    header: &RecordHeader,
) -> io::Result<Option<u128>> {
    let mut record = vec![0; record_len(header.len) as usize];
    match file.read_at(&mut record, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let start = record_header_len(header.len);
    let mut mask = 0;
    let end = start + header.len as usize;
    for ((block, from), expected) in
        (0..u128::BITS).zip((start..end).step_by(CHECKSUM_BLOCK_LEN)).zip(&header.checksums)
    {
        let to = end.min(from + CHECKSUM_BLOCK_LEN);
        if block_checksum(&record[from..to]) != *expected {
            let mut sectors =
                record[from - from % SECTOR_BYTES..to.next_multiple_of(SECTOR_BYTES)].chunks(SECTOR_BYTES);
            if sectors.any(|sector| sector.iter().all(|byte| *byte == 0)) {
                return Ok(None);
            }
            mask |= 1 << block;
        }
    }
    Ok(Some(mask))
}

/// Whether all blocks of the record at `offset` exist and match its header. `buffer` is reusable scratch space.
pub fn verify_payload(
    file: &dyn SegmentFile,
    offset: u64,
    header: &RecordHeader,
    buffer: &mut Vec<u8>,
) -> io::Result<bool> {
    let mut at = offset + record_header_len(header.len) as u64;
    let mut remaining = header.len as usize;
    for expected in header.checksums.chunks(BLOCKS_PER_READ) {
        buffer.resize(remaining.min(BLOCKS_PER_READ * CHECKSUM_BLOCK_LEN), 0);
        match file.read_at(buffer, at) {
            Ok(())
                if buffer
                    .chunks(CHECKSUM_BLOCK_LEN)
                    .zip(expected)
                    .all(|(block, expected)| block_checksum(block) == *expected) => {}
            Ok(()) => return Ok(false),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            Err(error) => return Err(error),
        }
        at += buffer.len() as u64;
        remaining -= buffer.len();
    }
    Ok(true)
}
