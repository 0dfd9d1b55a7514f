//! The identity and order of a version across sites. Needs cluster level 5.
//!
//! A version id is a position in one cluster's log, and means nothing elsewhere. A [`Lineage`] stays the same through
//! replication, import, backup and restore. Two sites converge because each of its parts merges in any order:
//!
//! - A key's versions form a set, ordered by [`VersionStamp`]. A write gets a later stamp than the version that it covers.
//! - The tags and the legal hold each keep the value with the later [`LabelRevision`].
//! - A retention keeps the later date and the stricter mode.
//!
//! Most versions store no lineage, because it follows from their record; see [`Lineage::from_record`].
//!
//! After a resync in both directions, two sites agree and hold every write that either had.

mod compare;

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use cairn_storage_base::types::{BucketId, ClusterMap, UnixMillis, VersionId, now_ms};
use serde::{Deserialize, Serialize};

pub use self::compare::{LineageDifference, LineageSummary, compare_versions};
use super::label::{decode, encode};
use super::record::{ObjectAttributes, Retention, VersionLabel, VersionLock, VersionRecord};

/// The first byte of an encoded [`Lineage`], and of an [`ReplicaArrival`], which shares its label.
const LINEAGE_FORMAT: u8 = 1;
const ARRIVAL_FORMAT: u8 = 0x81;
/// How far ahead another site's times may be: a century. The bound moves, so that every accepted time can be surpassed.
const MAX_FUTURE_SKEW_MS: u64 = 100 * 365 * 24 * 60 * 60 * 1000;

/// The text is not a lineage, a site id or a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a value that Cairn returned")]
pub struct MalformedLineage;

/// Identifies one incarnation of a bucket. It changes whenever the bucket may have lost versions without a delete: when
/// it is created again, and when its cluster is restored or recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SiteId(pub u64);

impl SiteId {
    pub fn for_bucket(map: &ClusterMap, bucket: BucketId) -> Self {
        Self::from_name(&site_name(map, bucket))
    }

    /// Returns the id for a [`site_name`].
    pub fn from_name(name: &str) -> Self {
        Self(short_hash(name.as_bytes()))
    }
}

/// Returns the name of a bucket's incarnation, as it appears in the origin of its replicas.
pub fn site_name(map: &ClusterMap, bucket: BucketId) -> String {
    // After `cairn recover`, log positions and therefore version ids may be used again.
    let generation = map.generation.last_recovery().map(|recovered| format!(".{:x}", recovered.id)).unwrap_or_default();
    format!("{}{generation}/{bucket}", map.cluster)
}

fn short_hash(bytes: &[u8]) -> u64 {
    blake3::hash(bytes).as_bytes().first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

/// The identity of a version among those of its key, at every site. A later version compares greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VersionStamp {
    /// The time of the write, or just after that of the version that it covered.
    pub time_ms: UnixMillis,
    /// The version's id where it was written.
    pub version: VersionId,
    /// Zero for a write; see [`Self::successor`].
    pub step: u32,
    /// The start of the original's ETag, which tells simultaneous writes apart. Zero for a delete marker.
    pub digest: u64,
}

impl VersionStamp {
    /// Returns a stamp that follows this one and precedes every later write. Each site computes the same one.
    #[must_use]
    pub fn successor(self, digest: u64) -> Self {
        Self { step: self.step.saturating_add(1), digest, ..self }
    }
}

/// Orders the changes of a version's tags or legal hold: a time in milliseconds, then 20 bits of the value's hash.
/// The times 0 and 1 mean that no change was recorded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LabelRevision(u64);

impl LabelRevision {
    const HASH_BITS: u32 = 20;
    const HASH_MASK: u64 = (1 << Self::HASH_BITS) - 1;

    pub fn for_tags(time_ms: UnixMillis, attributes: &ObjectAttributes) -> Self {
        Self::new(time_ms, attributes.label(VersionLabel::Tags).map_or(0, |tags| short_hash(tags)))
    }

    pub fn for_legal_hold(time_ms: UnixMillis, attributes: &ObjectAttributes) -> Self {
        Self::new(
            time_ms,
            u64::from(
                VersionLock::decode_or_lock_forever(attributes.label(VersionLabel::Lock)).legal_hold == Some(true),
            ),
        )
    }

    fn new(time_ms: UnixMillis, hash: u64) -> Self {
        Self(time_ms.min(u64::MAX >> Self::HASH_BITS) << Self::HASH_BITS | hash & Self::HASH_MASK)
    }

    pub fn time_ms(self) -> UnixMillis {
        self.0 >> Self::HASH_BITS
    }

    /// Whether the value changed after the version was written.
    pub fn is_changed_since_write(self) -> bool {
        self.time_ms() > 1
    }

    /// Whether the value with this revision has to replace the one with `other`.
    pub fn supersedes(self, other: Self) -> bool {
        self > other && self.is_changed_since_write() || self.is_later_change_than(other)
    }

    /// Whether this revision is later than `other`, and has another value.
    fn is_later_change_than(self, other: Self) -> bool {
        self > other && (self.0 ^ other.0) & Self::HASH_MASK != 0
    }
}

