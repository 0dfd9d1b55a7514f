//! Repairs a queued chunk in a cluster that has shards. The queue names only the chunk, so its pieces decide which forms
//! to complete: the current scheme's shards if it has some, or is long and has no copies; and the copies if it is
//! short, or has copies and its shards cannot be completed. Conversion is left to the disks.

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::record::RepairEntry;
use cairn_storage_api::status::ChunkCopyStat;
use cairn_storage_base::layout::SEGMENT_PAGE_LEN;
use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::shard::{shard_len, trailer_offset};
use cairn_storage_base::types::{ChunkId, DataLayout, DiskEntry, DiskId, ErasureScheme, ShardTable, StorageForm};
use cairn_storage_erasure::locate::{
    LocatedPieces, SearchScope, query_disks_for_pieces, read_verified_chunk, run_blocking,
};
use cairn_storage_erasure::stripe;

use super::mismatch::read_and_compare_stripe;
use super::rebuild_stripe::rebuild_from_damaged_shards;
use super::{QueueRepairer, RepairOutcome};
use crate::plan::{CopyState, RepairWork, plan_repair_work};
use crate::rebuild::rebuild_from_damaged_copies;

impl QueueRepairer<'_> {
    /// Processes the entry of a referenced chunk. `copy_work` is the work that would complete its copies.
    pub(super) async fn repair_coded_chunk(
        &self,
        entry: &RepairEntry,
        copy_work: RepairWork,
        mut located: LocatedPieces,
    ) -> RepairOutcome {
        let chunk = self.chunk_id(entry);
        let layout = &self.map.layout;
        if located.readable_forms().is_empty() {
            // A gateway may have written to stand-ins, or under an older cluster map.
            located.pieces = self.locate_chunk(chunk, SearchScope::Everywhere).await.pieces;
        }
        let mut data = None;
        let len = match infer_chunk_len(layout, &located) {
            Some(len) => len,
            None => match self.read_or_rebuild_from_any_form(chunk, &located).await {
                Ok(bytes) => total_len(data.insert(bytes)),
                Err(error) => return RepairOutcome::from_error(error),
            },
        };
        let has_copies = located.pieces_in_form(StorageForm::Copies).next().is_some();
        let Some(shards) = layout.shards.as_ref().filter(|shards| shards.scheme.is_long_enough_to_shard(len)) else {
            return self.repair_copies(entry, RepairWork { len: Some(len), ..copy_work }, data).await;
        };
        let has_shards = located.pieces_in_form(StorageForm::Shards(shards.scheme)).next().is_some();
        let mut outcome = RepairOutcome::Done;
        if has_shards || !has_copies {
            outcome = self.store_missing_shards(entry, shards, len, &located, &mut data).await;
            let disks: Vec<_> = shards.table.row_of(&chunk).slots.iter().map(|slot| slot.disk).collect();
            let replaces_copies = disks.iter().all(|disk| self.accepts_chunks(*disk))
                && FailureTolerance::meets_guarantee(self.map, &disks, shards.scheme.data_shards());
            if !has_copies || (replaces_copies && matches!(outcome, RepairOutcome::Done)) {
                return outcome;
            }
        } else if !copy_work.missing.is_empty()
            && has_all_shards(shards, chunk, &self.locate_chunk(chunk, SearchScope::Rows).await)
        {
            // Conversion overtook the lookups, and is releasing the copies.
            return RepairOutcome::Done;
        }
        let must_wait = copy_work.must_wait || matches!(outcome, RepairOutcome::Blocked(None));
        match self.repair_copies(entry, RepairWork { len: Some(len), must_wait, ..copy_work }, data).await {
            RepairOutcome::Done => outcome,
            unfinished => unfinished,
        }
    }

    /// Stores the shards that their slots lack. Reads the chunk into `data`, unless it is there or no slot can be
    /// written.
    async fn store_missing_shards(
        &self,
        entry: &RepairEntry,
        shards: &ShardTable,
        len: u32,
        located: &LocatedPieces,
        data: &mut Option<Vec<Bytes>>,
    ) -> RepairOutcome {
        let chunk = self.chunk_id(entry);
        let scheme = shards.scheme;
        let slots: Vec<(DiskId, ChunkId)> =
            shard_slots(shards, chunk).filter(|(disk, _)| self.accepts_chunks(*disk)).collect();
        let state = |(disk, id): &(DiskId, ChunkId)| match located.piece_on(*disk, *id) {
            Some(piece) => (*disk, CopyState::Present(ChunkCopyStat { len: piece.len, stored_ms: piece.stored_ms })),
            None if located.unreachable.contains(disk) => (*disk, CopyState::Down),
            None => (*disk, CopyState::Missing),
        };
        let states: Vec<_> = slots.iter().map(state).collect();
        let mut work = plan_repair_work(&states, &entry.known, entry.queued_ms);
        let piece_id_on = |disk| slots.iter().find(|(holder, _)| *holder == disk).map_or(chunk, |(_, id)| *id);
        self.verify_and_mark_bad_as_missing(entry, &mut work, piece_id_on).await;
        let missing_count = work.missing.len();
        work.missing.retain(|disk| self.node.has_room(*disk, shard_len(scheme, len)));
        let mut failure = (work.missing.len() < missing_count).then_some(DiskError::Full);
        if !work.missing.is_empty() {
            // An entry without a source is tried in every round, and must not use up the rate.
            self.node.pace().throttle(if located.readable_forms().is_empty() { 0 } else { len }).await;
            let chunk_bytes = match data.take() {
                Some(chunk_bytes) => chunk_bytes,
                None => match self.read_or_rebuild_from_any_form(chunk, located).await {
                    Ok(chunk_bytes) => chunk_bytes,
                    Err(error) => return RepairOutcome::from_error(error),
                },
            };
            *data = Some(chunk_bytes.clone());
            let encoded = match run_blocking(move || stripe::encode_shards(chunk, scheme, &chunk_bytes)).await {
                Ok(Ok(encoded)) => encoded,
                Ok(Err(error)) => return RepairOutcome::Blocked(Some(DiskError::Refused(error.to_string()))),
                Err(error) => return RepairOutcome::Blocked(Some(error)),
            };
            let mut puts = Vec::new();
            for ((disk, id), shard) in self::shard_slots(shards, chunk).zip(encoded) {
                if work.missing.contains(&disk) {
                    puts.push(self.store_piece(disk, id, shard));
                }
            }
            failure = futures::future::join_all(puts).await.into_iter().find_map(Result::err).or(failure);
        }
        if failure.is_some() || work.must_wait {
            return RepairOutcome::Blocked(failure);
        }
        // The chunk was reported as damaged, and no missing or corrupt shard explains that.
        if missing_count == 0
            && entry.known.is_empty()
            && located.readable_forms().contains(&StorageForm::Shards(scheme))
        {
            self.node.pace().throttle(len).await;
            return self
                .replace_mismatched_shards(chunk, scheme, located)
                .await
                .map_or_else(RepairOutcome::from_error, |_| RepairOutcome::Done);
        }
        RepairOutcome::Done
    }

    /// Replaces the shards that pass their own hashes, but are not those of the chunk. Returns the chunk.
    async fn replace_mismatched_shards(
        &self,
        chunk: ChunkId,
        scheme: ErasureScheme,
        located: &LocatedPieces,
    ) -> Result<Vec<Bytes>, DiskError> {
        let stripe_check = read_and_compare_stripe(self.node.client(), chunk, scheme, located).await?;
        for (disk, id, shard) in stripe_check.corrections {
            tracing::warn!(%disk, shard = %id, "replacing a shard that passes its hash but does not match its chunk");
            self.store_piece(disk, id, shard).await?;
        }
        Ok(stripe_check.data)
    }

    /// Reads the chunk from its undamaged pieces, or else from the good blocks of damaged ones.
    pub(super) async fn read_or_rebuild_from_any_form(
        &self,
        chunk: ChunkId,
        located: &LocatedPieces,
    ) -> Result<Vec<Bytes>, DiskError> {
        let client = self.node.client();
        let mut result = read_verified_chunk(client, chunk, located).await;
        if result.is_err() {
            let everywhere = self.locate_chunk(chunk, SearchScope::Everywhere).await;
            if everywhere.pieces.iter().any(|(disk, piece)| located.piece_on(*disk, piece.id).is_none()) {
                result = read_verified_chunk(client, chunk, &everywhere).await;
            }
        }
        let Err(mut failure) = result else { return result };
        for (form, table) in self.map.layout.tables() {
            let rebuilt = if let StorageForm::Shards(scheme) = form {
                let holder = |(disk, index)| Some((self.node.repair_disk(disk)?, index));
                let holders = table.row_of(&chunk).assigned_and_leaving_disks().filter_map(holder).collect();
                match rebuild_from_damaged_shards(holders, chunk, scheme).await {
                    Err(DiskError::NotFound) if located.readable_forms().contains(&form) => {
                        self.replace_mismatched_shards(chunk, scheme, located).await
                    }
                    rebuilt => rebuilt,
                }
            } else {
                let disks = self.map.disks.iter().filter_map(|disk| self.node.repair_disk(disk.id)).collect();
                rebuild_from_damaged_copies(disks, chunk).await
            };
            match rebuilt {
                Ok(data) => return Ok(data),
                Err(error) if matches!(failure, DiskError::NotFound) => failure = error,
                Err(_) => {}
            }
        }
        if matches!(failure, DiskError::NotFound | DiskError::Corrupt) {
            metrics::counter!("cairn_repairs_without_source_total").increment(1);
        }
        Err(failure)
    }

    pub(super) async fn locate_chunk(&self, chunk: ChunkId, scope: SearchScope) -> LocatedPieces {
        query_disks_for_pieces(self.node.client(), self.map, &[chunk], scope).await.pop().unwrap_or_default()
    }

    fn accepts_chunks(&self, disk: DiskId) -> bool {
        self.map.disk(disk).is_some_and(DiskEntry::accepts_chunks)
    }
}

