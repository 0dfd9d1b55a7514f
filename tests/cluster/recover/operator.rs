//! Tests that following the advice of `cairn status` repairs failures in a cluster of three single-disk nodes.

use std::fs;
use std::path::PathBuf;

use crate::cluster::leases::{address, leader};
use crate::cluster::{Cluster, end};
use crate::harness::{body, eventually, responds_ok};
use crate::recovery::{WAIT_TIMEOUT, is_ready, run, status_with, suggested, text, unmount};

async fn cluster() -> Cluster {
    let cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.s3().create_bucket("kept").await;
    cluster.s3().put("kept", "key", body(1, 200_000)).await;
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    cluster
}

fn disk(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.nodes[node].directory.join("disk")
}

/// Makes the node serve S3 from its next start. Returns its URL.
fn serve_s3(cluster: &mut Cluster, node: usize) -> String {
    let listen = address();
    cluster.nodes[node].arguments.extend(["--listen".to_owned(), listen.clone()]);
    format!("http://{listen}")
}

async fn assert_whole(cluster: &Cluster) {
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    assert_eq!(cluster.s3().get("kept", "key").await, Some(body(1, 200_000)));
    cluster.command(&["fsck", "--verify"]).await.expect("it is clean");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_draining_one_node_of_three_is_refused_and_finishes_when_forced() {
    let mut cluster = cluster().await;
    let id = crate::cluster::old_disk::node_id(&disk(&cluster, 2));
    let refusal = cluster.command(&["node", "drain", &id]).await.expect_err("it is refused");
    assert!(refusal.contains("from 3 to 2") && refusal.contains("--force"), "{refusal}");
    assert_eq!(cluster.status().await.expect("a status")["copies"], 3);

    let (code, output) = cluster.run(&["node", "drain", &id, "--force"]).await;
    assert!(code == 0 && output.contains("Warning: copies of each chunk fall from 3 to 2"), "{output}");
    let status = status_with(&cluster.url(), &["is drained", "losing one stops the cluster"]).await;
    cluster.command(&suggested(&status, "node remove")).await.expect("the suggested command works");
    cluster.nodes.pop();
    assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_first_node_that_forms_a_new_cluster_on_an_empty_disk_is_reported_on_both_sides() {
    let mut cluster = cluster().await;
    cluster.kill(0);
    let disk = disk(&cluster, 0);
    unmount(&disk);
    let url = serve_s3(&mut cluster, 0);
    // As it was first started: without --join.
    cluster.nodes[0].spawn(&[]);
    let status = status_with(&url, &["is unavailable", "separate cluster", "`--join "]).await;
    eventually("it is not ready", WAIT_TIMEOUT, async || !is_ready(&url).await).await;
    cluster.nodes[0].wait_for_log("this node is in the wrong cluster").await;
    status_with(&cluster.url(), &["a node of another cluster has its address", text(&disk), "`--join "]).await;

    cluster.kill(0);
    fs::remove_dir_all(&disk).and_then(|()| fs::create_dir(&disk)).expect("it is emptied");
    cluster.restart(0);
    status_with(&cluster.url(), &["Empty directories join as a new node"]).await;
    cluster.command(&suggested(&status, "node remove")).await.expect("the suggested command works");
    assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_last_node_is_not_ready_and_its_status_says_where_to_recover_even_after_a_restart() {
    let mut cluster = cluster().await;
    let last = leader(&cluster).await;
    let others = [1, 2].map(|by| (last + by) % 3);
    others.iter().for_each(|node| cluster.kill(*node));
    let health = format!("http://127.0.0.1:{}/v1/health", cluster.nodes[last].rpc_port);
    eventually("the leader is not ready", WAIT_TIMEOUT, async || !responds_ok(&health).await).await;
    let (address, paths) =
        (cluster.addresses()[last].clone(), [last, others[0], others[1]].map(|it| disk(&cluster, it)));
    let step = format!("stop the node at {address}, run `cairn recover {}`", text(&paths[0]));
    status_with(&cluster.url(), &["is unavailable", &step, text(&paths[1]), text(&paths[2])]).await;

    cluster.kill(last);
    cluster.restart(last);
    end(&mut cluster.gateway.take().expect("a gateway"));
    cluster.start_gateway();
    status_with(&cluster.url(), &["is unavailable", &step, &cluster.addresses()[others[0]]]).await;
    others.iter().for_each(|node| cluster.restart(*node));
    assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_two_running_nodes_that_lost_their_metadata_stay_members_through_a_recovery() {
    let mut cluster = cluster().await;
    let disks = cluster.status().await.expect("a status")["disks"].clone();
    for node in [1, 2] {
        cluster.kill(node);
    }
    for node in [1, 2] {
        fs::remove_dir_all(disk(&cluster, node).join("meta")).expect("it is removed");
        cluster.restart(node);
    }
    let status = status_with(&cluster.url(), &["To continue from the survivors", text(&disk(&cluster, 0))]).await;
    cluster.terminate(0).await;
    let (is_done, output) = run(&[&suggested(&status, "recover")[..], &["--yes"]].concat()).await;
    assert!(is_done && output.contains("All nodes and disks stay"), "{output}");
    cluster.restart(0);
    assert_whole(&cluster).await;
    let after = cluster.status().await.expect("a status");
    assert!((0..3).all(|at| after["disks"][at]["id"] == disks[at]["id"]), "{after:#}");
}
