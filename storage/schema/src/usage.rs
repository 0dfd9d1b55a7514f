//! Database keys of quota usage, lifecycle scan progress and space pressure.

use cairn_storage_base::types::{BucketId, ManifestId, UserId, VersionId};

use super::{DbKey, KeyBuilder, KeyRange, MetaTable};

impl KeyBuilder {
    pub fn space_pressure_key(&self) -> DbKey {
        self.table_key(MetaTable::Pressure, &[])
    }

    pub fn lifecycle_bookmark(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::Bookmark, &[&bucket.0.to_be_bytes()])
    }

    pub fn quota_share(&self, user: UserId) -> DbKey {
        self.table_key(MetaTable::Share, &[&user.0])
    }

    pub fn all_buckets(&self) -> KeyRange {
        self.table_range(MetaTable::Bucket, &[])
    }

    pub fn all_parts(&self) -> KeyRange {
        self.table_range(MetaTable::Part, &[])
    }

    pub fn bucket_usage(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::Usage, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_usages(&self) -> KeyRange {
        self.table_range(MetaTable::Usage, &[])
    }

    /// The database key that is present if the bucket's usage is counted with a ledger.
    pub fn ledger_flag(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::Ledger, &[&bucket.0.to_be_bytes()])
    }

    pub fn ledger_range(&self, bucket: BucketId) -> KeyRange {
        self.table_range(MetaTable::Ledger, &[&bucket.0.to_be_bytes()])
    }

    pub fn ledger_inline(&self, bucket: BucketId, id: ManifestId) -> DbKey {
        self.table_key(MetaTable::Ledger, &[&bucket.0.to_be_bytes(), &[1], &id.0])
    }

    pub fn ledger_part(&self, bucket: BucketId, id: ManifestId) -> DbKey {
        self.table_key(MetaTable::Ledger, &[&bucket.0.to_be_bytes(), &[2], &id.0])
    }

    pub fn ledger_annotation_set_key(&self, bucket: BucketId, set: VersionId) -> DbKey {
        let index = set.log_index.to_be_bytes();
        let position = set.position.to_be_bytes();
        self.table_key(MetaTable::Ledger, &[&bucket.0.to_be_bytes(), &[3], &index, &position])
    }

    /// The database key that counts the object keys with a version of a manifest.
    pub fn ledger_key_count_db_key(&self, bucket: BucketId, id: ManifestId) -> DbKey {
        self.ledger_version_count_key(bucket, id, "")
    }

    /// The database key that counts one object key's versions of a manifest.
    pub fn ledger_version_count_key(&self, bucket: BucketId, id: ManifestId, key: &str) -> DbKey {
        self.table_key(MetaTable::Ledger, &[&bucket.0.to_be_bytes(), &[4], &id.0, key.as_bytes()])
    }

    /// The database key that is present until all of the bucket's existing objects are counted toward its quota.
    pub fn uncounted_flag(&self, bucket: BucketId) -> DbKey {
        self.table_key(MetaTable::Uncounted, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_uncounted(&self) -> KeyRange {
        self.table_range(MetaTable::Uncounted, &[])
    }
}
