//! Authorized access to a bucket's metadata group.
//!
//! A request is first authorized against the cached bucket. Every query response and every command carries the epoch of
//! the bucket's settings. If that epoch differs from the epoch used for authorization, the request is authorized again
//! before the caller sees the response, and a command has no effect. A policy thus applies on every gateway as soon as
//! it is stored.

mod commands;
mod conditions;
mod deferred;
mod extra_actions;
mod later_tags;
mod new_object;
mod purpose;
mod replicate;
mod requirements;
mod scope;

use std::sync::Arc;
use std::time::Instant;

use cairn_gateway_policy::ConditionContext;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_api::meta::{Query, QueryResponse, TypedQuery};
use cairn_storage_base::types::{BucketId, UserId};
use parking_lot::Mutex;

use self::conditions::RequestConditions;
pub(super) use self::purpose::{AccessPurpose, HistoryView};
use self::requirements::AddedRequirements;
pub(super) use self::scope::AccessScope;
use super::AuthorizedPass;
use super::anonymous::{MAX_BUCKET_NAME_LEN, load_bucket_caching_absence};
use super::evaluation::{self, ActionVerdict};
use super::request_context::AuthorizationContext;
use super::responses::{object_in_response, settings_epoch_in};
use crate::bucket::Bucket;
use crate::gateway::Gateway;
use crate::identity::Caller;

/// Maximum attempts for a query or command while the bucket's settings keep changing.
const MAX_SETTINGS_ATTEMPTS: usize = 5;

const LIST_BUCKET: &str = "s3:ListBucket";

/// Proof that a caller is authorized for a bucket and object key, and the handle for querying and changing that bucket.
///
/// Other code gets one from the functions of [`gate`](super), which authorize a request:
///
/// ```
/// use cairn_gateway_core::{gate, gate::BucketAccess, gateway::Gateway, request::GatewayRequest};
///
/// async fn operation(gateway: &Gateway, request: &GatewayRequest) {
///     let access: BucketAccess = gate::authorize_grants_request(gateway, request, "bucket").await.unwrap();
///     let _ = access.bucket_name();
/// }
/// ```
///
/// It cannot construct one, not even from another:
///
/// ```compile_fail,E0451
/// use cairn_gateway_core::{gate, gate::BucketAccess, gateway::Gateway, request::GatewayRequest};
///
/// async fn operation(gateway: &Gateway, request: &GatewayRequest) {
///     let access: BucketAccess = gate::authorize_grants_request(gateway, request, "bucket").await.unwrap();
///     let _ = BucketAccess { gateway: gateway.clone(), ..access };
/// }
/// ```
///
/// Nor can it call the constructor, which takes the actions to authorize from its caller:
///
/// ```compile_fail,E0624
/// use cairn_gateway_core::{gate, gate::BucketAccess, gateway::Gateway, request::GatewayRequest};
///
/// async fn operation(gateway: &Gateway, request: &GatewayRequest) {
///     let access: BucketAccess = gate::authorize_grants_request(gateway, request, "bucket").await.unwrap();
///     let _ = BucketAccess::load_and_authorize;
/// }
/// ```
pub struct BucketAccess {
    gateway: Gateway,
    caller: Caller,
    scope: AccessScope,
    requirements: Mutex<AddedRequirements>,
    conditions: RequestConditions,
    bucket_state: AuthorizedBucket,
    /// The later tags of the view's object that was read last, if a policy tests tags.
    later_tags: Mutex<Vec<TagSet>>,
}

/// The states of a bucket against which a request was authorized.
struct AuthorizedBucket {
    first: Arc<Bucket>,
    latest: Mutex<Arc<Bucket>>,
}

