//! Chooses the cluster and the keys of a command that was given neither `--endpoint` nor an alias.
//!
//! The kinds of command prefer different variables, and scripts depend on that. [`choose_endpoint_from_env`] has all the rules, and
//! reports when the environment also names another cluster.

use anyhow::{Context, Result};
use reqwest::Url;

use crate::image::{CONTAINER_SERVER, ContainerServer};
use crate::minio_root;
use crate::variables::{aws_keys_from_env, cairn_keys_from_env, non_empty_var};

/// The endpoint of a local server with default settings.
pub const LOCAL_URL: &str = "http://127.0.0.1:9000";

const MISSING_KEYS_MESSAGE: &str =
    "CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY are not set: set them to the root user's keys, or pass --alias";

/// Returns the administrator's access key and secret key from Cairn's environment variables, or else from AWS's, or
/// else from MinIO's.
///
/// # Errors
/// No pair of variables is set, or MinIO's are invalid.
pub fn admin_keys_from_env() -> Result<(String, String)> {
    match cairn_keys_from_env().or_else(aws_keys_from_env) {
        Some(keys) => Ok(keys),
        None => {
            minio_root::read_keys()?.map(|(access, secret)| (access.value, secret.value)).context(MISSING_KEYS_MESSAGE)
        }
    }
}

/// Like [`admin_keys_from_env`], but ignores MinIO's variables, which during an import may belong to the source.
///
/// # Errors
/// Neither Cairn's nor AWS's pair of variables is set.
pub fn import_keys_from_env() -> Result<(String, String)> {
    cairn_keys_from_env().or_else(aws_keys_from_env).context(MISSING_KEYS_MESSAGE)
}

/// Returns `AWS_SESSION_TOKEN`, unless [`admin_keys_from_env`] uses the root user's keys, which
/// have no session token.
pub fn session_token_from_env() -> Option<String> {
    let uses_root = ["CAIRN_ROOT_ACCESS_KEY", "CAIRN_ROOT_SECRET_KEY"].iter().all(|name| std::env::var(name).is_ok());
    std::env::var("AWS_SESSION_TOKEN").ok().filter(|_| !uses_root)
}

/// Returns whether [`admin_keys_from_env`] uses AWS's variables.
pub fn uses_aws_keys() -> bool {
    cairn_keys_from_env().is_none() && aws_keys_from_env().is_some()
}

/// Returns root's keys if the object commands use them: only if nothing selects AWS's configuration.
pub fn root_keys_for_objects(has_profile: bool) -> Option<(String, String)> {
    let aws_variables = ["AWS_ACCESS_KEY_ID", "AWS_PROFILE", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"];
    cairn_keys_from_env()
        .filter(|_| !has_profile && aws_variables.into_iter().all(|name| non_empty_var(name).is_none()))
}

/// The kinds of command, which differ in the variables that they prefer.
#[derive(Clone, Copy)]
pub enum CommandKind<'a> {
    Admin,
    /// AWS's and MinIO's variables may name the source, so they never select the target.
    Import,
    /// A health check is about this machine's server.
    Health,
    /// `aws_url` is the endpoint in AWS's variables and profiles.
    Objects {
        has_profile: bool,
        aws_url: Option<&'a str>,
    },
}

/// The cluster that the environment selects.
pub struct EndpointChoice {
    /// `None` stands for AWS, which only object commands use.
    pub url: Option<String>,
    /// The line to print if the environment also names another cluster.
    pub notice: Option<String>,
}

