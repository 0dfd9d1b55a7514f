//! Changes the alias file, which [`cairn_cli_common::alias`] defines and reads.

use std::fs::File;

use anyhow::{Context, Result, ensure};
pub use cairn_cli_common::alias::{Alias, Aliases, load};
use cairn_cli_common::alias::{FILE, directory};
use cairn_cli_common::secret_file;
use cairn_storage_base::durable;

use crate::local;

/// Applies `edit` to the alias file while holding its lock.
pub fn change(edit: impl FnOnce(&mut Aliases) -> Result<()>) -> Result<()> {
    let directory = directory().context("no home directory to store aliases in; set XDG_CONFIG_HOME")?;
    let failed = || format!("cannot write to {}", directory.display());
    let lock = local::create_private(&directory).and_then(|()| File::open(&directory)).with_context(failed)?;
    lock.lock().with_context(failed)?;
    let mut aliases = load()?;
    edit(&mut aliases)?;
    let text = toml::to_string(&aliases)?;
    ensure!(text.len() as u64 <= secret_file::MAX_LEN, "the alias file is full; remove some aliases");
    durable::write_atomic(&directory.join(FILE), text.as_bytes(), durable::PRIVATE).with_context(failed)
}
