//! Paths, tags and names of users, IAM groups, roles and policies, and the versions of policies.
//!
//! Most of these commands write several records, and writes cannot be rolled back. So all checks, including the size
//! limit, come first, and the writes are unchecked: the user table exceeds `MAX_IDENTITIES_LEN` by at most one entity.

use std::mem::swap;

use cairn_storage_api::meta::command::{AuthorizedEntity, CommandOutcome, NewEntity, Rejection, RootCommand};
use cairn_storage_api::meta::record::{
    EntityDetails, IamEntityKind, IamGroup, MAX_ENTITY_TAGS, MAX_IAM_PATH_LEN, MAX_IDENTITIES_LEN, MAX_POLICY_LEN,
    MAX_POLICY_VERSIONS, MAX_ROLE_DESCRIPTION_LEN, MAX_TAG_KEY_LEN, MAX_TAG_VALUE_LEN, NamedEntityDetails, NamedPolicy,
    PolicyVersion,
};

use super::super::{ApplyResult, CommandApplier, require_valid};
use super::{check_identity_name, require_within_limit};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::{PolicyHolderId, parse_trailing_name};
use crate::stored::{PolicyAttachment, PresenceFlag};

impl CommandApplier<'_> {
    /// Applies `Command::Iam`: checks that the entity is unchanged since authorization and that a new name is unused in
    /// any letter case, then applies `command`.
    pub(in super::super) fn apply_iam_command(
        &mut self,
        authorized: Option<&AuthorizedEntity>,
        command: &RootCommand,
    ) -> ApplyResult<CommandOutcome> {
        if let Some(AuthorizedEntity { entity, name, path, tags, user }) = authorized {
            let current = self.load_entity_details(*entity, name)?;
            let is_same = user.is_none() || *user == Some(self.require_user_id(name)?);
            if !is_same || current.path != **path || tags.as_ref().is_some_and(|tags| *tags != current.tags) {
                return Err(Rejection::PreconditionFailed.into());
            }
        }
        match command {
            RootCommand::Create { new, .. } => {
                let (entity, name) = new.kind_and_name();
                self.check_name_unused_ignoring_case(entity, name)?;
            }
            RootCommand::Rename { entity, name, new_name: Some(new), .. } if !new.eq_ignore_ascii_case(name) => {
                self.check_name_unused_ignoring_case(*entity, new)?;
            }
            _ => {}
        }
        self.apply_root_command(command)
    }

    /// Checks that the name is unused, ignoring case. Scans the names of all entities of this kind, which costs less
    /// than the user table that each gateway rereads after the change.
    fn check_name_unused_ignoring_case(&self, entity: IamEntityKind, name: &str) -> ApplyResult<()> {
        let names = match entity {
            IamEntityKind::User => self.keys.users_by_name(),
            IamEntityKind::Group => self.keys.iam_groups(),
            IamEntityKind::Role => self.keys.roles(),
            IamEntityKind::Policy => self.keys.policies(),
            // URL paths are case-sensitive.
            IamEntityKind::Provider => return Ok(()),
        };
        let records = self.overlay.scan(&names, usize::MAX)?;
        match records
            .iter()
            .filter_map(|(key, _)| parse_trailing_name(key, 0))
            .any(|other| other.eq_ignore_ascii_case(name))
        {
            true => Err(Rejection::Exists.into()),
            false => Ok(()),
        }
    }

    /// Applies `RootCommand::Create`: creates an IAM entity with its path and tags.
    pub(in super::super) fn create_entity(
        &mut self,
        new: &NewEntity,
        path: &str,
        tags: &[(String, String)],
    ) -> ApplyResult<CommandOutcome> {
        let (entity, name) = new.kind_and_name();
        let mut details = EntityDetails::NONE;
        validate_and_set_path(&mut details, path)?;
        validate_and_merge_tags(&mut details, entity, tags)?;
        if details != EntityDetails::NONE {
            self.require_identity_space_left()?;
        }
        match new {
            NewEntity::User(user) => self.add_user(user)?,
            NewEntity::Group(name) => self.create_iam_group(name)?,
            NewEntity::Role(role) => self.add_role(role)?,
            NewEntity::Provider(provider) => self.add_provider(provider)?,
            NewEntity::Policy { name, text, description } => {
                require_within_limit(description.len() <= MAX_ROLE_DESCRIPTION_LEN)?;
                details.description.clone_from(description);
                self.create_policy(name, text)?
            }
        };
        self.put_or_clear_entity_details(entity, name, details)?;
        Ok(self.created_outcome(1))
    }

    pub(in super::super) fn created_outcome(&self, version: u32) -> CommandOutcome {
        CommandOutcome::Created { at_ms: self.timestamp_ms, version }
    }

    /// Applies `RootCommand::Tag`: sets and removes an IAM entity's tags.
    pub(in super::super) fn tag_entity(
        &mut self,
        entity: IamEntityKind,
        name: &str,
        set: &[(String, String)],
        remove: &[String],
    ) -> ApplyResult<CommandOutcome> {
        let mut details = self.load_entity_details(entity, name)?;
        details.tags.retain(|(key, _)| !remove.iter().any(|removed_key| entity.is_same_tag_key(key, removed_key)));
        validate_and_merge_tags(&mut details, entity, set)?;
        if !set.is_empty() {
            self.require_identity_space_left()?;
        }
        self.put_or_clear_entity_details(entity, name, details)
    }

    /// Applies `RootCommand::Rename`: changes the name or path of a user or IAM group.
    pub(in super::super) fn rename_entity(
        &mut self,
        entity: IamEntityKind,
        name: &str,
        new_name: &str,
        new_path: Option<&str>,
    ) -> ApplyResult<CommandOutcome> {
        require_valid(matches!(entity, IamEntityKind::User | IamEntityKind::Group))?;
        check_identity_name(new_name)?;
        let mut details = self.load_entity_details(entity, name)?;
        if let Some(path) = new_path {
            validate_and_set_path(&mut details, path)?;
        }
        self.require_identity_space_left()?;
        if new_name != name {
            if entity == IamEntityKind::User {
                self.rename_user(name, new_name)?;
            } else {
                self.rename_group(name, new_name)?;
                details.first_name.get_or_insert_with(|| name.to_owned());
            }
            self.delete_entity_details(entity, name)?;
        }
        self.put_or_clear_entity_details(entity, new_name, details)
    }

    fn rename_user(&mut self, name: &str, new_name: &str) -> ApplyResult<()> {
        if self.overlay.contains(&self.keys.user_by_name_key(new_name))? {
            return Err(Rejection::Exists.into());
        }
        let mut user = self.load_user(self.require_user_id(name)?)?;
        new_name.clone_into(&mut user.name);
        if user.display_name == name {
            new_name.clone_into(&mut user.display_name);
        }
        self.check_user_fits_and_save_total(&user)?;

        self.advance_user_epoch()?;
        self.put_user(&user)?;
        self.overlay.delete(self.keys.user_by_name_key(name));
        Ok(self.overlay.put(self.keys.user_by_name_key(new_name), &user.id)?)
    }

    fn rename_group(&mut self, name: &str, new_name: &str) -> ApplyResult<CommandOutcome> {
        if self.overlay.contains(&self.keys.iam_group(new_name))? {
            return Err(Rejection::Exists.into());
        }
        let group = IamGroup { name: new_name.to_owned(), ..self.load_iam_group(name)? };

        for member in &group.members {
            self.overlay.delete(self.keys.group_by_member_key(*member, name));
            self.overlay.put(self.keys.group_by_member_key(*member, new_name), &PresenceFlag)?;
        }
        for policy in &group.policies {
            let old = self.keys.attachment(policy, PolicyHolderId::Group(name));
            let attachment: PolicyAttachment =
                self.overlay.load(&old)?.ok_or_else(|| MetaError::corrupt("attachment", &old.bytes))?;
            self.overlay.delete(old);
            self.overlay.put(self.keys.attachment(policy, PolicyHolderId::Group(new_name)), &attachment)?;
        }
        self.put_or_delete_identity_record::<IamGroup>(self.keys.iam_group(name), None)?;
        self.put_or_delete_identity_within(u64::MAX, self.keys.iam_group(new_name), Some(&group))
    }

    /// Applies `RootCommand::AddPolicyVersion`, and returns the new version's number.
    pub(in super::super) fn add_policy_version(
        &mut self,
        name: &str,
        text: &str,
        as_default: bool,
    ) -> ApplyResult<CommandOutcome> {
        require_valid(!text.is_empty())?;
        let mut details = self.load_entity_details(IamEntityKind::Policy, name)?;
        require_within_limit(text.len() <= MAX_POLICY_LEN && details.other_versions.len() + 1 < MAX_POLICY_VERSIONS)?;
        let number = details.last_version.checked_add(1).ok_or(Rejection::LimitExceeded)?;
        self.require_identity_space_left()?;

        details.last_version = number;
        details.other_versions.push(PolicyVersion { number, text: text.to_owned(), created_ms: self.timestamp_ms });
        self.put_or_clear_entity_details(IamEntityKind::Policy, name, details)?;
        if as_default {
            self.set_default_policy_version(name, number)?;
        }
        Ok(self.created_outcome(number))
    }

    /// Applies `RootCommand::SetDefaultPolicyVersion`: swaps the version with the one in the policy's record.
    pub(in super::super) fn set_default_policy_version(
        &mut self,
        name: &str,
        version: u32,
    ) -> ApplyResult<CommandOutcome> {
        let mut policy = self.load_policy(name)?;
        let mut details = self.load_entity_details(IamEntityKind::Policy, name)?;
        if details.default_version == version {
            return Ok(CommandOutcome::Done);
        }
        let other = details.other_versions.iter_mut().find(|other| other.number == version);
        let other = other.ok_or(Rejection::NoSuchPolicy)?;
        swap(&mut other.number, &mut details.default_version);
        swap(&mut other.text, &mut policy.text);
        swap(&mut other.created_ms, &mut policy.updated_ms);
        self.put_or_delete_identity_within(u64::MAX, self.keys.policy(name), Some(&policy))?;
        self.put_or_clear_entity_details(IamEntityKind::Policy, name, details)
    }

    /// Applies `RootCommand::RemovePolicyVersion`. The default version cannot be removed.
    pub(in super::super) fn remove_policy_version(&mut self, name: &str, version: u32) -> ApplyResult<CommandOutcome> {
        let mut details = self.load_entity_details(IamEntityKind::Policy, name)?;
        if details.default_version == version {
            return Err(Rejection::InUse.into());
        }
        let index = details.other_versions.iter().position(|other| other.number == version);
        details.other_versions.remove(index.ok_or(Rejection::NoSuchPolicy)?);
        self.put_or_clear_entity_details(IamEntityKind::Policy, name, details)
    }

    /// Applies `RootCommand::RemoveBarePolicy`: removes a policy that has only one version.
    pub(in super::super) fn remove_policy_if_single_version(&mut self, name: &str) -> ApplyResult<CommandOutcome> {
        match self.load_entity_details(IamEntityKind::Policy, name)?.other_versions.is_empty() {
            true => self.remove_policy(name),
            false => Err(Rejection::InUse.into()),
        }
    }

    /// Deletes an IAM entity's path, tags and other details, so that a later entity of the same name does not inherit
    /// them.
    pub(in super::super) fn delete_entity_details(
        &mut self,
        entity: IamEntityKind,
        name: &str,
    ) -> ApplyResult<CommandOutcome> {
        self.put_or_clear_entity_details(entity, name, EntityDetails::NONE)
    }

    fn load_policy(&self, name: &str) -> ApplyResult<NamedPolicy> {
        Ok(self.overlay.load(&self.keys.policy(name))?.ok_or(Rejection::NoSuchPolicy)?)
    }

    /// Returns an IAM entity's path, tags and other details. Fails if the entity does not exist or is the root user.
    fn load_entity_details(&self, entity: IamEntityKind, name: &str) -> ApplyResult<EntityDetails> {
        match entity {
            IamEntityKind::User => require_valid(!self.load_user(self.require_user_id(name)?)?.root)?,
            IamEntityKind::Group => drop(self.load_iam_group(name)?),
            IamEntityKind::Role => drop(self.load_role(name)?),
            IamEntityKind::Policy => drop(self.load_policy(name)?),
            IamEntityKind::Provider => drop(self.load_provider(name)?),
        }
        let stored: Option<NamedEntityDetails> = self.overlay.load(&self.keys.entity_details(entity, name))?;
        Ok(stored.map_or(EntityDetails::NONE, |(.., details)| details))
    }

    fn require_identity_space_left(&self) -> ApplyResult<()> {
        Ok(require_within_limit(self.load_identity_totals()?.bytes < MAX_IDENTITIES_LEN)?)
    }

    fn put_or_clear_entity_details(
        &mut self,
        entity: IamEntityKind,
        name: &str,
        details: EntityDetails,
    ) -> ApplyResult<CommandOutcome> {
        let stored = (details != EntityDetails::NONE).then(|| (entity, name.to_owned(), details));
        self.put_or_delete_identity_within(u64::MAX, self.keys.entity_details(entity, name), stored.as_ref())
    }
}

fn validate_and_set_path(details: &mut EntityDetails, path: &str) -> Result<(), Rejection> {
    require_valid(path.len() <= MAX_IAM_PATH_LEN && path.starts_with('/') && path.ends_with('/'))?;
    details.path = path.to_owned().into();
    Ok(())
}

fn validate_and_merge_tags(
    details: &mut EntityDetails,
    entity: IamEntityKind,
    tags: &[(String, String)],
) -> Result<(), Rejection> {
    for (key, value) in tags {
        require_valid(
            (1..=MAX_TAG_KEY_LEN).contains(&key.chars().count()) && value.chars().count() <= MAX_TAG_VALUE_LEN,
        )?;
        details.tags.retain(|(other, _)| !entity.is_same_tag_key(key, other));
        details.tags.push((key.clone(), value.clone()));
        require_within_limit(details.tags.len() <= MAX_ENTITY_TAGS)?;
    }
    details.tags.sort_unstable();
    Ok(())
}
