//! Authorizes IAM, STS and MinIO admin requests on users, IAM groups, roles and policies.
//!
//! Root is allowed if no policy restricts its access key. Other callers need an Allow from the policies of their user
//! or IAM groups, and from their access key's policy if it has one, because these resources have no owner. As in AWS, a
//! role session can use IAM, but a user's session cannot.

use std::sync::Arc;

use cairn_gateway_policy::{Asked, Because, Context, Decision, Grantee, Owner, Policy, Principal, Verdict, decide};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Version;

use super::request_context::RequestContext;
use super::{Pass, abac, administration, admit_to_admin};
use crate::gateway::Gateway;
use crate::identity::{ACCOUNT, Identity, Role};
use crate::request::Request;

/// Authorizes an IAM action on users, IAM groups or policies. `facts` are additional condition keys with their values.
/// The action's `admin:` equivalents count too: a Deny of one denies the request, and an Allow of one is enough.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_iam_action(
    gateway: &Gateway,
    request: &Request,
    caller: &Identity,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<Pass, S3Error> {
    if caller.is_root() {
        return admit_to_admin(caller, action, &request.trail);
    }
    let context = context(gateway, request, facts)?;
    let (may, trail) = (may_use_iam(caller), &request.trail);
    let said = evaluate_policies(caller, action, resource, &context, |decision| {
        trail.record_authorization(action, &Decision { allowed: may && decision.allowed, ..*decision });
        PolicyOutcome::of(decision)
    });
    if !may || said == PolicyOutcome::Denied {
        return Err(denied(caller, action, resource));
    }
    let mut allowed = said == PolicyOutcome::Allowed;
    for equivalent in administration::admin_actions(action) {
        let asked = Asked { principal: &caller.principal(), action: equivalent, resource: "*", context: &context };
        if let Some(decision) = administration::denial(caller, &asked, None) {
            trail.record_authorization(equivalent, &decision);
            return Err(denied(caller, equivalent, "*"));
        }
        allowed = allowed
            || administration::allows(caller, equivalent, &context, |decision| {
                if decision.allowed {
                    trail.record_authorization(equivalent, decision);
                }
            });
    }
    if allowed { Ok(Pass(())) } else { Err(denied(caller, action, resource)) }
}

/// Authorizes reading the user table, which [`authorize_iam_action`] needs first because an entity's ARN contains its
/// IAM path, which is stored in that table. The read is costly, so it is denied to callers whose policies cannot allow
/// the action on any resource.
///
/// # Errors
/// `AccessDenied`, which names `resource`.
pub fn admit_to_table(gateway: &Gateway, request: &Request, action: &str, resource: &str) -> Result<Pass, S3Error> {
    let (caller, rights) = (&request.caller, request.caller.rights());
    let own = || rights.user.iter().chain(&rights.groups);
    let could = |policy: &Arc<Policy>, action: &str| policy.could_allow(&caller.principal(), action);
    let passes_narrowing =
        |action: &str| rights.narrowing.iter().all(|layer| layer.iter().any(|policy| could(policy, action)));
    let by_iam = own().any(|policy| could(policy, action)) && passes_narrowing(action);
    let by_admin = |action: &str| own().any(|policy| policy.could_allow_explicitly(action)) && passes_narrowing(action);
    match may_use_iam(caller) && (by_iam || administration::admin_actions(action).any(by_admin)) {
        true => Ok(Pass(())),
        false => authorize_iam_action(gateway, request, caller, action, resource, &[]),
    }
}

pub(super) fn may_use_iam(caller: &Identity) -> bool {
    caller.session().is_none() || caller.is_guest()
}

/// Authorizes a caller to create a session for itself. This is allowed unless a policy denies the action.
///
/// # Errors
/// `AccessDenied`.
pub fn admit_to_session(gateway: &Gateway, request: &Request, action: &str, resource: &str) -> Result<(), S3Error> {
    admit_to_session_as(gateway, request, &request.caller, action, resource, &[])
}

/// Like [`admit_to_session`], for a caller who need not have signed the request, and with additional condition keys.
///
/// # Errors
/// `AccessDenied`.
pub fn admit_to_session_as(
    gateway: &Gateway,
    request: &Request,
    caller: &Identity,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    authorize_if(gateway, request, caller, action, resource, facts, |outcome| outcome != PolicyOutcome::Denied)
}

/// Authorizes creating a federated user. Root may do so; other callers need an Allow from their policies.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_federation_token(
    gateway: &Gateway,
    request: &Request,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    authorize_if(gateway, request, &request.caller, action, resource, facts, |said| said == PolicyOutcome::Allowed)
}

/// Authorizes assuming a role. The trust policy must allow it, and none of the caller's policies may deny it. If the
/// trust policy names the account, the caller's policies must also allow it. `facts` are additional condition keys
/// with their values.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_assume_role(
    gateway: &Gateway,
    request: &Request,
    role: &Role,
    principal: &Principal<'_>,
    action: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    let facts = [facts, &abac::of_entity(&role.tags)].concat();
    let context = context(gateway, request, &facts)?;
    let (arn, rights) = (role.arn(), request.caller.rights());
    let asked = Asked { principal, action, resource: &arn, context: &context };
    // A role belongs to the account, not to a user.
    let grounds = rights.with_bucket(Some(&role.trust), Some(Owner { account: ACCOUNT, canonical_id: "" }));
    let is_trusted = match role.trust.evaluate(&asked) {
        // A wildcard principal does not include the users of an identity provider.
        Verdict::Allow(statement) => {
            statement.grantee == Grantee::Caller || !matches!(principal, Principal::Federated(_))
        }
        Verdict::Deny(_) | Verdict::Silent => false,
    };
    let decision = decide(&asked, &grounds, || false);
    let allowed = is_trusted && decision.allowed;
    request.trail.record_authorization(action, &Decision { allowed, ..decision });
    if allowed { Ok(()) } else { Err(denied(&request.caller, action, &arn)) }
}

