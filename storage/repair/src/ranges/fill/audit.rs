//! Checks rows against the metadata, when their holders cannot show that every chunk was found. A chunk whose pieces
//! were all on lost disks appears in no disk's listing; only its reference remains.

use std::ops::RangeInclusive;

use cairn_storage_api::client::Client;
use cairn_storage_api::client::restore::{AwaitedChunks, awaited_chunks};
use cairn_storage_api::meta::queries;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskState, GroupId, Slot};
use cairn_storage_erasure::locate::{Located, Search, locate};

use super::FillError;

/// The most references that are read, and looked up on the disks, at a time.
const PAGE: u32 = 512;
/// Bounds the product of the chunks and the disks in one search.
const LOOKUPS_AT_A_TIME: usize = 1 << 14;

type Hash = [u8; 32];

/// Pages through the references of one metadata group that lie in some hash ranges.
pub struct Audit<'a> {
    client: &'a Client,
    map: &'a ClusterMap,
    group: GroupId,
    /// The ranges that are not finished, each with the caller's number for it. Disjoint, and in descending order.
    spans: Vec<(usize, RangeInclusive<Hash>)>,
    after: Option<Hash>,
}

impl<'a> Audit<'a> {
    /// `spans` must be disjoint.
    pub fn new(
        client: &'a Client,
        map: &'a ClusterMap,
        group: GroupId,
        mut spans: Vec<(usize, RangeInclusive<Hash>)>,
    ) -> Self {
        spans.sort_unstable_by(|(_, left), (_, right)| right.start().cmp(left.start()));
        Self { client, map, group, spans, after: None }
    }

    /// Skips the rest of a range.
    pub fn skip(&mut self, number: usize) {
        self.spans.retain(|(other, _)| *other != number);
    }

    /// Checks the next page. Returns the needed chunks in it that the disks which are up cannot restore, each with the
    /// number of its range, or `None` after the last page. Omits the chunks that a restore awaits.
    ///
    /// `may_return` tells for a range's number whether absent disks may have its chunks. If the awaited chunks are
    /// unknown, only those ranges are checked, so that their disks are not given up. The restore's own final check
    /// finds the losses in the others.
    pub async fn next_unreadable(
        &mut self,
        may_return: impl Fn(usize) -> bool,
    ) -> Result<Option<Vec<(usize, Hash)>>, FillError> {
        let Some(mut wanted) = self.next_page().await? else { return Ok(None) };
        let is_unreadable = |_: &ChunkId, located: &Located| located.readable_forms().is_empty();
        self.retain_located(&mut wanted, Search::Rows, is_unreadable).await;
        self.omit_awaited(&mut wanted, may_return).await?;
        // A conversion can hide a chunk from one lookup, and a stand-in disk from those in its rows.
        self.retain_located(&mut wanted, Search::Everywhere, is_unreadable).await;
        self.omit_unneeded(wanted).await.map(Some)
    }

    /// Like [`Self::next_unreadable`], but returns every chunk that is not known to be complete on the disks that are up.
    pub async fn next_incomplete(&mut self) -> Result<Option<Vec<(usize, Hash)>>, FillError> {
        let Some(mut wanted) = self.next_page().await? else { return Ok(None) };
        self.retain_located(&mut wanted, Search::Rows, |chunk, located| !is_complete(self.map, chunk, located)).await;
        self.omit_awaited(&mut wanted, |_| false).await?;
        self.omit_unneeded(wanted).await.map(Some)
    }

    async fn next_page(&mut self) -> Result<Option<Vec<(usize, Hash)>>, FillError> {
        let Some((_, first)) = self.spans.last() else { return Ok(None) };
        let query = queries::References { after: self.after.max(predecessor(*first.start())), limit: PAGE };
        let hashes = self.client.read(self.group, query).await.map_err(|error| FillError::Group(self.group, error))?;
        let Some(last) = hashes.last().copied() else { return Ok(None) };
        let mut wanted = Vec::new();
        for hash in hashes {
            while self.spans.pop_if(|(_, span)| *span.end() < hash).is_some() {}
            wanted.extend(self.spans.last().filter(|(_, span)| span.contains(&hash)).map(|(at, _)| (*at, hash)));
        }
        self.after = Some(last);
        Ok(Some(wanted))
    }

    async fn retain_located(
        &self,
        wanted: &mut Vec<(usize, Hash)>,
        search: Search,
        should_keep: impl Fn(&ChunkId, &Located) -> bool,
    ) {
        let chunks: Vec<ChunkId> = wanted.iter().map(|(_, hash)| ChunkId { group: self.group, hash: *hash }).collect();
        let mut located = Vec::new();
        for batch in chunks.chunks((LOOKUPS_AT_A_TIME / self.map.disks.len().max(1)).max(1)) {
            located.extend(locate(self.client, self.map, batch, search).await);
        }
        let mut found = chunks.iter().zip(&located);
        wanted.retain(|_| found.next().is_none_or(|(chunk, located)| should_keep(chunk, located)));
    }

    async fn omit_awaited(
        &self,
        wanted: &mut Vec<(usize, Hash)>,
        keep_if_unknown: impl Fn(usize) -> bool,
    ) -> Result<(), FillError> {
        let awaited = awaited_chunks(self.client, self.group, wanted.iter().map(|(_, hash)| *hash).collect()).await;
        match awaited.map_err(|error| FillError::Group(self.group, error))? {
            AwaitedChunks::Unknown => wanted.retain(|(at, _)| keep_if_unknown(*at)),
            awaited => wanted.retain(|(_, hash)| !awaited.contains(hash)),
        }
        Ok(())
    }

    async fn omit_unneeded(&self, wanted: Vec<(usize, Hash)>) -> Result<Vec<(usize, Hash)>, FillError> {
        let needed = self.client.needed(self.group, wanted.iter().map(|(_, hash)| *hash).collect()).await;
        let needed = needed.map_err(|error| FillError::Group(self.group, error))?;
        Ok(wanted.into_iter().zip(needed).filter_map(|(chunk, is_needed)| is_needed.then_some(chunk)).collect())
    }
}

/// Whether the chunk is readable in a form of which no slot lacks its piece. Slots that are filling, or whose disks are
/// gone or down, are exempt: the status accounts for those already.
fn is_complete(map: &ClusterMap, chunk: &ChunkId, located: &Located) -> bool {
    let is_removed = |disk| map.disk(disk).is_none_or(|entry| entry.state == DiskState::Removed);
    let is_exempt = |slot: &Slot| slot.filling || located.unreachable.contains(&slot.disk) || is_removed(slot.disk);
    located.readable_forms().into_iter().any(|form| {
        let has_piece = |slot: &Slot| located.of(form).any(|(disk, _)| *disk == slot.disk);
        let row = map.layout.table(form).map(|table| table.row_of(chunk));
        row.is_some_and(|row| row.slots.iter().all(|slot| is_exempt(slot) || has_piece(slot)))
    })
}

/// Returns the highest hash below `hash`, if there is one.
fn predecessor(mut hash: Hash) -> Option<Hash> {
    let at = hash.iter().rposition(|byte| *byte > 0)?;
    hash[at] -= 1;
    hash[at + 1..].fill(0xff);
    Some(hash)
}
