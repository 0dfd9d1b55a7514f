//! Retains a deleted bucket for the length of its history window, and undeletes or discards it.
//!
//! A retained bucket is sealed, so no other command or query reaches it. Its window ages as usual, while a snapshot
//! holds the objects that it had before it was emptied. It still counts toward its owner's quota.
//!
//! A new owner of the bucket's name inherits nothing, because the retained bucket keeps its id.

use bytes::Bytes;
use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::history::{Point, Snapshot, SnapshotKind};
use cairn_storage_api::meta::record::{BucketRecord, MAX_SETTING_LEN, Quota, Setting, Usage};
use cairn_storage_api::meta::undelete::{self, SNAPSHOT};
use cairn_storage_base::types::{BucketId, Level, UnixMillis, UserId};

use crate::apply::{Applied, Applier, increase, require};
use crate::error::MetaError;
use crate::history::timeline::Timeline;
use crate::overlay::Read;
use crate::schema::timed;
use crate::stored::history::{Schedules, StoredSnapshot};
use crate::stored::undelete::{DeleteRun, Retained};
use crate::stored::{Flag, StoredBucket, StoredSetting};

/// After an undelete, the snapshot lasts for the window, but at least this long.
const MIN_SNAPSHOT_MS: u64 = 24 * 60 * 60 * 1000;

