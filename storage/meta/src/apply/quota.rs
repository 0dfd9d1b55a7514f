//! Bucket quotas. Usage is updated with each change to an object key. Contents that predate the quota are counted key
//! by key in byte order; changes to keys not yet reached are ignored, because the count will include them. The
//! `ledger` module decides which shared bytes count.
//!
//! Usage is exact. Concurrent writes cannot take a bucket past its quota, but a restore can, since it stores no new
//! data.

use std::borrow::Cow;

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::record::{
    BucketUsage, PartRecord, Quota, StoredBody, UploadRecord, UsageAmount, Versioning,
};
use cairn_storage_base::types::{BucketId, ClusterLevel, VersionId};

use super::ledger::{HeldContent, HoldChange};
use super::{ApplyResult, CommandApplier, add_saturating, subtract_saturating};
use crate::error::MetaError;
use crate::list::decode_key_text;
use crate::object_ref::ObjectRef;
use crate::overlay::{KeyValuePair, StateReader};
use crate::schema::history::parse_row_key;
use crate::schema::{KeyRange, parse_bucket_id, parse_current_key, parse_noncurrent_key, parse_upload_key};
use crate::stored::history::HistoryRow;
use crate::stored::{self, PresenceFlag, VersionHead};

/// How many rows (versions, uploads and parts) the command that sets a quota counts toward the bucket's usage;
/// `CollectGarbage` counts the rest. An object key with more rows is still counted in one command, so that no change to
/// it can interleave.
pub(super) const INITIAL_COUNT_ROWS: u32 = 1_000;

/// The maximum number of database rows in memory at a time while counting usage, however many an object key has.
const SCAN_PAGE_ROWS: usize = 1_000;

