//! Combines all applicable policies into one decision, with its reason.
//!
//! The order follows IAM's "Policy evaluation logic" and S3's "How Amazon S3 authorizes a request":
//!
//! 1. An explicit Deny in any policy wins. User and group policies do not apply to root. A bucket policy cannot deny
//!    Get-, Put- or DeleteBucketPolicy to the bucket's owner or its account's root. This exception does not extend to
//!    the owner's sessions, just as it does not extend to root's sessions in AWS.
//! 2. Within the bucket's account, one permission is enough: being root, owning the bucket, a user or group policy, an
//!    ACL, or the bucket policy if it names the caller or everyone. An Allow that names only the account also needs an
//!    Allow in the caller's own policies.
//! 3. A user of another account needs two permissions: a policy of its own account, and the bucket policy or an ACL.
//!    Another account's root, anonymous callers and services need only the bucket policy or an ACL.
//! 4. Narrowing policies, those of the access key or the session, must also allow the request. For a session they do
//!    not restrict what the bucket policy allows, within the account, to the session's own ARN or to everyone. For an
//!    access key they restrict everything.
//!
//! Ownership differs from AWS, where the account owns a bucket. In Cairn, each user owns the buckets that they created,
//! and is treated like the account's root there: they may do whatever no policy denies.

use std::fmt;
use std::sync::Arc;

use super::context::PolicyRequest;
use super::principal::{Principal, PrincipalMatch};
use super::{Policy, PolicyVerdict, StatementRef};

/// The policies and the ownership that a decision is based on.
#[derive(Debug, Clone, Copy, Default)]
pub struct PolicySet<'a> {
    /// Policies of the user, or of a session's role.
    pub user: &'a [Arc<Policy>],
    /// Policies of the user's IAM groups.
    pub groups: &'a [Arc<Policy>],
    /// Layers of policies that restrict the caller: those of the access key and of the session. In each layer, one
    /// policy must allow the request. An empty layer allows nothing.
    pub narrowing: &'a [Vec<Arc<Policy>>],
    /// The policy of the request's bucket.
    pub bucket: Option<&'a Policy>,
    /// The bucket's owner. `None` if there is no bucket (ListBuckets), so that only the caller's policies decide. For
    /// actions that every user may perform by default on their own resources, the owner is the caller.
    pub owner: Option<ResourceOwner<'a>>,
}

/// The owner of a bucket.
#[derive(Debug, Clone, Copy)]
pub struct ResourceOwner<'a> {
    pub account: &'a str,
    pub canonical_id: &'a str,
}

/// Whether a request is allowed, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessDecision<'a> {
    pub allowed: bool,
    pub because: DecisionReason<'a>,
}

/// The reason for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecisionReason<'a> {
    /// The caller is the root user of the account.
    Root,
    /// The caller owns the bucket.
    Owner,
    /// This statement allows the request, and nothing denies it.
    Allows(PolicySource, StatementRef<'a>),
    /// An ACL allows the request, and nothing denies it.
    Acl,
    /// One of Cairn's per-object grants allows the request, and nothing denies it. `key` is the granted object key, or
    /// a prefix if `starts` is true.
    Grant { key: &'a str, starts: bool },
    /// This statement denies the request, whatever else allows it.
    Denies(PolicySource, StatementRef<'a>),
    /// A policy or grant could allow a request on many objects, such as DeleteObjects, for some of its object keys.
    /// Each key is authorized separately.
    SomeKeys,
    /// Nothing allows the request.
    Nothing,
    /// The request would be allowed, but the access key's or session's policies do not allow it. The number is the
    /// index of their layer in `PolicySet::narrowing`.
    Narrowed(usize),
    /// The bucket's account allows the request, but the caller's account, a different one, does not.
    OwnAccount,
    /// The caller's account allows the request, but the bucket's account, a different one, does not.
    OtherAccount,
}

/// Identifies a policy by its zero-based position in [`PolicySet`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicySource {
    User(usize),
    Group(usize),
    Narrowing { layer: usize, policy: usize },
    Bucket,
}

/// Decides a request. `acl` returns whether an ACL allows the request, and is called only if the decision depends on
/// it.
pub fn decide_request<'a>(
    request: &PolicyRequest,
    policies: &PolicySet<'a>,
    acl: impl FnOnce() -> bool,
) -> AccessDecision<'a> {
    decide_with_grants(request, policies, || acl().then_some(DecisionReason::Acl))
}

/// Decides a request. `find_grant` returns the permission outside policies that allows the request, such as an ACL, and
/// is called only if the decision depends on it.
pub fn decide_with_grants<'a>(
    request: &PolicyRequest,
    policies: &PolicySet<'a>,
    find_grant: impl FnOnce() -> Option<DecisionReason<'a>>,
) -> AccessDecision<'a> {
    match evaluate(request, policies, find_grant) {
        Ok(because) => AccessDecision { allowed: true, because },
        Err(because) => AccessDecision { allowed: false, because },
    }
}

