//! The client commands and their shared helpers.

pub mod alias;
pub mod buckets;
pub mod copy;
pub mod inspect;
pub mod mirror;
mod preview;
mod recovery;
mod remove;
pub mod rm;
pub mod share;
pub mod sync;
pub mod undo;

use anyhow::{Result, ensure};
use futures::future::LocalBoxFuture;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt};

use crate::error::{StoreErrorResponse, StoreUnreachable};
use crate::listing::{SelectionQuery, list_folder};
use crate::place::ClientPath;
use crate::session::ClientSession;
use crate::transfer::probe_is_same_bucket;

/// Maximum number of entries that a listing may run ahead of their processing. Reading ahead lets the progress bar
/// estimate the total.
const LISTING_READ_AHEAD: usize = 10_000;

/// Runs `work` on the items, `--parallel` at a time. Reports errors and continues, unless an error would affect all
/// items.
async fn run_parallel_reporting_errors<'a, T>(
    session: &ClientSession,
    mut items: LocalBoxStream<'_, Result<T>>,
    work: &dyn Fn(T) -> LocalBoxFuture<'a, Result<()>>,
) -> Result<()> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(LISTING_READ_AHEAD);
    let listing = async move {
        while let Some(item) = items.next().await {
            match item {
                // The receiver lives as long as this future does.
                Ok(item) => drop(sender.send(item).await),
                Err(error) => session.out.print_error_and_set_status(&error),
            }
        }
        Ok(())
    };
    let processing = async {
        let items = stream::poll_fn(|context| receiver.poll_recv(context));
        let mut results = items.map(work).buffer_unordered(session.parallelism());
        while let Some(result) = results.next().await {
            let Err(error) = result else { continue };
            let code = error.downcast_ref::<StoreErrorResponse>().map_or("", |response| &response.code);
            if error.is::<StoreUnreachable>() || ["NoSuchBucket", "InvalidAccessKeyId", "ExpiredToken"].contains(&code)
            {
                return Err(error);
            }
            session.out.print_error_and_set_status(&error);
        }
        Ok(())
    };
    tokio::try_join!(listing, processing).map(drop)
}

/// Returns whether two remote folders are the same, or one contains the other. False if either is local.
async fn probe_remote_folders_overlap(
    session: &ClientSession,
    source: &ClientPath,
    target: &ClientPath,
) -> Result<bool> {
    let (ClientPath::Remote(from), ClientPath::Remote(to)) = (source, target) else { return Ok(false) };
    if from.bucket != to.bucket || !(from.key.starts_with(&to.key) || to.key.starts_with(&from.key)) {
        return Ok(false);
    }
    if from.store.endpoint == to.store.endpoint {
        return Ok(true);
    }
    let first = list_folder(session, source, &SelectionQuery { recursive: true, ..SelectionQuery::default() })
        .try_next()
        .await?;
    let Some(first) = first.map(|first| first.to_object_in(from)) else { return Ok(false) };
    probe_is_same_bucket(&first, &Box::pin(first.head()).await?, to).await
}

/// Checks that the source folder and the target folder do not overlap.
///
/// # Errors
/// One folder contains the other: a copy would recurse into its own output, and a mirror would remove its source.
async fn check_no_overlap(session: &ClientSession, source: &ClientPath, target: &ClientPath) -> Result<()> {
    // The same folder at two URLs is usually a replica, so allow it. If both URLs lead to one store, copying is
    // harmless, and `mv` checks for that case itself.
    let remote_pair = source.as_remote().zip(target.as_remote());
    let is_replica =
        remote_pair.is_some_and(|(from, to)| from.key == to.key && from.store.endpoint != to.store.endpoint);
    let is_disjoint = is_replica || !probe_remote_folders_overlap(session, source, target).await?;
    ensure!(
        is_disjoint,
        "{source} and {target} overlap; choose a target that neither contains the source nor is inside it"
    );
    Ok(())
}
