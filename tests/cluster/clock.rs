//! Lets a test set, stop or skew the clocks of one process, by preloading libfaketime.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_gateway::xml::format_http_date;
use cairn_storage::types::now_ms;
use http::HeaderValue;

use super::NodeProcess;
use crate::harness::eventually;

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
