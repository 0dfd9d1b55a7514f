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
use cairn_storage_base::buffer::{BUFFER, Buffer};
use rand::RngCore;
use zeroize::Zeroizing;

use super::ReadError;

/// Size of a full encrypted segment, in bytes.
pub(crate) const SEGMENT: usize = 64 << 10;

const TAG_LEN: usize = 16;
const OVERHEAD: usize = NONCE_LEN + TAG_LEN;

/// Plaintext bytes per full segment.
pub(crate) const PLAINTEXT_PER_SEGMENT: usize = SEGMENT - OVERHEAD;

/// Plaintext bytes in the full segments that fit in one buffer.
const PLAINTEXT_PER_BUFFER: usize = BUFFER / SEGMENT * PLAINTEXT_PER_SEGMENT;

/// The nonce and tag of a ciphertext, stored separately from it.
pub type Seal = [u8; OVERHEAD];

/// Associated data that binds a ciphertext to its purpose: `INLINE` for an inline body, `APART` for metadata.
const INLINE: &[u8] = b"inline";
const APART: &[u8] = b"apart";

/// Returns the encrypted length of `text` plaintext bytes.
pub fn sealed_len(text: usize) -> usize {
    text + text.div_ceil(PLAINTEXT_PER_SEGMENT) * OVERHEAD
}

/// Returns the longest plaintext whose encrypted form fits in the given number of bytes.
pub(crate) fn plaintext_len(room: usize) -> usize {
    room / SEGMENT * PLAINTEXT_PER_SEGMENT + (room % SEGMENT).saturating_sub(OVERHEAD)
}

/// The data key that encrypts one object. Cheap to clone.
#[derive(Clone)]
pub struct DataKey(Arc<Inner>);

struct Inner {
    secret: Zeroizing<[u8; 32]>,
    cipher: LessSafeKey,
    /// Whether ETags are the plaintext's MD5.
    tells_md5: bool,
}

