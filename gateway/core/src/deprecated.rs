//! Released names and signatures that have been replaced. Only the facade uses this module.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_admin_types::trace::TracedRequest;
use cairn_gateway_data::{DataKey, DataPath};
use cairn_gateway_federation::oidc::OidcClient;
use cairn_gateway_policy::{IpNetwork, Policy, Principal};
use cairn_gateway_protocol::acl::{Acl, RequestedAcl};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::operation::{Operation, RequestTarget, RequestedVersion};
use cairn_gateway_protocol::origin::RemotePeer;
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::client::Client;
use cairn_storage_api::cluster::diagnosis::ClusterProblem;
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{
    AccessKey, BucketRecord, BucketSetting, DirectoryEntry, EntityDetails, OidcProvider, UploadRecord, UserRecord,
    UserRights, VersionRecord,
};
use cairn_storage_api::meta::replication::{ReplicationConfig, ReplicationDestination};
use cairn_storage_api::meta::{Rejection, RootCommand, TypedCommand, TypedQuery, record};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::{BucketId, DiskId, GenerationStamp, GroupId, NodeId, UnixMillis, UserId};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::audit::{
    AccessLogNotes, AuditCursor, AuditLog, AuditSearchPage, AuditSubject, AuditTrail, RejectedCaller, ResponseSummary,
};
use crate::bucket::Bucket;
use crate::bucket::grants::{GrantScope, ObjectGrant, ObjectGrants};
use crate::bucket::logging::LoggingConfiguration;
use crate::cache::ExpiringCache;
use crate::encryption::stored::{SealingKey, SealingKeyKind};
use crate::encryption::{BucketEncryption, CustomerKey, KeyService, KmsKeys, VaultTokenSource};
use crate::faults::{FaultRules, InjectedFault};
use crate::gate;
use crate::gate::{AuthorizedPass, BucketAccess, ExplainedDecision, PolicySimulation};
use crate::gateway::Gateway;
use crate::gateway::access_logs::{AccessLogBuffer, PutLogObjectFn};
use crate::gateway::document::{DocumentBudget, RequestDocument};
use crate::gateway::master_keys::BucketKeyCheck;
use crate::identity::{
    CachedRole, Caller, CallerIdentity, CallerSession, IdentityPolicies, OwnBucketsSetting, PolicyLibrary,
    SignerCredentials,
};
use crate::listeners::ListenerRegistry;
use crate::logouts::{LoginId, RevokedLogins};
use crate::providers::OidcProviderCache;
use crate::rates::{RateLimitKey, RequestRateLimiter};
use crate::replication::ReplicationTargets;
use crate::request::GatewayRequest;
use crate::server_errors::{ReadOrWrite, ServerErrorMonitor};
use crate::space::{SpaceCache, SpaceMeasurement};
use crate::trace::TraceSubscription;
use crate::users::{CachedAccessKey, UserCache};

#[deprecated(note = "use `authorize_iam_action`")]
pub fn admit_to_identities(
    gateway: &Gateway,
    request: &GatewayRequest,
    caller: &CallerIdentity,
    (action, resource): (&str, &str),
    facts: &[(String, String)],
) -> Result<AuthorizedPass, S3Error> {
    gate::authorize_iam_action(gateway, request, caller, action, resource, facts)
}

#[deprecated(note = "use `authorize_federation_token`")]
pub fn admit_to_federation(
    gateway: &Gateway,
    request: &GatewayRequest,
    (action, resource): (&str, &str),
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    gate::authorize_federation_token(gateway, request, action, resource, facts)
}

