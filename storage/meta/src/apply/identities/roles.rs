//! IAM role commands. The gateway decides who may assume a role.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::record::{IamEntityKind, IamRole, MAX_POLICY_LEN, MAX_ROLE_DESCRIPTION_LEN, RoleChange};

use super::super::{ApplyResult, CommandApplier, require_valid};
use super::{check_identity_name, require_within_limit};
use crate::overlay::StateReader;

impl CommandApplier<'_> {
    /// Applies `RootCommand::AddRole`: creates a role without policies.
    pub(in super::super) fn add_role(&mut self, role: &IamRole) -> ApplyResult<CommandOutcome> {
        check_identity_name(&role.name)?;
        require_valid(role.policies.is_empty() && role.inline.is_empty())?;
        check_role_limits(role)?;
        let db_key = self.keys.role(&role.name);
        if self.overlay.contains(&db_key)? {
            return Err(Rejection::Exists.into());
        }
        self.put_or_delete_identity_record(db_key, Some(&IamRole { created_ms: self.timestamp_ms, ..role.clone() }))
    }

    /// Applies `RootCommand::SetRole`: changes a role's description, trust policy or session limit.
    pub(in super::super) fn set_role(&mut self, name: &str, change: &RoleChange) -> ApplyResult<CommandOutcome> {
        let old = self.load_role(name)?;
        let RoleChange { description, trust, max_session_seconds } = change.clone();
        let role = IamRole {
            description: description.unwrap_or(old.description),
            trust: trust.unwrap_or(old.trust),
            max_session_seconds: max_session_seconds.unwrap_or(old.max_session_seconds),
            ..old
        };
        check_role_limits(&role)?;
        self.put_or_delete_identity_record(self.keys.role(name), Some(&role))
    }

    /// Applies `RootCommand::RemoveRole`: removes a role that has no policies.
    pub(in super::super) fn remove_role(&mut self, name: &str) -> ApplyResult<CommandOutcome> {
        let role = self.load_role(name)?;
        if !role.policies.is_empty() || !role.inline.is_empty() {
            return Err(Rejection::InUse.into());
        }
        self.delete_entity_details(IamEntityKind::Role, name)?;
        self.put_or_delete_identity_record::<IamRole>(self.keys.role(name), None)
    }

    pub(super) fn load_role(&self, name: &str) -> ApplyResult<IamRole> {
        Ok(self.overlay.load(&self.keys.role(name))?.ok_or(Rejection::NoSuchRole)?)
    }
}

fn check_role_limits(role: &IamRole) -> Result<(), Rejection> {
    require_valid(!role.trust.is_empty())?;
    require_within_limit(role.trust.len() <= MAX_POLICY_LEN && role.description.len() <= MAX_ROLE_DESCRIPTION_LEN)
}
