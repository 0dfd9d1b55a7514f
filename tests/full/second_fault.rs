//! A disk recovers from a kill or a failed fsync, and then loses its page cache. The writes that were acknowledged before
//! and after the recovery survive.

use std::fs::{self, File};
use std::io::Write;
use std::time::{Duration, Instant};

use cairn_storage::{database_opening, durable};
use rustix::process::Signal;

use super::fill_free_space;
use super::thin_volume::ThinVolume;
use crate::harness::{TestS3Client, TestServer, eventually, seeded_body};

const TIMEOUT: Duration = Duration::from_secs(60);
const OBJECTS: u64 = 40;
const OBJECT_LEN: usize = 40_000;
/// With this reserve, the databases open without a flush if less than 64 MiB are free.
const LARGE_RESERVE: &[&str] = &["--reserve", "64MiB"];
const NEARLY_FULL_BYTES: u64 = 12 << 20;

struct ThinVolumeServer {
    volume: ThinVolume,
    server: TestServer,
}

impl ThinVolumeServer {
    /// Starts a server, and stores [`OBJECTS`] objects.
    async fn start(file_system: &str, arguments: &[&str]) -> Option<Self> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let volume = ThinVolume::mount(directory.path(), file_system)?;
        let server = TestServer::start_on(directory, vec![volume.path.join("data")], arguments).await;
        server.s3().create_bucket("faults").await;
        let setup = Self { volume, server };
        for number in 0..OBJECTS {
            setup.put(number).await;
        }
        Some(setup)
    }

    /// Stores an object, as soon as the server has seen that there is space.
    async fn put(&self, number: u64) {
        eventually("a PUT succeeds", TIMEOUT, async || {
            let body = seeded_body(number, OBJECT_LEN);
            self.server.s3().try_put("faults", &number.to_string(), body).await.is_ok_and(|status| status.is_success())
        })
        .await;
    }

    /// Keeps the volume nearly full from before `begin_opening` until both databases are open again. Any longer, and
    /// the server would flush its logs to reclaim their space, which hides what the opening has left undone.
    async fn reopen_while_nearly_full(&mut self, begin_opening: impl AsyncFnOnce(&mut Self)) {
        let current = self.server.disks()[0].join("chunks/index/CURRENT");
        let old_manifest = fs::read(&current).expect("a database");
        let filler = self.volume.path.join("filler");
        fill_free_space(&filler, NEARLY_FULL_BYTES);
        begin_opening(self).await;
        let deadline = Instant::now() + TIMEOUT;
        while fs::read(&current).expect("a database") == old_manifest {
            assert!(Instant::now() < deadline, "the disk is not opened again");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        fs::remove_file(filler).expect("the space is freed");
    }

    async fn restart_and_expect_objects(&mut self, count: u64) {
        self.server.restart().await;
        let s3 = self.server.s3();
        let mut lost = Vec::new();
        for number in 0..count {
            if s3.try_get("faults", &number.to_string()).await != Ok(Some(seeded_body(number, OBJECT_LEN))) {
                lost.push(number);
            }
        }
        assert!(lost.is_empty(), "acknowledged objects are lost: {lost:?}");
    }
}

/// Stores inline objects until that fails. Each spans several blocks of the metadata's log: RocksDB writes the last one
/// again by itself, when it trims the file.
async fn write_until_failure(s3: TestS3Client) {
    for _ in 0..1000 {
        if !s3.try_put("faults", "inline", seeded_body(0, 12_000)).await.is_ok_and(|status| status.is_success()) {
            return;
        }
    }
    panic!("the full pool fails no write");
}

