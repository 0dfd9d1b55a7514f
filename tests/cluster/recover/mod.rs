//! Tests of recovery after the permanent loss of a majority.

mod operator;

use std::process::{Output, Stdio};
use std::time::Duration;

use super::{TestCluster, open_log_file};
use crate::harness::{cairn_command, eventually, free_port, seeded_body};

fn run_recover(cluster: &TestCluster, arguments: &[&str]) -> Output {
    let mut command = cairn_command();
    command.arg("recover").args(arguments).arg(cluster.nodes[0].directory.join("disk"));
    command.stdin(Stdio::null()).output().expect("it runs")
}

fn lossy_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_one_node_of_three_continues_alone_after_a_confirmed_recovery_and_grows_again() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("left").await;
    for number in 0..6 {
        s3.put("left", &format!("key{number}"), seeded_body(number, 200_000)).await;
    }
    cluster.kill(0);
    let refused = run_recover(&cluster, &["--yes"]);
    assert!(
        !refused.status.success() && lossy_text(&refused.stderr).contains("no group here has lost a majority"),
        "{}",
        lossy_text(&refused.stderr)
    );
    cluster.kill(1);
    cluster.kill(2);
    let unconfirmed = run_recover(&cluster, &[]);
    let output = lossy_text(&unconfirmed.stdout);
    assert!(!unconfirmed.status.success() && output.contains("What this loses"), "{output}");
    assert!(output.contains("group 0 on disk") && output.matches(", with all its disks").count() == 2, "{output}");
    let recovery = run_recover(&cluster, &["--yes"]);
    assert!(recovery.status.success(), "{}", lossy_text(&recovery.stderr));

    for node in cluster.nodes.drain(1..) {
        let lost_directory = node.directory.with_file_name(format!("lost{}", node.index));
        cairn_storage::durable::rename(&node.directory, &lost_directory).expect("it is put aside");
    }
    cluster.restart(0);
    cluster.restart_gateway().await;
    cluster.wait_until_healthy(Duration::from_secs(40)).await;
    let status = cluster.status().await.expect("a status");
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(1), "{status:#}");
    for number in 0..6 {
        assert_eq!(cluster.s3().get("left", &format!("key{number}")).await, Some(seeded_body(number, 200_000)));
    }
    cluster.s3().put("left", "after", seeded_body(9, 200_000)).await;

    // A removed node that returns with its old state learns that it was removed. Its data is not needed.
    let lost = cluster.nodes[0].directory.with_file_name("lost1");
    let rpc = format!("127.0.0.1:{}", free_port());
    let log_path = lost.with_extension("log");
    let mut returned_node = cairn_command()
        .arg("storage")
        .arg(lost.join("disk"))
        .args(["--rpc", &rpc, "--join", &cluster.addresses().join(",")])
        .stdout(Stdio::null())
        .stderr(open_log_file(&log_path))
        .spawn()
        .expect("it starts");
    eventually("the log reports it", Duration::from_secs(60), || async {
        lossy_text(&std::fs::read(&log_path).unwrap_or_default()).contains("was removed from the cluster")
    })
    .await;
    cluster.s3().put("left", "meanwhile", seeded_body(10, 200_000)).await;
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    let _ = (returned_node.kill(), returned_node.wait());

    cluster.add_node().await;
    cluster.add_node().await;
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    let (code, output) = cluster.run_cli(&["fsck", "--verify"]).await;
    assert_eq!(code, 0, "{output}");
    cluster.kill(0);
    cluster.restart_gateway().await;
    assert_eq!(cluster.s3().get("left", "after").await, Some(seeded_body(9, 200_000)));
    assert_eq!(cluster.s3().get("left", "key0").await, Some(seeded_body(0, 200_000)));
}

/// While partitioned, the old majority keeps leading all groups on its side. Nothing can prevent that, but a
/// gateway that reaches both sides must leave it.
#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_returning_old_majority_yields_to_the_recovered_cluster() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster.register_node_ids();
    cluster.s3().create_bucket("kept").await;
    cluster.s3().put("kept", "before", seeded_body(1, 200_000)).await;
    for node in 0..3 {
        cluster.kill(node);
    }
    let recovery = run_recover(&cluster, &["--yes"]);
    assert!(recovery.status.success(), "{}", lossy_text(&recovery.stderr));
    cluster.network.cut_link(0, 1);
    cluster.network.cut_link(0, 2);
    cluster.restart(1);
    cluster.restart(2);
    cluster.restart_gateway().await;
    let lost: Vec<_> = cluster.nodes.drain(1..).collect();
    cluster.restart(0);
    cluster.wait_until_healthy(Duration::from_secs(40)).await;
    cluster.s3().put("kept", "after", seeded_body(2, 200_000)).await;
    let recovered = cluster.status().await.expect("a status");
    assert_eq!(recovered["generation"], 1, "{recovered:#}");

    cluster.network.heal();
    for node in &lost {
        eventually("the log reports it", Duration::from_secs(60), async || {
            let log = lossy_text(&std::fs::read(node.log_path()).unwrap_or_default());
            log.contains("switching to the recovered map") && log.contains("was removed from the cluster")
        })
        .await;
    }
    // Neither their map nor their groups took over.
    cluster.restart_gateway().await;
    for (key, seed) in [("before", 1), ("after", 2)] {
        assert_eq!(cluster.s3().get("kept", key).await, Some(seeded_body(seed, 200_000)));
    }
    cluster.s3().put("kept", "at last", seeded_body(3, 200_000)).await;
    let status = cluster.status().await.expect("a status");
    assert_eq!((&status["generation"], status["disks"].as_array().map(Vec::len)), (&recovered["generation"], Some(1)));
    assert!(status["epoch"].as_u64() >= recovered["epoch"].as_u64(), "{status:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_separately_recovered_halves_reject_each_other() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let addresses = cluster.addresses();
    for node in 0..3 {
        cluster.kill(node);
    }
    for directory in [0, 1] {
        let directory = cluster.nodes[directory].directory.join("disk");
        let recovery =
            cairn_command().args(["recover", "--yes"]).arg(directory).stdin(Stdio::null()).output().expect("it runs");
        assert!(recovery.status.success(), "{}", lossy_text(&recovery.stderr));
    }
    let mut other = cluster.nodes.drain(1..).next().expect("a second node");
    cluster.restart(0);
    cluster.restart_gateway().await;
    cluster.wait_until_healthy(Duration::from_secs(40)).await;
    other.spawn(&addresses);
    eventually("both halves report the split", Duration::from_secs(60), async || {
        let status = cluster.status().await.unwrap_or_default();
        let refused = status["refused"].as_array().cloned().unwrap_or_default();
        let output = lossy_text(&std::fs::read(other.log_path()).unwrap_or_default());
        refused.iter().any(|node| {
            node["why"].as_str().is_some_and(|reason| reason.contains("recovered separately and now form two clusters"))
        }) && output.contains("recovered separately and now form two clusters")
    })
    .await;
    let (_, output) = cluster.run_cli(&["status"]).await;
    assert!(output.contains("is refused") && output.contains("empty its directories"), "{output}");
    cluster.s3().create_bucket("goes-on").await;
}
