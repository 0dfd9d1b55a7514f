use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches};

use super::build_command;
use super::examples::EXAMPLES;
use super::groups::COMMAND_GROUPS;
use crate::arguments::{CliArgs, CliCommand};

/// Returns the help that a command line prints.
fn help_output(line: &str) -> String {
    let error = build_command().try_get_matches_from(line.split(' ')).unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand));
    error.to_string()
}

#[test]
fn every_visible_command_is_in_exactly_one_group() {
    let mut root = build_command();
    root.build();
    let mut visible: Vec<_> =
        root.get_subcommands().filter(|it| !it.is_hide_set()).map(clap::Command::get_name).collect();
    let mut grouped: Vec<_> = COMMAND_GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    visible.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, visible, "update GROUPS in src/help/groups.rs");
}

#[test]
fn the_help_lists_each_command_with_its_summary_under_its_heading() {
    let mut root = build_command();
    root.build();
    for line in ["cairn", "cairn -h", "cairn --help", "cairn help"] {
        let text = help_output(line);
        assert!(text.contains("Usage: cairn <COMMAND>") && text.contains("-V, --version"), "{text}");
        for (heading, names) in COMMAND_GROUPS {
            assert!(heading.ends_with(" commands"), "{heading}");
            let (_, rest) = text.split_once(&format!("\n{heading}:\n")).unwrap();
            let rows = rest.lines().map_while(|row| row.trim().split_once(' '));
            let listed: Vec<_> = rows.map(|(name, about)| (name, about.trim().to_owned())).collect();
            let about = |name: &str| root.find_subcommand(name).unwrap().get_about().unwrap().to_string();
            assert_eq!(listed, names.iter().map(|name| (*name, about(name))).collect::<Vec<_>>());
        }
    }
}

#[test]
fn every_example_parses_and_is_in_the_help_of_its_command() {
    for (_, line) in EXAMPLES {
        // Every second piece is inside quotes, and so is one word.
        let pieces = line.split('\'').enumerate();
        let words = pieces
            .flat_map(|(index, piece)| if index % 2 == 1 { vec![piece] } else { piece.split_whitespace().collect() });
        let matches = build_command().try_get_matches_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
        let settings = match CliArgs::from_arg_matches(&matches).unwrap().command {
            CliCommand::Server(server) => Some(server.settings),
            CliCommand::Storage(storage) => Some(storage.settings),
            CliCommand::Gateway(gateway) => Some(gateway.settings),
            _ => None,
        };
        if let Some(settings) = settings {
            settings.resolve().unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        let path = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
        let path = path.map(|(name, _)| name).collect::<Vec<_>>().join(" ");
        for flag in ["-h", "--help"] {
            assert!(
                help_output(&format!("cairn {path} {flag}")).contains(&format!("\n  {line}\n")),
                "{flag} omits {line}"
            );
        }
    }
}

#[test]
fn common_commands_have_examples() {
    for path in "server,storage,gateway,status,cp,ls,sync,mirror,user,user add,import,fsck,upgrade".split(',') {
        assert!(help_output(&format!("cairn {path} -h")).contains("\nExamples:\n"), "{path}");
    }
    assert!(!help_output("cairn user add -h").contains("cairn user attach"));
}

#[test]
fn short_and_long_help_name_the_secrets_of_a_role() {
    for flag in ["-h", "--help"] {
        for role in ["server", "storage"] {
            let text = help_output(&format!("cairn {role} {flag}"));
            for variable in ["CAIRN_ROOT_ACCESS_KEY", "CAIRN_ROOT_SECRET_KEY", "CAIRN_CLUSTER_SECRET"] {
                assert!(text.contains(variable), "{role} {flag} omits {variable}");
            }
        }
        assert!(help_output(&format!("cairn gateway {flag}")).contains("CAIRN_CLUSTER_SECRET"));
    }
}

#[test]
fn only_the_general_settings_of_a_role_have_no_heading() {
    let root = build_command();
    for role in ["server", "storage", "gateway"] {
        let settings = root.find_subcommand(role).unwrap().get_arguments();
        let general: Vec<_> =
            settings.filter(|it| it.get_help_heading().is_none()).filter_map(clap::Arg::get_long).collect();
        assert_eq!(general, ["config", "log-format", "memory", "metrics", "lifecycle-day", "help-all"], "{role}");
    }
}

#[test]
fn no_command_has_a_flag_twice() {
    fn check(command: &clap::Command) {
        let mut seen = std::collections::HashSet::new();
        for argument in command.get_arguments() {
            let flags =
                argument.get_long().map(str::to_owned).into_iter().chain(argument.get_short().map(String::from));
            flags.for_each(|flag| assert!(seen.insert(flag), "{command}: {}", argument.get_id()));
        }
        command.get_subcommands().for_each(check);
    }
    check(&CliArgs::command());
}

#[test]
fn every_command_is_classified_as_destructive_or_not() {
    /// Returns the commands below `parent` that can be run, each with whether it has `--yes`.
    fn runnable_commands(parent: &clap::Command, prefix: &str) -> Vec<(String, bool)> {
        let below = |command: &clap::Command| {
            let name = format!("{prefix}{}", command.get_name());
            let mut all = runnable_commands(command, &format!("{name} "));
            let has_yes = command.get_arguments().any(|argument| argument.get_long() == Some("yes"));
            all.extend((!command.is_subcommand_required_set()).then_some((name, has_yes)));
            all
        };
        parent.get_subcommands().flat_map(below).collect()
    }
    /// Returns the names in backticks, with `a b|c` expanded to `a b` and `a c`.
    fn names_in_backticks(text: &str) -> Vec<String> {
        let spans = text.split('`').skip(1).step_by(2).map(|span| span.rsplit_once(' ').unwrap_or(("", span)));
        spans.flat_map(|(parent, last)| last.split('|').map(move |it| format!("{parent} {it}").trim().into())).collect()
    }

    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/destructive-actions.md");
    let page = std::fs::read_to_string(PAGE).unwrap();
    let commands = runnable_commands(&CliArgs::command(), "");
    let mut listed =
        names_in_backticks(page.split("\n## ").find(|section| section.starts_with("Other commands")).unwrap());
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<_> = row.split(" | ").collect();
        for name in names_in_backticks(cells[0]) {
            assert!(cells[2] == "no" || commands.contains(&(name.clone(), true)), "{name} asks, but has no --yes");
            listed.push(name);
        }
    }
    for (name, _) in &commands {
        assert_eq!(listed.iter().filter(|it| *it == name).count(), 1, "list `{name}` once in {PAGE}");
    }
    assert_eq!(listed.len(), commands.len(), "{PAGE} lists a command that does not exist");
}
