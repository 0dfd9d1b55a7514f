//! Undo from snapshots and the history window. It never deletes an object.

use std::cell::{Cell, OnceCell};
use std::time::SystemTime;

use anyhow::{Context, Error, Result, bail, ensure};
use cairn_cli_common::confirm::{confirm_async, count};
use cairn_cli_common::scope::{folder_prefix, is_folder};
use cairn_gateway_admin_types::history::{DeletedKey, KeyStates, PastState, Restore};
use cairn_gateway_admin_types::routes;
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt, future};
use serde_json::json;

use super::period::Period;
use crate::commands::each;
use crate::commands::recovery::undo_command;
use crate::entry::split_name;
use crate::error::{ErrorResponse, Missing};
use crate::filter::Glob;
use crate::listing::Shape;
use crate::output::{seconds, size};
use crate::s3::Object;
use crate::session::Session;

type Deleted<'a> = LocalBoxStream<'a, Result<DeletedKey>>;

/// Resolves `path` in the order of [`crate::listing::select`]: as a folder, as a key, and as a glob.
pub async fn undo(session: &Session, path: &Object, recursive: bool, period: Period) -> Result<()> {
    let folder = path.with_key(&folder_prefix(&path.key));
    if recursive && undelete_all(session, path, deleted(&folder), period).await? {
        return Ok(());
    }
    if !is_folder(&path.key) {
        let states = states(path).await?;
        if recursive && states.current.is_some() {
            return Ok(());
        }
        if states.current.is_some() || states.previous.is_some() {
            return undo_one(session, path, states, period).await;
        }
    }
    if !session.options.no_glob && undelete_all(session, path, matching(path, recursive)?, period).await? {
        return Ok(());
    }
    ensure!(recursive || deleted(&folder).try_next().await?.is_none(), "{path} is a folder; use --recursive");
    Err(Missing(format!("history holds no removed object at {path}; nothing to undo")).into())
}

/// Restores the objects of a folder or glob that were removed before versioning was enabled. An object that had a
/// version ID is only named, because its versions may have been removed on purpose.
pub async fn undelete_unversioned(
    session: &Session,
    path: &Object,
    shape: Shape,
    recursive: bool,
    period: Period,
) -> Result<()> {
    let mut keys = match shape {
        Shape::One => return Ok(()),
        Shape::Folder => deleted(&path.with_key(&folder_prefix(&path.key))),
        Shape::Glob { .. } => matching(path, recursive)?,
    };
    let first = match keys.next().await {
        None => return Ok(()),
        Some(Err(error)) if is_refusal(&error) => {
            session.out.warn(&format!("only versions were searched: {error:#}"));
            return Ok(());
        }
        Some(first) => first,
    };
    let skipped = &OnceCell::new();
    let check = |found: DeletedKey| async move {
        let (object, removed) = (path.with_key(&found.key), time(found.deleted.as_deref()));
        // A key that has a delete marker was already handled with its versions.
        if (removed.is_some() && !period.contains(removed)) || object.latest_version().await?.is_some() {
            return anyhow::Ok(None);
        }
        if was_unversioned(&object, &found.point).await? {
            return Ok(Some(found));
        }
        if period.contains(removed) {
            drop(skipped.set(found));
        }
        Ok(None)
    };
    let checked = stream::iter([first]).chain(keys).map_ok(check).try_buffered(session.parallel());
    undelete_all(session, path, checked.try_filter_map(future::ok).boxed_local(), period).await?;
    if let Some(DeletedKey { key, point, .. }) = skipped.get() {
        session.out.warn(&format!(
            "history holds more removed objects, such as {key} at {point}, whose versions may have been removed on \
             purpose; to restore them, undo each key, or use `cairn rewind` or `cairn snapshot restore` with \
             --missing-only"
        ));
    }
    Ok(())
}

/// Returns whether the object is known to have had no version ID at a point in history.
pub async fn was_unversioned(object: &Object, point: &str) -> Result<bool> {
    let past = Object { bucket: format!("{}_at_{point}", object.bucket), ..object.clone() };
    match past.latest_version().await {
        Err(error) if is_refusal(&error) => Ok(false),
        found => Ok(found?.is_some_and(|version| version.is_null_version())),
    }
}

/// Returns the states of a key, if its previous state is an object that was written in a later second than `version`.
pub async fn newer_than(object: &Object, version: Option<SystemTime>) -> Result<Option<KeyStates>> {
    let states = match states(object).await {
        Err(error) if is_refusal(&error) => return Ok(None),
        states => states.with_context(|| format!("cannot read the history of {object}"))?,
    };
    let past = states.previous.as_ref().and_then(|previous| previous.object.as_ref());
    let written = time(past.map(|past| past.modified.as_str()));
    Ok((written.map(seconds) > version.map(seconds)).then_some(states))
}

/// Returns the time at which the previous state ended, if that is within the history window.
pub fn ended(states: &KeyStates) -> Option<SystemTime> {
    time(states.previous.as_ref()?.ended.as_deref())
}

/// Returns whether the server's release, the cluster's level or the caller's rights do not allow a request.
fn is_refusal(error: &Error) -> bool {
    error.downcast_ref::<ErrorResponse>().is_some_and(|response| (400..=405).contains(&response.status))
}

async fn states(object: &Object) -> Result<KeyStates> {
    object.store.call(routes::previous(&object.bucket).with("key", object.stored_key()?)).await
}

