//! The state shared by all operations: the cluster client, the data path, the settings, and the user and bucket caches.

pub mod access_logs;
pub mod document;
pub mod master_keys;
mod status;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_gateway_data::DataPath;
use cairn_gateway_protocol::acl::{Acl, Grantee, ObjectOwnership, RequestedAcl, invalid_grantee_id_error};
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_storage_api::client::Client;
use cairn_storage_api::client::load::BucketGroupChooser;
use cairn_storage_base::types::{DiskId, NodeId, UserId};
use parking_lot::Mutex;

use self::access_logs::AccessLogBuffer;
use self::document::DocumentBudget;
use crate::bucket::Bucket;
use crate::cache::ExpiringCache;
use crate::faults::FaultRules;
use crate::identity::{Caller, CallerIdentity, OwnBucketsSetting};
use crate::listeners::ListenerRegistry;
use crate::logouts::RevokedLogins;
use crate::providers::OidcProviderCache;
use crate::rates::{RateLimitKey, RequestRateLimiter};
use crate::server_errors::ServerErrorMonitor;
use crate::settings::GatewaySettings;
use crate::shares::QuotaShareLocks;
use crate::space::SpaceCache;
use crate::trace::RequestTracer;
use crate::users::{CachedAccessKey, UserCache};

/// How long a bucket stays cached as a hint. The directory entry of a bucket id never changes, and the bucket's
/// metadata group reports whether the bucket still exists and whether its settings have changed.
const BUCKET_CACHE_TTL: Duration = Duration::from_secs(600);

/// How long the absence of a bucket is cached for anonymous requests.
const MISSING_BUCKET_TTL: Duration = Duration::from_secs(1);

/// Maximum bucket lookups per second, and per burst, for anonymous requests.
const ANONYMOUS_LOOKUP_RATE: u32 = 50;

/// Maximum number of bucket names that are cached as nonexistent.
const MAX_MISSING_BUCKETS: usize = 10_000;

/// Maximum number of (user, metadata group) pairs cached as being well below the limit on open uploads.
const MAX_CACHED_UPLOADERS: usize = 10_000;

/// The interval between console login attempts from one address. `LOGIN_BURST` is the allowed burst.
const LOGIN_INTERVAL: Duration = Duration::from_secs(6);
const LOGIN_BURST: u32 = 10;

/// Approximate size limit of the bucket cache, in KiB. A bucket without a policy counts as 1 KiB.
const BUCKET_CACHE_KIB: usize = 32_768;

/// The shared state of the gateway. One for each process; cheap to clone.
#[derive(Clone)]
pub struct Gateway(pub(crate) Arc<GatewayState>);

pub(crate) struct GatewayState {
    /// The cluster client. Only `gate` hands it out; see [`Gateway::client`].
    pub(crate) client: Client,
    data_path: DataPath,
    settings: GatewaySettings,
    users: UserCache,
    /// Root's access key as configured; see [`Gateway::set_status_credentials`].
    status_credentials: std::sync::OnceLock<(String, Arc<crate::users::CachedAccessKey>)>,
    oidc_providers: OidcProviderCache,
    buckets: ExpiringCache<Arc<Bucket>>,
    /// Names of buckets that anonymous requests recently found not to exist.
    missing_buckets: ExpiringCache<()>,
    /// Rate limit on anonymous requests that reload a cached bucket.
    anonymous_reloads: RequestRateLimiter,
    /// Rate limit on anonymous requests that look up a bucket name that is not cached.
    anonymous_lookups: RequestRateLimiter,
    document_budget: DocumentBudget,
    request_limiter: RequestRateLimiter,
    pub(crate) quota_share_locks: QuotaShareLocks,
    upload_allowances: ExpiringCache<u32>,
    access_logs: AccessLogBuffer,
    listeners: ListenerRegistry,
    tracer: RequestTracer,
    bucket_key_check: Mutex<master_keys::BucketKeyCheck>,
    server_errors: ServerErrorMonitor,
    space_cache: SpaceCache,
    bucket_group_chooser: BucketGroupChooser,
    /// Rate limit for logins with a secret that a person may have chosen.
    login_limiter: RequestRateLimiter,
    revoked_logins: RevokedLogins,
    /// Set by [`Gateway::enable_fault_injection`].
    fault_rules: std::sync::OnceLock<FaultRules>,
}

