//! The `cairn` binary: parses the command line, dispatches to the crates of the commands, and configures and starts
//! the server processes.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "they panic on a closed pipe; use `outln!` and `errln!`")]

mod arguments;
mod commands;
mod directories;
mod help;
mod image;
mod invocation;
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
use cairn_storage::types::Level;
use futures::TryFutureExt;
use futures::future::LocalBoxFuture;
// mimalloc replaces `malloc`, for Rust and RocksDB alike. Compared with the C library's, it cuts the CPU cost of a small
// read by a fifth to a third, with the same resident memory. A `#[global_allocator]` here would not be optimized.
use mimalloc as _;
use rustix::fs::Mode;
use tokio::runtime::Runtime;

use crate::arguments::{Arguments, Command, Server};
use crate::commands::{backup_command, config, disks, manual};
use crate::options::{LogFormat, Role, SettingArgs, Settings, fallback};
use crate::secrets::credentials;
use crate::startup::{descriptors, serve};

/// How long to wait at exit for blocked runtime threads.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of tasks that a busy runtime worker runs between polls for ready sockets. With tokio's default of 61, a small
/// request waits for milliseconds if each task moves a piece of a large body.
const TASKS_PER_POLL: u32 = 7;

fn main() {
    image::own_server::find();
    cairn_cli_common::alias::PROFILE_READER.get_or_init(|| cairn_cli_client::profile_keys);
    let status = run(help::parse_arguments()).unwrap_or_else(|error| {
        errln!("cairn: {}", format_error_chain(&error));
        1
    });
    shutdown::exit(status)
}

