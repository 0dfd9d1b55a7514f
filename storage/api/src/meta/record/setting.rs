//! The kinds of bucket configuration.

use cairn_storage_base::types::ClusterLevel;
use serde::{Deserialize, Serialize};

/// A kind of bucket configuration. Encoded by position: add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum BucketSetting {
    Policy,
    PublicAccessBlock,
    OwnershipControls,
    Acl,
    Tagging,
    Cors,
    /// The bucket's [`Versioning`] state. The state machine enforces this setting and `ObjectLock`.
    Versioning,
    /// Enables Object Lock. It cannot be removed, and it keeps versioning enabled.
    ObjectLock,
    /// Lifecycle rules; see the `lifecycle` module.
    Lifecycle,
    Grants,
    /// The default encryption for new objects.
    Encryption,
    /// The bucket's encryption keys, stored encrypted. They encrypt the data keys of its objects.
    Keys,
    /// Server access logging.
    Logging,
    Website,
    /// Notification rules, which the state machine evaluates; see the `notification` module.
    Notification,
    Inventory,
    Metrics,
    Analytics,
    /// Has an empty value; present while the bucket has an [`EventFeed`](super::EventFeed) for listeners.
    Listened,
    /// Has an empty value; present if policies can use the bucket's tags.
    Abac,
    /// Replication rules; see the `replication` module.
    Replication,
    /// Present while the bucket is being filled as a fork of another. The gateway defines its contents.
    Fork,
    /// The rules for deduplication and compression: `BucketRules`, as JSON.
    StorageRules,
}

impl BucketSetting {
    pub const ALL: [Self; 23] = [
        Self::Policy,
        Self::PublicAccessBlock,
        Self::OwnershipControls,
        Self::Acl,
        Self::Tagging,
        Self::Cors,
        Self::Versioning,
        Self::ObjectLock,
        Self::Lifecycle,
        Self::Grants,
        Self::Encryption,
        Self::Keys,
        Self::Logging,
        Self::Website,
        Self::Notification,
        Self::Inventory,
        Self::Metrics,
        Self::Analytics,
        Self::Listened,
        Self::Abac,
        Self::Replication,
        Self::Fork,
        Self::StorageRules,
    ];

    /// The lowest cluster level at which the setting may be stored or named in a query.
    pub fn required_level(self) -> ClusterLevel {
        if self > Self::Abac { ClusterLevel::V4 } else { ClusterLevel::V1 }
    }

    /// The byte that identifies this setting in stored keys.
    #[inline]
    pub fn key_byte(self) -> u8 {
        self as u8
    }

    /// The inverse of [`Self::key_byte`].
    #[inline]
    pub fn from_tag(tag: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|setting| setting.key_byte() == tag)
    }
}

/// The maximum size of a setting's value, in bytes. The gateway defines its contents.
pub const MAX_SETTING_LEN: usize = 256 << 10;
