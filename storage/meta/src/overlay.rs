//! Buffers the writes of one apply call on top of the database. Each command sees the writes of earlier ones, and
//! nothing reaches the database until all are done.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use rocksdb::{DB, ReadOptions, ReadTier, Snapshot, WriteBatch};

use crate::error::MetaError;
use crate::schema::{Cf, Key, KeyRange, PREFIX_LEN, Table};
use crate::stored::{self, InlineBody, Stored};

/// Reads single database keys, from the overlay or from a snapshot.
pub(crate) trait Read {
    fn get(&self, key: &Key) -> Result<Option<Vec<u8>>, MetaError>;

    fn load<T: Stored>(&self, key: &Key) -> Result<Option<T>, MetaError> {
        self.get(key)?.map(|bytes| stored::decode(&bytes, &key.bytes)).transpose()
    }
}

/// A database key and its encoded value.
pub(crate) type Pair = (Vec<u8>, Vec<u8>);

/// A generous estimate of a write batch's overhead per record, in bytes: tag, column family and lengths.
const RECORD_OVERHEAD: usize = 16;

/// The tables that every write reads.
const CACHED: [Table; 8] = [
    Table::Bucket,
    Table::Usage,
    Table::VersionBase,
    Table::History,
    Table::DefaultWindow,
    Table::Replicated,
    Table::Level,
    Table::DeleteRun,
];

fn is_cached(key: &Key) -> bool {
    key.cf == Cf::General && CACHED.iter().any(|table| key.bytes.get(PREFIX_LEN) == Some(&(*table as u8)))
}

/// A value waiting to be written to the database.
enum Value {
    Encoded(Vec<u8>),
    /// An inline body, which shares its memory with the command that carried it.
    Body(InlineBody),
}

impl Value {
    fn encoded(&self) -> Result<Vec<u8>, MetaError> {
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

pub(crate) struct Overlay<'a> {
    db: &'a DB,
    /// These three are set only for a prefetch, which runs concurrently with applies.
    snapshot: Option<&'a Snapshot<'a>>,
    cancelled: Option<&'a AtomicBool>,
    in_memory: bool,
    /// The buffered writes; `None` where the key was deleted.
    pending: BTreeMap<Key, Option<Value>>,
    /// Ranges to delete before all puts. Earlier pending writes in them are discarded; later ones are kept. Scans
    /// ignore these deletions, so the ranges must not be scanned.
    dropped: Vec<KeyRange>,
    /// Cached reads of the tables in [`CACHED`], which spare a search of `pending` too. A write evicts its key.
    seen: RefCell<BTreeMap<Key, Option<Vec<u8>>>>,
}

impl<'a> Overlay<'a> {
    pub(crate) fn new(db: &'a DB) -> Self {
        Self {
            db,
            snapshot: None,
            cancelled: None,
            in_memory: false,
            pending: BTreeMap::new(),
            dropped: Vec::new(),
            seen: RefCell::default(),
        }
    }

    /// Reads from `snapshot`, and fails once `cancelled` is set. With `in_memory`, a read that needs the disk fails.
    pub(crate) fn at(self, snapshot: &'a Snapshot<'a>, cancelled: Option<&'a AtomicBool>, in_memory: bool) -> Self {
        Self { snapshot: Some(snapshot), cancelled, in_memory, ..self }
    }

