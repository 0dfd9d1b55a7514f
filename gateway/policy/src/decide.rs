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

use super::context::Asked;
use super::principal::{Grantee, Principal};
use super::{Policy, StatementRef, Verdict};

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
    pub owner: Option<Owner<'a>>,
}

/// The owner of a bucket.
#[derive(Debug, Clone, Copy)]
pub struct Owner<'a> {
    pub account: &'a str,
    pub canonical_id: &'a str,
}

/// Whether a request is allowed, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision<'a> {
    pub allowed: bool,
    pub because: Because<'a>,
}

/// The reason for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Because<'a> {
    /// The caller is the root user of the account.
    Root,
    /// The caller owns the bucket.
    Owner,
    /// This statement allows the request, and nothing denies it.
    Allows(Source, StatementRef<'a>),
    /// An ACL allows the request, and nothing denies it.
    Acl,
    /// One of Cairn's per-object grants allows the request, and nothing denies it. `key` is the granted object key, or
    /// a prefix if `starts` is true.
    Grant { key: &'a str, starts: bool },
    /// This statement denies the request, whatever else allows it.
    Denies(Source, StatementRef<'a>),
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
pub enum Source {
    User(usize),
    Group(usize),
    Narrowing { layer: usize, policy: usize },
    Bucket,
}

/// Decides a request. `acl` returns whether an ACL allows the request, and is called only if the decision depends on
/// it.
pub fn decide<'a>(asked: &Asked, grounds: &PolicySet<'a>, acl: impl FnOnce() -> bool) -> Decision<'a> {
    let (allowed, because) = match evaluate(asked, grounds, acl) {
        Ok(because) => (true, because),
        Err(because) => (false, because),
    };
    Decision { allowed, because }
}

/// Returns the reason for allowing the request as `Ok`, or the reason for denying it as `Err`.
fn evaluate<'a>(
    asked: &Asked,
    grounds: &PolicySet<'a>,
    acl: impl FnOnce() -> bool,
) -> Result<Because<'a>, Because<'a>> {
    let caller = asked.principal;
    let same_account =
        caller.account().is_some() && grounds.owner.is_none_or(|owner| caller.account() == Some(owner.account));
    let is_root = matches!(caller, Principal::Root(_));
    let owns = same_account && grounds.owner.is_some_and(|owner| caller.is_canonical(owner.canonical_id));
    let by_key = matches!(caller, Principal::User(of) | Principal::Root(of) if !of.in_session);
    let never_locked_out = by_key && (same_account && is_root || owns);

    // Check for every explicit Deny before considering any Allow.
    let own = match caller {
        Principal::User(_) | Principal::Session(_) => own_policies(asked, grounds)?,
        Principal::Anonymous | Principal::Root(_) | Principal::Service(_) | Principal::Federated(_) => None,
    };
    let narrowed = narrowing(asked, grounds.narrowing)?;
    let by_bucket = match grounds.bucket.map_or(Verdict::Silent, |policy| policy.evaluate(asked)) {
        Verdict::Deny(_) if never_locked_out && manages_bucket_policy(asked.action) => None,
        Verdict::Deny(statement) => return Err(Because::Denies(Source::Bucket, statement)),
        Verdict::Allow(statement) => Some(statement),
        Verdict::Silent => None,
    };
    let bucket_allows = |statement| Because::Allows(Source::Bucket, statement);

    if same_account
        && matches!(caller, Principal::Session(_))
        && let Some(statement) = by_bucket
        && matches!(statement.grantee, Grantee::Caller | Grantee::Everyone)
    {
        return Ok(bucket_allows(statement));
    }
    let because = if same_account {
        let named = by_bucket.filter(|statement| statement.grantee != Grantee::Account).map(bucket_allows);
        match own.or(named) {
            _ if is_root => Because::Root,
            _ if owns => Because::Owner,
            Some(because) => because,
            None if acl() => Because::Acl,
            None => return Err(Because::Nothing),
        }
    } else {
        let theirs = by_bucket.map(bucket_allows).or_else(|| acl().then_some(Because::Acl));
        let needs_own = matches!(caller, Principal::User(_) | Principal::Session(_));
        match (theirs, own) {
            (Some(because), own) if own.is_some() || !needs_own => because,
            (Some(_), _) => return Err(Because::OwnAccount),
            (None, Some(_)) => return Err(Because::OtherAccount),
            (None, None) => return Err(Because::Nothing),
        }
    };
    narrowed.map_or(Ok(because), |layer| Err(Because::Narrowed(layer)))
}

/// Returns the first Allow in the policies of the user and its IAM groups, or any Deny as `Err`.
fn own_policies<'a>(asked: &Asked, grounds: &PolicySet<'a>) -> Result<Option<Because<'a>>, Because<'a>> {
    let users = grounds.user.iter().enumerate().map(|(index, policy)| (Source::User(index), policy));
    let groups = grounds.groups.iter().enumerate().map(|(index, policy)| (Source::Group(index), policy));
    first_allow(asked, users.chain(groups))
}

/// Returns the index of the first layer of access key or session policies that does not allow the request, or any Deny
/// as `Err`.
fn narrowing<'a>(asked: &Asked, layers: &'a [Vec<Arc<Policy>>]) -> Result<Option<usize>, Because<'a>> {
    let mut silent = None;
    for (layer, policies) in layers.iter().enumerate() {
        let source = |policy| Source::Narrowing { layer, policy };
        let policies = policies.iter().enumerate().map(|(index, policy)| (source(index), policy));
        if first_allow(asked, policies)?.is_none() {
            silent = silent.or(Some(layer));
        }
    }
    Ok(silent)
}

fn first_allow<'a>(
    asked: &Asked,
    policies: impl Iterator<Item = (Source, &'a Arc<Policy>)>,
) -> Result<Option<Because<'a>>, Because<'a>> {
    let mut allowed = None;
    for (source, policy) in policies {
        match policy.evaluate(asked) {
            Verdict::Deny(statement) => return Err(Because::Denies(source, statement)),
            Verdict::Allow(statement) => allowed = allowed.or(Some(Because::Allows(source, statement))),
            Verdict::Silent => {}
        }
    }
    Ok(allowed)
}

/// Whether this is an action that root of the bucket's account can perform even if the bucket policy denies it, which
/// prevents lockouts. Source: S3 API Reference, "PutBucketPolicy".
fn manages_bucket_policy(action: &str) -> bool {
    ["s3:GetBucketPolicy", "s3:PutBucketPolicy", "s3:DeleteBucketPolicy"].contains(&action)
}

impl fmt::Display for Because<'_> {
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
            Self::Narrowed(layer) => {
                write!(f, "the policy that narrows the caller's rights ({}) does not allow it", layer + 1)
            }
            Self::OwnAccount => f.write_str("no policy of the caller's own account allows it"),
            Self::OtherAccount => f.write_str("the account that owns the bucket does not allow it"),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(index) => write!(f, "policy {} of the user", index + 1),
            Self::Group(index) => write!(f, "policy {} of the groups", index + 1),
            Self::Narrowing { layer, policy } => write!(f, "narrowing policy {}.{}", layer + 1, policy + 1),
            Self::Bucket => f.write_str("the bucket's policy"),
        }
    }
}

#[cfg(test)]
#[path = "decide_test.rs"]
mod tests;
