//! Authorization by `admin:` actions, and their correspondence to `iam:` actions.
//!
//! Users, access keys, IAM groups and policies are managed through three APIs: IAM, MinIO's admin API and Cairn's own.
//! An operation has one `iam:` name and one `admin:` name, and a Deny of either name applies in all three.
//!
//! A route of the admin API without an action is restricted to root.

use std::sync::Arc;

use cairn_gateway_policy::{Asked, Because, Context, Decision, Policy, Source};
use cairn_gateway_protocol::error::S3Error;

use super::identities::{PolicyOutcome, context, denied, evaluate_policies, may_use_iam, would};
use super::{Pass, admit_to_admin};
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::request::Request;

const ATTACHMENTS: &[&str] = &[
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
const EQUIVALENTS: &[(&str, &[&str])] = &[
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
    ("admin:AttachUserOrGroupPolicy", ATTACHMENTS),
    ("admin:UpdatePolicyAssociation", ATTACHMENTS),
];

/// Returns the `admin:` actions that grant an IAM action.
pub(super) fn admin_actions(iam_action: &str) -> impl Iterator<Item = &'static str> {
    EQUIVALENTS.iter().filter(move |(_, granted)| granted.contains(&iam_action)).map(|(admin, _)| *admin)
}

/// Returns the IAM action closest to an `admin:` action, or `None` if the action does not manage identities.
fn iam_action(admin_action: &str) -> Option<&'static str> {
    match admin_action {
        "admin:EnableUser" => Some("iam:UpdateUser"),
        "admin:EnableGroup" => Some("iam:UpdateGroup"),
        _ => EQUIVALENTS.iter().find(|(admin, _)| *admin == admin_action)?.1.first().copied(),
    }
}

/// Authorizes a route of Cairn's admin API or a console page. Root may use all of them, unless a policy restricts its
/// access key. Other callers need a statement that allows `action` and spells out `admin:`. An `action` of `None` is
/// reserved to root.
///
/// # Errors
/// `AccessDenied`.
pub fn admit_to_admin_action(gateway: &Gateway, request: &Request, action: Option<&str>) -> Result<Pass, S3Error> {
    admit_caller_to_admin_action(gateway, request, &request.caller, action)
}

/// Authorizes an admin route or a console page, as [`admit_to_admin_action`] does, but by the policies of `caller`,
/// which may be newer than those in the request.
///
/// # Errors
/// `AccessDenied`.
pub fn admit_caller_to_admin_action(
    gateway: &Gateway,
    request: &Request,
    caller: &Identity,
    action: Option<&str>,
) -> Result<Pass, S3Error> {
    let Some(action) = action.filter(|_| !caller.is_root() && !caller.is_anonymous() && may_use_iam(caller)) else {
        return admit_to_admin(caller, "cairn:Admin", &request.trail);
    };
    let context = context(gateway, request, &[])?;
    match allows(caller, action, &context, |decision| request.trail.record_authorization(action, decision)) {
        true => Ok(Pass(())),
        false => Err(denied(caller, action, "*")),
    }
}

/// Checks that no policy of the caller denies the IAM equivalent of `called`, an `admin:` action that was allowed.
/// `facts` are the condition keys of the resource.
///
/// # Errors
/// `AccessDenied`.
pub fn check_iam_equivalent(
    gateway: &Gateway,
    request: &Request,
    caller: &Identity,
    called: &str,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    // Attaching has two `admin:` names, and a route is allowed by only one of them.
    if ATTACHMENTS.contains(&action) {
        admin_actions(action).try_for_each(|name| check_admin_not_denied(gateway, request, caller, name))?;
    }
    check_not_denied(gateway, request, caller, Some(called), action, resource, facts)
}

/// Checks that no policy of the caller denies an `admin:` action. Used where a different admin API route has the same
/// effect as that action, and would otherwise bypass the Deny.
///
/// # Errors
/// `AccessDenied`.
pub fn check_admin_not_denied(
    gateway: &Gateway,
    request: &Request,
    caller: &Identity,
    action: &str,
) -> Result<(), S3Error> {
    check_not_denied(gateway, request, caller, None, action, "*", &[])
}

fn check_not_denied(
    gateway: &Gateway,
    request: &Request,
    caller: &Identity,
    called: Option<&str>,
    action: &str,
    resource: &str,
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    if !policies(caller).any(|(_, policy)| policy.could_deny(action)) {
        return Ok(());
    }
    let context = context(gateway, request, facts)?;
    let asked = Asked { principal: &caller.principal(), action, resource, context: &context };
    match denial(caller, &asked, called) {
        None => Ok(()),
        Some(decision) => {
            request.trail.record_authorization(action, &decision);
            Err(denied(caller, action, resource))
        }
    }
}

/// Whether an `admin:` action is allowed by a statement that names `admin:`, and not denied. `record` gets the
/// decision.
pub(super) fn allows(
    caller: &Identity,
    action: &str,
    context: &Context<'_>,
    record: impl FnOnce(&Decision<'_>),
) -> bool {
    evaluate_policies(caller, action, "*", context, |decision| {
        let decision = match decision.allowed && !is_named(caller, action, context) {
            true => Decision { allowed: false, because: Because::Nothing },
            false => *decision,
        };
        record(&decision);
        decision.allowed
    })
}

/// Whether an Allow of `action` counts in MinIO's admin API. That API also accepts an Allow through `"Action": "*"` or
/// `NotAction`, but then the IAM equivalent must be allowed too, because `"NotAction": "iam:*"` means that the user
/// does not manage identities.
pub(super) fn counts_for_minio(caller: &Identity, action: &str, context: &Context<'_>) -> bool {
    is_named(caller, action, context)
        || iam_action(action).is_none_or(|equivalent| would(caller, equivalent, "*", context) == PolicyOutcome::Allowed)
}

/// Returns a denial if a policy of the caller denies `asked.action`, which is another API's name for the action that
/// the client called. The denial cites the first such statement.
pub(super) fn denial<'a>(caller: &'a Identity, asked: &Asked<'_>, called: Option<&str>) -> Option<Decision<'a>> {
    policies(caller).find_map(|(source, policy)| {
        Some(Decision { allowed: false, because: Because::Denies(source, policy.denies_equivalent(asked, called)?) })
    })
}

fn is_named(caller: &Identity, action: &str, context: &Context<'_>) -> bool {
    let asked = Asked { principal: &caller.principal(), action, resource: "*", context };
    caller.rights().user.iter().chain(&caller.rights().groups).any(|policy| policy.allows_explicitly(&asked))
}

fn policies(caller: &Identity) -> impl Iterator<Item = (Source, &Arc<Policy>)> {
    let rights = caller.rights();
    let user = rights.user.iter().enumerate().map(|(index, policy)| (Source::User(index), policy));
    let groups = rights.groups.iter().enumerate().map(|(index, policy)| (Source::Group(index), policy));
    let narrowing = rights.narrowing.iter().enumerate().flat_map(|(layer, policies)| {
        policies.iter().enumerate().map(move |(index, policy)| (Source::Narrowing { layer, policy: index }, policy))
    });
    user.chain(groups).chain(narrowing)
}
