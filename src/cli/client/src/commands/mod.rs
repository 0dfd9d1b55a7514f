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

use crate::error::{ErrorResponse, Unreachable};
use crate::listing::{Query, list};
use crate::place::Place;
use crate::session::Session;
use crate::transfer::is_same_bucket;

/// Maximum number of entries that a listing may run ahead of their processing. Reading ahead lets the progress bar
/// estimate the total.
const READ_AHEAD: usize = 10_000;

/// Runs `work` on the items, `--parallel` at a time. Reports errors and continues, unless an error would affect all
/// items.
async fn each<'a, T>(
    session: &Session,
    mut items: LocalBoxStream<'_, Result<T>>,
    work: &dyn Fn(T) -> LocalBoxFuture<'a, Result<()>>,
) -> Result<()> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(READ_AHEAD);
    let listing = async move {
        while let Some(item) = items.next().await {
            match item {
                // The receiver lives as long as this future does.
                Ok(item) => drop(sender.send(item).await),
                Err(error) => session.out.fail(&error),
            }
        }
        Ok(())
    };
    let working = async {
        let items = stream::poll_fn(|context| receiver.poll_recv(context));
        let mut results = items.map(work).buffer_unordered(session.parallel());
        while let Some(result) = results.next().await {
            let Err(error) = result else { continue };
            let code = error.downcast_ref::<ErrorResponse>().map_or("", |refusal| &refusal.code);
            if error.is::<Unreachable>() || ["NoSuchBucket", "InvalidAccessKeyId", "ExpiredToken"].contains(&code) {
                return Err(error);
            }
            session.out.fail(&error);
        }
        Ok(())
    };
    tokio::try_join!(listing, working).map(drop)
}

/// Returns whether two remote folders are the same, or one contains the other. False if either is local.
async fn overlap(session: &Session, source: &Place, target: &Place) -> Result<bool> {
    let (Place::Remote(from), Place::Remote(to)) = (source, target) else { return Ok(false) };
    if from.bucket != to.bucket || !(from.key.starts_with(&to.key) || to.key.starts_with(&from.key)) {
        return Ok(false);
    }
    if from.store.endpoint == to.store.endpoint {
        return Ok(true);
    }
    let first = list(session, source, &Query { deep: true, ..Query::default() }).try_next().await?;
    let Some(first) = first.map(|first| first.object(from)) else { return Ok(false) };
    is_same_bucket(&first, &Box::pin(first.head()).await?, to).await
}

/// Checks that the source folder and the target folder do not overlap.
///
/// # Errors
/// One folder contains the other: a copy would recurse into its own output, and a mirror would remove its source.
async fn check_no_overlap(session: &Session, source: &Place, target: &Place) -> Result<()> {
    // The same folder at two URLs is usually a replica, so allow it. If both URLs lead to one store, copying is
    // harmless, and `mv` checks for that case itself.
    let both = source.remote().zip(target.remote());
    let replica = both.is_some_and(|(from, to)| from.key == to.key && from.store.endpoint != to.store.endpoint);
    let apart = replica || !overlap(session, source, target).await?;
    ensure!(apart, "{source} and {target} overlap; choose a target that neither contains the source nor is inside it");
    Ok(())
}
