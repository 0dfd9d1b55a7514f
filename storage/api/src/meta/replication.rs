//! Bucket replication: its rules, the status of versions, and the durable queue. Needs cluster level 4. All enums here
//! are encoded by position: add new variants at the end.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_storage_base::types::{BucketId, UnixMillis, UserId, VersionId};
use serde::{Deserialize, Serialize};

use super::lifecycle::has_tags;
use super::record::{Attributes, Label};
use super::scope::Scope;

/// How long a gateway keeps the exclusive right to send a bucket's queue, in milliseconds of state machine time.
pub const LEASE_MS: u64 = 15_000;
/// The most entries in one page of the queue or in one command.
pub const MAX_ENTRIES: usize = 1_000;
/// The most rules of one bucket. Source: the S3 API Reference, PutBucketReplication.
pub const MAX_RULES: usize = 1_000;
/// The most distinct destinations in the rules of one bucket.
pub const MAX_DESTINATIONS: usize = 16;
/// The longest [`ReplicaOf::origin`], in bytes.
pub const MAX_ORIGIN_LEN: usize = 128;
/// The longest version id of another store that is remembered, in bytes.
pub const MAX_REMOTE_VERSION_LEN: usize = 1_024;

/// Where a rule sends versions.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Destination {
    /// The name that the operator gave the other store.
    pub target: String,
    pub bucket: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    pub id: String,
    pub priority: u32,
    pub enabled: bool,
    pub prefix: String,
    /// Tags that a version must all have.
    pub tags: Vec<(String, String)>,
    pub delete_markers: bool,
    pub existing_objects: bool,
    pub destination: Destination,
    pub storage_class: Option<String>,
    pub form: RuleForm,
}

/// How a rule was written. It has no effect, and is kept so that clients read back what they put.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleForm {
    pub filter: FilterForm,
    pub destination: DestinationForm,
    /// Whether the rule has an `ExistingObjectReplication` element. The other fields mean the same for
    /// `SseKmsEncryptedObjects`, `ReplicaModifications` and `Metrics`.
    pub existing_objects: bool,
    pub kms_objects: bool,
    pub replica_modifications: bool,
    pub metrics: bool,
}

/// The content of a rule's `Filter` element.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilterForm {
    #[default]
    And,
    Empty,
    Prefix,
    Tag,
    /// The first version of the schema, in which the rule has a `Prefix` and no `Filter`.
    Legacy,
}

/// How a rule names its target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DestinationForm {
    /// An S3 ARN, and the target in `Account`.
    #[default]
    Account,
    /// Only an S3 ARN. The target is the only one that the bucket could use when the rule was put.
    Implied,
    /// `arn:cairn:replication::TARGET:BUCKET`.
    Arn,
}

/// The value of `Setting::Replication`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// The `Role` element, which is only stored.
    pub role: String,
    pub rules: Vec<Rule>,
}

/// The value of `Label::Replication`, shown as `x-amz-replication-status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    Pending,
    Completed,
    /// The last attempt failed. The entry stays queued and is retried.
    Failed,
    /// The version is a replica. `origin` identifies the source cluster and version, so that a repeat is recognized.
    Replica {
        origin: String,
    },
}

/// The first byte of an encoded [`Configuration`] or [`Status`].
const FORMAT: u8 = 1;
/// The first byte of an encoded [`ReplicaOf`], which shares its label with [`Status`].
const REPLICA_OF_FORMAT: u8 = 0x81;

fn encode(format: u8, value: &impl Serialize) -> Bytes {
    postcard::to_extend(value, vec![format]).unwrap_or_default().into()
}

fn decode<T: serde::de::DeserializeOwned>(format: u8, bytes: &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[format])?).ok()?;
    rest.is_empty().then_some(value)
}

impl Configuration {
    pub fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(FORMAT, bytes)
    }

    /// Returns the destinations that the rules name, enabled or not.
    pub fn destinations(&self) -> BTreeSet<&Destination> {
        self.rules.iter().map(|rule| &rule.destination).collect()
    }

    /// Returns the enabled rules for `destination`.
    pub fn enabled<'a>(&'a self, destination: &Destination) -> impl Iterator<Item = &'a Rule> {
        self.rules.iter().filter(move |rule| rule.enabled && rule.destination == *destination)
    }

    /// Returns the rule that decides about a version with the tags label `tags`: of the enabled rules for `destination`
    /// that match, the one with the highest priority.
    pub fn rule_for(&self, destination: &Destination, key: &str, tags: Option<&Bytes>) -> Option<&Rule> {
        let matches = |rule: &&Rule| key.starts_with(&rule.prefix) && has_tags(tags, &rule.tags);
        self.enabled(destination).filter(matches).max_by_key(|rule| rule.priority)
    }
}

impl Status {
    pub fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(FORMAT, bytes)
    }

    /// Returns the status of a version, if it has one.
    pub fn of(attributes: &Attributes) -> Option<Self> {
        Self::decode(attributes.label(Label::Replication)?)
    }

    /// Returns the value of `x-amz-replication-status`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Pending => "PENDING",
            Self::Completed => "COMPLETED",
            Self::Failed => "FAILED",
            Self::Replica { .. } => "REPLICA",
        }
    }
}