/// Runs the command and returns its exit status.
fn run(arguments: Arguments) -> Result<u8> {
    image::privileges::drop_for(&arguments.command)?;
    descriptors::raise_limit();
    // Some dependencies enable a second crypto provider, and rustls then does not pick a default.
    drop(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default());
    // Files are private to their owner, because the databases hold users' secrets. Downloads and man pages follow the
    // user's umask.
    if !matches!(arguments.command, Command::Client(_) | Command::Completions { .. } | Command::Man { .. }) {
        rustix::process::umask(Mode::RWXG | Mode::RWXO);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .event_interval(TASKS_PER_POLL)
        .max_blocking_threads(cairn_storage::max_blocking_threads(disk_count(&arguments.command)))
        .enable_all()
        .build()?;
    let ended = command(&runtime, arguments.command);
    // A thread that is blocked on a disk must not keep the process alive.
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    ended
}

/// Returns the number of disks that the command serves. The command itself reports an invalid pattern.
fn disk_count(command: &Command) -> usize {
    let patterns = match command {
        Command::Server(server) => &server.directories,
        Command::Storage(node) => &node.directories,
        Command::Restore(restore) => &restore.directories,
        _ => return 0,
    };
    directories::expand(patterns).map_or(0, |directories| directories.len())
}

fn command(runtime: &Runtime, command: Command) -> Result<u8> {
    let work = match command {
        Command::Server(server) if server.ephemeral => erase(ephemeral_server(server)),
        Command::Server(server) => {
            let directories = directories::expand(&server.directories)?;
            erase(serve::server(directories, start_server(server, Role::Server)?, false))
        }
        Command::Storage(node) => {
            let directories = directories::expand(&node.directories)?;
            erase(serve::storage(directories, start(node.settings, node.config, Role::Storage, &[])?))
        }
        Command::Gateway(gateway) => {
            erase(serve::gateway(start(gateway.settings, gateway.config, Role::Gateway, &[])?))
        }
        Command::Version => {
            outln!("cairn {} (cluster level {})", env!("CARGO_PKG_VERSION"), Level::NEWEST);
            return Ok(0);
        }
        Command::Apply(arguments) => erase(declare::apply(*arguments)),
        Command::Export(arguments) => erase(declare::export(*arguments)),
        Command::Fault(command) => erase(fault::run(command)),
        // Exit immediately, because a thread may be blocked on standard input.
        Command::Client(command) => shutdown::exit(cairn_cli_client::run(runtime, *command)),
        Command::Completions { shell } => shutdown::exit(manual::completions(shell)),
        Command::Man { directory } => shutdown::exit(manual::man_pages(&directory)),
        Command::Status { endpoint } => erase(async move { cluster::status(&endpoint).await }),
        Command::Node(member) => erase(cluster::member("nodes", member)),
        Command::Disk(member) => erase(cluster::member("disks", member)),
        Command::Explain { what: Some(args), .. } => erase(async move { check::explain_access(&args).await }),
        Command::Explain { what: None, object, endpoint } => {
            erase(async move { check::explain(&object.unwrap_or_default(), &endpoint).await })
        }
        Command::Fsck { verify, repair, endpoint } => {
            Box::pin(async move { Ok(check::fsck(verify, repair, &endpoint).await) })
        }
        Command::Trace(command) => erase(trace::run(command)),
        Command::Scrub(scrub) => erase(check::scrub(scrub)),
        Command::Gc(command) => erase(command.run()),
        Command::Replication(command) => erase(cairn_cli_admin::replication::replication(command)),
        Command::Upgrade(command) => erase(upgrade::run(command)),
        Command::Config(config) => erase(config::run(config)),
        Command::Bench(args) => erase(bench::run(args)),
        Command::Quota(quota) => erase(cluster::quota(quota)),
        Command::Bucket(bucket) => erase(storage_rules::run(bucket)),
        Command::Clock(clock) => erase(cluster::clock(clock)),
        Command::Health { url, alias, wait, connection } => {
            erase(image::health::run(url, alias, wait.into(), connection))
        }
        Command::User(user) => erase(identities::user(user)),
        Command::Group(group) => erase(identities::group(group)),
        Command::Policy(policy) => erase(identities::policy(policy)),
        Command::Key(key) => erase(identities::key(key)),
        Command::Grant(grant) => erase(grants::grant(grant)),
        Command::Revoke(revoke) => erase(grants::revoke(revoke)),
        Command::Grants(grants) => erase(grants::list(grants)),
        Command::Import(args) => erase(import::run(*args)),
        Command::History(command) => erase(history::run(*command)),
        Command::Backup(arguments) => erase(backup_command::run(*arguments)),
        Command::Restore(arguments) => erase(disks::restore(*arguments)),
        Command::RebuildIndex(rebuild) => return disks::rebuild_index(&rebuild.directory).map(|()| 0),
        Command::MoveMetadata(arguments) => return disks::move_metadata(&arguments).map(|()| 0),
        Command::Recover(recover) => {
            erase(disks::recover(directories::expand(&recover.directories)?, recover.yes, recover.accept_data_loss))
        }
    };
    runtime.block_on(work)
}

/// Gives every command's future one type, because `block_on` is compiled again for each type that it polls.
fn erase(work: impl Future<Output = Result<()>> + 'static) -> LocalBoxFuture<'static, Result<u8>> {
    Box::pin(work.map_ok(|()| 0))
}

/// Loads the settings of a server process and starts its log. `handled` names `MINIO_*` variables not to warn about.
fn start(arguments: SettingArgs, file: Option<PathBuf>, role: Role, handled: &[&str]) -> Result<Settings> {
    let (settings, fallbacks) = arguments.load(file.as_deref(), role)?;
    logging::start(settings.log_format)?;
    fallback::log(&fallbacks, credentials::ignored_minio_variables(), handled);
    Ok(settings)
}

/// Like [`start`], with the flags and variables that only `cairn server` has.
fn start_server(mut server: Server, role: Role) -> Result<Settings> {
    if server.json {
        server.settings.log_format = Some(LogFormat::Json);
    }
    let mut handled = if image::is_active() { credentials::DEPRECATED.to_vec() } else { Vec::new() };
    if server.directories == invocation::volumes() {
        handled.push(invocation::VOLUMES);
    }
    let mut settings = start(server.settings, server.config, role, &handled)?;
    settings.startup.quiet = server.quiet || server.json;
    settings.compatibility.invoked_as_minio = invocation::is_minio();
    Ok(settings)
}

/// Runs a server in a temporary directory, and removes the directory when the server stops or fails to start.
async fn ephemeral_server(server: Server) -> Result<()> {
    let settings = start_server(server, Role::EphemeralServer)?;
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
    let served = Box::pin(serve::server(vec![directory.path().to_owned()], settings, true)).await;
    served.and(directory.close().context("--ephemeral: failed to remove the temporary directory"))
}
