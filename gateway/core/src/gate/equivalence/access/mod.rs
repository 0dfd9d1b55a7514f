//! Authorized access to a bucket's metadata group.
//!
//! A request is first authorized against the cached bucket. Every query response and every command carries the epoch of
//! the bucket's settings. If that epoch differs from the epoch used for authorization, the request is authorized again
//! before the caller sees the response, and a command has no effect. A policy thus applies on every gateway as soon as
//! it is stored.

mod commands;
mod deferred;
mod extra_actions;
mod later_tags;
mod purpose;
mod replicate;

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use cairn_gateway_policy::Context;
use cairn_gateway_protocol::acl::Asked;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::record::{DirectoryEntry, VersionRecord};
use cairn_storage_api::meta::{Answer, Query, TypedQuery};
use cairn_storage_base::types::{BucketId, UserId};
use http::HeaderValue;
use parking_lot::Mutex;

pub(super) use self::purpose::{Purpose, View};
use super::anonymous::{MAX_NAME_LEN, find_for_anonymous};
use super::evaluation::{self, Of, Verdict};
use super::request_context::RequestContext;
use super::responses::{object_in, settings, with_object};
use super::{Pass, check_owner};
use crate::audit::Trail;
use crate::bucket::Bucket;
use crate::gateway::Gateway;
use crate::identity::Caller;

/// Maximum attempts for a query or command while the bucket's settings keep changing.
const MAX_TRIES: usize = 5;

const LIST: &str = "s3:ListBucket";

/// An action that a request needs beyond those that its row in the operation table lists.
#[derive(Clone)]
struct ExtraAction {
    action: &'static str,
    key: String,
    version: Version,
    if_match: Option<String>,
}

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
///     let _ = Access { bucket: "other".to_owned(), ..access };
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
///     let _ = Access::open;
/// }
/// ```
pub struct Access {
    gateway: Gateway,
    caller: Caller,
    /// The actions initially requested on `bucket` and `key`.
    actions: &'static [&'static str],
    /// The bucket's own name, also if the request names a view of it.
    bucket: String,
    key: String,
    purpose: Purpose,
    /// Further actions that were allowed after the initial ones. They are authorized again if the settings change.
    further_actions: Mutex<Vec<ExtraAction>>,
    /// The later tags of the view's object that was read last, if a policy tests tags.
    later_tags: Mutex<Vec<Tags>>,
    /// Whether the caller initiated the request's multipart upload, once that is known.
    initiated: OnceLock<bool>,
    /// The value of the request's `x-amz-expected-bucket-owner` header.
    expected_owner: Option<HeaderValue>,
    request_context: RequestContext,
    /// The ACL requested for the new object.
    acl: OnceLock<Asked>,
    /// The actions needed to set the new object's tags and annotations.
    with_new: Mutex<Vec<&'static str>>,
    /// Set if the new object is to be locked.
    is_locked: OnceLock<()>,
    /// The values of the condition keys. They are computed when a policy first needs them and then reused, so that all
    /// evaluations see the same current time.
    context: OnceLock<Context<'static>>,
    /// Replaces `context` once the request's multipart upload is known. Built from `upload`.
    context_of_upload: OnceLock<Context<'static>>,
    upload: OnceLock<Box<RequestContext>>,
    /// The bucket as it was when the request was first authorized.
    opened: Arc<Bucket>,
    /// The most recently loaded state of the bucket.
    found: Mutex<Arc<Bucket>>,
}

