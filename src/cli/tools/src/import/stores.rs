//! Connects to the source and the target of an import.

use std::sync::Arc;

use anyhow::{Context, Result};
use cairn_cli_common::place::looks_remote;
use cairn_cli_common::store::RemoteStore;

use super::arguments::ImportOptions;

/// Creates the clients of the source and the target. Sends no request.
pub(super) fn create_source_and_target_clients(
    options: &ImportOptions,
) -> Result<(Arc<RemoteStore>, Arc<RemoteStore>)> {
    Ok((Arc::new(create_source_client(options)?), Arc::new(options.endpoint.to_import_target()?.create_client()?)))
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
