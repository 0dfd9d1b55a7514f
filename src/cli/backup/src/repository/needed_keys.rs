//! The keys that a backup needs and does not contain.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use cairn_gateway_core::encryption::stored::StoredEncryption;
use cairn_gateway_sse::master_key_id;
use cairn_storage_api::seal::{Keyring, PortableKey, secret_sealing_key_id};
use cairn_storage_meta::archive::{StoredSecret, list_frame_secrets};
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use super::{BackupIndex, Repository};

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
    pub fn missing_master_keys(&self, keyring: &Keyring) -> BTreeSet<String> {
        let given_ids = keyring.key_ids();
        self.master.iter().filter(|id| !given_ids.contains(id)).cloned().collect()
    }

    pub(crate) fn add_keys_from_frame(&mut self, frame: &[u8]) -> Result<()> {
        for secret in list_frame_secrets(frame)? {
            match secret {
                StoredSecret::SecretKey(stored) => self.master.extend(secret_sealing_key_id(&stored)),
                StoredSecret::BucketKeys(stored) => self.master.extend(master_key_id(&stored)),
                StoredSecret::Object(attributes) => {
                    let Ok(Some(encryption)) = StoredEncryption::from_attributes(&attributes) else { continue };
                    self.kms.extend(encryption.by.kms_key_id().map(str::to_owned));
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
    pub(crate) fn without_portable_key(self, portable_key: &[u8]) -> Result<Self> {
        let key = PortableKey::from_bytes(portable_key).context("the backup's master key has an unknown format")?;
        Ok(Self { master: self.missing_master_keys(&Keyring::default().with_portable_key(&key)?), ..self })
    }
}

impl Repository {
    /// Returns the keys that a backup needs. If its release did not record them, this reads all its metadata.
    ///
    /// # Errors
    /// The metadata cannot be read.
    pub async fn load_needed_keys(&self, index: &BackupIndex) -> Result<NeededKeys> {
        if let Some(keys) = &index.keys {
            return Ok(keys.clone());
        }
        let mut keys = NeededKeys::default();
        for group in &index.groups {
            let mut frames = self.stream_frames(index, group.group);
            while let Some(frame) = frames.try_next().await? {
                keys.add_keys_from_frame(&frame)?;
            }
        }
        keys.without_portable_key(index.portable_key())
    }
}
