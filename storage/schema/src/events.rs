//! Database keys of event queues, ordered by target and event number, and of event feeds.

use cairn_storage_base::types::BucketId;

use super::{Cf, KEY_END, Key, KeyRange, Keys, PREFIX_LEN, Table, escaped};

impl Keys {
    pub fn event_queue(&self, target: &str) -> Key {
        self.general(Table::EventQueue, &[target.as_bytes()])
    }

    pub fn event_queues(&self) -> KeyRange {
        self.table(Table::EventQueue, &[])
    }

    pub fn event(&self, target: &str, number: u64) -> Key {
        self.general(Table::Event, &[&escaped(target.as_bytes()), &KEY_END, &number.to_be_bytes()])
    }

    pub fn feed(&self, bucket: BucketId) -> Key {
        self.general(Table::Feed, &[&bucket.0.to_be_bytes()])
    }

    pub fn feeds(&self) -> KeyRange {
        self.table(Table::Feed, &[])
    }

    pub fn feed_event(&self, bucket: BucketId, number: u64) -> Key {
        self.general(Table::FeedEvent, &[&bucket.0.to_be_bytes(), &number.to_be_bytes()])
    }

    /// The key range of the events queued for a notification target, starting at event `number`.
    pub fn events_from(&self, target: &str, number: u64) -> KeyRange {
        let of_target = self.general(Table::Event, &[&escaped(target.as_bytes()), &KEY_END]).bytes;
        KeyRange::starting_with(Cf::General, of_target).starting_at(self.event(target, number).bytes)
    }
}

/// Extracts the target's name from a database key of the `EventQueue` table.
pub fn target_of(raw: &[u8]) -> Option<&str> {
    std::str::from_utf8(raw.get(PREFIX_LEN + 1..)?).ok()
}
