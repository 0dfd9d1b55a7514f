//! The keys that a backup needs and does not contain.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use cairn_gateway_core::encryption::stored::StoredEncryption;
use cairn_gateway_sse::master_key_id;
use cairn_storage_api::seal::{Keyring, PortableKey, key_id_of_secret_key};
use cairn_storage_meta::archive::{StoredSecret, secrets_in};
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use super::{Index, Repository};

/// The most SSE-KMS keys that an index names.
const MAX_KMS_KEYS: usize = 1000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NeededKeys {
    /// The ids of the operator's master keys that encrypt users' secrets or bucket keys.
    pub master: BTreeSet<String>,
    /// The names of the SSE-KMS keys that encrypt objects.
    pub kms: BTreeSet<String>,
    /// Whether objects use more keys than `kms` names.
    pub more_kms: bool,
}

impl NeededKeys {
    /// Returns the ids of the needed master keys that `keyring` lacks.
    pub fn missing(&self, keyring: &Keyring) -> BTreeSet<String> {
        let given = keyring.key_ids();
        self.master.iter().filter(|id| !given.contains(id)).cloned().collect()
    }

    pub(crate) fn add_frame(&mut self, frame: &[u8]) -> Result<()> {
        for secret in secrets_in(frame)? {
            match secret {
                StoredSecret::SecretKey(stored) => self.master.extend(key_id_of_secret_key(&stored)),
                StoredSecret::BucketKeys(stored) => self.master.extend(master_key_id(&stored)),
                StoredSecret::Object(attributes) => {
                    let Ok(Some(encryption)) = StoredEncryption::of(&attributes) else { continue };
                    self.kms.extend(encryption.by.named().map(str::to_owned));
                    if self.kms.len() > MAX_KMS_KEYS {
                        self.kms.pop_last();
                        self.more_kms = true;
                    }
                }
            }
        }
        Ok(())
    }

    /// Removes the master keys that the backup contains.
    pub(crate) fn without(self, portable_key: &[u8]) -> Result<Self> {
        let key = PortableKey::from_bytes(portable_key).context("the backup's master key has an unknown format")?;
        Ok(Self { master: self.missing(&Keyring::default().with_portable_key(&key)?), ..self })
    }
}

impl Repository {
    /// Returns the keys that a backup needs. If its release did not record them, this reads all its metadata.
    ///
    /// # Errors
    /// The metadata cannot be read.
    pub async fn needed_keys(&self, index: &Index) -> Result<NeededKeys> {
        if let Some(keys) = &index.keys {
            return Ok(keys.clone());
        }
        let mut keys = NeededKeys::default();
        for group in &index.groups {
            let mut frames = self.frames(index, group.group);
            while let Some(frame) = frames.try_next().await? {
                keys.add_frame(&frame)?;
            }
        }
        keys.without(index.portable_key())
    }
}