/// Chooses the cluster from the environment.
pub fn choose_endpoint_from_env(kind: CommandKind<'_>) -> EndpointChoice {
    let read_variable = |name: &'static str| non_empty_var(name).map(|url| (url, name));
    let cairn = read_variable("CAIRN_ENDPOINT");
    let aws = read_variable("AWS_ENDPOINT_URL_S3").or_else(|| read_variable("AWS_ENDPOINT_URL"));
    let local = Some((LOCAL_URL.to_owned(), "the default"));
    // An empty value is probably a script's mistake, and must fail rather than select the local server.
    let cairn_or_empty = std::env::var("CAIRN_ENDPOINT").ok().map(|url| (url, "CAIRN_ENDPOINT"));
    let selection = match kind {
        CommandKind::Admin => {
            let container = container_server().map(|server| (server.url.clone(), "this container's server"));
            let listener = read_variable("CAIRN_LISTEN").or_else(|| read_variable("MINIO_ADDRESS"));
            let url_for_keys = match (cairn_keys_from_env(), aws_keys_from_env()) {
                (Some(_), _) => None,
                (None, Some(_)) => aws.clone(),
                (None, None) => listener.and_then(|(address, name)| Some((url_from_listen_address(&address)?, name))),
            };
            cairn_or_empty.or(container).or(url_for_keys).or(local)
        }
        CommandKind::Import => cairn_or_empty.or(local),
        CommandKind::Health => local,
        // Root's keys go where the admin commands send them, and never to AWS.
        CommandKind::Objects { has_profile, .. } if root_keys_for_objects(has_profile).is_some() => {
            cairn.clone().or(local)
        }
        CommandKind::Objects { aws_url, .. } => {
            let origin = aws.as_ref().map_or("the AWS profile", |(_, name)| *name);
            aws_url.map(|url| (url.to_owned(), origin)).or_else(|| cairn.clone())
        }
    };
    let Some((url, origin)) = selection else { return EndpointChoice { url: None, notice: None } };
    let ignores_profile = !matches!(kind, CommandKind::Objects { .. }) && aws.is_none();
    let profile =
        non_empty_var("AWS_PROFILE").filter(|_| ignores_profile).map(|_| "the endpoint of AWS_PROFILE".to_owned());
    let other = [cairn, aws].into_iter().flatten().find(|(other, _)| !is_same_url(other, &url));
    let other = other.map(|(url, name)| format!("{} ({name})", url_without_secrets(&url))).or(profile);
    let notice =
        other.map(|other| format!("using {} ({origin}), not {other}; choose with --alias", url_without_secrets(&url)));
    EndpointChoice { url: Some(url), notice }
}

/// Returns whether two URLs differ at most in spelling: case, a default port, a trailing slash, or `localhost`.
pub fn is_same_url(first: &str, second: &str) -> bool {
    let normalize = |text: &str| {
        let mut url = Url::parse(text).ok()?;
        if url.host_str() == Some("localhost") {
            url.set_host(Some("127.0.0.1")).ok()?;
        }
        Some(url.as_str().trim_end_matches('/').to_owned())
    };
    first == second || normalize(first).is_some_and(|url| Some(url) == normalize(second))
}

fn url_without_secrets(url: &str) -> String {
    match Url::parse(url).ok().filter(Url::has_host) {
        Some(url) => url.origin().ascii_serialization() + url.path().trim_end_matches('/'),
        None => "an invalid URL".to_owned(),
    }
}

/// Returns the container's server, unless a variable suggests that the caller means other keys or another cluster.
pub fn container_server() -> Option<&'static ContainerServer> {
    const PREFIXES: [&str; 6] =
        ["CAIRN_ROOT_", "MINIO_ROOT_", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL", "AWS_PROFILE"];
    let server = CONTAINER_SERVER.get()?;
    let mut names = std::env::vars_os().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name);
    (!names.any(|name| PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)))).then_some(server)
}

/// Returns the URL at which this machine reaches a listening address such as `:9000`.
fn url_from_listen_address(address: &str) -> Option<String> {
    let (host, port) = address.trim().rsplit_once(':')?;
    let host = match host {
        "" | "0.0.0.0" => "127.0.0.1",
        "[::]" => "[::1]",
        host => host,
    };
    Some(format!("http://{host}:{port}"))
}
