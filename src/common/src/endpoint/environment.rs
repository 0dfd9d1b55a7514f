//! The keys and the default endpoint that the admin commands take from environment variables.

use anyhow::{Context, Result};

use crate::image::{OWN_SERVER, OwnServer};
use crate::minio_root;

/// The endpoint of a local server with default settings.
pub const LOCAL_URL: &str = "http://127.0.0.1:9000";

const NO_KEYS: &str = "CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY are not set: set them to the root user's keys";

/// Returns the administrator's access key and secret key from Cairn's environment variables, or else from AWS's, or
/// else from MinIO's.
///
/// # Errors
/// No pair of variables is set, or MinIO's are invalid.
pub fn credentials() -> Result<(String, String)> {
    match cairn_keys().or_else(aws_keys) {
        Some(keys) => Ok(keys),
        None => minio_root::read()?.map(|(access, secret)| (access.value, secret.value)).context(NO_KEYS),
    }
}

/// Like [`credentials`], but ignores MinIO's variables, which during an import may belong to the source.
///
/// # Errors
/// Neither Cairn's nor AWS's pair of variables is set.
pub fn import_credentials() -> Result<(String, String)> {
    cairn_keys().or_else(aws_keys).context(NO_KEYS)
}

/// Returns `AWS_SESSION_TOKEN`, unless [`credentials`] uses the root user's keys, which
/// have no session token.
pub fn session_token() -> Option<String> {
    let uses_root = ["CAIRN_ROOT_ACCESS_KEY", "CAIRN_ROOT_SECRET_KEY"].iter().all(|name| std::env::var(name).is_ok());
    std::env::var("AWS_SESSION_TOKEN").ok().filter(|_| !uses_root)
}

/// Returns whether [`credentials`] uses AWS's variables.
pub fn uses_aws_keys() -> bool {
    cairn_keys().is_none() && aws_keys().is_some()
}

/// Returns the endpoint that belongs to the keys of [`credentials`]: AWS's endpoint for AWS's keys, the listening
/// address of the server for MinIO's, the container's server without any, and otherwise [`LOCAL_URL`].
pub fn default_url() -> String {
    let url = if let Some(server) = own_server() {
        Some(server.url.clone())
    } else if uses_aws_keys() {
        variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"))
    } else if cairn_keys().is_none() {
        variable("CAIRN_LISTEN").or_else(|| variable("MINIO_ADDRESS")).and_then(|address| url_of(&address))
    } else {
        None
    };
    url.unwrap_or_else(|| LOCAL_URL.to_owned())
}

/// Returns the container's server, unless a variable suggests that the caller means other keys or another cluster.
pub fn own_server() -> Option<&'static OwnServer> {
    const PREFIXES: [&str; 6] =
        ["CAIRN_ROOT_", "MINIO_ROOT_", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL", "AWS_PROFILE"];
    let server = OWN_SERVER.get()?;
    let mut names = std::env::vars_os().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name);
    (!names.any(|name| PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)))).then_some(server)
}

/// Returns the URL at which this machine reaches a listening address such as `:9000`.
fn url_of(address: &str) -> Option<String> {
    let (host, port) = address.trim().rsplit_once(':')?;
    let host = match host {
        "" | "0.0.0.0" => "127.0.0.1",
        "[::]" => "[::1]",
        host => host,
    };
    Some(format!("http://{host}:{port}"))
}

fn cairn_keys() -> Option<(String, String)> {
    variable("CAIRN_ROOT_ACCESS_KEY").zip(variable("CAIRN_ROOT_SECRET_KEY"))
}

fn aws_keys() -> Option<(String, String)> {
    variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
