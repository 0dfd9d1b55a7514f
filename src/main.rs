//! The `cairn` binary: parses the command line, dispatches to the crates of the commands, and configures and starts
//! the server processes.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "they panic on a closed pipe; use `outln!` and `errln!`")]

mod arguments;
mod build_kind;
mod commands;
mod directories;
mod help;
mod image;
mod invocation;
mod line_ends;
mod logging;
mod memory;
#[cfg(target_env = "gnu")]
mod older_glibc;
mod options;
mod secrets;
mod startup;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_cli_admin::{check, cluster, declare, fault, grants, history, identities, storage_rules, trace, upgrade};
use cairn_cli_common::error::format_error_chain;
use cairn_cli_common::{errln, outln, shutdown};
use cairn_cli_tools::{bench, import};
use cairn_storage::types::ClusterLevel;
use futures::TryFutureExt;
use futures::future::LocalBoxFuture;
// mimalloc replaces `malloc`, for Rust and RocksDB alike. Compared with the C library's, it cuts the CPU cost of a small
// read by a fifth to a third, with the same resident memory. A `#[global_allocator]` here would not be optimized.
use mimalloc as _;
use rustix::fs::Mode;
use tokio::runtime::Runtime;

use crate::arguments::{CliArgs, CliCommand, ServerArgs};
use crate::commands::{backup_command, config, disks, manual};
use crate::options::{LogFormat, ProcessKind, ProcessSettings, SettingArgs, fallback};
use crate::secrets::credentials;
use crate::startup::{descriptors, serve};

/// How long to wait at exit for blocked runtime threads.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of tasks that a busy runtime worker runs between polls for ready sockets. With tokio's default of 61, a small
/// request waits for milliseconds if each task moves a piece of a large body.
const TASKS_PER_POLL: u32 = 7;

fn main() {
    image::own_server::discover_and_set_container_server();
    cairn_cli_common::alias::PROFILE_READER.get_or_init(|| cairn_cli_client::load_profile_keys);
    let status = run(help::parse_arguments_or_exit()).unwrap_or_else(|error| {
        errln!("cairn: {}", format_error_chain(&error));
        if let Some(note) = line_ends::describe_variables_with_carriage_return() {
            errln!("{note}");
        }
        1
    });
    shutdown::flush_and_exit(status)
}

