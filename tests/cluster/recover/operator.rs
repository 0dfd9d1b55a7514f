//! Tests that following the advice of `cairn status` repairs failures in a cluster of three single-disk nodes.

use std::fs;
use std::path::PathBuf;

use crate::cluster::leases::{free_address, metadata_leader};
use crate::cluster::{TestCluster, kill_and_wait};
use crate::harness::{eventually, responds_ok, seeded_body};
use crate::recovery::{
    WAIT_TIMEOUT, is_ready, path_str, run_cli_checked, simulate_unmount, suggested_command, wait_for_status_text,
};

async fn start_cluster_with_object() -> TestCluster {
    let cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.s3().create_bucket("kept").await;
    cluster.s3().put("kept", "key", seeded_body(1, 200_000)).await;
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    cluster
}

fn disk_path(cluster: &TestCluster, node: usize) -> PathBuf {
    cluster.nodes[node].directory.join("disk")
}

/// Makes the node serve S3 from its next start. Returns its URL.
fn enable_s3_listener(cluster: &mut TestCluster, node: usize) -> String {
    let listen = free_address();
    cluster.nodes[node].arguments.extend(["--listen".to_owned(), listen.clone()]);
    format!("http://{listen}")
}

async fn assert_healthy_and_intact(cluster: &TestCluster) {
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    assert_eq!(cluster.s3().get("kept", "key").await, Some(seeded_body(1, 200_000)));
    cluster.try_cli(&["fsck", "--verify"]).await.expect("it is clean");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_draining_one_node_of_three_is_refused_and_finishes_when_forced() {
    let mut cluster = start_cluster_with_object().await;
    let id = crate::cluster::old_disk::read_node_id(&disk_path(&cluster, 2));
    let refusal = cluster.try_cli(&["node", "drain", &id]).await.expect_err("it is refused");
    assert!(refusal.contains("from 3 to 2") && refusal.contains("--force"), "{refusal}");
    assert_eq!(cluster.status().await.expect("a status")["copies"], 3);

    let (code, output) = cluster.run_cli(&["node", "drain", &id, "--force"]).await;
    assert!(code == 0 && output.contains("Warning: copies of each chunk fall from 3 to 2"), "{output}");
    let status = wait_for_status_text(&cluster.url(), &["is drained", "losing one stops the cluster"]).await;
    cluster.try_cli(&suggested_command(&status, "node remove")).await.expect("the suggested command works");
    cluster.nodes.pop();
    assert_healthy_and_intact(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_first_node_that_forms_a_new_cluster_on_an_empty_disk_is_reported_on_both_sides() {
    let mut cluster = start_cluster_with_object().await;
    cluster.kill(0);
    let disk = disk_path(&cluster, 0);
    simulate_unmount(&disk);
    let url = enable_s3_listener(&mut cluster, 0);
    // As it was first started: without --join.
    cluster.nodes[0].spawn(&[]);
    let status = wait_for_status_text(&url, &["is unavailable", "separate cluster", "`--join "]).await;
    eventually("it is not ready", WAIT_TIMEOUT, async || !is_ready(&url).await).await;
    cluster.nodes[0].wait_for_log("this node is in the wrong cluster").await;
    wait_for_status_text(&cluster.url(), &["a node of another cluster has its address", path_str(&disk), "`--join "])
        .await;

    cluster.kill(0);
    fs::remove_dir_all(&disk).and_then(|()| fs::create_dir(&disk)).expect("it is emptied");
    cluster.restart(0);
    wait_for_status_text(&cluster.url(), &["Empty directories join as a new node"]).await;
    cluster.try_cli(&suggested_command(&status, "node remove")).await.expect("the suggested command works");
    assert_healthy_and_intact(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_last_node_is_not_ready_and_its_status_says_where_to_recover_even_after_a_restart() {
    let mut cluster = start_cluster_with_object().await;
    let last = metadata_leader(&cluster).await;
    let others = [1, 2].map(|offset| (last + offset) % 3);
    others.iter().for_each(|node| cluster.kill(*node));
    let health = format!("http://127.0.0.1:{}/v1/health", cluster.nodes[last].rpc_port);
    eventually("the leader is not ready", WAIT_TIMEOUT, async || !responds_ok(&health).await).await;
    let address = cluster.addresses()[last].clone();
    let paths = [last, others[0], others[1]].map(|node| disk_path(&cluster, node));
    let step = format!("stop the node at {address}, run `cairn recover {}`", path_str(&paths[0]));
    wait_for_status_text(&cluster.url(), &["is unavailable", &step, path_str(&paths[1]), path_str(&paths[2])]).await;

    cluster.kill(last);
    cluster.restart(last);
    kill_and_wait(&mut cluster.gateway.take().expect("a gateway"));
    cluster.start_gateway();
    wait_for_status_text(&cluster.url(), &["is unavailable", &step, &cluster.addresses()[others[0]]]).await;
    others.iter().for_each(|node| cluster.restart(*node));
    assert_healthy_and_intact(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_two_running_nodes_that_lost_their_metadata_stay_members_through_a_recovery() {
    let mut cluster = start_cluster_with_object().await;
    let disks = cluster.status().await.expect("a status")["disks"].clone();
    for node in [1, 2] {
        cluster.kill(node);
    }
    for node in [1, 2] {
        fs::remove_dir_all(disk_path(&cluster, node).join("meta")).expect("it is removed");
        cluster.restart(node);
    }
    let status =
        wait_for_status_text(&cluster.url(), &["To continue from the survivors", path_str(&disk_path(&cluster, 0))])
            .await;
    cluster.terminate(0).await;
    let (has_succeeded, output) =
        run_cli_checked(&[&suggested_command(&status, "recover")[..], &["--yes"]].concat()).await;
    assert!(has_succeeded && output.contains("All nodes and disks stay"), "{output}");
    cluster.restart(0);
    assert_healthy_and_intact(&cluster).await;
    let after = cluster.status().await.expect("a status");
    assert!((0..3).all(|index| after["disks"][index]["id"] == disks[index]["id"]), "{after:#}");
}