/// Lists the deleted keys in a folder that history holds, with their names decrypted.
fn deleted(folder: &Object) -> Deleted<'static> {
    let pages = stream::try_unfold((folder.clone(), Some(None::<String>)), |(folder, start)| async move {
        let Some(start) = start else { return anyhow::Ok(None) };
        let call = routes::deleted_keys(&folder.bucket).with("prefix", folder.stored_key()?);
        let page = folder.store.call(call.with_some("start", start.as_ref())).await;
        let page = page.with_context(|| format!("cannot list the history of {folder}"))?;
        ensure!(page.next.is_none() || page.next != start, "the listing of deleted keys does not advance");
        let plain = |found: DeletedKey| Some(DeletedKey { key: folder.plain_key(&found.key)?, ..found });
        let keys: Vec<_> = page.keys.into_iter().filter_map(plain).collect();
        Ok(Some((stream::iter(keys).map(anyhow::Ok), (folder, page.next.map(Some)))))
    });
    pages.try_flatten().boxed_local()
}

/// Lists the deleted keys that match `path`; none if it is not a glob.
fn matching(path: &Object, recursive: bool) -> Result<Deleted<'_>> {
    let Some(star) = path.key.find('*') else { return Ok(stream::empty().boxed_local()) };
    let (prefix, pattern) = path.key.split_at(split_name(&path.key[..star]).0.len());
    let glob = Glob::new(pattern)?;
    let matches = move |name: &str| if recursive { glob.covers(name) } else { !is_folder(name) && glob.matches(name) };
    let keys = deleted(&path.with_key(prefix));
    Ok(keys.try_filter(move |found| future::ready(found.key.strip_prefix(prefix).is_some_and(&matches))).boxed_local())
}

/// Restores the keys that were deleted in `period`. Returns false if `keys` is empty.
async fn undelete_all(session: &Session, bucket: &Object, mut keys: Deleted<'_>, period: Period) -> Result<bool> {
    let Some(first) = keys.try_next().await? else { return Ok(false) };
    let undated = Cell::new(0);
    let keys = stream::iter([Ok(first)]).chain(keys).try_filter(|found| {
        undated.set(undated.get() + u64::from(found.deleted.is_none()));
        future::ready(period.contains(time(found.deleted.as_deref())))
    });
    let undelete = |found: DeletedKey| async move {
        let object = bucket.with_key(&found.key);
        if !restore(session, &object, &found.point, false).await.with_context(|| object.to_string())? {
            ensure!(states(&object).await?.current.is_some(), "history no longer holds {object}");
            session.out.warn(&format!("not restoring {object}, because it has been written again"));
        }
        Ok(())
    };
    each(session, keys.boxed_local(), &|found| undelete(found).boxed_local()).await?;
    if period.is_bounded() && undated.get() > 0 {
        session.out.warn(&format!(
            "skipped {} removed at an unknown time, outside the history window; to restore those from snapshots, \
             omit --newer-than and --since",
            count(undated.get(), "object")
        ));
    }
    Ok(true)
}

/// Returns one key to its previous state.
pub async fn undo_one(session: &Session, object: &Object, states: KeyStates, period: Period) -> Result<()> {
    let Some(PastState { point, object: past, ended }) = states.previous else {
        bail!("{object} has no earlier version in history; `cairn rm` removes it");
    };
    let Some(past) = past else {
        bail!(
            "{object} did not exist at {point}, and undo never deletes; `cairn rm` removes it, and `cairn rewind` or \
             `cairn snapshot restore` brings back any older object of that name"
        );
    };
    let current = states.current.as_ref();
    period.check(object, time(ended.as_deref()).or(time(current.map(|it| it.modified.as_str()))))?;
    if let Some(current) = current.filter(|_| session.must_ask()) {
        let [from, to] = [current, &past].map(|state| format!("{}, written {}", size(state.size), state.modified));
        confirm_async(format!("This replaces {object} ({from}) with its state at {point} ({to}).")).await?;
    }
    let is_restored = restore(session, object, &point, current.is_some()).await.with_context(|| object.to_string())?;
    ensure!(is_restored, "{object} or its history was changed concurrently; nothing was restored");
    Ok(())
}

/// Returns one key to `point`. If it `overwrites` an object, an undo snapshot keeps that; otherwise the key must
/// still be absent. Returns whether the key was changed.
async fn restore(session: &Session, object: &Object, point: &str, overwrites: bool) -> Result<bool> {
    let mut request = Restore {
        to: point.to_owned(),
        prefix: object.stored_key()?,
        exact: true,
        missing_only: !overwrites,
        dry_run: session.options.dry_run,
        no_undo: !overwrites,
        cursor: None,
    };
    let (mut is_changed, mut failure) = (false, None);
    let undo = loop {
        let mut step = object.store.call(routes::restore(&object.bucket, &request)).await?;
        is_changed |= !step.changes.is_empty();
        failure = failure.or(step.failures.pop());
        request.cursor = step.cursor;
        if request.cursor.is_none() {
            break step.undo;
        }
    };
    if let Some(failure) = failure {
        let status = if failure.code == "AccessDenied" { 403 } else { 400 };
        bail!(ErrorResponse::new(status, Some(&failure.code), Some(&failure.message)));
    }
    if !is_changed {
        return Ok(false);
    }
    let action = if overwrites { "restore" } else { "undelete" };
    let fields = json!({ "target": object.to_string(), "id": null, "point": point, "undo": undo });
    session.out.change(action, &format!("{object} ({point})"), fields);
    if let Some(undo) = undo {
        session.out.note(&format!("Saved the previous state as snapshot {undo}."));
        session.out.note(&format!("To undo: {}", undo_command(session, object)));
    }
    Ok(true)
}

fn time(text: Option<&str>) -> Option<SystemTime> {
    humantime::parse_rfc3339(text?).ok()
}
