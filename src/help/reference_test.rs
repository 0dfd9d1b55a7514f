//! Generates `docs/reference/commands.md` from the help of every command, and checks that the page is current.

use std::collections::HashMap;

use clap::{Arg, Command};

use super::groups::GROUPS;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/commands.md");
const REGENERATE: &str = "CAIRN_WRITE_DOCS=1 make test-rust TEST=command_reference";
const HEAD: &str = "# Commands\n\n<!-- Generated from the help texts by src/help/reference_test.rs. -->\n";

#[derive(Default)]
struct Page {
    paragraphs: Vec<String>,
    /// The first command that has each flag, by the flag's description.
    described: HashMap<String, String>,
}

impl Page {
    fn add(&mut self, command: &Command, parent: &str) {
        let path = format!("{parent} {}", command.get_name());
        self.paragraphs.push(format!("### {path}"));
        let about = command.get_long_about().or(command.get_about());
        self.paragraphs.extend(about.map(|text| sentences(&text.to_string()).join("\n\n")));
        let usage = command.clone().bin_name(&path).render_usage();
        let examples = command.get_after_long_help().or(command.get_after_help());
        let examples = examples.map(|text| format!("\n\n{text}")).unwrap_or_default();
        self.paragraphs.push(format!("```text\n{usage}{examples}\n```"));
        self.add_arguments(command, &path);
        for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
            self.add(inner, &path);
        }
    }

    fn add_arguments(&mut self, command: &Command, path: &str) {
        let settings = <crate::arguments::Gateway as clap::Args>::augment_args(Command::new("cairn"));
        let has = |command: &Command, wanted: &Arg| command.get_arguments().any(|it| it.get_id() == wanted.get_id());
        let takes_settings = settings.get_arguments().all(|setting| has(command, setting));
        let (mut items, mut shared) = (Vec::new(), Vec::new());
        for argument in command.get_arguments().filter(|it| !(it.is_hide_set() || takes_settings && has(&settings, it)))
        {
            let item = describe(argument);
            let first = self.described.entry(item.clone()).or_insert_with(|| path.to_owned());
            match argument.get_long() {
                Some(flag) if first != path => shared.push(format!("[`--{flag}`](#{})", first.replace(' ', "-"))),
                _ => items.push(item),
            }
        }
        shared.extend(takes_settings.then(|| "all [settings](configuration.md)".to_owned()));
        items.extend((!shared.is_empty()).then(|| format!("- Shared with other commands: {}.", shared.join(", "))));
        self.paragraphs.extend((!items.is_empty()).then(|| items.join("\n")));
    }
}

/// Splits help into Markdown paragraphs that end in a full stop.
fn sentences(help: &str) -> Vec<String> {
    let escape = |(index, text): (usize, &str)| match index % 2 {
        0 => text.replace('<', "&lt;").replace('*', "\\*"),
        _ => text.to_owned(),
    };
    let text = help.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`");
    text.split("\n\n")
        .map(|text| if text.ends_with(['.', ':']) { text.to_owned() } else { format!("{text}.") })
        .collect()
}

fn describe(argument: &Arg) -> String {
    let takes_value = argument.get_action().takes_values();
    let mut name: Vec<_> = argument.get_short().map(|short| format!("-{short},")).into_iter().collect();
    name.extend(argument.get_long().map(|long| format!("--{long}")));
    name.extend(argument.get_value_names().filter(|_| takes_value).into_iter().flatten().map(ToString::to_string));
    let help = argument.get_long_help().or(argument.get_help());
    let mut text = help.map(|help| sentences(&help.to_string())).unwrap_or_default();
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
    let (root, mut page) = (super::command(), Page::default());
    for (heading, names) in GROUPS {
        page.paragraphs.push(format!("## {heading}"));
        names.iter().filter_map(|name| root.find_subcommand(name)).for_each(|command| page.add(command, "cairn"));
    }
    let text = format!("{HEAD}\n{}\n", page.paragraphs.join("\n\n"));
    if std::env::var_os("CAIRN_WRITE_DOCS").is_some() {
        std::fs::write(PAGE, &text).unwrap();
    }
    assert!(std::fs::read_to_string(PAGE).unwrap() == text, "{PAGE} is out of date; run `{REGENERATE}`");
}
