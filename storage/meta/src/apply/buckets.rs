//! Bucket commands. A bucket is created after the root group reserves its name, marked as deleted when
//! empty, retained for its history window if it has one (`history/undelete.rs`), and then purged in bounded steps.

use bytes::Bytes;
use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::record::{
    BucketRecord, BucketSetting, BucketUsage, CompletedUpload, MAX_SETTING_LEN, UploadRecord, Versioning,
};
use cairn_storage_base::types::BucketId;

use super::{ApplyResult, CommandApplier, add_saturating, require_valid, subtract_saturating};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::parse_setting_kind;
use crate::stored::{self, PresenceFlag, StoredBucket, StoredSetting};

impl CommandApplier<'_> {
    /// Writes a bucket record. All such writes must go through here, because views cache its settings epoch.
    pub(super) fn put_bucket(&mut self, bucket: BucketId, stored: &StoredBucket) -> Result<(), MetaError> {
        self.has_bucket_changes = true;
        self.overlay.put(self.keys.bucket(bucket), stored)
    }

    /// Applies `Command::CreateBucket`. If the bucket already exists, returns its record.
    pub(super) fn create_bucket(&mut self, bucket: &BucketRecord) -> ApplyResult<CommandOutcome> {
        let db_key = self.keys.bucket(bucket.id);
        match self.overlay.load(&db_key)? {
            Some(StoredBucket::Present { record, .. }) if !record.sealed => return Ok(CommandOutcome::Bucket(record)),
            Some(_) => return Err(Rejection::UnknownBucket.into()),
            None => {}
        }
        let record = BucketRecord { created_ms: self.timestamp_ms, sealed: false, ..bucket.clone() };
        self.put_bucket(
            bucket.id,
            &StoredBucket::Present { record: record.clone(), epoch: 0, versioning: Versioning::default() },
        )?;
        if self.load_owner_quota_share(bucket.id)?.is_some() {
            self.put_usage_and_adjust_share(bucket.id, Some(&BucketUsage::default()))?;
        }
        add_saturating(&mut self.state.statistics.buckets, 1);
        Ok(CommandOutcome::Bucket(record))
    }

    /// Applies `Command::CreateBucketWith`: creates a bucket with initial settings.
    pub(super) fn create_bucket_with_settings(
        &mut self,
        bucket: &BucketRecord,
        settings: &[(BucketSetting, Bytes)],
    ) -> ApplyResult<CommandOutcome> {
        require_valid(settings.iter().all(|(_, value)| value.len() <= MAX_SETTING_LEN))?;
        let versioning = settings.iter().find(|(setting, _)| *setting == BucketSetting::Versioning);
        let versioning = match versioning {
            Some((_, value)) => Versioning::from_setting(value).ok_or(Rejection::Invalid)?,
            None => Versioning::default(),
        };
        let is_lockable = settings.iter().any(|(setting, _)| *setting == BucketSetting::ObjectLock);
        require_valid(versioning == Versioning::Enabled || !is_lockable)?;
        let db_key = self.keys.bucket(bucket.id);
        let is_new = !self.overlay.contains(&db_key)?;
        let outcome = self.create_bucket(bucket)?;
        if let CommandOutcome::Bucket(record) = &outcome
            && is_new
        {
            for (setting, value) in settings {
                self.overlay.put(self.keys.setting(bucket.id, *setting), &StoredSetting(value.clone()))?;
            }
            self.put_bucket(bucket.id, &StoredBucket::Present { record: record.clone(), epoch: 1, versioning })?;
        }
        Ok(outcome)
    }

    /// Applies `Command::SealBucket`: closes an empty bucket for deletion.
    pub(super) fn begin_bucket_deletion(&mut self, bucket: BucketId) -> ApplyResult<CommandOutcome> {
        let db_key = self.keys.bucket(bucket);
        let Some(StoredBucket::Present { record, epoch, versioning }) = self.overlay.load(&db_key)? else {
            return Err(Rejection::UnknownBucket.into());
        };
        if record.sealed {
            return Err(Rejection::UnknownBucket.into());
        }
        self.check_no_snapshots(bucket)?;
        let is_empty = self.overlay.is_range_empty(&self.keys.current_with_prefix(bucket, b""))?
            && self.overlay.is_range_empty(&self.keys.noncurrent_with_prefix(bucket, b""))?;
        if !is_empty {
            return Err(Rejection::BucketNotEmpty.into());
        }

        let is_retained = self.retain_for_undelete_if_window(bucket)?;
        let record = BucketRecord { sealed: true, ..record };
        self.put_bucket(bucket, &StoredBucket::Present { record: record.clone(), epoch, versioning })?;
        if !is_retained {
            self.queue_bucket_purge(bucket)?;
        }
        self.overlay.delete(self.keys.lifecycle_bookmark(bucket));
        subtract_saturating(&mut self.state.statistics.buckets, 1);
        Ok(CommandOutcome::Bucket(record))
    }

    /// Hands a deleted bucket to garbage collection.
    pub(super) fn queue_bucket_purge(&mut self, bucket: BucketId) -> Result<(), MetaError> {
        self.overlay.put(self.keys.bucket_to_purge_key(bucket), &PresenceFlag)?;
        self.put_usage_and_adjust_share(bucket, None)?;
        self.end_schedules_and_window(bucket)
    }

    /// Applies `Command::PurgeBucket`: removes up to `limit` records of a deleted bucket. A deleted bucket has
    /// no versions, so only uploads, history, settings and its record remain.
    pub(super) fn purge_bucket(&mut self, bucket: BucketId, limit: u32) -> ApplyResult<CommandOutcome> {
        match self.overlay.load(&self.keys.bucket(bucket))? {
            Some(StoredBucket::Present { record, .. }) if record.sealed => {}
            Some(StoredBucket::Present { .. }) => return Err(Rejection::Invalid.into()),
            Some(StoredBucket::Purged) | None => return Err(Rejection::UnknownBucket.into()),
        }
        require_valid(!self.overlay.contains(&self.keys.retained_bucket(bucket))?)?;
        let limit = limit.max(1);
        let mut remaining = limit;

        for (key, value) in self.overlay.scan(&self.keys.uploads_with_prefix(bucket, b""), remaining as usize)? {
            let upload: UploadRecord = stored::decode(&value, &key)?;
            for part in self.load_upload_parts(upload.id, remaining as usize)? {
                self.release_body(&part.body)?;
                self.overlay.delete(self.keys.part(upload.id, part.number));
                remaining = remaining.saturating_sub(1);
            }
            if remaining == 0 {
                break;
            }
            self.remove_upload_records(ObjectRef::new(bucket, &upload.key), upload.initiated_ms, upload.id)?;
            remaining -= 1;
        }
        for (key, value) in self.overlay.scan(&self.keys.completed_uploads_in(bucket), remaining as usize)? {
            let completed: CompletedUpload = stored::decode(&value, &key)?;
            self.overlay.delete(self.keys.completed_upload(bucket, completed.key.as_bytes(), completed.id));
            self.overlay.delete(self.keys.completed_order(completed.completed_ms, completed.id));
            remaining = remaining.saturating_sub(1);
        }
        self.purge_history(bucket, &mut remaining)?;
        self.purge_replication(bucket, &mut remaining)?;
        for (key, _) in self.overlay.scan(&self.keys.settings_of(bucket), remaining as usize)? {
            let setting = parse_setting_kind(&key).ok_or_else(|| MetaError::corrupt("setting", &key))?;
            self.overlay.delete(self.keys.setting(bucket, setting));
            remaining = remaining.saturating_sub(1);
        }
        if remaining == 0 {
            return Ok(CommandOutcome::Progress { taken: limit, more: true });
        }
        self.put_bucket(bucket, &StoredBucket::Purged)?;
        self.overlay.delete(self.keys.bucket_to_purge_key(bucket));
        self.overlay.delete(self.keys.upload_count(bucket));
        Ok(CommandOutcome::Progress { taken: limit - remaining + 1, more: false })
    }
}

#[cfg(test)]
#[path = "buckets_test.rs"]
mod tests;
