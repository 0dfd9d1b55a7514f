//! Bucket replication: its rules, the status of versions, and the durable queue. Needs cluster level 4. All enums here
//! are encoded by position: add new variants at the end.

mod approval;
mod audit;

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_storage_base::types::{BucketId, ClusterLevel, UnixMillis, UserId, VersionId};
use serde::{Deserialize, Serialize};

pub use self::audit::{ReplicationAudit, ReplicationVerification};
use super::command::WriteCondition;
pub use super::label::{MAX_ORIGIN_LEN, ReplicaProvenance, ReplicationStatus, replica_origin, split_origin};
use super::label::{decode, encode};
use super::lifecycle::has_all_tags;
use super::lineage::{LabelRevision, Lineage, ReplicaArrival, SiteId};
use super::query::ListFrom;
use super::record::{ObjectAttributes, VersionLabel, VersionSelector};
use super::scope::CacheScope;

/// How long a gateway keeps the exclusive right to send a bucket's queue, in milliseconds of state machine time.
pub const REPLICATION_LEASE_MS: u64 = 15_000;
/// The most entries in one page of the queue or in one command.
pub const MAX_QUEUE_ENTRIES: usize = 1_000;
/// The most rules of one bucket. Source: the S3 API Reference, PutBucketReplication.
pub const MAX_REPLICATION_RULES: usize = 1_000;
/// The most distinct destinations in the rules of one bucket.
pub const MAX_DESTINATIONS: usize = 16;
/// The longest version id of another store that is remembered, in bytes.
pub const MAX_REMOTE_VERSION_LEN: usize = 1_024;

/// Where a rule sends versions.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplicationDestination {
    /// The name that the operator gave the other store.
    pub target: String,
    pub bucket: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationRule {
    pub id: String,
    pub priority: u32,
    pub enabled: bool,
    pub prefix: String,
    /// Tags that a version must all have.
    pub tags: Vec<(String, String)>,
    pub delete_markers: bool,
    pub existing_objects: bool,
    pub destination: ReplicationDestination,
    pub storage_class: Option<String>,
    pub form: RuleSyntax,
    /// Holds back the queue of this enabled rule's destination. Changes are still queued. Needs cluster level 5.
    #[serde(skip)]
    pub paused: bool,
    /// Names and values of elements that have no effect, and that `form` cannot describe, and root's approval (see
    /// [`ReplicationConfig::approve`]). A request must never choose a name. Needs cluster level 5.
    #[serde(skip)]
    pub extras: Vec<(String, String)>,
}

impl ReplicationRule {
    /// Whether the filter selects a version with the tags label `tags`.
    pub fn matches(&self, key: &str, tags: Option<&Bytes>) -> bool {
        key.starts_with(&self.prefix) && has_all_tags(tags, &self.tags)
    }
}

/// How a rule was written. It has no effect, and is kept so that clients read back what they put.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSyntax {
    pub filter: FilterSyntax,
    pub destination: DestinationSyntax,
    /// Whether the rule has an `ExistingObjectReplication` element. The other fields mean the same for
    /// `SseKmsEncryptedObjects`, `ReplicaModifications` and `Metrics`.
    pub existing_objects: bool,
    pub kms_objects: bool,
    pub replica_modifications: bool,
    pub metrics: bool,
}

/// The content of a rule's `Filter` element.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilterSyntax {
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
pub enum DestinationSyntax {
    /// An S3 ARN, and the target in `Account`.
    #[default]
    Account,
    /// Only an S3 ARN. The target is the only one that the bucket could use when the rule was put.
    Implied,
    /// `arn:cairn:replication::TARGET:BUCKET`.
    Arn,
}

/// The value of `BucketSetting::Replication`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationConfig {
    /// The `Role` element, which is only stored.
    pub role: String,
    pub rules: Vec<ReplicationRule>,
}

/// The first byte of an encoded [`ReplicationConfig`]. The extended format appends an [`RuleExtension`] for each rule.
const CONFIG_FORMAT: u8 = 1;
const EXTENDED_FORMAT: u8 = 2;

/// [`ReplicationRule::paused`] and [`ReplicationRule::extras`].
type RuleExtension = (bool, Vec<(String, String)>);

impl ReplicationConfig {
    /// The lowest cluster level at which the configuration may be stored.
    pub fn required_level(&self) -> ClusterLevel {
        if self.rules.iter().any(|rule| rule.paused || !rule.extras.is_empty()) {
            ClusterLevel::V5
        } else {
            ClusterLevel::V4
        }
    }

    pub fn encode(&self) -> Bytes {
        if self.required_level() < ClusterLevel::V5 {
            return encode(CONFIG_FORMAT, self);
        }
        let extensions: Vec<RuleExtension> = self.rules.iter().map(|rule| (rule.paused, rule.extras.clone())).collect();
        encode(EXTENDED_FORMAT, &(self, extensions))
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(CONFIG_FORMAT, bytes).or_else(|| {
            let (mut config, extensions): (Self, Vec<RuleExtension>) = decode(EXTENDED_FORMAT, bytes)?;
            for (rule, extension) in config.rules.iter_mut().zip(extensions) {
                (rule.paused, rule.extras) = extension;
            }
            Some(config)
        })
    }