#[deprecated(note = "use `authorize_assume_role`")]
pub fn admit_to_role(
    gateway: &Gateway,
    request: &GatewayRequest,
    role: &CachedRole,
    (principal, action): (&Principal<'_>, &str),
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    gate::authorize_assume_role(gateway, request, role, principal, action, facts)
}

#[deprecated(note = "use `authorize_delivery_target`")]
pub async fn admit_to_target(
    source: &BucketAccess,
    (bucket, key): (&str, &str),
    request: &GatewayRequest,
    encryption: HeaderMap,
) -> Result<BucketAccess, S3Error> {
    gate::authorize_delivery_target(source, bucket, key, request, encryption).await
}

#[deprecated(note = "use `authorize_event_object`")]
pub async fn admit_listener_to_object(
    gateway: &Gateway,
    request: &GatewayRequest,
    (bucket, key): (&str, &str),
    version: RequestedVersion,
) -> Result<BucketAccess, S3Error> {
    gate::authorize_event_object(gateway, request, bucket, key, version).await
}

#[deprecated(note = "use `explain_access`")]
pub async fn explain(
    gateway: &Gateway,
    caller: &CallerIdentity,
    action: &str,
    (bucket, key): (&str, &str),
    address: Option<IpAddr>,
) -> Result<ExplainedDecision, S3Error> {
    gate::explain_access(gateway, caller, action, bucket, key, address).await
}

impl BucketAccess {
    #[deprecated(note = "renamed to `authorized_pass`")]
    pub fn pass(&self) -> AuthorizedPass {
        self.authorized_pass()
    }

    #[deprecated(note = "renamed to `is_history_view`")]
    pub fn is_view(&self) -> bool {
        self.is_history_view()
    }

    #[deprecated(note = "renamed to `load_by_name_and_authorize`")]
    pub async fn find(&self) -> Result<Arc<Bucket>, S3Error> {
        self.load_by_name_and_authorize().await
    }

    #[deprecated(note = "renamed to `bucket_name`")]
    pub fn bucket(&self) -> &str {
        self.bucket_name()
    }

    #[deprecated(note = "renamed to `directory_entry`")]
    pub fn entry(&self) -> &DirectoryEntry {
        self.directory_entry()
    }

    #[deprecated(note = "renamed to `bucket_owner`")]
    pub fn owner(&self) -> UserId {
        self.bucket_owner()
    }

    #[deprecated(note = "renamed to `requested_version`")]
    pub fn version(&self) -> &RequestedVersion {
        self.requested_version()
    }

    #[deprecated(note = "renamed to `is_transport_confidential`")]
    pub fn is_confidential(&self) -> bool {
        self.is_transport_confidential()
    }

    #[deprecated(note = "renamed to `no_such_key_or_access_denied`")]
    pub async fn missing(&self, no_such_key: S3Error) -> S3Error {
        self.no_such_key_or_access_denied(no_such_key).await
    }

    #[deprecated(note = "renamed to `query_bucket_group`")]
    pub async fn read<Q: TypedQuery>(
        &self,
        query: impl Fn(BucketId) -> Q,
    ) -> Result<(Arc<DirectoryEntry>, Q::Response), S3Error> {
        self.query_bucket_group(query).await
    }

    #[deprecated(note = "renamed to `refresh_bucket`")]
    pub async fn settings(&self) -> Result<Arc<Bucket>, S3Error> {
        self.refresh_bucket().await
    }

    #[deprecated(note = "renamed to `clear_extra_actions`")]
    pub fn done(&self) {
        self.clear_extra_actions();
    }

    #[deprecated(note = "renamed to `loaded_bucket`")]
    pub fn found(&self) -> Arc<Bucket> {
        self.loaded_bucket()
    }

    #[deprecated(note = "renamed to `submit_command`")]
    pub async fn submit<C: TypedCommand>(
        &self,
        build_command: impl Fn(BucketId) -> C,
    ) -> Result<(Arc<DirectoryEntry>, Result<C::Response, Rejection>), S3Error> {
        self.submit_command(build_command).await
    }

    #[deprecated(note = "renamed to `submit_with_source`")]
    pub async fn submit_from<C: TypedCommand>(
        &self,
        source: &Self,
        build_command: impl Fn(BucketId) -> C,
    ) -> Result<(Arc<DirectoryEntry>, Result<C::Response, Rejection>), S3Error> {
        self.submit_with_source(source, build_command).await
    }

    #[deprecated(note = "renamed to `submit_unless_settings_changed`")]
    pub async fn submit_under<C: TypedCommand>(
        &self,
        authorized: &Bucket,
        build_command: impl Fn(BucketId) -> C,
    ) -> Result<Result<C::Response, Rejection>, S3Error> {
        self.submit_unless_settings_changed(authorized, build_command).await
    }

    #[deprecated(note = "renamed to `set_bucket_setting`")]
    pub async fn set(
        &self,
        setting: BucketSetting,
        value: Option<Bytes>,
        check: impl Fn(&Bucket) -> Result<(), S3Error>,
    ) -> Result<(), S3Error> {
        self.set_bucket_setting(setting, value, check).await
    }

    #[deprecated(note = "renamed to `update_bucket_setting`")]
    pub async fn change(
        &self,
        setting: BucketSetting,
        value: impl Fn(&Bucket) -> Result<Option<Bytes>, S3Error>,
    ) -> Result<(), S3Error> {
        self.update_bucket_setting(setting, value).await
    }

    #[deprecated(note = "renamed to `reauthorized_with_tags`")]
    pub async fn with_tags(self, tags: TagSet) -> Result<Self, S3Error> {
        self.reauthorized_with_tags(tags).await
    }

    #[deprecated(note = "renamed to `reauthorized_with_lock`")]
    pub async fn with_lock(self, lock: lock::RequestedLock) -> Result<Self, S3Error> {
        self.reauthorized_with_lock(lock).await
    }

    #[deprecated(note = "renamed to `reauthorize_with_tags`")]
    pub async fn resolve_tags(&mut self, tags: TagSet) -> Result<(), S3Error> {
        self.reauthorize_with_tags(tags).await
    }

    #[deprecated(note = "renamed to `reauthorize_with_acl`")]
    pub async fn resolve_acl(&mut self, acl: &RequestedAcl) -> Result<(), S3Error> {
        self.reauthorize_with_acl(acl).await
    }

    #[deprecated(note = "renamed to `reauthorize_with_kms_key`")]
    pub async fn resolve_kms_key(&mut self, key_id: &str) -> Result<(), S3Error> {
        self.reauthorize_with_kms_key(key_id).await
    }

    #[deprecated(note = "renamed to `reauthorize_with_object`")]
    pub async fn resolve_object(&mut self, object: &VersionRecord) -> Result<(), S3Error> {
        self.reauthorize_with_object(object).await
    }

    #[deprecated(note = "renamed to `authorize_adding_to_upload`")]
    pub fn admit_to_upload(&self, upload: &UploadRecord) -> Result<(), S3Error> {
        self.authorize_adding_to_upload(upload)
    }

    #[deprecated(note = "renamed to `authorize_extra_action_on`")]
    pub async fn also(&self, action: &'static str, key: &str) -> Result<(), S3Error> {
        self.authorize_extra_action_on(action, key).await
    }

    #[deprecated(note = "renamed to `authorize_also_if_match`")]
    pub async fn also_if(&self, action: &'static str, key: &str, etag: Option<&str>) -> Result<(), S3Error> {
        self.authorize_also_if_match(action, key, etag).await
    }

    #[deprecated(note = "renamed to `authorize_batch_entry`")]
    pub fn allow(&self, action: &'static str, key: &str, version: &RequestedVersion) -> Result<(), S3Error> {
        self.authorize_batch_entry(action, key, version)
    }

    #[deprecated(note = "renamed to `authorize_read`")]
    pub async fn admit_to_read(&self, key: &str) -> Result<(), S3Error> {
        self.authorize_read(key).await
    }

    #[deprecated(note = "renamed to `authorize_read_version`")]
    pub async fn admit_to_read_version(&self, key: &str, version: &RequestedVersion) -> Result<(), S3Error> {
        self.authorize_read_version(key, version).await
    }

    #[deprecated(note = "renamed to `is_also_allowed`")]
    pub fn may_also(&self, action: &str, object: &VersionRecord) -> bool {
        self.is_also_allowed(action, object)
    }

    #[deprecated(note = "renamed to `is_allowed_on_version`")]
    pub fn may_on(&self, action: &str, key: &str, object: &VersionRecord) -> bool {
        self.is_allowed_on_version(action, key, object)
    }

    #[deprecated(note = "renamed to `check_kms_action_not_denied`")]
    pub fn admit_to_kms_key(&self, action: &str, key_id: &str) -> Result<(), S3Error> {
        self.check_kms_action_not_denied(action, key_id)
    }

    #[deprecated(note = "renamed to `authorize_new_object_acl`")]
    pub async fn admit_acl(&self, requested_acl: &RequestedAcl) -> Result<(), S3Error> {
        self.authorize_new_object_acl(requested_acl).await
    }

    #[deprecated(note = "renamed to `authorize_new_object_tags`")]
    pub async fn admit_tags(&self) -> Result<(), S3Error> {
        self.authorize_new_object_tags().await
    }

    #[deprecated(note = "renamed to `authorize_on_new_object`")]
    pub async fn admit_with_new(&self, action: &'static str) -> Result<(), S3Error> {
        self.authorize_on_new_object(action).await
    }

    #[deprecated(note = "renamed to `require_object_lock`")]
    pub async fn admit_lock(&self) -> Result<(), S3Error> {
        self.require_object_lock().await
    }

    #[deprecated(note = "renamed to `site_id`")]
    pub fn site(&self) -> SiteId {
        self.site_id()
    }

    #[deprecated(note = "renamed to `authorize_reads_covered_by_rules`")]
    pub fn admit_to_replicate(&self, loaded_bucket: &Bucket, configuration: &ReplicationConfig) -> Result<(), S3Error> {
        self.authorize_reads_covered_by_rules(loaded_bucket, configuration)
    }

    #[deprecated(note = "renamed to `authorize_and_approve_destinations`")]
    pub fn admit_destinations(
        &self,
        loaded_bucket: &Bucket,
        old: &ReplicationConfig,
        new: &ReplicationConfig,
    ) -> Result<ReplicationConfig, S3Error> {
        self.authorize_and_approve_destinations(loaded_bucket, old, new)
    }

    #[deprecated(note = "use `authorize_batch_entry_if_match`")]
    pub fn allow_if(
        &self,
        action: &'static str,
        (key, version): (&str, &RequestedVersion),
        etag: Option<&str>,
    ) -> Result<(), S3Error> {
        self.authorize_batch_entry_if_match(action, key, version, etag)
    }

    #[deprecated(note = "renamed to `new_object_owner_and_acl`")]
    pub fn take_in(&self, requested_acl: &RequestedAcl) -> (UserId, Option<Bytes>) {
        self.new_object_owner_and_acl(requested_acl)
    }
}

impl Gateway {
    #[deprecated(note = "renamed to `find_user_with_disabled_flag`")]
    pub async fn user_by_name(&self, name: &str) -> Result<Option<(Caller, bool)>, S3Error> {
        self.find_user_with_disabled_flag(name).await
    }

    #[deprecated(note = "renamed to `lock_bucket_key_check`")]
    pub fn bucket_key_check(&self) -> MutexGuard<'_, BucketKeyCheck> {
        self.lock_bucket_key_check()
    }

    #[deprecated(note = "renamed to `all_master_keys_missing_problem`")]
    pub fn master_key_problem(&self) -> Option<ClusterProblem> {
        self.all_master_keys_missing_problem()
    }

    #[deprecated(note = "renamed to `look_up_display_name`")]
    pub async fn display_name(&self, id: UserId) -> Result<String, S3Error> {
        self.look_up_display_name(id).await
    }

    #[deprecated(note = "renamed to `refresh_users`")]
    pub async fn forget_users(&self) {
        self.refresh_users().await;
    }

    #[deprecated(note = "renamed to `read_directory_entry`")]
    pub async fn directory_entry(&self, pass: AuthorizedPass, name: &str) -> Result<Option<DirectoryEntry>, S3Error> {
        self.read_directory_entry(pass, name).await
    }

    #[deprecated(note = "renamed to `query_root_group`")]
    pub async fn read_root<Q: TypedQuery>(&self, pass: AuthorizedPass, query: Q) -> Result<Q::Response, S3Error> {
        self.query_root_group(pass, query).await
    }

    #[deprecated(note = "renamed to `check_policy_and_seal_secret`")]
    pub fn sealed(&self, command: RootCommand) -> Result<RootCommand, S3Error> {
        self.check_policy_and_seal_secret(command)
    }

    #[deprecated(note = "renamed to `space_cache`")]
    pub fn space(&self) -> &SpaceCache {
        self.space_cache()
    }

    #[deprecated(note = "renamed to `enable_fault_injection`")]
    pub fn allow_faults(&self) {
        self.enable_fault_injection();
    }

    #[deprecated(note = "renamed to `fault_rules`")]
    pub fn faults(&self) -> Option<&FaultRules> {
        self.fault_rules()
    }

    #[deprecated(note = "renamed to `admit_login_attempt`")]
    pub fn count_login(&self, limit_key: impl FnOnce() -> RateLimitKey) -> Result<(), S3Error> {
        self.admit_login_attempt(limit_key)
    }

    #[deprecated(note = "renamed to `own_buckets_setting`")]
    pub fn bucket_creation(&self) -> OwnBucketsSetting {
        self.own_buckets_setting()
    }

    #[deprecated(note = "renamed to `cluster_level`")]
    pub fn level(&self) -> cairn_storage_base::types::ClusterLevel {
        self.cluster_level()
    }

    #[deprecated(note = "renamed to `data_path`")]
    pub fn data(&self) -> &DataPath {
        self.data_path()
    }

    #[deprecated(note = "renamed to `oidc_providers`")]
    pub fn providers(&self) -> &OidcProviderCache {
        self.oidc_providers()
    }

    #[deprecated(note = "renamed to `document_budget`")]
    pub fn documents(&self) -> &DocumentBudget {
        self.document_budget()
    }

    #[deprecated(note = "renamed to `request_limiter`")]
    pub fn rates(&self) -> &RequestRateLimiter {
        self.request_limiter()
    }

    #[deprecated(note = "renamed to `upload_allowances`")]
    pub fn uploads_left(&self) -> &ExpiringCache<u32> {
        self.upload_allowances()
    }

    #[deprecated(note = "renamed to `node_of_disk`")]
    pub fn node_of(&self, disk: DiskId) -> Option<NodeId> {
        self.node_of_disk(disk)
    }

    #[deprecated(note = "renamed to `revoked_logins`")]
    pub fn logged_out(&self) -> &RevokedLogins {
        self.revoked_logins()
    }

    #[deprecated(note = "renamed to `flush_access_logs`")]
    pub async fn finish_access_logs(&self, timeout: Duration) {
        self.flush_access_logs(timeout).await;
    }

    #[deprecated(note = "renamed to `find_access_key`")]
    pub async fn user_by_access_key(&self, access_key: &str) -> Result<Option<Arc<CachedAccessKey>>, S3Error> {
        self.find_access_key(access_key).await
    }

    #[deprecated(note = "renamed to `refresh_and_find_deleted_users`")]
    pub async fn gone(&self, ids: impl Iterator<Item = UserId>) -> Result<Vec<UserId>, S3Error> {
        self.refresh_and_find_deleted_users(ids).await
    }

    #[deprecated(note = "renamed to `check_grantees_exist`")]
    pub async fn check_grantees(&self, acl: &Acl) -> Result<(), S3Error> {
        self.check_grantees_exist(acl).await
    }

    #[deprecated(note = "renamed to `lacks_all_user_master_keys`")]
    pub fn is_locked_out(&self) -> bool {
        self.lacks_all_user_master_keys()
    }

    #[deprecated(note = "renamed to `cached_bucket`")]
    pub fn known_bucket(&self, name: &str) -> Option<Arc<Bucket>> {
        self.cached_bucket(name)
    }

    #[deprecated(note = "renamed to `invalidate_bucket`")]
    pub fn forget_bucket(&self, name: &str) {
        self.invalidate_bucket(name);
    }

    #[deprecated(note = "renamed to `missing_master_key_problems`")]
    pub fn missing_master_keys(&self) -> Vec<ClusterProblem> {
        self.missing_master_key_problems()
    }

    #[deprecated(note = "renamed to `find_status_credentials`")]
    pub fn configured_root(&self, access_key: &str) -> Option<Arc<CachedAccessKey>> {
        self.find_status_credentials(access_key)
    }

    #[deprecated(note = "use `query_audit_log`")]
    pub async fn search_audit_log(
        &self,
        pass: AuthorizedPass,
        (before, limit): (Option<AuditCursor>, usize),
        is_wanted: impl Fn(&serde_json::Value) -> bool + Send + 'static,
    ) -> io::Result<AuditSearchPage> {
        self.query_audit_log(pass, before, limit, is_wanted).await
    }
}

