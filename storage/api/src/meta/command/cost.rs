//! Identifies the commands that may read many rows, each of which can cost a seek.
//!
//! A group applies its commands in order, and its reads wait for them. So a leader prefetches the rows of such a command
//! before it proposes the command. If that takes longer than [`PREFETCH_TIMEOUT`], it responds `ServiceError::Busy` and
//! continues for as long as the sender repeats the operation.

use std::time::Duration;

use super::Command;
use crate::meta::garbage::GarbageCommand;
use crate::meta::history::HistoryCommand;
use crate::meta::replication::ReplicationCommand;

/// How long one request waits for a prefetch. The commit must still fit into a gateway's timeout for the leader.
pub const PREFETCH_TIMEOUT: Duration = Duration::from_millis(700);

/// The most versions that a sender should delete in one command. Followers read their rows only when they apply it, and
/// must finish that before they can take over.
pub const MAX_PROPOSED_DELETES: usize = 250;

/// A command with at most this many keys or chunks is not worth a prefetch.
const MAX_ROWS_WITHOUT_PREFETCH: usize = 8;

impl Command {
    /// Whether the command writes or deletes a few object versions. Most commands of a busy group do.
    pub fn is_small_object_write(&self) -> bool {
        let is_object_write = matches!(
            self,
            Self::PutObject { .. }
                | Self::PutPart { .. }
                | Self::AppendObject { .. }
                | Self::CopyObject { .. }
                | Self::RenameObject { .. }
                | Self::SetLabel { .. }
                | Self::SetLock { .. }
                | Self::DeleteObjects { .. }
                | Self::DeleteVersions { .. }
                | Self::ExpireVersions { .. }
        );
        is_object_write && !self.needs_prefetch()
    }

    /// Returns commands that together read the rows of this one, and can be prefetched in parallel: a bulk delete in
    /// parts, or else the command itself. Returns none if its rows are few and probably cached.
    pub fn split_for_prefetch(&self) -> Vec<Self> {
        const PART_LEN: usize = MAX_ROWS_WITHOUT_PREFETCH;
        match *self {
            Self::DeleteVersions { bucket, owner, ref targets, bypass } => targets
                .chunks(PART_LEN)
                .map(|part| Self::DeleteVersions { bucket, owner, targets: part.to_vec(), bypass })
                .collect(),
            Self::ExpireVersions { bucket, owner, ref targets } => targets
                .chunks(PART_LEN)
                .map(|part| Self::ExpireVersions { bucket, owner, targets: part.to_vec() })
                .collect(),
            _ if self.is_small_object_write() || self.needs_prefetch() => vec![self.clone()],
            _ => Vec::new(),
        }
    }

    /// Whether a leader prefetches the command's rows. The match is exhaustive so that each new command must choose.
    pub fn needs_prefetch(&self) -> bool {
        match self {
            Self::DeleteObjects { targets, .. } => targets.len() > MAX_ROWS_WITHOUT_PREFETCH,
            Self::DeleteVersions { targets, .. } => targets.len() > MAX_ROWS_WITHOUT_PREFETCH,
            Self::ExpireVersions { targets, .. } => targets.len() > MAX_ROWS_WITHOUT_PREFETCH,
            Self::QueueRepair { hashes, .. } => hashes.len() > MAX_ROWS_WITHOUT_PREFETCH,
            Self::FinishRepair { done } => done.len() > MAX_ROWS_WITHOUT_PREFETCH,
            Self::CompleteUpload { .. }
            | Self::CompleteImport(_)
            | Self::AbortUpload { .. }
            | Self::SealBucket { .. }
            | Self::PurgeBucket { .. }
            | Self::CollectGarbage { .. }
            | Self::SetQuota { .. }
            | Self::Share { .. } => true,
            Self::History(command) => matches!(
                **command,
                HistoryCommand::Copy { .. } | HistoryCommand::Purge { .. } | HistoryCommand::Undelete { .. }
            ),
            // `Hold` and `Serve` renew a protection, so they must not wait. Their senders have just queried their rows.
            Self::Garbage(command) => matches!(command, GarbageCommand::Collect { .. }),
            Self::Replication(command) => matches!(
                **command,
                ReplicationCommand::Scan { .. }
                    | ReplicationCommand::Resend { .. }
                    | ReplicationCommand::Supersede { .. }
            ),
            // These carry the age of their chunks, which a wait would outdate.
            Self::PutObjectV1 { .. }
            | Self::PutObject { .. }
            | Self::PutPart { .. }
            | Self::AppendObject { .. }
            | Self::SetAnnotation(_)
            | Self::PutAnnotated(_)
            | Self::CopyChunks(_)
            | Self::StorePart(_)
            // These read few rows, or adjacent ones.
            | Self::Nothing
            | Self::Root(_)
            | Self::Iam { .. }
            | Self::CreateBucket { .. }
            | Self::CreateBucketWith { .. }
            | Self::CopyObjectV1 { .. }
            | Self::CopyObject { .. }
            | Self::RenameObject { .. }
            | Self::CreateUploadV1 { .. }
            | Self::CreateUpload { .. }
            | Self::CreateUploadWithin { .. }
            | Self::CreateUploadBy { .. }
            | Self::SetGrace { .. }
            | Self::ResetClock
            | Self::SetBucketSetting { .. }
            | Self::SetLabel { .. }
            | Self::SetLock { .. }
            | Self::ServeEvents { .. }
            | Self::RemoveEvents(_)
            | Self::SetBookmark { .. }
            | Self::Listen { .. }
            | Self::SetLevel { .. }
            | Self::Pending(_)
            | Self::Backup(_) => false,
        }
    }
}
