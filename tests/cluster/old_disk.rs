//! Tests of a disk whose directory is restored from an older copy.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::TestCluster;
use crate::harness::{eventually, seeded_body};

pub fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp runs").success());
}

/// Returns the id of the node that owns the disk.
pub fn read_node_id(disk: &Path) -> String {
    let file = fs::read(disk.join("cairn.json")).expect("an identity");
    let json: serde_json::Value = serde_json::from_slice(&file).expect("JSON");
    json["node"].to_string()
}

/// Returns the reason that `cairn status` gives for the one rejected node.
pub async fn refusal_reason(cluster: &TestCluster) -> String {
    let status = cluster.status().await.unwrap_or_default();
    let reason = status["refused"].as_array().and_then(|all| all.first()?["why"].as_str().map(str::to_owned));
    reason.unwrap_or_default()
}

/// Restores the third node's disk from an image taken before further writes, and then replaces it with an empty
/// directory. If `is_running`, the image is from the disk's last incarnation, otherwise from the one before.
async fn check_stale_disk_is_rejected(is_running: bool) {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster.s3().create_bucket("things").await;
    cluster.s3().put("things", "before", seeded_body(0, 200_000)).await;
    let disk = cluster.nodes[2].directory.join("disk");
    let image = cluster.nodes[2].directory.join("image");
    if is_running {
        cluster.pause(2);
        copy_directory(&disk, &image);
        cluster.resume(2);
    } else {
        cluster.kill(2);
        copy_directory(&disk, &image);
        cluster.restart(2);
    }
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    // Heartbeats report a disk's progress to the other nodes every second.
    let mut written = 1;
    let deadline = Instant::now() + Duration::from_secs(4);
    while Instant::now() < deadline {
        cluster
            .s3()
            .put("things", &format!("key{written}"), seeded_body(written, 1000 + 2000 * (written as usize % 30)))
            .await;
        written += 1;
    }
    let status = cluster.status().await.expect("a status");
    let mut nodes = status["nodes"].as_array().expect("nodes").iter();
    let old_node = nodes.find(|node| node["address"] == *cluster.addresses()[2]).expect("the node")["id"].to_string();
    cluster.kill(2);
    fs::remove_dir_all(&disk).expect("the disk is wiped");
    copy_directory(&image, &disk);
    cluster.restart(2);
    eventually("it is refused", Duration::from_secs(60), async || {
        refusal_reason(&cluster).await.contains("older copy")
    })
    .await;
    let status = cluster.status().await.expect("a status");
    let up = status["disks"].as_array().expect("disks").iter().filter(|disk| disk["up"] == true).count();
    assert_eq!(up, 2, "{status:#}");
    cluster.s3().put("things", "meanwhile", seeded_body(7, 200_000)).await;

    // The stale disk must not form a majority with another node.
    cluster.kill(1);
    let deadline = Instant::now() + Duration::from_secs(8);
    while Instant::now() < deadline {
        let result = cluster.s3().try_put("things", "alone", seeded_body(8, 1000)).await;
        assert!(!result.is_ok_and(|status| status.is_success()), "two votes were counted");
    }
    cluster.restart(1);
    cluster.wait_until_ready(Duration::from_secs(60)).await;

    // A restart does not make the stale disk acceptable, but an empty directory joins as a new disk.
    cluster.kill(2);
    cluster.restart(2);
    cluster.nodes[2].wait_for_log("none of the directories can be used").await;
    cluster.kill(2);
    fs::remove_dir_all(&disk).expect("the disk is wiped");
    fs::create_dir(&disk).expect("an empty directory");
    cluster.restart(2);
    cluster.try_cli(&["node", "remove", &old_node, "--force"]).await.expect("the node is removed");
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    for key in 1..written {
        let expected = seeded_body(key, 1000 + 2000 * (key as usize % 30));
        assert!(cluster.s3().get("things", &format!("key{key}")).await == Some(expected), "key{key}");
    }
    assert_eq!(cluster.s3().get("things", "meanwhile").await, Some(seeded_body(7, 200_000)));
    let (code, output) = cluster.run_cli(&["fsck", "--verify"]).await;
    assert_eq!(code, 0, "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_restored_from_an_earlier_incarnation_neither_votes_nor_takes_data() {
    check_stale_disk_is_rejected(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_restored_from_its_last_incarnation_neither_votes_nor_takes_data() {
    check_stale_disk_is_rejected(true).await;
}
