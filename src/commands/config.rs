//! `cairn config`: checks and shows a server's settings, and shows and changes the cluster-wide settings. `show server`
//! takes the settings from clap's description of [`SettingArgs`], so new ones are shown automatically. A setting that may
//! hold a secret must have `hide_env_values`, which hides its value here too.

use std::io::{ErrorKind, Write};

use anyhow::{Result, anyhow};
use cairn_cli_admin::{cluster, history};
use cairn_storage::text_file;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, CommandFactory};
use serde_json::json;

use crate::arguments::{Arguments, Config, ConfigRole, Gateway};
use crate::options::fallback::{self, Fallback};
use crate::options::{Role, SettingArgs, Settings};

const HIDDEN: &str = "(hidden)";

/// Environment variables that hold secrets, and therefore have no flag.
pub const SECRETS: [&str; 9] = [
    "CAIRN_ROOT_ACCESS_KEY",
    "CAIRN_ROOT_SECRET_KEY",
    "CAIRN_CLUSTER_SECRET",
    "CAIRN_MASTER_KEY",
    "CAIRN_LDAP_BIND_PASSWORD",
    "CAIRN_OIDC_CLIENT_SECRET",
    "CAIRN_VAULT_TOKEN",
    "CAIRN_EVENT_TOKENS",
    "CAIRN_REPLICATION_KEYS",
];

/// Runs `cairn config ...`.
///
/// # Errors
/// A setting is invalid, or the admin API request fails.
pub async fn run(command: Config) -> Result<()> {
    match &command {
        Config::Check(server) => check(server).await,
        Config::Show { of: Some(of), .. } => show(of),
        Config::Show { of: None, endpoint } => cluster::show_config(endpoint).await,
        Config::Set { name, value, confirmation, endpoint } if name == history::DEFAULT_WINDOW => {
            history::set_default_window(endpoint, value, *confirmation).await
        }
        Config::Set { name, value, confirmation, endpoint } => {
            cluster::set_config_with(endpoint, name, value, *confirmation).await
        }
    }
}

/// Runs `cairn config check`.
///
/// # Errors
/// A setting is invalid, or a key or certificate that it refers to is invalid.
async fn check(server: &Gateway) -> Result<()> {
    let (settings, fallbacks) = resolve(server)?;
    // Start logging first, because reading the keys may log warnings.
    crate::logging::start(settings.log_format)?;
    fallback::log(&fallbacks, crate::secrets::credentials::ignored_minio_variables(), &[]);
    crate::startup::serve::check(&settings).await?;
    print("The settings are valid.")
}

/// Runs `cairn config show server`, which prints the value and source of each setting.
///
/// # Errors
/// A setting is not valid.
fn show(ConfigRole::Server { json, server }: &ConfigRole) -> Result<()> {
    let (_, fallbacks) = resolve(server)?;
    let file: toml::Table = text_of_file(server)?.parse()?;
    // Only clap's matches record where a value came from.
    let all = Arguments::command().try_get_matches()?;
    let matches = std::iter::successors(Some(&all), |matches| Some(matches.subcommand()?.1)).last().unwrap_or(&all);
    let described = SettingArgs::augment_args(clap::Command::new("server"));
    let settings = described
        .get_arguments()
        .map(|setting| (setting.get_id().as_str(), value(setting, matches, &file, &fallbacks)));
    let secrets = SECRETS.into_iter().filter(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    let rows = settings.chain(secrets.map(|name| (name, ("environment", Some(HIDDEN.to_owned())))));
    if *json {
        let rows = rows.map(|(name, (source, value))| (name, json!({ "value": value, "source": source })));
        return print(&rows.collect::<serde_json::Value>().to_string());
    }
    let lines =
        rows.map(|(name, (source, value))| format!("{name:<27} {source:<12} {}", value.as_deref().unwrap_or("-")));
    print(&lines.collect::<Vec<_>>().join("\n"))
}

fn print(text: &str) -> Result<()> {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

fn text_of_file(server: &Gateway) -> Result<String> {
    Ok(server.config.as_deref().map(text_file::read).transpose()?.unwrap_or_default().to_string())
}

/// Resolves the settings and redacts TOML errors, which quote the invalid line and may therefore reveal a secret.
fn resolve(server: &Gateway) -> Result<(Settings, Vec<Fallback>)> {
    server.settings.clone().load(server.config.as_deref(), Role::Server).map_err(|error| {
        let Some(wrong) = error.downcast_ref::<toml::de::Error>() else { return error };
        let text = text_of_file(server).unwrap_or_default();
        let before = wrong.span().filter(|span| span.end > 0).and_then(|span| text.get(..span.start));
        let line = before.map(|before| format!("line {}: ", before.split('\n').count())).unwrap_or_default();
        match (wrong.message().split_once('"'), wrong.message().rsplit_once('"')) {
            (Some((start, _)), Some((_, end))) => anyhow!("{error}: {line}{start}{HIDDEN}{end}"),
            _ => anyhow!("{error}: {line}{}", wrong.message()),
        }
    })
}

/// Returns a setting's source and its value, with secrets hidden.
fn value(
    setting: &Arg,
    matches: &ArgMatches,
    file: &toml::Table,
    fallbacks: &[Fallback],
) -> (&'static str, Option<String>) {
    let name = setting.get_id().as_str();
    let (source, value) = if let Some(raw) = matches.get_raw(name) {
        let source = if matches.value_source(name) == Some(ValueSource::CommandLine) { "flag" } else { "environment" };
        (source, raw.map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(","))
    } else if let Some(value) = file.get(name) {
        ("file", as_flag(value))
    } else if let Some(fallback) = fallbacks.iter().find(|fallback| fallback.setting == name) {
        (fallback.variable, as_flag(&fallback.value))
    } else {
        return ("default", documented_default(setting));
    };
    let url_with_secret = value.contains("://") && value.contains(['@', '?']);
    let secret = setting.is_hide_env_values_set() || name.ends_with("_command") || url_with_secret;
    (source, Some(if secret { HIDDEN.to_owned() } else { value }))
}

/// Returns the `VALUE` of `[default: VALUE]` in a setting's short help, if there is one.
pub fn documented_default(setting: &Arg) -> Option<String> {
    let help = setting.get_help()?.to_string();
    let (default, _) = help.rsplit_once("[default: ")?.1.rsplit_once(']')?;
    Some(default.to_owned())
}

fn as_flag(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(values) => values.iter().map(as_flag).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}
