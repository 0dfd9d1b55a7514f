//! Tests a disk that hangs instead of failing: its file system blocks either all writes or all reads.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use futures::future::join_all;

use crate::harness::{LoopDisk, S3, Server, body, eventually};
use crate::powercut::mount::Mounted;
use crate::powercut::volume::Volume;

const BUCKETS: usize = 8;
const LENGTHS: [usize; 2] = [1_000, 300_000];

/// A frozen file system, thawed on drop because a process blocked on it could not be killed.
pub struct Frozen(PathBuf);

impl Frozen {
    pub fn freeze(disk: &LoopDisk) -> Self {
        let frozen = Command::new("fsfreeze").arg("-f").arg(&disk.path).status();
        assert!(frozen.is_ok_and(|status| status.success()), "the file system is frozen");
        Self(disk.path.clone())
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = Command::new("fsfreeze").arg("-u").arg(&self.0).status();
    }
}

/// Writes and reads back an object of each length in a bucket. Returns whether everything succeeded.
async fn works(s3: &S3, bucket: usize, round: u64) -> bool {
    let bucket = format!("bucket{bucket}");
    for length in LENGTHS {
        let (key, bytes) = (format!("{round}/{length}"), body(round + length as u64, length));
        let put = s3.try_put(&bucket, &key, bytes.clone()).await;
        if !put.is_ok_and(|status| status.is_success()) {
            return false;
        }
        let Ok(answer) = s3.send("GET", &format!("/{bucket}/{key}"), "", Vec::new()).await else { return false };
        if !answer.status().is_success() || answer.bytes().await.ok().as_deref() != Some(&bytes[..]) {
            return false;
        }
    }
    true
}

async fn all_work(s3: &S3, round: u64) -> bool {
    join_all((0..BUCKETS).map(|bucket| works(s3, bucket, round))).await.into_iter().all(|works| works)
}

async fn assert_all_there(s3: &S3, rounds: &[u64]) {
    for round in rounds {
        for bucket in 0..BUCKETS {
            for length in LENGTHS {
                let found = s3.get(&format!("bucket{bucket}"), &format!("{round}/{length}")).await;
                assert!(found == Some(body(round + length as u64, length)), "bucket{bucket}/{round}/{length}");
            }
        }
    }
}

/// Hangs one of the server's three disks while the guard from `hang` lives: first until it is marked down, then
/// briefly. Checks that no request waits for the disk and that all data is intact afterwards.
async fn assert_tolerates_hang<H>(server: &mut Server, hang: impl Fn() -> H) {
    let s3 = server.s3();
    for bucket in 0..BUCKETS {
        s3.create_bucket(&format!("bucket{bucket}")).await;
    }
    let mut rounds = vec![0];
    assert!(all_work(&s3, 0).await);
    // Restart to empty the caches, so that reads reach the disk.
    server.kill();
    server.restart().await;

    for time in 1..=2u64 {
        let hung = hang();
        let since = Instant::now();
        let mut round = time * 1000;
        while !all_work(&s3, round).await {
            assert!(since.elapsed() < Duration::from_secs(20), "others take over:\n{}", server.log_tail());
            tokio::time::sleep(Duration::from_millis(100)).await;
            round += 1;
        }
        rounds.push(round);
        // From here on no request may wait for the disk. The first hang lasts until the disk is marked down.
        let until = if time == 1 { 20 } else { 0 };
        while since.elapsed() < Duration::from_secs(until) {
            round += 1;
            let began = Instant::now();
            assert!(all_work(&s3, round).await, "the other disks keep working");
            assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
            rounds.push(round);
            // Pace the writes so that the backlog to repair does not depend on the machine's speed.
            tokio::time::sleep(Duration::from_millis(400)).await;
        }
        assert_eq!(server.metric("cairn_disk_up", "").await, if time == 1 { 2.0 } else { 3.0 });
        assert_all_there(&s3, &rounds).await;
        drop(hung);
        eventually("the disk is back", Duration::from_secs(180), || async {
            server.metric("cairn_disk_up", "").await == 3.0 && crate::full::replicas_are_in_sync(server).await
        })
        .await;
        assert_all_there(&s3, &rounds).await;
    }
    server.kill();
    server.restart().await;
    assert_all_there(&server.s3(), &rounds).await;
    assert!(all_work(&server.s3(), 9999).await);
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
    let mut server = Server::start_on(directory, disks, &[]).await;
    let s3 = server.s3();
    join_all((0..BUCKETS).map(async |bucket| s3.create_bucket(&format!("bucket{bucket}")).await)).await;
    assert!(all_work(&s3, 0).await);
    server.settled().await;

    let frozen = Frozen::freeze(&disk);
    eventually("the other disks take over", Duration::from_secs(20), || all_work(&s3, 1)).await;
    let is_degraded = |status: &serde_json::Value| status["health"] == "degraded";
    server.status_when("the hung disk is reported", is_degraded).await;
    assert_all_there(&s3, &[0, 1]).await;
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
    let mut server = Server::start_on(directory, disks, &[]).await;
    assert_tolerates_hang(&mut server, || Frozen::freeze(&disk)).await;
    drop(disk);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_whose_reads_hang_is_bypassed_within_seconds_and_recovers() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = directory.path().join("hung");
    let Some(mounted) = Mounted::mount(Volume::default(), &at) else {
        eprintln!("skipped: file systems cannot be mounted here");
        return;
    };
    let disks = vec![at.join("disk"), directory.path().join("disk2"), directory.path().join("disk3")];
    let mut server = Server::start_on(directory, disks, &[]).await;
    assert_tolerates_hang(&mut server, || mounted.hang_reads()).await;
    mounted.unmount();
}
