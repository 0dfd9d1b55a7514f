//! `cairn undo`: restores removed or overwritten objects, from their versions or from the bucket's history.

mod history;
mod period;
mod versions;

use anyhow::{Context, Result, bail};

use self::period::UndoPeriod;
use self::versions::VersionedUndo;
use super::recovery::history_window;
use crate::arguments::UndoArgs;
use crate::error::NotFoundError;
use crate::session::ClientSession;

pub async fn run(session: &ClientSession, args: UndoArgs) -> Result<()> {
    let period = UndoPeriod::from_args(&args);
    Box::pin(undo_path(session, &args, period)).await?;
    let period_note = if period.is_bounded() { " within that time (--newer-than, --since)" } else { "" };
    session
        .out
        .report_if_no_results(&format!("no removal to undo at {}{period_note}; nothing was restored", args.path));
    Ok(())
}

async fn undo_path(session: &ClientSession, args: &UndoArgs, period: UndoPeriod) -> Result<()> {
    let object = session.resolve_remote(&args.path).await?;
    let versioning = object.fetch_versioning().await.with_context(|| {
        format!("{}: cannot read the bucket's versioning state (s3:GetBucketVersioning)", args.path)
    })?;
    // Other stores have no history, and the caller may lack the right to read it.
    let overview = object.fetch_history_overview().await;
    let has_history = overview
        .as_ref()
        .is_ok_and(|bucket_history| !history_window(bucket_history).is_zero() || !bucket_history.snapshots.is_empty());
    if versioning == "Enabled" {
        let versions = VersionedUndo { session, period, has_history };
        match Box::pin(versions.undo(&object, args.recursive)).await {
            // History may still hold an object whose versions were all removed.
            Err(error) if has_history && error.is::<NotFoundError>() => {}
            Ok(shape) if has_history => {
                return Box::pin(history::undelete_unversioned(session, &object, shape, args.recursive, period)).await;
            }
            result => return result.map(drop),
        }
    }
    if has_history {
        return Box::pin(history::undo(session, &object, args.recursive, period)).await;
    }
    let requirement = format!(
        "undo needs versioning, a history window or a snapshot, but the versioning state of bucket {} is {versioning}",
        object.bucket
    );
    match overview {
        Ok(_) => bail!("{requirement}, and it has no history"),
        Err(error) => bail!("{requirement}, and its history cannot be read: {error:#}"),
    }
}
