//! The commands of the root group: the cluster's map, names of buckets, users.

use serde::{Deserialize, Serialize};

use super::super::record::{AccessKey, Entity, KeyChange, OidcProvider, ProviderChange, Role, RoleChange, UserRecord};
use crate::types::{BucketId, ClusterMap, ClusterMapV1, Epoch, GroupId, PressureChange, UnixMillis, UserId};

/// What the root group is asked to do. As with [`Outcome`], what was ever written stays in its place, and what is new
/// comes last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootCommand {
    /// `FormCluster` of release 0.1.0, from a log.
    FormClusterV1 { map: ClusterMapV1 },
    /// `ReplaceMap` of release 0.1.0, from a log.
    ReplaceMapV1 { expected: Epoch, map: ClusterMapV1 },
    /// Adds a user; `Rejection::Exists` where the name or the access key is taken, be it by a key that was added.
    AddUser { user: UserRecord },
    /// Creates the root user or replaces its own key; the root user that is there keeps its id, its name, and the keys
    /// that were added. `Rejection::Exists` as for `AddUser`.
    SetRootUser { user: UserRecord },
    /// Takes the user's rights, keys and memberships with it. `Rejection::NoSuchUser` where there is none,
    /// `Rejection::UserHasBuckets` where it still owns some.
    RemoveUser { name: String },
    /// Reserves a name: answers `Outcome::Directory` with a new id. Where the name is taken:
    /// `Rejection::BucketTaken` with the entry that has it; where there is no such owner: `Rejection::NoSuchUser`.
    ReserveBucket { name: String, owner: UserId, region: String, group: GroupId },
    /// The group has created it.
    ActivateBucket { name: String, bucket: BucketId },
    /// The group has sealed it, or never created it: the name is free again. No failure where the name is free, or
    /// another bucket's, already.
    FreeBucket { name: String, bucket: BucketId },
    /// The first command of a cluster. Refused (`Rejection::Exists`) where there is a map already.
    FormCluster { map: ClusterMap },
    /// Replaces the map, if its epoch still is `expected`; the new map's epoch is one more.
    ReplaceMap { expected: Epoch, map: ClusterMap },
    // What follows is about users. All of it answers `Outcome::Done` unless said otherwise, and what sets something does nothing where all is so already. What would
    // make all of it longer than `MAX_IDENTITIES_LEN` is `Rejection::LimitExceeded`. The bounds are in `record`.
    /// Makes a policy, or replaces the text of its default version. `Rejection::Invalid` for a name that is empty or longer than `MAX_IDENTITY_NAME_LEN`, and
    /// for no text; `Rejection::LimitExceeded` past `MAX_POLICY_LEN` and `MAX_POLICIES`.
    PutPolicy { name: String, text: String },
    /// `Rejection::NoSuchPolicy`; `Rejection::InUse` while it is attached to anyone.
    RemovePolicy { name: String },
    /// `Rejection::Exists`; `Rejection::Invalid` for its name, as for a policy; `Rejection::LimitExceeded` past `MAX_GROUPS`.
    PutGroup { name: String },
    /// `Rejection::NoSuchGroup`; `Rejection::InUse` while it has members or policies of either kind.
    RemoveGroup { name: String },
    /// `Rejection::NoSuchGroup`, `Rejection::NoSuchUser`; `Rejection::LimitExceeded` past `MAX_GROUPS_OF_USER`.
    SetMember {
        group: String,
        /// Its name.
        user: String,
        member: bool,
    },
    /// Attaches a policy or detaches it. `Rejection::NoSuchUser`, `NoSuchGroup` or `NoSuchRole` for the holder;
    /// `Rejection::NoSuchPolicy`; `Rejection::Invalid` for the policy's name; `Rejection::LimitExceeded` past
    /// `MAX_ATTACHED_POLICIES`.
    Attach {
        holder: Holder,
        policy: String,
        attached: bool,
        /// The policy is one of the gateway's own: whether it is stored is not looked at.
        builtin: bool,
    },
    /// Sets an inline policy, or removes it. `Rejection::NoSuchUser`, `NoSuchGroup` or `NoSuchRole`; `Rejection::Invalid` for
    /// its name, and for no text; `Rejection::LimitExceeded` past `MAX_INLINE_POLICIES_LEN`.
    SetInline { holder: Holder, name: String, text: Option<String> },
    /// `Rejection::NoSuchUser`; `Rejection::Invalid` for the root user.
    SetUserDisabled {
        /// Its name.
        user: String,
        disabled: bool,
    },
    /// Adds a key, which is noted to have been created now. `Rejection::NoSuchUser`; `Rejection::Exists` where a key has the
    /// access key, be it a user's own. `Rejection::Invalid` for an access or a secret key that is empty or longer than
    /// `MAX_IDENTITY_NAME_LEN` and `MAX_SECRET_KEY_LEN`, and for what `ChangeKey` refuses; `Rejection::LimitExceeded` past `MAX_KEYS_OF_USER`.
    AddKey { key: AccessKey },
    /// `ChangeKey` of all at once, from a log: what was changed between reading and writing was lost.
    SetKey {
        access_key: String,
        disabled: bool,
        expires_ms: Option<UnixMillis>,
        policy: Option<String>,
        description: String,
    },
    /// `Rejection::NoSuchAccessKey`; `Rejection::Invalid` for a user's own key.
    RemoveKey { access_key: String },
    /// Gives a name up that is reserved: whoever creates the bucket cannot activate it any more. `Rejection::Exists` where it
    /// is active; no failure where the name is free, or another bucket's, already.
    GiveUpBucket { name: String, bucket: BucketId },
    /// As `PutPolicy`, but `Rejection::Exists` where there is one.
    CreatePolicy { name: String, text: String },
    /// As `RemoveUser`, but `Rejection::InUse` where the user has further keys, is in a group, or has policies of either kind.
    RemoveBareUser { name: String },
    /// Replaces secret keys by the same ones, sealed under another master key, as far as they are what they were. Answers
    /// `Outcome::Progress` with their number. `Rejection::Invalid` for one that is not sealed or longer than
    /// `MAX_SECRET_KEY_LEN`; `Rejection::LimitExceeded` past `MAX_SEALED_LEN`.
    SealAnew { secret_keys: Vec<SealedAnew> },
    /// Makes a role, which is noted to have been created now. `Rejection::Exists`; `Rejection::Invalid` for its name, as for
    /// a policy, for no trust policy, and for one that has policies; `Rejection::LimitExceeded` for its texts.
    AddRole { role: Role },
    /// `Rejection::NoSuchRole`, and what `AddRole` refuses.
    SetRole { name: String, change: RoleChange },
    /// `Rejection::NoSuchRole`; `Rejection::InUse` while it has policies of either kind.
    RemoveRole { name: String },
    /// Replaces the secret of a key, be it a user's own. `Rejection::NoSuchAccessKey`; `Rejection::Invalid` for the root
    /// user's own, and for a secret as `AddKey` has it.
    SetSecret { access_key: String, secret_key: String },
    /// Whether the policies of a group count. `Rejection::NoSuchGroup`.
    SetGroupDisabled { group: String, disabled: bool },
    /// `Rejection::NoSuchAccessKey`; `Rejection::Invalid` for a user's own key, and for a description past
    /// `MAX_DESCRIPTION_LEN`; `Rejection::LimitExceeded` for a policy past `MAX_INLINE_POLICIES_LEN`.
    ChangeKey { access_key: String, change: KeyChange },
    /// `AddUser`, `PutGroup`, `AddRole` or `CreatePolicy`, with a path and tags: all of it or nothing. Answers
    /// `Outcome::Created`. Refuses what these refuse, and what `Tag` and `Rename` do.
    Create { new: NewEntity, path: String, tags: Vec<(String, String)> },
    /// `AddKey`, but it answers `Outcome::Created`.
    CreateKey { key: AccessKey },
    /// Sets and removes tags. `Rejection::NoSuchUser` and its kin; `Rejection::Invalid` past `MAX_TAG_KEY_LEN` and
    /// `MAX_TAG_VALUE_LEN`; `Rejection::LimitExceeded` past `MAX_ENTITY_TAGS`.
    Tag { entity: Entity, name: String, set: Vec<(String, String)>, remove: Vec<String> },
    /// Gives a user or a group another name or path; `None` stays. It keeps all that it has. `Rejection::NoSuchUser`,
    /// `Rejection::NoSuchGroup`; `Rejection::Exists` where the name is taken; `Rejection::Invalid` for the root user, roles and
    /// policies, and for a path past `MAX_PATH_LEN` or without a `/` at both ends.
    Rename { entity: Entity, name: String, new_name: Option<String>, new_path: Option<String> },
    /// Answers `Outcome::Created`. `Rejection::NoSuchPolicy`; `Rejection::LimitExceeded` past `MAX_POLICY_VERSIONS`; and what
    /// `PutPolicy` says of a text.
    AddPolicyVersion { name: String, text: String, as_default: bool },
    /// `Rejection::NoSuchPolicy`, also for a version that it does not have.
    SetDefaultPolicyVersion { name: String, version: u32 },
    /// The same; `Rejection::InUse` for the default version.
    RemovePolicyVersion { name: String, version: u32 },
    /// As `RemovePolicy`, but `Rejection::InUse` where it has more than one version.
    RemoveBarePolicy { name: String },
    /// `Rejection::NoSuchProvider`; `Rejection::LimitExceeded` past `MAX_CLIENT_IDS` and `MAX_THUMBPRINTS`.
    ChangeProvider { name: String, change: ProviderChange },
    /// `Rejection::NoSuchProvider`.
    RemoveProvider { name: String },
    /// `Rejection::Invalid` for what `Pressure::changed` refuses.
    ChangePressure(PressureChange),
}

