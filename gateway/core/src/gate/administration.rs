//! Authorization by `admin:` actions, and their correspondence to `iam:` actions.
//!
//! Users, access keys, IAM groups and policies are managed through three APIs: IAM, MinIO's admin API and Cairn's own.
//! An operation has one `iam:` name and one `admin:` name, and a Deny of either name applies in all three.
//!
//! A route of the admin API without an action is restricted to root.

use std::sync::Arc;

use cairn_gateway_policy::{AccessDecision, ConditionContext, DecisionReason, Policy, PolicyRequest, PolicySource};
use cairn_gateway_protocol::error::S3Error;

use super::identities::{
    PolicyOutcome, build_condition_context, evaluate_caller_policies, may_use_iam, not_authorized_error,
    simulate_caller_policies,
};
use super::{AuthorizedPass, authorize_root_only};
use crate::gateway::Gateway;
use crate::identity::CallerIdentity;
use crate::request::GatewayRequest;

const POLICY_ATTACHMENT_ACTIONS: &[&str] = &[
    "iam:AttachUserPolicy",
    "iam:AttachGroupPolicy",
    "iam:DetachUserPolicy",
    "iam:DetachGroupPolicy",
    "iam:PutUserPolicy",
    "iam:PutGroupPolicy",
    "iam:DeleteUserPolicy",
    "iam:DeleteGroupPolicy",
];

/// Each `admin:` action, with the IAM actions that it grants. The first of these is its closest equivalent.
const ADMIN_TO_IAM_ACTIONS: &[(&str, &[&str])] = &[
    ("admin:CreateUser", &["iam:CreateUser"]),
    ("admin:UpdateUser", &["iam:UpdateUser"]),
    ("admin:DeleteUser", &["iam:DeleteUser"]),
    ("admin:ListUsers", &["iam:ListUsers"]),
    (
        "admin:GetUser",
        &[
            "iam:GetUser",
            "iam:GetUserPolicy",
            "iam:ListAttachedUserPolicies",
            "iam:ListGroupsForUser",
            "iam:ListUserPolicies",
        ],
    ),
    ("admin:CreateServiceAccount", &["iam:CreateAccessKey"]),
    ("admin:UpdateServiceAccount", &["iam:UpdateAccessKey"]),
    ("admin:RemoveServiceAccount", &["iam:DeleteAccessKey"]),
    ("admin:ListServiceAccounts", &["iam:ListAccessKeys"]),
    ("admin:AddUserToGroup", &["iam:AddUserToGroup", "iam:RemoveUserFromGroup", "iam:CreateGroup", "iam:DeleteGroup"]),
    ("admin:UpdateGroup", &["iam:UpdateGroup"]),
    ("admin:ListGroups", &["iam:ListGroups"]),
    (
        "admin:GetGroup",
        &["iam:GetGroup", "iam:GetGroupPolicy", "iam:ListAttachedGroupPolicies", "iam:ListGroupPolicies"],
    ),
    ("admin:CreatePolicy", &["iam:CreatePolicy", "iam:CreatePolicyVersion", "iam:SetDefaultPolicyVersion"]),
    ("admin:DeletePolicy", &["iam:DeletePolicy", "iam:DeletePolicyVersion"]),
    ("admin:GetPolicy", &["iam:GetPolicy", "iam:GetPolicyVersion", "iam:ListPolicyVersions"]),
    ("admin:ListUserPolicies", &["iam:ListPolicies", "iam:ListEntitiesForPolicy"]),
    ("admin:AttachUserOrGroupPolicy", POLICY_ATTACHMENT_ACTIONS),
    ("admin:UpdatePolicyAssociation", POLICY_ATTACHMENT_ACTIONS),
];

/// Returns the `admin:` actions that grant an IAM action.
pub(super) fn equivalent_admin_actions(iam_action: &str) -> impl Iterator<Item = &'static str> {
    ADMIN_TO_IAM_ACTIONS
        .iter()
        .filter(move |(_, iam_actions)| iam_actions.contains(&iam_action))
        .map(|(admin, _)| *admin)
}

/// Returns the IAM action closest to an `admin:` action, or `None` if the action does not manage identities.
fn equivalent_iam_action(admin_action: &str) -> Option<&'static str> {
    match admin_action {
        "admin:EnableUser" => Some("iam:UpdateUser"),
        "admin:EnableGroup" => Some("iam:UpdateGroup"),
        _ => ADMIN_TO_IAM_ACTIONS.iter().find(|(admin, _)| *admin == admin_action)?.1.first().copied(),
    }
}

/// Authorizes a route of Cairn's admin API or a console page. Root may use all of them, unless a policy restricts its
/// access key. Other callers need a statement that allows `action` and spells out `admin:`. An `action` of `None` is
/// reserved to root.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_admin_action(
    gateway: &Gateway,
    request: &GatewayRequest,
    action: Option<&str>,
) -> Result<AuthorizedPass, S3Error> {
    authorize_admin_action_as(gateway, request, &request.caller, action)
}

