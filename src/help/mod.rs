//! The parts of the help that clap does not derive: command groups, examples, environment variables that have no
//! flag, short help for the servers, and responses to guessed commands.

mod essentials;
mod examples;
mod groups;
mod guesses;

use std::ffi::OsString;

use cairn_cli_common::{alias, errln, outln, shutdown};
use clap::builder::Styles;
use clap::error::ErrorKind;
use clap::{Command, CommandFactory, FromArgMatches};

use crate::arguments::CliArgs;
use crate::{invocation, line_ends};

/// Environment variables with the secrets that a process needs to start, as (variable, description, commands that read
/// it). They have no flag, so clap omits them.
const SECRET_VARIABLE_HELP: &[(&str, &str, &[&str])] = &[
    ("CAIRN_ROOT_ACCESS_KEY", "Access key of the root user, 3 to 128 characters", &["server", "storage"]),
    ("CAIRN_ROOT_SECRET_KEY", "Secret key of the root user, 8 to 128 characters", &["server", "storage"]),
    ("CAIRN_CLUSTER_SECRET", "Secret shared by all nodes and gateways of a cluster", &["server", "storage", "gateway"]),
];

/// Returns the definition of the command line with its complete help.
pub fn build_command() -> Command {
    let command = CliArgs::command()
        .mut_subcommands(|command| with_help_sections(essentials::with_full_help_flag(command), "cairn"));
    let template = groups::help_template(&command);
    command.help_template(template)
}

/// Parses the arguments of this process. Exits after printing the help, the version or a usage error.
pub fn parse_arguments_or_exit() -> CliArgs {
    let mut command = build_command();
    let mut words = invocation::translate_minio_syntax(std::env::args_os().collect())
        .unwrap_or_else(|error| clap::Error::raw(ErrorKind::InvalidSubcommand, format!("{error}\n")).exit());
    let is_server = words.get(1).is_some_and(|word| word == "server");
    let matches = match command.try_get_matches_from_mut(&words) {
        Err(error) if is_server && error.kind() == ErrorKind::MissingRequiredArgument => {
            words.splice(2..2, invocation::minio_volumes().into_iter().map(Into::into));
            command.try_get_matches_from_mut(&words)
        }
        Err(error) => guesses::insert_alias_flag(&words, &error, |name| alias::load_by_name(name).is_ok())
            .and_then(|words| command.try_get_matches_from_mut(words).ok())
            .ok_or(error),
        parsed => parsed,
    };
    let matches = matches.unwrap_or_else(|error| print_help_or_error_and_exit(&words, &error));
    CliArgs::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit())
}

fn print_help_or_error_and_exit(words: &[OsString], error: &clap::Error) -> ! {
    let wants_full_help = words.contains(&format!("--{}", essentials::FULL_HELP_FLAG).into());
    let short_help = || essentials::render_short_help(&build_command(), words.get(1)?.to_str()?);
    match error.kind() {
        ErrorKind::DisplayHelp if !wants_full_help => {
            if let Some(text) = short_help() {
                outln!("{}", text.to_string().trim_end());
                shutdown::flush_and_exit(0)
            }
        }
        ErrorKind::InvalidSubcommand => {
            if let Some(replacement) = guesses::find_replacement(words) {
                clap::Error::raw(error.kind(), format!("there is no such command; use `{replacement}`\n")).exit()
            }
        }
        ErrorKind::ValueValidation | ErrorKind::InvalidValue => {
            if let Some(note) = line_ends::describe_variables_with_carriage_return() {
                errln!("{note}");
            }
        }
        _ => {}
    }
    error.exit()
}

/// Adds synonyms, variables and examples to `command` and its subcommands. `parent` is a path such as `cairn key`.
fn with_help_sections(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let command =
        guesses::with_subcommand_synonyms(command).mut_subcommands(|command| with_help_sections(command, &path));
    let styles = command.get_styles();
    let sections = [
        format_section(styles, "Environment", &variable_help_lines(&path)),
        format_section(styles, "Examples", &examples::for_command(&path)),
    ];
    let sections: Vec<_> = sections.into_iter().flatten().collect();
    if sections.is_empty() { command } else { command.after_help(sections.join("\n\n")) }
}

fn variable_help_lines(path: &str) -> Vec<String> {
    let role = path.trim_start_matches("cairn ");
    let role_variables = SECRET_VARIABLE_HELP.iter().filter(|(_, _, roles)| roles.contains(&role));
    role_variables.map(|(name, description, _)| format!("  {name:<21}  {description}")).collect()
}

/// Formats `lines` under a heading in clap's style, unless there are none.
fn format_section(styles: &Styles, heading: &str, lines: &[String]) -> Option<String> {
    let style = styles.get_header();
    (!lines.is_empty()).then(|| format!("{style}{heading}:{style:#}\n{}", lines.join("\n")))
}

#[cfg(test)]
mod reference_test;
#[cfg(test)]
#[path = "help_test.rs"]
mod tests;
