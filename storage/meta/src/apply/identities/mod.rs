//! IAM commands: user rights, additional access keys, groups, roles and policies. Their total size is limited, because
//! gateways read all of them in one response.

mod details;
mod providers;
mod roles;

use cairn_storage_api::meta::command::{Holder, Outcome, Rejection, ResealedSecret};
use cairn_storage_api::meta::record::{
    AccessKey, Entity, Group, KeyChange, MAX_ATTACHED_POLICIES, MAX_DESCRIPTION_LEN, MAX_GROUPS, MAX_GROUPS_OF_USER,
    MAX_IDENTITIES_LEN, MAX_IDENTITY_NAME_LEN, MAX_INLINE_POLICIES_LEN, MAX_KEYS_OF_USER, MAX_POLICIES, MAX_POLICY_LEN,
    MAX_SEALED_LEN, MAX_SECRET_KEY_LEN, MAX_USERS_LEN, NamedPolicy, UserRecord, UserRights,
};
use cairn_storage_api::seal::is_sealed;
use cairn_storage_base::types::UserId;

use super::{Applied, Applier, require};
use crate::apply::counter::less;
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::{HolderId, Key, KeyRange, PREFIX_LEN, name_after};
use crate::stored::{self, Attachment, Flag, IdentityTotals, Stored};

