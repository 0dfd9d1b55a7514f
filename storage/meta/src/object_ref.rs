//! The name of an object within a Raft group.

use cairn_storage_base::types::BucketId;

/// A bucket and an object key in it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ObjectRef<'a> {
    pub bucket: BucketId,
    pub key: &'a str,
}

impl<'a> ObjectRef<'a> {
    pub(crate) fn new(bucket: BucketId, key: &'a str) -> Self {
        Self { bucket, key }
    }
}
