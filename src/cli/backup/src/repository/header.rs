//! The header of a repository: its format version, its salt and a check of its key. It is the only object that is not
//! encrypted. Nothing can be decrypted without the salt, so the header is stored twice.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use super::keys::{RepositoryKeys, RepositorySecret};
use super::layout::{HEADER_NAMES, TEMP_DIR};
use super::medium::RepositoryMedium;

const FORMAT_VERSION: u32 = 1;
const MAX_HEADER_LEN: usize = 4 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RepositoryHeader {
    salt: [u8; 32],
    key_check: [u8; 32],
}

#[derive(Serialize, Deserialize)]
struct StoredRepositoryHeader {
    version: u32,
    salt: String,
    key_check: String,
    /// Tells a damaged header from a wrong key.
    checksum: String,
}

impl RepositoryHeader {
    /// Reads the first intact copy; `None` if there is no copy at all.
    pub async fn read(medium: &RepositoryMedium) -> Result<Option<Self>> {
        let mut failure = None;
        for name in HEADER_NAMES {
            match medium.read_up_to(name, MAX_HEADER_LEN).await?.as_deref().map(Self::decode) {
                Some(Ok(header)) => return Ok(Some(header)),
                Some(Err(error)) => failure = failure.or(Some(error.context(format!("cannot use {medium}/{name}")))),
                None => {}
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Starts a repository in an empty location. If another process does so first, returns the header that it wrote.
    pub async fn create(medium: &RepositoryMedium, secret: &RepositorySecret) -> Result<Self> {
        let mut entries = medium.list("");
        while let Some(entry) = entries.try_next().await? {
            let name = entry.name.as_str();
            if name.starts_with('.') || [TEMP_DIR, "lost+found"].contains(&name) {
                continue;
            }
            return Self::read(medium).await?.with_context(|| {
                format!(
                    "{medium} contains {name} but no {}: a first backup needs an empty destination",
                    HEADER_NAMES[0]
                )
            });
        }
        let salt = rand::random();
        let header = Self { salt, key_check: RepositoryKeys::derive(secret, &salt)?.key_check };
        medium.put_if_absent(HEADER_NAMES[0], header.encode()?).await?;
        Self::read(medium).await?.with_context(|| format!("{medium} did not keep the header that was just written"))
    }

    /// Derives the repository's keys; `None` if `secret` is not its key.
    pub fn derive_keys_if_valid(&self, secret: &RepositorySecret) -> Result<Option<RepositoryKeys>> {
        Ok(Some(RepositoryKeys::derive(secret, &self.salt)?).filter(|keys| keys.key_check == self.key_check))
    }

    /// Returns the names of the copies that are missing or damaged.
    pub async fn find_faulty_copies(&self, medium: &RepositoryMedium) -> Result<Vec<&'static str>> {
        let mut faulty = Vec::new();
        for name in HEADER_NAMES {
            match medium.read_up_to(name, MAX_HEADER_LEN).await?.and_then(|bytes| Self::decode(&bytes).ok()) {
                Some(stored_header) => ensure!(stored_header == *self, "{medium}/{name} belongs to another repository"),
                None => faulty.push(name),
            }
        }
        Ok(faulty)
    }

    /// Writes the copies that are missing or damaged. Fails if both are, because the destination was then emptied.
    pub async fn repair_copies(&self, medium: &RepositoryMedium) -> Result<()> {
        let faulty = self.find_faulty_copies(medium).await?;
        ensure!(faulty.len() < HEADER_NAMES.len(), "{medium} was emptied or unmounted while the backup ran");
        for name in faulty {
            medium.put(name, self.encode()?).await?;
        }
        medium.sync_dir("").await
    }

    fn checksum(&self) -> String {
        blake3::hash(&[self.salt, self.key_check].concat()).to_string()
    }

    fn encode(&self) -> Result<Bytes> {
        let [salt, key_check] = [self.salt, self.key_check].map(hex::encode);
        let stored = StoredRepositoryHeader { version: FORMAT_VERSION, salt, key_check, checksum: self.checksum() };
        Ok((serde_json::to_string_pretty(&stored)? + "\n").into())
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let json: serde_json::Value = serde_json::from_slice(bytes).unwrap_or_default();
        if let Some(version) = json["version"].as_u64().filter(|version| *version != u64::from(FORMAT_VERSION)) {
            bail!(
                "it has format version {version}, and this release reads only version {FORMAT_VERSION}; upgrade cairn"
            );
        }
        let decode = || {
            let stored: StoredRepositoryHeader = serde_json::from_value(json).ok()?;
            let mut header = Self { salt: [0; 32], key_check: [0; 32] };
            hex::decode_to_slice(stored.salt, &mut header.salt).ok()?;
            hex::decode_to_slice(stored.key_check, &mut header.key_check).ok()?;
            (header.checksum() == stored.checksum).then_some(header)
        };
        decode().context("it is damaged")
    }
}
