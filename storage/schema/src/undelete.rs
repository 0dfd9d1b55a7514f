//! Database keys of deleted buckets that can be brought back.

use cairn_storage_base::types::{BucketId, UnixMillis};

use super::{Key, KeyRange, Keys, Table};

impl Keys {
    pub fn retained(&self, bucket: BucketId) -> Key {
        self.general(Table::Retained, &[&bucket.0.to_be_bytes()])
    }

    pub fn retained_after(&self, bucket: BucketId) -> KeyRange {
        self.table(Table::Retained, &[]).starting_at([&self.retained(bucket).bytes[..], &[0]].concat())
    }

    /// Indexes retained buckets by the time at which they expire.
    pub fn retained_order(&self, expires_ms: UnixMillis, bucket: BucketId) -> Key {
        self.general(Table::RetainedOrder, &[&expires_ms.to_be_bytes(), &bucket.0.to_be_bytes()])
    }

    pub fn retained_expiring_before(&self, time_ms: UnixMillis) -> KeyRange {
        self.times(Table::RetainedOrder, 0, time_ms)
    }

    pub fn delete_run(&self, bucket: BucketId) -> Key {
        self.general(Table::DeleteRun, &[&bucket.0.to_be_bytes()])
    }
}
