//! Decides whether an identity may perform an action, and why. Does no I/O, but grant expiry reads the clock.
//!
//! If a policy depends on an object's tags, nothing is revealed or changed before they are checked; they come from the
//! same read as the object.

use std::sync::Arc;

use cairn_gateway_policy::{
    AccessDecision, ConditionContext, DecisionReason, Policy, PolicyRequest, PolicySet, PolicySource, PrincipalMatch,
    ResourceOwner, decide_request,
};
use cairn_gateway_protocol::acl::{self, CannedAcl};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::tags::TagSet;

use super::bucket_evaluation::{BucketEvaluation, TargetObject, depends_on_existing_tags, is_governed_by_object_acl};
pub use super::bucket_evaluation::{EXISTING_TAG_PREFIX, ObjectFacts, UploadInitiator, uses_existing_tags};
use crate::audit::AuditTrail;
use crate::bucket::Bucket;
use crate::identity::{ACCOUNT_ID, CallerIdentity, OwnBucketsSetting};

/// An authorization decision with its reason.
#[derive(Debug)]
pub struct ExplainedDecision {
    pub allowed: bool,
    pub because: String,
    /// The deciding statement, as written in its policy.
    pub statement: Option<String>,
}

/// The result of authorizing an action before the metadata of the object that it applies to has been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActionVerdict {
    Allowed,
    Denied,
    /// Nothing denies the action so far. The object's owner, ACL and tags decide.
    DependsOnObject,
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
pub fn authorize_on_bucket<'c>(
    caller: &CallerIdentity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    context: impl FnOnce() -> &'c ConditionContext<'c>,
    trail: Option<&AuditTrail>,
) -> ActionVerdict {
    authorize_with_initiator(caller, action, bucket, key, UploadInitiator::Unknown, context, trail)
}

/// Authorizes an action that may apply to a multipart upload; see [`authorize_on_bucket`].
pub fn authorize_with_initiator<'c>(
    caller: &CallerIdentity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    initiator: UploadInitiator,
    context: impl FnOnce() -> &'c ConditionContext<'c>,
    trail: Option<&AuditTrail>,
) -> ActionVerdict {
    let evaluation = BucketEvaluation::new(caller, action, bucket, key, TargetObject::Unread).with_initiator(initiator);
    let decision = evaluation.decide(context);
    record_decision_in_trail(trail, action, &decision);
    if !decision.allowed {
        ActionVerdict::Denied
    } else if depends_on_object(caller, bucket, action, key) {
        ActionVerdict::DependsOnObject
    } else {
        ActionVerdict::Allowed
    }
}

/// Whether the decision on an action depends on the object's ACL or tags.
pub fn depends_on_object(caller: &CallerIdentity, bucket: &Bucket, action: &str, key: &str) -> bool {
    !key.is_empty() && (is_governed_by_object_acl(bucket, action) || depends_on_existing_tags(caller, bucket, action))
}

/// Authorizes an additional action on a new object that the caller is allowed to put.
pub fn is_allowed_on_new_object<'c>(
    caller: &CallerIdentity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    context: impl FnOnce() -> &'c ConditionContext<'c>,
) -> bool {
    BucketEvaluation::new(caller, action, bucket, key, TargetObject::New).decide(context).allowed
}

/// Checks that the caller may request this ACL. With ACLs disabled, `private` is accepted from the account's users,
/// whose tools often send it by default, and means "private to the account". It is rejected from a caller who is
/// allowed only as a member of the public, because there it would mean "private to me", which such a bucket cannot
/// provide.
///
/// # Errors
/// Those of [`Bucket::check_acl_may_be_set`].
pub fn check_requested_acl<'c>(
    caller: &CallerIdentity,
    actions: &[&str],
    bucket: &Bucket,
    key: &str,
    requested_acl: &acl::RequestedAcl,
    context: impl Fn() -> &'c ConditionContext<'c>,
) -> Result<(), S3Error> {
    let is_allowed_as_public = |action: &&str| {
        let evaluation = BucketEvaluation::new(caller, action, bucket, key, TargetObject::New);
        let reason = evaluation.decide(&context).because;
        matches!(reason, DecisionReason::Allows(PolicySource::Bucket, statement) if statement.grantee == PrincipalMatch::Everyone)
    };
    let is_private = *requested_acl == acl::RequestedAcl::Canned(CannedAcl::Private);
    // For a session, the decision cites the bucket policy even if the session's own policies also allow the action.
    let may_be_public = bucket.is_public && caller.session().is_none();
    if is_private && may_be_public && !bucket.ownership.enables_acls() && actions.iter().any(is_allowed_as_public) {
        return Err(Code::AccessControlListNotSupported.into());
    }
    bucket.check_acl_may_be_set(requested_acl)
}

