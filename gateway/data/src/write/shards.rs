//! Erasure-codes one chunk and writes its shards. Shards go only to their slots, so this gives up early where copies
//! would use a stand-in, and the caller then writes copies.

use bytes::Bytes;
use cairn_storage_base::shard::shard_payload_len;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskEntry, DiskId, ErasureScheme, StorageForm};
use cairn_storage_erasure::locate::run_blocking;
use cairn_storage_erasure::stripe::{ParityBuffer, encode_shards_into};
use tokio::time::{Instant, timeout};

use super::ChunkSender;
use super::puts::{PiecePuts, SLOW_DISK_POLL_INTERVAL};
use crate::pool::{UploadBlock, UploadBufferReservation};
use crate::quorum::{Durability, WriteQuorum};

/// Shards are given up once the missing ones are this many times as late as a copy that gets a stand-in. Copies cost
/// more than a stand-in does, and must be converted afterwards.
const LATE_FACTOR: u32 = 4;

/// A parity shard's payload in blocks of the upload pool.
struct PooledParity {
    memory: Option<UploadBufferReservation>,
    blocks: Vec<UploadBlock>,
}

impl ParityBuffer for PooledParity {
    fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if let Some(block) = self.blocks.last_mut().filter(|block| !block.is_full()) {
                bytes = &bytes[block.append(bytes)..];
            } else if let Some(block) = self.memory.as_mut().and_then(|memory| memory.allocate_block(false)) {
                self.blocks.push(block);
            } else {
                // The encoder reports the short payload.
                return;
            }
        }
    }

    fn finish(self) -> Vec<Bytes> {
        self.blocks.into_iter().map(UploadBlock::freeze).collect()
    }
}

impl ChunkSender {
    /// Writes the chunk of `len` stored bytes until a quorum of slots has its shards, and returns the puts, of which
    /// some may still be in flight. Returns `None` if the slots cannot form a quorum, or not in time.
    pub(super) async fn encode_and_write_shard_quorum(
        &self,
        map: &ClusterMap,
        id: ChunkId,
        data: &[Bytes],
        len: u32,
        scheme: ErasureScheme,
        mut parity: UploadBufferReservation,
    ) -> Option<PiecePuts> {
        let quorum = WriteQuorum::for_form(map, StorageForm::Shards(scheme));
        let slots = &map.layout.table(StorageForm::Shards(scheme))?.row_of(&id).slots;
        let is_usable = |disk| map.disk(disk).is_some_and(DiskEntry::accepts_chunks) && self.client.is_up(disk);
        let disks: Vec<Option<DiskId>> =
            slots.iter().take(scheme.width()).map(|slot| is_usable(slot.disk).then_some(slot.disk)).collect();
        let responsive_disks: Vec<DiskId> =
            disks.iter().flatten().copied().filter(|disk| !self.slow_disks.is_slow(*disk)).collect();
        if quorum.durability(&responsive_disks) != Durability::Sufficient {
            return None;
        }
        // The reservation is too small only if the scheme has changed since.
        let mut memory = parity.split(scheme.parity_shards() * shard_payload_len(scheme, len) as usize)?;
        drop(parity);
        let data = data.to_vec();
        let allocate = move |len| PooledParity { memory: memory.split(len), blocks: Vec::new() };
        let encoded = run_blocking(move || encode_shards_into(id, scheme, &data, allocate)).await.ok()?;
        let shards =
            encoded.inspect_err(|error| tracing::error!(chunk = %id, %error, "failed to encode a chunk")).ok()?;

        let mut puts = PiecePuts::new(self.client.clone());
        let pieces = scheme.shards().zip(shards).zip(disks);
        let pieces = pieces.filter_map(|((shard, bytes), disk)| Some((disk?, id.with_shard(shard), bytes)));
        let (for_full_disks, mut others): (Vec<_>, Vec<_>) =
            pieces.partition(|(disk, ..)| self.full_disks.lock().contains(disk));
        let other_disks: Vec<DiskId> = others.iter().map(|(disk, ..)| *disk).collect();
        if for_full_disks.is_empty() || quorum.durability(&other_disks) == Durability::Sufficient {
            others.extend(for_full_disks);
        } else {
            // The shards of a failed attempt would stay beside the copies, so try the disks that may be full first.
            for_full_disks.into_iter().for_each(|(disk, id, bytes)| puts.start_put(disk, id, bytes, self.disk_timeout));
            let _ =
                timeout(self.late_after * LATE_FACTOR, async { while puts.await_and_record_next_put().await {} }).await;
            let acknowledged = puts.acknowledged_disks();
            self.full_disks.lock().retain(|disk| !acknowledged.contains(disk));
            if quorum.durability(&[acknowledged, other_disks].concat()) != Durability::Sufficient {
                return None;
            }
        }
        others.into_iter().for_each(|(disk, id, bytes)| puts.start_put(disk, id, bytes, self.disk_timeout));
        let mut last_response = Instant::now();
        loop {
            let acknowledged = puts.acknowledged_disks();
            if quorum.durability(&acknowledged) == Durability::Sufficient {
                return Some(puts);
            }
            if quorum.durability(&puts.acked_and_expected_disks(|disk| self.client.is_up(disk)))
                != Durability::Sufficient
            {
                self.full_disks.lock().extend(&puts.full_disks);
                return None;
            }
            // If all disks are slow, copies would be slower still.
            if !acknowledged.is_empty() && last_response.elapsed() >= self.late_after * LATE_FACTOR {
                self.slow_disks.record_slow(&puts.pending_disks);
                return None;
            }
            if timeout(SLOW_DISK_POLL_INTERVAL, puts.await_and_record_next_put()).await.is_ok() {
                last_response = Instant::now();
            }
        }
    }
}
