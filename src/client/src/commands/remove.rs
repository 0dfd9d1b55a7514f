//! `cairn rm` and `cairn undo`: remove objects, and restore them in a versioned bucket.

use std::time::SystemTime;

use anyhow::{Context, Error, Result, ensure};
use cairn_cli_client_arguments::{Bounds, Rm, Undo};
use futures::{StreamExt, TryStreamExt, future};
use serde_json::json;

use crate::entry::Kind;
use crate::error::Missing;
use crate::filter::{Filter, Glob, is_within};
use crate::listing::{Entries, Query, Selection, Shape, select};
use crate::place::Place;
use crate::s3::{Condition, Listed, Object, Removal};
use crate::session::Session;
use crate::upload::Upload;

/// Maximum number of keys in a DeleteObjects request.
const BATCH: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    None,
    /// Keep an object that was overwritten since it was listed.
    Unchanged,
}

/// Removes objects, versions or uploads, and reports each as `action` or as an error.
pub async fn remove_all(
    session: &Session,
    folder: &Object,
    entries: Entries<'_>,
    guard: Guard,
    action: &str,
) -> Result<()> {
    let report = |object: &Object, error: Option<Error>| {
        let text = object.version.as_ref().map_or(object.to_string(), |id| format!("{object} ({id})"));
        match error {
            Some(error) => session.out.fail(&error.context(text)),
            None => session.out.change(action, &text, json!({ "target": object.to_string(), "id": object.version })),
        }
    };
    let mut batches = entries.try_chunks(BATCH).map_err(|stopped| stopped.1).fuse();
    let mut next = batches.try_next().await?;
    while let Some(batch) = next {
        // Fetch the next batch before removing this one. The listing resumes from a version in this batch, and a store
        // may require that version to still exist.
        next = batches.try_next().await?;
        // The SDK sends DeleteObjects with a CRC32, which stores that need Content-MD5 reject, so delete one by one
        // there.
        let (singly, mut removals) = (batch.len() == 1 || session.options.content_md5, Vec::new());
        for entry in batch {
            let object = entry.object(folder);
            let etag = entry.etag.filter(|_| guard == Guard::Unchanged && entry.id.is_none());
            if session.options.dry_run {
                report(&object, None);
            } else if entry.kind == Kind::Upload {
                report(&object, object.abort_upload(&entry.id.unwrap_or_default()).await.err());
            } else if singly || !fits_xml(&object.key) {
                report(&object, object.delete(etag).await.err());
            } else {
                removals.push(Removal { object, etag });
            }
        }
        if !removals.is_empty() {
            let errors = folder.delete_many(&removals).await.with_context(|| folder.to_string())?;
            removals.iter().zip(errors).for_each(|(removal, error)| report(&removal.object, error));
        }
    }
    Ok(())
}

/// Returns whether every XML parser would accept the object key and leave it unchanged.
fn fits_xml(key: &str) -> bool {
    key.trim() == key && !key.contains(char::is_control) && !key.contains(['\u{fffe}', '\u{ffff}'])
}

/// Returns whether `key` is a recursive glob that matches every object. Such a glob can be written in many ways, so it
/// is tested against a path that nobody would match on purpose.
fn takes_any_name(key: &str, recursive: bool) -> bool {
    let deep = recursive || key.contains('/') || key.contains("**");
    let unmeant = ("\u{1}".repeat(32) + "/").repeat(16);
    deep && key.contains('*') && Glob::new(key).is_ok_and(|glob| glob.covers(&unmeant))
}

pub async fn rm(session: &Session, args: Rm) -> Result<()> {
    let allowed = args.force || session.options.dry_run;
    ensure!(
        allowed || !args.which.versions,
        "--versions removes versions permanently; preview with --dry-run, then pass --force"
    );
    let listed = if args.version_id.is_some() { Listed::Versions } else { Listed::from(&args.which) };
    let (filter, version) = (Filter::new(&args.patterns)?, args.version_id);
    let query = Query { deep: args.recursive, listed, filter, version, ..Query::default() };
    let mut objects = Vec::new();
    for path in &args.paths {
        let object = session.remote(path).await?;
        let all = (args.recursive && object.key.is_empty())
            || (!session.options.no_glob && takes_any_name(&object.key, args.recursive));
        ensure!(
            allowed || !all || args.which.incomplete,
            "not removing {path}, which is a whole bucket; preview with --dry-run, then pass --force"
        );
        objects.push(object);
    }
    let (bounds, now) = (&args.bounds, SystemTime::now());
    let is_filtered = bounds.older_than.is_some() || bounds.larger.or(bounds.smaller).is_some();
    let guard = if is_filtered { Guard::Unchanged } else { Guard::None };
    for object in objects {
        match select(session, &Place::Remote(object.clone()), &query).await {
            Ok(Selection { folder, entries, .. }) => {
                let entries = entries.try_filter(|entry| future::ready(is_within(bounds, entry, now))).boxed_local();
                remove_all(session, &object.with_key(folder.path()), entries, guard, "remove").await?;
            }
            Err(error) if args.force && error.is::<Missing>() => {}
            Err(error) => session.out.fail(&error),
        }
    }
    Ok(())
}

/// Runs `cairn undo`. Destroys no data: it removes delete markers, or copies the previous version on top of the current
/// one.
pub async fn undo(session: &Session, args: Undo) -> Result<()> {
    let object = session.remote(&args.path).await?;
    let versioning = object.versioning().await.context(args.path.clone())?;
    ensure!(
        versioning == "Enabled",
        "undo needs versioning, but the versioning state of bucket {} is {versioning}",
        object.bucket
    );
    let query = Query { deep: args.recursive, listed: Listed::Versions, ..Query::default() };
    let Selection { folder, shape, mut entries } = select(session, &Place::Remote(object.clone()), &query).await?;
    let (folder, now) = (object.with_key(folder.path()), SystemTime::now());
    let bounds = Bounds { newer_than: args.newer_than, older_than: None, larger: None, smaller: None };
    if shape == Shape::One && !args.recursive {
        let current = entries.try_next().await?.filter(|current| is_within(&bounds, current, now));
        let current = current
            .with_context(|| format!("{object} was not changed within that time (--newer-than); nothing to undo"))?;
        if let Some(etag) = current.etag {
            return Box::pin(restore(session, &folder, &object, etag, entries)).await.context(args.path);
        }
        entries = futures::stream::iter([Ok(current)]).boxed_local();
    }
    let markers = entries.try_filter(|entry| {
        future::ready(entry.latest && entry.kind == Kind::DeleteMarker && is_within(&bounds, entry, now))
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
