//! Database keys of quota usage, lifecycle scan progress and space pressure.

use cairn_storage_base::types::{BucketId, ManifestId, UserId, VersionId};

use super::{Key, KeyRange, Keys, Table};

impl Keys {
    pub fn pressure(&self) -> Key {
        self.general(Table::Pressure, &[])
    }

    pub fn bookmark(&self, bucket: BucketId) -> Key {
        self.general(Table::Bookmark, &[&bucket.0.to_be_bytes()])
    }

    pub fn share(&self, user: UserId) -> Key {
        self.general(Table::Share, &[&user.0])
    }

    pub fn all_buckets(&self) -> KeyRange {
        self.table(Table::Bucket, &[])
    }

    pub fn all_parts(&self) -> KeyRange {
        self.table(Table::Part, &[])
    }

    pub fn usage(&self, bucket: BucketId) -> Key {
        self.general(Table::Usage, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_usages(&self) -> KeyRange {
        self.table(Table::Usage, &[])
    }

    /// The database key that is present if the bucket's usage is counted with a ledger.
    pub fn has_ledger(&self, bucket: BucketId) -> Key {
        self.general(Table::Ledger, &[&bucket.0.to_be_bytes()])
    }

    pub fn ledger_of(&self, bucket: BucketId) -> KeyRange {
        self.table(Table::Ledger, &[&bucket.0.to_be_bytes()])
    }

    pub fn ledger_inline(&self, bucket: BucketId, id: ManifestId) -> Key {
        self.general(Table::Ledger, &[&bucket.0.to_be_bytes(), &[1], &id.0])
    }

    pub fn ledger_part(&self, bucket: BucketId, id: ManifestId) -> Key {
        self.general(Table::Ledger, &[&bucket.0.to_be_bytes(), &[2], &id.0])
    }

    pub fn ledger_set(&self, bucket: BucketId, set: VersionId) -> Key {
        let (index, position) = (set.log_index.to_be_bytes(), set.position.to_be_bytes());
        self.general(Table::Ledger, &[&bucket.0.to_be_bytes(), &[3], &index, &position])
    }

    /// The database key that counts the object keys with a version of a manifest.
    pub fn ledger_keys(&self, bucket: BucketId, id: ManifestId) -> Key {
        self.ledger_versions(bucket, id, "")
    }

    /// The database key that counts one object key's versions of a manifest.
    pub fn ledger_versions(&self, bucket: BucketId, id: ManifestId, key: &str) -> Key {
        self.general(Table::Ledger, &[&bucket.0.to_be_bytes(), &[4], &id.0, key.as_bytes()])
    }

    /// The database key that is present until all of the bucket's existing objects are counted toward its quota.
    pub fn uncounted(&self, bucket: BucketId) -> Key {
        self.general(Table::Uncounted, &[&bucket.0.to_be_bytes()])
    }

    pub fn all_uncounted(&self) -> KeyRange {
        self.table(Table::Uncounted, &[])
    }
}
