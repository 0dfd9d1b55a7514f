//! Starts, kills and restarts real `cairn` processes in a temporary directory, and talks S3 to them.

pub mod admin;
mod disks;
mod ports;
pub mod s3;

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use cairn_storage::client::remote::probe_client_builder;
use rand::Rng;
use rand::rngs::StdRng;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

pub use ports::free_port;
pub use s3::TestS3Client;

const START_TIMEOUT: Duration = Duration::from_secs(30);
pub const ROOT_ACCESS_KEY: &str = "ROOTROOTROOTROOTROOT";
pub const ROOT_SECRET_KEY: &str = "a-secret-of-the-tests-that-is-long-enough";
const CLUSTER_SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// A `cairn server` over some directories. Killed when it is dropped.
pub struct TestServer {
    directory: TempDir,
    disks: Vec<PathBuf>,
    arguments: Vec<String>,
    /// Extra environment variables, applied from the next start.
    pub environment: Vec<(String, PathBuf)>,
    s3_port: u16,
    rpc_port: u16,
    child: Option<Child>,
}

/// Returns an HTTP client for local servers.
pub fn http_client() -> reqwest::Client {
    probe_client_builder().build().expect("a client")
}

/// Returns whether a GET of the URL succeeds.
pub async fn responds_ok(url: &str) -> bool {
    http_client().get(url).send().await.is_ok_and(|response| response.status().is_success())
}

impl TestServer {
    /// Starts a server over `disks` new directories and waits until it is ready.
    pub async fn start(disks: usize, arguments: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let disks = (1..=disks).map(|number| directory.path().join(format!("disk{number}"))).collect();
        Self::start_on(directory, disks, arguments).await
    }

    /// Like `start`, on the given directories.
    pub async fn start_on(directory: TempDir, disks: Vec<PathBuf>, arguments: &[&str]) -> Self {
        let mut server = Self {
            directory,
            disks,
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            environment: Vec::new(),
            s3_port: free_port(),
            rpc_port: free_port(),
            child: None,
        };
        server.restart().await;
        server
    }

    /// Starts the process (again) and waits until it is ready.
    pub async fn restart(&mut self) {
        self.spawn();
        self.wait_until_ready(START_TIMEOUT).await;
    }

