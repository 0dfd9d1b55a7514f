//! Commands of the root group: the cluster map, bucket names and identities.

use cairn_storage_base::types::{
    BucketId, ClusterMap, ClusterMapV1, Epoch, GroupId, PressureChange, UnixMillis, UserId,
};
use serde::{Deserialize, Serialize};

use super::super::record::{
    AccessKey, AccessKeyChange, BucketRecord, DirectoryEntry, IamEntityKind, IamRole, OidcProvider, ProviderChange,
    RoleChange, UserRecord,
};

/// A change to the root group's state. As with [`CommandOutcome`], variants are encoded by position, so add new ones at
/// the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootCommand {
    /// `FormCluster` as release 0.1.0 wrote it to the Raft log.
    FormClusterV1 { map: ClusterMapV1 },
    /// `ReplaceMap` as release 0.1.0 wrote it to the Raft log.
    ReplaceMapV1 { expected: Epoch, map: ClusterMapV1 },
    /// Adds a user. `Rejection::Exists` if the name or the access key is taken, even by an additional key.
    AddUser { user: UserRecord },
    /// Creates the root user or replaces its primary access key. An existing root user keeps its id, name and
    /// additional keys. `Rejection::Exists` as for `AddUser`.
    SetRootUser { user: UserRecord },
    /// Removes a user with its rights, keys and memberships. `Rejection::NoSuchUser`; `Rejection::UserHasBuckets` if it
    /// still owns buckets.
    RemoveUser { name: String },
    /// Reserves a bucket name and returns `CommandOutcome::Directory` with a new id. `Rejection::BucketTaken` with the
    /// existing entry if the name is taken; `Rejection::NoSuchUser` if the owner does not exist.
    ReserveBucket { name: String, owner: UserId, region: String, group: GroupId },
    /// Marks a reserved bucket as active, after its metadata group has created the bucket.
    ActivateBucket { name: String, bucket: BucketId },
    /// Frees the name of a bucket that its metadata group has deleted or never created. Also succeeds if the
    /// name is already free or belongs to another bucket.
    FreeBucket { name: String, bucket: BucketId },
    /// Stores the first cluster map. `Rejection::Exists` if a map already exists.
    FormCluster { map: ClusterMap },
    /// Replaces the cluster map if its epoch is still `expected`. The new map gets the next epoch.
    ReplaceMap { expected: Epoch, map: ClusterMap },
    // The following commands manage identities. They return `CommandOutcome::Done` unless noted, and setting a value
    // that is already set is a no-op. Growing the total beyond `MAX_IDENTITIES_LEN` is `Rejection::LimitExceeded`. The
    // limits are defined in `record`.
    /// Creates a policy, or replaces the text of its default version. `Rejection::Invalid` for empty text, or a name
    /// that is empty or longer than `MAX_IDENTITY_NAME_LEN`; `Rejection::LimitExceeded` above `MAX_POLICY_LEN` or
    /// `MAX_POLICIES`.
    PutPolicy { name: String, text: String },
    /// Removes a policy. `Rejection::NoSuchPolicy`; `Rejection::InUse` while it is attached to anyone.
    RemovePolicy { name: String },
    /// Creates an IAM group. `Rejection::Exists`; `Rejection::Invalid` for a bad name, as in `PutPolicy`;
    /// `Rejection::LimitExceeded` above `MAX_IAM_GROUPS`.
    PutGroup { name: String },
    /// Removes an IAM group. `Rejection::NoSuchGroup`; `Rejection::InUse` while it has members, or attached or inline
    /// policies.
    RemoveGroup { name: String },
    /// Adds a user to an IAM group, or removes the user from it. `Rejection::NoSuchGroup`, `Rejection::NoSuchUser`;
    /// `Rejection::LimitExceeded` past `MAX_GROUPS_PER_USER`.
    SetMember {
        group: String,
        /// The user's name.
        user: String,
        member: bool,
    },
    /// Attaches a policy or detaches it. `Rejection::NoSuchUser`, `NoSuchGroup` or `NoSuchRole` for the holder;
    /// `Rejection::NoSuchPolicy`; `Rejection::Invalid` for the policy's name; `Rejection::LimitExceeded` past
    /// `MAX_ATTACHED_POLICIES`.
    Attach {
        holder: PolicyHolderName,
        policy: String,
        attached: bool,
        /// The policy is built into the gateway, so it need not be stored.
        builtin: bool,
    },
    /// Sets or removes an inline policy. `Rejection::NoSuchUser`, `NoSuchGroup` or `NoSuchRole`; `Rejection::Invalid`
    /// for a bad name or empty text; `Rejection::LimitExceeded` above `MAX_INLINE_POLICIES_LEN`.
    SetInline { holder: PolicyHolderName, name: String, text: Option<String> },
    /// Disables or enables a user. `Rejection::NoSuchUser`; `Rejection::Invalid` for the root user.
    SetUserDisabled {
        /// The user's name.
        user: String,
        disabled: bool,
    },
    /// Adds an access key, with the current time as its creation time. `Rejection::NoSuchUser`; `Rejection::Exists` if
    /// the access key is taken, even as a user's primary key. `Rejection::Invalid` for an access key or secret key that
    /// is empty or longer than `MAX_IDENTITY_NAME_LEN` or `MAX_SECRET_KEY_LEN` respectively, and for values that
    /// `ChangeKey` rejects; `Rejection::LimitExceeded` above `MAX_KEYS_PER_USER`.
    AddKey { key: AccessKey },
    /// Legacy form of `ChangeKey`, found in old logs. It overwrites all fields, and so can lose concurrent changes.
    SetKey {
        access_key: String,
        disabled: bool,
        expires_ms: Option<UnixMillis>,
        policy: Option<String>,
        description: String,
    },
    /// Removes an additional access key. `Rejection::NoSuchAccessKey`; `Rejection::Invalid` for a user's primary access
    /// key.
    RemoveKey { access_key: String },
    /// Cancels a name reservation, so that the bucket can no longer be activated. `Rejection::Exists` if it is already
    /// active. Also succeeds if the name is already free or belongs to another bucket.
    GiveUpBucket { name: String, bucket: BucketId },
    /// Creates a policy, validated as in `PutPolicy`. `Rejection::Exists` if the policy exists.
    CreatePolicy { name: String, text: String },
    /// Removes a user, as `RemoveUser` does, but returns `Rejection::InUse` if the user has additional keys, groups, or
    /// attached or inline policies.
    RemoveBareUser { name: String },
    /// Replaces secret keys with the same secrets encrypted under another master key, skipping any that have changed.
    /// Returns `CommandOutcome::Progress` with the number replaced. `Rejection::Invalid` for a secret that is not
    /// encrypted or is longer than `MAX_SECRET_KEY_LEN`; `Rejection::LimitExceeded` above `MAX_RESEALED_TABLE_LEN`.
    SealAnew { secret_keys: Vec<ResealedSecret> },
    /// Creates a role, with the current time as its creation time. `Rejection::Exists`; `Rejection::Invalid` for a bad
    /// name (as in `PutPolicy`), an empty trust policy, or a role that already has policies; `Rejection::LimitExceeded`
    /// if a text is too long.
    AddRole { role: IamRole },
    /// Changes a role. `Rejection::NoSuchRole`; otherwise validated like `AddRole`.
    SetRole { name: String, change: RoleChange },
    /// Removes a role. `Rejection::NoSuchRole`; `Rejection::InUse` while it has attached or inline policies.
    RemoveRole { name: String },
    /// Replaces the secret of a primary or additional access key. `Rejection::NoSuchAccessKey`; `Rejection::Invalid`
    /// for the root user's primary key, and for a secret that `AddKey` would reject.
    SetSecret { access_key: String, secret_key: String },
    /// Disables or enables an IAM group's policies. `Rejection::NoSuchGroup`.
    SetGroupDisabled { group: String, disabled: bool },
    /// Changes an additional access key. `Rejection::NoSuchAccessKey`; `Rejection::Invalid` for a user's primary key or
    /// a description above `MAX_KEY_DESCRIPTION_LEN`; `Rejection::LimitExceeded` for a policy above
    /// `MAX_INLINE_POLICIES_LEN`.
    ChangeKey { access_key: String, change: AccessKeyChange },
    /// `AddUser`, `PutGroup`, `AddRole` or `CreatePolicy`, atomically with a path and tags. Returns
    /// `CommandOutcome::Created`. Validated like those commands, and like `Tag` and `Rename`.
    Create { new: NewEntity, path: String, tags: Vec<(String, String)> },
    /// Adds an access key, as `AddKey` does, but returns `CommandOutcome::Created`.
    CreateKey { key: AccessKey },
    /// Sets and removes the tags of an IAM entity. `Rejection::NoSuchUser` or its equivalent for the entity;
    /// `Rejection::Invalid` above `MAX_TAG_KEY_LEN` or `MAX_TAG_VALUE_LEN`; `Rejection::LimitExceeded` above
    /// `MAX_ENTITY_TAGS`.
    Tag { entity: IamEntityKind, name: String, set: Vec<(String, String)>, remove: Vec<String> },
    /// Changes the name or path of a user or IAM group, and nothing else; `None` keeps the old value.
    /// `Rejection::NoSuchUser`, `Rejection::NoSuchGroup`; `Rejection::Exists` if the name is taken;
    /// `Rejection::Invalid` for the root user, roles and policies, and for a path above `MAX_IAM_PATH_LEN` or without a
    /// `/` at both ends.
    Rename { entity: IamEntityKind, name: String, new_name: Option<String>, new_path: Option<String> },
    /// Adds a version to a policy. Returns `CommandOutcome::Created`. `Rejection::NoSuchPolicy`;
    /// `Rejection::LimitExceeded` above `MAX_POLICY_VERSIONS`. The text is validated as in `PutPolicy`.
    AddPolicyVersion { name: String, text: String, as_default: bool },
    /// Makes a version of a policy its default. `Rejection::NoSuchPolicy` if the policy or the version does not exist.
    SetDefaultPolicyVersion { name: String, version: u32 },
    /// Removes a version of a policy. `Rejection::NoSuchPolicy` if the policy or the version does not exist;
    /// `Rejection::InUse` for the default version.
    RemovePolicyVersion { name: String, version: u32 },
    /// Removes a policy, as `RemovePolicy` does, but returns `Rejection::InUse` if it has more than one version.
    RemoveBarePolicy { name: String },
    /// Changes an OpenID Connect provider. `Rejection::NoSuchProvider`; `Rejection::LimitExceeded` past
    /// `MAX_CLIENT_IDS` and `MAX_THUMBPRINTS`.
    ChangeProvider { name: String, change: ProviderChange },
    /// Removes an OpenID Connect provider. `Rejection::NoSuchProvider`.
    RemoveProvider { name: String },
    /// Changes a setting or the state of disk space pressure (whether a disk is nearly full). `Rejection::Invalid` for
    /// a change that `Pressure::with_change` rejects.
    ChangePressure(PressureChange),
    /// Reserves a name for the undelete of a bucket, which keeps its id. Otherwise like `ReserveBucket`.
    ReclaimBucket { bucket: BucketRecord, group: GroupId, incarnation: u32 },
    /// Activates a name if `keep`, and otherwise frees it. Does nothing unless its entry still equals `entry`: the id
    /// alone would also match after an undelete.
    SettleBucket { entry: DirectoryEntry, keep: bool },
}

