//! Parses one drive's `xl.meta`: the list of a key's versions, followed by the shards of its small objects.

use std::collections::HashMap;
use std::fmt;
use std::io::{BufReader, Read, Seek};
use std::ops::Range;

use anyhow::{Context, Result, anyhow, bail, ensure};
use rmpv::ValueRef;

use crate::layout::{IMPORT_OVER_S3, MAX_SET_DRIVES};
use crate::message_pack::{self, as_bytes, elements, entries, field};

pub const METADATA_FILE: &str = "xl.meta";
/// The name of the file in releases before June 2020.
pub const LEGACY_METADATA_FILE: &str = "xl.json";

/// The bytes of an object that are erasure coded together.
pub const BLOCK_LEN: u64 = 1 << 20;

/// "XL2 ", and the format's version 1.3.
const FILE_HEADER: &[u8; 8] = b"XL2 \x01\x00\x03\x00";
/// Limits the list of versions, in bytes: about 70,000 versions.
const MAX_VERSION_LIST_LEN: u32 = 32 << 20;
const MAX_PARTS: usize = 10_000;
/// Far above any object, and low enough that no sum of lengths overflows.
const MAX_PART_LEN: u64 = 1 << 48;
/// Marks an entry that only records data to delete from a remote tier.
const FREE_VERSION_FLAG: u64 = 1;
const OBJECT_TYPE: u64 = 1;
const DELETE_MARKER_TYPE: u64 = 2;

/// A file in a format that this reader does not know, as opposed to a damaged one.
#[derive(Debug)]
pub struct UnknownFormat;

impl fmt::Display for UnknownFormat {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "it has the format of a MinIO release that Cairn cannot read; {IMPORT_OVER_S3}")
    }
}

impl std::error::Error for UnknownFormat {}

/// Names a version or a data directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// Returns the id as S3 shows it for a version.
    pub fn to_version_id(self) -> String {
        if self == Self::default() { "null".to_owned() } else { self.to_string() }
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second, third, fourth, fifth] =
            [0..4, 4..6, 6..8, 8..10, 10..16].map(|range| hex::encode(&self.0[range]));
        write!(formatter, "{first}-{second}-{third}-{fourth}-{fifth}")
    }
}

/// One write of a key. All drives that took part in it have the same record.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct WriteRecord {
    pub id: Uuid,
    /// Nanoseconds since 1970.
    pub modified_ns: u64,
    pub content: WrittenContent,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum WrittenContent {
    Object(ObjectLayout),
    DeleteMarker,
    UnknownFormat,
}

/// How an object's bytes are stored.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ObjectLayout {
    pub data_directory: Uuid,
    pub data_shards: usize,
    /// The shard of each drive, by the drive's slot in its set. Shards count from 0, and the data shards come first.
    pub shard_of_slot: Vec<u8>,
    pub parts: Vec<PartLayout>,
    pub encoding: ObjectEncoding,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PartLayout {
    /// The number in the name of the part's file.
    pub number: u64,
    pub stored_len: u64,
    /// The length before compression and encryption.
    pub len: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ObjectEncoding {
    Plain,
    S2,
    UnknownCompression,
    Encrypted,
}

/// The properties of a version that can change after it is written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct VersionAttributes {
    /// The ETag, metadata, tags and locks, by lower-case header name, sorted.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The S3 checksum, in MinIO's encoding.
    pub checksum: Vec<u8>,
    /// Whether a lifecycle rule has moved the data to a remote tier.
    pub is_tiered: bool,
    /// Whether the version is deleted, and remains only until that has been replicated.
    pub is_purged: bool,
}

/// A version as one drive has it.
#[derive(Debug, Clone)]
pub struct DriveVersion {
    pub write: WriteRecord,
    pub attributes: VersionAttributes,
    /// The position of the version's entry among the inline shards of `xl.meta`, if it has one.
    pub inline: Option<Range<u64>>,
}

