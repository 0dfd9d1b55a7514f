//! Commits a stored body, or chunks of an existing object, as a part of a multipart upload.

use std::ops::Range;

use cairn_gateway_core::gate::Access;
use cairn_gateway_data::{DataKey, ReadPlan, Since, Stored, aged};
use cairn_gateway_protocol::checksum::RequestedChecksum;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::command::{NewBody, StorePart};
use cairn_storage_api::meta::record::{DirectoryEntry, PartDigests, PartRecord};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::{Level, ManifestId, UploadId, now_ms};
use futures::future::Either;

use crate::object::group;
use crate::object::locate::{Found, Location};
use crate::object::sharing::SharedCopy;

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
pub async fn put(slot: Slot<'_>, stored: Stored, digests: PartDigests) -> Result<PartRecord, S3Error> {
    let id = match &stored.body {
        NewBody::Chunks { id, .. } | NewBody::Inline { id, .. } => *id,
        NewBody::Empty => ManifestId::random(),
    };
    let checksum = sse::kept_checksum(slot.key.as_ref(), stored.checksum.as_ref())?;
    let keeps_digests = slot.key.is_none() && stored.size > 0 && slot.access.gateway().level() >= Level::V6;
    let (upload, number, size, md5) = (slot.upload, slot.number, stored.size, stored.md5);
    let command = |bucket, body| {
        let (key, checksum) = (slot.access.key().to_owned(), checksum.clone());
        if !keeps_digests {
            return Either::Left(commands::PutPart { bucket, key, upload, number, id, size, md5, checksum, body });
        }
        let (head, shared, tail) = (body, None, NewBody::Empty);
        Either::Right(StorePart { bucket, key, upload, number, id, size, digests, checksum, head, shared, tail })
    };
    match group::publish(slot.access, slot.opened, stored.body.clone(), stored.since, command).await? {
        Ok(record) => Ok(PartRecord { checksum: stored.checksum, ..*record }),
        Err(rejection) => Err(group::rejected(rejection, slot.access.key())),
    }
}

/// Commits the unencrypted bytes `found` as the part, and writes only those outside the shared chunks. Returns `None`
/// if the source version is gone.
pub(super) async fn put_shared(
    slot: &Slot<'_>,
    found: &Found,
    copy: SharedCopy,
) -> Result<Option<PartRecord>, S3Error> {
    let Some((first, last)) = found.span else { return Ok(None) };
    let (data, source) = (slot.access.gateway().data(), &copy.chunks);
    let (head, head_since) = rewrite(slot, source.manifest, first..source.range.start).await?;
    let _protection = data.protect(slot.opened.group, &head);
    let (tail, tail_since) = rewrite(slot, source.manifest, source.range.end..last + 1).await?;
    let id = ManifestId::ascending(now_ms());
    let command = |bucket, tail| StorePart {
        bucket,
        key: slot.access.key().to_owned(),
        upload: slot.upload,
        number: slot.number,
        id,
        size: found.len(),
        digests: copy.digests,
        checksum: copy.checksum.clone(),
        head: aged(&head, &head_since),
        shared: Some(source.clone()),
        tail,
    };
    match group::publish(slot.access, slot.opened, tail, tail_since, command).await? {
        Ok(record) => Ok(Some(*record)),
        Err(Rejection::SourceChanged) => Ok(None),
        Err(rejection) => Err(group::rejected(rejection, slot.access.key())),
    }
}

/// Stores a range of an unencrypted body of the upload's metadata group in new chunks.
async fn rewrite(slot: &Slot<'_>, manifest: ManifestId, range: Range<u64>) -> Result<(NewBody, Since), S3Error> {
    if range.is_empty() {
        return Ok((NewBody::Empty, Since::now()));
    }
    let (data, group, first, last) = (group::data_path(slot.access), slot.opened.group, range.start, range.end - 1);
    let place = Location::Chunks(ReadPlan { manifest, spans: Vec::new(), first, last, key: None });
    let stream = Found { span: Some((first, last)), part: None, place }.stream(&data, group);
    let stored = data.store_stream(group, stream, range.end - first, RequestedChecksum::default(), false, None).await?;
    Ok((stored.body, stored.since))
}