/// Runs the command and returns its exit status.
fn run(arguments: CliArgs) -> Result<u8> {
    image::privileges::reexec_as_data_owner_if_in_image(&arguments.command)?;
    descriptors::raise_limit();
    // Some dependencies enable a second crypto provider, and rustls then does not pick a default.
    drop(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default());
    // Files are private to their owner, because the databases hold users' secrets. Downloads and man pages follow the
    // user's umask.
    if !matches!(arguments.command, CliCommand::Client(_) | CliCommand::Completions { .. } | CliCommand::Man { .. }) {
        rustix::process::umask(Mode::RWXG | Mode::RWXO);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .event_interval(TASKS_PER_POLL)
        .max_blocking_threads(cairn_storage::max_blocking_threads(disk_count(&arguments.command)))
        .enable_all()
        .build()?;
    let result = run_command(&runtime, arguments.command);
    // A thread that is blocked on a disk must not keep the process alive.
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    result
}

/// Returns the number of disks that the command serves. The command itself reports an invalid pattern.
fn disk_count(command: &CliCommand) -> usize {
    let patterns = match command {
        CliCommand::Server(server) => &server.directories,
        CliCommand::Storage(node) => &node.directories,
        CliCommand::Restore(restore) => &restore.directories,
        _ => return 0,
    };
    directories::expand_ranges(patterns).map_or(0, |directories| directories.len())
}

fn run_command(runtime: &Runtime, command: CliCommand) -> Result<u8> {
    let work = match command {
        CliCommand::Server(server) if server.ephemeral => box_command(run_ephemeral_server(server)),
        CliCommand::Server(server) => {
            let directories = directories::find_data_directories(&server.directories)?;
            box_command(serve::run_server(
                directories,
                load_server_settings_and_start_log(server, ProcessKind::Server)?,
                false,
            ))
        }
        CliCommand::Storage(node) => {
            let directories = directories::find_data_directories(&node.directories)?;
            box_command(serve::run_storage_node(
                directories,
                load_settings_and_start_logging(node.settings, node.config, ProcessKind::Storage, &[])?,
            ))
        }
        CliCommand::Gateway(gateway) => box_command(serve::run_gateway(load_settings_and_start_logging(
            gateway.settings,
            gateway.config,
            ProcessKind::Gateway,
            &[],
        )?)),
        CliCommand::Version => {
            outln!("cairn {} (cluster level {})", env!("CARGO_PKG_VERSION"), ClusterLevel::NEWEST);
            if let Some(notice) = build_kind::quick_build_notice() {
                outln!("{notice}");
            }
            return Ok(0);
        }
        CliCommand::Apply(arguments) => box_command(declare::run_apply(*arguments)),
        CliCommand::Export(arguments) => box_command(declare::run_export(*arguments)),
        CliCommand::Fault(command) => box_command(fault::run(command)),
        // Exit immediately, because a thread may be blocked on standard input.
        CliCommand::Client(command) => shutdown::flush_and_exit(cairn_cli_client::run(runtime, *command)),
        CliCommand::Completions { shell } => shutdown::flush_and_exit(manual::print_completions(shell)),
        CliCommand::Man { directory } => shutdown::flush_and_exit(manual::write_man_pages(&directory)),
        CliCommand::Status { endpoint } => box_command(async move { cluster::show_status(&endpoint).await }),
        CliCommand::Node(member) => box_command(cluster::run_member_command("nodes", member)),
        CliCommand::Disk(member) => box_command(cluster::run_member_command("disks", member)),
        CliCommand::MetadataGroup(command) => {
            box_command(cairn_cli_admin::metadata_groups::run_metadata_group_command(command))
        }
        CliCommand::Explain { subcommand: Some(args), .. } => {
            box_command(async move { check::explain_access(&args).await })
        }
        CliCommand::Explain { subcommand: None, object, endpoint } => {
            box_command(async move { check::explain_object(&object.unwrap_or_default(), &endpoint).await })
        }
        CliCommand::Fsck { verify, repair, endpoint } => {
            Box::pin(async move { Ok(check::run_fsck(verify, repair, &endpoint).await) })
        }
        CliCommand::Trace(command) => box_command(trace::run(command)),
        CliCommand::Scrub(scrub) => box_command(check::run_scrub(scrub)),
        CliCommand::Gc(command) => box_command(command.run()),
        CliCommand::Replication(command) => box_command(cairn_cli_admin::replication::run(command)),
        CliCommand::Upgrade(command) => box_command(upgrade::run(command)),
        CliCommand::Config(config) => box_command(config::run(config)),
        CliCommand::Bench(args) => box_command(bench::run(args)),
        CliCommand::Quota(quota) => box_command(cluster::run_quota(quota)),
        CliCommand::Bucket(bucket) => box_command(storage_rules::run(bucket)),
        CliCommand::Clock(clock) => box_command(cluster::run_clock(clock)),
        CliCommand::Health { url, alias, wait, connection } => {
            box_command(image::health::run(url, alias, wait.into(), connection))
        }
        CliCommand::User(user) => box_command(identities::run_user_command(user)),
        CliCommand::Group(group) => box_command(identities::run_group_command(group)),
        CliCommand::Policy(policy) => box_command(identities::run_policy_command(policy)),
        CliCommand::Key(key) => box_command(identities::run_key_command(key)),
        CliCommand::Grant(grant) => box_command(grants::run_grant(grant)),
        CliCommand::Revoke(revoke) => box_command(grants::run_revoke(revoke)),
        CliCommand::Grants(grants) => box_command(grants::list(grants)),
        CliCommand::Import(args) => box_command(import::run(*args)),
        CliCommand::History(command) => box_command(history::run(*command)),
        CliCommand::Backup(arguments) => box_command(backup_command::run(*arguments)),
        CliCommand::Restore(arguments) => box_command(disks::run_restore(*arguments)),
        CliCommand::RebuildIndex(rebuild) => return disks::rebuild_index(&rebuild.directory).map(|()| 0),
        CliCommand::MoveMetadata(arguments) => return disks::move_metadata(&arguments).map(|()| 0),
        CliCommand::Recover(recover) => box_command(disks::recover(
            directories::find_data_directories(&recover.directories)?,
            recover.yes,
            recover.accept_data_loss,
        )),
    };
    runtime.block_on(work)
}

/// Gives every command's future one type, because `block_on` is compiled again for each type that it polls.
fn box_command(work: impl Future<Output = Result<()>> + 'static) -> LocalBoxFuture<'static, Result<u8>> {
    Box::pin(work.map_ok(|()| 0))
}

/// Loads the settings of a server process and starts its log. `handled_variables` names `MINIO_*` variables not to warn about.
fn load_settings_and_start_logging(
    arguments: SettingArgs,
    file: Option<PathBuf>,
    role: ProcessKind,
    handled_variables: &[&str],
) -> Result<ProcessSettings> {
    let (settings, fallbacks) = arguments.load(file.as_deref(), role)?;
    logging::start(settings.log_format)?;
    fallback::log_minio_variables(&fallbacks, credentials::ignored_minio_variables(), handled_variables);
    Ok(settings)
}

/// Like [`start`], with the flags and variables that only `cairn server` has.
fn load_server_settings_and_start_log(mut server: ServerArgs, role: ProcessKind) -> Result<ProcessSettings> {
    if server.json {
        server.settings.log_format = Some(LogFormat::Json);
    }
    let mut handled_variables =
        if image::runs_in_image() { credentials::DEPRECATED_MINIO_VARIABLES.to_vec() } else { Vec::new() };
    if server.directories == invocation::minio_volumes() {
        handled_variables.push(invocation::VOLUMES_VARIABLE);
    }
    let mut settings = load_settings_and_start_logging(server.settings, server.config, role, &handled_variables)?;
    settings.startup.quiet = server.quiet || server.json;
    settings.compatibility.replaces_minio = invocation::is_invoked_as_minio();
    Ok(settings)
}

/// Runs a server in a temporary directory, and removes the directory when the server stops or fails to start.
async fn run_ephemeral_server(server: ServerArgs) -> Result<()> {
    let settings = load_server_settings_and_start_log(server, ProcessKind::EphemeralServer)?;
    ensure!(
        settings.join.is_empty(),
        "--ephemeral cannot be combined with join: the cluster would lose a disk at exit"
    );
    ensure!(
        settings.metadata_directories.is_empty(),
        "--ephemeral cannot be combined with metadata_dir: the metadata would remain after the exit"
    );
    let directory = tempfile::Builder::new().prefix("cairn-").tempdir();
    let directory = directory.context("--ephemeral: cannot create a temporary directory; set TMPDIR")?;
    let result = Box::pin(serve::run_server(vec![directory.path().to_owned()], settings, true)).await;
    result.and(directory.close().context("--ephemeral: failed to remove the temporary directory"))
}
