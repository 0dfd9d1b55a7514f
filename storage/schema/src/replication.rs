//! Database keys of replication. `Table::Replicated` has one record for each replicated bucket. All other records are
//! in `Table::ReplicationRecords`, under their bucket and queue, so that one range holds all records of either.

use cairn_storage_base::types::{BucketId, UnixMillis, VersionId};
use serde::{Deserialize, Serialize};

use super::{Cf, KEY_END, Key, KeyRange, Keys, PREFIX_LEN, Table, escaped, unescaped};

/// The kinds of record that a queue has. Never reuse a tag.
const ENTRY: u8 = 1;
const AGE: u8 = 2;
const SENT: u8 = 3;
const AUDIT: u8 = 4;
const OMISSION: u8 = 5;

const VERSION_LEN: usize = 12;
/// The length of a queue's keys, up to and including the kind of record.
const HEAD_LEN: usize = PREFIX_LEN + 1 + 8 + VERSION_LEN + 1 + 1;

/// Identifies the queue of one bucket and destination. Never reused, even if the destination is removed and added again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueId {
    pub bucket: BucketId,
    /// The log position of the command that created the queue.
    pub created: VersionId,
    /// Tells the queues of that command apart.
    pub number: u8,
}

/// An entry's place in a queue's age index: when it was queued, and a number that no other entry of the queue has.
pub type Age = (UnixMillis, u64);

fn version_bytes(version: VersionId) -> Vec<u8> {
    [&version.log_index.to_be_bytes()[..], &version.position.to_be_bytes()].concat()
}

impl Keys {
    pub fn replicated(&self, bucket: BucketId) -> Key {
        self.general(Table::Replicated, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_replicated(&self) -> KeyRange {
        self.table(Table::Replicated, &[])
    }

    /// The key range of the records of all queues of a bucket.
    pub fn replication_records(&self, bucket: BucketId) -> KeyRange {
        self.table(Table::ReplicationRecords, &[&bucket.0.to_be_bytes()])
    }

    /// The key range of all records of a queue.
    pub fn queue_records(&self, queue: QueueId) -> KeyRange {
        self.in_queue_range(queue, &[])
    }

    /// The database key of an entry. These keys sort by object key, and then oldest version first.
    pub fn queue_entry(&self, queue: QueueId, generation: u64, key: &str, version: VersionId) -> Key {
        let (generation, key) = (generation.to_be_bytes(), escaped(key.as_bytes()));
        self.in_queue(queue, &[&[ENTRY], &generation, &key, &KEY_END, &version_bytes(version)])
    }

    pub fn queue_entries(&self, queue: QueueId, generation: u64) -> KeyRange {
        self.in_queue_range(queue, &[&[ENTRY], &generation.to_be_bytes()])
    }

    pub fn queue_age(&self, queue: QueueId, (queued_ms, number): Age) -> Key {
        self.in_queue(queue, &[&[AGE], &queued_ms.to_be_bytes(), &number.to_be_bytes()])
    }

    pub fn queue_ages(&self, queue: QueueId) -> KeyRange {
        self.in_queue_range(queue, &[&[AGE]])
    }

    /// The database key that records that the queue's destination has received a version.
    pub fn sent_version(&self, queue: QueueId, key: &str, version: VersionId) -> Key {
        self.in_queue(queue, &[&[SENT], &escaped(key.as_bytes()), &KEY_END, &version_bytes(version)])
    }

    pub fn queue_audit(&self, queue: QueueId) -> Key {
        self.in_queue(queue, &[&[AUDIT]])
    }

    pub fn omission(&self, queue: QueueId, key: &str, version: VersionId) -> Key {
        self.in_queue(queue, &[&[OMISSION], &escaped(key.as_bytes()), &KEY_END, &version_bytes(version)])
    }

    pub fn omissions(&self, queue: QueueId) -> KeyRange {
        self.in_queue_range(queue, &[&[OMISSION]])
    }

    fn in_queue(&self, queue: QueueId, parts: &[&[u8]]) -> Key {
        let (bucket, created) = (queue.bucket.0.to_be_bytes(), version_bytes(queue.created));
        self.general(Table::ReplicationRecords, &[&bucket, &created, &[queue.number], &parts.concat()])
    }

    fn in_queue_range(&self, queue: QueueId, parts: &[&[u8]]) -> KeyRange {
        KeyRange::starting_with(Cf::General, self.in_queue(queue, parts).bytes)
    }
}

/// Extracts the object key and the version id from the database key of an entry.
pub fn entry_in(raw: &[u8]) -> Option<(String, VersionId)> {
    let (key, version) = raw.get(HEAD_LEN + 8..)?.split_last_chunk::<VERSION_LEN>()?;
    let (index, position) = version.split_first_chunk::<8>()?;
    let version =
        VersionId { log_index: u64::from_be_bytes(*index), position: u32::from_be_bytes(position.try_into().ok()?) };
    Some((String::from_utf8(unescaped(key)?.into_owned()).ok()?, version))
}

/// Extracts the age from a database key of the age index.
pub fn age_in(raw: &[u8]) -> Option<Age> {
    let (time, number) = raw.get(HEAD_LEN..)?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*time), u64::from_be_bytes(number.try_into().ok()?)))
}
