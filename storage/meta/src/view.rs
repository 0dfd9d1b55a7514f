//! A point-in-time view of a Raft group's state, for consistent reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cairn_storage_api::meta::record::{BucketRecord, Versioning};
use cairn_storage_base::runtime;
use cairn_storage_base::types::BucketId;
use parking_lot::RwLock;
use rocksdb::{DB, DBRawIteratorWithThreadMode, ReadOptions, ReadTier, Snapshot};

use crate::error::MetaError;
use crate::overlay::{StateReader, WriteOverlay, cf_handle, check_cancelled};
use crate::schema::{DbKey, KeyBuilder, KeyRange};
use crate::stored::{self, StoredBucket, StoredValue};

/// A RocksDB iterator that fails at its next move once its view is cancelled.
pub(crate) struct CancellableIter<'a> {
    /// `None` after that failure.
    raw: Option<RawIter<'a>>,
    cancelled: Option<&'a AtomicBool>,
}

type RawIter<'a> = DBRawIteratorWithThreadMode<'a, DB>;

impl<'a> CancellableIter<'a> {
    fn move_unless_cancelled(&mut self, step: impl FnOnce(&mut RawIter<'a>)) {
        match &mut self.raw {
            Some(raw) if check_cancelled(self.cancelled).is_ok() => step(raw),
            _ => self.raw = None,
        }
    }

    pub(crate) fn next(&mut self) {
        self.move_unless_cancelled(RawIter::next);
    }

    pub(crate) fn seek(&mut self, key: impl AsRef<[u8]>) {
        self.move_unless_cancelled(|raw| raw.seek(key));
    }

    pub(crate) fn seek_for_prev(&mut self, key: impl AsRef<[u8]>) {
        self.move_unless_cancelled(|raw| raw.seek_for_prev(key));
    }

    pub(crate) fn key(&self) -> Option<&[u8]> {
        self.raw.as_ref()?.key()
    }

    pub(crate) fn item(&self) -> Option<(&[u8], &[u8])> {
        self.raw.as_ref()?.item()
    }

    pub(crate) fn status(&self) -> Result<(), MetaError> {
        Ok(self.raw.as_ref().ok_or_else(MetaError::cancelled)?.status()?)
    }
}

/// A cache of buckets' settings epochs. Views share it only if no bucket changed between their creation, so an entry is
/// valid for all of them.
pub(crate) type SettingsEpochCache = Arc<RwLock<BTreeMap<BucketId, u64>>>;

/// The most buckets in [`SettingsEpochCache`]; the epochs of further buckets are read from the database each time.
const MAX_CACHED_EPOCHS: usize = 4_096;

pub(crate) struct StateView<'a> {
    db: &'a DB,
    snapshot: Snapshot<'a>,
    /// Whether a read that needs the disk fails instead; see [`MetaError::needs_disk_read`].
    in_memory: bool,
    cancelled: Option<&'a AtomicBool>,
    epoch_cache: Option<SettingsEpochCache>,
    pub(crate) keys: KeyBuilder,
}

impl<'a> StateView<'a> {
    pub(crate) fn new(db: &'a DB, keys: KeyBuilder, epoch_cache: Option<SettingsEpochCache>) -> Self {
        Self { db, snapshot: db.snapshot(), in_memory: false, cancelled: None, epoch_cache, keys }
    }

    pub(crate) fn memory_only(self) -> Self {
        // The cache depends on the timing of RocksDB's threads, which a seed cannot reproduce.
        Self { in_memory: !runtime::is_simulated(), ..self }
    }

    /// Makes every read fail once `cancelled` is set.
    pub(crate) fn with_cancellation(self, cancelled: &'a AtomicBool) -> Self {
        Self { cancelled: Some(cancelled), ..self }
    }

