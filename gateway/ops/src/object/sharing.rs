//! Prepares a copy that shares its source's chunks (cluster level 6), for CopyObject and UploadPartCopy.

use bytes::Bytes;
use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::command::SharedChunks;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{
    Checksum, ChecksumAlgorithm, ChecksumKind, DirectoryEntry, Label, PartDigests, VersionRecord,
};
use cairn_storage_base::types::{GroupId, Level, MAX_CHUNKS_PER_BODY, StorageRule};

use super::locate::{Found, Location};

/// The entries of a manifest that are left for the rewritten bytes at both ends of an unaligned range.
const EDGE_CHUNKS: usize = 1024;

/// The chunks that a copy shares, and the digests of all its bytes before any encryption.
pub(crate) struct SharedCopy {
    pub chunks: SharedChunks,
    pub digests: PartDigests,
    pub checksum: Option<Checksum>,
}

/// Prepares a copy of `found` to `target` in its metadata `group`, and reads the bytes only if a digest is not stored.
/// Returns `None` if the copy can share nothing. The caller must check that the encryption allows sharing.
///
/// # Errors
/// Those of a read: `ServiceUnavailable`, `SlowDown`, `InternalError`.
pub(crate) async fn prepare(
    (source, from): (&Access, &DirectoryEntry),
    (record, found): (&VersionRecord, &Found),
    (target, group): (&Access, GroupId),
    algorithm: ChecksumAlgorithm,
) -> Result<Option<SharedCopy>, S3Error> {
    let gateway = source.gateway();
    let Location::Chunks(plan) = &found.place else { return Ok(None) };
    if gateway.level() < Level::V6 || source.is_view() || from.group != group {
        return Ok(None);
    }
    // Data that moves under another storage rule is converted, unless it is encrypted and so exempt from the rules.
    if plan.key.is_none() && storage_rule(source) != storage_rule(target) {
        return Ok(None);
    }
    let (manifest, range) = (plan.manifest, plan.first..plan.last.saturating_add(1));
    let query = queries::Shareable { manifest, range: range.clone() };
    let Some(shareable) = gateway.client(source.pass()).read(from.group, query).await? else { return Ok(None) };
    if shareable.range != range && shareable.chunks as usize > MAX_CHUNKS_PER_BODY - EDGE_CHUNKS {
        return Ok(None);
    }
    // The ETag of an encrypted or imported object need not be its MD5.
    let has_md5 =
        record.etag.parts.is_none() && plan.key.is_none() && record.attributes.label(Label::Lineage).is_none();
    let whole = (has_md5 && found.len() == record.size)
        .then(|| (PartDigests { md5: record.etag.md5, crc64: None }, record.checksum.clone()));
    let stored = shareable.part.or(whole);
    let (digests, checksum) = match stored.map(|(digests, own)| (digests, stored_checksum(digests, own, algorithm))) {
        Some(complete @ (_, Some(_))) => complete,
        _ => gateway.data().digest(from.group, plan.clone(), algorithm).await?,
    };
    let key = source.key().to_owned();
    let chunks = SharedChunks { bucket: from.id, key, version: record.version, manifest, range: shareable.range };
    Ok(Some(SharedCopy { chunks, digests, checksum }))
}

/// Returns the rule for new writes to the request's key.
pub(super) fn storage_rule(access: &Access) -> StorageRule {
    access.found().storage_rules.resolve(access.key(), access.gateway().data().default_rule())
}

/// Returns the checksum in `algorithm`, if it is among the stored ones.
fn stored_checksum(digests: PartDigests, own: Option<Checksum>, algorithm: ChecksumAlgorithm) -> Option<Checksum> {
    let kind = ChecksumKind::FullObject;
    let value = match (algorithm, digests.crc64) {
        (ChecksumAlgorithm::Md5, _) => Bytes::copy_from_slice(&digests.md5),
        (ChecksumAlgorithm::Crc64Nvme, Some(crc64)) => Bytes::copy_from_slice(&crc64),
        _ => own.filter(|own| (own.algorithm, own.kind) == (algorithm, kind))?.value,
    };
    Some(Checksum { algorithm, kind, value })
}
