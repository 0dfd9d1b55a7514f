//! Pure decision functions for repair and garbage collection.

use cairn_storage_api::status::ChunkCopyStat;
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, UnixMillis};
use cairn_storage_chunk::ChunkStat;

/// The garbage collector's action for a chunk on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GcVerdict {
    Keep,
    /// Touch the chunk, which clears its garbage mark. The chunk is in use after all, or has timestamps from a clock
    /// that was ahead.
    Touch,
    Mark,
    /// Delete the chunk, which has been marked as garbage for the whole grace time of its Raft group. The chunk store
    /// rechecks that atomically with the deletion.
    Sweep,
}

/// Decides whether to keep, mark or delete a chunk. `referenced` and `grace_ms` must come from a single query of the
/// chunk's Raft group, sent after `info` and `now` were read. Before a deletion, a command sent after `now` must have
/// passed through the group's log ahead of that query. Without this barrier the group's time may predate an outage, and
/// a commit may still be pending in its log.
///
/// Why no live chunk is deleted, however the grace time changes: let the chunk be touched at t0, marked after that, and
/// deleted because a query at tq found it marked for the group's grace time G at tq. So tq >= t0 + G.
/// - A commit before tq is seen by the query.
/// - A commit at tc > tq reports at least the age that its chunk had when it was issued. If it was in flight for less
///   than G / 2, that age is more than G / 2 + (tc - tq).
/// - It is checked against a grace time of at most the greater of G and tc - tq: a shorter one applies to commits
///   before any disk can learn of it, and a longer one counts only as the time since it was set. The age is more than
///   half of either, so the commit is rejected.
/// - A commit that was in flight for longer is rejected as too old, if G is at least what [`GcGrace::FLOOR`] gives.
///   Pressure never goes below that; only an operator can. A group whose time lags behind its log cannot tell what is
///   too old, and reports an infinite G.
///
/// No node therefore needs to be up to date: a disk that was absent, or a node with a stale map or pressure state,
/// queries the group first. This assumes that meanwhile the disk's clock does not jump ahead, nor the leader's back.
///
/// Early collection does not use the marks, and has [its own argument](cairn_storage_api::meta::garbage).
///
/// [`GcGrace::FLOOR`]: cairn_storage_base::types::GcGrace::FLOOR
pub fn gc_verdict(info: &ChunkStat, referenced: bool, now: UnixMillis, grace_ms: u64) -> GcVerdict {
    match (referenced, info.condemned_ms) {
        (true, None) => GcVerdict::Keep,
        (true, Some(_)) => GcVerdict::Touch,
        // A timestamp in the future would keep the chunk until then. A new touch is always safe.
        (false, marked_ms) if info.touched_ms.max(marked_ms.unwrap_or(0)) > now => GcVerdict::Touch,
        // After half the grace time, an upload must touch the chunk again to commit. Until then, its commit may be in
        // flight.
        (false, None) if now.saturating_sub(info.touched_ms) <= grace_ms / 2 => GcVerdict::Keep,
        (false, None) => GcVerdict::Mark,
        (false, Some(marked_ms)) if now.saturating_sub(marked_ms) < grace_ms => GcVerdict::Keep,
        (false, Some(_)) => GcVerdict::Sweep,
    }
}

/// Returns how many assigned copies must exist before a misplaced one is deleted. Disks that are out count, so that a
/// temporary shortage of disks never justifies a deletion.
pub fn copies_before_release(map: &ClusterMap) -> usize {
    let members =
        map.disks.iter().filter(|disk| disk.weight > 0 && matches!(disk.state, DiskState::Active | DiskState::Out));
    members.take(map.layout.target_copy_count()).count().max(1)
}

/// The state of a chunk on one of its assigned disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    /// The disk did not respond.
    Down,
    Missing,
    Present(ChunkCopyStat),
}

/// The work needed for a chunk in the repair queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairWork {
    /// The assigned disks that have no copy.
    pub missing: Vec<DiskId>,
    /// The assigned disks whose copy must be verified, because the queue entry does not list it as good.
    pub unverified: Vec<DiskId>,
    /// Whether an assigned disk is down. The chunk then stays in the repair queue.
    pub must_wait: bool,
    /// The chunk's length, if any assigned disk has it.
    pub len: Option<u32>,
}

