//! The declared state and the cluster's current state. In the declared state, `None` leaves a setting alone.

use std::collections::{BTreeMap, BTreeSet};

use cairn_gateway_admin_types::identities::{self, IdentityPermissions};
use cairn_gateway_protocol::cors;
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_storage_api::meta::lifecycle;
use cairn_storage_api::meta::record::{BucketObjectLock, BucketSetting, DefaultRetention, Quota, Versioning};
use cairn_storage_base::types::BucketStorageRules;
use zeroize::Zeroizing;

/// A validated declaration, with its secrets and policy files loaded.
#[derive(Default)]
pub struct DeclaredState {
    pub(super) buckets: BTreeMap<String, DeclaredBucket>,
    pub(super) users: BTreeMap<String, DeclaredUserOrGroup>,
    pub(super) groups: BTreeMap<String, DeclaredUserOrGroup>,
    /// JSON documents by policy name.
    pub(super) policies: BTreeMap<String, String>,
    pub(super) keys: BTreeMap<String, DeclaredAccessKey>,
}

impl DeclaredState {
    pub(super) fn is_empty(&self) -> bool {
        let Self { buckets, users, groups, policies, keys } = self;
        buckets.is_empty() && users.is_empty() && groups.is_empty() && policies.is_empty() && keys.is_empty()
    }
}

/// A declared bucket. `Some(None)` and an empty list remove a setting.
#[derive(Default)]
pub(super) struct DeclaredBucket {
    pub versioning: Option<bool>,
    pub lock: Option<bool>,
    pub retention: Option<Option<DefaultRetention>>,
    pub quota_bytes: Option<Option<u64>>,
    pub quota_objects: Option<Option<u64>>,
    pub public_read: Option<bool>,
    pub block: Option<PublicAccessBlock>,
    pub policy: Option<String>,
    pub lifecycle: Option<Vec<lifecycle::LifecycleRule>>,
    pub cors: Option<Vec<cors::CorsRule>>,
    pub storage: Option<BucketStorageRules>,
}

impl DeclaredBucket {
    /// Returns whether the plan for this bucket depends on the current value of `setting`.
    pub fn depends_on(&self, setting: BucketSubresource) -> bool {
        match setting {
            BucketSubresource::Versioning => self.versioning.is_some(),
            BucketSubresource::ObjectLock => {
                self.lock.is_some() || self.retention.is_some() || self.versioning == Some(false)
            }
            BucketSubresource::Lifecycle => self.lifecycle.is_some(),
            BucketSubresource::Cors => self.cors.is_some(),
            BucketSubresource::PublicAccessBlock => self.block.is_some(),
        }
    }
}

/// A bucket setting that the bucket's policy can hide even from root.
#[derive(Clone, Copy)]
pub(super) enum BucketSubresource {
    Versioning,
    ObjectLock,
    Lifecycle,
    Cors,
    PublicAccessBlock,
}

impl BucketSubresource {
    pub const ALL: [Self; 5] =
        [Self::Versioning, Self::ObjectLock, Self::Lifecycle, Self::Cors, Self::PublicAccessBlock];

    /// Returns the query that reads the setting.
    pub fn query_name(self) -> &'static str {
        match self {
            Self::Versioning => "versioning",
            Self::ObjectLock => "object-lock",
            Self::Lifecycle => "lifecycle",
            Self::Cors => "cors",
            Self::PublicAccessBlock => "publicAccessBlock",
        }
    }

    /// Returns the policy action that reading the setting needs.
    pub fn required_read_action(self) -> &'static str {
        match self {
            Self::Versioning => "s3:GetBucketVersioning",
            Self::ObjectLock => "s3:GetBucketObjectLockConfiguration",
            Self::Lifecycle => "s3:GetLifecycleConfiguration",
            Self::Cors => "s3:GetBucketCORS",
            Self::PublicAccessBlock => "s3:GetBucketPublicAccessBlock",
        }
    }
}

/// A declared user or group. A group has no `groups`.
#[derive(Default)]
pub(super) struct DeclaredUserOrGroup {
    pub policies: Option<BTreeSet<String>>,
    /// The documents, by name.
    pub inline_policies: Option<BTreeMap<String, String>>,
    pub groups: Option<BTreeSet<String>>,
    pub disabled: Option<bool>,
    /// Whether the user gets no rights from owning a bucket. It cannot change later.
    pub is_policy_only: bool,
}

pub(super) struct DeclaredAccessKey {
    pub user: String,
    pub secret: Option<Zeroizing<String>>,
}

/// The parts of the cluster's state that were read. A name that was looked up and is absent does not exist.
#[derive(Default)]
pub(super) struct CurrentState {
    pub buckets: BTreeMap<String, CurrentBucket>,
    pub users: BTreeMap<String, CurrentUserOrGroup>,
    pub groups: BTreeMap<String, CurrentUserOrGroup>,
    pub policies: BTreeMap<String, identities::PolicyDetails>,
    pub keys: BTreeMap<String, CurrentAccessKey>,
    /// Whether the caller's list of buckets may be incomplete. Read only for an export.
    pub may_lack_buckets: bool,
}

/// A bucket's settings. The default is the state of a new bucket.
#[derive(Default, Clone)]
pub(super) struct CurrentBucket {
    pub versioning: Versioning,
    pub lock: Option<BucketObjectLock>,
    pub quota: Quota,
    pub policy: Option<String>,
    pub block: PublicAccessBlock,
    pub lifecycle: Vec<lifecycle::LifecycleRule>,
    pub cors: Vec<cors::CorsRule>,
    pub storage: BucketStorageRules,
    /// The settings that the caller was not allowed to read. Their fields have the default value.
    pub denied_settings: Vec<&'static str>,
    /// The settings that the bucket has and a file cannot declare. Read only for an export.
    pub undeclarable: Vec<BucketSetting>,
}

/// A user or group. The default is the state of a new one.
#[derive(Default)]
pub(super) struct CurrentUserOrGroup {
    pub is_root: bool,
    /// Whether the user has only the rights that policies give, although it has a first key.
    pub is_policy_only: bool,
    pub disabled: bool,
    pub policies: BTreeSet<String>,
    pub inline_policies: BTreeMap<String, String>,
    pub groups: BTreeSet<String>,
    /// The key that was created with the user, or a placeholder.
    pub access_key: String,
    /// The user's other keys.
    pub keys: Vec<identities::AccessKeyDetails>,
}

impl From<IdentityPermissions> for CurrentUserOrGroup {
    fn from(IdentityPermissions { disabled, policies, inline, .. }: IdentityPermissions) -> Self {
        Self { disabled, policies: policies.into_iter().collect(), inline_policies: inline, ..Self::default() }
    }
}

pub(super) struct CurrentAccessKey {
    pub user: String,
    /// Whether the key has the declared secret.
    pub secret_matches: bool,
}