impl AccessLogBuffer {
    #[deprecated(note = "renamed to `mark_enabled`")]
    pub fn want(&self) {
        self.mark_enabled();
    }

    #[deprecated(note = "renamed to `is_enabled`")]
    pub fn are_wanted(&self) -> bool {
        self.is_enabled()
    }

    #[deprecated(note = "renamed to `buffer_or_drop_line`")]
    pub fn push(
        &self,
        gateway: &Gateway,
        put_object: PutLogObjectFn,
        bucket: &Arc<Bucket>,
        logging: &LoggingConfiguration,
        at_ms: u64,
        line: &[u8],
    ) {
        self.buffer_or_drop_line(gateway, put_object, bucket, logging, at_ms, line);
    }

    #[deprecated(note = "renamed to `flush`")]
    pub async fn finish(&self, gateway: &Gateway, flush_timeout: Duration) {
        self.flush(gateway, flush_timeout).await;
    }
}

impl AuditLog {
    #[deprecated(note = "renamed to `shut_down`")]
    pub async fn finish(&self, flush_timeout: Duration) {
        self.shut_down(flush_timeout).await;
    }

    #[deprecated(note = "renamed to `begin_trail`")]
    pub fn begin(
        &self,
        request_id: &str,
        (peer, headers): (Option<RemotePeer>, &HeaderMap),
        trusted_proxies: &[IpNetwork],
    ) -> AuditTrail {
        self.begin_trail(request_id, peer, headers, trusted_proxies)
    }

