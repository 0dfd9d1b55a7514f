//! Adds and removes the entries of one queue, and keeps its counters, its bounds and the status of versions.
//!
//! Entries are ordered by object key, so removed ones leave tombstones anywhere in the queue's range. Two things keep
//! scans from stepping over masses of them. A long queue is drained from the front, and scans start at its first
//! entry. A short queue is moved to a fresh range once its tombstones far outnumber its entries.

use cairn_storage_api::meta::record::{Label, VersionRecord};
use cairn_storage_api::meta::replication::{Change, MAX_ENTRIES, Status};
use cairn_storage_base::types::VersionId;

use super::super::objects::Place;
use super::super::{Applier, decrease, increase};
use super::rules::is_replica;
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::replication::{age_in, entry_in};
use crate::schema::{Cf, Key};
use crate::stored::replication::{Omission, Queue, QueuedEntry};
use crate::stored::{self, Flag};

/// By how many the tombstones of a short queue may outnumber its entries. Lower in tests.
const SPARE_TOMBSTONES: u64 = if cfg!(test) { 8 } else { 1_000 };

/// An entry with its object key and version.
pub(super) type Listed = (String, VersionId, QueuedEntry);

impl Applier<'_> {
    /// Queues a change of a version. If the version is queued already, the entry gets a new revision instead, so that
    /// the report of an attempt in flight does not remove it.
    pub(super) fn enqueue(
        &mut self,
        queue: &mut Queue,
        (key, record): (&str, &VersionRecord),
        change: Change,
        storage_class: Option<&String>,
    ) -> Result<(), MetaError> {
        self.clear_omission(queue.id, key, record.version)?;
        let slot = queue.entry(&self.keys, key, record.version);
        if let Some(entry) = self.overlay.load::<QueuedEntry>(&slot)? {
            return self.overlay.put(slot, &QueuedEntry { revision: self.place, ..entry });
        }
        let age = (self.timestamp_ms, queue.next_number);
        let size = if change == Change::Version { record.size } else { 0 };
        let (revision, storage_class) = (self.place, storage_class.cloned());
        let entry = QueuedEntry { change, age, size, first_revision: revision, revision, failed: false, storage_class };
        self.overlay.put(slot, &entry)?;
        self.overlay.put(self.keys.queue_age(queue.id, age), &Flag)?;
        increase(&mut queue.next_number, 1);
        increase(&mut queue.entries, 1);
        increase(&mut queue.bytes, size);
        queue.oldest = Some(queue.oldest.map_or(age, |oldest| oldest.min(age)));
        if queue.first.as_ref().is_none_or(|(first, version)| (key, record.version) < (first.as_str(), *version)) {
            queue.first = Some((key.to_owned(), record.version));
        }
        Ok(())
    }

    /// Queues a whole version or delete marker, whatever an earlier entry or an attempt in flight has sent of it.
    pub(super) fn enqueue_whole(
        &mut self,
        queue: &mut Queue,
        (key, record): (&str, &VersionRecord),
        change: Change,
        storage_class: Option<&String>,
    ) -> Result<(), MetaError> {
        self.enqueue(queue, (key, record), change, storage_class)?;
        let slot = queue.entry(&self.keys, key, record.version);
        let Some(entry) = self.overlay.load::<QueuedEntry>(&slot)? else { return Ok(()) };
        increase(&mut queue.bytes, record.size.saturating_sub(entry.size));
        self.overlay.put(slot, &QueuedEntry { change, size: record.size, first_revision: self.place, ..entry })
    }

    /// Removes an entry. The caller must call [`Self::update_bounds`] after the last removal.
    pub(super) fn dequeue(&mut self, queue: &mut Queue, (key, version): (&str, VersionId), entry: &QueuedEntry) {
        self.overlay.delete(queue.entry(&self.keys, key, version));
        self.overlay.delete(self.keys.queue_age(queue.id, entry.age));
        decrease(&mut queue.entries, 1);
        decrease(&mut queue.bytes, entry.size);
        decrease(&mut queue.failed, u64::from(entry.failed));
        increase(&mut queue.removed, 1);
    }

    /// Finds the first and the oldest entry after removals, and starts a new generation if that is worthwhile.
    pub(super) fn update_bounds(&mut self, queue: &mut Queue) -> Result<(), MetaError> {
        if queue.entries == 0 {
            (queue.first, queue.oldest) = (None, None);
            return self.start_generation(queue);
        }
        if let Some(oldest) = queue.oldest {
            let ages = self.keys.queue_ages(queue.id).starting_at(self.keys.queue_age(queue.id, oldest).bytes);
            let (raw, _) = self.overlay.scan(&ages, 1)?.pop().unwrap_or_default();
            queue.oldest = Some(age_in(&raw).ok_or_else(|| MetaError::corrupt("replication age", &ages.from))?);
        }
        queue.first = self.first_entries(queue, 1)?.pop().map(|(key, version, _)| (key, version));
        if queue.entries <= MAX_ENTRIES as u64 && queue.removed >= queue.entries.saturating_add(SPARE_TOMBSTONES) {
            self.start_generation(queue)?;
        }
        Ok(())
    }

    /// Moves the entries of a short queue to a key range that has no tombstones.
    fn start_generation(&mut self, queue: &mut Queue) -> Result<(), MetaError> {
        let pairs = match queue.range(&self.keys) {
            Some(range) => self.overlay.scan(&range, MAX_ENTRIES)?,
            None => Vec::new(),
        };
        increase(&mut queue.generation, 1);
        queue.removed = 0;
        for (raw, _) in pairs {
            let (key, version) = entry_in(&raw).ok_or_else(|| MetaError::corrupt("replication entry", &raw))?;
            self.overlay.rename(Key { cf: Cf::General, bytes: raw }, queue.entry(&self.keys, &key, version))?;
        }
        Ok(())
    }

    /// Returns the first `limit` entries.
    pub(super) fn first_entries(&self, queue: &Queue, limit: usize) -> Result<Vec<Listed>, MetaError> {
        let Some(range) = queue.range(&self.keys) else { return Ok(Vec::new()) };
        let listed = |(raw, value): (Vec<u8>, Vec<u8>)| {
            let (key, version) = entry_in(&raw).ok_or_else(|| MetaError::corrupt("replication entry", &raw))?;
            Ok((key, version, stored::decode(&value, &raw)?))
        };
        self.overlay.scan(&range, limit)?.into_iter().map(listed).collect()
    }

    /// Sets a version's status from its records in `queues`: failed if any destination has failed, else pending if any
    /// is waiting, else completed if any has it. Delete markers have no status, and replicas keep theirs.
    pub(super) fn update_status(
        &mut self,
        queues: &[Queue],
        place: Place<'_>,
        version: VersionId,
    ) -> Result<(), MetaError> {
        let Some((slot, mut record)) = self.load_version(place, version)?.filter(|(_, record)| !is_replica(record))
        else {
            return Ok(());
        };
        let mut status = None;
        for queue in queues {
            match self.overlay.load::<QueuedEntry>(&queue.entry(&self.keys, place.1, version))? {
                Some(entry) if entry.failed => {
                    status = Some(Status::Failed);
                    break;
                }
                None if self.omission(queue.id, place.1, version)? == Some(Omission::Refused) => {
                    status = Some(Status::Failed);
                    break;
                }
                Some(_) => status = Some(Status::Pending),
                None if status.is_none() && self.was_sent(queue, place.1, version)? => status = Some(Status::Completed),
                None => {}
            }
        }
        if Status::of(&record.attributes) == status {
            return Ok(());
        }
        record.attributes.set_label(Label::Replication, status.as_ref().map(Status::encode));
        self.overlay.put(slot, &record)
    }

    pub(super) fn was_sent(&self, queue: &Queue, key: &str, version: VersionId) -> Result<bool, MetaError> {
        self.overlay.contains(&self.keys.sent_version(queue.id, key, version))
    }
}
