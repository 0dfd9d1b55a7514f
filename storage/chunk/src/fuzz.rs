//! Fuzz targets for segments and the chunk index: arbitrary bytes on a disk must never be mistaken for a record.

use cairn_storage_base::layout::{FIXED_HEADER_LEN, MAC_LEN, SEGMENT_PAGE_LEN, block_count, record_header_len};
use cairn_storage_base::types::{ChunkId, GroupId, MAX_CHUNK_LEN};
use cairn_storage_testing::inputs::apply_edit_script;

use crate::format::{
    FIRST_RECORD_OFFSET, RECORD_MAGIC, RecordHeader, SEGMENT_FIXED_LEN, SEGMENT_FORMAT_VERSION, SEGMENT_MAGIC,
    SegmentHeader, record_header_mac, record_len,
};
use crate::index::{ChunkIndexEntry, RecordLocation, decode_freed};

const SALT: [u8; 32] = [7; 32];
const OFFSET: u64 = 3 * SEGMENT_PAGE_LEN;

fn sample_record_header(len: u32) -> RecordHeader {
    let checksums = (0..block_count(len) as u32).map(|block| block.wrapping_mul(0x0102_0305)).collect();
    RecordHeader { id: ChunkId { group: GroupId(3), hash: [9; 32] }, len, stored_ms: 1_700_000_000_000, checksums }
}

pub fn record_seeds() -> Vec<Vec<u8>> {
    let lens = [0, 1, 65_536, 65_537, 3 << 20, MAX_CHUNK_LEN as u32];
    let headers = lens.map(|len| sample_record_header(len).encode(&SALT, OFFSET));
    let scripts: [&[u8]; 3] = [b"", b"\x01\0\x0c\x03\0", b"\x05\0\x08\x50\x07"];
    let with_scripts = |header: &Vec<u8>| scripts.map(|script| [&[script.len() as u8], script, header].concat());
    headers.iter().flat_map(with_scripts).collect()
}

/// Fuzzes record headers with an edit script and a page. Only a header written at this offset may decode, and any
/// fields under a valid checksum must decode as written.
pub fn chunk_record(data: &[u8]) -> bool {
    let Some((len, rest)) = data.split_first() else { return false };
    let (script, page) = rest.split_at(usize::from(*len).min(rest.len()));
    if let Some(header) = RecordHeader::decode(page, &SALT, OFFSET) {
        let encoded = header.encode(&SALT, OFFSET);
        let end = FIXED_HEADER_LEN + 4 * block_count(header.len) + MAC_LEN;
        assert_eq!(encoded[..end], page[..end]);
    }

    // Repeat with a valid checksum, as if the salt were known.
    let mut with_valid_mac = page.to_vec();
    with_valid_mac.resize(SEGMENT_PAGE_LEN as usize, 0);
    with_valid_mac[..8].copy_from_slice(RECORD_MAGIC);
    with_valid_mac[8..12].copy_from_slice(&SEGMENT_FORMAT_VERSION.to_le_bytes());
    let claimed_len =
        u32::from_le_bytes([with_valid_mac[12], with_valid_mac[13], with_valid_mac[14], with_valid_mac[15]]);
    let end = FIXED_HEADER_LEN + 4 * block_count(claimed_len.min(MAX_CHUNK_LEN as u32));
    let check = record_header_mac(&SALT, OFFSET, &with_valid_mac[..end]);
    with_valid_mac[end..end + MAC_LEN].copy_from_slice(&check);
    let Some(header) = RecordHeader::decode(&with_valid_mac, &SALT, OFFSET) else {
        assert!(claimed_len as usize > MAX_CHUNK_LEN, "a record with a valid checksum was rejected");
        return false;
    };
    assert_eq!((header.len, header.checksums.len()), (claimed_len, block_count(claimed_len)));
    assert!(
        record_header_len(claimed_len) <= SEGMENT_PAGE_LEN as usize
            && record_len(claimed_len).is_multiple_of(SEGMENT_PAGE_LEN)
    );
    let encoded = header.encode(&SALT, OFFSET);
    assert_eq!(encoded[..end + MAC_LEN], with_valid_mac[..end + MAC_LEN]);
    assert_eq!(RecordHeader::decode(&encoded, &SALT, OFFSET).as_ref(), Some(&header));
    assert_eq!(RecordHeader::decode(&encoded, &SALT, OFFSET + SEGMENT_PAGE_LEN), None);
    assert_eq!(RecordHeader::decode(&encoded, &[8; 32], OFFSET), None);
    for cut in [0, 8, FIXED_HEADER_LEN, end, end + MAC_LEN - 1] {
        assert_eq!(RecordHeader::decode(&encoded[..cut], &SALT, OFFSET), None);
    }
    let mut changed = encoded;
    apply_edit_script(&mut changed, script);
    if let Some(other) = RecordHeader::decode(&changed, &SALT, OFFSET) {
        assert_eq!(other, header, "a modified header was accepted");
    }
    true
}

