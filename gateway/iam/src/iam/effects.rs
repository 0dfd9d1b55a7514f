//! Expresses the operations of Cairn's and MinIO's admin APIs as IAM actions on ARNs, so that a Deny of `iam:` actions
//! applies to them.
//!
//! A change is translated from the command that carries it out, not from the route's name, so a new route cannot skip
//! the check.

use cairn_gateway_core::gate::{self, abac};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{CallerIdentity, built_in_policy_arn, entity_arn, find_key_owner};
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::PolicyHolderName;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{EntityDetails, IamEntityKind, UserRecord};

use crate::identities::builtin_policy_text;

/// An IAM action on a user, IAM group or policy that is equivalent to (part of) an admin API call.
#[derive(Debug, PartialEq)]
pub struct EquivalentIamAction<'a> {
    action: &'static str,
    entity: IamEntityKind,
    /// The entity's name. Empty for a listing of all entities of the kind.
    name: &'a str,
    /// The entity's new name, if a rename changes it.
    new_name: Option<&'a str>,
    /// The entity's new path, if a rename changes it.
    new_path: Option<&'a str>,
}

impl<'a> EquivalentIamAction<'a> {
    pub fn for_entity(action: &'static str, entity: IamEntityKind, name: &'a str) -> Self {
        Self { action, entity, name, new_name: None, new_path: None }
    }

    pub fn for_listing(action: &'static str, entity: IamEntityKind) -> Self {
        Self::for_entity(action, entity, "")
    }
}

/// An admin API call that has passed authorization for its own `admin:` action, `admin_action`.
pub struct AuthorizedAdminCall<'a> {
    pub gateway: &'a Gateway,
    pub request: &'a GatewayRequest,
    pub caller: &'a CallerIdentity,
    pub admin_action: &'a str,
    pub table: &'a UserTable,
}

impl AuthorizedAdminCall<'_> {
    /// Checks that no policy denies the caller the IAM actions that are equivalent to `command`.
    ///
    /// # Errors
    /// As [`Self::check_actions_not_denied`]. A command without an IAM equivalent is reserved to root.
    pub fn check_command_not_denied(&self, command: &RootCommand) -> Result<(), S3Error> {
        if self.caller.is_root() {
            return Ok(());
        }
        // MinIO's `add-user` sets the status of an existing user too.
        if let RootCommand::SetUserDisabled { user, disabled } = command
            && is_disabled(self.table, user).is_some_and(|was_disabled| was_disabled != *disabled)
        {
            gate::check_admin_not_denied(self.gateway, self.request, self.caller, "admin:EnableUser")?;
        }
        self.check_actions_not_denied(&equivalent_iam_actions(self.table, command).ok_or(Code::AccessDenied)?)
    }

    /// Checks that no policy denies the caller any of `iam_actions`. Root always passes.
    ///
    /// # Errors
    /// `AccessDenied` if a policy denies one of the effects, or if an effect concerns root and the caller is not root.
    pub fn check_actions_not_denied(&self, iam_actions: &[EquivalentIamAction<'_>]) -> Result<(), S3Error> {
        if self.caller.is_root() || iam_actions.is_empty() {
            return Ok(());
        }
        let root = self.table.users.iter().find(|user| user.root).map(|user| user.name.as_str());
        for &EquivalentIamAction { action, entity, name, new_name, new_path } in iam_actions {
            if entity == IamEntityKind::User && Some(name) == root {
                return Err(S3Error::with_message(
                    Code::AccessDenied,
                    "Only root can see or change the root user and its keys.",
                ));
            }
            let details = EntityDetails::find_or_default(&self.table.details, entity, name);
            let resource = match entity == IamEntityKind::Policy && builtin_policy_text(self.table, name).is_some() {
                true => built_in_policy_arn(name),
                false => entity_arn(entity, new_path.unwrap_or(&details.path), new_name.unwrap_or(name)),
            };
            let facts = abac::entity_tag_facts(&details.tags);
            gate::check_iam_equivalent_not_denied(
                self.gateway,
                self.request,
                self.caller,
                self.admin_action,
                action,
                &resource,
                &facts,
            )?;
        }
        Ok(())
    }
}

/// Returns whether the named user is disabled, or `None` if there is no such user.
fn is_disabled(table: &UserTable, name: &str) -> Option<bool> {
    let user = table.users.iter().find(|user| user.name == name)?;
    Some(table.rights.iter().any(|(id, rights)| *id == user.id && rights.disabled))
}

