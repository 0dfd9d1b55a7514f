//! Buffers the writes of one apply call on top of the database. Each command sees the writes of earlier ones, and
//! nothing reaches the database until all are done.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use rocksdb::{DB, ReadOptions, ReadTier, Snapshot, WriteBatch};

use crate::error::MetaError;
use crate::schema::{DbKey, KEY_PREFIX_LEN, KeyRange, MetaCf, MetaTable};
use crate::stored::{self, InlineBody, StoredValue};

/// Reads single database keys, from the overlay or from a snapshot.
pub(crate) trait StateReader {
    fn get(&self, key: &DbKey) -> Result<Option<Vec<u8>>, MetaError>;

    fn load<T: StoredValue>(&self, key: &DbKey) -> Result<Option<T>, MetaError> {
        self.get(key)?.map(|bytes| stored::decode(&bytes, &key.bytes)).transpose()
    }
}

/// A database key and its encoded value.
pub(crate) type KeyValuePair = (Vec<u8>, Vec<u8>);

/// A generous estimate of a write batch's overhead per record, in bytes: tag, column family and lengths.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// The tables that every write reads.
const CACHED_TABLES: [MetaTable; 8] = [
    MetaTable::Bucket,
    MetaTable::Usage,
    MetaTable::VersionBase,
    MetaTable::History,
    MetaTable::DefaultWindow,
    MetaTable::Replicated,
    MetaTable::Level,
    MetaTable::DeleteRun,
];

fn is_cached(key: &DbKey) -> bool {
    key.cf == MetaCf::General
        && CACHED_TABLES.iter().any(|table| key.bytes.get(KEY_PREFIX_LEN) == Some(&(*table as u8)))
}

/// A value waiting to be written to the database.
enum PendingValue {
    Encoded(Vec<u8>),
    /// An inline body, which shares its memory with the command that carried it.
    Body(InlineBody),
}

impl PendingValue {
    fn to_bytes(&self) -> Result<Vec<u8>, MetaError> {
        match self {
            Self::Encoded(bytes) => Ok(bytes.clone()),
            Self::Body(body) => stored::encode(body),
        }
    }

    fn encoded_len(&self) -> usize {
        match self {
            Self::Encoded(bytes) => bytes.len(),
            Self::Body(body) => 1 + body.0.len(),
        }
    }
}

pub(crate) struct WriteOverlay<'a> {
    db: &'a DB,
    /// These three are set only for a prefetch, which runs concurrently with applies.
    snapshot: Option<&'a Snapshot<'a>>,
    cancelled: Option<&'a AtomicBool>,
    in_memory: bool,
    /// The buffered writes; `None` where the key was deleted.
    pending: BTreeMap<DbKey, Option<PendingValue>>,
    /// Ranges to delete before all puts. Earlier pending writes in them are discarded; later ones are kept. Scans
    /// ignore these deletions, so the ranges must not be scanned.
    deleted_ranges: Vec<KeyRange>,
    /// Cached reads of the tables in [`CACHED_TABLES`], which spare a search of `pending` too. A write evicts its key.
    read_cache: RefCell<BTreeMap<DbKey, Option<Vec<u8>>>>,
}

impl<'a> WriteOverlay<'a> {
    pub(crate) fn new(db: &'a DB) -> Self {
        Self {
            db,
            snapshot: None,
            cancelled: None,
            in_memory: false,
            pending: BTreeMap::new(),
            deleted_ranges: Vec::new(),
            read_cache: RefCell::default(),
        }
    }

    /// Reads from `snapshot`, and fails once `cancelled` is set. With `in_memory`, a read that needs the disk fails.
    pub(crate) fn with_snapshot(
        self,
        snapshot: &'a Snapshot<'a>,
        cancelled: Option<&'a AtomicBool>,
        in_memory: bool,
    ) -> Self {
        Self { snapshot: Some(snapshot), cancelled, in_memory, ..self }
    }

    fn read_options(&self) -> Result<ReadOptions, MetaError> {
        check_cancelled(self.cancelled)?;
        let mut options = ReadOptions::default();
        if let Some(snapshot) = self.snapshot {
            options.set_snapshot(snapshot);
        }
        if self.in_memory {
            options.set_read_tier(ReadTier::BlockCache);
        }
        Ok(options)
    }

