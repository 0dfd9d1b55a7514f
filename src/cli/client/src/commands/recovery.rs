//! Finds out whether a removal can be undone, and builds the command that undoes it.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use cairn_cli_common::confirm::quoted;
use cairn_gateway_admin_types::history::Overview;
use cairn_gateway_admin_types::routes;
use cairn_storage_base::durable;
use cairn_storage_base::text_file::TextFile;
use serde_json::json;
use tokio::time::Instant;

use crate::local;
use crate::output::{date, seconds};
use crate::s3::Object;
use crate::session::Session;

/// How long a removal waits for the information that only its messages need.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after an unfinished removal another one of the same path counts as its retry.
const RETRY_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

/// The start of the server's next second. A history window holds the state at the start of each second, so an object
/// that is written and removed within one second is not in it. Listings also give times in whole seconds.
#[derive(Clone, Copy)]
pub struct NextSecond {
    pub time: SystemTime,
    due: Instant,
}

impl NextSecond {
    /// `overview` must have just been received.
    pub fn of(overview: &Overview) -> Option<Self> {
        let now = humantime::parse_rfc3339(&overview.now).ok()?;
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds(now) + 1);
        Some(Self { time, due: Instant::now() + time.duration_since(now).ok()? })
    }

    pub async fn wait(self) {
        tokio::time::sleep_until(self.due).await;
    }
}

/// Returns the length of the bucket's history window, which is zero if it has none.
pub fn window(overview: &Overview) -> Duration {
    Duration::from_millis(overview.window_ms.unwrap_or(overview.default_window_ms))
}

/// The feature that keeps a bucket's objects after their removal.
#[derive(Clone, Copy)]
pub enum Protection {
    /// With `None` if the server's time is unknown.
    Versioning(Option<NextSecond>),
    Window(NextSecond),
    Snapshots,
    None,
    Unknown,
}

impl Protection {
    pub async fn of(folder: &Object) -> Self {
        tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(Self::read(folder))).await.ok().flatten().unwrap_or(Self::Unknown)
    }

    async fn read(folder: &Object) -> Option<Self> {
        let (versioning, overview) = (folder.versioning().await.ok()?, folder.history().await.ok());
        if versioning == "Enabled" {
            return Some(Self::Versioning(overview.as_ref().and_then(NextSecond::of)));
        }
        let overview = overview?;
        let protection = match NextSecond::of(&overview).filter(|_| !window(&overview).is_zero()) {
            Some(next) => Self::Window(next),
            None if !overview.snapshots.is_empty() => Self::Snapshots,
            None => return (versioning == "Off").then_some(Self::None),
        };
        // `cairn undo` needs this route, which the cluster's level or the caller's rights may not allow.
        let probe = routes::deleted_keys(&folder.bucket).with("prefix", folder.stored_key().ok()?).with("limit", 1);
        folder.store.call(probe).await.ok().map(|_| protection)
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Versioning(_) => "`cairn undo` can restore them from their versions.",
            Self::Window(_) => "`cairn undo` can restore them within the history window.",
            Self::Snapshots => "`cairn undo` can restore only the state that a snapshot holds.",
            Self::None => "This cannot be undone.",
            Self::Unknown => "It may not be possible to undo this.",
        }
    }
}

/// Returns the `cairn undo` command for `path`, with the options that select the same store and keys.
pub fn undo_command(session: &Session, path: &Object) -> String {
    let options = &session.options;
    let file = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string());
    let flags = [
        // A variable may have selected the store for this command only.
        ("endpoint", path.store.url_without_alias()),
        ("profile", options.profile.clone()),
        ("region", options.region.clone()),
        ("ca", file(&options.ca)),
        ("names-key", file(&options.names_key)),
    ];
    let mut command = format!("cairn undo {}", quoted(&path.to_string()));
    command.extend(flags.into_iter().filter_map(|(name, value)| Some(format!(" --{name} {}", quoted(&value?)))));
    let switches = [(" --content-md5", options.content_md5), (" --no-sign-request", options.no_sign_request)];
    command.extend(switches.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
    command
}

/// A local record of when an unfinished removal began, so that the undo of a retry also covers the earlier attempts.
pub struct Attempt {
    file: PathBuf,
    /// The server's time before the first attempt.
    pub began: SystemTime,
}

impl Attempt {
    /// Returns `None` if the record cannot be written, or another process holds it.
    pub fn begin(path: &Object, now: SystemTime) -> Option<Self> {
        let directory = local::own_directory("XDG_STATE_HOME", ".local/state")?.join("removals");
        local::create_private(&directory).ok()?;
        let name = json!([path.store.endpoint, path.bucket, path.stored_key().ok()?]).to_string();
        let file = directory.join(blake3::hash(name.as_bytes()).to_string());
        let mut record = local::open_locked(&file, durable::PRIVATE).ok()?;
        let text = TextFile::open(&file, 64).and_then(|file| file.text()).unwrap_or_default();
        let earlier = text.strip_prefix("v1 ").and_then(|time| humantime::parse_rfc3339(time.trim_end()).ok());
        if let Some(began) = earlier.filter(|began| now.duration_since(*began).is_ok_and(|age| age < RETRY_PERIOD)) {
            return Some(Self { file, began });
        }
        record.set_len(0).and_then(|()| writeln!(record, "v1 {}", date(now))).ok()?;
        Some(Self { file, began: now })
    }

    pub fn finish(self) {
        // A record that stays behind only makes the next undo reach further back.
        let _ = fs::remove_file(self.file);
    }
}