impl Applier<'_> {
    /// Applies `RootCommand::PutPolicy`: creates a policy, or replaces its text.
    pub(super) fn put_policy(&mut self, name: &str, text: &str) -> Applied<Outcome> {
        check_name(name)?;
        require(!text.is_empty())?;
        check_limit(text.len() <= MAX_POLICY_LEN)?;
        let slot = self.keys.policy(name);
        let old: Option<NamedPolicy> = self.overlay.load(&slot)?;
        if old.as_ref().is_some_and(|old| old.text == text) {
            return Ok(Outcome::Done);
        }
        check_limit(old.is_some() || self.identity_totals()?.policies < MAX_POLICIES)?;

        let (name, text, updated_ms) = (name.to_owned(), text.to_owned(), self.timestamp_ms);
        let created_ms = old.as_ref().map_or(updated_ms, |old| old.created_ms);
        self.put_identity(slot, Some(&NamedPolicy { name, text, created_ms, updated_ms }))?;
        self.count_identities(|totals| totals.policies += u64::from(old.is_none()))
    }

    /// Applies `RootCommand::CreatePolicy`: creates a policy whose name is unused.
    pub(super) fn create_policy(&mut self, name: &str, text: &str) -> Applied<Outcome> {
        match self.overlay.contains(&self.keys.policy(name))? {
            true => Err(Rejection::Exists.into()),
            false => self.put_policy(name, text),
        }
    }

    /// Applies `RootCommand::RemovePolicy`: removes a policy that is not attached to anyone.
    pub(super) fn remove_policy(&mut self, name: &str) -> Applied<Outcome> {
        let slot = self.keys.policy(name);
        if !self.overlay.contains(&slot)? {
            return Err(Rejection::NoSuchPolicy.into());
        }
        if !self.overlay.is_empty(&self.keys.attachments_of(name))? {
            return Err(Rejection::InUse.into());
        }
        self.delete_details(Entity::Policy, name)?;
        self.put_identity::<NamedPolicy>(slot, None)?;
        self.count_identities(|totals| totals.policies = less(totals.policies, 1))
    }

    /// Applies `RootCommand::PutGroup`: creates an IAM group.
    pub(super) fn put_group(&mut self, name: &str) -> Applied<Outcome> {
        check_name(name)?;
        let slot = self.keys.user_group(name);
        if self.overlay.contains(&slot)? {
            return Err(Rejection::Exists.into());
        }
        check_limit(self.identity_totals()?.groups < MAX_GROUPS)?;
        self.put_identity(
            slot,
            Some(&Group { name: name.to_owned(), created_ms: self.timestamp_ms, ..Group::default() }),
        )?;
        self.count_identities(|totals| totals.groups += 1)
    }

    /// Applies `RootCommand::RemoveGroup`: removes an IAM group that has no members or policies.
    pub(super) fn remove_group(&mut self, name: &str) -> Applied<Outcome> {
        let group = self.group_of_name(name)?;
        if !group.members.is_empty() || !group.policies.is_empty() || !group.inline.is_empty() {
            return Err(Rejection::InUse.into());
        }
        self.delete_details(Entity::Group, name)?;
        self.put_identity::<Group>(self.keys.user_group(name), None)?;
        self.count_identities(|totals| totals.groups = less(totals.groups, 1))
    }

    /// Applies `RootCommand::SetMember`: adds a user to an IAM group, or removes the user from it.
    pub(super) fn set_member(&mut self, group: &str, user: &str, member: bool) -> Applied<Outcome> {
        let group = self.group_of_name(group)?;
        let user = self.user_of_name(user)?;
        if member && !group.members.contains(&user) {
            check_limit(self.overlay.scan(&self.keys.groups_of(user), MAX_GROUPS_OF_USER)?.len() < MAX_GROUPS_OF_USER)?;
        }
        self.put_membership(group, user, member)
    }

    fn put_membership(&mut self, mut group: Group, user: UserId, member: bool) -> Applied<Outcome> {
        set_sorted(&mut group.members, user, member);
        self.put_identity(self.keys.user_group(&group.name), Some(&group))?;
        let index = self.keys.group_by_member(user, &group.name);
        match member {
            true => self.overlay.put(index, &Flag)?,
            false => self.overlay.delete(index),
        }
        Ok(Outcome::Done)
    }

    /// Applies `RootCommand::Attach`: attaches a policy to a user, IAM group or role, or detaches it.
    pub(super) fn attach(&mut self, holder: &Holder, policy: &str, attached: bool, builtin: bool) -> Applied<Outcome> {
        check_name(policy)?;
        let index = self.keys.attachment(policy, self.holder_id(holder)?);
        // An attached policy can always be detached, even if it is neither stored nor marked as built in.
        let is_known = builtin
            || self.overlay.contains(&self.keys.policy(policy))?
            || (!attached && self.overlay.contains(&index)?);
        if !is_known {
            return Err(Rejection::NoSuchPolicy.into());
        }
        self.change_policies(holder, |policies, _| {
            set_sorted(policies, policy.to_owned(), attached);
            check_limit(!attached || policies.len() <= MAX_ATTACHED_POLICIES)
        })?;
        match attached {
            true => self.overlay.put(index, &Attachment { builtin })?,
            false => self.overlay.delete(index),
        }
        Ok(Outcome::Done)
    }

    /// Applies `RootCommand::SetInline`: sets or removes an inline policy.
    pub(super) fn set_inline(&mut self, holder: &Holder, name: &str, text: Option<&String>) -> Applied<Outcome> {
        check_name(name)?;
        require(text.is_none_or(|text| !text.is_empty()))?;
        self.change_policies(holder, |_, inline| {
            inline.retain(|(other, _)| other != name);
            if let Some(text) = text {
                let place = inline.partition_point(|(other, _)| other.as_str() < name);
                inline.insert(place, (name.to_owned(), text.clone()));
                check_limit(inline.iter().map(|(_, text)| text.len()).sum::<usize>() <= MAX_INLINE_POLICIES_LEN)?;
            }
            Ok(())
        })
    }

    /// Applies `RootCommand::SetUserDisabled`. The root user cannot be disabled.
    pub(super) fn set_user_disabled(&mut self, user: &str, disabled: bool) -> Applied<Outcome> {
        let user = self.user_of_name(user)?;
        require(!self.user(user)?.root)?;
        let rights = UserRights { disabled, ..self.rights(user)? };
        let is_set = rights != UserRights::default();
        // Disabling a user must work however full the user table is.
        self.put_identity_within(u64::MAX, self.keys.rights(user), is_set.then_some(&rights))
    }

    /// Applies `RootCommand::AddKey`: gives a user an additional access key.
    pub(super) fn add_key(&mut self, key: &AccessKey) -> Applied<Outcome> {
        check_name(&key.access_key)?;
        require(!key.secret_key.is_empty() && key.secret_key.len() <= MAX_SECRET_KEY_LEN)?;
        check_key_change(key)?;
        if !self.overlay.contains(&self.keys.user(key.user))? {
            return Err(Rejection::NoSuchUser.into());
        }
        if self.is_key_taken(&key.access_key)? {
            return Err(Rejection::Exists.into());
        }
        check_limit(
            self.overlay.scan(&self.keys.access_keys_of(key.user), MAX_KEYS_OF_USER)?.len() < MAX_KEYS_OF_USER,
        )?;
        let key = AccessKey { created_ms: self.timestamp_ms, ..key.clone() };
        self.put_identity(self.keys.access_key(&key.access_key), Some(&key))?;
        self.overlay.put(self.keys.access_key_by_user(key.user, &key.access_key), &Flag)?;
        Ok(Outcome::Done)
    }

    /// Applies `RootCommand::ChangeKey`: changes an additional access key.
    pub(super) fn change_key(&mut self, access_key: &str, change: &KeyChange) -> Applied<Outcome> {
        let old = self.added_key(access_key)?;
        let KeyChange { disabled, expires_ms, policy, description } = change.clone();
        let key = AccessKey {
            description: description.unwrap_or(old.description),
            disabled: disabled.unwrap_or(old.disabled),
            expires_ms: expires_ms.unwrap_or(old.expires_ms),
            policy: policy.unwrap_or(old.policy),
            ..old
        };
        check_key_change(&key)?;
        self.put_identity(self.keys.access_key(access_key), Some(&key))
    }

    /// Applies `RootCommand::RemoveKey`: removes an additional access key.
    pub(super) fn remove_key(&mut self, access_key: &str) -> Applied<Outcome> {
        let key = self.added_key(access_key)?;
        self.drop_key(key.user, access_key)
    }

    /// Applies `RootCommand::SealAnew`: replaces secret keys with the same ones encrypted under another master key.
    pub(super) fn reseal_secrets(&mut self, secret_keys: &[ResealedSecret]) -> Applied<Outcome> {
        let is_good = |secret: &ResealedSecret| is_sealed(&secret.new) && secret.new.len() <= MAX_SECRET_KEY_LEN;
        require(secret_keys.iter().all(is_good))?;
        let (users, most) = (self.users_len()?, (secret_keys.len() * MAX_SECRET_KEY_LEN) as u64);
        check_limit(users + self.identity_totals()?.bytes + most <= MAX_SEALED_LEN)?;

        self.count_identities(|totals| totals.users = Some(users))?;
        let mut taken = 0;
        for ResealedSecret { access_key, old, new } in secret_keys {
            let is_old = |kept: &str| old.as_ref().map_or(!is_sealed(kept), |old| old == kept) && kept != new;
            if let Some(id) = self.overlay.load(&self.keys.user_by_access_key(access_key))? {
                let user = self.user(id)?;
                if is_old(&user.secret_key) {
                    self.users_changed()?;
                    self.put_user(&UserRecord { secret_key: new.clone(), ..user })?;
                    taken += 1;
                }
            } else if let Some(key) = self.overlay.load::<AccessKey>(&self.keys.access_key(access_key))?
                && is_old(&key.secret_key)
            {
                let key = AccessKey { secret_key: new.clone(), ..key };
                self.put_identity_within(u64::MAX, self.keys.access_key(access_key), Some(&key))?;
                taken += 1;
            }
        }
        Ok(Outcome::Progress { taken, more: false })
    }

    /// Applies `RootCommand::SetSecret`: replaces the secret of an access key.
    pub(super) fn set_secret(&mut self, access_key: &str, secret_key: &str) -> Applied<Outcome> {
        require(!secret_key.is_empty() && secret_key.len() <= MAX_SECRET_KEY_LEN)?;
        let secret_key = secret_key.to_owned();
        let Some(id) = self.overlay.load::<UserId>(&self.keys.user_by_access_key(access_key))? else {
            let key = AccessKey { secret_key, ..self.added_key(access_key)? };
            return self.put_identity(self.keys.access_key(access_key), Some(&key));
        };
        let old = self.user(id)?;
        require(!old.root)?;
        if old.secret_key != secret_key {
            let is_longer = secret_key.len() > old.secret_key.len();
            let user = UserRecord { secret_key, ..old };
            if is_longer {
                self.check_user_fits(&user)?;
            }
            self.users_changed()?;
            self.put_user(&user)?;
        }
        Ok(Outcome::Done)
    }

    /// Applies `RootCommand::SetGroupDisabled`: disables or enables an IAM group's policies.
    pub(super) fn set_group_disabled(&mut self, group: &str, disabled: bool) -> Applied<Outcome> {
        let group = Group { disabled, ..self.group_of_name(group)? };
        self.put_identity(self.keys.user_group(&group.name), Some(&group))
    }

    fn drop_key(&mut self, user: UserId, access_key: &str) -> Applied<Outcome> {
        self.overlay.delete(self.keys.access_key_by_user(user, access_key));
        self.put_identity::<AccessKey>(self.keys.access_key(access_key), None)
    }

    /// Applies `RootCommand::RemoveBareUser`: removes a user that has no policies, IAM groups or additional keys.
    pub(super) fn remove_bare_user(&mut self, name: &str) -> Applied<Outcome> {
        let user = self.user_of_name(name)?;
        let UserRights { policies, inline, .. } = self.rights(user)?;
        let is_bare = policies.is_empty()
            && inline.is_empty()
            && self.overlay.is_empty(&self.keys.access_keys_of(user))?
            && self.overlay.is_empty(&self.keys.groups_of(user))?;
        if is_bare { self.remove_user(name) } else { Err(Rejection::InUse.into()) }
    }

    /// Removes all of a user's data except its record.
    pub(super) fn remove_identity(&mut self, user: UserId) -> Applied<()> {
        for access_key in self.indexed_names(&self.keys.access_keys_of(user))? {
            self.drop_key(user, &access_key)?;
        }
        for name in self.indexed_names(&self.keys.groups_of(user))? {
            let key = self.keys.user_group(&name);
            let group = self.overlay.load(&key)?.ok_or_else(|| MetaError::corrupt("group membership", &key.bytes))?;
            self.put_membership(group, user, false)?;
        }
        for policy in self.rights(user)?.policies {
            self.overlay.delete(self.keys.attachment(&policy, HolderId::User(user)));
        }
        self.put_rights(user, &UserRights::default())?;
        Ok(())
    }

    /// Whether the access key is in use, as either a primary or an additional key.
    pub(super) fn is_key_taken(&self, access_key: &str) -> Result<bool, MetaError> {
        Ok(self.overlay.contains(&self.keys.user_by_access_key(access_key))?
            || self.overlay.contains(&self.keys.access_key(access_key))?)
    }

    pub(super) fn user_of_name(&self, name: &str) -> Applied<UserId> {
        Ok(self.overlay.load(&self.keys.user_by_name(name))?.ok_or(Rejection::NoSuchUser)?)
    }

    fn group_of_name(&self, name: &str) -> Applied<Group> {
        Ok(self.overlay.load(&self.keys.user_group(name))?.ok_or(Rejection::NoSuchGroup)?)
    }

    fn added_key(&self, access_key: &str) -> Applied<AccessKey> {
        require(!self.overlay.contains(&self.keys.user_by_access_key(access_key))?)?;
        Ok(self.overlay.load(&self.keys.access_key(access_key))?.ok_or(Rejection::NoSuchAccessKey)?)
    }

    fn rights(&self, user: UserId) -> Result<UserRights, MetaError> {
        Ok(self.overlay.load(&self.keys.rights(user))?.unwrap_or_default())
    }

    fn holder_id<'h>(&self, holder: &'h Holder) -> Applied<HolderId<'h>> {
        Ok(match holder {
            Holder::User(name) => HolderId::User(self.user_of_name(name)?),
            Holder::Group(name) => HolderId::Group(name),
            Holder::Role(name) => HolderId::Role(name),
        })
    }

    /// Applies `change` to the attached and inline policies of a user, IAM group or role.
    fn change_policies(
        &mut self,
        holder: &Holder,
        change: impl FnOnce(&mut Vec<String>, &mut Vec<(String, String)>) -> Result<(), Rejection>,
    ) -> Applied<Outcome> {
        match holder {
            Holder::User(name) => {
                let user = self.user_of_name(name)?;
                let mut rights = self.rights(user)?;
                change(&mut rights.policies, &mut rights.inline)?;
                self.put_rights(user, &rights)
            }
            Holder::Group(name) => {
                let mut group = self.group_of_name(name)?;
                change(&mut group.policies, &mut group.inline)?;
                self.put_identity(self.keys.user_group(name), Some(&group))
            }
            Holder::Role(name) => {
                let mut role = self.role_of_name(name)?;
                change(&mut role.policies, &mut role.inline)?;
                self.put_identity(self.keys.role(name), Some(&role))
            }
        }
    }

    fn put_rights(&mut self, user: UserId, rights: &UserRights) -> Applied<Outcome> {
        let is_set = *rights != UserRights::default();
        self.put_identity(self.keys.rights(user), is_set.then_some(rights))
    }

    /// Writes or deletes a user table record, unless it is unchanged. Rejects growth beyond the table's size limit;
    /// callers must make all other checks first, because a write cannot be rolled back.
    fn put_identity<T: Stored>(&mut self, key: Key, value: Option<&T>) -> Applied<Outcome> {
        self.put_identity_within(MAX_IDENTITIES_LEN, key, value)
    }

    fn put_identity_within<T: Stored>(&mut self, most: u64, key: Key, value: Option<&T>) -> Applied<Outcome> {
        let old = self.overlay.get(&key)?;
        let new = value.map(stored::encode).transpose()?;
        if old == new {
            return Ok(Outcome::Done);
        }
        let len = |value: Option<Vec<u8>>| value.map_or(0, |value| (key.bytes.len() - PREFIX_LEN + value.len()) as u64);
        let (old, new) = (len(old), len(new));
        let bytes = less(self.identity_totals()?.bytes, old).saturating_add(new);
        check_limit(new <= old || bytes <= most)?;

        self.users_changed()?;
        match value {
            Some(value) => self.overlay.put(key, value)?,
            None => self.overlay.delete(key),
        }
        self.count_identities(|totals| totals.bytes = bytes)
    }

    /// Checks that the user's record fits within `MAX_USERS_LEN`, and initializes the running total of the size of user
    /// records.
    pub(super) fn check_user_fits(&mut self, user: &UserRecord) -> Applied<()> {
        let users = self.users_len()?;
        check_limit(users + stored::encode(user)?.len() as u64 <= MAX_USERS_LEN)?;
        self.count_identities(|totals| totals.users = Some(users))?;
        Ok(())
    }

    /// Returns the total size of all user records, in bytes.
    fn users_len(&self) -> Result<u64, MetaError> {
        if let Some(users) = self.identity_totals()?.users {
            return Ok(users);
        }
        let all = self.overlay.scan(&self.keys.users(), usize::MAX)?;
        Ok(all.iter().map(|(_, value)| value.len() as u64).sum())
    }

    /// Writes a user's record.
    pub(super) fn put_user(&mut self, user: &UserRecord) -> Result<(), MetaError> {
        let new = stored::encode(user)?.len() as u64;
        self.count_user(user.id, new)?;
        self.overlay.put(self.keys.user(user.id), user)
    }

    /// Deletes a user's record.
    pub(super) fn delete_user(&mut self, user: UserId) -> Result<(), MetaError> {
        self.count_user(user, 0)?;
        self.overlay.delete(self.keys.user(user));
        Ok(())
    }

    fn count_user(&mut self, user: UserId, new: u64) -> Result<(), MetaError> {
        let mut totals = self.identity_totals()?;
        if let Some(users) = totals.users {
            let old = self.overlay.get(&self.keys.user(user))?.map_or(0, |value| value.len() as u64);
            totals.users = Some(less(users, old).saturating_add(new));
            self.overlay.put(self.keys.identity_totals(), &totals)?;
        }
        Ok(())
    }

    fn identity_totals(&self) -> Result<IdentityTotals, MetaError> {
        Ok(self.overlay.load(&self.keys.identity_totals())?.unwrap_or_default())
    }

    fn count_identities(&mut self, change: impl FnOnce(&mut IdentityTotals)) -> Applied<Outcome> {
        let mut totals = self.identity_totals()?;
        change(&mut totals);
        self.overlay.put(self.keys.identity_totals(), &totals)?;
        Ok(Outcome::Done)
    }

    /// Returns the access keys or IAM group names that an index lists for one user.
    fn indexed_names(&self, range: &KeyRange) -> Result<Vec<String>, MetaError> {
        let name = |key: &[u8]| name_after(key, 16).map(str::to_owned).ok_or_else(|| MetaError::corrupt("name", key));
        self.overlay.scan(range, usize::MAX)?.iter().map(|(key, _)| name(key)).collect()
    }
}

/// Returns `Err(Rejection::LimitExceeded)` unless `holds`.
fn check_limit(holds: bool) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(Rejection::LimitExceeded) }
}

fn check_name(name: &str) -> Result<(), Rejection> {
    require(!name.is_empty() && name.len() <= MAX_IDENTITY_NAME_LEN)
}

fn check_key_change(key: &AccessKey) -> Result<(), Rejection> {
    require(key.description.len() <= MAX_DESCRIPTION_LEN)?;
    check_limit(key.policy.as_ref().is_none_or(|policy| policy.len() <= MAX_INLINE_POLICIES_LEN))
}

/// Inserts `item` into a sorted list if `there`, and otherwise removes it.
fn set_sorted<T: Ord>(list: &mut Vec<T>, item: T, there: bool) {
    match (list.binary_search(&item), there) {
        (Err(place), true) => list.insert(place, item),
        (Ok(place), false) => drop(list.remove(place)),
        _ => {}
    }
}

#[cfg(test)]
#[path = "identities_test.rs"]
mod tests;
