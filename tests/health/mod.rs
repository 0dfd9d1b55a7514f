//! Tests of one server with several disks: the status is true, background work leaves space for clients, and no command
//! or damage leads to a dead end.

mod capacity;
mod removal;
mod reports;
mod salvage;

use std::path::Path;

use serde_json::Value;

use crate::full::fill_free_space;
use crate::harness::{TestS3Client, TestServer, TmpfsDisk, seeded_body};

const BUCKET: &str = "data";
const MIB: usize = 1 << 20;

/// Starts a server with one metadata group and a bucket, on a tmpfs of each size in MiB.
async fn start_on_small_disks(sizes: &[u32], arguments: &[&str]) -> Option<(TestServer, Vec<TmpfsDisk>)> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mount = |(size, number): (&u32, u32)| TmpfsDisk::mount(directory.path().join(format!("volume{number}")), *size);
    let Some(volumes) = sizes.iter().zip(0..).map(mount).collect::<Option<Vec<_>>>() else {
        eprintln!("skipped: a tmpfs cannot be mounted here");
        return None;
    };
    let paths = volumes.iter().map(|volume| volume.0.join("disk")).collect();
    let server = TestServer::start_on(directory, paths, &[&["--metadata-groups", "1"], arguments].concat()).await;
    server.s3().create_bucket(BUCKET).await;
    Some((server, volumes))
}

/// Starts a server with one metadata group and a bucket, on directories of one file system.
async fn start_with_bucket(disks: usize, arguments: &[&str]) -> TestServer {
    let server = TestServer::start(disks, &[&["--metadata-groups", "1"], arguments].concat()).await;
    server.s3().create_bucket(BUCKET).await;
    server
}

async fn put_objects(s3: &TestS3Client, keys: std::ops::Range<u64>, len: usize) {
    for key in keys {
        s3.put(BUCKET, &key.to_string(), seeded_body(key, len)).await;
    }
}

/// Returns how many of the objects cannot be read.
async fn count_unreadable(s3: &TestS3Client, keys: std::ops::Range<u64>, len: usize) -> usize {
    let mut unreadable = 0;
    for key in keys {
        unreadable += usize::from(s3.try_get(BUCKET, &key.to_string()).await != Ok(Some(seeded_body(key, len))));
    }
    unreadable
}

fn count_problems(status: &Value, kind: &str) -> usize {
    status["problems"].as_array().into_iter().flatten().filter(|problem| problem["kind"] == kind).count()
}

fn has_problem(status: &Value, kind: &str) -> bool {
    count_problems(status, kind) > 0
}

/// Returns the indexes of the server's disks, those without a voter first.
async fn disks_by_voter_count(server: &TestServer) -> Vec<usize> {
    let groups = server.wait_until_settled().await["groups"].to_string();
    let mut indexes: Vec<usize> = (0..server.disks().len()).collect();
    indexes.sort_by_key(|index| groups.matches(&server.disk_id(*index)).count());
    indexes
}

/// Fills a disk's file system to below the reserve of 16 MiB, and waits until the disk has measured that. A measurement
/// in the middle of filling can already report the disk as full, although it still accepts short pieces.
async fn fill_disk(server: &TestServer, filler: &Path) {
    fill_free_space(filler, 12 << 20);
    let free = |disk: &Value| Some(disk["capacity"].as_u64()? - disk["used"].as_u64()?);
    let is_full = |status: &Value| {
        let mut disks = status["disks"].as_array().into_iter().flatten();
        has_problem(status, "disk-full") && disks.any(|disk| free(disk).is_some_and(|free| free < 16 << 20))
    };
    server.wait_for_status("the disk is full", is_full).await;
}

/// Moves a disk's directory away, so that the disk goes down.
#[allow(clippy::disallowed_methods, reason = "a test takes a disk away; nothing needs to be durable")]
fn unplug_disk(server: &TestServer, index: usize) {
    let path = &server.disks()[index];
    std::fs::rename(path, path.with_extension("away")).expect("a directory is moved");
}
