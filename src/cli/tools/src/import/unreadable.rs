//! Imports the rest of a key if MinIO's directories cannot supply some of its versions, and notices when they can again.
//!
//! An import from a store stops at a key's first failed version, and continues there in the next run. These failures
//! may be permanent, so stopping would leave an old or a deleted version as the current one.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;

use cairn_gateway_remote::plan::is_copy_of_version;
use http::{HeaderValue, Method};

use super::list::RemoteVersion;
use super::objects::BucketImport;

impl BucketImport {
    /// Records a failure for each version that the target lacks and cannot get. Returns the versions of both stores to
    /// import the key with, or `None` to leave the key alone.
    pub(super) async fn record_and_remove_unreadable(
        &self,
        key: &str,
        versions: Vec<RemoteVersion>,
        target_versions: Vec<RemoteVersion>,
    ) -> Option<(Vec<RemoteVersion>, Vec<RemoteVersion>)> {
        let is_dry_run = self.counts.dry_run_plan.is_some();
        // The copy of a sole version reports its own failure, which saves reading most objects twice.
        let is_sole_version = versions.len() == 1 && target_versions.is_empty();
        let Some(disks) = self.pair.disks.as_ref().filter(|_| is_dry_run || !is_sole_version) else {
            return Some((versions, target_versions));
        };
        // A copy cannot keep a random ETag.
        let is_copy_of_version = |version: &RemoteVersion, copy: &RemoteVersion| {
            let entry = |listed: &RemoteVersion| (listed.is_marker, listed.size, listed.modified);
            is_copy_of_version(version, copy) || (disks.has_random_etags() && entry(version) == entry(copy))
        };
        let mut copies_by_time: HashMap<i64, Vec<&RemoteVersion>> = HashMap::new();
        target_versions.iter().for_each(|copy| copies_by_time.entry(copy.modified).or_default().push(copy));
        let has_copy = |version: &RemoteVersion| {
            copies_by_time.get(&version.modified).into_iter().flatten().any(|copy| is_copy_of_version(version, copy))
        };
        let mut readable = Vec::new();
        let mut unreadable_newest = None;
        for version in versions {
            let result = match version.is_marker || has_copy(&version) {
                true => Ok(()),
                false => disks.check_readable(&self.pair.bucket, key, &version.id, !is_dry_run).await,
            };
            unreadable_newest = match result {
                Ok(()) => {
                    readable.push(version);
                    None
                }
                Err(error) => {
                    self.record_missing_version(key, &version, &format!("{error:#}"));
                    Some(version)
                }
            };
        }
        let last_copied = readable.iter().rposition(|version| !version.is_marker && has_copy(version)).unwrap_or(0);
        let has_skipped = readable[..last_copied].iter().any(|version| !version.is_marker && !has_copy(version));
        if let Some(RemoteVersion { modified, modified_ms, .. }) = unreadable_newest {
            let is_later_write = |copy: &RemoteVersion| {
                !copy.is_marker
                    && copy.modified >= modified
                    && !readable.iter().any(|version| is_copy_of_version(version, copy))
            };
            // Nothing is deleted or covered on account of a version that cannot be read.
            if readable.is_empty() || target_versions.last().is_some_and(is_later_write) {
                self.counts.keys.fetch_add(1, Relaxed);
                return None;
            }
            // The key must not read as an earlier version.
            readable.push(RemoteVersion { is_marker: true, modified, modified_ms, ..RemoteVersion::default() });
        }
        let is_continuable = target_versions.len() <= readable.len()
            && readable.iter().zip(&target_versions).all(|(version, copy)| is_copy_of_version(version, copy));
        // Versions can only be added on top, so one that an earlier run has skipped needs all later ones again.
        if self.owns_target && !is_continuable && !readable.is_empty() {
            self.delete_unlocked_versions(key, &target_versions).await;
            return Some((readable, Vec::new()));
        }
        if has_skipped && self.overwrite {
            return Some((readable, Vec::new()));
        }
        Some((readable, target_versions))
    }

    /// Deletes the versions that no lock protects.
    pub(super) async fn delete_unlocked_versions(&self, key: &str, target_versions: &[RemoteVersion]) {
        for version in target_versions {
            let mut request = self.pair.target_version(key, &version.id).build_request(Method::DELETE, None);
            if self.pair.target_has_locks {
                request.headers.insert("x-amz-bypass-governance-retention", HeaderValue::from_static("true"));
            }
            if let Err(error) = self.pair.target.send_with_retries(&request, b"").await {
                self.counts.record_problem(format!("{}/{key}: an earlier copy remains: {error:#}", self.pair.bucket));
            }
        }
    }
}
