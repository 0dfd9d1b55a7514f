//! Undo from snapshots and the history window. It never deletes an object.

use std::cell::Cell;
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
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
use crate::output::size;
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
    if let Some(star) = path.key.find('*').filter(|_| !session.options.no_glob) {
        let (prefix, pattern) = path.key.split_at(split_name(&path.key[..star]).0.len());
        let (parent, glob) = (path.with_key(prefix), Glob::new(pattern)?);
        let matches = |name: &str| if recursive { glob.covers(name) } else { !is_folder(name) && glob.matches(name) };
        let keys =
            deleted(&parent).try_filter(|found| future::ready(found.key.strip_prefix(prefix).is_some_and(matches)));
        if undelete_all(session, path, keys.boxed_local(), period).await? {
            return Ok(());
        }
    }
    ensure!(recursive || deleted(&folder).try_next().await?.is_none(), "{path} is a folder; use --recursive");
    Err(Missing(format!("history holds no removed object at {path}; nothing to undo")).into())
}

/// Warns if history holds a deleted object that the removal of delete markers did not bring back. It is not restored,
/// because its versions may have been removed on purpose.
pub async fn warn_of_rest(session: &Session, path: &Object, period: Period) {
    let folder = path.with_key(&folder_prefix(&path.key));
    let mut rest = deleted(&folder).try_filter(|found| future::ready(period.contains(time(found.deleted.as_deref()))));
    // Other stores have no history, and the caller may lack the right to read it.
    if let Ok(Some(DeletedKey { key, point, .. })) = rest.try_next().await {
        session.out.warn(&format!(
            "history holds more removed objects, such as {key} at {point}; to restore them, use `cairn rewind` or \
             `cairn snapshot restore` with --missing-only"
        ));
    }
}

async fn states(object: &Object) -> Result<KeyStates> {
    object.store.call(routes::previous(&object.bucket).with("key", object.stored_key()?)).await
}

/// Lists the deleted keys in a folder that history holds, with their names decrypted.
fn deleted(folder: &Object) -> Deleted<'_> {
    let pages = stream::try_unfold(Some(None::<String>), move |start| async move {
        let Some(start) = start else { return anyhow::Ok(None) };
        let call = routes::deleted_keys(&folder.bucket).with("prefix", folder.stored_key()?);
        let page = folder.store.call(call.with_some("start", start.as_ref())).await;
        let page = page.with_context(|| format!("cannot list the history of {folder}"))?;
        ensure!(page.next.is_none() || page.next != start, "the listing of deleted keys does not advance");
        let plain = move |found: DeletedKey| Some(DeletedKey { key: folder.plain_key(&found.key)?, ..found });
        Ok(Some((stream::iter(page.keys.into_iter().filter_map(plain)).map(anyhow::Ok), page.next.map(Some))))
    });
    pages.try_flatten().boxed_local()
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

async fn undo_one(session: &Session, object: &Object, states: KeyStates, period: Period) -> Result<()> {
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
