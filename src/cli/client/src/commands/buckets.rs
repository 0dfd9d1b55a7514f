//! `cairn mb` and `cairn rb`: create and remove buckets.

use anyhow::{Context, Result, ensure};
use cairn_cli_client_arguments::{Mb, Rb};
use cairn_cli_common::confirm::{confirm_async, count};
use cairn_gateway_admin_types::routes;
use futures::{StreamExt, TryStreamExt};
use serde_json::json;

use super::preview::{Preview, Spool};
use super::recovery::{Attempt, NextSecond, Protection, window};
use super::remove::{Guard, remove_all};
use crate::entry::{Entry, Kind};
use crate::error::{Unreachable, has_code, names_snapshots};
use crate::listing::{Entries, Query, list};
use crate::output::date;
use crate::place::Place;
use crate::s3::{Cursor, Listed, Object};
use crate::session::Session;

async fn bucket(session: &Session, text: &str) -> Result<Object> {
    let bucket = session.remote(text).await?;
    ensure!(bucket.key.is_empty(), "{text} is not a bucket, but a path in one; give only the bucket name");
    Ok(bucket)
}

pub async fn mb(session: &Session, args: Mb) -> Result<()> {
    let bucket = bucket(session, &args.bucket).await?;
    // In us-east-1, CreateBucket also succeeds for a bucket that the caller already owns.
    let versioning = match bucket.versioning().await {
        Err(error) if error.is::<Unreachable>() && !session.options.dry_run => return Err(error.context(args.bucket)),
        versioning => versioning.ok(),
    };
    let mut existed = versioning.is_some();
    if !session.options.dry_run {
        match bucket.create_bucket(args.with_lock).await {
            Err(error) if args.ignore_existing && has_code(&error, "BucketAlreadyOwnedByYou") => existed = true,
            made => made.context(args.bucket.clone())?,
        }
        if args.with_versioning {
            bucket.enable_versioning().await.context("the bucket exists, but enabling versioning failed")?;
        }
    }
    let fields = json!({ "target": args.bucket });
    if !existed {
        session.out.change("make_bucket", &args.bucket, fields);
    } else if args.with_versioning && versioning.as_deref() != Some("Enabled") {
        session.out.change("enable_versioning", &args.bucket, fields);
    } else {
        session.out.change("skip", &format!("{} exists", args.bucket), fields);
    }
    Ok(())
}

pub async fn rb(session: &Session, args: Rb) -> Result<()> {
    let (bucket, name) = (bucket(session, &args.bucket).await?, &args.bucket);
    let listed = match bucket.versioning().await {
        // Stores without versioning may not support listing versions.
        Ok(versioning) if versioning == "Off" => Listed::Objects,
        Err(error) if error.is::<Unreachable>() || has_code(&error, "NoSuchBucket") => {
            return Err(error.context(name.clone()));
        }
        _ => Listed::Versions,
    };
    // Other stores have no history, and the caller may lack the right to read it.
    let history = bucket.history().await.ok();
    let snapshots = history.as_ref().map_or(0, |history| history.snapshots.len() as u64);
    ensure!(
        snapshots == 0,
        "{name} has {}, so nothing was removed; see `cairn snapshot list` and `cairn snapshot delete`",
        count(snapshots, "snapshot")
    );
    if args.force {
        Box::pin(check_contents(session, &bucket, listed)).await?;
    } else if session.options.dry_run {
        let query = Query { deep: true, listed, ..Query::default() };
        match list(session, &Place::Remote(bucket.clone()), &query).try_next().await {
            Ok(first) => ensure!(
                first.is_none() && !session.names.saw_foreign_name(),
                "{name} is not empty; `cairn rb --force` removes it with all its objects and versions"
            ),
            Err(error) => session.out.warn(&format!("{name} may not be empty: {error:#}")),
        }
    }
    let window = history.as_ref().map(window).filter(|window| !window.is_zero()).map(humantime::format_duration);
    let is_kept =
        window.is_some() && bucket.store.call(routes::deleted_buckets().with("bucket", &bucket.bucket)).await.is_ok();
    let mut confirmed = None;
    if session.must_ask() && (args.force || (window.is_some() && !is_kept)) {
        let mut preview = Preview::new()?;
        if args.force {
            preview.add(contents(session, &bucket, listed)).await?;
        }
        let (spool, totals) = preview.finish()?;
        let outlook = match &window {
            Some(window) if is_kept => format!("The bucket and its current objects can be undeleted for {window}."),
            Some(window) => format!("Its history of {window} may be discarded too."),
            None if history.is_some() => Protection::None.describe().to_owned(),
            None => Protection::Unknown.describe().to_owned(),
        };
        confirm_async(format!("This removes the bucket {name} with {totals}. {outlook}")).await?;
        confirmed = Some(spool);
    }
    let dry_run = session.options.dry_run;
    let is_removed = !dry_run && try_delete(&bucket, args.force).await.context(name.clone())?;
    let flags = &bucket.store.flags;
    let rewind = |time| format!("cairn rewind s3://{} --to {}{flags}", bucket.bucket, date(time));
    let mut earlier = None;
    if !is_removed && args.force {
        let mut attempt = None;
        if window.is_some() && !dry_run {
            let history = bucket.history().await?;
            let next = NextSecond::of(&history).context("the server reported an invalid time")?;
            next.wait().await;
            attempt = Attempt::begin(&bucket, next.time);
            let oldest = history.oldest.and_then(|time| humantime::parse_rfc3339(&time).ok());
            earlier =
                attempt.as_ref().map(|first| first.began).filter(|began| *began < next.time && Some(*began) >= oldest);
            // Notes are also printed after an error or a signal.
            session.out.note(&format!("To undo: {}", rewind(earlier.unwrap_or(next.time))));
        }
        let entries = confirmed.as_ref().map_or_else(|| Ok(contents(session, &bucket, listed)), Spool::entries)?;
        Box::pin(remove_all(session, &bucket, entries, Guard::None, "remove")).await?;
        ensure!(!session.out.has_failed(), "{name} was not removed, because it could not be emptied");
        if !dry_run {
            bucket.delete_bucket().await.context(name.clone())?;
        }
        session.out.clear_notes();
        attempt.into_iter().for_each(Attempt::finish);
    }
    session.out.change("remove_bucket", name, json!({ "target": name }));
    if let Some(window) = window.filter(|_| is_kept) {
        let undelete =
            format!("cairn bucket undelete {}{}{flags}", bucket.bucket, id_flag(&bucket).await.unwrap_or_default());
        // The server cannot tell that attempts belong together, if a pause or writes lie between them.
        let rest = earlier.map(|began| format!(" && {} --missing-only", rewind(began))).unwrap_or_default();
        session.out.note(&format!("To undo within {window}: {undelete}{rest}"));
    }
    Ok(())
}

