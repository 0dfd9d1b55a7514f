//! Background work and commands leave clients the space that they need, and data moves away from full disks.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::{
    BUCKET, MIB, count_unreadable, disks_by_voter_count, fill_disk, has_problem, put_objects, start_on_small_disks,
    unplug_disk,
};
use crate::full::fill_free_space;
use crate::harness::{LoopDisk, TestServer, eventually, seeded_body};

const TIMEOUT: Duration = Duration::from_secs(90);
/// Background work that has stored nothing for this long has paused.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

/// Waits until the number of pieces on the disks has stopped changing.
async fn wait_until_moves_stop(server: &TestServer) {
    let deadline = Instant::now() + TIMEOUT;
    let mut pieces = None;
    let mut changed_at = Instant::now();
    while changed_at.elapsed() < QUIET_PERIOD {
        assert!(Instant::now() < deadline, "pieces are still moving after {TIMEOUT:?}");
        let current = Some(server.sum_metric("cairn_chunk_chunks", "").await);
        if current != pieces {
            (pieces, changed_at) = (current, Instant::now());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_rebuild_that_does_not_fit_pauses_and_clients_keep_writing() {
    let Some((server, _volumes)) = start_on_small_disks(&[256; 4], &["--out-after", "2s"]).await else { return };
    let lost_disk = disks_by_voter_count(&server).await[0];
    put_objects(&server.s3(), 0..220, MIB).await;
    unplug_disk(&server, lost_disk);
    server.wait_for_status("the disk is out", |status| status["disks"].to_string().contains(r#""state":"out""#)).await;
    wait_until_moves_stop(&server).await;
    put_objects(&server.s3(), 220..225, MIB).await;
    server
        .wait_for_status("the pause is reported", |status| {
            status["problems"].to_string().contains("No more data is moved")
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_refusal_for_lack_of_space_names_disks_that_are_down() {
    let Some((server, _volumes)) = start_on_small_disks(&[256; 3], &[]).await else { return };
    put_objects(&server.s3(), 0..2, MIB).await;
    unplug_disk(&server, disks_by_voter_count(&server).await[0]);
    server.wait_for_status("the disk is down", |status| has_problem(status, "disk-down")).await;
    let refusal = server.try_cli(&["config", "set", "redundancy", "2+1"]).await.expect_err("it is refused");
    assert!(refusal.contains("Disks that are down (1)"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_drain_that_does_not_fit_is_refused() {
    let Some((server, _volumes)) = start_on_small_disks(&[256; 4], &[]).await else { return };
    let disk = server.disk_id(disks_by_voter_count(&server).await[0]);
    put_objects(&server.s3(), 0..220, MIB).await;
    let refusal = server.try_cli(&["disk", "drain", &disk]).await.expect_err("the drain is refused");
    assert!(refusal.contains("of space is missing"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_conversion_that_does_not_fit_is_refused_and_a_forced_one_can_be_undone() {
    let arguments = ["--redundancy", "4+2", "--repair-rate", "16MiB"];
    let Some((server, _volumes)) = start_on_small_disks(&[160; 6], &arguments).await else { return };
    put_objects(&server.s3(), 0..280, MIB).await;
    server.wait_until_settled().await;

    let unforced = server.try_cli(&["config", "set", "redundancy", "copies"]).await;
    if unforced.is_err() {
        server.try_cli(&["config", "set", "redundancy", "copies", "--force"]).await.expect("it starts");
    }
    wait_until_moves_stop(&server).await;
    put_objects(&server.s3(), 280..283, MIB).await;
    server.wait_for_status("the pause is reported", |status| has_problem(status, "work-blocked")).await;
    server.try_cli(&["config", "set", "redundancy", "4+2"]).await.expect("it is undone");
    server.wait_for_healthy_pieces(6 * 283, TIMEOUT).await;
    let refusal = unforced.expect_err("it is refused without --force");
    assert!(refusal.contains("of space is missing") && refusal.contains("--force"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_voters_move_from_disks_full_of_small_objects_to_new_ones() {
    let Some((mut server, _volumes)) = start_on_small_disks(&[96; 3], &["--reserve", "32MiB"]).await else { return };
    let s3 = server.s3();
    let put = async |key: u64| {
        s3.try_put(BUCKET, &key.to_string(), seeded_body(key, 16_000)).await.is_ok_and(|status| status.is_success())
    };
    let put_16 = async |first: u64| !futures::future::join_all((first..first + 16).map(&put)).await.contains(&false);
    let mut stored = 0;
    while put_16(stored).await {
        stored += 16;
    }
    server.terminate().await;
    for name in ["large1", "large2", "large3"] {
        server.add_disk(name);
    }
    server.restart().await;
    for first in (stored..2 * stored).step_by(16) {
        eventually("uploads succeed again", TIMEOUT, || put_16(first)).await;
    }
    let old_disks = [0, 1, 2].map(|index| server.disk_id(index));
    server
        .wait_for_status("the voters have moved", |status| {
            !old_disks.iter().any(|disk| status["groups"][1].to_string().contains(disk))
        })
        .await;
    put_objects(&s3, 2 * stored..2 * stored + 100, 16_000).await;
    assert_eq!(count_unreadable(&s3, 0..100, 16_000).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_chunks_move_off_a_full_disk_so_that_a_conversion_can_finish() {
    let Some((server, volumes)) = start_on_small_disks(&[320; 6], &[]).await else { return };
    put_objects(&server.s3(), 0..240, MIB).await;
    fill_free_space(&volumes[disks_by_voter_count(&server).await[0]].0.join("filler"), 15 << 20);
    server.wait_for_status("the disk is full", |status| status["health"] != "healthy").await;
    server.try_cli(&["config", "set", "redundancy", "4+2"]).await.expect("the conversion starts");
    server.wait_for_healthy_pieces(6 * 240, TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_chunks_that_fall_back_to_copies_keep_no_shards() {
    let arguments = ["--redundancy", "4+2", "--failures", "2"];
    let Some((server, volumes)) = start_on_small_disks(&[128; 6], &arguments).await else { return };
    fill_disk(&server, &volumes[disks_by_voter_count(&server).await[0]].0.join("filler")).await;

    put_objects(&server.s3(), 0..20, MIB).await;
    wait_until_moves_stop(&server).await;
    // The first write learns that the disk is full.
    let pieces = server.sum_metric("cairn_chunk_chunks", "").await;
    assert!((60.0..=68.0).contains(&pieces), "{pieces} pieces");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_has_grown_gets_a_larger_weight() {
    let Some((server, volumes)) = start_on_small_disks(&[1024], &[]).await else { return };
    assert_eq!(server.wait_until_settled().await["disks"][0]["weight"], 1);
    assert!(
        Command::new("mount").args(["-o", "remount,size=16g"]).arg(&volumes[0].0).status().expect("it runs").success()
    );
    server.wait_for_status("the weight follows", |status| status["disks"][0]["weight"] == 16).await;
}

/// Starts a server on one image of this file system.
async fn start_on_image(file_system: &str, arguments: &[&str]) -> Option<(TestServer, LoopDisk)> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(volume) = LoopDisk::mount_as(file_system, &directory, "volume", 640) else {
        eprintln!("skipped: an image of {file_system} cannot be mounted here");
        return None;
    };
    let arguments = [&["--metadata-groups", "1"], arguments].concat();
    let server = TestServer::start_on(directory, vec![volume.path.join("disk")], &arguments).await;
    server.s3().create_bucket(BUCKET).await;
    Some((server, volume))
}

fn free_mib(volume: &LoopDisk) -> u64 {
    rustix::fs::syncfs(fs::File::open(&volume.path).expect("the mount point")).expect("it is synced");
    let space = rustix::fs::statvfs(&volume.path).expect("its free space");
    (space.f_bavail * space.f_frsize) >> 20
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_deleting_nine_in_ten_objects_frees_their_space_on_each_file_system() {
    for file_system in ["ext4", "xfs", "btrfs"] {
        let Some((server, volume)) = start_on_image(file_system, &["--gc-grace", "2s"]).await else { continue };
        let s3 = server.s3();
        put_objects(&s3, 0..100, MIB).await;
        let before = free_mib(&volume);
        for key in (0..100).filter(|key| key % 10 != 0) {
            s3.delete(BUCKET, &key.to_string()).await;
        }
        eventually(&format!("{file_system} gains the space"), TIMEOUT, async || free_mib(&volume) >= before + 80).await;
    }
}

/// Starts a server with four objects on an image, and returns it with empty files for [`fill_completely`].
async fn start_with_fillers(file_system: &str) -> Option<(TestServer, LoopDisk, Vec<PathBuf>)> {
    let (server, volume) = start_on_image(file_system, &["--reserve", "128MiB"]).await?;
    put_objects(&server.s3(), 0..4, MIB).await;
    // XFS creates no file once it is full.
    let fillers: Vec<PathBuf> = (0..16).map(|number| volume.path.join(format!("filler{number}"))).collect();
    fillers.iter().for_each(|path| fs::write(path, []).expect("an empty file"));
    Some((server, volume, fillers))
}

/// Takes all free space again and again, as a program does that writes until it fails. `as_root` adds the blocks that
/// ext4 reserves for root, which are more than the ballast can give to deletes.
async fn fill_completely(files: &[PathBuf], as_root: bool) {
    for file in files {
        fill_free_space(file, 0);
        let mut file = fs::File::options().append(true).open(file).expect("the filler");
        while as_root && file.write_all(&[0; 1024]).is_ok() {}

        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Whether a flush has failed. The next write then gets a 503, and the disk is reopened.
fn has_failed_to_flush(server: &TestServer) -> bool {
    server.has_logged("failed to flush metadata")
}

async fn retry_delete_until_reopened(server: &TestServer, key: &str) {
    let s3 = server.s3();
    eventually("the disk is reopened and takes a delete", TIMEOUT, async || {
        let status = s3.try_delete(BUCKET, key).await.expect("a response");
        assert!(status == 204 || status == 503, "{status}");
        status == 204
    })
    .await;
}

/// Waits until a database has table files, and has stopped replacing them.
async fn wait_until_flushed(database: &Path) {
    let list_tables = || -> BTreeSet<PathBuf> {
        let files = fs::read_dir(database).expect("the database").map(|file| file.expect("a file").path());
        files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect()
    };
    eventually("the metadata is flushed and compacted", TIMEOUT, async || {
        let before = list_tables();
        tokio::time::sleep(Duration::from_secs(1)).await;
        !before.is_empty() && list_tables() == before
    })
    .await;
}

/// Makes a flush fail for lack of space, and fills the disk with the first two fillers.
async fn fail_a_flush_and_fill(server: &TestServer, volume: &LoopDisk, fillers: &[PathBuf]) {
    // The server turns its compactions off now, and RocksDB then deletes unknown files, as it would the links below.
    let database = volume.path.join("disk/meta/db");
    fill_free_space(&fillers[0], 24 << 20);
    wait_until_flushed(&database).await;

    // The next table files have no space, as if another program had taken it during the flush.
    let tables = (1..200).map(|number| database.join(format!("{number:06}.sst")));
    let links: Vec<_> = tables.filter(|table| symlink("/dev/full", table).is_ok()).collect();
    server.s3().delete(BUCKET, "absent").await;
    eventually("a flush fails", TIMEOUT, async || has_failed_to_flush(server)).await;
    server.send_signal(Signal::STOP);
    for link in links.iter().filter(|link| link.is_symlink()) {
        fs::remove_file(link).expect("the link is removed");
    }
    fill_free_space(&fillers[1], 0);
    server.send_signal(Signal::CONT);

    // The delete makes the server notice the failure. Its response may wait until the disk has been reopened.
    let s3 = server.s3();
    tokio::spawn(async move { s3.try_delete(BUCKET, "0").await });
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_disk_that_is_still_being_filled_stays_open_for_reads_after_a_failed_flush() {
    for file_system in ["ext4", "xfs"] {
        let Some((server, volume, fillers)) = start_with_fillers(file_system).await else { continue };
        fail_a_flush_and_fill(&server, &volume, &fillers).await;
        let filler = fs::File::options().write(true).open(&fillers[2]).expect("the filler");
        let mut len = 0;
        let mut deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            while rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), len, 1 << 20).is_ok() {
                len += 1 << 20;
            }
            if server.has_logged("serves only reads") {
                deadline = deadline.min(Instant::now() + Duration::from_secs(5));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(server.has_logged("serves only reads") && !server.has_logged("reopening a full disk"), "{file_system}");
        assert_eq!(count_unreadable(&server.s3(), 1..4, MIB).await, 0);

        filler.set_len(0).and_then(|()| fs::write(&fillers[0], [])).expect("space is freed");
        retry_delete_until_reopened(&server, "0").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_filled_disk_on_which_a_flush_has_failed_is_reopened_for_deletes() {
    for file_system in ["ext4", "xfs"] {
        let Some((server, volume, fillers)) = start_with_fillers(file_system).await else { continue };
        fail_a_flush_and_fill(&server, &volume, &fillers).await;
        let is_reopening = async || server.has_logged("reopening a full disk");
        eventually(&format!("{file_system} has space to reopen"), TIMEOUT, is_reopening).await;

        // While the disk is closed, the other program takes all but the last quarter of the ballast.
        server.send_signal(Signal::STOP);
        let ballast = fs::File::options().write(true).open(volume.path.join("disk/ballast")).expect("a ballast");
        ballast.set_len(16 << 20).expect("the ballast shrinks");
        rustix::fs::syncfs(&ballast).expect("its blocks are freed");
        drop(ballast);
        fill_free_space(&fillers[2], 0);
        server.send_signal(Signal::CONT);

        retry_delete_until_reopened(&server, "0").await;
        assert_eq!(count_unreadable(&server.s3(), 1..4, MIB).await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_another_program_fills_takes_deletes_and_starts_again() {
    for file_system in cairn_storage_testing::default_or_full(&["ext4"][..], &["ext4", "xfs"]) {
        let Some((mut server, _volume, fillers)) = start_with_fillers(file_system).await else { continue };
        let s3 = server.s3();
        fill_completely(&fillers[..8], false).await;
        // The filler may take the released ballast in the middle of a flush.
        if has_failed_to_flush(&server) {
            retry_delete_until_reopened(&server, "0").await;
        } else {
            s3.delete(BUCKET, "0").await;
        }
        server.kill();
        fill_completely(&fillers[8..], false).await;
        server.restart().await;
        assert_eq!(count_unreadable(&s3, 1..4, MIB).await, 0);
        s3.delete(BUCKET, "1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_server_that_was_killed_on_a_filled_disk_starts_and_serves_reads() {
    let Some((mut server, _volume, fillers)) = start_with_fillers("ext4").await else { return };
    fill_completely(&fillers[..8], true).await;

    server.kill();
    fill_completely(&fillers[8..], true).await;
    server.restart().await;
    assert_eq!(count_unreadable(&server.s3(), 0..4, MIB).await, 0);
}
