//! Recognizes the copies in the target whose ETags differ from their originals'.
//!
//! An SSE-KMS object gets another ETag in a bucket without SSE-KMS default encryption. A repeated run, even with
//! `--quick` or `--dry-run`, may read it in both stores. That works only if the copy has kept its time.

use std::collections::HashMap;

use cairn_gateway_remote::plan::is_same;

use super::Run;
use super::list::Version;
use super::preserve::lineage_of;
use super::report::sha256;

impl Run {
    /// Returns the target's `known` versions with the ETags to compare: the original's for a recognized copy, and none
    /// where SSE-KMS leaves only sizes and times to compare.
    ///
    /// A copy that kept its time but not its ETag is listed like another write of the same second and size. Its lineage,
    /// or else its content, tells the two apart.
    pub(super) async fn comparable(&self, key: &str, versions: &[Version], known: &[Version]) -> Vec<Version> {
        let mut unmatched: HashMap<_, Vec<&Version>> = HashMap::new();
        for version in versions.iter().filter(|version| !version.is_marker) {
            unmatched.entry((version.modified, version.size)).or_default().push(version);
        }
        let mut compared = known.to_vec();
        // Newest first, because a version that was copied twice must be recognized in its later copy.
        for copy in compared.iter_mut().rev().filter(|copy| !copy.is_marker) {
            let candidates = unmatched.entry((copy.modified, copy.size)).or_default();
            if let Some(index) = self.original(key, candidates, copy).await {
                copy.etag.clone_from(&candidates.remove(index).etag);
            } else if self.is_hidden && !candidates.iter().any(|version| same_lineage(version, copy).is_some()) {
                copy.etag.clear();
            }
        }
        compared
    }

    /// Returns the index of the candidate that `copy` was copied from.
    async fn original(&self, key: &str, candidates: &[&Version], copy: &Version) -> Option<usize> {
        let is_listed = |version: &&Version| version.etag == copy.etag || same_lineage(version, copy) == Some(true);
        let listed = candidates.iter().rposition(is_listed);
        let is_decided = |version: &&Version| same_lineage(version, copy).is_some() || is_same(version, copy);
        if listed.is_some() || self.is_hidden || candidates.iter().all(is_decided) {
            return listed;
        }
        // A version that cannot be read is not recognized, and so is copied again.
        let hash = sha256(self.way.in_target(key, &copy.id), copy.size).await.ok()?;
        for (index, version) in candidates.iter().enumerate().rev() {
            if sha256(self.way.in_source(key, &version.id), version.size).await.is_ok_and(|own| own == hash) {
                return Some(index);
            }
        }
        None
    }
}

/// Returns whether both are the same write, or `None` unless their lineages name the same site.
fn same_lineage(version: &Version, copy: &Version) -> Option<bool> {
    let (own, other) = (lineage_of(version)?, lineage_of(copy)?);
    (own.site == other.site).then(|| own.is_same_version(&other))
}
