//! Checks rows against the metadata, when their holders cannot show that every chunk was found. A chunk whose pieces
//! were all on lost disks appears in no disk's listing; only its reference remains.

use std::ops::RangeInclusive;

use cairn_storage_api::client::Client;
use cairn_storage_api::client::restore::{AwaitedChunks, find_awaited_chunks};
use cairn_storage_api::meta::queries;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskState, GroupId, Slot};
use cairn_storage_erasure::locate::{LocatedPieces, SearchScope, query_disks_for_pieces};

use super::FillError;

/// The most references that are read, and looked up on the disks, at a time.
const PAGE_LEN: u32 = 512;
/// Bounds the product of the chunks and the disks in one search.
const MAX_LOOKUPS_PER_SEARCH: usize = 1 << 14;

type ReferenceHash = [u8; 32];

/// Pages through the references of one metadata group that lie in some hash ranges.
pub struct ReferenceAudit<'a> {
    client: &'a Client,
    map: &'a ClusterMap,
    group: GroupId,
    /// The ranges that are not finished, each with the caller's number for it. Disjoint, and in descending order.
    spans: Vec<(usize, RangeInclusive<ReferenceHash>)>,
    after: Option<ReferenceHash>,
}

impl<'a> ReferenceAudit<'a> {
    /// `spans` must be disjoint.
    pub fn new(
        client: &'a Client,
        map: &'a ClusterMap,
        group: GroupId,
        mut spans: Vec<(usize, RangeInclusive<ReferenceHash>)>,
    ) -> Self {
        spans.sort_unstable_by(|(_, left), (_, right)| right.start().cmp(left.start()));
        Self { client, map, group, spans, after: None }
    }

    /// Skips the rest of a range.
    pub fn skip_span(&mut self, span_number: usize) {
        self.spans.retain(|(other, _)| *other != span_number);
    }

    /// Checks the next page. Returns the needed chunks in it that the disks which are up cannot restore, each with the
    /// number of its range, or `None` after the last page. Omits the chunks that a restore awaits.
    ///
    /// `may_return` tells for a range's number whether absent disks may have its chunks. If the awaited chunks are
    /// unknown, only those ranges are checked, so that their disks are not given up. The restore's own final check
    /// finds the losses in the others.
    pub async fn next_unreadable_chunks(
        &mut self,
        may_return: impl Fn(usize) -> bool,
    ) -> Result<Option<Vec<(usize, ReferenceHash)>>, FillError> {
        let Some(mut candidates) = self.next_page().await? else { return Ok(None) };
        let is_unreadable = |_: &ChunkId, located: &LocatedPieces| located.readable_forms().is_empty();
        self.locate_and_retain(&mut candidates, SearchScope::Rows, is_unreadable).await;
        self.omit_chunks_awaiting_restore(&mut candidates, may_return).await?;
        // A conversion can hide a chunk from one lookup, and a stand-in disk from those in its rows.
        self.locate_and_retain(&mut candidates, SearchScope::Everywhere, is_unreadable).await;
        self.omit_unneeded(candidates).await.map(Some)
    }

    /// Like [`Self::next_unreadable_chunks`], but returns every chunk that is not known to be complete on the disks that are up.
    pub async fn next_incomplete_chunks(&mut self) -> Result<Option<Vec<(usize, ReferenceHash)>>, FillError> {
        let Some(mut candidates) = self.next_page().await? else { return Ok(None) };
        self.locate_and_retain(&mut candidates, SearchScope::Rows, |chunk, located| {
            !is_complete_on_available_slots(self.map, chunk, located)
        })
        .await;
        self.omit_chunks_awaiting_restore(&mut candidates, |_| false).await?;
        self.omit_unneeded(candidates).await.map(Some)
    }