/// Returns the reason for allowing the request as `Ok`, or the reason for denying it as `Err`.
fn evaluate<'a>(
    request: &PolicyRequest,
    policies: &PolicySet<'a>,
    find_grant: impl FnOnce() -> Option<DecisionReason<'a>>,
) -> Result<DecisionReason<'a>, DecisionReason<'a>> {
    let caller = request.principal;
    let standing = CallerStanding::new(caller, policies.owner);

    // 1. An explicit Deny in any policy ends the evaluation.
    let identity_allow = evaluate_identity_policies(request, policies)?;
    let blocking_layer = find_blocking_layer_or_deny(request, policies.narrowing)?;
    let bucket_allow = evaluate_bucket_policy(request, policies.bucket, standing)?;

    // 2 and 3. The request needs one permission within an account, and two across accounts.
    let reason = if standing == CallerStanding::Outsider {
        require_both_accounts(caller, identity_allow, bucket_allow.map(cite_bucket_policy).or_else(find_grant))?
    } else if let Some(statement) = bucket_allow.filter(|statement| allows_session_directly(caller, statement)) {
        // Session policies do not restrict this permission.
        return Ok(cite_bucket_policy(statement));
    } else {
        find_permission_in_account(standing, identity_allow, bucket_allow)
            .or_else(find_grant)
            .ok_or(DecisionReason::Nothing)?
    };

    // 4. The policies of the access key and the session must allow it too.
    blocking_layer.map_or(Ok(reason), |layer| Err(DecisionReason::Narrowed(layer)))
}

/// How the caller is related to the owner of the resource.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CallerStanding {
    /// The root user of the owner's account.
    Root,
    Owner,
    /// Another user or session of the owner's account.
    SameAccount,
    /// A caller of another account, or of none.
    Outsider,
}

impl CallerStanding {
    fn new(caller: &Principal, owner: Option<ResourceOwner<'_>>) -> Self {
        let is_in_account = caller.account().is_some_and(|account| owner.is_none_or(|owner| owner.account == account));
        if !is_in_account {
            Self::Outsider
        } else if matches!(caller, Principal::Root(_)) {
            Self::Root
        } else if owner.is_some_and(|owner| caller.has_canonical_id(owner.canonical_id)) {
            Self::Owner
        } else {
            Self::SameAccount
        }
    }
}

/// Returns the first Allow in the policies of the user and its IAM groups, or any Deny as `Err`.
fn evaluate_identity_policies<'a>(
    request: &PolicyRequest,
    policies: &PolicySet<'a>,
) -> Result<Option<DecisionReason<'a>>, DecisionReason<'a>> {
    if !can_have_identity_policies(request.principal) {
        return Ok(None);
    }
    let user = policies.user.iter().enumerate().map(|(index, policy)| (PolicySource::User(index), policy));
    let groups = policies.groups.iter().enumerate().map(|(index, policy)| (PolicySource::Group(index), policy));
    first_allow_unless_denied(request, user.chain(groups))
}

fn can_have_identity_policies(caller: &Principal) -> bool {
    match caller {
        Principal::User(_) | Principal::Session(_) => true,
        Principal::Anonymous | Principal::Root(_) | Principal::Service(_) | Principal::Federated(_) => false,
    }
}

/// Returns the index of the first layer of access key or session policies that does not allow the request, or any Deny
/// as `Err`.
fn find_blocking_layer_or_deny<'a>(
    request: &PolicyRequest,
    layers: &'a [Vec<Arc<Policy>>],
) -> Result<Option<usize>, DecisionReason<'a>> {
    let mut blocking_layer = None;
    for (layer, policies) in layers.iter().enumerate() {
        let source = |policy| PolicySource::Narrowing { layer, policy };
        let policies = policies.iter().enumerate().map(|(index, policy)| (source(index), policy));
        if first_allow_unless_denied(request, policies)?.is_none() {
            blocking_layer = blocking_layer.or(Some(layer));
        }
    }
    Ok(blocking_layer)
}

fn first_allow_unless_denied<'a>(
    request: &PolicyRequest,
    policies: impl Iterator<Item = (PolicySource, &'a Arc<Policy>)>,
) -> Result<Option<DecisionReason<'a>>, DecisionReason<'a>> {
    let mut first_allow = None;
    for (source, policy) in policies {
        match policy.evaluate(request) {
            PolicyVerdict::Deny(statement) => return Err(DecisionReason::Denies(source, statement)),
            PolicyVerdict::Allow(statement) => {
                first_allow = first_allow.or(Some(DecisionReason::Allows(source, statement)))
            }
            PolicyVerdict::Silent => {}
        }
    }
    Ok(first_allow)
}

