//! A bucket as authorization sees it: its metadata group, its owner and its decoded settings.

pub mod grants;
pub mod logging;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_gateway_policy::{Policy, PolicyKind, is_policy_public};
use cairn_gateway_protocol::acl::{Acl, AclCaller, CannedAcl, ObjectOwnership, RequestedAcl};
use cairn_gateway_protocol::cors::CorsConfiguration;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::website::WebsiteConfiguration;
use cairn_storage_api::meta::lifecycle::{self, LifecycleRule};
use cairn_storage_api::meta::record::{BucketObjectLock, BucketSetting, DirectoryEntry, Versioning};
use cairn_storage_base::types::{BucketStorageRules, GenerationStamp, UserId};
use parking_lot::Mutex;

use self::grants::ObjectGrants;
use self::logging::LoggingConfiguration;
use crate::encryption::BucketEncryption;
use crate::identity::CallerIdentity;

/// How long a cached bucket may be used to deny anonymous requests before it is reloaded.
const MAX_FRESH_AGE: Duration = Duration::from_secs(1);

/// A cached bucket counts as large if it uses more than this many KiB of memory (see [`Bucket::memory_kib`]).
const LARGE_BUCKET_KIB: usize = 16;

/// A snapshot of a bucket and its settings at one settings epoch: a version number that changes whenever a setting
/// does.
pub struct Bucket {
    pub entry: Arc<DirectoryEntry>,
    /// The owner's canonical id.
    pub owner: String,
    /// The version number of the bucket's settings. `None` if the metadata group does not know the bucket, which
    /// happens after an unfinished deletion or creation.
    pub epoch: Option<u64>,
    pub policy: Option<Policy>,
    /// Whether the policy allows anything to the public.
    pub is_public: bool,
    pub block: Option<PublicAccessBlock>,
    pub ownership: ObjectOwnership,
    /// The bucket's ACL. It applies only if ACLs are enabled.
    pub acl: Acl,
    pub versioning: Versioning,
    /// The lifecycle rules. Empty if the bucket has none.
    pub lifecycle: Vec<LifecycleRule>,
    /// The Object Lock configuration, if Object Lock is enabled.
    pub lock: Option<BucketObjectLock>,
    pub cors: Option<CorsConfiguration>,
    pub website: Option<WebsiteConfiguration>,
    /// Users' grants on object keys and prefixes. `None` if the stored grants cannot be decoded, in which case they
    /// allow nothing.
    pub grants: Option<ObjectGrants>,
    /// Default encryption, for writes that specify none.
    pub encryption: Option<BucketEncryption>,
    /// The bucket's encryption keys, each sealed with a master key. They seal the data keys of the bucket's objects.
    pub keys: Option<Bytes>,
    /// The destination of the bucket's access logs.
    pub logging: Option<LoggingConfiguration>,
    /// Whether the bucket emits events, to notification targets or listeners.
    pub tells: bool,
    pub tags: TagSet,
    /// Whether the bucket's tags are available to policy conditions.
    pub abac: bool,
    /// Whether the bucket has a replication configuration.
    pub replicates: bool,
    /// The stored progress of the fork that is still filling this bucket. While it is set, S3 requests are refused.
    pub fork: Option<Bytes>,
    /// The rules for deduplication and compression.
    pub storage_rules: BucketStorageRules,
    /// When the last query that loaded or confirmed this snapshot was sent.
    pub(crate) confirmed_at: Mutex<Instant>,
    /// The cluster generation when the snapshot was loaded. A disaster recovery starts a new generation, in which the
    /// same epoch may denote different settings.
    pub(crate) generation: GenerationStamp,
    /// When a query last found that neither the bucket nor its owner has a quota.
    no_quota_at: Mutex<Option<Instant>>,
}

impl Bucket {
    pub fn record_no_quota(&self) {
        *self.no_quota_at.lock() = Some(Instant::now());
    }

    /// Whether no quota applied within the last second. This is a hint: one may have been set since.
    pub fn recently_had_no_quota(&self) -> bool {
        self.no_quota_at.lock().is_some_and(|at| at.elapsed() < Duration::from_secs(1))
    }

    /// Checks that Object Lock is enabled.
    ///
    /// # Errors
    /// `InvalidRequest`.
    pub fn check_object_lock_enabled(&self) -> Result<(), S3Error> {
        match self.lock {
            Some(_) => Ok(()),
            None => Err(S3Error::with_message(Code::InvalidRequest, "Bucket is missing Object Lock Configuration")),
        }
    }

