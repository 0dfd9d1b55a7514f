//! Database keys of deleted buckets that can be brought back.

use cairn_storage_base::types::{BucketId, UnixMillis};

use super::{DbKey, KeyBuilder, KeyRange, MetaTable};

impl KeyBuilder {
    pub fn retained_bucket(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::Retained, &[&bucket.0.to_be_bytes()])
    }

    pub fn retained_after(&self, bucket: BucketId) -> KeyRange {
        self.table_range(MetaTable::Retained, &[]).starting_at([&self.retained_bucket(bucket).bytes[..], &[0]].concat())
    }

    /// Indexes retained buckets by the time at which they expire.
    pub fn retained_order(&self, expires_ms: UnixMillis, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::RetainedOrder, &[&expires_ms.to_be_bytes(), &bucket.0.to_be_bytes()])
    }

    pub fn retained_expiring_before(&self, time_ms: UnixMillis) -> KeyRange {
        self.time_range(MetaTable::RetainedOrder, 0, time_ms)
    }

    pub fn delete_run_key(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::DeleteRun, &[&bucket.0.to_be_bytes()])
    }
}
