//! The state shared by all operations: the cluster client, the data path, the settings, and the user and bucket caches.

pub mod access_logs;
pub mod document;
pub mod master_keys;
mod status;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_gateway_data::DataPath;
use cairn_gateway_protocol::acl::{Acl, Asked, Grantee, Ownership, invalid_id};
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_storage_api::client::Client;
use cairn_storage_base::types::{DiskId, NodeId, UserId};
use parking_lot::Mutex;

use self::access_logs::AccessLogs;
use self::document::Documents;
use crate::bucket::Bucket;
use crate::cache::Cache;
use crate::faults::Faults;
use crate::identity::{BucketCreation, Caller, Identity};
use crate::listeners::Listeners;
use crate::logouts::Logouts;
use crate::providers::Providers;
use crate::rates::{Holder, Rates};
use crate::server_errors::ServerErrors;
use crate::settings::Settings;
use crate::shares::UserLocks;
use crate::space::SpaceCache;
use crate::trace::Tracer;
use crate::users::{KnownKey, Users};

/// How long a bucket stays cached as a hint. The directory entry of a bucket id never changes, and the bucket's
/// metadata group reports whether the bucket still exists and whether its settings have changed.
const BUCKET_LIFETIME: Duration = Duration::from_secs(600);

/// How long the absence of a bucket is cached for anonymous requests.
const MISSING_LIFETIME: Duration = Duration::from_secs(1);

/// Maximum bucket lookups per second, and per burst, for anonymous requests.
const ANONYMOUS_LOOKUP_RATE: u32 = 50;

/// Maximum number of bucket names that are cached as nonexistent.
const MISSING_CAPACITY: usize = 10_000;

/// Maximum number of (user, metadata group) pairs cached as being well below the limit on open uploads.
const UPLOADERS: usize = 10_000;

/// The interval between console login attempts from one address. `LOGIN_BURST` is the allowed burst.
const LOGIN_INTERVAL: Duration = Duration::from_secs(6);
const LOGIN_BURST: u32 = 10;

/// Approximate size limit of the bucket cache, in KiB. A bucket without a policy counts as 1 KiB.
const BUCKETS_WEIGHT: usize = 32_768;

/// The shared state of the gateway. One for each process; cheap to clone.
#[derive(Clone)]
pub struct Gateway(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    /// The cluster client. Only `gate` hands it out; see [`Gateway::client`].
    pub(crate) client: Client,
    data: DataPath,
    settings: Settings,
    users: Users,
    /// Root's access key as configured; see [`Gateway::set_status_credentials`].
    status_key: std::sync::OnceLock<(String, Arc<crate::users::KnownKey>)>,
    providers: Providers,
    buckets: Cache<Arc<Bucket>>,
    /// Names of buckets that anonymous requests recently found not to exist.
    missing: Cache<()>,
    /// Rate limit on anonymous requests that reload a cached bucket.
    anonymous_reloads: Rates,
    /// Rate limit on anonymous requests that look up a bucket name that is not cached.
    anonymous_lookups: Rates,
    documents: Documents,
    rates: Rates,
    pub(crate) share_turns: UserLocks,
    uploads_left: Cache<u32>,
    access_logs: AccessLogs,
    listeners: Listeners,
    tracer: Tracer,
    bucket_keys: Mutex<master_keys::BucketKeyCheck>,
    server_errors: ServerErrors,
    space: SpaceCache,
    /// Rate limit for logins with a secret that a person may have chosen.
    logins: Rates,
    logged_out: Logouts,
    /// Set by [`Gateway::allow_faults`].
    faults: std::sync::OnceLock<Faults>,
}

impl Gateway {
    pub fn new(client: Client, data: DataPath, settings: Settings) -> Self {
        settings.events.start(&client);
        Self(Arc::new(Inner {
            users: Users::new(client.clone(), settings.keyring.clone()),
            status_key: std::sync::OnceLock::new(),
            providers: Providers::new(settings.oidc.clone()),
            client,
            data,
            rates: Rates::new(settings.requests_per_key),
            share_turns: UserLocks::default(),
            uploads_left: Cache::new(UPLOADERS),
            access_logs: AccessLogs::default(),
            listeners: Listeners::default(),
            tracer: Tracer::default(),
            bucket_keys: Mutex::default(),
            server_errors: ServerErrors::default(),
            space: SpaceCache::default(),
            logins: Rates::every(LOGIN_INTERVAL, LOGIN_BURST),
            logged_out: Logouts::default(),
            faults: std::sync::OnceLock::new(),
            settings,
            buckets: Cache::new(BUCKETS_WEIGHT),
            missing: Cache::new(MISSING_CAPACITY),
            anonymous_reloads: Rates::per_window(ANONYMOUS_LOOKUP_RATE, Duration::from_secs(1)),
            anonymous_lookups: Rates::per_window(ANONYMOUS_LOOKUP_RATE, Duration::from_secs(1)),
            documents: Documents::default(),
        }))
    }