    pub(crate) fn from_settings(
        entry: Arc<DirectoryEntry>,
        epoch: Option<u64>,
        values: &[(BucketSetting, Bytes)],
        confirmed_at: Instant,
        generation: GenerationStamp,
    ) -> Self {
        let setting_value = |name| values.iter().find(|(setting, _)| *setting == name).map(|(_, value)| value);
        let policy = setting_value(BucketSetting::Policy).map(|text| {
            Policy::parse(text, PolicyKind::Bucket).unwrap_or_else(|fault| {
                // The bucket's owner can still replace the policy.
                tracing::error!(bucket = entry.name, %fault, "failed to parse bucket policy; denying access until it is replaced");
                Policy::deny_all(PolicyKind::Bucket)
            })
        });
        let abac = setting_value(BucketSetting::Abac).is_some();
        let (tags, policy) = match TagSet::decode(setting_value(BucketSetting::Tagging)) {
            // Deny everything: a Deny statement may depend on one of the unreadable tags.
            Err(_) if abac => (TagSet::default(), Some(Policy::deny_all(PolicyKind::Bucket))),
            tags => (tags.unwrap_or_default(), policy),
        };
        // An unreadable configuration blocks all public access.
        let block = setting_value(BucketSetting::PublicAccessBlock)
            .map(|json| serde_json::from_slice(json).unwrap_or(PublicAccessBlock::ALL));
        let is_public = policy.as_ref().is_some_and(is_policy_public);
        let owner = entry.owner.to_string();
        let ownership = ObjectOwnership::decode(setting_value(BucketSetting::OwnershipControls));
        let acl = Acl::decode_or_owner_only_if_absent(setting_value(BucketSetting::Acl), entry.owner);
        let versioning = setting_value(BucketSetting::Versioning)
            .and_then(|value| Versioning::from_setting(value))
            .unwrap_or_default();
        let lock = setting_value(BucketSetting::ObjectLock).map(|value| BucketObjectLock::decode(value));
        let lifecycle = setting_value(BucketSetting::Lifecycle)
            .and_then(|value| lifecycle::decode_lifecycle_rules(value))
            .unwrap_or_default();
        let cors = setting_value(BucketSetting::Cors).map(CorsConfiguration::decode);
        let website = setting_value(BucketSetting::Website).and_then(WebsiteConfiguration::decode);
        let grants = ObjectGrants::decode(setting_value(BucketSetting::Grants));
        if grants.is_none() {
            tracing::error!(bucket = entry.name, "failed to decode bucket grants; ignoring them");
        }
        let encryption = setting_value(BucketSetting::Encryption).map(|value| BucketEncryption::decode(value));
        let keys = setting_value(BucketSetting::Keys).cloned();
        let logging = setting_value(BucketSetting::Logging).and_then(|value| LoggingConfiguration::decode(value));
        let tells = setting_value(BucketSetting::Notification).or(setting_value(BucketSetting::Listened)).is_some();
        let storage_rules =
            setting_value(BucketSetting::StorageRules).map_or_else(BucketStorageRules::default, |json| {
                serde_json::from_slice(json).unwrap_or_else(|error| {
                    tracing::error!(bucket = entry.name, %error, "failed to decode storage rules; ignoring them");
                    BucketStorageRules::default()
                })
            });
        let confirmed_at = Mutex::new(confirmed_at);
        Self {
            entry,
            owner,
            epoch,
            policy,
            is_public,
            block,
            ownership,
            acl,
            versioning,
            lifecycle,
            lock,
            cors,
            website,
            grants,
            encryption,
            keys,
            logging,
            tells,
            tags,
            abac,
            replicates: setting_value(BucketSetting::Replication).is_some(),
            fork: setting_value(BucketSetting::Fork).cloned(),
            storage_rules,
            confirmed_at,
            generation,
            no_quota_at: Mutex::default(),
        }
    }

    /// Checks that the requested ACL may be set on the bucket or on an object in it.
    ///
    /// # Errors
    /// `AccessControlListNotSupported` if ACLs are disabled, or `AccessDenied` for a public ACL if those are blocked.
    pub fn check_acl_may_be_set(&self, requested_acl: &RequestedAcl) -> Result<(), S3Error> {
        if !self.ownership.enables_acls() {
            return if requested_acl.is_owner_only() {
                Ok(())
            } else {
                Err(Code::AccessControlListNotSupported.into())
            };
        }
        let is_public = match requested_acl {
            RequestedAcl::Nothing => false,
            RequestedAcl::Canned(canned) => canned.to_acl(self.entry.owner, self.entry.owner).is_public(),
            RequestedAcl::Grants(acl) => acl.is_public(),
        };
        if is_public && self.block.is_some_and(|block| block.block_public_acls) {
            return Err(Code::AccessDenied.into());
        }
        Ok(())
    }

