//! The ids of master keys, which name a key without revealing it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::secret_key::SEALED_PREFIX;
use super::{FORMAT_VERSION, KEY_ID_LEN, Keyring};

/// Returns the id, in hexadecimal, of the key under which [`Keyring::seal`] encrypted `sealed`; `None` if it is malformed.
pub fn sealing_key_id(sealed: &[u8]) -> Option<String> {
    sealed.strip_prefix(&[FORMAT_VERSION])?.get(..KEY_ID_LEN).map(hex::encode)
}

/// Like [`sealing_key_id`], for a user's stored secret key. Returns `None` for plaintext too.
pub fn secret_sealing_key_id(stored: &str) -> Option<String> {
    sealing_key_id(&URL_SAFE_NO_PAD.decode(stored.strip_prefix(SEALED_PREFIX)?).ok()?)
}

impl Keyring {
    /// Returns the ids, in hexadecimal, of all keys that decrypt stored data.
    pub fn key_ids(&self) -> Vec<String> {
        self.keys.iter().chain(self.restored_keys.iter()).map(|key| hex::encode(key.id)).collect()
    }
}
