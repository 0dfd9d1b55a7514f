//! Repairs a queued chunk in a cluster that has shards. The queue names only the chunk, so its pieces decide which forms
//! to complete: the current scheme's shards if it has some, or is long and has no copies; and the copies if it is
//! short, or has copies and its shards cannot be completed. Conversion is left to the disks.

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::record::RepairEntry;
use cairn_storage_api::status::Stat;
use cairn_storage_base::layout::PAGE;
use cairn_storage_base::placement::Tolerance;
use cairn_storage_base::shard::{shard_len, trailer_offset};
use cairn_storage_base::types::{ChunkId, DataLayout, DiskEntry, DiskId, Form, Scheme, ShardTable};
use cairn_storage_erasure::locate::{Located, Search, locate, off_thread, read_chunk};
use cairn_storage_erasure::stripe;

use super::mismatch::check_stripe;
use super::rebuild_stripe::rebuild_stripe;
use super::{End, Heal};
use crate::plan::{CopyState, RepairWork, need};
use crate::rebuild::rebuild;

impl Heal<'_> {
    /// Processes the entry of a referenced chunk. `copies` is the work that would complete its copies.
    pub(super) async fn settle_coded(&self, entry: &RepairEntry, copies: RepairWork, mut located: Located) -> End {
        let (chunk, layout) = (self.chunk(entry), &self.map.layout);
        if located.readable_forms().is_empty() {
            // A gateway may have written to stand-ins, or under an older cluster map.
            located.pieces = self.locate(chunk, Search::Everywhere).await.pieces;
        }
        let mut data = None;
        let len = match chunk_len(layout, &located) {
            Some(len) => len,
            None => match self.read_any_form(chunk, &located).await {
                Ok(read) => total_len(data.insert(read)),
                Err(error) => return End::failed(error),
            },
        };
        let has_copies = located.of(Form::Copies).next().is_some();
        let Some(shards) = layout.shards.as_ref().filter(|shards| shards.scheme.applies_to(len)) else {
            return self.settle(entry, RepairWork { len: Some(len), ..copies }, data).await;
        };
        let has_shards = located.of(Form::Shards(shards.scheme)).next().is_some();
        let mut end = End::Done;
        if has_shards || !has_copies {
            end = self.complete_shards(entry, shards, len, &located, &mut data).await;
            let disks: Vec<_> = shards.table.row_of(&chunk).slots.iter().map(|slot| slot.disk).collect();
            let replaces_copies = disks.iter().all(|disk| self.accepts_chunks(*disk))
                && Tolerance::keeps_promise(self.map, &disks, shards.scheme.data());
            if !has_copies || (replaces_copies && matches!(end, End::Done)) {
                return end;
            }
        } else if !copies.missing.is_empty() && is_complete(shards, chunk, &self.locate(chunk, Search::Rows).await) {
            // Conversion overtook the lookups, and is releasing the copies.
            return End::Done;
        }
        let waits = copies.waits || matches!(end, End::Waits(None));
        match self.settle(entry, RepairWork { len: Some(len), waits, ..copies }, data).await {
            End::Done => end,
            unfinished => unfinished,
        }
    }

    /// Stores the shards that their slots lack. Reads the chunk into `data`, unless it is there or no slot can be
    /// written.
    async fn complete_shards(
        &self,
        entry: &RepairEntry,
        shards: &ShardTable,
        len: u32,
        located: &Located,
        data: &mut Option<Vec<Bytes>>,
    ) -> End {
        let (chunk, scheme) = (self.chunk(entry), shards.scheme);
        let slots: Vec<(DiskId, ChunkId)> =
            slots(shards, chunk).filter(|(disk, _)| self.accepts_chunks(*disk)).collect();
        let state = |(disk, id): &(DiskId, ChunkId)| match located.on(*disk, *id) {
            Some(piece) => (*disk, CopyState::Has(Stat { len: piece.len, stored_ms: piece.stored_ms })),
            None if located.unreachable.contains(disk) => (*disk, CopyState::Down),
            None => (*disk, CopyState::Missing),
        };
        let states: Vec<_> = slots.iter().map(state).collect();
        let mut work = need(&states, &entry.known, entry.queued_ms);
        let id_on = |disk| slots.iter().find(|(on, _)| *on == disk).map_or(chunk, |(_, id)| *id);
        self.verify_doubtful(entry, &mut work, id_on).await;
        let lacking = work.missing.len();
        work.missing.retain(|disk| self.world.has_room(*disk, shard_len(scheme, len)));
        let mut failure = (work.missing.len() < lacking).then_some(DiskError::Full);
        if !work.missing.is_empty() {
            // An entry without a source is tried in every round, and must not use up the rate.
            self.world.pace().take(if located.readable_forms().is_empty() { 0 } else { len }).await;
            let whole = match data.take() {
                Some(whole) => whole,
                None => match self.read_any_form(chunk, located).await {
                    Ok(whole) => whole,
                    Err(error) => return End::failed(error),
                },
            };
            *data = Some(whole.clone());
            let encoded = match off_thread(move || stripe::encode(chunk, scheme, &whole)).await {
                Ok(Ok(encoded)) => encoded,
                Ok(Err(error)) => return End::Waits(Some(DiskError::Refused(error.to_string()))),
                Err(error) => return End::Waits(Some(error)),
            };
            let mut puts = Vec::new();
            for ((disk, id), shard) in self::slots(shards, chunk).zip(encoded) {
                if work.missing.contains(&disk) {
                    puts.push(self.restore(disk, id, shard));
                }
            }
            failure = futures::future::join_all(puts).await.into_iter().find_map(Result::err).or(failure);
        }
        if failure.is_some() || work.waits {
            return End::Waits(failure);
        }
        // The chunk was reported as damaged, and no missing or corrupt shard explains that.
        if lacking == 0 && entry.known.is_empty() && located.readable_forms().contains(&Form::Shards(scheme)) {
            self.world.pace().take(len).await;
            return self.correct_shards(chunk, scheme, located).await.map_or_else(End::failed, |_| End::Done);
        }
        End::Done
    }

    /// Replaces the shards that pass their own hashes, but are not those of the chunk. Returns the chunk.
    async fn correct_shards(&self, chunk: ChunkId, scheme: Scheme, located: &Located) -> Result<Vec<Bytes>, DiskError> {
        let checked = check_stripe(self.world.client(), chunk, scheme, located).await?;
        for (disk, id, shard) in checked.corrections {
            tracing::warn!(%disk, shard = %id, "replacing a shard that passes its hash but does not match its chunk");
            self.restore(disk, id, shard).await?;
        }
        Ok(checked.data)
    }

    /// Reads the chunk from its undamaged pieces, or else from the good blocks of damaged ones.
    pub(super) async fn read_any_form(&self, chunk: ChunkId, located: &Located) -> Result<Vec<Bytes>, DiskError> {
        let client = self.world.client();
        let mut result = read_chunk(client, chunk, located).await;
        if result.is_err() {
            let everywhere = self.locate(chunk, Search::Everywhere).await;
            if everywhere.pieces.iter().any(|(disk, piece)| located.on(*disk, piece.id).is_none()) {
                result = read_chunk(client, chunk, &everywhere).await;
            }
        }
        let Err(mut failure) = result else { return result };
        for (form, table) in self.map.layout.tables() {
            let rebuilt = if let Form::Shards(scheme) = form {
                let holder = |(disk, index)| Some((self.world.repair_disk(disk)?, index));
                let holders = table.row_of(&chunk).holders().filter_map(holder).collect();
                match rebuild_stripe(holders, chunk, scheme).await {
                    Err(DiskError::NotFound) if located.readable_forms().contains(&form) => {
                        self.correct_shards(chunk, scheme, located).await
                    }
                    rebuilt => rebuilt,
                }
            } else {
                let disks = self.map.disks.iter().filter_map(|disk| self.world.repair_disk(disk.id)).collect();
                rebuild(disks, chunk).await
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

    pub(super) async fn locate(&self, chunk: ChunkId, search: Search) -> Located {
        locate(self.world.client(), self.map, &[chunk], search).await.pop().unwrap_or_default()
    }

    fn accepts_chunks(&self, disk: DiskId) -> bool {
        self.map.disk(disk).is_some_and(DiskEntry::accepts_chunks)
    }
}

/// Returns the disk and the id of each of the chunk's shards.
fn slots(shards: &ShardTable, chunk: ChunkId) -> impl Iterator<Item = (DiskId, ChunkId)> {
    let slots = shards.table.row_of(&chunk).slots.iter().zip(shards.scheme.shards());
    slots.map(move |(slot, shard)| (slot.disk, chunk.with_shard(shard)))
}

fn is_complete(shards: &ShardTable, chunk: ChunkId, located: &Located) -> bool {
    slots(shards, chunk).all(|(disk, id)| located.on(disk, id).is_some())
}

fn total_len(data: &[Bytes]) -> u32 {
    u32::try_from(data.iter().map(Bytes::len).sum::<usize>()).unwrap_or(u32::MAX)
}

/// Returns the chunk's length, or an upper bound that calls for the same form. `None` if only reading the chunk can tell:
/// it has no undamaged piece, or the padding of its retiring shards hides on which side of the threshold it lies.
fn chunk_len(layout: &DataLayout, located: &Located) -> Option<u32> {
    located.pieces.iter().find_map(|(_, piece)| {
        let Form::Shards(scheme) = piece.id.form() else { return Some(piece.len) };
        let longest = trailer_offset(piece.len).saturating_mul(scheme.data() as u32);
        let shortest = longest.saturating_sub(scheme.data() as u32 * PAGE as u32 - 1);
        (layout.scheme() == Some(scheme) || layout.form_for(shortest) == layout.form_for(longest)).then_some(longest)
    })
}

#[cfg(test)]
#[path = "coded_test.rs"]
mod tests;
