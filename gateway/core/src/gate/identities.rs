//! Authorizes IAM, STS and MinIO admin requests on users, IAM groups, roles and policies.
//!
//! Root is allowed if no policy restricts its access key. Other callers need an Allow from the policies of their user
//! or IAM groups, and from their access key's policy if it has one, because these resources have no owner. As in AWS, a
//! role session can use IAM, but a user's session cannot.

use std::sync::Arc;

use cairn_gateway_policy::{
    AccessDecision, ConditionContext, DecisionReason, Policy, PolicyRequest, PolicyVerdict, Principal, PrincipalMatch,
    ResourceOwner, decide_request,
};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;

use super::request_context::AuthorizationContext;
use super::{AuthorizedPass, abac, administration, authorize_root_only};
use crate::gateway::Gateway;
use crate::identity::{ACCOUNT_ID, CachedRole, CallerIdentity};
use crate::request::GatewayRequest;

/// Authorizes an IAM action on users, IAM groups or policies. `facts` are additional condition keys with their values.
/// The action's `admin:` equivalents count too: a Deny of one denies the request, and an Allow of one is enough.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_iam_action(
    gateway: &Gateway,
    request: &GatewayRequest,
    caller: &CallerIdentity,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<AuthorizedPass, S3Error> {
    if caller.is_root() {
        return authorize_root_only(caller, action, &request.trail);
    }
    let context = build_condition_context(gateway, request, facts)?;
    let is_eligible = may_use_iam(caller);
    let trail = &request.trail;
    let outcome = evaluate_caller_policies(caller, action, resource, &context, |decision| {
        trail.record_authorization(action, &AccessDecision { allowed: is_eligible && decision.allowed, ..*decision });
        PolicyOutcome::from_decision(decision)
    });
    if !is_eligible || outcome == PolicyOutcome::Denied {
        return Err(not_authorized_error(caller, action, resource));
    }
    let mut allowed = outcome == PolicyOutcome::Allowed;
    for equivalent in administration::equivalent_admin_actions(action) {
        let policy_request =
            PolicyRequest { principal: &caller.principal(), action: equivalent, resource: "*", context: &context };
        if let Some(decision) = administration::find_equivalent_deny(caller, &policy_request, None) {
            trail.record_authorization(equivalent, &decision);
            return Err(not_authorized_error(caller, equivalent, "*"));
        }
        allowed = allowed
            || administration::is_admin_action_allowed(caller, equivalent, &context, |decision| {
                if decision.allowed {
                    trail.record_authorization(equivalent, decision);
                }
            });
    }
    if allowed { Ok(AuthorizedPass(())) } else { Err(not_authorized_error(caller, action, resource)) }
}

/// Authorizes reading the user table, which [`authorize_iam_action`] needs first because an entity's ARN contains its
/// IAM path, which is stored in that table. The read is costly, so it is denied to callers whose policies cannot allow
/// the action on any resource.
///
/// # Errors
/// `AccessDenied`, which names `resource`.
pub fn authorize_user_table_read(
    gateway: &Gateway,
    request: &GatewayRequest,
    action: &str,
    resource: &str,
) -> Result<AuthorizedPass, S3Error> {
    let caller = &request.caller;
    let rights = request.caller.rights();
    let identity_policies = || rights.user.iter().chain(&rights.groups);
    let could_allow = |policy: &Arc<Policy>, action: &str| policy.could_allow(&caller.principal(), action);
    let passes_narrowing =
        |action: &str| rights.narrowing.iter().all(|layer| layer.iter().any(|policy| could_allow(policy, action)));
    let by_iam = identity_policies().any(|policy| could_allow(policy, action)) && passes_narrowing(action);
    let by_admin = |action: &str| {
        identity_policies().any(|policy| policy.could_allow_explicitly(action)) && passes_narrowing(action)
    };
    match may_use_iam(caller) && (by_iam || administration::equivalent_admin_actions(action).any(by_admin)) {
        true => Ok(AuthorizedPass(())),
        false => authorize_iam_action(gateway, request, caller, action, resource, &[]),
    }
}

