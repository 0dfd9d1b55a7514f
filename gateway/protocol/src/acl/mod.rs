//! Access control lists (ACLs) of buckets and objects, and the object ownership setting. Does no I/O.
//!
//! Source: S3 User Guide, "Access control list (ACL) overview" and "Controlling ownership of objects and disabling ACLs
//! for your bucket".

mod headers;

use bytes::Bytes;
use cairn_storage_base::types::UserId;
use serde::{Deserialize, Serialize};

pub use self::headers::{RequestedAcl, invalid_grantee_id_error};

/// A request header that restricts `BucketAlreadyOwnedByYou` to buckets that the caller itself owns, rather than any
/// user of the caller's account. `cairn import` sends this header, so as not to fill another user's bucket.
pub const EXACT_OWNER_HEADER: &str = "x-cairn-exact-owner";

/// Maximum number of grants in an ACL.
pub const MAX_GRANTS: usize = 100;

/// The recipient of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grantee {
    User(UserId),
    /// All callers, including anonymous ones.
    AllUsers,
    /// All callers with a valid signature.
    AuthenticatedUsers,
    /// S3's log delivery group. It matches no caller in Cairn.
    LogDelivery,
}

impl Grantee {
    /// Returns the URI of one of S3's predefined groups, or `None` for a user.
    pub fn uri(self) -> Option<&'static str> {
        match self {
            Self::User(_) => None,
            Self::AllUsers => Some("http://acs.amazonaws.com/groups/global/AllUsers"),
            Self::AuthenticatedUsers => Some("http://acs.amazonaws.com/groups/global/AuthenticatedUsers"),
            Self::LogDelivery => Some("http://acs.amazonaws.com/groups/s3/LogDelivery"),
        }
    }

    /// Returns the predefined S3 group with this URI.
    pub fn from_group_uri(uri: &str) -> Option<Self> {
        [Self::AllUsers, Self::AuthenticatedUsers, Self::LogDelivery].into_iter().find(|group| group.uri() == Some(uri))
    }

    fn is_public(self) -> bool {
        matches!(self, Self::AllUsers | Self::AuthenticatedUsers)
    }
}

/// The permission that a grant gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclPermission {
    Read,
    Write,
    ReadAcp,
    WriteAcp,
    FullControl,
}

impl AclPermission {
    const ALL: [Self; 5] = [Self::Read, Self::Write, Self::ReadAcp, Self::WriteAcp, Self::FullControl];

    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "READ",
            Self::Write => "WRITE",
            Self::ReadAcp => "READ_ACP",
            Self::WriteAcp => "WRITE_ACP",
            Self::FullControl => "FULL_CONTROL",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|permission| permission.name() == name)
    }

    /// Returns the bucket ACL permission that allows an IAM action. Putting and deleting objects count as bucket
    /// actions.
    pub fn for_bucket_action(action: &str) -> Option<Self> {
        match action {
            "s3:ListBucket" | "s3:ListBucketVersions" | "s3:ListBucketMultipartUploads" => Some(Self::Read),
            "s3:PutObject" | "s3:DeleteObject" => Some(Self::Write),
            "s3:GetBucketAcl" => Some(Self::ReadAcp),
            "s3:PutBucketAcl" => Some(Self::WriteAcp),
            _ => None,
        }
    }

    /// Returns the object ACL permission that allows an action.
    pub fn for_object_action(action: &str) -> Option<Self> {
        match action {
            "s3:GetObject" | "s3:GetObjectVersion" => Some(Self::Read),
            // A caller who can read the whole object can derive its attributes.
            "s3:GetObjectAttributes" | "s3:GetObjectVersionAttributes" => Some(Self::Read),
            "s3:GetObjectAcl" | "s3:GetObjectVersionAcl" => Some(Self::ReadAcp),
            "s3:PutObjectAcl" | "s3:PutObjectVersionAcl" => Some(Self::WriteAcp),
            _ => None,
        }
    }
}

/// The caller that an ACL is evaluated for.
#[derive(Debug, Clone, Copy)]
pub struct AclCaller {
    /// The calling user; `None` for an anonymous caller.
    pub user: Option<UserId>,
    /// Whether to ignore grants to `AllUsers` and `AuthenticatedUsers`.
    pub ignore_public: bool,
}

/// An ACL: a list of grants. A bucket or object without a stored ACL gives only its owner full control.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl(pub Vec<(Grantee, AclPermission)>);

impl Acl {
    /// Returns the default ACL, which gives only the owner full control.
    pub fn owner_only(owner: UserId) -> Self {
        Self(vec![(Grantee::User(owner), AclPermission::FullControl)])
    }

    /// Encodes the ACL for storage with a bucket or version. Returns `None` for the default ACL.
    pub fn encode_unless_default(&self, owner: UserId) -> Option<Bytes> {
        (*self != Self::owner_only(owner)).then(|| Bytes::from(serde_json::to_vec(self).unwrap_or_default()))
    }

    /// Decodes a stored ACL. An unreadable ACL grants nothing.
    pub fn decode_or_owner_only_if_absent(bytes: Option<&Bytes>, owner: UserId) -> Self {
        match bytes {
            None => Self::owner_only(owner),
            Some(bytes) => serde_json::from_slice(bytes).unwrap_or_else(|error| {
                tracing::error!(%error, "failed to decode stored ACL; ignoring its grants");
                Self(Vec::new())
            }),
        }
    }

