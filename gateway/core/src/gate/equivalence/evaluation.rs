//! Decides whether an identity may perform an action, and why. Does no I/O, but grant expiry reads the clock.
//!
//! If a policy depends on an object's tags, nothing is revealed or changed before they are checked; they come from the
//! same read as the object.

use std::cell::Cell;
use std::sync::Arc;

use cairn_gateway_policy::{
    self as policy, Asked, Because, Context, Decision, Grantee, Owner, Policy, PolicySet, Source,
};
use cairn_gateway_protocol::acl::{self, Acl, Canned, Permission};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::table::KeySet;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_base::types::{UserId, now_ms};

use super::abac;
use super::decide::decide;
use crate::audit::Trail;
use crate::bucket::Bucket;
use crate::bucket::grants::Of as Granted;
use crate::identity::{ACCOUNT, BucketCreation, Identity};

/// The actions of DeleteObjects, whose keys are unknown until the body is read. The second action applies to entries
/// that name a version.
const BATCH_DELETE_ACTIONS: [&str; 2] = ["s3:DeleteObject", "s3:DeleteObjectVersion"];

/// Prefix of the condition keys for an existing object's tags.
pub const EXISTING_TAG: &str = "s3:existingobjecttag/";

/// Actions granted to an upload's initiator without any other permission. Source: S3 User Guide, "Multipart upload API
/// and permissions".
const INITIATOR_ACTIONS: [&str; 2] = ["s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"];

/// An authorization decision with its reason.
#[derive(Debug)]
pub struct Explained {
    pub allowed: bool,
    pub because: String,
    /// The deciding statement, as written in its policy.
    pub statement: Option<String>,
}

/// The result of authorizing an action before the metadata of the object that it applies to has been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Allowed,
    Denied,
    /// Nothing denies the action so far. The object's owner, ACL and tags decide.
    OfObject,
}

/// A stored object's owner, ACL and tags.
pub type Of<'a> = (UserId, &'a Acl, &'a Tags);

/// How much is known about the object that an action applies to.
#[derive(Clone, Copy)]
enum Object<'a> {
    /// The object has not been read yet, or the action applies to the bucket.
    Unseen,
    /// The caller is creating the object.
    New,
    Seen(Of<'a>),
    /// Every object of the bucket's owner under a prefix that has these tags, and perhaps others.
    Every(&'a Tags),
}

/// Authorizes an action on a bucket, or on the object `key` if `key` is not empty. `context` is called only if a policy
/// needs it. The decision is recorded in `trail`.
pub fn of_bucket<'c>(
    caller: &Identity,
    action: &str,
    found: &Bucket,
    key: &str,
    context: impl FnOnce() -> &'c Context<'c>,
    trail: Option<&Trail>,
) -> Verdict {
    of_upload(caller, action, found, (key, None), context, trail)
}

/// Authorizes an action on a multipart upload; see [`of_bucket`]. `initiated` says whether the caller initiated the
/// upload, if that is known.
pub fn of_upload<'c>(
    caller: &Identity,
    action: &str,
    found: &Bucket,
    (key, initiated): (&str, Option<bool>),
    context: impl FnOnce() -> &'c Context<'c>,
    trail: Option<&Trail>,
) -> Verdict {
    let depends_on_object = is_of_object(caller, found, action, key);
    let on = (key, Object::Unseen, initiated);
    match (
        evaluate_on_bucket(caller, action, found, on, context, |decision, _| record_decision(trail, action, decision)),
        depends_on_object,
    ) {
        (false, _) => Verdict::Denied,
        (true, false) => Verdict::Allowed,
        (true, true) => Verdict::OfObject,
    }
}

/// Whether the decision on an action depends on the object's ACL or tags.
pub fn is_of_object(caller: &Identity, found: &Bucket, action: &str, key: &str) -> bool {
    let by_list = found.ownership.has_acls() && Permission::of_object(action).is_some();
    !key.is_empty() && (by_list || uses_existing_tags(caller, found) && has_existing_tags(action))
}

