//! Tests of what clients see while nodes crash, hang, are partitioned, lose disks, join and leave.

use std::fs;
use std::time::{Duration, Instant};

use http::StatusCode;

use super::workload::KeyWorkload;
use super::{TestCluster, old_disk};
use crate::harness::{TmpfsDisk, eventually, seeded_body};
use crate::recovery::{simulate_remount, simulate_unmount};

#[tokio::test(flavor = "multi_thread")]
async fn with_one_node_of_three_down_objects_are_read_and_written() {
    const LENGTHS: [usize; 2] = [1_000, 300_000];
    let mut cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    let s3 = cluster.s3();
    s3.create_bucket("down").await;
    for length in LENGTHS {
        s3.put("down", &format!("before{length}"), seeded_body(1, length)).await;
    }
    let leader = super::leases::metadata_leader(&cluster).await;
    cluster.kill(leader);
    for length in LENGTHS {
        let key = format!("after{length}");
        eventually("the other nodes take over", Duration::from_secs(20), async || {
            s3.try_put("down", &key, seeded_body(2, length)).await.is_ok_and(|status| status.is_success())
        })
        .await;
        assert!(s3.get("down", &key).await == Some(seeded_body(2, length)));
        assert!(s3.get("down", &format!("before{length}")).await == Some(seeded_body(1, length)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_with_one_node_of_three_down_requests_succeed_and_with_two_they_fail_fast() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let workload = KeyWorkload::start(cluster.s3(), 1).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.kill(1);
    let killed_at = workload.elapsed();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let failures = workload.failures_since(killed_at + Duration::from_secs(5));
    assert!(failures.is_empty(), "with one node down: {failures:?}\n{}", cluster.log_tails());

    cluster.kill(2);
    tokio::time::sleep(Duration::from_secs(1)).await;
    for (method, path) in [("PUT", "/busy/other"), ("GET", "/busy/key0")] {
        let started = Instant::now();
        let bytes = if method == "PUT" { seeded_body(1, 1000) } else { Vec::new() };
        let response = cluster.s3().send(method, path, "", bytes).await.expect("a response");
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE, "{method}");
        assert!(started.elapsed() < Duration::from_secs(10), "{method} took {:?}", started.elapsed());
    }
    cluster.restart(2);
    let started = Instant::now();
    eventually("writes work again", Duration::from_secs(10), || async {
        cluster.s3().try_put("busy", "other", seeded_body(2, 1000)).await.is_ok_and(|status| status.is_success())
    })
    .await;
    println!("works again {:?} after the second node was started", started.elapsed());
    cluster.restart(1);
    cluster.wait_until_healthy_under_load(Duration::from_secs(60)).await;
    workload.stop_and_verify().await;
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_wiped_disk_is_filled_again_as_a_new_one() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("wiped").await;
    for number in 0..6 {
        s3.put("wiped", &format!("key{number}"), seeded_body(number, 300_000)).await;
    }
    let before = cluster.chunk_counts().await;
    cluster.kill(0);
    let disk = cluster.nodes[0].directory.join("disk");
    fs::remove_dir_all(&disk).expect("the disk is wiped");
    fs::create_dir(&disk).expect("an empty one in its place");
    cluster.restart(0);
    // The disk held the node's identity, so only an operator can know that the old node will not return.
    let old_node = cluster.status().await.expect("a status")["nodes"][0]["id"].to_string();
    cluster.try_cli(&["node", "remove", &old_node, "--force"]).await.expect("the node is removed");
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    let mut after = cluster.chunk_counts().await;
    after.sort_unstable();
    assert_eq!(after, before);
    // The new disk has everything, so another node can now fail.
    cluster.kill(1);
    for number in 0..6 {
        assert_eq!(s3.get("wiped", &format!("key{number}")).await, Some(seeded_body(number, 300_000)));
    }
}

/// Starts a node on an empty mount point, where it joins as a new node, for `duration`. Then starts it on its volume, and
/// removes the accidental node with the command that the status suggests.
pub(super) async fn simulate_late_mount(
    cluster: &mut TestCluster,
    node: usize,
    duration: Duration,
    time_limit: Duration,
) {
    let disk = cluster.nodes[node].directory.join("disk");
    let disks = cluster.nodes[node].disks();
    cluster.kill(node);
    disks.iter().for_each(|disk| simulate_unmount(disk));
    cluster.restart(node);
    let has_problem = async |cluster: &TestCluster, down: &str| {
        let status = cluster.status().await.unwrap_or_default();
        let problems = status["problems"].as_array().cloned().unwrap_or_default();
        let remove = format!("`cairn node remove {down} --force`");
        problems
            .iter()
            .any(|problem| problem["kind"] == "node-replaced" && problem["action"].to_string().contains(&remove))
    };
    let real_node = old_disk::read_node_id(&disk.with_extension("volume"));
    eventually("the status reports the empty volume", time_limit, || has_problem(cluster, &real_node)).await;
    tokio::time::sleep(duration).await;
    let accidental_node = old_disk::read_node_id(&disk);
    cluster.kill(node);
    disks.iter().for_each(|disk| simulate_remount(disk));
    cluster.restart(node);
    eventually("the status reports the accidental node", time_limit, || has_problem(cluster, &accidental_node)).await;
    eventually("it is removed", time_limit, async || {
        cluster.try_cli(&["node", "remove", &accidental_node, "--force"]).await.is_ok()
    })
    .await;
}

/// Asserts that equally sized disks hold the same number of chunks, within 10%.
fn assert_evenly_distributed(chunks: &[u64]) {
    let mean = chunks.iter().sum::<u64>() as f64 / chunks.len() as f64;
    assert!(chunks.iter().all(|count| (*count as f64 - mean).abs() <= mean / 10.0), "{chunks:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_node_that_is_drained_and_removed_under_load_fails_no_request() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("full").await;
    for number in 0..20 {
        s3.put("full", &format!("key{number}"), seeded_body(number, 4_000_000)).await;
    }
    let workload = KeyWorkload::start(cluster.s3(), 3).await;
    cluster.add_node().await;
    cluster.wait_until_healthy_under_load(Duration::from_secs(90)).await;
    let chunks = cluster.chunk_counts().await;
    println!("chunks on four nodes: {chunks:?}");
    // 20 objects of 62 chunks, plus the workload's writes: more than 1,200 chunks.
    assert!(chunks.len() == 4 && chunks.iter().sum::<u64>() > 3 * 1200);
    assert_evenly_distributed(&chunks);

    let first_node = cluster.status().await.expect("a status")["nodes"][0]["id"].to_string();
    let error = cluster.try_cli(&["node", "remove", &first_node]).await.expect_err("it is in use");
    assert!(error.contains("drain"), "{error}");
    cluster.try_cli(&["node", "drain", &first_node]).await.expect("it is drained");
    let started = Instant::now();
    while let Err(error) = cluster.try_cli(&["node", "remove", &first_node]).await {
        assert!(started.elapsed() < Duration::from_secs(90), "{error}\n{}", cluster.log_tails());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    println!("drained in {:?}", started.elapsed());
    cluster.kill(0);
    let chunks = cluster.chunk_counts().await;
    println!("chunks on three nodes: {chunks:?}");
    assert!(chunks.len() == 3);
    assert_evenly_distributed(&chunks);
    tokio::time::sleep(Duration::from_secs(5)).await;
    let failures = workload.failures_since(Duration::ZERO);
    assert!(failures.is_empty(), "{failures:?}");
    workload.stop_and_verify().await;
    let (code, output) = cluster.run_cli(&["fsck"]).await;
    assert_eq!(code, 0, "{output}");
    for number in 0..20 {
        assert_eq!(s3.get("full", &format!("key{number}")).await, Some(seeded_body(number, 4_000_000)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_rolling_restart_under_load_fails_no_request() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let workload = KeyWorkload::start(cluster.s3(), 5).await;
    for node in 0..3 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.terminate(node).await;
        cluster.restart(node);
        cluster.wait_until_healthy_under_load(Duration::from_secs(60)).await;
    }
    let failures = workload.failures_since(Duration::ZERO);
    assert!(failures.is_empty(), "{failures:?}");
    workload.stop_and_verify().await;
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_cluster_tolerates_one_full_disk_of_three_until_it_has_space_again() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(small) = TmpfsDisk::mount(directory.path().join("small"), 256) else {
        eprintln!("skipped: a tmpfs cannot be mounted here");
        return;
    };
    let arguments = ["--gc-grace", "2s", "--reserve", "64MiB"];
    let mut cluster = TestCluster::start(2, &arguments).await;
    cluster.add_node_in(small.0.clone(), &[]).await;
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    let s3 = cluster.s3();
    s3.create_bucket("full").await;
    let workload = KeyWorkload::start(cluster.s3(), 7).await;
    // Write more than the small disk can hold.
    for number in 0..30 {
        s3.put("full", &format!("key{number}"), seeded_body(number, 8 << 20)).await;
    }
    let status = cluster.status().await.expect("a status");
    assert_eq!(status["health"], "degraded", "{status:#}");
    for number in [0, 29] {
        assert_eq!(s3.get("full", &format!("key{number}")).await, Some(seeded_body(number, 8 << 20)));
    }
    for number in 1..30 {
        s3.delete("full", &format!("key{number}")).await;
    }
    cluster.wait_until_healthy_under_load(Duration::from_secs(90)).await;
    let failures = workload.failures_since(Duration::ZERO);
    assert!(failures.is_empty(), "{failures:?}");
    workload.stop_and_verify().await;
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    let (code, output) = cluster.run_cli(&["fsck", "--verify"]).await;
    assert_eq!(code, 0, "{output}");
    assert_eq!(s3.get("full", "key0").await, Some(seeded_body(0, 8 << 20)));
}
