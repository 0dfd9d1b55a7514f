//! Bucket commands. A bucket is created after the root group reserves its name, sealed (closed for deletion) when
//! empty, retained for its history window if it has one (`history/undelete.rs`), and then purged in bounded steps.

use bytes::Bytes;
use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::record::{
    BucketRecord, CompletedUpload, MAX_SETTING_LEN, Setting, UploadRecord, Usage, Versioning,
};
use cairn_storage_base::types::BucketId;

use super::{Applied, Applier, decrease, increase, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::setting_in;
use crate::stored::{self, Flag, StoredBucket, StoredSetting};

impl Applier<'_> {
    /// Writes a bucket record. All such writes must go through here, because views cache its settings epoch.
    pub(super) fn put_bucket(&mut self, bucket: BucketId, stored: &StoredBucket) -> Result<(), MetaError> {
        self.changes_buckets = true;
        self.overlay.put(self.keys.bucket(bucket), stored)
    }

    /// Applies `Command::CreateBucket`. If the bucket already exists, returns its record.
    pub(super) fn create_bucket(&mut self, bucket: &BucketRecord) -> Applied<Outcome> {
        let slot = self.keys.bucket(bucket.id);
        match self.overlay.load(&slot)? {
            Some(StoredBucket::Kept { record, .. }) if !record.sealed => return Ok(Outcome::Bucket(record)),
            Some(_) => return Err(Rejection::UnknownBucket.into()),
            None => {}
        }
        let record = BucketRecord { created_ms: self.timestamp_ms, sealed: false, ..bucket.clone() };
        self.put_bucket(
            bucket.id,
            &StoredBucket::Kept { record: record.clone(), epoch: 0, versioning: Versioning::default() },
        )?;
        if self.share_of(bucket.id)?.is_some() {
            self.put_usage(bucket.id, Some(&Usage::default()))?;
        }
        increase(&mut self.state.statistics.buckets, 1);
        Ok(Outcome::Bucket(record))
    }

    /// Applies `Command::CreateBucketWith`: creates a bucket with initial settings.
    pub(super) fn create_bucket_with(
        &mut self,
        bucket: &BucketRecord,
        settings: &[(Setting, Bytes)],
    ) -> Applied<Outcome> {
        require(settings.iter().all(|(_, value)| value.len() <= MAX_SETTING_LEN))?;
        let versioning = settings.iter().find(|(setting, _)| *setting == Setting::Versioning);
        let versioning = match versioning {
            Some((_, value)) => Versioning::named(value).ok_or(Rejection::Invalid)?,
            None => Versioning::default(),
        };
        let is_lockable = settings.iter().any(|(setting, _)| *setting == Setting::ObjectLock);
        require(versioning == Versioning::Enabled || !is_lockable)?;
        let slot = self.keys.bucket(bucket.id);
        let is_new = !self.overlay.contains(&slot)?;
        let outcome = self.create_bucket(bucket)?;
        if let Outcome::Bucket(record) = &outcome
            && is_new
        {
            for (setting, value) in settings {
                self.overlay.put(self.keys.setting(bucket.id, *setting), &StoredSetting(value.clone()))?;
            }
            self.put_bucket(bucket.id, &StoredBucket::Kept { record: record.clone(), epoch: 1, versioning })?;
        }
        Ok(outcome)
    }

    /// Applies `Command::SealBucket`: closes an empty bucket for deletion.
    pub(super) fn seal_bucket(&mut self, bucket: BucketId) -> Applied<Outcome> {
        let slot = self.keys.bucket(bucket);
        let Some(StoredBucket::Kept { record, epoch, versioning }) = self.overlay.load(&slot)? else {
            return Err(Rejection::UnknownBucket.into());
        };
        if record.sealed {
            return Err(Rejection::UnknownBucket.into());
        }
        self.check_no_snapshots(bucket)?;
        let empty = self.overlay.is_empty(&self.keys.current_of(bucket, b""))?
            && self.overlay.is_empty(&self.keys.versions_of(bucket, b""))?;
        if !empty {
            return Err(Rejection::BucketNotEmpty.into());
        }

        let is_retained = self.retain_bucket(bucket)?;
        let record = BucketRecord { sealed: true, ..record };
        self.put_bucket(bucket, &StoredBucket::Kept { record: record.clone(), epoch, versioning })?;
        if !is_retained {
            self.queue_purge(bucket)?;
        }
        self.overlay.delete(self.keys.bookmark(bucket));
        decrease(&mut self.state.statistics.buckets, 1);
        Ok(Outcome::Bucket(record))
    }

    /// Hands a sealed bucket to garbage collection.
    pub(super) fn queue_purge(&mut self, bucket: BucketId) -> Result<(), MetaError> {
        self.overlay.put(self.keys.sealed_bucket(bucket), &Flag)?;
        self.put_usage(bucket, None)?;
        self.end_history(bucket)
    }

    /// Applies `Command::PurgeBucket`: removes up to `limit` records of a sealed (deleted) bucket. A sealed bucket has
    /// no versions, so only uploads, history, settings and its record remain.
    pub(super) fn purge_bucket(&mut self, bucket: BucketId, limit: u32) -> Applied<Outcome> {
        match self.overlay.load(&self.keys.bucket(bucket))? {
            Some(StoredBucket::Kept { record, .. }) if record.sealed => {}
            Some(StoredBucket::Kept { .. }) => return Err(Rejection::Invalid.into()),
            Some(StoredBucket::Purged) | None => return Err(Rejection::UnknownBucket.into()),
        }
        require(!self.overlay.contains(&self.keys.retained(bucket))?)?;
        let limit = limit.max(1);
        let mut left = limit;

        for (key, value) in self.overlay.scan(&self.keys.uploads_of(bucket, b""), left as usize)? {
            let upload: UploadRecord = stored::decode(&value, &key)?;
            for part in self.parts(upload.id, left as usize)? {
                self.release(&part.body)?;
                self.overlay.delete(self.keys.part(upload.id, part.number));
                left = left.saturating_sub(1);
            }
            if left == 0 {
                break;
            }
            self.close_upload((bucket, &upload.key), upload.initiated_ms, upload.id)?;
            left -= 1;
        }
        for (key, value) in self.overlay.scan(&self.keys.completed_of(bucket), left as usize)? {
            let completed: CompletedUpload = stored::decode(&value, &key)?;
            self.overlay.delete(self.keys.completed(bucket, completed.key.as_bytes(), completed.id));
            self.overlay.delete(self.keys.completed_order(completed.completed_ms, completed.id));
            left = left.saturating_sub(1);
        }
        self.purge_history(bucket, &mut left)?;
        self.purge_replication(bucket, &mut left)?;
        for (key, _) in self.overlay.scan(&self.keys.settings_of(bucket), left as usize)? {
            let setting = setting_in(&key).ok_or_else(|| MetaError::corrupt("setting", &key))?;
            self.overlay.delete(self.keys.setting(bucket, setting));
            left = left.saturating_sub(1);
        }
        if left == 0 {
            return Ok(Outcome::Progress { taken: limit, more: true });
        }
        self.put_bucket(bucket, &StoredBucket::Purged)?;
        self.overlay.delete(self.keys.sealed_bucket(bucket));
        self.overlay.delete(self.keys.upload_count(bucket));
        Ok(Outcome::Progress { taken: limit - left + 1, more: false })
    }
}

#[cfg(test)]
#[path = "buckets_test.rs"]
mod tests;
