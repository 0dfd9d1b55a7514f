//! Bucket lifecycle rules and their evaluation. No I/O: the repair crate's `expire` module acts on the results.
//!
//! Source: the S3 User Guide, "Managing the lifecycle of objects" and "Lifecycle configuration elements".

use bytes::Bytes;
use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

use super::record::{VersionLabel, VersionRecord, VersionSelector, Versioning};

/// An object tag: its key and value.
pub type TagPair = (String, String);

/// The configurable storage classes, in the order in which transitions pass through them.
pub const TRANSITION_CLASSES: [&str; 4] = ["STANDARD_IA", "INTELLIGENT_TIERING", "ONEZONE_IA", "GLACIER_IR"];

/// Objects below this size, in bytes, do not transition unless the rule has its own size filter.
const MIN_TRANSITION_SIZE: u64 = 128 << 10;

/// One lifecycle rule. The bucket setting stores a JSON list of them, without default values so that more rules fit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LifecycleRule {
    pub id: String,
    pub enabled: bool,
    /// The object key prefix that the rule matches. The next two fields are exclusive lower and upper bounds on the
    /// object size, in bytes.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub larger_than: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smaller_than: Option<u64>,
    /// The rule matches only objects that have all of these tags.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<TagPair>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration: Option<Expiration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub noncurrent: Option<NoncurrentAge>,
    /// Aborts incomplete uploads this many days after their initiation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abort_after_days: Option<u32>,
    /// The prefix was given without an enclosing `Filter` element, and is returned to clients the same way.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_old_style: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub transitions: Vec<Transition>,
    /// The rule's `Expiration` is only `ExpiredObjectDeleteMarker: false`. That has no effect, but is kept to be
    /// returned to clients.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_delete_markers: bool,
    /// The configuration's minimum size for transitions is `varies_by_storage_class`. That differs from the default
    /// only for archive storage classes, so it has no effect, but is kept to be returned to clients.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub varies_by_storage_class: bool,
}

/// When versions move to another storage class, one of [`TRANSITION_CLASSES`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    pub when: TransitionTime,
    pub class: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransitionTime {
    /// Current versions transition this many days after their creation.
    Days(u32),
    Date(UnixMillis),
    Noncurrent(NoncurrentAge),
}

/// When current versions expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiration {
    /// Versions expire this many days after their creation.
    Days(u32),
    Date(UnixMillis),
    /// Only delete markers with no remaining versions expire.
    DeleteMarkers,
}

/// Applies to noncurrent versions `days` days after they became noncurrent, except for the newest `kept` of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoncurrentAge {
    pub days: u32,
    pub kept: u32,
}

/// Decodes the rules in a bucket setting. Returns `None` if the setting is unreadable, in which case nothing expires.
pub fn decode_lifecycle_rules(setting: &[u8]) -> Option<Vec<LifecycleRule>> {
    serde_json::from_slice(setting).ok()
}

/// Whether a version's tags label contains all of `tags`. An unreadable label counts as no tags.
pub fn has_all_tags(label: Option<&Bytes>, tags: &[TagPair]) -> bool {
    if tags.is_empty() {
        return true;
    }
    let version_tags: Vec<TagPair> = label.and_then(|label| serde_json::from_slice(label).ok()).unwrap_or_default();
    tags.iter().all(|tag| version_tags.contains(tag))
}

/// The current time and the length of a day, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct LifecycleClock {
    pub now_ms: UnixMillis,
    pub day_ms: u64,
}

impl LifecycleClock {
    /// Returns `from_ms` plus `days` days, rounded up to midnight.
    pub fn due_time(&self, from_ms: UnixMillis, days: u32) -> UnixMillis {
        let day = self.day_ms.max(1);
        from_ms.saturating_add(u64::from(days).saturating_mul(day)).div_ceil(day).saturating_mul(day)
    }

    fn is_due(&self, from_ms: UnixMillis, days: u32) -> bool {
        self.due_time(from_ms, days) <= self.now_ms
    }
}

impl LifecycleRule {
    /// Whether the rule matches a version, ignoring tags, which listings do not include.
    fn matches_version(&self, key: &str, record: &VersionRecord) -> bool {
        self.enabled
            && key.starts_with(&self.prefix)
            && self.larger_than.is_none_or(|size| record.size > size)
            && self.smaller_than.is_none_or(|size| record.size < size)
    }

