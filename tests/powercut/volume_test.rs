//! Tests what the volume keeps and loses.

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::powercut::file::IoMode::{Buffered, Direct};
use crate::powercut::file::PAGE_LEN;

const NAME: &str = "a";

fn file(volume: &mut MemoryVolume) -> u64 {
    volume.create(ROOT_INODE, OsStr::new(NAME), 0o600, false).unwrap()
}

/// Returns every state of the file seen after many random power cuts: its bytes, or `None` if it is gone.
fn states_after_power_cuts(volume: &MemoryVolume) -> BTreeSet<Option<Vec<u8>>> {
    let state_for_seed = |seed| {
        let after = volume.clone().cut_power(&mut StdRng::seed_from_u64(seed));
        let inode = after.lookup(ROOT_INODE, OsStr::new(NAME)).ok()?;
        Some(after.read(inode, 0, u64::MAX, Buffered).unwrap())
    };
    (0..400).map(state_for_seed).collect()
}

#[test]
fn synced_data_survives_every_power_cut() {
    let mut volume = MemoryVolume::default();
    let inode = file(&mut volume);
    volume.write(inode, 10, &[7; 9000], Buffered).unwrap();
    volume.sync_file(inode).unwrap();
    let contents = [vec![0; 10], vec![7; 9000]].concat();
    assert_eq!(
        states_after_power_cuts(&volume),
        BTreeSet::from([None, Some(contents.clone())]),
        "its name is not synced yet"
    );
    volume.sync_directory(ROOT_INODE).unwrap();
    assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([Some(contents)]));
}

#[test]
fn punched_and_preallocated_pages_are_holes() {
    let mut volume = MemoryVolume::default();
    let inode = file(&mut volume);
    let len = 3 * PAGE_LEN + 10;
    volume.allocate(inode, 0..8 * PAGE_LEN).unwrap();
    volume.write(inode, PAGE_LEN, &vec![7; (len - PAGE_LEN) as usize], Buffered).unwrap();
    volume.punch_hole(inode, 2 * PAGE_LEN..3 * PAGE_LEN).unwrap();
    let file = volume.file(inode).unwrap();
    let offsets = [5, PAGE_LEN + 5, 2 * PAGE_LEN + 5, 3 * PAGE_LEN + 5];
    assert_eq!(offsets.map(|at| file.find_data(at).unwrap()), [PAGE_LEN, offsets[1], 3 * PAGE_LEN, offsets[3]]);
    assert_eq!(offsets.map(|at| file.find_hole(at).unwrap()), [5, 2 * PAGE_LEN, offsets[2], len]);
    assert_eq!((file.find_data(len), file.find_hole(len)), (None, None));
}

#[test]
fn unsynced_pages_survive_or_are_lost_independently() {
    let mut volume = MemoryVolume::default();
    let inode = file(&mut volume);
    volume.sync_directory(ROOT_INODE).unwrap();
    volume.write(inode, 0, &[7; 2 * PAGE_LEN as usize], Buffered).unwrap();
    let page = |byte| vec![byte; PAGE_LEN as usize];
    let all = [(0, 0), (0, 7), (7, 0), (7, 7)].map(|(one, two)| Some([page(one), page(two)].concat()));
    assert_eq!(states_after_power_cuts(&volume), all.into_iter().chain([Some(Vec::new())]).collect());
}

#[test]
fn a_rename_is_atomic() {
    let mut volume = MemoryVolume::default();
    let old = file(&mut volume);
    volume.write(old, 0, b"old", Buffered).unwrap();
    volume.sync_file(old).unwrap();
    volume.sync_directory(ROOT_INODE).unwrap();
    let new = volume.create(ROOT_INODE, OsStr::new("b"), 0o600, false).unwrap();
    volume.write(new, 0, b"new", Buffered).unwrap();
    volume.sync_file(new).unwrap();
    volume.rename((ROOT_INODE, OsStr::new("b")), (ROOT_INODE, OsStr::new(NAME))).unwrap();
    let old = Some(b"old".to_vec());
    let new = Some(b"new".to_vec());
    assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([old, new.clone()]));
    volume.sync_directory(ROOT_INODE).unwrap();
    assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([new]));
}

#[test]
fn a_hole_that_was_not_synced_may_be_filled_again() {
    let mut volume = MemoryVolume::default();
    let inode = file(&mut volume);
    volume.write(inode, 0, &[7; PAGE_LEN as usize], Buffered).unwrap();
    volume.sync_file(inode).unwrap();
    volume.sync_directory(ROOT_INODE).unwrap();
    volume.punch_hole(inode, 0..PAGE_LEN).unwrap();
    let page = |byte| Some(vec![byte; PAGE_LEN as usize]);
    assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([page(0), page(7)]));
}

