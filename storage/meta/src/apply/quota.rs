//! Bucket quotas. Usage is updated with each change to an object key. Contents that predate the quota are counted key
//! by key in byte order; changes to keys not yet reached are ignored, because the count will include them. The
//! `ledger` module decides which shared bytes count.
//!
//! Usage is exact. Concurrent writes cannot take a bucket past its quota, but a restore can, since it stores no new
//! data.

use std::borrow::Cow;

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::record::{Amount, Body, PartRecord, Quota, UploadRecord, Usage, Versioning};
use cairn_storage_base::types::{BucketId, Level, VersionId};

use super::ledger::{Change, Holding};
use super::objects::Place;
use super::{Applied, Applier, decrease, increase};
use crate::error::MetaError;
use crate::list::text;
use crate::overlay::{Pair, Read};
use crate::schema::history::row_key;
use crate::schema::{KeyRange, current_key, sealed_id, upload_key, versioned_key};
use crate::stored::history::Row;
use crate::stored::{self, Flag, VersionHead};

/// How many rows (versions, uploads and parts) the command that sets a quota counts toward the bucket's usage;
/// `CollectGarbage` counts the rest. An object key with more rows is still counted in one command, so that no change to
/// it can interleave.
pub(super) const INITIAL_COUNT_ROWS: u32 = 1_000;

/// The maximum number of database rows in memory at a time while counting usage, however many an object key has.
const PAGE: usize = 1_000;