impl Gateway {
    pub fn new(client: Client, data_path: DataPath, settings: GatewaySettings) -> Self {
        settings.events.start_delivery(&client);
        Self(Arc::new(GatewayState {
            users: UserCache::new(client.clone(), settings.keyring.clone()),
            status_credentials: std::sync::OnceLock::new(),
            oidc_providers: OidcProviderCache::new(settings.oidc.clone()),
            client,
            data_path,
            request_limiter: RequestRateLimiter::per_second(settings.requests_per_key),
            quota_share_locks: QuotaShareLocks::default(),
            upload_allowances: ExpiringCache::new(MAX_CACHED_UPLOADERS),
            access_logs: AccessLogBuffer::default(),
            listeners: ListenerRegistry::default(),
            tracer: RequestTracer::default(),
            bucket_key_check: Mutex::default(),
            server_errors: ServerErrorMonitor::default(),
            space_cache: SpaceCache::default(),
            bucket_group_chooser: BucketGroupChooser::default(),
            login_limiter: RequestRateLimiter::with_interval(LOGIN_INTERVAL, LOGIN_BURST),
            revoked_logins: RevokedLogins::default(),
            fault_rules: std::sync::OnceLock::new(),
            settings,
            buckets: ExpiringCache::new(BUCKET_CACHE_KIB),
            missing_buckets: ExpiringCache::new(MAX_MISSING_BUCKETS),
            anonymous_reloads: RequestRateLimiter::per_window(ANONYMOUS_LOOKUP_RATE, Duration::from_secs(1)),
            anonymous_lookups: RequestRateLimiter::per_window(ANONYMOUS_LOOKUP_RATE, Duration::from_secs(1)),
            document_budget: DocumentBudget::default(),
        }))
    }

    #[inline]
    pub fn server_errors(&self) -> &ServerErrorMonitor {
        &self.0.server_errors
    }

    /// The recent findings about the use of the disks' space.
    pub fn space_cache(&self) -> &SpaceCache {
        &self.0.space_cache
    }

    pub fn bucket_group_chooser(&self) -> &BucketGroupChooser {
        &self.0.bucket_group_chooser
    }

    /// Enables fault injection. Call it before serving.
    pub fn enable_fault_injection(&self) {
        self.0.fault_rules.get_or_init(FaultRules::default);
    }

    /// The fault injection rules, or `None` if fault injection is not enabled.
    #[inline]
    pub fn fault_rules(&self) -> Option<&FaultRules> {
        self.0.fault_rules.get()
    }

    /// Counts a login attempt. The limit leaves enough attempts for a person who has forgotten which secret to use.
    ///
    /// # Errors
    /// `SlowDown`.
    pub fn admit_login_attempt(&self, limit_key: impl FnOnce() -> RateLimitKey) -> Result<(), S3Error> {
        self.0.login_limiter.try_admit(Instant::now(), limit_key).map_err(|wait| {
            let seconds = wait.as_secs() + 1;
            let unit = if seconds == 1 { "second" } else { "seconds" };
            let message = format!("Too many attempts. Try again in {seconds} {unit}.");
            S3Error::with_message(Code::SlowDown, message)
        })
    }

    /// Whether the cluster setting `minio-defaults` is on.
    pub fn has_minio_defaults(&self) -> bool {
        self.0.client.map().minio_defaults
    }

