//! The file of `--ready-file`, from which a test harness learns the endpoint and the keys.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use cairn_storage::cluster::RootCredentials;
use cairn_storage::durable;
use serde_json::json;

use super::banner::BannerEndpoints;

/// The path of the ready file. The file exists only while the process is ready, and is removed on drop.
pub struct ReadyFile(PathBuf);

impl ReadyFile {
    /// Checks that the file can be written, and removes one that an earlier process left.
    pub fn check_path_and_remove_stale(path: &Path) -> Result<Self> {
        let prepare = || {
            // Replacing a device or a link, such as /dev/stdout, would break other programs.
            ensure!(!path.symlink_metadata().is_ok_and(|file| !file.is_file()), "it is not a regular file");
            rustix::fs::access(path.with_file_name("."), rustix::fs::Access::WRITE_OK)?;
            Ok(durable::remove_if_exists(path)?)
        };
        prepare().with_context(|| format!("ready_file: cannot write {}", path.display()))?;
        Ok(Self(path.to_owned()))
    }

    /// Writes the file atomically, so that a reader never sees a part of it.
    pub fn write(&self, endpoints: &BannerEndpoints, root: Option<&RootCredentials>) -> Result<()> {
        let document = json!({
            "endpoint": endpoints.s3,
            "console": endpoints.console,
            "region": endpoints.region,
            "certificate": endpoints.certificate.as_deref().map(Path::to_string_lossy),
            "access_key": root.map(|root| root.access_key.as_str()),
            "secret_key": root.map(|root| root.secret_key.as_str()),
            "pid": std::process::id(),
        });
        let result = durable::write_atomic(&self.0, format!("{document:#}\n").as_bytes(), durable::PRIVATE_MODE);
        result.with_context(|| format!("ready_file: cannot write {}", self.0.display()))
    }
}

impl Drop for ReadyFile {
    fn drop(&mut self) {
        if let Err(error) = durable::remove_if_exists(&self.0) {
            tracing::warn!(%error, path = %self.0.display(), "failed to remove the ready file");
        }
    }
}
