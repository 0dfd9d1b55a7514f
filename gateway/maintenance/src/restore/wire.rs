//! The encoding of a restore's messages. A request is a version byte followed by postcard, and a response is JSON.

pub use cairn_gateway_protocol::restore::{
    AgreedKey, BeginRestoreRequest, BeginRestoreResponse, BucketRestoreStep, ExistingVersions, KeyAgreementRequest,
    MAX_KEYS_PER_STEP, MAX_RESTORE_REQUEST_LEN, RestoreContent, RestoreData, RestoreOwner, RestoreStepRequest,
    RestoreVersion, SealedBackupKey, SettingRestorePhase,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

const WIRE_VERSION: u8 = 1;

/// Encodes a request.
///
/// # Errors
/// None for the requests of this module.
pub fn encode_request(request: &impl Serialize) -> Result<Vec<u8>, postcard::Error> {
    postcard::to_extend(request, vec![WIRE_VERSION])
}

pub fn decode_request<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (request, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[WIRE_VERSION])?).ok()?;
    rest.is_empty().then_some(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_of_another_version_or_with_trailing_bytes_is_refused() {
        let bytes = encode_request(&RestoreStepRequest {
            run: 5,
            step: BucketRestoreStep::Checkpoint { after: "k".to_owned() },
        })
        .unwrap();
        assert_eq!(bytes, [1, 5, 7, 1, b'k']);
        assert!(decode_request::<RestoreStepRequest>(&bytes).is_some());
        for bad in [&[2, 5, 7, 1, b'k'][..], &[1, 5, 7, 1, b'k', 0], &[1, 5, 7, 1], &[]] {
            assert!(decode_request::<RestoreStepRequest>(bad).is_none(), "{bad:?}");
        }
    }
}
