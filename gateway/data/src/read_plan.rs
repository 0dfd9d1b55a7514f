//! The description of a read from a chunked object.

use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_base::types::ManifestId;

use crate::cipher::DataKey;

/// The byte range to read and the first chunks that hold it, as `QueryResponse::Object` returns them for a chunked
/// object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadPlan {
    /// The id of the object's chunk list, which is queried for chunks beyond `spans`.
    pub manifest: ManifestId,
    /// The fetched part of the object's chunk list, in order, starting with the one that contains byte `first`.
    pub spans: Vec<ChunkSpan>,
    /// Offset of the first byte wanted.
    pub first: u64,
    /// Offset of the last byte wanted, inclusive. `first > last` is an empty range.
    pub last: u64,
    /// The data key, if the object is encrypted.
    pub key: Option<DataKey>,
}