    /// Checks that an ACL that was requested and stored earlier may still be applied to an object.
    ///
    /// # Errors
    /// `AccessDenied` for a public ACL if those are blocked.
    pub fn check_stored_acl_not_blocked(&self, acl: &Acl) -> Result<(), S3Error> {
        match self.ownership.enables_acls() {
            true => self.check_acl_may_be_set(&RequestedAcl::Grants(acl.clone())),
            false => Ok(()),
        }
    }

    /// Returns the owner and the encoded ACL of an object that `writer` puts. The requested ACL is left out if the
    /// bucket does not permit it.
    pub fn new_object_owner_and_acl(&self, writer: UserId, requested_acl: &RequestedAcl) -> (UserId, Option<Bytes>) {
        let bucket_owner = self.entry.owner;
        let for_bucket_owner = *requested_acl == RequestedAcl::Canned(CannedAcl::BucketOwnerFullControl);
        let owner = match self.ownership {
            ObjectOwnership::BucketOwnerEnforced => return (bucket_owner, None),
            ObjectOwnership::BucketOwnerPreferred if for_bucket_owner => bucket_owner,
            ObjectOwnership::BucketOwnerPreferred | ObjectOwnership::ObjectWriter | ObjectOwnership::Unset => writer,
        };
        let acl = match requested_acl {
            _ if self.check_acl_may_be_set(requested_acl).is_err() => None,
            RequestedAcl::Nothing => None,
            RequestedAcl::Canned(canned) => canned.to_acl(owner, bucket_owner).encode_unless_default(owner),
            RequestedAcl::Grants(acl) => acl.encode_unless_default(owner),
        };
        (owner, acl)
    }

    /// Returns the caller's identity for ACL evaluation.
    pub(super) fn acl_requester(&self, caller: &CallerIdentity) -> AclCaller {
        let ignore_public = self.block.is_some_and(|block| block.ignore_public_acls);
        AclCaller { user: (!caller.is_anonymous()).then_some(caller.id), ignore_public }
    }

    /// Records that the bucket's metadata group confirmed the settings to be unchanged as of `queried_at`.
    pub(super) fn mark_confirmed(&self, queried_at: Instant) {
        let mut confirmed_at = self.confirmed_at.lock();
        *confirmed_at = queried_at.max(*confirmed_at);
    }

    /// Whether the snapshot was loaded or confirmed within the last second.
    #[inline]
    pub fn is_fresh(&self) -> bool {
        self.confirmed_at.lock().elapsed() < MAX_FRESH_AGE
    }

    /// Whether the snapshot was loaded in the given cluster generation, that is, with no disaster recovery since it was
    /// loaded.
    #[inline]
    pub fn is_from_generation(&self, generation: GenerationStamp) -> bool {
        self.generation == generation
    }

    pub(crate) fn is_large(&self) -> bool {
        self.memory_kib() > LARGE_BUCKET_KIB
    }

    /// Returns the bucket's estimated memory use in the cache, in KiB.
    pub fn memory_kib(&self) -> usize {
        let cors = self.cors.as_ref().map_or(0, CorsConfiguration::memory_size);
        let grants = self.grants.as_ref().map_or(0, ObjectGrants::count);
        1 + self.policy.as_ref().map_or(0, |policy| policy.text().len() / 128)
            + self.acl.0.len() / 32
            + self.lifecycle.len() / 4
            + cors / 512
            + self.tags.len() / 4
            + grants / 4
            + self.storage_rules.rules().len() / 4
            + self.website.as_ref().map_or(0, WebsiteConfiguration::rule_count) / 4
    }
}

#[cfg(test)]
impl Bucket {
    /// Builds a bucket named `b`.
    pub fn for_test(owner: UserId, policy: Option<&str>, block: Option<&str>) -> Self {
        let settings = [(BucketSetting::Policy, policy), (BucketSetting::PublicAccessBlock, block)];
        let value = |(setting, text): (BucketSetting, Option<&str>)| Some((setting, Bytes::from(text?.to_owned())));
        let values: Vec<_> = settings.into_iter().filter_map(value).collect();
        Self::with_settings(owner, &values)
    }

    /// Builds a bucket named `b` with these settings.
    pub fn with_settings(owner: UserId, values: &[(BucketSetting, Bytes)]) -> Self {
        use cairn_storage_api::meta::record::DirectoryState;
        use cairn_storage_base::types::{BucketId, GroupId};
        let entry = DirectoryEntry {
            name: "b".to_owned(),
            id: BucketId(1),
            group: GroupId(1),
            owner,
            region: String::new(),
            created_ms: 0,
            state: DirectoryState::Active,
        };
        Self::from_settings(Arc::new(entry), Some(1), values, Instant::now(), GenerationStamp::default())
    }
}
