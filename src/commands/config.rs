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

use crate::arguments::{CliArgs, ConfigCommand, ConfigShowCommand, GatewayArgs};
use crate::options::fallback::{self, FallbackVariable};
use crate::options::{ProcessKind, ProcessSettings, SettingArgs};

const HIDDEN_PLACEHOLDER: &str = "(hidden)";

/// Environment variables that hold secrets, and therefore have no flag.
pub const SECRET_VARIABLES: [&str; 9] = [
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
pub async fn run(command: ConfigCommand) -> Result<()> {
    match &command {
        ConfigCommand::Check(server) => check_server_settings(server).await,
        ConfigCommand::Show { role: Some(role), .. } => show_server_settings(role),
        ConfigCommand::Show { role: None, endpoint } => cluster::show_config(endpoint).await,
        ConfigCommand::Set { name, value, confirmation, endpoint } if name == history::DEFAULT_WINDOW_SETTING => {
            history::set_default_window(endpoint, value, *confirmation).await
        }
        ConfigCommand::Set { name, value, confirmation, endpoint } => {
            cluster::set_config_with(endpoint, name, value, *confirmation).await
        }
    }
}

/// Runs `cairn config check`.
///
/// # Errors
/// A setting is invalid, or a key or certificate that it refers to is invalid.
async fn check_server_settings(server: &GatewayArgs) -> Result<()> {
    let (settings, fallbacks) = load_settings(server)?;
    // Start logging first, because reading the keys may log warnings.
    crate::logging::start(settings.log_format)?;
    fallback::log_minio_variables(&fallbacks, crate::secrets::credentials::ignored_minio_variables(), &[]);
    crate::startup::serve::check_settings(&settings).await?;
    print_line("The settings are valid.")
}

/// Runs `cairn config show server`, which prints the value and source of each setting.
///
/// # Errors
/// A setting is not valid.
fn show_server_settings(ConfigShowCommand::Server { json, server }: &ConfigShowCommand) -> Result<()> {
    let (_, fallbacks) = load_settings(server)?;
    let file: toml::Table = read_config_file(server)?.parse()?;
    // Only clap's matches record where a value came from.
    let root_matches = CliArgs::command().try_get_matches()?;
    let matches = std::iter::successors(Some(&root_matches), |matches| Some(matches.subcommand()?.1))
        .last()
        .unwrap_or(&root_matches);
    let definitions = SettingArgs::augment_args(clap::Command::new("server"));
    let settings = definitions
        .get_arguments()
        .map(|setting| (setting.get_id().as_str(), setting_source_and_value(setting, matches, &file, &fallbacks)));
    let secrets =
        SECRET_VARIABLES.into_iter().filter(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    let rows = settings.chain(secrets.map(|name| (name, ("environment", Some(HIDDEN_PLACEHOLDER.to_owned())))));
    if *json {
        let rows = rows.map(|(name, (source, value))| (name, json!({ "value": value, "source": source })));
        return print_line(&rows.collect::<serde_json::Value>().to_string());
    }
    let lines =
        rows.map(|(name, (source, value))| format!("{name:<27} {source:<12} {}", value.as_deref().unwrap_or("-")));
    print_line(&lines.collect::<Vec<_>>().join("\n"))
}

fn print_line(text: &str) -> Result<()> {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

fn read_config_file(server: &GatewayArgs) -> Result<String> {
    Ok(server.config.as_deref().map(text_file::read).transpose()?.unwrap_or_default().to_string())
}

/// Resolves the settings and redacts TOML errors, which quote the invalid line and may therefore reveal a secret.
fn load_settings(server: &GatewayArgs) -> Result<(ProcessSettings, Vec<FallbackVariable>)> {
    server.settings.clone().load(server.config.as_deref(), ProcessKind::Server).map_err(|error| {
        let Some(toml_error) = error.downcast_ref::<toml::de::Error>() else { return error };
        let text = read_config_file(server).unwrap_or_default();
        let before = toml_error.span().filter(|span| span.end > 0).and_then(|span| text.get(..span.start));
        let line = before.map(|before| format!("line {}: ", before.split('\n').count())).unwrap_or_default();
        match (toml_error.message().split_once('"'), toml_error.message().rsplit_once('"')) {
            (Some((start, _)), Some((_, end))) => anyhow!("{error}: {line}{start}{HIDDEN_PLACEHOLDER}{end}"),
            _ => anyhow!("{error}: {line}{}", toml_error.message()),
        }
    })
}

/// Returns a setting's source and its value, with secrets hidden.
fn setting_source_and_value(
    setting: &Arg,
    matches: &ArgMatches,
    file: &toml::Table,
    fallbacks: &[FallbackVariable],
) -> (&'static str, Option<String>) {
    let name = setting.get_id().as_str();
    let (source, value) = if let Some(raw) = matches.get_raw(name) {
        let source = if matches.value_source(name) == Some(ValueSource::CommandLine) { "flag" } else { "environment" };
        (source, raw.map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(","))
    } else if let Some(value) = file.get(name) {
        ("file", to_flag_syntax(value))
    } else if let Some(fallback) = fallbacks.iter().find(|fallback| fallback.setting == name) {
        (fallback.variable, to_flag_syntax(&fallback.value))
    } else {
        return ("default", documented_default(setting));
    };
    let url_with_secret = value.contains("://") && value.contains(['@', '?']);
    let is_secret = setting.is_hide_env_values_set() || name.ends_with("_command") || url_with_secret;
    (source, Some(if is_secret { HIDDEN_PLACEHOLDER.to_owned() } else { value }))
}

/// Returns the `VALUE` of `[default: VALUE]` in a setting's short help, if there is one.
pub fn documented_default(setting: &Arg) -> Option<String> {
    let help = setting.get_help()?.to_string();
    let (default, _) = help.rsplit_once("[default: ")?.1.rsplit_once(']')?;
    Some(default.to_owned())
}

fn to_flag_syntax(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(values) => values.iter().map(to_flag_syntax).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}