    pub(crate) fn put<T: StoredValue>(&mut self, key: DbKey, value: &T) -> Result<(), MetaError> {
        let bytes = stored::encode(value)?;
        self.buffer_write(key, Some(PendingValue::Encoded(bytes)));
        Ok(())
    }

    /// Adds a pending write of a small object's body. Unlike [`WriteOverlay::put`], it does not copy the body.
    pub(crate) fn put_body(&mut self, key: DbKey, body: InlineBody) {
        self.buffer_write(key, Some(PendingValue::Body(body)));
    }

    pub(crate) fn delete(&mut self, key: DbKey) {
        self.buffer_write(key, None);
    }

    fn buffer_write(&mut self, key: DbKey, value: Option<PendingValue>) {
        if is_cached(&key) {
            self.read_cache.get_mut().remove(&key);
        }
        self.pending.insert(key, value);
    }

    /// Moves a value from one key to another.
    pub(crate) fn move_value(&mut self, from: DbKey, to: DbKey) -> Result<(), MetaError> {
        let value = self.get(&from)?.ok_or_else(|| MetaError::corrupt("value to move", &from.bytes))?;
        self.buffer_write(to, Some(PendingValue::Encoded(value)));
        self.delete(from);
        Ok(())
    }

    /// Deletes a range. The caller must not scan it afterwards, because scans do not see this deletion.
    pub(crate) fn delete_range(&mut self, range: KeyRange) {
        if range.from < range.to {
            let is_inside = |key: &DbKey| key.cf == range.cf && key.bytes >= range.from && key.bytes < range.to;
            self.pending.retain(|key, _| !is_inside(key));
            self.read_cache.get_mut().retain(|key, _| !is_inside(key));
            self.deleted_ranges.push(range);
        }
    }

    fn get_uncached(&self, key: &DbKey) -> Result<Option<Vec<u8>>, MetaError> {
        match self.pending.get(key) {
            Some(pending) => pending.as_ref().map(PendingValue::to_bytes).transpose(),
            None if self.is_in_deleted_range(key) => Ok(None),
            None => Ok(self.db.get_cf_opt(&cf_handle(self.db, key.cf)?, &key.bytes, &self.read_options()?)?),
        }
    }

    fn is_in_deleted_range(&self, key: &DbKey) -> bool {
        self.deleted_ranges.iter().any(|range| key.cf == range.cf && key.bytes >= range.from && key.bytes < range.to)
    }

    pub(crate) fn contains(&self, key: &DbKey) -> Result<bool, MetaError> {
        match self.pending.get(key) {
            Some(pending) => Ok(pending.is_some()),
            None if self.is_in_deleted_range(key) => Ok(false),
            None => Ok(self
                .db
                .get_pinned_cf_opt(&cf_handle(self.db, key.cf)?, &key.bytes, &self.read_options()?)?
                .is_some()),
        }
    }

    /// Returns the first `limit` keys and values in `range`, including buffered writes.
    pub(crate) fn scan(&self, range: &KeyRange, limit: usize) -> Result<Vec<KeyValuePair>, MetaError> {
        if range.from >= range.to || limit == 0 {
            return Ok(Vec::new());
        }
        let mut options = self.read_options()?;
        options.set_iterate_upper_bound(range.to.clone());
        let mut stored = self.db.raw_iterator_cf_opt(&cf_handle(self.db, range.cf)?, options);
        stored.seek(&range.from);
        let bound = |bytes: &Vec<u8>| DbKey { cf: range.cf, bytes: bytes.clone() };
        let mut pending = self.pending.range(bound(&range.from)..bound(&range.to)).peekable();

        let mut out = Vec::new();
        while out.len() < limit {
            check_cancelled(self.cancelled)?;
            let is_consumed = match (stored.item(), pending.peek()) {
                (Some((key, value)), next) if next.is_none_or(|(buffered, _)| key < buffered.bytes.as_slice()) => {
                    out.push((key.to_vec(), value.to_vec()));
                    true
                }
                (stored_item, Some((buffered, value))) => {
                    let shadows_stored = stored_item.is_some_and(|(key, _)| key == buffered.bytes.as_slice());
                    if let Some(value) = value {
                        out.push((buffered.bytes.clone(), value.to_bytes()?));
                    }
                    pending.next();
                    shadows_stored
                }
                (_, None) => break,
            };
            // Advancing past the last result would step over all tombstones behind it.
            if is_consumed && out.len() < limit {
                stored.next();
            }
        }
        stored.status()?;
        Ok(out)
    }

