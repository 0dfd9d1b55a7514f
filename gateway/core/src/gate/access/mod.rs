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

use cairn_gateway_policy::Context;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_api::meta::{Answer, Query, TypedQuery};
use cairn_storage_base::types::{BucketId, UserId};
use parking_lot::Mutex;

use self::conditions::RequestConditions;
pub(super) use self::purpose::{Purpose, View};
use self::requirements::AddedRequirements;
pub(super) use self::scope::AccessScope;
use super::Pass;
use super::anonymous::{MAX_NAME_LEN, find_for_anonymous};
use super::evaluation::{self, Verdict};
use super::request_context::RequestContext;
use super::responses::{object_in, settings};
use crate::bucket::Bucket;
use crate::gateway::Gateway;
use crate::identity::Caller;

/// Maximum attempts for a query or command while the bucket's settings keep changing.
const MAX_TRIES: usize = 5;

const LIST: &str = "s3:ListBucket";

/// Proof that a caller is authorized for a bucket and object key, and the handle for querying and changing that bucket.
///
/// Other code gets one from the functions of [`gate`](super), which authorize a request:
///
/// ```
/// use cairn_gateway_core::{gate, gate::Access, gateway::Gateway, request::Request};
///
/// async fn operation(gateway: &Gateway, request: &Request) {
///     let access: Access = gate::admit_to_grants(gateway, request, "bucket").await.unwrap();
///     let _ = access.bucket();
/// }
/// ```
///
/// It cannot construct one, not even from another:
///
/// ```compile_fail,E0451
/// use cairn_gateway_core::{gate, gate::Access, gateway::Gateway, request::Request};
///
/// async fn operation(gateway: &Gateway, request: &Request) {
///     let access: Access = gate::admit_to_grants(gateway, request, "bucket").await.unwrap();
///     let _ = Access { gateway: gateway.clone(), ..access };
/// }
/// ```
///
/// Nor can it call the constructor, which takes the actions to authorize from its caller:
///
/// ```compile_fail,E0624
/// use cairn_gateway_core::{gate, gate::Access, gateway::Gateway, request::Request};
///
/// async fn operation(gateway: &Gateway, request: &Request) {
///     let access: Access = gate::admit_to_grants(gateway, request, "bucket").await.unwrap();
///     let _ = Access::authorize;
/// }
/// ```
pub struct Access {
    gateway: Gateway,
    caller: Caller,
    scope: AccessScope,
    requirements: Mutex<AddedRequirements>,
    conditions: RequestConditions,
    bucket_state: AuthorizedBucket,
    /// The later tags of the view's object that was read last, if a policy tests tags.
    later_tags: Mutex<Vec<Tags>>,
}

/// The states of a bucket against which a request was authorized.
struct AuthorizedBucket {
    first: Arc<Bucket>,
    latest: Mutex<Arc<Bucket>>,
}

impl Access {
    /// Looks up the bucket and authorizes the caller for `scope`. The cache may be stale, so a denial is confirmed
    /// against the metadata groups, and the cache is bypassed if the request has `x-amz-expected-bucket-owner`.
    pub(super) async fn authorize(
        gateway: &Gateway,
        caller: &Caller,
        mut request_context: RequestContext,
        mut scope: AccessScope,
    ) -> Result<Self, S3Error> {
        request_context.check_lengths()?;
        if scope.bucket_name.len() > MAX_NAME_LEN {
            return Err(no_such_bucket(&scope.bucket_name));
        }
        if let Some(cached) = gateway.known_bucket(&scope.bucket_name).filter(|_| scope.expected_owner.is_none()) {
            let access = Self::new_unchecked(gateway, caller, request_context, scope, &cached);
            let result = access.authorize_all(&cached);
            // Anonymous denials reload the bucket at most once per second, which is enough to notice new public access.
            let is_denial_final = || caller.is_anonymous() && !gateway.may_reload_anonymously() && cached.is_fresh();
            if result.is_ok() || is_denial_final() {
                return result.map(|()| access);
            }
            request_context = access.conditions.into_request_context();
            scope = access.scope;
        } else if caller.is_anonymous() && !gateway.may_look_up_anonymously(&scope.bucket_name)? {
            return Err(Code::SlowDown.into());
        }
        // This function boxes its rare paths. Otherwise they would enlarge every request's future, which is copied.
        let bucket = match caller.is_anonymous() {
            true => Box::pin(find_for_anonymous(gateway, &scope.bucket_name)).await?,
            false => Box::pin(Bucket::find(gateway, &scope.bucket_name)).await?,
        };
        let access = Self::new_unchecked(gateway, caller, request_context, scope, &bucket);
        access.authorize_all(&bucket)?;
        Ok(access)
    }