    #[deprecated(note = "renamed to `begin_trail_even_without_log`")]
    pub fn begin_traced(
        &self,
        request_id: &str,
        (peer, headers): (Option<RemotePeer>, &HeaderMap),
        trusted_proxies: &[IpNetwork],
    ) -> AuditTrail {
        self.begin_trail_even_without_log(request_id, peer, headers, trusted_proxies)
    }
}

impl AuditSubject {
    #[deprecated(note = "renamed to `field_name`")]
    pub fn field(self) -> &'static str {
        self.field_name()
    }
}

impl AuditTrail {
    #[deprecated(note = "renamed to `record_rejected_credentials`")]
    pub fn record_rejection(&self, caller: RejectedCaller, cause: String) {
        self.record_rejected_credentials(caller, cause);
    }

    #[deprecated(note = "renamed to `record_iam_subjects`")]
    pub fn iam_parameters(&self, params: &RequestParams) {
        self.record_iam_subjects(params);
    }

    #[deprecated(note = "renamed to `record_command_subjects`")]
    pub fn command(&self, table: &UserTable, command: &RootCommand) {
        self.record_command_subjects(table, command);
    }

    #[deprecated(note = "renamed to `record_key_and_owner`")]
    pub fn existing_key(&self, table: &UserTable, access_key: &str) {
        self.record_key_and_owner(table, access_key);
    }

