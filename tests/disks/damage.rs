//! Flipped bits and lost segment files: what is still good is kept and repaired, and status and fsck report the rest.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::s3::xml_elements;
use crate::harness::{TestS3Client, TestServer, cairn_command, data_extents, eventually, seeded_body, segment_files};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const BLOCK_LEN: usize = 64 << 10;
const BUCKET: &str = "damage";

/// Flips one bit in a disk's copy of `bytes`, at offset `at` of them. Returns whether the disk has that copy.
pub fn flip_bit(disk: &Path, bytes: &[u8], at: usize) -> bool {
    let needle = &bytes[at..at + 32];
    segment_files(disk).iter().any(|path| {
        // Garbage collection may remove a segment meanwhile.
        let Ok(file) = File::options().read(true).write(true).open(path) else { return false };
        let position = data_extents(&file).into_iter().find_map(|extent| {
            let mut content = vec![0; (extent.end - extent.start) as usize];
            file.read_exact_at(&mut content, extent.start).ok()?;
            Some(extent.start + memchr::memmem::find(&content, needle)? as u64)
        });
        let Some(offset) = position else { return false };
        file.write_all_at(&[needle[0] ^ 1], offset).expect("a byte is written");
        true
    })
}

async fn start_with_bucket(disks: usize) -> (TestServer, TestS3Client) {
    let server = TestServer::start(disks, &["--metadata-groups", "1"]).await;
    let s3 = server.s3();
    s3.create_bucket(BUCKET).await;
    (server, s3)
}

