//! Corrupt copies and lost segment files in a real store.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::GroupId;

use super::*;
use crate::format::{FIRST_RECORD_OFFSET, record_len};
use crate::sim::{self, SimDisk, SimDiskFaults};
use crate::{ChunkStore, ChunkStoreOptions, maintenance, segment_path};

const LEN: u32 = 3 * CHECKSUM_BLOCK_LEN as u32;

fn chunk(seed: u8) -> (ChunkId, Vec<Bytes>) {
    let mut data = vec![0; LEN as usize];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut data);
    (ChunkId::from_content(GroupId(1), &data), vec![data.into()])
}

/// A store whose first segment holds chunks 0 and 1.
struct DamageFixture {
    store: Arc<ChunkStore>,
    dir: tempfile::TempDir,
}

impl DamageFixture {
    async fn new() -> Self {
        let fixture = Self::open(sim::tempdir());
        fixture.put(0).await;
        fixture.put(1).await;
        fixture
    }

    fn open(dir: tempfile::TempDir) -> Self {
        Self {
            store: ChunkStore::open(dir.path(), ChunkStoreOptions { reserve_bytes: 0, ..ChunkStoreOptions::default() })
                .unwrap(),
            dir,
        }
    }

    /// Stops without a checkpoint, as a kill does, and starts again after `while_stopped`.
    async fn restart(self, while_stopped: impl FnOnce(&Self)) -> Self {
        self.store.stop_threads().await;
        while_stopped(&self);
        drop(self.store);
        Self::open(self.dir)
    }

    async fn put(&self, seed: u8) {
        let (id, data) = chunk(seed);
        self.store.put(id, data).await.unwrap();
    }

    fn segment_path(&self) -> PathBuf {
        segment_path(self.dir.path(), 1)
    }

    fn file(&self) -> File {
        File::options().read(true).write(true).open(self.segment_path()).unwrap()
    }

    fn flip_byte(&self, offset: u64) {
        let mut byte = [0];
        self.file().read_exact_at(&mut byte, offset).unwrap();
        self.file().write_all_at(&[byte[0] ^ 1], offset).unwrap();
    }

    fn damage(&self, seed: u8) -> Option<CopyDamage> {
        self.store.stat_with_damage(&chunk(seed).0).unwrap().unwrap().1
    }

    /// For each block of the chunk, whether it is served.
    async fn served_blocks(&self, seed: u8) -> Vec<bool> {
        let (id, data) = chunk(seed);
        let mut served = Vec::new();
        for start in (0..LEN).step_by(CHECKSUM_BLOCK_LEN) {
            let read = self.store.get(id, start..start + CHECKSUM_BLOCK_LEN as u32).await;
            served.push(
                read.inspect(|read| assert!(read.concat() == data[0][start as usize..][..CHECKSUM_BLOCK_LEN])).is_ok(),
            );
        }
        served
    }
}

/// The offset of a block of chunk 0 or 1 in the first segment.
fn block_offset(seed: u64, number: u64) -> u64 {
    FIRST_RECORD_OFFSET + seed * record_len(LEN) + record_header_len(LEN) as u64 + number * CHECKSUM_BLOCK_LEN as u64
}

