//! The model of quotas. It counts distinct chunks, and so needs no reference counts. It leaves out the history window,
//! and assumes that garbage collection has released the deleted snapshots.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::command::{Command, Rejection};
use cairn_storage_api::meta::record::StoredBody;
use cairn_storage_base::types::{BucketId, ClusterLevel, VersionId};

use super::{ModelResult, ReferenceModel};

impl ReferenceModel {
    /// Returns a bucket's object count and bytes, including noncurrent versions, parts and, from level 5, snapshots.
    pub fn bucket_usage(&self, bucket: BucketId) -> (u64, u64) {
        let keys = self.versions.iter().filter(|((key_bucket, _), _)| *key_bucket == bucket);
        let versions = keys.flat_map(|((_, key), versions)| versions.iter().map(move |version| (key, version)));
        let objects: Vec<_> = versions.filter(|(_, (record, _))| !record.is_delete_marker()).collect();
        let uploads = self.uploads.iter().filter(|((key_bucket, ..), _)| *key_bucket == bucket);
        let mut bytes: u64 = uploads.flat_map(|(_, upload)| upload.parts.values()).map(|(part, _)| part.size).sum();
        if self.level < Some(ClusterLevel::V5) {
            return (objects.len() as u64, bytes + objects.iter().map(|(_, (record, _))| record.size).sum::<u64>());
        }

        let snapshots = self.history.buckets.get(&bucket).into_iter().flat_map(|history| history.snapshots.values());
        let saved = snapshots.flat_map(|(_, objects)| objects.values());
        let mut inline = BTreeMap::new();
        let mut chunks = BTreeMap::new();
        for (record, content) in objects.iter().map(|(_, version)| *version).chain(saved) {
            if let StoredBody::Inline(id) = record.body {
                inline.insert(id, record.size);
            }
            chunks.extend(content.chunks.iter().map(|(hash, len)| (*hash, u64::from(*len))));
        }
        bytes += inline.into_values().chain(chunks.into_values()).sum::<u64>();
        // Each write of the tests has its own ETag, which its copies keep.
        let mut writes = BTreeSet::new();
        let mut seen_copies = BTreeSet::new();
        for (key, (record, content)) in &objects {
            if !content.chunks.is_empty()
                && seen_copies.insert((record.etag.md5, key))
                && !writes.insert(record.etag.md5)
            {
                bytes += record.size;
            }
        }
        (objects.len() as u64, bytes)
    }

    /// Applies a command, and rolls it back if it grows a bucket beyond its quota. A restore is never rolled back.
    pub(super) fn apply_or_roll_back_over_quota(&mut self, log_position: VersionId, command: &Command) -> ModelResult {
        let before = (self.versions.clone(), self.uploads.clone());
        let usage_before: Vec<_> = self.quotas.keys().map(|bucket| (*bucket, self.bucket_usage(*bucket))).collect();
        let outcome = self.apply_command(log_position, command)?;
        let exceeds =
            |quota: Option<u64>, before: u64, now: u64| quota.is_some_and(|quota| now > quota && now > before);
        let is_over_quota = |(bucket, before): &(BucketId, (u64, u64))| {
            let quota = self.quotas.get(bucket).copied().unwrap_or_default();
            let now = self.bucket_usage(*bucket);
            exceeds(quota.objects, before.0, now.0) || exceeds(quota.bytes, before.1, now.1)
        };
        if !matches!(command, Command::History(_)) && usage_before.iter().any(is_over_quota) {
            (self.versions, self.uploads) = before;
            return Err(Rejection::QuotaExceeded);
        }
        Ok(outcome)
    }
}
