//! Encryption of secrets that are stored on disks or given to clients, under the cluster's master keys. The first key
//! seals (encrypts), and all keys open (decrypt). To rotate, put a new key before the old one, re-encrypt the stored
//! secrets, and remove the old key.
//!
//! The sealed format is `version, id of the master key, nonce, AES-256-GCM`. The nonce is a keyed hash of the purpose
//! and the plaintext. Equal input gives equal output, so setting a secret again changes nothing, and no nonce is used
//! for two plaintexts.
//!
//! Release 0.1.0 misread comments, PEM armor and a BOM as key text. Such keys can always decrypt. One of them encrypts
//! only while the cluster is at level 1, when other processes may run that release.
//!
//! No secret key of a user reaches a disk in plain text; each is encrypted and bound to its access key.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_storage_base::text_file::BOM;
use cairn_storage_base::types::ClusterLevel;
use zeroize::Zeroizing;

use crate::cluster::ClusterSecret;

mod id;
mod key_file;
mod portable;
mod secret_key;
pub mod transport;

pub use id::{sealing_key_id, secret_sealing_key_id};
pub use key_file::KeyFileError;
pub use portable::PortableKey;
pub use secret_key::is_sealed;

/// The minimum length of a master key, in bytes.
pub const MIN_MASTER_KEY_LEN: usize = 16;

const FORMAT_VERSION: u8 = 1;
const KEY_ID_LEN: usize = 4;
const HEADER_LEN: usize = 1 + KEY_ID_LEN + NONCE_LEN;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    #[error("a master key must have at least {MIN_MASTER_KEY_LEN} characters")]
    KeyTooShort,
    #[error("there is no master key")]
    NoKey,
    #[error("the secret is encrypted under a master key that this process does not have")]
    OtherKey,
    #[error("the stored secret is damaged, or was encrypted for another purpose")]
    Damaged,
    #[error("AES-256-GCM failed")]
    Cipher,
    #[error("the master keys have only comments or PEM lines: add a key (`openssl rand -hex 32`) as the first line")]
    NoIntendedKey,
}

/// The master keys of a cluster; none by default. Cheap to clone.
#[derive(Clone, Default)]
pub struct Keyring {
    /// All master keys. The first encrypts, unless `transition` selects another.
    keys: Arc<[Arc<MasterKey>]>,
    transition: Option<Arc<LegacyKeyTransition>>,
    /// A comment line that may be meant as a key; see [`Self::ambiguous_line`].
    ambiguous_line: Option<usize>,
    /// The keys derived from the cluster secret, if `keys` includes them.
    portable: Option<PortableKey>,
    /// The keys of a cluster whose backup is being restored. They only decrypt stored data.
    restored_keys: Arc<[Arc<MasterKey>]>,
}

/// The text, such as a comment, that release 0.1.0 would misread as a key and encrypt with. It stays in use until the
/// cluster reaches level 2.
struct LegacyKeyTransition {
    legacy_key: Arc<MasterKey>,
    level: OnceLock<Box<dyn Fn() -> ClusterLevel + Send + Sync>>,
}

/// Describes text, such as a comment, that release 0.1.0 misread as a master key.
struct KeyMisreading {
    description: String,
    is_guessable: bool,
    was_reported: AtomicBool,
}

struct MasterKey {
    id: [u8; KEY_ID_LEN],
    cipher: LessSafeKey,
    nonce_key: Zeroizing<[u8; 32]>,
    misreading: Option<KeyMisreading>,
}

impl MasterKey {
    fn new(text: &[u8]) -> Result<Self, SealError> {
        let derive = |context: &str| Zeroizing::new(blake3::derive_key(context, text));
        let cipher = derive("cairn 2026-12-17 master key, AES-256-GCM");
        let id = derive("cairn 2026-12-17 master key, id");
        Ok(Self {
            id: [id[0], id[1], id[2], id[3]],
            cipher: LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*cipher).map_err(|_| SealError::Cipher)?),
            nonce_key: derive("cairn 2026-12-17 master key, nonces"),
            misreading: None,
        })
    }

    fn from_misread_text(text: &[u8], description: String, is_guessable: bool) -> Result<Arc<Self>, SealError> {
        let misreading = KeyMisreading { description, is_guessable, was_reported: AtomicBool::new(false) };
        Ok(Arc::new(Self { misreading: Some(misreading), ..Self::new(text)? }))
    }

    fn derive_nonce(&self, purpose: &str, plaintext: &[u8]) -> [u8; NONCE_LEN] {
        let mut hasher = blake3::Hasher::new_keyed(&self.nonce_key);
        hasher.update(&(purpose.len() as u64).to_le_bytes()).update(purpose.as_bytes()).update(plaintext);
        let mut nonce = [0; NONCE_LEN];
        hasher.finalize_xof().fill(&mut nonce);
        nonce
    }
}