#[test]
fn every_call_fails_after_a_power_cut() {
    let mut volume = MemoryVolume::default();
    let inode = file(&mut volume);
    volume.cut_power(&mut StdRng::seed_from_u64(1));
    assert_eq!(volume.write(inode, 0, b"x", Buffered), Err(FsError::PowerCut));
    assert_eq!(volume.sync_file(inode), Err(FsError::PowerCut));
    assert_eq!(volume.lookup(ROOT_INODE, OsStr::new(NAME)), Err(FsError::PowerCut));
}

fn page_of(byte: u8) -> Vec<u8> {
    vec![byte; PAGE_LEN as usize]
}

/// Returns a volume and its file, whose page of ones was overwritten with twos before an fsync failed.
fn fail_sync_of_overwrite(mode: IoMode, seed: u64) -> (MemoryVolume, u64) {
    let mut volume = MemoryVolume::default();
    let inode = file(&mut volume);
    volume.write(inode, 0, &page_of(1), mode).unwrap();
    volume.sync_file(inode).unwrap();
    volume.sync_directory(ROOT_INODE).unwrap();
    volume.write(inode, 0, &page_of(2), mode).unwrap();
    volume.fail_sync(inode, &mut StdRng::seed_from_u64(seed)).unwrap();
    (volume, inode)
}

#[test]
fn a_page_whose_fsync_failed_is_readable_but_durable_only_if_written_again() {
    let (mut volume, inode) = (0..20)
        .map(|seed| fail_sync_of_overwrite(Buffered, seed))
        .find(|(volume, inode)| volume.read(*inode, 0, PAGE_LEN, Direct) == Ok(page_of(1)))
        .expect("a page that did not reach the disk");
    volume.sync_file(inode).unwrap();
    assert_eq!(volume.read(inode, 0, PAGE_LEN, Buffered), Ok(page_of(2)));
    assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([Some(page_of(1))]));

    let mut evicted = volume.clone();
    evicted.evict_clean_pages();
    assert_eq!(evicted.read(inode, 0, PAGE_LEN, Buffered), Ok(page_of(1)));

    volume.write(inode, 0, &[2], Buffered).unwrap();
    volume.sync_file(inode).unwrap();
    assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([Some(page_of(2))]));
}

#[test]
fn a_failed_fsync_drops_no_direct_write() {
    for seed in 0..5 {
        let (mut volume, inode) = fail_sync_of_overwrite(Direct, seed);
        volume.sync_file(inode).unwrap();
        assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([Some(page_of(2))]));
    }
}

#[test]
fn a_full_volume_takes_the_writes_that_fit_into_free_or_preallocated_pages() {
    let mut volume = MemoryVolume::default();
    let inode = file(&mut volume);
    volume.allocate(inode, 0..2 * PAGE_LEN).unwrap();
    volume.set_filler(Some(Filler { free_pages: 1, is_greedy: false }));
    assert_eq!(volume.allocate(inode, 0..4 * PAGE_LEN), Err(FsError::NoSpace));
    assert_eq!(volume.write(inode, 0, &page_of(7).repeat(4), Buffered), Ok(3 * PAGE_LEN as usize));
    assert_eq!(volume.write(inode, 3 * PAGE_LEN, b"x", Buffered), Err(FsError::NoSpace));
    assert_eq!(volume.create(ROOT_INODE, OsStr::new("b"), 0o600, false), Err(FsError::NoSpace));
}

#[test]
fn freed_space_returns_unless_the_filler_is_greedy() {
    for (is_greedy, expected) in [(false, [1, 2, 4]), (true, [0; 3])] {
        let mut volume = MemoryVolume::default();
        let inode = file(&mut volume);
        volume.write(inode, 0, &page_of(7).repeat(4), Buffered).unwrap();
        volume.set_filler(Some(Filler { free_pages: 0, is_greedy }));
        volume.punch_hole(inode, 1..2 * PAGE_LEN).unwrap();
        let after_punch = volume.free_pages();
        volume.truncate(inode, 2 * PAGE_LEN + 1).unwrap();
        let after_truncation = volume.free_pages();
        volume.unlink(ROOT_INODE, OsStr::new(NAME)).unwrap();
        assert_eq!([after_punch, after_truncation, volume.free_pages()], expected);
    }
}
