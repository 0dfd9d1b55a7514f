//! The root user's keys in MinIO's environment variables, which Cairn accepts when its own are unset.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use cairn_storage_base::text_file::{self, TextFile};

use crate::secret_file::MAX_SECRET_FILE_LEN;

/// The variables for the access key and the secret key. Each also has a `_FILE` form that names a file with the value.
/// MinIO's deprecated `MINIO_ACCESS_KEY` is not accepted: applications use that name for their own keys, which must not
/// become root's.
const USER_VARIABLE: &str = "MINIO_ROOT_USER";
const PASSWORD_VARIABLE: &str = "MINIO_ROOT_PASSWORD";

/// Where Docker mounts secrets. MinIO looks here for a `_FILE` that is given as a relative path.
const DOCKER_SECRETS_DIR: &str = "/run/secrets";

/// A key and the variable that supplied it.
pub struct KeyFromVariable {
    pub value: String,
    pub variable: String,
    /// The file that the variable named, if it is a `_FILE` form.
    pub file: Option<std::path::PathBuf>,
}

/// Returns whether `name` is one of the variables that [`read_keys`] considers.
pub fn is_root_key_variable(name: &str) -> bool {
    matches!(name.strip_suffix("_FILE").unwrap_or(name), USER_VARIABLE | PASSWORD_VARIABLE)
}

/// Returns the access key and the secret key, if MinIO's variables set them. As in MinIO, a `_FILE` form wins.
///
/// # Errors
/// Only one of the two is set, or a file is unreadable or empty.
pub fn read_keys() -> Result<Option<(KeyFromVariable, KeyFromVariable)>> {
    match (read_key(USER_VARIABLE)?, read_key(PASSWORD_VARIABLE)?) {
        (Some(access), Some(secret)) => Ok(Some((access, secret))),
        (None, None) => Ok(None),
        _ => bail!("set both {USER_VARIABLE} and {PASSWORD_VARIABLE}, or neither"),
    }
}

fn read_key(name: &str) -> Result<Option<KeyFromVariable>> {
    let variable = format!("{name}_FILE");
    let Some(path) = std::env::var_os(&variable).filter(|path| !path.is_empty()) else {
        let Some(value) = std::env::var_os(name).filter(|value| !value.is_empty()) else { return Ok(None) };
        let value = value.into_string().ok().with_context(|| format!("{name} is not UTF-8"))?;
        return Ok(Some(KeyFromVariable { value, variable: name.to_owned(), file: None }));
    };
    let docker_secret = Path::new(DOCKER_SECRETS_DIR).join(&path);
    let path = if docker_secret.is_file() { docker_secret } else { path.into() };
    // The file's mode is not checked, because Docker and Kubernetes mount secrets readable by all.
    let text = TextFile::read_bounded(&path, MAX_SECRET_FILE_LEN).and_then(|file| file.decode_text());
    let value = text_file::extract_secret(&text.with_context(|| format!("cannot read {variable}"))?).to_string();
    ensure!(!value.is_empty(), "{variable} names {}, which is empty", path.display());
    Ok(Some(KeyFromVariable { value, variable, file: Some(path) }))
}