    /// Returns when this rule expires a current version, assuming that its tags match; `None` if it never does.
    pub fn expiration_time(&self, key: &str, record: &VersionRecord, clock: LifecycleClock) -> Option<UnixMillis> {
        match self.expiration.filter(|_| self.matches_version(key, record))? {
            Expiration::Days(days) => Some(clock.due_time(record.modified_ms, days)),
            Expiration::Date(date) => Some(date),
            Expiration::DeleteMarkers => None,
        }
    }

    /// Whether this rule aborts an upload that was initiated at `initiated_ms`.
    pub fn is_abort_due(&self, key: &str, initiated_ms: UnixMillis, clock: LifecycleClock) -> bool {
        self.abort_time(key, initiated_ms, clock).is_some_and(|end| end <= clock.now_ms)
    }

    /// Returns when this rule aborts an upload of `key` that was initiated at `initiated_ms`, if ever.
    pub fn abort_time(&self, key: &str, initiated_ms: UnixMillis, clock: LifecycleClock) -> Option<UnixMillis> {
        let days = self.abort_after_days.filter(|_| self.enabled && key.starts_with(&self.prefix))?;
        Some(clock.due_time(initiated_ms, days))
    }
}

impl LifecycleRule {
    /// Whether the rule can expire or transition an object version.
    pub fn acts_on_versions(&self) -> bool {
        self.enabled && (self.expiration.is_some() || self.noncurrent.is_some() || !self.transitions.is_empty())
    }
}

/// Returns the longest key prefix shared by all rules that act on versions; `None` if no rule does.
pub fn common_rule_prefix(rules: &[LifecycleRule]) -> Option<&str> {
    rules.iter().filter(|rule| rule.acts_on_versions()).map(|rule| rule.prefix.as_str()).reduce(|one, other| {
        let shared_len = one.bytes().zip(other.bytes()).take_while(|(a, b)| a == b).count();
        &one[..one.floor_char_boundary(shared_len)]
    })
}

/// Returns the prefixes of the rules that pass `filter`, in key order, and without those that another one covers.
pub fn disjoint_rule_prefixes(rules: &[LifecycleRule], filter: fn(&LifecycleRule) -> bool) -> Vec<&str> {
    let mut prefixes: Vec<&str> = rules.iter().filter(|rule| filter(rule)).map(|rule| rule.prefix.as_str()).collect();
    prefixes.sort_unstable();
    prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
    prefixes
}

/// The progress of a lifecycle scan of a large bucket, so that the Raft group's next leader can resume it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleBookmark {
    /// Identifies the scan: its day, counted from 1970, and a hash of the lifecycle rules and versioning state it uses.
    pub of: (u64, u64),
    /// All versions up to and including this key have been processed.
    pub after: String,
}

/// A version that is due for expiration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueExpiration {
    pub which: VersionSelector,
    /// The version must have all tags of at least one of these sets. Empty means no tag condition.
    pub tags: Vec<Vec<TagPair>>,
}

impl DueExpiration {
    /// Returns the expiration that `rules` call for, or `None` if there are no rules.
    fn from_rules<'r>(selector: VersionSelector, rules: impl Iterator<Item = &'r LifecycleRule>) -> Option<Self> {
        let mut tags: Vec<_> = rules.map(|rule| rule.tags.clone()).collect();
        if tags.is_empty() {
            return None;
        }
        if tags.iter().any(Vec::is_empty) {
            tags.clear();
        }
        Some(Self { which: selector, tags })
    }
}

/// Evaluates lifecycle rules over the versions of a bucket, in listing order.
#[derive(Debug)]
pub struct LifecycleEvaluator<'r> {
    rules: &'r [LifecycleRule],
    versioning: Versioning,
    clock: LifecycleClock,
    /// The object key whose versions are being evaluated. The following fields refer to it.
    key: String,
    /// The creation time of the next newer version, which is when the one being evaluated became noncurrent.
    successor_created_ms: UnixMillis,
    /// The number of newer noncurrent versions seen so far.
    newer_noncurrent: u32,
}

impl<'r> LifecycleEvaluator<'r> {
    pub fn new(rules: &'r [LifecycleRule], versioning: Versioning, clock: LifecycleClock) -> Self {
        Self { rules, versioning, clock, key: String::new(), successor_created_ms: 0, newer_noncurrent: 0 }
    }

    /// Returns when a version became noncurrent. A replica keeps its source's time, which may be before the creation of
    /// the version that it replaces.
    fn noncurrent_since(&self, record: &VersionRecord) -> UnixMillis {
        self.successor_created_ms.max(record.modified_ms)
    }

