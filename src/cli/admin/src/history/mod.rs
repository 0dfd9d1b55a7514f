//! `cairn snapshot`, `history`, `rewind` and `fork`: clients of the routes below `/_cairn/history`. Bucket owners can
//! run them with their own keys.

mod api;
mod arguments;
pub mod deleted_buckets;
mod diff;
mod fork;
mod length;
mod moment;
mod output;
mod purge;
mod restore;
mod selection;
mod snapshots;
mod target;
mod window;

use anyhow::Result;
use futures::future::BoxFuture;

pub use self::arguments::TimeTravelCommand;
use self::arguments::{ForkArgs, HistorySubcommand, SnapshotCommand};
use self::moment::MomentArgument;
pub use self::window::{DEFAULT_WINDOW_SETTING, set_default_window};

/// Runs one of the history commands.
///
/// # Errors
/// A request fails, the user does not confirm, or a restore or fork could not copy every key.
#[inline(never)]
pub fn run(command: TimeTravelCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(command))
}

async fn run_unboxed(mut command: TimeTravelCommand) -> Result<()> {
    resolve_bucket_aliases(&mut command)?;
    match command {
        TimeTravelCommand::Snapshot(SnapshotCommand::Create { bucket, name, at, endpoint }) => {
            snapshots::create(&endpoint, &bucket, name, at.as_ref()).await
        }
        TimeTravelCommand::Snapshot(SnapshotCommand::List { bucket, endpoint }) => {
            snapshots::list(&endpoint, &bucket).await
        }
        TimeTravelCommand::Snapshot(SnapshotCommand::Delete { bucket, names, consent, endpoint }) => {
            snapshots::delete(&endpoint, &bucket, &names, consent).await
        }
        TimeTravelCommand::Snapshot(SnapshotCommand::Diff { target, from, to, mut endpoint }) => {
            let target = target.select_alias_and_parse(&mut endpoint).await?;
            diff::run(&endpoint, &target, &from, &to).await
        }
        TimeTravelCommand::Snapshot(SnapshotCommand::Restore { target, name, options, mut endpoint }) => {
            let target = target.select_alias_and_parse(&mut endpoint).await?;
            restore::run(&endpoint, &target, &MomentArgument::Snapshot(name), options).await
        }
        TimeTravelCommand::Snapshot(SnapshotCommand::Schedule { bucket, name, every, keep, consent, endpoint }) => {
            snapshots::set_schedule(&endpoint, &bucket, &name, every, keep, consent).await
        }
        TimeTravelCommand::Snapshot(SnapshotCommand::Unschedule { bucket, name, endpoint }) => {
            snapshots::remove_schedule(&endpoint, &bucket, &name).await
        }
        TimeTravelCommand::History(HistorySubcommand::Show { bucket, endpoint }) => {
            window::show(&endpoint, &bucket).await
        }
        TimeTravelCommand::History(HistorySubcommand::Window { bucket, length, consent, endpoint }) => {
            window::set(&endpoint, &bucket, length, consent).await
        }
        TimeTravelCommand::History(HistorySubcommand::Purge { object, consent, mut endpoint }) => {
            let object = object.select_alias_and_parse(&mut endpoint).await?;
            purge::run(&endpoint, &object, consent).await
        }
        TimeTravelCommand::Rewind { target, to, options, mut endpoint } => {
            let target = target.select_alias_and_parse(&mut endpoint).await?;
            restore::run(&endpoint, &target, &to, options).await
        }
        TimeTravelCommand::Fork(arguments) => fork::run(arguments).await,
    }
}

/// Reduces the arguments that name a whole bucket to its name, and selects their alias.
fn resolve_bucket_aliases(command: &mut TimeTravelCommand) -> Result<()> {
    match command {
        TimeTravelCommand::Snapshot(
            SnapshotCommand::Create { bucket, endpoint, .. }
            | SnapshotCommand::List { bucket, endpoint }
            | SnapshotCommand::Delete { bucket, endpoint, .. }
            | SnapshotCommand::Schedule { bucket, endpoint, .. }
            | SnapshotCommand::Unschedule { bucket, endpoint, .. },
        )
        | TimeTravelCommand::History(
            HistorySubcommand::Show { bucket, endpoint } | HistorySubcommand::Window { bucket, endpoint, .. },
        ) => endpoint.select_alias_and_reduce_to_bucket(bucket),
        TimeTravelCommand::Fork(ForkArgs { source, name, endpoint, .. }) => std::iter::once(&mut source.bucket)
            .chain(name)
            .try_for_each(|bucket| endpoint.select_alias_and_reduce_to_bucket(bucket)),
        TimeTravelCommand::Snapshot(SnapshotCommand::Diff { .. } | SnapshotCommand::Restore { .. })
        | TimeTravelCommand::History(HistorySubcommand::Purge { .. })
        | TimeTravelCommand::Rewind { .. } => Ok(()),
    }
}