    #[inline]
    pub fn server_errors(&self) -> &ServerErrors {
        &self.0.server_errors
    }

    /// The recent findings about the use of the disks' space.
    pub fn space(&self) -> &SpaceCache {
        &self.0.space
    }

    /// Enables fault injection. Call it before serving.
    pub fn allow_faults(&self) {
        self.0.faults.get_or_init(Faults::default);
    }

    /// The fault injection rules, or `None` if fault injection is not enabled.
    #[inline]
    pub fn faults(&self) -> Option<&Faults> {
        self.0.faults.get()
    }

    /// Counts a login attempt. The limit leaves enough attempts for a person who has forgotten which secret to use.
    ///
    /// # Errors
    /// `SlowDown`.
    pub fn count_login(&self, by: impl FnOnce() -> Holder) -> Result<(), S3Error> {
        self.0.logins.take(Instant::now(), by).map_err(|wait| {
            let problem = format!("Too many attempts. Try again in {} seconds.", wait.as_secs() + 1);
            S3Error::with(Code::SlowDown, problem)
        })
    }

    /// Whether the cluster setting `minio-defaults` is on.
    pub fn has_minio_defaults(&self) -> bool {
        self.0.client.map().minio_defaults
    }

    /// The cluster setting `own-buckets`.
    pub fn bucket_creation(&self) -> BucketCreation {
        if self.0.client.map().new_buckets_need_policy { BucketCreation::ByPolicy } else { BucketCreation::ByDefault }
    }

    /// Whether a bucket with this object ownership accepts the requested ACL and ignores it, as MinIO does.
    pub fn ignores_acl(&self, ownership: Ownership, acl: &Asked) -> bool {
        matches!(acl, Asked::Canned(_)) && !ownership.has_acls() && self.has_minio_defaults()
    }

    pub fn cluster_id(&self) -> cairn_storage_base::types::ClusterId {
        self.0.client.map().cluster
    }

    /// The cluster's level, which decides the formats that may be used.
    #[inline]
    pub fn level(&self) -> cairn_storage_base::types::Level {
        self.0.client.level()
    }

    #[inline]
    pub fn data(&self) -> &DataPath {
        &self.0.data
    }

    #[inline]
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// The cache of users and access keys.
    #[inline]
    pub fn users(&self) -> &Users {
        &self.0.users
    }

    /// The OpenID Connect providers.
    #[inline]
    pub fn providers(&self) -> &Providers {
        &self.0.providers
    }

    /// The memory budget for buffered XML and JSON request bodies.
    #[inline]
    pub fn documents(&self) -> &Documents {
        &self.0.documents
    }

    /// The request rate limits.
    #[inline]
    pub fn rates(&self) -> &Rates {
        &self.0.rates
    }

    /// A cache, per user and metadata group, of how much of the user's limit on open multipart uploads the other groups
    /// leave unused.
    #[inline]
    pub fn uploads_left(&self) -> &Cache<u32> {
        &self.0.uploads_left
    }

    /// The undelivered access log lines.
    #[inline]
    pub fn access_logs(&self) -> &AccessLogs {
        &self.0.access_logs
    }

    /// The event listeners.
    #[inline]
    pub fn listeners(&self) -> &Listeners {
        &self.0.listeners
    }

    /// The viewers of this gateway's trace.
    #[inline]
    pub fn tracer(&self) -> &Tracer {
        &self.0.tracer
    }

    /// Returns the node that has a disk.
    pub fn node_of(&self, disk: DiskId) -> Option<NodeId> {
        self.0.client.map().disks.iter().find(|entry| entry.id == disk).map(|entry| entry.node)
    }

    /// Console sessions that were logged out on this gateway before they expired.
    #[inline]
    pub fn logged_out(&self) -> &Logouts {
        &self.0.logged_out
    }

    /// Delivers the pending access logs, waiting at most `timeout`.
    pub async fn finish_access_logs(&self, timeout: Duration) {
        self.0.access_logs.finish(self, timeout).await;
    }
}

/// Lookups of users and access keys.
impl Gateway {
    /// Looks up an access key. The result is at most one second old while the root group is available.
    pub async fn user_by_access_key(&self, access_key: &str) -> Result<Option<Arc<KnownKey>>, S3Error> {
        self.0.users.find(access_key).await
    }