impl BucketAccess {
    /// Looks up the bucket and authorizes the caller for `scope`. The cache may be stale, so a denial is confirmed
    /// against the metadata groups, and the cache is bypassed if the request has `x-amz-expected-bucket-owner`.
    pub(super) async fn load_and_authorize(
        gateway: &Gateway,
        caller: &Caller,
        mut request_context: AuthorizationContext,
        mut scope: AccessScope,
    ) -> Result<Self, S3Error> {
        request_context.check_value_lengths()?;
        if scope.bucket_name.len() > MAX_BUCKET_NAME_LEN {
            return Err(no_such_bucket(&scope.bucket_name));
        }
        if let Some(cached) = gateway.cached_bucket(&scope.bucket_name).filter(|_| scope.expected_owner.is_none()) {
            let access = Self::new_unchecked(gateway, caller, request_context, scope, &cached);
            let result = access.authorize_all_requirements(&cached);
            // Anonymous denials reload the bucket at most once per second, which is enough to notice new public access.
            let is_denial_final = || caller.is_anonymous() && !gateway.admit_anonymous_reload() && cached.is_fresh();
            if result.is_ok() || is_denial_final() {
                return result.map(|()| access);
            }
            request_context = access.conditions.into_request_context();
            scope = access.scope;
        } else if caller.is_anonymous() && !gateway.admit_anonymous_lookup(&scope.bucket_name)? {
            return Err(Code::SlowDown.into());
        }
        // This function boxes its rare paths. Otherwise they would enlarge every request's future, which is copied.
        let bucket = match caller.is_anonymous() {
            true => Box::pin(load_bucket_caching_absence(gateway, &scope.bucket_name)).await?,
            false => Box::pin(Bucket::load_by_name(gateway, &scope.bucket_name)).await?,
        };
        let access = Self::new_unchecked(gateway, caller, request_context, scope, &bucket);
        access.authorize_all_requirements(&bucket)?;
        Ok(access)
    }

    /// The result must pass [`Self::authorize_all_requirements`] before it leaves this module.
    fn new_unchecked(
        gateway: &Gateway,
        caller: &Caller,
        request_context: AuthorizationContext,
        scope: AccessScope,
        bucket: &Arc<Bucket>,
    ) -> Self {
        Self {
            gateway: gateway.clone(),
            caller: caller.clone(),
            scope,
            requirements: Mutex::default(),
            conditions: RequestConditions::new(request_context),
            bucket_state: AuthorizedBucket { first: bucket.clone(), latest: Mutex::new(bucket.clone()) },
            later_tags: Mutex::default(),
        }
    }

    /// Reloads the bucket from the metadata groups and authorizes the request against it.
    ///
    /// # Errors
    /// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
    pub async fn load_by_name_and_authorize(&self) -> Result<Arc<Bucket>, S3Error> {
        let bucket = Box::pin(Bucket::load_by_name(&self.gateway, &self.scope.bucket_name)).await?;
        self.authorize_all_requirements(&bucket)?;
        Ok(bucket)
    }

    #[inline]
    pub fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    #[inline]
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The bucket as the request names it, which may be a view.
    #[inline]
    pub fn bucket_name(&self) -> &str {
        self.history_view().map_or(&self.scope.bucket_name, |view| &view.name)
    }

    /// The object key. Empty for a request on the bucket itself.
    #[inline]
    pub fn key(&self) -> &str {
        &self.scope.key
    }

    /// Returns the bucket's entry in the root group's bucket directory, which names the metadata group that holds the
    /// bucket. The entry may come from the cache, so only that group can confirm that the bucket still exists.
    #[inline]
    pub fn directory_entry(&self) -> &DirectoryEntry {
        &self.bucket_state.first.entry
    }

    /// The bucket's owner, as last loaded. By default this user also owns the objects written to the bucket.
    #[inline]
    pub fn bucket_owner(&self) -> UserId {
        self.loaded_bucket().entry.owner
    }

    /// The object version that the request addresses.
    #[inline]
    pub fn requested_version(&self) -> &RequestedVersion {
        self.request_context().version()
    }

    /// Whether the request was safe from eavesdropping in transit.
    #[inline]
    pub fn is_transport_confidential(&self) -> bool {
        self.request_context().is_transport_confidential(&self.gateway.settings().trusted_proxies)
    }

    /// Returns the proof of authorization that is needed to send the root group requests about this bucket.
    #[inline]
    pub fn authorized_pass(&self) -> AuthorizedPass {
        AuthorizedPass(())
    }

    pub(super) fn request_context(&self) -> &AuthorizationContext {
        self.conditions.request_context()
    }

    /// Returns the error for a missing object: `no_such_key` if the caller may list the bucket, else `AccessDenied`.
    pub async fn no_such_key_or_access_denied(&self, no_such_key: S3Error) -> S3Error {
        // Evaluate as a listing whose prefix is this key.
        let request_context = self.request_context().for_listing_prefix(&self.scope.key);
        let context = request_context.condition_values(self.gateway.settings());
        let may_list = |bucket: &Bucket| {
            evaluation::authorize_on_bucket(&self.caller, LIST_BUCKET, bucket, "", || &context, None)
                == ActionVerdict::Allowed
        };
        if may_list(&self.loaded_bucket()) {
            return no_such_key;
        }
        match self.refresh_bucket().await {
            Ok(bucket) if may_list(&bucket) => no_such_key,
            Ok(_) => Code::AccessDenied.into(),
            Err(error) => error,
        }
    }

