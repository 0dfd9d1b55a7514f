//! Tests of clusters that are to survive two failures.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use cairn_storage_testing::default_or_full;
use serde_json::Value;

use super::TestCluster;
use super::workload::{BUCKET, KeyWorkload};
use crate::harness::{TestServer, eventually, seeded_body};
use crate::recovery::{WAIT_TIMEOUT, path_str, run_cli_checked, wait_for_status_text};

/// Returns every pair of `count` items in the full suite, and otherwise only `sample`.
fn pairs_to_test(count: usize, sample: [usize; 2]) -> Vec<[usize; 2]> {
    let all = (0..count).flat_map(|first| (first + 1..count).map(move |second| [first, second]));
    default_or_full(vec![sample], all.collect())
}

fn status_groups(status: &Value) -> impl Iterator<Item = &Value> {
    status["groups"].as_array().into_iter().flatten()
}

/// Waits until every group has `voters` voters and the cluster survives the loss of `nodes` nodes.
async fn wait_for_voters(cluster: &TestCluster, voters: usize, nodes: u64) {
    eventually("the groups have their voters", WAIT_TIMEOUT, async || {
        let status = cluster.status().await.unwrap_or_default();
        let is_complete =
            |group: &Value| group["changing"] == false && group["voters"].as_array().map(Vec::len) == Some(voters);
        status["tolerance"]["nodes"] == nodes && status_groups(&status).all(is_complete)
    })
    .await;
}

/// Kills two nodes, waits until writes succeed without them, and starts them again.
async fn kill_and_restart_pair(cluster: &mut TestCluster, workload: &KeyWorkload, pair: [usize; 2]) {
    let s3 = cluster.s3();
    let key = format!("{}-{}", pair[0], pair[1]);
    s3.put("kept", &key, seeded_body(1, 200_000)).await;
    pair.iter().for_each(|node| cluster.kill(*node));
    eventually("writes resume", WAIT_TIMEOUT, async || {
        s3.try_put(BUCKET, "other", seeded_body(2, 200_000)).await.is_ok_and(|status| status.is_success())
    })
    .await;
    let completed = workload.completed_requests();
    eventually("the clients continue", WAIT_TIMEOUT, async || workload.completed_requests() > completed + 20).await;
    let is_readable = async || s3.try_get("kept", &key).await == Ok(Some(seeded_body(1, 200_000)));
    eventually("the last write before the loss is readable", WAIT_TIMEOUT, is_readable).await;
    pair.iter().for_each(|node| cluster.restart(*node));
    cluster.wait_until_all_up(WAIT_TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_five_nodes_stay_linearizable_while_any_two_are_killed() {
    let mut cluster = TestCluster::start(5, &["--failures", "2", "--metadata-groups", "1"]).await;
    wait_for_voters(&cluster, 5, 2).await;
    wait_for_status_text(&cluster.url(), &["survives the loss of any 2 nodes"]).await;
    cluster.restart_gateway().await;
    cluster.s3().create_bucket("kept").await;
    let workload = KeyWorkload::start(cluster.s3(), 1).await;
    for pair in pairs_to_test(5, [0, 1]) {
        kill_and_restart_pair(&mut cluster, &workload, pair).await;
    }
    workload.stop_and_verify().await;
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    cluster.try_cli(&["fsck", "--verify"]).await.expect("it is clean");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_that_grows_to_five_nodes_spreads_its_voters_and_can_be_set_to_two_failures() {
    let mut cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.s3().create_bucket("kept").await;
    let workload = KeyWorkload::start(cluster.s3(), 2).await;
    cluster.add_node().await;
    cluster.add_node().await;
    eventually("every node has a voter", WAIT_TIMEOUT, async || {
        let status = cluster.status().await.unwrap_or_default();
        let mut voters_per_disk: BTreeMap<String, usize> = BTreeMap::new();
        for voter in status_groups(&status).flat_map(|group| group["voters"].as_array().into_iter().flatten()) {
            *voters_per_disk.entry(voter["disk"].to_string()).or_default() += 1;
        }
        voters_per_disk.len() == 5 && voters_per_disk.values().sum::<usize>() == 6
    })
    .await;
    wait_for_voters(&cluster, 3, 1).await;

    cluster.try_cli(&["config", "set", "failures", "2"]).await.expect("it is set");
    wait_for_voters(&cluster, 5, 2).await;
    cluster.wait_until_healthy_under_load(WAIT_TIMEOUT).await;
    // The gateway picks up the new setting within a second.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    kill_and_restart_pair(&mut cluster, &workload, [0, 2]).await;

    cluster.try_cli(&["config", "set", "failures", "1"]).await.expect("it is set");
    wait_for_voters(&cluster, 3, 1).await;
    workload.stop_and_verify().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn four_directories_at_two_plus_two_lose_nothing_when_two_are_destroyed() {
    // An inline body, a chunk that stays copies, and coded chunks.
    const LENGTHS: [usize; 4] = [100, 50_000, 300_001, 2_000_000];
    for pair in pairs_to_test(4, [0, 1]) {
        let mut server =
            TestServer::start(4, &["--failures", "2", "--redundancy", "2+2", "--metadata-groups", "1"]).await;
        server.s3().create_bucket("kept").await;
        for (seed, length) in (0..).zip(LENGTHS) {
            server.s3().put("kept", &format!("key{seed}"), seeded_body(seed, length)).await;
        }
        server.kill();
        let disks = server.disks().to_vec();
        pair.iter().for_each(|disk| fs::remove_dir_all(&disks[*disk]).expect("it is destroyed"));
        let survivors = disks.iter().filter(|disk| disk.exists()).map(|disk| path_str(disk));
        let (has_succeeded, output) =
            run_cli_checked(&["recover", "--yes"].into_iter().chain(survivors).collect::<Vec<_>>()).await;
        assert!(has_succeeded && output.contains("no metadata"), "{pair:?}: {output}");

        server.restart().await;
        for (seed, length) in (0..).zip(LENGTHS) {
            assert_eq!(
                server.s3().get("kept", &format!("key{seed}")).await,
                Some(seeded_body(seed, length)),
                "{pair:?}"
            );
        }
        wait_for_status_text(&server.url(), &["is healthy", "stored data survives the loss of any 2 disks"]).await;
        let (is_clean, output) = run_cli_checked(&["fsck", "--verify", "--endpoint", &server.url()]).await;
        assert!(is_clean, "{pair:?}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_refuses_a_scheme_that_its_directories_cannot_hold() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let disks: Vec<_> = (1..=4).map(|number| parent.path().join(format!("disk{number}"))).collect();
    let arguments = ["server", "--listen", "127.0.0.1:0", "--rpc", "127.0.0.1:0", "--redundancy", "4+2"];
    let (has_succeeded, output) =
        run_cli_checked(&arguments.into_iter().chain(disks.iter().map(|disk| path_str(disk))).collect::<Vec<_>>())
            .await;
    assert!(!has_succeeded && output.contains("4+2") && output.contains("2+2"), "{output}");
    assert!(disks.iter().all(|disk| !disk.exists()));
}