    /// Returns the named user, without the restrictions of any access key's policy, and whether the user is disabled.
    pub async fn user_by_name(&self, name: &str) -> Result<Option<(Caller, bool)>, S3Error> {
        self.0.users.find_by_name(name).await
    }

    /// Returns the display name that responses show for a user id. Empty for a deleted user.
    pub async fn display_name(&self, id: UserId) -> Result<String, S3Error> {
        let user = self.0.users.find_by_id(id).await?;
        Ok(user.map(|user| user.display_name.clone()).unwrap_or_default())
    }

    /// Looks up a user by id.
    pub async fn user_by_id(&self, id: UserId) -> Result<Option<Caller>, S3Error> {
        self.0.users.find_by_id(id).await
    }

    /// Returns those of `ids` whose users no longer exist.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the root group cannot confirm the current users.
    pub async fn gone(&self, ids: impl Iterator<Item = UserId>) -> Result<Vec<UserId>, S3Error> {
        if !self.0.users.refresh().await {
            return Err(Code::ServiceUnavailable.into());
        }
        let mut gone = Vec::new();
        for id in ids {
            if self.user_by_id(id).await?.is_none() {
                gone.push(id);
            }
        }
        Ok(gone)
    }

    /// Checks that all users named in an ACL exist.
    ///
    /// # Errors
    /// `InvalidArgument` for the first unknown user.
    pub async fn check_grantees(&self, list: &Acl) -> Result<(), S3Error> {
        let mut is_asked = false;
        for (grantee, _) in &list.0 {
            let Grantee::User(id) = grantee else { continue };
            let mut user = self.0.users.find_by_id(*id).await?;
            if user.is_none() && !std::mem::replace(&mut is_asked, true) {
                // The user may have just been created through another gateway.
                self.0.users.refresh().await;
                user = self.0.users.find_by_id(*id).await?;
            }
            if user.is_none() && *id != Identity::anonymous().id {
                return Err(invalid_id(&id.to_string()));
            }
        }
        Ok(())
    }

    /// Refreshes the user table after this gateway changed it, so that the next request sees the change. If the root
    /// group has become unavailable, the change is seen once that group is available again.
    pub async fn refresh_users(&self) {
        self.0.users.refresh().await;
    }

    #[deprecated(note = "renamed to `refresh_users`")]
    pub async fn forget_users(&self) {
        self.refresh_users().await;
    }

    /// Whether callers without an access key can get a session, through OIDC or LDAP.
    pub async fn has_identity_provider(&self) -> Result<bool, S3Error> {
        Ok(self.0.settings.oidc.is_some()
            || self.0.settings.directory.is_some()
            || self.0.users.has_providers().await?)
    }

    /// Whether this gateway lacks the master key for every user's secret access key, and so can verify no user's
    /// signature.
    #[inline]
    pub fn is_locked_out(&self) -> bool {
        self.0.users.are_locked()
    }
}

/// The bucket cache, and the limits on anonymous lookups.
impl Gateway {
    /// Returns the cached bucket, which may be stale.
    pub fn known_bucket(&self, name: &str) -> Option<Arc<Bucket>> {
        let generation = self.0.client.map().generation.stamp();
        self.0.buckets.get(name).filter(|bucket| bucket.is_of(generation))
    }

    pub(crate) fn remember_bucket(&self, bucket: Arc<Bucket>) {
        if bucket.logging.is_some() {
            self.0.access_logs.want();
        }
        self.0.buckets.insert_heavy(&bucket.entry.name, bucket.clone(), BUCKET_LIFETIME, bucket.weight());
    }

    /// Whether an anonymous request may look up this bucket name. The rate is limited, so that requests for random
    /// names cannot overload the root group.
    ///
    /// # Errors
    /// `NoSuchBucket` if the name was recently found missing.
    pub(crate) fn may_look_up_anonymously(&self, name: &str) -> Result<bool, S3Error> {
        if self.0.missing.get(name).is_some() {
            return Err(no_such_bucket(name));
        }
        Ok(self.0.anonymous_lookups.try_admit_shared(Instant::now()))
    }

    /// Whether an anonymous request may reload a cached bucket, which may have become public. These reloads have their
    /// own rate limit.
    pub(crate) fn may_reload_anonymously(&self) -> bool {
        self.0.anonymous_reloads.try_admit_shared(Instant::now())
    }

    pub(crate) fn remember_missing(&self, name: &str) {
        self.0.missing.insert(name, (), MISSING_LIFETIME);
    }

    /// Drops a bucket name from the caches after this gateway changed the bucket.
    pub fn forget_bucket(&self, name: &str) {
        self.0.missing.remove(name);
        self.0.buckets.remove(name);
    }
}
