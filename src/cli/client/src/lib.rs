//! The S3 client, for any endpoint: `cairn ls`, `cp`, `sync` and related commands. `commands` decides what to do,
//! `transfer` moves one object, and only `s3` uses the SDK.

mod alias;
mod arguments;
mod checksum;
mod commands;
mod download;
mod encryption;
mod entry;
mod environment;
mod error;
mod filter;
mod limits;
mod listing;
mod local;
mod names;
mod output;
mod pipe;
mod place;
mod s3;
mod session;
mod transfer;
mod upload;
mod watch;

use anyhow::Result;
use cairn_cli_common::shutdown::ShutdownSignal;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::runtime::Runtime;

pub use self::arguments::ClientCommand;
use self::arguments::{AliasCommand, ClientOptions, WithClientOptions};
use self::commands::copy::CopyVerb;
use self::commands::{buckets, copy, inspect, mirror, rm, share, sync, undo};
use self::output::status;
pub use self::output::{ClientOutput, OutputMode};
pub use self::s3::load_profile_keys;
use self::session::ClientSession;

/// Runs a command, reports its errors, and returns the exit status.
pub fn run(runtime: &Runtime, command: ClientCommand) -> u8 {
    macro_rules! in_session {
        ($with:expr, $command:path $(, $more:expr)?) => {{
            let WithClientOptions { args, common } = $with;
            run_in_session(runtime, common, Box::new(move |session| $command(session, args $(, $more)?).boxed_local()))
        }};
    }
    match command {
        ClientCommand::Ls(with) => in_session!(with, inspect::run_ls),
        ClientCommand::Cp(with) => in_session!(with, copy::run, CopyVerb::Copy),
        ClientCommand::Mv(with) => in_session!(with, copy::run, CopyVerb::Move),
        ClientCommand::Put(with) => in_session!(with, copy::run, CopyVerb::Put),
        ClientCommand::Get(with) => in_session!(with, copy::run, CopyVerb::Get),
        ClientCommand::Cat(with) => in_session!(with, copy::run_cat),
        ClientCommand::Rm(with) => in_session!(with, rm::run),
        ClientCommand::Undo(with) => in_session!(with, undo::run),
        ClientCommand::Sync(with) => in_session!(with, sync::run),
        ClientCommand::Mirror(with) => in_session!(with, mirror::run),
        ClientCommand::Diff(with) => match in_session!(with, sync::run_diff) {
            // Use the exit statuses of diff(1).
            status::DIFFERENT => 1,
            status::FAILED => 2,
            other => other,
        },
        ClientCommand::Share(with) => in_session!(with, share::run),
        ClientCommand::Stat(with) => in_session!(with, inspect::run_stat),
        ClientCommand::Du(with) => in_session!(with, inspect::run_du),
        ClientCommand::Find(with) => in_session!(with, inspect::run_find),
        ClientCommand::Tree(with) => in_session!(with, inspect::run_tree),
        ClientCommand::Mb(with) => in_session!(with, buckets::run_mb),
        ClientCommand::Rb(with) => in_session!(with, buckets::run_rb),
        ClientCommand::Alias(alias) => {
            let json = matches!(alias, AliasCommand::List { json: true });
            let out = ClientOutput::new(OutputMode { json, ..OutputMode::default() });
            out.report_and_get_exit_status(commands::alias::run(&out, alias))
        }
    }
}

type SessionWork = Box<dyn for<'a> FnOnce(&'a ClientSession) -> LocalBoxFuture<'a, Result<()>>>;

/// Creates the command's [`ClientSession`] and runs `work` until it finishes, a signal arrives, or standard output is closed.
/// Returns the exit status.
fn run_in_session(runtime: &Runtime, options: ClientOptions, work: SessionWork) -> u8 {
    let mode = OutputMode { json: options.json, quiet: options.quiet, dry_run: options.dry_run };
    let out = std::rc::Rc::new(ClientOutput::new(mode));
    out.report_and_get_exit_status(runtime.block_on(async {
        let session = ClientSession::new(options, out.clone())?;
        let shutdown = ShutdownSignal::listen()?;
        out.spawn_blocked_stdout_watchdog(shutdown.clone());
        let result = tokio::select! {
            biased;
            () = shutdown.wait_until_requested() => {
                out.set_exit_status(status::INTERRUPTED);
                Ok(())
            }
            () = out.wait_until_stdout_closed() => Ok(()),
            result = work(&session) => result,
        };
        session.abort_uploads_and_warn_of_skips().await;
        result
    }))
}

#[cfg(test)]
#[path = "client_test.rs"]
mod tests;
