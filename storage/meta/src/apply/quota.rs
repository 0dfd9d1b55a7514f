//! Bucket quotas. Usage is updated with each change to an object key. Contents that predate the quota are counted key
//! by key in byte order; changes to keys not yet reached are ignored, because the count will include them.

use std::borrow::Cow;

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::record::{Amount, PartRecord, Quota, UploadRecord, Usage, Versioning};
use cairn_storage_base::types::{BucketId, VersionId};

use super::objects::Place;
use super::{Applied, Applier, increase};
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
        self.overlay.put(self.keys.uncounted(bucket), &Flag)?;
        self.put_usage(bucket, Some(&Usage { quota, counts_from: Some(String::new()), ..Usage::default() }))?;
        self.count_bucket(bucket, left)
    }

    /// Writes or deletes a bucket's usage. All such writes go through here, to keep the owner's quota share in step.
    pub(super) fn put_usage(&mut self, bucket: BucketId, usage: Option<&Usage>) -> Result<(), MetaError> {
        let slot = self.keys.usage(bucket);
        let old: Option<Usage> = self.overlay.load(&slot)?;
        self.adjust_share(bucket, old.as_ref(), usage)?;
        if let Some(usage) = usage {
            return self.overlay.put(slot, usage);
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
            let Amount { objects, bytes } = self.held_by((bucket, &key), left)?;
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

    /// Returns the usage of an object key's versions, history and open upload parts. Subtracts the rows read from
    /// `left`.
    fn held_by(&self, place: Place<'_>, left: &mut u32) -> Result<Amount, MetaError> {
        let (bucket, key) = (place.0, place.1.as_bytes());
        let Amount { mut objects, mut bytes } = Amount::default();
        if let Some(current) = self.current(place)? {
            *left = left.saturating_sub(1);
            Amount { objects, bytes } = held(&current);
        }
        let mut versions = self.keys.versions_to(bucket, key);
        while let Some(page) = self.next_page(&mut versions, left)? {
            for (raw, value) in page {
                let version: VersionHead = stored::decode(&value, &raw)?;
                let Amount { objects: count, bytes: size } = held(&version);
                increase(&mut objects, count);
                increase(&mut bytes, size);
            }
        }
        let mut history = self.keys.rows_to(bucket, key);
        while let Some(page) = self.next_page(&mut history, left)? {
            for (raw, value) in page {
                let Row(saved) = stored::decode::<Row<VersionHead>>(&value, &raw)?;
                increase(&mut bytes, saved.map_or(0, |saved| held(&saved).bytes));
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

    /// Adjusts the bucket's usage for a change to an object key. `change` is [`increase`] or `decrease`.
    pub(super) fn adjust_usage(
        &mut self,
        (bucket, key): Place<'_>,
        change: fn(&mut u64, u64),
        Amount { objects, bytes }: Amount,
    ) -> Result<(), MetaError> {
        let slot = self.keys.usage(bucket);
        let Some(mut usage) = self.overlay.load::<Usage>(&slot)? else { return Ok(()) };
        if usage.counts_from.as_deref().is_some_and(|from| key >= from) {
            return Ok(());
        }
        change(&mut usage.objects, objects);
        change(&mut usage.bytes, bytes);
        self.put_usage(bucket, Some(&usage))
    }

    /// Checks that the quotas allow a new version of `size` bytes that replaces `old` and `parts` bytes of parts.
    pub(super) fn check_quota_for_version(
        &self,
        place: Place<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        (size, parts): (u64, u64),
    ) -> Applied<()> {
        let Some(usage) = self.overlay.load::<Usage>(&self.keys.usage(place.0))? else { return Ok(()) };
        // The usage that the write frees. Must match `retire_current`.
        let freed = match (versioning, old) {
            (Versioning::Enabled, _) => Amount::default(),
            (Versioning::Unversioned, old) => old.map(held).unwrap_or_default(),
            (Versioning::Suspended, Some(old)) if old.null => held(old),
            (Versioning::Suspended, _) => {
                let null: Option<VersionId> =
                    self.overlay.load(&self.keys.null_version(place.0, place.1.as_bytes()))?;
                let null: Option<VersionHead> = match null {
                    Some(null) => self.overlay.load(&self.keys.version(place.0, place.1.as_bytes(), null))?,
                    None => None,
                };
                null.as_ref().map(held).unwrap_or_default()
            }
        };
        let size = size.saturating_add(self.bytes_to_save(place, old)?);
        self.check_quota(
            place.0,
            &usage,
            Amount::object(size),
            Amount { bytes: freed.bytes.saturating_add(parts), ..freed },
        )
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
