//! Tests six directories at 4+2: the space that objects take, and the loss of any two directories.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use http::StatusCode;

use crate::harness::{TestServer, seeded_body, segment_files};

const CHUNK_LEN: usize = 2 << 20;
/// Whole chunks, an odd length, and less than one chunk. Every chunk is long enough for shards.
const OBJECT_LENS: [usize; 3] = [3 * CHUNK_LEN, 2 * CHUNK_LEN + 700_001, 1_234_567];
const TOTAL_SHARDS: u64 = 6 * (3 + 3 + 1);
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// Starts a server and stores the objects.
async fn start_with_objects() -> TestServer {
    let server = TestServer::start(6, &["--redundancy", "4+2", "--chunk-size", "2MiB"]).await;
    server.wait_for_healthy_pieces(0, WAIT_TIMEOUT).await;
    let s3 = server.s3();
    s3.create_bucket("coded").await;
    for (seed, len) in (0..).zip(OBJECT_LENS) {
        s3.put("coded", &format!("key{seed}"), seeded_body(seed, len)).await;
    }
    server.wait_for_healthy_pieces(TOTAL_SHARDS, WAIT_TIMEOUT).await;
    server
}

/// Reads every object whole, and in ranges that cross each boundary between shards and between chunks.
async fn assert_all_readable(server: &TestServer) {
    let s3 = server.s3();
    for (seed, len) in (0..).zip(OBJECT_LENS) {
        let key = format!("key{seed}");
        let bytes = seeded_body(seed, len);
        assert!(s3.get("coded", &key).await.is_some_and(|read| read == bytes), "{key}");
        let boundaries = (CHUNK_LEN / 4..len).step_by(CHUNK_LEN / 4).map(|at| (at - 70_001, (at + 4_099).min(len - 1)));
        for (first, last) in boundaries.chain([(0, 0), (len - 1, len - 1), (len / 3, len - 2)]) {
            let path = format!("/coded/{key}");
            let range = format!("bytes={first}-{last}");
            let response =
                s3.send_with_headers("GET", &path, "", &[("range", &range)], Vec::new()).await.expect("a response");
            assert_eq!(response.status(), StatusCode::PARTIAL_CONTENT, "{key} {range}");
            assert!(response.bytes().await.expect("a body") == bytes[first..=last], "{key} {range}");
        }
    }
}

fn copy_directory(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).expect("the old directory is deleted");
    }
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

fn delete_chunks(server: &TestServer, disk_indexes: [usize; 2]) {
    for disk_index in disk_indexes {
        fs::remove_dir_all(server.disks()[disk_index].join("chunks")).expect("the chunks are deleted");
    }
}

/// Starts the stopped server with repair almost stopped, so that the reads must decode, and stops it again.
async fn assert_degraded_reads_work(server: &mut TestServer) {
    server.environment = vec![("CAIRN_REPAIR_RATE".to_owned(), PathBuf::from("1KiB"))];
    server.restart().await;
    assert_all_readable(server).await;
    assert!(server.sum_metric("cairn_chunk_chunks", "").await < TOTAL_SHARDS as f64, "the reads were not degraded");
    server.kill();
    server.environment.clear();
}

/// For each pair of directories, starts from the same stopped cluster, deletes their chunks, reads, and heals.
async fn check_loss_of_pairs(pairs: &[[usize; 2]]) {
    let mut server = start_with_objects().await;
    assert!(server.terminate().await.success());
    let disks = server.disks().to_vec();
    let files = disks.iter().flat_map(|disk| segment_files(disk));
    let stored_bytes: u64 = files.map(|file| fs::metadata(file).expect("a segment").len()).sum();
    let ratio = stored_bytes as f64 / OBJECT_LENS.iter().sum::<usize>() as f64;
    assert!((1.5..1.6).contains(&ratio), "the objects take {ratio:.2} times their size");
    for disk in &disks {
        copy_directory(disk, &disk.with_extension("saved"));
    }
    for pair in pairs {
        println!("deleting the chunks of directories {pair:?}");
        for disk in &disks {
            copy_directory(&disk.with_extension("saved"), disk);
        }
        delete_chunks(&server, *pair);
        assert_degraded_reads_work(&mut server).await;
        server.restart().await;
        server.wait_for_healthy_pieces(TOTAL_SHARDS, WAIT_TIMEOUT).await;
        server.kill();
    }
    // The rebuilt shards must carry the data when two other directories lose theirs.
    let last = pairs.last().expect("a pair");
    let others: Vec<usize> = (0..6).filter(|disk_index| !last.contains(disk_index)).collect();
    delete_chunks(&server, [others[0], others[1]]);
    assert_degraded_reads_work(&mut server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_objects_survive_losing_the_chunks_of_two_directories_which_are_then_refilled() {
    check_loss_of_pairs(&[[1, 4]]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_objects_survive_losing_the_chunks_of_any_two_directories() {
    let pairs: Vec<_> = (0..6).flat_map(|first| (first + 1..6).map(move |second| [first, second])).collect();
    check_loss_of_pairs(&pairs).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_lost_disks_are_rebuilt_on_their_replacements() {
    let mut server = start_with_objects().await;
    server.kill();
    delete_chunks(&server, [0, 1]);
    // Metadata survives the loss of only one disk at a time, so the disks are replaced one after the other. The second
    // has no shards meanwhile, except those that it fetches itself.
    for disk_index in [0, 1] {
        let disk = server.disks()[disk_index].clone();
        fs::remove_dir_all(&disk).expect("the directory is deleted");
        fs::create_dir(&disk).expect("an empty directory");
        server.restart().await;
        assert_all_readable(&server).await;
        server.wait_for_healthy_pieces(TOTAL_SHARDS, WAIT_TIMEOUT).await;
        server.kill();
    }
    delete_chunks(&server, [2, 3]);
    assert_degraded_reads_work(&mut server).await;
}
