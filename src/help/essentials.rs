//! The first screen of help for `server`, `storage` and `gateway`. `--help-all` shows their other settings.

use clap::{Arg, ArgAction, Command};

pub const FULL_HELP_FLAG: &str = "help-all";

const ROLES: [&str; 3] = ["server", "storage", "gateway"];

/// The flags with which a user starts a server or a cluster, each with a description that fits one line.
const ESSENTIAL_FLAGS: &[(&str, &str, &[&str])] = &[
    ("listen", "Address of the S3 endpoint [default: 127.0.0.1:9000]", &["server", "gateway"]),
    ("console-address", "Serve the console on this address, instead of on the S3 endpoint", &["server", "gateway"]),
    ("tls-self-signed", "Serve S3 over TLS with a self-signed certificate", &["server"]),
    ("bucket", "Create these buckets at startup", &["server"]),
    ("rpc", "Address for other nodes and gateways [default: 127.0.0.1:9001]", &["server", "storage"]),
    ("join", "The --rpc addresses of the cluster's nodes", &ROLES),
    ("bootstrap-expect", "Form a new cluster once this many nodes have started", &["server", "storage"]),
    ("redundancy", "`copies` (the default), or erasure coding such as 4+2", &["server", "storage"]),
    ("memory", "Memory to stay under [default: half of the RAM]", &ROLES),
    ("config", "TOML file of settings", &ROLES),
];

/// Adds `--help-all` to `command` if it is a role.
pub fn with_full_help_flag(command: Command) -> Command {
    if !ROLES.contains(&command.get_name()) {
        return command;
    }
    command.arg(Arg::new(FULL_HELP_FLAG).long(FULL_HELP_FLAG).action(ArgAction::HelpLong).help("Show every setting"))
}

/// Returns the short help of `role`, or `None` if that command is no role.
pub fn render_short_help(root: &Command, role: &str) -> Option<clap::builder::StyledStr> {
    let full = root.find_subcommand(role).filter(|_| ROLES.contains(&role))?;
    let mut short = Command::new("cairn").bin_name(format!("cairn {role}")).disable_help_flag(true);
    short = short.about(full.get_about()?.clone()).after_help(full.get_after_help()?.clone());
    short = short.args(full.get_positionals().map(|argument| argument.clone().long_help(None)));
    for (flag, description, _) in ESSENTIAL_FLAGS.iter().filter(|(_, _, roles)| roles.contains(&role)) {
        let argument = full.get_arguments().find(|argument| argument.get_long() == Some(flag))?;
        let value_name = argument.get_value_names().into_iter().flatten().filter(|name| **name != "BOOL");
        let plain = Arg::new(flag).long(flag).help(description).action(ArgAction::SetTrue);
        short = short.arg(value_name.fold(plain, |plain, name| plain.action(ArgAction::Set).value_name(name)));
    }
    let full_help = Arg::new(FULL_HELP_FLAG).long(FULL_HELP_FLAG).action(ArgAction::SetTrue);
    Some(short.arg(full_help.help("Show every setting, with its environment variable")).render_help())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_help_of_each_role_fits_a_screen() {
        let root = crate::help::build_command();
        for role in ROLES {
            let text = render_short_help(&root, role).unwrap().to_string();
            assert!(text.lines().count() <= 45, "{text}");
            for part in ["--join <ADDR,...>", "--help-all", "CAIRN_CLUSTER_SECRET", "Examples:"] {
                assert!(text.contains(part), "{role} lacks {part}");
            }
        }
        assert!(render_short_help(&root, "status").is_none());
    }
}
