//! The progress of a fork, which is the value of `Setting::Fork` in the new bucket until the fork is finished.

use bytes::Bytes;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::history::{self, RESTORING_FROM_BACKUP};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::history::HistoryPoint;
use cairn_storage_base::types::BucketId;
use serde::{Deserialize, Serialize};

/// The format version, which is the first byte of the setting.
const FORMAT_VERSION: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkState {
    /// The source, which is in the fork's metadata group.
    pub source: BucketId,
    /// The moment that was requested. A request that resumes the fork must name it too.
    pub at: HistoryPoint,
    /// The source's snapshot that pins that moment.
    pub pin: String,
    /// All keys up to this one have been copied. Later ones may have been.
    pub after: Option<String>,
    /// Whether an abort has begun to delete the copied keys, after which the fork cannot be finished.
    pub is_aborted: bool,
}

impl ForkState {
    /// Returns the state of the unfinished fork `bucket`.
    ///
    /// # Errors
    /// `InvalidBucketState` if the bucket is not an unfinished fork, or its state cannot be decoded.
    pub fn from_bucket(bucket: &Bucket) -> Result<Self, S3Error> {
        let name = &bucket.entry.name;
        let value = bucket.fork.as_deref().unwrap_or_default();
        Self::decode(value).ok_or_else(|| match value.first() {
            Some(&RESTORING_FROM_BACKUP) => history::unfinished_fork_error(name, value),
            Some(_) => S3Error::with_message(
                Code::InvalidBucketState,
                format!("The progress of the fork {name} is unreadable."),
            ),
            None => {
                S3Error::with_message(Code::InvalidBucketState, format!("The bucket {name} is not an unfinished fork."))
            }
        })
    }

    pub fn decode(value: &[u8]) -> Option<Self> {
        postcard::from_bytes(value.strip_prefix(&[FORMAT_VERSION])?).ok()
    }

    pub fn encode(&self) -> Result<Bytes, S3Error> {
        Ok(postcard::to_extend(self, vec![FORMAT_VERSION]).map_err(|_| Code::InternalError)?.into())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_stored_format_does_not_change() {
        let at = HistoryPoint::Snapshot("v1".to_owned());
        let after = Some("k".to_owned());
        let state = ForkState { source: BucketId(7), at, pin: "p".to_owned(), after, is_aborted: true };
        let stored = b"\x01\x07\x01\x02v1\x01p\x01\x01k\x01";
        assert_eq!(state.encode().unwrap(), &stored[..]);
        assert_eq!(ForkState::decode(stored), Some(state));
        assert_eq!(
            [ForkState::decode(b"R\x07"), ForkState::decode(&stored[..5]), ForkState::decode(b"")],
            [None, None, None]
        );
    }
}