    /// Returns an overlay on this view, for writes that will be discarded.
    pub(crate) fn scratch_overlay(&self) -> WriteOverlay<'_> {
        WriteOverlay::new(self.db).with_snapshot(&self.snapshot, self.cancelled, self.in_memory)
    }

    fn read_options(&self) -> Result<ReadOptions, MetaError> {
        check_cancelled(self.cancelled)?;
        let mut options = ReadOptions::default();
        if self.in_memory {
            options.set_read_tier(ReadTier::BlockCache);
        }
        Ok(options)
    }

    /// Returns an iterator at the start of `range`. The caller may seek with it, but it never passes the range's end.
    ///
    /// Keep the range narrow: every seek steps over all tombstones up to the next live key or that end.
    pub(crate) fn iter(&self, range: &KeyRange) -> Result<CancellableIter<'_>, MetaError> {
        let mut options = self.read_options()?;
        options.set_iterate_upper_bound(range.to.clone());
        let mut iter = self.snapshot.raw_iterator_cf_opt(&cf_handle(self.db, range.cf)?, options);
        iter.seek(&range.from);
        Ok(CancellableIter { raw: Some(iter), cancelled: self.cancelled })
    }

    /// Passes the first `limit` pairs of `range` to `visit`. Returns whether there are more.
    pub(crate) fn scan(
        &self,
        range: &KeyRange,
        limit: usize,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), MetaError>,
    ) -> Result<bool, MetaError> {
        let mut iter = self.iter(range)?;
        let mut count = 0;
        while let Some((key, value)) = iter.item() {
            if count == limit {
                return Ok(true);
            }
            visit(key, value)?;
            count += 1;
            iter.next();
        }
        iter.status()?;
        Ok(false)
    }

    /// Passes the pairs of `range` to `visit` in descending order, until it returns false.
    pub(crate) fn scan_back(
        &self,
        range: &KeyRange,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, MetaError>,
    ) -> Result<(), MetaError> {
        if range.from >= range.to {
            return Ok(());
        }
        let mut options = self.read_options()?;
        options.set_iterate_range(range.from.clone()..range.to.clone());
        let mut iter = self.snapshot.raw_iterator_cf_opt(&cf_handle(self.db, range.cf)?, options);
        iter.seek_to_last();
        while let Some((key, value)) = iter.item()
            && visit(key, value)?
        {
            check_cancelled(self.cancelled)?;
            iter.prev();
        }
        Ok(iter.status()?)
    }

    /// Returns the first `limit` values of `range`, decoded, and whether there are more.
    pub(crate) fn load_range<T: StoredValue>(
        &self,
        range: &KeyRange,
        limit: usize,
    ) -> Result<(Vec<T>, bool), MetaError> {
        let mut out = Vec::new();
        let more = self.scan(range, limit, |key, value| {
            out.push(stored::decode(value, key)?);
            Ok(())
        })?;
        Ok((out, more))
    }

    /// Returns a bucket's settings epoch (its count of settings changes), or `None` if the bucket is unknown or
    /// deleted.
    pub(crate) fn settings_epoch(&self, bucket: BucketId) -> Result<Option<u64>, MetaError> {
        Ok(self.load_live_bucket(bucket)?.map(|(_, epoch)| epoch))
    }

    /// Returns a bucket's settings epoch, as `settings_epoch` does, using the cache shared with other views.
    pub(crate) fn cached_settings_epoch(&self, bucket: BucketId) -> Result<Option<u64>, MetaError> {
        let Some(epochs) = &self.epoch_cache else { return self.settings_epoch(bucket) };
        if let Some(epoch) = epochs.read().get(&bucket) {
            return Ok(Some(*epoch));
        }
        let Some(epoch) = self.settings_epoch(bucket)? else { return Ok(None) };
        let mut epochs = epochs.write();
        if epochs.len() < MAX_CACHED_EPOCHS {
            epochs.insert(bucket, epoch);
        }
        Ok(Some(epoch))
    }

    /// Returns a bucket and its settings epoch, or `None` if the bucket is unknown or deleted.
    pub(crate) fn load_live_bucket(&self, bucket: BucketId) -> Result<Option<(BucketRecord, u64)>, MetaError> {
        Ok(match self.load(&self.keys.bucket(bucket))? {
            Some(StoredBucket::Present { record, epoch, .. }) if !record.sealed => Some((record, epoch)),
            _ => None,
        })
    }

    /// Whether a bucket is or was versioned.
    pub(crate) fn was_ever_versioned(&self, bucket: BucketId) -> Result<bool, MetaError> {
        let bucket = self.load(&self.keys.bucket(bucket))?;
        Ok(matches!(bucket, Some(StoredBucket::Present { versioning, .. }) if versioning != Versioning::Unversioned))
    }

    /// Loads a value that another record refers to. Its absence is corruption.
    pub(crate) fn load_required<T: StoredValue>(&self, key: &DbKey) -> Result<T, MetaError> {
        self.load(key)?.ok_or_else(|| MetaError::corrupt(T::TYPE_NAME, &key.bytes))
    }
}

impl StateReader for StateView<'_> {
    fn get(&self, key: &DbKey) -> Result<Option<Vec<u8>>, MetaError> {
        Ok(self.snapshot.get_cf_opt(&cf_handle(self.db, key.cf)?, &key.bytes, self.read_options()?)?)
    }

    /// Decodes directly from RocksDB's pinned buffer, without a copy.
    fn load<T: StoredValue>(&self, key: &DbKey) -> Result<Option<T>, MetaError> {
        let pinned = self.snapshot.get_pinned_cf_opt(&cf_handle(self.db, key.cf)?, &key.bytes, self.read_options()?)?;
        pinned.map(|bytes| stored::decode(&bytes, &key.bytes)).transpose()
    }
}
