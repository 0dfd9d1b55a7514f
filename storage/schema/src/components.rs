//! Parses the components of raw database keys.

use cairn_storage_api::meta::record::Setting;
use cairn_storage_base::types::{BucketId, ManifestId};

use super::{PREFIX_LEN, PagePlace};

/// Extracts the chunk hash from a database key of `Cf::References`.
pub fn referenced_hash(raw: &[u8]) -> Option<[u8; 32]> {
    raw.get(PREFIX_LEN..)?.first_chunk().copied()
}

/// Extracts the manifest id from a database key of `Cf::References`.
pub fn referring_manifest(raw: &[u8]) -> Option<ManifestId> {
    Some(ManifestId(raw.get(PREFIX_LEN + 32..)?.try_into().ok()?))
}

/// Extracts the bucket id from a database key of the `SealedBucket` or `Uncounted` table.
pub fn sealed_id(raw: &[u8]) -> Option<BucketId> {
    Some(BucketId(u64::from_be_bytes(raw.get(PREFIX_LEN + 1..)?.try_into().ok()?)))
}

/// Extracts the bucket id from a database key of the `Setting` table.
pub fn bucket_in_setting_key(raw: &[u8]) -> Option<BucketId> {
    Some(BucketId(u64::from_be_bytes(raw.get(PREFIX_LEN + 1..)?.first_chunk().copied()?)))
}

/// Extracts the kind of setting from a database key of the `Setting` table.
pub fn setting_in(raw: &[u8]) -> Option<Setting> {
    match raw.get(PREFIX_LEN + 1 + 8..)? {
        [tag] => Setting::from_tag(*tag),
        _ => None,
    }
}

/// Extracts the name that ends a database key, starting `skip` bytes after the table's tag.
pub fn name_after(raw: &[u8], skip: usize) -> Option<&str> {
    std::str::from_utf8(raw.get(PREFIX_LEN + 1 + skip..)?).ok()
}

/// Extracts a page's position from a database key of `Cf::Manifests`; `None` for a manifest's header.
pub fn page_place(raw: &[u8]) -> Option<PagePlace> {
    let (offset, entry) = raw.get(PREFIX_LEN + 16..)?.split_first_chunk::<8>()?;
    Some(PagePlace { offset: u64::from_be_bytes(*offset), entry: u32::from_be_bytes(entry.try_into().ok()?) })
}