    #[deprecated(note = "renamed to `record_target`")]
    pub fn about(&self, method: &Method, target: &RequestTarget) {
        self.record_target(method, target);
    }

    #[deprecated(note = "renamed to `record_bucket_and_key`")]
    pub fn place(&self, bucket: &str, key: &str) {
        self.record_bucket_and_key(bucket, key);
    }

    #[deprecated(note = "renamed to `record_subject`")]
    pub fn subject(&self, subject: AuditSubject, name: &str) {
        self.record_subject(subject, name);
    }

    #[deprecated(note = "renamed to `record_operation`")]
    pub fn operation(&self, operation: &'static str) {
        self.record_operation(operation);
    }

    #[deprecated(note = "renamed to `record_access_key`")]
    pub fn claimed(&self, access_key: &str) {
        self.record_access_key(access_key);
    }

    #[deprecated(note = "renamed to `record_existing_key_in_path`")]
    pub fn path_has_existing_key(&self, access_key: &str) {
        self.record_existing_key_in_path(access_key);
    }

    #[deprecated(note = "renamed to `record_certificate`")]
    pub fn certified(&self, fingerprint: &str) {
        self.record_certificate(fingerprint);
    }

    #[deprecated(note = "renamed to `record_caller`")]
    pub fn signed_by(&self, caller: &CallerIdentity) {
        self.record_caller(caller);
    }

    #[deprecated(note = "renamed to `enable_access_log_notes`")]
    pub fn watch(&mut self) -> Arc<Mutex<AccessLogNotes>> {
        self.enable_access_log_notes()
    }

    #[deprecated(note = "renamed to `record_copy_source_len`")]
    pub fn source_opened(&self, len: u64) {
        self.record_copy_source_len(len);
    }

    #[deprecated(note = "renamed to `record_error`")]
    pub fn failed(&self, code: Code) {
        self.record_error(code);
    }

    #[deprecated(note = "renamed to `record_version_id`")]
    pub fn version(&self, version: Option<&HeaderValue>) {
        self.record_version_id(version);
    }

    #[deprecated(note = "renamed to `record_response`")]
    pub fn ended(&self, summary: &ResponseSummary) {
        self.record_response(summary);
    }

    #[deprecated(note = "renamed to `log_deleted_key`")]
    pub fn key(&self, key: &str, version: Option<&str>, outcome: Result<(), Code>) {
        self.log_deleted_key(key, version, outcome);
    }

    #[deprecated(note = "renamed to `log_changed_key`")]
    pub fn changed_key(&self, action: &str, key: &str, outcome: Result<(), Code>) {
        self.log_changed_key(action, key, outcome);
    }

    #[deprecated(note = "renamed to `for_additional_operation`")]
    pub fn further(&self) -> Self {
        self.for_additional_operation()
    }

    #[deprecated(note = "renamed to `record_page_error`")]
    pub fn failed_on_page(&self, error: &S3Error) {
        self.record_page_error(error);
    }

    #[deprecated(note = "renamed to `to_traced_request`")]
    pub fn for_trace(&self) -> Option<TracedRequest> {
        self.to_traced_request()
    }

    #[deprecated(note = "renamed to `suppress_line`")]
    pub fn forget(&self) {
        self.suppress_line();
    }
}

impl AuthorizedPass {
    #[deprecated(note = "renamed to `reauthorize_with_location`")]
    pub fn with_location(
        self,
        gateway: &Gateway,
        request: &GatewayRequest,
        tags: &TagSet,
        location: Option<&str>,
    ) -> Result<Self, S3Error> {
        self.reauthorize_with_location(gateway, request, tags, location)
    }
}

impl Bucket {
    #[deprecated(note = "renamed to `check_acl_may_be_set`")]
    pub fn check_acl(&self, requested_acl: &RequestedAcl) -> Result<(), S3Error> {
        self.check_acl_may_be_set(requested_acl)
    }

    #[deprecated(note = "renamed to `new_object_owner_and_acl`")]
    pub fn take_in(&self, writer: UserId, requested_acl: &RequestedAcl) -> (UserId, Option<Bytes>) {
        self.new_object_owner_and_acl(writer, requested_acl)
    }

    #[deprecated(note = "renamed to `check_object_lock_enabled`")]
    pub fn check_lockable(&self) -> Result<(), S3Error> {
        self.check_object_lock_enabled()
    }

    #[deprecated(note = "renamed to `check_stored_acl_not_blocked`")]
    pub fn check_kept_acl(&self, acl: &Acl) -> Result<(), S3Error> {
        self.check_stored_acl_not_blocked(acl)
    }

