//! Finds out which of the keys that can be derived from the `--names-key` file encrypted a bucket's existing names.

use anyhow::Result;
use aws_sdk_s3::types::EncodingType;

use super::RemoteObject;
use super::buckets::decode_listed_key;
use crate::error::{StoreErrorResponse, has_http_status};

impl RemoteObject {
    /// Returns the index of the derived key that encrypted the existing names at this path, or else in the nearest
    /// folder above it. Returns `None` if no derived key matches any name.
    ///
    /// Takes one listing request, unless the key file has text besides the secret, or the bucket has names that were
    /// encrypted with a key derived from such text.
    pub async fn detect_names_key(&self) -> Result<Option<usize>> {
        let derivations = self.store.names.derived_keys();
        let Some(preferred) = derivations.first() else { return Ok(None) };
        let top_names = match self.list_top_level_names().await {
            Ok(names) => Some(names),
            Err(error) if has_http_status(&error, 403) => None,
            // The command itself reports a missing bucket, or creates it.
            Err(error) if has_http_status(&error, 404) || (preferred.is_bare && error.is::<StoreErrorResponse>()) => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let decrypts_a_name = |index: &usize| {
            let mut names = top_names.iter().flatten().filter(|name| *name != "/");
            names.any(|name| derivations[*index].decrypt_name(name).is_some())
        };
        let matching_keys: Vec<usize> = (0..derivations.len()).filter(decrypts_a_name).collect();
        if preferred.is_bare && matching_keys.iter().all(|index| *index == 0) {
            return Ok(matching_keys.first().copied());
        }
        let key = self.key.trim_end_matches('/');
        let ancestors = std::iter::once(key).chain(key.rmatch_indices('/').map(|(slash, _)| &key[..slash]));
        for path in ancestors.filter(|path| !path.trim_matches('/').is_empty()) {
            for (index, derivation) in derivations.iter().enumerate() {
                // A policy may allow only the folder's prefix, with its slash.
                let stored = derivation.encrypt_name(path)?;
                if self.probe_prefix_has_keys(&stored).await?
                    || (top_names.is_none() && self.probe_prefix_has_keys(&format!("{stored}/")).await?)
                {
                    return Ok(Some(index));
                }
            }
        }
        // Without permission to list, use the preferred derivation.
        Ok(if top_names.is_some() { matching_keys.first().copied() } else { Some(0) })
    }

    /// Returns the first page of the bucket's top-level names and folders, still encrypted. If the bucket has no
    /// current objects, returns the names of its versions and delete markers instead.
    async fn list_top_level_names(&self) -> Result<Vec<String>> {
        let request = self.store.client.list_objects_v2().bucket(&self.bucket).delimiter("/");
        let page = self.store.send_and_map_error(request.encoding_type(EncodingType::Url).send()).await?;
        let objects = page.contents().iter().filter_map(|object| object.key());
        let names = objects.chain(page.common_prefixes().iter().filter_map(|folder| folder.prefix()));
        let names: Vec<_> = names.filter_map(|name| decode_listed_key(name, page.encoding_type()).ok()).collect();
        if !names.is_empty() {
            return Ok(names);
        }
        let request = self.store.client.list_object_versions().bucket(&self.bucket).max_keys(100);
        // Not every store has versions, and not every user may list them.
        let Ok(page) = self.store.send_and_map_error(request.encoding_type(EncodingType::Url).send()).await else {
            return Ok(names);
        };
        let keys = page.versions().iter().filter_map(|version| version.key());
        let keys = keys.chain(page.delete_markers().iter().filter_map(|marker| marker.key()));
        Ok(keys.filter_map(|name| decode_listed_key(name, page.encoding_type()).ok()).collect())
    }

    async fn probe_prefix_has_keys(&self, stored_prefix: &str) -> Result<bool> {
        let request = self.store.client.list_objects_v2().bucket(&self.bucket).prefix(stored_prefix).max_keys(1);
        match self.store.send_and_map_error(request.encoding_type(EncodingType::Url).send()).await {
            Ok(page) => Ok(!page.contents().is_empty()),
            Err(error) if has_http_status(&error, 403) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
