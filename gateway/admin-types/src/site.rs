//! The identities and bucket settings that a standby shares with its primary, in a form that two clusters can compare.

use std::collections::{BTreeMap, BTreeSet};

use crate::identities::SecretKeyText;

bodies! {
    /// A cluster's identities, without their secrets, and the names of its buckets.
    #[derive(Default)]
    #[cfg_attr(test, schemars(rename = "Site"))]
    pub struct SiteDescription {
        pub cluster: String,
        pub level: u32,
        /// The server's time, in milliseconds since 1970.
        pub now_ms: u64,
        #[serde(default)]
        pub minio_defaults: bool,
        /// Whether the setting `own-buckets` is off.
        #[serde(default)]
        pub new_buckets_need_policy: bool,
        pub targets: BTreeMap<String, SiteTarget>,
        pub buckets: BTreeSet<String>,
        /// The default version of each stored policy.
        pub policies: BTreeMap<String, String>,
        pub groups: BTreeMap<String, SiteRights>,
        /// Omits root.
        pub users: BTreeMap<String, SiteUser>,
        /// The additional access keys of those users.
        pub keys: BTreeMap<String, SiteKey>,
        /// The SHA-256 of the request's salt and the secret, for each key of those users that can be decrypted.
        pub digests: BTreeMap<String, String>,
        pub root_keys: BTreeSet<String>,
        /// The identities that a standby does not get, such as `roles.NAME`.
        pub left_out: Vec<String>,
    }

    /// A replication target of this gateway.
    pub struct SiteTarget {
        pub endpoint: String,
        /// The access key with which the gateway signs its requests to the target.
        pub access_key: String,
        /// The buckets that may use the target: names, or prefixes that end with `*`.
        pub buckets: Vec<String>,
    }

    /// The permissions of a user or group.
    #[derive(Default)]
    pub struct SiteRights {
        pub path: String,
        pub disabled: bool,
        pub policies: BTreeSet<String>,
        pub inline: BTreeMap<String, String>,
    }

    #[derive(Default)]
    pub struct SiteUser {
        /// A new copy of the user gets the same id and display name.
        pub id: String,
        pub display_name: String,
        pub created_ms: u64,
        /// The key that was created with the user. It cannot be changed, and neither can `needs_policy`.
        pub first_key: Option<String>,
        /// Whether the user needs a policy to create buckets.
        pub needs_policy: bool,
        pub rights: SiteRights,
        pub groups: BTreeSet<String>,
        pub tags: BTreeMap<String, String>,
    }

    #[derive(Default)]
    pub struct SiteKey {
        pub user: String,
        pub created_ms: u64,
        pub description: String,
        pub disabled: bool,
        pub expires_ms: Option<u64>,
        pub policy: Option<String>,
    }

    pub struct UserCopy {
        pub user: SiteUser,
        /// The secret of the first key. Null keeps the present one.
        pub secret_key: Option<SecretKeyText>,
    }

    pub struct KeyCopy {
        pub key: SiteKey,
        pub secret_key: SecretKeyText,
    }

    #[derive(Default)]
    pub struct BucketCopy {
        /// The owner's name.
        pub owner: String,
        /// By the setting's name. The values are internal.
        pub settings: BTreeMap<String, String>,
        pub quota_bytes: Option<u64>,
        pub quota_objects: Option<u64>,
    }

    #[derive(Default)]
    pub struct SiteBucket {
        pub copy: BucketCopy,
        /// The settings that the bucket has and a standby does not get.
        pub left_out: Vec<String>,
        /// The replication rules. The value is internal.
        pub replication: Option<String>,
        /// The rules' destinations, as `TARGET/BUCKET`, that get objects only if they have this bucket's owner.
        #[serde(default)]
        pub unapproved: Vec<String>,
        pub versioned: bool,
        /// Whether the bucket has no version or delete marker.
        pub empty: bool,
        /// Whether a fork or a restore is still filling the bucket.
        pub unfinished: bool,
    }
}

impl SiteUser {
    /// Returns whether the two users agree in everything that only removing a user can change.
    pub fn has_same_immutable_fields(&self, other: &Self) -> bool {
        self.first_key == other.first_key && self.needs_policy == other.needs_policy
    }
}

impl SiteDescription {
    /// Returns the name of the user who has this key, unless it is root.
    pub fn key_owner(&self, access_key: &str) -> Option<&String> {
        let first_key_owner = || self.users.iter().find(|(_, user)| user.first_key.as_deref() == Some(access_key));
        self.keys.get(access_key).map(|key| &key.user).or_else(|| first_key_owner().map(|(name, _)| name))
    }
}

impl SiteTarget {
    pub fn allows_bucket(&self, bucket: &str) -> bool {
        self.buckets
            .iter()
            .any(|pattern| pattern.strip_suffix('*').map_or(pattern == bucket, |start| bucket.starts_with(start)))
    }
}
