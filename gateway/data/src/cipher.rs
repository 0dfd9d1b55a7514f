//! Encryption of object data: AES-256-GCM in segments that can be decrypted independently. No I/O.
//!
//! Each segment of a chunk is stored as nonce, ciphertext and tag. A full segment is as long as the blocks that a disk
//! verifies, so a range read costs only the segments that it overlaps. Manifests (the chunk lists of objects) count
//! plaintext only, so object offsets are the same with and without encryption.
//!
//! Each object has its own data key. Nonces are random: for a 5 TiB object uploaded ten times over, the probability of
//! a collision is below 2^-35. Data cannot be reordered unnoticed, because a segment is authenticated with its index in
//! the chunk, and the manifest references each chunk by its hash.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::Bytes;
use cairn_storage_base::buffer::{BUFFER_LEN, PooledBuffer};
use rand::RngCore;
use zeroize::Zeroizing;

use super::ReadError;

/// Size of a full encrypted segment, in bytes.
pub(crate) const CIPHER_SEGMENT_LEN: usize = 64 << 10;

const TAG_LEN: usize = 16;
const NONCE_AND_TAG_LEN: usize = NONCE_LEN + TAG_LEN;

/// Plaintext bytes per full segment.
pub(crate) const PLAINTEXT_PER_SEGMENT: usize = CIPHER_SEGMENT_LEN - NONCE_AND_TAG_LEN;

/// Plaintext bytes in the full segments that fit in one buffer.
const PLAINTEXT_PER_BUFFER: usize = BUFFER_LEN / CIPHER_SEGMENT_LEN * PLAINTEXT_PER_SEGMENT;

/// The nonce and tag of a ciphertext, stored separately from it.
pub type NonceAndTag = [u8; NONCE_AND_TAG_LEN];

/// Associated data that binds a ciphertext to its purpose: `INLINE_AAD` for an inline body, `METADATA_AAD` for
/// metadata.
const INLINE_AAD: &[u8] = b"inline";
const METADATA_AAD: &[u8] = b"apart";

/// Returns the encrypted length of `plaintext_len` plaintext bytes.
pub fn encrypted_len(plaintext_len: usize) -> usize {
    plaintext_len + plaintext_len.div_ceil(PLAINTEXT_PER_SEGMENT) * NONCE_AND_TAG_LEN
}

/// Returns the longest plaintext whose encrypted form fits in the given number of bytes.
pub(crate) fn max_plaintext_len(capacity: usize) -> usize {
    capacity / CIPHER_SEGMENT_LEN * PLAINTEXT_PER_SEGMENT
        + (capacity % CIPHER_SEGMENT_LEN).saturating_sub(NONCE_AND_TAG_LEN)
}

/// The data key that encrypts one object. Cheap to clone.
#[derive(Clone)]
pub struct DataKey(Arc<DataKeyMaterial>);

struct DataKeyMaterial {
    secret: Zeroizing<[u8; 32]>,
    cipher: LessSafeKey,
    /// Whether ETags are the plaintext's MD5.
    reveals_md5: bool,
}

