//! Generates `docs/reference/commands.md` from the help of every command, and checks that the page is current.

use std::collections::HashMap;

use clap::{Arg, Command};

use super::examples;
use super::groups::COMMAND_GROUPS;

const PAGE_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/commands.md");
const REGENERATE_COMMAND: &str = "CAIRN_WRITE_DOCS=1 make test-rust TEST=command_reference";
const PAGE_HEADER: &str = "# Commands\n\n<!-- Generated from the help texts by src/help/reference_test.rs. -->\n";

/// Sets of options that many commands take, as (name, two commands that have only these options in common).
const OPTION_SETS: [(&str, [&str; 2]); 2] = [("Client", ["ls", "tree"]), ("Admin", ["status", "quota"])];

/// A longer description of a positional argument is linked instead of repeated.
const MAX_REPEATED_BYTES: usize = 70;

#[derive(Default)]
struct CommandReferencePage {
    paragraphs: Vec<String>,
    /// The anchor of the first section that has each description of an argument or command.
    first_anchors: HashMap<String, String>,
    /// The link to each of [`OPTION_SETS`], and the descriptions of its flags.
    option_sets: Vec<(String, Vec<String>)>,
}

impl CommandReferencePage {
    fn add_option_set(&mut self, name: &str, commands: [&Command; 2]) {
        let [mut items, others] = commands.map(|command| {
            command.get_arguments().filter(|it| !it.is_hide_set()).map(describe_argument).collect::<Vec<_>>()
        });
        items.retain(|item| others.contains(item));
        let label = format!("{} options", name.to_lowercase());
        let anchor = label.replace(' ', "-");
        self.paragraphs.extend([format!("## {name} options"), items.join("\n")]);
        self.first_anchors.extend(items.iter().map(|item| (item.clone(), anchor.clone())));
        self.option_sets.push((format!("[{label}](#{anchor})"), items));
    }

    /// Returns the anchor of an earlier section with this description, or else records that `path` has it.
    fn earlier_anchor(&mut self, description: &str, path: &str) -> Option<String> {
        let anchor = path.replace(' ', "-");
        let first = self.first_anchors.entry(description.to_owned()).or_insert_with(|| anchor.clone());
        (*first != anchor).then(|| first.clone())
    }

    fn add_command(&mut self, command: &Command, parent: &str) {
        let path = format!("{parent} {}", command.get_name());
        self.paragraphs.push(format!("### {path}"));
        let about = command.get_long_about().or(command.get_about());
        let about = about.map(|text| split_into_paragraphs(&text.to_string())).unwrap_or_default();
        match self.earlier_anchor(&about.concat(), &path) {
            Some(anchor) if about.len() > 1 => self.paragraphs.push(format!("{} [Details](#{anchor}).", about[0])),
            _ => self.paragraphs.extend(about),
        }
        let usage = command.clone().bin_name(&path).render_usage();
        self.paragraphs.push(format!("```text\n{usage}{}\n```", after_help(command, &path)));
        self.add_arguments(command, &path);
        for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
            self.add_command(inner, &path);
        }
    }

    fn add_arguments(&mut self, command: &Command, path: &str) {
        let settings = <crate::arguments::GatewayArgs as clap::Args>::augment_args(Command::new("cairn"));
        let has =
            |command: &Command, expected: &Arg| command.get_arguments().any(|it| it.get_id() == expected.get_id());
        let takes_settings = settings.get_arguments().all(|setting| has(command, setting));
        let all: Vec<String> = command.get_arguments().map(describe_argument).collect();
        let set = self.option_sets.iter().find(|(_, set)| set.iter().all(|item| all.contains(item))).cloned();
        let mut items = Vec::new();
        let mut shared = Vec::new();
        for argument in command.get_arguments().filter(|it| !(it.is_hide_set() || takes_settings && has(&settings, it)))
        {
            let item = describe_argument(argument);
            if set.as_ref().is_some_and(|(_, set)| set.contains(&item)) {
                continue;
            }
            match (argument.get_long(), self.earlier_anchor(&item, path)) {
                (Some(flag), Some(anchor)) => shared.push(format!("[`--{flag}`](#{anchor})")),
                (None, Some(anchor)) if item.len() > MAX_REPEATED_BYTES => {
                    shared.push(format!("[`{}`](#{anchor})", item.split('`').nth(1).unwrap()));
                }
                // A bare name adds nothing to the usage line.
                (None, _) if item.ends_with('`') => {}
                _ => items.push(item),
            }
        }
        shared.extend(set.map(|(link, _)| link));
        shared.extend(takes_settings.then(|| "all [settings](configuration.md)".to_owned()));
        self.paragraphs.extend((!items.is_empty()).then(|| items.join("\n")));
        self.paragraphs.extend((!shared.is_empty()).then(|| format!("Takes {}.", shared.join(", "))));
    }
}

