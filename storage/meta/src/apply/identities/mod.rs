//! IAM commands: user rights, additional access keys, groups, roles and policies. Their total size is limited, because
//! gateways read all of them in one response.

mod details;
mod providers;
mod roles;

use cairn_storage_api::meta::command::{CommandOutcome, PolicyHolderName, Rejection, ResealedSecret};
use cairn_storage_api::meta::record::{
    AccessKey, AccessKeyChange, IamEntityKind, IamGroup, MAX_ATTACHED_POLICIES, MAX_GROUPS_PER_USER, MAX_IAM_GROUPS,
    MAX_IDENTITIES_LEN, MAX_IDENTITY_NAME_LEN, MAX_INLINE_POLICIES_LEN, MAX_KEY_DESCRIPTION_LEN, MAX_KEYS_PER_USER,
    MAX_POLICIES, MAX_POLICY_LEN, MAX_RESEALED_TABLE_LEN, MAX_SECRET_KEY_LEN, MAX_USERS_LEN, NamedPolicy, UserRecord,
    UserRights,
};
use cairn_storage_api::seal::is_sealed;
use cairn_storage_base::types::UserId;

use super::{ApplyResult, CommandApplier, require_valid};
use crate::apply::counter::subtract_or_report_underflow;
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::{DbKey, KEY_PREFIX_LEN, KeyRange, PolicyHolderId, parse_trailing_name};
use crate::stored::{self, IdentityTotals, PolicyAttachment, PresenceFlag, StoredValue};

