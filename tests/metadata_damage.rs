//! Flipped bits in the RocksDB files of disks: they are found, repaired from other replicas, and otherwise contained.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::StatusCode;

use crate::harness::{TestS3Client, TestServer, eventually, seeded_body};

const BUCKET: &str = "small";
const OBJECTS: u64 = 450;
/// Large enough to be stored in blob files.
const OBJECT_LEN: usize = 12_000;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Long enough for the records to fill many table blocks, and incompressible.
fn object_key(number: u64) -> String {
    format!("{number:04}-{}", hex::encode(seeded_body(!number, 100)))
}

pub async fn put_inline_objects(s3: &TestS3Client) {
    s3.create_bucket(BUCKET).await;
    for numbers in (0..OBJECTS).collect::<Vec<_>>().chunks(15) {
        futures::future::join_all(
            numbers.iter().map(async |n| s3.put(BUCKET, &object_key(*n), seeded_body(*n, OBJECT_LEN)).await),
        )
        .await;
    }
}

/// Reads every object but `lost`, retrying as an SDK would.
pub async fn assert_readable(s3: &TestS3Client, lost: &[u64]) {
    for number in (0..OBJECTS).filter(|number| !lost.contains(number)) {
        eventually(&format!("object {number} is read"), TIMEOUT, async || {
            let read = s3.try_get(BUCKET, &object_key(number)).await;
            read.is_ok_and(|read| {
                assert!(read == Some(seeded_body(number, OBJECT_LEN)), "object {number}");
                true
            })
        })
        .await;
    }
}

fn files_with_extension(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).expect("a database").map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.extension().is_some_and(|actual| actual == extension)).collect()
}