pub(super) fn may_use_iam(caller: &CallerIdentity) -> bool {
    caller.session().is_none() || caller.is_guest()
}

/// Authorizes a caller to create a session for itself. This is allowed unless a policy denies the action.
///
/// # Errors
/// `AccessDenied`.
pub fn check_own_session_not_denied(
    gateway: &Gateway,
    request: &GatewayRequest,
    action: &str,
    resource: &str,
) -> Result<(), S3Error> {
    check_own_session_not_denied_as(gateway, request, &request.caller, action, resource, &[])
}

/// Like [`check_own_session_not_denied`], for a caller who need not have signed the request, and with additional condition keys.
///
/// # Errors
/// `AccessDenied`.
pub fn check_own_session_not_denied_as(
    gateway: &Gateway,
    request: &GatewayRequest,
    caller: &CallerIdentity,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    authorize_by_outcome(gateway, request, caller, action, resource, facts, |outcome| outcome != PolicyOutcome::Denied)
}

/// Authorizes creating a federated user. Root may do so; other callers need an Allow from their policies.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_federation_token(
    gateway: &Gateway,
    request: &GatewayRequest,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    authorize_by_outcome(gateway, request, &request.caller, action, resource, facts, |outcome| {
        outcome == PolicyOutcome::Allowed
    })
}

/// Authorizes assuming a role. The trust policy must allow it, and none of the caller's policies may deny it. If the
/// trust policy names the account, the caller's policies must also allow it. `facts` are additional condition keys
/// with their values.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_assume_role(
    gateway: &Gateway,
    request: &GatewayRequest,
    role: &CachedRole,
    principal: &Principal<'_>,
    action: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    let facts = [facts, &abac::entity_tag_facts(&role.tags)].concat();
    let context = build_condition_context(gateway, request, &facts)?;
    let arn = role.arn();
    let rights = request.caller.rights();
    let policy_request = PolicyRequest { principal, action, resource: &arn, context: &context };
    // A role belongs to the account, not to a user.
    let policies =
        rights.policy_set_for_bucket(Some(&role.trust), Some(ResourceOwner { account: ACCOUNT_ID, canonical_id: "" }));
    let is_trusted = match role.trust.evaluate(&policy_request) {
        // A wildcard principal does not include the users of an identity provider.
        PolicyVerdict::Allow(statement) => {
            statement.grantee == PrincipalMatch::Caller || !matches!(principal, Principal::Federated(_))
        }
        PolicyVerdict::Deny(_) | PolicyVerdict::Silent => false,
    };
    let decision = decide_request(&policy_request, &policies, || false);
    let allowed = is_trusted && decision.allowed;
    request.trail.record_authorization(action, &AccessDecision { allowed, ..decision });
    if allowed { Ok(()) } else { Err(not_authorized_error(&request.caller, action, &arn)) }
}

/// Evaluates the caller's policies, and allows the request if `is_sufficient` accepts the result.
fn authorize_by_outcome(
    gateway: &Gateway,
    request: &GatewayRequest,
    caller: &CallerIdentity,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
    is_sufficient: impl Fn(PolicyOutcome) -> bool,
) -> Result<(), S3Error> {
    let context = build_condition_context(gateway, request, facts)?;
    let allowed = evaluate_caller_policies(caller, action, resource, &context, |decision| {
        let allowed = is_sufficient(PolicyOutcome::from_decision(decision));
        request.trail.record_authorization(action, &AccessDecision { allowed, ..*decision });
        allowed
    });
    if allowed { Ok(()) } else { Err(not_authorized_error(caller, action, resource)) }
}