/// Determines the repair work for a chunk that was queued at `queued_ms` with good copies on `known_good`.
pub fn plan_repair_work(
    copy_states: &[(DiskId, CopyState)],
    known_good: &[DiskId],
    queued_ms: UnixMillis,
) -> RepairWork {
    let mut work = RepairWork::default();
    for (disk, state) in copy_states {
        match state {
            CopyState::Down => work.must_wait = true,
            CopyState::Missing => work.missing.push(*disk),
            CopyState::Present(stat) => {
                work.len = Some(stat.len);
                if !stat.is_trusted(*disk, known_good, queued_ms) {
                    work.unverified.push(*disk);
                }
            }
        }
    }
    work
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod model;

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_storage_testing::fixtures::disk_id;

    const GRACE: u64 = 10_000;
    const NOW: UnixMillis = 1_000_000;

    fn chunk_info(touched_ago: u64, marked_ago: Option<u64>) -> ChunkStat {
        ChunkStat { len: 1, stored_ms: 0, touched_ms: NOW - touched_ago, condemned_ms: marked_ago.map(|ago| NOW - ago) }
    }

    #[test]
    fn a_referenced_chunk_is_never_marked_or_swept() {
        assert_eq!(gc_verdict(&chunk_info(GRACE * 9, None), true, NOW, GRACE), GcVerdict::Keep);
        assert_eq!(gc_verdict(&chunk_info(GRACE * 9, Some(GRACE * 8)), true, NOW, GRACE), GcVerdict::Touch);
    }

    #[test]
    fn an_unreferenced_chunk_takes_two_steps() {
        assert_eq!(gc_verdict(&chunk_info(GRACE / 2, None), false, NOW, GRACE), GcVerdict::Keep);
        assert_eq!(gc_verdict(&chunk_info(GRACE / 2 + 1, None), false, NOW, GRACE), GcVerdict::Mark);
        assert_eq!(gc_verdict(&chunk_info(GRACE * 3, Some(GRACE - 1)), false, NOW, GRACE), GcVerdict::Keep);
        assert_eq!(gc_verdict(&chunk_info(GRACE * 3, Some(GRACE)), false, NOW, GRACE), GcVerdict::Sweep);
    }

    #[test]
    fn a_chunk_with_a_future_timestamp_is_kept_and_touched() {
        let touched = ChunkStat { len: 1, stored_ms: 0, touched_ms: NOW + 50, condemned_ms: None };
        let marked = ChunkStat { touched_ms: NOW, condemned_ms: Some(NOW + 50), ..touched };
        for info in [touched, marked] {
            assert_eq!(gc_verdict(&info, false, NOW, GRACE), GcVerdict::Touch);
        }
        assert_eq!(gc_verdict(&touched, true, NOW, GRACE), GcVerdict::Keep);
    }

    fn present_copy(stored_ms: u64) -> CopyState {
        CopyState::Present(ChunkCopyStat { len: 7, stored_ms })
    }

    #[test]
    fn a_queued_chunk_waits_for_an_assigned_disk_that_is_down() {
        let queued_ms = 500_000;
        let work = plan_repair_work(
            &[(disk_id(1), present_copy(0)), (disk_id(2), CopyState::Down), (disk_id(3), CopyState::Missing)],
            &[disk_id(1)],
            queued_ms,
        );
        assert_eq!(work, RepairWork { missing: vec![disk_id(3)], unverified: vec![], must_wait: true, len: Some(7) });
    }

    #[test]
    fn a_late_copy_is_trusted_and_an_old_unlisted_copy_is_verified() {
        let queued_ms = 500_000;
        let late = plan_repair_work(
            &[(disk_id(1), present_copy(queued_ms)), (disk_id(2), present_copy(queued_ms + 9))],
            &[disk_id(1)],
            queued_ms,
        );
        assert_eq!((late.missing.len(), late.unverified.len(), late.must_wait), (0, 0, false));
        let old =
            plan_repair_work(&[(disk_id(1), present_copy(7)), (disk_id(2), present_copy(7))], &[disk_id(1)], queued_ms);
        assert_eq!(old.unverified, vec![disk_id(2)]);
    }

    #[test]
    fn after_a_report_of_damage_even_a_new_copy_is_read() {
        assert_eq!(plan_repair_work(&[(disk_id(1), present_copy(500_000))], &[], 500_000).unverified, [disk_id(1)]);
    }
}
