//! Creates and deletes snapshots. Neither touches a row, so their cost does not depend on the bucket's size.

use cairn_storage_api::meta::command::{Outcome, Rejection};
use cairn_storage_api::meta::history::{
    HistoryError, HistoryOutcome, MAX_SNAPSHOTS, Point, Snapshot, SnapshotKind, is_valid_name,
};
use cairn_storage_base::types::{BucketId, Level};

use crate::apply::counter::less;
use crate::apply::{Applied, Applier, require};
use crate::error::MetaError;
use crate::history::timeline::Timeline;
use crate::overlay::Read;
use crate::schema::history::{Mark, ordered_mark};
use crate::stored::history::StoredSnapshot;
use crate::stored::{self, Flag};

/// How many undo snapshots, and how many job snapshots, a bucket may have beyond [`MAX_SNAPSHOTS`] from level 5.
pub(super) const RESERVED_PER_KIND: usize = 100;

impl Applier<'_> {
    /// Applies `HistoryCommand::CreateSnapshot`.
    pub(super) fn create_snapshot(
        &mut self,
        bucket: BucketId,
        name: &str,
        at: &Point,
        (kind, lifetime_ms): (&SnapshotKind, Option<u64>),
    ) -> Applied<Outcome> {
        require(is_valid_name(name) && !matches!(kind, SnapshotKind::Scheduled(_)))?;
        let mut timeline = self.timeline(bucket)?;
        if self.overlay.contains(&self.keys.snapshot(bucket, name))? {
            return Err(Rejection::Exists.into());
        }
        let mark = timeline.resolve(&self.overlay, &self.keys, at)?.map_err(Rejection::from)?;
        let is_full = timeline.history.snapshots.saturating_add(timeline.history.reserved) as usize >= MAX_SNAPSHOTS;
        let replaced = if is_full { self.place_in_reserve(bucket, kind)? } else { None };
        let at_ms = match at {
            Point::Now => self.timestamp_ms,
            Point::Time(time_ms) => time_ms - time_ms % 1000,
            Point::Snapshot(other) => self.load_snapshot(bucket, other)?.snapshot.at_ms,
        };

        let expires_ms = lifetime_ms.map(|lifetime_ms| self.timestamp_ms.saturating_add(lifetime_ms));
        let snapshot = Snapshot { name: name.to_owned(), at_ms, id: self.place, kind: kind.clone(), expires_ms };
        let stored = StoredSnapshot { mark: mark.unwrap_or_else(|| timeline.new_mark()), snapshot };
        self.add_snapshot(&mut timeline, &stored)?;
        if let Some(replaced) = replaced {
            self.remove_snapshot(&mut timeline, &replaced)?;
        }
        self.put_timeline(&timeline)?;
        Ok(Outcome::History(Box::new(HistoryOutcome::Snapshot(stored.snapshot))))
    }

    /// Admits a snapshot that a restore or a fork needs to a bucket that is at its limit. If the reserve is used up too,
    /// returns the snapshot to delete: the oldest of that kind, preferably one that no job reads.
    fn place_in_reserve(&self, bucket: BucketId, kind: &SnapshotKind) -> Applied<Option<StoredSnapshot>> {
        if !matches!(kind, SnapshotKind::Undo | SnapshotKind::Job) || self.level()? < Level::V5 {
            return Err(Rejection::LimitExceeded.into());
        }
        let mut snapshots = self.all_snapshots(bucket)?;
        let jobs = snapshots.iter().filter(|stored| stored.snapshot.kind == SnapshotKind::Job);
        let in_use: Vec<Mark> = jobs.map(|stored| stored.mark).collect();
        snapshots.retain(|stored| stored.snapshot.kind == *kind);
        if snapshots.len() < RESERVED_PER_KIND {
            return Ok(None);
        }
        Ok(snapshots.into_iter().min_by_key(|stored| (in_use.contains(&stored.mark), stored.snapshot.id)))
    }

    /// Applies `HistoryCommand::DeleteSnapshot`.
    pub(super) fn delete_snapshot(&mut self, bucket: BucketId, name: &str) -> Applied<Outcome> {
        let mut timeline = self.timeline(bucket)?;
        let stored = self.load_snapshot(bucket, name)?;
        self.remove_snapshot(&mut timeline, &stored)?;
        if matches!(stored.snapshot.kind, SnapshotKind::Scheduled(_)) {
            // Its schedule reserves the place again.
            self.prune_snapshots(&mut timeline)?;
        }
        self.put_timeline(&timeline)?;
        Ok(Outcome::Done)
    }

    fn load_snapshot(&self, bucket: BucketId, name: &str) -> Applied<StoredSnapshot> {
        let stored = self.overlay.load(&self.keys.snapshot(bucket, name))?;
        Ok(stored.ok_or(Rejection::History(HistoryError::NoSuchSnapshot))?)
    }

    pub(super) fn all_snapshots(&self, bucket: BucketId) -> Result<Vec<StoredSnapshot>, MetaError> {
        let pairs = self.overlay.scan(&self.keys.snapshots_of(bucket), usize::MAX)?;
        pairs.iter().map(|(raw, value)| stored::decode(value, raw)).collect()
    }

    pub(super) fn add_snapshot(&mut self, timeline: &mut Timeline, stored: &StoredSnapshot) -> Result<(), MetaError> {
        let (StoredSnapshot { mark, snapshot }, history) = (stored, &mut timeline.history);
        history.snapshots = history.snapshots.saturating_add(1);
        history.newest_snapshot = history.newest_snapshot.max(Some(*mark));
        history.next_expiry_ms = history.next_expiry_ms.into_iter().chain(snapshot.expires_ms).min();
        self.overlay.put(self.keys.snapshot(timeline.bucket, &snapshot.name), stored)?;
        self.overlay.put(self.keys.snapshot_order(timeline.bucket, *mark, &snapshot.name), &Flag)
    }

    pub(super) fn remove_snapshot(
        &mut self,
        timeline: &mut Timeline,
        StoredSnapshot { mark, snapshot }: &StoredSnapshot,
    ) -> Result<(), MetaError> {
        let (bucket, history) = (timeline.bucket, &mut timeline.history);
        self.overlay.delete(self.keys.snapshot(bucket, &snapshot.name));
        self.overlay.delete(self.keys.snapshot_order(bucket, *mark, &snapshot.name));
        history.snapshots = less(history.snapshots, 1);
        history.sweep_from(*mark);
        if history.newest_snapshot == Some(*mark) {
            history.newest_snapshot = self.snapshot_until(bucket, *mark)?;
        }
        Ok(())
    }

    /// Returns the mark of the newest snapshot at or before `mark`.
    pub(super) fn snapshot_until(&self, bucket: BucketId, mark: Mark) -> Result<Option<Mark>, MetaError> {
        let newest = self.overlay.scan(&self.keys.snapshots_until(bucket, mark), 1)?.pop();
        newest.map(|(raw, _)| ordered_mark(&raw).ok_or_else(|| MetaError::corrupt("snapshot order", &raw))).transpose()
    }
}
