//! Combines all applicable policies into one decision, with its reason.

use std::sync::Arc;

use cairn_gateway_policy::{Asked, Because, Decision, Grantee, Policy, PolicySet, Principal, Source, Verdict};

use super::PrincipalAccount;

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
