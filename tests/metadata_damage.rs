//! Flipped bits in the RocksDB files of disks: they are found, repaired from other replicas, and otherwise contained.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::StatusCode;

use crate::harness::{S3, Server, body, eventually};

const BUCKET: &str = "small";
const OBJECTS: u64 = 450;
/// Stored in blob files. Together they are enough for a clean stop to flush the write-ahead log.
const LENGTH: usize = 12_000;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Long enough for the records to fill many table blocks, and incompressible.
fn key(number: u64) -> String {
    format!("{number:04}-{}", hex::encode(body(!number, 100)))
}

pub async fn fill(s3: &S3) {
    s3.create_bucket(BUCKET).await;
    for numbers in (0..OBJECTS).collect::<Vec<_>>().chunks(15) {
        futures::future::join_all(numbers.iter().map(async |n| s3.put(BUCKET, &key(*n), body(*n, LENGTH)).await)).await;
    }
}

/// Reads every object but `lost`, retrying as an SDK would.
pub async fn assert_readable(s3: &S3, lost: &[u64]) {
    for number in (0..OBJECTS).filter(|number| !lost.contains(number)) {
        eventually(&format!("object {number} is read"), TIMEOUT, async || {
            let read = s3.try_get(BUCKET, &key(number)).await;
            read.is_ok_and(|read| {
                assert!(read == Some(body(number, LENGTH)), "object {number}");
                true
            })
        })
        .await;
    }
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).expect("a database").map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

/// Flips one bit wherever `needle` starts in the metadata files of one kind.
fn flip(disk: &Path, extension: &str, needle: &[u8]) {
    let mut flipped = 0;
    let open = |path| File::options().read(true).write(true).open(path);
    // A compaction can replace a file between the listing and the opening.
    let open_all =
        |_| files(&disk.join("meta/db"), extension).into_iter().map(open).collect::<Result<Vec<_>, _>>().ok();
    for mut file in (0..10).find_map(open_all).expect("the files can be opened") {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).expect("a file");
        if let Some(at) = bytes.windows(needle.len()).position(|window| window == needle) {
            file.write_all_at(&[bytes[at] ^ 1], at as u64).expect("a byte is written");
            flipped += 1;
        }
    }
    assert!(flipped > 0, "no .{extension} file of {} has the bytes", disk.display());
}

/// Damages the body of a small object.
pub fn flip_body(disk: &Path, number: u64) {
    flip(disk, "blob", &body(number, LENGTH)[100..132]);
}

/// Damages the table block with the record of an object, and its entry in the Raft log.
pub fn flip_record(disk: &Path, number: u64) {
    flip(disk, "sst", &key(number).as_bytes()[40..72]);
}

/// A server whose objects are in table and blob files, and not in its cache.
async fn filled(disks: usize) -> Server {
    let mut server = Server::start(disks, &["--metadata-groups", "1"]).await;
    fill(&server.s3()).await;
    assert!(server.terminate().await.success());
    server
}

async fn wait_until_repaired(server: &Server, rebuilds: f64) {
    let is_rebuilt = async || server.metric("cairn_meta_rebuilds_total", "").await >= rebuilds;
    eventually("the damaged disks are rebuilt", TIMEOUT, is_rebuilt).await;
    eventually("fsck is clean", TIMEOUT, async || server.run(&["fsck", "--verify"]).await.0 == 0).await;
    eventually("all is healthy", TIMEOUT, async || server.run(&["status"]).await.1.contains("is healthy")).await;
    for disk in server.disks() {
        assert!(!disk.join("meta/damaged").exists() && !disk.join("meta.lost").exists(), "{}", disk.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_on_every_disk_is_found_by_fsck_and_repaired_from_the_others() {
    let mut server = filled(3).await;
    server.restart().await;
    // Cached blocks must not hide what is on the disks.
    assert_readable(&server.s3(), &[]).await;
    let voters = async |server: &Server| {
        let status: serde_json::Value = serde_json::from_str(&server.run(&["status", "--json"]).await.1).expect("JSON");
        status["groups"][1]["voters"].clone()
    };
    let before = voters(&server).await;
    for (disk, number) in server.disks().iter().zip([10, 220, 430]) {
        flip_body(disk, number);
    }
    let (code, report) = server.run(&["fsck", "--verify"]).await;
    assert!(
        code == 1 && report.contains("metadata") && report.contains(&format!("s3://small/{}", key(10))),
        "{report}"
    );
    wait_until_repaired(&server, 3.0).await;
    assert_eq!(voters(&server).await, before, "the replicas keep their logs and votes");
    server.kill();
    server.restart().await;
    assert_readable(&server.s3(), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_damaged_bodies_records_and_logs_on_every_disk_fail_no_object() {
    let mut server = filled(3).await;
    for (disk, number) in server.disks().iter().zip([10, 220, 430]) {
        flip_body(disk, number + 1);
        flip_record(disk, number);
    }
    server.restart().await;
    assert_readable(&server.s3(), &[]).await;
    // A disk is briefly down while the damage that the reads found is repaired.
    eventually("all disks start a scrub", TIMEOUT, async || server.run(&["scrub", "start"]).await.0 == 0).await;
    wait_until_repaired(&server, 6.0).await;
    assert_eq!(server.s3().list(BUCKET).await, (0..OBJECTS).map(key).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn with_one_directory_only_the_damaged_object_fails() {
    let mut server = filled(1).await;
    flip_body(&server.disks()[0], 7);
    server.restart().await;
    let (s3, path) = (server.s3(), format!("/{BUCKET}/{}", key(7)));
    let read = s3.send("GET", &path, "", Vec::new()).await.expect("a response");
    assert_eq!(read.status(), StatusCode::INTERNAL_SERVER_ERROR);
    eventually("the log names the object", TIMEOUT, async || server.log_tail().contains(&format!("s3:/{path}"))).await;
    // The state machine itself reads the body of a copy.
    let copy = s3.send_with("PUT", "/small/copy", "", &[("x-amz-copy-source", &path)], Vec::new()).await;
    assert_eq!(copy.expect("a response").status(), StatusCode::INTERNAL_SERVER_ERROR);
    s3.put(BUCKET, "new", body(1, LENGTH)).await;
    assert_readable(&s3, &[7]).await;

    // The mark is written in the background. A crash before that forgets the damage until it is read again.
    eventually("the damage is marked", TIMEOUT, async || server.disks()[0].join("meta/damaged").exists()).await;
    server.kill();
    server.restart().await;
    let (s3, disk) = (server.s3(), server.disks()[0].display().to_string());
    eventually("status names the damage", TIMEOUT, async || {
        let status = server.run(&["status"]).await.1;
        ["is degraded", "damaged", &disk, "only copy", "cairn fsck --verify"].iter().all(|part| status.contains(part))
    })
    .await;
    let (code, report) = server.run(&["fsck", "--verify"]).await;
    assert!(code == 1 && report.contains(&format!("s3:/{path}")), "{report}");
    s3.put(BUCKET, &key(7), body(7, LENGTH)).await;
    wait_until_repaired(&server, 0.0).await;
    assert_readable(&s3, &[]).await;
}