/// An entity as policies saw it when they allowed a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JudgedEntity {
    pub entity: Entity,
    pub name: String,
    pub path: String,
    /// `None` where no policy asked for them.
    pub tags: Option<Vec<(String, String)>>,
    /// Of a user: commands about keys do not go by its name.
    pub user: Option<UserId>,
}

/// What `RootCommand::Create` makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewEntity {
    User(UserRecord),
    Group(String),
    Role(Role),
    Policy { name: String, text: String, description: String },
    Provider(OidcProvider),
}

impl NewEntity {
    /// Its kind and its name.
    pub fn named(&self) -> (Entity, &str) {
        match self {
            Self::User(user) => (Entity::User, &user.name),
            Self::Group(name) => (Entity::Group, name),
            Self::Role(role) => (Entity::Role, &role.name),
            Self::Policy { name, .. } => (Entity::Policy, name),
            Self::Provider(provider) => (Entity::Provider, &provider.name),
        }
    }
}

impl RootCommand {
    pub(super) fn grows(&self) -> bool {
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
            Self::SetMember { member: grows, .. } | Self::Attach { attached: grows, .. } => *grows,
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
            // A secret that others know can be changed on a full disk.
            | Self::SetSecret { .. } => false,
        }
    }
}

/// The secret key of an access key, sealed anew.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedAnew {
    pub access_key: String,
    /// As it is kept until then; `None` where that is in the clear, which is not to get into a log.
    pub old: Option<String>,
    pub new: String,
}

/// What has policies, by its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    User(String),
    Group(String),
    Role(String),
}