impl Keyring {
    /// Creates a keyring from key texts, ignoring surrounding whitespace.
    ///
    /// # Errors
    /// [`SealError::NoKey`], [`SealError::KeyTooShort`].
    pub fn new<'a>(keys: impl IntoIterator<Item = &'a str>) -> Result<Self, SealError> {
        let key = |text: &str| match text.trim() {
            text if text.len() < MIN_MASTER_KEY_LEN => Err(SealError::KeyTooShort),
            text => MasterKey::new(text.as_bytes()).map(Arc::new),
        };
        let keys: Vec<_> = keys.into_iter().map(key).collect::<Result<_, _>>()?;
        if keys.is_empty() { Err(SealError::NoKey) } else { Ok(Self::from_keys(keys, None)) }
    }

    /// Creates a keyring from the content of a key file, an environment variable or a command's output. See also
    /// [`Self::set_level_source_once`].
    ///
    /// # Errors
    /// The content is not text, or has no key or a short one.
    pub fn parse(content: &[u8]) -> Result<Self, KeyFileError> {
        let parsed = key_file::parse_key_file(content)?;
        let ambiguous_line = parsed.ambiguous_lines.first().copied();
        for line in parsed.ambiguous_lines {
            tracing::warn!(
                line,
                "this line of the master key text starts with `#`, so it is a comment; if it is meant as a key, \
                 move the line to the end, and put first a key that does not start with `#`"
            );
        }
        if parsed.keys.is_empty() {
            tracing::error!("{}", SealError::NoIntendedKey);
        }
        let intended = parsed.keys.iter().map(|key| MasterKey::new(key.as_bytes()).map(Arc::new));
        let misread = parsed.misread.into_iter();
        let misread =
            misread.map(|key| MasterKey::from_misread_text(key.text.as_bytes(), key.description, key.is_guessable));
        let keys: Vec<_> = intended.chain(misread).collect::<Result<_, _>>()?;
        let legacy_key = parsed.level_1_key_index.and_then(|index| keys.get(parsed.keys.len() + index)).cloned();
        Ok(Self { ambiguous_line, ..Self::from_keys(keys, legacy_key) })
    }

    fn from_keys(keys: Vec<Arc<MasterKey>>, legacy_key: Option<Arc<MasterKey>>) -> Self {
        let transition =
            legacy_key.map(|legacy_key| Arc::new(LegacyKeyTransition { legacy_key, level: OnceLock::new() }));
        Self { keys: keys.into(), transition, ..Self::default() }
    }

    /// Gives this keyring and all its clones the source of the cluster level. Until then they assume level 1. Only the
    /// first call has an effect; it logs [`Self::misread_key_warning`].
    pub fn set_level_source_once(&self, level: impl Fn() -> ClusterLevel + Send + Sync + 'static) {
        if self.transition.as_ref().is_some_and(|transition| transition.level.set(Box::new(level)).is_ok())
            && let Some(warning) = self.misread_key_warning()
        {
            tracing::warn!("{warning}");
        }
    }

    /// Returns a warning for the operator while secrets are being encrypted under text that release 0.1.0 misread as a
    /// key.
    pub fn misread_key_warning(&self) -> Option<String> {
        let KeyMisreading { description, is_guessable, .. } = self.sealing_key().ok()?.misreading.as_ref()?;
        let risk = if *is_guessable { " Anyone who knows that line can decrypt them." } else { "" };
        Some(format!(
            "Secrets are encrypted under {description}, to stay compatible with the previous release.{risk} Keep that \
             text unchanged, upgrade every node and gateway, run `cairn upgrade finish`, then `cairn key rotate`."
        ))
    }

    /// The number of a line above the encrypting master key that counts as a comment, but may be meant as a newer key.
    /// If it is, a rotation would leave everything under the key that the operator is about to remove.
    pub fn ambiguous_line(&self) -> Option<usize> {
        self.ambiguous_line.filter(|_| self.sealing_key().is_ok_and(|key| key.misreading.is_none()))
    }

    fn sealing_key(&self) -> Result<&Arc<MasterKey>, SealError> {
        if let Some(transition) = &self.transition
            && transition.level.get().is_none_or(|level| level() < ClusterLevel::V2)
        {
            return Ok(&transition.legacy_key);
        }
        let first = self.keys.first().ok_or(SealError::NoKey)?;
        if first.misreading.is_some() { Err(SealError::NoIntendedKey) } else { Ok(first) }
    }

    fn is_sealing_key(&self, key: &Arc<MasterKey>) -> bool {
        self.sealing_key().is_ok_and(|sealing| Arc::ptr_eq(sealing, key))
    }

    /// Finds the master key with this id, to decrypt stored data. Warns once about each misread key that data still
    /// depends on.
    fn find_key_and_warn_if_misread(&self, id: &[u8]) -> Option<&Arc<MasterKey>> {
        let key = self.keys.iter().chain(self.restored_keys.iter()).find(|key| key.id == id)?;
        if let Some(misreading) = &key.misreading
            && !self.is_sealing_key(key)
            && !misreading.was_reported.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                under = misreading.description,
                guessable = misreading.is_guessable,
                "stored secrets are encrypted under text that was misread as a key; keep that text until \
                 `cairn key rotate` has re-encrypted the secrets"
            );
        }
        Some(key)
    }

    /// Finds the master key with this id, to decrypt a client's token. A guessable key allows forgery, so it is
    /// accepted only while it is still the key that encrypts.
    fn find_key_trusted_for_tokens(&self, id: &[u8]) -> Option<&Arc<MasterKey>> {
        let key = self.keys.iter().find(|key| key.id == id)?;
        let is_guessable = key.misreading.as_ref().is_some_and(|misreading| misreading.is_guessable);
        (!is_guessable || self.is_sealing_key(key)).then_some(key)
    }

    /// Creates a keyring from raw keys of 32 random bytes each.
    ///
    /// # Errors
    /// [`SealError::Cipher`].
    pub fn from_raw_keys<'a>(secrets: impl IntoIterator<Item = &'a [u8]>) -> Result<Self, SealError> {
        let keys = secrets.into_iter().map(|secret| MasterKey::new(secret).map(Arc::new));
        Ok(Self::from_keys(keys.collect::<Result<_, _>>()?, None))
    }

    /// Derives the default keyring from the cluster secret, which every node and gateway has.
    ///
    /// # Errors
    /// [`SealError::Cipher`].
    pub fn from_cluster_secret(secret: &ClusterSecret) -> Result<Self, SealError> {
        let derive =
            |secret: &[u8]| Zeroizing::new(blake3::derive_key("cairn 2026-12-17 master key of a cluster", secret));
        let misread = |secret: &[u8]| {
            MasterKey::from_misread_text(
                &*derive(secret),
                "the cluster secret with a byte order mark or comment".to_owned(),
                false,
            )
        };
        let corrected = secret.without_editor_artifacts();
        let bare = corrected.as_ref().unwrap_or(secret).as_bytes();
        let legacy_key = corrected.as_ref().map(|_| misread(secret.as_bytes())).transpose()?;
        let mut keys = vec![Arc::new(MasterKey::new(&*derive(bare))?)];
        keys.extend(legacy_key.clone());
        // The BOM may have been removed since data was sealed.
        let with_bom = Zeroizing::new([BOM.to_string().as_bytes(), bare].concat());
        keys.push(misread(&with_bom)?);
        let portable = PortableKey::new([bare, secret.as_bytes(), with_bom.as_slice()].map(derive).into());
        Ok(Self { portable: Some(portable), ..Self::from_keys(keys, legacy_key) })
    }

    /// Appends the keys derived from the cluster secret, so that data encrypted before master keys were set can still
    /// be decrypted.
    ///
    /// # Errors
    /// [`SealError::Cipher`].
    pub fn with_cluster_keys(&self, secret: &ClusterSecret) -> Result<Self, SealError> {
        if secret.without_editor_artifacts().is_some() {
            tracing::warn!(
                "the cluster secret includes a byte order mark, a comment line or stray blanks, so processes with the \
                 bare secret cannot connect; see \"Changing the cluster secret\" in docs/guide/encryption.md"
            );
        }
        let cluster_keyring = Self::from_cluster_secret(secret)?;
        let transition = if self.keys.is_empty() { cluster_keyring.transition } else { self.transition.clone() };
        let keys = self.keys.iter().chain(cluster_keyring.keys.iter()).cloned().collect();
        Ok(Self { keys, transition, portable: cluster_keyring.portable, ..self.clone() })
    }

    /// Encrypts `plaintext` for a purpose, a context string such as `secret key of ACCESS_KEY`. The purpose is not stored,
    /// and must be given again to decrypt.
    ///
    /// # Errors
    /// [`SealError::Cipher`].
    pub fn seal(&self, purpose: &str, plaintext: &[u8]) -> Result<Vec<u8>, SealError> {
        let key = self.sealing_key()?;
        let nonce = key.derive_nonce(purpose, plaintext);
        let mut body = plaintext.to_vec();
        let aad = Aad::from(purpose.as_bytes());
        key.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut body)
            .map_err(|_| SealError::Cipher)?;
        Ok([&[FORMAT_VERSION][..], &key.id, &nonce, &body].concat())
    }

    /// Decrypts the output of [`Self::seal`], given the same purpose.
    ///
    /// # Errors
    /// [`SealError::OtherKey`], [`SealError::Damaged`].
    pub fn unseal(&self, purpose: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealError> {
        Self::unseal_with(|id| self.find_key_and_warn_if_misread(id), purpose, sealed)
    }

    fn unseal_with<'a>(
        find_key: impl FnOnce(&[u8]) -> Option<&'a Arc<MasterKey>>,
        purpose: &str,
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let (head, body) = sealed.split_at_checked(HEADER_LEN).ok_or(SealError::Damaged)?;
        let (version, head) = head.split_at(1);
        let (id, nonce) = head.split_at(KEY_ID_LEN);
        if version != [FORMAT_VERSION] {
            return Err(SealError::Damaged);
        }
        let key = find_key(id).ok_or(SealError::OtherKey)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| SealError::Damaged)?;
        let mut body = Zeroizing::new(body.to_vec());
        let plaintext = key.cipher.open_in_place(nonce, Aad::from(purpose.as_bytes()), &mut body);
        let len = plaintext.map_err(|_| SealError::Damaged)?.len();
        body.truncate(len);
        Ok(body)
    }

    /// Encrypts `plaintext` as [`Self::seal`] does, and returns it as URL-safe base64: letters, digits, `-` and `_`.
    ///
    /// # Errors
    /// As [`Self::seal`].
    pub fn seal_to_base64(&self, purpose: &str, plaintext: &[u8]) -> Result<String, SealError> {
        Ok(URL_SAFE_NO_PAD.encode(self.seal(purpose, plaintext)?))
    }

    /// Decrypts a token that a client presents. Unlike [`Self::unseal`], it accepts a guessable master key only while
    /// that is still the key that encrypts.
    ///
    /// # Errors
    /// As [`Self::unseal`].
    pub fn unseal_token(&self, purpose: &str, sealed: &str) -> Result<Zeroizing<Vec<u8>>, SealError> {
        Self::unseal_with(
            |id| self.find_key_trusted_for_tokens(id),
            purpose,
            &URL_SAFE_NO_PAD.decode(sealed).map_err(|_| SealError::Damaged)?,
        )
    }
}

