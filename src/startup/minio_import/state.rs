//! The record of an import from MinIO's files. Each data directory has a copy.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, ensure};
use cairn_storage::{durable, text_file};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::directories::survey;

/// Starts with `.cairn`, so that a directory with only this file still counts as empty.
const STATE_FILE: &str = ".cairn-minio-import.json";
const STATE_FORMAT: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportState {
    format: u32,
    /// The fingerprint of MinIO's data when the import began.
    pub fingerprint: u64,
    /// Identifies the failures that the last attempt has logged. Only these can be accepted.
    pub failure_digest: u64,
    /// False if release 0.5.0 began the import, until its objects have been checked.
    #[serde(default)]
    pub is_content_verified: bool,
    /// Set before the first client is served. From then on, nothing is imported.
    pub completed: Option<CompletedImport>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedImport {
    pub accepted_failures: u64,
    pub last_check: Option<MinioFilesCheck>,
}

/// The result of a scan of MinIO's files. It holds as long as their activity stamp stays the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MinioFilesCheck {
    pub activity_stamp: u64,
    pub bytes: u64,
    pub has_changed: bool,
}

/// The record of a completed import, for the tasks that update it.
#[derive(Clone)]
pub struct SharedImportState {
    directories: Arc<[PathBuf]>,
    state: Arc<Mutex<ImportState>>,
    /// Orders the writes, so that a hung disk does not block [`Self::get`].
    writing: Arc<Mutex<()>>,
}

impl SharedImportState {
    pub fn new(directories: Vec<PathBuf>, state: ImportState) -> Self {
        Self { directories: directories.into(), state: Arc::new(Mutex::new(state)), writing: Arc::default() }
    }

    pub fn get(&self) -> ImportState {
        self.state.lock().clone()
    }

    /// Changes the record, and blocks until every copy is written.
    ///
    /// # Errors
    /// See [`ImportState::save`].
    pub fn update(&self, change: impl FnOnce(&mut ImportState)) -> Result<()> {
        let _writing = self.writing.lock();
        change(&mut self.state.lock());
        self.get().save(&self.directories)
    }

    /// Where a listing of MinIO's files may sort names.
    pub fn temporary_directory(&self) -> PathBuf {
        self.directories.first().cloned().unwrap_or_default()
    }
}

impl ImportState {
    pub fn new(fingerprint: u64) -> Self {
        Self { fingerprint, is_content_verified: true, ..Self::default() }
    }

    /// Returns the most advanced copy, or `None` if no directory has one.
    ///
    /// # Errors
    /// Some copy cannot be read, and no other one can.
    pub fn load(directories: &[PathBuf]) -> Result<Option<Self>> {
        let copies = survey::map_with_timeout(directories, |directory| {
            let path = directory.join(STATE_FILE);
            let read = || {
                let state: Self = serde_json::from_str(&text_file::read(&path)?)?;
                ensure!(state.format == STATE_FORMAT, "it has the unknown format {}", state.format);
                Ok(state)
            };
            let result = (!matches!(path.try_exists(), Ok(false))).then(read).transpose();
            result.with_context(|| {
                format!("cannot tell whether the import is complete; if it is, remove {}", path.display())
            })
        });
        let mut states = Vec::new();
        let mut failure = None;
        for copy in copies {
            match copy.unwrap_or_else(|| Err(anyhow!("timed out reading {STATE_FILE}"))) {
                Ok(state) => states.extend(state),
                Err(error) => failure = Some(error),
            }
        }
        let newest = states.into_iter().max_by_key(|state| (state.completed.is_some(), state.is_content_verified));
        failure.filter(|_| newest.is_none()).map_or(Ok(newest), Err)
    }

    /// Writes every copy, durably.
    ///
    /// # Errors
    /// A directory cannot be written. The others have been.
    pub fn save(&self, directories: &[PathBuf]) -> Result<()> {
        let bytes = serde_json::to_vec(&Self { format: STATE_FORMAT, ..self.clone() })?;
        let results = survey::map_with_timeout(directories, move |directory| {
            durable::write_atomic(&directory.join(STATE_FILE), &bytes, durable::PRIVATE_MODE)
        });
        for (directory, result) in directories.iter().zip(results) {
            let result = result.unwrap_or_else(|| Err(std::io::ErrorKind::TimedOut.into()));
            result.with_context(|| format!("cannot record the import in {}", directory.display()))?;
        }
        Ok(())
    }
}