/// Evaluates the caller's policies, and allows the request if `is_enough` accepts the result.
fn authorize_if(
    gateway: &Gateway,
    request: &Request,
    caller: &Identity,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
    is_enough: impl Fn(PolicyOutcome) -> bool,
) -> Result<(), S3Error> {
    let context = context(gateway, request, facts)?;
    let allowed = evaluate_policies(caller, action, resource, &context, |decision| {
        let allowed = is_enough(PolicyOutcome::of(decision));
        request.trail.record_authorization(action, &Decision { allowed, ..*decision });
        allowed
    });
    if allowed { Ok(()) } else { Err(denied(caller, action, resource)) }
}

pub(super) fn context<'a>(
    gateway: &Gateway,
    request: &Request,
    facts: &'a [(String, String)],
) -> Result<Context<'a>, S3Error> {
    let request_context = RequestContext::of(request, Version::Current);
    request_context.check_lengths()?;
    let mut context = request_context.context_for(gateway.settings());
    for (key, value) in facts {
        if key == super::request_context::UNKNOWN_KEY {
            context.mark_unknown(value);
        } else {
            context.push(key.as_str(), value.as_str());
        }
    }
    Ok(context)
}

pub(super) fn denied(caller: &Identity, action: &str, resource: &str) -> S3Error {
    let who = caller.arn();
    let problem = format!("User: {who} is not authorized to perform: {action} on resource: {resource}");
    S3Error::with(Code::AccessDenied, problem)
}

/// The users that an admin call may act on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    All,
    /// Only the caller's own user.
    Own,
}

/// Authorizes a call to MinIO's admin API. That API's actions have no resource, so policies are evaluated against `*`.
/// One of `actions` must be allowed, and none denied. If the call concerns the caller itself (`own`), it is enough that
/// none is denied and that no policy restricts the caller's access key.
///
/// # Errors
/// `AccessDenied`.
pub fn admit_by_minio(
    gateway: &Gateway,
    request: &Request,
    caller: &Identity,
    actions: &[&str],
    own: bool,
) -> Result<(Pass, Reach), S3Error> {
    if caller.is_root() {
        return Ok((admit_to_admin(caller, "admin:*", &request.trail)?, Reach::All));
    }
    let context = context(gateway, request, &[])?;
    // The audit trail records the first denied action, or else the first allowed one.
    let (mut denied, mut allowed) = (false, false);
    for action in actions {
        let action = format!("admin:{action}");
        evaluate_policies(caller, &action, "*", &context, |decision| {
            let said = match PolicyOutcome::of(decision) {
                PolicyOutcome::Allowed if !administration::counts_for_minio(caller, &action, &context) => {
                    PolicyOutcome::Nothing
                }
                said => said,
            };
            if said == PolicyOutcome::Denied && !denied || said == PolicyOutcome::Allowed && !denied && !allowed {
                request.trail.record_authorization(&action, decision);
            }
            denied |= said == PolicyOutcome::Denied;
            allowed |= said == PolicyOutcome::Allowed;
        });
    }
    match denied {
        false if allowed => Ok((Pass(()), Reach::All)),
        false if own && caller.rights().narrowing.is_empty() => {
            request.trail.record_authorization("admin:*", &Decision { allowed: true, because: Because::Owner });
            Ok((Pass(()), Reach::Own))
        }
        _ => Err(Code::AccessDenied.into()),
    }
}

/// The result of evaluating only the caller's own policies, for a resource without an owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyOutcome {
    Allowed,
    /// A statement denies the action.
    Denied,
    /// No statement applies.
    Nothing,
}

impl PolicyOutcome {
    fn of(decision: &Decision<'_>) -> Self {
        match decision {
            Decision { allowed: true, .. } => Self::Allowed,
            Decision { because: Because::Denies(..), .. } => Self::Denied,
            Decision { .. } => Self::Nothing,
        }
    }
}

/// Evaluates the caller's own policies for an action on a resource.
pub fn would(caller: &Identity, action: &str, resource: &str, context: &Context<'_>) -> PolicyOutcome {
    evaluate_policies(caller, action, resource, context, PolicyOutcome::of)
}

pub(super) fn evaluate_policies<T>(
    caller: &Identity,
    action: &str,
    resource: &str,
    context: &Context<'_>,
    then: impl FnOnce(&Decision<'_>) -> T,
) -> T {
    let rights = caller.rights();
    let grounds = rights.with_bucket(None, None);
    let asked = Asked { principal: &caller.principal(), action, resource, context };
    then(&decide(&asked, &grounds, || false))
}

#[cfg(test)]
#[path = "identities_test.rs"]
mod tests;
