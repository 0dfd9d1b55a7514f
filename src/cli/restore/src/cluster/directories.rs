//! The data directories of a restore. Each has a marker file from before its first byte of data until the whole
//! restore has succeeded. A node refuses a marked directory, and only a marked directory is ever emptied.
//!
//! All functions block on the file system.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use cairn_storage::cluster::identity::{self, DirectoryContents};
use cairn_storage::durable;
use cairn_storage::node::RESTORING_FILE;
use cairn_storage::text_file::TextFile;
use serde::{Deserialize, Serialize};

use super::summary::ClusterRestoreSummary;

const MARKER_FORMAT: u32 = 1;
const MAX_MARKER_LEN: u64 = 64 << 20;

/// What a node creates in its data directory. Anything else is the operator's, and is never deleted.
const NODE_CREATED_ENTRIES: [&str; 15] = [
    "cairn.json",
    "cairn.json.formation",
    "lock",
    "cluster-map",
    "cluster-secret",
    "cluster-secret.id",
    "root-credentials",
    "scrub.json",
    "ballast",
    "ballast.trial",
    "probe",
    "chunks",
    "meta",
    "meta.lost",
    "meta.old",
];

/// How far a restore has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStage {
    /// A repeat empties the directories.
    Started,
    /// The metadata is complete. A repeat stores the remaining chunks.
    Loaded(ClusterRestoreSummary),
    /// The node has stopped. A repeat removes the remaining markers.
    Complete(ClusterRestoreSummary),
}

#[derive(Serialize, Deserialize)]
struct RestoreMarker {
    format: u32,
    /// The backup, the flags and the directories.
    plan: String,
    stage: RestoreStage,
}

/// The marked directories, locked against other restores. Cheap to clone.
#[derive(Clone)]
pub struct RestoreDirectories {
    paths: Arc<[PathBuf]>,
    plan: String,
    _locks: Arc<[File]>,
}

/// Checks, without writing, that a restore may use the directories.
pub fn check_usable(paths: &[PathBuf]) -> Result<()> {
    // `RestoreDirectories::lock_and_resume_or_wipe` decides whether the unmarked ones belong to a restore that only had to remove its markers.
    if paths
        .iter()
        .any(|path| matches!(read_marker(path), Some(RestoreMarker { stage: RestoreStage::Complete(_), .. })))
    {
        return Ok(());
    }
    paths.iter().filter(|path| !has_marker(path)).try_for_each(|path| ensure_empty(path))
}

impl RestoreDirectories {
    /// Creates, locks and marks the directories. Returns the stage of an earlier run with the same `plan` and
    /// directories. After any other, they are emptied.
    pub fn lock_and_resume_or_wipe(paths: Vec<PathBuf>, plan: &str) -> Result<(Self, RestoreStage)> {
        let mut locks = Vec::new();
        let mut resolved = Vec::new();
        for path in &paths {
            durable::create_dir(path).with_context(|| format!("cannot create {}", path.display()))?;
            let canonical = path.canonicalize().with_context(|| path.display().to_string())?;
            ensure!(!resolved.contains(&canonical), "{} was given twice, or under two names", path.display());
            resolved.push(canonical);
            locks.push(lock_directory(path)?);
        }
        resolved.sort();
        let plan = resolved.iter().fold(format!("{plan}, into"), |plan, path| format!("{plan} {}", path.display()));
        let directories = Self { paths: paths.into(), plan, _locks: locks.into() };
        if let Some(stage) = directories.resumable_stage() {
            return Ok((directories, stage));
        }
        directories.paths.iter().filter(|path| !has_marker(path)).try_for_each(|path| ensure_empty(path))?;
        directories.record_stage(RestoreStage::Started)?;
        for path in directories.paths.iter() {
            remove_node_files(path)
                .with_context(|| format!("failed to remove an earlier restore from {}", path.display()))?;
            ensure_empty(path)?;
        }
        Ok((directories, RestoreStage::Started))
    }

    /// Returns the stage that an earlier run reached in all directories, if it can be continued.
    fn resumable_stage(&self) -> Option<RestoreStage> {
        let marked_paths = self.paths.iter().filter(|path| has_marker(path));
        let stages = marked_paths.map(|path| read_marker(path).filter(|marker| marker.plan == self.plan));
        let stages: Vec<RestoreStage> = stages.map(|marker| Some(marker?.stage)).collect::<Option<_>>()?;
        let is_disk = |path: &PathBuf| matches!(identity::inspect_directory(path), Ok(DirectoryContents::Disk(_)));
        if stages.contains(&RestoreStage::Started) || !self.paths.iter().all(is_disk) {
            return None;
        }
        match stages.iter().find(|stage| matches!(stage, RestoreStage::Loaded(_))) {
            Some(loaded) => (stages.len() == self.paths.len()).then(|| loaded.clone()),
            None => stages.into_iter().next(),
        }
    }

    /// Durably records the stage in every directory.
    pub fn record_stage(&self, stage: RestoreStage) -> Result<()> {
        let bytes = serde_json::to_vec(&RestoreMarker { format: MARKER_FORMAT, plan: self.plan.clone(), stage })?;
        self.paths.iter().map(|path| path.join(RESTORING_FILE)).try_for_each(|file| {
            durable::write_atomic(&file, &bytes, durable::PRIVATE_MODE)
                .with_context(|| format!("cannot write {}", file.display()))
        })
    }