    /// Queries the bucket's metadata group. The cached bucket is only a hint: if the group does not know the bucket's
    /// id, the name is resolved again in the root group and the request is reauthorized. `NoSuchBucket` is returned
    /// only after that.
    pub async fn query_bucket_group<Q: TypedQuery>(
        &self,
        query: impl Fn(BucketId) -> Q,
    ) -> Result<(Arc<DirectoryEntry>, Q::Response), S3Error> {
        let query = move |bucket| query(bucket).encode();
        for _ in 0..MAX_SETTINGS_ATTEMPTS {
            let cached = self.loaded_bucket();
            let Bucket { entry, epoch, .. } = &*cached;
            let response = match self.history_view() {
                None => self.gateway.client(self.authorized_pass()).read(entry.group, query(entry.id)).await?,
                Some(view) => Box::pin(self.query_view(view, entry.group, query(entry.id))).await?,
            };
            match settings_epoch_in(&response) {
                Some(None) => {
                    self.resolve_bucket_again(&cached).await?;
                    continue;
                }
                // Authorization must use the same bucket and settings epoch as the response.
                Some(response_epoch) if response_epoch != *epoch => {
                    let reloaded = self.update_settings_and_reauthorize(&cached).await?;
                    if (reloaded.entry.id, reloaded.epoch) != (entry.id, response_epoch) {
                        continue;
                    }
                }
                _ => {}
            }
            if let QueryResponse::History(response) = &response {
                self.check_history_response(response)?;
            }
            let latest = self.loaded_bucket();
            if (latest.ownership.enables_acls()
                || self.is_history_view()
                || evaluation::uses_existing_tags(&self.caller, &latest))
                && let Some((key, object)) = object_in_response(&response, &query(entry.id))
            {
                self.authorize_object(&latest, key, object)?;
                if let Some(view) =
                    self.history_view().filter(|_| evaluation::uses_existing_tags(&self.caller, &latest))
                {
                    Box::pin(self.load_and_authorize_later_tags(&latest, &view.point, key, object)).await?;
                }
            }
            return Ok((cached.entry.clone(), Q::decode(response)?));
        }
        Err(Code::OperationAborted.into())
    }

    /// Returns the bucket with its current settings, confirmed by its metadata group.
    pub async fn refresh_bucket(&self) -> Result<Arc<Bucket>, S3Error> {
        let requested_at = Instant::now();
        self.query_bucket_group(|bucket| Query::Bucket { bucket }).await?;
        let bucket = self.loaded_bucket();
        bucket.mark_confirmed(requested_at);
        Ok(bucket)
    }

    /// Marks the extra actions allowed so far as carried out, so that a change of the bucket's settings does not
    /// cause them to be authorized again.
    pub fn clear_extra_actions(&self) {
        self.requirements.lock().extra_actions.clear();
    }

    /// Returns the bucket and its settings as last loaded.
    #[inline]
    pub fn loaded_bucket(&self) -> Arc<Bucket> {
        self.bucket_state.latest.lock().clone()
    }

    /// Resolves the bucket's name again after its metadata group reported an unknown bucket.
    async fn resolve_bucket_again(&self, cached: &Bucket) -> Result<(), S3Error> {
        self.gateway.invalidate_bucket(&self.scope.bucket_name);
        let reloaded = self.load_by_name_and_authorize().await?;
        if reloaded.entry.id == cached.entry.id {
            // It is being deleted.
            return Err(no_such_bucket(self.bucket_name()));
        }
        *self.bucket_state.latest.lock() = reloaded;
        Ok(())
    }

    /// Reloads the bucket's settings and reauthorizes the request, after the metadata group reported a different
    /// settings epoch.
    async fn update_settings_and_reauthorize(&self, cached: &Bucket) -> Result<Arc<Bucket>, S3Error> {
        let reloaded = Bucket::load_from_entry_and_cache(&self.gateway, cached.entry.clone()).await?;
        if reloaded.epoch.is_none() {
            self.resolve_bucket_again(cached).await?;
            return Ok(self.loaded_bucket());
        }
        self.authorize_all_requirements(&reloaded)?;
        *self.bucket_state.latest.lock() = reloaded.clone();
        Ok(reloaded)
    }

    /// Returns the values of the request's condition keys.
    fn condition_values(&self) -> &ConditionContext<'static> {
        self.conditions.condition_values(self.gateway.settings())
    }
}

#[cfg(test)]
#[path = "access_test.rs"]
mod tests;
