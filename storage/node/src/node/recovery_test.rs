//! Tests of recovering a node that has lost the majority of its disks.

use tempfile::TempDir;

use super::tests::{create_test_bucket, has_chunk, put_object, put_object_on, start_node, test_options};
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_from_one_of_two_disks_keeps_all_acknowledged_writes() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 2).await;
    let client = node.client();
    let bucket = create_test_bucket(&client, "things").await;
    let chunk = put_object(&client, bucket, "a", b"a chunk").await;
    node.shutdown().await;
    let paths = test_options(dir.path(), 2).directories;
    assert!(matches!(PlannedRecovery::plan(paths.clone()).await, Err(StartError::Recovery(_))));
    let away_path = dir.path().join("away");
    std::process::Command::new("mv").arg(&paths[1]).arg(&away_path).status().unwrap();

    let recovering = PlannedRecovery::plan(paths[..1].to_vec()).await.unwrap();
    let plan = recovering.changes().clone();
    assert!(plan.alone.iter().all(|alone| alone.voters == 2) && plan.alone.len() == 5, "{plan:?}");
    assert!(plan.left_out.len() == 1 && plan.lost_nodes.is_empty(), "{plan:?}");
    let survivor = plan.alone[0].disk;
    recovering.execute().await.unwrap();
    // If interrupted before the node starts, the recovery yields the same plan.
    let again = PlannedRecovery::plan(paths[..1].to_vec()).await.unwrap();
    assert_eq!(again.changes().alone, plan.alone);
    again.execute().await.unwrap();
    let node = start_node(dir.path(), 1).await;
    assert!(node.is_ready());
    assert_eq!(node.map().achievable_copy_count(), 1);
    let client = node.client();
    assert!(has_chunk(&client, survivor, chunk, b"a chunk").await);
    let more = put_object_on(&client, bucket, "b", b"another", &[survivor]).await;
    node.shutdown().await;

    std::process::Command::new("mv").arg(&away_path).arg(&paths[1]).status().unwrap();
    assert!(
        matches!(Node::start(test_options(dir.path(), 2)).await, Err(StartError::LeftOut(path)) if path == paths[1])
    );
    let node = start_node(dir.path(), 1).await;
    assert!(has_chunk(&node.client(), survivor, more, b"another").await);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_from_one_of_three_disks_keeps_the_writes_it_received() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 3).await;
    let client = node.client();
    let bucket = create_test_bucket(&client, "things").await;
    let chunk = put_object(&client, bucket, "a", b"a chunk").await;
    node.shutdown().await;
    let paths = test_options(dir.path(), 3).directories;
    let two = PlannedRecovery::plan(paths[..2].to_vec()).await;
    assert!(matches!(two, Err(StartError::Recovery(_))), "two of three disks need no recovery");
    let unknown = PlannedRecovery::plan(vec![dir.path().join("none")]).await;
    assert!(matches!(unknown, Err(StartError::Recovery(_))));

    let still_present = PlannedRecovery::plan(paths[..1].to_vec()).await;
    assert!(matches!(still_present, Err(StartError::Recovery(why)) if why.contains("name it")));
    let move_disks = |from: &str, to: &str| {
        for disk in ["disk2", "disk3"] {
            let from = dir.path().join(from).join(disk);
            let to = dir.path().join(to).join(disk);
            assert!(std::process::Command::new("mv").arg(from).arg(to).status().unwrap().success());
        }
    };
    std::fs::create_dir(dir.path().join("away")).unwrap();
    move_disks("", "away");
    let recovering = PlannedRecovery::plan(paths[..1].to_vec()).await.unwrap();
    assert!(recovering.changes().alone.iter().all(|alone| alone.voters == 3));
    recovering.close_disks().await;
    // Nothing was changed: the others still make a majority.
    move_disks("away", "");
    start_node(dir.path(), 3).await.shutdown().await;
    move_disks("", "away");
    PlannedRecovery::plan(paths[..1].to_vec()).await.unwrap().execute().await.unwrap();
    let node = start_node(dir.path(), 1).await;
    assert!(node.is_ready() && node.map().achievable_copy_count() == 1);
    let survivor = node.map().groups[0].replicas[0].1;
    assert!(has_chunk(&node.client(), survivor, chunk, b"a chunk").await);
    assert!(cairn_storage_net::cluster::recovery::RecoveryRecord::load(&paths[..1]).is_none());
    node.shutdown().await;
}
