//! Tests disks that are completely full of small objects or unrelated files: deletes still work, the disks can be
//! reopened, and freed space is reused.

mod filled_by_others;
mod reclaim;
mod second_fault;
mod thin_volume;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use http::StatusCode;
use rustix::process::Signal;

use crate::harness::{TestS3Client, TestServer, TmpfsDisk, eventually, seeded_body};

const ARGUMENTS: &[&str] = &["--gc-grace", "2s", "--reserve", "64MiB"];
/// Small enough to be stored inline in the metadata.
const SMALL_OBJECT_LEN: usize = 10 << 10;
const WRITERS: u64 = 16;
/// Timeout for space to be reclaimed after deletes.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(90);

/// Mounts `count` file systems, or returns `None` if mounting is not permitted.
fn mount_small_disks(directory: &Path, count: usize, mebibytes: u32) -> Option<Vec<TmpfsDisk>> {
    let disks: Option<_> =
        (1..=count).map(|number| TmpfsDisk::mount(directory.join(format!("disk{number}")), mebibytes)).collect();
    if disks.is_none() {
        eprintln!("skipped: a tmpfs cannot be mounted here");
    }
    disks
}

/// Writes small objects, numbered from `first`, until every writer gets `StorageFull`. Returns the stored keys.
async fn put_until_full(s3: &TestS3Client, bucket: &str, first: u64) -> Vec<String> {
    let next = Arc::new(AtomicU64::new(first));
    let writers = (0..WRITERS).map(|_| {
        let s3 = s3.clone();
        let bucket = bucket.to_owned();
        let next = next.clone();
        tokio::spawn(async move {
            let mut stored = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                assert!(number < 100_000, "more data was accepted than fits");
                let path = format!("/{bucket}/{number:06}");
                let response =
                    s3.send("PUT", &path, "", seeded_body(number, SMALL_OBJECT_LEN)).await.expect("a response");
                if !response.status().is_success() {
                    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
                    let text = response.text().await.expect("a body");
                    assert!(text.contains("<Code>StorageFull</Code>"), "{text}");
                    return stored;
                }
                stored.push(format!("{number:06}"));
            }
        })
    });
    let mut stored: Vec<_> =
        join_all(writers).await.into_iter().flat_map(|keys| keys.expect("a writer ends")).collect();
    stored.sort();
    stored
}

