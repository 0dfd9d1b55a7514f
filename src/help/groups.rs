//! The grouped list of commands in `cairn --help`. Clap has headings for flags, but not for subcommands.

use clap::Command;

use super::format_section;

/// Headings and their commands, in display order. `test_cli_coverage.py` recognizes a heading by its last word.
pub(super) const COMMAND_GROUPS: &[(&str, &[&str])] = &[
    ("Server commands", &["server", "storage", "gateway"]),
    ("Bucket and object commands", &["ls", "tree", "find", "stat", "du", "mb", "rb", "bucket", "rm", "undo", "share"]),
    ("Transfer commands", &["cp", "mv", "put", "get", "cat", "sync", "mirror", "diff", "import"]),
    ("History and backup commands", &["snapshot", "history", "rewind", "fork", "backup", "replication", "restore"]),
    ("Access commands", &["user", "group", "policy", "key", "grant", "revoke", "grants", "quota"]),
    ("Provisioning and testing commands", &["apply", "export", "fault"]),
    ("Cluster commands", &["status", "health", "node", "disk", "metadata-group", "config", "upgrade", "gc", "clock"]),
    (
        "Diagnostic and repair commands",
        &["trace", "explain", "fsck", "scrub", "bench", "rebuild-index", "move-metadata", "recover"],
    ),
    ("Other commands", &["alias", "completions", "man", "version", "help"]),
];

/// Returns clap's default help template, with the commands of `root` listed by group.
pub(super) fn help_template(root: &Command) -> String {
    // Clap adds its `help` command only when it parses.
    let help = Command::new("help").about("Print this message or the help of the given subcommand(s)");
    let commands: Vec<_> = root.get_subcommands().chain([&help]).filter(|command| !command.is_hide_set()).collect();
    let width = commands.iter().map(|command| command.get_name().len()).max().unwrap_or_default();
    let styles = root.get_styles();
    let literal = styles.get_literal();
    let row = |name: &str| {
        let about = commands.iter().find(|command| command.get_name() == name)?.get_about()?;
        Some(format!("  {literal}{name:<width$}{literal:#}  {about}"))
    };
    let groups = COMMAND_GROUPS.iter().filter_map(|(heading, names)| {
        let rows: Vec<_> = names.iter().copied().filter_map(&row).collect();
        format_section(styles, heading, &rows)
    });
    let sections: Vec<_> = groups.chain(format_section(styles, "Options", &["{options}".to_owned()])).collect();
    format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}", sections.join("\n\n"))
}
