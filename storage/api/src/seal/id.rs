//! The ids of master keys, which name a key without revealing it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::secret_key::MARK;
use super::{ID_LEN, Keyring, VERSION};

/// Returns the id, in hexadecimal, of the key under which [`Keyring::seal`] encrypted `sealed`; `None` if it is malformed.
pub fn key_id_of(sealed: &[u8]) -> Option<String> {
    sealed.strip_prefix(&[VERSION])?.get(..ID_LEN).map(hex::encode)
}

/// Like [`key_id_of`], for a user's stored secret key. Returns `None` for plaintext too.
pub fn key_id_of_secret_key(stored: &str) -> Option<String> {
    key_id_of(&URL_SAFE_NO_PAD.decode(stored.strip_prefix(MARK)?).ok()?)
}

impl Keyring {
    /// Returns the ids, in hexadecimal, of all keys that decrypt stored data.
    pub fn key_ids(&self) -> Vec<String> {
        self.keys.iter().chain(self.restored.iter()).map(|key| hex::encode(key.id)).collect()
    }
}
