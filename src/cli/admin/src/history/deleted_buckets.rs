//! `cairn bucket deleted`, `undelete` and `purge`: the deleted buckets that their history windows still keep.
//!
//! Backups and key rotation include a deleted bucket, and `cairn fsck` calls it `NAME_deleted_ID`. Buckets of role
//! sessions belong to root, so among those sessions only the policies decide who may undelete one.

use anyhow::{Context, Result, bail};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, needs_confirmation, require_typed_yes};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::deleted_buckets::{DeletedBucket, PurgeDeletedRequest, UndeleteRequest};
use cairn_gateway_admin_types::routes;
use clap::{Args, Subcommand};
use serde_json::json;

use super::arguments::{ConsentArgs, RestoreMatchArgs, RewindOptions};
use super::moment::MomentArgument;
use super::output::{HistoryOutput, truncate_to_seconds};
use super::restore;
use super::target::{HistoryTarget, parse_bucket_name, validate_bucket_argument};

#[derive(Debug, Subcommand)]
pub enum DeletedBucketCommand {
    /// List the deleted buckets that can be brought back.
    Deleted {
        /// List only the buckets that had this name.
        #[arg(value_parser = validate_bucket_argument)]
        bucket: Option<String>,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Bring back a deleted bucket with its settings, and the objects that it had before it was emptied.
    ///
    /// A deleted bucket is kept for the length of its history window. Noncurrent versions do not return.
    ///
    /// Its replication queues are lost. The rules return disabled under a new name or owner, or if the cluster was
    /// restored from a backup meanwhile.
    Undelete {
        #[command(flatten)]
        choice: DeletedBucketArgs,
        /// Give the bucket another name, for example because its own is taken.
        ///
        /// Needs root, or an owner without policies. The bucket is renamed in its own policy, but not in users'
        /// policies.
        #[arg(long = "as", value_name = "NAME", value_parser = parse_bucket_name)]
        name: Option<String>,
        /// Give the bucket to this user, for example because its owner was removed. Needs root.
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
        /// Restore no objects, so that you can choose the time with `cairn rewind`.
        #[arg(long)]
        empty: bool,
    },
    /// Discard a deleted bucket for good, and free its space.
    Purge {
        #[command(flatten)]
        choice: DeletedBucketArgs,
        #[command(flatten)]
        consent: ConsentArgs,
    },
}

#[derive(Debug, Args)]
pub struct DeletedBucketArgs {
    /// Name of the deleted bucket.
    #[arg(value_parser = validate_bucket_argument)]
    bucket: String,
    /// The id from `cairn bucket deleted`, if several deleted buckets had this name.
    #[arg(long)]
    id: Option<u64>,
    #[command(flatten)]
    endpoint: AdminEndpoint,
}

pub(crate) async fn run(mut command: DeletedBucketCommand) -> Result<()> {
    match &mut command {
        DeletedBucketCommand::Deleted { bucket: None, .. } => {}
        DeletedBucketCommand::Deleted { bucket: Some(bucket), endpoint } => {
            endpoint.select_alias_and_reduce_to_bucket(bucket)?
        }
        DeletedBucketCommand::Undelete { choice, .. } | DeletedBucketCommand::Purge { choice, .. } => {
            choice.endpoint.select_alias_and_reduce_to_bucket(&mut choice.bucket)?
        }
    }
    match command {
        DeletedBucketCommand::Deleted { bucket, endpoint } => {
            let buckets = list_deleted_buckets(&endpoint, bucket.as_deref()).await?;
            HistoryOutput::new(&endpoint).print_text_or_json(&render_table(&buckets), &json!({ "buckets": buckets }))
        }
        DeletedBucketCommand::Undelete { choice, name, owner, empty } => {
            let deleted = find_deleted_bucket(&choice).await?;
            undelete_and_restore_objects(
                &choice.endpoint,
                &deleted,
                &UndeleteRequest { id: deleted.id, name, owner },
                empty,
            )
            .await
        }
        DeletedBucketCommand::Purge { choice, consent } => {
            confirm_and_purge(&choice.endpoint, &find_deleted_bucket(&choice).await?, consent).await
        }
    }
}

async fn list_deleted_buckets(endpoint: &AdminEndpoint, name: Option<&str>) -> Result<Vec<DeletedBucket>> {
    let mut buckets = Vec::new();
    let mut after = None::<String>;
    loop {
        let page = endpoint
            .call(routes::deleted_buckets().with_optional_query("after", after).with_optional_query("bucket", name))
            .await?;
        buckets.extend(page.buckets);
        after = page.next;
        if after.is_none() {
            return Ok(buckets);
        }
    }
}

fn render_table(buckets: &[DeletedBucket]) -> Vec<String> {
    if buckets.is_empty() {
        return vec!["No deleted buckets.".to_owned()];
    }
    let line = |[id, deleted, expires, size, owner, name]: [&str; 6]| {
        format!("{id:<7} {deleted:<21} {expires:<21} {size:<11} {owner:<15} {name}")
    };
    let rows = buckets.iter().map(|DeletedBucket { id, name, owner, deleted, expires, usage, .. }| {
        let size = ByteSize(usage.bytes).to_string();
        let owner = owner.as_deref().unwrap_or("(removed)");
        line([&id.to_string(), &truncate_to_seconds(deleted), &truncate_to_seconds(expires), &size, owner, name])
    });
    std::iter::once(line(["ID", "DELETED", "KEPT UNTIL", "SIZE", "OWNER", "NAME"])).chain(rows).collect()
}

/// Returns the one deleted bucket that the arguments select.
async fn find_deleted_bucket(DeletedBucketArgs { bucket, id, endpoint }: &DeletedBucketArgs) -> Result<DeletedBucket> {
    let mut candidates = list_deleted_buckets(endpoint, Some(bucket)).await?;
    candidates.retain(|deleted| id.is_none_or(|id| id == deleted.id));
    match (candidates.as_slice(), id) {
        ([one], _) => Ok(one.clone()),
        ([], Some(id)) => bail!("no deleted bucket named {bucket} has the id {id}; see `cairn bucket deleted`"),
        ([], None) => bail!(
            "you have no deleted bucket named {bucket}; a bucket is kept only for the length of its history window. If \
             an undelete was interrupted, finish it with `cairn snapshot restore {bucket} before-delete --missing-only{}`",
            endpoint.flags_for_suggested_command()
        ),
        (several, _) => bail!(
            "{} deleted buckets were named {bucket}; choose one with --id from `cairn bucket deleted {bucket}`",
            several.len()
        ),
    }
}

async fn undelete_and_restore_objects(
    endpoint: &AdminEndpoint,
    deleted: &DeletedBucket,
    request: &UndeleteRequest,
    empty: bool,
) -> Result<()> {
    let undeleted = endpoint.call(routes::undelete_bucket(&deleted.name, request)).await?;
    let mut output = HistoryOutput::new(endpoint);
    let bucket = &undeleted.bucket;
    for warning in &undeleted.warnings {
        output.print_to_stderr(&format!("warning: {warning}"));
    }
    let message = format!("Undeleted bucket {bucket} with its settings.");
    let Some(snapshot) = &undeleted.snapshot else {
        let reason =
            format!("It is empty: its window shows no deletes that emptied it. See `cairn history show {bucket}`.");
        return output.print_text_or_json(&[message, reason], &undeleted);
    };
    let time = deleted.emptied.as_deref().map(truncate_to_seconds).unwrap_or_default();
    let command = format!(
        "cairn snapshot restore s3://{bucket} {snapshot} --missing-only{}",
        endpoint.flags_for_suggested_command()
    );
    if empty {
        return output
            .print_text_or_json(&[message, format!("To restore its objects as of {time}: {command}")], &undeleted);
    }
    output.print_text_or_json(
        &[message, format!("Restoring its objects as of {time}, before it was emptied.")],
        &undeleted,
    )?;
    // Clients may already write again. Their objects stay, so there is nothing to confirm or to undo.
    let matching = RestoreMatchArgs { missing_only: true, skip_failed: true, ..RestoreMatchArgs::default() };
    let consent = ConsentArgs { yes: true };
    let options = RewindOptions { dry_run: false, no_undo: true, quiet: true, matching, consent };
    let target = HistoryTarget { bucket: bucket.clone(), prefix: String::new() };
    let result = restore::run(endpoint, &target, &MomentArgument::Snapshot(snapshot.clone()), options).await;
    result.with_context(|| format!("the bucket is back, but not all of its objects; finish with `{command}`"))
}

async fn confirm_and_purge(endpoint: &AdminEndpoint, deleted: &DeletedBucket, consent: ConsentArgs) -> Result<()> {
    let DeletedBucket { id, name, usage, .. } = deleted;
    let time = truncate_to_seconds(&deleted.deleted);
    let versions = format_count(usage.objects, "past version");
    let subject = format!("the bucket {name} that was deleted at {time}, with {versions} ({})", ByteSize(usage.bytes));
    if needs_confirmation(consent.yes) {
        require_typed_yes(&format!("This discards {subject}, and cannot be undone."))?;
    }
    endpoint.call(routes::purge_deleted_bucket(name, &PurgeDeletedRequest { id: *id })).await?;
    HistoryOutput::new(endpoint)
        .print_text_or_json(&[format!("Purged {subject}. Garbage collection frees the space.")], deleted)
}