impl DataKey {
    /// Creates a data key from its secret. Returns `None` if the crypto library fails.
    pub fn new(secret: Zeroizing<[u8; 32]>, reveals_md5: bool) -> Option<Self> {
        let key = Zeroizing::new(blake3::derive_key("cairn 2026-12-17 data key, AES-256-GCM", &*secret));
        let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*key).ok()?);
        Some(Self(Arc::new(DataKeyMaterial { secret, cipher, reveals_md5 })))
    }

    /// Generates a data key for a new object.
    pub fn random(reveals_md5: bool) -> Option<Self> {
        let mut secret = Zeroizing::new([0; 32]);
        rand::rng().fill_bytes(&mut *secret);
        Self::new(secret, reveals_md5)
    }

    /// Returns the raw secret, to be encrypted under another key.
    #[inline]
    pub fn secret(&self) -> &[u8; 32] {
        &self.0.secret
    }

    #[inline]
    pub fn reveals_md5(&self) -> bool {
        self.0.reveals_md5
    }

    /// Returns the ETag digest for a body. Unless `reveals_md5` is set, the digest is a keyed hash of the MD5, because
    /// the MD5 would let anyone confirm a guess of the plaintext.
    pub fn etag_digest(&self, md5: [u8; 16]) -> [u8; 16] {
        if self.0.reveals_md5 {
            return md5;
        }
        let key = Zeroizing::new(blake3::derive_key("cairn 2026-12-17 data key, ETag", self.secret()));
        let mut etag = [0; 16];
        blake3::Hasher::new_keyed(&key).update(&md5).finalize_xof().fill(&mut etag);
        etag
    }

    /// Encrypts an inline body (one stored in the object's metadata) in place, and returns the nonce and tag. The
    /// body's length does not change.
    #[inline]
    pub fn encrypt_inline(&self, plaintext: &mut [u8]) -> Option<NonceAndTag> {
        self.encrypt_in_place(INLINE_AAD, plaintext)
    }

    /// Decrypts an inline body. Returns `None` if authentication fails.
    pub fn decrypt_inline(&self, ciphertext: &[u8], nonce_and_tag: &NonceAndTag) -> Option<Vec<u8>> {
        let mut plaintext = vec![0; ciphertext.len()];
        self.decrypt_into(INLINE_AAD, ciphertext, nonce_and_tag, &mut plaintext).then_some(plaintext)
    }

    /// Encrypts object metadata, and appends the nonce and tag.
    pub fn seal_metadata(&self, mut plaintext: Vec<u8>) -> Option<Vec<u8>> {
        let nonce_and_tag = self.encrypt_in_place(METADATA_AAD, &mut plaintext)?;
        plaintext.extend_from_slice(&nonce_and_tag);
        Some(plaintext)
    }

    /// Decrypts the output of `seal_metadata`.
    pub fn unseal_metadata(&self, ciphertext: &[u8]) -> Option<Vec<u8>> {
        let (ciphertext, nonce_and_tag) = ciphertext.split_last_chunk()?;
        let mut plaintext = vec![0; ciphertext.len()];
        self.decrypt_into(METADATA_AAD, ciphertext, nonce_and_tag, &mut plaintext).then_some(plaintext)
    }

    /// Encrypts `bytes[..len]`, a buffer of a chunk, in place, to [`encrypted_len`] bytes. The buffer begins at segment
    /// `first_segment`, and every buffer but the last must consist of full segments. Returns false if `bytes` is too
    /// short or the crypto library fails.
    pub(super) fn encrypt_segments(&self, first_segment: usize, bytes: &mut [u8], len: usize) -> bool {
        let Some(bytes) = bytes.get_mut(..encrypted_len(len)) else { return false };
        // From the last to the first, so that none is overwritten before it has moved.
        (0..len.div_ceil(PLAINTEXT_PER_SEGMENT)).rev().all(|segment| {
            let plaintext_range = segment * PLAINTEXT_PER_SEGMENT..len.min((segment + 1) * PLAINTEXT_PER_SEGMENT);
            let start = segment * CIPHER_SEGMENT_LEN + NONCE_LEN;
            let end = start + plaintext_range.len();
            bytes.copy_within(plaintext_range, start);
            let Some(nonce_and_tag) =
                self.encrypt_in_place(&segment_aad(first_segment + segment), &mut bytes[start..end])
            else {
                return false;
            };
            bytes[start - NONCE_LEN..start].copy_from_slice(&nonce_and_tag[..NONCE_LEN]);
            bytes[end..end + TAG_LEN].copy_from_slice(&nonce_and_tag[NONCE_LEN..]);
            true
        })
    }

    /// Decrypts consecutive segments starting at index `first_segment`; `buffers` may be split anywhere. Fails with
    /// [`ReadError::Sealed`] if a segment does not authenticate.
    pub(super) fn decrypt_segments(&self, first_segment: usize, buffers: Vec<Bytes>) -> Result<Vec<Bytes>, ReadError> {
        let mut remaining = max_plaintext_len(buffers.iter().map(Bytes::len).sum());
        let mut buffers = VecDeque::from(buffers);
        let mut segment = first_segment;
        let mut decrypt_next = |plaintext: &mut [u8]| {
            for out in plaintext.chunks_mut(PLAINTEXT_PER_SEGMENT) {
                let ciphertext =
                    take_front_bytes(&mut buffers, out.len() + NONCE_AND_TAG_LEN).ok_or(ReadError::Sealed)?;
                let (nonce, rest) = ciphertext.split_at(NONCE_LEN);
                let (body, tag) = rest.split_at(out.len());
                let mut nonce_and_tag = [0; NONCE_AND_TAG_LEN];
                nonce_and_tag[..NONCE_LEN].copy_from_slice(nonce);
                nonce_and_tag[NONCE_LEN..].copy_from_slice(tag);
                if !self.decrypt_into(&segment_aad(segment), body, &nonce_and_tag, out) {
                    return Err(ReadError::Sealed);
                }
                segment += 1;
            }
            Ok(())
        };
        let mut plaintexts = Vec::new();
        // Decrypting a buffer frees it, and it is reused for the next plaintext while still in the CPU cache.
        while remaining >= PLAINTEXT_PER_BUFFER {
            let mut buffer = PooledBuffer::from_pool();
            decrypt_next(&mut buffer.as_mut()[..PLAINTEXT_PER_BUFFER])?;
            plaintexts.push(buffer.freeze().slice(..PLAINTEXT_PER_BUFFER));
            remaining -= PLAINTEXT_PER_BUFFER;
        }
        if remaining > 0 {
            let mut rest = vec![0; remaining];
            decrypt_next(&mut rest)?;
            plaintexts.push(rest.into());
        }
        Ok(plaintexts)
    }

    fn encrypt_in_place(&self, aad: &[u8], plaintext: &mut [u8]) -> Option<NonceAndTag> {
        let mut nonce_and_tag = [0; NONCE_AND_TAG_LEN];
        let (nonce, tag) = nonce_and_tag.split_at_mut(NONCE_LEN);
        rand::rng().fill_bytes(nonce);
        let unique_nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let computed_tag = self.0.cipher.seal_in_place_separate_tag(unique_nonce, Aad::from(aad), plaintext).ok()?;
        tag.copy_from_slice(computed_tag.as_ref());
        Some(nonce_and_tag)
    }

    fn decrypt_into(&self, aad: &[u8], ciphertext: &[u8], nonce_and_tag: &NonceAndTag, plaintext: &mut [u8]) -> bool {
        let (nonce, tag) = nonce_and_tag.split_at(NONCE_LEN);
        let Ok(nonce) = Nonce::try_assume_unique_for_key(nonce) else { return false };
        self.0.cipher.open_separate_gather(nonce, Aad::from(aad), ciphertext, tag, plaintext).is_ok()
    }
}

/// Removes `len` bytes from the front of `buffers` and returns them. Most segments are within one buffer and need no
/// copy.
pub(crate) fn take_front_bytes(buffers: &mut VecDeque<Bytes>, len: usize) -> Option<Bytes> {
    let mut gathered = Vec::new();
    while gathered.len() < len {
        let mut part = buffers.pop_front()?;
        if part.len() > len - gathered.len() {
            buffers.push_front(part.split_off(len - gathered.len()));
        }
        if part.len() == len {
            return Some(part);
        }
        gathered.reserve_exact(len - gathered.len());
        gathered.extend_from_slice(&part);
    }
    Some(gathered.into())
}

/// Returns a segment's associated data: its index in the chunk.
fn segment_aad(segment: usize) -> [u8; 8] {
    (segment as u64).to_le_bytes()
}

impl PartialEq for DataKey {
    /// Compares data keys by identity, not by value: only clones of one key are equal.
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for DataKey {}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DataKey")
    }
}

#[cfg(test)]
#[path = "cipher_test.rs"]
mod tests;