/// Fails an fsync of the metadata's log, and keeps the pool full until `outage` after the server has closed the disk.
async fn exhaust_pool_and_reboot(file_system: &str, outage: Duration) {
    let Some(mut setup) = ThinVolumeServer::start(file_system, LARGE_RESERVE).await else { return };
    setup.volume.fill_pool();
    write_until_failure(setup.server.s3()).await;
    let end_outage = async |setup: &mut ThinVolumeServer| {
        eventually("the disk is closed", TIMEOUT, async || setup.server.has_logged("reopening a full disk")).await;
        tokio::time::sleep(outage).await;
        setup.volume.free_pool();
    };
    setup.reopen_while_nearly_full(end_outage).await;
    setup.put(OBJECTS).await;
    assert!(setup.server.terminate().await.success());
    setup.volume.reboot();
    setup.restart_and_expect_objects(OBJECTS + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_survive_a_kill_a_start_on_a_full_disk_and_a_power_cut() {
    let Some(mut setup) = ThinVolumeServer::start("ext4", LARGE_RESERVE).await else { return };
    setup.server.kill();
    setup.reopen_while_nearly_full(async |setup| setup.server.spawn()).await;
    setup.put(OBJECTS).await;
    setup.server.kill();
    setup.volume.cut_power();
    setup.restart_and_expect_objects(OBJECTS + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_survive_a_failed_fsync_on_a_thin_volume_and_a_reboot() {
    exhaust_pool_and_reboot("ext4", Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_objects_survive_a_thin_pool_that_is_still_full_at_the_reopening() {
    for file_system in ["ext4", "xfs"] {
        exhaust_pool_and_reboot(file_system, Duration::from_secs(4)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_survive_a_power_cut_just_after_a_failed_fsync() {
    let Some(mut setup) = ThinVolumeServer::start("ext4", &[]).await else { return };
    // As on a volume that has been in use, the free blocks are provisioned. Those preallocated for the log are not.
    setup.server.send_signal(Signal::STOP);
    let earlier_data = setup.volume.path.join("earlier data");
    let mut file = File::create(&earlier_data).expect("a file");
    while file.write_all(&[1; 64 << 10]).is_ok() {}
    drop(file);
    setup.volume.sync();
    fs::remove_file(earlier_data).expect("the space is freed");
    setup.volume.fill_pool();
    setup.server.send_signal(Signal::CONT);

    // RocksDB would recover with a new log and a table for each column family. Cut the power when only some exist.
    let database = setup.server.disks()[0].join("meta/db");
    let count_files = || {
        let files = fs::read_dir(&database).expect("the database").flatten();
        files
            .filter(|file| file.path().extension().is_some_and(|extension| extension == "log" || extension == "sst"))
            .count()
    };
    let files_before = count_files();
    let writes = tokio::spawn(write_until_failure(setup.server.s3()));
    let mut deadline = Instant::now() + TIMEOUT;
    while count_files() < files_before + 4 && Instant::now() < deadline {
        if writes.is_finished() {
            deadline = deadline.min(Instant::now() + Duration::from_millis(500));
        }
        std::thread::yield_now();
    }
    setup.server.kill();
    writes.await.expect("a write fails");
    let files_after = count_files();
    setup.volume.cut_power();
    setup.restart_and_expect_objects(OBJECTS).await;
    assert_eq!(files_after, files_before, "the database went on after its failed fsync");
}

/// Fails the fsync of a log's end, and prepares its opening with too little free space for a second copy of the log.
fn rewrite_long_log_in_little_space(file_system: &str) {
    const SYNCED_LEN: usize = (24 << 20) + 100;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(volume) = ThinVolume::mount(directory.path(), file_system) else { return };
    let bytes = seeded_body(0, SYNCED_LEN + 1_000_000);
    let path = volume.path.join("000004.log");
    File::create(volume.path.join("CURRENT")).expect("a file");
    let mut log = File::create(&path).expect("a log");
    log.write_all(&bytes[..SYNCED_LEN]).expect("a write");
    volume.fill_pool();
    log.write_all(&bytes[SYNCED_LEN..]).expect("a write to the page cache");
    durable::sync_data(&log).expect_err("the pool is full");
    drop(log);

    let prepare = || database_opening::prepare(&volume.path, 1 << 30);
    prepare().expect_err("the pool is still full");
    volume.free_pool();
    fill_free_space(&volume.path.join("filler"), 4 << 20);
    // Btrfs counts the filler only after a commit.
    volume.sync();
    prepare().expect("the log is rewritten");
    volume.reboot();
    assert!(fs::read(path).expect("the log") == bytes, "the log is not durable on {file_system}");
}

#[test]
fn a_long_log_is_made_durable_in_little_space_once_the_pool_has_some() {
    rewrite_long_log_in_little_space("ext4");
}

#[test]
fn in_full_a_long_log_is_made_durable_in_little_space_on_xfs_and_btrfs() {
    rewrite_long_log_in_little_space("xfs");
    rewrite_long_log_in_little_space("btrfs");
}
