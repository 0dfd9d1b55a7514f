//! Database keys of quota usage, lifecycle scan progress and space pressure.

use cairn_storage_base::types::{BucketId, UserId};

use super::{Key, KeyRange, Keys, Table};

impl Keys {
    pub(crate) fn pressure(&self) -> Key {
        self.general(Table::Pressure, &[])
    }

    pub(crate) fn bookmark(&self, bucket: BucketId) -> Key {
        self.general(Table::Bookmark, &[&bucket.0.to_be_bytes()])
    }

    pub(crate) fn share(&self, user: UserId) -> Key {
        self.general(Table::Share, &[&user.0])
    }

    pub(crate) fn all_buckets(&self) -> KeyRange {
        self.table(Table::Bucket, &[])
    }

    pub(crate) fn usage(&self, bucket: BucketId) -> Key {
        self.general(Table::Usage, &[&bucket.0.to_be_bytes()])
    }

    /// The database key that is present until all of the bucket's existing objects are counted toward its quota.
    pub(crate) fn uncounted(&self, bucket: BucketId) -> Key {
        self.general(Table::Uncounted, &[&bucket.0.to_be_bytes()])
    }

    pub(crate) fn all_uncounted(&self) -> KeyRange {
        self.table(Table::Uncounted, &[])
    }
}
