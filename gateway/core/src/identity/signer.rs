//! The credentials that a request is signed with.

use cairn_gateway_protocol::error::{Code, S3Error};

/// The longest access key that is looked up, in bytes.
const MAX_ACCESS_KEY_LEN: usize = 128;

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
        if access_key.len() > MAX_ACCESS_KEY_LEN || !access_key.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(S3Error::new(Code::InvalidAccessKeyId).with_detail("AWSAccessKeyId", access_key));
        }
        Ok(Self { access_key: access_key.to_owned(), token: session_token })
    }
}
