//! A removal loses no data unless the operator accepts that, and can be undone.

use super::{
    MIB, count_problems, count_unreadable, disks_by_voter_count, fill_disk, has_problem, put_objects,
    start_on_small_disks, start_with_bucket, unplug_disk,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_loses_data_needs_consent_and_the_disk_can_be_taken_back() {
    let server = start_with_bucket(6, &["--redundancy", "4+2"]).await;
    let s3 = server.s3();
    put_objects(&s3, 0..3, MIB).await;
    let order = disks_by_voter_count(&server).await;
    let running_disk = server.disk_id(order[2]);
    order[..2].iter().for_each(|index| unplug_disk(&server, *index));
    server.wait_for_status("two disks are down", |status| count_problems(status, "disk-down") == 2).await;

    let forced = server.try_cli(&["disk", "remove", &running_disk, "--force"]).await;
    let refusal = forced.expect_err("a removal that makes every object unreadable is refused");
    assert!(refusal.contains("3 chunks cannot be read") && refusal.contains("--accept-data-loss"), "{refusal}");
    assert_eq!(count_unreadable(&s3, 0..3, MIB).await, 0);

    let output =
        server.try_cli(&["disk", "remove", &running_disk, "--accept-data-loss"]).await.expect("the disk is removed");
    assert!(output.contains("chunks given up: 3;"), "{output}");
    let status = server.wait_for_status("the loss is seen", |status| has_problem(status, "data-unavailable")).await;
    let advice = status["problems"].to_string();
    assert!(advice.contains(&format!("cairn disk undrain {running_disk}")) && !advice.contains("empty it"), "{advice}");

    server.try_cli(&["disk", "undrain", &running_disk]).await.expect("the disk is taken back");
    server.wait_for_status("the data is back", |status| status["health"] == "degraded").await;
    assert_eq!(count_unreadable(&s3, 0..3, MIB).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_stop_a_metadata_group_is_refused() {
    let server = start_with_bucket(3, &[]).await;
    server.wait_until_settled().await;
    let running_disk = server.disk_id(1);
    unplug_disk(&server, 0);
    server
        .wait_for_status("a disk is down", |status| has_problem(status, "disk-down") && status["health"] == "degraded")
        .await;
    for flag in ["--force", "--accept-data-loss"] {
        let refusal = server.try_cli(&["disk", "remove", &running_disk, flag]).await.expect_err("it is refused");
        assert!(refusal.contains("no majority"), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_leave_too_few_disks_with_space_is_refused() {
    let Some((server, volumes)) = start_on_small_disks(&[128; 3], &[]).await else { return };
    server.wait_until_settled().await;
    fill_disk(&server, &volumes[0].0.join("filler")).await;
    let removal = server.try_cli(&["disk", "remove", &server.disk_id(1), "--force"]).await;
    put_objects(&server.s3(), 0..3, MIB).await;
    assert!(removal.expect_err("it is refused").contains("uploads would fail"));
}
