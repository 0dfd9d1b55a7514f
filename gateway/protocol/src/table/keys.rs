//! Defines which policy condition keys apply to which IAM action. Does no I/O.
//!
//! A condition key has a value only if the action has that key ([`ConditionKeySet::for_action`]) and the operation uses
//! it (`OperationSpec::keys`). Otherwise a caller could satisfy a condition with a parameter or header that changes
//! nothing.
//!
//! Source: Service Authorization Reference, "Actions, resources, and condition keys for Amazon S3".

/// A set of the condition keys that only some actions have. Keys that describe the caller, the connection or the
/// signature are in no set: every action has them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConditionKeySet(u32);

impl ConditionKeySet {
    pub const NONE: Self = Self(0);
    pub const LISTING: Self = Self(1);
    pub const ACL: Self = Self(1 << 1);
    pub const OWNERSHIP: Self = Self(1 << 2);
    pub const STORAGE_CLASS: Self = Self(1 << 3);
    pub const REDIRECT: Self = Self(1 << 4);
    pub const ENCRYPTION: Self = Self(1 << 5);
    pub const OBJECT_TAGS: Self = Self(1 << 6);
    pub const RETENTION: Self = Self(1 << 7);
    pub const LEGAL_HOLD: Self = Self(1 << 8);
    pub const COPY_SOURCE: Self = Self(1 << 9);
    pub const METADATA_DIRECTIVE: Self = Self(1 << 10);
    pub const IF_MATCH: Self = Self(1 << 11);
    pub const IF_NONE_MATCH: Self = Self(1 << 12);
    pub const CREATION: Self = Self(1 << 13);
    pub const BUCKET_TAGS: Self = Self(1 << 14);
    pub const BUCKET_TAG_KEYS: Self = Self(1 << 15);
    /// `s3:VersionId`. No row of the operation table lists this set or `EXISTING_TAGS`, because they describe the
    /// object that the action is on, and not the request.
    pub const VERSION: Self = Self(1 << 16);
    pub const EXISTING_TAGS: Self = Self(1 << 17);

    pub const LOCK: Self = Self::RETENTION.union(Self::LEGAL_HOLD);
    pub const PRECONDITIONS: Self = Self::IF_MATCH.union(Self::IF_NONE_MATCH);
    /// The condition keys for the attributes that are stored with an object or an upload.
    pub const ATTRIBUTES: Self = Self::ACL
        .union(Self::STORAGE_CLASS)
        .union(Self::REDIRECT)
        .union(Self::ENCRYPTION)
        .union(Self::OBJECT_TAGS)
        .union(Self::LOCK);

