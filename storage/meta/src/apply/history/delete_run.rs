//! Tracks when a bucket's latest run of deletes began. S3 deletes only empty buckets, so that is the moment to which an
//! undelete returns.
//!
//! The rows of history cannot tell: deleting the versions of a key one by one makes older versions current, and so
//! looks like writing.
//!
//! The result is an estimate. In doubt it is late, because objects that are missing can be added afterwards, whereas an
//! early moment brings back stale contents.

use cairn_storage_api::meta::command::Command;
use cairn_storage_api::meta::history::HistoryCommand;
use cairn_storage_api::meta::record::VersionLabel;
use cairn_storage_base::types::{BucketId, ClusterLevel};

use crate::apply::{CommandApplier, add_saturating};
use crate::error::MetaError;
use crate::history::timeline::BucketTimeline;
use crate::overlay::StateReader;
use crate::stored::undelete::DeleteRun;

/// A delete after a longer pause starts a new run, unless the bucket has no current objects left.
const MAX_PAUSE_MS: u64 = 10 * 60 * 1000;

/// The same for a run that has writes, so that regular cleanups of a bucket in use do not merge into one run.
const MAX_PAUSE_WITH_WRITES_MS: u64 = 60 * 1000;

/// A run ends once it has a write for this many deletes. A client that still writes does not end a mass delete.
const DELETES_PER_WRITE: u64 = 10;

/// A bucket with its new run, or with `None` if its run ends.
type DeleteRunChange = (BucketId, Option<DeleteRun>);

/// How many objects of a bucket a command deletes and writes.
struct ChangeCounts {
    bucket: BucketId,
    deletes: usize,
    writes: usize,
}

/// Counts the changes that a client's command makes to objects.
fn count_deletes_and_writes(command: &Command) -> Option<ChangeCounts> {
    Some(match command {
        Command::DeleteObjects { bucket, targets } => {
            ChangeCounts { bucket: *bucket, deletes: targets.len(), writes: 0 }
        }
        Command::DeleteVersions { bucket, targets, .. } => {
            ChangeCounts { bucket: *bucket, deletes: targets.len(), writes: 0 }
        }
        Command::PutObject { bucket, .. }
        | Command::CopyObject { bucket, .. }
        | Command::CompleteUpload { bucket, .. }
        | Command::AppendObject { bucket, .. }
        | Command::SetLabel { bucket, label: VersionLabel::Tags | VersionLabel::Acl, .. }
        | Command::RenameObject { bucket, .. } => ChangeCounts { bucket: *bucket, deletes: 0, writes: 1 },
        Command::CompleteImport(import) if import.replacement.is_none() => {
            ChangeCounts { bucket: import.bucket, deletes: 0, writes: 1 }
        }
        Command::PutAnnotated(put) => ChangeCounts { bucket: put.bucket, deletes: 0, writes: 1 },
        Command::CopyChunks(copy) => ChangeCounts { bucket: copy.put.bucket, deletes: 0, writes: 1 },
        Command::SetAnnotation(set) => ChangeCounts { bucket: set.bucket, deletes: 0, writes: 1 },
        Command::History(command) => {
            let HistoryCommand::Copy { bucket, keys, .. } = &**command else { return None };
            let writes = keys.iter().filter(|key| key.source.is_some()).count();
            ChangeCounts { bucket: *bucket, deletes: keys.len() - writes, writes }
        }
        _ => return None,
    })
}

impl CommandApplier<'_> {
    /// Returns how `command`, which has not been applied yet, changes its bucket's run if it succeeds.
    pub(in crate::apply) fn plan_delete_run(&self, command: &Command) -> Result<Option<DeleteRunChange>, MetaError> {
        let Some(ChangeCounts { bucket, deletes, writes }) = count_deletes_and_writes(command) else { return Ok(None) };
        if self.committed_level()? < ClusterLevel::V5 {
            return Ok(None);
        }
        let old: Option<DeleteRun> = self.overlay.load(&self.keys.delete_run_key(bucket))?;
        if old.is_none() && deletes == 0 {
            return Ok(None);
        }
        if BucketTimeline::load(&self.overlay, &self.keys, bucket, self.history_time())?.oldest_window_mark().is_none()
        {
            return Ok(old.map(|_| (bucket, None)));
        }
        let now_ms = self.timestamp_ms;
        let max_pause_ms = if old.is_some_and(|run| run.writes > 0) { MAX_PAUSE_WITH_WRITES_MS } else { MAX_PAUSE_MS };
        let mut run = match old {
            Some(run) if now_ms.abs_diff(run.last_ms) <= max_pause_ms => run,
            Some(run) if deletes > 0 && self.overlay.is_range_empty(&self.keys.current_with_prefix(bucket, b""))? => {
                run
            }
            _ => DeleteRun { first_ms: now_ms, last_ms: now_ms, deletes: 0, writes: 0 },
        };
        if deletes > 0 {
            run.last_ms = now_ms;
        }
        add_saturating(&mut run.deletes, deletes as u64);
        add_saturating(&mut run.writes, writes as u64);
        Ok(Some((bucket, (run.writes.saturating_mul(DELETES_PER_WRITE) < run.deletes).then_some(run))))
    }

    pub(in crate::apply) fn put_or_clear_delete_run(
        &mut self,
        change: Option<DeleteRunChange>,
    ) -> Result<(), MetaError> {
        match change {
            Some((bucket, Some(run))) => self.overlay.put(self.keys.delete_run_key(bucket), &run)?,
            Some((bucket, None)) => self.overlay.delete(self.keys.delete_run_key(bucket)),
            None => {}
        }
        Ok(())
    }
}
