//! Undo from snapshots and the history window. It never deletes an object.

use std::cell::{Cell, OnceCell};
use std::time::SystemTime;

use anyhow::{Context, Error, Result, bail, ensure};
use cairn_cli_common::confirm::{format_count, require_typed_yes_async};
use cairn_cli_common::scope::{folder_prefix, is_folder};
use cairn_gateway_admin_types::history::{DeletedKey, HistoryRestoreRequest, KeyStates, PastState};
use cairn_gateway_admin_types::routes;
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt, future};
use serde_json::json;

use super::period::UndoPeriod;
use crate::commands::recovery::undo_command_line;
use crate::commands::run_parallel_reporting_errors;
use crate::entry::split_folder_and_name;
use crate::error::{NotFoundError, StoreErrorResponse};
use crate::filter::PathGlob;
use crate::listing::SelectionShape;
use crate::output::{format_size, unix_seconds};
use crate::s3::RemoteObject;
use crate::session::ClientSession;

type DeletedKeyStream<'a> = LocalBoxStream<'a, Result<DeletedKey>>;

/// Resolves `path` in the order of [`crate::listing::select_entries`]: as a folder, as a key, and as a glob.
pub async fn undo(session: &ClientSession, path: &RemoteObject, recursive: bool, period: UndoPeriod) -> Result<()> {
    let folder = path.with_key(&folder_prefix(&path.key));
    if recursive && undelete_keys_in_period(session, path, list_deleted_keys(&folder), period).await? {
        return Ok(());
    }
    if !is_folder(&path.key) {
        let states = fetch_key_states(path).await?;
        if recursive && states.current.is_some() {
            return Ok(());
        }
        if states.current.is_some() || states.previous.is_some() {
            return restore_previous_state(session, path, states, period).await;
        }
    }
    if !session.options.no_glob
        && undelete_keys_in_period(session, path, list_deleted_matching_glob(path, recursive)?, period).await?
    {
        return Ok(());
    }
    ensure!(recursive || list_deleted_keys(&folder).try_next().await?.is_none(), "{path} is a folder; use --recursive");
    Err(NotFoundError(format!("history holds no removed object at {path}; nothing to undo")).into())
}

/// Restores the objects of a folder or glob that were removed before versioning was enabled. An object that had a
/// version ID is only named, because its versions may have been removed on purpose.
pub async fn undelete_unversioned(
    session: &ClientSession,
    path: &RemoteObject,
    shape: SelectionShape,
    recursive: bool,
    period: UndoPeriod,
) -> Result<()> {
    let mut keys = match shape {
        SelectionShape::SingleObject => return Ok(()),
        SelectionShape::Folder => list_deleted_keys(&path.with_key(&folder_prefix(&path.key))),
        SelectionShape::Glob { .. } => list_deleted_matching_glob(path, recursive)?,
    };
    let first = match keys.next().await {
        None => return Ok(()),
        Some(Err(error)) if is_unsupported_or_denied(&error) => {
            session.out.warn(&format!("only versions were searched: {error:#}"));
            return Ok(());
        }
        Some(first) => first,
    };
    let first_skipped = &OnceCell::new();
    let check = |deleted_key: DeletedKey| async move {
        let object = path.with_key(&deleted_key.key);
        let removed_at = parse_time(deleted_key.deleted.as_deref());
        // A key that has a delete marker was already handled with its versions.
        if (removed_at.is_some() && !period.contains(removed_at)) || object.fetch_latest_version().await?.is_some() {
            return anyhow::Ok(None);
        }
        if was_unversioned(&object, &deleted_key.point).await? {
            return Ok(Some(deleted_key));
        }
        if period.contains(removed_at) {
            drop(first_skipped.set(deleted_key));
        }
        Ok(None)
    };
    let unversioned_keys = stream::iter([first]).chain(keys).map_ok(check).try_buffered(session.parallelism());
    undelete_keys_in_period(session, path, unversioned_keys.try_filter_map(future::ok).boxed_local(), period).await?;
    if let Some(DeletedKey { key, point, .. }) = first_skipped.get() {
        session.out.warn(&format!(
            "history holds more removed objects, such as {key} at {point}, whose versions may have been removed on \
             purpose; to restore them, undo each key, or use `cairn rewind` or `cairn snapshot restore` with \
             --missing-only"
        ));
    }
    Ok(())
}

