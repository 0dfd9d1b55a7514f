//! The values of the labels `Replication`, `Condition` and `Replaces`, and the versioned encoding that rules and
//! lineages share with them.

use bytes::Bytes;
use cairn_storage_base::types::{UnixMillis, VersionId};
use serde::{Deserialize, Serialize};

use super::command::{Rejection, WriteCondition};
use super::record::{ObjectAttributes, StoredBody, VersionLabel, VersionRecord};

/// The longest [`ReplicaProvenance::origin`], in bytes.
pub const MAX_ORIGIN_LEN: usize = 128;

/// The value of `VersionLabel::Replication`, shown as `x-amz-replication-status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationStatus {
    Pending,
    Completed,
    /// The last attempt failed. The entry stays queued and is retried.
    Failed,
    /// The version is a replica. `origin` identifies the source cluster and version, so that a repeat is recognized.
    Replica {
        origin: String,
    },
}

/// The first byte of an encoded [`ReplicationStatus`].
const STATUS_FORMAT: u8 = 1;
/// The first byte of an encoded [`ReplicaProvenance`], which shares its label with [`ReplicationStatus`].
const REPLICA_PROVENANCE_FORMAT: u8 = 0x81;

pub(super) fn encode(format: u8, value: &impl Serialize) -> Bytes {
    postcard::to_extend(value, vec![format]).unwrap_or_default().into()
}

pub(super) fn decode<T: serde::de::DeserializeOwned>(format: u8, bytes: &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[format])?).ok()?;
    rest.is_empty().then_some(value)
}

impl ReplicationStatus {
    pub fn encode(&self) -> Bytes {
        encode(STATUS_FORMAT, self)
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(STATUS_FORMAT, bytes)
    }

    /// Returns the status of a version, if it has one.
    pub fn from_attributes(attributes: &ObjectAttributes) -> Option<Self> {
        Self::decode(attributes.label(VersionLabel::Replication)?)
    }

    /// Returns the value of `x-amz-replication-status`.
    pub fn header_value(&self) -> &'static str {
        match self {
            Self::Pending => "PENDING",
            Self::Completed => "COMPLETED",
            Self::Failed => "FAILED",
            Self::Replica { .. } => "REPLICA",
        }
    }
}

/// Marks a write as a replica. It is the value of `VersionLabel::Replication` in `PutObject` and in a multipart upload; the
/// state machine turns it into [`ReplicationStatus::Replica`], or returns `CommandOutcome::AlreadyReplicated`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaProvenance {
    /// `SOURCE/VERSION`, where `SOURCE` identifies a bucket of another cluster; see [`split_origin`].
    pub origin: String,
    /// The source version's modification time, which the replica keeps unless it is in the future.
    pub modified_ms: Option<UnixMillis>,
}

impl ReplicaProvenance {
    pub fn encode(&self) -> Bytes {
        encode(REPLICA_PROVENANCE_FORMAT, self)
    }

    /// Returns the mark in the attributes of a new version or an upload, if there is one.
    pub fn from_attributes(attributes: &ObjectAttributes) -> Option<Self> {
        decode(REPLICA_PROVENANCE_FORMAT, attributes.label(VersionLabel::Replication)?)
    }
}

/// Splits a replica's origin into its source and the version id there. Returns `None` if it is malformed.
pub fn split_origin(origin: &str) -> Option<(&str, VersionId)> {
    let (source, version) = origin.rsplit_once('/')?;
    let is_valid = origin.len() <= MAX_ORIGIN_LEN && !source.is_empty() && source.bytes().all(|b| b.is_ascii_graphic());
    Some((source, version.parse().ok()?)).filter(|_| is_valid)
}

/// Returns the source of a replica, and its version id there. `None` if the version is no replica.
pub fn replica_origin(attributes: &ObjectAttributes) -> Option<(String, VersionId)> {
    let ReplicationStatus::Replica { origin } = ReplicationStatus::from_attributes(attributes)? else { return None };
    split_origin(&origin).map(|(source, version)| (source.to_owned(), version))
}

/// The first byte of an encoded [`WriteCondition`].
const CONDITION_FORMAT: u8 = 1;

impl WriteCondition {
    /// Returns the value of `VersionLabel::Condition` for an upload with this condition, or `None` if it needs no label.
    pub fn to_label(&self) -> Option<Bytes> {
        (*self != Self::Always).then(|| encode(CONDITION_FORMAT, self))
    }

    /// Returns the condition in the attributes of an upload, or `Always` if there is none.
    ///
    /// # Errors
    /// `Rejection::Invalid` if the label cannot be decoded, so that a condition is never ignored.
    pub fn from_upload_attributes(attributes: &ObjectAttributes) -> Result<Self, Rejection> {
        match attributes.label(VersionLabel::Condition) {
            None => Ok(Self::Always),
            Some(label) => decode(CONDITION_FORMAT, label).ok_or(Rejection::Invalid),
        }
    }
}

/// The first byte of an encoded [`ReplacedVersion`].
const REPLACED_VERSION_FORMAT: u8 = 1;

/// The value of `VersionLabel::Replaces`: a version as it was when the upload that replaces its content began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedVersion {
    pub version: VersionId,
    /// Changes with every replacement, so that only one of two concurrent ones succeeds.
    body: StoredBody,
}

impl ReplacedVersion {
    pub fn from_record(record: &VersionRecord) -> Self {
        Self { version: record.version, body: record.body.clone() }
    }

    pub fn from_upload_attributes(attributes: &ObjectAttributes) -> Option<Self> {
        decode(REPLACED_VERSION_FORMAT, attributes.label(VersionLabel::Replaces)?)
    }

    pub fn encode(&self) -> Bytes {
        encode(REPLACED_VERSION_FORMAT, self)
    }
}
