//! Recognizes the copies in the target whose ETags differ from their originals'.
//!
//! An SSE-KMS object gets another ETag in a bucket without SSE-KMS default encryption. A repeated run, even with
//! `--quick` or `--dry-run`, may read it in both stores. That works only if the copy has kept its time.

use std::collections::{HashMap, HashSet};

use cairn_gateway_remote::plan::is_copy_of_version;

use super::content::download_and_hash;
use super::list::RemoteVersion;
use super::objects::BucketImport;
use super::preserve::parse_lineage;

/// Keeps a version from passing for a copy, whatever its ETag and time.
const SIZE_OF_NO_ORIGINAL: u64 = u64::MAX;

impl BucketImport {
    /// Returns the target's `target_versions` versions with the ETags to compare: the original's for a recognized copy, and none
    /// where SSE-KMS leaves only sizes and times to compare.
    ///
    /// A copy that kept its time but not its ETag is listed like another write of the same second and size. Its lineage,
    /// or else its content, tells the two apart.
    pub(super) async fn match_copies_and_adopt_etags(
        &self,
        key: &str,
        versions: &[RemoteVersion],
        target_versions: &[RemoteVersion],
    ) -> Vec<RemoteVersion> {
        let mut unmatched: HashMap<_, Vec<&RemoteVersion>> = HashMap::new();
        for version in versions.iter().filter(|version| !version.is_marker) {
            unmatched.entry((version.modified, version.size)).or_default().push(version);
        }
        let etags: HashSet<_> = versions.iter().map(|version| &version.etag).collect();
        let mut comparable = target_versions.to_vec();
        // Newest first, because a version that was copied twice must be recognized in its later copy.
        for copy in comparable.iter_mut().rev().filter(|copy| !copy.is_marker) {
            let candidates = unmatched.entry((copy.modified, copy.size)).or_default();
            if let Some(index) = self.find_original_by_listing_or_hash(key, candidates, copy).await {
                copy.etag.clone_from(&candidates.remove(index).etag);
                continue;
            }
            let has_listed_etag = etags.contains(&copy.etag);
            if self.pair.has_opaque_etags && !candidates.iter().any(|version| same_lineage(version, copy).is_some()) {
                copy.etag.clear();
            }
            if !has_listed_etag && self.is_later_write_of_other_bytes(key, versions, copy).await {
                copy.size = SIZE_OF_NO_ORIGINAL;
            }
        }
        comparable
    }

    /// Whether `copy` would pass for a copy only because the ETags cannot be compared, but has other bytes. Where copies
    /// keep their times, a later version is usually a client's write.
    async fn is_later_write_of_other_bytes(&self, key: &str, versions: &[RemoteVersion], copy: &RemoteVersion) -> bool {
        if !self.pair.preservation.is_allowed() {
            return false;
        }
        let lookalikes = Vec::from_iter(versions.iter().filter(|version| is_copy_of_version(version, copy)));
        !lookalikes.is_empty()
            && lookalikes.iter().all(|version| version.modified < copy.modified)
            && self.find_original_by_hash(key, &lookalikes, copy).await.is_none()
    }

    /// Returns the index of the candidate that `copy` was copied from.
    async fn find_original_by_listing_or_hash(
        &self,
        key: &str,
        candidates: &[&RemoteVersion],
        copy: &RemoteVersion,
    ) -> Option<usize> {
        let is_listed =
            |version: &&RemoteVersion| version.etag == copy.etag || same_lineage(version, copy) == Some(true);
        let listed_match = candidates.iter().rposition(is_listed);
        let is_decided =
            |version: &&RemoteVersion| same_lineage(version, copy).is_some() || is_copy_of_version(version, copy);
        if listed_match.is_some() || self.pair.has_opaque_etags || candidates.iter().all(is_decided) {
            return listed_match;
        }
        self.find_original_by_hash(key, candidates, copy).await
    }

    /// A version that cannot be read is not recognized, and so is copied again.
    async fn find_original_by_hash(
        &self,
        key: &str,
        candidates: &[&RemoteVersion],
        copy: &RemoteVersion,
    ) -> Option<usize> {
        let hash = download_and_hash(self.pair.target_version(key, &copy.id), copy.size).await.ok()?;
        for (index, version) in candidates.iter().enumerate().rev() {
            if download_and_hash(self.pair.source_version(key, &version.id), version.size)
                .await
                .is_ok_and(|source_hash| source_hash == hash)
            {
                return Some(index);
            }
        }
        None
    }
}

/// Returns whether both are the same write, or `None` unless their lineages name the same site.
fn same_lineage(version: &RemoteVersion, copy: &RemoteVersion) -> Option<bool> {
    let original = parse_lineage(version)?;
    let other = parse_lineage(copy)?;
    (original.site == other.site).then(|| original.is_same_version(&other))
}
