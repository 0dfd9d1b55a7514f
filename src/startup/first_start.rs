//! MinIO's conventions for the first start of a single server: empty subdirectories become buckets, and in the image
//! `MINIO_ACCESS_KEY` and `MINIO_SECRET_KEY` become the root user's keys. The host of `MINIO_SERVER_URL` becomes a
//! path-style endpoint.
//!
//! A bucket's directory is renamed to a marker that the node ignores, and the marker is removed once the bucket
//! exists. A start that fails in between therefore loses no bucket, and a bucket may be named `chunks` or `meta`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cairn_gateway::operation::RequestTarget;
use cairn_storage::cluster::{RootCredentials, secret};
use cairn_storage::{durable, text_file};

use crate::directories::survey::{self, DataDirContents};
use crate::options::ProcessSettings;
use crate::secrets::credentials;
use crate::{image, invocation};

const BUCKET_MARKER_PREFIX: &str = ".cairn-bucket-";

/// Holds the host, in each data directory of a server that has applied [`PathStyleServerUrl`] since its first start.
const SERVER_URL_MARKER: &str = ".cairn-path-style-url";

/// The effect of MinIO's conventions on this start. Empty unless the server runs in the image or as `minio`.
#[derive(Default)]
pub struct MinioFirstStart {
    /// Whether this start forms a cluster of one node.
    pub is_new: bool,
    /// The root user's keys for that cluster, if MinIO's deprecated variables supply them.
    pub root: Option<RootCredentials>,
    markers: Vec<PathBuf>,
}

impl MinioFirstStart {
    /// Inspects `directories`, and turns the bucket directories of a new cluster into markers.
    ///
    /// # Errors
    /// Other root keys are invalid, or a bucket's directory cannot be renamed.
    pub async fn detect_and_rename_bucket_dirs(directories: &[PathBuf], settings: &ProcessSettings) -> Result<Self> {
        if !(settings.is_single_server() && (image::runs_in_image() || invocation::is_invoked_as_minio())) {
            return Ok(Self::default());
        }
        let directories = directories.to_vec();
        tokio::task::spawn_blocking(move || Self::inspect_and_rename_bucket_dirs(&directories)).await?
    }

    fn inspect_and_rename_bucket_dirs(directories: &[PathBuf]) -> Result<Self> {
        let contents = survey::map_with_timeout(directories, survey::classify_directory);
        let is_new = are_all_new(&contents);
        let needs_keys = is_new && image::runs_in_image() && credentials::root_keys_from_env()?.is_none();
        let root = if needs_keys { usable_deprecated_root() } else { None };
        let mut responsive = Vec::new();
        for (directory, dir_contents) in directories.iter().zip(contents) {
            responsive.extend(dir_contents.is_some().then(|| directory.clone()));
            if let (true, Some(DataDirContents::Unused { buckets })) = (is_new, dir_contents) {
                buckets.iter().try_for_each(|name| rename_to_bucket_marker(directory, name))?;
            }
        }
        let markers =
            survey::map_with_timeout(&responsive, list_bucket_markers).into_iter().flatten().flatten().collect();
        Ok(Self { is_new, root, markers })
    }

    /// Returns the names of the buckets to create.
    pub fn buckets_to_create(&self) -> impl Iterator<Item = String> {
        self.markers.iter().filter_map(|marker| bucket_name_from_marker(marker)).map(str::to_owned)
    }

    /// Saves the adopted keys like generated ones, since later starts ignore the variables. Warns if the variables
    /// differ from `effective_keys`, the keys that the node uses.
    pub fn save_adopted_keys_or_warn(
        &self,
        directories: &[PathBuf],
        effective_keys: Option<&RootCredentials>,
    ) -> Result<()> {
        if let Some(root) = &self.root {
            secret::save_root_credentials(directories, root)?;
            tracing::info!("MINIO_ACCESS_KEY and MINIO_SECRET_KEY are the root user's keys of this new cluster");
        } else if image::runs_in_image() && credentials::deprecated_keys_differ(effective_keys) {
            tracing::warn!(
                "ignoring MINIO_ACCESS_KEY and MINIO_SECRET_KEY: only a valid pair applies, to a new single server \
                 without other root keys; to change root's keys, set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD"
            );
        }
        Ok(())
    }

    /// Removes the markers. The buckets must exist by now.
    pub fn remove_markers(&self) -> Result<()> {
        self.markers.iter().try_for_each(|marker| {
            std::fs::remove_dir(marker).with_context(|| format!("failed to remove {}", marker.display()))
        })
    }
}