    #[deprecated(note = "renamed to `is_from_generation`")]
    pub fn is_of(&self, generation: GenerationStamp) -> bool {
        self.is_from_generation(generation)
    }

    #[deprecated(note = "renamed to `memory_kib`")]
    pub fn weight(&self) -> usize {
        self.memory_kib()
    }
}

impl BucketEncryption {
    #[deprecated(note = "renamed to `to_xml`")]
    pub fn write(&self) -> XmlDocument {
        self.to_xml()
    }
}

impl CachedAccessKey {
    #[deprecated(note = "renamed to `for_session`")]
    pub fn of_session(caller: Caller, secret_key: String, expires_ms: u64) -> Self {
        Self::for_session(caller, secret_key, expires_ms)
    }

    #[deprecated(note = "renamed to `unseal_secret_key`")]
    pub fn secret_key(&self, keyring: &Keyring, access_key: &str) -> Result<&str, S3Error> {
        self.unseal_secret_key(keyring, access_key)
    }
}

impl CallerIdentity {
    #[deprecated(note = "renamed to `for_simulation`")]
    pub fn stand_in(arn: &str) -> Self {
        Self::for_simulation(arn)
    }

    #[deprecated(note = "renamed to `with_session`")]
    pub fn in_session(&self, session: CallerSession) -> Self {
        self.with_session(session)
    }

    #[deprecated(note = "renamed to `new_guest`")]
    pub fn guest(
        root: &Self,
        id: UserId,
        (arn, user_id): (String, String),
        rights: IdentityPolicies,
        session: CallerSession,
    ) -> Self {
        Self::new_guest(root, id, arn, user_id, rights, session)
    }

    #[deprecated(note = "renamed to `to_federated_user`")]
    pub fn federated(&self, (arn, federated_id): (String, String), session: CallerSession) -> Self {
        self.to_federated_user(arn, federated_id, session)
    }

    #[deprecated(note = "renamed to `with_tags`")]
    pub fn tagged(self, tags: &[(String, String)]) -> Self {
        self.with_tags(tags)
    }

    #[deprecated(note = "renamed to `own_buckets_need_policy`")]
    pub fn needs_policy(&self) -> bool {
        self.own_buckets_need_policy()
    }

    #[deprecated(note = "renamed to `with_credentials`")]
    pub fn with_signer(&self, credentials: Option<SignerCredentials>) -> Caller {
        self.with_credentials(credentials)
    }

    #[deprecated(note = "renamed to `credentials`")]
    pub fn signer(&self) -> Option<&SignerCredentials> {
        self.credentials()
    }

    #[deprecated(note = "renamed to `aws_userid`")]
    pub fn user_id(&self) -> &str {
        self.aws_userid()
    }

    #[deprecated(note = "renamed to `from_user`")]
    pub fn of_user(user: &UserRecord, details: &EntityDetails) -> Self {
        Self::from_user(user, details)
    }
}

impl CustomerKey {
    #[deprecated(note = "renamed to `from_copy_source_headers`")]
    pub fn of_source(headers: &HeaderMap, is_confidential: impl FnOnce() -> bool) -> Result<Option<Self>, S3Error> {
        Self::from_copy_source_headers(headers, is_confidential)
    }
}

impl FaultRules {
    #[deprecated(note = "renamed to `remove_one_or_all`")]
    pub fn remove(&self, id: Option<u64>) -> usize {
        self.remove_one_or_all(id)
    }

    #[deprecated(note = "renamed to `match_and_count_hit`")]
    pub fn hit(&self, operation: Operation, bucket: &str, key: &str) -> Option<InjectedFault> {
        self.match_and_count_hit(operation, bucket, key)
    }
}

impl GatewayRequest {
    #[deprecated(note = "renamed to `read_verified_body`")]
    pub async fn read_document(&mut self, gateway: &Gateway) -> Result<RequestDocument, S3Error> {
        self.read_verified_body(gateway).await
    }

    #[deprecated(note = "renamed to `new_internal`")]
    pub fn unsigned(caller: Caller, method: Method, headers: HeaderMap, body: Body) -> Self {
        Self::new_internal(caller, method, headers, body)
    }
}

impl IdentityPolicies {
    #[deprecated(note = "renamed to `restricted_by_key`")]
    pub fn narrowed_by(&self, key: &AccessKey) -> Self {
        self.restricted_by_key(key)
    }

    #[deprecated(note = "renamed to `restricted_by_policies`")]
    pub fn narrowed(&self, inline: Option<&str>, managed: Vec<Arc<Policy>>, name: &str) -> Self {
        self.restricted_by_policies(inline, managed, name)
    }
}

impl KeyService {
    #[deprecated(note = "renamed to `for_vault`")]
    pub fn vault(url: &str, token: VaultTokenSource, trusted: Option<&[u8]>) -> io::Result<Self> {
        Self::for_vault(url, token, trusted)
    }

    #[deprecated(note = "renamed to `for_kes`")]
    pub fn kes(url: &str, identity: &[u8], trusted: Option<&[u8]>) -> io::Result<Self> {
        Self::for_kes(url, identity, trusted)
    }

    #[deprecated(note = "renamed to `generate_or_reuse_sealing_key`")]
    pub async fn generate(&self, key_id: &str, bucket: Option<BucketId>) -> Result<SealingKey, S3Error> {
        self.generate_or_reuse_sealing_key(key_id, bucket).await
    }

