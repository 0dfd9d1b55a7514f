//! Moves the bytes of one chunk: reads it, encodes it, stores its missing pieces, and checks that new shards decode.

use bytes::Bytes;
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_api::status::PieceInfo;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Form, ShardTable};
use cairn_storage_erasure::locate::{Located, Search, locate, off_thread, read_chunk, read_piece, read_stripe};
use cairn_storage_erasure::stripe;
use futures::future::join_all;

use super::decide::Place;

/// Why missing pieces were not stored.
#[derive(Debug)]
pub enum Failure {
    /// Too few pieces could be read. Holds the pieces that a search of all disks found.
    Unreadable(Located),
    Disk(DiskError),
}

impl From<DiskError> for Failure {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

pub struct Transfer<'a> {
    pub client: &'a Client,
    pub map: &'a ClusterMap,
    /// This disk, and its piece of the chunk.
    pub disk: DiskId,
    pub piece: PieceInfo,
}

impl Transfer<'_> {
    /// Stores the `missing` pieces, which are all of one form, and adds them to `located`.
    pub async fn store(&self, missing: &[Place], located: &mut Located) -> Result<(), Failure> {
        if missing.is_empty() {
            return Ok(());
        }
        let mut puts = Vec::new();
        let contents = self.contents(missing, located).await?;
        for ((disk, id), data) in missing.iter().copied().zip(contents) {
            let piece = PieceInfo { id, len: len_of(&data), ..self.piece };
            puts.push(async move {
                let down = || DiskError::Unavailable("the disk is down".to_owned());
                self.client.repair_disk(disk).ok_or_else(down)?.put(id, data).await?;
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
    async fn contents(&self, missing: &[Place], located: &Located) -> Result<Vec<Vec<Bytes>>, Failure> {
        if missing.iter().all(|(_, id)| *id == self.piece.id)
            && let Ok(data) = read_piece(self.client, self.disk, &self.piece).await
        {
            return Ok(vec![data; missing.len()]);
        }
        let (chunk, data) = (self.piece.id.chunk(), self.read(located).await?);
        let Some(scheme) = missing.first().and_then(|(_, id)| id.shard()).map(|shard| shard.scheme()) else {
            return Ok(vec![data; missing.len()]);
        };
        let refused = |why: String| Failure::Disk(DiskError::Refused(why));
        if !scheme.applies_to(len_of(&data)) {
            return Err(refused(format!("the chunk is too short for {scheme}")));
        }
        let shards = off_thread(move || stripe::encode(chunk, scheme, &data)).await?;
        let shards = shards.map_err(|error| refused(error.to_string()))?;
        let shard = |id: &ChunkId| shards.get(id.shard()?.index()).cloned();
        let contents: Option<Vec<_>> = missing.iter().map(|(_, id)| shard(id)).collect();
        contents.ok_or_else(|| refused("the codec returned too few shards".to_owned()))
    }

    /// Reads the whole chunk: from this disk and the disks of its rows, or else from any disk.
    async fn read(&self, located: &Located) -> Result<Vec<Bytes>, Failure> {
        let chunk = self.piece.id.chunk();
        let mut near = located.clone();
        near.pieces.retain(|(disk, piece)| (*disk, piece.id) != (self.disk, self.piece.id));
        near.pieces.insert(0, (self.disk, self.piece));
        if let result @ (Ok(_) | Err(DiskError::Busy)) = read_chunk(self.client, chunk, &near).await {
            return Ok(result?);
        }
        let mut map = self.map.clone();
        // Search for the shards of a forgotten scheme too. A search of all disks ignores the table's rows.
        if let (Form::Shards(scheme), Some(table)) = (self.piece.id.form(), map.layout.copies.clone())
            && map.layout.table(Form::Shards(scheme)).is_none()
        {
            map.layout.retiring.push(ShardTable { scheme, table });
        }
        let all = locate(self.client, &map, &[chunk], Search::Everywhere).await.pop().unwrap_or_default();
        match read_chunk(self.client, chunk, &all).await {
            Ok(data) => Ok(data),
            Err(error @ (DiskError::Busy | DiskError::Unavailable(_))) => Err(error.into()),
            Err(_) => Err(Failure::Unreadable(all)),
        }
    }

    /// If `target` is a stripe, checks that it decodes to the chunk through each of its parity shards.
    pub async fn decode_on_trial(&self, target: &[Place], located: &Located) -> Result<(), DiskError> {
        let Some(scheme) = target.first().and_then(|(_, id)| id.shard()).map(|shard| shard.scheme()) else {
            return Ok(());
        };
        let found = |(disk, id): &Place| Some((*disk, *located.on(*disk, *id)?));
        let shards: Vec<_> = target.iter().map(found).collect::<Option<_>>().ok_or(DiskError::NotFound)?;
        // Each trial gets exactly k shards, so that it cannot fall back to the data shards.
        for end in (scheme.data() + 1..=scheme.width()).rev().step_by(scheme.data()) {
            let trial = shards.get(end - scheme.data()..end).ok_or(DiskError::NotFound)?.to_vec();
            read_stripe(self.client, self.piece.id.chunk(), scheme, trial).await?;
        }
        Ok(())
    }
}

fn len_of(data: &[Bytes]) -> u32 {
    data.iter().map(Bytes::len).sum::<usize>() as u32
}