    /// The result must pass [`Self::authorize_all`] before it leaves this module.
    fn new_unchecked(
        gateway: &Gateway,
        caller: &Caller,
        request_context: RequestContext,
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
    pub async fn find(&self) -> Result<Arc<Bucket>, S3Error> {
        let found = Box::pin(Bucket::find(&self.gateway, &self.scope.bucket_name)).await?;
        self.authorize_all(&found)?;
        Ok(found)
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
    pub fn bucket(&self) -> &str {
        self.view().map_or(&self.scope.bucket_name, |view| &view.name)
    }

    /// The object key. Empty for a request on the bucket itself.
    #[inline]
    pub fn key(&self) -> &str {
        &self.scope.key
    }

    /// Returns the bucket's entry in the root group's bucket directory, which names the metadata group that holds the
    /// bucket. The entry may come from the cache, so only that group can confirm that the bucket still exists.
    #[inline]
    pub fn entry(&self) -> &DirectoryEntry {
        &self.bucket_state.first.entry
    }

    /// The bucket's owner, as last loaded. By default this user also owns the objects written to the bucket.
    #[inline]
    pub fn owner(&self) -> UserId {
        self.found().entry.owner
    }

    /// The object version that the request addresses.
    #[inline]
    pub fn version(&self) -> &Version {
        self.request_context().version()
    }

    /// Whether the request was safe from eavesdropping in transit.
    #[inline]
    pub fn is_confidential(&self) -> bool {
        self.request_context().is_confidential(&self.gateway.settings().trusted_proxies)
    }

    /// Returns the proof of authorization that is needed to send the root group requests about this bucket.
    #[inline]
    pub fn pass(&self) -> Pass {
        Pass(())
    }

    pub(super) fn request_context(&self) -> &RequestContext {
        self.conditions.request_context()
    }

    /// Returns the error for a missing object: `no_such_key` if the caller may list the bucket, else `AccessDenied`.
    pub async fn missing(&self, no_such_key: S3Error) -> S3Error {
        // Evaluate as a listing whose prefix is this key.
        let request_context = self.request_context().with_prefix(&self.scope.key);
        let context = request_context.context_for(self.gateway.settings());
        let may_list = |found: &Bucket| {
            evaluation::of_bucket(&self.caller, LIST, found, "", || &context, None) == Verdict::Allowed
        };
        if may_list(&self.found()) {
            return no_such_key;
        }
        match self.settings().await {
            Ok(found) if may_list(&found) => no_such_key,
            Ok(_) => Code::AccessDenied.into(),
            Err(error) => error,
        }
    }

    /// Queries the bucket's metadata group. The cached bucket is only a hint: if the group does not know the bucket's
    /// id, the name is resolved again in the root group and the request is reauthorized. `NoSuchBucket` is returned
    /// only after that.
    pub async fn read<Q: TypedQuery>(
        &self,
        query: impl Fn(BucketId) -> Q,
    ) -> Result<(Arc<DirectoryEntry>, Q::Response), S3Error> {
        let query = move |bucket| query(bucket).encode();
        for _ in 0..MAX_TRIES {
            let known = self.found();
            let Bucket { entry, epoch, .. } = &*known;
            let answer = match self.view() {
                None => self.gateway.client(self.pass()).read(entry.group, query(entry.id)).await?,
                Some(view) => Box::pin(self.query_view(view, entry.group, query(entry.id))).await?,
            };
            match settings(&answer) {
                Some(None) => {
                    self.find_again(&known).await?;
                    continue;
                }
                // Authorization must use the same bucket and settings epoch as the response.
                Some(now) if now != *epoch => {
                    let again = self.reauthorize(&known).await?;
                    if (again.entry.id, again.epoch) != (entry.id, now) {
                        continue;
                    }
                }
                _ => {}
            }
            if let Answer::History(answer) = &answer {
                self.check_history(answer)?;
            }
            let found = self.found();
            if (found.ownership.has_acls() || self.is_view() || evaluation::uses_existing_tags(&self.caller, &found))
                && let Some((key, object)) = object_in(&answer, &query(entry.id))
            {
                self.authorize_object(&found, key, object)?;
                if let Some(view) = self.view().filter(|_| evaluation::uses_existing_tags(&self.caller, &found)) {
                    Box::pin(self.authorize_later_tags(&found, &view.point, key, object)).await?;
                }
            }
            return Ok((known.entry.clone(), Q::decode(answer)?));
        }
        Err(Code::OperationAborted.into())
    }

    /// Returns the bucket with its current settings, confirmed by its metadata group.
    pub async fn settings(&self) -> Result<Arc<Bucket>, S3Error> {
        let asked = Instant::now();
        self.read(|bucket| Query::Bucket { bucket }).await?;
        let found = self.found();
        found.confirm(asked);
        Ok(found)
    }

    /// Marks the extra actions allowed so far as carried out, so that a change of the bucket's settings does not
    /// cause them to be authorized again.
    pub fn done(&self) {
        self.requirements.lock().extra_actions.clear();
    }

    /// Returns the bucket and its settings as last loaded.
    #[inline]
    pub fn found(&self) -> Arc<Bucket> {
        self.bucket_state.latest.lock().clone()
    }

    /// Resolves the bucket's name again after its metadata group reported an unknown bucket.
    async fn find_again(&self, known: &Bucket) -> Result<(), S3Error> {
        self.gateway.forget_bucket(&self.scope.bucket_name);
        let again = self.find().await?;
        if again.entry.id == known.entry.id {
            // It is being deleted.
            return Err(no_such_bucket(self.bucket()));
        }
        *self.bucket_state.latest.lock() = again;
        Ok(())
    }

    /// Reloads the bucket's settings and reauthorizes the request, after the metadata group reported a different
    /// settings epoch.
    async fn reauthorize(&self, known: &Bucket) -> Result<Arc<Bucket>, S3Error> {
        let now = Box::pin(Bucket::of(&self.gateway, known.entry.clone())).await?;
        if now.epoch.is_none() {
            self.find_again(known).await?;
            return Ok(self.found());
        }
        self.authorize_all(&now)?;
        *self.bucket_state.latest.lock() = now.clone();
        Ok(now)
    }

    /// Returns the values of the request's condition keys.
    fn context(&self) -> &Context<'static> {
        self.conditions.values(self.gateway.settings())
    }
}

#[cfg(test)]
#[path = "access_test.rs"]
mod tests;
