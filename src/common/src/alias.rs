//! Aliases: named endpoints with credentials, stored in a file that only its owner may read.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};

use crate::secret_file;

/// The name of the alias file in [`directory`].
pub const FILE: &str = "aliases.toml";

/// A named endpoint with its credentials. Unset fields are taken from AWS's environment variables and profiles.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Alias {
    pub url: String,
    pub access_key: Option<String>,
    pub secret_key: Option<String>,
    pub region: Option<String>,
    pub profile: Option<String>,
    pub ca: Option<PathBuf>,
    #[serde(default)]
    pub virtual_hosts: bool,
}

pub type Aliases = BTreeMap<String, Alias>;

/// Returns the directory of the user's configuration; `None` if there is no home directory.
pub fn directory() -> Option<PathBuf> {
    let configured = std::env::var("XDG_CONFIG_HOME").ok().filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(configured.or_else(|| Some(std::env::home_dir()?.join(".config")))?.join("cairn"))
}

/// Reads the alias file. Returns no aliases if the file does not exist.
///
/// # Errors
/// The file exists but is invalid or readable by other users.
pub fn load() -> Result<Aliases> {
    let Some(path) = directory().map(|directory| directory.join(FILE)).filter(|path| path.exists()) else {
        return Ok(Aliases::new());
    };
    let text = secret_file::read(&path).context("cannot load the aliases")?;
    // Do not use the parser's message, which quotes the line and may reveal a secret.
    toml::from_str(&text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        anyhow!("{} is invalid at line {}", path.display(), before.split('\n').count())
    })
}
