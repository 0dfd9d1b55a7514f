//! The declared state and the cluster's current state. In the declared state, `None` leaves a setting alone.

use std::collections::{BTreeMap, BTreeSet};

use cairn_gateway_admin_types::identities::{self, Permissions};
use cairn_gateway_protocol::cors;
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_storage_api::meta::lifecycle;
use cairn_storage_api::meta::record::{DefaultRetention, ObjectLock, Quota, Setting, Versioning};
use cairn_storage_base::types::BucketRules;
use zeroize::Zeroizing;

/// A validated declaration, with its secrets and policy files loaded.
#[derive(Default)]
pub struct Declared {
    pub(super) buckets: BTreeMap<String, Bucket>,
    pub(super) users: BTreeMap<String, Holder>,
    pub(super) groups: BTreeMap<String, Holder>,
    /// JSON documents by policy name.
    pub(super) policies: BTreeMap<String, String>,
    pub(super) keys: BTreeMap<String, Key>,
}

impl Declared {
    pub(super) fn is_empty(&self) -> bool {
        let Self { buckets, users, groups, policies, keys } = self;
        buckets.is_empty() && users.is_empty() && groups.is_empty() && policies.is_empty() && keys.is_empty()
    }
}

/// A declared bucket. `Some(None)` and an empty list remove a setting.
#[derive(Default)]
pub(super) struct Bucket {
    pub versioning: Option<bool>,
    pub lock: Option<bool>,
    pub retention: Option<Option<DefaultRetention>>,
    pub quota_bytes: Option<Option<u64>>,
    pub quota_objects: Option<Option<u64>>,
    pub public_read: Option<bool>,
    pub block: Option<PublicAccessBlock>,
    pub policy: Option<String>,
    pub lifecycle: Option<Vec<lifecycle::Rule>>,
    pub cors: Option<Vec<cors::Rule>>,
    pub storage: Option<BucketRules>,
}

impl Bucket {
    /// Returns whether the plan for this bucket depends on the current value of `setting`.
    pub fn needs(&self, setting: Subresource) -> bool {
        match setting {
            Subresource::Versioning => self.versioning.is_some(),
            Subresource::Lock => self.lock.is_some() || self.retention.is_some() || self.versioning == Some(false),
            Subresource::Lifecycle => self.lifecycle.is_some(),
            Subresource::Cors => self.cors.is_some(),
            Subresource::Block => self.block.is_some(),
        }
    }
}

/// A bucket setting that the bucket's policy can hide even from root.
#[derive(Clone, Copy)]
pub(super) enum Subresource {
    Versioning,
    Lock,
    Lifecycle,
    Cors,
    Block,
}

impl Subresource {
    pub const ALL: [Self; 5] = [Self::Versioning, Self::Lock, Self::Lifecycle, Self::Cors, Self::Block];

    /// Returns the query that reads the setting.
    pub fn query(self) -> &'static str {
        match self {
            Self::Versioning => "versioning",
            Self::Lock => "object-lock",
            Self::Lifecycle => "lifecycle",
            Self::Cors => "cors",
            Self::Block => "publicAccessBlock",
        }
    }

    /// Returns the policy action that reading the setting needs.
    pub fn read_action(self) -> &'static str {
        match self {
            Self::Versioning => "s3:GetBucketVersioning",
            Self::Lock => "s3:GetBucketObjectLockConfiguration",
            Self::Lifecycle => "s3:GetLifecycleConfiguration",
            Self::Cors => "s3:GetBucketCORS",
            Self::Block => "s3:GetBucketPublicAccessBlock",
        }
    }
}

/// A declared user or group. A group has no `groups`.
#[derive(Default)]
pub(super) struct Holder {
    pub policies: Option<BTreeSet<String>>,
    pub groups: Option<BTreeSet<String>>,
    pub disabled: Option<bool>,
}

pub(super) struct Key {
    pub user: String,
    pub secret: Option<Zeroizing<String>>,
}

/// The parts of the cluster's state that were read. A name that was looked up and is absent does not exist.
#[derive(Default)]
pub(super) struct Current {
    pub buckets: BTreeMap<String, BucketState>,
    pub users: BTreeMap<String, HolderState>,
    pub groups: BTreeMap<String, HolderState>,
    pub policies: BTreeMap<String, identities::Policy>,
    pub keys: BTreeMap<String, KeyState>,
    /// Whether the caller's list of buckets may be incomplete. Read only for an export.
    pub may_lack_buckets: bool,
}

/// A bucket's settings. The default is the state of a new bucket.
#[derive(Default, Clone)]
pub(super) struct BucketState {
    pub versioning: Versioning,
    pub lock: Option<ObjectLock>,
    pub quota: Quota,
    pub policy: Option<String>,
    pub block: PublicAccessBlock,
    pub lifecycle: Vec<lifecycle::Rule>,
    pub cors: Vec<cors::Rule>,
    pub storage: BucketRules,
    /// The settings that the caller was not allowed to read. Their fields have the default value.
    pub denied: Vec<&'static str>,
    /// The settings that the bucket has and a file cannot declare. Read only for an export.
    pub undeclarable: Vec<Setting>,
}

/// A user or group. The default is the state of a new one.
#[derive(Default)]
pub(super) struct HolderState {
    pub root: bool,
    /// Whether the user has only the rights that policies give, although it has a first key.
    pub is_policy_only: bool,
    pub disabled: bool,
    pub policies: BTreeSet<String>,
    pub inline: BTreeMap<String, String>,
    pub groups: BTreeSet<String>,
    /// The key that was created with the user, or a placeholder.
    pub access_key: String,
    /// The user's other keys.
    pub keys: Vec<identities::Key>,
}

impl From<Permissions> for HolderState {
    fn from(Permissions { disabled, policies, inline, .. }: Permissions) -> Self {
        Self { disabled, policies: policies.into_iter().collect(), inline, ..Self::default() }
    }
}

pub(super) struct KeyState {
    pub user: String,
    /// Whether the key has the declared secret.
    pub matches: bool,
}
