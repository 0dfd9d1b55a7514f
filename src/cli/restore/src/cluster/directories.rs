//! The data directories of a restore. Each has a marker file from before its first byte of data until the whole
//! restore has succeeded. A node refuses a marked directory, and only a marked directory is ever emptied.
//!
//! All functions block on the file system.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use cairn_storage::cluster::identity::{self, Found};
use cairn_storage::durable;
use cairn_storage::node::RESTORING_FILE;
use cairn_storage::text_file::TextFile;
use serde::{Deserialize, Serialize};

use super::summary::Summary;

const FORMAT: u32 = 1;
const MAX_MARKER_LEN: u64 = 64 << 20;

/// What a node creates in its data directory. Anything else is the operator's, and is never deleted.
const OWN_ENTRIES: [&str; 15] = [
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
pub enum Stage {
    /// A repeat empties the directories.
    Started,
    /// The metadata is complete. A repeat stores the remaining chunks.
    Loaded(Summary),
    /// The node has stopped. A repeat removes the remaining markers.
    Complete(Summary),
}

#[derive(Serialize, Deserialize)]
struct Marker {
    format: u32,
    /// The backup, the flags and the directories.
    plan: String,
    stage: Stage,
}

/// The marked directories, locked against other restores. Cheap to clone.
#[derive(Clone)]
pub struct Directories {
    paths: Arc<[PathBuf]>,
    plan: String,
    _locks: Arc<[File]>,
}

/// Checks, without writing, that a restore may use the directories.
pub fn check_usable(paths: &[PathBuf]) -> Result<()> {
    // `Directories::claim` decides whether the unmarked ones belong to a restore that only had to remove its markers.
    if paths.iter().any(|path| matches!(read_marker(path), Some(Marker { stage: Stage::Complete(_), .. }))) {
        return Ok(());
    }
    paths.iter().filter(|path| !is_marked(path)).try_for_each(|path| ensure_empty(path))
}

impl Directories {
    /// Creates, locks and marks the directories. Returns the stage of an earlier run with the same `plan` and
    /// directories. After any other, they are emptied.
    pub fn claim(paths: Vec<PathBuf>, plan: &str) -> Result<(Self, Stage)> {
        let (mut locks, mut resolved) = (Vec::new(), Vec::new());
        for path in &paths {
            durable::create_dir(path).with_context(|| format!("cannot create {}", path.display()))?;
            let real = path.canonicalize().with_context(|| path.display().to_string())?;
            ensure!(!resolved.contains(&real), "{} was given twice, or under two names", path.display());
            resolved.push(real);
            locks.push(lock(path)?);
        }
        resolved.sort();
        let plan = resolved.iter().fold(format!("{plan}, into"), |plan, path| format!("{plan} {}", path.display()));
        let directories = Self { paths: paths.into(), plan, _locks: locks.into() };
        if let Some(stage) = directories.earlier_stage() {
            return Ok((directories, stage));
        }
        directories.paths.iter().filter(|path| !is_marked(path)).try_for_each(|path| ensure_empty(path))?;
        directories.mark(Stage::Started)?;
        for path in directories.paths.iter() {
            empty(path).with_context(|| format!("failed to remove an earlier restore from {}", path.display()))?;
            ensure_empty(path)?;
        }
        Ok((directories, Stage::Started))
    }

    /// Returns the stage that an earlier run reached in all directories, if it can be continued.
    fn earlier_stage(&self) -> Option<Stage> {
        let marked = self.paths.iter().filter(|path| is_marked(path));
        let stages = marked.map(|path| read_marker(path).filter(|marker| marker.plan == self.plan));
        let stages: Vec<Stage> = stages.map(|marker| Some(marker?.stage)).collect::<Option<_>>()?;
        let is_disk = |path: &PathBuf| matches!(identity::inspect(path), Ok(Found::Disk(_)));
        if stages.contains(&Stage::Started) || !self.paths.iter().all(is_disk) {
            return None;
        }
        match stages.iter().find(|stage| matches!(stage, Stage::Loaded(_))) {
            Some(loaded) => (stages.len() == self.paths.len()).then(|| loaded.clone()),
            None => stages.into_iter().next(),
        }
    }

    /// Durably records the stage in every directory.
    pub fn mark(&self, stage: Stage) -> Result<()> {
        let bytes = serde_json::to_vec(&Marker { format: FORMAT, plan: self.plan.clone(), stage })?;
        self.paths.iter().map(|path| path.join(RESTORING_FILE)).try_for_each(|file| {
            durable::write_atomic(&file, &bytes, durable::PRIVATE)
                .with_context(|| format!("cannot write {}", file.display()))
        })
    }

    /// Removes the markers, after which a node accepts the directories.
    pub fn release(&self) -> Result<()> {
        self.paths.iter().try_for_each(|path| {
            let file = path.join(RESTORING_FILE);
            let removed = durable::remove_if_there(&file).and_then(|()| durable::sync_dir(path));
            removed.with_context(|| format!("cannot remove {}", file.display()))
        })
    }
}

fn lock(path: &Path) -> Result<File> {
    let directory = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    match directory.try_lock() {
        Ok(()) => Ok(directory),
        Err(TryLockError::WouldBlock) => bail!("{} is in use by another `cairn restore`", path.display()),
        Err(TryLockError::Error(error)) => Err(error).with_context(|| format!("cannot lock {}", path.display())),
    }
}

fn is_marked(path: &Path) -> bool {
    path.join(RESTORING_FILE).exists()
}

fn read_marker(path: &Path) -> Option<Marker> {
    let file = TextFile::open(&path.join(RESTORING_FILE), MAX_MARKER_LEN).ok()?;
    serde_json::from_slice::<Marker>(file.bytes()).ok().filter(|marker| marker.format == FORMAT)
}

fn ensure_empty(path: &Path) -> Result<()> {
    match identity::inspect(path)? {
        Found::Missing | Found::Empty => Ok(()),
        Found::Disk(_) => bail!("{} holds a cluster's data; restore into empty directories", path.display()),
        Found::Unreadable(cause) => bail!("{} cannot be used: {cause}", path.display()),
    }
}

fn empty(path: &Path) -> std::io::Result<()> {
    for name in OWN_ENTRIES {
        let entry = path.join(name);
        match fs::remove_dir_all(&entry) {
            Err(error) if error.kind() == ErrorKind::NotADirectory => fs::remove_file(&entry)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
        durable::remove_if_there(&path.join(format!(".{name}.tmp")))?;
    }
    durable::sync_dir(path)
}

#[cfg(test)]
mod tests {
    use cairn_storage::cluster::{Founding, claim};

    use super::*;

    /// Returns two directories in which a restore was interrupted at `stage`.
    fn interrupted(stage: Stage) -> (tempfile::TempDir, Vec<PathBuf>) {
        let parent = tempfile::tempdir().unwrap();
        let paths = vec![parent.path().join("a"), parent.path().join("b")];
        let (directories, _) = Directories::claim(paths.clone(), "plan").unwrap();
        claim(&paths, Founding::Cluster { groups: 1 }).unwrap();
        directories.mark(stage).unwrap();
        (parent, paths)
    }

    fn repeat(paths: &[PathBuf], plan: &str) -> Result<Stage> {
        check_usable(paths)?;
        Ok(Directories::claim(paths.to_vec(), plan)?.1)
    }

    #[test]
    fn only_a_repeat_with_the_same_plan_and_directories_keeps_the_data() {
        let loaded = Stage::Loaded(Summary::default());
        for (stage, plan, count, expected) in [
            (&loaded, "plan", 2, &loaded),
            (&loaded, "other", 2, &Stage::Started),
            (&loaded, "plan", 1, &Stage::Started),
            (&Stage::Started, "plan", 2, &Stage::Started),
        ] {
            let (_parent, paths) = interrupted(stage.clone());
            assert_eq!(repeat(&paths[..count], plan).unwrap(), *expected);
            assert_eq!(paths[0].join(identity::FILE).exists(), *expected == loaded);
            assert!(is_marked(&paths[0]));
        }
    }

    #[test]
    fn an_unmarked_directory_and_foreign_files_are_never_emptied() {
        let complete = Stage::Complete(Summary::default());
        let (_parent, paths) = interrupted(complete.clone());
        fs::remove_file(paths[0].join(RESTORING_FILE)).unwrap();
        assert!(repeat(&paths, "other").unwrap_err().to_string().contains("holds a cluster's data"));
        assert_eq!(repeat(&paths, "plan").unwrap(), complete);

        let (_parent, paths) = interrupted(Stage::Started);
        fs::write(paths[1].join("backup.key"), "mine").unwrap();
        assert!(repeat(&paths, "plan").unwrap_err().to_string().contains("is not empty"));
        assert!(paths[1].join("backup.key").exists());
    }

    #[test]
    fn two_restores_cannot_share_a_directory() {
        let (_parent, paths) = interrupted(Stage::Started);
        let _first = Directories::claim(paths.clone(), "plan").unwrap();
        assert!(repeat(&paths[1..], "plan").unwrap_err().to_string().contains("in use"));
    }
}