/// Reads the versions, newest first.
///
/// # Errors
/// [`UnknownFormat`], or the file is damaged or unreadable.
pub fn read_versions(file: impl Read + Seek) -> Result<Vec<DriveVersion>> {
    let mut file = BufReader::new(file);
    let mut header = [0; 8];
    file.read_exact(&mut header).context("it is truncated")?;
    ensure!(header[..4] == FILE_HEADER[..4], "it is damaged");
    ensure!(header == *FILE_HEADER, UnknownFormat);
    let len = rmp::decode::read_bin_len(&mut file).context("it is damaged")?;
    ensure!(len <= MAX_VERSION_LIST_LEN, "it is damaged, or lists more than 32 MiB of versions");
    let mut list = Vec::new();
    file.by_ref().take(len.into()).read_to_end(&mut list)?;
    let checksum: u64 = rmp::decode::read_int(&mut file).context("it is truncated")?;
    ensure!(checksum == xxhash_rust::xxh64::xxh64(&list, 0) & u64::from(u32::MAX), "its checksum is wrong");
    let mut versions = parse_version_list(&list)?;
    let inline = versions.iter_mut().filter_map(|version| Some((version.write.id, version.inline.as_mut()?)));
    let mut positions = inline.map(|(id, position)| (id.to_version_id().into_bytes(), position)).collect();
    // No checksum covers this part. Damage to it costs only this drive's shards, which each have their own.
    drop(locate_inline_shards(&mut file, &mut positions));
    for version in &mut versions {
        version.inline.take_if(|position| position.is_empty());
    }
    Ok(versions)
}

/// Scans the map from version ids to shards, without reading the shards.
fn locate_inline_shards(
    file: &mut BufReader<impl Read + Seek>,
    positions: &mut HashMap<Vec<u8>, &mut Range<u64>>,
) -> Result<()> {
    let mut format = [0];
    file.read_exact(&mut format)?;
    ensure!(format == [1], UnknownFormat);
    for _ in 0..rmp::decode::read_map_len(file)? {
        let mut id = [0; 36];
        let id = id.get_mut(..rmp::decode::read_str_len(file)? as usize).context("a version id is too long")?;
        file.read_exact(id)?;
        let len = rmp::decode::read_bin_len(file)?;
        if let Some(position) = positions.remove(&*id) {
            let start = file.stream_position()?;
            *position = start..start + u64::from(len);
        }
        if positions.is_empty() {
            break;
        }
        file.seek_relative(len.into())?;
    }
    Ok(())
}

fn parse_version_list(mut list: &[u8]) -> Result<Vec<DriveVersion>> {
    let mut read_number = || rmp::decode::read_int::<u64, _>(&mut list).context("it is damaged");
    let [header_format, record_format, count] = [read_number()?, read_number()?, read_number()?];
    ensure!(matches!((header_format, record_format), (2..=3, 2..=3)), UnknownFormat);
    let mut versions = Vec::new();
    for _ in 0..count {
        let header = message_pack::decode(message_pack::take_binary(&mut list)?)?;
        let record = message_pack::take_binary(&mut list)?;
        let [id, modified, _signature, kind, flags, ..] = elements(&header) else { bail!("a header is too short") };
        if flags.as_u64().context("a header has no flags")? & FREE_VERSION_FLAG != 0 {
            continue;
        }
        let mut version = DriveVersion {
            write: WriteRecord {
                id: parse_uuid(id)?,
                modified_ns: modified.as_u64().context("a version has no valid time")?,
                content: WrittenContent::UnknownFormat,
            },
            attributes: VersionAttributes::default(),
            inline: None,
        };
        match kind.as_u64() {
            Some(OBJECT_TYPE) => parse_object(field(&message_pack::decode(record)?, "V2Obj"), &mut version)?,
            Some(DELETE_MARKER_TYPE) => {
                version.write.content = WrittenContent::DeleteMarker;
                version.attributes.is_purged = is_purged(field(&message_pack::decode(record)?, "DelObj"));
            }
            _ => {}
        }
        versions.push(version);
    }
    Ok(versions)
}

