//! `cairn undo`: restores removed or overwritten objects, from their versions or from the bucket's history.

mod history;
mod period;
mod versions;

use anyhow::{Context, Result, bail};
use cairn_cli_client_arguments::Undo;

use self::period::Period;
use self::versions::Versions;
use super::recovery::window;
use crate::error::Missing;
use crate::session::Session;

pub async fn run(session: &Session, args: Undo) -> Result<()> {
    let period = Period::of(&args);
    Box::pin(undo(session, &args, period)).await?;
    let within = if period.is_bounded() { " within that time (--newer-than, --since)" } else { "" };
    session.out.report_if_no_results(&format!("no removal to undo at {}{within}; nothing was restored", args.path));
    Ok(())
}

async fn undo(session: &Session, args: &Undo, period: Period) -> Result<()> {
    let object = session.remote(&args.path).await?;
    let versioning = object.versioning().await.context(args.path.clone())?;
    // Other stores have no history, and the caller may lack the right to read it.
    let overview = object.history().await;
    let has_history = overview.as_ref().is_ok_and(|found| !window(found).is_zero() || !found.snapshots.is_empty());
    if versioning == "Enabled" {
        let versions = Versions { session, period, has_history };
        match Box::pin(versions.undo(&object, args.recursive)).await {
            // History may still hold an object whose versions were all removed.
            Err(error) if has_history && error.is::<Missing>() => {}
            Ok(shape) if has_history => {
                return Box::pin(history::undelete_unversioned(session, &object, shape, args.recursive, period)).await;
            }
            result => return result.map(drop),
        }
    }
    if has_history {
        return Box::pin(history::undo(session, &object, args.recursive, period)).await;
    }
    let needs = format!(
        "undo needs versioning, a history window or a snapshot, but the versioning state of bucket {} is {versioning}",
        object.bucket
    );
    match overview {
        Ok(_) => bail!("{needs}, and it has no history"),
        Err(error) => bail!("{needs}, and its history cannot be read: {error:#}"),
    }
}
