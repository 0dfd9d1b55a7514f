//! MinIO's conventions for the first start of a single server: empty subdirectories become buckets, and in the image
//! `MINIO_ACCESS_KEY` and `MINIO_SECRET_KEY` become the root user's keys.
//!
//! A bucket's directory is renamed to a marker that the node ignores, and the marker is removed once the bucket
//! exists. A start that fails in between therefore loses no bucket, and a bucket may be named `chunks` or `meta`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cairn_storage::cluster::{RootCredentials, secret};
use cairn_storage::durable;

use crate::options::Settings;
use crate::survey::{self, Contents};
use crate::{credentials, image, invocation};

const MARKER_PREFIX: &str = ".cairn-bucket-";

/// The effect of MinIO's conventions on this start. Empty unless the server runs in the image or as `minio`.
#[derive(Default)]
pub struct FirstStart {
    /// Whether this start forms a cluster of one node.
    pub is_new: bool,
    /// The root user's keys for that cluster, if MinIO's deprecated variables supply them.
    pub root: Option<RootCredentials>,
    markers: Vec<PathBuf>,
}

impl FirstStart {
    /// Inspects `directories`, and turns the bucket directories of a new cluster into markers.
    ///
    /// # Errors
    /// Other root keys are invalid, or a bucket's directory cannot be renamed.
    pub async fn prepare(directories: &[PathBuf], settings: &Settings) -> Result<Self> {
        let is_alone = settings.join.is_empty() && !settings.mdns && settings.bootstrap_expect.unwrap_or(1) <= 1;
        if !(is_alone && (image::is_active() || invocation::is_minio())) {
            return Ok(Self::default());
        }
        let directories = directories.to_vec();
        tokio::task::spawn_blocking(move || Self::read(&directories)).await?
    }

    fn read(directories: &[PathBuf]) -> Result<Self> {
        let contents = survey::each(directories, survey::contents);
        let is_new = contents.iter().all(|found| matches!(found, Some(Contents::Unused { .. } | Contents::Unformed)));
        let needs_keys = is_new && image::is_active() && credentials::root()?.is_none();
        let root = if needs_keys { usable_deprecated_root() } else { None };
        let mut responsive = Vec::new();
        for (directory, found) in directories.iter().zip(contents) {
            responsive.extend(found.is_some().then(|| directory.clone()));
            if let (true, Some(Contents::Unused { buckets })) = (is_new, found) {
                buckets.iter().try_for_each(|name| mark(directory, name))?;
            }
        }
        let markers = survey::each(&responsive, markers).into_iter().flatten().flatten().collect();
        Ok(Self { is_new, root, markers })
    }

    /// Returns the names of the buckets to create.
    pub fn buckets(&self) -> impl Iterator<Item = String> {
        self.markers.iter().filter_map(|marker| bucket_of(marker)).map(str::to_owned)
    }

    /// Saves the adopted keys like generated ones, since later starts ignore the variables. Warns if the variables
    /// differ from `effective`, the keys that the node uses.
    pub fn save_keys(&self, directories: &[PathBuf], effective: Option<&RootCredentials>) -> Result<()> {
        if let Some(root) = &self.root {
            secret::save_root_credentials(directories, root)?;
            tracing::info!("MINIO_ACCESS_KEY and MINIO_SECRET_KEY are the root user's keys of this new cluster");
        } else if image::is_active() && credentials::deprecated_keys_differ(effective) {
            tracing::warn!(
                "ignoring MINIO_ACCESS_KEY and MINIO_SECRET_KEY: only a valid pair applies, to a new single server \
                 without other root keys; to change root's keys, set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD"
            );
        }
        Ok(())
    }

    /// Removes the markers. The buckets must exist by now.
    pub fn finish(&self) -> Result<()> {
        self.markers.iter().try_for_each(|marker| {
            std::fs::remove_dir(marker).with_context(|| format!("failed to remove {}", marker.display()))
        })
    }
}

/// Invalid values do not stop the server, because they may be meant for an application that shares its environment.
fn usable_deprecated_root() -> Option<RootCredentials> {
    credentials::deprecated_root().unwrap_or_else(|error| {
        tracing::warn!(%error, "MINIO_ACCESS_KEY and MINIO_SECRET_KEY are not valid keys for the root user");
        None
    })
}

fn mark(directory: &Path, bucket: &str) -> Result<()> {
    let path = directory.join(bucket);
    durable::rename(&path, &directory.join(format!("{MARKER_PREFIX}{bucket}"))).with_context(|| {
        format!("cannot turn {} into a bucket; remove or unmount it, and set CAIRN_BUCKETS={bucket}", path.display())
    })
}

/// Lists the markers in a directory. The node reports an unreadable directory when it starts.
fn markers(directory: &Path) -> Vec<PathBuf> {
    let paths = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| bucket_of(path).is_some()).take(survey::MAX_BUCKETS).collect()
}

fn bucket_of(marker: &Path) -> Option<&str> {
    marker.file_name()?.to_str()?.strip_prefix(MARKER_PREFIX)
}