/// The state of an IAM entity at the time a command was authorized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorizedEntity {
    pub entity: IamEntityKind,
    pub name: String,
    pub path: String,
    /// The entity's tags; `None` if no policy evaluated them.
    pub tags: Option<Vec<(String, String)>>,
    /// The id, if the entity is a user, because access key commands do not identify the user by name.
    pub user: Option<UserId>,
}

/// The entity that `RootCommand::Create` creates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewEntity {
    User(UserRecord),
    Group(String),
    Role(IamRole),
    Policy { name: String, text: String, description: String },
    Provider(OidcProvider),
}

impl NewEntity {
    /// Returns the entity's kind and name.
    pub fn kind_and_name(&self) -> (IamEntityKind, &str) {
        match self {
            Self::User(user) => (IamEntityKind::User, &user.name),
            Self::Group(name) => (IamEntityKind::Group, name),
            Self::Role(role) => (IamEntityKind::Role, &role.name),
            Self::Policy { name, .. } => (IamEntityKind::Policy, name),
            Self::Provider(provider) => (IamEntityKind::Provider, &provider.name),
        }
    }
}

impl RootCommand {
    pub(super) fn consumes_space(&self) -> bool {
        match self {
            Self::AddUser { .. }
            | Self::ReserveBucket { .. }
            | Self::PutPolicy { .. }
            | Self::PutGroup { .. }
            | Self::AddKey { .. }
            | Self::CreatePolicy { .. }
            | Self::SealAnew { .. }
            | Self::Create { .. }
            | Self::CreateKey { .. }
            | Self::Rename { .. }
            | Self::AddPolicyVersion { .. }
            | Self::AddRole { .. } => true,
            Self::ChangeProvider { change, .. } => matches!(change, ProviderChange::AddClientId(_)),
            Self::Tag { set, .. } => !set.is_empty(),
            Self::SetMember { member: is_added, .. } | Self::Attach { attached: is_added, .. } => *is_added,
            Self::SetInline { text, .. } => text.is_some(),
            Self::SetKey { disabled, .. } => !disabled,
            Self::ChangeKey { change, .. } => change.disabled != Some(true),
            Self::FormClusterV1 { .. }
            | Self::ReplaceMapV1 { .. }
            | Self::FormCluster { .. }
            | Self::ReplaceMap { .. }
            | Self::ChangePressure(_)
            | Self::SetRootUser { .. }
            | Self::RemoveUser { .. }
            | Self::ActivateBucket { .. }
            | Self::FreeBucket { .. }
            | Self::GiveUpBucket { .. }
            // A deleted bucket must not expire because the disks are full.
            | Self::ReclaimBucket { .. }
            | Self::SettleBucket { .. }
            | Self::RemovePolicy { .. }
            | Self::RemoveGroup { .. }
            | Self::SetUserDisabled { .. }
            | Self::RemoveKey { .. }
            | Self::RemoveBareUser { .. }
            | Self::SetDefaultPolicyVersion { .. }
            | Self::RemovePolicyVersion { .. }
            | Self::RemoveBarePolicy { .. }
            | Self::RemoveProvider { .. }
            | Self::SetRole { .. }
            | Self::RemoveRole { .. }
            | Self::SetGroupDisabled { .. }
            // A leaked secret must be replaceable on a full disk.
            | Self::SetSecret { .. } => false,
        }
    }
}

/// The secret of an access key, re-encrypted under another master key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResealedSecret {
    pub access_key: String,
    /// The currently stored value; `None` if it is plaintext, which must not enter the log.
    pub old: Option<String>,
    pub new: String,
}

/// A user, IAM group or role that can have policies, identified by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyHolderName {
    User(String),
    Group(String),
    Role(String),
}
