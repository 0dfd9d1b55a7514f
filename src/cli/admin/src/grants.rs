//! `cairn grant`, `revoke` and `grants`: per-object access grants. Bucket owners can run them with their own keys.

use anyhow::Result;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::time_argument::parse_future_time;
use cairn_cli_common::{errln, json::print_json_or_text, outln, terminal::escape_for_terminal};
use cairn_gateway_admin_types::identities::{self, GrantRight, NewGrant};
use cairn_gateway_admin_types::routes;
use clap::Args;
use futures::future::BoxFuture;
use serde_json::json;

#[derive(Debug, Args)]
pub struct GrantArgs {
    /// User who receives the grant.
    #[arg(value_name = "USER")]
    pub user: String,
    /// Access to grant; `write` allows putting, deleting and reading.
    ///
    /// Reading includes versions. Neither grant allows listing, deleting a version by ID, or access to ACLs and tags. A
    /// Deny in any policy overrides a grant.
    ///
    /// A bucket can have 10,000 grants, of 256 KiB in total. While disks are full, a change that leaves more than 20
    /// KiB of grants is rejected, even a revocation.
    #[arg(value_name = "read|write", value_parser = ["read", "write"])]
    pub right: String,
    /// Object to grant access to. A key that ends with `*` matches all keys with that prefix.
    #[arg(value_name = "s3://BUCKET/KEY")]
    pub object: String,
    /// When the grant expires: a duration such as 30d, a date such as 2030-01-31 (its start in UTC), or a time.
    #[arg(long, value_name = "TIME", value_parser = parse_future_time)]
    pub until: Option<humantime::Timestamp>,
    #[command(flatten)]
    pub endpoint: AdminEndpoint,
}

#[derive(Debug, Args)]
pub struct RevokeArgs {
    /// User name, or the user ID if the user has been removed.
    #[arg(value_name = "USER")]
    pub user: String,
    /// Object or pattern, exactly as it was granted.
    #[arg(value_name = "s3://BUCKET/KEY")]
    pub object: String,
    #[command(flatten)]
    pub endpoint: AdminEndpoint,
}

#[derive(Debug, Args)]
pub struct ListGrantsArgs {
    /// List only the grants on this bucket, or those that match this key.
    #[arg(value_name = "s3://BUCKET[/KEY]")]
    pub object: Option<String>,
    /// List only the grants of this user.
    #[arg(long, value_name = "USER")]
    pub user: Option<String>,
    #[command(flatten)]
    pub endpoint: AdminEndpoint,
}

/// Runs `cairn grant`.
///
/// # Errors
/// The user or bucket does not exist, the caller may not change the bucket's policy, or the request fails.
#[inline(never)]
pub fn run_grant(args: GrantArgs) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_grant_unboxed(args))
}

async fn run_grant_unboxed(args: GrantArgs) -> Result<()> {
    let GrantArgs { user, right, object, until, mut endpoint } = args;
    let (bucket, key) = endpoint.select_alias_and_split_object_path(&object, true)?;
    let until = until.map(|at| humantime::format_rfc3339_seconds(at.into()).to_string());
    let right = if right == "write" { GrantRight::Write } else { GrantRight::Read };
    let call = routes::grant(bucket, &NewGrant { user: user.clone(), key: key.to_owned(), right, until });
    let until = |grant: &identities::GrantDetails| {
        grant.until.as_ref().map(|until| format!(" until {until}")).unwrap_or_default()
    };
    endpoint.call_and_print(call, |grant| format!("{user} may {right} {object}{}.\n", until(grant))).await?;
    if key.ends_with('/') || key.trim_end_matches('*').contains('*') {
        errln!(
            "Warning: only a final * is a wildcard, and all else is literal. For a folder's objects, grant FOLDER/*."
        );
    }
    Ok(())
}

/// Runs `cairn revoke`.
///
/// # Errors
/// The grant does not exist. Otherwise as for [`run_grant`].
#[inline(never)]
pub fn run_revoke(args: RevokeArgs) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_revoke_unboxed(args))
}

async fn run_revoke_unboxed(args: RevokeArgs) -> Result<()> {
    let RevokeArgs { user, object, mut endpoint } = args;
    let (bucket, key) = endpoint.select_alias_and_split_object_path(&object, true)?;
    endpoint.call(routes::revoke(bucket).with_query("key", key).with_query("user", &user)).await?;
    print_json_or_text(&endpoint, &json!({ "revoked": object }), || outln!("Revoked."));
    // The caller may have the right to change grants without the right to list them.
    if let Ok(remaining) = endpoint.call(routes::grants(bucket).with_query("key", key).with_query("user", &user)).await
        && let Some(identities::GrantDetails { right, key, .. }) = remaining.grants.first()
    {
        errln!(
            "Warning: {user} still has a grant to {right} s3://{bucket}/{}; see `cairn grants`.",
            escape_for_terminal(key)
        );
    }
    Ok(())
}

/// Runs `cairn grants`.
///
/// # Errors
/// The user or bucket does not exist, the caller may not read the bucket's policy, or the request fails.
#[inline(never)]
pub fn list(args: ListGrantsArgs) -> BoxFuture<'static, Result<()>> {
    Box::pin(list_unboxed(args))
}

async fn list_unboxed(args: ListGrantsArgs) -> Result<()> {
    let ListGrantsArgs { object, user, mut endpoint } = args;
    let location = object.as_deref().map(|object| endpoint.select_alias_and_split_object_path(object, false));
    let (bucket, key) = location.transpose()?.unwrap_or_default();
    let mut grants = Vec::new();
    let mut after = None::<String>;
    loop {
        let call = if bucket.is_empty() {
            routes::all_grants().with_optional_query("after", after)
        } else {
            routes::grants(bucket)
        };
        let page = endpoint.call(call.with_query("key", key).with_optional_query("user", user.as_ref())).await?;
        grants.extend(page.grants);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    print_json_or_text(&endpoint, &json!({ "grants": grants }), || {
        outln!("{:<34}{:<8}{:<26}OBJECTS", "USER", "RIGHT", "UNTIL");
        for identities::GrantDetails { bucket, key, right, until, user, user_id } in &grants {
            let user = user.as_ref().unwrap_or(user_id);
            let until = until.as_deref().unwrap_or("-");
            outln!("{user:<34}{right:<8}{until:<26}s3://{bucket}/{key}");
        }
    });
    Ok(())
}