    /// Starts the process and does not wait.
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "the server runs already");
        let mut command = self.command();
        let log = File::options().create(true).append(true).open(self.log_path()).expect("a log file");
        command.stdout(log.try_clone().expect("a second handle")).stderr(log);
        self.child = Some(command.spawn().expect("the binary starts"));
    }

    /// The command line of this server, not started.
    pub fn command(&self) -> Command {
        let mut command = cairn_command();
        command
            .arg("server")
            .args(&self.disks)
            .args(["--listen", &format!("127.0.0.1:{}", self.s3_port)])
            .args(["--rpc", &format!("127.0.0.1:{}", self.rpc_port)])
            .args(&self.arguments)
            .envs(self.environment.clone());
        command
    }

    /// Starts the process, and waits until it is ready or has ended.
    pub async fn try_restart(&mut self) -> Result<(), ExitStatus> {
        self.spawn();
        self.wait_for_ready_or_exit(START_TIMEOUT).await
    }

    pub async fn wait_until_ready(&mut self, timeout: Duration) {
        if let Err(status) = self.wait_for_ready_or_exit(timeout).await {
            panic!("the server ended with {status}:\n{}", self.log_tail());
        }
    }

    async fn wait_for_ready_or_exit(&mut self, timeout: Duration) -> Result<(), ExitStatus> {
        let url = format!("{}/_cairn/health/ready", self.url());
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.poll_exit() {
                return Err(status);
            }
            if responds_ok(&url).await {
                return Ok(());
            }
            assert!(Instant::now() < deadline, "not ready within {timeout:?}:\n{}", self.log_tail());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns the exit status once, if the process has ended.
    pub fn poll_exit(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().expect("a child")?;
        self.child = None;
        Some(status)
    }

    /// Kills the server with SIGKILL, so that nothing is flushed or logged.
    pub fn kill(&mut self) {
        let mut child = self.child.take().expect("the server runs");
        child.kill().expect("it can be killed");
        child.wait().expect("it ended");
    }

    /// Sends SIGTERM and waits for the server to exit.
    pub async fn terminate(&mut self) -> ExitStatus {
        self.send_signal(Signal::TERM);
        self.wait_for_exit().await
    }

    pub fn send_signal(&self, signal: Signal) {
        kill_process(pid(self.child.as_ref().expect("the server runs")), signal).expect("the signal is sent");
    }

    /// Waits until the process has ended.
    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("the server runs");
        tokio::task::spawn_blocking(move || child.wait().expect("it ended"))
            .await
            .expect("the wait task does not panic")
    }

    pub fn s3(&self) -> TestS3Client {
        TestS3Client::new(self.url(), ROOT_ACCESS_KEY, ROOT_SECRET_KEY)
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.s3_port)
    }

    pub fn disks(&self) -> &[PathBuf] {
        &self.disks
    }

    /// Omits the last directory from the next start.
    pub fn omit_last_disk(&mut self) {
        self.disks.pop();
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Resident memory of the process, in bytes.
    pub fn resident_bytes(&self) -> u64 {
        let id = self.child.as_ref().expect("the server runs").id();
        let status = fs::read_to_string(format!("/proc/{id}/status")).expect("the process is there");
        let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("its resident size");
        let kib: u64 = line.split_whitespace().nth(1).and_then(|number| number.parse().ok()).expect("a number");
        kib * 1024
    }

    /// Counts the process's threads whose names start with `prefix`.
    pub fn count_threads_named(&self, prefix: &str) -> usize {
        let id = self.child.as_ref().expect("the server runs").id();
        let threads = fs::read_dir(format!("/proc/{id}/task")).expect("the process is there").flatten();
        let names = threads.filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
        names.filter(|name| name.starts_with(prefix)).count()
    }

    /// All metrics, in Prometheus' text format.
    pub async fn scrape_metrics(&self) -> String {
        let response = self.s3().send("GET", "/_cairn/metrics", "", Vec::new()).await.expect("a metrics response");
        response.text().await.expect("text")
    }

    /// Sums a metric over all series whose line contains `label`. Returns 0 if there are none.
    pub async fn sum_metric(&self, name: &str, label: &str) -> f64 {
        sum_metric(&self.scrape_metrics().await, name, label)
    }

    fn log_path(&self) -> PathBuf {
        self.directory.path().join("server.log")
    }

    pub fn has_logged(&self, text: &str) -> bool {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).contains(text)
    }

    pub fn log_tail(&self) -> String {
        let text = fs::read(self.log_path()).unwrap_or_default();
        String::from_utf8_lossy(&text[text.len().saturating_sub(6000)..]).into_owned()
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("end of the server log:\n{}", self.log_tail());
        }
        // A test's file systems outlive its server, and would keep the directory from being removed.
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let mount_points = mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(Path::new);
        for mount_point in mount_points.filter(|path| path.starts_with(self.path())) {
            let _ = Command::new("umount").arg("--lazy").arg(mount_point).status();
        }
    }
}

/// Returns a command for the binary under test, with the test credentials and no inherited `CAIRN_*` variables.
/// `CAIRN_BINARY` selects a different binary from the one that Cargo built with these tests.
pub fn cairn_command() -> Command {
    cairn_command_for(std::env::var_os("CAIRN_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_cairn").into()))
}

/// Like `cairn_command`, for another binary such as an older release.
pub fn cairn_command_for(binary: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("CAIRN_")) {
        command.env_remove(name);
    }
    command
        .env("CAIRN_ROOT_ACCESS_KEY", ROOT_ACCESS_KEY)
        .env("CAIRN_ROOT_SECRET_KEY", ROOT_SECRET_KEY)
        .env("CAIRN_CLUSTER_SECRET", CLUSTER_SECRET)
        // A read from a gateway's cache would hide a lost chunk.
        .env("CAIRN_RECENT_CHUNKS", "0")
        .env("CAIRN_RESERVE", "16MiB")
        .stdin(Stdio::null());
    command
}

/// Sums a metric over all series in `metrics` whose line contains `label`. Returns 0 if there are none.
pub fn sum_metric(metrics: &str, name: &str, label: &str) -> f64 {
    metrics
        .lines()
        .filter(|line| line.split(['{', ' ']).next() == Some(name) && line.contains(label))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

/// Returns the number in an environment variable, if it is set.
pub fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect("the variable holds a number"))
}

fn pid(child: &Child) -> Pid {
    Pid::from_child(child)
}