    fn options(&self) -> Result<ReadOptions, MetaError> {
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

    pub(crate) fn put<T: Stored>(&mut self, key: Key, value: &T) -> Result<(), MetaError> {
        let bytes = stored::encode(value)?;
        self.write(key, Some(Value::Encoded(bytes)));
        Ok(())
    }

    /// Adds a pending write of a small object's body. Unlike [`Overlay::put`], it does not copy the body.
    pub(crate) fn put_body(&mut self, key: Key, body: InlineBody) {
        self.write(key, Some(Value::Body(body)));
    }

    pub(crate) fn delete(&mut self, key: Key) {
        self.write(key, None);
    }

    fn write(&mut self, key: Key, value: Option<Value>) {
        if is_cached(&key) {
            self.seen.get_mut().remove(&key);
        }
        self.pending.insert(key, value);
    }

    /// Moves a value from one key to another.
    pub(crate) fn rename(&mut self, from: Key, to: Key) -> Result<(), MetaError> {
        let value = self.get(&from)?.ok_or_else(|| MetaError::corrupt("value to move", &from.bytes))?;
        self.write(to, Some(Value::Encoded(value)));
        self.delete(from);
        Ok(())
    }

    /// Deletes a range. The caller must not scan it afterwards, because scans do not see this deletion.
    pub(crate) fn drop_range(&mut self, range: KeyRange) {
        if range.from < range.to {
            let is_inside = |key: &Key| key.cf == range.cf && key.bytes >= range.from && key.bytes < range.to;
            self.pending.retain(|key, _| !is_inside(key));
            self.seen.get_mut().retain(|key, _| !is_inside(key));
            self.dropped.push(range);
        }
    }

    fn get_uncached(&self, key: &Key) -> Result<Option<Vec<u8>>, MetaError> {
        match self.pending.get(key) {
            Some(pending) => pending.as_ref().map(Value::encoded).transpose(),
            None if self.is_dropped(key) => Ok(None),
            None => Ok(self.db.get_cf_opt(&handle(self.db, key.cf)?, &key.bytes, &self.options()?)?),
        }
    }

    fn is_dropped(&self, key: &Key) -> bool {
        self.dropped.iter().any(|range| key.cf == range.cf && key.bytes >= range.from && key.bytes < range.to)
    }

    pub(crate) fn contains(&self, key: &Key) -> Result<bool, MetaError> {
        match self.pending.get(key) {
            Some(pending) => Ok(pending.is_some()),
            None if self.is_dropped(key) => Ok(false),
            None => Ok(self.db.get_pinned_cf_opt(&handle(self.db, key.cf)?, &key.bytes, &self.options()?)?.is_some()),
        }
    }

    /// Returns the first `limit` keys and values in `range`, including buffered writes.
    pub(crate) fn scan(&self, range: &KeyRange, limit: usize) -> Result<Vec<Pair>, MetaError> {
        if range.from >= range.to || limit == 0 {
            return Ok(Vec::new());
        }
        let mut options = self.options()?;
        options.set_iterate_upper_bound(range.to.clone());
        let mut stored = self.db.raw_iterator_cf_opt(&handle(self.db, range.cf)?, options);
        stored.seek(&range.from);
        let bound = |bytes: &Vec<u8>| Key { cf: range.cf, bytes: bytes.clone() };
        let mut pending = self.pending.range(bound(&range.from)..bound(&range.to)).peekable();

        let mut out = Vec::new();
        while out.len() < limit {
            check_cancelled(self.cancelled)?;
            let is_consumed = match (stored.item(), pending.peek()) {
                (Some((key, value)), next) if next.is_none_or(|(over, _)| key < over.bytes.as_slice()) => {
                    out.push((key.to_vec(), value.to_vec()));
                    true
                }
                (under, Some((over, value))) => {
                    let hides = under.is_some_and(|(key, _)| key == over.bytes.as_slice());
                    if let Some(value) = value {
                        out.push((over.bytes.clone(), value.encoded()?));
                    }
                    pending.next();
                    hides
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

    /// Passes the pairs of `range`, including buffered writes, to `each` in descending order until it returns false.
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
        let mut stored = self.db.raw_iterator_cf_opt(&handle(self.db, range.cf)?, options);
        stored.seek_to_last();
        let bound = |bytes: &Vec<u8>| Key { cf: range.cf, bytes: bytes.clone() };
        let mut pending = self.pending.range(bound(&range.from)..bound(&range.to)).rev().peekable();
        loop {
            stored.status()?;
            let over = pending.next_if(|(over, _)| stored.key().is_none_or(|key| key <= over.bytes.as_slice()));
            let wants_more = match (over, stored.item()) {
                (Some((key, Some(value))), _) => each(&key.bytes, &value.encoded()?)?,
                (Some((_, None)), _) => true,
                (None, Some((key, value))) => each(key, value)?,
                (None, None) => false,
            };
            if !wants_more {
                return Ok(());
            }
            if over.is_none_or(|(over, _)| stored.key() == Some(over.bytes.as_slice())) {
                stored.prev();
            }
        }
    }

    pub(crate) fn is_empty(&self, range: &KeyRange) -> Result<bool, MetaError> {
        Ok(self.scan(range, 1)?.is_empty())
    }

    /// Converts all pending changes into one write batch.
    pub(crate) fn into_batch(self) -> Result<WriteBatch, MetaError> {
        let sizes = self
            .pending
            .iter()
            .map(|(key, value)| RECORD_OVERHEAD + key.bytes.len() + value.as_ref().map_or(0, Value::encoded_len));
        let mut batch = WriteBatch::with_capacity_bytes(sizes.sum());
        let mut scratch = Vec::new();
        for range in &self.dropped {
            batch.delete_range_cf(&handle(self.db, range.cf)?, &range.from, &range.to);
        }
        for cf in Cf::ALL {
            let handle = handle(self.db, cf)?;
            let from = Key { cf, bytes: Vec::new() };
            for (key, value) in self.pending.range(from..).take_while(|(key, _)| key.cf == cf) {
                match value {
                    Some(Value::Encoded(bytes)) => batch.put_cf(&handle, &key.bytes, bytes),
                    Some(Value::Body(body)) => {
                        scratch = stored::encode_reusing(body, scratch)?;
                        batch.put_cf(&handle, &key.bytes, &scratch);
                    }
                    None => batch.delete_cf(&handle, &key.bytes),
                }
            }
        }
        Ok(batch)
    }
}

impl Read for Overlay<'_> {
    fn get(&self, key: &Key) -> Result<Option<Vec<u8>>, MetaError> {
        if !is_cached(key) {
            return self.get_uncached(key);
        }
        if let Some(value) = self.seen.borrow().get(key) {
            return Ok(value.clone());
        }
        let value = self.get_uncached(key)?;
        self.seen.borrow_mut().insert(key.clone(), value.clone());
        Ok(value)
    }
}

pub(crate) fn check_cancelled(cancelled: Option<&AtomicBool>) -> Result<(), MetaError> {
    if cancelled.is_some_and(|flag| flag.load(Ordering::Relaxed)) { Err(MetaError::cancelled()) } else { Ok(()) }
}

/// The handle of a column family.
pub(crate) fn handle(db: &DB, cf: Cf) -> Result<std::sync::Arc<rocksdb::BoundColumnFamily<'_>>, MetaError> {
    db.cf_handle(cf.name()).ok_or(MetaError::MissingColumnFamily(cf.name()))
}
