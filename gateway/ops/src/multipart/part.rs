//! Commits a stored body as a part of a multipart upload.

use cairn_gateway_core::gate::Access;
use cairn_gateway_data::{DataKey, Stored};
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::commands;
use cairn_storage_api::meta::record::{DirectoryEntry, PartRecord};
use cairn_storage_base::types::{ManifestId, UploadId};

use crate::object::group;

/// Identifies the part to write.
pub struct Slot<'a> {
    pub access: &'a Access,
    /// The bucket's entry in the list of buckets at the time the upload was looked up. The body was stored for that
    /// entry's Raft group.
    pub opened: &'a DirectoryEntry,
    pub upload: UploadId,
    pub number: u16,
    /// The data key, if the upload is encrypted.
    pub key: Option<DataKey>,
}

/// Commits the part, replacing any part with the same number.
pub async fn put(slot: Slot<'_>, stored: Stored) -> Result<PartRecord, S3Error> {
    let id = match &stored.body {
        NewBody::Chunks { id, .. } | NewBody::Inline { id, .. } => *id,
        NewBody::Empty => ManifestId::random(),
    };
    let checksum = sse::kept_checksum(slot.key.as_ref(), stored.checksum.as_ref())?;
    let command = |bucket, body| commands::PutPart {
        bucket,
        key: slot.access.key().to_owned(),
        upload: slot.upload,
        number: slot.number,
        id,
        size: stored.size,
        md5: stored.md5,
        checksum: checksum.clone(),
        body,
    };
    match group::publish(slot.access, slot.opened, stored.body.clone(), stored.since, command).await? {
        Ok(record) => Ok(PartRecord { checksum: stored.checksum, ..*record }),
        Err(rejection) => Err(group::rejected(rejection, slot.access.key())),
    }
}
