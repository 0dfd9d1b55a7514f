//! Expresses the operations of Cairn's and MinIO's admin APIs as IAM actions on ARNs, so that a Deny of `iam:` actions
//! applies to them.
//!
//! A change is translated from the command that carries it out, not from the route's name, so a new route cannot skip
//! the check.

use cairn_gateway_core::gate::{self, abac};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Identity, arn, built_in_arn, key_owner};
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::Holder;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{Details, Entity, UserRecord};

use crate::identities::built_in;

/// An IAM action on a user, IAM group or policy that is equivalent to (part of) an admin API call.
#[derive(Debug, PartialEq)]
pub struct Effect<'a> {
    action: &'static str,
    entity: Entity,
    /// The entity's name. Empty for a listing of all entities of the kind.
    name: &'a str,
    /// The entity's new name and new path, each only if a rename changes it.
    renamed: (Option<&'a str>, Option<&'a str>),
}

impl<'a> Effect<'a> {
    pub fn on(action: &'static str, entity: Entity, name: &'a str) -> Self {
        Self { action, entity, name, renamed: (None, None) }
    }

    pub fn listing(action: &'static str, entity: Entity) -> Self {
        Self::on(action, entity, "")
    }
}

/// An admin API call that has passed authorization for its own `admin:` action, `called`.
pub struct AdminCall<'a> {
    pub gateway: &'a Gateway,
    pub request: &'a Request,
    pub caller: &'a Identity,
    pub called: &'a str,
    pub table: &'a UserTable,
}