    /// Removes the markers, after which a node accepts the directories.
    pub fn remove_markers(&self) -> Result<()> {
        self.paths.iter().try_for_each(|path| {
            let file = path.join(RESTORING_FILE);
            let result = durable::remove_if_exists(&file).and_then(|()| durable::sync_dir(path));
            result.with_context(|| format!("cannot remove {}", file.display()))
        })
    }
}

fn lock_directory(path: &Path) -> Result<File> {
    let directory = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    match directory.try_lock() {
        Ok(()) => Ok(directory),
        Err(TryLockError::WouldBlock) => bail!("{} is in use by another `cairn restore`", path.display()),
        Err(TryLockError::Error(error)) => Err(error).with_context(|| format!("cannot lock {}", path.display())),
    }
}

fn has_marker(path: &Path) -> bool {
    path.join(RESTORING_FILE).exists()
}

fn read_marker(path: &Path) -> Option<RestoreMarker> {
    let file = TextFile::read_bounded(&path.join(RESTORING_FILE), MAX_MARKER_LEN).ok()?;
    serde_json::from_slice::<RestoreMarker>(file.bytes()).ok().filter(|marker| marker.format == MARKER_FORMAT)
}

fn ensure_empty(path: &Path) -> Result<()> {
    match identity::inspect_directory(path)? {
        DirectoryContents::Missing | DirectoryContents::Empty => Ok(()),
        DirectoryContents::Disk(_) => {
            bail!("{} holds a cluster's data; restore into empty directories", path.display())
        }
        DirectoryContents::Unreadable(cause) => bail!("{} cannot be used: {cause}", path.display()),
    }
}

fn remove_node_files(path: &Path) -> std::io::Result<()> {
    for name in NODE_CREATED_ENTRIES {
        let entry = path.join(name);
        match fs::remove_dir_all(&entry) {
            Err(error) if error.kind() == ErrorKind::NotADirectory => fs::remove_file(&entry)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => result?,
        }
        durable::remove_if_exists(&path.join(format!(".{name}.tmp")))?;
    }
    durable::sync_dir(path)
}

#[cfg(test)]
mod tests {
    use cairn_storage::cluster::{FirstStartMode, claim_directories};

    use super::*;

    /// Returns two directories in which a restore was interrupted at `stage`.
    fn interrupted_restore(stage: RestoreStage) -> (tempfile::TempDir, Vec<PathBuf>) {
        let parent = tempfile::tempdir().unwrap();
        let paths = vec![parent.path().join("a"), parent.path().join("b")];
        let (directories, _) = RestoreDirectories::lock_and_resume_or_wipe(paths.clone(), "plan").unwrap();
        claim_directories(&paths, FirstStartMode::Cluster { groups: 1 }).unwrap();
        directories.record_stage(stage).unwrap();
        (parent, paths)
    }

    fn claim_again(paths: &[PathBuf], plan: &str) -> Result<RestoreStage> {
        check_usable(paths)?;
        Ok(RestoreDirectories::lock_and_resume_or_wipe(paths.to_vec(), plan)?.1)
    }

    #[test]
    fn only_a_repeat_with_the_same_plan_and_directories_keeps_the_data() {
        let loaded = RestoreStage::Loaded(ClusterRestoreSummary::default());
        for (stage, plan, count, expected) in [
            (&loaded, "plan", 2, &loaded),
            (&loaded, "other", 2, &RestoreStage::Started),
            (&loaded, "plan", 1, &RestoreStage::Started),
            (&RestoreStage::Started, "plan", 2, &RestoreStage::Started),
        ] {
            let (_parent, paths) = interrupted_restore(stage.clone());
            assert_eq!(claim_again(&paths[..count], plan).unwrap(), *expected);
            assert_eq!(paths[0].join(identity::IDENTITY_FILE).exists(), *expected == loaded);
            assert!(has_marker(&paths[0]));
        }
    }

    #[test]
    fn an_unmarked_directory_and_foreign_files_are_never_emptied() {
        let complete = RestoreStage::Complete(ClusterRestoreSummary::default());
        let (_parent, paths) = interrupted_restore(complete.clone());
        fs::remove_file(paths[0].join(RESTORING_FILE)).unwrap();
        assert!(claim_again(&paths, "other").unwrap_err().to_string().contains("holds a cluster's data"));
        assert_eq!(claim_again(&paths, "plan").unwrap(), complete);

        let (_parent, paths) = interrupted_restore(RestoreStage::Started);
        fs::write(paths[1].join("backup.key"), "mine").unwrap();
        assert!(claim_again(&paths, "plan").unwrap_err().to_string().contains("is not empty"));
        assert!(paths[1].join("backup.key").exists());
    }

    #[test]
    fn two_restores_cannot_share_a_directory() {
        let (_parent, paths) = interrupted_restore(RestoreStage::Started);
        let _first = RestoreDirectories::lock_and_resume_or_wipe(paths.clone(), "plan").unwrap();
        assert!(claim_again(&paths[1..], "plan").unwrap_err().to_string().contains("in use"));
    }
}