/// Authorizes an action on an object, after [`authorize_on_bucket`] returned [`ActionVerdict::DependsOnObject`].
pub fn is_allowed_on_object<'c>(
    caller: &CallerIdentity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    object: ObjectFacts<'_>,
    context: impl FnOnce() -> &'c ConditionContext<'c>,
    trail: Option<&AuditTrail>,
) -> bool {
    let evaluation = BucketEvaluation::new(caller, action, bucket, key, TargetObject::Stored(object));
    let decision = evaluation.decide(context);
    record_decision_in_trail(trail, action, &decision);
    decision.allowed
}

/// Whether a statement explicitly denies an action on an object, which may not have been read yet.
pub fn is_explicitly_denied<'c>(
    caller: &CallerIdentity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    object: Option<ObjectFacts<'_>>,
    context: impl FnOnce() -> &'c ConditionContext<'c>,
) -> bool {
    let object = object.map_or(TargetObject::Unread, TargetObject::Stored);
    is_explicit_deny(&BucketEvaluation::new(caller, action, bucket, key, object).decide(context))
}

/// Evaluates an action on all present and future objects under `prefix` that have `tags`. ACLs allow nothing here.
pub fn evaluate_on_prefix(
    caller: &CallerIdentity,
    action: &str,
    bucket: &Bucket,
    prefix: &str,
    tags: &TagSet,
    context: &ConditionContext<'_>,
) -> PrefixVerdict {
    let key_pattern = format!("{prefix}*");
    let evaluation = BucketEvaluation::new(caller, action, bucket, &key_pattern, TargetObject::AllWithTags(tags));
    let decision = evaluation.decide(|| context);
    PrefixVerdict { is_allowed_on_all: decision.allowed, may_be_denied: is_explicit_deny(&decision) }
}

fn is_explicit_deny(decision: &AccessDecision<'_>) -> bool {
    matches!(decision.because, DecisionReason::Denies(..))
}

fn record_decision_in_trail(trail: Option<&AuditTrail>, action: &str, decision: &AccessDecision<'_>) {
    if let Some(trail) = trail {
        trail.record_authorization(action, decision);
    }
}

/// Evaluates an action on a bucket as [`authorize_on_bucket`] does, or on `object` as [`is_allowed_on_object`] does, and returns the
/// decision with its reason.
pub fn explain_bucket_action(
    caller: &CallerIdentity,
    action: &str,
    bucket: &Bucket,
    key: &str,
    object: Option<ObjectFacts<'_>>,
    context: &ConditionContext<'_>,
) -> ExplainedDecision {
    let object = object.map_or(TargetObject::Unread, TargetObject::Stored);
    let evaluation = BucketEvaluation::new(caller, action, bucket, key, object);
    describe_decision(
        &evaluation.decide(|| context),
        &caller.rights().policy_set_for_bucket(bucket.policy.as_ref(), None),
    )
}

/// Evaluates an action that has no bucket or creates one, as [`authorize_service_action`] does. Returns the decision with its reason.
pub fn explain_service_action(
    caller: &CallerIdentity,
    own_buckets: OwnBucketsSetting,
    action: &str,
    bucket_name: &str,
    context: &ConditionContext<'_>,
) -> ExplainedDecision {
    let canonical_id = caller.id.to_string();
    let policies = service_policies(caller, own_buckets, action, &canonical_id);
    describe_decision(&decide_service_action(caller, action, bucket_name, &policies, || context), &policies)
}

