//! Tests how much work twelve directories do when one is added, one is lost, or the server restarts.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::StreamExt;

use crate::harness::{TestServer, eventually, seeded_body};

const CHUNK_LEN: usize = 20 << 10;
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
const CLIENTS: usize = 32;

fn read_disk_id(directory: &Path) -> String {
    let identity = fs::read(directory.join("cairn.json")).expect("an identity");
    let identity: serde_json::Value = serde_json::from_slice(&identity).expect("JSON");
    identity["disk"].as_str().expect("the disk's id").to_owned()
}

/// Waits until a move of at least `minimum` copies has ended, and checks its cost since the server started. A
/// new disk scans its empty index once.
async fn assert_move_is_minimal(server: &TestServer, description: &str, chunks: u64, minimum: f64, new_disks: f64) {
    let moved = async || server.sum_metric("cairn_moved_bytes_total", "").await / CHUNK_LEN as f64;
    let started = Instant::now();
    eventually("copies move", WAIT_TIMEOUT, || async { moved().await > 0.0 }).await;
    server.wait_for_healthy_pieces(3 * chunks, WAIT_TIMEOUT).await;
    let elapsed = started.elapsed();
    let moved = moved().await;
    let entries = server.sum_metric("cairn_index_entries_read_total", "").await;
    println!(
        "{description}: {moved} copies moved ({:.2} times the minimum) in {elapsed:.1?}, {:.0} a second; {entries} index entries read",
        moved / minimum,
        moved / elapsed.as_secs_f64()
    );
    assert!(
        (0.8 * minimum..=1.2 * minimum).contains(&moved),
        "{description}: {moved} copies moved; the minimum is {minimum}"
    );
    assert!(entries <= 5.0 * moved, "{description}: {entries} index entries were read to move {moved} copies");
    assert_eq!(server.sum_metric("cairn_full_scans_total", "").await, new_disks, "{description}");
}

async fn add_and_lose_a_disk(chunks: u64) {
    let mut server = TestServer::start(12, &[]).await;
    // Space pressure causes a scan when it begins, and depends on the machine's free space.
    assert!(server.try_cli(&["config", "set", "gc-pressure", "off"]).await.is_ok());
    let s3 = &server.s3();
    s3.create_bucket("small").await;
    let put = |seed: u64| async move { s3.put("small", &seed.to_string(), seeded_body(seed, CHUNK_LEN)).await };
    futures::stream::iter(0..chunks).for_each_concurrent(CLIENTS, put).await;
    server.wait_for_healthy_pieces(3 * chunks, WAIT_TIMEOUT).await;

    assert!(server.terminate().await.success());
    server.restart().await;
    server.wait_for_healthy_pieces(3 * chunks, WAIT_TIMEOUT).await;
    for metric in ["cairn_full_scans_total", "cairn_moved_bytes_total"] {
        assert_eq!(server.sum_metric(metric, "").await, 0.0, "{metric} after a restart");
    }

    assert!(server.terminate().await.success());
    server.add_disk("added");
    server.restart().await;
    assert_move_is_minimal(&server, "adding a disk", chunks, 3.0 * chunks as f64 / 13.0, 1.0).await;

    let lost_disk = server.disks()[5].clone();
    let id = read_disk_id(&lost_disk);
    let minimum = server.sum_metric("cairn_chunk_chunks", &id).await;
    assert!(server.terminate().await.success());
    server.destroy_disk(&lost_disk);
    server.restart().await;
    let remove = async || server.try_cli(&["disk", "remove", &id, "--force"]).await.is_ok();
    eventually("the lost disk is removed", WAIT_TIMEOUT, remove).await;
    assert_move_is_minimal(&server, "losing a disk", chunks, minimum, 0.0).await;

    let s3 = &server.s3();
    let get = |seed: u64| async move {
        assert!(s3.get("small", &seed.to_string()).await == Some(seeded_body(seed, CHUNK_LEN)), "object {seed}");
    };
    futures::stream::iter(0..chunks).for_each_concurrent(CLIENTS, get).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_adding_or_losing_one_of_twelve_disks_moves_little_and_a_restart_scans_nothing() {
    add_and_lose_a_disk(4_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_twelve_disks_rebalance_twenty_thousand_chunks() {
    add_and_lose_a_disk(20_000).await;
}
