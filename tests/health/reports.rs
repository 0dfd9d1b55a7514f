//! The status follows the data, not the plan.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::{
    BUCKET, MIB, count_problems, count_unreadable, disks_by_voter_count, fill_disk, has_problem, put_objects,
    start_on_small_disks, start_with_bucket, unplug_disk,
};
use crate::harness::{TestServer, eventually, segment_files};

/// Checks that the status counts `lost_count` chunks, and does not report a healthy cluster before that.
async fn assert_reported_as_lost(server: &TestServer, lost_count: usize) {
    let is_decided = |status: &Value| status["lost_chunks"] == lost_count || status["health"] == "healthy";
    let status = server.wait_for_status("the loss is counted", is_decided).await;
    assert_eq!(
        [&status["health"], &status["condition"]],
        ["degraded", "data-lost"],
        "{lost_count} objects are unreadable"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_that_lack_a_shard_on_a_full_disk_lower_the_tolerance() {
    let Some((server, volumes)) = start_on_small_disks(&[128; 6], &["--redundancy", "4+2"]).await else { return };
    let full_volume = &volumes[disks_by_voter_count(&server).await[0]].0;
    assert!(server.status().await["tolerance"]["text"].as_str().is_some_and(|text| text.contains("any 2 disks")));
    fill_disk(&server, &full_volume.join("filler")).await;
    put_objects(&server.s3(), 0..5, MIB).await;
    let report = server.try_cli(&["status"]).await.expect("a status");
    assert!(report.contains("any 1 disk") && !report.contains("any 2 disks"), "{report}");
    assert!(report.contains("5 chunks have too few") && report.contains("left to clients"), "{report}");
    assert!(!report.contains("No action needed") && !report.contains("Converting"), "{report}");
    fs::remove_file(full_volume.join("filler")).expect("the filler is removed");
    assert!(
        server.wait_until_settled().await["tolerance"]["text"]
            .as_str()
            .is_some_and(|text| text.contains("any 2 disks"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_deleted_segments_lower_the_tolerance() {
    let server = start_with_bucket(6, &["--redundancy", "4+2", "--failures", "2", "--repair-rate", "1KiB"]).await;
    put_objects(&server.s3(), 0..20, MIB).await;
    assert_eq!(server.wait_until_settled().await["tolerance"]["disks"], 2);
    segment_files(&server.disks()[0]).into_iter().for_each(|path| fs::remove_file(path).expect("a segment is deleted"));
    let status = server.wait_for_status("the loss is seen", |status| status["health"] != "healthy").await;
    assert_eq!(status["tolerance"]["disks"], 1, "{}", status["tolerance"]);
    assert!(has_problem(&status, "segments-lost"), "{status:#}");
    // Repair has completed one chunk and waits for its rate. The disks list the others when they next scan them.
    server.try_cli(&["gc", "run"]).await.expect("a scan of all disks");
    let status = server.wait_for_status("the disks have found the gaps", |status| status["misplaced"] != 0).await;
    assert_eq!(status["tolerance"]["disks"], 1, "{status:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_the_metrics_follow_the_status() {
    let server = start_with_bucket(6, &["--redundancy", "4+2", "--failures", "2"]).await;
    put_objects(&server.s3(), 0..2, MIB).await;
    let metrics_are = async |state: &str, disks: f64| {
        server.sum_metric("cairn_health", state).await == 1.0
            && server.sum_metric("cairn_tolerance", "disks").await == disks
    };
    eventually("the metrics are healthy", Duration::from_secs(60), || metrics_are("\"healthy", 2.0)).await;
    unplug_disk(&server, 0);
    eventually("the metrics are degraded", Duration::from_secs(60), || metrics_are("degraded", 1.0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_data_cannot_be_read_is_unavailable_and_offers_no_removal() {
    let server = start_with_bucket(6, &["--redundancy", "4+2"]).await;
    put_objects(&server.s3(), 0..2, MIB).await;
    disks_by_voter_count(&server).await[..3].iter().for_each(|index| unplug_disk(&server, *index));
    let status =
        server.wait_for_status("three disks are down", |status| count_problems(status, "disk-down") == 3).await;
    assert_eq!(count_unreadable(&server.s3(), 0..2, MIB).await, 2);
    assert!(status["health"] == "unavailable" && !status["problems"].to_string().contains("--force"), "{status:#}");
    assert!(has_problem(&status, "data-unavailable"), "{status:#}");
    assert!(!status["tolerance"].to_string().contains("replace"), "{status:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_chunks_of_which_no_disk_has_a_copy_are_reported_as_lost() {
    let mut server = start_with_bucket(6, &[]).await;
    put_objects(&server.s3(), 0..200, 20_000).await;
    let emptied = disks_by_voter_count(&server).await;
    server.terminate().await;
    for index in &emptied[..3] {
        fs::remove_dir_all(server.disks()[*index].join("chunks")).expect("the chunks are deleted");
    }
    server.restart().await;
    let lost_count = count_unreadable(&server.s3(), 0..200, 20_000).await;
    assert!(lost_count > 0);
    assert_reported_as_lost(&server, lost_count).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_chunks_that_were_only_on_three_replaced_disks_are_reported_until_their_objects_are_deleted() {
    let mut server = start_with_bucket(6, &[]).await;
    let s3 = server.s3();
    put_objects(&s3, 0..150, 20_000).await;
    let order = disks_by_voter_count(&server).await;
    let dead_disks: Vec<String> = order[..3].iter().map(|index| server.disk_id(*index)).collect();
    server.terminate().await;
    for path in order[..3].iter().map(|index| &server.disks()[*index]) {
        fs::remove_dir_all(path).and_then(|()| fs::create_dir(path)).expect("the disk is replaced");
    }
    server.restart().await;
    let lost_count = count_unreadable(&s3, 0..150, 20_000).await;
    assert!(lost_count > 0);
    let is_down = |status: &Value| status["disks"].to_string().matches(r#""up":false"#).count() == 3;
    let before = server.wait_for_status("the old disks are down", is_down).await;
    let mut refusals = 0;
    for disk in &dead_disks {
        if server.try_cli(&["disk", "remove", disk, "--force"]).await.is_err() {
            refusals += 1;
            server.try_cli(&["disk", "remove", disk, "--accept-data-loss"]).await.expect("the disk is given up");
        }
    }
    assert_reported_as_lost(&server, lost_count).await;
    assert!(refusals > 0 && has_problem(&before, "data-unavailable"), "{refusals} refusals after {before:#}");
    assert!(before["health"] == "unavailable" && !before["problems"].to_string().contains("--force"), "{before:#}");
    for key in 0..150 {
        s3.delete(BUCKET, &key.to_string()).await;
    }
    server.wait_until_settled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_short_chunks_have_one_copy_more_than_the_scheme_has_parity_shards() {
    let server = start_with_bucket(6, &["--redundancy", "2+3"]).await;
    put_objects(&server.s3(), 0..10, 20_000).await;
    server.wait_for_healthy_pieces(40, Duration::from_secs(90)).await;
    for (scheme, copies) in [("2+2", 30), ("2+4", 50)] {
        server.try_cli(&["config", "set", "redundancy", scheme]).await.expect("the scheme is changed");
        server.wait_for_healthy_pieces(copies, Duration::from_secs(90)).await;
    }
    assert_eq!(count_unreadable(&server.s3(), 0..10, 20_000).await, 0);
}
