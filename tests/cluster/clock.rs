//! Lets a test set, stop or skew the clocks of one process, by preloading libfaketime.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_gateway::xml::http_date;
use cairn_storage::types::now_ms;
use http::HeaderValue;

use super::Node;
use crate::harness::eventually;

/// Allowed delay between request and response, in seconds. Smaller than any clock offset that the tests use.
const TOLERANCE: i64 = 15;

/// How long libfaketime caches the time file.
const CACHE: Duration = Duration::from_secs(1);

/// Finds the multi-threaded variant of the library in Debian's `libfaketime` package.
pub fn library() -> Option<PathBuf> {
    let places = ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64", "/usr/lib"];
    places.iter().map(|place| Path::new(place).join("faketime/libfaketimeMT.so.1")).find(|path| path.exists())
}

/// Gives the node a settable clock from its next start. Returns false if libfaketime is not installed.
pub fn install(node: &mut Node) -> bool {
    node.environment = by_file(&file(node));
    !node.environment.is_empty()
}

/// Returns the environment that runs a process's wall and monotonic clocks at `rate`. Empty without libfaketime.
pub fn at_rate(rate: f64) -> Vec<(String, PathBuf)> {
    let Some(library) = library() else { return Vec::new() };
    vec![
        ("LD_PRELOAD".to_owned(), library),
        ("FAKETIME".to_owned(), format!("+0 x{rate}").into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC".to_owned(), "0".into()),
    ]
}

/// Returns the environment that makes a process's wall clock follow `file`. Monotonic time is unaffected.
pub fn by_file(file: &Path) -> Vec<(String, PathBuf)> {
    let Some(library) = library() else { return Vec::new() };
    write(file, "+0");
    vec![
        ("TZ".to_owned(), "UTC".into()),
        ("LD_PRELOAD".to_owned(), library),
        ("FAKETIME_TIMESTAMP_FILE".to_owned(), file.to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC".to_owned(), "1".into()),
        ("FAKETIME_CACHE_DURATION".to_owned(), CACHE.as_secs().to_string().into()),
    ]
}

/// Stops the wall clock that follows `file`.
pub fn stop(file: &Path) {
    let now = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
    write(file, now.replace('T', " ").trim_end_matches('Z'));
}

/// Offsets the node's clock by `seconds`, and waits until the change has taken effect.
pub async fn set(node: &Node, seconds: i64) {
    write(&file(node), &format!("{seconds:+}"));
    if seconds <= 0 {
        // The `Date` header is cached until the clock passes its old value, so it cannot confirm a step back.
        return tokio::time::sleep(CACHE * 2).await;
    }
    eventually("the node's clock is ahead", Duration::from_secs(60), async || {
        let now = now_ms();
        let Some(date) = date(node).await else { return false };
        let is = |off: i64| http_date(now.saturating_add_signed((seconds + off) * 1000)) == date;
        (-TOLERANCE..=TOLERANCE).any(is)
    })
    .await;
}

/// Like [`set`], for a node whose cached `Date` header may be ahead.
pub async fn set_without_check(node: &Node, seconds: i64) {
    write(&file(node), &format!("{seconds:+}"));
    tokio::time::sleep(CACHE * 2).await;
}

/// Returns the node's current time from the `Date` header of a response.
async fn date(node: &Node) -> Option<HeaderValue> {
    let answer = reqwest::get(format!("http://127.0.0.1:{}/v1/health", node.rpc_port)).await.ok()?;
    answer.headers().get("date").cloned()
}

/// `time` is in libfaketime's notation.
pub fn write(file: &Path, time: &str) {
    let fresh = file.with_extension("clock.new");
    fs::write(&fresh, format!("{time}\n")).expect("it is written");
    // Rename, so that the file is never seen half-written.
    cairn_storage::durable::rename(&fresh, file).expect("it is in its place");
}

fn file(node: &Node) -> PathBuf {
    node.directory.with_extension("clock")
}
