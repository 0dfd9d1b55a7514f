//! Bucket and user quotas. A quota is not enforced until the existing objects have been counted.

use cairn_gateway_admin_types::settings::{self, BucketQuota, UserQuota};
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::Request;
use cairn_gateway_core::routing::extract::{Cluster, Path, Query};
use cairn_gateway_core::routing::response::{Json, JsonReply};
use cairn_gateway_core::shares;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket, unexpected_rejection};
use cairn_gateway_protocol::params::Params;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::history::Overview;
use cairn_storage_api::meta::record::{Amount, DirectoryEntry, DirectoryState, Quota, Usage};
use cairn_storage_api::meta::{Command, Rejection, queries};
use cairn_storage_base::types::{Level, ROOT_GROUP, UserId};

pub(super) async fn of_bucket(Cluster(client): Cluster, Path([bucket]): Path<1>) -> JsonReply<BucketQuota> {
    bucket_report(&client, &bucket).await.map(Json)
}

pub(super) async fn set_of_bucket(
    Cluster(client): Cluster,
    Path([bucket]): Path<1>,
    Query(query): Query,
) -> JsonReply<BucketQuota> {
    set(&client, &bucket, Some(parse_quota(&query)?)).await?;
    bucket_report(&client, &bucket).await.map(Json)
}

pub(super) async fn remove_of_bucket(Cluster(client): Cluster, Path([bucket]): Path<1>) -> JsonReply<BucketQuota> {
    set(&client, &bucket, None).await?;
    bucket_report(&client, &bucket).await.map(Json)
}

async fn bucket_report(client: &Client, bucket: &str) -> Result<BucketQuota, S3Error> {
    let usage = usage(client, bucket).await?;
    let history = history(client, bucket).await?;
    let quota = render(usage.map(|usage| (usage.counts_from.is_none(), usage)));
    let (history_bytes, history_objects) = history.map(|history| (history.bytes, history.objects)).unzip();
    Ok(BucketQuota { bucket: bucket.to_owned(), quota, history_bytes, history_objects })
}

/// Renders a quota's usage, given whether the existing objects have been counted.
fn render(usage: Option<(bool, Usage)>) -> settings::Quota {
    let (counted, usage) = usage.unzip();
    let Quota { bytes, objects } = usage.as_ref().map(|usage| usage.quota).unwrap_or_default();
    let (used_bytes, used_objects) = usage.map(|usage| (usage.bytes, usage.objects)).unzip();
    settings::Quota { bytes, objects, used_bytes, used_objects, counted }
}

/// Fetches the overview of a bucket's history. Returns `None` if the cluster level has no history.
async fn history(client: &Client, bucket: &str) -> Result<Option<Overview>, S3Error> {
    if client.level() < Level::V4 {
        return Ok(None);
    }
    let entry = entry(client, bucket).await?;
    let overview = client.read(entry.group, queries::Overview { bucket: entry.id }).await?;
    overview.map(Some).ok_or_else(|| no_such_bucket(bucket))
}

pub(super) async fn of_user(gateway: Gateway, pass: Pass, Path([name]): Path<1>) -> JsonReply<UserQuota> {
    user_report(gateway.client(pass), find_user(&gateway, &name).await?.id, &name).await.map(Json)
}

pub(super) async fn set_of_user(
    gateway: Gateway,
    pass: Pass,
    Path([name]): Path<1>,
    request: Request,
) -> JsonReply<UserQuota> {
    let owner = find_user(&gateway, &name).await?;
    change_of_user(gateway.client(pass), &request.caller, &owner, Some(parse_quota(&request.query)?)).await
}

pub(super) async fn remove_of_user(
    gateway: Gateway,
    pass: Pass,
    Path([name]): Path<1>,
    request: Request,
) -> JsonReply<UserQuota> {
    change_of_user(gateway.client(pass), &request.caller, &find_user(&gateway, &name).await?, None).await
}

async fn find_user(gateway: &Gateway, name: &str) -> Result<Caller, S3Error> {
    gateway.refresh_users().await;
    let unknown = || S3Error::with(Code::NoSuchEntity, format!("There is no user {name}."));
    Ok(gateway.user_by_name(name).await?.ok_or_else(unknown)?.0)
}

async fn change_of_user(
    client: &Client,
    caller: &Caller,
    owner: &Caller,
    quota: Option<Quota>,
) -> JsonReply<UserQuota> {
    if owner.is_root() && !caller.is_root() {
        return Err(S3Error::with(Code::AccessDenied, "Only root can change the quota of the root user."));
    }
    shares::set(client, owner.id, quota).await?;
    tracing::info!(user = owner.name, quota = describe(quota), "the quota of a user was changed");
    user_report(client, owner.id, &owner.name).await.map(Json)
}

async fn user_report(client: &Client, user: UserId, name: &str) -> Result<UserQuota, S3Error> {
    let all = shares::all(client, user).await?;
    let (quota, Amount { objects, bytes }) = (all.iter().flatten().next().map(|share| share.quota), shares::held(&all));
    let usage =
        quota.map(|quota| (shares::are_counted(&all, quota), Usage { quota, bytes, objects, counts_from: None }));
    Ok(UserQuota { user: name.to_owned(), quota: render(usage) })
}

fn parse_quota(query: &Params) -> Result<Quota, S3Error> {
    let number = |name: &str| {
        let invalid = |_| S3Error::with(Code::InvalidArgument, format!("The parameter {name} must be a number."));
        query.get(name).map(str::parse::<u64>).transpose().map_err(invalid)
    };
    match (number("bytes")?, number("objects")?) {
        (None, None) => {
            Err(S3Error::with(Code::InvalidArgument, "A quota needs a limit on bytes, on objects, or on both."))
        }
        (bytes, objects) => Ok(Quota { bytes, objects }),
    }
}

/// Sets or removes a bucket's quota.
///
/// # Errors
/// `NoSuchBucket`, or the error of a Raft group that does not respond.
pub async fn set(client: &Client, bucket: &str, quota: Option<Quota>) -> Result<(), S3Error> {
    let entry = entry(client, bucket).await?;
    let command = Command::SetQuota { bucket: entry.id, quota };
    match client.submit(entry.group, command).await? {
        Ok(_) => {
            tracing::info!(bucket, quota = describe(quota), "the quota of a bucket was changed");
            Ok(())
        }
        Err(Rejection::UnknownBucket) => Err(no_such_bucket(bucket)),
        Err(rejection) => Err(unexpected_rejection(rejection)),
    }
}

/// Returns a bucket's usage, if it has a quota.
///
/// # Errors
/// As [`set`].
pub async fn usage(client: &Client, bucket: &str) -> Result<Option<Usage>, S3Error> {
    let entry = entry(client, bucket).await?;
    let usage = client.read(entry.group, queries::Usage { bucket: entry.id }).await?;
    // A bucket without limits is counted only for its owner's quota.
    Ok(usage.filter(|usage| usage.quota != Quota::default()))
}

pub(super) async fn entry(client: &Client, bucket: &str) -> Result<DirectoryEntry, S3Error> {
    let entry = client
        .read(ROOT_GROUP, queries::Directory { name: bucket.to_owned() })
        .await?
        .filter(|entry| entry.state == DirectoryState::Active);
    entry.ok_or_else(|| no_such_bucket(bucket))
}

/// Describes a quota for the log.
fn describe(quota: Option<Quota>) -> String {
    let Some(Quota { bytes, objects }) = quota else { return "none".to_owned() };
    let limit = |limit: Option<u64>| limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string());
    format!("{} bytes, {} objects", limit(bytes), limit(objects))
}