fn has_existing_tags(action: &str) -> bool {
    KeySet::of_action(action).has(KeySet::EXISTING_TAGS)
}

/// Whether any applicable policy tests the tags of existing objects.
pub fn uses_existing_tags(caller: &Identity, found: &Bucket) -> bool {
    uses_key_prefix(caller, found, EXISTING_TAG)
}

/// Whether any applicable policy uses a condition key with this prefix.
fn uses_key_prefix(caller: &Identity, found: &Bucket, start: &str) -> bool {
    let rights = caller.rights();
    let own = rights.user.iter().chain(&rights.groups).chain(rights.narrowing.iter().flatten());
    own.map(|policy| &**policy).chain(&found.policy).any(|policy| policy.mentions(start))
}

/// Authorizes an additional action on a new object that the caller is allowed to put.
pub fn of_new<'c>(
    caller: &Identity,
    action: &str,
    found: &Bucket,
    key: &str,
    context: impl FnOnce() -> &'c Context<'c>,
) -> bool {
    evaluate_on_bucket(caller, action, found, (key, Object::New, None), context, |decision, _| decision.allowed)
}

/// Checks that the caller may request this ACL. With ACLs disabled, `private` is accepted from the account's users,
/// whose tools often send it by default, and means "private to the account". It is rejected from a caller who is
/// allowed only as a member of the public, because there it would mean "private to me", which such a bucket cannot
/// provide.
///
/// # Errors
/// Those of [`Bucket::check_acl`].
pub fn check_acl<'c>(
    caller: &Identity,
    actions: &[&str],
    found: &Bucket,
    (key, asked): (&str, &acl::Asked),
    context: impl Fn() -> &'c Context<'c>,
) -> Result<(), S3Error> {
    let as_public = |action: &&str| {
        evaluate_on_bucket(
            caller,
            action,
            found,
            (key, Object::New, None),
            &context,
            |decision, _| matches!(decision.because, Because::Allows(Source::Bucket, by) if by.grantee == Grantee::Everyone),
        )
    };
    let is_private = *asked == acl::Asked::Canned(Canned::Private);
    // For a session, the decision cites the bucket policy even if the session's own policies also allow the action.
    let may_be_public = found.is_public && caller.session().is_none();
    if is_private && may_be_public && !found.ownership.has_acls() && actions.iter().any(as_public) {
        return Err(Code::AccessControlListNotSupported.into());
    }
    found.check_acl(asked)
}

/// Authorizes an action on an object, after `of_bucket` returned `Verdict::OfObject`.
pub fn of_object<'c>(
    caller: &Identity,
    action: &str,
    found: &Bucket,
    (key, object): (&str, Of<'_>),
    context: impl FnOnce() -> &'c Context<'c>,
    trail: Option<&Trail>,
) -> bool {
    evaluate_on_bucket(caller, action, found, (key, Object::Seen(object), None), context, |decision, _| {
        record_decision(trail, action, decision)
    })
}

/// Whether a statement explicitly denies an action on an object, which may not have been read yet.
pub fn is_denied<'c>(
    caller: &Identity,
    action: &str,
    found: &Bucket,
    (key, object): (&str, Option<Of<'_>>),
    context: impl FnOnce() -> &'c Context<'c>,
) -> bool {
    let on = (key, object.map_or(Object::Unseen, Object::Seen), None);
    evaluate_on_bucket(caller, action, found, on, context, |decision, _| {
        matches!(decision.because, Because::Denies(..))
    })
}

/// Evaluates an action on all present and future objects under `prefix` that have `tags`. Returns whether it is allowed
/// on every one, and whether a statement may deny it on one. ACLs allow nothing here.
pub fn of_every_object(
    caller: &Identity,
    action: &str,
    found: &Bucket,
    (prefix, tags): (&str, &Tags),
    context: &Context<'_>,
) -> (bool, bool) {
    let key = format!("{prefix}*");
    let outcome = |decision: &Decision<'_>, _: &PolicySet<'_>| {
        (decision.allowed, matches!(decision.because, Because::Denies(..)))
    };
    evaluate_on_bucket(caller, action, found, (key.as_str(), Object::Every(tags), None), || context, outcome)
}