async fn assert_sample_readable(s3: &TestS3Client, bucket: &str, keys: &[String]) {
    for key in keys.iter().step_by(keys.len().div_ceil(50).max(1)) {
        let number = key.parse().expect("a number");
        assert_eq!(s3.get(bucket, key).await, Some(seeded_body(number, SMALL_OBJECT_LEN)), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_small_objects_are_rejected_before_the_disks_are_full_and_space_is_reclaimed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(disks) = mount_small_disks(directory.path(), 3, 256) else { return };
    let paths = disks.iter().map(|disk| disk.0.clone()).collect();
    let mut server = TestServer::start_on(directory, paths, ARGUMENTS).await;
    let s3 = server.s3();
    s3.create_bucket("full").await;
    let mut stored = put_until_full(&s3, "full", 0).await;
    assert!(stored.len() > 3_000, "too few objects fit: {}", stored.len());
    assert_eq!(server.sum_metric("cairn_disk_up", "").await, 3.0);

    // Other requests that need space are rejected too, and the rest work. RocksDB compaction may free some space.
    let mut fills = 0;
    for (method, path, query) in [("POST", "/full/upload", "uploads="), ("PUT", "/other", "")] {
        loop {
            let response = s3.send(method, &format!("{path}{fills}"), query, Vec::new()).await.expect("a response");
            if response.status() == StatusCode::SERVICE_UNAVAILABLE {
                break;
            }
            fills += 1;
            assert!(response.status().is_success() && fills < 8, "{path}: {}", response.status());
            let new_keys = put_until_full(&s3, "full", 30_000 + 8_000 * fills).await;
            assert!(stored.len() < 30_000 && new_keys.len() < 8_000 - WRITERS as usize, "key ranges must not overlap");
            stored.extend(new_keys);
        }
    }
    assert_eq!(s3.list("full").await, stored);
    s3.delete("full", &stored.remove(0)).await;
    server.kill();
    server.restart().await;
    let s3 = server.s3();
    assert_eq!(server.sum_metric("cairn_disk_up", "").await, 3.0);
    assert_eq!(s3.list("full").await, stored);
    assert_sample_readable(&s3, "full", &stored).await;

    // Space freed by deletes can be reused, round after round.
    for round in 0..2 {
        let remaining = stored.split_off(stored.len() - stored.len() / 4);
        for keys in stored.chunks(WRITERS as usize) {
            join_all(keys.iter().map(|key| s3.delete("full", key))).await;
        }
        assert_sample_readable(&s3, "full", &remaining).await;
        // Compaction frees space gradually, so one successful write does not mean that the next will succeed.
        let bucket = format!("round{round}");
        eventually("a bucket can be made", RECLAIM_TIMEOUT, || async {
            let response = s3.send("PUT", &format!("/{bucket}"), "", Vec::new()).await;
            response.is_ok_and(|response| response.status().is_success())
        })
        .await;
        let mut rewritten = BTreeSet::new();
        let deadline = Instant::now() + RECLAIM_TIMEOUT;
        while rewritten.len() <= 1_000 {
            assert!(Instant::now() < deadline, "too little reclaimed space was reused: {}", rewritten.len());
            rewritten.extend(put_until_full(&s3, &bucket, rewritten.len() as u64).await);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let rewritten: Vec<_> = rewritten.into_iter().collect();
        for keys in rewritten.chunks(WRITERS as usize) {
            join_all(keys.iter().map(|key| s3.delete(&bucket, key))).await;
        }
        stored = remaining;
    }
    assert_eq!(server.sum_metric("cairn_disk_up", "").await, 3.0);
    assert_sample_readable(&s3, "full", &stored).await;
}

/// Starts a server on one small disk and two large ones, and creates the bucket `full`.
async fn start_with_one_small_disk() -> Option<(TestServer, TmpfsDisk)> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let small = mount_small_disks(directory.path(), 1, 256)?.remove(0);
    let paths = vec![small.0.clone(), directory.path().join("disk2"), directory.path().join("disk3")];
    let server = TestServer::start_on(directory, paths, ARGUMENTS).await;
    server.s3().create_bucket("full").await;
    Some((server, small))
}

/// Writes more small objects than the small disk's ballast has space for. Returns the stored keys.
async fn put_on_the_large_disks(s3: &TestS3Client) -> Vec<String> {
    let mut stored = Vec::new();
    for batch in 0..60u64 {
        let numbers: Vec<u64> = (batch * 100..(batch + 1) * 100).collect();
        let puts = numbers.iter().map(async |number| {
            let key = format!("{number:06}");
            s3.try_put("full", &key, seeded_body(*number, SMALL_OBJECT_LEN)).await
        });
        for (number, status) in numbers.iter().zip(join_all(puts).await) {
            match status.expect("a response") {
                StatusCode::OK => stored.push(format!("{number:06}")),
                // Expected during a leader change.
                status => assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE),
            }
        }
    }
    assert!(stored.len() > 5_000, "the others go on: {}", stored.len());
    stored
}

async fn wait_until_all_disks_caught_up(server: &TestServer) {
    eventually("the disk has caught up", Duration::from_secs(180), || async {
        server.sum_metric("cairn_disk_up", "").await == 3.0 && replicas_are_in_sync(server).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_one_disk_that_is_full_to_the_last_byte_does_not_die_and_catches_up() {
    let Some((mut server, small)) = start_with_one_small_disk().await else { return };
    // A write that precedes the server's next measurement may fail, which the next test covers. The server is paused
    // because its writes would make the allocation fail and start over, so that it would see the space return.
    server.send_signal(Signal::STOP);
    fill_file_system(&small.0.join("filler"));
    server.send_signal(Signal::CONT);
    eventually("the server sees the full disk", Duration::from_secs(30), async || server.has_logged("disk is full"))
        .await;
    let stored = put_on_the_large_disks(&server.s3()).await;
    assert_eq!(server.sum_metric("cairn_disk_up", "").await, 3.0, "the full disk is there");
    // After a kill, the full disk can be reopened using the space that its ballast reserved.
    fill_file_system(&small.0.join("filler2"));
    server.kill();
    fill_file_system(&small.0.join("filler3"));
    server.restart().await;
    let s3 = server.s3();
    assert_sample_readable(&s3, "full", &stored).await;

    for name in ["filler", "filler2", "filler3"] {
        let _ = fs::remove_file(small.0.join(name));
    }
    wait_until_all_disks_caught_up(&server).await;
    assert_sample_readable(&s3, "full", &stored).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_that_is_reopened_with_little_space_is_not_filled_by_its_backlog() {
    let Some((server, small)) = start_with_one_small_disk().await else { return };
    let s3 = server.s3();
    let filler = small.0.join("filler");
    let empty_files = small.0.join("empty");
    File::create(&filler).expect("a file");
    fs::create_dir(&empty_files).expect("a directory");
    exhaust_inodes(&small, &empty_files);
    eventually("the database fails", Duration::from_secs(30), async || {
        let _ = s3.try_delete("full", "missing").await;
        server.has_logged("serves only reads")
    })
    .await;
    let stored = put_on_the_large_disks(&s3).await;

    fill_free_space(&filler, 12 << 20);
    fs::remove_dir_all(&empty_files).expect("the inodes are freed");
    eventually("the disk is reopened", Duration::from_secs(30), async || server.has_logged("a disk is back")).await;
    // The backlog arrives within a second, unless the disk refuses it.
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(server.sum_metric("cairn_disk_failures_total", "").await, 1.0, "the disk does not fail again");
    assert_eq!(server.sum_metric("cairn_disk_up", "").await, 3.0);

    fs::remove_file(&filler).expect("the space is freed");
    wait_until_all_disks_caught_up(&server).await;
    assert_sample_readable(&s3, "full", &stored).await;
}

/// Takes all inodes with files in `directory`. The free bytes do not show that, so that the server learns of it from a
/// failed write.
fn exhaust_inodes(disk: &TmpfsDisk, directory: &Path) {
    let remounted = Command::new("mount").args(["-o", "remount,nr_inodes=512"]).arg(&disk.0).status();
    assert!(remounted.expect("mount runs").success());
    let created = (0..512).take_while(|number| File::create(directory.join(number.to_string())).is_ok());
    assert!(created.count() < 512);
}

/// Takes all currently free space in one step. Space that the disk later frees from its ballast stays available to it.
fn fill_file_system(path: &Path) {
    fill_free_space(path, 0);
}

/// Allocates a file that takes all free space except `spare_bytes` bytes.
pub fn fill_free_space(path: &Path, spare_bytes: u64) {
    let file = File::create(path).expect("a file");
    let available = || {
        let space = rustix::fs::fstatvfs(&file).expect("its file system");
        let file_bytes = file.metadata().expect("its size").blocks() * 512;
        (space.f_bavail * space.f_frsize + file_bytes).saturating_sub(spare_bytes)
    };
    let mut free = available();
    while free > 0
        && let Err(error) = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, free)
    {
        assert_eq!(error, rustix::io::Errno::NOSPC);
        // The server may have taken space meanwhile, and each failed attempt is slow.
        free = free.saturating_sub(4096).min(available());
    }
}

/// Returns whether all three replicas of each group have the same applied index.
pub async fn replicas_are_in_sync(server: &TestServer) -> bool {
    let text = server.scrape_metrics().await;
    let applied = |group: &str| -> Vec<String> {
        let lines = text.lines().filter(|line| line.starts_with("cairn_raft_applied_index{") && line.contains(group));
        lines.filter_map(|line| Some(line.rsplit(' ').next()?.to_owned())).collect()
    };
    (0..5).all(|group| {
        let applied = applied(&format!("group=\"{group}\""));
        applied.len() == 3 && applied.iter().all(|index| *index == applied[0])
    })
}