/// Authorizes an admin route or a console page, as [`authorize_admin_action`] does, but by the policies of `caller`,
/// which may be newer than those in the request.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_admin_action_as(
    gateway: &Gateway,
    request: &GatewayRequest,
    caller: &CallerIdentity,
    action: Option<&str>,
) -> Result<AuthorizedPass, S3Error> {
    let Some(action) = action.filter(|_| !caller.is_root() && !caller.is_anonymous() && may_use_iam(caller)) else {
        return authorize_root_only(caller, "cairn:Admin", &request.trail);
    };
    let context = build_condition_context(gateway, request, &[])?;
    match is_admin_action_allowed(caller, action, &context, |decision| {
        request.trail.record_authorization(action, decision)
    }) {
        true => Ok(AuthorizedPass(())),
        false => Err(not_authorized_error(caller, action, "*")),
    }
}

/// Checks that no policy of the caller denies the IAM equivalent of `called_action`, an `admin:` action that was allowed.
/// `facts` are the condition keys of the resource.
///
/// # Errors
/// `AccessDenied`.
pub fn check_iam_equivalent_not_denied(
    gateway: &Gateway,
    request: &GatewayRequest,
    caller: &CallerIdentity,
    called_action: &str,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    // Attaching has two `admin:` names, and a route is allowed by only one of them.
    if POLICY_ATTACHMENT_ACTIONS.contains(&action) {
        equivalent_admin_actions(action).try_for_each(|name| check_admin_not_denied(gateway, request, caller, name))?;
    }
    check_not_denied(gateway, request, caller, Some(called_action), action, resource, facts)
}

/// Checks that no policy of the caller denies an `admin:` action. Used where a different admin API route has the same
/// effect as that action, and would otherwise bypass the Deny.
///
/// # Errors
/// `AccessDenied`.
pub fn check_admin_not_denied(
    gateway: &Gateway,
    request: &GatewayRequest,
    caller: &CallerIdentity,
    action: &str,
) -> Result<(), S3Error> {
    check_not_denied(gateway, request, caller, None, action, "*", &[])
}

fn check_not_denied(
    gateway: &Gateway,
    request: &GatewayRequest,
    caller: &CallerIdentity,
    called_action: Option<&str>,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    if !caller_policies(caller).any(|(_, policy)| policy.could_deny(action)) {
        return Ok(());
    }
    let context = build_condition_context(gateway, request, facts)?;
    let policy_request = PolicyRequest { principal: &caller.principal(), action, resource, context: &context };
    match find_equivalent_deny(caller, &policy_request, called_action) {
        None => Ok(()),
        Some(decision) => {
            request.trail.record_authorization(action, &decision);
            Err(not_authorized_error(caller, action, resource))
        }
    }
}

/// Whether an `admin:` action is allowed by a statement that names `admin:`, and not denied. `record_decision` gets the
/// decision.
pub(super) fn is_admin_action_allowed(
    caller: &CallerIdentity,
    action: &str,
    context: &ConditionContext<'_>,
    record_decision: impl FnOnce(&AccessDecision<'_>),
) -> bool {
    evaluate_caller_policies(caller, action, "*", context, |decision| {
        let decision = match decision.allowed && !is_allowed_by_explicit_action(caller, action, context) {
            true => AccessDecision { allowed: false, because: DecisionReason::Nothing },
            false => *decision,
        };
        record_decision(&decision);
        decision.allowed
    })
}

/// Whether an Allow of `action` counts in MinIO's admin API. That API also accepts an Allow through `"Action": "*"` or
/// `NotAction`, but then the IAM equivalent must be allowed too, because `"NotAction": "iam:*"` means that the user
/// does not manage identities.
pub(super) fn is_allow_valid_for_minio(caller: &CallerIdentity, action: &str, context: &ConditionContext<'_>) -> bool {
    is_allowed_by_explicit_action(caller, action, context)
        || equivalent_iam_action(action).is_none_or(|equivalent| {
            simulate_caller_policies(caller, equivalent, "*", context) == PolicyOutcome::Allowed
        })
}

/// Returns a denial if a policy of the caller denies `policy_request.action`, which is another API's name for the
/// action that the client called. The denial cites the first such statement.
pub(super) fn find_equivalent_deny<'a>(
    caller: &'a CallerIdentity,
    policy_request: &PolicyRequest<'_>,
    called_action: Option<&str>,
) -> Option<AccessDecision<'a>> {
    caller_policies(caller).find_map(|(source, policy)| {
        Some(AccessDecision {
            allowed: false,
            because: DecisionReason::Denies(source, policy.find_equivalent_deny(policy_request, called_action)?),
        })
    })
}

fn is_allowed_by_explicit_action(caller: &CallerIdentity, action: &str, context: &ConditionContext<'_>) -> bool {
    let policy_request = PolicyRequest { principal: &caller.principal(), action, resource: "*", context };
    caller.rights().user.iter().chain(&caller.rights().groups).any(|policy| policy.allows_explicitly(&policy_request))
}

fn caller_policies(caller: &CallerIdentity) -> impl Iterator<Item = (PolicySource, &Arc<Policy>)> {
    let rights = caller.rights();
    let user = rights.user.iter().enumerate().map(|(index, policy)| (PolicySource::User(index), policy));
    let groups = rights.groups.iter().enumerate().map(|(index, policy)| (PolicySource::Group(index), policy));
    let narrowing = rights.narrowing.iter().enumerate().flat_map(|(layer, policies)| {
        policies
            .iter()
            .enumerate()
            .map(move |(index, policy)| (PolicySource::Narrowing { layer, policy: index }, policy))
    });
    user.chain(groups).chain(narrowing)
}