/// How a version got its stamp. Encoded by position: add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StampProvenance {
    Written,
    /// A delete marker that a lifecycle added. As in S3, it is not replicated.
    Expiration,
    /// A replica that arrived without a lineage. Its time may be earlier than the original's, and its digest differs if
    /// its ETag does.
    Estimated,
}

/// The origin and order of a version or a delete marker. It is the value of `VersionLabel::Lineage`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    pub stamp: VersionStamp,
    /// Where the version was written. `None` means the bucket that stores this value; see [`Self::with_default_site`].
    pub site: Option<SiteId>,
    pub provenance: StampProvenance,
    pub tags: LabelRevision,
    pub legal_hold: LabelRevision,
    /// Whether the retention was set after the version was written.
    pub retention_changed: bool,
}

impl Lineage {
    /// Returns a version's lineage. `record` must have its labels, which ordinary listings omit.
    pub fn from_record(record: &VersionRecord) -> Self {
        let attributes = &record.attributes;
        if let Some(stored) = attributes.label(VersionLabel::Lineage).and_then(|label| decode(LINEAGE_FORMAT, label)) {
            return stored;
        }
        let origin =
            super::label::replica_origin(attributes).map(|(source, version)| (SiteId::from_name(&source), version));
        let version = origin.map_or(record.version, |(_, version)| version);
        let digest = (u128::from_be_bytes(record.etag.md5) >> 64) as u64;
        // Changes from before level 5 have no time. The original's values win, unless it never had a legal hold.
        let is_original = origin.is_none();
        let had_hold = VersionLock::decode_or_lock_forever(attributes.label(VersionLabel::Lock)).legal_hold.is_some();
        Self {
            stamp: VersionStamp { time_ms: record.modified_ms, version, step: 0, digest },
            site: origin.map(|(site, _)| site),
            provenance: if is_original { StampProvenance::Written } else { StampProvenance::Estimated },
            tags: LabelRevision::for_tags(is_original.into(), attributes),
            legal_hold: LabelRevision::for_legal_hold((is_original && had_hold).into(), attributes),
            retention_changed: false,
        }
    }

    /// Returns the lineage as other sites see it, given the site that stores it.
    #[must_use]
    pub fn with_default_site(self, local_site: SiteId) -> Self {
        Self { site: self.site.or(Some(local_site)), ..self }
    }

    /// Whether both describe the same version of a key.
    pub fn is_same_version(&self, other: &Self) -> bool {
        let one = self.stamp;
        let two = other.stamp;
        let is_estimated =
            self.provenance == StampProvenance::Estimated || other.provenance == StampProvenance::Estimated;
        one == two
            || is_estimated
                && (one.version, one.step) == (two.version, two.step)
                && (one.time_ms == two.time_ms || one.digest == two.digest || self.site == other.site)
    }

    /// Returns the retention that other sites' copies must have too, given the stored lineage and retention. A copy's
    /// initial retention is not shared, because it may be its bucket's default.
    pub fn shared_retention(&self, retention: Option<Retention>) -> Option<Retention> {
        retention.filter(|_| self.site.is_none() || self.retention_changed)
    }

    /// Stores this lineage in a version's labels.
    pub fn set_as_label_on(&self, record: &mut VersionRecord) {
        record.attributes.set_label(VersionLabel::Lineage, Some(encode(LINEAGE_FORMAT, self)));
    }
}

/// Marks a write as the copy of a version from elsewhere. It is the value of `VersionLabel::Lineage` in `PutObject` and in a
/// multipart upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaArrival {
    /// The original's modification time, which the copy keeps unless it is in the future.
    pub modified_ms: UnixMillis,
    /// Places the copy among its key's versions, if versioning is enabled. Otherwise the copy becomes the newest.
    pub lineage: Option<Lineage>,
}

impl ReplicaArrival {
    pub fn encode(&self) -> Bytes {
        encode(ARRIVAL_FORMAT, self)
    }

    pub fn from_attributes(attributes: &ObjectAttributes) -> Option<Self> {
        decode(ARRIVAL_FORMAT, attributes.label(VersionLabel::Lineage)?)
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64.encode(encode(LINEAGE_FORMAT, self)))
    }
}

impl FromStr for Lineage {
    type Err = MalformedLineage;

    /// Accepts only a lineage that names its site.
    fn from_str(text: &str) -> Result<Self, MalformedLineage> {
        let mut bytes = [0; 96];
        let len = BASE64.decode_slice(text, &mut bytes).map_err(|_| MalformedLineage)?;
        let lineage: Self = decode(LINEAGE_FORMAT, &bytes[..len]).ok_or(MalformedLineage)?;
        let latest_ms = lineage.stamp.time_ms.max(lineage.tags.time_ms()).max(lineage.legal_hold.time_ms());
        let is_valid = lineage.site.is_some()
            && latest_ms.saturating_sub(now_ms()) <= MAX_FUTURE_SKEW_MS
            && lineage.stamp.step <= u32::MAX / 2;
        is_valid.then_some(lineage).ok_or(MalformedLineage)
    }
}

impl fmt::Display for SiteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for SiteId {
    type Err = MalformedLineage;

    fn from_str(text: &str) -> Result<Self, MalformedLineage> {
        u64::from_str_radix(text, 16).map(Self).map_err(|_| MalformedLineage)
    }
}
