//! Tests of reading, checking and pruning a repository in a directory.

use std::collections::BTreeSet;
use std::fs;

use cairn_storage_base::types::GroupId;
use futures::TryStreamExt;
use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};

use super::layout::{self, BACKUPS_DIR, CHUNKS_DIR, HEADER_NAMES, METADATA_DIR};
use super::testing::{RepositoryFixture, chunk_entry_for};
use super::{BackupIndex, CheckDepth, LockPurpose, RepositoryFault};

#[tokio::test]
async fn frames_come_back_in_order_across_compressed_and_plain_parts() {
    let fixture = RepositoryFixture::new().await;
    let mut frames = vec![vec![7; 1 << 20], Vec::new(), vec![8; 1 << 20], vec![0; 2 << 20], vec![9]];
    StdRng::seed_from_u64(1).fill_bytes(&mut frames[3]);
    fixture.back_up(1, &frames, &[]).await;
    let index = fixture.repository.read_index_or_newest(None).await.unwrap();
    let read: Vec<_> = fixture.repository.stream_frames(&index, GroupId(1)).try_collect().await.unwrap();
    assert!(read == frames);
    let is_large = |name: &String| fs::metadata(fixture.path(name)).unwrap().len() > 1 << 20;
    assert_eq!(fixture.list_files(METADATA_DIR).iter().map(is_large).collect::<Vec<_>>(), [false, true, false]);
    assert!(fixture.repository.stream_frames(&index, GroupId(2)).try_next().await.is_err());
}

#[tokio::test]
async fn every_missing_truncated_or_changed_object_is_named() {
    let fixture = RepositoryFixture::new().await;
    let index = fixture.back_up(1, &[b"frame".to_vec()], &[b"one".to_vec(), b"two".to_vec()]).await;
    let faults = async |depth| fixture.repository.check_backup(&index, depth).await.unwrap().faults;
    let names = [fixture.list_files(METADATA_DIR), fixture.list_files(CHUNKS_DIR)].concat();
    assert_eq!(names.len(), 4);
    for name in names {
        let path = fixture.path(&name);
        let damaged = [RepositoryFault::Damaged(name.clone())];
        let intact = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert_eq!(faults(CheckDepth::Presence).await, [RepositoryFault::Missing(name.clone())]);
        fs::write(&path, &intact[1..]).unwrap();
        assert_eq!(faults(CheckDepth::Presence).await, damaged);
        fs::write(&path, [&[!intact[0]], &intact[1..]].concat()).unwrap();
        assert_eq!(faults(CheckDepth::Data).await, damaged);
        assert_eq!(faults(CheckDepth::Presence).await.is_empty(), name.starts_with(CHUNKS_DIR));
        fs::write(&path, intact).unwrap();
        assert_eq!(faults(CheckDepth::Data).await, []);
    }
}

#[tokio::test]
async fn a_chunk_is_stored_only_if_it_matches_its_entry() {
    let fixture = RepositoryFixture::new().await;
    let chunk = vec![1; 128];
    let repository = &fixture.repository;
    assert!(repository.write_chunk(&chunk_entry_for(&[2; 128]), chunk.clone().into()).await.is_err());
    let mut entry = chunk_entry_for(&chunk);
    entry.len = 127;
    assert!(repository.write_chunk(&entry, chunk.clone().into()).await.is_err());
    assert_eq!(repository.read_chunk_if_present(&entry.hash).await.unwrap(), None);
    // The length before server-side encryption.
    entry.len = 100;
    repository.write_chunk(&entry, chunk.clone().into()).await.unwrap();
    assert_eq!(repository.read_chunk(&entry.hash).await.unwrap(), chunk);
}