impl CommandApplier<'_> {
    /// Applies `Command::SetQuota`: sets or removes a bucket's quota, and starts counting its usage if needed.
    pub(super) fn set_or_remove_bucket_quota(
        &mut self,
        bucket: BucketId,
        quota: Option<Quota>,
    ) -> ApplyResult<CommandOutcome> {
        self.require_live_bucket(bucket)?;
        // Keep tracking usage if the owner has a quota.
        let quota = quota.or(self.load_owner_quota_share(bucket)?.map(|_| Quota::default()));
        let mut remaining = INITIAL_COUNT_ROWS;
        match (quota, self.overlay.load::<BucketUsage>(&self.keys.bucket_usage(bucket))?) {
            (None, _) => self.put_usage_and_adjust_share(bucket, None)?,
            (Some(quota), None) => self.begin_tracking_usage(bucket, quota, &mut remaining)?,
            (Some(quota), Some(usage)) => {
                self.put_usage_and_adjust_share(bucket, Some(&BucketUsage { quota, ..usage }))?;
                self.advance_and_save_usage_count(bucket, &mut remaining)?;
            }
        }
        Ok(CommandOutcome::Done)
    }

    /// Starts tracking a bucket's usage, and counts its first `remaining` rows (versions, uploads and parts).
    pub(super) fn begin_tracking_usage(
        &mut self,
        bucket: BucketId,
        quota: Quota,
        remaining: &mut u32,
    ) -> Result<(), MetaError> {
        self.put_usage_and_adjust_share(bucket, None)?;
        self.overlay.put(self.keys.uncounted_flag(bucket), &PresenceFlag)?;
        self.put_usage_and_adjust_share(
            bucket,
            Some(&BucketUsage { quota, counts_from: Some(String::new()), ..BucketUsage::default() }),
        )?;
        self.advance_and_save_usage_count(bucket, remaining)
    }

    /// From cluster level 5, restarts the count of each bucket whose usage was counted without a ledger.
    pub(super) fn recount_buckets_without_ledger(&mut self) -> Result<(), MetaError> {
        if self.restore_state.is_loading || self.committed_level()? < ClusterLevel::V5 {
            return Ok(());
        }
        let mut usage_range = self.keys.all_usages();
        let mut remaining = INITIAL_COUNT_ROWS;
        while let Some(page) = self.scan_next_page(&mut usage_range, &mut 0)? {
            for (raw, value) in page {
                let bucket = parse_bucket_id(&raw).ok_or_else(|| MetaError::corrupt("usage", &raw))?;
                if !self.has_ledger(bucket)? {
                    self.begin_tracking_usage(
                        bucket,
                        stored::decode::<BucketUsage>(&value, &raw)?.quota,
                        &mut remaining,
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Writes or deletes a bucket's usage. All such writes go through here, to keep the owner's quota share in step.
    pub(super) fn put_usage_and_adjust_share(
        &mut self,
        bucket: BucketId,
        usage: Option<&BucketUsage>,
    ) -> Result<(), MetaError> {
        let db_key = self.keys.bucket_usage(bucket);
        let old: Option<BucketUsage> = self.overlay.load(&db_key)?;
        self.adjust_quota_share(bucket, old.as_ref(), usage)?;
        if let Some(usage) = usage {
            if old.is_none() && self.committed_level()? >= ClusterLevel::V5 {
                self.overlay.put(self.keys.ledger_flag(bucket), &PresenceFlag)?;
            }
            return self.overlay.put(db_key, usage);
        }
        match old {
            Some(old) if old.bytes > 0 && self.has_ledger(bucket)? => {
                self.overlay.delete_range(self.keys.ledger_range(bucket))
            }
            // The ledger is empty, and range deletions slow down reads.
            Some(_) => self.overlay.delete(self.keys.ledger_flag(bucket)),
            None => {}
        }
        self.overlay.delete(db_key);
        self.overlay.delete(self.keys.uncounted_flag(bucket));
        Ok(())
    }

    /// Continues counting the usage of buckets, for up to `remaining` rows. Returns whether more remain.
    pub(super) fn continue_counting_usage(&mut self, mut remaining: u32) -> Result<bool, MetaError> {
        let uncounted = self.keys.all_uncounted();
        while let Some((key, _)) = self.overlay.scan(&uncounted, 1)?.pop() {
            if remaining == 0 {
                return Ok(true);
            }
            let bucket = parse_bucket_id(&key).ok_or_else(|| MetaError::corrupt("uncounted bucket", &key))?;
            self.advance_and_save_usage_count(bucket, &mut remaining)?;
        }
        Ok(false)
    }

    fn advance_and_save_usage_count(&mut self, bucket: BucketId, remaining: &mut u32) -> Result<(), MetaError> {
        let db_key = self.keys.bucket_usage(bucket);
        let Some(mut usage) = self.overlay.load::<BucketUsage>(&db_key)? else {
            return self.put_usage_and_adjust_share(bucket, None);
        };
        while let Some(from) = usage.counts_from.clone() {
            let Some(key) = self.find_next_object_key(bucket, from.as_bytes())? else {
                usage.counts_from = None;
                self.overlay.delete(self.keys.uncounted_flag(bucket));
                break;
            };
            if *remaining == 0 {
                break;
            }
            let UsageAmount { objects, bytes } = self.enter_key_in_ledger(ObjectRef::new(bucket, &key), remaining)?;
            add_saturating(&mut usage.objects, objects);
            add_saturating(&mut usage.bytes, bytes);
            // The smallest key that sorts after `key`.
            usage.counts_from = Some(key + "\0");
        }
        self.put_usage_and_adjust_share(bucket, Some(&usage))
    }

    /// Returns the first object key at or after `from` that has versions, history or open uploads.
    fn find_next_object_key(&self, bucket: BucketId, from: &[u8]) -> Result<Option<String>, MetaError> {
        type ObjectKeyParser = fn(&[u8]) -> Option<Cow<'_, [u8]>>;
        let keys = &self.keys;
        let ranges: [(KeyRange, Vec<u8>, ObjectKeyParser); 4] = [
            (keys.current_with_prefix(bucket, b""), keys.current_version(bucket, from).bytes, parse_current_key),
            (
                keys.noncurrent_with_prefix(bucket, b""),
                keys.noncurrent_for_key(bucket, from).from,
                parse_noncurrent_key,
            ),
            (keys.rows_with_prefix(bucket, b""), keys.rows_for_key(bucket, from).from, parse_row_key),
            (keys.uploads_with_prefix(bucket, b""), keys.uploads_for_key(bucket, from).from, parse_upload_key),
        ];
        let mut first: Option<String> = None;
        for (range, from, parse_key) in ranges {
            let Some((raw, _)) = self.overlay.scan(&range.starting_at(from), 1)?.pop() else { continue };
            let key = parse_key(&raw).ok_or_else(|| MetaError::corrupt("key", &raw))?;
            let key = decode_key_text(&key, &raw)?;
            if first.as_ref().is_none_or(|first| key < *first) {
                first = Some(key);
            }
        }
        Ok(first)
    }

    /// Enters an object key in the ledger, and returns the usage that its versions, history and open upload parts add.
    /// Subtracts the rows read from `remaining`.
    fn enter_key_in_ledger(&mut self, object: ObjectRef<'_>, remaining: &mut u32) -> Result<UsageAmount, MetaError> {
        let bucket = object.bucket;
        let key = object.key.as_bytes();
        let UsageAmount { mut objects, mut bytes } = UsageAmount::default();
        let has_ledger = self.has_ledger(bucket)?;
        let mut add_holder = |applier: &mut Self, content: HeldContent<'_>| {
            let delta = applier.plan_ledger_delta(object, has_ledger, &[(HoldChange::Hold, content)])?;
            add_saturating(&mut objects, content.is_object.into());
            add_saturating(&mut bytes, delta.added_bytes);
            applier.write_ledger_delta(delta)
        };
        if let Some(current) = self.load_current_head(object)? {
            *remaining = remaining.saturating_sub(1);
            add_holder(self, HeldContent::for_version(&current))?;
        }
        let mut versions = self.keys.noncurrent_for_key(bucket, key);
        while let Some(page) = self.scan_next_page(&mut versions, remaining)? {
            for (raw, value) in page {
                add_holder(self, HeldContent::for_version(&stored::decode::<VersionHead>(&value, &raw)?))?;
            }
        }
        let mut history = self.keys.rows_for_key(bucket, key);
        while let Some(page) = self.scan_next_page(&mut history, remaining)? {
            for (raw, value) in page {
                if let HistoryRow(Some(saved)) = stored::decode::<HistoryRow<VersionHead>>(&value, &raw)? {
                    add_holder(self, HeldContent::for_history_row(&saved))?;
                }
            }
        }
        let mut uploads = self.keys.uploads_for_key(bucket, key);
        while let Some(page) = self.scan_next_page(&mut uploads, remaining)? {
            for (raw, value) in page {
                let upload: UploadRecord = stored::decode(&value, &raw)?;
                let mut parts_range = self.keys.parts_after(upload.id, 0);
                while let Some(page) = self.scan_next_page(&mut parts_range, remaining)? {
                    for (raw, value) in page {
                        let part: PartRecord = stored::decode(&value, &raw)?;
                        add_saturating(&mut bytes, part.size);
                    }
                }
            }
        }
        Ok(UsageAmount { objects, bytes })
    }

    /// Returns the first page of `range` and advances the range past it. Subtracts the rows read from `remaining`.
    pub(super) fn scan_next_page(
        &self,
        range: &mut KeyRange,
        remaining: &mut u32,
    ) -> Result<Option<Vec<KeyValuePair>>, MetaError> {
        let page = self.overlay.scan(range, SCAN_PAGE_ROWS)?;
        range.from = match page.last() {
            // The smallest key that sorts after `last`.
            Some((last, _)) if page.len() == SCAN_PAGE_ROWS => [last.as_slice(), &[0]].concat(),
            _ => range.to.clone(),
        };
        *remaining = remaining.saturating_sub(page.len() as u32);
        Ok((!page.is_empty()).then_some(page))
    }

    /// Returns the bucket's usage, if that is tracked and includes the key.
    fn usage_covering_key(&self, ObjectRef { bucket, key }: ObjectRef<'_>) -> Result<Option<BucketUsage>, MetaError> {
        let usage: Option<BucketUsage> = self.overlay.load(&self.keys.bucket_usage(bucket))?;
        Ok(usage.filter(|usage| usage.counts_from.as_deref().is_none_or(|from| key < from)))
    }

    /// Whether the bucket has a ledger that includes the key.
    pub(super) fn is_in_ledger(&self, object: ObjectRef<'_>) -> Result<bool, MetaError> {
        Ok(self.usage_covering_key(object)?.is_some() && self.has_ledger(object.bucket)?)
    }

    /// Adjusts the bucket's usage for bytes that nothing shares. `change` is [`add_saturating`] or [`subtract_saturating`].
    pub(super) fn adjust_usage(
        &mut self,
        object: ObjectRef<'_>,
        change: fn(&mut u64, u64),
        UsageAmount { objects, bytes }: UsageAmount,
    ) -> Result<(), MetaError> {
        let Some(mut usage) = self.usage_covering_key(object)? else { return Ok(()) };
        change(&mut usage.objects, objects);
        change(&mut usage.bytes, bytes);
        self.put_usage_and_adjust_share(object.bucket, Some(&usage))
    }

    /// Adjusts the bucket's usage and ledger for a version or a history row that is added or removed.
    pub(super) fn adjust_usage_and_ledger(
        &mut self,
        object: ObjectRef<'_>,
        change: HoldChange,
        content: HeldContent<'_>,
    ) -> Result<(), MetaError> {
        let Some(mut usage) = self.usage_covering_key(object)? else { return Ok(()) };
        let delta = self.plan_ledger_delta(object, self.has_ledger(object.bucket)?, &[(change, content)])?;
        match change {
            HoldChange::Hold => add_saturating(&mut usage.objects, content.is_object.into()),
            HoldChange::Release => subtract_saturating(&mut usage.objects, content.is_object.into()),
        }
        add_saturating(&mut usage.bytes, delta.added_bytes);
        subtract_saturating(&mut usage.bytes, delta.freed_bytes);
        self.write_ledger_delta(delta)?;
        self.put_usage_and_adjust_share(object.bucket, Some(&usage))
    }

    /// Checks that the quotas allow a new version of `size` bytes that replaces `old` and `parts_bytes` bytes of parts.
    pub(super) fn check_quota_for_version(
        &self,
        object: ObjectRef<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        size: u64,
        parts_bytes: u64,
    ) -> ApplyResult<()> {
        self.check_quota_for_replacement(object, versioning, old, None, size, parts_bytes)
    }

    /// Checks that the quotas allow a version that replaces `old` with a copy of a body of `size` bytes.
    pub(super) fn check_quota_for_copy(
        &self,
        object: ObjectRef<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        body: &StoredBody,
        size: u64,
    ) -> ApplyResult<()> {
        let shared = HeldContent { body, size, annotations: None, is_object: true };
        match body {
            StoredBody::Manifest(_) => self.check_quota_for_replacement(object, versioning, old, Some(shared), 0, 0),
            _ => self.check_quota_for_replacement(object, versioning, old, None, size, 0),
        }
    }

    fn check_quota_for_replacement(
        &self,
        object: ObjectRef<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        shared: Option<HeldContent<'_>>,
        size: u64,
        parts_bytes: u64,
    ) -> ApplyResult<()> {
        let Some(usage) = self.overlay.load::<BucketUsage>(&self.keys.bucket_usage(object.bucket))? else {
            return Ok(());
        };
        // The version that the write removes. Must match `retire_current_version`.
        let replaced = match (versioning, old) {
            (Versioning::Enabled, _) => None,
            (Versioning::Unversioned, old) => old.cloned(),
            (Versioning::Suspended, Some(old)) if old.null => Some(old.clone()),
            (Versioning::Suspended, _) => {
                match self
                    .overlay
                    .load::<VersionId>(&self.keys.null_version_id_key(object.bucket, object.key.as_bytes()))?
                {
                    Some(null) => self.overlay.load(&self.noncurrent_version_key(object, null))?,
                    None => None,
                }
            }
        };
        let replaced = replaced.as_ref().map(HeldContent::for_version);
        let saved = match old {
            Some(old) if self.would_save_to_history(object)? => Some(HeldContent::for_history_row(old)),
            _ => None,
        };
        let holds = saved.into_iter().chain(shared).map(|content| (HoldChange::Hold, content));
        let changes: Vec<_> = holds.chain(replaced.map(|content| (HoldChange::Release, content))).collect();
        let delta = self.plan_ledger_delta(object, self.is_in_ledger(object)?, &changes)?;
        let objects = replaced.is_some_and(|replaced| replaced.is_object).into();
        let removed = UsageAmount { objects, bytes: delta.freed_bytes.saturating_add(parts_bytes) };
        self.check_quota(
            object.bucket,
            &usage,
            UsageAmount::one_object(size.saturating_add(delta.added_bytes)),
            removed,
        )
    }

    /// Returns the bytes that releasing `content` would free, for a key in the ledger. `is_kept` means that something
    /// other than a version takes over its content.
    pub(super) fn bytes_freed_if_released(
        &self,
        object: ObjectRef<'_>,
        content: HeldContent<'_>,
        is_kept: bool,
    ) -> Result<u64, MetaError> {
        let new_holder = is_kept.then_some((HoldChange::Hold, HeldContent { is_object: false, ..content }));
        let changes: Vec<_> = new_holder.into_iter().chain([(HoldChange::Release, content)]).collect();
        Ok(self.plan_ledger_delta(object, true, &changes)?.freed_bytes)
    }

    /// Checks that the quotas allow a part of `size` bytes that replaces one of `old_size` bytes.
    pub(super) fn check_quota_for_byte_change(&self, bucket: BucketId, size: u64, old_size: u64) -> ApplyResult<()> {
        match self.overlay.load::<BucketUsage>(&self.keys.bucket_usage(bucket))? {
            Some(usage) => {
                self.check_quota(bucket, &usage, UsageAmount::from_bytes(size), UsageAmount::from_bytes(old_size))
            }
            None => Ok(()),
        }
    }

    fn check_quota(
        &self,
        bucket: BucketId,
        usage: &BucketUsage,
        added: UsageAmount,
        removed: UsageAmount,
    ) -> ApplyResult<()> {
        if !usage.quota_allows_change(added, removed) {
            return Err(Rejection::QuotaExceeded.into());
        }
        let growth = added.saturating_sub(removed);
        match self.load_owner_quota_share(bucket)? {
            Some((_, share)) if !share.allows_growth(growth, self.timestamp_ms) => {
                Err(Rejection::ShareExceeded(growth.objects, growth.bytes).into())
            }
            _ => Ok(()),
        }
    }
}

/// Returns the usage of one version, including its annotations.
pub(super) fn usage_of_version(head: &VersionHead) -> UsageAmount {
    let annotations = head.annotations.map_or(0, |set| set.bytes);
    if head.is_delete_marker() {
        UsageAmount::default()
    } else {
        UsageAmount::one_object(head.size.saturating_add(annotations))
    }
}

#[cfg(test)]
#[path = "quota_test.rs"]
mod tests;