/// Runs a command, and returns its output.
async fn cli_stdout(server: &TestServer, arguments: &[&str]) -> String {
    let mut command = cairn_command();
    command.args(arguments).args(["--endpoint", &server.url()]);
    let output = tokio::task::spawn_blocking(move || command.output()).await.expect("it ends").expect("it runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

async fn cli_json(server: &TestServer, arguments: &[&str]) -> Value {
    serde_json::from_str(&cli_stdout(server, &[arguments, &["--json"]].concat()).await).unwrap_or_default()
}

async fn wait_until_healthy(server: &TestServer) {
    eventually("the cluster is healthy", WAIT_TIMEOUT, async || {
        let status = cli_json(server, &["status"]).await;
        status["health"] == "healthy" && status["queued_repairs"] == 0
    })
    .await;
}

async fn wait_until_fsck_is_clean(server: &TestServer) {
    eventually("every copy is intact", WAIT_TIMEOUT, async || {
        cli_json(server, &["fsck", "--verify"]).await["clean"] == true
    })
    .await;
}

/// Waits for the disks' check of newly stored pieces, which would queue the repair of any known damage in them.
async fn wait_until_new_pieces_are_checked(server: &TestServer) {
    let items_read = async || server.sum_metric("cairn_worklist_items_read_total", "").await;
    eventually("the lists of new pieces are empty", WAIT_TIMEOUT, async || {
        let before = items_read().await;
        // A disk reads a nonempty list at least every three seconds.
        tokio::time::sleep(Duration::from_secs(5)).await;
        before > 0.0 && items_read().await == before
    })
    .await;
}

async fn wait_for_status(server: &TestServer, text: &str) -> String {
    eventually(text, WAIT_TIMEOUT, async || cli_stdout(server, &["status"]).await.contains(text)).await;
    cli_stdout(server, &["status"]).await
}

fn read_all_segments(server: &TestServer) -> Vec<Vec<u8>> {
    let files = server.disks().iter().flat_map(|disk| segment_files(disk));
    files.map(|path| fs::read(path).expect("a segment can be read")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_chunk_whose_copies_are_all_corrupt_is_served_and_rebuilt_from_their_good_blocks() {
    let (server, s3) = start_with_bucket(3).await;
    let objects = [("read", seeded_body(1, 4 * BLOCK_LEN)), ("repaired", seeded_body(2, 4 * BLOCK_LEN))];
    for (key, bytes) in &objects {
        s3.put(BUCKET, key, bytes.clone()).await;
    }
    wait_until_new_pieces_are_checked(&server).await;
    wait_until_healthy(&server).await;
    for (block, disk) in server.disks().iter().enumerate() {
        objects.iter().for_each(|(_, bytes)| assert!(flip_bit(disk, bytes, block * BLOCK_LEN + 100)));
    }
    let before = read_all_segments(&server);
    let report = cli_json(&server, &["fsck", "--verify"]).await;
    assert_eq!([0, 1].map(|at| &report["findings"][at]["problem"]), ["corrupt"; 2], "{report}");
    let status = cli_stdout(&server, &["status"]).await;
    assert!(status.contains("is degraded") && status.contains("2 chunks have a corrupt copy"), "{status}");
    assert!(read_all_segments(&server) == before, "fsck without --repair has changed a segment");

    assert!(s3.get(BUCKET, "read").await.as_ref() == Some(&objects[0].1));
    eventually("the read has it rebuilt", WAIT_TIMEOUT, async || {
        server.sum_metric("cairn_chunks_rebuilt_total", "").await >= 1.0
    })
    .await;
    cli_stdout(&server, &["fsck", "--repair"]).await;
    wait_until_fsck_is_clean(&server).await;
    wait_until_healthy(&server).await;
    assert!(s3.get(BUCKET, "repaired").await.as_ref() == Some(&objects[1].1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_keeps_its_good_blocks_and_an_upload_of_the_same_bytes_replaces_it() {
    let (server, s3) = start_with_bucket(1).await;
    let bytes = seeded_body(3, 3 * BLOCK_LEN);
    s3.put(BUCKET, "key", bytes.clone()).await;
    assert!(flip_bit(&server.disks()[0], &bytes, 100));
    assert!(s3.try_get(BUCKET, "key").await.is_err());
    let range = format!("bytes={BLOCK_LEN}-");
    let response =
        s3.send_with_headers("GET", "/damage/key", "", &[("range", &range)], Vec::new()).await.expect("a response");
    assert!(response.bytes().await.expect("a body") == bytes[BLOCK_LEN..], "the good blocks are served");

    s3.put(BUCKET, "twin", bytes.clone()).await;
    assert!(s3.get(BUCKET, "key").await == Some(bytes));
    wait_until_healthy(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_deleted_or_truncated_segment_is_shown_in_status_and_repaired() {
    // At full speed, a repair can begin and end between two polls of the status.
    let mut server = TestServer::start(3, &["--metadata-groups", "1", "--repair-rate", "256KiB"]).await;
    let s3 = server.s3();
    s3.create_bucket(BUCKET).await;
    for number in 0..20 {
        s3.put(BUCKET, &number.to_string(), seeded_body(number, 100_000)).await;
    }
    for (disk, should_truncate, should_restart) in
        [(0, false, false), (1, true, false), (2, false, true), (0, true, true)]
    {
        wait_until_healthy(&server).await;
        let files = segment_files(&server.disks()[disk]);
        let len = |path: &Path| path.metadata().map_or(0, |metadata| metadata.len());
        let path = files.iter().max_by_key(|path| len(path)).expect("a segment");
        if should_restart {
            server.terminate().await;
        }
        let result = match should_truncate {
            true => File::options().write(true).open(path).and_then(|file| file.set_len(len(path) / 2)),
            false => fs::remove_file(path),
        };
        result.expect("the segment is damaged");
        if should_restart {
            server.restart().await;
        }
        eventually("status names the file", WAIT_TIMEOUT, async || {
            let status = cli_stdout(&server, &["status"]).await;
            status.contains("is degraded") && status.contains(&*path.to_string_lossy())
        })
        .await;
        wait_until_healthy(&server).await;
        let report = cli_json(&server, &["fsck", "--verify"]).await;
        assert_eq!((&report["clean"], &report["copies"]), (&json!(true), &json!(60)), "{report}");
    }
}

/// Sends a request that must succeed.
async fn send_ok(
    s3: &TestS3Client,
    method: &str,
    key: &str,
    query: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> reqwest::Response {
    let response =
        s3.send_with_headers(method, &format!("/{BUCKET}/{key}"), query, headers, body).await.expect("a response");
    assert!(response.status().is_success(), "{}", response.text().await.unwrap_or_default());
    response
}

/// Uploads `bytes` as the only part of a new upload. Returns the upload's id, and the document that completes it.
async fn upload_one_part(s3: &TestS3Client, key: &str, bytes: &[u8]) -> (String, String) {
    let created = send_ok(s3, "POST", key, "uploads", &[], Vec::new()).await.text().await.expect("a body");
    let id = xml_elements(&created, "UploadId").next().expect("an id").to_owned();
    let part = send_ok(s3, "PUT", key, &format!("partNumber=1&uploadId={id}"), &[], bytes.to_vec()).await;
    let etag = part.headers()["etag"].to_str().expect("text");
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    (id, format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"))
}

async fn put_multipart(s3: &TestS3Client, key: &str, bytes: &[u8]) {
    let (id, parts) = upload_one_part(s3, key, bytes).await;
    send_ok(s3, "POST", key, &format!("uploadId={id}"), &[], parts.into()).await.text().await.expect("a body");
}

#[tokio::test(flavor = "multi_thread")]
async fn fsck_names_multipart_appended_and_noncurrent_objects_and_open_uploads() {
    let (server, s3) = start_with_bucket(1).await;
    let bytes = seeded_body(4, 100_000);
    let other = seeded_body(5, 100_000);
    put_multipart(&s3, "multipart", &bytes).await;
    put_multipart(&s3, "whole", &other).await;
    s3.put(BUCKET, "appended", other.clone()).await;
    send_ok(&s3, "PUT", "appended", "", &[("x-amz-write-offset-bytes", "100000")], bytes.clone()).await;
    put_multipart(&s3, "noncurrent", &bytes).await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    s3.put_bucket_subresource(BUCKET, "versioning", versioning).await;
    s3.put(BUCKET, "noncurrent", other).await;
    let (id, _) = upload_one_part(&s3, "open", &bytes).await;

    assert!(flip_bit(&server.disks()[0], &bytes, 100));
    let names = ["appended", "multipart", "noncurrent?versionId=null", &format!("open?uploadId={id}&partNumber=1")];
    let report = cli_json(&server, &["fsck", "--verify"]).await;
    assert_eq!(report["damaged"], json!(names.map(|name| format!("s3://{BUCKET}/{name}"))), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_status_reports_lost_chunks_until_their_objects_are_deleted() {
    let (server, s3) = start_with_bucket(1).await;
    let plain = seeded_body(6, 100_000);
    let parts = seeded_body(7, 100_000);
    s3.put(BUCKET, "plain", plain.clone()).await;
    put_multipart(&s3, "parts", &parts).await;
    wait_until_healthy(&server).await;
    for (key, bytes) in [("plain", plain), ("parts", parts)] {
        assert!(flip_bit(&server.disks()[0], &bytes, 100));
        assert!(s3.try_get(BUCKET, key).await.is_err());
    }
    let status = wait_for_status(&server, "2 chunks are lost").await;
    assert!(status.contains("is degraded") && status.contains("`cairn fsck`"), "{status}");
    eventually("both are queued", WAIT_TIMEOUT, async || cli_json(&server, &["status"]).await["queued_repairs"] == 2)
        .await;
    let status = cli_stdout(&server, &["status"]).await;
    assert!(!status.contains("too few copies"), "{status}");
    assert!(!status.contains("chunks to repair") && !status.contains("chunk to repair"), "{status}");

    s3.delete(BUCKET, "plain").await;
    assert!(wait_for_status(&server, "1 chunk is lost").await.contains("is degraded"));
    s3.delete(BUCKET, "parts").await;
    wait_until_healthy(&server).await;
    wait_until_fsck_is_clean(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_that_share_a_file_system_cause_a_warning() {
    let (server, _) = start_with_bucket(3).await;
    wait_until_healthy(&server).await;
    let status = cli_stdout(&server, &["status"]).await;
    let warning = status.lines().find(|line| line.contains("share one file system")).expect("a warning");
    assert!(server.disks().iter().all(|disk| warning.contains(&*disk.to_string_lossy())), "{warning}");
    assert!(server.log_tail().contains("share one file system"));
    assert!(status.contains("any 1 disk; disks that share a file system fail together"), "{status}");
}
