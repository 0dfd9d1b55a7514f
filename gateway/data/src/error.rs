//! Failures to read object data, and the S3 errors that report them.

use cairn_gateway_protocol::error::{Code, S3Error};

/// Why bytes could not be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No disk returned the chunk, but a retry may succeed.
    #[error("no copy of a chunk is currently available")]
    Unavailable,
    /// Every disk was tried, and none has an intact copy. Too few intact shards remain, if it had any.
    #[error("a chunk is lost: no disk has an intact copy")]
    Lost,
    /// The chunk exists, but does not decrypt with the object's data key.
    #[error("failed to decrypt a chunk with the object's key")]
    Sealed,
    /// The memory budget for reads is used up by responses that clients have not consumed.
    #[error("timed out waiting for read buffer memory")]
    Busy,
    /// The object's chunk list ended before the requested range did.
    #[error("the object's chunk list ends before the requested range does")]
    Manifest,
    /// The chunk exists, but is not the compressed form of as many bytes as the object's chunk list records.
    #[error("failed to decompress a chunk")]
    Compressed,
    /// No disk has the chunk, and the cluster's restore has not finished.
    #[error("a chunk has not been restored from the backup yet")]
    NotRestored,
}

impl From<ReadError> for S3Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Unavailable => Code::ServiceUnavailable.into(),
            ReadError::NotRestored => Self::with_message(
                Code::ServiceUnavailable,
                "The object's data has not been restored from the backup yet. Try again when the restore has finished.",
            ),
            ReadError::Busy => Code::SlowDown.into(),
            ReadError::Lost | ReadError::Sealed | ReadError::Manifest | ReadError::Compressed => {
                Code::InternalError.into()
            }
        }
    }
}