/// Fills in `version`, unless the object uses another erasure code, block length or bitrot hash.
fn parse_object(object: &ValueRef<'_>, version: &mut DriveVersion) -> Result<()> {
    let number = |name| field(object, name).as_u64().ok_or_else(|| anyhow!("a version has no valid {name}"));
    if [number("EcAlgo")?, number("CSumAlgo")?, number("EcBSize")?] != [1, 1, BLOCK_LEN] {
        return Ok(());
    }
    let shard_number = |name| anyhow::Ok(usize::from(u8::try_from(number(name)?)?));
    let data_shards = shard_number("EcM")?;
    let parity_shards = shard_number("EcN")?;
    // `EcIndex` cannot be used: a copy of an object onto itself rewrites it without moving the shards.
    let shard_of_slot = parse_distribution(field(object, "EcDist"), data_shards + parity_shards)
        .filter(|_| (parity_shards.max(1)..=MAX_SET_DRIVES).contains(&data_shards))
        .context("a version has an invalid erasure code")?;
    let encoding = match internal_value(object, "-compression") {
        _ if internal_value(object, "-server-side-encryption").is_some() => ObjectEncoding::Encrypted,
        Some(b"klauspost/compress/s2") => ObjectEncoding::S2,
        Some(_) => ObjectEncoding::UnknownCompression,
        None => ObjectEncoding::Plain,
    };
    let parts = parse_parts(object, encoding).context("a version has invalid parts")?;
    let stored_len: u64 = parts.iter().map(|part| part.stored_len).sum();
    ensure!(stored_len == number("Size")?, "the parts of a version do not add up to its size");
    let data_directory = parse_uuid(field(object, "DDir"))?;
    // The inline flag cannot be used: a copy may inherit it although it has a part file, or lose it although it has none.
    version.inline = (parts.len() == 1).then_some(0..0);
    version.write.content =
        WrittenContent::Object(ObjectLayout { data_directory, data_shards, shard_of_slot, parts, encoding });
    version.attributes = VersionAttributes {
        headers: parse_headers(field(object, "MetaUsr")).context("a version has invalid metadata")?,
        checksum: internal_value(object, "-crc").unwrap_or_default().to_vec(),
        is_tiered: internal_value(object, "-transition-status") == Some(b"complete"),
        is_purged: is_purged(object),
    };
    Ok(())
}

/// Parses a list that has each number from 1 to `width` once, and counts from 0 instead.
fn parse_distribution(list: &ValueRef<'_>, width: usize) -> Option<Vec<u8>> {
    let parse_shard = |number: &ValueRef<'_>| u8::try_from(number.as_u64()?).ok()?.checked_sub(1);
    let shards: Vec<u8> = elements(list).iter().map(parse_shard).collect::<Option<_>>()?;
    let has_shard = |shard| shards.iter().any(|other| usize::from(*other) == shard);
    (shards.len() == width && (0..width).all(has_shard)).then_some(shards)
}

fn parse_parts(object: &ValueRef<'_>, encoding: ObjectEncoding) -> Option<Vec<PartLayout>> {
    let [numbers, stored_lens, lens] =
        ["PartNums", "PartSizes", "PartASizes"].map(|name| elements(field(object, name)));
    let parse_len = |len: Option<&ValueRef<'_>>| len?.as_u64().filter(|len| *len <= MAX_PART_LEN);
    let parse_part = |(index, number): (usize, &ValueRef<'_>)| {
        let stored_len = parse_len(stored_lens.get(index))?;
        let len = match encoding {
            ObjectEncoding::Plain => stored_len,
            ObjectEncoding::S2 => parse_len(lens.get(index))?,
            _ => parse_len(lens.get(index)).unwrap_or(stored_len),
        };
        Some(PartLayout { number: number.as_u64()?, stored_len, len })
    };
    (numbers.len() <= MAX_PARTS).then(|| numbers.iter().enumerate().map(parse_part).collect())?
}

fn parse_headers(map: &ValueRef<'_>) -> Option<Vec<(String, Vec<u8>)>> {
    let mut headers = Vec::new();
    for (name, value) in entries(map) {
        let name = String::from_utf8_lossy(as_bytes(name)?).to_ascii_lowercase();
        // The drives need not agree on the progress of replication.
        if name != "x-amz-replication-status" {
            headers.push((name, as_bytes(value)?.to_vec()));
        }
    }
    headers.sort_unstable();
    Some(headers)
}

/// Returns the first of MinIO's own values whose name, in any case, is `x-minio-internal` and then starts with `name`.
fn internal_value<'a>(record: &'a ValueRef<'a>, name: &str) -> Option<&'a [u8]> {
    let has_prefix = |text: &[u8], prefix: &str| {
        text.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
    };
    const PREFIX: &str = "x-minio-internal";
    entries(field(record, "MetaSys")).iter().find_map(|(key, value)| {
        as_bytes(key).filter(|key| has_prefix(key, PREFIX) && has_prefix(&key[PREFIX.len()..], name))?;
        Some(as_bytes(value).unwrap_or_default())
    })
}

fn is_purged(record: &ValueRef<'_>) -> bool {
    let status = String::from_utf8_lossy(internal_value(record, "-purgestatus").unwrap_or_default());
    ["PENDING", "FAILED", "COMPLETE"].iter().any(|word| status.contains(word))
}

fn parse_uuid(value: &ValueRef<'_>) -> Result<Uuid> {
    as_bytes(value).and_then(|bytes| bytes.try_into().ok()).map(Uuid).context("an id does not have 16 bytes")
}