/// Returns a command's variables and examples, without the examples that its subcommands show.
fn after_help(command: &Command, path: &str) -> String {
    let help = command.get_after_long_help().or(command.get_after_help());
    let mut text = help.map(|text| format!("\n\n{text}")).unwrap_or_default();
    for example in
        command.get_subcommands().flat_map(|inner| examples::for_command(&format!("{path} {}", inner.get_name())))
    {
        text = text.replace(&format!("\n{example}"), "");
    }
    text.trim_end_matches("\n\nExamples:").to_owned()
}

/// Splits help into Markdown paragraphs that end in a full stop.
fn split_into_paragraphs(help: &str) -> Vec<String> {
    let escape = |(index, text): (usize, &str)| match index % 2 {
        0 => text.replace('<', "&lt;").replace('*', "\\*"),
        _ => text.to_owned(),
    };
    let text = help.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`");
    text.split("\n\n")
        .map(|text| if text.ends_with(['.', ':']) { text.to_owned() } else { format!("{text}.") })
        .collect()
}

fn describe_argument(argument: &Arg) -> String {
    let takes_value = argument.get_action().takes_values();
    let mut name: Vec<_> = argument.get_short().map(|short| format!("-{short},")).into_iter().collect();
    name.extend(argument.get_long().map(|long| format!("--{long}")));
    name.extend(argument.get_value_names().filter(|_| takes_value).into_iter().flatten().map(ToString::to_string));
    let help = argument.get_long_help().or(argument.get_help());
    let mut text = help.map(|help| split_into_paragraphs(&help.to_string())).unwrap_or_default();
    if takes_value {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set()).map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        });
        let defaults = argument.get_default_values().iter().filter(|value| !value.is_empty());
        let defaults = defaults.map(|value| format!("`{}`", value.display()));
        for (label, list) in [("Values", values.collect::<Vec<_>>()), ("Default", defaults.collect())] {
            text.extend((!list.is_empty()).then(|| format!("{label}: {}.", list.join(", "))));
        }
    }
    text.extend(argument.get_env().map(|variable| format!("Variable: `{}`.", variable.display())));
    format!("- `{}` {}", name.join(" "), text.join(" ")).trim_end().to_owned()
}

#[test]
fn the_command_reference_is_current() {
    let root = super::build_command();
    let mut page = CommandReferencePage::default();
    for (name, commands) in OPTION_SETS {
        page.add_option_set(name, commands.map(|command| root.find_subcommand(command).unwrap()));
    }
    for (heading, names) in COMMAND_GROUPS {
        page.paragraphs.push(format!("## {heading}"));
        names
            .iter()
            .filter_map(|name| root.find_subcommand(name))
            .for_each(|command| page.add_command(command, "cairn"));
    }
    let text = format!("{PAGE_HEADER}\n{}\n", page.paragraphs.join("\n\n"));
    if std::env::var_os("CAIRN_WRITE_DOCS").is_some() {
        std::fs::write(PAGE_PATH, &text).unwrap();
    }
    assert!(
        std::fs::read_to_string(PAGE_PATH).unwrap() == text,
        "{PAGE_PATH} is out of date; run `{REGENERATE_COMMAND}`"
    );
}
