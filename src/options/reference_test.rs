//! Generates the reference in `docs/reference/configuration.md` from the clap definitions, and checks the page against the code.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_storage::types::ClusterSettings;
use clap::{Arg, Args, Command, FromArgMatches};

use super::{ProcessSettings, SettingArgs, section};
use crate::arguments::GatewayArgs;
use crate::commands::config::{SECRET_VARIABLES, documented_default};

const PAGE_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/configuration.md");
const REGENERATE_COMMAND: &str = "CAIRN_WRITE_DOCS=1 make test-rust TEST=configuration_reference";

/// Separates the hand-written head of the page from the generated rest.
const GENERATED_MARKER: &str = "<!-- The rest of this page is generated from the help texts in src/options. -->\n";

/// The section of settings that have no help heading.
const GENERAL_HEADING: &str = "General (server, storage, gateway)";

/// The pages that explain a section's settings.
const SEE_ALSO: &[(&str, &str)] = &[
    (GENERAL_HEADING, "[Run a cluster](../guide/cluster.md) and [Runbooks](../guide/runbooks.md)"),
    (section::S3, "[Buckets](../guide/buckets.md) and [Access](../guide/access.md)"),
    (section::STARTUP, "[Declared state](declared-state.md) and [The test server](test-server.md)"),
    (section::TLS, "[Encryption](../guide/encryption.md)"),
    (section::NETWORK, "[Encryption](../guide/encryption.md)"),
    (section::CLUSTER, "[Run a cluster](../guide/cluster.md)"),
    (section::STORAGE, "[Runbooks](../guide/runbooks.md) and [Design](../design.md)"),
    (section::DATA_PATH, "[Design](../design.md)"),
    (section::LIMITS, "[Limits](limits.md) for those that are fixed"),
    (section::MASTER_KEY, "[Encryption](../guide/encryption.md)"),
    (section::ENCRYPTION, "[Encryption](../guide/encryption.md)"),
    (section::EVENTS, "[Events](events.md)"),
    (section::REPLICATION, "[Replication](replication.md)"),
    (section::AUDIT, "[Access](../guide/access.md) and [Buckets](../guide/buckets.md)"),
    (section::CONSOLE, "[Console](console.md)"),
    (section::OIDC, "[Access](../guide/access.md)"),
    (section::LDAP, "[Access](../guide/access.md)"),
];

/// The settings, and `--config`.
fn setting_definitions() -> Command {
    GatewayArgs::augment_args(Command::new("cairn"))
}

/// Returns the setting's TOML key, if the file parser knows one by its name.
fn toml_key(setting: &Arg) -> Option<&str> {
    let key = setting.get_id().as_str();
    // No setting takes a table, so a known key fails with a type error.
    let error = toml::from_str::<SettingArgs>(&format!("{key} = {{}}")).unwrap_err();
    (!error.message().contains("unknown field")).then_some(key)
}

fn flag_usage(setting: &Arg) -> String {
    let name = setting.get_long().unwrap();
    let value = &setting.get_value_names().unwrap()[0];
    if setting.get_num_args().is_some_and(|count| count.min_values() == 0) {
        format!("--{name}[={value}]")
    } else {
        format!("--{name} {value}")
    }
}

/// Tells a default that can be typed, such as `8MiB`, from one that is described, such as `system trust store`.
fn is_literal(default: &str) -> bool {
    default != "none" && !default.contains(' ')
}

/// The long help as one paragraph, without the default and with the possible values.
fn description(setting: &Arg) -> String {
    let help = setting.get_long_help().or(setting.get_help());
    let mut help = help.unwrap_or_else(|| panic!("{} needs a doc comment", setting.get_id())).to_string();
    if let Some(default) = documented_default(setting) {
        help = help.replace(&format!(" [default: {default}]"), "");
    }
    let mut sentences: Vec<_> = help.split("\n\n").map(|text| format!("{}.", text.trim_end_matches('.'))).collect();
    let values: Vec<_> = setting.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
    if !values.is_empty() && !flag_usage(setting).contains(['|', '[']) {
        sentences.insert(1, format!("Values: {}.", values.join(", ")));
    }
    sentences.join(" ")
}

fn table_row(setting: &Arg) -> String {
    let flag = flag_usage(setting);
    let names = [Some(flag.as_str()), setting.get_env().and_then(|name| name.to_str()), toml_key(setting)];
    let names: Vec<_> = names.into_iter().flatten().map(|name| format!("`{name}`")).collect();
    let default = documented_default(setting).unwrap_or_else(|| "none".to_owned());
    let default = if is_literal(&default) { format!("`{default}`") } else { default };
    let cells = [names.join("<br>"), default, description(setting)];
    format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
}

fn section_head(heading: &str) -> String {
    let (title, roles) = heading.trim_end_matches(')').split_once(" (").expect("a heading names its roles");
    let roles: Vec<_> = roles.split(", ").map(|role| format!("`{role}`")).collect();
    let pages = SEE_ALSO.iter().find(|(section, _)| *section == heading);
    let see = pages.map(|(_, pages)| format!(" See {pages}.")).unwrap_or_default();
    let columns = "| Flag, variable, key | Default | Description |\n| --- | --- | --- |";
    format!("\n### {title}\n\nUsed by: {}.{see}\n\n{columns}\n", roles.join(", "))
}

