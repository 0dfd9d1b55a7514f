//! Prepares a copy that shares its source's chunks (cluster level 6), for CopyObject and UploadPartCopy.

use bytes::Bytes;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::command::SharedChunks;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{
    Checksum, ChecksumAlgorithm, ChecksumKind, DirectoryEntry, PartDigests, VersionLabel, VersionRecord,
};
use cairn_storage_base::types::{ClusterLevel, GroupId, MAX_CHUNKS_PER_BODY, StorageRule};

use super::locate::{BytesLocation, LocatedRange};

/// The entries of a manifest that are left for the rewritten bytes at both ends of an unaligned range.
const RESERVED_EDGE_CHUNKS: usize = 1024;

/// The chunks that a copy shares, and the digests of all its bytes before any encryption.
pub(crate) struct SharedCopy {
    pub chunks: SharedChunks,
    pub digests: PartDigests,
    pub checksum: Option<Checksum>,
}

/// Prepares a copy of `source_bytes` to `target` in `target_group`, and reads the bytes only if a digest is not stored.
/// Returns `None` if the copy can share nothing. The caller must check that the encryption allows sharing.
///
/// # Errors
/// Those of a read: `ServiceUnavailable`, `SlowDown`, `InternalError`.
pub(crate) async fn prepare_shared_copy(
    source: &BucketAccess,
    source_entry: &DirectoryEntry,
    record: &VersionRecord,
    source_bytes: &LocatedRange,
    target: &BucketAccess,
    target_group: GroupId,
    algorithm: ChecksumAlgorithm,
) -> Result<Option<SharedCopy>, S3Error> {
    let gateway = source.gateway();
    let BytesLocation::Chunks(plan) = &source_bytes.location else { return Ok(None) };
    if gateway.cluster_level() < ClusterLevel::V6 || source.is_history_view() || source_entry.group != target_group {
        return Ok(None);
    }
    // Data that moves under another storage rule is converted, unless it is encrypted and so exempt from the rules.
    if plan.key.is_none() && storage_rule_for_key(source) != storage_rule_for_key(target) {
        return Ok(None);
    }
    let manifest = plan.manifest;
    let range = plan.first..plan.last.saturating_add(1);
    let query = queries::Shareable { manifest, range: range.clone() };
    let Some(shareable) = gateway.client(source.authorized_pass()).read(source_entry.group, query).await? else {
        return Ok(None);
    };
    if shareable.range != range && shareable.chunks as usize > MAX_CHUNKS_PER_BODY - RESERVED_EDGE_CHUNKS {
        return Ok(None);
    }
    // The ETag of an encrypted or imported object need not be its MD5.
    let has_md5 =
        record.etag.parts.is_none() && plan.key.is_none() && record.attributes.label(VersionLabel::Lineage).is_none();
    let object_digests = (has_md5 && source_bytes.len() == record.size)
        .then(|| (PartDigests { md5: record.etag.md5, crc64: None }, record.checksum.clone()));
    let stored_digests = shareable.part.or(object_digests);
    let (digests, checksum) = match stored_digests
        .map(|(digests, known_checksum)| (digests, stored_checksum(digests, known_checksum, algorithm)))
    {
        Some(complete @ (_, Some(_))) => complete,
        _ => gateway.data_path().compute_digests(source_entry.group, plan.clone(), algorithm).await?,
    };
    let key = source.key().to_owned();
    let chunks =
        SharedChunks { bucket: source_entry.id, key, version: record.version, manifest, range: shareable.range };
    Ok(Some(SharedCopy { chunks, digests, checksum }))
}

/// Returns the rule for new writes to the request's key.
pub(super) fn storage_rule_for_key(access: &BucketAccess) -> StorageRule {
    access.loaded_bucket().storage_rules.resolve(access.key(), access.gateway().data_path().default_storage_rule())
}

/// Returns the checksum in `algorithm`, if it is among the stored ones.
fn stored_checksum(
    digests: PartDigests,
    known_checksum: Option<Checksum>,
    algorithm: ChecksumAlgorithm,
) -> Option<Checksum> {
    let kind = ChecksumKind::FullObject;
    let value = match (algorithm, digests.crc64) {
        (ChecksumAlgorithm::Md5, _) => Bytes::copy_from_slice(&digests.md5),
        (ChecksumAlgorithm::Crc64Nvme, Some(crc64)) => Bytes::copy_from_slice(&crc64),
        _ => {
            known_checksum
                .filter(|known_checksum| (known_checksum.algorithm, known_checksum.kind) == (algorithm, kind))?
                .value
        }
    };
    Some(Checksum { algorithm, kind, value })
}
