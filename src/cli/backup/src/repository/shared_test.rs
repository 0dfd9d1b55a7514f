//! Tests of metadata that backups share.

use std::fs;

use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};

use super::*;
use crate::repository::LockPurpose;
use crate::repository::layout::{BLOCKS_DIR, METADATA_DIR};
use crate::repository::testing::RepositoryFixture;

const GROUP: GroupId = GroupId(1);

/// One frame for each seed. Its records depend only on the seed, and its head also on its position.
fn frames_from_seeds(seeds: impl IntoIterator<Item = u8>) -> Vec<Vec<u8>> {
    let frame = |(position, seed): (u8, u8)| {
        let mut records = vec![0; if seed == 3 { 10 } else { MIN_BLOCK_LEN + usize::from(seed) }];
        StdRng::seed_from_u64(seed.into()).fill_bytes(&mut records);
        [&[b'B', 1, 1, 1][..], &[position; 33], &records].concat()
    };
    (0..).zip(seeds).map(frame).collect()
}

async fn back_up(fixture: &RepositoryFixture, frames: &[Vec<u8>]) -> BackupIndex {
    let time_ms = fixture.list_files(METADATA_DIR).len() as u64;
    let repository = &fixture.repository;
    let mut index = fixture.back_up(time_ms, &[], &[]).await;
    let mut writer = BackupFrameWriter::new(repository, &index.name, GROUP, true);
    let parts: Vec<_> = frames.iter().flat_map(|frame| writer.push_and_take_parts(frame).unwrap()).collect();
    let (last, series) = writer.finish().unwrap();
    for part in parts.into_iter().chain(last) {
        repository.write_part_unless_stored(part).await.unwrap();
    }
    index.groups[0].frames = series;
    repository.write_index(&index).await.unwrap();
    repository.read_index(&index.name).await.unwrap()
}

async fn read_frames(fixture: &RepositoryFixture, index: &BackupIndex) -> Result<Vec<Vec<u8>>> {
    fixture.repository.stream_frames(index, GROUP).map_ok(Vec::from).try_collect().await
}

#[tokio::test]
async fn an_inserted_frame_adds_its_block_and_parity_and_a_sweep_removes_exactly_those() {
    let fixture = RepositoryFixture::new().await;
    let original = frames_from_seeds(1..60);
    let longer = frames_from_seeds(0..60);
    let first = back_up(&fixture, &original).await;
    let before = fixture.list_files(BLOCKS_DIR);
    let second = back_up(&fixture, &longer).await;
    assert!((2..=4).contains(&(fixture.list_files(BLOCKS_DIR).len() - before.len())));
    assert!(read_frames(&fixture, &second).await.unwrap() == longer);

    let lock = fixture.repository.lock(LockPurpose::Prune).await.unwrap();
    fixture.repository.prune_or_dry_run(std::slice::from_ref(&first), &[second.name], Some(&lock)).await.unwrap();
    assert_eq!(fixture.list_files(BLOCKS_DIR), before);
    assert!(read_frames(&fixture, &first).await.unwrap() == original);

    // Without the list, no block is known to be unused.
    fs::remove_file(fixture.path(&fixture.list_files(METADATA_DIR)[0])).unwrap();
    fixture.repository.prune_or_dry_run(&[first], &[], Some(&lock)).await.unwrap();
    assert_eq!(fixture.list_files(BLOCKS_DIR), before);
}

#[tokio::test]
async fn any_one_lost_block_is_rebuilt_and_named_and_the_next_backup_replaces_it() {
    for frames in [frames_from_seeds(0..1), frames_from_seeds(0..6)] {
        let fixture = RepositoryFixture::new().await;
        let index = back_up(&fixture, &frames).await;
        for name in fixture.list_files(BLOCKS_DIR) {
            fs::write(fixture.path(&name), "damaged").unwrap();
            assert!(read_frames(&fixture, &index).await.unwrap() == frames);
            assert_eq!(fixture.repository.faulty_blocks().last(), Some(&RepositoryFault::Damaged(name)));
            back_up(&fixture, &frames).await;
        }
        fs::remove_dir_all(fixture.path(BLOCKS_DIR)).unwrap();
        assert!(read_frames(&fixture, &index).await.unwrap_err().is::<RepositoryFault>());
    }
}