/// Returns whether the object is known to have had no version ID at a point in history.
pub async fn was_unversioned(object: &RemoteObject, point: &str) -> Result<bool> {
    let past = RemoteObject { bucket: format!("{}_at_{point}", object.bucket), ..object.clone() };
    match past.fetch_latest_version().await {
        Err(error) if is_unsupported_or_denied(&error) => Ok(false),
        result => Ok(result?.is_some_and(|version| version.is_null_version())),
    }
}

/// Returns the states of a key, if its previous state is an object that was written in a later second than `version_time`.
pub async fn fetch_states_if_previous_newer(
    object: &RemoteObject,
    version_time: Option<SystemTime>,
) -> Result<Option<KeyStates>> {
    let states = match fetch_key_states(object).await {
        Err(error) if is_unsupported_or_denied(&error) => return Ok(None),
        states => states.with_context(|| format!("cannot read the history of {object}"))?,
    };
    let past = states.previous.as_ref().and_then(|previous| previous.object.as_ref());
    let written_at = parse_time(past.map(|past| past.modified.as_str()));
    Ok((written_at.map(unix_seconds) > version_time.map(unix_seconds)).then_some(states))
}

/// Returns the time at which the previous state ended, if that is within the history window.
pub fn previous_state_end(states: &KeyStates) -> Option<SystemTime> {
    parse_time(states.previous.as_ref()?.ended.as_deref())
}

/// Returns whether the server's release, the cluster's level or the caller's rights do not allow a request.
fn is_unsupported_or_denied(error: &Error) -> bool {
    error.downcast_ref::<StoreErrorResponse>().is_some_and(|response| (400..=405).contains(&response.status))
}

async fn fetch_key_states(object: &RemoteObject) -> Result<KeyStates> {
    object.store.call_history_api(routes::previous(&object.bucket).with_query("key", object.stored_key()?)).await
}

/// Lists the deleted keys in a folder that history holds, with their names decrypted.
fn list_deleted_keys(folder: &RemoteObject) -> DeletedKeyStream<'static> {
    let pages = stream::try_unfold((folder.clone(), Some(None::<String>)), |(folder, start)| async move {
        let Some(start) = start else { return anyhow::Ok(None) };
        let call = routes::deleted_keys(&folder.bucket).with_query("prefix", folder.stored_key()?);
        let page = folder.store.call_history_api(call.with_optional_query("start", start.as_ref())).await;
        let page = page.with_context(|| format!("cannot list the history of {folder}"))?;
        ensure!(page.next.is_none() || page.next != start, "the listing of deleted keys does not advance");
        let decrypt_key = |deleted_key: DeletedKey| {
            Some(DeletedKey { key: folder.decrypt_key_name(&deleted_key.key)?, ..deleted_key })
        };
        let keys: Vec<_> = page.keys.into_iter().filter_map(decrypt_key).collect();
        Ok(Some((stream::iter(keys).map(anyhow::Ok), (folder, page.next.map(Some)))))
    });
    pages.try_flatten().boxed_local()
}

/// Lists the deleted keys that match `path`; none if it is not a glob.
fn list_deleted_matching_glob(path: &RemoteObject, recursive: bool) -> Result<DeletedKeyStream<'_>> {
    let Some(star) = path.key.find('*') else { return Ok(stream::empty().boxed_local()) };
    let (prefix, pattern) = path.key.split_at(split_folder_and_name(&path.key[..star]).0.len());
    let glob = PathGlob::new(pattern)?;
    let matches = move |name: &str| {
        if recursive { glob.matches_name_or_parent(name) } else { !is_folder(name) && glob.matches(name) }
    };
    let keys = list_deleted_keys(&path.with_key(prefix));
    Ok(keys
        .try_filter(move |deleted_key| future::ready(deleted_key.key.strip_prefix(prefix).is_some_and(&matches)))
        .boxed_local())
}

