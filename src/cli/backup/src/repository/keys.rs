//! The key file, the keys derived from it, and the encryption of stored objects.
//!
//! A stored object is `ciphertext | tag | salt | version`. Each has its own AES-256-GCM key, derived from its random
//! salt, so the number of objects has no limit. The associated data is the object's name, so that a store cannot
//! substitute one object for another. Every constant in this file is part of the stored format.

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use cairn_cli_common::secret_file;
use zeroize::Zeroizing;

const MIN_SECRET_LEN: usize = 32;
const CREATE_HINT: &str = "create a key with `(umask 077; openssl rand -hex 32 > FILE)`";

const ARGON2_MEMORY_KIB: u32 = 19 << 10;
const ARGON2_PASSES: u32 = 2;

const OBJECT_VERSION: u8 = 1;
const SALT_LEN: usize = 24;
const TAG_LEN: usize = 16;

/// The bytes that encryption adds to an object.
pub(super) const ENCRYPTION_OVERHEAD: usize = TAG_LEN + SALT_LEN + 1;

type DerivedKey = Zeroizing<[u8; 32]>;

/// The text of a key file, without the white space around it.
pub(super) struct RepositorySecret(Zeroizing<String>);

impl RepositorySecret {
    pub fn read(path: &Path) -> Result<Self> {
        let text = secret_file::read_raw(path)?.decode_text()?;
        Self::parse(&text).with_context(|| format!("{} is not a backup key", path.display()))
    }

    pub fn parse(text: &str) -> Result<Self> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let Some(line) = lines.next() else { bail!("it is empty; {CREATE_HINT}") };
        ensure!(lines.next().is_none(), "it has more than one line; it must hold only the key");
        // Other characters have several encodings, so a key that is typed again might not match.
        ensure!(line.bytes().all(|byte| matches!(byte, b' '..=b'~')), "it has a character that is not printable ASCII");
        ensure!(line.len() >= MIN_SECRET_LEN, "it has fewer than {MIN_SECRET_LEN} characters; {CREATE_HINT}");
        Ok(Self(Zeroizing::new(line.to_owned())))
    }
}

/// The keys of one repository.
pub(super) struct RepositoryKeys {
    object_key: DerivedKey,
    name_key: DerivedKey,
    /// Stored in the header, to recognize a wrong key file.
    pub key_check: [u8; 32],
}

impl RepositoryKeys {
    /// Derives the keys with Argon2id, because the secret may be a passphrase.
    pub fn derive(secret: &RepositorySecret, salt: &[u8; 32]) -> Result<Self> {
        let mut root_key = DerivedKey::default();
        Params::new(ARGON2_MEMORY_KIB, ARGON2_PASSES, 1, Some(32))
            .and_then(|params| {
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
                argon2.hash_password_into(secret.0.as_bytes(), salt, root_key.as_mut_slice())
            })
            .map_err(|error| anyhow!("failed to derive the backup's keys: {error}"))?;
        let derive = |context| blake3::derive_key(context, root_key.as_slice());
        Ok(Self {
            object_key: derive("cairn backup 1 objects").into(),
            name_key: derive("cairn backup 1 names").into(),
            key_check: derive("cairn backup 1 key check"),
        })
    }

    /// Returns a name for `value` that reveals nothing about it.
    pub fn keyed_hash(&self, value: &[u8]) -> [u8; 32] {
        *blake3::keyed_hash(&self.name_key, value).as_bytes()
    }

    /// Encrypts the object called `name`.
    pub fn encrypt_object(&self, name: &str, mut bytes: Vec<u8>) -> Result<Vec<u8>> {
        let salt: [u8; SALT_LEN] = rand::random();
        bytes.reserve_exact(ENCRYPTION_OVERHEAD);
        self.cipher(&salt)
            .and_then(|key| key.seal_in_place_append_tag(zero_nonce(), Aad::from(name), &mut bytes).ok())
            .with_context(|| format!("failed to encrypt {name}"))?;
        bytes.extend_from_slice(&salt);
        bytes.push(OBJECT_VERSION);
        Ok(bytes)
    }

    /// Decrypts the object called `name`; `None` if it is damaged.
    pub fn decrypt_object(&self, name: &str, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        bytes.pop().filter(|version| *version == OBJECT_VERSION)?;
        let (ciphertext, salt) = bytes.split_last_chunk_mut::<SALT_LEN>()?;
        let len = self.cipher(salt)?.open_in_place(zero_nonce(), Aad::from(name), ciphertext).ok()?.len();
        bytes.truncate(len);
        Some(bytes)
    }

    fn cipher(&self, salt: &[u8; SALT_LEN]) -> Option<LessSafeKey> {
        let key = DerivedKey::new(*blake3::keyed_hash(&self.object_key, salt).as_bytes());
        UnboundKey::new(&AES_256_GCM, key.as_slice()).ok().map(LessSafeKey::new)
    }
}

/// A constant nonce is safe because each key encrypts one object.
fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "correct horse battery staple and more";

    #[test]
    fn blank_lines_and_spaces_around_a_key_are_ignored() {
        for text in [KEY.to_owned(), format!("{KEY}\n"), format!("\n \t{KEY}\u{a0} \r\n\r\n")] {
            assert_eq!(*RepositorySecret::parse(&text).unwrap().0, KEY);
        }
    }

    #[test]
    fn an_unusable_key_is_refused_with_its_cause_and_is_not_quoted() {
        let two = format!("{KEY}\n{KEY}");
        let accent = format!("{KEY}\u{e9}");
        for (text, cause) in [(" \n", "empty"), ("horse", "fewer than 32"), (&two, "one line"), (&accent, "ASCII")] {
            let message = RepositorySecret::parse(text).err().unwrap().to_string();
            assert!(message.contains(cause) && !message.contains("horse"), "{message}");
        }
    }

    #[test]
    fn an_object_opens_only_unchanged_under_its_name_and_its_keys() {
        let [keys, other] =
            [1, 2].map(|salt| RepositoryKeys::derive(&RepositorySecret::parse(KEY).unwrap(), &[salt; 32]).unwrap());
        let ciphertext = keys.encrypt_object("a", b"text".to_vec()).unwrap();
        assert_eq!(ciphertext.len(), 4 + ENCRYPTION_OVERHEAD);
        assert_ne!(ciphertext, keys.encrypt_object("a", b"text".to_vec()).unwrap());
        assert_eq!(keys.decrypt_object("a", ciphertext.clone()).unwrap(), b"text");
        assert_eq!(keys.decrypt_object("b", ciphertext.clone()), None);
        assert_eq!(other.decrypt_object("a", ciphertext.clone()), None);
        assert_ne!(keys.keyed_hash(b"x"), other.keyed_hash(b"x"));
        for at in 0..ciphertext.len() {
            let mut flipped = ciphertext.clone();
            flipped[at] ^= 1;
            assert_eq!(keys.decrypt_object("a", flipped), None);
            assert_eq!(keys.decrypt_object("a", ciphertext[..at].to_vec()), None);
        }
    }
}