    #[deprecated(note = "renamed to `unwrap_key`")]
    pub async fn open(&self, key_id: &str, wrapped: &str, is_bucket_key: bool) -> Result<Keyring, S3Error> {
        self.unwrap_key(key_id, wrapped, is_bucket_key).await
    }
}

impl KmsKeys {
    #[deprecated(note = "renamed to `find_file_key`")]
    pub fn find(&self, id: &str) -> Option<&Keyring> {
        self.find_file_key(id)
    }

    #[deprecated(note = "renamed to `default_key_name`")]
    pub fn first(&self) -> Option<&str> {
        self.default_key_name()
    }
}

impl ListenerRegistry {
    #[deprecated(note = "renamed to `register`")]
    pub fn add(&self, user: UserId) -> Result<(), S3Error> {
        self.register(user)
    }

    #[deprecated(note = "renamed to `unregister`")]
    pub fn remove(&self, user: UserId) {
        self.unregister(user);
    }
}

impl LoggingConfiguration {
    #[deprecated(note = "renamed to `log_object_acl`")]
    pub fn acl(&self, owner: UserId) -> Option<Acl> {
        self.log_object_acl(owner)
    }

    #[deprecated(note = "renamed to `to_xml`")]
    pub fn write(logging: Option<&Self>) -> XmlDocument {
        Self::to_xml(logging)
    }

    #[deprecated(note = "renamed to `partition_day`")]
    pub fn day(&self, at_ms: u64) -> Option<u64> {
        self.partition_day(at_ms)
    }

    #[deprecated(note = "renamed to `log_object_key`")]
    pub fn key(&self, source: &DirectoryEntry, day: Option<u64>, now_ms: u64, unique_suffix: &str) -> String {
        self.log_object_key(source, day, now_ms, unique_suffix)
    }
}

impl ObjectGrants {
    #[deprecated(note = "renamed to `set_or_remove`")]
    pub fn set(&mut self, user: UserId, scope: GrantScope<'_>, grant: Option<ObjectGrant>) -> bool {
        self.set_or_remove(user, scope, grant)
    }

    #[deprecated(note = "renamed to `list_unexpired`")]
    pub fn list(
        &self,
        now_ms: UnixMillis,
        user: Option<UserId>,
        scope: Option<GrantScope<'_>>,
    ) -> Vec<(UserId, GrantScope<'_>, ObjectGrant)> {
        self.list_unexpired(now_ms, user, scope)
    }

    #[deprecated(note = "renamed to `allows_on_any_key`")]
    pub fn could_allow(&self, user: UserId, action: &str, now_ms: UnixMillis) -> bool {
        self.allows_on_any_key(user, action, now_ms)
    }

    #[deprecated(note = "renamed to `is_within_limit`")]
    pub fn has_room(&self) -> bool {
        self.is_within_limit()
    }

    #[deprecated(note = "renamed to `describe_limits`")]
    pub fn limits() -> String {
        Self::describe_limits()
    }

    #[deprecated(note = "renamed to `prune`")]
    pub fn tidy(&mut self, now_ms: UnixMillis, deleted_users: &[UserId]) {
        self.prune(now_ms, deleted_users);
    }

    #[deprecated(note = "renamed to `find_allowing`")]
    pub fn find(&self, user: UserId, action: &str, key: &str, now_ms: UnixMillis) -> Option<GrantScope<'_>> {
        self.find_allowing(user, action, key, now_ms)
    }
}

impl OidcProviderCache {
    #[deprecated(note = "renamed to `find_for_token`")]
    pub async fn of_token(
        &self,
        users: &UserCache,
        networks: &[IpNetwork],
        token: &str,
    ) -> Result<OidcClient, S3Error> {
        self.find_for_token(users, networks, token).await
    }
}

impl PolicyLibrary {
    #[deprecated(note = "renamed to `policies_for_user`")]
    pub fn rights(&self, user: UserId, rights: Option<&UserRights>) -> IdentityPolicies {
        self.policies_for_user(user, rights)
    }

    #[deprecated(note = "renamed to `policies_for_guest`")]
    pub fn rights_of(&self, attached: &[String], inline: &[(String, String)]) -> IdentityPolicies {
        self.policies_for_guest(attached, inline)
    }

    #[deprecated(note = "renamed to `build_role`")]
    pub fn role(&self, role: &record::IamRole, details: &EntityDetails) -> CachedRole {
        self.build_role(role, details)
    }

    #[deprecated(note = "renamed to `has_policy`")]
    pub fn has(&self, name: &str) -> bool {
        self.has_policy(name)
    }
}

impl PolicySimulation {
    #[deprecated(note = "renamed to `simulate_action`")]
    pub fn judge(&self, caller: &CallerIdentity, action: &str, key: &str) -> ExplainedDecision {
        self.simulate_action(caller, action, key)
    }
}

impl ReplicationTargets {
    #[deprecated(note = "renamed to `allows_bucket`")]
    pub fn allows(&self, target: &str, bucket: &str) -> bool {
        self.allows_bucket(target, bucket)
    }

    #[deprecated(note = "renamed to `lists_bucket_by_name`")]
    pub fn names(&self, target: &str, bucket: &str) -> bool {
        self.lists_bucket_by_name(target, bucket)
    }

    #[deprecated(note = "renamed to `is_destination_approved`")]
    pub fn approves(
        &self,
        bucket: &BucketRecord,
        is_owned_by_root: bool,
        rules: &ReplicationConfig,
        destination: &ReplicationDestination,
    ) -> bool {
        self.is_destination_approved(bucket, is_owned_by_root, rules, destination)
    }

    #[deprecated(note = "renamed to `names_usable_by`")]
    pub fn usable_by(&self, bucket: &str) -> Vec<&str> {
        self.names_usable_by(bucket)
    }

