//! Decides whether an identity may perform an action, and why. Does no I/O, but grant expiry reads the clock.
//!
//! If a policy depends on an object's tags, nothing is revealed or changed before they are checked; they come from the
//! same read as the object.

use std::sync::Arc;

use cairn_gateway_policy::{Asked, Because, Context, Decision, Grantee, Owner, Policy, PolicySet, Source, decide};
use cairn_gateway_protocol::acl::{self, Canned};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::tags::Tags;

use super::bucket_evaluation::{BucketEvaluation, TargetObject, depends_on_existing_tags, is_governed_by_object_acl};
pub use super::bucket_evaluation::{EXISTING_TAG, ObjectFacts, UploadInitiator, uses_existing_tags};
use crate::audit::Trail;
use crate::bucket::Bucket;
use crate::identity::{ACCOUNT, BucketCreation, Identity};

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

/// The result of evaluating an action on all objects under a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrefixVerdict {
    pub is_allowed_on_all: bool,
    /// Whether a statement may deny the action on at least one object.
    pub may_be_denied: bool,
}

/// Authorizes an action on a bucket, or on the object `key` if `key` is not empty. `context` is called only if a policy
/// needs it. The decision is recorded in `trail`.
pub fn of_bucket<'c>(
    caller: &Identity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    context: impl FnOnce() -> &'c Context<'c>,
    trail: Option<&Trail>,
) -> Verdict {
    of_upload(caller, action, bucket, key, UploadInitiator::Unknown, context, trail)
}

/// Authorizes an action that may apply to a multipart upload; see [`of_bucket`].
pub fn of_upload<'c>(
    caller: &Identity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    initiator: UploadInitiator,
    context: impl FnOnce() -> &'c Context<'c>,
    trail: Option<&Trail>,
) -> Verdict {
    let evaluation = BucketEvaluation::new(caller, action, bucket, key, TargetObject::Unread).with_initiator(initiator);
    let decision = evaluation.decide(context);
    record_decision(trail, action, &decision);
    if !decision.allowed {
        Verdict::Denied
    } else if is_of_object(caller, bucket, action, key) {
        Verdict::OfObject
    } else {
        Verdict::Allowed
    }
}

/// Whether the decision on an action depends on the object's ACL or tags.
pub fn is_of_object(caller: &Identity, bucket: &Bucket, action: &str, key: &str) -> bool {
    !key.is_empty() && (is_governed_by_object_acl(bucket, action) || depends_on_existing_tags(caller, bucket, action))
}

/// Authorizes an additional action on a new object that the caller is allowed to put.
pub fn of_new<'c>(
    caller: &Identity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    context: impl FnOnce() -> &'c Context<'c>,
) -> bool {
    BucketEvaluation::new(caller, action, bucket, key, TargetObject::New).decide(context).allowed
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
    bucket: &Bucket,
    key: &str,
    requested_acl: &acl::Asked,
    context: impl Fn() -> &'c Context<'c>,
) -> Result<(), S3Error> {
    let is_allowed_as_public = |action: &&str| {
        let evaluation = BucketEvaluation::new(caller, action, bucket, key, TargetObject::New);
        let reason = evaluation.decide(&context).because;
        matches!(reason, Because::Allows(Source::Bucket, statement) if statement.grantee == Grantee::Everyone)
    };
    let is_private = *requested_acl == acl::Asked::Canned(Canned::Private);
    // For a session, the decision cites the bucket policy even if the session's own policies also allow the action.
    let may_be_public = bucket.is_public && caller.session().is_none();
    if is_private && may_be_public && !bucket.ownership.has_acls() && actions.iter().any(is_allowed_as_public) {
        return Err(Code::AccessControlListNotSupported.into());
    }
    bucket.check_acl(requested_acl)
}

/// Authorizes an action on an object, after [`of_bucket`] returned [`Verdict::OfObject`].
pub fn of_object<'c>(
    caller: &Identity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    object: ObjectFacts<'_>,
    context: impl FnOnce() -> &'c Context<'c>,
    trail: Option<&Trail>,
) -> bool {
    let evaluation = BucketEvaluation::new(caller, action, bucket, key, TargetObject::Stored(object));
    let decision = evaluation.decide(context);
    record_decision(trail, action, &decision);
    decision.allowed
}

/// Whether a statement explicitly denies an action on an object, which may not have been read yet.
pub fn is_denied<'c>(
    caller: &Identity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    object: Option<ObjectFacts<'_>>,
    context: impl FnOnce() -> &'c Context<'c>,
) -> bool {
    let object = object.map_or(TargetObject::Unread, TargetObject::Stored);
    is_explicit_deny(&BucketEvaluation::new(caller, action, bucket, key, object).decide(context))
}

