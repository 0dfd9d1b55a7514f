//! One directory, a kill, and damage in the metadata's write-ahead log or MANIFEST.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::{BUCKET, count_unreadable, has_problem, put_objects, start_with_bucket};
use crate::harness::{TestServer, cairn_command, eventually, seeded_body};

/// Small enough to be stored in the metadata.
const OBJECT_LEN: usize = 2_000;
const OBJECTS: u64 = 40;

/// Stores the objects, kills the server at once, and returns it with the largest database file whose name matches.
async fn fill_and_kill_server(name: &str) -> (TestServer, PathBuf) {
    let mut server = start_with_bucket(1, &[]).await;
    put_objects(&server.s3(), 0..OBJECTS, OBJECT_LEN).await;
    server.kill();
    let file = largest_file(&server, name);
    (server, file)
}

fn largest_file(server: &TestServer, name: &str) -> PathBuf {
    let files = fs::read_dir(server.disks()[0].join("meta/db")).expect("a database").map(|file| file.expect("a file"));
    let matching = files.filter(|file| file.file_name().to_string_lossy().contains(name));
    matching.max_by_key(|file| file.metadata().expect("its size").len()).expect("a file").path()
}

/// Returns the offset of an object's bytes in a write-ahead log.
fn object_offset(log: &[u8], key: u64) -> usize {
    let bytes = seeded_body(key, OBJECT_LEN);
    // A block boundary may split the object, but not both of its ends.
    let find = |needle: &[u8]| log.windows(needle.len()).position(|window| window == needle);
    find(&bytes[..16]).or_else(|| find(&bytes[OBJECT_LEN - 16..])).expect("the object is in the log")
}

/// Checks that the server refuses to start and names the way out, then takes that way. Returns what `cairn recover` printed.
async fn assert_needs_recovery_and_run(server: &mut TestServer) -> String {
    let Err(exit) = server.try_restart().await else {
        let missing = count_unreadable(&server.s3(), 0..OBJECTS, OBJECT_LEN).await;
        panic!("the server started, and {missing} acknowledged objects are missing");
    };
    assert!(!exit.success());
    let log = server.log_tail();
    let output = cairn_command().arg("recover").args(server.disks()).arg("--yes").output().expect("it runs");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{printed}");
    assert!(log.contains("cairn recover"), "{log}");
    server.restart().await;
    printed
}

/// Flips a bit at the chosen offset of a database file, and checks that `recover` corrects it and keeps the original.
async fn assert_flipped_bit_is_corrected(name: &str, offset: fn(&[u8]) -> usize) {
    let (mut server, file) = fill_and_kill_server(name).await;
    let mut bytes = fs::read(&file).expect("the file is read");
    let at = offset(&bytes);
    bytes[at] ^= 4;
    fs::write(&file, &bytes).expect("the file is written");
    let printed = assert_needs_recovery_and_run(&mut server).await;
    assert_eq!(count_unreadable(&server.s3(), 0..OBJECTS, OBJECT_LEN).await, 0);
    assert!(
        printed.contains(&format!("offset {at} of")) && printed.contains("No acknowledged write is lost"),
        "{printed}"
    );
    let original = server.disks()[0].join("meta.damaged.1/db").join(file.file_name().expect("a name"));
    assert!(fs::read(original).expect("the original is kept") == bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_the_log_is_corrected_and_the_original_is_kept() {
    assert_flipped_bit_is_corrected(".log", |log| object_offset(log, OBJECTS / 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_the_manifest_is_corrected_and_the_original_is_kept() {
    assert_flipped_bit_is_corrected("MANIFEST", |manifest| manifest.len() / 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_the_name_of_the_manifest_loses_nothing() {
    let (mut server, file) = fill_and_kill_server("CURRENT").await;
    let mut bytes = fs::read(&file).expect("the file is read");
    bytes[12] ^= 1;
    fs::write(&file, &bytes).expect("the file is written");
    assert!(assert_needs_recovery_and_run(&mut server).await.contains("No acknowledged write is lost"));
    assert_eq!(count_unreadable(&server.s3(), 0..OBJECTS, OBJECT_LEN).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_writes_before_a_lost_sector_of_the_log_are_salvaged_and_the_rest_is_reported() {
    let (mut server, file) = fill_and_kill_server(".log").await;
    let mut bytes = fs::read(&file).expect("the log is read");
    let at = object_offset(&bytes, OBJECTS / 2).next_multiple_of(512);
    bytes[at..at + 512].fill(0);
    fs::write(&file, &bytes).expect("the log is written");
    let printed = assert_needs_recovery_and_run(&mut server).await;
    assert!(printed.contains("records cannot be read") && printed.contains("last write at"), "{printed}");
    let s3 = server.s3();
    assert_eq!(count_unreadable(&s3, 0..OBJECTS / 2, OBJECT_LEN).await, 0);
    s3.put(BUCKET, "new", seeded_body(0, OBJECT_LEN)).await;
    server.try_cli(&["fsck", "--verify"]).await.expect("the store is consistent");
}

#[tokio::test(flavor = "multi_thread")]
async fn salvaged_objects_whose_chunks_were_collected_are_reported_as_lost() {
    const CHUNKED_LEN: usize = 100_000;
    let mut server = start_with_bucket(1, &["--gc-grace", "1s"]).await;
    server.wait_until_settled().await;
    let s3 = server.s3();
    put_objects(&s3, 0..3, CHUNKED_LEN).await;
    put_objects(&s3, 3..4, OBJECT_LEN).await;
    for key in ["0", "1"] {
        s3.delete(BUCKET, key).await;
    }
    eventually("the chunks are collected", Duration::from_secs(60), async || {
        server.try_cli(&["gc", "run"]).await.expect("garbage is collected");
        server.status().await["space"]["physical_bytes"].as_u64().is_some_and(|bytes| bytes < 2 * CHUNKED_LEN as u64)
    })
    .await;
    server.kill();

    let file = largest_file(&server, ".log");
    let mut bytes = fs::read(&file).expect("the log is read");
    let at = object_offset(&bytes, 3).next_multiple_of(512);
    bytes[at..at + 512].fill(0);
    fs::write(&file, &bytes).expect("the log is written");
    assert_needs_recovery_and_run(&mut server).await;

    let status = server
        .wait_for_status("the loss is reported", |status| {
            assert_ne!(status["health"], "healthy");
            has_problem(status, "data-lost")
        })
        .await;
    assert_eq!(status["lost_chunks"], count_unreadable(&server.s3(), 0..3, CHUNKED_LEN).await);
    assert_eq!(status["lost_chunks"], 2);
}
