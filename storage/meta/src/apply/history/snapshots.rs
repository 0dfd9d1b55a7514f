//! Creates and deletes snapshots. Neither touches a row, so their cost does not depend on the bucket's size.

use cairn_storage_api::meta::command::{CommandOutcome, Rejection};
use cairn_storage_api::meta::history::{
    BucketSnapshot, HistoryError, HistoryOutcome, HistoryPoint, MAX_SNAPSHOTS, SnapshotKind, is_valid_snapshot_name,
};
use cairn_storage_base::types::{BucketId, ClusterLevel};

use crate::apply::counter::subtract_or_report_underflow;
use crate::apply::{ApplyResult, CommandApplier, require_valid};
use crate::error::MetaError;
use crate::history::timeline::BucketTimeline;
use crate::overlay::StateReader;
use crate::schema::history::{HistoryMark, parse_snapshot_order_mark};
use crate::stored::history::StoredSnapshot;
use crate::stored::{self, PresenceFlag};

/// How many undo snapshots, and how many job snapshots, a bucket may have beyond [`MAX_SNAPSHOTS`] from level 5.
pub(super) const RESERVED_PER_KIND: usize = 100;

impl CommandApplier<'_> {
    /// Applies `HistoryCommand::CreateSnapshot`.
    pub(super) fn create_snapshot(
        &mut self,
        bucket: BucketId,
        name: &str,
        at: &HistoryPoint,
        kind: &SnapshotKind,
        lifetime_ms: Option<u64>,
    ) -> ApplyResult<CommandOutcome> {
        require_valid(is_valid_snapshot_name(name) && !matches!(kind, SnapshotKind::Scheduled(_)))?;
        let mut timeline = self.load_live_timeline_at_now(bucket)?;
        if self.overlay.contains(&self.keys.snapshot(bucket, name))? {
            return Err(Rejection::Exists.into());
        }
        let mark = timeline.resolve_point_to_mark(&self.overlay, &self.keys, at)?.map_err(Rejection::from)?;
        let is_full = timeline.history.snapshots.saturating_add(timeline.history.reserved) as usize >= MAX_SNAPSHOTS;
        let replaced = if is_full { self.check_reserve_and_pick_eviction(bucket, kind)? } else { None };
        let at_ms = match at {
            HistoryPoint::Now => self.timestamp_ms,
            HistoryPoint::Time(time_ms) => time_ms - time_ms % 1000,
            HistoryPoint::Snapshot(other) => self.load_snapshot(bucket, other)?.snapshot.at_ms,
        };

        let expires_ms = lifetime_ms.map(|lifetime_ms| self.timestamp_ms.saturating_add(lifetime_ms));
        let snapshot =
            BucketSnapshot { name: name.to_owned(), at_ms, id: self.log_position, kind: kind.clone(), expires_ms };
        let stored = StoredSnapshot { mark: mark.unwrap_or_else(|| timeline.allocate_mark()), snapshot };
        self.add_snapshot(&mut timeline, &stored)?;
        if let Some(replaced) = replaced {
            self.remove_snapshot(&mut timeline, &replaced)?;
        }
        self.put_or_delete_timeline(&timeline)?;
        Ok(CommandOutcome::History(Box::new(HistoryOutcome::Snapshot(stored.snapshot))))
    }

    /// Admits a snapshot that a restore or a fork needs to a bucket that is at its limit. If the reserve is used up too,
    /// returns the snapshot to delete: the oldest of that kind, preferably one that no job reads.
    fn check_reserve_and_pick_eviction(
        &self,
        bucket: BucketId,
        kind: &SnapshotKind,
    ) -> ApplyResult<Option<StoredSnapshot>> {
        if !matches!(kind, SnapshotKind::Undo | SnapshotKind::Job) || self.committed_level()? < ClusterLevel::V5 {
            return Err(Rejection::LimitExceeded.into());
        }
        let mut snapshots = self.load_all_snapshots(bucket)?;
        let jobs = snapshots.iter().filter(|stored| stored.snapshot.kind == SnapshotKind::Job);
        let in_use: Vec<HistoryMark> = jobs.map(|stored| stored.mark).collect();
        snapshots.retain(|stored| stored.snapshot.kind == *kind);
        if snapshots.len() < RESERVED_PER_KIND {
            return Ok(None);
        }
        Ok(snapshots.into_iter().min_by_key(|stored| (in_use.contains(&stored.mark), stored.snapshot.id)))
    }

    /// Applies `HistoryCommand::DeleteSnapshot`.
    pub(super) fn delete_snapshot(&mut self, bucket: BucketId, name: &str) -> ApplyResult<CommandOutcome> {
        let mut timeline = self.load_live_timeline_at_now(bucket)?;
        let stored = self.load_snapshot(bucket, name)?;
        self.remove_snapshot(&mut timeline, &stored)?;
        if matches!(stored.snapshot.kind, SnapshotKind::Scheduled(_)) {
            // Its schedule reserves the place again.
            self.prune_snapshots(&mut timeline)?;
        }
        self.put_or_delete_timeline(&timeline)?;
        Ok(CommandOutcome::Done)
    }

    fn load_snapshot(&self, bucket: BucketId, name: &str) -> ApplyResult<StoredSnapshot> {
        let stored = self.overlay.load(&self.keys.snapshot(bucket, name))?;
        Ok(stored.ok_or(Rejection::History(HistoryError::NoSuchSnapshot))?)
    }

    pub(super) fn load_all_snapshots(&self, bucket: BucketId) -> Result<Vec<StoredSnapshot>, MetaError> {
        let pairs = self.overlay.scan(&self.keys.bucket_snapshots(bucket), usize::MAX)?;
        pairs.iter().map(|(raw, value)| stored::decode(value, raw)).collect()
    }

    pub(super) fn add_snapshot(
        &mut self,
        timeline: &mut BucketTimeline,
        stored: &StoredSnapshot,
    ) -> Result<(), MetaError> {
        let StoredSnapshot { mark, snapshot } = stored;
        let history = &mut timeline.history;
        history.snapshots = history.snapshots.saturating_add(1);
        history.newest_snapshot = history.newest_snapshot.max(Some(*mark));
        history.next_expiry_ms = history.next_expiry_ms.into_iter().chain(snapshot.expires_ms).min();
        self.overlay.put(self.keys.snapshot(timeline.bucket, &snapshot.name), stored)?;
        self.overlay.put(self.keys.snapshot_order_key(timeline.bucket, *mark, &snapshot.name), &PresenceFlag)
    }

    pub(super) fn remove_snapshot(
        &mut self,
        timeline: &mut BucketTimeline,
        StoredSnapshot { mark, snapshot }: &StoredSnapshot,
    ) -> Result<(), MetaError> {
        let bucket = timeline.bucket;
        let history = &mut timeline.history;
        self.overlay.delete(self.keys.snapshot(bucket, &snapshot.name));
        self.overlay.delete(self.keys.snapshot_order_key(bucket, *mark, &snapshot.name));
        history.snapshots = subtract_or_report_underflow(history.snapshots, 1);
        history.schedule_sweep_from(*mark);
        if history.newest_snapshot == Some(*mark) {
            history.newest_snapshot = self.newest_snapshot_until(bucket, *mark)?;
        }
        Ok(())
    }

    /// Returns the mark of the newest snapshot at or before `mark`.
    pub(super) fn newest_snapshot_until(
        &self,
        bucket: BucketId,
        mark: HistoryMark,
    ) -> Result<Option<HistoryMark>, MetaError> {
        let newest = self.overlay.scan(&self.keys.snapshots_until(bucket, mark), 1)?.pop();
        newest
            .map(|(raw, _)| parse_snapshot_order_mark(&raw).ok_or_else(|| MetaError::corrupt("snapshot order", &raw)))
            .transpose()
    }
}
