//! Fills a disk from modelled hard disks. The clock is paused, so the rates do not depend on the machine.

use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::disk_share::DiskIo;
use cairn_storage_base::types::{ErasureScheme, MAX_CHUNK_LEN};
use cairn_storage_erasure::stripe;
use futures::future::join_all;

use super::*;
use crate::RepairLimiter;
use crate::fake::{FakeRepairNode, disk_id, placement_row};
use crate::hard_disk_test::{BYTES_PER_SECOND, TimedHardDisk};

const CHUNKS: usize = 40;

/// Returns a cluster with full-length chunks on `disks`, in which disk 1 is filling.
fn filling_cluster(row: PlacementRow, scheme: Option<ErasureScheme>, disks: &[u8]) -> Arc<FakeRepairNode> {
    let node = match scheme {
        Some(scheme) => {
            FakeRepairNode::with_ranges(6, crate::fake::placement_row(&[2, 3, 4], &[], &[]), Some((scheme, row)))
        }
        None => FakeRepairNode::with_ranges(6, row, None),
    };
    let bytes = Bytes::from((0..251).collect::<Vec<u8>>().repeat(MAX_CHUNK_LEN / 250));
    for start in 0..CHUNKS {
        let data = bytes.slice(start..start + MAX_CHUNK_LEN);
        let chunk = ChunkId::from_content(GroupId(1), &data);
        let Some(scheme) = scheme else {
            disks.iter().for_each(|disk| node.store_piece(*disk, chunk, data.clone()));
            continue;
        };
        let shards = scheme.shards().zip(stripe::encode_shards(chunk, scheme, &[data]).unwrap());
        for ((shard, parts), disk) in shards.zip(1..).filter(|(_, disk)| disks.contains(disk)) {
            node.store_piece(disk, chunk.with_shard(shard), parts.concat());
        }
    }
    node
}

/// Fills disk 1 while `clients` keep each disk busy. Returns the fraction of its sequential rate that was reached.
async fn measure_fill_rate(node: &FakeRepairNode, clients: usize) -> f64 {
    let disks: Vec<_> =
        node.cluster.disks.values().map(|disk| disk.timing.get_or_init(TimedHardDisk::default)).collect();
    let client = async |number: usize| loop {
        for io in [DiskIo::Read(1 << 20), DiskIo::Read(4096), DiskIo::Write(1 << 20)] {
            disks[number % disks.len()].perform_io(io).await.unwrap();
        }
    };
    let progress = FillProgress { has_filled_note: true.into(), ..FillProgress::default() };
    let filler = RowFiller::new(node, disk_id(1), &progress);
    let started = Instant::now();
    tokio::select! {
        biased;
        _ = join_all((0..clients * disks.len()).map(client)), if clients > 0 => {}
        () = async { while filler.fill_weakest_rows(&node.client().map()).await == FillPassOutcome::Advanced {} } => {}
    }
    let stored = std::mem::take(&mut *node.disk(disk_id(1)).chunks.lock());
    assert_eq!(stored.len(), CHUNKS);
    stored.values().map(Bytes::len).sum::<usize>() as f64 / started.elapsed().as_secs_f64() / BYTES_PER_SECOND
}

#[tokio::test(start_paused = true)]
async fn copies_are_rebuilt_at_a_share_of_the_disk_that_grows_with_the_risk() {
    let node = filling_cluster(placement_row(&[1, 2, 3], &[1], &[(4, 0)]), None, &[2, 3, 4]);
    let mut rates = vec![measure_fill_rate(&node, 4).await];
    for lost in [4, 3] {
        node.cluster.down.lock().insert(disk_id(lost));
        rates.push(measure_fill_rate(&node, 4).await);
    }
    // The idle case is last, because the schedulers would charge its work to the first seconds of the next case.
    node.cluster.down.lock().clear();
    tokio::time::sleep(Duration::from_secs(2)).await;
    rates.push(measure_fill_rate(&node, 0).await);
    let expected = [0.12..0.2, 0.25..0.5, 0.5..0.8, 0.6..1.0];
    assert!(expected.iter().zip(&rates).all(|(range, rate)| range.contains(rate)), "{rates:?}");
}

#[tokio::test(start_paused = true)]
async fn shards_are_rebuilt_at_a_share_of_the_disk_unless_a_rate_caps_the_traffic() {
    let mut node = filling_cluster(
        placement_row(&[1, 2, 3, 4, 5, 6], &[1], &[]),
        Some(ErasureScheme::new(4, 2).unwrap()),
        &[2, 3, 4, 5, 6],
    );
    let idle = measure_fill_rate(&node, 0).await;
    let loaded = measure_fill_rate(&node, 4).await;
    assert!(idle >= 0.6 && (0.25..0.5).contains(&loaded), "{idle}, {loaded}");
    Arc::get_mut(&mut node).unwrap().limiter = RepairLimiter::new(1, 20_000_000);
    let traffic = 4.0 * measure_fill_rate(&node, 0).await * BYTES_PER_SECOND;
    assert!((19e6..21e6).contains(&traffic), "{traffic}");
}
