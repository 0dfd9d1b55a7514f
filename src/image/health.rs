//! `cairn health`. A container's health check cannot see the server's flags, so in the image the server records its
//! health URL in a file, and the command defaults to that URL.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use cairn_cli_common::endpoint::{self, CommandKind, ConnectOptions};
use cairn_storage::text_file;
use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use crate::options::local_address;

/// Locations of the record, in order of preference. The second is writable under a read-only root file system.
const HEALTH_RECORD_PATHS: [&str; 2] = ["/tmp/.cairn-health", "/dev/shm/.cairn-health"];
const READY_PATH: &str = "/_cairn/health/ready";
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The record stays locked until exit, so that a second server in the container does not take over the health check.
static LOCKED_RECORD: OnceLock<Option<(File, String)>> = OnceLock::new();

/// Records the health URL of this process, which listens on `address`. Does nothing outside the image.
pub fn record_health_url_if_in_image(scheme: &str, address: SocketAddr, path: &str) {
    if !super::runs_in_image() {
        return;
    }
    let origin = format!("{scheme}://{}", local_address(address));
    let url = format!("{origin}{path}");
    match write_locked_record(HEALTH_RECORD_PATHS[0], &url)
        .or_else(|_| write_locked_record(HEALTH_RECORD_PATHS[1], &url))
    {
        Ok(file) => drop(LOCKED_RECORD.set(file.map(|file| (file, origin)))),
        Err(error) => tracing::warn!(%error, url, "failed to record the health URL in /tmp; pass it to `cairn health`"),
    }
}

/// Returns the scheme and address of this process, if it is the one that the container's health check follows.
pub fn recorded_origin() -> Option<&'static str> {
    LOCKED_RECORD.get()?.as_ref().map(|(_, origin)| origin.as_str())
}

/// Returns the locked file, or `None` if another server holds it.
fn write_locked_record(path: &str, url: &str) -> std::io::Result<Option<File>> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mode = Mode::from_raw_mode(0o644);
    let mut file = File::from(rustix::fs::open(path, flags, mode)?);
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::WOULDBLOCK) => return Ok(None),
        locked => locked?,
    }
    // The umask has made the file private, but the check may run as another user.
    rustix::fs::fchmod(&file, mode)?;
    file.set_len(0)?;
    file.write_all(url.as_bytes())?;
    Ok(Some(file))
}

/// Runs `cairn health`, and retries a failed check until `max_wait` has passed.
///
/// # Errors
/// The endpoint is unreachable or unhealthy.
pub async fn run(
    mut url: Option<String>,
    alias: Option<String>,
    max_wait: Duration,
    mut connection: ConnectOptions,
) -> Result<()> {
    if let Some(alias) = alias.as_deref().map(cairn_cli_common::alias::load_by_name).transpose()? {
        url = Some(format!("{}{READY_PATH}", alias.url.trim_end_matches('/')));
        connection.ca = alias.ca.or(connection.ca);
    }
    let started_at = Instant::now();
    loop {
        match check_once(url.as_deref(), &connection).await {
            Err(_) if started_at.elapsed() < max_wait => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) if url.as_deref().is_some_and(has_no_path) => {
                return Err(error.context(format!("the URL has no path; Cairn reports its health at {READY_PATH}")));
            }
            result => return result,
        }
    }
}

fn has_no_path(url: &str) -> bool {
    endpoint::parse_http_url(url).is_ok_and(|url| url.path() == "/")
}

fn default_url() -> String {
    let choice = endpoint::choose_endpoint_from_env(CommandKind::Health);
    endpoint::print_notice_once(choice.notice.as_deref());
    choice.url.unwrap_or_default() + READY_PATH
}

async fn check_once(url: Option<&str>, connection: &ConnectOptions) -> Result<()> {
    let read = || HEALTH_RECORD_PATHS.iter().find_map(|path| text_file::read(Path::new(path)).ok());
    let Some(recorded_url) = (url.is_none() && super::runs_in_image()).then(read).flatten() else {
        return endpoint::check_health(&url.map_or_else(default_url, str::to_owned), connection).await;
    };
    let url = recorded_url.as_str();
    // The certificate is for the server's public name, not this address. The request stays in the container and
    // carries no credentials.
    let client =
        reqwest::Client::builder().no_proxy().tls_certs_only([]).tls_danger_accept_invalid_certs(true).build()?;
    let response = client.get(url).timeout(connection.timeout.map_or(HEALTH_TIMEOUT, Into::into)).send().await;
    endpoint::ensure_healthy(url, response.context("cannot reach this container's server")?).await
}
