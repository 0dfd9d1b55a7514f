//! Tests a real server whose disks get corrupted, disappear, return and fill up.

pub mod damage;
mod erasure;
mod many;
mod rebalance;

use std::fs;
use std::path::Path;
use std::time::Duration;

use http::StatusCode;

use crate::harness::{TestServer, TmpfsDisk, eventually, flip_byte, seeded_body, segment_files};

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_byte_is_never_served_and_is_healed_from_another_copy() {
    let server = TestServer::start(3, &[]).await;
    let s3 = server.s3();
    s3.create_bucket("rot").await;
    let bytes = seeded_body(1, 200_000);
    s3.put("rot", "key", bytes.clone()).await;

    // The third copy may still be in flight when the PUT returns.
    let disks = server.disks().to_vec();
    let needle = bytes[100_000..100_032].to_vec();
    eventually("three copies", Duration::from_secs(60), || async {
        disks.iter().filter(|disk| segments_contain(disk, &needle)).count() == 3
    })
    .await;
    // The test cannot know which copy a read tries first, so it corrupts each in turn until one is detected.
    let mut first_read_disk = None;
    for disk in &disks {
        assert!(flip_byte(disk, &needle), "the copy on {} is where it was", disk.display());
        assert_eq!(s3.get("rot", "key").await.as_deref(), Some(&bytes[..]));
        if server.sum_metric("cairn_chunk_corrupt_total", "").await >= 1.0 {
            first_read_disk = Some(disk);
            break;
        }
        let mut corrupt_needle = needle.clone();
        corrupt_needle[0] = !corrupt_needle[0];
        assert!(flip_byte(disk, &corrupt_needle), "the byte is flipped back");
    }
    let disk = first_read_disk.expect("one of the copies was read, found bad, and counted");
    eventually("the copy is healed", Duration::from_secs(60), || async { segments_contain(disk, &needle) }).await;
    assert_eq!(s3.get("rot", "key").await.as_deref(), Some(&bytes[..]));
}

