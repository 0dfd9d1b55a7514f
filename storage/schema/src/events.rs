//! Database keys of event queues, ordered by target and event number, and of event feeds.

use cairn_storage_base::types::BucketId;

use super::{DbKey, KEY_END, KEY_PREFIX_LEN, KeyBuilder, KeyRange, MetaCf, MetaTable, escape_key};

impl KeyBuilder {
    pub fn event_queue(&self, target: &str) -> DbKey {
        self.table_key(MetaTable::EventQueue, &[target.as_bytes()])
    }

    pub fn event_queues(&self) -> KeyRange {
        self.table_range(MetaTable::EventQueue, &[])
    }

    pub fn event(&self, target: &str, number: u64) -> DbKey {
        self.table_key(MetaTable::Event, &[&escape_key(target.as_bytes()), &KEY_END, &number.to_be_bytes()])
    }

    pub fn feed(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::Feed, &[&bucket.0.to_be_bytes()])
    }

    pub fn feeds(&self) -> KeyRange {
        self.table_range(MetaTable::Feed, &[])
    }

    pub fn feed_event(&self, bucket: BucketId, number: u64) -> DbKey {
        self.table_key(MetaTable::FeedEvent, &[&bucket.0.to_be_bytes(), &number.to_be_bytes()])
    }

    /// The key range of the events queued for a notification target, starting at event `number`.
    pub fn events_from(&self, target: &str, number: u64) -> KeyRange {
        let target_prefix = self.table_key(MetaTable::Event, &[&escape_key(target.as_bytes()), &KEY_END]).bytes;
        KeyRange::starting_with(MetaCf::General, target_prefix).starting_at(self.event(target, number).bytes)
    }
}

/// Extracts the target's name from a database key of the `EventQueue` table.
pub fn parse_event_target(raw: &[u8]) -> Option<&str> {
    std::str::from_utf8(raw.get(KEY_PREFIX_LEN + 1..)?).ok()
}