/// Restores the keys that were deleted in `period`. Returns false if `keys` is empty.
async fn undelete_keys_in_period(
    session: &ClientSession,
    bucket: &RemoteObject,
    mut keys: DeletedKeyStream<'_>,
    period: UndoPeriod,
) -> Result<bool> {
    let Some(first) = keys.try_next().await? else { return Ok(false) };
    let undated_count = Cell::new(0);
    let keys = stream::iter([Ok(first)]).chain(keys).try_filter(|deleted_key| {
        undated_count.set(undated_count.get() + u64::from(deleted_key.deleted.is_none()));
        future::ready(period.contains(parse_time(deleted_key.deleted.as_deref())))
    });
    let undelete = |deleted_key: DeletedKey| async move {
        let object = bucket.with_key(&deleted_key.key);
        if !restore_key_to_point(session, &object, &deleted_key.point, false)
            .await
            .with_context(|| object.to_string())?
        {
            ensure!(fetch_key_states(&object).await?.current.is_some(), "history no longer holds {object}");
            session.out.warn(&format!("not restoring {object}, because it has been written again"));
        }
        Ok(())
    };
    run_parallel_reporting_errors(session, keys.boxed_local(), &|deleted_key| undelete(deleted_key).boxed_local())
        .await?;
    if period.is_bounded() && undated_count.get() > 0 {
        session.out.warn(&format!(
            "skipped {} removed at an unknown time, outside the history window; to restore those from snapshots, \
             omit --newer-than and --since",
            format_count(undated_count.get(), "object")
        ));
    }
    Ok(true)
}

/// Returns one key to its previous state.
pub async fn restore_previous_state(
    session: &ClientSession,
    object: &RemoteObject,
    states: KeyStates,
    period: UndoPeriod,
) -> Result<()> {
    let Some(PastState { point, object: past, ended: ended_at }) = states.previous else {
        bail!("{object} has no earlier version in history; `cairn rm` removes it");
    };
    let Some(past) = past else {
        bail!(
            "{object} did not exist at {point}, and undo never deletes; `cairn rm` removes it, and `cairn rewind` or \
             `cairn snapshot restore` brings back any older object of that name"
        );
    };
    let current = states.current.as_ref();
    period.ensure_contains(
        object,
        parse_time(ended_at.as_deref()).or(parse_time(current.map(|state| state.modified.as_str()))),
    )?;
    if let Some(current) = current.filter(|_| session.needs_confirmation()) {
        let [from, to] =
            [current, &past].map(|state| format!("{}, written {}", format_size(state.size), state.modified));
        require_typed_yes_async(format!("This replaces {object} ({from}) with its state at {point} ({to}).")).await?;
    }
    let is_restored =
        restore_key_to_point(session, object, &point, current.is_some()).await.with_context(|| object.to_string())?;
    ensure!(is_restored, "{object} or its history was changed concurrently; nothing was restored");
    Ok(())
}

/// Returns one key to `point`. If it `overwrites` an object, an undo snapshot keeps that; otherwise the key must
/// still be absent. Returns whether the key was changed.
async fn restore_key_to_point(
    session: &ClientSession,
    object: &RemoteObject,
    point: &str,
    overwrites: bool,
) -> Result<bool> {
    let mut request = HistoryRestoreRequest {
        to: point.to_owned(),
        prefix: object.stored_key()?,
        exact: true,
        missing_only: !overwrites,
        dry_run: session.options.dry_run,
        no_undo: !overwrites,
        cursor: None,
    };
    let mut is_changed = false;
    let mut failure = None;
    let undo = loop {
        let mut step = object.store.call_history_api(routes::restore(&object.bucket, &request)).await?;
        is_changed |= !step.changes.is_empty();
        failure = failure.or(step.failures.pop());
        request.cursor = step.cursor;
        if request.cursor.is_none() {
            break step.undo;
        }
    };
    if let Some(failure) = failure {
        let status = if failure.code == "AccessDenied" { 403 } else { 400 };
        bail!(StoreErrorResponse::new(status, Some(&failure.code), Some(&failure.message)));
    }
    if !is_changed {
        return Ok(false);
    }
    let action = if overwrites { "restore" } else { "undelete" };
    let fields = json!({ "target": object.to_string(), "id": null, "point": point, "undo": undo });
    session.out.print_change_unless_quiet(action, &format!("{object} ({point})"), fields);
    if let Some(undo) = undo {
        session.out.add_exit_note(&format!("Saved the previous state as snapshot {undo}."));
        session.out.add_exit_note(&format!("To undo: {}", undo_command_line(session, object)));
    }
    Ok(true)
}

fn parse_time(text: Option<&str>) -> Option<SystemTime> {
    humantime::parse_rfc3339(text?).ok()
}
