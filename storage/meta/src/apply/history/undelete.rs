//! Retains a deleted bucket for the length of its history window, and undeletes or discards it.
//!
//! A retained bucket is marked as deleted, so no other command or query reaches it. Its window ages as usual, while a
//! snapshot holds the objects that it had before it was emptied. It still counts toward its owner's quota.
//!
//! A new owner of the bucket's name inherits nothing, because the retained bucket keeps its id.

use bytes::Bytes;
use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::history::{BucketSnapshot, HistoryPoint, SnapshotKind};
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting, BucketUsage, MAX_SETTING_LEN, Quota};
use cairn_storage_api::meta::undelete::{self, BEFORE_DELETE_SNAPSHOT};
use cairn_storage_base::types::{BucketId, ClusterLevel, UnixMillis, UserId};

use crate::apply::{ApplyResult, CommandApplier, add_saturating, require_valid};
use crate::error::MetaError;
use crate::history::timeline::BucketTimeline;
use crate::overlay::StateReader;
use crate::schema::parse_time_and_id;
use crate::stored::history::{StoredSchedules, StoredSnapshot};
use crate::stored::undelete::{DeleteRun, RetainedBucket};
use crate::stored::{PresenceFlag, StoredBucket, StoredSetting};

/// After an undelete, the snapshot lasts for the window, but at least this long.
const MIN_SNAPSHOT_LIFETIME_MS: u64 = 24 * 60 * 60 * 1000;

