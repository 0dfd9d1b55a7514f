//! Tests a disk that hangs instead of failing: its file system blocks either all writes or all reads.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use futures::future::join_all;

use crate::harness::{LoopDisk, TestS3Client, TestServer, eventually, seeded_body};
use crate::powercut::mount::MountedVolume;
use crate::powercut::volume::MemoryVolume;

const BUCKETS: usize = 8;
const LENGTHS: [usize; 2] = [1_000, 300_000];

/// A frozen file system, thawed on drop because a process blocked on it could not be killed.
pub struct FrozenFileSystem(PathBuf);

impl FrozenFileSystem {
    pub fn freeze(disk: &LoopDisk) -> Self {
        let frozen = Command::new("fsfreeze").arg("-f").arg(&disk.path).status();
        assert!(frozen.is_ok_and(|status| status.success()), "the file system is frozen");
        Self(disk.path.clone())
    }
}

impl Drop for FrozenFileSystem {
    fn drop(&mut self) {
        let _ = Command::new("fsfreeze").arg("-u").arg(&self.0).status();
    }
}

/// Writes and reads back an object of each length in a bucket. Returns whether everything succeeded.
async fn can_write_and_read(s3: &TestS3Client, bucket: usize, round: u64) -> bool {
    let bucket = format!("bucket{bucket}");
    for length in LENGTHS {
        let key = format!("{round}/{length}");
        let bytes = seeded_body(round + length as u64, length);
        let put = s3.try_put(&bucket, &key, bytes.clone()).await;
        if !put.is_ok_and(|status| status.is_success()) {
            return false;
        }
        let Ok(response) = s3.send("GET", &format!("/{bucket}/{key}"), "", Vec::new()).await else { return false };
        if !response.status().is_success() || response.bytes().await.ok().as_deref() != Some(&bytes[..]) {
            return false;
        }
    }
    true
}

async fn all_buckets_work(s3: &TestS3Client, round: u64) -> bool {
    join_all((0..BUCKETS).map(|bucket| can_write_and_read(s3, bucket, round))).await.into_iter().all(|works| works)
}

async fn assert_rounds_readable(s3: &TestS3Client, rounds: &[u64]) {
    for round in rounds {
        for bucket in 0..BUCKETS {
            for length in LENGTHS {
                let stored = s3.get(&format!("bucket{bucket}"), &format!("{round}/{length}")).await;
                assert!(stored == Some(seeded_body(round + length as u64, length)), "bucket{bucket}/{round}/{length}");
            }
        }
    }
}

/// Hangs one of the server's three disks while the guard from `hang` lives: first until it is marked down, then
/// briefly. Checks that no request waits for the disk and that all data is intact afterwards.
async fn assert_tolerates_hang<H>(server: &mut TestServer, hang: impl Fn() -> H) {
    let s3 = server.s3();
    for bucket in 0..BUCKETS {
        s3.create_bucket(&format!("bucket{bucket}")).await;
    }
    let mut rounds = vec![0];
    assert!(all_buckets_work(&s3, 0).await);
    // Restart to empty the caches, so that reads reach the disk.
    server.kill();
    server.restart().await;

    for hang_number in 1..=2u64 {
        let hang_guard = hang();
        let hung_at = Instant::now();
        let mut round = hang_number * 1000;
        while !all_buckets_work(&s3, round).await {
            assert!(hung_at.elapsed() < Duration::from_secs(20), "others take over:\n{}", server.log_tail());
            tokio::time::sleep(Duration::from_millis(100)).await;
            round += 1;
        }
        rounds.push(round);
        // From here on no request may wait for the disk. The first hang lasts until the disk is marked down.
        let hang_secs = if hang_number == 1 { 20 } else { 0 };
        while hung_at.elapsed() < Duration::from_secs(hang_secs) {
            round += 1;
            let started = Instant::now();
            assert!(all_buckets_work(&s3, round).await, "the other disks keep working");
            assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
            rounds.push(round);
            // Pace the writes so that the backlog to repair does not depend on the machine's speed.
            tokio::time::sleep(Duration::from_millis(400)).await;
        }
        assert_eq!(server.sum_metric("cairn_disk_up", "").await, if hang_number == 1 { 2.0 } else { 3.0 });
        assert_rounds_readable(&s3, &rounds).await;
        drop(hang_guard);
        eventually("the disk is back", Duration::from_secs(180), || async {
            server.sum_metric("cairn_disk_up", "").await == 3.0 && crate::full::replicas_are_in_sync(server).await
        })
        .await;
        assert_rounds_readable(&s3, &rounds).await;
    }
    server.kill();
    server.restart().await;
    assert_rounds_readable(&server.s3(), &rounds).await;
    assert!(all_buckets_work(&server.s3(), 9999).await);
    server.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_succeed_while_the_writes_of_one_disk_hang() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = LoopDisk::mount(&directory, "hung", 512) else {
        eprintln!("skipped: a file system of its own cannot be mounted here");
        return;
    };
    let disks = vec![disk.path.join("disk"), directory.path().join("disk2"), directory.path().join("disk3")];
    let mut server = TestServer::start_on(directory, disks, &[]).await;
    let s3 = server.s3();
    join_all((0..BUCKETS).map(async |bucket| s3.create_bucket(&format!("bucket{bucket}")).await)).await;
    assert!(all_buckets_work(&s3, 0).await);
    server.wait_until_settled().await;

    let frozen = FrozenFileSystem::freeze(&disk);
    eventually("the other disks take over", Duration::from_secs(20), || all_buckets_work(&s3, 1)).await;
    let is_degraded = |status: &serde_json::Value| status["health"] == "degraded";
    server.wait_for_status("the hung disk is reported", is_degraded).await;
    assert_rounds_readable(&s3, &[0, 1]).await;
    drop(frozen);
    server.kill();
    drop(disk);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_whose_writes_hang_is_bypassed_within_seconds_and_recovers() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = LoopDisk::mount(&directory, "hung", 512) else {
        eprintln!("skipped: a file system of its own cannot be mounted here");
        return;
    };
    let disks = vec![disk.path.join("disk"), directory.path().join("disk2"), directory.path().join("disk3")];
    let mut server = TestServer::start_on(directory, disks, &[]).await;
    assert_tolerates_hang(&mut server, || FrozenFileSystem::freeze(&disk)).await;
    drop(disk);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_whose_reads_hang_is_bypassed_within_seconds_and_recovers() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mount_point = directory.path().join("hung");
    let Some(mounted) = MountedVolume::mount(MemoryVolume::default(), &mount_point) else {
        eprintln!("skipped: file systems cannot be mounted here");
        return;
    };
    let disks = vec![mount_point.join("disk"), directory.path().join("disk2"), directory.path().join("disk3")];
    let mut server = TestServer::start_on(directory, disks, &[]).await;
    assert_tolerates_hang(&mut server, || mounted.hang_reads()).await;
    mounted.unmount();
}
