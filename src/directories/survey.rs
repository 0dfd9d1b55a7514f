//! Inspects data directories before the node starts, without blocking on a hung disk.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cairn_cli_admin::declare::DeclaredState;
use cairn_storage::cluster::identity::{self, DirectoryContents};

/// Timeout for all directories together.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A directory with more empty subdirectories than this is not treated as a list of buckets.
pub const MAX_BUCKET_DIRECTORIES: usize = 1_000;

/// The contents of a data directory.
pub enum DataDirContents {
    /// The directory is missing, or has only placeholders and these empty subdirectories with valid bucket names.
    Unused { buckets: Vec<String> },
    /// A disk whose first start was interrupted.
    Unformed,
    /// A disk in use, other files, or an unreadable directory.
    Other,
}

/// Runs `work` on all directories concurrently. The result is `None` for a directory that timed out.
pub fn map_with_timeout<T: Send + 'static>(
    directories: &[PathBuf],
    work: impl Fn(&Path) -> T + Clone + Send + 'static,
) -> Vec<Option<T>> {
    map_until(INSPECT_TIMEOUT, directories, work)
}

/// Like [`map_with_timeout`], with another timeout.
pub fn map_until<T: Send + 'static>(
    timeout: Duration,
    directories: &[PathBuf],
    work: impl Fn(&Path) -> T + Clone + Send + 'static,
) -> Vec<Option<T>> {
    let deadline = Instant::now() + timeout;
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
pub fn classify_directory(path: &Path) -> DataDirContents {
    match identity::inspect_directory(path) {
        Ok(DirectoryContents::Missing | DirectoryContents::Empty) => DataDirContents::Unused { buckets: Vec::new() },
        Ok(DirectoryContents::Disk(identity)) if !identity.formed => DataDirContents::Unformed,
        Ok(_) => DataDirContents::Other,
        Err(_) => bucket_names_if_only_empty_dirs(path)
            .map_or(DataDirContents::Other, |buckets| DataDirContents::Unused { buckets }),
    }
}

/// Returns the empty subdirectories with valid bucket names, or `None` if `path` holds anything else.
fn bucket_names_if_only_empty_dirs(path: &Path) -> Option<Vec<String>> {
    let mut buckets = Vec::new();
    for entry in path.read_dir().ok()? {
        let entry = entry.ok()?;
        let name = entry.file_name().into_string().ok()?;
        if name != identity::IDENTITY_FILE && identity::is_ignorable_entry(&name) {
            continue;
        }
        let is_empty = entry.file_type().ok()?.is_dir() && entry.path().read_dir().ok()?.next().is_none();
        if !is_empty || DeclaredState::default().add_bucket(&name).is_err() || buckets.len() == MAX_BUCKET_DIRECTORIES {
            return None;
        }
        buckets.push(name);
    }
    Some(buckets)
}
