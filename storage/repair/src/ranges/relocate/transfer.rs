//! Moves the bytes of one chunk: reads it, encodes it, stores its missing pieces, and checks that new shards decode.

use bytes::Bytes;
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_api::status::PieceStat;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, ShardTable, StorageForm};
use cairn_storage_erasure::locate::{
    LocatedPieces, SearchScope, query_disks_for_pieces, read_and_decode_stripe, read_verified_chunk,
    read_verified_piece, run_blocking,
};
use cairn_storage_erasure::stripe;
use futures::future::join_all;

use super::decide::PieceLocation;

/// Why missing pieces were not stored.
#[derive(Debug)]
pub enum TransferError {
    /// Too few pieces could be read. Holds the pieces that a search of all disks found.
    Unreadable(LocatedPieces),
    Disk(DiskError),
}

impl From<DiskError> for TransferError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

pub struct ChunkTransfer<'a> {
    pub client: &'a Client,
    pub map: &'a ClusterMap,
    /// This disk, and its piece of the chunk.
    pub disk: DiskId,
    pub piece: PieceStat,
}

impl ChunkTransfer<'_> {
    /// Stores the `missing` pieces, which are all of one form, and adds them to `located`.
    pub async fn store_missing(
        &self,
        missing: &[PieceLocation],
        located: &mut LocatedPieces,
    ) -> Result<(), TransferError> {
        if missing.is_empty() {
            return Ok(());
        }
        let mut puts = Vec::new();
        let contents = self.build_missing_pieces(missing, located).await?;
        for ((disk, id), data) in missing.iter().copied().zip(contents) {
            let piece = PieceStat { id, len: total_len(&data), ..self.piece };
            puts.push(async move {
                let disk_down = || DiskError::Unavailable("the disk is down".to_owned());
                self.client.repair_service(disk).ok_or_else(disk_down)?.put(id, data).await?;
                metrics::counter!("cairn_moved_bytes_total").increment(piece.len.into());
                Ok::<_, DiskError>((disk, piece))
            });
        }
        for stored in join_all(puts).await {
            located.pieces.push(stored?);
        }
        Ok(())
    }

    /// Returns the verified bytes of each missing piece.
    async fn build_missing_pieces(
        &self,
        missing: &[PieceLocation],
        located: &LocatedPieces,
    ) -> Result<Vec<Vec<Bytes>>, TransferError> {
        if missing.iter().all(|(_, id)| *id == self.piece.id)
            && let Ok(data) = read_verified_piece(self.client, self.disk, &self.piece).await
        {
            return Ok(vec![data; missing.len()]);
        }
        let chunk = self.piece.id.chunk_id();
        let data = self.read_whole_chunk(located).await?;
        let Some(scheme) = missing.first().and_then(|(_, id)| id.shard()).map(|shard| shard.scheme()) else {
            return Ok(vec![data; missing.len()]);
        };
        let refusal = |reason: String| TransferError::Disk(DiskError::Refused(reason));
        if !scheme.is_long_enough_to_shard(total_len(&data)) {
            return Err(refusal(format!("the chunk is too short for {scheme}")));
        }
        let shards = run_blocking(move || stripe::encode_shards(chunk, scheme, &data)).await?;
        let shards = shards.map_err(|error| refusal(error.to_string()))?;
        let shard = |id: &ChunkId| shards.get(id.shard()?.index()).cloned();
        let contents: Option<Vec<_>> = missing.iter().map(|(_, id)| shard(id)).collect();
        contents.ok_or_else(|| refusal("the codec returned too few shards".to_owned()))
    }

    /// Reads the whole chunk: from this disk and the disks of its rows, or else from any disk.
    async fn read_whole_chunk(&self, located: &LocatedPieces) -> Result<Vec<Bytes>, TransferError> {
        let chunk = self.piece.id.chunk_id();
        let mut nearby = located.clone();
        nearby.pieces.retain(|(disk, piece)| (*disk, piece.id) != (self.disk, self.piece.id));
        nearby.pieces.insert(0, (self.disk, self.piece));
        if let result @ (Ok(_) | Err(DiskError::Busy)) = read_verified_chunk(self.client, chunk, &nearby).await {
            return Ok(result?);
        }
        let mut map = self.map.clone();
        // Search for the shards of a forgotten scheme too. A search of all disks ignores the table's rows.
        if let (StorageForm::Shards(scheme), Some(table)) = (self.piece.id.form(), map.layout.copies.clone())
            && map.layout.table(StorageForm::Shards(scheme)).is_none()
        {
            map.layout.retiring.push(ShardTable { scheme, table });
        }
        let everywhere = query_disks_for_pieces(self.client, &map, &[chunk], SearchScope::Everywhere)
            .await
            .pop()
            .unwrap_or_default();
        match read_verified_chunk(self.client, chunk, &everywhere).await {
            Ok(data) => Ok(data),
            Err(error @ (DiskError::Busy | DiskError::Unavailable(_))) => Err(error.into()),
            Err(_) => Err(TransferError::Unreadable(everywhere)),
        }
    }

    /// If `target` is a stripe, checks that it decodes to the chunk through each of its parity shards.
    pub async fn verify_parity_decodes(
        &self,
        target: &[PieceLocation],
        located: &LocatedPieces,
    ) -> Result<(), DiskError> {
        let Some(scheme) = target.first().and_then(|(_, id)| id.shard()).map(|shard| shard.scheme()) else {
            return Ok(());
        };
        let locate_shard = |(disk, id): &PieceLocation| Some((*disk, *located.piece_on(*disk, *id)?));
        let shards: Vec<_> = target.iter().map(locate_shard).collect::<Option<_>>().ok_or(DiskError::NotFound)?;
        // Each trial gets exactly k shards, so that it cannot fall back to the data shards.
        for end in (scheme.data_shards() + 1..=scheme.width()).rev().step_by(scheme.data_shards()) {
            let trial = shards.get(end - scheme.data_shards()..end).ok_or(DiskError::NotFound)?.to_vec();
            read_and_decode_stripe(self.client, self.piece.id.chunk_id(), scheme, trial).await?;
        }
        Ok(())
    }
}

fn total_len(data: &[Bytes]) -> u32 {
    data.iter().map(Bytes::len).sum::<usize>() as u32
}
