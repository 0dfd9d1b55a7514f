//! `cairn mb` and `cairn rb`: create and remove buckets.

use anyhow::{Context, Result, ensure};
use cairn_cli_client_arguments::{Mb, Rb};
use serde_json::json;

use super::remove::{Guard, remove_all};
use crate::error::ErrorResponse;
use crate::listing::{Query, list};
use crate::place::Place;
use crate::s3::{Listed, Object};
use crate::session::Session;

async fn bucket(session: &Session, text: &str) -> Result<Object> {
    let bucket = session.remote(text).await?;
    ensure!(bucket.key.is_empty(), "{text} is not a bucket, but a path in one; give only the bucket name");
    Ok(bucket)
}

pub async fn mb(session: &Session, args: Mb) -> Result<()> {
    let bucket = bucket(session, &args.bucket).await?;
    if !session.options.dry_run {
        let is_own = |refusal: &ErrorResponse| refusal.code == "BucketAlreadyOwnedByYou";
        match bucket.create_bucket(args.with_lock).await {
            Err(error) if args.ignore_existing && error.downcast_ref().is_some_and(is_own) => {}
            made => made.context(args.bucket.clone())?,
        }
        if args.with_versioning {
            bucket.enable_versioning().await.context("the bucket was created, but enabling versioning failed")?;
        }
    }
    session.out.change("make_bucket", &args.bucket, json!({ "target": args.bucket }));
    Ok(())
}

pub async fn rb(session: &Session, args: Rb) -> Result<()> {
    let bucket = bucket(session, &args.bucket).await?;
    if args.force {
        // Stores without versioning may not support listing versions.
        let unversioned = bucket.versioning().await.is_ok_and(|versioning| versioning == "Off");
        for listed in [if unversioned { Listed::Objects } else { Listed::Versions }, Listed::Uploads] {
            let entries =
                list(session, &Place::Remote(bucket.clone()), &Query { deep: true, listed, ..Query::default() });
            remove_all(session, &bucket, entries, Guard::None, "remove").await?;
        }
        ensure!(!session.out.has_failed(), "{} was not removed, because it could not be emptied", args.bucket);
    }
    if !session.options.dry_run {
        bucket.delete_bucket().await.context(args.bucket.clone())?;
    }
    session.out.change("remove_bucket", &args.bucket, json!({ "target": args.bucket }));
    Ok(())
}