/// Marks a write as a replica. It is the value of `Label::Replication` in `PutObject` and in a multipart upload; the
/// state machine turns it into [`Status::Replica`], or returns `Outcome::AlreadyReplicated`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaOf {
    /// `SOURCE/VERSION`, where `SOURCE` identifies a bucket of another cluster; see [`split_origin`].
    pub origin: String,
    /// The source version's modification time, which the replica keeps unless it is in the future.
    pub modified_ms: Option<UnixMillis>,
}

impl ReplicaOf {
    pub fn encode(&self) -> Bytes {
        encode(REPLICA_OF_FORMAT, self)
    }

    /// Returns the mark in the attributes of a new version or an upload, if there is one.
    pub fn of(attributes: &Attributes) -> Option<Self> {
        decode(REPLICA_OF_FORMAT, attributes.label(Label::Replication)?)
    }
}

/// Splits a replica's origin into its source and the version id there. Returns `None` if it is malformed.
pub fn split_origin(origin: &str) -> Option<(&str, VersionId)> {
    let (source, version) = origin.rsplit_once('/')?;
    let is_valid = origin.len() <= MAX_ORIGIN_LEN && !source.is_empty() && source.bytes().all(|b| b.is_ascii_graphic());
    Some((source, version.parse().ok()?)).filter(|_| is_valid)
}

/// Whether a version is encrypted with a key that only its client has (SSE-C), and so cannot be replicated. The
/// gateway's encoding of the label starts with a format version and the kind of key; a test there checks this function.
pub fn has_customer_key(attributes: &Attributes) -> bool {
    const CUSTOMER: u8 = 2;
    attributes.label(Label::Encryption).is_some_and(|label| label.get(1) == Some(&CUSTOMER))
}

/// What an entry of the queue has to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// The version, with its tags and lock as they are when it is sent.
    Version,
    DeleteMarker,
    /// The tags and lock of a version that was sent before.
    Metadata,
}

/// Identifies an entry within a bucket's queue, which is in this order.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EntryId {
    pub destination: Destination,
    pub key: String,
    pub version: VersionId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub id: EntryId,
    pub change: Change,
    pub queued_ms: UnixMillis,
    /// The log position of the last change that queued this entry. A report for an earlier one leaves it queued.
    pub revision: VersionId,
    /// Whether an attempt has failed.
    pub failed: bool,
    /// The version's id at the destination, if it was sent before and the destination returned one.
    pub remote_version: Option<String>,
    pub storage_class: Option<String>,
}

/// The result of sending an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sent {
    Done {
        remote_version: Option<String>,
    },
    Failed,
    /// The version was permanently deleted before it was sent.
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub id: EntryId,
    pub revision: VersionId,
    pub sent: Sent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationCommand {
    /// Takes or renews the lease on a bucket's queue for the process `server`, and records `reports`.
    /// `Rejection::InUse` if another process holds the lease.
    Serve { bucket: BucketId, server: u64, reports: Vec<Report> },
    /// Examines up to `limit` more versions that predate the rules and queues those that need it, or removes queue
    /// entries whose destination no rule names any more. Returns `Outcome::Progress`.
    Scan { bucket: BucketId, limit: u32 },
    /// Adds the replica of a delete marker. Returns `Outcome::Deletions` with one result, as `Command::DeleteVersions`
    /// does, or `Outcome::AlreadyReplicated`.
    Mark { bucket: BucketId, key: String, owner: UserId, replica: ReplicaOf },
}

impl ReplicationCommand {
    /// See `Command::grows`.
    pub fn grows(&self) -> bool {
        matches!(self, Self::Scan { .. })
    }

    /// See `Command::scopes`.
    pub fn scopes(&self) -> Vec<Scope<'_>> {
        match self {
            Self::Serve { bucket, reports, .. } => {
                reports.iter().map(|report| Scope::Key(*bucket, &report.id.key)).collect()
            }
            Self::Scan { bucket, .. } => vec![Scope::Bucket(*bucket)],
            Self::Mark { bucket, key, .. } => vec![Scope::Key(*bucket, key)],
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationQuery {
    /// [`ReplicationAnswer::Backlogs`]: one for each replicated bucket of the group and each of its destinations.
    Backlogs,
    /// [`ReplicationAnswer::Entries`]: a destination's entries after this key and version, in order. While existing
    /// objects are being queued, only the entries of keys that the scan has passed.
    Entries { bucket: BucketId, destination: Destination, after: Option<(String, VersionId)>, limit: u32 },
}

/// The state of the replication of one bucket to one destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    pub bucket: BucketId,
    pub bucket_name: String,
    pub destination: Destination,
    pub entries: u64,
    pub bytes: u64,
    /// The entries whose last attempt failed.
    pub failed: u64,
    /// When the oldest entry was queued.
    pub oldest_ms: Option<UnixMillis>,
    /// Whether [`ReplicationCommand::Scan`] has work to do. A destination that the rules no longer name is listed with
    /// this set and no entries, until its entries have been removed.
    pub scanning: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationAnswer {
    Backlogs(Vec<Backlog>),
    Entries { entries: Vec<Entry>, more: bool },
}
