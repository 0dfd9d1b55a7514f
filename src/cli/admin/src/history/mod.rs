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

pub use self::arguments::Command;
use self::arguments::{Fork, History, Snapshot};
use self::moment::Moment;
pub use self::window::{DEFAULT_WINDOW, set_default_window};

/// Runs one of the history commands.
///
/// # Errors
/// A request fails, the user does not confirm, or a restore or fork could not copy every key.
#[inline(never)]
pub fn run(command: Command) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(command))
}

async fn run_unboxed(mut command: Command) -> Result<()> {
    locate_buckets(&mut command)?;
    match command {
        Command::Snapshot(Snapshot::Create { bucket, name, at, endpoint }) => {
            snapshots::create(&endpoint, &bucket, name, at.as_ref()).await
        }
        Command::Snapshot(Snapshot::List { bucket, endpoint }) => snapshots::list(&endpoint, &bucket).await,
        Command::Snapshot(Snapshot::Delete { bucket, names, consent, endpoint }) => {
            snapshots::delete(&endpoint, &bucket, &names, consent).await
        }
        Command::Snapshot(Snapshot::Diff { target, from, to, mut endpoint }) => {
            let target = target.locate(&mut endpoint).await?;
            diff::run(&endpoint, &target, &from, &to).await
        }
        Command::Snapshot(Snapshot::Restore { target, name, options, mut endpoint }) => {
            let target = target.locate(&mut endpoint).await?;
            restore::run(&endpoint, &target, &Moment::Snapshot(name), options).await
        }
        Command::Snapshot(Snapshot::Schedule { bucket, name, every, keep, consent, endpoint }) => {
            snapshots::schedule(&endpoint, &bucket, &name, every, keep, consent).await
        }
        Command::Snapshot(Snapshot::Unschedule { bucket, name, endpoint }) => {
            snapshots::unschedule(&endpoint, &bucket, &name).await
        }
        Command::History(History::Show { bucket, endpoint }) => window::show(&endpoint, &bucket).await,
        Command::History(History::Window { bucket, length, consent, endpoint }) => {
            window::set(&endpoint, &bucket, length, consent).await
        }
        Command::History(History::Purge { object, consent, mut endpoint }) => {
            let object = object.locate(&mut endpoint).await?;
            purge::run(&endpoint, &object, consent).await
        }
        Command::Rewind { target, to, options, mut endpoint } => {
            let target = target.locate(&mut endpoint).await?;
            restore::run(&endpoint, &target, &to, options).await
        }
        Command::Fork(arguments) => fork::run(arguments).await,
    }
}

/// Reduces the arguments that name a whole bucket to its name, and selects their alias.
fn locate_buckets(command: &mut Command) -> Result<()> {
    match command {
        Command::Snapshot(
            Snapshot::Create { bucket, endpoint, .. }
            | Snapshot::List { bucket, endpoint }
            | Snapshot::Delete { bucket, endpoint, .. }
            | Snapshot::Schedule { bucket, endpoint, .. }
            | Snapshot::Unschedule { bucket, endpoint, .. },
        )
        | Command::History(History::Show { bucket, endpoint } | History::Window { bucket, endpoint, .. }) => {
            endpoint.locate_bucket(bucket)
        }
        Command::Fork(Fork { source, name, endpoint, .. }) => {
            std::iter::once(&mut source.bucket).chain(name).try_for_each(|bucket| endpoint.locate_bucket(bucket))
        }
        Command::Snapshot(Snapshot::Diff { .. } | Snapshot::Restore { .. })
        | Command::History(History::Purge { .. })
        | Command::Rewind { .. } => Ok(()),
    }
}