impl CommandApplier<'_> {
    /// Applies `RootCommand::PutPolicy`: creates a policy, or replaces its text.
    pub(super) fn put_policy(&mut self, name: &str, text: &str) -> ApplyResult<CommandOutcome> {
        check_identity_name(name)?;
        require_valid(!text.is_empty())?;
        require_within_limit(text.len() <= MAX_POLICY_LEN)?;
        let db_key = self.keys.policy(name);
        let old: Option<NamedPolicy> = self.overlay.load(&db_key)?;
        if old.as_ref().is_some_and(|old| old.text == text) {
            return Ok(CommandOutcome::Done);
        }
        require_within_limit(old.is_some() || self.load_identity_totals()?.policies < MAX_POLICIES)?;

        let name = name.to_owned();
        let text = text.to_owned();
        let updated_ms = self.timestamp_ms;
        let created_ms = old.as_ref().map_or(updated_ms, |old| old.created_ms);
        self.put_or_delete_identity_record(db_key, Some(&NamedPolicy { name, text, created_ms, updated_ms }))?;
        self.update_identity_totals(|totals| totals.policies += u64::from(old.is_none()))
    }

    /// Applies `RootCommand::CreatePolicy`: creates a policy whose name is unused.
    pub(super) fn create_policy(&mut self, name: &str, text: &str) -> ApplyResult<CommandOutcome> {
        match self.overlay.contains(&self.keys.policy(name))? {
            true => Err(Rejection::Exists.into()),
            false => self.put_policy(name, text),
        }
    }

    /// Applies `RootCommand::RemovePolicy`: removes a policy that is not attached to anyone.
    pub(super) fn remove_policy(&mut self, name: &str) -> ApplyResult<CommandOutcome> {
        let db_key = self.keys.policy(name);
        if !self.overlay.contains(&db_key)? {
            return Err(Rejection::NoSuchPolicy.into());
        }
        if !self.overlay.is_range_empty(&self.keys.attachments_of(name))? {
            return Err(Rejection::InUse.into());
        }
        self.delete_entity_details(IamEntityKind::Policy, name)?;
        self.put_or_delete_identity_record::<NamedPolicy>(db_key, None)?;
        self.update_identity_totals(|totals| totals.policies = subtract_or_report_underflow(totals.policies, 1))
    }

    /// Applies `RootCommand::PutGroup`: creates an IAM group.
    pub(super) fn create_iam_group(&mut self, name: &str) -> ApplyResult<CommandOutcome> {
        check_identity_name(name)?;
        let db_key = self.keys.iam_group(name);
        if self.overlay.contains(&db_key)? {
            return Err(Rejection::Exists.into());
        }
        require_within_limit(self.load_identity_totals()?.groups < MAX_IAM_GROUPS)?;
        self.put_or_delete_identity_record(
            db_key,
            Some(&IamGroup { name: name.to_owned(), created_ms: self.timestamp_ms, ..IamGroup::default() }),
        )?;
        self.update_identity_totals(|totals| totals.groups += 1)
    }

    /// Applies `RootCommand::RemoveGroup`: removes an IAM group that has no members or policies.
    pub(super) fn remove_empty_iam_group(&mut self, name: &str) -> ApplyResult<CommandOutcome> {
        let group = self.load_iam_group(name)?;
        if !group.members.is_empty() || !group.policies.is_empty() || !group.inline.is_empty() {
            return Err(Rejection::InUse.into());
        }
        self.delete_entity_details(IamEntityKind::Group, name)?;
        self.put_or_delete_identity_record::<IamGroup>(self.keys.iam_group(name), None)?;
        self.update_identity_totals(|totals| totals.groups = subtract_or_report_underflow(totals.groups, 1))
    }

    /// Applies `RootCommand::SetMember`: adds a user to an IAM group, or removes the user from it.
    pub(super) fn set_group_member(&mut self, group: &str, user: &str, member: bool) -> ApplyResult<CommandOutcome> {
        let group = self.load_iam_group(group)?;
        let user = self.require_user_id(user)?;
        if member && !group.members.contains(&user) {
            require_within_limit(
                self.overlay.scan(&self.keys.memberships_of(user), MAX_GROUPS_PER_USER)?.len() < MAX_GROUPS_PER_USER,
            )?;
        }
        self.add_or_remove_member(group, user, member)
    }

    fn add_or_remove_member(&mut self, mut group: IamGroup, user: UserId, member: bool) -> ApplyResult<CommandOutcome> {
        insert_or_remove_sorted(&mut group.members, user, member);
        self.put_or_delete_identity_record(self.keys.iam_group(&group.name), Some(&group))?;
        let index_key = self.keys.group_by_member_key(user, &group.name);
        match member {
            true => self.overlay.put(index_key, &PresenceFlag)?,
            false => self.overlay.delete(index_key),
        }
        Ok(CommandOutcome::Done)
    }

    /// Applies `RootCommand::Attach`: attaches a policy to a user, IAM group or role, or detaches it.
    pub(super) fn set_policy_attached(
        &mut self,
        holder: &PolicyHolderName,
        policy: &str,
        attached: bool,
        builtin: bool,
    ) -> ApplyResult<CommandOutcome> {
        check_identity_name(policy)?;
        let index_key = self.keys.attachment(policy, self.resolve_holder_id(holder)?);
        // An attached policy can always be detached, even if it is neither stored nor marked as built in.
        let is_known = builtin
            || self.overlay.contains(&self.keys.policy(policy))?
            || (!attached && self.overlay.contains(&index_key)?);
        if !is_known {
            return Err(Rejection::NoSuchPolicy.into());
        }
        self.change_policies(holder, |policies, _| {
            insert_or_remove_sorted(policies, policy.to_owned(), attached);
            require_within_limit(!attached || policies.len() <= MAX_ATTACHED_POLICIES)
        })?;
        match attached {
            true => self.overlay.put(index_key, &PolicyAttachment { builtin })?,
            false => self.overlay.delete(index_key),
        }
        Ok(CommandOutcome::Done)
    }

    /// Applies `RootCommand::SetInline`: sets or removes an inline policy.
    pub(super) fn set_or_remove_inline_policy(
        &mut self,
        holder: &PolicyHolderName,
        name: &str,
        text: Option<&String>,
    ) -> ApplyResult<CommandOutcome> {
        check_identity_name(name)?;
        require_valid(text.is_none_or(|text| !text.is_empty()))?;
        self.change_policies(holder, |_, inline| {
            inline.retain(|(other, _)| other != name);
            if let Some(text) = text {
                let index = inline.partition_point(|(other, _)| other.as_str() < name);
                inline.insert(index, (name.to_owned(), text.clone()));
                require_within_limit(
                    inline.iter().map(|(_, text)| text.len()).sum::<usize>() <= MAX_INLINE_POLICIES_LEN,
                )?;
            }
            Ok(())
        })
    }

    /// Applies `RootCommand::SetUserDisabled`. The root user cannot be disabled.
    pub(super) fn set_user_disabled(&mut self, user: &str, disabled: bool) -> ApplyResult<CommandOutcome> {
        let user = self.require_user_id(user)?;
        require_valid(!self.load_user(user)?.root)?;
        let rights = UserRights { disabled, ..self.load_user_rights(user)? };
        let is_set = rights != UserRights::default();
        // Disabling a user must work however full the user table is.
        self.put_or_delete_identity_within(u64::MAX, self.keys.user_rights(user), is_set.then_some(&rights))
    }

    /// Applies `RootCommand::AddKey`: gives a user an additional access key.
    pub(super) fn add_access_key(&mut self, key: &AccessKey) -> ApplyResult<CommandOutcome> {
        check_identity_name(&key.access_key)?;
        require_valid(!key.secret_key.is_empty() && key.secret_key.len() <= MAX_SECRET_KEY_LEN)?;
        check_access_key_limits(key)?;
        if !self.overlay.contains(&self.keys.user(key.user))? {
            return Err(Rejection::NoSuchUser.into());
        }
        if self.is_access_key_taken(&key.access_key)? {
            return Err(Rejection::Exists.into());
        }
        require_within_limit(
            self.overlay.scan(&self.keys.access_keys_of(key.user), MAX_KEYS_PER_USER)?.len() < MAX_KEYS_PER_USER,
        )?;
        let key = AccessKey { created_ms: self.timestamp_ms, ..key.clone() };
        self.put_or_delete_identity_record(self.keys.access_key_record_key(&key.access_key), Some(&key))?;
        self.overlay.put(self.keys.access_key_by_user(key.user, &key.access_key), &PresenceFlag)?;
        Ok(CommandOutcome::Done)
    }

    /// Applies `RootCommand::ChangeKey`: changes an additional access key.
    pub(super) fn change_access_key(
        &mut self,
        access_key: &str,
        change: &AccessKeyChange,
    ) -> ApplyResult<CommandOutcome> {
        let old = self.load_additional_key(access_key)?;
        let AccessKeyChange { disabled, expires_ms, policy, description } = change.clone();
        let key = AccessKey {
            description: description.unwrap_or(old.description),
            disabled: disabled.unwrap_or(old.disabled),
            expires_ms: expires_ms.unwrap_or(old.expires_ms),
            policy: policy.unwrap_or(old.policy),
            ..old
        };
        check_access_key_limits(&key)?;
        self.put_or_delete_identity_record(self.keys.access_key_record_key(access_key), Some(&key))
    }

    /// Applies `RootCommand::RemoveKey`: removes an additional access key.
    pub(super) fn remove_access_key(&mut self, access_key: &str) -> ApplyResult<CommandOutcome> {
        let key = self.load_additional_key(access_key)?;
        self.delete_access_key(key.user, access_key)
    }

    /// Applies `RootCommand::SealAnew`: replaces secret keys with the same ones encrypted under another master key.
    pub(super) fn reseal_secrets(&mut self, secret_keys: &[ResealedSecret]) -> ApplyResult<CommandOutcome> {
        let is_valid = |secret: &ResealedSecret| is_sealed(&secret.new) && secret.new.len() <= MAX_SECRET_KEY_LEN;
        require_valid(secret_keys.iter().all(is_valid))?;
        let users = self.total_user_bytes()?;
        let max_growth = (secret_keys.len() * MAX_SECRET_KEY_LEN) as u64;
        require_within_limit(users + self.load_identity_totals()?.bytes + max_growth <= MAX_RESEALED_TABLE_LEN)?;

        self.update_identity_totals(|totals| totals.users = Some(users))?;
        let mut taken = 0;
        for ResealedSecret { access_key, old, new } in secret_keys {
            let is_old = |stored: &str| old.as_ref().map_or(!is_sealed(stored), |old| old == stored) && stored != new;
            if let Some(id) = self.overlay.load(&self.keys.user_by_access_key_db_key(access_key))? {
                let user = self.load_user(id)?;
                if is_old(&user.secret_key) {
                    self.advance_user_epoch()?;
                    self.put_user(&UserRecord { secret_key: new.clone(), ..user })?;
                    taken += 1;
                }
            } else if let Some(key) = self.overlay.load::<AccessKey>(&self.keys.access_key_record_key(access_key))?
                && is_old(&key.secret_key)
            {
                let key = AccessKey { secret_key: new.clone(), ..key };
                self.put_or_delete_identity_within(u64::MAX, self.keys.access_key_record_key(access_key), Some(&key))?;
                taken += 1;
            }
        }
        Ok(CommandOutcome::Progress { taken, more: false })
    }

    /// Applies `RootCommand::SetSecret`: replaces the secret of an access key.
    pub(super) fn set_secret_key(&mut self, access_key: &str, secret_key: &str) -> ApplyResult<CommandOutcome> {
        require_valid(!secret_key.is_empty() && secret_key.len() <= MAX_SECRET_KEY_LEN)?;
        let secret_key = secret_key.to_owned();
        let Some(id) = self.overlay.load::<UserId>(&self.keys.user_by_access_key_db_key(access_key))? else {
            let key = AccessKey { secret_key, ..self.load_additional_key(access_key)? };
            return self.put_or_delete_identity_record(self.keys.access_key_record_key(access_key), Some(&key));
        };
        let old = self.load_user(id)?;
        require_valid(!old.root)?;
        if old.secret_key != secret_key {
            let is_longer = secret_key.len() > old.secret_key.len();
            let user = UserRecord { secret_key, ..old };
            if is_longer {
                self.check_user_fits_and_save_total(&user)?;
            }
            self.advance_user_epoch()?;
            self.put_user(&user)?;
        }
        Ok(CommandOutcome::Done)
    }

    /// Applies `RootCommand::SetGroupDisabled`: disables or enables an IAM group's policies.
    pub(super) fn set_group_disabled(&mut self, group: &str, disabled: bool) -> ApplyResult<CommandOutcome> {
        let group = IamGroup { disabled, ..self.load_iam_group(group)? };
        self.put_or_delete_identity_record(self.keys.iam_group(&group.name), Some(&group))
    }

    fn delete_access_key(&mut self, user: UserId, access_key: &str) -> ApplyResult<CommandOutcome> {
        self.overlay.delete(self.keys.access_key_by_user(user, access_key));
        self.put_or_delete_identity_record::<AccessKey>(self.keys.access_key_record_key(access_key), None)
    }

    /// Applies `RootCommand::RemoveBareUser`: removes a user that has no policies, IAM groups or additional keys.
    pub(super) fn remove_user_if_nothing_attached(&mut self, name: &str) -> ApplyResult<CommandOutcome> {
        let user = self.require_user_id(name)?;
        let UserRights { policies, inline, .. } = self.load_user_rights(user)?;
        let is_bare = policies.is_empty()
            && inline.is_empty()
            && self.overlay.is_range_empty(&self.keys.access_keys_of(user))?
            && self.overlay.is_range_empty(&self.keys.memberships_of(user))?;
        if is_bare { self.remove_user(name) } else { Err(Rejection::InUse.into()) }
    }

    /// Removes all of a user's data except its record.
    pub(super) fn remove_user_keys_groups_and_rights(&mut self, user: UserId) -> ApplyResult<()> {
        for access_key in self.list_indexed_names(&self.keys.access_keys_of(user))? {
            self.delete_access_key(user, &access_key)?;
        }
        for name in self.list_indexed_names(&self.keys.memberships_of(user))? {
            let key = self.keys.iam_group(&name);
            let group = self.overlay.load(&key)?.ok_or_else(|| MetaError::corrupt("group membership", &key.bytes))?;
            self.add_or_remove_member(group, user, false)?;
        }
        for policy in self.load_user_rights(user)?.policies {
            self.overlay.delete(self.keys.attachment(&policy, PolicyHolderId::User(user)));
        }
        self.put_rights(user, &UserRights::default())?;
        Ok(())
    }

    /// Whether the access key is in use, as either a primary or an additional key.
    pub(super) fn is_access_key_taken(&self, access_key: &str) -> Result<bool, MetaError> {
        Ok(self.overlay.contains(&self.keys.user_by_access_key_db_key(access_key))?
            || self.overlay.contains(&self.keys.access_key_record_key(access_key))?)
    }

    pub(super) fn require_user_id(&self, name: &str) -> ApplyResult<UserId> {
        Ok(self.overlay.load(&self.keys.user_by_name_key(name))?.ok_or(Rejection::NoSuchUser)?)
    }

    fn load_iam_group(&self, name: &str) -> ApplyResult<IamGroup> {
        Ok(self.overlay.load(&self.keys.iam_group(name))?.ok_or(Rejection::NoSuchGroup)?)
    }

    fn load_additional_key(&self, access_key: &str) -> ApplyResult<AccessKey> {
        require_valid(!self.overlay.contains(&self.keys.user_by_access_key_db_key(access_key))?)?;
        Ok(self.overlay.load(&self.keys.access_key_record_key(access_key))?.ok_or(Rejection::NoSuchAccessKey)?)
    }

    fn load_user_rights(&self, user: UserId) -> Result<UserRights, MetaError> {
        Ok(self.overlay.load(&self.keys.user_rights(user))?.unwrap_or_default())
    }

    fn resolve_holder_id<'h>(&self, holder: &'h PolicyHolderName) -> ApplyResult<PolicyHolderId<'h>> {
        Ok(match holder {
            PolicyHolderName::User(name) => PolicyHolderId::User(self.require_user_id(name)?),
            PolicyHolderName::Group(name) => PolicyHolderId::Group(name),
            PolicyHolderName::Role(name) => PolicyHolderId::Role(name),
        })
    }

    /// Applies `change` to the attached and inline policies of a user, IAM group or role.
    fn change_policies(
        &mut self,
        holder: &PolicyHolderName,
        change: impl FnOnce(&mut Vec<String>, &mut Vec<(String, String)>) -> Result<(), Rejection>,
    ) -> ApplyResult<CommandOutcome> {
        match holder {
            PolicyHolderName::User(name) => {
                let user = self.require_user_id(name)?;
                let mut rights = self.load_user_rights(user)?;
                change(&mut rights.policies, &mut rights.inline)?;
                self.put_rights(user, &rights)
            }
            PolicyHolderName::Group(name) => {
                let mut group = self.load_iam_group(name)?;
                change(&mut group.policies, &mut group.inline)?;
                self.put_or_delete_identity_record(self.keys.iam_group(name), Some(&group))
            }
            PolicyHolderName::Role(name) => {
                let mut role = self.load_role(name)?;
                change(&mut role.policies, &mut role.inline)?;
                self.put_or_delete_identity_record(self.keys.role(name), Some(&role))
            }
        }
    }

    fn put_rights(&mut self, user: UserId, rights: &UserRights) -> ApplyResult<CommandOutcome> {
        let is_set = *rights != UserRights::default();
        self.put_or_delete_identity_record(self.keys.user_rights(user), is_set.then_some(rights))
    }

    /// Writes or deletes a user table record, unless it is unchanged. Rejects growth beyond the table's size limit;
    /// callers must make all other checks first, because a write cannot be rolled back.
    fn put_or_delete_identity_record<T: StoredValue>(
        &mut self,
        key: DbKey,
        value: Option<&T>,
    ) -> ApplyResult<CommandOutcome> {
        self.put_or_delete_identity_within(MAX_IDENTITIES_LEN, key, value)
    }

    fn put_or_delete_identity_within<T: StoredValue>(
        &mut self,
        max_bytes: u64,
        key: DbKey,
        value: Option<&T>,
    ) -> ApplyResult<CommandOutcome> {
        let old = self.overlay.get(&key)?;
        let new = value.map(stored::encode).transpose()?;
        if old == new {
            return Ok(CommandOutcome::Done);
        }
        let len =
            |value: Option<Vec<u8>>| value.map_or(0, |value| (key.bytes.len() - KEY_PREFIX_LEN + value.len()) as u64);
        let old = len(old);
        let new = len(new);
        let bytes = subtract_or_report_underflow(self.load_identity_totals()?.bytes, old).saturating_add(new);
        require_within_limit(new <= old || bytes <= max_bytes)?;

        self.advance_user_epoch()?;
        match value {
            Some(value) => self.overlay.put(key, value)?,
            None => self.overlay.delete(key),
        }
        self.update_identity_totals(|totals| totals.bytes = bytes)
    }

    /// Checks that the user's record fits within `MAX_USERS_LEN`, and initializes the running total of the size of user
    /// records.
    pub(super) fn check_user_fits_and_save_total(&mut self, user: &UserRecord) -> ApplyResult<()> {
        let users = self.total_user_bytes()?;
        require_within_limit(users + stored::encode(user)?.len() as u64 <= MAX_USERS_LEN)?;
        self.update_identity_totals(|totals| totals.users = Some(users))?;
        Ok(())
    }

    /// Returns the total size of all user records, in bytes.
    fn total_user_bytes(&self) -> Result<u64, MetaError> {
        if let Some(users) = self.load_identity_totals()?.users {
            return Ok(users);
        }
        let all = self.overlay.scan(&self.keys.users(), usize::MAX)?;
        Ok(all.iter().map(|(_, value)| value.len() as u64).sum())
    }

    /// Writes a user's record.
    pub(super) fn put_user(&mut self, user: &UserRecord) -> Result<(), MetaError> {
        let new_len = stored::encode(user)?.len() as u64;
        self.adjust_total_user_bytes(user.id, new_len)?;
        self.overlay.put(self.keys.user(user.id), user)
    }

    /// Deletes a user's record.
    pub(super) fn delete_user(&mut self, user: UserId) -> Result<(), MetaError> {
        self.adjust_total_user_bytes(user, 0)?;
        self.overlay.delete(self.keys.user(user));
        Ok(())
    }

    fn adjust_total_user_bytes(&mut self, user: UserId, new_len: u64) -> Result<(), MetaError> {
        let mut totals = self.load_identity_totals()?;
        if let Some(users) = totals.users {
            let old = self.overlay.get(&self.keys.user(user))?.map_or(0, |value| value.len() as u64);
            totals.users = Some(subtract_or_report_underflow(users, old).saturating_add(new_len));
            self.overlay.put(self.keys.identity_totals(), &totals)?;
        }
        Ok(())
    }

    fn load_identity_totals(&self) -> Result<IdentityTotals, MetaError> {
        Ok(self.overlay.load(&self.keys.identity_totals())?.unwrap_or_default())
    }

    fn update_identity_totals(&mut self, change: impl FnOnce(&mut IdentityTotals)) -> ApplyResult<CommandOutcome> {
        let mut totals = self.load_identity_totals()?;
        change(&mut totals);
        self.overlay.put(self.keys.identity_totals(), &totals)?;
        Ok(CommandOutcome::Done)
    }

    /// Returns the access keys or IAM group names that an index lists for one user.
    fn list_indexed_names(&self, range: &KeyRange) -> Result<Vec<String>, MetaError> {
        let name =
            |key: &[u8]| parse_trailing_name(key, 16).map(str::to_owned).ok_or_else(|| MetaError::corrupt("name", key));
        self.overlay.scan(range, usize::MAX)?.iter().map(|(key, _)| name(key)).collect()
    }
}

/// Returns `Err(Rejection::LimitExceeded)` unless `condition`.
fn require_within_limit(condition: bool) -> Result<(), Rejection> {
    if condition { Ok(()) } else { Err(Rejection::LimitExceeded) }
}

fn check_identity_name(name: &str) -> Result<(), Rejection> {
    require_valid(!name.is_empty() && name.len() <= MAX_IDENTITY_NAME_LEN)
}

fn check_access_key_limits(key: &AccessKey) -> Result<(), Rejection> {
    require_valid(key.description.len() <= MAX_KEY_DESCRIPTION_LEN)?;
    require_within_limit(key.policy.as_ref().is_none_or(|policy| policy.len() <= MAX_INLINE_POLICIES_LEN))
}

/// Inserts `item` into a sorted list if `is_present`, and otherwise removes it.
fn insert_or_remove_sorted<T: Ord>(list: &mut Vec<T>, item: T, is_present: bool) {
    match (list.binary_search(&item), is_present) {
        (Err(index), true) => list.insert(index, item),
        (Ok(index), false) => drop(list.remove(index)),
        _ => {}
    }
}

#[cfg(test)]
#[path = "identities_test.rs"]
mod tests;
