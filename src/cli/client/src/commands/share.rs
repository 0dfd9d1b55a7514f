//! `cairn share`: creates presigned URLs, and adds recipients to encrypted objects.

use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use cairn_cli_client_arguments::limits::MIN_PART_SIZE;
use cairn_cli_client_arguments::{Secrets, Share};
use futures::{FutureExt, StreamExt, TryStreamExt, future};
use serde_json::json;

use super::each;
use crate::encryption::Keys;
use crate::listing::{Query, select};
use crate::output::date;
use crate::place::Place;
use crate::s3::{Condition, Object};
use crate::session::Session;
use crate::upload::Upload;

pub async fn run(session: &Session, args: Share) -> Result<()> {
    ensure!(
        (1..=7 * 86_400).contains(&args.expires.as_secs()),
        "--expires must be from 1s to 7d, not {}",
        args.expires
    );
    let object = session.remote(&args.path).await?;
    let place = Place::Remote(object.clone());
    if args.upload {
        ensure!(!place.is_written_as_folder(), "an upload URL must name a single key; write {place}NAME");
        return link(session, &object, &args).await;
    }
    let secrets = Secrets { identity: args.identity.clone(), ..Secrets::default() };
    let (keys, args) = (&Keys::load(&args.add_recipient, &secrets, false)?, &args);
    let selection = select(session, &place, &Query { deep: args.recursive, ..Query::default() }).await?;
    let folder = object.with_key(selection.folder.path());
    let entries = selection.entries.try_filter(|entry| future::ready(!entry.is_folder_marker()));
    let share = |object: Object| async move {
        match keys.encrypts() {
            true => add_recipients(session, &object, keys).await.with_context(|| object.to_string()),
            false => link(session, &object, args).await,
        }
    };
    each(session, entries.boxed_local(), &|entry| share(entry.object(&folder)).boxed_local()).await?;
    session.out.report_if_no_results(&format!("nothing matches at {place}, so nothing was shared"));
    Ok(())
}

async fn link(session: &Session, object: &Object, args: &Share) -> Result<()> {
    let (expires, url) = (date(SystemTime::now() + *args.expires), object.presign(args.upload, *args.expires).await?);
    session.out.line(&url, &json!({ "path": object.to_string(), "url": url, "expires": expires }));
    Ok(())
}

/// Adds recipients to an encrypted object by rewriting only its age header. The first 5 MiB are downloaded and uploaded
/// again, because S3 accepts no smaller part. The store copies the remainder itself.
async fn add_recipients(session: &Session, object: &Object, keys: &Keys) -> Result<()> {
    let head = object.head().await?;
    ensure!(head.size > 0, "the object is empty, so it is not encrypted with age");
    let old = object.get(&head.etag, &(0..head.size.min(MIN_PART_SIZE))).await?;
    let new = keys.with_more_recipients(&old)?;
    if !session.options.dry_run {
        let (attributes, condition) = (object.attributes(&head).await?, Condition::ETag(head.etag.clone()));
        Upload { session, target: object, attributes, condition }.splice(object, &head, &old, new.into()).await?;
    }
    session.out.change("add_recipient", &object.to_string(), json!({ "target": object.to_string() }));
    Ok(())
}
