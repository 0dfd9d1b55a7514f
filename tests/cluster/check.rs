//! Tests of the admin commands that inspect chunks (`explain`, `fsck` and `scrub`), and of leader balancing.

use std::collections::HashMap;
use std::time::Duration;

use super::TestCluster;
use crate::harness::{eventually, flip_byte, free_port, http_client, seeded_body};

#[tokio::test(flavor = "multi_thread")]
async fn in_full_corrupt_and_unreachable_copies_are_explained_found_and_repaired() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("checked").await;
    let bytes = seeded_body(1, 400_000);
    s3.put("checked", "a/key +ü", bytes.clone()).await;
    s3.put("checked", "small", seeded_body(2, 100)).await;
    eventually("fsck is clean", Duration::from_secs(60), || async {
        cluster.run_cli(&["fsck", "--verify"]).await.0 == 0
    })
    .await;

    let (code, output) = cluster.run_cli(&["explain", "s3://checked/a/key +ü", "--json"]).await;
    assert_eq!(code, 0, "{output}");
    let explanation: serde_json::Value = serde_json::from_str(&output).expect("JSON");
    let chunks = explanation["chunks"].as_array().expect("chunks");
    assert_eq!((chunks.len(), &explanation["size"]), (7, &400_000.into()));
    for chunk in chunks {
        let copies = chunk["copies"].as_array().expect("copies");
        assert!(
            copies.len() == 3 && copies.iter().all(|copy| copy["state"] == "whole" && copy["home"] == true),
            "{chunk}"
        );
    }
    assert!(
        explanation["nodes"].as_array().expect("nodes").iter().all(|node| node["lost"] == 0 && node["last_copy"] == 0)
    );
    let (_, output) = cluster.run_cli(&["explain", "s3://checked/small"]).await;
    assert!(output.contains("inline with its metadata") && output.contains("no impact"), "{output}");
    for invalid_path in ["s3://checked/none", "s3://none/key", "checked/small"] {
        assert_ne!(cluster.run_cli(&["explain", invalid_path]).await.0, 0);
    }

    let disk = cluster.nodes[1].directory.join("disk");
    assert!(flip_byte(&disk, &bytes[100_000..100_032]));
    assert_eq!(cluster.run_cli(&["fsck"]).await.0, 0, "only --verify detects corruption");
    let (code, output) = cluster.run_cli(&["fsck", "--verify", "--repair"]).await;
    assert!(code == 1 && output.contains("1 corrupt"), "{output}");
    eventually("the copy is repaired", Duration::from_secs(60), || async {
        cluster.run_cli(&["fsck", "--verify"]).await.0 == 0
    })
    .await;

    // A scrub finds corruption too, and repairs it without operator action.
    assert!(flip_byte(&disk, &bytes[200_000..200_032]));
    assert_eq!(cluster.run_cli(&["scrub", "start"]).await.0, 0);
    eventually("the scrub has found it", Duration::from_secs(60), || async {
        let (_, output) = cluster.run_cli(&["scrub", "status", "--json"]).await;
        let status: serde_json::Value = serde_json::from_str(&output).expect("JSON");
        let disks = status["disks"].as_array().expect("disks");
        let corrupt: u64 = disks.iter().filter_map(|disk| disk["corrupt"].as_u64()).sum();
        corrupt == 1
            && disks.len() == 3
            && disks.iter().all(|disk| disk["running"] == false && disk["finished"].is_string())
    })
    .await;
    eventually("the copy is repaired", Duration::from_secs(60), || async {
        cluster.run_cli(&["fsck", "--verify"]).await.0 == 0
    })
    .await;
    assert_eq!(s3.get("checked", "a%2Fkey%20%2B%C3%BC").await, Some(bytes));

    cluster.kill(2);
    eventually("the node counts as down", Duration::from_secs(60), || async {
        let (code, output) = cluster.run_cli(&["fsck"]).await;
        code == 1 && output.contains("a disk that is down")
    })
    .await;
    let (_, output) = cluster.run_cli(&["explain", "s3://checked/a/key +ü"]).await;
    let names_last_copies = output.contains("chunks down to one copy") || output.contains("1 chunk down to one copy");
    assert!(output.contains("unreachable") && names_last_copies, "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn fsck_names_the_objects_of_lost_chunks() {
    let cluster = TestCluster::start_single_node(&[]).await;
    let s3 = cluster.s3();
    for bucket in ["empty", "some", "whole"] {
        s3.create_bucket(bucket).await;
    }
    let bytes = seeded_body(1, 300_000);
    for key in ["a%2F%20%C3%BC", "same"] {
        s3.put("some", key, bytes.clone()).await;
    }
    for bucket in ["some", "whole"] {
        s3.put(bucket, "other", seeded_body(2, 300_000)).await;
    }
    eventually("fsck is clean", Duration::from_secs(60), || async {
        cluster.run_cli(&["fsck", "--verify"]).await.0 == 0
    })
    .await;
    assert!(flip_byte(&cluster.nodes[0].directory.join("disk"), &bytes[100_000..100_032]));
    let (code, output) = cluster.run_cli(&["fsck", "--verify", "--json"]).await;
    let report: serde_json::Value = serde_json::from_str(&output).expect("JSON");
    assert_eq!((code, report["findings"].as_array().map(Vec::len)), (1, Some(1)), "{output}");
    assert_eq!(report["damaged"], serde_json::json!(["s3://some/a/ ü", "s3://some/same"]), "{output}");
    let (_, output) = cluster.run_cli(&["fsck"]).await;
    assert!(output.contains("1 lost") && output.contains("damaged: s3://some/same"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_leaders_are_spread_over_the_nodes() {
    let mut cluster = TestCluster::start_single_node(&["--metadata-groups", "5"]).await;
    let metrics = format!("127.0.0.1:{}", free_port());
    cluster.add_node_with(&["--metrics", &metrics]).await;
    cluster.add_node().await;
    eventually("each node leads two groups", Duration::from_secs(60), || async {
        let Some(status) = cluster.status().await else { return false };
        let mut groups_led: HashMap<&str, usize> = HashMap::new();
        for group in status["groups"].as_array().expect("groups") {
            *groups_led.entry(group["leader"]["disk"].as_str().unwrap_or("nobody")).or_default() += 1;
        }
        groups_led.len() == 3 && groups_led.values().all(|count| *count == 2)
    })
    .await;
    eventually("the metrics show that a node leads", Duration::from_secs(10), || async {
        let scrape = http_client().get(format!("http://{metrics}/metrics")).send().await.expect("a response");
        let scrape = scrape.text().await.expect("text");
        scrape.lines().any(|line| line.starts_with("cairn_raft_leads{") && line.ends_with(" 1"))
    })
    .await;
}
