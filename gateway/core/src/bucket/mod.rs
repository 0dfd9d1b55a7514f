//! A bucket as authorization sees it: its metadata group, its owner and its decoded settings.

pub mod grants;
pub mod logging;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_gateway_policy::{Kind, Policy, is_public};
use cairn_gateway_protocol::acl::{Acl, Asked, Canned, Ownership, Who};
use cairn_gateway_protocol::cors::Cors;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::public_access::PublicAccessBlock;
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_protocol::website::Website;
use cairn_storage_api::meta::lifecycle::{self, Rule};
use cairn_storage_api::meta::record::{DirectoryEntry, ObjectLock, Setting, Versioning};
use cairn_storage_base::types::{BucketRules, Stamp, UserId};
use parking_lot::Mutex;

use self::grants::Grants;
use self::logging::Logging;
use crate::encryption::BucketEncryption;
use crate::identity::Identity;

/// How long a cached bucket may be used to deny anonymous requests before it is reloaded.
const MAX_FRESH_AGE: Duration = Duration::from_secs(1);

/// A cached bucket counts as large if it uses more than this many KiB of memory (see [`Bucket::weight`]).
const LARGE_WEIGHT: usize = 16;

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
    pub ownership: Ownership,
    /// The bucket's ACL. It applies only if ACLs are enabled.
    pub acl: Acl,
    pub versioning: Versioning,
    /// The lifecycle rules. Empty if the bucket has none.
    pub lifecycle: Vec<Rule>,
    /// The Object Lock configuration, if Object Lock is enabled.
    pub lock: Option<ObjectLock>,
    pub cors: Option<Cors>,
    pub website: Option<Website>,
    /// Users' grants on object keys and prefixes. `None` if the stored grants cannot be decoded, in which case they
    /// allow nothing.
    pub grants: Option<Grants>,
    /// Default encryption, for writes that specify none.
    pub encryption: Option<BucketEncryption>,
    /// The bucket's encryption keys, each sealed with a master key. They seal the data keys of the bucket's objects.
    pub keys: Option<Bytes>,
    /// The destination of the bucket's access logs.
    pub logging: Option<Logging>,
    /// Whether the bucket emits events, to notification targets or listeners.
    pub tells: bool,
    pub tags: Tags,
    /// Whether the bucket's tags are available to policy conditions.
    pub abac: bool,
    /// Whether the bucket has a replication configuration.
    pub replicates: bool,
    /// The stored progress of the fork that is still filling this bucket. While it is set, S3 requests are refused.
    pub fork: Option<Bytes>,
    /// The rules for deduplication and compression.
    pub storage_rules: BucketRules,
    /// When the last query that loaded or confirmed this snapshot was sent.
    pub(crate) asked: Mutex<Instant>,
    /// The cluster generation when the snapshot was loaded. A disaster recovery starts a new generation, in which the
    /// same epoch may denote different settings.
    pub(crate) generation: Stamp,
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
    pub fn check_lockable(&self) -> Result<(), S3Error> {
        match self.lock {
            Some(_) => Ok(()),
            None => Err(S3Error::with(Code::InvalidRequest, "Bucket is missing Object Lock Configuration")),
        }
    }

    pub(crate) fn read(
        entry: Arc<DirectoryEntry>,
        epoch: Option<u64>,
        values: &[(Setting, Bytes)],
        (asked, generation): (Instant, Stamp),
    ) -> Self {
        let of = |wanted| values.iter().find(|(setting, _)| *setting == wanted).map(|(_, value)| value);
        let policy = of(Setting::Policy).map(|text| {
            Policy::parse(text, Kind::Bucket).unwrap_or_else(|fault| {
                // The bucket's owner can still replace the policy.
                tracing::error!(bucket = entry.name, %fault, "failed to parse bucket policy; denying access until it is replaced");
                Policy::nothing(Kind::Bucket)
            })
        });
        let abac = of(Setting::Abac).is_some();
        let (tags, policy) = match Tags::decode(of(Setting::Tagging)) {
            // Deny everything: a Deny statement may depend on one of the unreadable tags.
            Err(_) if abac => (Tags::default(), Some(Policy::nothing(Kind::Bucket))),
            tags => (tags.unwrap_or_default(), policy),
        };
        // An unreadable configuration blocks all public access.
        let block =
            of(Setting::PublicAccessBlock).map(|json| serde_json::from_slice(json).unwrap_or(PublicAccessBlock::ALL));
        let is_public = policy.as_ref().is_some_and(is_public);
        let owner = entry.owner.to_string();
        let ownership = Ownership::decode(of(Setting::OwnershipControls));
        let acl = Acl::decode(of(Setting::Acl), entry.owner);
        let versioning = of(Setting::Versioning).and_then(|value| Versioning::named(value)).unwrap_or_default();
        let lock = of(Setting::ObjectLock).map(|value| ObjectLock::decode(value));
        let lifecycle = of(Setting::Lifecycle).and_then(|value| lifecycle::decode(value)).unwrap_or_default();
        let cors = of(Setting::Cors).map(Cors::decode);
        let website = of(Setting::Website).and_then(Website::decode);
        let grants = Grants::decode(of(Setting::Grants));
        if grants.is_none() {
            tracing::error!(bucket = entry.name, "failed to decode bucket grants; ignoring them");
        }
        let encryption = of(Setting::Encryption).map(|value| BucketEncryption::decode(value));
        let keys = of(Setting::Keys).cloned();
        let logging = of(Setting::Logging).and_then(|value| Logging::decode(value));
        let tells = of(Setting::Notification).or(of(Setting::Listened)).is_some();
        let storage_rules = of(Setting::StorageRules).map_or_else(BucketRules::default, |json| {
            serde_json::from_slice(json).unwrap_or_else(|error| {
                tracing::error!(bucket = entry.name, %error, "failed to decode storage rules; ignoring them");
                BucketRules::default()
            })
        });
        let asked = Mutex::new(asked);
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
            replicates: of(Setting::Replication).is_some(),
            fork: of(Setting::Fork).cloned(),
            storage_rules,
            asked,
            generation,
            no_quota_at: Mutex::default(),
        }
    }

    /// Checks that the requested ACL may be set on the bucket or on an object in it.
    ///
    /// # Errors
    /// `AccessControlListNotSupported` if ACLs are disabled, or `AccessDenied` for a public ACL if those are blocked.
    pub fn check_acl(&self, asked: &Asked) -> Result<(), S3Error> {
        if !self.ownership.has_acls() {
            return if asked.is_owners() { Ok(()) } else { Err(Code::AccessControlListNotSupported.into()) };
        }
        let is_public = match asked {
            Asked::Nothing => false,
            Asked::Canned(canned) => canned.list(self.entry.owner, self.entry.owner).is_public(),
            Asked::Grants(list) => list.is_public(),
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
    pub fn check_kept_acl(&self, list: &Acl) -> Result<(), S3Error> {
        match self.ownership.has_acls() {
            true => self.check_acl(&Asked::Grants(list.clone())),
            false => Ok(()),
        }
    }

    /// Returns the owner and the encoded ACL of an object that `writer` puts. The requested ACL is left out if the
    /// bucket does not permit it.
    pub fn new_object_owner_and_acl(&self, writer: UserId, asked: &Asked) -> (UserId, Option<Bytes>) {
        let bucket_owner = self.entry.owner;
        let for_bucket_owner = *asked == Asked::Canned(Canned::BucketOwnerFullControl);
        let owner = match self.ownership {
            Ownership::BucketOwnerEnforced => return (bucket_owner, None),
            Ownership::BucketOwnerPreferred if for_bucket_owner => bucket_owner,
            Ownership::BucketOwnerPreferred | Ownership::ObjectWriter | Ownership::Unset => writer,
        };
        let list = match asked {
            _ if self.check_acl(asked).is_err() => None,
            Asked::Nothing => None,
            Asked::Canned(canned) => canned.list(owner, bucket_owner).encode(owner),
            Asked::Grants(list) => list.encode(owner),
        };
        (owner, list)
    }

    #[deprecated(note = "renamed to `new_object_owner_and_acl`")]
    pub fn take_in(&self, writer: UserId, asked: &Asked) -> (UserId, Option<Bytes>) {
        self.new_object_owner_and_acl(writer, asked)
    }

    /// Returns the caller's identity for ACL evaluation.
    pub(super) fn who(&self, caller: &Identity) -> Who {
        let ignore_public = self.block.is_some_and(|block| block.ignore_public_acls);
        Who { user: (!caller.is_anonymous()).then_some(caller.id), ignore_public }
    }

    /// Records that the bucket's metadata group confirmed the settings to be unchanged as of `asked`.
    pub(super) fn confirm(&self, asked: Instant) {
        let mut last = self.asked.lock();
        *last = asked.max(*last);
    }

    /// Whether the snapshot was loaded or confirmed within the last second.
    #[inline]
    pub fn is_fresh(&self) -> bool {
        self.asked.lock().elapsed() < MAX_FRESH_AGE
    }

    /// Whether the snapshot was loaded in the given cluster generation, that is, with no disaster recovery since it was
    /// loaded.
    #[inline]
    pub fn is_of(&self, generation: Stamp) -> bool {
        self.generation == generation
    }

    pub(crate) fn is_large(&self) -> bool {
        self.weight() > LARGE_WEIGHT
    }

    /// Returns the bucket's estimated memory use in the cache, in KiB.
    pub fn weight(&self) -> usize {
        let cors = self.cors.as_ref().map_or(0, Cors::weight);
        let grants = self.grants.as_ref().map_or(0, Grants::count);
        1 + self.policy.as_ref().map_or(0, |policy| policy.text().len() / 128)
            + self.acl.0.len() / 32
            + self.lifecycle.len() / 4
            + cors / 512
            + self.tags.len() / 4
            + grants / 4
            + self.storage_rules.rules().len() / 4
            + self.website.as_ref().map_or(0, Website::weight) / 4
    }
}

#[cfg(test)]
impl Bucket {
    /// Builds a bucket named `b`.
    pub fn of_user(owner: UserId, policy: Option<&str>, block: Option<&str>) -> Self {
        let set = [(Setting::Policy, policy), (Setting::PublicAccessBlock, block)];
        let value = |(setting, text): (Setting, Option<&str>)| Some((setting, Bytes::from(text?.to_owned())));
        let values: Vec<_> = set.into_iter().filter_map(value).collect();
        Self::with(owner, &values)
    }

    /// Builds a bucket named `b` with these settings.
    pub fn with(owner: UserId, values: &[(Setting, Bytes)]) -> Self {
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
        Self::read(Arc::new(entry), Some(1), values, (Instant::now(), Stamp::default()))
    }
}
