//! Adds and removes the entries of one queue, and keeps its counters, its bounds and the status of versions.
//!
//! Entries are ordered by object key, so removed ones leave tombstones anywhere in the queue's range. Two things keep
//! scans from stepping over masses of them. A long queue is drained from the front, and scans start at its first
//! entry. A short queue is moved to a fresh range once its tombstones far outnumber its entries.

use cairn_storage_api::meta::record::{VersionLabel, VersionRecord};
use cairn_storage_api::meta::replication::{MAX_QUEUE_ENTRIES, ReplicationChange, ReplicationStatus};
use cairn_storage_base::types::VersionId;

use super::super::{CommandApplier, add_saturating, subtract_saturating};
use super::rules::is_replica;
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::replication::{parse_queue_age, parse_queue_entry_key};
use crate::schema::{DbKey, MetaCf};
use crate::stored::replication::{DestinationQueue, OmissionReason, QueuedEntry};
use crate::stored::{self, PresenceFlag};

/// By how many the tombstones of a short queue may outnumber its entries. Lower in tests.
const MAX_EXCESS_TOMBSTONES: u64 = if cfg!(test) { 8 } else { 1_000 };

/// An entry with its object key and version.
pub(super) type KeyedQueueEntry = (String, VersionId, QueuedEntry);

