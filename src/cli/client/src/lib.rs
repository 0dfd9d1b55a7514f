//! The S3 client, for any endpoint: `cairn ls`, `cp`, `sync` and related commands. `commands` decides what to do,
//! `transfer` moves one object, and only `s3` uses the SDK.

mod alias;
mod checksum;
mod commands;
mod download;
mod encryption;
mod entry;
mod environment;
mod error;
mod filter;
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
use cairn_cli_client_arguments::{Alias, Common, WithCommon};
use cairn_cli_common::shutdown::Shutdown;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::runtime::Runtime;

use self::commands::copy::Verb;
use self::commands::{buckets, copy, inspect, mirror, rm, share, sync, undo};
pub use self::output::Output;
use self::output::status;
pub use self::s3::profile_keys;
use self::session::Session;
pub use cairn_cli_client_arguments::Command;

/// Runs a command, reports its errors, and returns the exit status.
pub fn run(runtime: &Runtime, command: Command) -> u8 {
    macro_rules! in_session {
        ($with:expr, $command:path $(, $more:expr)?) => {{
            let WithCommon { own, common } = $with;
            session(runtime, common, Box::new(move |session| $command(session, own $(, $more)?).boxed_local()))
        }};
    }
    match command {
        Command::Ls(with) => in_session!(with, inspect::ls),
        Command::Cp(with) => in_session!(with, copy::run, Verb::Copy),
        Command::Mv(with) => in_session!(with, copy::run, Verb::Move),
        Command::Put(with) => in_session!(with, copy::run, Verb::Put),
        Command::Get(with) => in_session!(with, copy::run, Verb::Get),
        Command::Cat(with) => in_session!(with, copy::cat),
        Command::Rm(with) => in_session!(with, rm::run),
        Command::Undo(with) => in_session!(with, undo::run),
        Command::Sync(with) => in_session!(with, sync::run),
        Command::Mirror(with) => in_session!(with, mirror::run),
        Command::Diff(with) => match in_session!(with, sync::diff) {
            // Use the exit statuses of diff(1).
            status::DIFFERENT => 1,
            status::FAILED => 2,
            other => other,
        },
        Command::Share(with) => in_session!(with, share::run),
        Command::Stat(with) => in_session!(with, inspect::stat),
        Command::Du(with) => in_session!(with, inspect::du),
        Command::Find(with) => in_session!(with, inspect::find),
        Command::Tree(with) => in_session!(with, inspect::tree),
        Command::Mb(with) => in_session!(with, buckets::mb),
        Command::Rb(with) => in_session!(with, buckets::rb),
        Command::Alias(alias) => {
            let out = Output::new(matches!(alias, Alias::List { json: true }), false, false);
            out.end(commands::alias::run(&out, alias))
        }
    }
}

type Work = Box<dyn for<'a> FnOnce(&'a Session) -> LocalBoxFuture<'a, Result<()>>>;

/// Creates the command's [`Session`] and runs `work` until it finishes, a signal arrives, or standard output is closed.
/// Returns the exit status.
fn session(runtime: &Runtime, common: Common, work: Work) -> u8 {
    let out = std::rc::Rc::new(Output::new(common.json, common.quiet, common.dry_run));
    out.end(runtime.block_on(async {
        let (session, shutdown) = (Session::new(common, out.clone())?, Shutdown::listen()?);
        out.exit_if_blocked_at(shutdown.clone());
        let result = tokio::select! {
            biased;
            () = shutdown.requested() => {
                out.set_status(status::INTERRUPTED);
                Ok(())
            }
            () = out.closed() => Ok(()),
            result = work(&session) => result,
        };
        session.close().await;
        result
    }))
}

#[cfg(test)]
#[path = "client_test.rs"]
mod tests;