impl Applier<'_> {
    /// Applies `Command::SetQuota`: sets or removes a bucket's quota, and starts counting its usage if needed.
    pub(super) fn set_quota(&mut self, bucket: BucketId, quota: Option<Quota>) -> Applied<Outcome> {
        self.check_bucket(bucket)?;
        // Keep tracking usage if the owner has a quota.
        let quota = quota.or(self.share_of(bucket)?.map(|_| Quota::default()));
        let mut left = INITIAL_COUNT_ROWS;
        match (quota, self.overlay.load::<Usage>(&self.keys.usage(bucket))?) {
            (None, _) => self.put_usage(bucket, None)?,
            (Some(quota), None) => self.begin_usage(bucket, quota, &mut left)?,
            (Some(quota), Some(usage)) => {
                self.put_usage(bucket, Some(&Usage { quota, ..usage }))?;
                self.count_bucket(bucket, &mut left)?;
            }
        }
        Ok(Outcome::Done)
    }

    /// Starts tracking a bucket's usage, and counts its first `left` rows (versions, uploads and parts).
    pub(super) fn begin_usage(&mut self, bucket: BucketId, quota: Quota, left: &mut u32) -> Result<(), MetaError> {
        self.put_usage(bucket, None)?;
        self.overlay.put(self.keys.uncounted(bucket), &Flag)?;
        self.put_usage(bucket, Some(&Usage { quota, counts_from: Some(String::new()), ..Usage::default() }))?;
        self.count_bucket(bucket, left)
    }

    /// From cluster level 5, restarts the count of each bucket whose usage was counted without a ledger.
    pub(super) fn add_ledgers(&mut self) -> Result<(), MetaError> {
        if self.origin.is_loading || self.level()? < Level::V5 {
            return Ok(());
        }
        let (mut all, mut left) = (self.keys.all_usages(), INITIAL_COUNT_ROWS);
        while let Some(page) = self.next_page(&mut all, &mut 0)? {
            for (raw, value) in page {
                let bucket = sealed_id(&raw).ok_or_else(|| MetaError::corrupt("usage", &raw))?;
                if !self.has_ledger(bucket)? {
                    self.begin_usage(bucket, stored::decode::<Usage>(&value, &raw)?.quota, &mut left)?;
                }
            }
        }
        Ok(())
    }

    /// Writes or deletes a bucket's usage. All such writes go through here, to keep the owner's quota share in step.
    pub(super) fn put_usage(&mut self, bucket: BucketId, usage: Option<&Usage>) -> Result<(), MetaError> {
        let slot = self.keys.usage(bucket);
        let old: Option<Usage> = self.overlay.load(&slot)?;
        self.adjust_share(bucket, old.as_ref(), usage)?;
        if let Some(usage) = usage {
            if old.is_none() && self.level()? >= Level::V5 {
                self.overlay.put(self.keys.has_ledger(bucket), &Flag)?;
            }
            return self.overlay.put(slot, usage);
        }
        match old {
            Some(old) if old.bytes > 0 && self.has_ledger(bucket)? => {
                self.overlay.drop_range(self.keys.ledger_of(bucket))
            }
            // The ledger is empty, and range deletions slow down reads.
            Some(_) => self.overlay.delete(self.keys.has_ledger(bucket)),
            None => {}
        }
        self.overlay.delete(slot);
        self.overlay.delete(self.keys.uncounted(bucket));
        Ok(())
    }

    /// Continues counting the usage of buckets, for up to `left` rows. Returns whether more remain.
    pub(super) fn count_usage(&mut self, mut left: u32) -> Result<bool, MetaError> {
        let uncounted = self.keys.all_uncounted();
        while let Some((key, _)) = self.overlay.scan(&uncounted, 1)?.pop() {
            if left == 0 {
                return Ok(true);
            }
            let bucket = sealed_id(&key).ok_or_else(|| MetaError::corrupt("uncounted bucket", &key))?;
            self.count_bucket(bucket, &mut left)?;
        }
        Ok(false)
    }

    fn count_bucket(&mut self, bucket: BucketId, left: &mut u32) -> Result<(), MetaError> {
        let slot = self.keys.usage(bucket);
        let Some(mut usage) = self.overlay.load::<Usage>(&slot)? else {
            return self.put_usage(bucket, None);
        };
        while let Some(from) = usage.counts_from.clone() {
            let Some(key) = self.first_key(bucket, from.as_bytes())? else {
                usage.counts_from = None;
                self.overlay.delete(self.keys.uncounted(bucket));
                break;
            };
            if *left == 0 {
                break;
            }
            let Amount { objects, bytes } = self.count_key((bucket, &key), left)?;
            increase(&mut usage.objects, objects);
            increase(&mut usage.bytes, bytes);
            // The smallest key that sorts after `key`.
            usage.counts_from = Some(key + "\0");
        }
        self.put_usage(bucket, Some(&usage))
    }

    /// Returns the first object key at or after `from` that has versions, history or open uploads.
    fn first_key(&self, bucket: BucketId, from: &[u8]) -> Result<Option<String>, MetaError> {
        type KeyOf = fn(&[u8]) -> Option<Cow<'_, [u8]>>;
        let keys = &self.keys;
        let places: [(KeyRange, Vec<u8>, KeyOf); 4] = [
            (keys.current_of(bucket, b""), keys.current(bucket, from).bytes, current_key),
            (keys.versions_of(bucket, b""), keys.versions_to(bucket, from).from, versioned_key),
            (keys.rows_of(bucket, b""), keys.rows_to(bucket, from).from, row_key),
            (keys.uploads_of(bucket, b""), keys.uploads_to(bucket, from).from, upload_key),
        ];
        let mut first: Option<String> = None;
        for (range, from, key_of) in places {
            let Some((raw, _)) = self.overlay.scan(&range.starting_at(from), 1)?.pop() else { continue };
            let key = key_of(&raw).ok_or_else(|| MetaError::corrupt("key", &raw))?;
            let key = text(&key, &raw)?;
            if first.as_ref().is_none_or(|first| key < *first) {
                first = Some(key);
            }
        }
        Ok(first)
    }

    /// Enters an object key in the ledger, and returns the usage that its versions, history and open upload parts add.
    /// Subtracts the rows read from `left`.
    fn count_key(&mut self, place: Place<'_>, left: &mut u32) -> Result<Amount, MetaError> {
        let (bucket, key) = (place.0, place.1.as_bytes());
        let Amount { mut objects, mut bytes } = Amount::default();
        let has_ledger = self.has_ledger(bucket)?;
        let mut hold = |applier: &mut Self, holding: Holding<'_>| {
            let posting = applier.plan_posting(place, has_ledger, &[(Change::Hold, holding)])?;
            increase(&mut objects, holding.is_object.into());
            increase(&mut bytes, posting.added_bytes);
            applier.write_posting(posting)
        };
        if let Some(current) = self.current(place)? {
            *left = left.saturating_sub(1);
            hold(self, Holding::version(&current))?;
        }
        let mut versions = self.keys.versions_to(bucket, key);
        while let Some(page) = self.next_page(&mut versions, left)? {
            for (raw, value) in page {
                hold(self, Holding::version(&stored::decode::<VersionHead>(&value, &raw)?))?;
            }
        }
        let mut history = self.keys.rows_to(bucket, key);
        while let Some(page) = self.next_page(&mut history, left)? {
            for (raw, value) in page {
                if let Row(Some(saved)) = stored::decode::<Row<VersionHead>>(&value, &raw)? {
                    hold(self, Holding::row(&saved))?;
                }
            }
        }
        let mut uploads = self.keys.uploads_to(bucket, key);
        while let Some(page) = self.next_page(&mut uploads, left)? {
            for (raw, value) in page {
                let upload: UploadRecord = stored::decode(&value, &raw)?;
                let mut parts = self.keys.parts_of(upload.id, 0);
                while let Some(page) = self.next_page(&mut parts, left)? {
                    for (raw, value) in page {
                        let part: PartRecord = stored::decode(&value, &raw)?;
                        increase(&mut bytes, part.size);
                    }
                }
            }
        }
        Ok(Amount { objects, bytes })
    }

    /// Returns the first page of `range` and advances the range past it. Subtracts the rows read from `left`.
    pub(super) fn next_page(&self, range: &mut KeyRange, left: &mut u32) -> Result<Option<Vec<Pair>>, MetaError> {
        let page = self.overlay.scan(range, PAGE)?;
        range.from = match page.last() {
            // The smallest key that sorts after `last`.
            Some((last, _)) if page.len() == PAGE => [last.as_slice(), &[0]].concat(),
            _ => range.to.clone(),
        };
        *left = left.saturating_sub(page.len() as u32);
        Ok((!page.is_empty()).then_some(page))
    }

    /// Returns the bucket's usage, if that is tracked and includes the key.
    fn usage_with(&self, (bucket, key): Place<'_>) -> Result<Option<Usage>, MetaError> {
        let usage: Option<Usage> = self.overlay.load(&self.keys.usage(bucket))?;
        Ok(usage.filter(|usage| usage.counts_from.as_deref().is_none_or(|from| key < from)))
    }

    /// Whether the bucket has a ledger that includes the key.
    pub(super) fn is_in_ledger(&self, place: Place<'_>) -> Result<bool, MetaError> {
        Ok(self.usage_with(place)?.is_some() && self.has_ledger(place.0)?)
    }

    /// Adjusts the bucket's usage for bytes that nothing shares. `change` is [`increase`] or [`decrease`].
    pub(super) fn adjust_usage(
        &mut self,
        place: Place<'_>,
        change: fn(&mut u64, u64),
        Amount { objects, bytes }: Amount,
    ) -> Result<(), MetaError> {
        let Some(mut usage) = self.usage_with(place)? else { return Ok(()) };
        change(&mut usage.objects, objects);
        change(&mut usage.bytes, bytes);
        self.put_usage(place.0, Some(&usage))
    }

    /// Adjusts the bucket's usage and ledger for a version or a history row that is added or removed.
    pub(super) fn count_holding(
        &mut self,
        place: Place<'_>,
        change: Change,
        holding: Holding<'_>,
    ) -> Result<(), MetaError> {
        let Some(mut usage) = self.usage_with(place)? else { return Ok(()) };
        let posting = self.plan_posting(place, self.has_ledger(place.0)?, &[(change, holding)])?;
        match change {
            Change::Hold => increase(&mut usage.objects, holding.is_object.into()),
            Change::Release => decrease(&mut usage.objects, holding.is_object.into()),
        }
        increase(&mut usage.bytes, posting.added_bytes);
        decrease(&mut usage.bytes, posting.freed_bytes);
        self.write_posting(posting)?;
        self.put_usage(place.0, Some(&usage))
    }

    /// Checks that the quotas allow a new version of `size` bytes that replaces `old` and `parts` bytes of parts.
    pub(super) fn check_quota_for_version(
        &self,
        place: Place<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        (size, parts): (u64, u64),
    ) -> Applied<()> {
        self.check_replacement(place, versioning, old, None, (size, parts))
    }

    /// Checks that the quotas allow a version that replaces `old` with a copy of a body of `size` bytes.
    pub(super) fn check_quota_for_copy(
        &self,
        place: Place<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        (body, size): (&Body, u64),
    ) -> Applied<()> {
        let shared = Holding { body, size, annotations: None, is_object: true };
        match body {
            Body::Manifest(_) => self.check_replacement(place, versioning, old, Some(shared), (0, 0)),
            _ => self.check_replacement(place, versioning, old, None, (size, 0)),
        }
    }

    fn check_replacement(
        &self,
        place: Place<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        shared: Option<Holding<'_>>,
        (size, parts): (u64, u64),
    ) -> Applied<()> {
        let Some(usage) = self.overlay.load::<Usage>(&self.keys.usage(place.0))? else { return Ok(()) };
        // The version that the write removes. Must match `retire_current`.
        let dropped = match (versioning, old) {
            (Versioning::Enabled, _) => None,
            (Versioning::Unversioned, old) => old.cloned(),
            (Versioning::Suspended, Some(old)) if old.null => Some(old.clone()),
            (Versioning::Suspended, _) => {
                match self.overlay.load::<VersionId>(&self.keys.null_version(place.0, place.1.as_bytes()))? {
                    Some(null) => self.overlay.load(&self.version_key(place, null))?,
                    None => None,
                }
            }
        };
        let dropped = dropped.as_ref().map(Holding::version);
        let saved = match old {
            Some(old) if self.would_save(place)? => Some(Holding::row(old)),
            _ => None,
        };
        let held = saved.into_iter().chain(shared).map(|holding| (Change::Hold, holding));
        let changes: Vec<_> = held.chain(dropped.map(|holding| (Change::Release, holding))).collect();
        let posting = self.plan_posting(place, self.is_in_ledger(place)?, &changes)?;
        let objects = dropped.is_some_and(|dropped| dropped.is_object).into();
        let removed = Amount { objects, bytes: posting.freed_bytes.saturating_add(parts) };
        self.check_quota(place.0, &usage, Amount::object(size.saturating_add(posting.added_bytes)), removed)
    }

    /// Returns the bytes that releasing `holding` would free, for a key in the ledger. `is_kept` means that something
    /// other than a version takes over its content.
    pub(super) fn bytes_freed_by(
        &self,
        place: Place<'_>,
        holding: Holding<'_>,
        is_kept: bool,
    ) -> Result<u64, MetaError> {
        let kept = is_kept.then_some((Change::Hold, Holding { is_object: false, ..holding }));
        let changes: Vec<_> = kept.into_iter().chain([(Change::Release, holding)]).collect();
        Ok(self.plan_posting(place, true, &changes)?.freed_bytes)
    }

    /// Checks that the quotas allow a part of `size` bytes that replaces one of `old` bytes.
    pub(super) fn check_quota_for_part(&self, bucket: BucketId, size: u64, old: u64) -> Applied<()> {
        match self.overlay.load::<Usage>(&self.keys.usage(bucket))? {
            Some(usage) => self.check_quota(bucket, &usage, Amount::bytes(size), Amount::bytes(old)),
            None => Ok(()),
        }
    }

    fn check_quota(&self, bucket: BucketId, usage: &Usage, added: Amount, removed: Amount) -> Applied<()> {
        if !usage.allows(added, removed) {
            return Err(Rejection::QuotaExceeded.into());
        }
        let growth = added.minus(removed);
        match self.share_of(bucket)? {
            Some((_, share)) if !share.allows(growth, self.timestamp_ms) => {
                Err(Rejection::ShareExceeded(growth.objects, growth.bytes).into())
            }
            _ => Ok(()),
        }
    }
}

/// Returns the usage of one version, including its annotations.
pub(super) fn held(head: &VersionHead) -> Amount {
    let annotations = head.annotations.map_or(0, |set| set.bytes);
    if head.is_delete_marker() { Amount::default() } else { Amount::object(head.size.saturating_add(annotations)) }
}

#[cfg(test)]
#[path = "quota_test.rs"]
mod tests;