impl AdminCall<'_> {
    /// Checks that no policy denies the caller the IAM actions that are equivalent to `command`.
    ///
    /// # Errors
    /// As [`Self::check`]. A command without an IAM equivalent is reserved to root.
    pub fn check_command(&self, command: &RootCommand) -> Result<(), S3Error> {
        if self.caller.is_root() {
            return Ok(());
        }
        // MinIO's `add-user` sets the status of an existing user too.
        if let RootCommand::SetUserDisabled { user, disabled } = command
            && is_disabled(self.table, user).is_some_and(|was| was != *disabled)
        {
            gate::check_admin_not_denied(self.gateway, self.request, self.caller, "admin:EnableUser")?;
        }
        self.check(&of_command(self.table, command).ok_or(Code::AccessDenied)?)
    }

    /// Checks that no policy denies the caller any of `effects`. Root always passes.
    ///
    /// # Errors
    /// `AccessDenied` if a policy denies one of the effects, or if an effect concerns root and the caller is not root.
    pub fn check(&self, effects: &[Effect<'_>]) -> Result<(), S3Error> {
        if self.caller.is_root() || effects.is_empty() {
            return Ok(());
        }
        let root = self.table.users.iter().find(|user| user.root).map(|user| user.name.as_str());
        for &Effect { action, entity, name, renamed: (new_name, new_path) } in effects {
            if entity == Entity::User && Some(name) == root {
                return Err(S3Error::with(
                    Code::AccessDenied,
                    "Only root can see or change the root user and its keys.",
                ));
            }
            let details = Details::among(&self.table.details, entity, name);
            let resource = match entity == Entity::Policy && built_in(self.table, name).is_some() {
                true => built_in_arn(name),
                false => arn(entity, new_path.unwrap_or(&details.path), new_name.unwrap_or(name)),
            };
            let facts = abac::of_entity(&details.tags);
            gate::check_iam_equivalent(
                self.gateway,
                self.request,
                self.caller,
                self.called,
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
fn of_command<'a>(table: &'a UserTable, command: &'a RootCommand) -> Option<Vec<Effect<'a>>> {
    let all = |actions: &[&'static str], entity: Entity, name: &'a str| -> Vec<Effect<'a>> {
        actions.iter().map(|action| Effect::on(action, entity, name)).collect()
    };
    let of_user = |actions: &[&'static str], user: Option<&'a UserRecord>| {
        user.map(|user| all(actions, Entity::User, &user.name)).unwrap_or_default()
    };
    let of_holder = |[user, group]: [&'static str; 2], holder: &'a Holder| match holder {
        Holder::User(name) => Some(all(&[user], Entity::User, name)),
        Holder::Group(name) => Some(all(&[group], Entity::Group, name)),
        Holder::Role(_) => None,
    };
    Some(match command {
        // The record includes the user's first key.
        RootCommand::AddUser { user } => all(&["iam:CreateUser", "iam:CreateAccessKey"], Entity::User, &user.name),
        RootCommand::RemoveUser { name } => all(&["iam:DeleteUser"], Entity::User, name),
        // IAM shows the keys of a disabled user as inactive.
        RootCommand::SetUserDisabled { user, .. } => {
            all(&["iam:UpdateUser", "iam:UpdateAccessKey"], Entity::User, user)
        }
        RootCommand::AddKey { key } => {
            of_user(&["iam:CreateAccessKey"], table.users.iter().find(|user| user.id == key.user))
        }
        RootCommand::ChangeKey { access_key, change } => {
            // In IAM, a key with another policy or expiry can be had only by creating one.
            let is_new = change.policy.is_some() || change.expires_ms.is_some();
            let actions: &[_] =
                if is_new { &["iam:UpdateAccessKey", "iam:CreateAccessKey"] } else { &["iam:UpdateAccessKey"] };
            of_user(actions, key_owner(table, access_key))
        }
        RootCommand::SetSecret { access_key, .. } => {
            of_user(&["iam:UpdateAccessKey", "iam:CreateAccessKey"], key_owner(table, access_key))
        }
        RootCommand::RemoveKey { access_key } => of_user(&["iam:DeleteAccessKey"], key_owner(table, access_key)),
        RootCommand::PutGroup { name } => all(&["iam:CreateGroup"], Entity::Group, name),
        RootCommand::RemoveGroup { name } => all(&["iam:DeleteGroup"], Entity::Group, name),
        RootCommand::SetMember { group, member: true, .. } => all(&["iam:AddUserToGroup"], Entity::Group, group),
        RootCommand::SetMember { group, .. } => all(&["iam:RemoveUserFromGroup"], Entity::Group, group),
        // The policies of a disabled group do not count.
        RootCommand::SetGroupDisabled { group, disabled } => {
            let policies = if *disabled { "iam:DetachGroupPolicy" } else { "iam:AttachGroupPolicy" };
            all(&["iam:UpdateGroup", policies], Entity::Group, group)
        }
        RootCommand::PutPolicy { name, .. } => {
            let exists = table.policies.iter().any(|policy| policy.name == *name);
            all(&[if exists { "iam:CreatePolicyVersion" } else { "iam:CreatePolicy" }], Entity::Policy, name)
        }
        RootCommand::RemovePolicy { name } => all(&["iam:DeletePolicy"], Entity::Policy, name),
        RootCommand::Attach { holder, attached: true, .. } => {
            of_holder(["iam:AttachUserPolicy", "iam:AttachGroupPolicy"], holder)?
        }
        RootCommand::Attach { holder, .. } => of_holder(["iam:DetachUserPolicy", "iam:DetachGroupPolicy"], holder)?,
        RootCommand::SetInline { holder, text: Some(_), .. } => {
            of_holder(["iam:PutUserPolicy", "iam:PutGroupPolicy"], holder)?
        }
        RootCommand::SetInline { holder, .. } => of_holder(["iam:DeleteUserPolicy", "iam:DeleteGroupPolicy"], holder)?,
        RootCommand::Rename { entity, name, new_name, new_path } => {
            let action = if *entity == Entity::User { "iam:UpdateUser" } else { "iam:UpdateGroup" };
            let renamed = (new_name.as_deref(), new_path.as_deref());
            vec![Effect::on(action, *entity, name), Effect { renamed, ..Effect::on(action, *entity, name) }]
        }
        _ => return None,
    })
}