impl fmt::Debug for Keyring {
    /// Prints only the key ids, which reveal nothing about the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.keys.iter().map(|key| hex::encode(key.id))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "an old key of the cluster";
    const NEW: &str = "a new key of the cluster";

    #[test]
    fn sealing_is_deterministic_and_bound_to_its_purpose() {
        let keys = Keyring::new([OLD]).unwrap();
        for plaintext in [&b""[..], b"secret", &[7; 4096]] {
            let sealed = keys.seal("key of anna", plaintext).unwrap();
            assert_eq!(sealed, keys.seal("key of anna", plaintext).unwrap());
            assert_eq!(*keys.unseal("key of anna", &sealed).unwrap(), plaintext);
            assert_eq!(keys.unseal("key of bert", &sealed).unwrap_err(), SealError::Damaged);
            assert!(plaintext.is_empty() || !sealed.windows(plaintext.len()).any(|part| part == plaintext));
        }
        assert_ne!(
            keys.seal("a", b"x").unwrap()[5..17],
            keys.seal("b", b"x").unwrap()[5..17],
            "two purposes share a nonce"
        );
    }

    #[test]
    fn a_corrupt_byte_or_truncation_is_detected_at_any_offset() {
        let keys = Keyring::new([OLD]).unwrap();
        let sealed = keys.seal("", b"secret").unwrap();
        for at in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert!(keys.unseal("", &damaged).is_err(), "byte {at}");
            assert!(keys.unseal("", &sealed[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn a_new_key_seals_and_the_old_one_unseals_while_it_is_in_the_keyring() {
        let old_ring = Keyring::new([OLD]).unwrap();
        let both = Keyring::new([NEW, OLD]).unwrap();
        let new = Keyring::new([NEW]).unwrap();
        let sealed = old_ring.seal_to_base64("", b"secret").unwrap();
        assert_eq!(*both.unseal_token("", &sealed).unwrap(), b"secret");
        assert_eq!(new.unseal_token("", &sealed).unwrap_err(), SealError::OtherKey);
        let resealed = both.seal_to_base64("", b"secret").unwrap();
        assert_eq!(*new.unseal_token("", &resealed).unwrap(), b"secret");
    }

    #[test]
    fn short_keys_and_no_keys_are_refused_and_none_is_shown() {
        assert_eq!(Keyring::new([]).unwrap_err(), SealError::NoKey);
        assert_eq!(Keyring::new([OLD, " too short      \n"]).unwrap_err(), SealError::KeyTooShort);
        let shown = format!("{:?}", Keyring::new([OLD]).unwrap());
        assert!(!shown.contains("cluster") && shown.len() == 12, "{shown}");
    }
}
