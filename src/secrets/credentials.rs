//! The cluster secret and the root user's keys, as the environment supplies them.

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::minio_root::{self, KeyFromVariable};
use cairn_storage::cluster::{ClusterSecret, RootCredentials};

const ACCESS_KEY_VARIABLE: &str = "CAIRN_ROOT_ACCESS_KEY";
const SECRET_KEY_VARIABLE: &str = "CAIRN_ROOT_SECRET_KEY";
/// MinIO's deprecated variables for the root user's keys. Applications use the same names for their own keys.
pub const DEPRECATED_MINIO_VARIABLES: [&str; 2] = ["MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"];

/// The root user's keys from the environment.
pub struct RootKeysFromEnv {
    pub credentials: RootCredentials,
    /// The variables that supplied the access key and the secret key.
    pub variables: [String; 2],
    /// The file that holds the secret key, if its variable names one.
    pub secret_file: Option<PathBuf>,
}

/// Returns the cluster secret from `CAIRN_CLUSTER_SECRET`, if that variable is set.
pub fn cluster_secret_from_env() -> Result<Option<ClusterSecret>> {
    let text = key_from_variable("CAIRN_CLUSTER_SECRET");
    text.map(|text| ClusterSecret::new(&text.value).context("CAIRN_CLUSTER_SECRET")).transpose()
}

/// Returns the root user's keys from Cairn's variables, or else from MinIO's.
///
/// # Errors
/// Only one of a pair of variables is set, or a key is invalid; the message names the variable.
pub fn root_keys_from_env() -> Result<Option<RootKeysFromEnv>> {
    let (access, secret) = match (key_from_variable(ACCESS_KEY_VARIABLE), key_from_variable(SECRET_KEY_VARIABLE)) {
        (Some(access), Some(secret)) => (access, secret),
        (None, None) => match minio_root::read_keys()? {
            Some(pair) => pair,
            None => return Ok(None),
        },
        _ => bail!("set both {ACCESS_KEY_VARIABLE} and {SECRET_KEY_VARIABLE}, or neither"),
    };
    validate_root_keys(access, secret).map(Some)
}

/// Returns the keys in the [`DEPRECATED_MINIO_VARIABLES`] variables, if both are set.
///
/// # Errors
/// A key is invalid; the message names the variable.
pub fn deprecated_root_keys() -> Result<Option<RootCredentials>> {
    let [Some(access), Some(secret)] = DEPRECATED_MINIO_VARIABLES.map(key_from_variable) else { return Ok(None) };
    Ok(Some(validate_root_keys(access, secret)?.credentials))
}

/// Returns whether a [`DEPRECATED_MINIO_VARIABLES`] variable is set, and the pair is not `root`.
pub fn deprecated_keys_differ(root: Option<&RootCredentials>) -> bool {
    let is_root = matches!(deprecated_root_keys(), Ok(Some(keys)) if Some(&keys) == root);
    !is_root && DEPRECATED_MINIO_VARIABLES.into_iter().any(|name| key_from_variable(name).is_some())
}

fn validate_root_keys(access: KeyFromVariable, secret: KeyFromVariable) -> Result<RootKeysFromEnv> {
    ensure!((3..=128).contains(&access.value.len()), "{} must have 3 to 128 characters", access.variable);
    ensure!((8..=128).contains(&secret.value.len()), "{} must have 8 to 128 characters", secret.variable);
    // Spaces and commas separate the parts of the `Authorization` header, and clients disagree on how to send other
    // characters than ASCII in it.
    ensure!(
        access.value.bytes().all(|byte| byte.is_ascii_graphic() && byte != b','),
        "{} may contain only ASCII letters, digits and punctuation other than the comma, because a signed request \
         cannot carry anything else; choose another name, and give it to the clients that use root's keys",
        access.variable
    );
    // Docker's `--env-file` keeps the quotes around a value.
    ensure!(
        !access.value.starts_with(['"', '\'']),
        "{} begins with a quotation mark; remove the quotes",
        access.variable
    );
    Ok(RootKeysFromEnv {
        credentials: RootCredentials::new(&access.value, &secret.value),
        variables: [access.variable, secret.variable],
        secret_file: secret.file,
    })
}

/// Returns the names of MinIO's variables for root's keys that are set, but lose to other variables.
pub fn ignored_minio_variables() -> Vec<String> {
    let used_variables = root_keys_from_env().ok().flatten().map(|root| root.variables).unwrap_or_default();
    let set_variables = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    let names = set_variables.filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| minio_root::is_root_key_variable(name) && !used_variables.contains(name)).collect()
}

fn key_from_variable(name: &str) -> Option<KeyFromVariable> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
    Some(KeyFromVariable { value, variable: name.to_owned(), file: None })
}
