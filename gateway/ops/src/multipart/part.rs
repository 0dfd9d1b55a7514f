//! Commits a stored body, or chunks of an existing object, as a part of a multipart upload.

use std::ops::Range;

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_data::{AgeTimer, DataKey, ReadPlan, UploadedBody, with_current_age};
use cairn_gateway_protocol::checksum::RequestedChecksum;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::command::{NewBody, StorePart};
use cairn_storage_api::meta::record::{DirectoryEntry, PartDigests, PartRecord};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::{ClusterLevel, ManifestId, UploadId, now_ms};
use futures::future::Either;

use crate::object::locate::{BytesLocation, LocatedRange};
use crate::object::metadata;
use crate::object::sharing::SharedCopy;

/// Identifies the part to write.
pub struct PartTarget<'a> {
    pub access: &'a BucketAccess,
    /// The bucket's entry in the list of buckets at the time the upload was looked up. The body was stored for that
    /// entry's Raft group.
    pub bucket_entry: &'a DirectoryEntry,
    pub upload: UploadId,
    pub number: u16,
    /// The data key, if the upload is encrypted.
    pub data_key: Option<DataKey>,
}

/// Commits the part, replacing any part with the same number.
pub async fn commit_part(
    target: PartTarget<'_>,
    stored: UploadedBody,
    digests: PartDigests,
) -> Result<PartRecord, S3Error> {
    let id = match &stored.body {
        NewBody::Chunks { id, .. } | NewBody::Inline { id, .. } => *id,
        NewBody::Empty => ManifestId::random(),
    };
    let checksum = sse::encrypt_checksum_if_keyed(target.data_key.as_ref(), stored.checksum.as_ref())?;
    let stores_digests =
        target.data_key.is_none() && stored.size > 0 && target.access.gateway().cluster_level() >= ClusterLevel::V6;
    let upload = target.upload;
    let number = target.number;
    let size = stored.size;
    let md5 = stored.md5;
    let command = |bucket, body| {
        let key = target.access.key().to_owned();
        let checksum = checksum.clone();
        if !stores_digests {
            return Either::Left(commands::PutPart { bucket, key, upload, number, id, size, md5, checksum, body });
        }
        let head = body;
        let shared = None;
        let tail = NewBody::Empty;
        Either::Right(StorePart { bucket, key, upload, number, id, size, digests, checksum, head, shared, tail })
    };
    match metadata::commit_body(target.access, target.bucket_entry, stored.body.clone(), stored.since, command).await? {
        Ok(record) => Ok(PartRecord { checksum: stored.checksum, ..*record }),
        Err(rejection) => Err(metadata::rejection_to_error(rejection, target.access.key())),
    }
}

/// Commits the unencrypted bytes `source_bytes` as the part, and writes only those outside the shared chunks. Returns
/// `None` if the source version is gone.
pub(super) async fn write_edges_and_commit_shared_part(
    target: &PartTarget<'_>,
    source_bytes: &LocatedRange,
    copy: SharedCopy,
) -> Result<Option<PartRecord>, S3Error> {
    let Some((first, last)) = source_bytes.span else { return Ok(None) };
    let data_path = target.access.gateway().data_path();
    let source = &copy.chunks;
    let (head, head_timer) = copy_range_to_new_chunks(target, source.manifest, first..source.range.start).await?;
    let _protection = data_path.protect_from_gc(target.bucket_entry.group, &head);
    let (tail, tail_timer) = copy_range_to_new_chunks(target, source.manifest, source.range.end..last + 1).await?;
    let id = ManifestId::time_ordered(now_ms());
    let command = |bucket, tail| StorePart {
        bucket,
        key: target.access.key().to_owned(),
        upload: target.upload,
        number: target.number,
        id,
        size: source_bytes.len(),
        digests: copy.digests,
        checksum: copy.checksum.clone(),
        head: with_current_age(&head, &head_timer),
        shared: Some(source.clone()),
        tail,
    };
    match metadata::commit_body(target.access, target.bucket_entry, tail, tail_timer, command).await? {
        Ok(record) => Ok(Some(*record)),
        Err(Rejection::SourceChanged) => Ok(None),
        Err(rejection) => Err(metadata::rejection_to_error(rejection, target.access.key())),
    }
}

/// Stores a range of an unencrypted body of the upload's metadata group in new chunks.
async fn copy_range_to_new_chunks(
    target: &PartTarget<'_>,
    manifest: ManifestId,
    range: Range<u64>,
) -> Result<(NewBody, AgeTimer), S3Error> {
    if range.is_empty() {
        return Ok((NewBody::Empty, AgeTimer::start()));
    }
    let data_path = metadata::data_path_for_key(target.access);
    let group = target.bucket_entry.group;
    let first = range.start;
    let last = range.end - 1;
    let location = BytesLocation::Chunks(ReadPlan { manifest, spans: Vec::new(), first, last, key: None });
    let stream = LocatedRange { span: Some((first, last)), part: None, location }.into_stream(&data_path, group);
    let stored =
        data_path.store_stream(group, stream, range.end - first, RequestedChecksum::default(), false, None).await?;
    Ok((stored.body, stored.since))
}
