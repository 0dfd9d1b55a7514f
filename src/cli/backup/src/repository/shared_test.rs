//! Tests of metadata that backups share.

use std::fs;

use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};

use super::*;
use crate::repository::Purpose;
use crate::repository::layout::{BLOCKS, METADATA};
use crate::repository::testing::Fixture;

const GROUP: GroupId = GroupId(1);

/// One frame for each seed. Its records depend only on the seed, and its head also on its position.
fn frames(seeds: impl IntoIterator<Item = u8>) -> Vec<Vec<u8>> {
    let frame = |(position, seed): (u8, u8)| {
        let mut records = vec![0; if seed == 3 { 10 } else { MIN_BLOCK_LEN + usize::from(seed) }];
        StdRng::seed_from_u64(seed.into()).fill_bytes(&mut records);
        [&[b'B', 1, 1, 1][..], &[position; 33], &records].concat()
    };
    (0..).zip(seeds).map(frame).collect()
}

async fn back_up(fixture: &Fixture, frames: &[Vec<u8>]) -> Index {
    let time_ms = fixture.files(METADATA).len() as u64;
    let (repository, mut index) = (&fixture.repository, fixture.back_up(time_ms, &[], &[]).await);
    let mut writer = FrameWriter::new(repository, &index.name, GROUP, true);
    let parts: Vec<_> = frames.iter().flat_map(|frame| writer.push(frame).unwrap()).collect();
    let (last, series) = writer.finish().unwrap();
    for part in parts.into_iter().chain(last) {
        repository.write_part(part).await.unwrap();
    }
    index.groups[0].frames = series;
    repository.write_index(&index).await.unwrap();
    repository.index(&index.name).await.unwrap()
}

async fn read(fixture: &Fixture, index: &Index) -> Result<Vec<Vec<u8>>> {
    fixture.repository.frames(index, GROUP).map_ok(Vec::from).try_collect().await
}

#[tokio::test]
async fn an_inserted_frame_adds_its_block_and_parity_and_a_sweep_removes_exactly_those() {
    let fixture = Fixture::new().await;
    let (original, longer) = (frames(1..60), frames(0..60));
    let first = back_up(&fixture, &original).await;
    let before = fixture.files(BLOCKS);
    let second = back_up(&fixture, &longer).await;
    assert!((2..=4).contains(&(fixture.files(BLOCKS).len() - before.len())));
    assert!(read(&fixture, &second).await.unwrap() == longer);

    let lock = fixture.repository.lock(Purpose::Prune).await.unwrap();
    fixture.repository.sweep(std::slice::from_ref(&first), &[second.name], Some(&lock)).await.unwrap();
    assert_eq!(fixture.files(BLOCKS), before);
    assert!(read(&fixture, &first).await.unwrap() == original);

    // Without the list, no block is known to be unused.
    fs::remove_file(fixture.path(&fixture.files(METADATA)[0])).unwrap();
    fixture.repository.sweep(&[first], &[], Some(&lock)).await.unwrap();
    assert_eq!(fixture.files(BLOCKS), before);
}

#[tokio::test]
async fn any_one_lost_block_is_rebuilt_and_named_and_the_next_backup_replaces_it() {
    for frames in [frames(0..1), frames(0..6)] {
        let fixture = Fixture::new().await;
        let index = back_up(&fixture, &frames).await;
        for name in fixture.files(BLOCKS) {
            fs::write(fixture.path(&name), "damaged").unwrap();
            assert!(read(&fixture, &index).await.unwrap() == frames);
            assert_eq!(fixture.repository.faulty_blocks().last(), Some(&Fault::Damaged(name)));
            back_up(&fixture, &frames).await;
        }
        fs::remove_dir_all(fixture.path(BLOCKS)).unwrap();
        assert!(read(&fixture, &index).await.unwrap_err().is::<Fault>());
    }
}
