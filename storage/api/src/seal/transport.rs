//! Encrypts one message to a receiver's ephemeral key, so that a proxy or a capture of plain HTTP does not reveal it.
//!
//! The sender creates an ephemeral X25519 key too. The AES-256-GCM key is derived from the shared secret and both
//! public keys. It encrypts only this message, so the nonce is zero. Neither side is authenticated here.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use zeroize::Zeroizing;

use super::SealError;

/// The first byte of a sealed message.
const FORMAT_VERSION: u8 = 1;

/// An ephemeral X25519 key pair that opens one message.
pub struct EphemeralKeyPair {
    private: PrivateKey,
    public: Vec<u8>,
}

impl EphemeralKeyPair {
    /// Creates a random key pair.
    ///
    /// # Errors
    /// [`SealError::Cipher`].
    pub fn new() -> Result<Self, SealError> {
        let private = PrivateKey::generate(&X25519).map_err(|_| SealError::Cipher)?;
        let public = private.compute_public_key().map_err(|_| SealError::Cipher)?.as_ref().to_vec();
        Ok(Self { private, public })
    }

    /// The 32 bytes to pass to [`seal_to_public_key`].
    pub fn public_key(&self) -> Vec<u8> {
        self.public.clone()
    }

    /// Decrypts the result of [`seal_to_public_key`].
    ///
    /// # Errors
    /// [`SealError::Damaged`] if either argument was changed, or the message is for another receiver.
    pub fn unseal(self, sender_public: &[u8], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let cipher = self.derive_cipher(sender_public, [sender_public, &self.public])?;
        let mut body = Zeroizing::new(sealed.strip_prefix(&[FORMAT_VERSION]).ok_or(SealError::Damaged)?.to_vec());
        let len = cipher.open_in_place(zero_nonce(), Aad::empty(), &mut body).map_err(|_| SealError::Damaged)?.len();
        body.truncate(len);
        Ok(body)
    }

    /// Derives the message key. `public_keys` holds the sender's public key, then the receiver's.
    fn derive_cipher(&self, peer: &[u8], public_keys: [&[u8]; 2]) -> Result<LessSafeKey, SealError> {
        agree(&self.private, UnparsedPublicKey::new(&X25519, peer), SealError::Damaged, |shared| {
            let material = Zeroizing::new([shared, public_keys[0], public_keys[1]].concat());
            let key = Zeroizing::new(blake3::derive_key("cairn 2026-12-27 transport key, AES-256-GCM", &material));
            Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.as_slice()).map_err(|_| SealError::Cipher)?))
        })
    }
}

/// Encrypts `plaintext` for the owner of `receiver_public`. Returns the sender's public key and the sealed message.
///
/// # Errors
/// [`SealError::Damaged`] if `receiver_public` is not a usable X25519 public key; [`SealError::Cipher`].
pub fn seal_to_public_key(receiver_public: &[u8], plaintext: &[u8]) -> Result<(Vec<u8>, Vec<u8>), SealError> {
    let sender = EphemeralKeyPair::new()?;
    let cipher = sender.derive_cipher(receiver_public, [&sender.public, receiver_public])?;
    // Reserve capacity for the tag, so that no reallocation leaves plaintext behind.
    let mut body = Vec::with_capacity(plaintext.len() + AES_256_GCM.tag_len());
    body.extend_from_slice(plaintext);
    cipher.seal_in_place_append_tag(zero_nonce(), Aad::empty(), &mut body).map_err(|_| SealError::Cipher)?;
    body.insert(0, FORMAT_VERSION);
    Ok((sender.public, body))
}

fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_receiver_opens_an_unchanged_message() {
        let receiver = EphemeralKeyPair::new().unwrap();
        let (sender, sealed) = seal_to_public_key(&receiver.public_key(), b"a master key").unwrap();
        assert!(!sealed.windows(6).any(|part| part == b"master"));
        assert_eq!(EphemeralKeyPair::new().unwrap().unseal(&sender, &sealed).unwrap_err(), SealError::Damaged);
        assert_eq!(*receiver.unseal(&sender, &sealed).unwrap(), b"a master key");

        for at in 0..sealed.len() {
            let receiver = EphemeralKeyPair::new().unwrap();
            let (sender, mut sealed) = seal_to_public_key(&receiver.public_key(), b"a master key").unwrap();
            sealed[at] ^= 1;
            assert_eq!(receiver.unseal(&sender, &sealed).unwrap_err(), SealError::Damaged, "byte {at}");
        }
    }

    #[test]
    fn a_short_or_degenerate_public_key_is_refused() {
        for key in [&[][..], &[9; 31], &[0; 32]] {
            assert_eq!(seal_to_public_key(key, b"a master key").unwrap_err(), SealError::Damaged);
        }
    }
}