    /// Whether the queue of `destination` is held back.
    pub fn is_paused(&self, destination: &ReplicationDestination) -> bool {
        self.enabled_rules(destination).any(|rule| rule.paused)
    }

    /// Returns the destinations that the rules name, enabled or not.
    pub fn destinations(&self) -> BTreeSet<&ReplicationDestination> {
        self.rules.iter().map(|rule| &rule.destination).collect()
    }

    /// Returns the enabled rules for `destination`.
    pub fn enabled_rules<'a>(
        &'a self,
        destination: &ReplicationDestination,
    ) -> impl Iterator<Item = &'a ReplicationRule> {
        self.rules.iter().filter(move |rule| rule.enabled && rule.destination == *destination)
    }

    /// Returns the rule that decides about a version with the tags label `tags`: of the enabled rules for `destination`
    /// that match, the one with the highest priority.
    pub fn top_matching_rule(
        &self,
        destination: &ReplicationDestination,
        key: &str,
        tags: Option<&Bytes>,
    ) -> Option<&ReplicationRule> {
        self.enabled_rules(destination).filter(|rule| rule.matches(key, tags)).max_by_key(|rule| rule.priority)
    }
}

/// Whether a version is encrypted with a key that only its client has (SSE-C), and so cannot be replicated. The
/// gateway's encoding of the label starts with a format version and the kind of key; a test there checks this function.
pub fn has_customer_key(attributes: &ObjectAttributes) -> bool {
    const CUSTOMER_KEY_KIND: u8 = 2;
    attributes.label(VersionLabel::Encryption).is_some_and(|label| label.get(1) == Some(&CUSTOMER_KEY_KIND))
}

/// What an entry of the queue has to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationChange {
    /// The version, with its tags and lock as they are when it is sent.
    Version,
    DeleteMarker,
    /// The tags and lock of a version that the destination may have. Only a destination that orders versions by their
    /// stamps gets the version itself if it lacks it.
    Metadata,
}

