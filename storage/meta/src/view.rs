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
use crate::overlay::{Overlay, Read, check_cancelled, handle};
use crate::schema::{Key, KeyRange, Keys};
use crate::stored::{self, Stored, StoredBucket};

/// A RocksDB iterator that fails at its next move once its view is cancelled.
pub(crate) struct Iter<'a> {
    /// `None` after that failure.
    raw: Option<RawIter<'a>>,
    cancelled: Option<&'a AtomicBool>,
}

type RawIter<'a> = DBRawIteratorWithThreadMode<'a, DB>;

impl<'a> Iter<'a> {
    fn step(&mut self, step: impl FnOnce(&mut RawIter<'a>)) {
        match &mut self.raw {
            Some(raw) if check_cancelled(self.cancelled).is_ok() => step(raw),
            _ => self.raw = None,
        }
    }

    pub(crate) fn next(&mut self) {
        self.step(RawIter::next);
    }

    pub(crate) fn seek(&mut self, key: impl AsRef<[u8]>) {
        self.step(|raw| raw.seek(key));
    }

    pub(crate) fn seek_for_prev(&mut self, key: impl AsRef<[u8]>) {
        self.step(|raw| raw.seek_for_prev(key));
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
pub(crate) type Epochs = Arc<RwLock<BTreeMap<BucketId, u64>>>;

/// The most buckets in [`Epochs`]; the epochs of further buckets are read from the database each time.
const MAX_EPOCHS: usize = 4_096;

pub(crate) struct View<'a> {
    db: &'a DB,
    snapshot: Snapshot<'a>,
    /// Whether a read that needs the disk fails instead; see [`MetaError::needs_disk`].
    in_memory: bool,
    cancelled: Option<&'a AtomicBool>,
    epochs: Option<Epochs>,
    pub(crate) keys: Keys,
}

impl<'a> View<'a> {
    pub(crate) fn new(db: &'a DB, keys: Keys, epochs: Option<Epochs>) -> Self {
        Self { db, snapshot: db.snapshot(), in_memory: false, cancelled: None, epochs, keys }
    }

    pub(crate) fn in_memory(self) -> Self {
        // The cache depends on the timing of RocksDB's threads, which a seed cannot reproduce.
        Self { in_memory: !runtime::is_simulated(), ..self }
    }

    /// Makes every read fail once `cancelled` is set.
    pub(crate) fn until(self, cancelled: &'a AtomicBool) -> Self {
        Self { cancelled: Some(cancelled), ..self }
    }

    /// Returns an overlay on this view, for writes that will be discarded.
    pub(crate) fn overlay(&self) -> Overlay<'_> {
        Overlay::new(self.db).at(&self.snapshot, self.cancelled, self.in_memory)
    }

    fn options(&self) -> Result<ReadOptions, MetaError> {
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
    pub(crate) fn iter(&self, range: &KeyRange) -> Result<Iter<'_>, MetaError> {
        let mut options = self.options()?;
        options.set_iterate_upper_bound(range.to.clone());
        let mut iter = self.snapshot.raw_iterator_cf_opt(&handle(self.db, range.cf)?, options);
        iter.seek(&range.from);
        Ok(Iter { raw: Some(iter), cancelled: self.cancelled })
    }

    /// Passes the first `limit` pairs of `range` to `each`. Returns whether there are more.
    pub(crate) fn scan(
        &self,
        range: &KeyRange,
        limit: usize,
        mut each: impl FnMut(&[u8], &[u8]) -> Result<(), MetaError>,
    ) -> Result<bool, MetaError> {
        let mut iter = self.iter(range)?;
        let mut count = 0;
        while let Some((key, value)) = iter.item() {
            if count == limit {
                return Ok(true);
            }
            each(key, value)?;
            count += 1;
            iter.next();
        }
        iter.status()?;
        Ok(false)
    }

    /// Passes the pairs of `range` to `each` in descending order, until it returns false.
    pub(crate) fn scan_back(
        &self,
        range: &KeyRange,
        mut each: impl FnMut(&[u8], &[u8]) -> Result<bool, MetaError>,
    ) -> Result<(), MetaError> {
        if range.from >= range.to {
            return Ok(());
        }
        let mut options = self.options()?;
        options.set_iterate_range(range.from.clone()..range.to.clone());
        let mut iter = self.snapshot.raw_iterator_cf_opt(&handle(self.db, range.cf)?, options);
        iter.seek_to_last();
        while let Some((key, value)) = iter.item()
            && each(key, value)?
        {
            check_cancelled(self.cancelled)?;
            iter.prev();
        }
        Ok(iter.status()?)
    }

    /// Returns the first `limit` values of `range`, decoded, and whether there are more.
    pub(crate) fn load_range<T: Stored>(&self, range: &KeyRange, limit: usize) -> Result<(Vec<T>, bool), MetaError> {
        let mut out = Vec::new();
        let more = self.scan(range, limit, |key, value| {
            out.push(stored::decode(value, key)?);
            Ok(())
        })?;
        Ok((out, more))
    }

    /// Returns a bucket's settings epoch (its count of settings changes), or `None` if the bucket is unknown or
    /// deleted.
    pub(crate) fn settings(&self, bucket: BucketId) -> Result<Option<u64>, MetaError> {
        Ok(self.bucket(bucket)?.map(|(_, epoch)| epoch))
    }

    /// Returns a bucket's settings epoch, as `settings` does, using the cache shared with other views.
    pub(crate) fn cached_settings(&self, bucket: BucketId) -> Result<Option<u64>, MetaError> {
        let Some(epochs) = &self.epochs else { return self.settings(bucket) };
        if let Some(epoch) = epochs.read().get(&bucket) {
            return Ok(Some(*epoch));
        }
        let Some(epoch) = self.settings(bucket)? else { return Ok(None) };
        let mut epochs = epochs.write();
        if epochs.len() < MAX_EPOCHS {
            epochs.insert(bucket, epoch);
        }
        Ok(Some(epoch))
    }

    /// Returns a bucket and its settings epoch, or `None` if the bucket is unknown or deleted.
    pub(crate) fn bucket(&self, bucket: BucketId) -> Result<Option<(BucketRecord, u64)>, MetaError> {
        Ok(match self.load(&self.keys.bucket(bucket))? {
            Some(StoredBucket::Kept { record, epoch, .. }) if !record.sealed => Some((record, epoch)),
            _ => None,
        })
    }

    /// Whether a bucket is or was versioned.
    pub(crate) fn is_versioned(&self, bucket: BucketId) -> Result<bool, MetaError> {
        let bucket = self.load(&self.keys.bucket(bucket))?;
        Ok(matches!(bucket, Some(StoredBucket::Kept { versioning, .. }) if versioning != Versioning::Unversioned))
    }

    /// Loads a value that another record refers to. Its absence is corruption.
    pub(crate) fn expect<T: Stored>(&self, key: &Key) -> Result<T, MetaError> {
        self.load(key)?.ok_or_else(|| MetaError::corrupt(T::TYPE_NAME, &key.bytes))
    }
}

impl Read for View<'_> {
    fn get(&self, key: &Key) -> Result<Option<Vec<u8>>, MetaError> {
        Ok(self.snapshot.get_cf_opt(&handle(self.db, key.cf)?, &key.bytes, self.options()?)?)
    }

    /// Decodes directly from RocksDB's pinned buffer, without a copy.
    fn load<T: Stored>(&self, key: &Key) -> Result<Option<T>, MetaError> {
        let found = self.snapshot.get_pinned_cf_opt(&handle(self.db, key.cf)?, &key.bytes, self.options()?)?;
        found.map(|bytes| stored::decode(&bytes, &key.bytes)).transpose()
    }
}
