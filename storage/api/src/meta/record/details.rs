//! IAM paths, tags and policy versions, stored apart from the user, group, role and policy records, whose encoding
//! cannot change.
//!
//! Source of the bounds: IAM User Guide, "IAM and AWS STS quotas".

use std::borrow::Cow;

use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

/// The longest path, in bytes.
pub const MAX_IAM_PATH_LEN: usize = 512;
/// The maximum number of tags per entity.
pub const MAX_ENTITY_TAGS: usize = 50;
/// The longest key of a tag, in characters.
pub const MAX_TAG_KEY_LEN: usize = 128;
/// The longest value of a tag, in characters.
pub const MAX_TAG_VALUE_LEN: usize = 256;
/// The maximum number of versions per policy, including the default.
pub const MAX_POLICY_VERSIONS: usize = 5;

/// A kind of IAM entity with a name and an ARN. Encoded by position: add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum IamEntityKind {
    User,
    Group,
    Role,
    Policy,
    Provider,
}

impl IamEntityKind {
    /// Returns the resource type used in ARNs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Group => "group",
            Self::Role => "role",
            Self::Policy => "policy",
            Self::Provider => "oidc-provider",
        }
    }

    /// Whether two tag keys name the same tag. ASCII case is ignored, except for policies and providers.
    pub fn is_same_tag_key(self, one: &str, other: &str) -> bool {
        one == other || !matches!(self, Self::Policy | Self::Provider) && one.eq_ignore_ascii_case(other)
    }
}

/// The path, tags and policy versions of one IAM entity. Not stored if they equal [`EntityDetails::NONE`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntityDetails {
    /// The entity's IAM path, which begins and ends with `/` and is part of its ARN.
    pub path: Cow<'static, str>,
    /// A policy's description. A role's description is in its record.
    pub description: String,
    /// Keys and values, sorted by key.
    pub tags: Vec<(String, String)>,
    /// The original name of a renamed IAM group, from which its id is derived.
    pub first_name: Option<String>,
    /// The number of a policy's default version, whose text is in the policy record.
    pub default_version: u32,
    /// The last version number assigned. Numbers are never reused.
    pub last_version: u32,
    /// The versions besides the default one.
    pub other_versions: Vec<PolicyVersion>,
}

impl EntityDetails {
    /// The default details.
    pub const NONE: Self = Self {
        path: Cow::Borrowed("/"),
        description: String::new(),
        tags: Vec::new(),
        first_name: None,
        default_version: 1,
        last_version: 1,
        other_versions: Vec::new(),
    };

    /// Finds an entity's details in a list sorted by kind and name, falling back to the defaults.
    pub fn find_or_default<'a>(all: &'a [NamedEntityDetails], entity: IamEntityKind, name: &str) -> &'a Self {
        static NONE: EntityDetails = EntityDetails::NONE;
        let index = all.binary_search_by_key(&(entity, name), |(entity, name, _)| (*entity, name.as_str()));
        index.ok().and_then(|index| all.get(index)).map_or(&NONE, |(.., details)| details)
    }
}

/// An entity's kind, name and details.
pub type NamedEntityDetails = (IamEntityKind, String, EntityDetails);

/// A non-default version of a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyVersion {
    pub number: u32,
    pub text: String,
    pub created_ms: UnixMillis,
}