impl Access {
    /// Looks up the bucket and authorizes the request. The cache may be stale, so a denial is confirmed against the
    /// metadata groups, and the cache is bypassed if the request has `x-amz-expected-bucket-owner`.
    pub(super) fn open(
        gateway: &Gateway,
        caller: (&Caller, RequestContext),
        actions: &'static [&'static str],
        place: (&str, &str),
        expected_owner: Option<&HeaderValue>,
    ) -> impl Future<Output = Result<Self, S3Error>> {
        Self::open_for(gateway, caller, actions, place, expected_owner, Purpose::Request)
    }

    /// Looks up the bucket and authorizes the request, as [`Self::open`] does, with the further rules of `purpose`.
    pub(super) async fn open_for(
        gateway: &Gateway,
        (caller, mut request_context): (&Caller, RequestContext),
        actions: &'static [&'static str],
        (bucket, key): (&str, &str),
        expected_owner: Option<&HeaderValue>,
        purpose: Purpose,
    ) -> Result<Self, S3Error> {
        let build = |found: Arc<Bucket>, request_context| Self {
            gateway: gateway.clone(),
            caller: caller.clone(),
            actions,
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            further_actions: Mutex::new(Vec::new()),
            later_tags: Mutex::default(),
            purpose: purpose.clone(),
            initiated: if matches!(purpose, Purpose::OwnUpload) { true.into() } else { OnceLock::new() },
            expected_owner: expected_owner.cloned(),
            request_context,
            acl: OnceLock::new(),
            with_new: Mutex::default(),
            is_locked: OnceLock::new(),
            context: OnceLock::new(),
            context_of_upload: OnceLock::new(),
            upload: OnceLock::new(),
            opened: found.clone(),
            found: Mutex::new(found),
        };
        request_context.check_lengths()?;
        if bucket.len() > MAX_NAME_LEN {
            return Err(no_such_bucket(bucket));
        }
        if let Some(known) = gateway.known_bucket(bucket).filter(|_| expected_owner.is_none()) {
            let access = build(known.clone(), request_context);
            let checked = access.authorize_all(&known);
            // Anonymous denials reload the bucket at most once per second, which is enough to notice new public access.
            let is_enough = || caller.is_anonymous() && !gateway.may_reload_anonymously() && known.is_fresh();
            if checked.is_ok() || is_enough() {
                return checked.map(|()| access);
            }
            request_context = access.request_context;
        } else if caller.is_anonymous() && !gateway.may_look_up_anonymously(bucket)? {
            return Err(Code::SlowDown.into());
        }
        // This function boxes its rare paths. Otherwise they would enlarge every request's future, which is copied.
        let found = match caller.is_anonymous() {
            true => Box::pin(find_for_anonymous(gateway, bucket)).await?,
            false => Box::pin(Bucket::find(gateway, bucket)).await?,
        };
        let access = build(found.clone(), request_context);
        access.authorize_all(&found)?;
        Ok(access)
    }

    /// Reloads the bucket from the metadata groups and authorizes the request against it.
    ///
    /// # Errors
    /// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
    pub async fn find(&self) -> Result<Arc<Bucket>, S3Error> {
        let found = Box::pin(Bucket::find(&self.gateway, &self.bucket)).await?;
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
        self.view().map_or(&self.bucket, |view| &view.name)
    }

    /// The object key. Empty for a request on the bucket itself.
    #[inline]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the bucket's entry in the root group's bucket directory, which names the metadata group that holds the
    /// bucket. The entry may come from the cache, so only that group can confirm that the bucket still exists.
    #[inline]
    pub fn entry(&self) -> &DirectoryEntry {
        &self.opened.entry
    }

    /// The bucket's owner, as last loaded. By default this user also owns the objects written to the bucket.
    #[inline]
    pub fn owner(&self) -> UserId {
        self.found().entry.owner
    }

    /// The object version that the request addresses.
    #[inline]
    pub fn version(&self) -> &Version {
        self.request_context.version()
    }

    /// Whether the request was safe from eavesdropping in transit.
    #[inline]
    pub fn is_confidential(&self) -> bool {
        self.request_context.is_confidential(&self.gateway.settings().trusted_proxies)
    }

    /// Returns the proof of authorization that is needed to send the root group requests about this bucket.
    #[inline]
    pub fn pass(&self) -> Pass {
        Pass(())
    }

    pub(super) fn request_context(&self) -> &RequestContext {
        &self.request_context
    }

    /// Returns the error for a missing object: `no_such_key` if the caller may list the bucket, else `AccessDenied`.
    pub async fn missing(&self, no_such_key: S3Error) -> S3Error {
        // Evaluate as a listing whose prefix is this key.
        let request_context = self.request_context.with_prefix(&self.key);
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

    /// Checks that the caller may set the requested ACL, and that its grantees exist.
    ///
    /// # Errors
    /// `AccessControlListNotSupported`, `AccessDenied`, or `InvalidArgument` for a grantee that is not a user.
    pub async fn admit_acl(&self, asked: &Asked) -> Result<(), S3Error> {
        if *asked == Asked::Nothing {
            return Ok(());
        }
        let asked = self.acl.get_or_init(|| asked.clone());
        self.admit_new().await?;
        match asked {
            Asked::Grants(list) => self.gateway.check_grantees(list).await,
            Asked::Nothing | Asked::Canned(_) => Ok(()),
        }
    }

    /// Checks that the caller may tag the new object.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn admit_tags(&self) -> Result<(), S3Error> {
        self.admit_with_new("s3:PutObjectTagging").await
    }

    /// Checks that the caller may perform `action` on the new object, which does not exist yet.
    pub async fn admit_with_new(&self, action: &'static str) -> Result<(), S3Error> {
        self.with_new.lock().push(action);
        self.admit_new().await
    }

    /// Checks that the bucket has Object Lock, which the new object needs. The check is repeated if the bucket changes,
    /// so the write fails if the bucket is meanwhile recreated without Object Lock.
    ///
    /// # Errors
    /// `InvalidRequest`.
    pub async fn admit_lock(&self) -> Result<(), S3Error> {
        self.is_locked.get_or_init(|| ());
        self.admit_new().await
    }

    async fn admit_new(&self) -> Result<(), S3Error> {
        if self.authorize_new_object(&self.found()).is_err() {
            self.settings().await?;
            self.authorize_new_object(&self.found())?;
        }
        Ok(())
    }

    /// Authorizes the ACL, tags and lock requested for a new object.
    fn authorize_new_object(&self, found: &Bucket) -> Result<(), S3Error> {
        let judge = |action| match evaluation::of_new(&self.caller, action, found, &self.key, || self.context()) {
            true => Ok(()),
            false => Err(Code::AccessDenied.into()),
        };
        if let Some(asked) = self.acl.get().filter(|acl| !self.gateway.ignores_acl(found.ownership, acl)) {
            evaluation::check_acl(&self.caller, self.actions, found, (&self.key, asked), || self.context())?;
            if found.ownership.has_acls() && asked.needs_acl_permission(found.entry.owner) {
                judge("s3:PutObjectAcl")?;
            }
        }
        self.is_locked.get().map_or(Ok(()), |()| found.check_lockable())?;
        self.with_new.lock().iter().copied().try_for_each(judge)
    }

    /// Returns the owner and the encoded ACL for a new object, according to the bucket's last loaded settings.
    #[inline]
    pub fn new_object_owner_and_acl(&self, asked: &Asked) -> (UserId, Option<Bytes>) {
        self.found().new_object_owner_and_acl(self.caller.owner, asked)
    }

    #[deprecated(note = "renamed to `new_object_owner_and_acl`")]
    pub fn take_in(&self, asked: &Asked) -> (UserId, Option<Bytes>) {
        self.new_object_owner_and_acl(asked)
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

    /// Marks the further actions allowed so far as carried out, so that a change of the bucket's settings does not
    /// cause them to be authorized again.
    pub fn done(&self) {
        self.further_actions.lock().clear();
    }

    /// Returns the bucket and its settings as last loaded.
    #[inline]
    pub fn found(&self) -> Arc<Bucket> {
        self.found.lock().clone()
    }

    /// Resolves the bucket's name again after its metadata group reported an unknown bucket.
    async fn find_again(&self, known: &Bucket) -> Result<(), S3Error> {
        self.gateway.forget_bucket(&self.bucket);
        let again = self.find().await?;
        if again.entry.id == known.entry.id {
            // It is being deleted.
            return Err(no_such_bucket(self.bucket()));
        }
        *self.found.lock() = again;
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
        *self.found.lock() = now.clone();
        Ok(now)
    }

    fn authorize_all(&self, found: &Bucket) -> Result<(), S3Error> {
        self.authorize_purpose(found)?;
        self.actions.iter().try_for_each(|action| self.check_action(found, action, &self.key, || self.context()))?;
        self.further_actions.lock().iter().try_for_each(|further| self.authorize_extra_action(found, further))?;
        self.authorize_new_object(found)?;
        self.expected_owner.as_ref().map_or(Ok(()), |expected| check_owner(expected, found.entry.owner))?;
        self.check_finished(found)
    }

    fn authorize_extra_action(&self, found: &Bucket, further: &ExtraAction) -> Result<(), S3Error> {
        let other = OnceLock::new();
        self.check_action(found, further.action, &further.key, || self.context_of(further, &other))
    }

    /// Returns the condition values for a further action: the request's own, or new ones stored in `other` if the
    /// action has a different object version or `If-Match`.
    fn context_of<'c>(&'c self, further: &ExtraAction, other: &'c OnceLock<Context<'static>>) -> &'c Context<'static> {
        if further.version == *self.version() && further.if_match.as_deref() == self.request_context.if_match() {
            return self.context();
        }
        other.get_or_init(|| {
            let request_context = self.request_context.with_target(further.version.clone(), further.if_match.clone());
            request_context.context_for(self.gateway.settings())
        })
    }

    fn check_action<'c>(
        &self,
        found: &Bucket,
        action: &str,
        key: &str,
        context: impl FnOnce() -> &'c Context<'c>,
    ) -> Result<(), S3Error> {
        let initiated = self.initiated.get().copied();
        match evaluation::of_upload(&self.caller, action, found, (key, initiated), context, self.trail(key)) {
            // `query` makes the final decision once it has the object.
            Verdict::Allowed | Verdict::OfObject => Ok(()),
            Verdict::Denied => Err(Code::AccessDenied.into()),
        }
    }

    fn context(&self) -> &Context<'static> {
        if let Some(upload) = self.upload.get() {
            return self.context_of_upload.get_or_init(|| upload.context_for(self.gateway.settings()));
        }
        self.context.get_or_init(|| self.request_context.context_for(self.gateway.settings()))
    }

    /// Returns the audit trail if `key` is the request's own object key. Decisions on other keys, as in DeleteObjects,
    /// are not recorded.
    fn trail(&self, key: &str) -> Option<&Trail> {
        (*key == self.key).then(|| self.request_context.trail())
    }

    /// Authorizes those requested actions that depend on the object's ACL or tags.
    fn authorize_object(&self, found: &Bucket, key: &str, object: &VersionRecord) -> Result<(), S3Error> {
        let allowed = |action: &str, further: Option<&ExtraAction>, of: Of<'_>| {
            let other = OnceLock::new();
            let context = || further.map_or_else(|| self.context(), |further| self.context_of(further, &other));
            !evaluation::is_of_object(&self.caller, found, action, key)
                || evaluation::of_object(&self.caller, action, found, (key, of), context, self.trail(key))
        };
        let further_actions = self.further_actions.lock();
        let further_actions =
            further_actions.iter().filter(|further| further.key == key).map(|further| (further.action, Some(further)));
        let first = self.actions.iter().filter(|_| *key == self.key).map(|action| (*action, None));
        match with_object(object, |of| {
            first.chain(further_actions).all(|(action, further)| allowed(action, further, of))
                && self.purpose_allows(found, key, of)
                && !self.is_past_version_denied(found, key, object, of)
        })? {
            true => Ok(()),
            false => Err(Code::AccessDenied.into()),
        }
    }
}
