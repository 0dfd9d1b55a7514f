//! The encoding of a restore's messages. A request is a version byte followed by postcard, and a response is JSON.

pub use cairn_gateway_protocol::restore::{
    AgreedKey, Begin, Begun, Content, Data, Existing, KeyRequest, MAX_KEYS, MAX_LEN, NewVersion, Owner, Restored, Step,
    StepOfRun, WrappedKey,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

/// Encodes a request.
///
/// # Errors
/// None for the requests of this module.
pub fn encode(request: &impl Serialize) -> Result<Vec<u8>, postcard::Error> {
    postcard::to_extend(request, vec![VERSION])
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (request, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[VERSION])?).ok()?;
    rest.is_empty().then_some(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_of_another_version_or_with_trailing_bytes_is_refused() {
        let bytes = encode(&StepOfRun { run: 5, step: Step::Checkpoint { after: "k".to_owned() } }).unwrap();
        assert_eq!(bytes, [1, 5, 7, 1, b'k']);
        assert!(decode::<StepOfRun>(&bytes).is_some());
        for bad in [&[2, 5, 7, 1, b'k'][..], &[1, 5, 7, 1, b'k', 0], &[1, 5, 7, 1], &[]] {
            assert!(decode::<StepOfRun>(bad).is_none(), "{bad:?}");
        }
    }
}
