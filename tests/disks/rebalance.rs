//! Tests how much work twelve directories do when one is added, one is lost, or the server restarts.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::StreamExt;

use crate::harness::{Server, body, eventually};

const CHUNK_LEN: usize = 20 << 10;
const DEADLINE: Duration = Duration::from_secs(180);
const CLIENTS: usize = 32;

fn disk_id(directory: &Path) -> String {
    let identity = fs::read(directory.join("cairn.json")).expect("an identity");
    let identity: serde_json::Value = serde_json::from_slice(&identity).expect("JSON");
    identity["disk"].as_str().expect("the disk's id").to_owned()
}

/// Waits until a move of at least `minimum` copies has ended, and checks its cost since the server started. A
/// new disk scans its empty index once.
async fn check_move(server: &Server, what: &str, chunks: u64, minimum: f64, new_disks: f64) {
    let moved = async || server.metric("cairn_moved_bytes_total", "").await / CHUNK_LEN as f64;
    let begun = Instant::now();
    eventually("copies move", DEADLINE, || async { moved().await > 0.0 }).await;
    server.wait_until_healthy_with(3 * chunks, DEADLINE).await;
    let (took, moved) = (begun.elapsed(), moved().await);
    let entries = server.metric("cairn_index_entries_read_total", "").await;
    println!(
        "{what}: {moved} copies moved ({:.2} times the minimum) in {took:.1?}, {:.0} a second; {entries} index entries read",
        moved / minimum,
        moved / took.as_secs_f64()
    );
    assert!((0.8 * minimum..=1.2 * minimum).contains(&moved), "{what}: {moved} copies moved; the minimum is {minimum}");
    assert!(entries <= 5.0 * moved, "{what}: {entries} index entries were read to move {moved} copies");
    assert_eq!(server.metric("cairn_full_scans_total", "").await, new_disks, "{what}");
}

async fn add_and_lose_a_disk(chunks: u64) {
    let mut server = Server::start(12, &[]).await;
    // Space pressure causes a scan when it begins, and depends on the machine's free space.
    assert!(server.admin(&["config", "set", "gc-pressure", "off"]).await.is_ok());
    let s3 = &server.s3();
    s3.create_bucket("small").await;
    let put = |seed: u64| async move { s3.put("small", &seed.to_string(), body(seed, CHUNK_LEN)).await };
    futures::stream::iter(0..chunks).for_each_concurrent(CLIENTS, put).await;
    server.wait_until_healthy_with(3 * chunks, DEADLINE).await;

    assert!(server.terminate().await.success());
    server.restart().await;
    server.wait_until_healthy_with(3 * chunks, DEADLINE).await;
    for metric in ["cairn_full_scans_total", "cairn_moved_bytes_total"] {
        assert_eq!(server.metric(metric, "").await, 0.0, "{metric} after a restart");
    }

    assert!(server.terminate().await.success());
    server.add_disk("added");
    server.restart().await;
    check_move(&server, "adding a disk", chunks, 3.0 * chunks as f64 / 13.0, 1.0).await;

    let lost = server.disks()[5].clone();
    let id = disk_id(&lost);
    let minimum = server.metric("cairn_chunk_chunks", &id).await;
    assert!(server.terminate().await.success());
    server.destroy_disk(&lost);
    server.restart().await;
    let remove = async || server.admin(&["disk", "remove", &id, "--force"]).await.is_ok();
    eventually("the lost disk is removed", DEADLINE, remove).await;
    check_move(&server, "losing a disk", chunks, minimum, 0.0).await;

    let s3 = &server.s3();
    let get = |seed: u64| async move {
        assert!(s3.get("small", &seed.to_string()).await == Some(body(seed, CHUNK_LEN)), "object {seed}");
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
