//! The root group: the cluster map, the users, and the directory of buckets.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection, RootCommand};
use cairn_storage_api::meta::record::{
    AccessKey, AccessKeyChange, BucketRecord, DirectoryEntry, DirectoryState, IamEntityKind, UserRecord,
};
use cairn_storage_base::types::{BucketId, ClusterMap, Epoch, SpacePressure, UserId};

use super::{ApplyResult, CommandApplier, require_valid};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::stored::{PresenceFlag, UserEpoch};

impl CommandApplier<'_> {
    /// Applies a command of the root group.
    pub(super) fn apply_root_command(&mut self, command: &RootCommand) -> ApplyResult<CommandOutcome> {
        match command {
            RootCommand::FormCluster { map } => self.form_cluster(map),
            RootCommand::FormClusterV1 { map } => self.form_cluster(&map.clone().into()),
            RootCommand::ReplaceMap { expected, map } => self.replace_map(*expected, |_| map.clone()),
            RootCommand::ReplaceMapV1 { expected, map } => self.replace_map(*expected, |old| ClusterMap {
                epoch: Epoch(0),
                generation: old.generation.clone(),
                settings: old.settings.clone(),
                ..map.clone().into()
            }),
            RootCommand::ChangePressure(change) => {
                let old: SpacePressure = self.overlay.load(&self.keys.space_pressure_key())?.unwrap_or_default();
                self.overlay
                    .put(self.keys.space_pressure_key(), &old.with_change(*change).ok_or(Rejection::Invalid)?)?;
                Ok(CommandOutcome::Done)
            }
            RootCommand::AddUser { user } => self.add_user(user),
            RootCommand::SetRootUser { user } => self.create_root_or_replace_its_keys(user),
            RootCommand::RemoveUser { name } => self.remove_user(name),
            RootCommand::RemoveBareUser { name } => self.remove_user_if_nothing_attached(name),
            RootCommand::ReserveBucket { name, owner, region, group } => {
                let entry = DirectoryEntry {
                    name: name.clone(),
                    id: BucketId(self.state.next_bucket),
                    group: *group,
                    owner: *owner,
                    region: region.clone(),
                    created_ms: self.timestamp_ms,
                    state: DirectoryState::Creating,
                };
                self.reserve_bucket_name(entry)
            }
            RootCommand::ReclaimBucket { bucket, group, incarnation } => {
                let BucketRecord { id, name, owner, region, .. } = bucket.clone();
                let state = DirectoryState::Undeleting { incarnation: *incarnation };
                // The new time distinguishes this entry from the one that a delayed delete frees.
                let created_ms = self.timestamp_ms;
                self.reserve_bucket_name(DirectoryEntry { name, id, group: *group, owner, region, created_ms, state })
            }
            RootCommand::SettleBucket { entry, keep } => self.activate_or_free_bucket_name(entry, *keep),
            RootCommand::ActivateBucket { name, bucket } => self.activate_bucket_name(name, *bucket),
            RootCommand::FreeBucket { name, bucket } => self.free_bucket_name(name, *bucket),
            RootCommand::GiveUpBucket { name, bucket } => self.cancel_bucket_reservation(name, *bucket),
            RootCommand::PutPolicy { name, text } => self.put_policy(name, text),
            RootCommand::CreatePolicy { name, text } => self.create_policy(name, text),
            RootCommand::RemovePolicy { name } => self.remove_policy(name),
            RootCommand::PutGroup { name } => self.create_iam_group(name),
            RootCommand::RemoveGroup { name } => self.remove_empty_iam_group(name),
            RootCommand::SetMember { group, user, member } => self.set_group_member(group, user, *member),
            RootCommand::Attach { holder, policy, attached, builtin } => {
                self.set_policy_attached(holder, policy, *attached, *builtin)
            }
            RootCommand::SetInline { holder, name, text } => {
                self.set_or_remove_inline_policy(holder, name, text.as_ref())
            }
            RootCommand::SetUserDisabled { user, disabled } => self.set_user_disabled(user, *disabled),
            RootCommand::AddKey { key } => self.add_access_key(key),
            RootCommand::SetKey { access_key, disabled, expires_ms, policy, description } => {
                let change = AccessKeyChange {
                    disabled: Some(*disabled),
                    expires_ms: Some(*expires_ms),
                    policy: Some(policy.clone()),
                    description: Some(description.clone()),
                };
                self.change_access_key(access_key, &change)
            }
            RootCommand::ChangeKey { access_key, change } => self.change_access_key(access_key, change),
            RootCommand::RemoveKey { access_key } => self.remove_access_key(access_key),
            RootCommand::SealAnew { secret_keys } => self.reseal_secrets(secret_keys),
            RootCommand::AddRole { role } => self.add_role(role),
            RootCommand::SetRole { name, change } => self.set_role(name, change),
            RootCommand::RemoveRole { name } => self.remove_role(name),
            RootCommand::SetSecret { access_key, secret_key } => self.set_secret_key(access_key, secret_key),
            RootCommand::SetGroupDisabled { group, disabled } => self.set_group_disabled(group, *disabled),
            RootCommand::Create { new, path, tags } => self.create_entity(new, path, tags),
            RootCommand::CreateKey { key } => self.add_access_key(key).map(|_| self.created_outcome(1)),
            RootCommand::Tag { entity, name, set, remove } => self.tag_entity(*entity, name, set, remove),
            RootCommand::Rename { entity, name, new_name, new_path } => {
                self.rename_entity(*entity, name, new_name.as_ref().unwrap_or(name), new_path.as_deref())
            }
            RootCommand::AddPolicyVersion { name, text, as_default } => {
                self.add_policy_version(name, text, *as_default)
            }
            RootCommand::SetDefaultPolicyVersion { name, version } => self.set_default_policy_version(name, *version),
            RootCommand::RemovePolicyVersion { name, version } => self.remove_policy_version(name, *version),
            RootCommand::RemoveBarePolicy { name } => self.remove_policy_if_single_version(name),
            RootCommand::ChangeProvider { name, change } => self.change_provider(name, change),
            RootCommand::RemoveProvider { name } => self.remove_provider(name),
        }
    }

    fn form_cluster(&mut self, map: &ClusterMap) -> ApplyResult<CommandOutcome> {
        if self.overlay.contains(&self.keys.cluster_map())? {
            return Err(Rejection::Exists.into());
        }
        self.overlay.put(self.keys.cluster_map(), map)?;
        Ok(CommandOutcome::Map(Box::new(map.clone())))
    }

    fn replace_map(
        &mut self,
        expected: Epoch,
        build_map: impl Fn(&ClusterMap) -> ClusterMap,
    ) -> ApplyResult<CommandOutcome> {
        let old: Option<ClusterMap> = self.overlay.load(&self.keys.cluster_map())?;
        let old = old.filter(|old| old.epoch == expected).ok_or(Rejection::MapChanged)?;
        let map = build_map(&old);
        let map = old.to_successor(map).ok_or(Rejection::Invalid)?;
        self.overlay.put(self.keys.cluster_map(), &map)?;
        Ok(CommandOutcome::Map(Box::new(map)))
    }

    pub(super) fn add_user(&mut self, user: &UserRecord) -> ApplyResult<CommandOutcome> {
        require_valid(!user.root && !user.name.is_empty() && !user.access_key.is_empty())?;
        let is_taken = self.overlay.contains(&self.keys.user(user.id))?
            || self.overlay.contains(&self.keys.user_by_name_key(&user.name))?
            || self.is_access_key_taken(&user.access_key)?;
        if is_taken {
            return Err(Rejection::Exists.into());
        }
        let user = UserRecord { created_ms: self.timestamp_ms, ..user.clone() };
        self.check_user_fits_and_save_total(&user)?;
        self.advance_user_epoch()?;
        Ok(self.put_user_with_indexes(user)?)
    }

    /// Applies `RootCommand::SetRootUser`. The root user keeps its id, and so its buckets, when its keys change.
    fn create_root_or_replace_its_keys(&mut self, user: &UserRecord) -> ApplyResult<CommandOutcome> {
        require_valid(!user.name.is_empty() && !user.access_key.is_empty())?;
        let old = match self.overlay.load::<UserId>(&self.keys.root_user())? {
            Some(id) => Some(self.load_user(id)?),
            None => None,
        };
        let mut new = UserRecord { root: true, created_ms: self.timestamp_ms, ..user.clone() };
        if let Some(old) = &old {
            new = UserRecord { access_key: new.access_key, secret_key: new.secret_key, ..old.clone() };
        }
        let holders = [
            self.overlay.load::<UserId>(&self.keys.user_by_name_key(&new.name))?,
            self.overlay.load::<UserId>(&self.keys.user_by_access_key_db_key(&new.access_key))?,
            self.overlay.load::<UserRecord>(&self.keys.user(new.id))?.map(|user| user.id),
        ];
        let root_id = old.as_ref().map(|old| old.id);
        let is_taken = holders.iter().any(|holder| holder.is_some() && *holder != root_id);
        let additional_key: Option<AccessKey> = self.overlay.load(&self.keys.access_key_record_key(&new.access_key))?;
        if is_taken || additional_key.as_ref().is_some_and(|key| Some(key.user) != root_id) {
            return Err(Rejection::Exists.into());
        }
        if additional_key.is_some() {
            // One of the root user's additional access keys becomes its primary one.
            self.remove_access_key(&new.access_key)?;
        }

        if let Some(old) = &old {
            self.overlay.delete(self.keys.user_by_access_key_db_key(&old.access_key));
        }
        if old.as_ref() != Some(&new) {
            self.advance_user_epoch()?;
        }
        self.overlay.put(self.keys.root_user(), &new.id)?;
        Ok(self.put_user_with_indexes(new)?)
    }

    /// Applies `RootCommand::RemoveUser`: removes a user that owns no buckets, with all its IAM data.
    pub(super) fn remove_user(&mut self, name: &str) -> ApplyResult<CommandOutcome> {
        let id = self.require_user_id(name)?;
        let user = self.load_user(id)?;
        require_valid(!user.root)?;
        if !self.overlay.is_range_empty(&self.keys.owner_directory(id, ""))? {
            return Err(Rejection::UserHasBuckets.into());
        }
        self.advance_user_epoch()?;
        self.remove_user_keys_groups_and_rights(id)?;
        self.delete_entity_details(IamEntityKind::User, name)?;
        self.delete_user(id)?;
        self.overlay.delete(self.keys.user_by_name_key(name));
        self.overlay.delete(self.keys.user_by_access_key_db_key(&user.access_key));
        Ok(CommandOutcome::Done)
    }

    pub(super) fn load_user(&self, id: UserId) -> Result<UserRecord, MetaError> {
        let key = self.keys.user(id);
        self.overlay.load(&key)?.ok_or_else(|| MetaError::corrupt("reference to a user", &key.bytes))
    }

    /// Advances the user table epoch to the current log index. Unlike a counter, this is the same on all voters even if
    /// some applied earlier changes under a release without the epoch. The changes of one entry are visible together
    /// and share one epoch. A cluster recovery (`cairn recover`) reuses log indexes, so the high bits hold the number
    /// of recoveries.
    pub(super) fn advance_user_epoch(&mut self) -> Result<(), MetaError> {
        let map: Option<ClusterMap> = self.overlay.load(&self.keys.cluster_map())?;
        let recoveries = map.map_or(0, |map| map.generation.stamp().number);
        let epoch = u64::from(recoveries) << 48 | self.log_position.log_index;
        self.overlay.put(self.keys.user_epoch(), &UserEpoch(epoch))
    }

    fn put_user_with_indexes(&mut self, user: UserRecord) -> Result<CommandOutcome, MetaError> {
        self.put_user(&user)?;
        self.overlay.put(self.keys.user_by_name_key(&user.name), &user.id)?;
        self.overlay.put(self.keys.user_by_access_key_db_key(&user.access_key), &user.id)?;
        Ok(CommandOutcome::User(Box::new(user)))
    }

    fn reserve_bucket_name(&mut self, entry: DirectoryEntry) -> ApplyResult<CommandOutcome> {
        require_valid(!entry.name.is_empty())?;
        if let Some(existing) = self.overlay.load(&self.keys.directory_entry(&entry.name))? {
            return Err(Rejection::BucketTaken(Box::new(existing)).into());
        }
        // A user that was removed meanwhile must not come to own anything.
        if !self.overlay.contains(&self.keys.user(entry.owner))? {
            return Err(Rejection::NoSuchUser.into());
        }
        self.state.next_bucket = self.state.next_bucket.checked_add(1).ok_or(Rejection::Invalid)?;
        self.overlay.put(self.keys.directory_entry(&entry.name), &entry)?;
        self.overlay.put(self.keys.directory_by_owner_key(entry.owner, &entry.name), &PresenceFlag)?;
        self.overlay.put(self.keys.directory_unfinished(&entry.name), &PresenceFlag)?;
        Ok(CommandOutcome::Directory(entry))
    }

    fn activate_bucket_name(&mut self, name: &str, bucket: BucketId) -> ApplyResult<CommandOutcome> {
        let entry: Option<DirectoryEntry> = self.overlay.load(&self.keys.directory_entry(name))?;
        let entry = entry.filter(|entry| entry.id == bucket).ok_or(Rejection::UnknownBucket)?;
        self.overlay.delete(self.keys.directory_unfinished(name));
        self.overlay
            .put(self.keys.directory_entry(name), &DirectoryEntry { state: DirectoryState::Active, ..entry })?;
        Ok(CommandOutcome::Done)
    }

    fn free_bucket_name(&mut self, name: &str, bucket: BucketId) -> ApplyResult<CommandOutcome> {
        let entry: Option<DirectoryEntry> = self.overlay.load(&self.keys.directory_entry(name))?;
        if let Some(entry) = entry.filter(|entry| entry.id == bucket) {
            self.overlay.delete(self.keys.directory_entry(name));
            self.overlay.delete(self.keys.directory_by_owner_key(entry.owner, name));
            self.overlay.delete(self.keys.directory_unfinished(name));
        }
        Ok(CommandOutcome::Done)
    }

    fn activate_or_free_bucket_name(&mut self, entry: &DirectoryEntry, keep: bool) -> ApplyResult<CommandOutcome> {
        if self.overlay.load::<DirectoryEntry>(&self.keys.directory_entry(&entry.name))?.as_ref() != Some(entry) {
            return Ok(CommandOutcome::Done);
        }
        if keep {
            self.activate_bucket_name(&entry.name, entry.id)
        } else {
            self.free_bucket_name(&entry.name, entry.id)
        }
    }

    fn cancel_bucket_reservation(&mut self, name: &str, bucket: BucketId) -> ApplyResult<CommandOutcome> {
        let entry: Option<DirectoryEntry> = self.overlay.load(&self.keys.directory_entry(name))?;
        if entry.is_some_and(|entry| entry.id == bucket && entry.state != DirectoryState::Creating) {
            return Err(Rejection::Exists.into());
        }
        self.free_bucket_name(name, bucket)
    }
}

#[cfg(test)]
#[path = "root_test.rs"]
mod tests;