/// Evaluates an action on all present and future objects under `prefix` that have `tags`. ACLs allow nothing here.
pub fn of_every_object(
    caller: &Identity,
    action: &str,
    bucket: &Bucket,
    prefix: &str,
    tags: &Tags,
    context: &Context<'_>,
) -> PrefixVerdict {
    let key_pattern = format!("{prefix}*");
    let evaluation = BucketEvaluation::new(caller, action, bucket, &key_pattern, TargetObject::AllWithTags(tags));
    let decision = evaluation.decide(|| context);
    PrefixVerdict { is_allowed_on_all: decision.allowed, may_be_denied: is_explicit_deny(&decision) }
}

fn is_explicit_deny(decision: &Decision<'_>) -> bool {
    matches!(decision.because, Because::Denies(..))
}

fn record_decision(trail: Option<&Trail>, action: &str, decision: &Decision<'_>) {
    if let Some(trail) = trail {
        trail.record_authorization(action, decision);
    }
}

/// Evaluates an action on a bucket as [`of_bucket`] does, or on `object` as [`of_object`] does, and returns the
/// decision with its reason.
pub fn explain(
    caller: &Identity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    object: Option<ObjectFacts<'_>>,
    context: &Context<'_>,
) -> Explained {
    let object = object.map_or(TargetObject::Unread, TargetObject::Stored);
    let evaluation = BucketEvaluation::new(caller, action, bucket, key, object);
    describe_decision(&evaluation.decide(|| context), &caller.rights().with_bucket(bucket.policy.as_ref(), None))
}

/// Evaluates an action that has no bucket or creates one, as [`of_service`] does. Returns the decision with its reason.
pub fn explain_service(
    caller: &Identity,
    creation: BucketCreation,
    action: &str,
    bucket_name: &str,
    context: &Context<'_>,
) -> Explained {
    let canonical_id = caller.id.to_string();
    let policies = service_policies(caller, creation, action, &canonical_id);
    describe_decision(&decide_service_action(caller, action, bucket_name, &policies, || context), &policies)
}

fn describe_decision(decision: &Decision<'_>, policies: &PolicySet<'_>) -> Explained {
    let statement = match decision.because {
        Because::Allows(source, statement) | Because::Denies(source, statement) => {
            find_policy(source, policies).and_then(|policy| policy.statement(statement.index))
        }
        _ => None,
    };
    Explained { allowed: decision.allowed, because: decision.because.to_string(), statement }
}

fn find_policy<'a>(source: Source, policies: &PolicySet<'a>) -> Option<&'a Policy> {
    let nth_policy = |list: &'a [Arc<Policy>], index: usize| list.get(index).map(|policy| &**policy);
    match source {
        Source::User(index) => nth_policy(policies.user, index),
        Source::Group(index) => nth_policy(policies.groups, index),
        Source::Narrowing { layer, policy } => nth_policy(policies.narrowing.get(layer)?, policy),
        Source::Bucket => policies.bucket,
    }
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
    let request = Asked { principal: &caller.principal(), action, resource, context: context() };
    let decision = decide(&request, &rights.with_bucket(None, None), || false);
    let is_denied = is_explicit_deny(&decision);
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
    bucket_name: &str,
    context: impl FnOnce() -> &'c Context<'c>,
    trail: Option<&Trail>,
) -> bool {
    let canonical_id = caller.id.to_string();
    let policies = service_policies(caller, creation, action, &canonical_id);
    let decision = decide_service_action(caller, action, bucket_name, &policies, context);
    record_decision(trail, action, &decision);
    decision.allowed
}

/// Returns the caller's policies. A caller who has the action by default counts as the resource's owner.
fn service_policies<'a>(
    caller: &'a Identity,
    creation: BucketCreation,
    action: &str,
    canonical_id: &'a str,
) -> PolicySet<'a> {
    let needs_policy = caller.needs_policy() || creation == BucketCreation::ByPolicy && action == "s3:CreateBucket";
    caller.rights().with_bucket(None, (!needs_policy).then_some(Owner { account: ACCOUNT, canonical_id }))
}

fn decide_service_action<'a, 'c>(
    caller: &Identity,
    action: &str,
    bucket_name: &str,
    policies: &PolicySet<'a>,
    context: impl FnOnce() -> &'c Context<'c>,
) -> Decision<'a> {
    let resource = format!("arn:aws:s3:::{}", if bucket_name.is_empty() { "*" } else { bucket_name });
    let no_values = Context::new();
    let context = if caller.rights().is_empty() { &no_values } else { context() };
    decide(&Asked { principal: &caller.principal(), action, resource: &resource, context }, policies, || false)
}

#[cfg(test)]
#[path = "evaluation_test.rs"]
mod tests;