/// Records the decision in the audit trail, and returns whether it allows the action.
fn record_decision(trail: Option<&Trail>, action: &str, decision: &Decision<'_>) -> bool {
    if let Some(trail) = trail {
        trail.record_authorization(action, decision);
    }
    decision.allowed
}

/// Evaluates an action on a bucket as [`of_bucket`] does, or on `object` as [`of_object`] does, and returns the
/// decision with its reason.
pub fn explain(
    caller: &Identity,
    action: &str,
    found: &Bucket,
    (key, object): (&str, Option<Of<'_>>),
    context: &Context<'_>,
) -> Explained {
    evaluate_on_bucket(
        caller,
        action,
        found,
        (key, object.map_or(Object::Unseen, Object::Seen), None),
        || context,
        explained,
    )
}

/// Evaluates an action that has no bucket or creates one, as [`of_service`] does. Returns the decision with its reason.
pub fn explain_service(
    caller: &Identity,
    creation: BucketCreation,
    action: &str,
    bucket: &str,
    context: &Context<'_>,
) -> Explained {
    evaluate_on_service(caller, creation, action, bucket, || context, explained)
}

fn explained(decision: &Decision<'_>, grounds: &PolicySet<'_>) -> Explained {
    let statement = match decision.because {
        Because::Allows(source, statement) | Because::Denies(source, statement) => {
            policy_of(source, grounds).and_then(|policy| policy.statement(statement.index))
        }
        _ => None,
    };
    Explained { allowed: decision.allowed, because: decision.because.to_string(), statement }
}

fn policy_of<'a>(source: Source, grounds: &PolicySet<'a>) -> Option<&'a Policy> {
    let of = |policies: &'a [Arc<Policy>], index: usize| policies.get(index).map(|policy| &**policy);
    match source {
        Source::User(index) => of(grounds.user, index),
        Source::Group(index) => of(grounds.groups, index),
        Source::Narrowing { layer, policy } => of(grounds.narrowing.get(layer)?, policy),
        Source::Bucket => grounds.bucket,
    }
}

