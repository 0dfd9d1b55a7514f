//! Changes the alias file, which [`cairn_cli_common::alias`] defines and reads.

use std::fs::File;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::alias::{ALIAS_FILE_NAME, config_directory};
pub use cairn_cli_common::alias::{EndpointAlias, EndpointAliases, load_all};
use cairn_cli_common::secret_file;
use cairn_storage_base::durable;

use crate::local;

/// Applies `edit` to the alias file while holding its lock.
pub fn edit_aliases(edit: impl FnOnce(&mut EndpointAliases) -> Result<()>) -> Result<()> {
    let directory = config_directory().context("no home directory to store aliases in; set XDG_CONFIG_HOME")?;
    let error_context = || format!("cannot write to {}", directory.display());
    let lock =
        local::create_private_dir(&directory).and_then(|()| File::open(&directory)).with_context(error_context)?;
    lock.lock().with_context(error_context)?;
    let mut aliases = load_all()?;
    edit(&mut aliases)?;
    let text = toml::to_string(&aliases)?;
    ensure!(text.len() as u64 <= secret_file::MAX_SECRET_FILE_LEN, "the alias file is full; remove some aliases");
    durable::write_atomic(&directory.join(ALIAS_FILE_NAME), text.as_bytes(), durable::PRIVATE_MODE)
        .with_context(error_context)
}
