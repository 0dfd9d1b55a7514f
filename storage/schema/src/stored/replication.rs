//! The stored records of replication. `schema/replication` has their keys.

use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::replication::{ReplicationChange, ReplicationDestination, ReplicationVerification};
use cairn_storage_base::types::{UnixMillis, VersionId};
use serde::{Deserialize, Serialize};

use super::stored;
use crate::replication::{QueueEntryAge, ReplicationQueueId};
use crate::{DbKey, KeyBuilder, KeyRange};

stored! {
    BucketReplication, "replicated bucket";
    QueuedEntry, "replication entry";
    SentVersion, "replicated version";
    QueueAudit, "replication audit";
    OmissionReason, "replication omission";
}

/// The replication state of a bucket. It exists while the bucket has rules, or entries of removed destinations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketReplication {
    /// One queue for each destination of the rules.
    pub queues: Vec<DestinationQueue>,
    /// The queues of removed destinations, until their entries are gone.
    pub retired: Vec<DestinationQueue>,
    /// The process that holds the lease, and when the lease ends.
    pub server: u64,
    pub until_ms: UnixMillis,
}

/// The counters and bounds of one queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationQueue {
    pub id: ReplicationQueueId,
    pub destination: ReplicationDestination,
    pub entries: u64,
    pub bytes: u64,
    pub failed: u64,
    /// The object key and version of the first entry. Scans start here, after the tombstones of earlier entries.
    pub first: Option<(String, VersionId)>,
    /// The age of the oldest entry.
    pub oldest: Option<QueueEntryAge>,
    /// The number for the age of the next entry.
    pub next_number: u64,
    /// Part of each entry's database key. A new generation leaves the tombstones of the previous one behind.
    pub generation: u64,
    /// How many entries were removed in this generation.
    pub removed: u64,
    /// Where the scan of existing versions continues, while it runs.
    pub scan: Option<ReplicationScanCursor>,
}

impl DestinationQueue {
    pub fn new(id: ReplicationQueueId, destination: ReplicationDestination) -> Self {
        Self {
            id,
            destination,
            entries: 0,
            bytes: 0,
            failed: 0,
            first: None,
            oldest: None,
            next_number: 0,
            generation: 0,
            removed: 0,
            scan: None,
        }
    }

    /// Returns the database key of a version's entry.
    pub fn entry_key(&self, keys: &KeyBuilder, key: &str, version: VersionId) -> DbKey {
        keys.queue_entry_key(self.id, self.generation, key, version)
    }

    /// Returns the key range from the first entry on; `None` if the queue is empty.
    pub fn entries_range(&self, keys: &KeyBuilder) -> Option<KeyRange> {
        let (key, version) = self.first.as_ref()?;
        Some(keys.queue_entries(self.id, self.generation).starting_at(self.entry_key(keys, key, *version).bytes))
    }
}

/// The scan has examined all keys before `key`, and the versions of `key` from `examined` on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationScanCursor {
    pub key: String,
    pub examined: Option<VersionId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedEntry {
    pub change: ReplicationChange,
    pub age: QueueEntryAge,
    /// The bytes to send.
    pub size: u64,
    /// Reports for revisions before this one are ignored.
    pub first_revision: VersionId,
    pub revision: VersionId,
    pub failed: bool,
    pub storage_class: Option<String>,
}

/// Records that a destination has received a version or a delete marker, and its id there. It is removed with the
/// version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentVersion(pub Option<String>);

/// Why a destination lacks a change that is not queued. Encoded by position: add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OmissionReason {
    Skipped,
    Refused,
}

/// The stored part of a queue's `Audit`, which describes the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueAudit {
    pub skipped: u64,
    pub refused: u64,
    pub skips: u64,
    pub restored: bool,
    pub has_sent: bool,
    pub target_site: Option<SiteId>,
    pub target_replaced: bool,
    /// With the log position at which it was recorded.
    pub verified: Option<(VersionId, ReplicationVerification)>,
}

impl QueueAudit {
    pub fn counter_mut(&mut self, omission: OmissionReason) -> &mut u64 {
        match omission {
            OmissionReason::Skipped => &mut self.skipped,
            OmissionReason::Refused => &mut self.refused,
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::{BucketId, GroupId};

    use super::*;
    use crate::replication::{parse_queue_age, parse_queue_entry_key};
    use crate::stored::encode;

    const VERSION: VersionId = VersionId { log_index: 300, position: 2 };
    const ID: ReplicationQueueId = ReplicationQueueId { bucket: BucketId(7), created: VERSION, number: 1 };

    #[test]
    fn the_stored_values_keep_their_bytes() {
        let queue = DestinationQueue {
            entries: 3,
            bytes: 4,
            failed: 5,
            first: Some(("k".into(), VERSION)),
            oldest: Some((6, 7)),
            next_number: 8,
            generation: 9,
            removed: 10,
            scan: Some(ReplicationScanCursor { key: "s".into(), examined: Some(VERSION) }),
            ..DestinationQueue::new(ID, ReplicationDestination { target: "t".into(), bucket: "b".into() })
        };
        let replicated = BucketReplication { queues: vec![queue], retired: Vec::new(), server: 11, until_ms: 12 };
        assert_eq!(
            hex::encode(encode(&replicated).unwrap()),
            "010107ac0202010174016203040501016bac020201060708090a01017301ac0202000b0c"
        );
        let entry = QueuedEntry {
            change: ReplicationChange::Metadata,
            age: (3, 4),
            size: 5,
            first_revision: VersionId::default(),
            revision: VERSION,
            failed: true,
            storage_class: Some("c".into()),
        };
        assert_eq!(hex::encode(encode(&entry).unwrap()), "01020304050000ac020201010163");
        assert_eq!(hex::encode(encode(&SentVersion(Some("v".into()))).unwrap()), "01010176");
    }

    #[test]
    fn the_database_keys_keep_their_bytes_and_decode() {
        let keys = KeyBuilder::new(GroupId(1), 2);
        let group = "0000000100000002";
        let bucket = "0000000000000007";
        let version = "000000000000012c00000002";
        let queue = format!("{group}91{bucket}{version}01");
        let entry = keys.queue_entry_key(ID, 3, "k\0", VERSION).bytes;
        let age = keys.queue_age_key(ID, (4, 5)).bytes;
        assert_eq!(hex::encode(keys.replication_state(ID.bucket).bytes), format!("{group}90{bucket}"));
        assert_eq!(hex::encode(&entry), format!("{queue}0100000000000000036b00ff0001{version}"));
        assert_eq!(hex::encode(&age), format!("{queue}0200000000000000040000000000000005"));
        assert_eq!(hex::encode(keys.sent_version(ID, "k", VERSION).bytes), format!("{queue}036b0001{version}"));
        assert_eq!(
            (parse_queue_entry_key(&entry), parse_queue_age(&age)),
            (Some(("k\0".to_owned(), VERSION)), Some((4, 5)))
        );
    }
}
