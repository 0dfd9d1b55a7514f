//! Aliases: named endpoints with credentials, stored in a file that only its owner may read.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};

use crate::secret_file;
use crate::variables::{aws_keys_from_env, non_empty_var};

/// The name of the alias file in [`config_directory`].
pub const ALIAS_FILE_NAME: &str = "aliases.toml";

/// A named endpoint with its credentials. Unset fields are taken from AWS's environment variables and profiles.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EndpointAlias {
    pub url: String,
    pub access_key: Option<String>,
    pub secret_key: Option<String>,
    pub region: Option<String>,
    pub profile: Option<String>,
    pub ca: Option<PathBuf>,
    #[serde(default)]
    pub virtual_hosts: bool,
}

pub type EndpointAliases = BTreeMap<String, EndpointAlias>;

/// The credentials that sign a request.
#[derive(Clone)]
pub struct ClientCredentials {
    /// The access key and the secret key.
    pub pair: (String, String),
    pub session_token: Option<String>,
}

impl fmt::Debug for ClientCredentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.pair.0)
    }
}

/// Reads the keys of an AWS profile, or of the default one.
pub type AwsProfileReader = fn(Option<&str>) -> Result<ClientCredentials>;

/// Set by the binary, so that this crate need not wait for the AWS SDK to compile.
pub static PROFILE_READER: OnceLock<AwsProfileReader> = OnceLock::new();

impl EndpointAlias {
    /// Returns the alias's own keys, or else those of its profile, of AWS's variables or of the default profile.
    ///
    /// # Errors
    /// None of these has keys.
    pub fn resolve_credentials(&self) -> Result<ClientCredentials> {
        if let Some(pair) = self.access_key.clone().zip(self.secret_key.clone()) {
            return Ok(ClientCredentials { pair, session_token: None });
        }
        if let Some(pair) = aws_keys_from_env().filter(|_| self.profile.is_none()) {
            return Ok(ClientCredentials { pair, session_token: non_empty_var("AWS_SESSION_TOKEN") });
        }
        let no_keys = || format!("found no keys for the alias of {}; add them with `cairn alias set`", self.url);
        PROFILE_READER.get().with_context(no_keys)?(self.profile.as_deref()).with_context(no_keys)
    }
}

/// Returns the alias with this name.
///
/// # Errors
/// There is none, or as for [`load_all`].
pub fn load_by_name(name: &str) -> Result<EndpointAlias> {
    load_all()?.remove(name).with_context(|| format!("there is no alias {name:?}; see `cairn alias list`"))
}

/// Returns the directory of the user's configuration; `None` if there is no home directory.
pub fn config_directory() -> Option<PathBuf> {
    let configured = non_empty_var("XDG_CONFIG_HOME").map(PathBuf::from);
    Some(configured.or_else(|| Some(std::env::home_dir()?.join(".config")))?.join("cairn"))
}

/// Reads the alias file. Returns no aliases if the file does not exist.
///
/// # Errors
/// The file exists but is invalid or readable by other users.
pub fn load_all() -> Result<EndpointAliases> {
    let Some(path) = config_directory().map(|directory| directory.join(ALIAS_FILE_NAME)).filter(|path| path.exists())
    else {
        return Ok(EndpointAliases::new());
    };
    let text = secret_file::read(&path).context("cannot load the aliases")?;
    // Do not use the parser's message, which quotes the line and may reveal a secret.
    toml::from_str(&text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        anyhow!("{} is invalid at line {}", path.display(), before.split('\n').count())
    })
}