impl CommandApplier<'_> {
    /// Queues a change of a version. If the version is queued already, the entry gets a new revision instead, so that
    /// the report of an attempt in flight does not remove it.
    pub(super) fn enqueue_or_bump_revision(
        &mut self,
        queue: &mut DestinationQueue,
        key: &str,
        record: &VersionRecord,
        change: ReplicationChange,
        storage_class: Option<&String>,
    ) -> Result<(), MetaError> {
        self.clear_omission(queue.id, key, record.version)?;
        let db_key = queue.entry_key(&self.keys, key, record.version);
        if let Some(entry) = self.overlay.load::<QueuedEntry>(&db_key)? {
            return self.overlay.put(db_key, &QueuedEntry { revision: self.log_position, ..entry });
        }
        let age = (self.timestamp_ms, queue.next_number);
        let size = if change == ReplicationChange::Version { record.size } else { 0 };
        let revision = self.log_position;
        let storage_class = storage_class.cloned();
        let entry = QueuedEntry { change, age, size, first_revision: revision, revision, failed: false, storage_class };
        self.overlay.put(db_key, &entry)?;
        self.overlay.put(self.keys.queue_age_key(queue.id, age), &PresenceFlag)?;
        add_saturating(&mut queue.next_number, 1);
        add_saturating(&mut queue.entries, 1);
        add_saturating(&mut queue.bytes, size);
        queue.oldest = Some(queue.oldest.map_or(age, |oldest| oldest.min(age)));
        if queue.first.as_ref().is_none_or(|(first, version)| (key, record.version) < (first.as_str(), *version)) {
            queue.first = Some((key.to_owned(), record.version));
        }
        Ok(())
    }

    /// Queues a whole version or delete marker, whatever an earlier entry or an attempt in flight has sent of it.
    pub(super) fn enqueue_whole_version(
        &mut self,
        queue: &mut DestinationQueue,
        key: &str,
        record: &VersionRecord,
        change: ReplicationChange,
        storage_class: Option<&String>,
    ) -> Result<(), MetaError> {
        self.enqueue_or_bump_revision(queue, key, record, change, storage_class)?;
        let db_key = queue.entry_key(&self.keys, key, record.version);
        let Some(entry) = self.overlay.load::<QueuedEntry>(&db_key)? else { return Ok(()) };
        add_saturating(&mut queue.bytes, record.size.saturating_sub(entry.size));
        self.overlay.put(db_key, &QueuedEntry { change, size: record.size, first_revision: self.log_position, ..entry })
    }

    /// Removes an entry. The caller must call [`Self::update_bounds_and_maybe_compact`] after the last removal.
    pub(super) fn dequeue(&mut self, queue: &mut DestinationQueue, key: &str, version: VersionId, entry: &QueuedEntry) {
        self.overlay.delete(queue.entry_key(&self.keys, key, version));
        self.overlay.delete(self.keys.queue_age_key(queue.id, entry.age));
        subtract_saturating(&mut queue.entries, 1);
        subtract_saturating(&mut queue.bytes, entry.size);
        subtract_saturating(&mut queue.failed, u64::from(entry.failed));
        add_saturating(&mut queue.removed, 1);
    }

    /// Finds the first and the oldest entry after removals, and starts a new generation if that is worthwhile.
    pub(super) fn update_bounds_and_maybe_compact(&mut self, queue: &mut DestinationQueue) -> Result<(), MetaError> {
        if queue.entries == 0 {
            (queue.first, queue.oldest) = (None, None);
            return self.move_queue_to_new_generation(queue);
        }
        if let Some(oldest) = queue.oldest {
            let ages = self.keys.queue_ages(queue.id).starting_at(self.keys.queue_age_key(queue.id, oldest).bytes);
            let (raw, _) = self.overlay.scan(&ages, 1)?.pop().unwrap_or_default();
            queue.oldest =
                Some(parse_queue_age(&raw).ok_or_else(|| MetaError::corrupt("replication age", &ages.from))?);
        }
        queue.first = self.first_queue_entries(queue, 1)?.pop().map(|(key, version, _)| (key, version));
        if queue.entries <= MAX_QUEUE_ENTRIES as u64
            && queue.removed >= queue.entries.saturating_add(MAX_EXCESS_TOMBSTONES)
        {
            self.move_queue_to_new_generation(queue)?;
        }
        Ok(())
    }

    /// Moves the entries of a short queue to a key range that has no tombstones.
    fn move_queue_to_new_generation(&mut self, queue: &mut DestinationQueue) -> Result<(), MetaError> {
        let pairs = match queue.entries_range(&self.keys) {
            Some(range) => self.overlay.scan(&range, MAX_QUEUE_ENTRIES)?,
            None => Vec::new(),
        };
        add_saturating(&mut queue.generation, 1);
        queue.removed = 0;
        for (raw, _) in pairs {
            let (key, version) =
                parse_queue_entry_key(&raw).ok_or_else(|| MetaError::corrupt("replication entry", &raw))?;
            self.overlay
                .move_value(DbKey { cf: MetaCf::General, bytes: raw }, queue.entry_key(&self.keys, &key, version))?;
        }
        Ok(())
    }

    /// Returns the first `limit` entries.
    pub(super) fn first_queue_entries(
        &self,
        queue: &DestinationQueue,
        limit: usize,
    ) -> Result<Vec<KeyedQueueEntry>, MetaError> {
        let Some(range) = queue.entries_range(&self.keys) else { return Ok(Vec::new()) };
        let decode_entry = |(raw, value): (Vec<u8>, Vec<u8>)| {
            let (key, version) =
                parse_queue_entry_key(&raw).ok_or_else(|| MetaError::corrupt("replication entry", &raw))?;
            Ok((key, version, stored::decode(&value, &raw)?))
        };
        self.overlay.scan(&range, limit)?.into_iter().map(decode_entry).collect()
    }

    /// Sets a version's status from its records in `queues`: failed if any destination has failed, else pending if any
    /// is waiting, else completed if any has it. Delete markers have no status, and replicas keep theirs.
    pub(super) fn update_replication_status(
        &mut self,
        queues: &[DestinationQueue],
        object: ObjectRef<'_>,
        version: VersionId,
    ) -> Result<(), MetaError> {
        let Some((db_key, mut record)) =
            self.load_non_marker_version(object, version)?.filter(|(_, record)| !is_replica(record))
        else {
            return Ok(());
        };
        let mut status = None;
        for queue in queues {
            match self.overlay.load::<QueuedEntry>(&queue.entry_key(&self.keys, object.key, version))? {
                Some(entry) if entry.failed => {
                    status = Some(ReplicationStatus::Failed);
                    break;
                }
                None if self.load_omission(queue.id, object.key, version)? == Some(OmissionReason::Refused) => {
                    status = Some(ReplicationStatus::Failed);
                    break;
                }
                Some(_) => status = Some(ReplicationStatus::Pending),
                None if status.is_none() && self.was_sent(queue, object.key, version)? => {
                    status = Some(ReplicationStatus::Completed)
                }
                None => {}
            }
        }
        if ReplicationStatus::from_attributes(&record.attributes) == status {
            return Ok(());
        }
        record.attributes.set_label(VersionLabel::Replication, status.as_ref().map(ReplicationStatus::encode));
        self.overlay.put(db_key, &record)
    }

    pub(super) fn was_sent(&self, queue: &DestinationQueue, key: &str, version: VersionId) -> Result<bool, MetaError> {
        self.overlay.contains(&self.keys.sent_version(queue.id, key, version))
    }
}
