//! Finds out whether a removal can be undone, and builds the command that undoes it.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use cairn_cli_common::confirm::shell_quote;
use cairn_gateway_admin_types::history::HistoryOverview;
use cairn_gateway_admin_types::routes;
use cairn_storage_base::durable;
use cairn_storage_base::text_file::TextFile;
use serde_json::json;
use tokio::time::Instant;

use crate::local;
use crate::output::{format_time, unix_seconds};
use crate::s3::RemoteObject;
use crate::session::ClientSession;

/// How long a removal waits for the information that only its messages need.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after an unfinished removal another one of the same path counts as its retry.
const REMOVAL_RETRY_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

/// The start of the server's next second. A history window holds the state at the start of each second, so an object
/// that is written and removed within one second is not in it. Listings also give times in whole seconds.
#[derive(Clone, Copy)]
pub struct NextServerSecond {
    pub time: SystemTime,
    deadline: Instant,
}

impl NextServerSecond {
    /// `overview` must have just been received.
    pub fn from_overview(overview: &HistoryOverview) -> Option<Self> {
        let now = humantime::parse_rfc3339(&overview.now).ok()?;
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(unix_seconds(now) + 1);
        Some(Self { time, deadline: Instant::now() + time.duration_since(now).ok()? })
    }

    pub async fn wait(self) {
        tokio::time::sleep_until(self.deadline).await;
    }
}

/// Returns the length of the bucket's history window, which is zero if it has none.
pub fn history_window(overview: &HistoryOverview) -> Duration {
    Duration::from_millis(overview.window_ms.unwrap_or(overview.default_window_ms))
}

/// The feature that keeps a bucket's objects after their removal.
#[derive(Clone, Copy)]
pub enum RemovalProtection {
    /// With `None` if the server's time is unknown.
    Versioning(Option<NextServerSecond>),
    HistoryWindow(NextServerSecond),
    Snapshots,
    None,
    Unknown,
}

impl RemovalProtection {
    pub async fn detect(folder: &RemoteObject) -> Self {
        tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(Self::query_store(folder)))
            .await
            .ok()
            .flatten()
            .unwrap_or(Self::Unknown)
    }

    async fn query_store(folder: &RemoteObject) -> Option<Self> {
        let versioning = folder.fetch_versioning().await.ok()?;
        let overview = folder.fetch_history_overview().await.ok();
        if versioning == "Enabled" {
            return Some(Self::Versioning(overview.as_ref().and_then(NextServerSecond::from_overview)));
        }
        let overview = overview?;
        let protection =
            match NextServerSecond::from_overview(&overview).filter(|_| !history_window(&overview).is_zero()) {
                Some(next) => Self::HistoryWindow(next),
                None if !overview.snapshots.is_empty() => Self::Snapshots,
                None => return (versioning == "Off").then_some(Self::None),
            };
        // `cairn undo` needs this route, which the cluster's level or the caller's rights may not allow.
        let probe =
            routes::deleted_keys(&folder.bucket).with_query("prefix", folder.stored_key().ok()?).with_query("limit", 1);
        folder.store.call_history_api(probe).await.ok().map(|_| protection)
    }

    pub fn undo_advice(self) -> &'static str {
        match self {
            Self::Versioning(_) => "`cairn undo` can restore them from their versions.",
            Self::HistoryWindow(_) => "`cairn undo` can restore them within the history window.",
            Self::Snapshots => "`cairn undo` can restore only the state that a snapshot holds.",
            Self::None => "This cannot be undone.",
            Self::Unknown => "It may not be possible to undo this.",
        }
    }
}

/// Returns the `cairn undo` command for `path`, with the options that select the same store and keys.
pub fn undo_command_line(session: &ClientSession, path: &RemoteObject) -> String {
    let options = &session.options;
    let file = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string());
    let flags = [
        // A variable may have selected the store for this command only.
        ("endpoint", path.store.url_unless_alias_or_aws()),
        ("profile", options.profile.clone()),
        ("region", options.region.clone()),
        ("ca", file(&options.ca)),
        ("names-key", file(&options.names_key)),
    ];
    let mut command = format!("cairn undo {}", shell_quote(&path.to_string()));
    command.extend(flags.into_iter().filter_map(|(name, value)| Some(format!(" --{name} {}", shell_quote(&value?)))));
    let switches = [(" --content-md5", options.content_md5), (" --no-sign-request", options.no_sign_request)];
    command.extend(switches.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
    command
}

/// A local record of when an unfinished removal began, so that the undo of a retry also covers the earlier attempts.
pub struct RemovalAttempt {
    file: PathBuf,
    /// The server's time before the first attempt.
    pub started_at: SystemTime,
}

impl RemovalAttempt {
    /// Returns `None` if the record cannot be written, or another process holds it.
    pub fn record_or_resume(path: &RemoteObject, now: SystemTime) -> Option<Self> {
        let directory = local::cairn_xdg_directory("XDG_STATE_HOME", ".local/state")?.join("removals");
        local::create_private_dir(&directory).ok()?;
        let name = json!([path.store.endpoint, path.bucket, path.stored_key().ok()?]).to_string();
        let file = directory.join(blake3::hash(name.as_bytes()).to_string());
        let mut record = local::open_or_create_locked(&file, durable::PRIVATE_MODE).ok()?;
        let text = TextFile::read_bounded(&file, 64).and_then(|file| file.decode_text()).unwrap_or_default();
        let recorded_start = text.strip_prefix("v1 ").and_then(|time| humantime::parse_rfc3339(time.trim_end()).ok());
        if let Some(started_at) = recorded_start
            .filter(|started_at| now.duration_since(*started_at).is_ok_and(|age| age < REMOVAL_RETRY_PERIOD))
        {
            return Some(Self { file, started_at });
        }
        record.set_len(0).and_then(|()| writeln!(record, "v1 {}", format_time(now))).ok()?;
        Some(Self { file, started_at: now })
    }

    pub fn delete_record(self) {
        // A record that stays behind only makes the next undo reach further back.
        let _ = fs::remove_file(self.file);
    }
}
