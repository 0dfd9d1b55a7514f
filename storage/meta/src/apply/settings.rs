//! Bucket settings. A bucket's settings epoch counts their changes, so that a command that was authorized under older
//! settings can be rejected.

use bytes::Bytes;
use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::record::{BucketSetting, MAX_SETTING_LEN, Versioning};
use cairn_storage_base::types::BucketId;

use super::{ApplyResult, CommandApplier, require_valid};
use crate::overlay::StateReader;
use crate::stored::{StoredBucket, StoredSetting};

impl CommandApplier<'_> {
    /// Applies `Command::SetBucketSetting`: sets or removes a setting, and returns the bucket's settings epoch.
    pub(super) fn set_or_remove_bucket_setting(
        &mut self,
        bucket: BucketId,
        setting: BucketSetting,
        value: Option<&Bytes>,
    ) -> ApplyResult<CommandOutcome> {
        require_valid(value.is_none_or(|value| value.len() <= MAX_SETTING_LEN))?;
        self.require_live_bucket(bucket)?;
        let Some(StoredBucket::Present { record, epoch, mut versioning }) =
            self.overlay.load(&self.keys.bucket(bucket))?
        else {
            return Err(Rejection::UnknownBucket.into());
        };
        if setting == BucketSetting::Versioning {
            // A bucket cannot become unversioned again, because its existing versions would be orphaned.
            versioning = value.and_then(|value| Versioning::from_setting(value)).ok_or(Rejection::Invalid)?;
            let is_lockable = self.overlay.contains(&self.keys.setting(bucket, BucketSetting::ObjectLock))?;
            require_valid(versioning == Versioning::Enabled || !is_lockable)?;
            // Replication needs versioning too: a null version could be overwritten before it is sent.
            let has_replication = self.overlay.contains(&self.keys.setting(bucket, BucketSetting::Replication))?;
            require_valid(versioning == Versioning::Enabled || !has_replication)?;
        }
        if setting == BucketSetting::Replication {
            require_valid(value.is_none() || versioning == Versioning::Enabled)?;
        }
        if setting == BucketSetting::ObjectLock {
            // Object Lock requires versioning: a null version could be overwritten despite its lock.
            require_valid(value.is_some() && versioning == Versioning::Enabled)?;
        }
        let db_key = self.keys.setting(bucket, setting);
        let old: Option<StoredSetting> = self.overlay.load(&db_key)?;
        if old.as_ref().map(|old| &old.0) == value {
            return Ok(CommandOutcome::Settings(epoch));
        }

        let epoch = epoch.checked_add(1).ok_or(Rejection::Invalid)?;
        if setting == BucketSetting::Replication {
            self.reconcile_queues_with_new_rules(bucket, value)?;
        }
        match value {
            Some(value) => self.overlay.put(db_key, &StoredSetting(value.clone()))?,
            None => self.overlay.delete(db_key),
        }
        self.put_bucket(bucket, &StoredBucket::Present { record, epoch, versioning })?;
        Ok(CommandOutcome::Settings(epoch))
    }
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