impl CommandApplier<'_> {
    /// Retains a bucket that is about to be deleted, if it has a window. Returns whether it did.
    pub(in crate::apply) fn retain_for_undelete_if_window(&mut self, bucket: BucketId) -> ApplyResult<bool> {
        if self.committed_level()? < ClusterLevel::V5 {
            return Ok(false);
        }
        let mut timeline = self.load_live_timeline_at_now(bucket)?;
        let run: Option<DeleteRun> = self.overlay.load(&self.keys.delete_run_key(bucket))?;
        self.overlay.delete(self.keys.delete_run_key(bucket));
        let Some(oldest_ms) = timeline.oldest_readable_ms() else { return Ok(false) };
        let emptied_ms = match run.filter(|run| run.last_ms >= oldest_ms) {
            Some(run) => self.take_snapshot_before_deletes(&mut timeline, run.first_ms.max(oldest_ms))?,
            None => None,
        };
        let window_ms = timeline.history.window_ms.unwrap_or(timeline.default_window.window_ms);
        let retained = RetainedBucket {
            deleted_ms: self.timestamp_ms,
            expires_ms: self.timestamp_ms.saturating_add(window_ms),
            emptied_ms,
            later_writes: emptied_ms.and(run).map_or(0, |run| run.writes),
            schedules: self.overlay.load(&self.keys.schedules(bucket))?.unwrap_or_default(),
            version_base: self.restore_state.version_base,
        };
        self.put_schedules_and_prune(timeline, &StoredSchedules::default())?;
        // Queued deletes must not reach the other site after an undelete.
        self.purge_replication(bucket, &mut 1)?;
        // The expiry of a feed cannot change the settings of a deleted bucket.
        self.overlay.delete(self.keys.setting(bucket, BucketSetting::Listened));
        self.overlay.put(self.keys.retained_order(retained.expires_ms, bucket), &PresenceFlag)?;
        self.overlay.put(self.keys.retained_bucket(bucket), &retained)?;
        Ok(true)
    }

    /// Takes the snapshot at the start of the second of `time_ms`, and returns that time if it is within the window.
    fn take_snapshot_before_deletes(
        &mut self,
        timeline: &mut BucketTimeline,
        time_ms: UnixMillis,
    ) -> Result<Option<UnixMillis>, MetaError> {
        let at_ms = time_ms - time_ms % 1000;
        let Ok(Some(mark)) = timeline.resolve_point_to_mark(&self.overlay, &self.keys, &HistoryPoint::Time(at_ms))?
        else {
            return Ok(None);
        };
        let name = BEFORE_DELETE_SNAPSHOT.to_owned();
        let kind = SnapshotKind::Undo;
        let snapshot = BucketSnapshot { name, at_ms, id: self.log_position, kind, expires_ms: None };
        self.add_snapshot(timeline, &StoredSnapshot { mark, snapshot })?;
        Ok(Some(at_ms))
    }

    /// Applies `HistoryCommand::Undelete`.
    pub(super) fn undelete_bucket(
        &mut self,
        bucket: BucketId,
        incarnation: u32,
        name: &str,
        owner: UserId,
    ) -> ApplyResult<CommandOutcome> {
        let Some(StoredBucket::Present { record: old, epoch, versioning }) =
            self.overlay.load(&self.keys.bucket(bucket))?
        else {
            return Err(Rejection::UnknownBucket.into());
        };
        let next_incarnation = incarnation.checked_add(1).ok_or(Rejection::UnknownBucket)?;
        let is_same = old.name == name && old.owner == owner;
        if !old.sealed && is_same && undelete::bucket_incarnation(epoch) == next_incarnation {
            return Ok(CommandOutcome::Done);
        }
        let retained = self.load_retained_bucket(bucket, incarnation)?;

        self.delete_retained_bucket_rows(bucket, &retained);
        // The usage moves from the old owner's share to the new owner's.
        let usage: Option<BucketUsage> = self.overlay.load(&self.keys.bucket_usage(bucket))?;
        self.adjust_quota_share(bucket, usage.as_ref(), None)?;
        let record = BucketRecord { name: name.to_owned(), owner, sealed: false, ..old.clone() };
        self.put_bucket(
            bucket,
            &StoredBucket::Present { record, epoch: undelete::first_settings_epoch(next_incarnation), versioning },
        )?;
        self.adjust_quota_share(bucket, None, usage.as_ref())?;
        if old.owner != owner {
            self.set_or_remove_bucket_quota(
                bucket,
                usage.map(|usage| usage.quota).filter(|quota| *quota != Quota::default()),
            )?;
        }
        add_saturating(&mut self.state.statistics.buckets, 1);

        let db_key = self.keys.setting(bucket, BucketSetting::Policy);
        if old.name != name
            && let Some(StoredSetting(policy)) = self.overlay.load(&db_key)?
        {
            self.overlay.put(db_key, &StoredSetting(undelete::rename_bucket_in_policy(&policy, &old.name, name)))?;
        }
        self.resume_or_disable_replication(
            bucket,
            is_same && retained.version_base == self.restore_state.version_base,
        )?;

        let db_key = self.keys.snapshot(bucket, BEFORE_DELETE_SNAPSHOT);
        if let Some(mut stored) = self.overlay.load::<StoredSnapshot>(&db_key)? {
            let lifetime_ms = retained.expires_ms.saturating_sub(retained.deleted_ms).max(MIN_SNAPSHOT_LIFETIME_MS);
            stored.snapshot.expires_ms = Some(self.timestamp_ms.saturating_add(lifetime_ms));
            self.overlay.put(db_key, &stored)?;
        }
        // This also notes the snapshot's expiry in the history record.
        self.put_schedules_and_prune(self.load_live_timeline_at_now(bucket)?, &retained.schedules)
    }

    /// Creates new queues for the bucket's replication rules. Unless `is_original`, it disables the rules: the bucket
    /// that has the old name, or the cluster from which the backup came, may write to the same destination.
    fn resume_or_disable_replication(&mut self, bucket: BucketId, is_original: bool) -> ApplyResult<()> {
        let mut rules = crate::replication::load_replication_config(&self.overlay, &self.keys, bucket)?;
        if rules.rules.is_empty() {
            return Ok(());
        }
        rules.rules.iter_mut().for_each(|rule| rule.enabled &= is_original);
        let value = rules.encode();
        self.reconcile_queues_with_new_rules(bucket, Some(&value))?;
        Ok(self.overlay.put(self.keys.setting(bucket, BucketSetting::Replication), &StoredSetting(value))?)
    }

    /// Applies `HistoryCommand::DiscardDeleted`.
    pub(super) fn discard_deleted_bucket(&mut self, bucket: BucketId, incarnation: u32) -> ApplyResult<CommandOutcome> {
        let retained = self.load_retained_bucket(bucket, incarnation)?;
        self.discard_retained_bucket(bucket, &retained)?;
        Ok(CommandOutcome::Done)
    }

    /// Applies `HistoryCommand::ResealDeleted`.
    pub(super) fn reseal_deleted_bucket_keys(
        &mut self,
        bucket: BucketId,
        old: &Bytes,
        new: &Bytes,
    ) -> ApplyResult<CommandOutcome> {
        require_valid(new.len() <= MAX_SETTING_LEN)?;
        let db_key = self.keys.setting(bucket, BucketSetting::Keys);
        let is_unchanged = self.overlay.load::<StoredSetting>(&db_key)?.is_some_and(|stored| stored.0 == *old);
        if !is_unchanged || !self.overlay.contains(&self.keys.retained_bucket(bucket))? {
            return Err(Rejection::SettingsChanged.into());
        }
        self.overlay.put(db_key, &StoredSetting(new.clone()))?;
        Ok(CommandOutcome::Done)
    }

    /// Discards up to `remaining` retained buckets that have expired. Returns whether more remain.
    pub(in crate::apply) fn expire_retained_buckets(&mut self, remaining: &mut u32) -> Result<bool, MetaError> {
        let due_range = self.keys.retained_expiring_before(self.state.expiry_time_ms());
        for (key, _) in self.overlay.scan(&due_range, *remaining as usize)? {
            let corrupt = || MetaError::corrupt("expiry of a retained bucket", &key);
            let bucket = BucketId(u64::from_be_bytes(parse_time_and_id(&key).ok_or_else(corrupt)?.1));
            let retained = self.overlay.load(&self.keys.retained_bucket(bucket))?.ok_or_else(corrupt)?;
            self.discard_retained_bucket(bucket, &retained)?;
            *remaining -= 1;
        }
        Ok(!self.overlay.is_range_empty(&due_range)?)
    }

    fn load_retained_bucket(&self, bucket: BucketId, incarnation: u32) -> ApplyResult<RetainedBucket> {
        match (self.overlay.load(&self.keys.bucket(bucket))?, self.overlay.load(&self.keys.retained_bucket(bucket))?) {
            (Some(StoredBucket::Present { epoch, .. }), Some(retained))
                if undelete::bucket_incarnation(epoch) == incarnation =>
            {
                Ok(retained)
            }
            _ => Err(Rejection::UnknownBucket.into()),
        }
    }

    fn discard_retained_bucket(&mut self, bucket: BucketId, retained: &RetainedBucket) -> Result<(), MetaError> {
        self.delete_retained_bucket_rows(bucket, retained);
        if let Some(stored) = self.overlay.load(&self.keys.snapshot(bucket, BEFORE_DELETE_SNAPSHOT))? {
            let mut timeline = BucketTimeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
            self.remove_snapshot(&mut timeline, &stored)?;
            self.put_or_delete_timeline(&timeline)?;
        }
        self.queue_bucket_purge(bucket)
    }

    fn delete_retained_bucket_rows(&mut self, bucket: BucketId, retained: &RetainedBucket) {
        self.overlay.delete(self.keys.retained_bucket(bucket));
        self.overlay.delete(self.keys.retained_order(retained.expires_ms, bucket));
    }
}

#[cfg(test)]
#[path = "undelete_test.rs"]
mod tests;
