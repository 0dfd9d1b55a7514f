//! Encrypted object names. Each segment between slashes is encrypted separately and deterministically (AES-256-GCM-SIV,
//! RFC 8452, with a fixed nonce), so that an object can be found without a listing and folders stay folders. The format
//! must never change.
//!
//! Release 0.1.0 treated a BOM, comments and carriage returns in the key file as part of the secret. A file therefore
//! has several possible keys, and a command uses the one under which its bucket already has names.
//!
//! Format: a segment is padded with `/` to a multiple of 16 bytes, encrypted with a zero nonce and no associated data,
//! and encoded as unpadded base64url, so it takes at least 43 bytes. The key is the HMAC-SHA256 of `cairn names v1`,
//! keyed with the secret. No slow hash protects the secret, so it must be random. It is separate from the age identity
//! so that a backup machine can look up names without being able to read contents.
//!
//! The store still sees the shape of the tree, the approximate length of names, and which segments are equal. Names
//! that do not decrypt are skipped with a warning and never deleted, and a `mirror` from a bucket that meets one
//! deletes nothing.

use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use cairn_cli_common::secret_file;
use cairn_storage_base::text_file::{self, BOM};

/// The byte that pads a segment to a multiple of 16 bytes. A segment never contains this byte.
const PADDING_BYTE: u8 = b'/';

/// Minimum length in bytes of the secret in the `--names-key` file.
const MIN_SECRET_LEN: usize = 32;

/// An encryption key derived from one possible reading of the `--names-key` file.
pub struct DerivedNameKey {
    key: LessSafeKey,
    /// Whether the key is derived from the secret alone, without the file's BOM or comments.
    pub is_bare: bool,
}

impl DerivedNameKey {
    fn new(secret: &str, is_bare: bool) -> Result<Self> {
        ensure!(
            secret.len() >= MIN_SECRET_LEN,
            "the secret must have {MIN_SECRET_LEN} characters or more; generate one with `openssl rand -hex 32`"
        );
        let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), b"cairn names v1");
        Ok(Self { key: LessSafeKey::new(UnboundKey::new(&AES_256_GCM_SIV, key.as_ref())?), is_bare })
    }

    pub fn encrypt_name(&self, name: &str) -> Result<String> {
        let encrypted = map_segments(name, |segment| {
            let mut bytes = segment.as_bytes().to_vec();
            bytes.resize(bytes.len().next_multiple_of(16), PADDING_BYTE);
            self.key.seal_in_place_append_tag(zero_nonce(), Aad::empty(), &mut bytes).ok()?;
            Some(BASE64_URL_SAFE_NO_PAD.encode(bytes))
        });
        encrypted.context("the name cannot be encrypted")
    }

    pub fn decrypt_name(&self, stored: &str) -> Option<String> {
        map_segments(stored, |segment| {
            let mut bytes = BASE64_URL_SAFE_NO_PAD.decode(segment).ok()?;
            let padded = self.key.open_in_place(zero_nonce(), Aad::empty(), &mut bytes).ok()?;
            Some(std::str::from_utf8(padded).ok()?.trim_end_matches(char::from(PADDING_BYTE)).to_owned())
        })
    }
}

/// Maps between plain names and the encrypted names in the store. Without `--names-key`, they are identical.
#[derive(Default)]
pub struct NameCipher {
    /// The possible keys of the key file. The first is the one that release 0.1.0 used, if it accepted the file.
    derivations: Vec<DerivedNameKey>,
    /// Index in `derivations` of the key in use. Set once, by [`Self::choose_derivation`] or when a name is first mapped.
    chosen_index: OnceLock<usize>,
    saw_foreign_name: AtomicBool,
}

impl NameCipher {
    /// Reads the `--names-key` file, if one is given.
    ///
    /// # Errors
    /// The file cannot be read, others may read it, or its secret is too short.
    pub fn load(file: Option<&Path>) -> Result<Self> {
        let Some(file) = file else { return Ok(Self::default()) };
        secret_file::read_raw(file).and_then(|file| Self::new(file.bytes())).context("--names-key")
    }

    /// Derives the possible keys from the content of a key file.
    pub fn new(content: impl AsRef<[u8]>) -> Result<Self> {
        let verbatim = str::from_utf8(content.as_ref()).unwrap_or_default().trim();
        let bare = match text_file::decode(content.as_ref()).map(|text| text_file::extract_secret(&text)) {
            Ok(bare) if bare.len() >= MIN_SECRET_LEN => bare.to_string(),
            // Use the file verbatim, because a random secret may start with `#` or hold a NUL.
            _ if verbatim.len() >= MIN_SECRET_LEN => verbatim.to_owned(),
            bare => bare?.to_string(),
        };
        let mut derivations = Vec::new();
        if verbatim != bare {
            derivations.extend(DerivedNameKey::new(verbatim, false).ok());
        }
        derivations.push(DerivedNameKey::new(&bare, true)?);
        // The BOM may have been removed since the names were written.
        let with_bom = format!("{BOM}{bare}");
        if verbatim != with_bom {
            derivations.push(DerivedNameKey::new(&with_bom, false)?);
        }
        Ok(Self { derivations, ..Self::default() })
    }

    /// Returns the possible keys. If a folder has names encrypted with several of them, the earliest is preferred.
    pub fn derived_keys(&self) -> &[DerivedNameKey] {
        &self.derivations
    }

    /// Selects one of [`Self::derived_keys`] for this command. Returns `false` if another is already in use.
    pub fn choose_derivation(&self, index: usize) -> bool {
        *self.chosen_index.get_or_init(|| index) == index
    }

    fn active_key(&self) -> Option<&DerivedNameKey> {
        let bare = || self.derivations.iter().position(|derivation| derivation.is_bare).unwrap_or(0);
        self.derivations.get(*self.chosen_index.get_or_init(bare))
    }

    /// Returns the stored form of an object key or prefix: encrypted with `--names-key`, and otherwise unchanged.
    /// Listings are sorted by this form.
    pub fn to_stored_name(&self, name: &str) -> Result<String> {
        self.active_key().map_or_else(|| Ok(name.to_owned()), |key| key.encrypt_name(name))
    }

    /// Decrypts a stored name. Returns `None` if the name was not encrypted with the key in use.
    pub fn decrypt_or_flag_foreign(&self, stored: &str) -> Option<String> {
        let Some(key) = self.active_key() else { return Some(stored.to_owned()) };
        let decrypted = key.decrypt_name(stored);
        self.saw_foreign_name.fetch_or(decrypted.is_none(), Ordering::Relaxed);
        decrypted
    }

    /// Whether [`Self::decrypt_or_flag_foreign`] has met a name that it could not decrypt, since the last [`Self::reset_foreign_name_flag`].
    pub fn saw_foreign_name(&self) -> bool {
        self.saw_foreign_name.load(Ordering::Relaxed)
    }

    /// Starts a pass of `mirror --watch`, which lists every name again.
    pub fn reset_foreign_name_flag(&self) {
        self.saw_foreign_name.store(false, Ordering::Relaxed);
    }
}

fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn map_segments(name: &str, map: impl Fn(&str) -> Option<String>) -> Option<String> {
    let segments = name.split('/').map(|segment| if segment.is_empty() { Some(String::new()) } else { map(segment) });
    Some(segments.collect::<Option<Vec<_>>>()?.join("/"))
}