    /// Passes the pairs of `range`, including buffered writes, to `visit` in descending order until it returns false.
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
        let mut stored = self.db.raw_iterator_cf_opt(&cf_handle(self.db, range.cf)?, options);
        stored.seek_to_last();
        let bound = |bytes: &Vec<u8>| DbKey { cf: range.cf, bytes: bytes.clone() };
        let mut pending = self.pending.range(bound(&range.from)..bound(&range.to)).rev().peekable();
        loop {
            stored.status()?;
            let buffered =
                pending.next_if(|(buffered, _)| stored.key().is_none_or(|key| key <= buffered.bytes.as_slice()));
            let wants_more = match (buffered, stored.item()) {
                (Some((key, Some(value))), _) => visit(&key.bytes, &value.to_bytes()?)?,
                (Some((_, None)), _) => true,
                (None, Some((key, value))) => visit(key, value)?,
                (None, None) => false,
            };
            if !wants_more {
                return Ok(());
            }
            if buffered.is_none_or(|(buffered, _)| stored.key() == Some(buffered.bytes.as_slice())) {
                stored.prev();
            }
        }
    }

    pub(crate) fn is_range_empty(&self, range: &KeyRange) -> Result<bool, MetaError> {
        Ok(self.scan(range, 1)?.is_empty())
    }

    /// Converts all pending changes into one write batch.
    pub(crate) fn into_batch(self) -> Result<WriteBatch, MetaError> {
        let sizes = self.pending.iter().map(|(key, value)| {
            RECORD_OVERHEAD_BYTES + key.bytes.len() + value.as_ref().map_or(0, PendingValue::encoded_len)
        });
        let mut batch = WriteBatch::with_capacity_bytes(sizes.sum());
        let mut scratch = Vec::new();
        for range in &self.deleted_ranges {
            batch.delete_range_cf(&cf_handle(self.db, range.cf)?, &range.from, &range.to);
        }
        for cf in MetaCf::ALL {
            let family = cf_handle(self.db, cf)?;
            let from = DbKey { cf, bytes: Vec::new() };
            for (key, value) in self.pending.range(from..).take_while(|(key, _)| key.cf == cf) {
                match value {
                    Some(PendingValue::Encoded(bytes)) => batch.put_cf(&family, &key.bytes, bytes),
                    Some(PendingValue::Body(body)) => {
                        scratch = stored::encode_into(body, scratch)?;
                        batch.put_cf(&family, &key.bytes, &scratch);
                    }
                    None => batch.delete_cf(&family, &key.bytes),
                }
            }
        }
        Ok(batch)
    }
}

impl StateReader for WriteOverlay<'_> {
    fn get(&self, key: &DbKey) -> Result<Option<Vec<u8>>, MetaError> {
        if !is_cached(key) {
            return self.get_uncached(key);
        }
        if let Some(value) = self.read_cache.borrow().get(key) {
            return Ok(value.clone());
        }
        let value = self.get_uncached(key)?;
        self.read_cache.borrow_mut().insert(key.clone(), value.clone());
        Ok(value)
    }
}

pub(crate) fn check_cancelled(cancelled: Option<&AtomicBool>) -> Result<(), MetaError> {
    if cancelled.is_some_and(|flag| flag.load(Ordering::Relaxed)) { Err(MetaError::cancelled()) } else { Ok(()) }
}

/// The handle of a column family.
pub(crate) fn cf_handle(db: &DB, cf: MetaCf) -> Result<std::sync::Arc<rocksdb::BoundColumnFamily<'_>>, MetaError> {
    db.cf_handle(cf.name()).ok_or(MetaError::MissingColumnFamily(cf.name()))
}
