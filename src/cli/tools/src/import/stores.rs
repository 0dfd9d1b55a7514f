//! Connects to the source and the target of an import.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::place::looks_remote;
use cairn_cli_common::store::RemoteStore;

use super::arguments::ImportOptions;
use super::deferred_policies::DeferredPolicies;
use super::disks::DiskSource;

/// The store that an import reads.
#[derive(Clone)]
pub(super) struct ImportSource {
    pub store: Arc<RemoteStore>,
    /// MinIO's directories, if `store` stands for them.
    pub disks: Option<Arc<DiskSource>>,
    /// Present if no client can reach the target until the import has ended.
    pub deferred_policies: Option<Arc<DeferredPolicies>>,
}

impl ImportSource {
    /// MinIO's root user is taken to have the name in `CAIRN_SOURCE_ACCESS_KEY`, or else that of the target's user.
    pub fn for_disks(disks: Arc<DiskSource>, target: &RemoteStore) -> Result<Self> {
        let root_name =
            std::env::var("CAIRN_SOURCE_ACCESS_KEY").unwrap_or_else(|_| target.credentials().access_key.into());
        let store = RemoteStore::in_process(disks.clone(), (root_name, String::new()), String::new())?;
        Ok(Self { store: Arc::new(store), disks: Some(disks), deferred_policies: None })
    }
}

/// Creates the clients of the source and the target, and leaves only buckets in `options`. Sends no request.
pub(super) async fn open_source_and_target(
    options: &mut ImportOptions,
    is_minio: bool,
) -> Result<(ImportSource, Arc<RemoteStore>)> {
    let directories = options.take_directories()?;
    let create_target = || options.endpoint.to_import_target()?.create_client().map(Arc::new);
    if directories.is_empty() {
        ensure!(!options.no_compat, "--no-compat applies only to MinIO's directories");
        return Ok((
            ImportSource { store: Arc::new(create_source_client(options)?), disks: None, deferred_policies: None },
            create_target()?,
        ));
    }
    ensure!(is_minio, "only `cairn import minio` reads directories");
    ensure!(!options.seaweedfs, "--seaweedfs does not apply to directories");
    let target = create_target()?;
    let disks = DiskSource::open(directories, options.no_compat, options.without_settings).await?;
    let source = ImportSource::for_disks(Arc::new(disks), &target)?;
    Ok((source, target))
}

fn create_source_client(ImportOptions { url, source_region, endpoint, .. }: &ImportOptions) -> Result<RemoteStore> {
    let url = url.as_ref().context("the URL of the source is missing")?;
    if !looks_remote(url) {
        let source = endpoint.for_other_alias(url.trim_end_matches('/'));
        let mut source = source.with_context(|| format!("{url} is not a URL or a usable alias"))?;
        source.region.get_or_insert_with(|| source_region.clone());
        return source.create_client();
    }
    let variable = |name: &str| std::env::var(name).with_context(|| format!("{name} is not set"));
    let keys = (variable("CAIRN_SOURCE_ACCESS_KEY")?, variable("CAIRN_SOURCE_SECRET_KEY")?);
    let source = cairn_cli_common::store::create_client(url, endpoint.explicit_options(), keys, source_region.clone())?;
    Ok(source.with_session_token(std::env::var("CAIRN_SOURCE_SESSION_TOKEN").ok()))
}