fn evaluate_on_bucket<'c, T>(
    caller: &Identity,
    action: &str,
    found: &Bucket,
    (key, object, initiated): (&str, Object<'_>, Option<bool>),
    context: impl FnOnce() -> &'c Context<'c>,
    then: impl FnOnce(&Decision<'_>, &PolicySet<'_>) -> T,
) -> T {
    let rights = caller.rights();
    // For the actions that object ACLs govern, the bucket's owner grants access to its own objects only.
    let is_by_acl = found.ownership.has_acls() && Permission::of_object(action).is_some();
    let others = match object {
        Object::Seen((owner, ..)) if is_by_acl && owner != found.entry.owner => Some(owner),
        _ => None,
    };
    let other = others.map(|owner| owner.to_string());
    // The empty id matches no caller.
    let owner = if caller.has_owner_rights() { other.as_deref().unwrap_or(&found.owner) } else { "" };
    let grounds = rights.with_bucket(
        if others.is_none() { found.policy.as_ref() } else { None },
        Some(Owner { account: ACCOUNT, canonical_id: owner }),
    );
    let who = found.who(caller);
    // An ACL names its owner by default, which must not restore the rights of an owner that has none.
    let acl_grants = |list: &Acl, owner: UserId, wanted: Permission| {
        list.grants_without((!caller.has_owner_rights()).then_some(owner), who, wanted)
    };
    let bucket_grants = |wanted: Permission| acl_grants(&found.acl, found.entry.owner, wanted);
    let listed = || match (object, Permission::of_object(action)) {
        _ if initiated == Some(true) && INITIATOR_ACTIONS.contains(&action) => !caller.is_anonymous(),
        _ if !found.ownership.has_acls() => false,
        // An ACL never allows adding to another user's upload.
        _ if initiated == Some(false) && action == "s3:PutObject" => false,
        (Object::Every(_), _) => false,
        // WRITE on the bucket covers a new object's ACL and tags. A policy has to name their actions.
        (Object::New, _) => bucket_grants(Permission::Write),
        (Object::Seen((owner, list, _)), Some(wanted)) => acl_grants(list, owner, wanted),
        // The object's ACL is checked once the object has been read.
        (Object::Unseen, Some(_)) => !key.is_empty(),
        (_, None) => Permission::of_bucket(action).is_some_and(bucket_grants),
    };
    // Like the bucket policy, grants apply only to objects that the bucket's owner owns.
    let grants = found.grants.as_ref().filter(|_| others.is_none() && !caller.is_anonymous());
    let grant = || match key {
        "" if action != BATCH_DELETE_ACTIONS[0] => None,
        "" => grants.filter(|grants| grants.could_allow(caller.id, action, now_ms())).map(|_| Because::SomeKeys),
        key => Some(match grants?.find(caller.id, action, key, now_ms())? {
            Granted::Key(key) => Because::Grant { key, starts: false },
            Granted::Start(key) => Because::Grant { key, starts: true },
        }),
    };
    // The precise reason to report in place of `Because::Acl`.
    let by = Cell::new(Because::Acl);
    let granted = || listed() || grant().map(|because| by.set(because)).is_some();
    let then = |decision: &Decision<'_>, grounds: &PolicySet<'_>| match decision.because {
        Because::Acl => then(&Decision { because: by.get(), ..*decision }, grounds),
        _ => then(decision, grounds),
    };
    let denied = Decision { allowed: false, because: Because::Nothing };
    let restricted = found.is_public && found.block.is_some_and(|block| block.restrict_public_buckets);
    // An anonymous upload may set an ACL, if something allows that.
    let is_open = || matches!(object, Object::New) || can_be_anonymous(action);
    if caller.is_anonymous() && (restricted || !is_open()) {
        return then(&denied, &grounds);
    }
    let principal = caller.principal();
    let nothing = Context::new();
    if found.policy.is_none() && rights.is_empty() {
        let asked = Asked { principal: &principal, action, resource: "", context: &nothing };
        return then(&decide(&asked, &grounds, granted), &grounds);
    }
    if key.is_empty() && action == BATCH_DELETE_ACTIONS[0] {
        // Each key is authorized separately later. A caller who can delete no key is denied before sending the body.
        let own = rights.user.iter().chain(&rights.groups).map(|policy| &**policy);
        let could = |policy: &Policy| BATCH_DELETE_ACTIONS.iter().any(|action| policy.could_allow(&principal, action));
        let because = match () {
            () if caller.is_root() => Because::Root,
            () if caller.id == found.entry.owner && caller.has_owner_rights() => Because::Owner,
            () if own.chain(grounds.bucket).any(could) => Because::SomeKeys,
            () if granted() => Because::Acl,
            () => Because::Nothing,
        };
        return then(&Decision { allowed: because != Because::Nothing, because }, &grounds);
    }
    let resource = match key {
        "" => format!("arn:aws:s3:::{}", found.entry.name),
        key => ["arn:aws:s3:::", &found.entry.name, "/", key].concat(),
    };
    // Most policies have no conditions, and building a context costs more than the rest of the evaluation.
    let context = if uses_key_prefix(caller, found, "") { context() } else { &nothing };
    let bucket_tags = |key: &str| abac::of_bucket(&found.tags, key);
    let with_abac = found.abac.then(|| {
        let mut context: Context<'_> = context.clone();
        context.look_up(&bucket_tags);
        context
    });
    let context = with_abac.as_ref().unwrap_or(context);
    let is_every = matches!(object, Object::Every(_));
    let needs_tags = !key.is_empty() && uses_existing_tags(caller, found) && has_existing_tags(action);
    let with_tags = (needs_tags || is_every).then(|| {
        let mut context = context.clone();
        if is_every {
            context.for_every_resource();
        }
        match object {
            Object::Unseen => context.leave_open(EXISTING_TAG),
            Object::New => {}
            Object::Seen((.., tags)) | Object::Every(tags) => {
                tags.iter().for_each(|(key, value)| context.push(format!("{EXISTING_TAG}{key}"), value.to_owned()));
            }
        }
        context
    });
    let asked =
        Asked { principal: &principal, action, resource: &resource, context: with_tags.as_ref().unwrap_or(context) };
    // The bucket's policy allows nothing on an object that another user owns, but its Deny applies.
    if let Some(policy) = found.policy.as_ref().filter(|_| others.is_some())
        && let policy::Verdict::Deny(statement) = policy.evaluate(&asked)
    {
        let denied = Decision { allowed: false, because: Because::Denies(Source::Bucket, statement) };
        return then(&denied, &PolicySet { bucket: Some(policy), ..grounds });
    }
    then(&decide(&asked, &grounds, granted), &grounds)
}

