//! Attached and inline policies of users, groups and roles. The action's target determines which of the three is meant.

use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::Holder;
use cairn_storage_api::meta::record::Entity;

use super::input::{ActionTarget, CallInput, no_such, no_such_policy};
use super::{lookup, policies, show};
use crate::identities::{built_in, checked};

/// A user, IAM group or role, with its attached and inline policies.
struct PolicyHolder<'a> {
    holder: Holder,
    /// The XML element that names the holder in responses.
    element: &'static str,
    name: &'a str,
    attached: &'a [String],
    inline: &'a [(String, String)],
}

fn held<'a>(input: &CallInput<'a>) -> Result<PolicyHolder<'a>, S3Error> {
    if input.target == ActionTarget::Group {
        let group = input.group()?;
        return Ok(PolicyHolder {
            holder: Holder::Group(group.name.clone()),
            element: "GroupName",
            name: &group.name,
            attached: &group.policies,
            inline: &group.inline,
        });
    }
    if input.target == ActionTarget::Role {
        let role = input.role()?;
        return Ok(PolicyHolder {
            holder: Holder::Role(role.name.clone()),
            element: "RoleName",
            name: &role.name,
            attached: &role.policies,
            inline: &role.inline,
        });
    }
    let user = input.user()?;
    let (attached, inline) = match input.rights(user) {
        Some(rights) => (&rights.policies[..], &rights.inline[..]),
        None => (&[][..], &[][..]),
    };
    let holder = Holder::User(user.name.clone());
    Ok(PolicyHolder { holder, element: "UserName", name: &user.name, attached, inline })
}

impl<'a> PolicyHolder<'a> {
    /// Returns the name and text of the inline policy that `PolicyName` names.
    fn own(&self, input: &CallInput<'a>) -> Result<(&'a str, &'a str), S3Error> {
        let name = input.name("PolicyName")?;
        let found = self.inline.iter().find(|(own, _)| own == name);
        found.map(|(name, text)| (name.as_str(), text.as_str())).ok_or_else(|| no_such("policy", name))
    }
}

/// Handles `AttachUserPolicy`, `AttachGroupPolicy` and `AttachRolePolicy`.
pub(super) fn attach(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(attachment(input, held(input)?.holder, lookup::named_policy(input)?.name, true))
}

/// Handles `DetachUserPolicy`, `DetachGroupPolicy` and `DetachRolePolicy`.
pub(super) fn detach(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let (held, (name, arn)) = (held(input)?, input.policy_arn()?);
    match input.arn(Entity::Policy, name) == arn && held.attached.iter().any(|attached| attached == name) {
        true => Ok(attachment(input, held.holder, name, false)),
        false => Err(no_such_policy(arn)),
    }
}

fn attachment(input: &CallInput<'_>, holder: Holder, policy: &str, attached: bool) -> RootCommand {
    RootCommand::Attach {
        holder,
        policy: policy.to_owned(),
        attached,
        builtin: built_in(input.table, policy).is_some(),
    }
}

/// Handles `ListAttachedUserPolicies`, `ListAttachedGroupPolicies` and `ListAttachedRolePolicies`.
pub(super) fn list_attached(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let held = held(input)?;
    let names: Vec<_> = held.attached.iter().filter(|name| input.is_at_prefix(Entity::Policy, name)).cloned().collect();
    input.page(document, "AttachedPolicies", &names, String::as_str, |document, name| {
        document.text("PolicyName", name).text("PolicyArn", &input.arn(Entity::Policy, name));
    })?;
    Ok(None)
}

/// Handles `PutUserPolicy`, `PutGroupPolicy` and `PutRolePolicy`, which set an inline policy.
pub(super) fn put(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let (holder, name) = (held(input)?.holder, checked(input.name("PolicyName")?)?);
    Ok(RootCommand::SetInline { holder, name, text: Some(policies::text(input)?) })
}

/// Handles `GetUserPolicy`, `GetGroupPolicy` and `GetRolePolicy`, which return an inline policy.
pub(super) fn get(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let held = held(input)?;
    let (name, text) = held.own(input)?;
    document.text(held.element, held.name).text("PolicyName", name);
    show::text(document, "PolicyDocument", text);
    Ok(None)
}

/// Handles `ListUserPolicies`, `ListGroupPolicies` and `ListRolePolicies`, which list the inline policies.
pub(super) fn list(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    input.page(
        document,
        "PolicyNames",
        held(input)?.inline,
        |(name, _)| name,
        |document, (name, _)| {
            document.content(name);
        },
    )?;
    Ok(None)
}

/// Handles `DeleteUserPolicy`, `DeleteGroupPolicy` and `DeleteRolePolicy`, which remove an inline policy.
pub(super) fn delete(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let held = held(input)?;
    let name = held.own(input)?.0.to_owned();
    Ok(RootCommand::SetInline { holder: held.holder, name, text: None })
}
