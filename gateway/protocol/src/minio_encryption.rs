//! Encryption of MinIO admin API payloads with the secret key that signs the request.
//!
//! The format is `salt (32 bytes), algorithm (1), nonce (8)`, then pieces of 16 KiB (the last may be shorter), each
//! followed by its tag (16). A piece's nonce is the payload's nonce followed by the piece number, little-endian and
//! starting at 1. Its associated data is 0x80 for the last piece and 0 for others, followed by the tag of an empty
//! message under number 0. The key is derived from the secret and the salt with Argon2id (64 MiB, one pass) or PBKDF2,
//! depending on the algorithm.
//!
//! The slow key derivation adds no protection, because guessing the secret against the request's signature is cheaper.
//! This encryption is no substitute for TLS.

use std::num::NonZeroU32;

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;
use rand::Rng;

const SALT_LEN: usize = 32;
/// The length of the payload's nonce. The piece number fills the rest of each piece's nonce.
const NONCE_PREFIX_LEN: usize = 8;
const HEADER_LEN: usize = SALT_LEN + 1 + NONCE_PREFIX_LEN;
const FRAGMENT_LEN: usize = 16 << 10;
const TAG_LEN: usize = 16;

const ARGON2ID_AES: u8 = 0;
const ARGON2ID_CHACHA20: u8 = 1;
const PBKDF2_AES: u8 = 2;

const PBKDF2_ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(8191);

/// Returns the maximum number of bytes that encryption adds to `len` bytes.
pub const fn encryption_overhead(len: usize) -> usize {
    HEADER_LEN + (len / FRAGMENT_LEN + 1) * TAG_LEN
}

/// The cipher state for the pieces of one payload.
struct FragmentCipher {
    key: LessSafeKey,
    nonce_prefix: [u8; NONCE_PREFIX_LEN],
    empty_message_tag: [u8; TAG_LEN],
}

impl FragmentCipher {
    /// Derives the encryption key from `secret` and the salt in `header`. Returns `None` for an unknown algorithm.
    fn new(secret: &str, header: &[u8; HEADER_LEN]) -> Option<Self> {
        let (salt, rest) = header.split_first_chunk::<SALT_LEN>()?;
        let (algorithm, prefix) = rest.split_first()?;
        let mut key = [0; 32];
        let cipher = match *algorithm {
            PBKDF2_AES => {
                pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, PBKDF2_ROUNDS, salt, secret.as_bytes(), &mut key);
                &AES_256_GCM
            }
            ARGON2ID_AES | ARGON2ID_CHACHA20 => {
                let params = Params::new(64 << 10, 1, 4, Some(key.len())).ok()?;
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
                argon2.hash_password_into(secret.as_bytes(), salt, &mut key).ok()?;
                if *algorithm == ARGON2ID_AES { &AES_256_GCM } else { &CHACHA20_POLY1305 }
            }
            _ => return None,
        };
        let key = LessSafeKey::new(UnboundKey::new(cipher, &key).ok()?);
        let mut fragment_cipher = Self { key, nonce_prefix: prefix.try_into().ok()?, empty_message_tag: [0; TAG_LEN] };
        let tag =
            fragment_cipher.key.seal_in_place_separate_tag(fragment_cipher.nonce(0), Aad::empty(), &mut []).ok()?;
        fragment_cipher.empty_message_tag = tag.as_ref().try_into().ok()?;
        Some(fragment_cipher)
    }

    fn nonce(&self, number: u32) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[..NONCE_PREFIX_LEN].copy_from_slice(&self.nonce_prefix);
        nonce[NONCE_PREFIX_LEN..].copy_from_slice(&number.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }

    fn associated_data(&self, is_last: bool) -> Aad<[u8; 1 + TAG_LEN]> {
        let mut aad = [0; 1 + TAG_LEN];
        aad[0] = if is_last { 0x80 } else { 0 };
        aad[1..].copy_from_slice(&self.empty_message_tag);
        Aad::from(aad)
    }
}

/// Encrypts a payload, which takes about 50 ms and 64 MiB. Returns `None` if the cipher fails, which should not happen.
pub fn encrypt_payload(secret: &str, plaintext: &[u8]) -> Option<Vec<u8>> {
    let mut header: [u8; HEADER_LEN] = rand::rng().random();
    header[SALT_LEN] = ARGON2ID_AES;
    encrypt_with_header(secret, &header, plaintext)
}

/// Encrypts a payload as [`encrypt_payload`] does, with the salt, algorithm and nonce given in `header`.
fn encrypt_with_header(secret: &str, header: &[u8; HEADER_LEN], plaintext: &[u8]) -> Option<Vec<u8>> {
    let fragment_cipher = FragmentCipher::new(secret, header)?;
    let mut ciphertext = Vec::with_capacity(plaintext.len() + encryption_overhead(plaintext.len()));
    ciphertext.extend_from_slice(header);
    // An empty payload still has one piece.
    let count = plaintext.len().div_ceil(FRAGMENT_LEN).max(1);
    for number in 1..=count {
        let from = ciphertext.len();
        ciphertext.extend_from_slice(plaintext.chunks(FRAGMENT_LEN).nth(number - 1).unwrap_or_default());
        let nonce = fragment_cipher.nonce(u32::try_from(number).ok()?);
        let aad = fragment_cipher.associated_data(number == count);
        let tag = fragment_cipher.key.seal_in_place_separate_tag(nonce, aad, &mut ciphertext[from..]).ok()?;
        ciphertext.extend_from_slice(tag.as_ref());
    }
    Some(ciphertext)
}

/// Decrypts a payload. Returns `None` if it is malformed or encrypted with another secret. Costs as much as
/// [`encrypt_payload`].
pub fn decrypt_payload(secret: &str, ciphertext: &[u8]) -> Option<Vec<u8>> {
    let (header, body) = ciphertext.split_first_chunk::<HEADER_LEN>()?;
    if body.len() < TAG_LEN {
        return None;
    }
    let fragment_cipher = FragmentCipher::new(secret, header)?;
    let mut plaintext = Vec::with_capacity(body.len());
    let count = body.len().div_ceil(FRAGMENT_LEN + TAG_LEN);
    for (number, fragment) in (1..).zip(body.chunks(FRAGMENT_LEN + TAG_LEN)) {
        let nonce = fragment_cipher.nonce(number);
        let aad = fragment_cipher.associated_data(number as usize == count);
        plaintext.extend_from_slice(fragment_cipher.key.open_in_place(nonce, aad, &mut fragment.to_vec()).ok()?);
    }
    Some(plaintext)
}

#[cfg(test)]
#[path = "minio_encryption_test.rs"]
mod tests;
