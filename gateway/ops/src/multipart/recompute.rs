//! Computes the default checksum of a multipart object whose parts were uploaded with another algorithm.
//!
//! A part stores only one checksum, so a checksum in any other algorithm must be computed from the part's bytes.

use bytes::Bytes;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_data::{DataKey, ReadPlan};
use cairn_gateway_protocol::checksum::{self, ChecksumHasher, DEFAULT_ALGORITHM};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_response};
use cairn_storage_api::meta::command::CompletedPartRef;
use cairn_storage_api::meta::record::{Checksum, PartRecord, StoredBody};
use futures::StreamExt;

/// Returns the full-object checksum of `parts` in the default algorithm. Reads only the parts that have no checksum in
/// that algorithm, one at a time. `uploaded_parts` must be sorted by part number. `data_key` is the data key of an
/// encrypted upload.
///
/// # Errors
/// Those of a read: `ServiceUnavailable`, `SlowDown`, `InternalError`.
pub(super) async fn compute_default_checksum(
    access: &BucketAccess,
    parts: &[CompletedPartRef],
    uploaded_parts: &[PartRecord],
    data_key: Option<&DataKey>,
) -> Result<Checksum, S3Error> {
    let mut values = Vec::with_capacity(parts.len());
    for part in parts {
        let at = uploaded_parts.binary_search_by_key(&part.number, |record| record.number).ok();
        let record = at.and_then(|at| uploaded_parts.get(at)).ok_or(Code::InvalidPart)?;
        let value = match &record.checksum {
            Some(stored) if stored.algorithm == DEFAULT_ALGORITHM => stored.value.clone(),
            _ => read_and_checksum_part(access, record, data_key).await?,
        };
        values.push((value, record.size));
    }
    let values = values.iter().map(|(value, size)| (&value[..], *size));
    checksum::combine_full_object(DEFAULT_ALGORITHM, values).ok_or_else(|| Code::InternalError.into())
}

async fn read_and_checksum_part(
    access: &BucketAccess,
    part: &PartRecord,
    data_key: Option<&DataKey>,
) -> Result<Bytes, S3Error> {
    let mut hasher = ChecksumHasher::new(DEFAULT_ALGORITHM);
    if let Some(last) = part.size.checked_sub(1) {
        // Parts are never stored inline.
        let StoredBody::Manifest(manifest) = &part.body else { return Err(log_unexpected_response(&part.body)) };
        let plan = ReadPlan { manifest: *manifest, spans: Vec::new(), first: 0, last, key: data_key.cloned() };
        let mut buffers = access.gateway().data_path().read_stream(access.directory_entry().group, plan).boxed();
        while let Some(buffer) = buffers.next().await {
            hasher.update(&buffer?);
        }
    }
    Ok(hasher.finish().value)
}