/// Whether a policy of the caller, or of its IAM groups, access key or session, explicitly denies an action on a
/// resource outside S3. A denial is recorded in `trail`.
pub fn is_denied_to_caller<'c>(
    caller: &Identity,
    action: &str,
    resource: &str,
    context: impl FnOnce() -> &'c Context<'c>,
    trail: &Trail,
) -> bool {
    let rights = caller.rights();
    if rights.is_empty() {
        return false;
    }
    let grounds =
        PolicySet { user: &rights.user, groups: &rights.groups, narrowing: &rights.narrowing, ..PolicySet::default() };
    let asked = Asked { principal: &caller.principal(), action, resource, context: context() };
    let decision = decide(&asked, &grounds, || false);
    let is_denied = matches!(decision.because, Because::Denies(..));
    if is_denied {
        trail.record_authorization(action, &decision);
    }
    is_denied
}

/// Authorizes an action that has no bucket, or that creates one. Users who can own buckets by default are allowed
/// unless a policy denies the action. Other callers need an Allow.
pub fn of_service<'c>(
    caller: &Identity,
    creation: BucketCreation,
    action: &str,
    bucket: &str,
    context: impl FnOnce() -> &'c Context<'c>,
    trail: Option<&Trail>,
) -> bool {
    evaluate_on_service(caller, creation, action, bucket, context, |decision, _| {
        record_decision(trail, action, decision)
    })
}

fn evaluate_on_service<'c, T>(
    caller: &Identity,
    creation: BucketCreation,
    action: &str,
    bucket: &str,
    context: impl FnOnce() -> &'c Context<'c>,
    then: impl FnOnce(&Decision<'_>, &PolicySet<'_>) -> T,
) -> T {
    let rights = caller.rights();
    let id = caller.id.to_string();
    let needs_policy = caller.needs_policy() || creation == BucketCreation::ByPolicy && action == "s3:CreateBucket";
    let grounds = rights.with_bucket(None, (!needs_policy).then_some(Owner { account: ACCOUNT, canonical_id: &id }));
    let nothing = Context::new();
    let resource = if bucket.is_empty() { "arn:aws:s3:::*".to_owned() } else { format!("arn:aws:s3:::{bucket}") };
    let context = if rights.is_empty() { &nothing } else { context() };
    let asked = Asked { principal: &caller.principal(), action, resource: &resource, context };
    then(&decide(&asked, &grounds, || false), &grounds)
}

/// Whether a policy can allow this action to anonymous callers. A policy can allow them data access, but never reading
/// or changing the bucket's configuration.
fn can_be_anonymous(action: &str) -> bool {
    const BUCKET_ACTIONS: &[&str] =
        &["s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads", "s3:GetBucketLocation"];
    action.contains("Object") && !action.contains("Acl") && !action.contains("Bucket")
        || action.contains("MultipartUpload")
        || BUCKET_ACTIONS.contains(&action)
}
