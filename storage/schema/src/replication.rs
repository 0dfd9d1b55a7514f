//! Database keys of replication. `MetaTable::Replicated` has one record for each replicated bucket. All other records are
//! in `MetaTable::ReplicationRecords`, under their bucket and queue, so that one range holds all records of either.

use cairn_storage_base::types::{BucketId, UnixMillis, VersionId};
use serde::{Deserialize, Serialize};

use super::{DbKey, KEY_END, KEY_PREFIX_LEN, KeyBuilder, KeyRange, MetaCf, MetaTable, escape_key, unescape_key};

/// The kinds of record that a queue has. Never reuse a tag.
const ENTRY_TAG: u8 = 1;
const AGE_TAG: u8 = 2;
const SENT_TAG: u8 = 3;
const AUDIT_TAG: u8 = 4;
const OMISSION_TAG: u8 = 5;

const VERSION_LEN: usize = 12;
/// The length of a queue's keys, up to and including the kind of record.
const QUEUE_PREFIX_LEN: usize = KEY_PREFIX_LEN + 1 + 8 + VERSION_LEN + 1 + 1;

/// Identifies the queue of one bucket and destination. Never reused, even if the destination is removed and added again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationQueueId {
    pub bucket: BucketId,
    /// The log position of the command that created the queue.
    pub created: VersionId,
    /// Tells the queues of that command apart.
    pub number: u8,
}

/// An entry's place in a queue's age index: when it was queued, and a number that no other entry of the queue has.
pub type QueueEntryAge = (UnixMillis, u64);

fn version_bytes(version: VersionId) -> Vec<u8> {
    [&version.log_index.to_be_bytes()[..], &version.position.to_be_bytes()].concat()
}

impl KeyBuilder {
    pub fn replication_state(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::Replicated, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_replication_states(&self) -> KeyRange {
        self.table_range(MetaTable::Replicated, &[])
    }

    /// The key range of the records of all queues of a bucket.
    pub fn replication_records(&self, bucket: BucketId) -> KeyRange {
        self.table_range(MetaTable::ReplicationRecords, &[&bucket.0.to_be_bytes()])
    }

    /// The key range of all records of a queue.
    pub fn queue_records(&self, queue: ReplicationQueueId) -> KeyRange {
        self.queue_key_range(queue, &[])
    }

    /// The database key of an entry. These keys sort by object key, and then oldest version first.
    pub fn queue_entry_key(&self, queue: ReplicationQueueId, generation: u64, key: &str, version: VersionId) -> DbKey {
        let generation = generation.to_be_bytes();
        let key = escape_key(key.as_bytes());
        self.queue_key(queue, &[&[ENTRY_TAG], &generation, &key, &KEY_END, &version_bytes(version)])
    }

    pub fn queue_entries(&self, queue: ReplicationQueueId, generation: u64) -> KeyRange {
        self.queue_key_range(queue, &[&[ENTRY_TAG], &generation.to_be_bytes()])
    }

    pub fn queue_age_key(&self, queue: ReplicationQueueId, (queued_ms, number): QueueEntryAge) -> DbKey {
        self.queue_key(queue, &[&[AGE_TAG], &queued_ms.to_be_bytes(), &number.to_be_bytes()])
    }

    pub fn queue_ages(&self, queue: ReplicationQueueId) -> KeyRange {
        self.queue_key_range(queue, &[&[AGE_TAG]])
    }

    /// The database key that records that the queue's destination has received a version.
    pub fn sent_version(&self, queue: ReplicationQueueId, key: &str, version: VersionId) -> DbKey {
        self.queue_key(queue, &[&[SENT_TAG], &escape_key(key.as_bytes()), &KEY_END, &version_bytes(version)])
    }

    pub fn queue_audit_key(&self, queue: ReplicationQueueId) -> DbKey {
        self.queue_key(queue, &[&[AUDIT_TAG]])
    }

    pub fn omission(&self, queue: ReplicationQueueId, key: &str, version: VersionId) -> DbKey {
        self.queue_key(queue, &[&[OMISSION_TAG], &escape_key(key.as_bytes()), &KEY_END, &version_bytes(version)])
    }

    pub fn omissions(&self, queue: ReplicationQueueId) -> KeyRange {
        self.queue_key_range(queue, &[&[OMISSION_TAG]])
    }

    fn queue_key(&self, queue: ReplicationQueueId, parts: &[&[u8]]) -> DbKey {
        let bucket = queue.bucket.0.to_be_bytes();
        let created = version_bytes(queue.created);
        self.table_key(MetaTable::ReplicationRecords, &[&bucket, &created, &[queue.number], &parts.concat()])
    }

    fn queue_key_range(&self, queue: ReplicationQueueId, parts: &[&[u8]]) -> KeyRange {
        KeyRange::starting_with(MetaCf::General, self.queue_key(queue, parts).bytes)
    }
}

/// Extracts the object key and the version id from the database key of an entry.
pub fn parse_queue_entry_key(raw: &[u8]) -> Option<(String, VersionId)> {
    let (key, version) = raw.get(QUEUE_PREFIX_LEN + 8..)?.split_last_chunk::<VERSION_LEN>()?;
    let (index, position) = version.split_first_chunk::<8>()?;
    let version =
        VersionId { log_index: u64::from_be_bytes(*index), position: u32::from_be_bytes(position.try_into().ok()?) };
    Some((String::from_utf8(unescape_key(key)?.into_owned()).ok()?, version))
}

/// Extracts the age from a database key of the age index.
pub fn parse_queue_age(raw: &[u8]) -> Option<QueueEntryAge> {
    let (time, number) = raw.get(QUEUE_PREFIX_LEN..)?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*time), u64::from_be_bytes(number.try_into().ok()?)))
}
