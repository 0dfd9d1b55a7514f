//! Another program fills the only file system, including what the ballast frees: reads go on, writes are refused with
//! the cause, and they resume when space returns.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use http::StatusCode;
use rustix::process::Signal;

use super::{exhaust_inodes, fill_free_space, mount_small_disks};
use crate::harness::{TestS3Client, TestServer, TmpfsDisk, cairn_command, eventually, seeded_body};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the interval of the server's own periodic writes.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(4);
const CHUNKED_LEN: usize = 300 << 10;

struct SharedDiskServer {
    server: TestServer,
    s3: TestS3Client,
    disk: TmpfsDisk,
}

impl SharedDiskServer {
    /// A server with `directories` on one small file system, and two objects.
    async fn start(directories: usize) -> Option<Self> {
        Self::start_with(directories, &[]).await
    }

    async fn start_with(directories: usize, arguments: &[&str]) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let disk = mount_small_disks(directory.path(), 1, 192 * directories as u32)?.remove(0);
        let paths = (0..directories).map(|number| disk.0.join(format!("data{number}"))).collect();
        let server = TestServer::start_on(directory, paths, &[&["--metadata-groups", "1"], arguments].concat()).await;
        let s3 = server.s3();
        s3.create_bucket("full").await;
        s3.put("full", "small", seeded_body(1, 100)).await;
        s3.put("full", "chunked", seeded_body(2, CHUNKED_LEN)).await;
        fs::create_dir(disk.0.join("other")).expect("a directory");
        Some(Self { server, s3, disk })
    }

    fn filler_directory(&self) -> PathBuf {
        self.disk.0.join("other")
    }

    fn free_and_ballast_bytes(&self) -> u64 {
        let space = rustix::fs::statvfs(&self.disk.0).expect("the file system");
        let ballast = fs::metadata(self.server.disks()[0].join("ballast"));
        space.f_bavail * space.f_frsize + ballast.map_or(0, |file| file.len())
    }

    /// Takes all free bytes, and those of the ballast. A running server might get to them first.
    fn remove_ballast_and_fill(&self) {
        for disk in self.server.disks() {
            fs::remove_file(disk.join("ballast")).expect("a ballast");
        }
        fill_free_space(&self.filler_directory().join("all"), 0);
    }

    /// Pauses the running server while its ballast and all free bytes are taken.
    fn exhaust_free_space(&self) {
        self.server.send_signal(Signal::STOP);
        self.remove_ballast_and_fill();
        self.server.send_signal(Signal::CONT);
    }

    /// Takes all free bytes, and any that become free until the result is dropped.
    fn spawn_filler(&self) -> mpsc::Sender<()> {
        let path = self.filler_directory().join("filler");
        fill_free_space(&path, 0);
        let mut file = File::options().append(true).open(path).expect("the filler");
        let (stop_guard, stopped) = mpsc::channel();
        std::thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(1)) == Err(mpsc::RecvTimeoutError::Timeout) {
                while file.write_all(&[0; 64 << 10]).is_ok() {}
            }
        });
        stop_guard
    }

    async fn assert_waits_for_space(&self) {
        eventually("the log names the disk", TIMEOUT, async || self.server.has_logged("waiting to open a disk")).await;
        let (_, status) = self.server.run_cli(&["status"]).await;
        assert!(status.contains("waiting for free space"), "{status}");
    }

    fn exhaust_inodes(&self) {
        exhaust_inodes(&self.disk, &self.filler_directory());
    }

    async fn gets_storage_full(&self, method: &str, key: &str, bytes: Vec<u8>) -> bool {
        let response = self.s3.send(method, &format!("/full/{key}"), "", bytes).await.expect("a response");
        response.status() == StatusCode::SERVICE_UNAVAILABLE
            && response.text().await.expect("a body").contains("<Code>StorageFull</Code>")
    }

    async fn assert_readable(&self) {
        assert_eq!(self.s3.get("full", "small").await, Some(seeded_body(1, 100)));
        assert!(self.s3.get("full", "chunked").await == Some(seeded_body(2, CHUNKED_LEN)));
        assert_eq!(self.s3.list("full").await, ["chunked", "small"]);
        for (method, path) in [("HEAD", "/full/chunked"), ("HEAD", "/full"), ("GET", "/")] {
            let response = self.s3.send(method, path, "", Vec::new()).await.expect("a response");
            assert_eq!(response.status(), StatusCode::OK, "{method} {path}");
        }
    }

    /// Deletes a missing key, which is a write too, until that is refused. Reads must work before and after.
    async fn assert_read_only(&self) {
        eventually("a DELETE is refused with StorageFull", TIMEOUT, async || {
            self.assert_readable().await;
            self.gets_storage_full("DELETE", "missing", Vec::new()).await
        })
        .await;
        let deadline = Instant::now() + OBSERVATION_PERIOD;
        while Instant::now() < deadline {
            self.assert_readable().await;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        assert!(self.gets_storage_full("PUT", "new", seeded_body(3, 100)).await);
        assert!(self.gets_storage_full("PUT", "new", seeded_body(3, CHUNKED_LEN)).await);
        let mut status = cairn_command();
        status.args(["status", "--endpoint", &self.server.url()]);
        let output = tokio::task::spawn_blocking(move || status.output()).await.expect("it ends").expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("is full") && text.contains(file_name(&self.disk.0)), "{text}");
    }

    async fn assert_writable_again(&self) {
        eventually("writes resume", TIMEOUT, async || {
            self.s3.try_put("full", "new", seeded_body(3, CHUNKED_LEN)).await.is_ok_and(|status| status.is_success())
        })
        .await;
        assert!(self.s3.get("full", "new").await == Some(seeded_body(3, CHUNKED_LEN)));
        self.s3.delete("full", "new").await;
        self.assert_readable().await;
    }

    fn remove_fillers(&self) {
        fs::remove_dir_all(self.filler_directory()).expect("the other program's files are removed");
    }
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("a name")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_without_a_free_byte_serves_reads_and_takes_writes_when_space_returns() {
    let Some(setup) = SharedDiskServer::start(1).await else { return };
    setup.exhaust_free_space();
    setup.assert_read_only().await;
    setup.remove_fillers();
    setup.assert_writable_again().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_three_directories_on_a_full_file_system_serve_reads() {
    let Some(setup) = SharedDiskServer::start(3).await else { return };
    setup.exhaust_free_space();
    setup.assert_read_only().await;
    setup.remove_fillers();
    setup.assert_writable_again().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_whose_database_failed_for_lack_of_space_serves_reads_until_it_is_reopened() {
    let Some(setup) = SharedDiskServer::start(1).await else { return };
    setup.exhaust_inodes();
    setup.assert_read_only().await;
    assert_eq!(setup.server.sum_metric("cairn_meta_disk_failures_total", "").await, 1.0);
    setup.remove_fillers();
    setup.assert_writable_again().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_failed_disk_is_reopened_if_its_unflushed_writes_need_a_part_of_the_ballast() {
    let Some(setup) = SharedDiskServer::start(1).await else { return };
    // With their log entries, these take about 6 MiB. The ballast has 8 MiB, and grows until 4 MiB are free.
    for number in 0..180 {
        setup.s3.put("full", &format!("inline{number}"), seeded_body(number, 16 << 10)).await;
    }
    let filler = setup.disk.0.join("filler");
    File::create(&filler).expect("a file");
    setup.exhaust_inodes();
    eventually("the database fails", TIMEOUT, async || {
        let _ = setup.s3.try_delete("full", "missing").await;
        setup.server.has_logged("serves only reads")
    })
    .await;
    fill_free_space(&filler, 4 << 20);
    setup.remove_fillers();
    eventually("a delete succeeds", TIMEOUT, async || {
        setup.s3.try_delete("full", "small").await.is_ok_and(|status| status.is_success())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_on_a_full_disk_names_the_cause_and_loses_nothing() {
    let Some(mut setup) = SharedDiskServer::start(1).await else { return };
    setup.server.kill();
    setup.remove_ballast_and_fill();
    setup.server.spawn();
    setup.assert_waits_for_space().await;
    setup.remove_fillers();
    setup.server.wait_until_ready(TIMEOUT).await;
    setup.assert_writable_again().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_leaves_the_space_of_the_ballast_for_deletes() {
    for free_mib in [0, 12] {
        // With this reserve, deleting the ballast frees half of the reserve.
        let Some(mut setup) = SharedDiskServer::start_with(1, &["--reserve", "64MiB"]).await else { return };
        // A killed server would leave preallocated files, whose space the next start can reuse.
        assert!(setup.server.terminate().await.success());
        fill_free_space(&setup.filler_directory().join("filler"), free_mib << 20);
        let bytes_before = setup.free_and_ballast_bytes();
        setup.server.restart().await;
        setup.assert_readable().await;
        setup.s3.delete("full", "small").await;
        setup.server.kill();
        let used_bytes = bytes_before.saturating_sub(setup.free_and_ballast_bytes());
        assert!(used_bytes < 2 << 20, "a start with {free_mib} MiB free used {used_bytes} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_keeps_the_ballast_while_the_disk_is_being_filled_and_uses_it_afterwards() {
    let Some(mut setup) = SharedDiskServer::start(1).await else { return };
    setup.server.kill();
    let ballast = setup.server.disks()[0].join("ballast");
    let ballast_len = || fs::metadata(&ballast).map_or(0, |file| file.len());
    let len_before = ballast_len();
    let filler = setup.spawn_filler();
    setup.server.spawn();
    setup.assert_waits_for_space().await;
    assert!(ballast_len() >= len_before / 2, "{} of {len_before} bytes are left", ballast_len());

    drop(filler);
    setup.server.wait_until_ready(TIMEOUT).await;
    setup.assert_readable().await;
    setup.s3.delete("full", "small").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_deletes_work_on_a_full_disk_whose_reserve_was_set_too_low() {
    let Some(setup) = SharedDiskServer::start_with(1, &["--reserve", "2MiB"]).await else { return };
    let filler = setup.spawn_filler();
    eventually("the disk is exhausted", TIMEOUT, async || setup.server.has_logged("refuses all writes")).await;
    drop(filler);
    eventually("a delete succeeds", Duration::from_secs(10), async || {
        setup.s3.try_delete("full", "small").await.is_ok_and(|status| status.is_success())
    })
    .await;
    assert!(setup.server.has_logged("raising --reserve"));
}