/// Returns the disk and the id of each of the chunk's shards.
fn shard_slots(shards: &ShardTable, chunk: ChunkId) -> impl Iterator<Item = (DiskId, ChunkId)> {
    let slots = shards.table.row_of(&chunk).slots.iter().zip(shards.scheme.shards());
    slots.map(move |(slot, shard)| (slot.disk, chunk.with_shard(shard)))
}

fn has_all_shards(shards: &ShardTable, chunk: ChunkId, located: &LocatedPieces) -> bool {
    shard_slots(shards, chunk).all(|(disk, id)| located.piece_on(disk, id).is_some())
}

fn total_len(data: &[Bytes]) -> u32 {
    u32::try_from(data.iter().map(Bytes::len).sum::<usize>()).unwrap_or(u32::MAX)
}

/// Returns the chunk's length, or an upper bound that calls for the same form. `None` if only reading the chunk can tell:
/// it has no undamaged piece, or the padding of its retiring shards hides on which side of the threshold it lies.
fn infer_chunk_len(layout: &DataLayout, located: &LocatedPieces) -> Option<u32> {
    located.pieces.iter().find_map(|(_, piece)| {
        let StorageForm::Shards(scheme) = piece.id.form() else { return Some(piece.len) };
        let max_len = trailer_offset(piece.len).saturating_mul(scheme.data_shards() as u32);
        let min_len = max_len.saturating_sub(scheme.data_shards() as u32 * SEGMENT_PAGE_LEN as u32 - 1);
        (layout.scheme() == Some(scheme) || layout.form_for(min_len) == layout.form_for(max_len)).then_some(max_len)
    })
}

#[cfg(test)]
#[path = "coded_test.rs"]
mod tests;
