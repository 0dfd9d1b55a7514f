//! Finds the encrypted values in an export, so that a backup can name the keys that it needs.

use bytes::Bytes;
use cairn_storage_api::meta::record::{AccessKey, Attributes, Label, Setting, UploadRecord, UserRecord, VersionRecord};

use crate::error::MetaError;
use crate::schema::history::ROW_TAG;
use crate::schema::{Cf, Table};
use crate::stored::backup::{Content, Frame, Record};
use crate::stored::history::Row;
use crate::stored::{StoredSetting, decode};

/// A stored value that a key outside the metadata may encrypt.
pub enum StoredSecret {
    /// The secret of an access key.
    SecretKey(String),
    /// The value of `Setting::Keys`.
    BucketKeys(Bytes),
    /// The attributes of an encrypted version or upload.
    Object(Box<Attributes>),
}

/// Returns the secrets in one frame. Skips records that cannot be decoded, because no key would open them.
///
/// # Errors
/// The frame is malformed, or was written by a newer release.
pub fn secrets_in(frame: &[u8]) -> Result<Vec<StoredSecret>, MetaError> {
    let Content::Records(records) = Frame::decode(frame)?.content else { return Ok(Vec::new()) };
    Ok(records.iter().filter_map(secret_of).collect())
}

fn secret_of((cf, key, value): &Record) -> Option<StoredSecret> {
    let is_in = |table: Table| key.first() == Some(&(table as u8));
    let object = |attributes: Attributes| {
        attributes.label(Label::Encryption).is_some().then(|| StoredSecret::Object(Box::new(attributes)))
    };
    match Cf::from_tag(*cf)? {
        Cf::Current | Cf::Versions => object(decode::<VersionRecord>(value, key).ok()?.attributes),
        Cf::General if key.starts_with(&ROW_TAG) => {
            object(decode::<Row<VersionRecord>>(value, key).ok()?.0?.attributes)
        }
        Cf::General if is_in(Table::Upload) => object(decode::<UploadRecord>(value, key).ok()?.attributes),
        Cf::General if is_in(Table::User) => {
            Some(StoredSecret::SecretKey(decode::<UserRecord>(value, key).ok()?.secret_key))
        }
        Cf::General if is_in(Table::AccessKey) => {
            Some(StoredSecret::SecretKey(decode::<AccessKey>(value, key).ok()?.secret_key))
        }
        Cf::General if is_in(Table::Setting) && key.last() == Some(&Setting::Keys.tag()) => {
            Some(StoredSecret::BucketKeys(decode::<StoredSetting>(value, key).ok()?.0))
        }
        _ => None,
    }
}
