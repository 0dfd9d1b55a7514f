//! Paths, tags and names of users, IAM groups, roles and policies, and the versions of policies.
//!
//! Most of these commands write several records, and writes cannot be rolled back. So all checks, including the size
//! limit, come first, and the writes are unchecked: the user table exceeds `MAX_IDENTITIES_LEN` by at most one entity.

use std::mem::swap;

use cairn_storage_api::meta::command::{AuthorizedEntity, NewEntity, Outcome, Rejection, RootCommand};
use cairn_storage_api::meta::record::{
    Details, Entity, Group, MAX_ENTITY_TAGS, MAX_IDENTITIES_LEN, MAX_PATH_LEN, MAX_POLICY_LEN, MAX_POLICY_VERSIONS,
    MAX_ROLE_DESCRIPTION_LEN, MAX_TAG_KEY_LEN, MAX_TAG_VALUE_LEN, NamedDetails, NamedPolicy, PolicyVersion,
};

use super::super::{Applied, Applier, require};
use super::{check_limit, check_name};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::{HolderId, name_after};
use crate::stored::{Attachment, Flag};

impl Applier<'_> {
    /// Applies `Command::Iam`: checks that the entity is unchanged since authorization and that a new name is unused in
    /// any letter case, then applies `command`.
    pub(in super::super) fn iam(
        &mut self,
        judged: Option<&AuthorizedEntity>,
        command: &RootCommand,
    ) -> Applied<Outcome> {
        if let Some(AuthorizedEntity { entity, name, path, tags, user }) = judged {
            let now = self.details(*entity, name)?;
            let is_same = user.is_none() || *user == Some(self.user_of_name(name)?);
            if !is_same || now.path != **path || tags.as_ref().is_some_and(|tags| *tags != now.tags) {
                return Err(Rejection::PreconditionFailed.into());
            }
        }
        match command {
            RootCommand::Create { new, .. } => self.check_name_unused_ignoring_case(new.named())?,
            RootCommand::Rename { entity, name, new_name: Some(new), .. } if !new.eq_ignore_ascii_case(name) => {
                self.check_name_unused_ignoring_case((*entity, new))?;
            }
            _ => {}
        }
        self.root(command)
    }

    /// Checks that the name is unused, ignoring case. Scans the names of all entities of this kind, which costs less
    /// than the user table that each gateway rereads after the change.
    fn check_name_unused_ignoring_case(&self, (entity, name): (Entity, &str)) -> Applied<()> {
        let names = match entity {
            Entity::User => self.keys.users_by_name(),
            Entity::Group => self.keys.user_groups(),
            Entity::Role => self.keys.roles(),
            Entity::Policy => self.keys.policies(),
            // URL paths are case-sensitive.
            Entity::Provider => return Ok(()),
        };
        let all = self.overlay.scan(&names, usize::MAX)?;
        match all.iter().filter_map(|(key, _)| name_after(key, 0)).any(|other| other.eq_ignore_ascii_case(name)) {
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
    ) -> Applied<Outcome> {
        let ((entity, name), mut details) = (new.named(), Details::NONE);
        set_path(&mut details, path)?;
        set_tags(&mut details, entity, tags)?;
        if details != Details::NONE {
            self.check_details_fit()?;
        }
        match new {
            NewEntity::User(user) => self.add_user(user)?,
            NewEntity::Group(name) => self.put_group(name)?,
            NewEntity::Role(role) => self.add_role(role)?,
            NewEntity::Provider(provider) => self.add_provider(provider)?,
            NewEntity::Policy { name, text, description } => {
                check_limit(description.len() <= MAX_ROLE_DESCRIPTION_LEN)?;
                details.description.clone_from(description);
                self.create_policy(name, text)?
            }
        };
        self.put_details(entity, name, details)?;
        Ok(self.created(1))
    }

    pub(in super::super) fn created(&self, version: u32) -> Outcome {
        Outcome::Created { at_ms: self.timestamp_ms, version }
    }

    /// Applies `RootCommand::Tag`: sets and removes an IAM entity's tags.
    pub(in super::super) fn tag(
        &mut self,
        entity: Entity,
        name: &str,
        set: &[(String, String)],
        remove: &[String],
    ) -> Applied<Outcome> {
        let mut details = self.details(entity, name)?;
        details.tags.retain(|(key, _)| !remove.iter().any(|gone| entity.is_same_tag(key, gone)));
        set_tags(&mut details, entity, set)?;
        if !set.is_empty() {
            self.check_details_fit()?;
        }
        self.put_details(entity, name, details)
    }

    /// Applies `RootCommand::Rename`: changes the name or path of a user or IAM group.
    pub(in super::super) fn rename_entity(
        &mut self,
        entity: Entity,
        name: &str,
        new_name: &str,
        new_path: Option<&str>,
    ) -> Applied<Outcome> {
        require(matches!(entity, Entity::User | Entity::Group))?;
        check_name(new_name)?;
        let mut details = self.details(entity, name)?;
        if let Some(path) = new_path {
            set_path(&mut details, path)?;
        }
        self.check_details_fit()?;
        if new_name != name {
            if entity == Entity::User {
                self.rename_user(name, new_name)?;
            } else {
                self.rename_group(name, new_name)?;
                details.first_name.get_or_insert_with(|| name.to_owned());
            }
            self.delete_details(entity, name)?;
        }
        self.put_details(entity, new_name, details)
    }

    fn rename_user(&mut self, name: &str, new_name: &str) -> Applied<()> {
        if self.overlay.contains(&self.keys.user_by_name(new_name))? {
            return Err(Rejection::Exists.into());
        }
        let mut user = self.user(self.user_of_name(name)?)?;
        new_name.clone_into(&mut user.name);
        if user.display_name == name {
            new_name.clone_into(&mut user.display_name);
        }
        self.check_user_fits(&user)?;

        self.users_changed()?;
        self.put_user(&user)?;
        self.overlay.delete(self.keys.user_by_name(name));
        Ok(self.overlay.put(self.keys.user_by_name(new_name), &user.id)?)
    }

    fn rename_group(&mut self, name: &str, new_name: &str) -> Applied<Outcome> {
        if self.overlay.contains(&self.keys.user_group(new_name))? {
            return Err(Rejection::Exists.into());
        }
        let group = Group { name: new_name.to_owned(), ..self.group_of_name(name)? };

        for member in &group.members {
            self.overlay.delete(self.keys.group_by_member(*member, name));
            self.overlay.put(self.keys.group_by_member(*member, new_name), &Flag)?;
        }
        for policy in &group.policies {
            let old = self.keys.attachment(policy, HolderId::Group(name));
            let kept: Attachment =
                self.overlay.load(&old)?.ok_or_else(|| MetaError::corrupt("attachment", &old.bytes))?;
            self.overlay.delete(old);
            self.overlay.put(self.keys.attachment(policy, HolderId::Group(new_name)), &kept)?;
        }
        self.put_identity::<Group>(self.keys.user_group(name), None)?;
        self.put_identity_within(u64::MAX, self.keys.user_group(new_name), Some(&group))
    }

    /// Applies `RootCommand::AddPolicyVersion`, and returns the new version's number.
    pub(in super::super) fn add_policy_version(
        &mut self,
        name: &str,
        text: &str,
        as_default: bool,
    ) -> Applied<Outcome> {
        require(!text.is_empty())?;
        let mut details = self.details(Entity::Policy, name)?;
        check_limit(text.len() <= MAX_POLICY_LEN && details.other_versions.len() + 1 < MAX_POLICY_VERSIONS)?;
        let number = details.last_version.checked_add(1).ok_or(Rejection::LimitExceeded)?;
        self.check_details_fit()?;

        details.last_version = number;
        details.other_versions.push(PolicyVersion { number, text: text.to_owned(), created_ms: self.timestamp_ms });
        self.put_details(Entity::Policy, name, details)?;
        if as_default {
            self.set_default_policy_version(name, number)?;
        }
        Ok(self.created(number))
    }

    /// Applies `RootCommand::SetDefaultPolicyVersion`: swaps the version with the one in the policy's record.
    pub(in super::super) fn set_default_policy_version(&mut self, name: &str, version: u32) -> Applied<Outcome> {
        let (mut policy, mut details) = (self.policy_of_name(name)?, self.details(Entity::Policy, name)?);
        if details.default_version == version {
            return Ok(Outcome::Done);
        }
        let other = details.other_versions.iter_mut().find(|other| other.number == version);
        let other = other.ok_or(Rejection::NoSuchPolicy)?;
        swap(&mut other.number, &mut details.default_version);
        swap(&mut other.text, &mut policy.text);
        swap(&mut other.created_ms, &mut policy.updated_ms);
        self.put_identity_within(u64::MAX, self.keys.policy(name), Some(&policy))?;
        self.put_details(Entity::Policy, name, details)
    }

    /// Applies `RootCommand::RemovePolicyVersion`. The default version cannot be removed.
    pub(in super::super) fn remove_policy_version(&mut self, name: &str, version: u32) -> Applied<Outcome> {
        let mut details = self.details(Entity::Policy, name)?;
        if details.default_version == version {
            return Err(Rejection::InUse.into());
        }
        let place = details.other_versions.iter().position(|other| other.number == version);
        details.other_versions.remove(place.ok_or(Rejection::NoSuchPolicy)?);
        self.put_details(Entity::Policy, name, details)
    }

    /// Applies `RootCommand::RemoveBarePolicy`: removes a policy that has only one version.
    pub(in super::super) fn remove_bare_policy(&mut self, name: &str) -> Applied<Outcome> {
        match self.details(Entity::Policy, name)?.other_versions.is_empty() {
            true => self.remove_policy(name),
            false => Err(Rejection::InUse.into()),
        }
    }

    /// Deletes an IAM entity's path, tags and other details, so that a later entity of the same name does not inherit
    /// them.
    pub(in super::super) fn delete_details(&mut self, entity: Entity, name: &str) -> Applied<Outcome> {
        self.put_details(entity, name, Details::NONE)
    }

    fn policy_of_name(&self, name: &str) -> Applied<NamedPolicy> {
        Ok(self.overlay.load(&self.keys.policy(name))?.ok_or(Rejection::NoSuchPolicy)?)
    }

    /// Returns an IAM entity's path, tags and other details. Fails if the entity does not exist or is the root user.
    fn details(&self, entity: Entity, name: &str) -> Applied<Details> {
        match entity {
            Entity::User => require(!self.user(self.user_of_name(name)?)?.root)?,
            Entity::Group => drop(self.group_of_name(name)?),
            Entity::Role => drop(self.role_of_name(name)?),
            Entity::Policy => drop(self.policy_of_name(name)?),
            Entity::Provider => drop(self.provider_of_name(name)?),
        }
        let kept: Option<NamedDetails> = self.overlay.load(&self.keys.details(entity, name))?;
        Ok(kept.map_or(Details::NONE, |(.., details)| details))
    }

    fn check_details_fit(&self) -> Applied<()> {
        Ok(check_limit(self.identity_totals()?.bytes < MAX_IDENTITIES_LEN)?)
    }

    fn put_details(&mut self, entity: Entity, name: &str, details: Details) -> Applied<Outcome> {
        let kept = (details != Details::NONE).then(|| (entity, name.to_owned(), details));
        self.put_identity_within(u64::MAX, self.keys.details(entity, name), kept.as_ref())
    }
}

fn set_path(details: &mut Details, path: &str) -> Result<(), Rejection> {
    require(path.len() <= MAX_PATH_LEN && path.starts_with('/') && path.ends_with('/'))?;
    details.path = path.to_owned().into();
    Ok(())
}

fn set_tags(details: &mut Details, entity: Entity, tags: &[(String, String)]) -> Result<(), Rejection> {
    for (key, value) in tags {
        require((1..=MAX_TAG_KEY_LEN).contains(&key.chars().count()) && value.chars().count() <= MAX_TAG_VALUE_LEN)?;
        details.tags.retain(|(other, _)| !entity.is_same_tag(key, other));
        details.tags.push((key.clone(), value.clone()));
        check_limit(details.tags.len() <= MAX_ENTITY_TAGS)?;
    }
    details.tags.sort_unstable();
    Ok(())
}
