//! `cairn share`: creates presigned URLs, and adds recipients to encrypted objects.

use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use futures::{FutureExt, StreamExt, TryStreamExt, future};
use serde_json::json;

use super::run_parallel_reporting_errors;
use crate::arguments::{DecryptionArgs, ShareArgs};
use crate::encryption::AgeKeys;
use crate::limits::MIN_PART_SIZE;
use crate::listing::{SelectionQuery, select_entries};
use crate::output::format_time;
use crate::place::ClientPath;
use crate::s3::{ClientWriteCondition, RemoteObject};
use crate::session::ClientSession;
use crate::upload::ObjectUpload;

pub async fn run(session: &ClientSession, args: ShareArgs) -> Result<()> {
    ensure!(
        (1..=7 * 86_400).contains(&args.expires.as_secs()),
        "--expires must be from 1s to 7d, not {}",
        args.expires
    );
    let object = session.resolve_remote(&args.path).await?;
    let place = ClientPath::Remote(object.clone());
    if args.upload {
        ensure!(!place.is_written_as_folder(), "an upload URL must name a single key; write {place}NAME");
        return print_presigned_url(session, &object, &args).await;
    }
    let secrets = DecryptionArgs { identity: args.identity.clone(), ..DecryptionArgs::default() };
    let keys = &AgeKeys::load_or_prompt(&args.add_recipient, &secrets, false)?;
    let args = &args;
    let selection =
        select_entries(session, &place, &SelectionQuery { recursive: args.recursive, ..SelectionQuery::default() })
            .await?;
    let folder = object.with_key(selection.folder.path());
    let entries = selection.entries.try_filter(|entry| future::ready(!entry.is_folder_marker()));
    let share = |object: RemoteObject| async move {
        match keys.can_encrypt() {
            true => rewrite_with_added_recipients(session, &object, keys).await.with_context(|| object.to_string()),
            false => print_presigned_url(session, &object, args).await,
        }
    };
    run_parallel_reporting_errors(session, entries.boxed_local(), &|entry| {
        share(entry.to_object_in(&folder)).boxed_local()
    })
    .await?;
    session.out.report_if_no_results(&format!("nothing matches at {place}, so nothing was shared"));
    Ok(())
}

async fn print_presigned_url(session: &ClientSession, object: &RemoteObject, args: &ShareArgs) -> Result<()> {
    let expires = format_time(SystemTime::now() + *args.expires);
    let url = object.presign(args.upload, *args.expires).await?;
    session.out.print_result(&url, &json!({ "path": object.to_string(), "url": url, "expires": expires }));
    Ok(())
}

/// Adds recipients to an encrypted object by rewriting only its age header. The first 5 MiB are downloaded and uploaded
/// again, because S3 accepts no smaller part. The store copies the remainder itself.
async fn rewrite_with_added_recipients(session: &ClientSession, object: &RemoteObject, keys: &AgeKeys) -> Result<()> {
    let head = object.head().await?;
    ensure!(head.size > 0, "the object is empty, so it is not encrypted with age");
    let old = object.get_range(&head.etag, &(0..head.size.min(MIN_PART_SIZE))).await?;
    let new = keys.add_recipients_to_header(&old)?;
    if !session.options.dry_run {
        let attributes = object.fetch_attributes(&head).await?;
        let condition = ClientWriteCondition::ETag(head.etag.clone());
        ObjectUpload { session, target: object, attributes, condition }
            .copy_replacing_prefix(object, &head, &old, new.into())
            .await?;
    }
    session.out.print_change_unless_quiet(
        "add_recipient",
        &object.to_string(),
        json!({ "target": object.to_string() }),
    );
    Ok(())
}