/// Returns the flag that tells the bucket that was just deleted from earlier and later ones of its name.
async fn id_flag(bucket: &Object) -> Option<String> {
    let page = bucket.store.call(routes::deleted_buckets().with("bucket", &bucket.bucket)).await.ok()?;
    let newest = page.buckets.iter().max_by_key(|found| &found.deleted).filter(|_| page.next.is_none())?;
    Some(format!(" --id {}", newest.id))
}

/// Deletes the bucket if it is empty. With `force`, returns false if only its contents prevent that, which shows
/// before any object is removed that the caller may delete the bucket.
async fn try_delete(bucket: &Object, force: bool) -> Result<bool> {
    match bucket.delete_bucket().await {
        Err(error) if force && has_code(&error, "BucketNotEmpty") && !names_snapshots(&error.to_string()) => Ok(false),
        result => result.map(|()| true),
    }
}

/// Lists a bucket's objects or versions, and then its incomplete uploads.
fn contents<'a>(session: &'a Session, bucket: &Object, listed: Listed) -> Entries<'a> {
    let all = |listed| list(session, &Place::Remote(bucket.clone()), &Query { deep: true, listed, ..Query::default() });
    all(listed).chain(all(Listed::Uploads)).boxed_local()
}

/// Fails if the bucket is known to have something that `--force` cannot list or remove.
async fn check_contents(session: &Session, bucket: &Object, listed: Listed) -> Result<()> {
    let uploads = bucket.page(Listed::Uploads, true, Cursor::default()).await;
    uploads.with_context(|| format!("cannot list the uploads of {bucket}, so nothing was removed"))?;
    let has_lock = listed == Listed::Versions && bucket.has_object_lock().await;
    if !has_lock && session.options.names_key.is_none() {
        return Ok(());
    }
    let check = |entry: Entry| async move {
        let version = entry.object(bucket);
        // A version that the caller cannot read, such as one with SSE-C, may still be removable.
        let is_locked = has_lock && entry.kind == Kind::Object && version.is_locked().await.unwrap_or(false);
        ensure!(!is_locked, "Object Lock protects a version of {version}, so nothing was removed");
        Ok(())
    };
    contents(session, bucket, listed).try_for_each_concurrent(session.parallel(), check).await?;
    ensure!(
        !session.names.saw_foreign_name(),
        "{bucket} has objects that this --names-key does not cover, so nothing was removed; omit it to remove them all"
    );
    Ok(())
}
