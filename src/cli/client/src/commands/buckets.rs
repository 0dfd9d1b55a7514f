//! `cairn mb` and `cairn rb`: create and remove buckets.

use anyhow::{Context, Result, ensure};
use cairn_cli_common::confirm::{format_count, require_typed_yes_async};
use cairn_gateway_admin_types::routes;
use futures::{StreamExt, TryStreamExt};
use serde_json::json;

use super::preview::{EntrySpool, RemovalPreview};
use super::recovery::{NextServerSecond, RemovalAttempt, RemovalProtection, history_window};
use super::remove::{RemovalGuard, remove_and_report_entries};
use crate::arguments::{MbArgs, RbArgs};
use crate::entry::{ListedEntry, ListedEntryKind};
use crate::error::{StoreUnreachable, has_error_code, mentions_snapshots};
use crate::listing::{EntryStream, SelectionQuery, list_folder};
use crate::output::format_time;
use crate::place::ClientPath;
use crate::s3::{ClientListCursor, ListKind, RemoteObject};
use crate::session::ClientSession;

async fn resolve_bucket(session: &ClientSession, text: &str) -> Result<RemoteObject> {
    let bucket = session.resolve_remote(text).await?;
    ensure!(bucket.key.is_empty(), "{text} is not a bucket, but a path in one; give only the bucket name");
    Ok(bucket)
}

pub async fn run_mb(session: &ClientSession, args: MbArgs) -> Result<()> {
    let bucket = resolve_bucket(session, &args.bucket).await?;
    // In us-east-1, CreateBucket also succeeds for a bucket that the caller already owns.
    let versioning = match bucket.fetch_versioning().await {
        Err(error) if error.is::<StoreUnreachable>() && !session.options.dry_run => {
            return Err(error.context(args.bucket));
        }
        versioning => versioning.ok(),
    };
    let mut existed = versioning.is_some();
    if !session.options.dry_run {
        match bucket.create_bucket(args.with_lock).await {
            Err(error) if args.ignore_existing && has_error_code(&error, "BucketAlreadyOwnedByYou") => existed = true,
            result => result.context(args.bucket.clone())?,
        }
        if args.with_versioning {
            bucket.enable_versioning().await.context("the bucket exists, but enabling versioning failed")?;
        }
    }
    let fields = json!({ "target": args.bucket });
    if !existed {
        session.out.print_change_unless_quiet("make_bucket", &args.bucket, fields);
    } else if args.with_versioning && versioning.as_deref() != Some("Enabled") {
        session.out.print_change_unless_quiet("enable_versioning", &args.bucket, fields);
    } else {
        session.out.print_change_unless_quiet("skip", &format!("{} exists", args.bucket), fields);
    }
    Ok(())
}

pub async fn run_rb(session: &ClientSession, args: RbArgs) -> Result<()> {
    let bucket = resolve_bucket(session, &args.bucket).await?;
    let name = &args.bucket;
    let list_kind = match bucket.fetch_versioning().await {
        // Stores without versioning may not support listing versions.
        Ok(versioning) if versioning == "Off" => ListKind::Objects,
        Err(error) if error.is::<StoreUnreachable>() || has_error_code(&error, "NoSuchBucket") => {
            return Err(error.context(name.clone()));
        }
        _ => ListKind::Versions,
    };
    // Other stores have no history, and the caller may lack the right to read it.
    let history = bucket.fetch_history_overview().await.ok();
    let snapshots = history.as_ref().map_or(0, |history| history.snapshots.len() as u64);
    ensure!(
        snapshots == 0,
        "{name} has {}, so nothing was removed; see `cairn snapshot list` and `cairn snapshot delete`",
        format_count(snapshots, "snapshot")
    );
    if args.force {
        Box::pin(ensure_contents_removable(session, &bucket, list_kind)).await?;
    } else if session.options.dry_run {
        let query = SelectionQuery { recursive: true, list_kind, ..SelectionQuery::default() };
        match list_folder(session, &ClientPath::Remote(bucket.clone()), &query).try_next().await {
            Ok(first) => ensure!(
                first.is_none() && !session.names.saw_foreign_name(),
                "{name} is not empty; `cairn rb --force` removes it with all its objects and versions"
            ),
            Err(error) => session.out.warn(&format!("{name} may not be empty: {error:#}")),
        }
    }
    let window =
        history.as_ref().map(history_window).filter(|window| !window.is_zero()).map(humantime::format_duration);
    let can_undelete = window.is_some()
        && bucket.store.call_history_api(routes::deleted_buckets().with_query("bucket", &bucket.bucket)).await.is_ok();
    let mut confirmed_spool = None;
    if session.needs_confirmation() && (args.force || (window.is_some() && !can_undelete)) {
        let mut preview = RemovalPreview::new()?;
        if args.force {
            preview.add_entries(list_entries_and_uploads(session, &bucket, list_kind)).await?;
        }
        let (spool, totals) = preview.finish()?;
        let undo_note = match &window {
            Some(window) if can_undelete => {
                format!("The bucket and its current objects can be undeleted for {window}.")
            }
            Some(window) => format!("Its history of {window} may be discarded too."),
            None if history.is_some() => RemovalProtection::None.undo_advice().to_owned(),
            None => RemovalProtection::Unknown.undo_advice().to_owned(),
        };
        require_typed_yes_async(format!("This removes the bucket {name} with {totals}. {undo_note}")).await?;
        confirmed_spool = Some(spool);
    }
    let dry_run = session.options.dry_run;
    let is_removed = !dry_run && delete_bucket_if_empty(&bucket, args.force).await.context(name.clone())?;
    let flags = &bucket.store.command_flags;
    let rewind = |time| format!("cairn rewind s3://{} --to {}{flags}", bucket.bucket, format_time(time));
    let mut first_attempt_at = None;
    if !is_removed && args.force {
        let mut attempt = None;
        if window.is_some() && !dry_run {
            let history = bucket.fetch_history_overview().await?;
            let next_second =
                NextServerSecond::from_overview(&history).context("the server reported an invalid time")?;
            next_second.wait().await;
            attempt = RemovalAttempt::record_or_resume(&bucket, next_second.time);
            let oldest = history.oldest.and_then(|time| humantime::parse_rfc3339(&time).ok());
            first_attempt_at = attempt
                .as_ref()
                .map(|first| first.started_at)
                .filter(|started_at| *started_at < next_second.time && Some(*started_at) >= oldest);
            // Notes are also printed after an error or a signal.
            session.out.add_exit_note(&format!("To undo: {}", rewind(first_attempt_at.unwrap_or(next_second.time))));
        }
        let entries = confirmed_spool
            .as_ref()
            .map_or_else(|| Ok(list_entries_and_uploads(session, &bucket, list_kind)), EntrySpool::stream_entries)?;
        Box::pin(remove_and_report_entries(session, &bucket, entries, RemovalGuard::None, "remove")).await?;
        ensure!(!session.out.has_failed(), "{name} was not removed, because it could not be emptied");
        if !dry_run {
            bucket.delete_bucket().await.context(name.clone())?;
        }
        session.out.clear_notes();
        attempt.into_iter().for_each(RemovalAttempt::delete_record);
    }
    session.out.print_change_unless_quiet("remove_bucket", name, json!({ "target": name }));
    if let Some(window) = window.filter(|_| can_undelete) {
        let undelete = format!(
            "cairn bucket undelete {}{}{flags}",
            bucket.bucket,
            fetch_undelete_id_flag(&bucket).await.unwrap_or_default()
        );
        // The server cannot tell that attempts belong together, if a pause or writes lie between them.
        let rewind_suffix =
            first_attempt_at.map(|started_at| format!(" && {} --missing-only", rewind(started_at))).unwrap_or_default();
        session.out.add_exit_note(&format!("To undo within {window}: {undelete}{rewind_suffix}"));
    }
    Ok(())
}

