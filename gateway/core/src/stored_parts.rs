//! Finds the MD5s of a stored version's parts, to check its multipart ETag. An import can give a version any ETag.

use std::ops::Range;

use cairn_gateway_data::{DataKey, DataPath, ReadPlan};
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{
    ChecksumAlgorithm, DirectoryEntry, ETag, StoredBody, VersionRecord, VersionSelector,
};
use cairn_storage_base::types::{ClusterLevel, GroupId, ManifestId, VersionId};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use md5::{Digest, Md5};

/// The most parts of an object, which one query returns.
const MAX_PARTS: u32 = 10_000;
/// How many parts are looked up or read at once.
const CONCURRENT_PARTS: usize = 8;

pub type PartMd5 = [u8; 16];

/// A version that was uploaded in parts, or appended to.
pub struct StoredParts {
    pub record: VersionRecord,
    /// The byte offsets of each part.
    pub ranges: Vec<Range<u64>>,
    client: Client,
    group: GroupId,
    manifest: ManifestId,
}

impl StoredParts {
    /// Returns `None` if the version is gone or has no parts.
    ///
    /// # Errors
    /// The bucket's group does not respond, as in the other methods.
    pub async fn load(
        client: &Client,
        bucket: &DirectoryEntry,
        key: &str,
        version: VersionId,
    ) -> Result<Option<Self>, S3Error> {
        let which = VersionSelector::Id(version);
        let query = queries::ObjectParts { bucket: bucket.id, key: key.to_owned(), which, after: 0, limit: MAX_PARTS };
        let Some(parts) = client.read(bucket.group, query).await? else { return Ok(None) };
        let (StoredBody::Manifest(manifest), 1..) = (parts.record.body.clone(), parts.total) else { return Ok(None) };
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for part in parts.page.entries {
            let start = ranges.last().map_or(0, |last| last.end);
            ranges.push(start..start.saturating_add(part.size));
        }
        Ok(Some(Self { record: *parts.record, ranges, client: client.clone(), group: bucket.group, manifest }))
    }

    /// Returns the ETag that follows from the MD5s computed at the upload, if every part has kept its MD5.
    pub async fn query_uploaded_etag(&self) -> Result<Option<ETag>, S3Error> {
        let lookups = stream::iter(self.ranges.clone()).map(|range| self.query_uploaded_md5(range));
        let mut lookups = lookups.buffered(CONCURRENT_PARTS).boxed();
        let mut md5s = Vec::new();
        while let Some(md5) = lookups.try_next().await? {
            let Some(md5) = md5 else { return Ok(None) };
            md5s.push(md5);
        }
        Ok(Some(multipart_etag(&md5s)))
    }

    /// Yields the MD5s of the parts after the first `skipped`, and reads those that have not kept theirs.
    pub fn query_or_compute_md5s<'a>(
        &'a self,
        skipped: usize,
        data_path: &'a DataPath,
        key: Option<&'a DataKey>,
    ) -> impl Stream<Item = Result<PartMd5, S3Error>> + Send + 'a {
        let md5s = stream::iter(self.ranges.clone()).skip(skipped).map(move |range| async move {
            if let Some(md5) = self.query_uploaded_md5(range.clone()).await? {
                return Ok(md5);
            }
            let (first, last) = (range.start, range.end.saturating_sub(1));
            let plan = ReadPlan { manifest: self.manifest, spans: Vec::new(), first, last, key: key.cloned() };
            Ok(data_path.compute_digests(self.group, plan, ChecksumAlgorithm::Crc64Nvme).await?.0.md5)
        });
        md5s.buffered(CONCURRENT_PARTS)
    }

    /// A part keeps its MD5 unless it is encrypted, appended, restored into a bucket, or older than cluster level 6.
    async fn query_uploaded_md5(&self, range: Range<u64>) -> Result<Option<PartMd5>, S3Error> {
        if range.is_empty() {
            return Ok(Some(Md5::digest([]).into()));
        }
        if self.client.level() < ClusterLevel::V6 {
            return Ok(None);
        }
        let chunks = self.client.read(self.group, queries::Shareable { manifest: self.manifest, range }).await?;
        Ok(chunks.and_then(|chunks| chunks.part).map(|(digests, _)| digests.md5))
    }
}

/// Computes a multipart ETag: the MD5 of the parts' MD5s, with the number of parts.
pub fn multipart_etag(md5s: &[PartMd5]) -> ETag {
    ETag { md5: Md5::digest(md5s.as_flattened()).into(), parts: u16::try_from(md5s.len()).ok() }
}

/// Computes the ETag digest after an append: the MD5 of the old digest and the new part's MD5. After the first append,
/// this equals the digest of a two-part multipart upload.
pub fn appended_etag_digest(old: [u8; 16], part: &PartMd5) -> [u8; 16] {
    Md5::new().chain_update(old).chain_update(part).finalize().into()
}

/// Whether one upload, followed by any number of appends, gives parts with these MD5s this ETag. A mismatch costs time
/// quadratic in the number of parts: seconds for 10,000.
pub fn is_etag_of_parts(etag: &ETag, md5s: &[PartMd5]) -> bool {
    let matches_after_appends =
        |digest, uploaded: usize| md5s.iter().skip(uploaded).fold(digest, appended_etag_digest) == etag.md5;
    md5s.first().is_some_and(|whole| md5s.len() > 1 && matches_after_appends(*whole, 1))
        || (1..=md5s.len()).rev().any(|uploaded| matches_after_appends(multipart_etag(&md5s[..uploaded]).md5, uploaded))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etag_fits_its_parts_after_any_number_of_appends_but_not_in_another_order() {
        let md5s = [[1; 16], [2; 16], [3; 16], [4; 16]];
        let first_digests = (1..=4).map(|uploaded| (uploaded, multipart_etag(&md5s[..uploaded]).md5));
        for (uploaded, digest) in first_digests.chain([(1, md5s[0])]) {
            let etag = ETag { md5: md5s[uploaded..].iter().fold(digest, appended_etag_digest), parts: Some(4) };
            assert!(is_etag_of_parts(&etag, &md5s));
            assert!(!is_etag_of_parts(&etag, &[md5s[1], md5s[0], md5s[2], md5s[3]]));
        }
    }
}
