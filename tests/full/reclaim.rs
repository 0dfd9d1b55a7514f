//! The space of small objects, which live in the metadata, returns after they are deleted.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use http::StatusCode;

use super::{RECLAIM_TIMEOUT, WRITERS, mount_small_disks};
use crate::harness::s3::content_md5;
use crate::harness::{TestS3Client, TestServer, TmpfsDisk, eventually, seeded_body};

/// The largest object that goes into the metadata.
const INLINE_LEN: usize = 16 << 10;
const MIB: u64 = 1 << 20;

fn used_bytes(disk: &TmpfsDisk) -> u64 {
    let stat = rustix::fs::statvfs(&disk.0).expect("its file system");
    (stat.f_blocks - stat.f_bfree) * stat.f_frsize
}

/// Writes objects numbered from `next` until each writer is refused or `end` is reached, and returns those stored.
async fn put_until_refused(s3: &TestS3Client, next: &AtomicU64, end: u64) -> Vec<u64> {
    let writers = (0..WRITERS).map(async |_| {
        let mut stored = Vec::new();
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= end {
                return stored;
            }
            match s3.try_put("small", &number.to_string(), seeded_body(number, INLINE_LEN)).await.expect("a response") {
                StatusCode::OK => stored.push(number),
                StatusCode::SERVICE_UNAVAILABLE => return stored,
                status => panic!("PUT {number}: {status}"),
            }
        }
    });
    join_all(writers).await.concat()
}

async fn delete_objects(s3: &TestS3Client, numbers: &[u64]) {
    for batch in numbers.chunks(500) {
        let keys: String = batch.iter().map(|number| format!("<Object><Key>{number}</Key></Object>")).collect();
        let xml = format!("<Delete><Quiet>true</Quiet>{keys}</Delete>").into_bytes();
        let md5 = content_md5(&xml);
        let response = s3.send_with_headers("POST", "/small", "delete=", &[("content-md5", &md5)], xml).await;
        let text = response.expect("a response").text().await.expect("a body");
        assert!(text.contains("<DeleteResult") && !text.contains("<Error>"), "{text}");
    }
}

/// Fills a disk, deletes the objects that are not kept, and waits until little more than the rest is in use.
async fn fill_and_delete(should_keep: fn(&u64) -> bool) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(disks) = mount_small_disks(directory.path(), 1, 256) else { return };
    let disk = &disks[0];
    let server =
        TestServer::start_on(directory, vec![disk.0.clone()], &["--metadata-groups", "1", "--reserve", "64MiB"]).await;
    let s3 = server.s3();
    s3.create_bucket("small").await;
    // Cutting the Raft log frees space for more, so the disk is full only when a later round stores nothing.
    let next = AtomicU64::new(0);
    let mut stored = Vec::new();
    let deadline = Instant::now() + RECLAIM_TIMEOUT;
    loop {
        let round = put_until_refused(&s3, &next, u64::MAX).await;
        if round.is_empty() && stored.len() as u64 * INLINE_LEN as u64 > 112 * MIB {
            break;
        }
        assert!(Instant::now() < deadline, "only {} objects fit", stored.len());
        stored.extend(round);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    let (remaining, deleted): (Vec<u64>, Vec<u64>) = stored.into_iter().partition(should_keep);
    delete_objects(&s3, &deleted).await;
    // Besides the live objects: tolerated garbage, the ballast, the logs and preallocated files.
    let expected = remaining.len() as u64 * INLINE_LEN as u64 * 5 / 4 + 72 * MIB;
    eventually("the space returns", RECLAIM_TIMEOUT / 2, async || used_bytes(disk) < expected).await;

    eventually("writes are accepted", RECLAIM_TIMEOUT / 2, async || {
        put_until_refused(&s3, &next, next.load(Ordering::Relaxed) + 200).await.len() == 200
    })
    .await;
    for number in remaining.iter().step_by(10) {
        assert!(s3.get("small", &number.to_string()).await == Some(seeded_body(*number, INLINE_LEN)), "{number}");
    }
    assert_eq!(server.sum_metric("cairn_disk_failures_total", "").await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_full_of_small_objects_is_empty_after_all_are_deleted() {
    fill_and_delete(|_| false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_space_returns_although_every_file_keeps_some_small_objects() {
    fill_and_delete(|number| number.is_multiple_of(5)).await;
}
