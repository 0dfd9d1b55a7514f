//! The master key that a backup carries, so that a default installation can be restored without its cluster secret.

use std::fmt;
use std::sync::Arc;

use zeroize::Zeroizing;

use super::{Keyring, MasterKey, SealError};

const FORMAT_VERSION: u8 = 1;
const KEY_LEN: usize = 32;
/// The most keys in an encoded [`PortableKey`].
const MAX_KEYS: usize = 8;

/// The master keys derived from a cluster secret: one for each way in which a release has read that secret. They
/// decrypt the cluster's stored secrets, but reveal neither the cluster secret nor an operator's master key.
#[derive(Clone)]
pub struct PortableKey(Vec<Zeroizing<[u8; KEY_LEN]>>);

impl PortableKey {
    pub(super) fn new(mut keys: Vec<Zeroizing<[u8; KEY_LEN]>>) -> Self {
        keys.dedup();
        Self(keys)
    }

    /// Encodes the key as a version byte and 32 bytes per derived key. The result is not encrypted.
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(1 + KEY_LEN * self.0.len()));
        bytes.push(FORMAT_VERSION);
        for key in &self.0 {
            bytes.extend_from_slice(key.as_slice());
        }
        bytes
    }

    /// The inverse of [`Self::to_bytes`]; `None` for an unknown version or a wrong length.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (keys, rest) = bytes.strip_prefix(&[FORMAT_VERSION])?.as_chunks::<KEY_LEN>();
        let is_valid = rest.is_empty() && (1..=MAX_KEYS).contains(&keys.len());
        is_valid.then(|| Self(keys.iter().map(|key| Zeroizing::new(*key)).collect()))
    }
}

impl fmt::Debug for PortableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PortableKey(..)")
    }
}

impl Keyring {
    /// Returns the keys derived from the cluster secret; `None` if this keyring was not given that secret.
    pub fn portable_key(&self) -> Option<PortableKey> {
        self.portable.clone()
    }

    /// Adds another cluster's key, to decrypt the secrets in its backup. That key never encrypts, and opens no tokens.
    ///
    /// # Errors
    /// [`SealError::Cipher`].
    pub fn with_portable_key(&self, portable: &PortableKey) -> Result<Self, SealError> {
        let added = portable.0.iter().map(|key| MasterKey::new(key.as_slice()).map(Arc::new));
        let restored = self.restored_keys.iter().cloned().map(Ok).chain(added).collect::<Result<_, SealError>>()?;
        Ok(Self { restored_keys: restored, ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ClusterSecret;

    #[test]
    fn a_portable_key_opens_the_old_clusters_secrets_and_never_seals() {
        let old_secret = ClusterSecret::random();
        let new_secret = ClusterSecret::random();
        let old = Keyring::default().with_cluster_keys(&old_secret).unwrap();
        let sealed = old.seal("purpose", b"secret").unwrap();
        let token = old.seal_to_base64("purpose", b"token").unwrap();
        let portable = PortableKey::from_bytes(&old.portable_key().unwrap().to_bytes()).unwrap();

        let alone = Keyring::default().with_portable_key(&portable).unwrap();
        assert_eq!(alone.seal("purpose", b"secret").unwrap_err(), SealError::NoKey);
        let both = alone.with_cluster_keys(&new_secret).unwrap();
        let new = Keyring::from_cluster_secret(&new_secret).unwrap();
        assert_eq!(*both.unseal("purpose", &sealed).unwrap(), b"secret");
        assert_eq!(new.unseal("purpose", &sealed).unwrap_err(), SealError::OtherKey);
        assert_eq!(both.unseal_token("purpose", &token).unwrap_err(), SealError::OtherKey);
        assert_eq!(both.seal("purpose", b"secret"), new.seal("purpose", b"secret"));
        assert_eq!(both.portable_key().unwrap().to_bytes(), new.portable_key().unwrap().to_bytes());
    }

    #[test]
    fn a_portable_key_does_not_include_the_operators_master_key() {
        let operator = Keyring::new(["a master key of the operator"]).unwrap();
        assert!(operator.portable_key().is_none());
        let keyring = operator.with_cluster_keys(&ClusterSecret::random()).unwrap();
        let restored = Keyring::default().with_portable_key(&keyring.portable_key().unwrap()).unwrap();
        assert_eq!(restored.unseal("", &keyring.seal("", b"secret").unwrap()).unwrap_err(), SealError::OtherKey);
    }

    #[test]
    fn the_encoding_is_a_version_and_whole_keys() {
        let bytes = [&[1][..], &[7; 32], &[8; 32]].concat();
        assert_eq!(*PortableKey::from_bytes(&bytes).unwrap().to_bytes(), bytes);
        let other_version = [&[2][..], &[7; 32]].concat();
        for bad in [&[][..], &bytes[..1], &bytes[..40], &other_version] {
            assert!(PortableKey::from_bytes(bad).is_none(), "{bad:?}");
        }
    }
}
