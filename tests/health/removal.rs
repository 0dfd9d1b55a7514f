//! A removal loses no data unless the operator accepts that, and can be undone.

use super::{MIB, by_votes, count_unreadable, has_problem, put_all, start, unplug};

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_loses_data_needs_consent_and_the_disk_can_be_taken_back() {
    let server = start(6, &["--redundancy", "4+2"]).await;
    let s3 = server.s3();
    put_all(&s3, 0..3, MIB).await;
    let order = by_votes(&server).await;
    let running = server.disk_id(order[2]);
    order[..2].iter().for_each(|index| unplug(&server, *index));
    server
        .status_when("two disks are down", |status| status["problems"].to_string().matches("disk-down").count() == 2)
        .await;

    let refusal = server.admin(&["disk", "remove", &running, "--force"]).await.expect_err("it is refused");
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
    let running = server.disk_id(1);
    unplug(&server, 0);
    server
        .status_when("a disk is down", |status| has_problem(status, "disk-down") && status["health"] == "degraded")
        .await;
    let refusal = server.admin(&["disk", "remove", &running, "--accept-data-loss"]).await.expect_err("it is refused");
    assert!(refusal.contains("no majority"), "{refusal}");
}