#[tokio::test]
async fn a_corrupt_copy_serves_its_good_blocks_and_does_not_count_until_it_is_replaced() {
    let fixture = DamageFixture::new().await;
    let id = chunk(0).0;
    fixture.flip_byte(block_offset(0, 1) + 5);
    let before = fs::read(fixture.segment_path()).unwrap();
    assert!(matches!(fixture.store.verify_without_repair(id).await, Err(DiskError::Corrupt)));
    assert!(matches!(fixture.store.verify(id).await, Err(DiskError::Corrupt)));
    maintenance::reclaim_space(&fixture.store.shared).unwrap();
    assert!(fs::read(fixture.segment_path()).unwrap() == before);
    assert_eq!(fixture.served_blocks(0).await, [true, false, true]);
    assert_eq!(fixture.damage(0), Some(CopyDamage { bad_blocks: 0b010, lost_segment: None }));

    fixture.flip_byte(block_offset(0, 2));
    assert_eq!(fixture.served_blocks(0).await, [true, false, false]);
    assert_eq!(fixture.damage(0).unwrap().bad_blocks, 0b110);

    fixture.store.mark_garbage(vec![id]).await.unwrap();
    assert_eq!(fixture.store.touch(vec![id, chunk(1).0]).await.unwrap(), [false, true]);
    assert!(!fixture.store.delete_if_marked_past_grace(id, 0).await.unwrap(), "the touch keeps it");
    assert_eq!(fixture.store.corrupt_copies(9), (1, vec![id]));

    fixture.put(0).await;
    assert_eq!((fixture.served_blocks(0).await, fixture.damage(0)), (vec![true; 3], None));
    assert_eq!((fixture.store.corrupt_copies(9).0, fixture.store.usage().chunks), (0, 2));
}

#[tokio::test]
async fn a_copy_that_verifies_again_counts_again() {
    let fixture = DamageFixture::new().await;
    let id = chunk(0).0;
    fixture.flip_byte(block_offset(0, 0));
    assert_eq!(fixture.served_blocks(0).await, [false, true, true]);
    fixture.flip_byte(block_offset(0, 0));
    fixture.store.verify_without_repair(id).await.unwrap();
    assert_eq!(fixture.store.touch(vec![id]).await.unwrap(), [true]);
}

#[tokio::test]
async fn inspecting_a_damaged_record_header_writes_nothing() {
    let fixture = DamageFixture::new().await;
    let id = chunk(0).0;
    fixture.flip_byte(FIRST_RECORD_OFFSET + 20);
    let before = fs::read(fixture.segment_path()).unwrap();
    assert!(matches!(fixture.store.verify_without_repair(id).await, Err(DiskError::Corrupt)));
    assert!(fs::read(fixture.segment_path()).unwrap() == before);
    assert_eq!((fixture.served_blocks(0).await, fixture.damage(0).unwrap().bad_blocks), (vec![true; 3], 0));
    fixture.put(0).await;
    fixture.store.verify_without_repair(id).await.unwrap();
}

#[tokio::test]
async fn wrong_bytes_with_valid_checksums_stay_unserved_after_a_restart_and_a_put_replaces_them() {
    let fixture = DamageFixture::new().await;
    for seed in [2, 3] {
        fixture.store.put(chunk(seed).0, chunk(9).1).await.unwrap();
    }
    assert!(matches!(fixture.store.verify_without_repair(chunk(2).0).await, Err(DiskError::Corrupt)));
    let fixture = fixture.restart(|_| ()).await;
    assert_eq!(fixture.served_blocks(2).await, [false; 3]);
    for seed in [2, 3] {
        fixture.put(seed).await;
        assert_eq!(fixture.served_blocks(seed).await, [true; 3]);
    }
}

#[tokio::test]
async fn a_rebuilt_index_keeps_a_record_with_a_flipped_bit() {
    let fixture = DamageFixture::new().await;
    fixture.flip_byte(block_offset(0, 1));
    let DamageFixture { store, dir } = fixture;
    store.close().await.unwrap();
    drop(store);
    fs::remove_dir_all(dir.path().join("chunks/index")).unwrap();
    let fixture = DamageFixture::open(dir);
    assert_eq!(fixture.damage(0), Some(CopyDamage { bad_blocks: 0b010, lost_segment: None }));
    assert_eq!(fixture.served_blocks(0).await, [true, false, true]);
}