/// Polls `condition` until it returns true. Panics with the description `description` after `timeout`.
pub async fn eventually<F: Future<Output = bool>>(
    description: &str,
    timeout: Duration,
    mut condition: impl FnMut() -> F,
) {
    let deadline = Instant::now() + timeout;
    while !condition().await {
        assert!(Instant::now() < deadline, "{description}: not within {timeout:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Returns pseudo-random bytes derived from `seed`, with no repeated block.
pub fn seeded_body(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    let mut hasher = blake3::Hasher::new();
    hasher.update(&seed.to_le_bytes());
    hasher.finalize_xof().fill(&mut bytes);
    bytes
}

/// The segment files of a disk.
pub fn segment_files(disk: &Path) -> Vec<PathBuf> {
    walkdir::WalkDir::new(disk.join("chunks"))
        .into_iter()
        .filter_map(Result::ok)
        .filter(|entry| {
            entry.file_type().is_file() && entry.path().parent().is_some_and(|dir| dir.ends_with("segments"))
        })
        .map(walkdir::DirEntry::into_path)
        .collect()
}

/// Returns the ranges of a file that are not holes. After a long run, most of a segment is holes.
pub fn data_extents(file: &fs::File) -> Vec<std::ops::Range<u64>> {
    use rustix::fs::{SeekFrom, seek};
    let extent_from = |offset: u64| {
        let start = seek(file, SeekFrom::Data(offset)).ok()?;
        Some(start..seek(file, SeekFrom::Hole(start)).ok()?)
    };
    std::iter::successors(extent_from(0), |last| extent_from(last.end)).collect()
}

/// Flips the first byte of `needle` in one of the disk's segments. Returns whether it was found.
pub fn flip_byte(disk: &Path, needle: &[u8]) -> bool {
    for path in segment_files(disk) {
        let bytes = fs::read(&path).expect("a segment can be read");
        if let Some(offset) = bytes.windows(needle.len()).position(|window| window == needle) {
            let file = File::options().write(true).open(&path).expect("a segment can be written");
            file.write_all_at(&[!bytes[offset]], offset as u64).expect("a byte is written");
            return true;
        }
    }
    false
}

/// Flips a random byte in the written part of one of the disk's segments. Does nothing if there are none.
pub fn flip_random_byte(disk: &Path, rng: &mut StdRng) {
    let mut segments = segment_files(disk);
    segments.sort();
    let Some(path) = segments.get(rng.random_range(0..segments.len().max(1))) else { return };
    let bytes = fs::read(path).expect("a segment can be read");
    let last_written = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let offset = rng.random_range(0..=last_written);
    let file = File::options().write(true).open(path).expect("a segment can be written");
    file.write_all_at(&[!bytes[offset]], offset as u64).expect("a byte is written");
}

/// A small dedicated file system that a test can fill. Unmounted on drop.
pub struct TmpfsDisk(pub PathBuf);

impl TmpfsDisk {
    /// Mounts a tmpfs, or returns `None` if that is not permitted.
    pub fn mount(mount_point: PathBuf, mebibytes: u32) -> Option<Self> {
        fs::create_dir_all(&mount_point).expect("a mount point");
        let size = format!("size={mebibytes}m");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&mount_point).status();
        mounted.is_ok_and(|status| status.success()).then_some(Self(mount_point))
    }
}

impl Drop for TmpfsDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// A file system in a file, which can be frozen. Unmounted when it is dropped.
pub struct LoopDisk {
    pub path: PathBuf,
}

impl LoopDisk {
    /// Mounts an ext4 image, or returns `None` if that is not permitted.
    pub fn mount(directory: &TempDir, name: &str, mebibytes: u64) -> Option<Self> {
        Self::mount_as("ext4", directory, name, mebibytes)
    }

    /// Like `mount`, with this kind of file system.
    pub fn mount_as(file_system: &str, directory: &TempDir, name: &str, mebibytes: u64) -> Option<Self> {
        let image = directory.path().join(format!("{name}.{file_system}"));
        File::create(&image).and_then(|file| file.set_len(mebibytes << 20)).expect("an image");
        let path = directory.path().join(name);
        fs::create_dir_all(&path).expect("a mount point");
        let succeeds = |command: &mut Command| command.status().is_ok_and(|status| status.success());
        let is_mounted = succeeds(Command::new(format!("mkfs.{file_system}")).arg("-q").arg(&image))
            && succeeds(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&path));
        is_mounted.then_some(Self { path })
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.path).status();
    }
}
