//! Inspects data directories before the node starts, without blocking on a hung disk.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cairn_cli_admin::declare::Declared;
use cairn_storage::cluster::identity::{self, Found};

/// Timeout for all directories together.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A directory with more empty subdirectories than this is not treated as a list of buckets.
pub const MAX_BUCKETS: usize = 1_000;

/// The contents of a data directory.
pub enum Contents {
    /// The directory is missing, or has only placeholders and these empty subdirectories with valid bucket names.
    Unused { buckets: Vec<String> },
    /// A disk whose first start was interrupted.
    Unformed,
    /// A disk in use, other files, or an unreadable directory.
    Other,
}

/// Runs `work` on all directories concurrently. The result is `None` for a directory that timed out.
pub fn each<T: Send + 'static>(
    directories: &[PathBuf],
    work: impl Fn(&Path) -> T + Clone + Send + 'static,
) -> Vec<Option<T>> {
    let deadline = Instant::now() + TIMEOUT;
    let start = |path: PathBuf| {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let work = work.clone();
        // A failure to spawn drops the sender, which counts as a timeout.
        drop(std::thread::Builder::new().spawn(move || drop(sender.send(work(&path)))));
        receiver
    };
    let receivers: Vec<_> = directories.iter().cloned().map(start).collect();
    receivers
        .iter()
        .map(|receiver| receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok())
        .collect()
}

/// Classifies a directory without changing it.
pub fn contents(path: &Path) -> Contents {
    match identity::inspect(path) {
        Ok(Found::Missing | Found::Empty) => Contents::Unused { buckets: Vec::new() },
        Ok(Found::Disk(identity)) if !identity.formed => Contents::Unformed,
        Ok(_) => Contents::Other,
        Err(_) => bucket_directories(path).map_or(Contents::Other, |buckets| Contents::Unused { buckets }),
    }
}

/// Returns the empty subdirectories with valid bucket names, or `None` if `path` holds anything else.
fn bucket_directories(path: &Path) -> Option<Vec<String>> {
    let mut buckets = Vec::new();
    for entry in path.read_dir().ok()? {
        let entry = entry.ok()?;
        let name = entry.file_name().into_string().ok()?;
        if name != identity::FILE && identity::is_harmless(&name) {
            continue;
        }
        let is_empty = entry.file_type().ok()?.is_dir() && entry.path().read_dir().ok()?.next().is_none();
        if !is_empty || Declared::default().add_bucket(&name).is_err() || buckets.len() == MAX_BUCKETS {
            return None;
        }
        buckets.push(name);
    }
    Some(buckets)
}