fn segments_contain(disk: &Path, needle: &[u8]) -> bool {
    segment_files(disk).iter().any(|path| {
        let bytes = fs::read(path).expect("a segment can be read");
        bytes.windows(needle.len()).any(|window| window == needle)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn with_one_copy_only_a_flipped_byte_fails_the_read() {
    let server = TestServer::start(1, &[]).await;
    let s3 = server.s3();
    s3.create_bucket("rot").await;
    let bytes = seeded_body(2, 100_000);
    s3.put("rot", "key", bytes.clone()).await;
    assert!(flip_byte(&server.disks()[0], &bytes[50_000..50_032]));
    let response = s3.send("GET", "/rot/key", "", Vec::new()).await.expect("a response");
    assert_eq!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);
    assert!(response.text().await.expect("a body").contains("<Code>InternalError</Code>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_disappears_at_run_time_is_skipped_and_catches_up_when_it_returns() {
    let mut server = TestServer::start(3, &[]).await;
    let s3 = server.s3();
    s3.create_bucket("away").await;
    s3.put("away", "before", seeded_body(1, 100_000)).await;

    let disk = server.disks()[0].clone();
    let moved_path = server.path().join("aside");
    move_directory(&disk, &moved_path);
    // Until it is marked down, the disk would still receive copies through its open files.
    eventually("the disk is marked down", Duration::from_secs(15), || async {
        server.sum_metric("cairn_disk_up", "").await == 2.0
    })
    .await;
    eventually("writes continue", Duration::from_secs(15), || async {
        s3.try_put("away", "during", seeded_body(2, 100_000)).await.is_ok_and(|status| status.is_success())
    })
    .await;
    for round in 0..20 {
        s3.put("away", &format!("during/{round}"), seeded_body(round, 60_000)).await;
    }
    assert_eq!(s3.get("away", "before").await, Some(seeded_body(1, 100_000)));
    assert_eq!(s3.get("away", "during").await, Some(seeded_body(2, 100_000)));

    server.kill();
    move_directory(&moved_path, &disk);
    server.restart().await;
    assert_eq!(s3.get("away", "during").await, Some(seeded_body(2, 100_000)));
    let needle = seeded_body(2, 100_000)[70_000..70_032].to_vec();
    eventually("the disk has what it missed", Duration::from_secs(60), || async { segments_contain(&disk, &needle) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_starts_and_works_with_one_disk_missing() {
    let mut server = TestServer::start(3, &[]).await;
    let s3 = server.s3();
    s3.create_bucket("gone").await;
    s3.put("gone", "before", seeded_body(1, 100_000)).await;
    server.kill();
    fs::remove_dir_all(&server.disks()[1]).expect("the disk is removed");
    server.restart().await;
    assert_eq!(s3.get("gone", "before").await, Some(seeded_body(1, 100_000)));
    s3.put("gone", "after", seeded_body(2, 100_000)).await;
    assert_eq!(s3.get("gone", "after").await, Some(seeded_body(2, 100_000)));
    assert_eq!(s3.list("gone").await, ["after", "before"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_is_absent_at_the_start_is_exported_as_down_until_it_is_back() {
    let mut server = TestServer::start(3, &[]).await;
    server.kill();
    let disk = server.disks()[1].clone();
    let moved_path = server.path().join("aside");
    let identity = fs::read(disk.join("cairn.json")).expect("an identity");
    let identity: serde_json::Value = serde_json::from_slice(&identity).expect("JSON");
    move_directory(&disk, &moved_path);
    server.restart().await;
    let is_exported_as = async |up: u8| {
        server.scrape_metrics().await.contains(&format!("cairn_disk_up{{disk={}}} {up}\n", identity["disk"]))
    };
    eventually("it is down", Duration::from_secs(60), || is_exported_as(0)).await;
    assert_eq!(server.sum_metric("cairn_disk_up", "").await, 2.0);
    move_directory(&moved_path, &disk);
    eventually("it is up", Duration::from_secs(60), || is_exported_as(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_new_data_until_deletes_free_space() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = TmpfsDisk::mount(directory.path().join("small"), 320) else {
        eprintln!("skipped: a tmpfs cannot be mounted here");
        return;
    };
    let server =
        TestServer::start_on(directory, vec![disk.0.clone()], &["--gc-grace", "2s", "--reserve", "64MiB"]).await;
    let s3 = server.s3();
    s3.create_bucket("full").await;

    let mut stored = Vec::new();
    let refused = loop {
        let key = format!("{:03}", stored.len());
        let response = s3.send("PUT", &format!("/full/{key}"), "", seeded_body(stored.len() as u64, 8 << 20)).await;
        let response = response.expect("a response");
        if !response.status().is_success() {
            break response;
        }
        stored.push(key);
        assert!(stored.len() < 60, "more data was accepted than fits");
    };
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(refused.text().await.expect("a body").contains("<Code>StorageFull</Code>"));

    assert_eq!(s3.get("full", "000").await, Some(seeded_body(0, 8 << 20)));
    assert_eq!(s3.list("full").await, stored);
    for key in &stored[1..] {
        s3.delete("full", key).await;
    }
    eventually("space comes back", Duration::from_secs(60), || async {
        s3.try_put("full", "again", seeded_body(99, 8 << 20)).await.is_ok_and(|status| status.is_success())
    })
    .await;
    assert_eq!(s3.get("full", "000").await, Some(seeded_body(0, 8 << 20)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_can_be_rebuilt_from_the_segments() {
    let mut server = TestServer::start(1, &[]).await;
    let s3 = server.s3();
    s3.create_bucket("index").await;
    for number in 0..20 {
        s3.put("index", &format!("{number}"), seeded_body(number, 50_000 + number as usize)).await;
    }
    server.kill();
    fs::remove_dir_all(server.disks()[0].join("chunks/index")).expect("the index is removed");
    let output =
        crate::harness::cairn_command().arg("rebuild-index").arg(&server.disks()[0]).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    server.restart().await;
    for number in 0..20 {
        assert_eq!(s3.get("index", &format!("{number}")).await, Some(seeded_body(number, 50_000 + number as usize)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_deleted_data_is_collected_after_the_grace_time() {
    let server = TestServer::start(3, &["--gc-grace", "2s"]).await;
    let s3 = server.s3();
    s3.create_bucket("garbage").await;
    for number in 0..30 {
        s3.put("garbage", &format!("{number}"), seeded_body(number, 1 << 20)).await;
    }
    s3.put("garbage", "kept", seeded_body(1000, 1 << 20)).await;
    eventually("three copies", Duration::from_secs(60), || async { count_pieces(&server).await == 93.0 }).await;
    for number in 0..30 {
        s3.delete("garbage", &format!("{number}")).await;
    }
    eventually("the garbage is gone", Duration::from_secs(60), || async { count_pieces(&server).await == 3.0 }).await;
    assert_eq!(s3.get("garbage", "kept").await, Some(seeded_body(1000, 1 << 20)));
}

async fn count_pieces(server: &TestServer) -> f64 {
    server.sum_metric("cairn_chunk_chunks", "").await
}

#[allow(clippy::disallowed_methods, reason = "a test takes a disk away; nothing needs to be durable")]
fn move_directory(from: &Path, to: &Path) {
    fs::rename(from, to).expect("a directory is moved");
}
