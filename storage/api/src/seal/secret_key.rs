//! Encryption of users' secret keys in the root group. Each is bound to its access key, so it cannot be used for
//! another. Plaintext keys from releases without encryption are accepted unchanged.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

use super::{KEY_ID_LEN, Keyring, SealError};

/// The prefix of an encrypted secret key. No plaintext key starts with it: environment variables cannot contain NUL,
/// and generated keys never do.
pub(super) const SEALED_PREFIX: char = '\0';

/// The number of base64 characters at the start of an encrypted secret key that cover the format version and the master
/// key's id.
const HEADER_BASE64_LEN: usize = (1 + KEY_ID_LEN).div_ceil(3) * 4;

/// Whether a stored secret key is encrypted.
pub fn is_sealed(stored: &str) -> bool {
    stored.starts_with(SEALED_PREFIX)
}

fn secret_key_purpose(access_key: &str) -> String {
    format!("secret key of {access_key}")
}

impl Keyring {
    /// Encrypts a secret key for storage. Equal input gives equal output.
    ///
    /// # Errors
    /// As [`Self::seal`].
    pub fn seal_secret_key(&self, access_key: &str, secret_key: &str) -> Result<String, SealError> {
        Ok(format!("{SEALED_PREFIX}{}", self.seal_to_base64(&secret_key_purpose(access_key), secret_key.as_bytes())?))
    }

    /// Decrypts a stored secret key. A plaintext one is returned unchanged.
    ///
    /// # Errors
    /// As [`Self::unseal`].
    pub fn unseal_secret_key(&self, access_key: &str, stored: &str) -> Result<Zeroizing<String>, SealError> {
        let Some(sealed) = stored.strip_prefix(SEALED_PREFIX) else { return Ok(Zeroizing::new(stored.to_owned())) };
        let plain = self.unseal(
            &secret_key_purpose(access_key),
            &URL_SAFE_NO_PAD.decode(sealed).map_err(|_| SealError::Damaged)?,
        )?;
        let secret_key = std::str::from_utf8(&plain).map_err(|_| SealError::Damaged)?;
        Ok(Zeroizing::new(secret_key.to_owned()))
    }

    /// Whether the keyring has the master key for a stored secret key, without decrypting it. True for plaintext.
    pub fn has_master_key_for(&self, stored: &str) -> bool {
        let Some(sealed) = stored.strip_prefix(SEALED_PREFIX) else { return true };
        let head = sealed.get(..HEADER_BASE64_LEN).and_then(|head| URL_SAFE_NO_PAD.decode(head).ok());
        let id = head.as_deref().and_then(|head| head.get(1..=KEY_ID_LEN));
        id.is_some_and(|id| self.find_key_and_warn_if_misread(id).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "an old key of the cluster";
    const NEW: &str = "a new key of the cluster";

    #[test]
    fn a_secret_key_is_bound_to_its_access_key_and_plaintext_passes_through() {
        let keys = Keyring::new([OLD]).unwrap();
        let stored = keys.seal_secret_key("AK", "a secret").unwrap();
        assert!(is_sealed(&stored) && !stored.contains("secret"));
        assert_eq!(*keys.unseal_secret_key("AK", &stored).unwrap(), "a secret");
        assert_eq!(keys.unseal_secret_key("BK", &stored).unwrap_err(), SealError::Damaged);
        assert_eq!(*keys.unseal_secret_key("AK", "in the clear").unwrap(), "in the clear");
        assert!(!is_sealed("in the clear") && keys.has_master_key_for("in the clear"));
        // One that looks like a sealed one is sealed again.
        let twice = keys.seal_secret_key("AK", &stored).unwrap();
        assert_eq!(*keys.unseal_secret_key("AK", &twice).unwrap(), stored);
    }

    #[test]
    fn the_master_key_is_identified_without_decrypting() {
        let old = Keyring::new([OLD]).unwrap();
        let new = Keyring::new([NEW, OLD]).unwrap();
        for secret_key in ["", "s", "a long secret key of forty letters......"] {
            let stored = new.seal_secret_key("AK", secret_key).unwrap();
            assert!(new.has_master_key_for(&stored) && !old.has_master_key_for(&stored));
            assert_eq!(old.unseal_secret_key("AK", &stored).unwrap_err(), SealError::OtherKey);
            assert!(new.has_master_key_for(&old.seal_secret_key("AK", secret_key).unwrap()));
        }
        for damaged in ["\0", "\0AA", "\0????????????", "\0üüüüüüüü"] {
            assert!(!new.has_master_key_for(damaged));
            assert_eq!(new.unseal_secret_key("AK", damaged).unwrap_err(), SealError::Damaged);
        }
    }

    #[test]
    fn the_cluster_key_still_unseals_once_master_keys_are_set() {
        let secret = crate::cluster::ClusterSecret::new("the secret of the cluster").unwrap();
        let cluster_keys = Keyring::from_cluster_secret(&secret).unwrap();
        let operator_keys = Keyring::new([NEW]).unwrap();
        let all = operator_keys.with_cluster_keys(&secret).unwrap();
        let stored = cluster_keys.seal_secret_key("AK", "s").unwrap();
        assert_eq!(*all.unseal_secret_key("AK", &stored).unwrap(), "s");
        assert_eq!(all.seal_secret_key("AK", "s").unwrap(), operator_keys.seal_secret_key("AK", "s").unwrap());
        let none = Keyring::default().with_cluster_keys(&secret).unwrap();
        assert_eq!(none.seal_secret_key("AK", "s").unwrap(), stored);
    }
}
