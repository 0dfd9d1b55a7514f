//! Fills a disk from modelled hard disks. The clock is paused, so the rates do not depend on the machine.

use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::disk_share::Io;
use cairn_storage_base::types::{MAX_CHUNK_LEN, Scheme};
use cairn_storage_erasure::stripe;
use futures::future::join_all;

use super::*;
use crate::Pace;
use crate::fake::{Fake, disk_id, row};
use crate::hard_disk_test::{BYTES_PER_SECOND, HardDisk};

const CHUNKS: usize = 40;

/// Returns a cluster with full-length chunks on `disks`, in which disk 1 is filling.
fn cluster(row: Row, scheme: Option<Scheme>, disks: &[u8]) -> Arc<Fake> {
    let world = match scheme {
        Some(scheme) => Fake::with_ranges(6, crate::fake::row(&[2, 3, 4], &[], &[]), Some((scheme, row))),
        None => Fake::with_ranges(6, row, None),
    };
    let bytes = Bytes::from((0..251).collect::<Vec<u8>>().repeat(MAX_CHUNK_LEN / 250));
    for start in 0..CHUNKS {
        let data = bytes.slice(start..start + MAX_CHUNK_LEN);
        let chunk = ChunkId::of(GroupId(1), &data);
        let Some(scheme) = scheme else {
            disks.iter().for_each(|disk| world.store(*disk, chunk, data.clone()));
            continue;
        };
        let shards = scheme.shards().zip(stripe::encode(chunk, scheme, &[data]).unwrap());
        for ((shard, parts), disk) in shards.zip(1..).filter(|(_, disk)| disks.contains(disk)) {
            world.store(disk, chunk.with_shard(shard), parts.concat());
        }
    }
    world
}

/// Fills disk 1 while `clients` keep each disk busy. Returns the fraction of its sequential rate that was reached.
async fn fill(world: &Fake, clients: usize) -> f64 {
    let disks: Vec<_> = world.cluster.disks.values().map(|disk| disk.timing.get_or_init(HardDisk::default)).collect();
    let client = async |number: usize| loop {
        for io in [Io::Read(1 << 20), Io::Read(4096), Io::Write(1 << 20)] {
            disks[number % disks.len()].perform(io).await.unwrap();
        }
    };
    let progress = Progress { has_note: true.into(), ..Progress::default() };
    let (filler, started) = (Filler::new(world, disk_id(1), &progress), Instant::now());
    tokio::select! {
        biased;
        _ = join_all((0..clients * disks.len()).map(client)), if clients > 0 => {}
        () = async { while filler.pass(&world.client().map()).await == Outcome::Advanced {} } => {}
    }
    let stored = std::mem::take(&mut *world.disk(disk_id(1)).chunks.lock());
    assert_eq!(stored.len(), CHUNKS);
    stored.values().map(Bytes::len).sum::<usize>() as f64 / started.elapsed().as_secs_f64() / BYTES_PER_SECOND
}

#[tokio::test(start_paused = true)]
async fn copies_are_rebuilt_at_a_share_of_the_disk_that_grows_with_the_risk() {
    let world = cluster(row(&[1, 2, 3], &[1], &[(4, 0)]), None, &[2, 3, 4]);
    let mut rates = vec![fill(&world, 4).await];
    for lost in [4, 3] {
        world.cluster.down.lock().insert(disk_id(lost));
        rates.push(fill(&world, 4).await);
    }
    // The idle case is last, because the schedulers would charge its work to the first seconds of the next case.
    world.cluster.down.lock().clear();
    tokio::time::sleep(Duration::from_secs(2)).await;
    rates.push(fill(&world, 0).await);
    let expected = [0.12..0.2, 0.25..0.5, 0.5..0.8, 0.6..1.0];
    assert!(expected.iter().zip(&rates).all(|(range, rate)| range.contains(rate)), "{rates:?}");
}

#[tokio::test(start_paused = true)]
async fn shards_are_rebuilt_at_a_share_of_the_disk_unless_a_rate_caps_the_traffic() {
    let mut world = cluster(row(&[1, 2, 3, 4, 5, 6], &[1], &[]), Some(Scheme::new(4, 2).unwrap()), &[2, 3, 4, 5, 6]);
    let (idle, loaded) = (fill(&world, 0).await, fill(&world, 4).await);
    assert!(idle >= 0.6 && (0.25..0.5).contains(&loaded), "{idle}, {loaded}");
    Arc::get_mut(&mut world).unwrap().pace = Pace::new(1, 20_000_000);
    let traffic = 4.0 * fill(&world, 0).await * BYTES_PER_SECOND;
    assert!((19e6..21e6).contains(&traffic), "{traffic}");
}
