//! Deleted buckets that can be brought back. From cluster level 5, `Command::SealBucket` *retains* a bucket that has a
//! history window, with its settings and history, for the length of that window.
//!
//! An undeleted bucket keeps its id, to which its history and its encryption keys are bound. Its *incarnation*, the
//! number of times that it was undeleted, keeps delayed commands from acting on a later deletion.

use bytes::Bytes;
use cairn_storage_base::types::UnixMillis;
use serde::{Deserialize, Serialize};

use super::record::BucketRecord;

/// The name of the snapshot that shows a deleted bucket before it was emptied.
pub const BEFORE_DELETE_SNAPSHOT: &str = "before-delete";

/// Returns a bucket's incarnation, which is the high half of its settings epoch.
pub fn bucket_incarnation(epoch: u64) -> u32 {
    (epoch >> 32) as u32
}

/// Returns the settings epoch with which an incarnation starts.
pub fn first_settings_epoch(incarnation: u32) -> u64 {
    u64::from(incarnation) << 32
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedBucket {
    pub record: BucketRecord,
    pub incarnation: u32,
    pub deleted_ms: UnixMillis,
    pub expires_ms: UnixMillis,
    /// The moment that [`BEFORE_DELETE_SNAPSHOT`] shows; `None` if the bucket was not emptied within its window.
    pub emptied_ms: Option<UnixMillis>,
    /// The number of writes, including changes of tags, ACLs and annotations, since the first delete.
    pub later_writes: u64,
    /// The number and total size of the past versions that the bucket holds.
    pub objects: u64,
    pub bytes: u64,
}

/// Replaces the ARN of the bucket `old` in a policy, whose Deny statements would otherwise cover nothing after a
/// rename. The state machine calls this, so its results must never change.
pub fn rename_bucket_in_policy(policy: &[u8], old: &str, new: &str) -> Bytes {
    let mut text = String::from_utf8_lossy(policy).into_owned();
    for end in ['"', '/', '\\', '*'] {
        text = text.replace(&format!(":s3:::{old}{end}"), &format!(":s3:::{new}{end}"));
    }
    text.into()
}
