//! Bucket settings. A bucket's settings epoch counts their changes, so that a command that was authorized under older
//! settings can be rejected.

use bytes::Bytes;
use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::record::{MAX_SETTING_LEN, Setting, Versioning};
use cairn_storage_base::types::BucketId;

use super::{Applied, Applier, require};
use crate::overlay::Read;
use crate::stored::{StoredBucket, StoredSetting};

impl Applier<'_> {
    /// Applies `Command::SetBucketSetting`: sets or removes a setting, and returns the bucket's settings epoch.
    pub(super) fn set_bucket_setting(
        &mut self,
        bucket: BucketId,
        setting: Setting,
        value: Option<&Bytes>,
    ) -> Applied<Outcome> {
        require(value.is_none_or(|value| value.len() <= MAX_SETTING_LEN))?;
        self.check_bucket(bucket)?;
        let Some(StoredBucket::Kept { record, epoch, mut versioning }) =
            self.overlay.load(&self.keys.bucket(bucket))?
        else {
            return Err(Rejection::UnknownBucket.into());
        };
        if setting == Setting::Versioning {
            // A bucket cannot become unversioned again, because its existing versions would be orphaned.
            versioning = value.and_then(|value| Versioning::named(value)).ok_or(Rejection::Invalid)?;
            let is_lockable = self.overlay.contains(&self.keys.setting(bucket, Setting::ObjectLock))?;
            require(versioning == Versioning::Enabled || !is_lockable)?;
            // Replication needs versioning too: a null version could be overwritten before it is sent.
            let replicates = self.overlay.contains(&self.keys.setting(bucket, Setting::Replication))?;
            require(versioning == Versioning::Enabled || !replicates)?;
        }
        if setting == Setting::Replication {
            require(value.is_none() || versioning == Versioning::Enabled)?;
        }
        if setting == Setting::ObjectLock {
            // Object Lock requires versioning: a null version could be overwritten despite its lock.
            require(value.is_some() && versioning == Versioning::Enabled)?;
        }
        let slot = self.keys.setting(bucket, setting);
        let old: Option<StoredSetting> = self.overlay.load(&slot)?;
        if old.as_ref().map(|old| &old.0) == value {
            return Ok(Outcome::Settings(epoch));
        }

        let epoch = epoch.checked_add(1).ok_or(Rejection::Invalid)?;
        if setting == Setting::Replication {
            self.change_replication_rules(bucket, value)?;
        }
        match value {
            Some(value) => self.overlay.put(slot, &StoredSetting(value.clone()))?,
            None => self.overlay.delete(slot),
        }
        self.put_bucket(bucket, &StoredBucket::Kept { record, epoch, versioning })?;
        Ok(Outcome::Settings(epoch))
    }
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
