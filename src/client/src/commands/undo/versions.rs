//! Undo in a versioned bucket. It destroys no data: it removes delete markers, or copies the previous version on top
//! of the current one.

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, future};
use serde_json::json;

use super::period::Period;
use crate::commands::remove::{Guard, remove_all};
use crate::entry::Kind;
use crate::listing::{Entries, Query, Selection, Shape, select};
use crate::place::Place;
use crate::s3::{Condition, Listed, Object};
use crate::session::Session;
use crate::upload::Upload;

pub async fn undo(session: &Session, object: &Object, recursive: bool, period: Period) -> Result<()> {
    let query = Query { deep: recursive, listed: Listed::Versions, ..Query::default() };
    let Selection { folder, shape, mut entries } = select(session, &Place::Remote(object.clone()), &query).await?;
    let folder = object.with_key(folder.path());
    if shape == Shape::One
        && !recursive
        && let Some(current) = entries.try_next().await?
    {
        period.check(object, Some(current.modified))?;
        if let Some(etag) = current.etag {
            return Box::pin(restore(session, &folder, object, etag, entries))
                .await
                .with_context(|| object.to_string());
        }
        entries = futures::stream::iter([Ok(current)]).boxed_local();
    }
    let markers = entries.try_filter(|entry| {
        future::ready(entry.latest && entry.kind == Kind::DeleteMarker && period.contains(Some(entry.modified)))
    });
    remove_all(session, &folder, markers.boxed_local(), Guard::None, "undelete").await
}

async fn restore(
    session: &Session,
    folder: &Object,
    target: &Object,
    etag: String,
    earlier: Entries<'_>,
) -> Result<()> {
    let previous = earlier.try_filter(|entry| future::ready(entry.kind == Kind::Object)).try_next().await?;
    let previous = previous.context("the object has no earlier version; `cairn rm` removes it")?.object(folder);
    if !session.options.dry_run {
        let head = previous.head().await?;
        let attributes = previous.attributes(&head).await?;
        Upload { session, target, attributes, condition: Condition::ETag(etag) }.copy(&previous, &head).await?;
    }
    let id = previous.version.unwrap_or_default();
    session.out.change("restore", &format!("{target} ({id})"), json!({ "target": target.to_string(), "id": id }));
    Ok(())
}
