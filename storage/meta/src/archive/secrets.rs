//! Finds the encrypted values in an export, so that a backup can name the keys that it needs.

use bytes::Bytes;
use cairn_storage_api::meta::record::{
    AccessKey, BucketSetting, ObjectAttributes, UploadRecord, UserRecord, VersionLabel, VersionRecord,
};

use crate::error::MetaError;
use crate::schema::history::ROW_TAG;
use crate::schema::{MetaCf, MetaTable};
use crate::stored::backup::{BackupFrame, BackupRecord, FrameContent};
use crate::stored::history::HistoryRow;
use crate::stored::{StoredSetting, decode};

/// A stored value that a key outside the metadata may encrypt.
pub enum StoredSecret {
    /// The secret of an access key.
    SecretKey(String),
    /// The value of `BucketSetting::Keys`.
    BucketKeys(Bytes),
    /// The attributes of an encrypted version or upload.
    Object(Box<ObjectAttributes>),
}

/// Returns the secrets in one frame. Skips records that cannot be decoded, because no key would open them.
///
/// # Errors
/// The frame is malformed, or was written by a newer release.
pub fn list_frame_secrets(frame: &[u8]) -> Result<Vec<StoredSecret>, MetaError> {
    let FrameContent::Records(records) = BackupFrame::decode(frame)?.content else { return Ok(Vec::new()) };
    Ok(records.iter().filter_map(extract_secret).collect())
}

fn extract_secret((cf, key, value): &BackupRecord) -> Option<StoredSecret> {
    let is_in = |table: MetaTable| key.first() == Some(&(table as u8));
    let object_secret = |attributes: ObjectAttributes| {
        attributes.label(VersionLabel::Encryption).is_some().then(|| StoredSecret::Object(Box::new(attributes)))
    };
    match MetaCf::from_tag(*cf)? {
        MetaCf::Current | MetaCf::Versions => object_secret(decode::<VersionRecord>(value, key).ok()?.attributes),
        MetaCf::General if key.starts_with(&ROW_TAG) => {
            object_secret(decode::<HistoryRow<VersionRecord>>(value, key).ok()?.0?.attributes)
        }
        MetaCf::General if is_in(MetaTable::Upload) => {
            object_secret(decode::<UploadRecord>(value, key).ok()?.attributes)
        }
        MetaCf::General if is_in(MetaTable::User) => {
            Some(StoredSecret::SecretKey(decode::<UserRecord>(value, key).ok()?.secret_key))
        }
        MetaCf::General if is_in(MetaTable::AccessKey) => {
            Some(StoredSecret::SecretKey(decode::<AccessKey>(value, key).ok()?.secret_key))
        }
        MetaCf::General if is_in(MetaTable::Setting) && key.last() == Some(&BucketSetting::Keys.key_byte()) => {
            Some(StoredSecret::BucketKeys(decode::<StoredSetting>(value, key).ok()?.0))
        }
        _ => None,
    }
}