/// The host of `MINIO_SERVER_URL` or `--console-s3-url`, where it would be taken for a bucket, like `minio.localhost`.
///
/// A new single server makes that host path-style, and remembers this across restarts. An existing cluster keeps its
/// routing, because its clients may reach a bucket through that host.
pub struct PathStyleServerUrl {
    host: String,
}

impl PathStyleServerUrl {
    /// Returns `None` if there is no such URL, or if its host is path-style already.
    pub fn from_settings(settings: &ProcessSettings) -> Option<Self> {
        let url = reqwest::Url::parse(settings.console_options.s3_url.as_ref()?).ok()?;
        let host = url.host_str()?.trim_end_matches('.').to_owned();
        RequestTarget::parse(&host, "/", None, &settings.domains).ok()?.virtual_host.then_some(Self { host })
    }

    /// Adds the host to the S3 domains if this server is new or did so before, and returns the URL if so. Call it
    /// before the node starts.
    pub async fn adopt_as_domain_or_warn(
        directories: &[PathBuf],
        settings: &mut ProcessSettings,
    ) -> Result<Option<Self>> {
        let Some(url) = Self::from_settings(settings) else { return Ok(None) };
        let host = url.host.clone();
        let directories = directories.to_vec();
        let is_single = settings.is_single_server();
        let inspect = move || {
            let hosts =
                survey::map_with_timeout(&directories, |path| text_file::read(&path.join(SERVER_URL_MARKER)).ok());
            hosts.into_iter().flatten().flatten().any(|saved_host| saved_host.trim() == host)
                || (is_single && are_all_new(&survey::map_with_timeout(&directories, survey::classify_directory)))
        };
        let applies = tokio::task::spawn_blocking(inspect).await?;
        if applies {
            tracing::info!(host = url.host, "the host of the server's URL counts as a --domain");
            settings.domains.push(url.host.clone());
        } else {
            url.warn_host_names_bucket();
        }
        Ok(applies.then_some(url))
    }

    /// Records the adoption in every directory that lacks the record, so that it outlives any one disk.
    pub async fn write_markers(self, directories: Vec<PathBuf>) {
        let write = move |directory: &Path| {
            let path = directory.join(SERVER_URL_MARKER);
            if !path.exists()
                && let Err(error) = durable::write_atomic(&path, self.host.as_bytes(), 0o644)
            {
                tracing::warn!(%error, path = %path.display(), "failed to record that the server's URL is path-style");
            }
        };
        drop(tokio::task::spawn_blocking(move || survey::map_with_timeout(&directories, write)).await);
    }

    /// Warns that the host keeps naming a bucket.
    pub fn warn_host_names_bucket(&self) {
        tracing::warn!(
            host = self.host,
            "the host of MINIO_SERVER_URL or --console-s3-url names a bucket; add it to --domain to make it an endpoint"
        );
    }
}

fn are_all_new(contents: &[Option<DataDirContents>]) -> bool {
    contents
        .iter()
        .all(|dir_contents| matches!(dir_contents, Some(DataDirContents::Unused { .. } | DataDirContents::Unformed)))
}

/// Invalid values do not stop the server, because they may be meant for an application that shares its environment.
fn usable_deprecated_root() -> Option<RootCredentials> {
    credentials::deprecated_root_keys().unwrap_or_else(|error| {
        tracing::warn!(%error, "MINIO_ACCESS_KEY and MINIO_SECRET_KEY are not valid keys for the root user");
        None
    })
}

fn rename_to_bucket_marker(directory: &Path, bucket: &str) -> Result<()> {
    let path = directory.join(bucket);
    durable::rename(&path, &directory.join(format!("{BUCKET_MARKER_PREFIX}{bucket}"))).with_context(|| {
        format!("cannot turn {} into a bucket; remove or unmount it, and set CAIRN_BUCKETS={bucket}", path.display())
    })
}

/// Lists the markers in a directory. The node reports an unreadable directory when it starts.
fn list_bucket_markers(directory: &Path) -> Vec<PathBuf> {
    let paths = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| bucket_name_from_marker(path).is_some()).take(survey::MAX_BUCKET_DIRECTORIES).collect()
}

fn bucket_name_from_marker(marker: &Path) -> Option<&str> {
    marker.file_name()?.to_str()?.strip_prefix(BUCKET_MARKER_PREFIX)
}