impl DataKey {
    /// Creates a data key from its secret. Returns `None` if the crypto library fails.
    pub fn new(secret: Zeroizing<[u8; 32]>, tells_md5: bool) -> Option<Self> {
        let key = Zeroizing::new(blake3::derive_key("cairn 2026-12-17 data key, AES-256-GCM", &*secret));
        let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*key).ok()?);
        Some(Self(Arc::new(Inner { secret, cipher, tells_md5 })))
    }

    /// Generates a data key for a new object.
    pub fn random(tells_md5: bool) -> Option<Self> {
        let mut secret = Zeroizing::new([0; 32]);
        rand::rng().fill_bytes(&mut *secret);
        Self::new(secret, tells_md5)
    }

    /// Returns the raw secret, to be encrypted under another key.
    #[inline]
    pub fn secret(&self) -> &[u8; 32] {
        &self.0.secret
    }

    #[inline]
    pub fn tells_md5(&self) -> bool {
        self.0.tells_md5
    }

    /// Returns the ETag digest for a body. Unless `tells_md5` is set, the digest is a keyed hash of the MD5, because
    /// the MD5 would let anyone confirm a guess of the plaintext.
    pub fn etag(&self, md5: [u8; 16]) -> [u8; 16] {
        if self.0.tells_md5 {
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
    pub fn seal_inline(&self, text: &mut [u8]) -> Option<Seal> {
        self.seal(INLINE, text)
    }

    /// Decrypts an inline body. Returns `None` if authentication fails.
    pub fn open_inline(&self, sealed: &[u8], seal: &Seal) -> Option<Vec<u8>> {
        let mut text = vec![0; sealed.len()];
        self.open(INLINE, (sealed, seal), &mut text).then_some(text)
    }

    /// Encrypts object metadata, and appends the nonce and tag.
    pub fn seal_apart(&self, mut text: Vec<u8>) -> Option<Vec<u8>> {
        let seal = self.seal(APART, &mut text)?;
        text.extend_from_slice(&seal);
        Some(text)
    }

    /// Decrypts the output of `seal_apart`.
    pub fn open_apart(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (sealed, seal) = sealed.split_last_chunk()?;
        let mut text = vec![0; sealed.len()];
        self.open(APART, (sealed, seal), &mut text).then_some(text)
    }

    /// Encrypts `bytes[..len]`, a piece of a chunk, in place, to [`sealed_len`] bytes. The piece begins at segment
    /// `first`, and every piece but the last must consist of full segments. Returns false if `bytes` is too short or the
    /// crypto library fails.
    pub(super) fn seal_segments(&self, first: usize, bytes: &mut [u8], len: usize) -> bool {
        let Some(bytes) = bytes.get_mut(..sealed_len(len)) else { return false };
        // From the last to the first, so that none is overwritten before it has moved.
        (0..len.div_ceil(PLAINTEXT_PER_SEGMENT)).rev().all(|segment| {
            let text = segment * PLAINTEXT_PER_SEGMENT..len.min((segment + 1) * PLAINTEXT_PER_SEGMENT);
            let start = segment * SEGMENT + NONCE_LEN;
            let end = start + text.len();
            bytes.copy_within(text, start);
            let Some(seal) = self.seal(&segment_aad(first + segment), &mut bytes[start..end]) else { return false };
            bytes[start - NONCE_LEN..start].copy_from_slice(&seal[..NONCE_LEN]);
            bytes[end..end + TAG_LEN].copy_from_slice(&seal[NONCE_LEN..]);
            true
        })
    }

    /// Decrypts consecutive segments starting at index `first`; `pieces` may be split anywhere. Fails with
    /// [`ReadError::Sealed`] if a segment does not authenticate.
    pub(super) fn open_segments(&self, first: usize, pieces: Vec<Bytes>) -> Result<Vec<Bytes>, ReadError> {
        let mut left = plaintext_len(pieces.iter().map(Bytes::len).sum());
        let (mut pieces, mut segment) = (VecDeque::from(pieces), first);
        let mut fill = |text: &mut [u8]| {
            for out in text.chunks_mut(PLAINTEXT_PER_SEGMENT) {
                let sealed = take(&mut pieces, out.len() + OVERHEAD).ok_or(ReadError::Sealed)?;
                let (nonce, rest) = sealed.split_at(NONCE_LEN);
                let (body, tag) = rest.split_at(out.len());
                let mut seal = [0; OVERHEAD];
                seal[..NONCE_LEN].copy_from_slice(nonce);
                seal[NONCE_LEN..].copy_from_slice(tag);
                if !self.open(&segment_aad(segment), (body, &seal), out) {
                    return Err(ReadError::Sealed);
                }
                segment += 1;
            }
            Ok(())
        };
        let mut texts = Vec::new();
        // Decrypting a piece frees its buffer, which is reused for the next plaintext while still in the CPU cache.
        while left >= PLAINTEXT_PER_BUFFER {
            let mut buffer = Buffer::take();
            fill(&mut buffer.as_mut()[..PLAINTEXT_PER_BUFFER])?;
            texts.push(buffer.freeze().slice(..PLAINTEXT_PER_BUFFER));
            left -= PLAINTEXT_PER_BUFFER;
        }
        if left > 0 {
            let mut rest = vec![0; left];
            fill(&mut rest)?;
            texts.push(rest.into());
        }
        Ok(texts)
    }

    fn seal(&self, purpose: &[u8], text: &mut [u8]) -> Option<Seal> {
        let mut seal = [0; OVERHEAD];
        let (nonce, tag) = seal.split_at_mut(NONCE_LEN);
        rand::rng().fill_bytes(nonce);
        let unique = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let made = self.0.cipher.seal_in_place_separate_tag(unique, Aad::from(purpose), text).ok()?;
        tag.copy_from_slice(made.as_ref());
        Some(seal)
    }

    fn open(&self, purpose: &[u8], (sealed, seal): (&[u8], &Seal), text: &mut [u8]) -> bool {
        let (nonce, tag) = seal.split_at(NONCE_LEN);
        let Ok(nonce) = Nonce::try_assume_unique_for_key(nonce) else { return false };
        self.0.cipher.open_separate_gather(nonce, Aad::from(purpose), sealed, tag, text).is_ok()
    }
}

/// Removes `len` bytes from the front of `pieces` and returns them. Most segments are within one piece and need no
/// copy.
pub(crate) fn take(pieces: &mut VecDeque<Bytes>, len: usize) -> Option<Bytes> {
    let mut gathered = Vec::new();
    while gathered.len() < len {
        let mut part = pieces.pop_front()?;
        if part.len() > len - gathered.len() {
            pieces.push_front(part.split_off(len - gathered.len()));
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