/// Flips one bit wherever `needle` starts in the metadata files of one kind.
fn flip_bit_in_database(disk: &Path, extension: &str, needle: &[u8]) {
    let mut flipped = 0;
    let open = |path| File::options().read(true).write(true).open(path);
    // A compaction can replace a file between the listing and the opening.
    let open_all = |_| {
        files_with_extension(&disk.join("meta/db"), extension).into_iter().map(open).collect::<Result<Vec<_>, _>>().ok()
    };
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
pub fn corrupt_inline_body(disk: &Path, number: u64) {
    flip_bit_in_database(disk, "blob", &seeded_body(number, OBJECT_LEN)[100..132]);
}

/// Damages the table block with the record of an object, and its entry in the Raft log.
pub fn corrupt_object_record(disk: &Path, number: u64) {
    flip_bit_in_database(disk, "sst", &object_key(number).as_bytes()[40..72]);
}

/// A server whose objects are in table and blob files, and not in its cache.
async fn stopped_server_with_objects(disks: usize) -> TestServer {
    let mut server = TestServer::start(disks, &["--metadata-groups", "1"]).await;
    put_inline_objects(&server.s3()).await;
    // A write is acknowledged before the followers have applied it.
    eventually("all voters have applied the last write", TIMEOUT, async || {
        let metrics = server.scrape_metrics().await;
        let is_applied_index =
            |line: &&str| line.starts_with("cairn_raft_applied_index{") && line.contains(r#"group="1""#);
        let indexes: Vec<_> = metrics.lines().filter(is_applied_index).map(|line| line.rsplit(' ').next()).collect();
        indexes.len() == disks && indexes.iter().all(|index| *index == indexes[0])
    })
    .await;
    // The scan flushes all memtables. A clean stop may leave the last few MiB in the write-ahead log.
    let (code, report) = server.run_cli(&["fsck", "--verify"]).await;
    assert_eq!(code, 0, "{report}");
    assert!(server.terminate().await.success());
    server
}

async fn wait_until_repaired(server: &TestServer, rebuilds: f64) {
    let is_rebuilt = async || server.sum_metric("cairn_meta_rebuilds_total", "").await >= rebuilds;
    eventually("the damaged disks are rebuilt", TIMEOUT, is_rebuilt).await;
    eventually("fsck is clean", TIMEOUT, async || server.run_cli(&["fsck", "--verify"]).await.0 == 0).await;
    eventually("all is healthy", TIMEOUT, async || server.run_cli(&["status"]).await.1.contains("is healthy")).await;
    for disk in server.disks() {
        assert!(!disk.join("meta/damaged").exists() && !disk.join("meta.lost").exists(), "{}", disk.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_on_every_disk_is_found_by_fsck_and_repaired_from_the_others() {
    let mut server = stopped_server_with_objects(3).await;
    server.restart().await;
    // Cached blocks must not hide what is on the disks.
    assert_readable(&server.s3(), &[]).await;
    let voters = async |server: &TestServer| {
        let status: serde_json::Value =
            serde_json::from_str(&server.run_cli(&["status", "--json"]).await.1).expect("JSON");
        status["groups"][1]["voters"].clone()
    };
    let before = voters(&server).await;
    for (disk, number) in server.disks().iter().zip([10, 220, 430]) {
        corrupt_inline_body(disk, number);
    }
    let (code, report) = server.run_cli(&["fsck", "--verify"]).await;
    assert!(
        code == 1 && report.contains("metadata") && report.contains(&format!("s3://small/{}", object_key(10))),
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
    let mut server = stopped_server_with_objects(3).await;
    for (disk, number) in server.disks().iter().zip([10, 220, 430]) {
        corrupt_inline_body(disk, number + 1);
        corrupt_object_record(disk, number);
    }
    server.restart().await;
    assert_readable(&server.s3(), &[]).await;
    // A disk is briefly down while the damage that the reads found is repaired.
    eventually("all disks start a scrub", TIMEOUT, async || server.run_cli(&["scrub", "start"]).await.0 == 0).await;
    wait_until_repaired(&server, 6.0).await;
    assert_eq!(server.s3().list(BUCKET).await, (0..OBJECTS).map(object_key).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn with_one_directory_only_the_damaged_object_fails() {
    let mut server = stopped_server_with_objects(1).await;
    corrupt_inline_body(&server.disks()[0], 7);
    server.restart().await;
    let s3 = server.s3();
    let path = format!("/{BUCKET}/{}", object_key(7));
    let read = s3.send("GET", &path, "", Vec::new()).await.expect("a response");
    assert_eq!(read.status(), StatusCode::INTERNAL_SERVER_ERROR);
    eventually("the log names the object", TIMEOUT, async || server.log_tail().contains(&format!("s3:/{path}"))).await;
    // The state machine itself reads the body of a copy.
    let copy = s3.send_with_headers("PUT", "/small/copy", "", &[("x-amz-copy-source", &path)], Vec::new()).await;
    assert_eq!(copy.expect("a response").status(), StatusCode::INTERNAL_SERVER_ERROR);
    s3.put(BUCKET, "new", seeded_body(1, OBJECT_LEN)).await;
    assert_readable(&s3, &[7]).await;

    // The mark is written in the background. A crash before that forgets the damage until it is read again.
    eventually("the damage is marked", TIMEOUT, async || server.disks()[0].join("meta/damaged").exists()).await;
    server.kill();
    server.restart().await;
    let s3 = server.s3();
    let disk = server.disks()[0].display().to_string();
    eventually("status names the damage", TIMEOUT, async || {
        let status = server.run_cli(&["status"]).await.1;
        ["is degraded", "damaged", &disk, "only copy", "cairn fsck --verify"].iter().all(|part| status.contains(part))
    })
    .await;
    let (code, report) = server.run_cli(&["fsck", "--verify"]).await;
    assert!(code == 1 && report.contains(&format!("s3:/{path}")), "{report}");
    s3.put(BUCKET, &object_key(7), seeded_body(7, OBJECT_LEN)).await;
    wait_until_repaired(&server, 0.0).await;
    assert_readable(&s3, &[]).await;
}