#[tokio::test]
async fn no_put_relies_on_a_deleted_segment() {
    let fixture = DamageFixture::new().await;
    fs::remove_file(fixture.segment_path()).unwrap();
    fixture.put(2).await;
    fixture.put(0).await;
    assert_eq!(fixture.store.lost_segments().list(9), [1]);
    assert_eq!(fixture.store.touch(vec![chunk(1).0]).await.unwrap(), [false]);
    assert!(fixture.store.verify(chunk(1).0).await.is_err());
    assert_eq!(fixture.served_blocks(1).await, [true; 3], "the file is still open");

    let fixture = fixture.restart(|_| ()).await;
    assert_eq!([fixture.served_blocks(0).await, fixture.served_blocks(2).await], [[true; 3]; 2]);
    assert!(fixture.damage(1).unwrap().is_gone(LEN) && fixture.store.lost_segments().needs_scan());
    assert!(matches!(fixture.store.get(chunk(1).0, 0..1).await, Err(DiskError::NotFound)));
}

#[tokio::test]
async fn the_number_of_a_deleted_segment_is_not_reused_and_the_file_can_be_put_back() {
    let fixture = DamageFixture::new().await;
    let saved = fs::read(fixture.segment_path()).unwrap();
    let fixture = fixture.restart(|fixture| fs::remove_file(fixture.segment_path()).unwrap()).await;
    fixture.put(2).await;
    assert!(!fixture.segment_path().exists());
    fs::write(fixture.segment_path(), saved).unwrap();
    maintenance::detect_lost_segment_files(&fixture.store.shared, 0, 9);
    assert_eq!((fixture.damage(0), fixture.served_blocks(0).await), (None, vec![true; 3]));
}

#[tokio::test]
async fn a_truncated_segment_keeps_what_precedes_the_cut_and_takes_no_more_records() {
    let fixture = DamageFixture::new().await;
    let cut = block_offset(0, 2) + 1;
    fixture.file().set_len(cut).unwrap();
    fixture.put(2).await;
    let check = async |fixture: &DamageFixture| {
        assert_eq!(fs::metadata(fixture.segment_path()).unwrap().len(), cut);
        assert_eq!(fixture.damage(0), Some(CopyDamage { bad_blocks: 0b100, lost_segment: Some(1) }));
        assert!(fixture.damage(1).unwrap().is_gone(LEN));
        assert_eq!([fixture.served_blocks(0).await, fixture.served_blocks(2).await], [[true, true, false], [true; 3]]);
    };
    check(&fixture).await;
    assert!(fixture.store.lost_segments().needs_scan());
    check(&fixture.restart(|_| ()).await).await;
}

#[test]
fn a_loss_during_a_scan_needs_another_scan() {
    let lost = LostSegments::default();
    lost.record_loss(1);
    let loss_count = lost.loss_count();
    lost.record_loss(2);
    lost.finish_scan(loss_count, &BTreeSet::from([3]));
    assert_eq!((lost.needs_scan(), lost.list(9)), (true, vec![2, 3]));
    lost.finish_scan(lost.loss_count(), &BTreeSet::new());
    assert_eq!((lost.needs_scan(), lost.list(9)), (false, vec![]));
}

#[tokio::test]
async fn without_holes_only_removed_segments_count_as_freed() {
    let dir = sim::tempdir();
    let disk = SimDisk::new(1);
    disk.set_faults(SimDiskFaults { no_holes: true, ..SimDiskFaults::default() });
    let segment_len = FIRST_RECORD_OFFSET + 2 * record_len(LEN);
    let options = ChunkStoreOptions {
        reserve_bytes: 0,
        segment_len,
        segments: Some(Arc::new(disk)),
        ..ChunkStoreOptions::default()
    };
    let fixture = DamageFixture { store: ChunkStore::open(dir.path(), options).unwrap(), dir };
    for seed in 0..3 {
        fixture.put(seed).await;
    }
    // So that the keeper's thread does not remove the segment at the same time.
    fixture.store.shared.maintenance.signal_stop();
    for (seed, freed) in [(0, 0), (1, segment_len)] {
        fixture.store.mark_garbage(vec![chunk(seed).0]).await.unwrap();
        assert!(fixture.store.delete_if_marked_past_grace(chunk(seed).0, 0).await.unwrap());
        maintenance::reclaim_space(&fixture.store.shared).unwrap();
        assert_eq!((fixture.store.can_punch_holes(), fixture.store.removed_bytes()), (false, freed));
    }
}