    /// The cluster setting `own-buckets`.
    pub fn own_buckets_setting(&self) -> OwnBucketsSetting {
        if self.0.client.map().new_buckets_need_policy {
            OwnBucketsSetting::ByPolicy
        } else {
            OwnBucketsSetting::ByDefault
        }
    }

    /// Whether a bucket with this object ownership accepts the requested ACL and ignores it, as MinIO does.
    pub fn ignores_acl(&self, ownership: ObjectOwnership, acl: &RequestedAcl) -> bool {
        matches!(acl, RequestedAcl::Canned(_)) && !ownership.enables_acls() && self.has_minio_defaults()
    }

    pub fn cluster_id(&self) -> cairn_storage_base::types::ClusterId {
        self.0.client.map().cluster
    }

    /// The cluster's level, which decides the formats that may be used.
    #[inline]
    pub fn cluster_level(&self) -> cairn_storage_base::types::ClusterLevel {
        self.0.client.level()
    }

    #[inline]
    pub fn data_path(&self) -> &DataPath {
        &self.0.data_path
    }

    #[inline]
    pub fn settings(&self) -> &GatewaySettings {
        &self.0.settings
    }

    /// The cache of users and access keys.
    #[inline]
    pub fn users(&self) -> &UserCache {
        &self.0.users
    }

    /// The OpenID Connect providers.
    #[inline]
    pub fn oidc_providers(&self) -> &OidcProviderCache {
        &self.0.oidc_providers
    }

    /// The memory budget for buffered XML and JSON request bodies.
    #[inline]
    pub fn document_budget(&self) -> &DocumentBudget {
        &self.0.document_budget
    }

    /// The request rate limits.
    #[inline]
    pub fn request_limiter(&self) -> &RequestRateLimiter {
        &self.0.request_limiter
    }

    /// A cache, per user and metadata group, of how much of the user's limit on open multipart uploads the other groups
    /// leave unused.
    #[inline]
    pub fn upload_allowances(&self) -> &ExpiringCache<u32> {
        &self.0.upload_allowances
    }

    /// The undelivered access log lines.
    #[inline]
    pub fn access_logs(&self) -> &AccessLogBuffer {
        &self.0.access_logs
    }

    /// The event listeners.
    #[inline]
    pub fn listeners(&self) -> &ListenerRegistry {
        &self.0.listeners
    }

    /// The viewers of this gateway's trace.
    #[inline]
    pub fn tracer(&self) -> &RequestTracer {
        &self.0.tracer
    }

    /// Returns the node that has a disk.
    pub fn node_of_disk(&self, disk: DiskId) -> Option<NodeId> {
        self.0.client.map().disks.iter().find(|entry| entry.id == disk).map(|entry| entry.node)
    }

    /// Console sessions that were logged out on this gateway before they expired.
    #[inline]
    pub fn revoked_logins(&self) -> &RevokedLogins {
        &self.0.revoked_logins
    }

    /// Delivers the pending access logs, waiting at most `timeout`.
    pub async fn flush_access_logs(&self, timeout: Duration) {
        self.0.access_logs.flush(self, timeout).await;
    }
}

/// Lookups of users and access keys.
impl Gateway {
    /// Looks up an access key. The result is at most one second old while the root group is available.
    pub async fn find_access_key(&self, access_key: &str) -> Result<Option<Arc<CachedAccessKey>>, S3Error> {
        self.0.users.find_unexpired_key_or_refresh(access_key).await
    }

    /// Returns the named user, without the restrictions of any access key's policy, and whether the user is disabled.
    pub async fn find_user_with_disabled_flag(&self, name: &str) -> Result<Option<(Caller, bool)>, S3Error> {
        self.0.users.find_user_and_disabled_flag(name).await
    }

