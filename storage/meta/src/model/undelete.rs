//! The model of deleted buckets: a retained bucket keeps everything, and gains a clone from before it was emptied. Its
//! logs are shorter than the pause that ends a run of deletes.

use std::collections::BTreeMap;

use cairn_storage_api::meta::command::{Command, CommandOutcome, Rejection};
use cairn_storage_api::meta::history::{BucketSnapshot, HistoryCommand, HistoryPoint, SnapshotKind};
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting, VersionLabel};
use cairn_storage_api::meta::undelete::BEFORE_DELETE_SNAPSHOT;
use cairn_storage_base::types::{BucketId, ClusterLevel, UnixMillis, UserId, VersionId};

use super::{ModelResult, ReferenceModel};

#[derive(Debug, Default)]
pub(crate) struct ModelDeletions {
    /// When each retained bucket expires.
    pub retained: BTreeMap<BucketId, UnixMillis>,
    /// The times of the deletes in each bucket's latest run, and the number of writes among them.
    runs: BTreeMap<BucketId, (Vec<UnixMillis>, usize)>,
}

impl ReferenceModel {
    /// Notes a command that has succeeded.
    pub(super) fn track_delete_runs_and_expiry(&mut self, command: &Command) {
        let (bucket, deletes) = match command {
            Command::DeleteObjects { bucket, targets } => (*bucket, vec![true; targets.len()]),
            Command::DeleteVersions { bucket, targets, .. } => (*bucket, vec![true; targets.len()]),
            Command::PutObject { bucket, .. }
            | Command::CopyObject { bucket, .. }
            | Command::CompleteUpload { bucket, .. }
            | Command::AppendObject { bucket, .. }
            | Command::SetLabel { bucket, label: VersionLabel::Tags | VersionLabel::Acl, .. }
            | Command::RenameObject { bucket, .. } => (*bucket, vec![false]),
            Command::CopyChunks(copy) => (copy.put.bucket, vec![false]),
            Command::History(command) => {
                let HistoryCommand::Copy { bucket, keys, .. } = &**command else { return };
                (*bucket, keys.iter().map(|key| key.source.is_none()).collect())
            }
            Command::CollectGarbage { limit, .. } => {
                let mut due: Vec<_> = self.deletions.retained.iter().map(|(bucket, at)| (*at, *bucket)).collect();
                due.retain(|(expires_ms, _)| *expires_ms < self.time_ms);
                due.sort();
                return due
                    .into_iter()
                    .take(*limit.max(&1) as usize)
                    .for_each(|(_, bucket)| self.forget_retention_and_quota(bucket));
            }
            _ => return,
        };
        let (mut times, mut writes) = self.deletions.runs.remove(&bucket).unwrap_or_default();
        for is_delete in deletes {
            if is_delete { times.push(self.time_ms) } else { writes += 1 }
        }
        if self.level >= Some(ClusterLevel::V5) && self.window_ms(bucket) > 0 && times.len() > 10 * writes {
            self.deletions.runs.insert(bucket, (times, writes));
        }
    }

    /// Retains or discards a bucket that is being deleted.
    pub(super) fn retain_or_discard(&mut self, log_position: VersionId, bucket: BucketId) {
        let (times, _) = self.deletions.runs.remove(&bucket).unwrap_or_default();
        let Some(oldest_s) = self.oldest_s(bucket).filter(|_| self.level >= Some(ClusterLevel::V5)) else {
            return self.forget_retention_and_quota(bucket);
        };
        self.deletions.retained.insert(bucket, self.time_ms + self.window_ms(bucket));
        self.settings.entry(bucket).or_default().values.remove(&BucketSetting::Listened);
        if times.iter().any(|time_ms| time_ms / 1000 >= oldest_s) {
            let at_ms = oldest_s.max(times[0] / 1000) * 1000;
            let objects = self.objects_at(bucket, &HistoryPoint::Time(at_ms)).unwrap();
            let snapshot = BucketSnapshot {
                name: BEFORE_DELETE_SNAPSHOT.into(),
                at_ms,
                id: log_position,
                kind: SnapshotKind::Undo,
                expires_ms: None,
            };
            self.history
                .buckets
                .entry(bucket)
                .or_default()
                .snapshots
                .insert(BEFORE_DELETE_SNAPSHOT.into(), (snapshot, objects));
        }
    }

    pub(super) fn check_retained(&self, bucket: BucketId, incarnation: u32) -> Result<(), Rejection> {
        let is_retained = self.deletions.retained.contains_key(&bucket) && self.incarnation(bucket) == incarnation;
        is_retained.then_some(()).ok_or(Rejection::UnknownBucket)
    }

    pub fn incarnation(&self, bucket: BucketId) -> u32 {
        (self.settings_epoch(bucket) >> 32) as u32
    }

    pub(super) fn undelete(&mut self, bucket: BucketId, incarnation: u32, name: String, owner: UserId) -> ModelResult {
        let old = self.buckets.get(&bucket).ok_or(Rejection::UnknownBucket)?;
        let new = BucketRecord { name, owner, sealed: false, ..old.clone() };
        if *old == new && self.incarnation(bucket) == incarnation + 1 {
            return Ok(CommandOutcome::Done);
        }
        self.check_retained(bucket, incarnation)?;
        self.deletions.retained.remove(&bucket);
        self.buckets.insert(bucket, new);
        self.settings.entry(bucket).or_default().epoch = u64::from(incarnation + 1) << 32;
        if let Some((snapshot, _)) =
            self.history.buckets.entry(bucket).or_default().snapshots.get_mut(BEFORE_DELETE_SNAPSHOT)
        {
            snapshot.expires_ms = Some(self.time_ms + 86_400_000);
        }
        Ok(CommandOutcome::Done)
    }

    pub(super) fn forget_retention_and_quota(&mut self, bucket: BucketId) {
        self.deletions.retained.remove(&bucket);
        self.quotas.remove(&bucket);
    }
}