pub fn segment_seeds() -> Vec<Vec<u8>> {
    let header = SegmentHeader { number: 5, salt: SALT }.encode();
    let scripts: [&[u8]; 3] = [b"", b"\x01\0\x0c\x03\0", b"\0\0\x0d\x09\0\0\x10\x0d\x09\0"];
    scripts.map(|script| [&[script.len() as u8], script, &header[8..SEGMENT_FIXED_LEN]].concat()).to_vec()
}

/// Fuzzes segment headers with an edit script. The original header must decode while one of its two copies is intact,
/// and no other header may ever decode.
pub fn segment_header(data: &[u8]) -> bool {
    let Some((len, rest)) = data.split_first() else { return false };
    let (script, fields) = rest.split_at(usize::from(*len).min(rest.len()));
    let mut page = [SEGMENT_MAGIC, fields].concat();
    page.resize(SEGMENT_FIXED_LEN, 0);
    let check = blake3::hash(&page);
    page.extend_from_slice(&check.as_bytes()[..MAC_LEN]);
    let is_known = page[8..12] == SEGMENT_FORMAT_VERSION.to_le_bytes();
    let header = SegmentHeader::decode(&page);
    assert_eq!(header.is_some(), is_known, "another version, or a header that is refused");
    let Some(header) = header else { return false };

    let mut encoded = header.encode();
    assert_eq!((encoded.len() as u64, &encoded[..page.len()]), (FIRST_RECORD_OFFSET, &page[..]));
    apply_edit_script(&mut encoded, script);
    match SegmentHeader::decode(&encoded) {
        Some(other) => assert_eq!(other, header, "a modified header was accepted"),
        None => assert!(script.len() >= 5),
    }
    true
}

pub fn index_seeds() -> Vec<Vec<u8>> {
    let entry = |len, marked_ms| {
        let location = RecordLocation { segment: 2, offset: 8192 };
        ChunkIndexEntry {
            location,
            len,
            stored_ms: 3,
            touched_ms: 4,
            marked_ms,
            checksums: sample_record_header(len).checksums,
        }
    };
    let mut seeds: Vec<Vec<u8>> = [entry(70_000, Some(5)), entry(0, None), entry(MAX_CHUNK_LEN as u32, None)]
        .iter()
        .map(ChunkIndexEntry::encode)
        .collect();
    let freed = [&[b'f'][..], &2u64.to_be_bytes(), &8192u64.to_be_bytes(), &4096u64.to_le_bytes(), &[1; ChunkId::LEN]];
    seeds.push(freed.concat());
    seeds
}

/// Fuzzes index values: a chunk entry, or a freed record.
#[allow(clippy::expect_used, reason = "this is a test")]
pub fn chunk_index(data: &[u8]) -> bool {
    let (key, value) = data.split_at(data.len().min(17));
    let freed = decode_freed(key, value);
    if let Some(freed) = &freed {
        assert_eq!(&key[1..9], freed.location.segment.to_be_bytes());
        assert_eq!(&key[9..], freed.location.offset.to_be_bytes());
        assert_eq!(value, [&freed.len.to_le_bytes()[..], &freed.id.to_bytes()].concat());
    }
    let Some(entry) = ChunkIndexEntry::decode(data) else { return freed.is_some() };
    assert_eq!(entry.checksums.len(), block_count(entry.len));
    let encoded = entry.encode();
    assert_eq!(encoded.len(), data.len());
    assert_eq!(ChunkIndexEntry::decode(&encoded).expect("an encoded entry decodes"), entry);
    for cut in 0..encoded.len().min(64) {
        assert_eq!(ChunkIndexEntry::decode(&encoded[..encoded.len() - 1 - cut]), None);
    }
    assert_eq!(ChunkIndexEntry::decode(&[&encoded[..], &[0]].concat()), None);
    true
}

cairn_storage_testing::fuzz_tests! {
    chunk_record, record_seeds;
    segment_header, segment_seeds;
    chunk_index, index_seeds;
}
