//! Lets a test set, stop or skew the clocks of one process, by preloading libfaketime. Also tests a
//! cluster whose clocks are all wrong for a while.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use cairn_gateway::xml::format_http_date;
use cairn_storage::types::now_ms;
use http::HeaderValue;

use super::{NodeProcess, TestCluster, open_log_file};
use crate::harness::{TestS3Client, cairn_command, eventually, seeded_body};

/// Allowed delay between request and response, in seconds. Smaller than any clock offset that the tests use.
const TOLERANCE_SECS: i64 = 15;

/// How long libfaketime caches the time file.
const FAKETIME_CACHE_TTL: Duration = Duration::from_secs(1);

/// Finds the multi-threaded variant of the library in Debian's `libfaketime` package.
pub fn find_libfaketime() -> Option<PathBuf> {
    let directories = ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64", "/usr/lib"];
    directories
        .iter()
        .map(|directory| Path::new(directory).join("faketime/libfaketimeMT.so.1"))
        .find(|path| path.exists())
}

/// Gives the node a settable clock from its next start. Returns false if libfaketime is not installed.
pub fn install(node: &mut NodeProcess) -> bool {
    node.environment = environment_for_file(&time_file_path(node));
    !node.environment.is_empty()
}

/// Returns the environment that runs a process's wall and monotonic clocks at `rate`. Empty without libfaketime.
pub fn environment_for_rate(rate: f64) -> Vec<(String, PathBuf)> {
    let Some(library) = find_libfaketime() else { return Vec::new() };
    vec![
        ("LD_PRELOAD".to_owned(), library),
        ("FAKETIME".to_owned(), format!("+0 x{rate}").into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC".to_owned(), "0".into()),
    ]
}

/// Returns the environment that makes a process's wall clock follow `file`. Monotonic time is unaffected.
pub fn environment_for_file(file: &Path) -> Vec<(String, PathBuf)> {
    let Some(library) = find_libfaketime() else { return Vec::new() };
    write_time_file(file, "+0");
    vec![
        ("TZ".to_owned(), "UTC".into()),
        ("LD_PRELOAD".to_owned(), library),
        ("FAKETIME_TIMESTAMP_FILE".to_owned(), file.to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC".to_owned(), "1".into()),
        ("FAKETIME_CACHE_DURATION".to_owned(), FAKETIME_CACHE_TTL.as_secs().to_string().into()),
    ]
}

/// Stops the wall clock that follows `file`.
pub fn freeze(file: &Path) {
    let now = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
    write_time_file(file, now.replace('T', " ").trim_end_matches('Z'));
}

/// Offsets the node's clock by `seconds`, and waits until the change has taken effect.
pub async fn set_offset(node: &NodeProcess, seconds: i64) {
    write_time_file(&time_file_path(node), &format!("{seconds:+}"));
    if seconds <= 0 {
        // The `Date` header is cached until the clock passes its old value, so it cannot confirm a step back.
        return tokio::time::sleep(FAKETIME_CACHE_TTL * 2).await;
    }
    eventually("the node's clock is ahead", Duration::from_secs(60), async || {
        let now = now_ms();
        let Some(date) = fetch_date_header(node).await else { return false };
        let matches_date = |skew: i64| format_http_date(now.saturating_add_signed((seconds + skew) * 1000)) == date;
        (-TOLERANCE_SECS..=TOLERANCE_SECS).any(matches_date)
    })
    .await;
}

/// Like [`set_offset`], for a node whose cached `Date` header may be ahead.
pub async fn set_offset_unverified(node: &NodeProcess, seconds: i64) {
    write_time_file(&time_file_path(node), &format!("{seconds:+}"));
    tokio::time::sleep(FAKETIME_CACHE_TTL * 2).await;
}

/// Returns the node's current time from the `Date` header of a response.
async fn fetch_date_header(node: &NodeProcess) -> Option<HeaderValue> {
    let response = reqwest::get(format!("http://127.0.0.1:{}/v1/health", node.rpc_port)).await.ok()?;
    response.headers().get("date").cloned()
}

/// `time` is in libfaketime's notation.
pub fn write_time_file(file: &Path, time: &str) {
    let temporary = file.with_extension("clock.new");
    fs::write(&temporary, format!("{time}\n")).expect("it is written");
    // Rename, so that the file is never seen half-written.
    cairn_storage::durable::rename(&temporary, file).expect("it is in its place");
}

fn time_file_path(node: &NodeProcess) -> PathBuf {
    node.directory.with_extension("clock")
}

/// Like [`environment_for_file`], but without a cache, so that all processes step at the same moment.
fn environment_for_shared_file(file: &Path) -> Vec<(String, PathBuf)> {
    let mut environment = environment_for_file(file);
    environment.push(("FAKETIME_NO_CACHE".to_owned(), "1".into()));
    environment
}

/// Starts nodes and a gateway whose wall clocks all follow the returned file.
async fn start_cluster_with_one_clock(nodes: usize) -> (TestCluster, PathBuf) {
    let mut cluster = TestCluster::without_nodes(&[]);
    let time_file = cluster.directory.path().join("clock");
    cluster.prepare_node =
        |node| node.environment = environment_for_shared_file(&node.directory.with_file_name("clock"));
    for _ in 0..nodes {
        cluster.add_node().await;
    }
    let gateway = cairn_command()
        .args(["gateway", "--listen", &format!("127.0.0.1:{}", cluster.s3_port)])
        .args(["--join", &cluster.addresses().join(",")])
        .envs(environment_for_shared_file(&time_file))
        .stdout(Stdio::null())
        .stderr(open_log_file(&cluster.directory.path().join("gateway.log")))
        .spawn();
    cluster.gateway = Some(gateway.expect("the gateway starts"));
    cluster.wait_until_ready(Duration::from_secs(60)).await;
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    (cluster, time_file)
}

/// Sets all clocks, and writes an object once they have followed.
async fn set_clocks_ahead_and_write(s3: &mut TestS3Client, time_file: &Path, minutes: u64) {
    write_time_file(time_file, &format!("+{}", minutes * 60));
    s3.clock_offset_ms = minutes * 60_000;
    // The gateway accepts this client's signature only at its own time, and the nodes only the gateway's.
    eventually(&format!("a write with the clocks {minutes} minutes ahead"), Duration::from_secs(20), async || {
        let put = s3.try_put("things", &minutes.to_string(), seeded_body(minutes, 100_000)).await;
        put.is_ok_and(|status| status.is_success())
    })
    .await;
}

/// Two more steps stand for the time that passes meanwhile. With `CAIRN_CLOCK_MINUTES`, that many real minutes pass.
#[tokio::test(flavor = "multi_thread")]
async fn service_returns_when_all_clocks_are_corrected_after_running_two_hours_ahead() {
    if find_libfaketime().is_none() {
        return eprintln!("skipped: libfaketime is not installed");
    }
    let real_minutes = std::env::var("CAIRN_CLOCK_MINUTES").ok().map(|text| text.parse::<u64>().expect("a number"));
    let (cluster, time_file) = start_cluster_with_one_clock(cairn_storage_testing::default_or_full(1, 3)).await;
    let mut s3 = cluster.s3();
    s3.create_bucket("things").await;
    let offsets: &[u64] = if real_minutes.is_some() { &[120] } else { &[120, 140, 160] };
    for minutes in offsets {
        set_clocks_ahead_and_write(&mut s3, &time_file, *minutes).await;
    }
    let started = Instant::now();
    while real_minutes.is_some_and(|minutes| started.elapsed() < Duration::from_secs(minutes * 60 + 10)) {
        tokio::time::sleep(Duration::from_secs(5)).await;
        set_clocks_ahead_and_write(&mut s3, &time_file, 120).await;
    }

    let corrected_at = Instant::now();
    set_clocks_ahead_and_write(&mut s3, &time_file, 0).await;
    println!("writes succeed {:.1?} after the correction", corrected_at.elapsed());
    for minutes in offsets {
        assert_eq!(s3.get("things", &minutes.to_string()).await, Some(seeded_body(*minutes, 100_000)));
    }
    cluster.wait_until_healthy(Duration::from_secs(60)).await;
    // SDKs adjust the time of their signatures to this header.
    let response = s3.send("HEAD", "/things", "", Vec::new()).await.expect("a response");
    let date = &response.headers()["date"];
    let is_recent = (0..TOLERANCE_SECS.unsigned_abs()).any(|age| format_http_date(now_ms() - age * 1000) == date);
    assert!(is_recent, "the gateway's date is {date:?}");
}