/// Returns the bucket policy's most specific Allow, or its Deny as `Err`.
fn evaluate_bucket_policy<'a>(
    request: &PolicyRequest,
    policy: Option<&'a Policy>,
    standing: CallerStanding,
) -> Result<Option<StatementRef<'a>>, DecisionReason<'a>> {
    match policy.map_or(PolicyVerdict::Silent, |policy| policy.evaluate(request)) {
        PolicyVerdict::Deny(_) if is_protected_from_lockout(request, standing) => Ok(None),
        PolicyVerdict::Deny(statement) => Err(DecisionReason::Denies(PolicySource::Bucket, statement)),
        PolicyVerdict::Allow(statement) => Ok(Some(statement)),
        PolicyVerdict::Silent => Ok(None),
    }
}

/// Whether root or the bucket's owner manages the bucket policy with a long-term key. That policy cannot deny this.
/// Source: S3 API Reference, "PutBucketPolicy".
fn is_protected_from_lockout(request: &PolicyRequest, standing: CallerStanding) -> bool {
    matches!(standing, CallerStanding::Root | CallerStanding::Owner)
        && matches!(request.principal, Principal::User(identity) | Principal::Root(identity) if !identity.in_session)
        && ["s3:GetBucketPolicy", "s3:PutBucketPolicy", "s3:DeleteBucketPolicy"].contains(&request.action)
}

/// Whether the caller is a session, and an Allow of the bucket policy names its own ARN or everyone.
fn allows_session_directly(caller: &Principal, statement: &StatementRef<'_>) -> bool {
    matches!(caller, Principal::Session(_))
        && matches!(statement.grantee, PrincipalMatch::Caller | PrincipalMatch::Everyone)
}

/// Returns the first permission, by ownership or by policy, of a caller in the owner's account.
fn find_permission_in_account<'a>(
    standing: CallerStanding,
    identity_allow: Option<DecisionReason<'a>>,
    bucket_allow: Option<StatementRef<'a>>,
) -> Option<DecisionReason<'a>> {
    match standing {
        CallerStanding::Root => Some(DecisionReason::Root),
        CallerStanding::Owner => Some(DecisionReason::Owner),
        // An Allow that names only the account delegates the decision to the caller's own policies.
        _ => identity_allow
            .or(bucket_allow.filter(|statement| statement.grantee != PrincipalMatch::Account).map(cite_bucket_policy)),
    }
}

/// Requires the permission of the resource's account, and that of the caller's own if it has identity policies.
fn require_both_accounts<'a>(
    caller: &Principal,
    identity_allow: Option<DecisionReason<'a>>,
    resource_allow: Option<DecisionReason<'a>>,
) -> Result<DecisionReason<'a>, DecisionReason<'a>> {
    match (resource_allow, identity_allow) {
        (Some(_), None) if can_have_identity_policies(caller) => Err(DecisionReason::OwnAccount),
        (Some(reason), _) => Ok(reason),
        (None, Some(_)) => Err(DecisionReason::OtherAccount),
        (None, None) => Err(DecisionReason::Nothing),
    }
}

fn cite_bucket_policy(statement: StatementRef<'_>) -> DecisionReason<'_> {
    DecisionReason::Allows(PolicySource::Bucket, statement)
}

impl fmt::Display for DecisionReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => f.write_str("the caller is root"),
            Self::Owner => f.write_str("the caller owns the bucket"),
            Self::Allows(source, statement) => write!(f, "{statement} of {source} allows it"),
            Self::Acl => f.write_str("an ACL grants it"),
            Self::Grant { key, starts } => write!(f, "the grant of {key}{} allows it", if *starts { "*" } else { "" }),
            Self::Denies(source, statement) => write!(f, "{statement} of {source} denies it"),
            Self::SomeKeys => {
                f.write_str("a policy or a grant could allow it for some keys, and each key is authorized separately")
            }
            Self::Nothing => f.write_str("nothing allows it"),
            Self::Narrowed(_) => f.write_str("the policy of the access key or session does not allow it"),
            Self::OwnAccount => f.write_str("no policy of the caller's own account allows it"),
            Self::OtherAccount => f.write_str("the account that owns the bucket does not allow it"),
        }
    }
}

impl fmt::Display for PolicySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(index) => write!(f, "policy {} of the user", index + 1),
            Self::Group(index) => write!(f, "policy {} of the groups", index + 1),
            Self::Narrowing { policy, .. } => write!(f, "policy {} of the access key or session", policy + 1),
            Self::Bucket => f.write_str("the bucket's policy"),
        }
    }
}

#[cfg(test)]
#[path = "decide_test.rs"]
mod tests;
