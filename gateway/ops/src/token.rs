//! Continuation tokens: opaque encodings of the position at which a listing resumes. A token grants no access; its
//! checksum only detects truncated or invented tokens.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::query::ListFrom;

const FORMAT_VERSION: u8 = 1;
const AFTER_KEY: u8 = 1;
const AFTER_PREFIX: u8 = 2;
const CHECKSUM_LEN: usize = 8;

/// Encodes a listing position as a token.
pub fn encode_continuation_token(position: &ListFrom) -> String {
    let (kind, text) = match position {
        ListFrom::Start => (AFTER_KEY, ""),
        ListFrom::AfterKey(key) => (AFTER_KEY, key.as_str()),
        ListFrom::AfterPrefix(prefix) => (AFTER_PREFIX, prefix.as_str()),
    };
    let mut bytes = Vec::with_capacity(2 + text.len() + CHECKSUM_LEN);
    bytes.extend_from_slice(&[FORMAT_VERSION, kind]);
    bytes.extend_from_slice(text.as_bytes());
    let checksum = blake3::hash(&bytes);
    bytes.extend_from_slice(&checksum.as_bytes()[..CHECKSUM_LEN]);
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Decodes a token into a listing position. Fails with `InvalidArgument` if it is not a valid token.
pub fn decode_continuation_token(token: &str) -> Result<ListFrom, S3Error> {
    try_decode_token(token).ok_or_else(|| {
        S3Error::with_message(Code::InvalidArgument, "The continuation token provided is incorrect")
            .with_detail("ArgumentName", "continuation-token")
    })
}

fn try_decode_token(token: &str) -> Option<ListFrom> {
    let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
    let (content, checksum) = bytes.split_at_checked(bytes.len().checked_sub(CHECKSUM_LEN)?)?;
    if checksum != &blake3::hash(content).as_bytes()[..CHECKSUM_LEN] {
        return None;
    }
    let ([FORMAT_VERSION, kind], text) = content.split_first_chunk()? else {
        return None;
    };
    let text = std::str::from_utf8(text).ok()?.to_owned();
    match *kind {
        AFTER_KEY if text.is_empty() => Some(ListFrom::Start),
        AFTER_KEY => Some(ListFrom::AfterKey(text)),
        AFTER_PREFIX => Some(ListFrom::AfterPrefix(text)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_token_round_trips() {
        for position in [
            ListFrom::Start,
            ListFrom::AfterKey("a/b é\0".to_owned()),
            ListFrom::AfterPrefix("a/".to_owned()),
            ListFrom::AfterKey("k".repeat(1_024)),
        ] {
            let token = encode_continuation_token(&position);
            assert!(token.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')), "{token}");
            assert_eq!(decode_continuation_token(&token).unwrap(), position);
        }
    }

    proptest::proptest! {
        #[test]
        fn any_position_round_trips_and_noise_is_rejected(key in ".{1,200}", noise in ".{0,80}") {
            let position = ListFrom::AfterPrefix(key);
            proptest::prop_assert_eq!(decode_continuation_token(&encode_continuation_token(&position)).unwrap(), position);
            proptest::prop_assert!(decode_continuation_token(&noise).is_err());
        }
    }

    #[test]
    fn a_token_that_was_tampered_with_is_refused() {
        let token = encode_continuation_token(&ListFrom::AfterKey("some key".to_owned()));
        for at in 0..token.len() {
            let mut bytes = token.clone().into_bytes();
            bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(bytes).unwrap();
            assert_eq!(decode_continuation_token(&changed).unwrap_err().code, Code::InvalidArgument, "{at}");
            assert_eq!(decode_continuation_token(&token[..at]).unwrap_err().code, Code::InvalidArgument, "{at}");
        }
        assert!(decode_continuation_token("whatever").is_err());
        assert!(decode_continuation_token("").is_err());
    }
}