pub(super) fn build_condition_context<'a>(
    gateway: &Gateway,
    request: &GatewayRequest,
    facts: &'a [(String, String)],
) -> Result<ConditionContext<'a>, S3Error> {
    let request_context = AuthorizationContext::from_request(request, RequestedVersion::Current);
    request_context.check_value_lengths()?;
    let mut context = request_context.condition_values(gateway.settings());
    for (key, value) in facts {
        if key == super::request_context::UNKNOWN_KEY_FACT {
            context.mark_unknown(value);
        } else {
            context.push(key.as_str(), value.as_str());
        }
    }
    Ok(context)
}

pub(super) fn not_authorized_error(caller: &CallerIdentity, action: &str, resource: &str) -> S3Error {
    let caller_arn = caller.arn();
    let problem = format!("User: {caller_arn} is not authorized to perform: {action} on resource: {resource}");
    S3Error::with_message(Code::AccessDenied, problem)
}

/// The users that an admin call may act on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminReach {
    All,
    /// Only the caller's own user.
    Own,
}

/// Authorizes a call to MinIO's admin API. That API's actions have no resource, so policies are evaluated against `*`.
/// One of `actions` must be allowed, and none denied. If the call concerns the caller itself (`is_about_caller`), it is enough that
/// none is denied and that no policy restricts the caller's access key.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_minio_admin_call(
    gateway: &Gateway,
    request: &GatewayRequest,
    caller: &CallerIdentity,
    actions: &[&str],
    is_about_caller: bool,
) -> Result<(AuthorizedPass, AdminReach), S3Error> {
    if caller.is_root() {
        return Ok((authorize_root_only(caller, "admin:*", &request.trail)?, AdminReach::All));
    }
    let context = build_condition_context(gateway, request, &[])?;
    // The audit trail records the first denied action, or else the first allowed one.
    let mut is_denied = false;
    let mut is_allowed = false;
    for action in actions {
        let action = format!("admin:{action}");
        evaluate_caller_policies(caller, &action, "*", &context, |decision| {
            let outcome = match PolicyOutcome::from_decision(decision) {
                PolicyOutcome::Allowed if !administration::is_allow_valid_for_minio(caller, &action, &context) => {
                    PolicyOutcome::Nothing
                }
                outcome => outcome,
            };
            if outcome == PolicyOutcome::Denied && !is_denied
                || outcome == PolicyOutcome::Allowed && !is_denied && !is_allowed
            {
                request.trail.record_authorization(&action, decision);
            }
            is_denied |= outcome == PolicyOutcome::Denied;
            is_allowed |= outcome == PolicyOutcome::Allowed;
        });
    }
    match is_denied {
        false if is_allowed => Ok((AuthorizedPass(()), AdminReach::All)),
        false if is_about_caller && caller.rights().narrowing.is_empty() => {
            request
                .trail
                .record_authorization("admin:*", &AccessDecision { allowed: true, because: DecisionReason::Owner });
            Ok((AuthorizedPass(()), AdminReach::Own))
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
    fn from_decision(decision: &AccessDecision<'_>) -> Self {
        match decision {
            AccessDecision { allowed: true, .. } => Self::Allowed,
            AccessDecision { because: DecisionReason::Denies(..), .. } => Self::Denied,
            AccessDecision { .. } => Self::Nothing,
        }
    }
}

/// Evaluates the caller's own policies for an action on a resource.
pub fn simulate_caller_policies(
    caller: &CallerIdentity,
    action: &str,
    resource: &str,
    context: &ConditionContext<'_>,
) -> PolicyOutcome {
    evaluate_caller_policies(caller, action, resource, context, PolicyOutcome::from_decision)
}

pub(super) fn evaluate_caller_policies<T>(
    caller: &CallerIdentity,
    action: &str,
    resource: &str,
    context: &ConditionContext<'_>,
    use_decision: impl FnOnce(&AccessDecision<'_>) -> T,
) -> T {
    let rights = caller.rights();
    let policies = rights.policy_set_for_bucket(None, None);
    let policy_request = PolicyRequest { principal: &caller.principal(), action, resource, context };
    use_decision(&decide_request(&policy_request, &policies, || false))
}

#[cfg(test)]
#[path = "identities_test.rs"]
mod tests;
