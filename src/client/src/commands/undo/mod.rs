//! `cairn undo`: restores removed or overwritten objects, from their versions or from the bucket's history.

mod history;
mod period;
mod versions;

use anyhow::{Context, Result, bail};
use cairn_cli_client_arguments::Undo;
use cairn_gateway_admin_types::history::Overview;

use self::period::Period;
use super::recovery::window;
use crate::error::Missing;
use crate::session::Session;

pub async fn run(session: &Session, args: Undo) -> Result<()> {
    let object = session.remote(&args.path).await?;
    let versioning = object.versioning().await.context(args.path.clone())?;
    let period = Period::of(&args);
    let mut missing = None;
    if versioning == "Enabled" {
        match Box::pin(versions::undo(session, &object, args.recursive, period)).await {
            // History may still hold an object whose versions were all removed.
            Err(error) if error.is::<Missing>() => missing = Some(error),
            Ok(()) if args.recursive && !session.options.dry_run && !session.out.has_failed() => {
                Box::pin(history::warn_of_rest(session, &object, period)).await;
                return Ok(());
            }
            result => return result,
        }
    }
    let needs = format!(
        "undo needs versioning, a history window or a snapshot, but the versioning state of bucket {} is {versioning}",
        object.bucket
    );
    let has_history = |overview: &Overview| !window(overview).is_zero() || !overview.snapshots.is_empty();
    match (object.history().await, missing) {
        (Ok(overview), _) if has_history(&overview) => {
            Box::pin(history::undo(session, &object, args.recursive, period)).await
        }
        (_, Some(missing)) => Err(missing),
        (Ok(_), None) => bail!("{needs}, and it has no history"),
        (Err(error), None) => bail!("{needs}, and its history cannot be read: {error:#}"),
    }
}