impl Applier<'_> {
    /// Retains a bucket that is about to be sealed, if it has a window. Returns whether it did.
    pub(in crate::apply) fn retain_bucket(&mut self, bucket: BucketId) -> Applied<bool> {
        if self.level()? < Level::V5 {
            return Ok(false);
        }
        let mut timeline = self.timeline(bucket)?;
        let run: Option<DeleteRun> = self.overlay.load(&self.keys.delete_run(bucket))?;
        self.overlay.delete(self.keys.delete_run(bucket));
        let Some(oldest_ms) = timeline.oldest_ms() else { return Ok(false) };
        let emptied_ms = match run.filter(|run| run.last_ms >= oldest_ms) {
            Some(run) => self.pin_second(&mut timeline, run.first_ms.max(oldest_ms))?,
            None => None,
        };
        let window_ms = timeline.history.window_ms.unwrap_or(timeline.default.window_ms);
        let retained = Retained {
            deleted_ms: self.timestamp_ms,
            expires_ms: self.timestamp_ms.saturating_add(window_ms),
            emptied_ms,
            later_writes: emptied_ms.and(run).map_or(0, |run| run.writes),
            schedules: self.overlay.load(&self.keys.schedules(bucket))?.unwrap_or_default(),
            version_base: self.origin.version_base,
        };
        self.replace_schedules(timeline, &Schedules::default())?;
        // Queued deletes must not reach the other site after an undelete.
        self.purge_replication(bucket, &mut 1)?;
        // The expiry of a feed cannot change the settings of a sealed bucket.
        self.overlay.delete(self.keys.setting(bucket, Setting::Listened));
        self.overlay.put(self.keys.retained_order(retained.expires_ms, bucket), &Flag)?;
        self.overlay.put(self.keys.retained(bucket), &retained)?;
        Ok(true)
    }

    /// Takes the snapshot at the start of the second of `time_ms`, and returns that time if it is within the window.
    fn pin_second(&mut self, timeline: &mut Timeline, time_ms: UnixMillis) -> Result<Option<UnixMillis>, MetaError> {
        let at_ms = time_ms - time_ms % 1000;
        let Ok(Some(mark)) = timeline.resolve(&self.overlay, &self.keys, &Point::Time(at_ms))? else { return Ok(None) };
        let (name, kind) = (SNAPSHOT.to_owned(), SnapshotKind::Undo);
        let snapshot = Snapshot { name, at_ms, id: self.place, kind, expires_ms: None };
        self.add_snapshot(timeline, &StoredSnapshot { mark, snapshot })?;
        Ok(Some(at_ms))
    }

    /// Applies `HistoryCommand::Undelete`.
    pub(super) fn undelete_bucket(
        &mut self,
        (bucket, incarnation): (BucketId, u32),
        name: &str,
        owner: UserId,
    ) -> Applied<Outcome> {
        let Some(StoredBucket::Kept { record: old, epoch, versioning }) =
            self.overlay.load(&self.keys.bucket(bucket))?
        else {
            return Err(Rejection::UnknownBucket.into());
        };
        let next = incarnation.checked_add(1).ok_or(Rejection::UnknownBucket)?;
        let is_same = old.name == name && old.owner == owner;
        if !old.sealed && is_same && undelete::incarnation(epoch) == next {
            return Ok(Outcome::Done);
        }
        let retained = self.load_retained(bucket, incarnation)?;

        self.end_retention(bucket, &retained);
        // The usage moves from the old owner's share to the new owner's.
        let usage: Option<Usage> = self.overlay.load(&self.keys.usage(bucket))?;
        self.adjust_share(bucket, usage.as_ref(), None)?;
        let record = BucketRecord { name: name.to_owned(), owner, sealed: false, ..old.clone() };
        self.put_bucket(bucket, &StoredBucket::Kept { record, epoch: undelete::first_epoch(next), versioning })?;
        self.adjust_share(bucket, None, usage.as_ref())?;
        if old.owner != owner {
            self.set_quota(bucket, usage.map(|usage| usage.quota).filter(|quota| *quota != Quota::default()))?;
        }
        increase(&mut self.state.statistics.buckets, 1);

        let slot = self.keys.setting(bucket, Setting::Policy);
        if old.name != name
            && let Some(StoredSetting(policy)) = self.overlay.load(&slot)?
        {
            self.overlay.put(slot, &StoredSetting(undelete::rename_in_policy(&policy, &old.name, name)))?;
        }
        self.resume_replication(bucket, is_same && retained.version_base == self.origin.version_base)?;

        let slot = self.keys.snapshot(bucket, SNAPSHOT);
        if let Some(mut stored) = self.overlay.load::<StoredSnapshot>(&slot)? {
            let lifetime_ms = retained.expires_ms.saturating_sub(retained.deleted_ms).max(MIN_SNAPSHOT_MS);
            stored.snapshot.expires_ms = Some(self.timestamp_ms.saturating_add(lifetime_ms));
            self.overlay.put(slot, &stored)?;
        }
        // This also notes the snapshot's expiry in the history record.
        self.replace_schedules(self.timeline(bucket)?, &retained.schedules)
    }

    /// Creates new queues for the bucket's replication rules. Unless `is_original`, it disables the rules: the bucket
    /// that has the old name, or the cluster from which the backup came, may write to the same destination.
    fn resume_replication(&mut self, bucket: BucketId, is_original: bool) -> Applied<()> {
        let mut rules = crate::replication::rules(&self.overlay, &self.keys, bucket)?;
        if rules.rules.is_empty() {
            return Ok(());
        }
        rules.rules.iter_mut().for_each(|rule| rule.enabled &= is_original);
        let value = rules.encode();
        self.change_replication_rules(bucket, Some(&value))?;
        Ok(self.overlay.put(self.keys.setting(bucket, Setting::Replication), &StoredSetting(value))?)
    }

    /// Applies `HistoryCommand::DiscardDeleted`.
    pub(super) fn discard_deleted(&mut self, bucket: BucketId, incarnation: u32) -> Applied<Outcome> {
        let retained = self.load_retained(bucket, incarnation)?;
        self.discard(bucket, &retained)?;
        Ok(Outcome::Done)
    }

    /// Applies `HistoryCommand::ResealDeleted`.
    pub(super) fn reseal_deleted(&mut self, bucket: BucketId, old: &Bytes, new: &Bytes) -> Applied<Outcome> {
        require(new.len() <= MAX_SETTING_LEN)?;
        let slot = self.keys.setting(bucket, Setting::Keys);
        let is_unchanged = self.overlay.load::<StoredSetting>(&slot)?.is_some_and(|stored| stored.0 == *old);
        if !is_unchanged || !self.overlay.contains(&self.keys.retained(bucket))? {
            return Err(Rejection::SettingsChanged.into());
        }
        self.overlay.put(slot, &StoredSetting(new.clone()))?;
        Ok(Outcome::Done)
    }

    /// Discards up to `left` retained buckets that have expired. Returns whether more remain.
    pub(in crate::apply) fn expire_retained(&mut self, left: &mut u32) -> Result<bool, MetaError> {
        let due = self.keys.retained_expiring_before(self.state.expiry_time_ms());
        for (key, _) in self.overlay.scan(&due, *left as usize)? {
            let corrupt = || MetaError::corrupt("expiry of a retained bucket", &key);
            let bucket = BucketId(u64::from_be_bytes(timed(&key).ok_or_else(corrupt)?.1));
            let retained = self.overlay.load(&self.keys.retained(bucket))?.ok_or_else(corrupt)?;
            self.discard(bucket, &retained)?;
            *left -= 1;
        }
        Ok(!self.overlay.is_empty(&due)?)
    }

    fn load_retained(&self, bucket: BucketId, incarnation: u32) -> Applied<Retained> {
        match (self.overlay.load(&self.keys.bucket(bucket))?, self.overlay.load(&self.keys.retained(bucket))?) {
            (Some(StoredBucket::Kept { epoch, .. }), Some(retained)) if undelete::incarnation(epoch) == incarnation => {
                Ok(retained)
            }
            _ => Err(Rejection::UnknownBucket.into()),
        }
    }

    fn discard(&mut self, bucket: BucketId, retained: &Retained) -> Result<(), MetaError> {
        self.end_retention(bucket, retained);
        if let Some(stored) = self.overlay.load(&self.keys.snapshot(bucket, SNAPSHOT))? {
            let mut timeline = Timeline::load(&self.overlay, &self.keys, bucket, self.history_time())?;
            self.remove_snapshot(&mut timeline, &stored)?;
            self.put_timeline(&timeline)?;
        }
        self.queue_purge(bucket)
    }

    fn end_retention(&mut self, bucket: BucketId, retained: &Retained) {
        self.overlay.delete(self.keys.retained(bucket));
        self.overlay.delete(self.keys.retained_order(retained.expires_ms, bucket));
    }
}

#[cfg(test)]
#[path = "undelete_test.rs"]
mod tests;