    /// Returns the display name that responses show for a user id. Empty for a deleted user.
    pub async fn look_up_display_name(&self, id: UserId) -> Result<String, S3Error> {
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
    pub async fn refresh_and_find_deleted_users(
        &self,
        ids: impl Iterator<Item = UserId>,
    ) -> Result<Vec<UserId>, S3Error> {
        if !self.0.users.refresh().await {
            return Err(Code::ServiceUnavailable.into());
        }
        let mut deleted = Vec::new();
        for id in ids {
            if self.user_by_id(id).await?.is_none() {
                deleted.push(id);
            }
        }
        Ok(deleted)
    }

    /// Checks that all users named in an ACL exist.
    ///
    /// # Errors
    /// `InvalidArgument` for the first unknown user.
    pub async fn check_grantees_exist(&self, acl: &Acl) -> Result<(), S3Error> {
        let mut has_refreshed = false;
        for (grantee, _) in &acl.0 {
            let Grantee::User(id) = grantee else { continue };
            let mut user = self.0.users.find_by_id(*id).await?;
            if user.is_none() && !std::mem::replace(&mut has_refreshed, true) {
                // The user may have just been created through another gateway.
                self.0.users.refresh().await;
                user = self.0.users.find_by_id(*id).await?;
            }
            if user.is_none() && *id != CallerIdentity::anonymous().id {
                return Err(invalid_grantee_id_error(&id.to_string()));
            }
        }
        Ok(())
    }

    /// Refreshes the user table after this gateway changed it, so that the next request sees the change. If the root
    /// group has become unavailable, the change is seen once that group is available again.
    pub async fn refresh_users(&self) {
        self.0.users.refresh().await;
    }

    /// Whether callers without an access key can get a session, through OIDC or LDAP.
    pub async fn has_identity_provider(&self) -> Result<bool, S3Error> {
        Ok(self.0.settings.oidc.is_some()
            || self.0.settings.directory.is_some()
            || self.0.users.has_oidc_providers_or_refresh().await?)
    }

    /// Whether this gateway lacks the master key for every user's secret access key, and so can verify no user's
    /// signature.
    #[inline]
    pub fn lacks_all_user_master_keys(&self) -> bool {
        self.0.users.lacks_all_master_keys()
    }
}

/// The bucket cache, and the limits on anonymous lookups.
impl Gateway {
    /// Returns the cached bucket, which may be stale.
    pub fn cached_bucket(&self, name: &str) -> Option<Arc<Bucket>> {
        let generation = self.0.client.map().generation.stamp();
        self.0.buckets.get_unexpired(name).filter(|bucket| bucket.is_from_generation(generation))
    }

    pub(crate) fn cache_bucket(&self, bucket: Arc<Bucket>) {
        if bucket.logging.is_some() {
            self.0.access_logs.mark_enabled();
        }
        self.0.buckets.insert_weighted(&bucket.entry.name, bucket.clone(), BUCKET_CACHE_TTL, bucket.memory_kib());
    }

    /// Whether an anonymous request may look up this bucket name. The rate is limited, so that requests for random
    /// names cannot overload the root group.
    ///
    /// # Errors
    /// `NoSuchBucket` if the name was recently found missing.
    pub(crate) fn admit_anonymous_lookup(&self, name: &str) -> Result<bool, S3Error> {
        if self.0.missing_buckets.get_unexpired(name).is_some() {
            return Err(no_such_bucket(name));
        }
        Ok(self.0.anonymous_lookups.try_admit_shared(Instant::now()))
    }

    /// Whether an anonymous request may reload a cached bucket, which may have become public. These reloads have their
    /// own rate limit.
    pub(crate) fn admit_anonymous_reload(&self) -> bool {
        self.0.anonymous_reloads.try_admit_shared(Instant::now())
    }

    pub(crate) fn cache_missing_bucket(&self, name: &str) {
        self.0.missing_buckets.insert(name, (), MISSING_BUCKET_TTL);
    }

    /// Drops a bucket name from the caches after this gateway changed the bucket.
    pub fn invalidate_bucket(&self, name: &str) {
        self.0.missing_buckets.remove(name);
        self.0.buckets.remove(name);
    }
}
