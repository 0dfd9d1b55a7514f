//! Parses the components of raw database keys.

use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_base::types::{BucketId, ManifestId};

use super::{KEY_PREFIX_LEN, PagePosition};

/// Extracts the chunk hash from a database key of `MetaCf::References`.
pub fn parse_referenced_hash(raw: &[u8]) -> Option<[u8; 32]> {
    raw.get(KEY_PREFIX_LEN..)?.first_chunk().copied()
}

/// Extracts the manifest id from a database key of `MetaCf::References`.
pub fn parse_referring_manifest(raw: &[u8]) -> Option<ManifestId> {
    Some(ManifestId(raw.get(KEY_PREFIX_LEN + 32..)?.try_into().ok()?))
}

/// Extracts the bucket id from a database key of the `BucketToPurge` or `Uncounted` table.
pub fn parse_bucket_id(raw: &[u8]) -> Option<BucketId> {
    Some(BucketId(u64::from_be_bytes(raw.get(KEY_PREFIX_LEN + 1..)?.try_into().ok()?)))
}

/// Extracts the bucket id from a database key of the `Setting` table.
pub fn parse_setting_bucket(raw: &[u8]) -> Option<BucketId> {
    Some(BucketId(u64::from_be_bytes(raw.get(KEY_PREFIX_LEN + 1..)?.first_chunk().copied()?)))
}

/// Extracts the kind of setting from a database key of the `Setting` table.
pub fn parse_setting_kind(raw: &[u8]) -> Option<BucketSetting> {
    match raw.get(KEY_PREFIX_LEN + 1 + 8..)? {
        [tag] => BucketSetting::from_tag(*tag),
        _ => None,
    }
}

/// Extracts the name that ends a database key, starting `skip` bytes after the table's tag.
pub fn parse_trailing_name(raw: &[u8], skip: usize) -> Option<&str> {
    std::str::from_utf8(raw.get(KEY_PREFIX_LEN + 1 + skip..)?).ok()
}

/// Extracts a page's position from a database key of `MetaCf::Manifests`; `None` for a manifest's header.
pub fn parse_page_position(raw: &[u8]) -> Option<PagePosition> {
    let (offset, entry) = raw.get(KEY_PREFIX_LEN + 16..)?.split_first_chunk::<8>()?;
    Some(PagePosition { offset: u64::from_be_bytes(*offset), entry: u32::from_be_bytes(entry.try_into().ok()?) })
}
