use std::path::Path;

use cairn_storage_base::types::Incarnation;
use cairn_storage_net::cluster::identity::{self, DirectoryContents};
use tempfile::TempDir;

use super::tests::{create_test_bucket, has_chunk, put_object, start_node, wait_until};
use super::*;

fn read_identity(directory: &Path) -> DiskIdentity {
    match identity::read(directory).unwrap() {
        DirectoryContents::Disk(identity) => *identity,
        other => panic!("{other:?}"),
    }
}

fn copy_dir(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_another_process_has_opened_stops() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 3).await;
    let path = dir.path().join("disk2");
    let mut elsewhere = read_identity(&path);
    elsewhere.lives = Incarnation::history_with_new_incarnation(&elsewhere.lives, 0);
    elsewhere.write(&path).unwrap();
    wait_until("the disk is closed", || async { node.status().disks.len() == 2 }).await;
    let absent = node.status().absent;
    assert!(absent[0].0 == path && absent[0].1.contains("reopened by another process"), "{absent:?}");
    let have_stopped = || async { node.status().replicas.iter().all(|replica| replica.disk != elsewhere.disk) };
    wait_until("its replicas end", have_stopped).await;
    assert_eq!(read_identity(&path), elsewhere);
    let bucket = create_test_bucket(&node.client(), "others-go-on").await;
    put_object(&node.client(), bucket, "key", b"bytes").await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_restored_from_an_old_image_neither_votes_nor_stores_data() {
    let dir = TempDir::new().unwrap();
    let disk = dir.path().join("disk2");
    let image = dir.path().join("image");
    let node = start_node(dir.path(), 3).await;
    let bucket = create_test_bucket(&node.client(), "things").await;
    node.shutdown().await;
    copy_dir(&disk, &image);
    let node = start_node(dir.path(), 3).await;
    let chunk = put_object(&node.client(), bucket, "since", b"since").await;
    let current = read_identity(&disk);
    let other = [dir.path().join("disk1")];
    wait_until("the other disks save its incarnation", || async {
        let is_current = |location: &wire::DiskLocation| {
            location.disk == current.disk && location.life == current.current_incarnation()
        };
        SavedClusterState::load(&other).is_some_and(|kept| kept.places.iter().any(is_current))
    })
    .await;
    node.shutdown().await;
    std::fs::remove_dir_all(&disk).unwrap();
    copy_dir(&image, &disk);
    for _ in 0..2 {
        let node = start_node(dir.path(), 3).await;
        let absent = node.status().absent;
        assert!(absent.len() == 1 && absent[0].0 == disk && absent[0].1.contains("older copy"), "{absent:?}");
        let client = node.client();
        assert!(
            !client.is_up(current.disk) && node.status().replicas.iter().all(|replica| replica.disk != current.disk)
        );
        let refused = client.fetch_overview().await.unwrap().refused;
        assert!(refused.len() == 1 && refused[0].why.contains("Empty the directory"), "{refused:?}");
        assert!(has_chunk(&client, read_identity(&dir.path().join("disk1")).disk, chunk, b"since").await);
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_waits_for_the_last_user_of_a_database() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 1).await;
    let held = node.context.state.open_local_disks()[0].db.clone();
    let database = Arc::downgrade(&held);
    let mut shutdown = Box::pin(node.shutdown());
    assert!(tokio::time::timeout(DB_CLOSE_GRACE / 3, &mut shutdown).await.is_err());
    drop(held);
    shutdown.await;
    assert_eq!(database.strong_count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_recovery_record_is_not_ignored() {
    let dir = tempfile::tempdir().unwrap();
    super::tests::start_node(dir.path(), 1).await.shutdown().await;
    std::fs::write(dir.path().join("disk1/recovery"), "damaged").unwrap();
    let refused = super::Node::start(super::tests::test_options(dir.path(), 1)).await.err().unwrap().to_string();
    assert!(refused.contains("disk1/recovery") && refused.contains("cairn recover"), "{refused}");
}
