//! Restores backups onto modelled hard disks; see [`crate::powercut::spindle`]. To measure the rate, run:
//!
//! ```text
//! scripts/cargo test --release --workspace --test end_to_end -- --ignored --nocapture restore_rate
//! ```

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use tempfile::TempDir;

use crate::harness::{TestServer, cairn_command, seeded_body, segment_files};
use crate::powercut::mount::MountedVolume;
use crate::powercut::spindle::DiskTiming;
use crate::powercut::volume::MemoryVolume;

const DISKS: usize = 12;
const BUCKET: &str = "restored";

/// A repository with one backup, and its key.
struct TestBackup(TempDir);

impl TestBackup {
    async fn from_objects(bodies: impl Iterator<Item = Vec<u8>>) -> Self {
        let backup = Self(tempfile::tempdir().expect("a temporary directory"));
        let key = backup.0.path().join("key");
        fs::write(&key, "the key of this test's backup, which is long enough").expect("a key file");
        fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("a private file");
        let server = TestServer::start(1, &["--metadata-groups", "1"]).await;
        let s3 = &server.s3();
        s3.create_bucket(BUCKET).await;
        let put = |(key, bytes): (usize, Vec<u8>)| async move {
            s3.put(BUCKET, &key.to_string(), bytes).await;
        };
        stream::iter(bodies.enumerate()).for_each_concurrent(8, put).await;
        run_while_sampling(backup.command("backup").args(["--endpoint", &server.url()]), || {}).await;
        backup
    }

    fn command(&self, name: &str) -> Command {
        let mut command = cairn_command();
        command.arg(name).arg(self.0.path().join("repository")).arg("--key-file").arg(self.0.path().join("key"));
        command
    }
}

/// Runs a command to its successful end, and calls `sample` every few milliseconds meanwhile.
async fn run_while_sampling(command: &mut Command, mut sample: impl FnMut()) {
    let mut child = command.stdout(Stdio::null()).spawn().expect("the command starts");
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    while child.try_wait().expect("a child").is_none() {
        ticks.tick().await;
        sample();
    }
    assert!(child.wait().expect("it ended").success());
}

fn disk_paths_in(parent: &Path) -> Vec<PathBuf> {
    (0..DISKS).map(|number| parent.join(format!("disk{number}"))).collect()
}

fn mount_all(paths: impl Iterator<Item = PathBuf>) -> Option<Vec<MountedVolume>> {
    let volumes: Option<_> = paths.map(|path| MountedVolume::mount(MemoryVolume::default(), &path)).collect();
    if volumes.is_none() {
        eprintln!("skipped: file systems cannot be mounted here");
    }
    volumes
}

/// Returns a chunk whose hash is in one of 32 narrow ranges, so that many chunks share a row, as in a large cluster.
fn chunk_in_narrow_hash_range(seed: u64) -> Vec<u8> {
    let mut bytes = seeded_body(seed, 16 << 10);
    let mut hasher = blake3::Hasher::new();
    hasher.update(&bytes);
    let is_in_range = |suffix: &[u8; 4]| {
        let [first, second, ..] = *hasher.clone().update(suffix).finalize().as_bytes();
        first.is_multiple_of(8) && second < 32
    };
    bytes.extend((0..u32::MAX).map(u32::to_le_bytes).find(is_in_range).expect("a suffix"));
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_restore_keeps_all_disks_busy() {
    /// Disks are counted in windows of this many seeks, so that the machine's speed does not matter.
    const WINDOW_SEEKS: u32 = 4 * DISKS as u32;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let disks = disk_paths_in(directory.path());
    let Some(volumes) = mount_all(disks.iter().cloned()) else { return };
    let backup = TestBackup::from_objects((0..1500).map(chunk_in_narrow_hash_range)).await;

    let mut is_storing = false;
    let mut before = vec![0; DISKS];
    let mut busy = Vec::new();
    let sample = || {
        if !is_storing {
            is_storing = disks.iter().any(|disk| !segment_files(disk).is_empty());
            volumes.iter().filter(|_| is_storing).for_each(|volume| volume.set_timing(DiskTiming::HardDisk));
            return;
        }
        let seeks: Vec<u32> = volumes.iter().map(|volume| volume.disk_activity().seeks).collect();
        if seeks.iter().sum::<u32>() >= before.iter().sum::<u32>() + WINDOW_SEEKS {
            busy.push(seeks.iter().zip(&before).filter(|(now, before)| now > before).count());
            before = seeks;
        }
    };
    run_while_sampling(backup.command("restore").args(&disks), sample).await;
    busy.sort_unstable();
    println!("busy disks in each window: {busy:?}");
    assert!(busy.len() >= 10 && busy[busy.len() / 2] >= DISKS - 2);
}

/// Returns the CPU seconds of this process's children that have ended.
fn child_cpu_seconds() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").expect("the process's statistics");
    let fields = stat.rsplit(") ").next().expect("fields").split(' ');
    fields.skip(13).take(2).map(|ticks| ticks.parse::<f64>().expect("a number") / 100.0).sum()
}

/// The disks are slowed, so that two cores can drive them, and their rate is scaled back. Six workers on twelve disks
/// correspond to one gateway, which writes 32 chunks at a time, on sixty.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn restore_rate_on_hard_disks() {
    const SLOWDOWN: u32 = 10;
    const CHUNKS: u64 = 64;
    const LEN: usize = 8 << 20;
    let bytes = CHUNKS as f64 * LEN as f64;
    let backup = TestBackup::from_objects((0..CHUNKS).map(|seed| seeded_body(seed, LEN))).await;
    for (redundancy, overhead, workers) in [("4+2", 1.5, "12"), ("4+2", 1.5, "6"), ("copies", 3.0, "12")] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let disks = disk_paths_in(directory.path());
        run_while_sampling(
            backup.command("restore").args(&disks).args(["--metadata-only", "--redundancy", redundancy]),
            || {},
        )
        .await;
        let mut server = TestServer::start_on(directory, disks, &[]).await;
        let Some(volumes) = mount_all(server.disks().iter().map(|disk| disk.join("chunks/segments"))) else { return };
        volumes.iter().for_each(|volume| volume.set_timing(DiskTiming::SlowedHardDisk(SLOWDOWN)));
        let busy = || volumes.iter().map(|volume| volume.disk_activity().busy).sum::<Duration>();

        let cpu_before = child_cpu_seconds();
        let mut started = None;
        let flags = ["--chunks", "--workers", workers, "--endpoint", &server.url()];
        run_while_sampling(backup.command("restore").args(flags), || {
            started = started.or((!busy().is_zero()).then(Instant::now))
        })
        .await;
        let seconds = started.expect("the disks worked").elapsed().as_secs_f64();
        let cpu_between = child_cpu_seconds();
        server.kill();
        let gibibytes = bytes / f64::from(1 << 30);
        println!(
            "{redundancy}, {workers} workers: {:.0} MB/s on each disk, {:.1} of {DISKS} busy; CPU seconds per GiB: \
             {:.2} in the command, {:.2} in the server",
            bytes * overhead * f64::from(SLOWDOWN) / DISKS as f64 / seconds / 1e6,
            busy().as_secs_f64() / seconds,
            (cpu_between - cpu_before) / gibibytes,
            (child_cpu_seconds() - cpu_between) / gibibytes,
        );
    }
}