    pub fn allows(&self, caller: AclCaller, required: AclPermission) -> bool {
        self.allows_without_grants_to_user(None, caller, required)
    }

    /// Whether the ACL gives `caller` the permission `required`, not counting the grants that name the user
    /// `ignored_user`.
    pub fn allows_without_grants_to_user(
        &self,
        ignored_user: Option<UserId>,
        caller: AclCaller,
        required: AclPermission,
    ) -> bool {
        self.0.iter().any(|(grantee, permission)| {
            let matches_caller = match *grantee {
                Grantee::User(user) => caller.user == Some(user) && ignored_user != Some(user),
                Grantee::AllUsers => !caller.ignore_public,
                Grantee::AuthenticatedUsers => !caller.ignore_public && caller.user.is_some(),
                Grantee::LogDelivery => false,
            };
            matches_caller && (*permission == required || *permission == AclPermission::FullControl)
        })
    }

    /// Whether the ACL grants anything to the public.
    pub fn is_public(&self) -> bool {
        self.0.iter().any(|(grantee, _)| grantee.is_public())
    }
}

/// The canned ACLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CannedAcl {
    Private,
    PublicRead,
    PublicReadWrite,
    AuthenticatedRead,
    /// Grants read access to EC2 in AWS. In Cairn it is the same as `Private`.
    AwsExecRead,
    BucketOwnerRead,
    BucketOwnerFullControl,
    LogDeliveryWrite,
}

impl CannedAcl {
    const ALL: [(&'static str, Self); 8] = [
        ("private", Self::Private),
        ("public-read", Self::PublicRead),
        ("public-read-write", Self::PublicReadWrite),
        ("authenticated-read", Self::AuthenticatedRead),
        ("aws-exec-read", Self::AwsExecRead),
        ("bucket-owner-read", Self::BucketOwnerRead),
        ("bucket-owner-full-control", Self::BucketOwnerFullControl),
        ("log-delivery-write", Self::LogDeliveryWrite),
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(candidate, _)| *candidate == name).map(|(_, canned)| canned)
    }

    /// Expands the canned ACL for a resource with this owner and bucket owner.
    pub fn to_acl(self, owner: UserId, bucket_owner: UserId) -> Acl {
        let other_grants: &[(Grantee, AclPermission)] = match self {
            Self::Private | Self::AwsExecRead => &[],
            Self::PublicRead => &[(Grantee::AllUsers, AclPermission::Read)],
            Self::PublicReadWrite => {
                &[(Grantee::AllUsers, AclPermission::Read), (Grantee::AllUsers, AclPermission::Write)]
            }
            Self::AuthenticatedRead => &[(Grantee::AuthenticatedUsers, AclPermission::Read)],
            Self::BucketOwnerRead if owner != bucket_owner => &[(Grantee::User(bucket_owner), AclPermission::Read)],
            Self::BucketOwnerFullControl if owner != bucket_owner => {
                &[(Grantee::User(bucket_owner), AclPermission::FullControl)]
            }
            Self::BucketOwnerRead | Self::BucketOwnerFullControl => &[],
            Self::LogDeliveryWrite => {
                &[(Grantee::LogDelivery, AclPermission::Write), (Grantee::LogDelivery, AclPermission::ReadAcp)]
            }
        };
        let mut grants = other_grants.to_vec();
        grants.extend(Acl::owner_only(owner).0);
        Acl(grants)
    }
}

/// A bucket's Object Ownership setting: who owns new objects, and whether ACLs are enabled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ObjectOwnership {
    /// The bucket's owner owns all objects, and ACLs are disabled.
    #[default]
    BucketOwnerEnforced,
    /// The bucket's owner owns objects put with `bucket-owner-full-control`. The writer owns the others.
    BucketOwnerPreferred,
    /// The writer owns the object.
    ObjectWriter,
    /// No ownership controls are configured. Behaves like `ObjectWriter`.
    Unset,
}

impl ObjectOwnership {
    pub const NAMES: [(&'static str, Self); 3] = [
        ("BucketOwnerEnforced", Self::BucketOwnerEnforced),
        ("BucketOwnerPreferred", Self::BucketOwnerPreferred),
        ("ObjectWriter", Self::ObjectWriter),
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|(candidate, _)| *candidate == name).map(|(_, ownership)| ownership)
    }

    pub fn name(self) -> Option<&'static str> {
        Self::NAMES.into_iter().find(|(_, candidate)| *candidate == self).map(|(name, _)| name)
    }

    pub fn enables_acls(self) -> bool {
        self != Self::BucketOwnerEnforced
    }

    /// Encodes the setting for storage. Returns `None` for the default, `BucketOwnerEnforced`.
    pub fn encode_unless_default(self) -> Option<Bytes> {
        self.enables_acls().then(|| Bytes::from_static(self.name().unwrap_or_default().as_bytes()))
    }

    /// Decodes the stored setting. An unreadable value means `BucketOwnerEnforced`.
    pub fn decode(bytes: Option<&Bytes>) -> Self {
        match bytes.map(|bytes| &**bytes) {
            None => Self::BucketOwnerEnforced,
            Some(b"") => Self::Unset,
            Some(name) => std::str::from_utf8(name).ok().and_then(Self::from_name).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
#[path = "acl_test.rs"]
mod tests;