    /// Returns the storage classes that this version is due for, coldest first, each with the tags it requires. Call
    /// this before [`Self::advance_and_find_due_expiration`], which advances past the version.
    pub fn due_transitions(&self, key: &str, record: &VersionRecord, is_latest: bool) -> Vec<(&'r str, &'r [TagPair])> {
        let rank = |class: &[u8]| TRANSITION_CLASSES.iter().position(|known| known.as_bytes() == class);
        let current_rank = record.attributes.label(VersionLabel::StorageClass).and_then(|class| rank(class));
        let is_due = |when| match when {
            TransitionTime::Days(days) => is_latest && self.clock.is_due(record.modified_ms, days),
            TransitionTime::Date(date) => is_latest && date <= self.clock.now_ms,
            TransitionTime::Noncurrent(NoncurrentAge { days, kept }) => {
                let since_ms = self.noncurrent_since(record);
                !is_latest && self.key == key && self.newer_noncurrent >= kept && self.clock.is_due(since_ms, days)
            }
        };
        let mut due = Vec::new();
        for rule in self.rules.iter().filter(|rule| !rule.transitions.is_empty() && rule.matches_version(key, record)) {
            let is_large = record.size >= MIN_TRANSITION_SIZE || rule.larger_than.or(rule.smaller_than).is_some();
            for Transition { when, class } in &rule.transitions {
                if is_large && !record.is_delete_marker() && rank(class.as_bytes()) > current_rank && is_due(*when) {
                    due.push((class.as_str(), rule.tags.as_slice()));
                }
            }
        }
        due.sort_by_key(|(class, _)| std::cmp::Reverse(rank(class.as_bytes())));
        due
    }

    /// Returns the expiration due for this version, if any. `is_last` means that it is the oldest version of its key.
    pub fn advance_and_find_due_expiration(
        &mut self,
        key: &str,
        record: &VersionRecord,
        is_latest: bool,
        is_last: bool,
    ) -> Option<DueExpiration> {
        if is_latest || self.key != key {
            key.clone_into(&mut self.key);
            // If the newer versions were not seen, it is unknown when this one became noncurrent.
            (self.successor_created_ms, self.newer_noncurrent) = (self.clock.now_ms, 0);
        }
        let since_ms = self.noncurrent_since(record);
        let newer_noncurrent = self.newer_noncurrent;
        self.successor_created_ms = record.modified_ms;
        let this_version = VersionSelector::Id(record.version);
        if !is_latest {
            self.newer_noncurrent = self.newer_noncurrent.saturating_add(1);
            let expires_noncurrent = |rule: &&LifecycleRule| {
                let noncurrent = rule.noncurrent.filter(|_| rule.matches_version(key, record));
                noncurrent.is_some_and(|age| newer_noncurrent >= age.kept && self.clock.is_due(since_ms, age.days))
            };
            // `VersionSelector::Noncurrent` spares the version if it has become current again before the delete is
            // applied.
            return DueExpiration::from_rules(
                VersionSelector::Noncurrent(record.version),
                self.rules.iter().filter(expires_noncurrent),
            );
        }
        if record.is_delete_marker() {
            // A delete marker with no versions behind it expires immediately if the rule says so, or else when a
            // current version would.
            let is_due = |rule: &LifecycleRule| match rule.expiration {
                Some(Expiration::DeleteMarkers) => true,
                Some(Expiration::Days(days)) => self.clock.is_due(record.modified_ms, days),
                Some(Expiration::Date(date)) => date <= self.clock.now_ms,
                None => false,
            };
            // Delete markers have no tags.
            let expires_marker = |rule: &&LifecycleRule| {
                rule.enabled && rule.tags.is_empty() && key.starts_with(&rule.prefix) && is_due(rule)
            };
            return DueExpiration::from_rules(this_version, self.rules.iter().filter(expires_marker))
                .filter(|_| is_last);
        }
        let is_due = |rule: &&LifecycleRule| {
            rule.expiration_time(key, record, self.clock).is_some_and(|end| end <= self.clock.now_ms)
        };
        let selector = match self.versioning {
            Versioning::Unversioned => this_version,
            Versioning::Enabled | Versioning::Suspended => VersionSelector::Current,
        };
        DueExpiration::from_rules(selector, self.rules.iter().filter(is_due))
    }
}
