//! The status follows the data, not the plan.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::{
    BUCKET, MIB, by_votes, count_problems, count_unreadable, fill, has_problem, put_all, start, start_on_small_disks,
    unplug,
};
use crate::harness::{Server, eventually, segments};

/// Checks that the status counts `lost` chunks, and does not report a healthy cluster before that.
async fn assert_reported_as_lost(server: &Server, lost: usize) {
    let is_decided = |status: &Value| status["lost_chunks"] == lost || status["health"] == "healthy";
    let status = server.status_when("the loss is counted", is_decided).await;
    assert_eq!([&status["health"], &status["condition"]], ["degraded", "data-lost"], "{lost} objects are unreadable");
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_that_lack_a_shard_on_a_full_disk_lower_the_tolerance() {
    let Some((server, volumes)) = start_on_small_disks(&[128; 6], &["--redundancy", "4+2"]).await else { return };
    let full = &volumes[by_votes(&server).await[0]].0;
    assert!(server.status().await["tolerance"]["text"].as_str().is_some_and(|text| text.contains("any 2 disks")));
    fill(&server, &full.join("filler")).await;
    put_all(&server.s3(), 0..5, MIB).await;
    let report = server.admin(&["status"]).await.expect("a status");
    assert!(report.contains("any 1 disk") && !report.contains("any 2 disks"), "{report}");
    assert!(report.contains("5 chunks have too few") && report.contains("left to clients"), "{report}");
    assert!(!report.contains("No action needed") && !report.contains("Converting"), "{report}");
    fs::remove_file(full.join("filler")).expect("the filler is removed");
    assert!(server.settled().await["tolerance"]["text"].as_str().is_some_and(|text| text.contains("any 2 disks")));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_deleted_segments_lower_the_tolerance() {
    let server = start(6, &["--redundancy", "4+2", "--failures", "2", "--repair-rate", "1KiB"]).await;
    put_all(&server.s3(), 0..20, MIB).await;
    assert_eq!(server.settled().await["tolerance"]["disks"], 2);
    segments(&server.disks()[0]).into_iter().for_each(|path| fs::remove_file(path).expect("a segment is deleted"));
    let status = server.status_when("the loss is seen", |status| status["health"] != "healthy").await;
    assert_eq!(status["tolerance"]["disks"], 1, "{}", status["tolerance"]);
    assert!(has_problem(&status, "segments-lost"), "{status:#}");
    // Repair has completed one chunk and waits for its rate. The disks list the others when they next scan them.
    server.admin(&["gc", "run"]).await.expect("a scan of all disks");
    let status = server.status_when("the disks have found the gaps", |status| status["misplaced"] != 0).await;
    assert_eq!(status["tolerance"]["disks"], 1, "{status:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_metrics_follow_the_status() {
    let server = start(6, &["--redundancy", "4+2", "--failures", "2"]).await;
    put_all(&server.s3(), 0..2, MIB).await;
    let metrics_are = async |state: &str, disks: f64| {
        server.metric("cairn_health", state).await == 1.0 && server.metric("cairn_tolerance", "disks").await == disks
    };
    eventually("the metrics are healthy", Duration::from_secs(60), || metrics_are("\"healthy", 2.0)).await;
    unplug(&server, 0);
    eventually("the metrics are degraded", Duration::from_secs(60), || metrics_are("degraded", 1.0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_data_cannot_be_read_is_unavailable_and_offers_no_removal() {
    let server = start(6, &["--redundancy", "4+2"]).await;
    put_all(&server.s3(), 0..2, MIB).await;
    by_votes(&server).await[..3].iter().for_each(|index| unplug(&server, *index));
    let status = server.status_when("three disks are down", |status| count_problems(status, "disk-down") == 3).await;
    assert_eq!(count_unreadable(&server.s3(), 0..2, MIB).await, 2);
    assert!(status["health"] == "unavailable" && !status["problems"].to_string().contains("--force"), "{status:#}");
    assert!(has_problem(&status, "data-unavailable"), "{status:#}");
    assert!(!status["tolerance"].to_string().contains("replace"), "{status:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_chunks_of_which_no_disk_has_a_copy_are_reported_as_lost() {
    let mut server = start(6, &[]).await;
    put_all(&server.s3(), 0..200, 20_000).await;
    let emptied = by_votes(&server).await;
    server.terminate().await;
    for index in &emptied[..3] {
        fs::remove_dir_all(server.disks()[*index].join("chunks")).expect("the chunks are deleted");
    }
    server.restart().await;
    let lost = count_unreadable(&server.s3(), 0..200, 20_000).await;
    assert!(lost > 0);
    assert_reported_as_lost(&server, lost).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_chunks_that_were_only_on_three_replaced_disks_are_reported_until_their_objects_are_deleted() {
    let mut server = start(6, &[]).await;
    let s3 = server.s3();
    put_all(&s3, 0..150, 20_000).await;
    let order = by_votes(&server).await;
    let dead: Vec<String> = order[..3].iter().map(|index| server.disk_id(*index)).collect();
    server.terminate().await;
    for path in order[..3].iter().map(|index| &server.disks()[*index]) {
        fs::remove_dir_all(path).and_then(|()| fs::create_dir(path)).expect("the disk is replaced");
    }
    server.restart().await;
    let lost = count_unreadable(&s3, 0..150, 20_000).await;
    assert!(lost > 0);
    let is_down = |status: &Value| status["disks"].to_string().matches(r#""up":false"#).count() == 3;
    let before = server.status_when("the old disks are down", is_down).await;
    let mut refusals = 0;
    for disk in &dead {
        if server.admin(&["disk", "remove", disk, "--force"]).await.is_err() {
            refusals += 1;
            server.admin(&["disk", "remove", disk, "--accept-data-loss"]).await.expect("the disk is given up");
        }
    }
    assert_reported_as_lost(&server, lost).await;
    assert!(refusals > 0 && has_problem(&before, "data-unavailable"), "{refusals} refusals after {before:#}");
    assert!(before["health"] == "unavailable" && !before["problems"].to_string().contains("--force"), "{before:#}");
    for key in 0..150 {
        s3.delete(BUCKET, &key.to_string()).await;
    }
    server.settled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_short_chunks_have_one_copy_more_than_the_scheme_has_parity_shards() {
    let server = start(6, &["--redundancy", "2+3"]).await;
    put_all(&server.s3(), 0..10, 20_000).await;
    server.wait_until_healthy_with(40, Duration::from_secs(90)).await;
    for (scheme, copies) in [("2+2", 30), ("2+4", 50)] {
        server.admin(&["config", "set", "redundancy", scheme]).await.expect("the scheme is changed");
        server.wait_until_healthy_with(copies, Duration::from_secs(90)).await;
    }
    assert_eq!(count_unreadable(&server.s3(), 0..10, 20_000).await, 0);
}