    async fn next_page(&mut self) -> Result<Option<Vec<(usize, ReferenceHash)>>, FillError> {
        let Some((_, first)) = self.spans.last() else { return Ok(None) };
        let query = queries::References { after: self.after.max(previous_hash(*first.start())), limit: PAGE_LEN };
        let hashes = self.client.read(self.group, query).await.map_err(|error| FillError::Group(self.group, error))?;
        let Some(last) = hashes.last().copied() else { return Ok(None) };
        let mut candidates = Vec::new();
        for hash in hashes {
            while self.spans.pop_if(|(_, span)| *span.end() < hash).is_some() {}
            candidates
                .extend(self.spans.last().filter(|(_, span)| span.contains(&hash)).map(|(index, _)| (*index, hash)));
        }
        self.after = Some(last);
        Ok(Some(candidates))
    }

    async fn locate_and_retain(
        &self,
        candidates: &mut Vec<(usize, ReferenceHash)>,
        scope: SearchScope,
        should_keep: impl Fn(&ChunkId, &LocatedPieces) -> bool,
    ) {
        let chunks: Vec<ChunkId> =
            candidates.iter().map(|(_, hash)| ChunkId { group: self.group, hash: *hash }).collect();
        let mut located = Vec::new();
        for batch in chunks.chunks((MAX_LOOKUPS_PER_SEARCH / self.map.disks.len().max(1)).max(1)) {
            located.extend(query_disks_for_pieces(self.client, self.map, batch, scope).await);
        }
        let mut results = chunks.iter().zip(&located);
        candidates.retain(|_| results.next().is_none_or(|(chunk, located)| should_keep(chunk, located)));
    }

    async fn omit_chunks_awaiting_restore(
        &self,
        candidates: &mut Vec<(usize, ReferenceHash)>,
        keep_if_unknown: impl Fn(usize) -> bool,
    ) -> Result<(), FillError> {
        let awaited =
            find_awaited_chunks(self.client, self.group, candidates.iter().map(|(_, hash)| *hash).collect()).await;
        match awaited.map_err(|error| FillError::Group(self.group, error))? {
            AwaitedChunks::Unknown => candidates.retain(|(index, _)| keep_if_unknown(*index)),
            awaited => candidates.retain(|(_, hash)| !awaited.contains(hash)),
        }
        Ok(())
    }

    async fn omit_unneeded(
        &self,
        candidates: Vec<(usize, ReferenceHash)>,
    ) -> Result<Vec<(usize, ReferenceHash)>, FillError> {
        let needed =
            self.client.query_which_chunks_needed(self.group, candidates.iter().map(|(_, hash)| *hash).collect()).await;
        let needed = needed.map_err(|error| FillError::Group(self.group, error))?;
        Ok(candidates.into_iter().zip(needed).filter_map(|(chunk, is_needed)| is_needed.then_some(chunk)).collect())
    }
}

/// Whether the chunk is readable in a form of which no slot lacks its piece. Slots that are filling, or whose disks are
/// gone or down, are exempt: the status accounts for those already.
fn is_complete_on_available_slots(map: &ClusterMap, chunk: &ChunkId, located: &LocatedPieces) -> bool {
    let is_removed = |disk| map.disk(disk).is_none_or(|entry| entry.state == DiskState::Removed);
    let is_exempt = |slot: &Slot| slot.filling || located.unreachable.contains(&slot.disk) || is_removed(slot.disk);
    located.readable_forms().into_iter().any(|form| {
        let has_piece = |slot: &Slot| located.pieces_in_form(form).any(|(disk, _)| *disk == slot.disk);
        let row = map.layout.table(form).map(|table| table.row_of(chunk));
        row.is_some_and(|row| row.slots.iter().all(|slot| is_exempt(slot) || has_piece(slot)))
    })
}

/// Returns the highest hash below `hash`, if there is one.
fn previous_hash(mut hash: ReferenceHash) -> Option<ReferenceHash> {
    let index = hash.iter().rposition(|byte| *byte > 0)?;
    hash[index] -= 1;
    hash[index + 1..].fill(0xff);
    Some(hash)
}
