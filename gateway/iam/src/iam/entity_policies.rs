//! Attached and inline policies of users, groups and roles. The action's target determines which of the three is meant.

use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::PolicyHolderName;
use cairn_storage_api::meta::record::IamEntityKind;

use super::input::{ActionTarget, IamCallInput, no_such_entity, no_such_policy};
use super::{lookup, policies, render};
use crate::identities::{builtin_policy_text, validate_entity_name};

/// A user, IAM group or role, with its attached and inline policies.
struct PolicyHolder<'a> {
    holder: PolicyHolderName,
    /// The XML element that names the holder in responses.
    element: &'static str,
    name: &'a str,
    attached: &'a [String],
    inline: &'a [(String, String)],
}

fn find_policy_holder<'a>(input: &IamCallInput<'a>) -> Result<PolicyHolder<'a>, S3Error> {
    if input.target == ActionTarget::Group {
        let group = input.requested_group()?;
        return Ok(PolicyHolder {
            holder: PolicyHolderName::Group(group.name.clone()),
            element: "GroupName",
            name: &group.name,
            attached: &group.policies,
            inline: &group.inline,
        });
    }
    if input.target == ActionTarget::Role {
        let role = input.requested_role()?;
        return Ok(PolicyHolder {
            holder: PolicyHolderName::Role(role.name.clone()),
            element: "RoleName",
            name: &role.name,
            attached: &role.policies,
            inline: &role.inline,
        });
    }
    let user = input.requested_user()?;
    let (attached, inline) = match input.user_rights(user) {
        Some(rights) => (&rights.policies[..], &rights.inline[..]),
        None => (&[][..], &[][..]),
    };
    let holder = PolicyHolderName::User(user.name.clone());
    Ok(PolicyHolder { holder, element: "UserName", name: &user.name, attached, inline })
}

impl<'a> PolicyHolder<'a> {
    /// Returns the name and text of the inline policy that `PolicyName` names.
    fn find_inline_policy(&self, input: &IamCallInput<'a>) -> Result<(&'a str, &'a str), S3Error> {
        let name = input.required_name_param("PolicyName")?;
        let policy = self.inline.iter().find(|(policy_name, _)| policy_name == name);
        policy.map(|(name, text)| (name.as_str(), text.as_str())).ok_or_else(|| no_such_entity("policy", name))
    }
}

/// Handles `AttachUserPolicy`, `AttachGroupPolicy` and `AttachRolePolicy`.
pub(super) fn attach_policy_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(attach_or_detach_command(input, find_policy_holder(input)?.holder, lookup::requested_policy(input)?.name, true))
}

/// Handles `DetachUserPolicy`, `DetachGroupPolicy` and `DetachRolePolicy`.
pub(super) fn detach_policy_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let entity = find_policy_holder(input)?;
    let (name, arn) = input.policy_name_and_arn()?;
    match input.entity_arn(IamEntityKind::Policy, name) == arn
        && entity.attached.iter().any(|attached| attached == name)
    {
        true => Ok(attach_or_detach_command(input, entity.holder, name, false)),
        false => Err(no_such_policy(arn)),
    }
}

fn attach_or_detach_command(
    input: &IamCallInput<'_>,
    holder: PolicyHolderName,
    policy: &str,
    attached: bool,
) -> RootCommand {
    RootCommand::Attach {
        holder,
        policy: policy.to_owned(),
        attached,
        builtin: builtin_policy_text(input.table, policy).is_some(),
    }
}

/// Handles `ListAttachedUserPolicies`, `ListAttachedGroupPolicies` and `ListAttachedRolePolicies`.
pub(super) fn list_attached_policies(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let entity = find_policy_holder(input)?;
    let names: Vec<_> =
        entity.attached.iter().filter(|name| input.matches_path_prefix(IamEntityKind::Policy, name)).cloned().collect();
    input.write_page(document, "AttachedPolicies", &names, String::as_str, |document, name| {
        document
            .text_element("PolicyName", name)
            .text_element("PolicyArn", &input.entity_arn(IamEntityKind::Policy, name));
    })?;
    Ok(None)
}

/// Handles `PutUserPolicy`, `PutGroupPolicy` and `PutRolePolicy`, which set an inline policy.
pub(super) fn put_inline_policy_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let holder = find_policy_holder(input)?.holder;
    let name = validate_entity_name(input.required_name_param("PolicyName")?)?;
    Ok(RootCommand::SetInline { holder, name, text: Some(policies::validated_policy_document_param(input)?) })
}

/// Handles `GetUserPolicy`, `GetGroupPolicy` and `GetRolePolicy`, which return an inline policy.
pub(super) fn get_inline_policy(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let entity = find_policy_holder(input)?;
    let (name, text) = entity.find_inline_policy(input)?;
    document.text_element(entity.element, entity.name).text_element("PolicyName", name);
    render::write_policy_document(document, "PolicyDocument", text);
    Ok(None)
}

/// Handles `ListUserPolicies`, `ListGroupPolicies` and `ListRolePolicies`, which list the inline policies.
pub(super) fn list_inline_policies(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    input.write_page(
        document,
        "PolicyNames",
        find_policy_holder(input)?.inline,
        |(name, _)| name,
        |document, (name, _)| {
            document.write_text(name);
        },
    )?;
    Ok(None)
}

/// Handles `DeleteUserPolicy`, `DeleteGroupPolicy` and `DeleteRolePolicy`, which remove an inline policy.
pub(super) fn delete_inline_policy_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let entity = find_policy_holder(input)?;
    let name = entity.find_inline_policy(input)?.0.to_owned();
    Ok(RootCommand::SetInline { holder: entity.holder, name, text: None })
}