fn describe_decision(decision: &AccessDecision<'_>, policies: &PolicySet<'_>) -> ExplainedDecision {
    let statement = match decision.because {
        DecisionReason::Allows(source, statement) | DecisionReason::Denies(source, statement) => {
            find_policy(source, policies).and_then(|policy| policy.statement_json(statement.index))
        }
        _ => None,
    };
    ExplainedDecision { allowed: decision.allowed, because: decision.because.to_string(), statement }
}

fn find_policy<'a>(source: PolicySource, policies: &PolicySet<'a>) -> Option<&'a Policy> {
    let nth_policy = |list: &'a [Arc<Policy>], index: usize| list.get(index).map(|policy| &**policy);
    match source {
        PolicySource::User(index) => nth_policy(policies.user, index),
        PolicySource::Group(index) => nth_policy(policies.groups, index),
        PolicySource::Narrowing { layer, policy } => nth_policy(policies.narrowing.get(layer)?, policy),
        PolicySource::Bucket => policies.bucket,
    }
}

/// Whether a policy of the caller, or of its IAM groups, access key or session, explicitly denies an action on a
/// resource outside S3. A denial is recorded in `trail`.
pub fn is_denied_by_caller_policies<'c>(
    caller: &CallerIdentity,
    action: &str,
    resource: &str,
    context: impl FnOnce() -> &'c ConditionContext<'c>,
    trail: &AuditTrail,
) -> bool {
    let rights = caller.rights();
    if rights.is_empty() {
        return false;
    }
    let request = PolicyRequest { principal: &caller.principal(), action, resource, context: context() };
    let decision = decide_request(&request, &rights.policy_set_for_bucket(None, None), || false);
    let is_denied = is_explicit_deny(&decision);
    if is_denied {
        trail.record_authorization(action, &decision);
    }
    is_denied
}

/// Authorizes an action that has no bucket, or that creates one. Users who can own buckets by default are allowed
/// unless a policy denies the action. Other callers need an Allow.
pub fn authorize_service_action<'c>(
    caller: &CallerIdentity,
    own_buckets: OwnBucketsSetting,
    action: &str,
    bucket_name: &str,
    context: impl FnOnce() -> &'c ConditionContext<'c>,
    trail: Option<&AuditTrail>,
) -> bool {
    let canonical_id = caller.id.to_string();
    let policies = service_policies(caller, own_buckets, action, &canonical_id);
    let decision = decide_service_action(caller, action, bucket_name, &policies, context);
    record_decision_in_trail(trail, action, &decision);
    decision.allowed
}

/// Returns the caller's policies. A caller who has the action by default counts as the resource's owner.
fn service_policies<'a>(
    caller: &'a CallerIdentity,
    own_buckets: OwnBucketsSetting,
    action: &str,
    canonical_id: &'a str,
) -> PolicySet<'a> {
    let needs_policy =
        caller.own_buckets_need_policy() || own_buckets == OwnBucketsSetting::ByPolicy && action == "s3:CreateBucket";
    caller
        .rights()
        .policy_set_for_bucket(None, (!needs_policy).then_some(ResourceOwner { account: ACCOUNT_ID, canonical_id }))
}

fn decide_service_action<'a, 'c>(
    caller: &CallerIdentity,
    action: &str,
    bucket_name: &str,
    policies: &PolicySet<'a>,
    context: impl FnOnce() -> &'c ConditionContext<'c>,
) -> AccessDecision<'a> {
    let resource = format!("arn:aws:s3:::{}", if bucket_name.is_empty() { "*" } else { bucket_name });
    let no_values = ConditionContext::new();
    let context = if caller.rights().is_empty() { &no_values } else { context() };
    decide_request(
        &PolicyRequest { principal: &caller.principal(), action, resource: &resource, context },
        policies,
        || false,
    )
}

#[cfg(test)]
#[path = "evaluation_test.rs"]
mod tests;
