//! The versions of a key, as the drives have agreed on them.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use crate::checksum::StoredChecksum;
use crate::drive::{Drive, FileStamp};
use crate::layout::IMPORT_OVER_S3;
use crate::metadata::{ObjectEncoding, ObjectLayout, VersionAttributes};

/// The remedy for data that too few drives have.
pub const RESTORE_DRIVES: &str = "add any missing drive, or else restore it from a backup";

pub struct StoredVersion {
    /// The version id as S3 shows it.
    pub id: String,
    /// Nanoseconds since 1970.
    pub modified_ns: u64,
    pub state: VersionState,
}

pub enum VersionState {
    Object(Arc<StoredObject>),
    DeleteMarker,
    /// The metadata cannot be read. Holds the cause and the remedy.
    Unreadable(String),
}

/// An object version whose metadata is known.
pub struct StoredObject {
    /// The key's directory on each drive.
    pub(crate) directory: Arc<str>,
    pub(crate) layout: ObjectLayout,
    pub(crate) attributes: VersionAttributes,
    pub(crate) shards: Vec<ShardLocation>,
    /// Whether the operator has said that MinIO ran with `--no-compat`.
    pub(crate) may_have_random_etag: bool,
    /// Set by the first read of the whole content that succeeds.
    pub(crate) verified: OnceLock<VerifiedContent>,
}

/// The kind of evidence that confirms the content of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// The MD5 of the content, or of the MD5s of its parts.
    ETag,
    Checksum,
    /// At least two spare shards agree with each block. That exposes any two wrong shards, but not the order of parts.
    Parity,
    None,
}

/// The result of reading a whole object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedContent {
    pub evidence: Evidence,
    /// See [`crate::ContentHasher::for_etag`].
    pub computed_etag: String,
}

/// The place of one shard of each block.
pub struct ShardLocation {
    pub drive: Arc<Drive>,
    /// Counted from 0. The data shards come first.
    pub index: u8,
    /// The position in `xl.meta`, and the state of that file to which it applies. A part file takes precedence.
    pub inline: Option<(Range<u64>, FileStamp)>,
}

impl StoredObject {
    /// The length in bytes.
    pub fn size(&self) -> u64 {
        self.part_sizes().sum()
    }

    pub fn part_sizes(&self) -> impl Iterator<Item = u64> {
        self.layout.parts.iter().map(|part| part.len)
    }

    /// The ETag, metadata, tags and locks, by lower-case header name.
    pub fn headers(&self) -> &[(String, Vec<u8>)] {
        &self.attributes.headers
    }

    /// Returns one of [`Self::headers`], or the empty string if it is missing or is not UTF-8.
    pub fn header_text(&self, name: &str) -> &str {
        let header = self.headers().iter().find(|(other, _)| other == name);
        header.and_then(|(_, value)| str::from_utf8(value).ok()).unwrap_or_default()
    }

    /// The ETag, without quotes.
    pub fn etag(&self) -> &str {
        self.header_text("etag")
    }

    /// Returns the S3 checksum, if the object was uploaded with one.
    ///
    /// # Errors
    /// It has an unknown encoding.
    pub fn checksum(&self) -> anyhow::Result<Option<StoredChecksum<'_>>> {
        // The checksum of an encrypted object is encrypted too.
        let is_readable = !self.attributes.checksum.is_empty() && self.layout.encoding != ObjectEncoding::Encrypted;
        is_readable.then(|| StoredChecksum::parse(&self.attributes.checksum)).transpose()
    }

    /// Checks that the drives can hold the content at all, without reading it.
    ///
    /// # Errors
    /// The object is encrypted, tiered, or compressed in an unknown way.
    pub fn check_supported(&self) -> anyhow::Result<()> {
        let obstacle = match self.layout.encoding {
            _ if self.attributes.is_tiered => "its data is in a remote tier",
            ObjectEncoding::Encrypted => "it is encrypted",
            ObjectEncoding::UnknownCompression => "it is compressed in an unknown format",
            ObjectEncoding::Plain | ObjectEncoding::S2 => return Ok(()),
        };
        anyhow::bail!("{obstacle}; {IMPORT_OVER_S3}")
    }
}