#[tokio::test]
async fn a_sweep_leaves_exactly_what_the_kept_backups_need() {
    let fixture = RepositoryFixture::new().await;
    let repository = &fixture.repository;
    let mut random = StdRng::seed_from_u64(2);
    let lock = repository.lock(LockPurpose::Prune).await.unwrap();
    let mut model: Vec<(BackupIndex, Vec<Vec<u8>>)> = Vec::new();
    for time_ms in 0..12 {
        let chunks: Vec<_> = (0..12).filter(|_| random.random_ratio(1, 3)).map(|byte| vec![byte; 5]).collect();
        let index = fixture.back_up(time_ms, &[vec![1]], &chunks).await;
        if random.random_ratio(1, 4) {
            // As if the backup was interrupted.
            fs::remove_file(fixture.path(&layout::index_path(&index.name))).unwrap();
        } else {
            model.push((index, chunks));
        }
        let to_delete: Vec<_> =
            model.extract_if(.., |_| random.random_ratio(1, 3)).map(|(index, _)| index.name).collect();
        let to_keep: Vec<_> = model.iter().map(|(index, _)| index.clone()).collect();

        let before = fixture.list_files(".");
        let planned = repository.prune_or_dry_run(&to_keep, &to_delete, None).await.unwrap();
        assert_eq!(fixture.list_files("."), before);
        assert_eq!(repository.prune_or_dry_run(&to_keep, &to_delete, Some(&lock)).await.unwrap(), planned);

        let needed: BTreeSet<_> = model.iter().flat_map(|(_, chunks)| chunks).collect();
        assert_eq!(fixture.list_files(CHUNKS_DIR).len(), needed.len());
        assert_eq!(fixture.list_files(BACKUPS_DIR).len(), to_keep.len());
        assert_eq!(fs::read_dir(fixture.path(METADATA_DIR)).unwrap().count(), to_keep.len());
        assert!(
            repository
                .check_backups(&to_keep, CheckDepth::Data)
                .await
                .unwrap()
                .iter()
                .all(|report| report.is_complete())
        );
    }
}

#[tokio::test]
async fn nothing_is_deleted_while_a_kept_backups_chunk_list_is_unreadable() {
    let fixture = RepositoryFixture::new().await;
    let to_keep = fixture.back_up(1, &[], &[vec![1]]).await;
    fs::remove_file(fixture.path(&fixture.list_files(METADATA_DIR)[0])).unwrap();
    let to_delete = fixture.back_up(2, &[], &[vec![2]]).await.name;
    let lock = fixture.repository.lock(LockPurpose::Prune).await.unwrap();
    let before = fixture.list_files(".");
    let refusal = fixture.repository.prune_or_dry_run(&[to_keep], &[to_delete], Some(&lock)).await.unwrap_err();
    assert!(refusal.to_string().contains("--backup 1970"), "{refusal}");
    assert_eq!(fixture.list_files("."), before);
}

#[tokio::test]
async fn either_copy_of_the_header_suffices_and_restores_the_other() {
    let header = fs::read(RepositoryFixture::new().await.path(HEADER_NAMES[0])).unwrap();
    let changed = String::from_utf8(header.clone()).unwrap().replacen("\"salt\": \"", "\"salt\": \"0", 1).into_bytes();
    for files in [
        vec![(HEADER_NAMES[1], header.clone())],
        vec![(HEADER_NAMES[0], changed.clone()), (HEADER_NAMES[1], header.clone())],
    ] {
        let fixture = RepositoryFixture::with_files(&files).await.unwrap();
        assert_eq!(fs::read(fixture.path(HEADER_NAMES[0])).unwrap(), header);
    }
    let refusal =
        async |name, bytes| format!("{:#}", RepositoryFixture::with_files(&[(name, bytes)]).await.err().unwrap());
    assert!(refusal(HEADER_NAMES[0], changed).await.contains("it is damaged"));
    assert!(refusal(HEADER_NAMES[0], b"{\"version\": 2}".to_vec()).await.contains("format version 2"));
    assert!(refusal("chunks/00/left", Vec::new()).await.contains("needs an empty destination"));
}
