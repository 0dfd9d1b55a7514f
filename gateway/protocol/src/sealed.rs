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
const PREFIX_LEN: usize = 8;
const HEAD_LEN: usize = SALT_LEN + 1 + PREFIX_LEN;
const PIECE_LEN: usize = 16 << 10;
const TAG_LEN: usize = 16;

const ARGON2ID_AES: u8 = 0;
const ARGON2ID_CHACHA20: u8 = 1;
const PBKDF2_AES: u8 = 2;

const PBKDF2_ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(8191);

/// Returns the maximum number of bytes that encryption adds to `len` bytes.
pub const fn overhead(len: usize) -> usize {
    HEAD_LEN + (len / PIECE_LEN + 1) * TAG_LEN
}

/// The cipher state for the pieces of one payload.
struct Pieces {
    key: LessSafeKey,
    prefix: [u8; PREFIX_LEN],
    nothing: [u8; TAG_LEN],
}

impl Pieces {
    /// Derives the encryption key from `secret` and the salt in `head`. Returns `None` for an unknown algorithm.
    fn new(secret: &str, head: &[u8; HEAD_LEN]) -> Option<Self> {
        let (salt, rest) = head.split_first_chunk::<SALT_LEN>()?;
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
        let mut pieces = Self { key, prefix: prefix.try_into().ok()?, nothing: [0; TAG_LEN] };
        let tag = pieces.key.seal_in_place_separate_tag(pieces.nonce(0), Aad::empty(), &mut []).ok()?;
        pieces.nothing = tag.as_ref().try_into().ok()?;
        Some(pieces)
    }

    fn nonce(&self, number: u32) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[..PREFIX_LEN].copy_from_slice(&self.prefix);
        nonce[PREFIX_LEN..].copy_from_slice(&number.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }

    fn data(&self, is_last: bool) -> Aad<[u8; 1 + TAG_LEN]> {
        let mut data = [0; 1 + TAG_LEN];
        data[0] = if is_last { 0x80 } else { 0 };
        data[1..].copy_from_slice(&self.nothing);
        Aad::from(data)
    }
}

/// Encrypts a payload, which takes about 50 ms and 64 MiB. Returns `None` if the cipher fails, which should not happen.
pub fn seal(secret: &str, plain: &[u8]) -> Option<Vec<u8>> {
    let mut head: [u8; HEAD_LEN] = rand::rng().random();
    head[SALT_LEN] = ARGON2ID_AES;
    seal_as(secret, &head, plain)
}

/// Encrypts a payload as [`seal`] does, with the salt, algorithm and nonce given in `head`.
fn seal_as(secret: &str, head: &[u8; HEAD_LEN], plain: &[u8]) -> Option<Vec<u8>> {
    let pieces = Pieces::new(secret, head)?;
    let mut sealed = Vec::with_capacity(plain.len() + overhead(plain.len()));
    sealed.extend_from_slice(head);
    // An empty payload still has one piece.
    let count = plain.len().div_ceil(PIECE_LEN).max(1);
    for number in 1..=count {
        let from = sealed.len();
        sealed.extend_from_slice(plain.chunks(PIECE_LEN).nth(number - 1).unwrap_or_default());
        let (nonce, data) = (pieces.nonce(u32::try_from(number).ok()?), pieces.data(number == count));
        let tag = pieces.key.seal_in_place_separate_tag(nonce, data, &mut sealed[from..]).ok()?;
        sealed.extend_from_slice(tag.as_ref());
    }
    Some(sealed)
}

/// Decrypts a payload. Returns `None` if it is malformed or encrypted with another secret. Costs as much as [`seal`].
pub fn open(secret: &str, sealed: &[u8]) -> Option<Vec<u8>> {
    let (head, body) = sealed.split_first_chunk::<HEAD_LEN>()?;
    if body.len() < TAG_LEN {
        return None;
    }
    let pieces = Pieces::new(secret, head)?;
    let mut plain = Vec::with_capacity(body.len());
    let count = body.len().div_ceil(PIECE_LEN + TAG_LEN);
    for (number, piece) in (1..).zip(body.chunks(PIECE_LEN + TAG_LEN)) {
        let (nonce, data) = (pieces.nonce(number), pieces.data(number as usize == count));
        plain.extend_from_slice(pieces.key.open_in_place(nonce, data, &mut piece.to_vec()).ok()?);
    }
    Some(plain)
}

#[cfg(test)]
#[path = "sealed_test.rs"]
mod tests;