/// Returns the IAM actions that are equivalent to a command, or `None` if it has no equivalent. The list is empty for a
/// command on an access key that does not exist, because that command will fail anyway.
fn equivalent_iam_actions<'a>(table: &'a UserTable, command: &'a RootCommand) -> Option<Vec<EquivalentIamAction<'a>>> {
    let on_entity = |actions: &[&'static str], entity: IamEntityKind, name: &'a str| -> Vec<EquivalentIamAction<'a>> {
        actions.iter().map(|action| EquivalentIamAction::for_entity(action, entity, name)).collect()
    };
    let on_user = |actions: &[&'static str], user: Option<&'a UserRecord>| {
        user.map(|user| on_entity(actions, IamEntityKind::User, &user.name)).unwrap_or_default()
    };
    let on_holder = |[user, group]: [&'static str; 2], holder: &'a PolicyHolderName| match holder {
        PolicyHolderName::User(name) => Some(on_entity(&[user], IamEntityKind::User, name)),
        PolicyHolderName::Group(name) => Some(on_entity(&[group], IamEntityKind::Group, name)),
        PolicyHolderName::Role(_) => None,
    };
    Some(match command {
        // The record includes the user's first key.
        RootCommand::AddUser { user } => {
            on_entity(&["iam:CreateUser", "iam:CreateAccessKey"], IamEntityKind::User, &user.name)
        }
        RootCommand::RemoveUser { name } => on_entity(&["iam:DeleteUser"], IamEntityKind::User, name),
        // IAM shows the keys of a disabled user as inactive.
        RootCommand::SetUserDisabled { user, .. } => {
            on_entity(&["iam:UpdateUser", "iam:UpdateAccessKey"], IamEntityKind::User, user)
        }
        RootCommand::AddKey { key } => {
            on_user(&["iam:CreateAccessKey"], table.users.iter().find(|user| user.id == key.user))
        }
        RootCommand::ChangeKey { access_key, change } => {
            // In IAM, a key with another policy or expiry can be had only by creating one.
            let is_new = change.policy.is_some() || change.expires_ms.is_some();
            let actions: &[_] =
                if is_new { &["iam:UpdateAccessKey", "iam:CreateAccessKey"] } else { &["iam:UpdateAccessKey"] };
            on_user(actions, find_key_owner(table, access_key))
        }
        RootCommand::SetSecret { access_key, .. } => {
            on_user(&["iam:UpdateAccessKey", "iam:CreateAccessKey"], find_key_owner(table, access_key))
        }
        RootCommand::RemoveKey { access_key } => on_user(&["iam:DeleteAccessKey"], find_key_owner(table, access_key)),
        RootCommand::PutGroup { name } => on_entity(&["iam:CreateGroup"], IamEntityKind::Group, name),
        RootCommand::RemoveGroup { name } => on_entity(&["iam:DeleteGroup"], IamEntityKind::Group, name),
        RootCommand::SetMember { group, member: true, .. } => {
            on_entity(&["iam:AddUserToGroup"], IamEntityKind::Group, group)
        }
        RootCommand::SetMember { group, .. } => on_entity(&["iam:RemoveUserFromGroup"], IamEntityKind::Group, group),
        // The policies of a disabled group do not count.
        RootCommand::SetGroupDisabled { group, disabled } => {
            let policies = if *disabled { "iam:DetachGroupPolicy" } else { "iam:AttachGroupPolicy" };
            on_entity(&["iam:UpdateGroup", policies], IamEntityKind::Group, group)
        }
        RootCommand::PutPolicy { name, .. } => {
            let exists = table.policies.iter().any(|policy| policy.name == *name);
            on_entity(
                &[if exists { "iam:CreatePolicyVersion" } else { "iam:CreatePolicy" }],
                IamEntityKind::Policy,
                name,
            )
        }
        RootCommand::RemovePolicy { name } => on_entity(&["iam:DeletePolicy"], IamEntityKind::Policy, name),
        RootCommand::Attach { holder, attached: true, .. } => {
            on_holder(["iam:AttachUserPolicy", "iam:AttachGroupPolicy"], holder)?
        }
        RootCommand::Attach { holder, .. } => on_holder(["iam:DetachUserPolicy", "iam:DetachGroupPolicy"], holder)?,
        RootCommand::SetInline { holder, text: Some(_), .. } => {
            on_holder(["iam:PutUserPolicy", "iam:PutGroupPolicy"], holder)?
        }
        RootCommand::SetInline { holder, .. } => on_holder(["iam:DeleteUserPolicy", "iam:DeleteGroupPolicy"], holder)?,
        RootCommand::Rename { entity, name, new_name, new_path } => {
            let action = if *entity == IamEntityKind::User { "iam:UpdateUser" } else { "iam:UpdateGroup" };
            vec![
                EquivalentIamAction::for_entity(action, *entity, name),
                EquivalentIamAction {
                    new_name: new_name.as_deref(),
                    new_path: new_path.as_deref(),
                    ..EquivalentIamAction::for_entity(action, *entity, name)
                },
            ]
        }
        _ => return None,
    })
}