/// One table per heading, in the order of `--help`.
fn render_reference() -> String {
    let definitions = setting_definitions();
    let mut sections: Vec<(&str, String)> = Vec::new();
    for setting in definitions.get_arguments() {
        let heading = setting.get_help_heading().unwrap_or(GENERAL_HEADING);
        match sections.iter_mut().find(|(known, _)| *known == heading) {
            Some((_, table)) => table.push_str(&table_row(setting)),
            None => sections.push((heading, section_head(heading) + &table_row(setting))),
        }
    }
    sections.into_iter().map(|(_, table)| table).collect()
}

/// Resolves these flags alone, ignoring the settings' environment variables.
fn resolve_flags(flags: &[&str]) -> ProcessSettings {
    let command = SettingArgs::augment_args(Command::new("cairn")).no_binary_name(true);
    let matches = command.mut_args(|setting| setting.env(None::<&str>)).try_get_matches_from(flags).unwrap();
    SettingArgs::from_arg_matches(&matches).unwrap().resolve().unwrap()
}

/// Checks that the head lists every secret, names no unknown variable, and has a valid example file.
fn check_head(head: &str) {
    let words = head.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let mut variables: BTreeSet<_> = words.filter(|word| word.starts_with("CAIRN_")).collect();
    for variable in setting_definitions().get_arguments().filter_map(Arg::get_env) {
        variables.remove(variable.to_str().unwrap());
    }
    variables.remove("CAIRN_WRITE_DOCS");
    assert!(variables.remove(super::fallback::DEFAULT_LISTEN_VARIABLE));
    assert_eq!(
        variables,
        BTreeSet::from(SECRET_VARIABLES),
        "the variables without a flag in docs/reference/configuration.md"
    );

    let (example, _) = head.split_once("```toml\n").unwrap().1.split_once("```").unwrap();
    toml::from_str::<SettingArgs>(example).unwrap().resolve().unwrap();
}

#[test]
fn the_configuration_reference_is_current() {
    let page = std::fs::read_to_string(PAGE_PATH).unwrap();
    let (head, written) =
        page.split_once(GENERATED_MARKER).expect("docs/reference/configuration.md has the marker line");
    if std::env::var_os("CAIRN_WRITE_DOCS").is_some() {
        std::fs::write(PAGE_PATH, format!("{head}{GENERATED_MARKER}{}", render_reference())).unwrap();
    } else {
        assert!(
            written == render_reference(),
            "docs/reference/configuration.md is out of date; run `{REGENERATE_COMMAND}`"
        );
    }
    check_head(head);
}

#[test]
fn every_setting_in_the_configuration_reference_has_a_matching_flag_variable_and_key() {
    for setting in setting_definitions().get_arguments() {
        let name = setting.get_id().as_str();
        assert_eq!(setting.get_long(), Some(name.replace('_', "-").as_str()));
        let plural = if name == "bucket" { "S" } else { "" };
        assert_eq!(setting.get_env(), Some(format!("CAIRN_{}{plural}", name.to_uppercase()).as_ref()));
        assert_eq!(toml_key(setting), (name != "config").then_some(name));
    }
}

#[test]
fn passing_a_default_from_the_configuration_reference_changes_nothing() {
    // ACME, OpenID Connect and LDAP apply their defaults only when they are enabled.
    let enabled = [
        "--acme-domain=s3.example.com",
        "--acme-state=acme",
        "--oidc-issuer=https://id.example.com",
        "--oidc-client-id=s3",
        "--ldap-url=ldaps://ldap.example.com",
        "--ldap-user-base=dc=example",
        // Otherwise an explicit `--header-timeout` sets this too.
        "--idle-timeout=3m",
    ];
    let effective = |flag: &[&str]| {
        let mut settings = resolve_flags(&[&enabled[..], flag].concat());
        // The cluster supplies these defaults.
        let cluster = ClusterSettings::default();
        settings.gc_grace.get_or_insert(Duration::from_millis(cluster.gc_grace_ms()));
        settings.out_after.get_or_insert(Duration::from_millis(cluster.out_after_ms()));
        let layout = cairn_storage::types::DataLayout::default();
        settings.failures.get_or_insert(layout.failures);
        settings.redundancy.get_or_insert(layout.redundancy);
        // The node supplies this one, and lowers it on small disks.
        settings.reserve.get_or_insert(cairn_storage::node::NodeOptions::default().reserve_bytes);
        // `ProcessSettings` has no `PartialEq`, and the `Debug` output of the last two omits fields.
        (format!("{settings:?}"), settings.ldap, settings.console_options)
    };
    for setting in setting_definitions().get_arguments() {
        if let Some(default) = documented_default(setting).filter(|default| is_literal(default)) {
            let flag = format!("--{}={default}", setting.get_long().unwrap());
            assert!(effective(&[flag.as_str()]) == effective(&[]), "{flag} is documented as the default, but is not");
        }
    }
}
