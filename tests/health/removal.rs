//! A removal loses no data unless the operator accepts that, and can be undone.

use super::{
    MIB, by_votes, count_problems, count_unreadable, fill, has_problem, put_all, start, start_on_small_disks, unplug,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_loses_data_needs_consent_and_the_disk_can_be_taken_back() {
    let server = start(6, &["--redundancy", "4+2"]).await;
    let s3 = server.s3();
    put_all(&s3, 0..3, MIB).await;
    let order = by_votes(&server).await;
    let running = server.disk_id(order[2]);
    order[..2].iter().for_each(|index| unplug(&server, *index));
    server.status_when("two disks are down", |status| count_problems(status, "disk-down") == 2).await;

    let forced = server.admin(&["disk", "remove", &running, "--force"]).await;
    let refusal = forced.expect_err("a removal that makes every object unreadable is refused");
    assert!(refusal.contains("3 chunks cannot be read") && refusal.contains("--accept-data-loss"), "{refusal}");
    assert_eq!(count_unreadable(&s3, 0..3, MIB).await, 0);

    let done = server.admin(&["disk", "remove", &running, "--accept-data-loss"]).await.expect("the disk is removed");
    assert!(done.contains("chunks given up: 3;"), "{done}");
    let status = server.status_when("the loss is seen", |status| has_problem(status, "data-unavailable")).await;
    let advice = status["problems"].to_string();
    assert!(advice.contains(&format!("cairn disk undrain {running}")) && !advice.contains("empty it"), "{advice}");

    server.admin(&["disk", "undrain", &running]).await.expect("the disk is taken back");
    server.status_when("the data is back", |status| status["health"] == "degraded").await;
    assert_eq!(count_unreadable(&s3, 0..3, MIB).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_stop_a_metadata_group_is_refused() {
    let server = start(3, &[]).await;
    server.settled().await;
    let running = server.disk_id(1);
    unplug(&server, 0);
    server
        .status_when("a disk is down", |status| has_problem(status, "disk-down") && status["health"] == "degraded")
        .await;
    for flag in ["--force", "--accept-data-loss"] {
        let refusal = server.admin(&["disk", "remove", &running, flag]).await.expect_err("it is refused");
        assert!(refusal.contains("no majority"), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_leave_too_few_disks_with_space_is_refused() {
    let Some((server, volumes)) = start_on_small_disks(&[128; 3], &[]).await else { return };
    server.settled().await;
    fill(&server, &volumes[0].0.join("filler")).await;
    let removal = server.admin(&["disk", "remove", &server.disk_id(1), "--force"]).await;
    put_all(&server.s3(), 0..3, MIB).await;
    assert!(removal.expect_err("it is refused").contains("uploads would fail"));
}
