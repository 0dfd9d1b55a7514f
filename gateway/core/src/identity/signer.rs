//! The credentials that a request is signed with.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::MAX_IDENTITY_NAME_LEN;

use super::PLACEHOLDER_KEY_PREFIX;

/// Whether a request can be signed with this access key. Spaces and UTF-8 are allowed, as in MinIO.
pub fn is_usable_access_key(access_key: &str) -> bool {
    access_key.len() <= MAX_IDENTITY_NAME_LEN
        && !access_key.contains(char::is_control)
        && access_key.trim() == access_key
        && !access_key.starts_with(PLACEHOLDER_KEY_PREFIX)
}

/// The credentials that a request is signed with.
#[derive(Clone)]
pub struct SignerCredentials {
    pub access_key: String,
    /// The session token, for temporary credentials.
    pub token: Option<String>,
}

impl std::fmt::Debug for SignerCredentials {
    /// Formats the credentials without the session token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SignerCredentials").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

impl SignerCredentials {
    /// Creates the credentials, after checking the access key's length and characters.
    ///
    /// # Errors
    /// `InvalidAccessKeyId` if the access key is malformed.
    pub fn new(access_key: &str, session_token: Option<String>) -> Result<Self, S3Error> {
        if !is_usable_access_key(access_key) {
            return Err(S3Error::new(Code::InvalidAccessKeyId).with_detail("AWSAccessKeyId", access_key));
        }
        Ok(Self { access_key: access_key.to_owned(), token: session_token })
    }
}

#[test]
fn placeholders_and_control_characters_cannot_sign() {
    for key in ["AKIA", "jane doe", "jürgen", "cn=a,dc=b", "a/b*"] {
        assert!(is_usable_access_key(key), "{key}");
    }
    for key in ["no key: 01", "no key: by policy: 01", "a\nb", " a", "a ", &"x".repeat(129)] {
        assert!(!is_usable_access_key(key), "{key}");
    }
}
