//! Which `Query::Object` results a command may change. Gateways cache them, so a missing scope causes stale reads.

use cairn_storage_base::types::BucketId;

use super::command::Command;

/// A set of `Query::Object` results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CacheScope<'a> {
    /// The results for all keys of a bucket. Each includes whether the bucket exists, and its settings epoch.
    Bucket(BucketId),
    /// The results for all versions of an object key.
    Key(BucketId, &'a str),
}

impl Command {
    /// Returns the results that the command may change, in buckets without `BucketSetting::Listened`. `CollectGarbage`
    /// removes that setting from buckets that the command does not name, so results for such buckets must not be
    /// cached.
    pub fn affected_scopes(&self) -> Vec<CacheScope<'_>> {
        match self {
            Self::PutObjectV1 { bucket, key, .. }
            | Self::PutObject { bucket, key, .. }
            | Self::CopyObjectV1 { bucket, key, .. }
            | Self::CopyObject { bucket, key, .. }
            | Self::CompleteUpload { bucket, key, .. }
            | Self::AppendObject { bucket, key, .. }
            | Self::SetLabel { bucket, key, .. }
            | Self::SetLock { bucket, key, .. } => vec![CacheScope::Key(*bucket, key)],
            Self::SetAnnotation(command) => vec![CacheScope::Key(command.bucket, &command.key)],
            Self::PutAnnotated(command) => vec![CacheScope::Key(command.bucket, &command.key)],
            Self::CompleteImport(import) => vec![CacheScope::Key(import.bucket, &import.key)],
            Self::CopyChunks(copy) => vec![CacheScope::Key(copy.put.bucket, &copy.put.key)],
            Self::RenameObject { bucket, source_key, key, .. } => {
                vec![CacheScope::Key(*bucket, source_key), CacheScope::Key(*bucket, key)]
            }
            Self::DeleteObjects { bucket, targets } => {
                targets.iter().map(|target| CacheScope::Key(*bucket, &target.key)).collect()
            }
            Self::DeleteVersions { bucket, targets, .. } => {
                targets.iter().map(|(target, _)| CacheScope::Key(*bucket, &target.key)).collect()
            }
            Self::ExpireVersions { bucket, targets, .. } => {
                targets.iter().map(|(target, ..)| CacheScope::Key(*bucket, &target.key)).collect()
            }
            Self::CreateBucket { bucket } | Self::CreateBucketWith { bucket, .. } => vec![CacheScope::Bucket(bucket.id)],
            Self::SealBucket { bucket } | Self::SetBucketSetting { bucket, .. } => vec![CacheScope::Bucket(*bucket)],
            Self::Listen { buckets } => buckets.iter().copied().map(CacheScope::Bucket).collect(),
            Self::Backup(command) => command.affected_scopes(),
            Self::History(command) => command.affected_scopes(),
            Self::Replication(command) => command.affected_scopes(),
            Self::Nothing
            | Self::Root(_)
            | Self::Iam { .. }
            // Queries already treat a bucket that awaits its purge as gone.
            | Self::PurgeBucket { .. }
            | Self::CreateUploadV1 { .. }
            | Self::CreateUpload { .. }
            | Self::CreateUploadWithin { .. }
            | Self::CreateUploadBy { .. }
            | Self::PutPart { .. }
            | Self::StorePart(_)
            | Self::AbortUpload { .. }
            | Self::CollectGarbage { .. }
            | Self::Garbage(_)
            | Self::Pending(_)
            | Self::QueueRepair { .. }
            | Self::FinishRepair { .. }
            | Self::SetGrace { .. }
            | Self::ResetClock
            | Self::SetLevel { .. }
            | Self::SetQuota { .. }
            | Self::Share { .. }
            | Self::SetBookmark { .. }
            | Self::RemoveEvents(_)
            | Self::ServeEvents { .. } => Vec::new(),
        }
    }
}
