//! The step that all loops share: collects garbage among some pieces of one group, checks the placement of the
//! referenced ones, and updates the worklists.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::{ChunkId, DiskId, GroupId, now_ms};
use cairn_storage_chunk::{StoredPiece, Worklist, WorklistItem};
use futures::future::join_all;

use super::decide::{PlacementClass, classify_placement};
use super::{CHANGE_WINDOW, PieceChecker};
use crate::sweep::{ScanStepError, mark_and_sweep};

/// For how long after its last touch an unreferenced piece whose placement is in doubt stays on `Worklist::New`, in
/// milliseconds. Its upload may yet commit, and `Worklist::Garbage` is read too rarely for that.
const COMMIT_WAIT_MS: u64 = 10 * 60 * 1000;

/// The result of a step.
#[derive(Default)]
pub struct CheckStepResult {
    pub marked_bytes: u64,
    /// The deleted or truncated segment files that held needed pieces.
    pub lost_segments: Vec<u64>,
    /// The referenced pieces whose placement could not be checked yet.
    pub unchecked: HashSet<ChunkId>,
}

/// Whether a piece was stored less than `delay` ago. A timestamp from a clock that was ahead does not count.
pub fn is_younger_than(piece: &StoredPiece, delay: Duration) -> bool {
    now_ms().checked_sub(piece.1.stored_ms).is_some_and(|age| u128::from(age) < delay.as_millis())
}

impl PieceChecker<'_> {
    /// Checks `pieces`, whose chunks belong to `group`. `items` are their entries on the list from which they came, or
    /// empty in a full scan. The caller must hold `step_lock`, and have read the pieces while holding it.
    pub(super) async fn sweep_and_check_placement(
        &self,
        group: GroupId,
        pieces: &[StoredPiece],
        mut items: Vec<WorklistItem>,
    ) -> Result<CheckStepResult, ScanStepError> {
        let disk = self.disk;
        let source_list = items.first().map(|item| item.list);
        let sweep_result = mark_and_sweep(&*disk.node, &disk.store, &disk.scan_progress, group, pieces).await?;
        let deleted = match source_list {
            Some(Worklist::Garbage) => self.find_deleted_pieces(group, pieces, &sweep_result.referenced).await?,
            _ => HashSet::new(),
        };
        let (map, change) = self.observe_map_change();
        let now = now_ms();
        let delay = self.new_piece_delay(&change);
        // The lists on which each piece must be after this step.
        let mut list_entries: HashSet<(Worklist, ChunkId)> = HashSet::new();
        let mut lookups: HashMap<DiskId, Vec<(ChunkId, ChunkId)>> = HashMap::new();
        let mut unchecked = HashSet::new();
        for (piece, referenced) in pieces.iter().zip(sweep_result.referenced) {
            let (id, info, damage) = *piece;
            let placement = classify_placement(&map, disk.id, id, info.len);
            let is_near_change =
                source_list == Some(Worklist::New) && change.is_near_or_before(info.stored_ms, CHANGE_WINDOW);
            // A hint precedes the removal of its reference, so keep what only deleted objects reference.
            if !referenced || damage.is_some() || deleted.contains(&id) {
                list_entries.insert((Worklist::Garbage, id));
            }
            if !referenced {
                let may_commit = info.condemned_ms.is_none() && now.abs_diff(info.touched_ms) < COMMIT_WAIT_MS;
                if may_commit && (is_near_change || placement == PlacementClass::Misplaced) {
                    list_entries.insert((Worklist::New, id));
                }
                continue;
            }
            match placement {
                PlacementClass::Exempt => {}
                PlacementClass::Misplaced => drop(list_entries.insert((Worklist::Placement, id))),
                // The repair queue restores all pieces of this chunk.
                PlacementClass::Assigned { .. } if damage.is_some() => {}
                // Nothing repairs such a chunk. If it is needed again, the next pass checks it.
                PlacementClass::Assigned { .. } if deleted.contains(&id) => {}
                // The other pieces may still be in flight.
                PlacementClass::Assigned { .. } if is_younger_than(piece, delay) => {
                    list_entries.insert((Worklist::New, id));
                }
                PlacementClass::Assigned { others, .. } => {
                    // Each slot checks the next, which finds any gap. But after a write under an older map, or a late
                    // commit, no other slot may be about to check this chunk.
                    let count = if is_near_change || source_list == Some(Worklist::Garbage) { others.len() } else { 1 };
                    for (other, expected) in others.into_iter().take(count) {
                        lookups.entry(other).or_default().push((id, expected));
                    }
                }
            }
        }
        let responses =
            join_all(lookups.iter().map(|(other, pairs)| self.find_missing_counterparts(*other, pairs))).await;
        for ((other, pairs), response) in lookups.iter().zip(responses) {
            match response {
                Ok(gaps) => list_entries.extend(gaps.into_iter().map(|id| (Worklist::Placement, id))),
                Err(error) => {
                    tracing::debug!(disk = %disk.id, %other, %error, "failed to query an assigned disk; will retry");
                    unchecked.extend(pairs.iter().map(|(id, _)| *id));
                }
            }
        }
        list_entries.extend(unchecked.iter().map(|id| (Worklist::New, *id)));
        // An item that stays on its list needs no write.
        items.retain(|item| !list_entries.remove(&(item.list, item.id)));
        let has_placement_work = list_entries.iter().any(|(list, _)| *list == Worklist::Placement);
        if !items.is_empty() || !list_entries.is_empty() {
            disk.store.update_worklists(items, list_entries.into_iter().collect()).await?;
        }
        if has_placement_work {
            disk.progress.placement_work.notify_one();
        }
        Ok(CheckStepResult {
            marked_bytes: sweep_result.marked_bytes,
            lost_segments: sweep_result.lost_segments,
            unchecked,
        })
    }

    /// Returns those of the `referenced` pieces that only deleted objects reference.
    async fn find_deleted_pieces(
        &self,
        group: GroupId,
        pieces: &[StoredPiece],
        referenced: &[bool],
    ) -> Result<HashSet<ChunkId>, ScanStepError> {
        let ids: Vec<ChunkId> = pieces
            .iter()
            .zip(referenced)
            .filter(|(_, is_referenced)| **is_referenced)
            .map(|((id, ..), _)| *id)
            .collect();
        let hashes = ids.iter().map(|id| id.hash).collect();
        let needed = self.disk.node.client().query_which_chunks_needed(group, hashes).await?;
        Ok(ids.into_iter().zip(needed).filter(|(_, is_needed)| !is_needed).map(|(id, _)| id).collect())
    }

    /// Each of `pairs` is a local piece and the piece of the same chunk that the disk `other` must have. Returns the
    /// local pieces whose counterpart is missing. A disk that is down is skipped: the writes that it misses are in the
    /// repair queue.
    async fn find_missing_counterparts(
        &self,
        other: DiskId,
        pairs: &[(ChunkId, ChunkId)],
    ) -> Result<Vec<ChunkId>, DiskError> {
        let Some(service) = self.disk.node.repair_disk(other) else { return Ok(Vec::new()) };
        let results = service.ranges()?.lookup(pairs.iter().map(|(_, expected)| *expected).collect()).await?;
        if results.len() != pairs.len() {
            return Err(DiskError::Refused("a lookup returned the wrong number of results".to_owned()));
        }
        Ok(pairs.iter().zip(results).filter(|(_, results)| results.is_none()).map(|((id, _), _)| *id).collect())
    }
}