    /// Returns the union of the two sets.
    #[inline]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[inline]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Whether all of `other` is in the set.
    #[inline]
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns the lowercase name prefixes of the condition keys in this set.
    pub fn prefixes(self) -> impl Iterator<Item = &'static str> {
        KEY_PREFIXES.iter().filter(move |(_, set)| self.contains(*set)).map(|(prefix, _)| *prefix)
    }

    /// Returns the set that contains a condition key, given in lower case. Empty for a key that every action has.
    #[inline]
    pub fn for_key(key: &str) -> Self {
        KEY_PREFIXES.iter().find(|(prefix, _)| key.starts_with(prefix)).map_or(Self::NONE, |(_, set)| *set)
    }

    /// Returns the condition keys that AWS lists for an IAM action.
    pub fn for_action(action: &str) -> Self {
        let Some(name) = action.strip_prefix("s3:") else {
            // IAM and STS supply these for their own tags.
            return Self::BUCKET_TAGS.union(Self::BUCKET_TAG_KEYS);
        };
        let existing_version = Self::EXISTING_TAGS.union(Self::VERSION);
        match name {
            "ListBucket" | "ListBucketVersions" => Self::LISTING,
            "CreateBucket" => Self::ACL.union(Self::OWNERSHIP).union(Self::BUCKET_TAGS).union(Self::BUCKET_TAG_KEYS),
            "PutBucketAcl" => Self::ACL,
            "TagResource" => Self::BUCKET_TAGS.union(Self::BUCKET_TAG_KEYS),
            "UntagResource" => Self::BUCKET_TAG_KEYS,
            "PutObject" => Self::ATTRIBUTES
                .union(Self::COPY_SOURCE)
                .union(Self::METADATA_DIRECTIVE)
                .union(Self::PRECONDITIONS)
                .union(Self::CREATION),
            "PutObjectAcl" => Self::EXISTING_TAGS.union(Self::ACL).union(Self::STORAGE_CLASS),
            "PutObjectVersionAcl" => existing_version.union(Self::ACL).union(Self::STORAGE_CLASS),
            "PutObjectTagging" => Self::EXISTING_TAGS.union(Self::OBJECT_TAGS),
            "PutObjectVersionTagging" => existing_version.union(Self::OBJECT_TAGS),
            "PutObjectRetention" => Self::RETENTION,
            "PutObjectLegalHold" => Self::LEGAL_HOLD,
            "UpdateObjectEncryption" => Self::EXISTING_TAGS.union(Self::ENCRYPTION),
            "DeleteObject" => Self::IF_MATCH,
            "DeleteObjectVersion" => Self::VERSION,
            "GetObject"
            | "GetObjectAcl"
            | "GetObjectAnnotation"
            | "GetObjectAttributes"
            | "GetObjectTagging"
            | "ListObjectAnnotations"
            | "PutObjectAnnotation"
            | "DeleteObjectAnnotation"
            | "DeleteObjectTagging" => Self::EXISTING_TAGS,
            "GetObjectVersion"
            | "GetObjectVersionAcl"
            | "GetObjectVersionAnnotation"
            | "GetObjectVersionAttributes"
            | "GetObjectVersionTagging"
            | "ListObjectVersionAnnotations"
            | "PutObjectVersionAnnotation"
            | "DeleteObjectVersionAnnotation"
            | "DeleteObjectVersionTagging" => existing_version,
            // AWS lists neither key, but a Deny by tag must keep an object from leaving the cluster.
            "GetObjectVersionForReplication" => existing_version,
            // AWS lists keys of PutObject for BypassGovernanceRetention, but no operation that needs it uses one.
            _ => Self::NONE,
        }
    }
}

const KEY_PREFIXES: &[(&str, ConditionKeySet)] = &[
    ("aws:requesttag/", ConditionKeySet::BUCKET_TAGS),
    ("aws:tagkeys", ConditionKeySet::BUCKET_TAG_KEYS),
    ("s3:delimiter", ConditionKeySet::LISTING),
    ("s3:existingobjecttag/", ConditionKeySet::EXISTING_TAGS),
    ("s3:if-match", ConditionKeySet::IF_MATCH),
    ("s3:if-none-match", ConditionKeySet::IF_NONE_MATCH),
    ("s3:max-keys", ConditionKeySet::LISTING),
    ("s3:object-lock-legal-hold", ConditionKeySet::LEGAL_HOLD),
    ("s3:object-lock-mode", ConditionKeySet::RETENTION),
    ("s3:object-lock-remaining-retention-days", ConditionKeySet::RETENTION),
    ("s3:object-lock-retain-until-date", ConditionKeySet::RETENTION),
    ("s3:objectcreationoperation", ConditionKeySet::CREATION),
    ("s3:prefix", ConditionKeySet::LISTING),
    ("s3:requestobjecttag", ConditionKeySet::OBJECT_TAGS),
    ("s3:versionid", ConditionKeySet::VERSION),
    ("s3:x-amz-acl", ConditionKeySet::ACL),
    ("s3:x-amz-copy-source", ConditionKeySet::COPY_SOURCE),
    ("s3:x-amz-grant-", ConditionKeySet::ACL),
    ("s3:x-amz-metadata-directive", ConditionKeySet::METADATA_DIRECTIVE),
    ("s3:x-amz-object-ownership", ConditionKeySet::OWNERSHIP),
    ("s3:x-amz-server-side-encryption", ConditionKeySet::ENCRYPTION),
    ("s3:x-amz-storage-class", ConditionKeySet::STORAGE_CLASS),
    ("s3:x-amz-website-redirect-location", ConditionKeySet::REDIRECT),
];

/// Whether a condition key, in lower case, can have a value for an action.
pub fn action_has_key(action: &str, key: &str) -> bool {
    match key {
        "s3:locationconstraint" => action == "s3:CreateBucket",
        _ => ConditionKeySet::for_action(action).contains(ConditionKeySet::for_key(key)),
    }
}

#[cfg(test)]
#[path = "keys_test.rs"]
mod tests;