    #[deprecated(note = "renamed to `wake_sender`")]
    pub fn wake(&self, group: GroupId) {
        self.wake_sender(group);
    }

    #[deprecated(note = "renamed to `queue_notifier`")]
    pub fn signal(&self, group: GroupId) -> Arc<Notify> {
        self.queue_notifier(group)
    }
}

impl RequestRateLimiter {
    #[deprecated(note = "renamed to `with_interval`")]
    pub fn every(interval: Duration, burst_size: u32) -> Self {
        Self::with_interval(interval, burst_size)
    }

    #[deprecated(note = "renamed to `try_admit`")]
    pub fn take(&self, now: Instant, limit_key: impl FnOnce() -> RateLimitKey) -> Result<(), Duration> {
        self.try_admit(now, limit_key)
    }

    #[deprecated(note = "renamed to `try_admit_retry`")]
    pub fn take_for_retry(&self, now: Instant, limit_key: impl FnOnce() -> RateLimitKey) -> Result<(), Duration> {
        self.try_admit_retry(now, limit_key)
    }
}

impl RevokedLogins {
    #[deprecated(note = "renamed to `revoke`")]
    pub fn record(&self, user: UserId, login: LoginId, now_ms: UnixMillis) {
        self.revoke(user, login, now_ms);
    }

    #[deprecated(note = "renamed to `is_revoked`")]
    pub fn contains(&self, user: UserId, login: LoginId) -> bool {
        self.is_revoked(user, login)
    }
}

impl SealingKey {
    #[deprecated(note = "renamed to `seal_data_key`")]
    pub fn seal(&self, key_kind: &SealingKeyKind, data_key: &DataKey) -> Result<Bytes, S3Error> {
        self.seal_data_key(key_kind, data_key)
    }
}

impl SealingKeyKind {
    #[deprecated(note = "renamed to `uses_kms_bucket_key`")]
    pub fn is_bucket_key(&self) -> bool {
        self.uses_kms_bucket_key()
    }

    #[deprecated(note = "renamed to `kms_key_id`")]
    pub fn named(&self) -> Option<&str> {
        self.kms_key_id()
    }

    #[deprecated(note = "renamed to `associated_data`")]
    pub fn purpose(&self) -> String {
        self.associated_data()
    }

    #[deprecated(note = "renamed to `has_md5_etag`")]
    pub fn tells_md5(&self) -> bool {
        self.has_md5_etag()
    }
}

impl ServerErrorMonitor {
    #[deprecated(note = "renamed to `record_success`")]
    pub fn count_success(&self, kind: ReadOrWrite) {
        self.record_success(kind);
    }

    #[deprecated(note = "renamed to `record_failure`")]
    pub fn count_failure(&self, kind: ReadOrWrite, cause: &str) {
        self.record_failure(kind, cause);
    }
}

impl TraceSubscription {
    #[deprecated(note = "renamed to `receive_batch`")]
    pub async fn receive(&mut self) -> Vec<Arc<TracedRequest>> {
        self.receive_batch().await
    }

    #[deprecated(note = "renamed to `take_lost_count`")]
    pub fn take_lost(&self) -> u64 {
        self.take_lost_count()
    }
}

impl UserCache {
    #[deprecated(note = "renamed to `find_user_and_disabled_flag`")]
    pub async fn find_by_name(&self, name: &str) -> Result<Option<(Caller, bool)>, S3Error> {
        self.find_user_and_disabled_flag(name).await
    }

    #[deprecated(note = "renamed to `find_unexpired_key_or_refresh`")]
    pub async fn find(&self, access_key: &str) -> Result<Option<Arc<CachedAccessKey>>, S3Error> {
        self.find_unexpired_key_or_refresh(access_key).await
    }

    #[deprecated(note = "renamed to `look_up_root_user`")]
    pub async fn root(&self) -> Result<Caller, S3Error> {
        self.look_up_root_user().await
    }

    #[deprecated(note = "renamed to `find_role`")]
    pub async fn role(&self, name: &str) -> Result<Option<Arc<CachedRole>>, S3Error> {
        self.find_role(name).await
    }

    #[deprecated(note = "renamed to `find_oidc_provider_or_refresh`")]
    pub async fn provider(&self, name: &str) -> Result<Option<Arc<OidcProvider>>, S3Error> {
        self.find_oidc_provider_or_refresh(name).await
    }

    #[deprecated(note = "renamed to `find_all_policies_or_refresh`")]
    pub async fn policies(&self, arns: &[String]) -> Result<Option<Vec<Arc<Policy>>>, S3Error> {
        self.find_all_policies_or_refresh(arns).await
    }

    #[deprecated(note = "renamed to `resolve_named_policies`")]
    pub async fn rights_of(&self, policies: &[String]) -> Result<(IdentityPolicies, Vec<String>), S3Error> {
        self.resolve_named_policies(policies).await
    }
}

impl<'a> GrantScope<'a> {
    #[deprecated(note = "renamed to `parse`")]
    pub fn named(name: &'a str) -> Self {
        Self::parse(name)
    }

    #[deprecated(note = "renamed to `key_or_prefix`")]
    pub fn text(self) -> &'a str {
        self.key_or_prefix()
    }
}

impl SpaceCache {
    #[deprecated(note = "renamed to `get_or_measure`")]
    pub fn measurement(&self, client: &Client) -> BoxFuture<'static, SpaceMeasurement> {
        self.get_or_measure(client)
    }
}

impl<V: Clone> ExpiringCache<V> {
    #[deprecated(note = "renamed to `get_unexpired`")]
    pub fn get(&self, name: &str) -> Option<V> {
        self.get_unexpired(name)
    }
}