/// Returns the flag that tells the bucket that was just deleted from earlier and later ones of its name.
async fn fetch_undelete_id_flag(bucket: &RemoteObject) -> Option<String> {
    let page =
        bucket.store.call_history_api(routes::deleted_buckets().with_query("bucket", &bucket.bucket)).await.ok()?;
    let newest =
        page.buckets.iter().max_by_key(|deleted_bucket| &deleted_bucket.deleted).filter(|_| page.next.is_none())?;
    Some(format!(" --id {}", newest.id))
}

/// Deletes the bucket if it is empty. With `force`, returns false if only its contents prevent that, which shows
/// before any object is removed that the caller may delete the bucket.
async fn delete_bucket_if_empty(bucket: &RemoteObject, force: bool) -> Result<bool> {
    match bucket.delete_bucket().await {
        Err(error) if force && has_error_code(&error, "BucketNotEmpty") && !mentions_snapshots(&error.to_string()) => {
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

/// Lists a bucket's objects or versions, and then its incomplete uploads.
fn list_entries_and_uploads<'a>(
    session: &'a ClientSession,
    bucket: &RemoteObject,
    list_kind: ListKind,
) -> EntryStream<'a> {
    let list_all = |list_kind| {
        list_folder(
            session,
            &ClientPath::Remote(bucket.clone()),
            &SelectionQuery { recursive: true, list_kind, ..SelectionQuery::default() },
        )
    };
    list_all(list_kind).chain(list_all(ListKind::Uploads)).boxed_local()
}

/// Fails if the bucket is known to have something that `--force` cannot list or remove.
async fn ensure_contents_removable(session: &ClientSession, bucket: &RemoteObject, list_kind: ListKind) -> Result<()> {
    let uploads = bucket.list_page(ListKind::Uploads, true, ClientListCursor::default()).await;
    uploads.with_context(|| format!("cannot list the uploads of {bucket}, so nothing was removed"))?;
    let has_lock = list_kind == ListKind::Versions && bucket.probe_bucket_has_object_lock().await;
    if !has_lock && session.options.names_key.is_none() {
        return Ok(());
    }
    let check = |entry: ListedEntry| async move {
        let version = entry.to_object_in(bucket);
        // A version that the caller cannot read, such as one with SSE-C, may still be removable.
        let is_locked =
            has_lock && entry.kind == ListedEntryKind::Object && version.fetch_is_locked().await.unwrap_or(false);
        ensure!(!is_locked, "Object Lock protects a version of {version}, so nothing was removed");
        Ok(())
    };
    list_entries_and_uploads(session, bucket, list_kind).try_for_each_concurrent(session.parallelism(), check).await?;
    ensure!(
        !session.names.saw_foreign_name(),
        "{bucket} has objects that this --names-key does not cover, so nothing was removed; omit it to remove them all"
    );
    Ok(())
}
