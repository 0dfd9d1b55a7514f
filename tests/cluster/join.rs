//! Tests of nodes discovering each other, being rejected, and rejoining.

use std::time::{Duration, Instant};

use super::{TestCluster, open_log_file};
use crate::harness::{cairn_command, eventually, free_port, seeded_body};

#[tokio::test(flavor = "multi_thread")]
async fn in_full_copies_and_voters_grow_to_three_as_nodes_join() {
    let mut cluster = TestCluster::start_single_node(&[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("grows").await;
    for number in 0..8 {
        s3.put("grows", &format!("key{number}"), seeded_body(number, 300_000)).await;
    }
    cluster.add_node().await;
    cluster.add_node().await;
    let elapsed = cluster.wait_until_healthy(Duration::from_secs(60)).await;
    println!("three copies and three voters {elapsed:?} after the third node was started");
    let chunks = cluster.chunk_counts().await;
    assert!(chunks.len() == 3 && chunks.iter().all(|count| *count == chunks[0] && *count > 0), "{chunks:?}");
    // The first node is not needed any more.
    cluster.kill(0);
    cluster.restart_gateway().await;
    for number in 0..8 {
        assert_eq!(cluster.s3().get("grows", &format!("key{number}")).await, Some(seeded_body(number, 300_000)));
    }
}

/// The objects are stored in the Raft log, so the leader has to send appends of the largest size.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_missed_megabytes_of_small_objects_catches_up() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("missed").await;
    cluster.kill(2);
    let write = async |number: u64| {
        eventually("a write is acknowledged", Duration::from_secs(60), async || {
            let put = s3.try_put("missed", &format!("key{number}"), seeded_body(number, 15_000)).await;
            put.is_ok_and(|status| status.is_success())
        })
        .await;
    };
    for batch in 0..50 {
        futures::future::join_all((0..8).map(|number| write(batch * 8 + number))).await;
    }
    cluster.restart(2);
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    // From here on, a majority includes the restarted node.
    cluster.kill(0);
    write(400).await;
    assert_eq!(s3.get("missed", "key399").await, Some(seeded_body(399, 15_000)));
}

/// Starts three nodes, of which the last has missed 6 MB of log entries and has a link of 250 KiB/s.
async fn start_with_a_slow_voter() -> TestCluster {
    let mut cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    let s3 = cluster.s3();
    s3.create_bucket("missed").await;
    cluster.terminate(2).await;
    for number in 0..400 {
        eventually("a write is acknowledged", Duration::from_secs(60), async || {
            s3.try_put("missed", &format!("key{number}"), seeded_body(number, 15_000))
                .await
                .is_ok_and(|status| status.is_success())
        })
        .await;
    }
    cluster.network.limit_rate(2, 250 << 10);
    cluster.restart(2);
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_voter_behind_a_slow_link_catches_up_and_completes_a_majority() {
    let mut cluster = start_with_a_slow_voter().await;
    cluster.terminate(1).await;
    let s3 = cluster.s3();
    eventually("the slow voter acknowledges a write", Duration::from_secs(120), async || {
        s3.try_put("missed", "new", seeded_body(0, 10)).await.is_ok_and(|status| status.is_success())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_voter_behind_a_slow_link_is_reported_until_it_has_caught_up() {
    let cluster = start_with_a_slow_voter().await;
    eventually("the lag is reported", Duration::from_secs(60), async || {
        let status = cluster.status().await.unwrap_or_default();
        status["problems"].to_string().contains("voter-lagging") && status["health"] == "degraded"
    })
    .await;
    cluster.wait_until_healthy(Duration::from_secs(90)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_started_with_the_same_flags_form_one_cluster() {
    let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
    let join: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    assert_nodes_form_one_cluster(&ports, &join.join(",")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_on_one_lan_find_each_other() {
    assert_nodes_form_one_cluster(&[free_port(), free_port(), free_port()], "mdns").await;
}

async fn assert_nodes_form_one_cluster(ports: &[u16], join: &str) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut children: Vec<_> = ports
        .iter()
        .map(|port| {
            let child = cairn_command()
                .arg("storage")
                .arg(directory.path().join(port.to_string()))
                .args(["--rpc", &format!("127.0.0.1:{port}"), "--join", join, "--bootstrap-expect", "3"])
                .stdout(std::process::Stdio::null())
                .stderr(open_log_file(&directory.path().join(format!("{port}.log"))))
                .spawn();
            child.expect("it starts")
        })
        .collect();
    let identity = |port: &u16| {
        let file = directory.path().join(port.to_string()).join("cairn.json");
        let json: serde_json::Value = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
        Some(json["cluster"].as_str()?.to_owned())
    };
    eventually("all have a cluster", Duration::from_secs(60), || async {
        ports.iter().all(|port| identity(port).is_some())
    })
    .await;
    let clusters: std::collections::BTreeSet<_> = ports.iter().map(identity).collect();
    for child in &mut children {
        let _ = (child.kill(), child.wait());
    }
    assert_eq!(clusters.len(), 1, "{clusters:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_the_wrong_secret_or_from_another_cluster_is_rejected() {
    let cluster = TestCluster::start_single_node(&[]).await;
    // Bypass the proxy and connect to the node's TLS port directly.
    let join = format!("127.0.0.1:{}", cluster.nodes[0].rpc_port);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let rpc = format!("127.0.0.1:{}", free_port());
    let wrong_secret_run = cairn_command()
        .env("CAIRN_CLUSTER_SECRET", "some other secret of another cluster")
        .arg("storage")
        .arg(directory.path().join("disk"))
        .args(["--rpc", &rpc, "--join", &join])
        .output()
        .expect("it runs");
    let stderr = String::from_utf8_lossy(&wrong_secret_run.stderr);
    assert!(!wrong_secret_run.status.success() && stderr.contains("secret"), "{stderr}");
    assert!(!directory.path().join("disk/cairn.json").exists());

    let foreign_directory = directory.path().join("of another cluster");
    let mut foreign_node =
        cairn_command().arg("storage").arg(&foreign_directory).args(["--rpc", &rpc]).spawn().expect("it starts");
    eventually("it has formed", Duration::from_secs(60), || async { foreign_directory.join("cluster-map").exists() })
        .await;
    let _ = (foreign_node.kill(), foreign_node.wait());
    let foreign_run = cairn_command()
        .arg("storage")
        .arg(&foreign_directory)
        .args(["--rpc", &rpc, "--join", &join])
        .output()
        .expect("it runs");
    let stderr = String::from_utf8_lossy(&foreign_run.stderr);
    assert!(!foreign_run.status.success() && stderr.contains("cluster"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_nodes_come_back_in_any_order_and_at_other_addresses() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("moves").await;
    s3.put("moves", "key", seeded_body(1, 500_000)).await;
    for node in 0..3 {
        cluster.kill(node);
    }
    for node in [2, 0, 1] {
        cluster.assign_new_port(node).await;
        cluster.restart(node);
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    cluster.restart_gateway().await;
    cluster.wait_until_healthy(Duration::from_secs(40)).await;
    assert_eq!(cluster.s3().get("moves", "key").await, Some(seeded_body(1, 500_000)));
    cluster.s3().put("moves", "other", seeded_body(2, 500_000)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_that_moves_to_another_node_is_found_there() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("moves").await;
    s3.put("moves", "key", seeded_body(1, 500_000)).await;
    let started = Instant::now();
    // Simulate moving the disk into another machine that has no disk of its own yet.
    cluster.kill(2);
    let new_directory = cluster.nodes[2].directory.with_extension("elsewhere");
    cairn_storage::durable::rename(&cluster.nodes[2].directory, &new_directory).expect("the disk is moved");
    cluster.nodes[2].directory = new_directory;
    cluster.assign_new_port(2).await;
    cluster.restart(2);
    cluster.wait_until_healthy(Duration::from_secs(40)).await;
    println!("found after {:?}", started.elapsed());
    assert_eq!(s3.get("moves", "key").await, Some(seeded_body(1, 500_000)));
}
