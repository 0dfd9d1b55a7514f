//! The `cairn` binary: parses the command line, dispatches to the crates of the commands, and configures and starts
//! the server processes.

mod arguments;
mod banner;
mod config;
mod credentials;
mod directories;
mod disks;
mod events;
mod help;
mod kms;
mod listeners;
mod logging;
mod manual;
mod master_key;
mod metrics;
mod options;
mod provision;
mod readiness;
mod ready_file;
mod self_signed;
mod serve;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_cli_admin::{check, cluster, fault, gc, grants, history, identities, storage_rules, upgrade};
use cairn_cli_common::error::format_error_chain;
use cairn_cli_common::{endpoint, shutdown};
use cairn_cli_tools::{bench, declare, import};
use cairn_storage::types::Level;
use rustix::fs::Mode;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::runtime::Runtime;

use crate::arguments::{Arguments, Command, Server};
use crate::options::{Role, SettingArgs, Settings, fallback};

/// The global allocator. Compared with the C library's, mimalloc cuts the CPU cost of a small read by a fifth to a
/// third, with the same resident memory. RocksDB uses it too, through the `override` feature.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long to wait at exit for blocked runtime threads.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of tasks that a busy runtime worker runs between polls for ready sockets. With tokio's default of 61, a small
/// request waits for milliseconds if each task moves a piece of a large body.
const TASKS_PER_POLL: u32 = 7;

fn main() {
    let status = run(help::parse_arguments()).unwrap_or_else(|error| {
        eprintln!("cairn: {}", format_error_chain(&error));
        1
    });
    shutdown::exit(status)
}

/// Raises the open file limit to its maximum. Each connection, segment and index table uses a file descriptor.
fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "failed to raise the open file limit");
    }
}

/// Runs the command and returns its exit status.
fn run(arguments: Arguments) -> Result<u8> {
    raise_file_limit();
    // Some dependencies enable a second crypto provider, and rustls then does not pick a default.
    drop(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default());
    // Files are private to their owner, because the databases hold users' secrets. Downloads and man pages follow the
    // user's umask.
    if !matches!(arguments.command, Command::Client(_) | Command::Completions { .. } | Command::Man { .. }) {
        rustix::process::umask(Mode::RWXG | Mode::RWXO);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().event_interval(TASKS_PER_POLL).enable_all().build()?;
    let ended = command(&runtime, arguments.command);
    // A thread that is blocked on a disk must not keep the process alive.
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    ended
}

fn command(runtime: &Runtime, command: Command) -> Result<u8> {
    match command {
        Command::Server(server) if server.ephemeral => ephemeral_server(runtime, server),
        Command::Server(server) => {
            let directories = directories::expand(&server.directories)?;
            runtime.block_on(serve::server(directories, start(server.settings, server.config, Role::Server)?, false))
        }
        Command::Storage(node) => {
            let directories = directories::expand(&node.directories)?;
            runtime.block_on(serve::storage(directories, start(node.settings, node.config, Role::Storage)?))
        }
        Command::Gateway(gateway) => {
            runtime.block_on(serve::gateway(start(gateway.settings, gateway.config, Role::Gateway)?))
        }
        Command::Version => {
            println!("cairn {} (cluster level {})", env!("CARGO_PKG_VERSION"), Level::NEWEST);
            Ok(())
        }
        Command::Apply(arguments) => runtime.block_on(declare::apply(*arguments)),
        Command::Export(arguments) => runtime.block_on(declare::export(*arguments)),
        Command::Fault(command) => runtime.block_on(fault::run(command)),
        // Exit immediately, because a thread may be blocked on standard input.
        Command::Client(command) => shutdown::exit(cairn_cli_client::run(runtime, *command)),
        Command::Completions { shell } => shutdown::exit(manual::completions(shell)),
        Command::Man { directory } => shutdown::exit(manual::man_pages(&directory)),
        Command::Status { endpoint } => runtime.block_on(cluster::status(&endpoint)),
        Command::Node(member) => runtime.block_on(cluster::member("nodes", member)),
        Command::Disk(member) => runtime.block_on(cluster::member("disks", member)),
        Command::Explain { what: Some(args), .. } => runtime.block_on(check::explain_access(&args)),
        Command::Explain { what: None, object, endpoint } => {
            runtime.block_on(check::explain(&object.unwrap_or_default(), &endpoint))
        }
        Command::Fsck { verify, repair, endpoint } => {
            return Ok(runtime.block_on(check::fsck(verify, repair, &endpoint)));
        }
        Command::Scrub(scrub) => runtime.block_on(check::scrub(scrub)),
        Command::Gc(command) => runtime.block_on(gc::gc(command)),
        Command::Upgrade(command) => runtime.block_on(upgrade::run(command)),
        Command::Config(config) => runtime.block_on(config::run(config)),
        Command::Bench(args) => runtime.block_on(bench::run(args)),
        Command::Quota(quota) => runtime.block_on(cluster::quota(quota)),
        Command::Bucket(bucket) => runtime.block_on(storage_rules::run(bucket)),
        Command::Clock(clock) => runtime.block_on(cluster::clock(clock)),
        Command::Health { url, connection } => runtime.block_on(endpoint::health(&url, &connection)),
        Command::User(user) => runtime.block_on(identities::user(user)),
        Command::Group(group) => runtime.block_on(identities::group(group)),
        Command::Policy(policy) => runtime.block_on(identities::policy(policy)),
        Command::Key(key) => runtime.block_on(identities::key(key)),
        Command::Grant(grant) => runtime.block_on(grants::grant(grant)),
        Command::Revoke(revoke) => runtime.block_on(grants::revoke(revoke)),
        Command::Grants(grants) => runtime.block_on(grants::list(grants)),
        Command::Import(args) => runtime.block_on(import::run(*args)),
        Command::History(command) => runtime.block_on(history::run(*command)),
        Command::Backup(arguments) => runtime.block_on(cairn_cli_backup::run(*arguments)),
        Command::Restore(arguments) => runtime.block_on(Box::pin(disks::restore(*arguments))),
        Command::RebuildIndex(rebuild) => disks::rebuild_index(&rebuild.directory),
        Command::Recover(recover) => {
            runtime.block_on(disks::recover(directories::expand(&recover.directories)?, recover.yes))
        }
    }?;
    Ok(0)
}

/// Loads the settings of a server process and starts its log.
fn start(arguments: SettingArgs, file: Option<PathBuf>, role: Role) -> Result<Settings> {
    let (settings, fallbacks) = arguments.load(file.as_deref(), role)?;
    logging::start(settings.log_format);
    fallback::log(&fallbacks, credentials::ignored_minio_variables());
    Ok(settings)
}

/// Runs a server in a temporary directory, and removes the directory when the server stops or fails to start.
fn ephemeral_server(runtime: &Runtime, server: Server) -> Result<()> {
    let settings = start(server.settings, server.config, Role::EphemeralServer)?;
    ensure!(
        settings.join.is_empty(),
        "--ephemeral cannot be combined with join: the cluster would lose a disk at exit"
    );
    let directory = tempfile::Builder::new().prefix("cairn-").tempdir();
    let directory = directory.context("--ephemeral: cannot create a temporary directory; set TMPDIR")?;
    let served = runtime.block_on(serve::server(vec![directory.path().to_owned()], settings, true));
    served.and(directory.close().context("--ephemeral: failed to remove the temporary directory"))
}
