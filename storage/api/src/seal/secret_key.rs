//! Encryption of users' secret keys in the root group. Each is bound to its access key, so it cannot be used for
//! another. Plaintext keys from releases without encryption are accepted unchanged.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

use super::{ID_LEN, Keyring, SealError};

/// The prefix of an encrypted secret key. No plaintext key starts with it: environment variables cannot contain NUL,
/// and generated keys never do.
pub(super) const MARK: char = '\0';

/// The number of base64 characters at the start of an encrypted secret key that cover the format version and the master
/// key's id.
const HEADER_BASE64_LEN: usize = (1 + ID_LEN).div_ceil(3) * 4;

/// Whether a stored secret key is encrypted.
pub fn is_sealed(kept: &str) -> bool {
    kept.starts_with(MARK)
}

fn purpose(access_key: &str) -> String {
    format!("secret key of {access_key}")
}

impl Keyring {
    /// Encrypts a secret key for storage. Equal input gives equal output.
    ///
    /// # Errors
    /// As [`Self::seal`].
    pub fn seal_secret_key(&self, access_key: &str, secret_key: &str) -> Result<String, SealError> {
        Ok(format!("{MARK}{}", self.seal_text(&purpose(access_key), secret_key.as_bytes())?))
    }

    /// Decrypts a stored secret key. A plaintext one is returned unchanged.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_secret_key(&self, access_key: &str, kept: &str) -> Result<Zeroizing<String>, SealError> {
        let Some(sealed) = kept.strip_prefix(MARK) else { return Ok(Zeroizing::new(kept.to_owned())) };
        let plain =
            self.open(&purpose(access_key), &URL_SAFE_NO_PAD.decode(sealed).map_err(|_| SealError::Damaged)?)?;
        let secret_key = std::str::from_utf8(&plain).map_err(|_| SealError::Damaged)?;
        Ok(Zeroizing::new(secret_key.to_owned()))
    }

    /// Whether the keyring has the master key for a stored secret key, without decrypting it. True for plaintext.
    pub fn has_key_of(&self, kept: &str) -> bool {
        let Some(sealed) = kept.strip_prefix(MARK) else { return true };
        let head = sealed.get(..HEADER_BASE64_LEN).and_then(|head| URL_SAFE_NO_PAD.decode(head).ok());
        let id = head.as_deref().and_then(|head| head.get(1..=ID_LEN));
        id.is_some_and(|id| self.key_of_stored(id).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "an old key of the cluster";
    const NEW: &str = "a new key of the cluster";

    #[test]
    fn a_secret_key_is_sealed_for_its_access_key_and_one_in_the_clear_is_taken_as_it_is() {
        let keys = Keyring::new([OLD]).unwrap();
        let kept = keys.seal_secret_key("AK", "a secret").unwrap();
        assert!(is_sealed(&kept) && !kept.contains("secret"));
        assert_eq!(*keys.open_secret_key("AK", &kept).unwrap(), "a secret");
        assert_eq!(keys.open_secret_key("BK", &kept).unwrap_err(), SealError::Damaged);
        assert_eq!(*keys.open_secret_key("AK", "in the clear").unwrap(), "in the clear");
        assert!(!is_sealed("in the clear") && keys.has_key_of("in the clear"));
        // One that looks like a sealed one is sealed again.
        let twice = keys.seal_secret_key("AK", &kept).unwrap();
        assert_eq!(*keys.open_secret_key("AK", &twice).unwrap(), kept);
    }

    #[test]
    fn the_master_key_is_identified_without_decrypting() {
        let (old, new) = (Keyring::new([OLD]).unwrap(), Keyring::new([NEW, OLD]).unwrap());
        for secret_key in ["", "s", "a long secret key of forty letters......"] {
            let kept = new.seal_secret_key("AK", secret_key).unwrap();
            assert!(new.has_key_of(&kept) && !old.has_key_of(&kept));
            assert_eq!(old.open_secret_key("AK", &kept).unwrap_err(), SealError::OtherKey);
            assert!(new.has_key_of(&old.seal_secret_key("AK", secret_key).unwrap()));
        }
        for damaged in ["\0", "\0AA", "\0????????????", "\0üüüüüüüü"] {
            assert!(!new.has_key_of(damaged));
            assert_eq!(new.open_secret_key("AK", damaged).unwrap_err(), SealError::Damaged);
        }
    }

    #[test]
    fn the_key_of_the_cluster_opens_after_all_others() {
        let secret = crate::cluster::Secret::new("the secret of the cluster").unwrap();
        let (own, given) = (Keyring::of_cluster(&secret).unwrap(), Keyring::new([NEW]).unwrap());
        let all = given.with_that_of_cluster(&secret).unwrap();
        let kept = own.seal_secret_key("AK", "s").unwrap();
        assert_eq!(*all.open_secret_key("AK", &kept).unwrap(), "s");
        assert_eq!(all.seal_secret_key("AK", "s").unwrap(), given.seal_secret_key("AK", "s").unwrap());
        let none = Keyring::default().with_that_of_cluster(&secret).unwrap();
        assert_eq!(none.seal_secret_key("AK", "s").unwrap(), kept);
    }
}