/// Identifies an entry within a bucket's queue, which is in this order.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplicationEntryId {
    pub destination: ReplicationDestination,
    pub key: String,
    pub version: VersionId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationEntry {
    pub id: ReplicationEntryId,
    pub change: ReplicationChange,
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
pub enum SendOutcome {
    Done {
        remote_version: Option<String>,
    },
    Failed,
    /// The version was permanently deleted before it was sent.
    Gone,
    /// The destination will never accept the entry as it is, so it leaves the queue and counts in [`ReplicationAudit::refused`].
    /// `has_content` tells that the destination has the version, without some of its metadata. Needs cluster level 5.
    Refused {
        remote_version: Option<String>,
        has_content: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendReport {
    pub id: ReplicationEntryId,
    pub revision: VersionId,
    pub sent: SendOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationCommand {
    /// Takes or renews the lease on a bucket's queue for the process `server`, and records `reports`.
    /// `Rejection::InUse` if another process holds the lease.
    Serve { bucket: BucketId, server: u64, reports: Vec<SendReport> },
    /// Examines up to `limit` more versions that predate the rules and queues those that need it, or removes queue
    /// entries whose destination no rule names any more. Returns `CommandOutcome::Progress`.
    Scan { bucket: BucketId, limit: u32 },
    /// Adds the replica of a delete marker. Returns `CommandOutcome::Deletions` with one result, as
    /// `Command::DeleteVersions` does, or `CommandOutcome::AlreadyReplicated`.
    Mark { bucket: BucketId, key: String, owner: UserId, replica: ReplicaProvenance },
    /// Like `Mark`, for a delete marker that is imported or has a lineage. This and all later commands need level 5.
    ReceiveMarker {
        bucket: BucketId,
        key: String,
        owner: UserId,
        condition: WriteCondition,
        replica: Option<ReplicaProvenance>,
        arrival: ReplicaArrival,
    },
    /// Applies another site's change of a version's metadata, unless the stored value has a later revision.
    Merge { bucket: BucketId, key: String, version: VersionId, revision: LabelRevision, value: ReplicatedMetadata },
    /// Gives a version of a bucket that is being restored its original time and lineage.
    RestoreLineage { bucket: BucketId, key: String, version: VersionId, modified_ms: UnixMillis, lineage: Lineage },
    /// Queues up to [`MAX_QUEUE_ENTRIES`] versions again, whole unless `ReplicationChange::Metadata` is given. Ignores those that are
    /// gone, have a customer key or are under no enabled rule. `CommandOutcome::Progress` counts the others.
    Resend {
        bucket: BucketId,
        destination: ReplicationDestination,
        versions: Vec<(String, VersionId, ReplicationChange)>,
    },
    /// Makes the state of up to [`MAX_QUEUE_ENTRIES`] keys win over the destination's, and queues it. `owner` owns any new
    /// delete markers. Ignores and counts as `Resend` does.
    Supersede {
        bucket: BucketId,
        destination: ReplicationDestination,
        owner: UserId,
        conflicts: Vec<ReplicationConflict>,
    },
    /// Records a complete comparison. `skips` is [`ReplicationAudit::skips`] from before it began: if that still holds and nothing
    /// differs, the skipped and refused counts return to zero. A version that cannot be sent must count as a difference.
    Verified {
        bucket: BucketId,
        destination: ReplicationDestination,
        site: Option<SiteId>,
        differences: u64,
        skips: u64,
    },
    /// Records the destination's site id, or that it has changed.
    Observe { bucket: BucketId, destination: ReplicationDestination, site: SiteId },
}

/// The new value in [`ReplicationCommand::Merge`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicatedMetadata {
    /// As in `Command::SetLabel`.
    Tags {
        expected: Option<Bytes>,
        value: Option<Bytes>,
    },
    LegalHold(bool),
}

/// A key whose state at the destination is to be replaced by the source's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationConflict {
    pub key: String,
    /// The key's newest version, which gets a stamp after `theirs`; `None` to add a delete marker to a key without
    /// versions. If `theirs` is a copy of this version, it need not be the newest, and only its tags and hold win.
    pub version: Option<VersionId>,
    /// The lineage of the destination's version, if it has one.
    pub theirs: Option<Lineage>,
}

impl ReplicationCommand {
    /// See `Command::required_level`.
    pub fn required_level(&self) -> ClusterLevel {
        match self {
            Self::Serve { reports, .. }
                if reports.iter().any(|report| matches!(report.sent, SendOutcome::Refused { .. })) =>
            {
                ClusterLevel::V5
            }
            Self::Serve { .. } | Self::Scan { .. } | Self::Mark { .. } => ClusterLevel::V4,
            Self::ReceiveMarker { .. }
            | Self::Merge { .. }
            | Self::RestoreLineage { .. }
            | Self::Resend { .. }
            | Self::Supersede { .. }
            | Self::Verified { .. }
            | Self::Observe { .. } => ClusterLevel::V5,
        }
    }

    /// See `Command::consumes_space`.
    pub fn consumes_space(&self) -> bool {
        matches!(self, Self::Scan { .. } | Self::Resend { .. } | Self::Supersede { .. })
    }

    /// See `Command::affected_scopes`.
    pub fn affected_scopes(&self) -> Vec<CacheScope<'_>> {
        match self {
            Self::Serve { bucket, reports, .. } => {
                reports.iter().map(|report| CacheScope::Key(*bucket, &report.id.key)).collect()
            }
            Self::Scan { bucket, .. } | Self::Resend { bucket, .. } | Self::Supersede { bucket, .. } => {
                vec![CacheScope::Bucket(*bucket)]
            }
            Self::Mark { bucket, key, .. }
            | Self::ReceiveMarker { bucket, key, .. }
            | Self::Merge { bucket, key, .. }
            | Self::RestoreLineage { bucket, key, .. } => vec![CacheScope::Key(*bucket, key)],
            Self::Verified { .. } | Self::Observe { .. } => Vec::new(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationQuery {
    /// [`ReplicationResponse::Backlogs`]: one for each replicated bucket of the group and each of its destinations.
    Backlogs,
    /// [`ReplicationResponse::Entries`]: a destination's entries after this key and version, in order. While existing
    /// objects are being queued, only the entries of keys that the scan has passed.
    Entries { bucket: BucketId, destination: ReplicationDestination, after: Option<(String, VersionId)>, limit: u32 },
    /// [`ReplicationResponse::Audits`]: one for each destination of each bucket's rules in the group. This and all later
    /// queries need cluster level 5.
    Audits,
    /// Like `Query::Versions`, and with the same response, but the records keep the labels that replication uses: tags,
    /// lock, status, lineage, and as much of the encryption as [`has_customer_key`] needs.
    LabeledVersions {
        bucket: BucketId,
        prefix: String,
        delimiter: Option<String>,
        from: ListFrom,
        after: Option<VersionSelector>,
        limit: u32,
    },
    /// `QueryResponse::Versions` with this bucket's copy of a version, if it has one.
    FindCopy { bucket: BucketId, key: String, lineage: Lineage },
}

/// The state of the replication of one bucket to one destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationBacklog {
    pub bucket: BucketId,
    pub bucket_name: String,
    pub destination: ReplicationDestination,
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
pub enum ReplicationResponse {
    Backlogs(Vec<ReplicationBacklog>),
    Entries { entries: Vec<ReplicationEntry>, more: bool },
    Audits(Vec<ReplicationAudit>),
}
