//! Bucket and user quotas. A quota is not enforced until the existing objects have been counted.

use cairn_gateway_admin_types::settings::{self, BucketQuota, UserQuota};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::Caller;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_core::routing::extract::{AuthorizedClient, PathParams, QueryParams};
use cairn_gateway_core::routing::response::{JsonResult, SortedJson};
use cairn_gateway_core::shares;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, no_such_bucket};
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::history::BucketHistoryOverview;
use cairn_storage_api::meta::record::{BucketUsage, DirectoryEntry, DirectoryState, Quota, UsageAmount};
use cairn_storage_api::meta::{Command, Rejection, queries};
use cairn_storage_base::types::{ClusterLevel, ROOT_GROUP, UserId};

pub(super) async fn get_bucket_quota(
    AuthorizedClient(client): AuthorizedClient,
    PathParams([bucket]): PathParams<1>,
) -> JsonResult<BucketQuota> {
    fetch_bucket_quota_report(&client, &bucket).await.map(SortedJson)
}

pub(super) async fn put_bucket_quota(
    AuthorizedClient(client): AuthorizedClient,
    PathParams([bucket]): PathParams<1>,
    QueryParams(query): QueryParams,
) -> JsonResult<BucketQuota> {
    set_bucket_quota(&client, &bucket, Some(parse_quota(&query)?)).await?;
    fetch_bucket_quota_report(&client, &bucket).await.map(SortedJson)
}

pub(super) async fn remove_bucket_quota(
    AuthorizedClient(client): AuthorizedClient,
    PathParams([bucket]): PathParams<1>,
) -> JsonResult<BucketQuota> {
    set_bucket_quota(&client, &bucket, None).await?;
    fetch_bucket_quota_report(&client, &bucket).await.map(SortedJson)
}

async fn fetch_bucket_quota_report(client: &Client, bucket: &str) -> Result<BucketQuota, S3Error> {
    let usage = load_usage_if_bucket_has_quota(client, bucket).await?;
    let history = load_history_overview(client, bucket).await?;
    let quota = build_quota_report(usage.map(|usage| QuotaUsage { is_counted: usage.counts_from.is_none(), usage }));
    let (history_bytes, history_objects) = history.map(|history| (history.bytes, history.objects)).unzip();
    Ok(BucketQuota { bucket: bucket.to_owned(), quota, history_bytes, history_objects })
}

/// A quota with its usage.
struct QuotaUsage {
    usage: BucketUsage,
    /// Whether the objects that existed before the quota have been counted.
    is_counted: bool,
}

fn build_quota_report(usage: Option<QuotaUsage>) -> settings::QuotaReport {
    let (counted, usage) = usage.map(|QuotaUsage { is_counted, usage }| (is_counted, usage)).unzip();
    let Quota { bytes, objects } = usage.as_ref().map(|usage| usage.quota).unwrap_or_default();
    let (used_bytes, used_objects) = usage.map(|usage| (usage.bytes, usage.objects)).unzip();
    settings::QuotaReport { bytes, objects, used_bytes, used_objects, counted }
}

/// Fetches the overview of a bucket's history. Returns `None` if the cluster level has no history.
async fn load_history_overview(client: &Client, bucket: &str) -> Result<Option<BucketHistoryOverview>, S3Error> {
    if client.level() < ClusterLevel::V4 {
        return Ok(None);
    }
    let entry = require_active_bucket(client, bucket).await?;
    let overview = client.read(entry.group, queries::Overview { bucket: entry.id }).await?;
    overview.map(Some).ok_or_else(|| no_such_bucket(bucket))
}

pub(super) async fn get_user_quota(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
) -> JsonResult<UserQuota> {
    fetch_user_quota_report(gateway.client(pass), refresh_and_require_user(&gateway, &name).await?.id, &name)
        .await
        .map(SortedJson)
}

pub(super) async fn put_user_quota(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    request: GatewayRequest,
) -> JsonResult<UserQuota> {
    let owner = refresh_and_require_user(&gateway, &name).await?;
    change_user_quota(gateway.client(pass), &request.caller, &owner, Some(parse_quota(&request.query)?)).await
}

pub(super) async fn remove_user_quota(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    request: GatewayRequest,
) -> JsonResult<UserQuota> {
    change_user_quota(gateway.client(pass), &request.caller, &refresh_and_require_user(&gateway, &name).await?, None)
        .await
}

async fn refresh_and_require_user(gateway: &Gateway, name: &str) -> Result<Caller, S3Error> {
    gateway.refresh_users().await;
    let unknown = || S3Error::with_message(Code::NoSuchEntity, format!("There is no user {name}."));
    Ok(gateway.find_user_with_disabled_flag(name).await?.ok_or_else(unknown)?.0)
}

async fn change_user_quota(
    client: &Client,
    caller: &Caller,
    owner: &Caller,
    quota: Option<Quota>,
) -> JsonResult<UserQuota> {
    if owner.is_root() && !caller.is_root() {
        return Err(S3Error::with_message(Code::AccessDenied, "Only root can change the quota of the root user."));
    }
    shares::set_user_quota(client, owner.id, quota).await?;
    tracing::info!(user = owner.name, quota = describe_quota(quota), "the quota of a user was changed");
    fetch_user_quota_report(client, owner.id, &owner.name).await.map(SortedJson)
}

async fn fetch_user_quota_report(client: &Client, user: UserId, name: &str) -> Result<UserQuota, S3Error> {
    let group_shares = shares::read_all_shares(client, user).await?;
    let quota = group_shares.iter().flatten().next().map(|share| share.quota);
    let UsageAmount { objects, bytes } = shares::total_usage(&group_shares);
    let usage = quota.map(|quota| QuotaUsage {
        is_counted: shares::is_usage_counted(&group_shares, quota),
        usage: BucketUsage { quota, bytes, objects, counts_from: None },
    });
    Ok(UserQuota { user: name.to_owned(), quota: build_quota_report(usage) })
}

fn parse_quota(query: &RequestParams) -> Result<Quota, S3Error> {
    let parse_limit = |name: &str| {
        let invalid =
            |_| S3Error::with_message(Code::InvalidArgument, format!("The parameter {name} must be a number."));
        query.get(name).map(str::parse::<u64>).transpose().map_err(invalid)
    };
    match (parse_limit("bytes")?, parse_limit("objects")?) {
        (None, None) => {
            Err(S3Error::with_message(Code::InvalidArgument, "A quota needs a limit on bytes, on objects, or on both."))
        }
        (bytes, objects) => Ok(Quota { bytes, objects }),
    }
}

/// Sets or removes a bucket's quota.
///
/// # Errors
/// `NoSuchBucket`, or the error of a Raft group that does not respond.
pub async fn set_bucket_quota(client: &Client, bucket: &str, quota: Option<Quota>) -> Result<(), S3Error> {
    let entry = require_active_bucket(client, bucket).await?;
    let command = Command::SetQuota { bucket: entry.id, quota };
    match client.submit(entry.group, command).await? {
        Ok(_) => {
            tracing::info!(bucket, quota = describe_quota(quota), "the quota of a bucket was changed");
            Ok(())
        }
        Err(Rejection::UnknownBucket) => Err(no_such_bucket(bucket)),
        Err(rejection) => Err(log_unexpected_rejection(rejection)),
    }
}

/// Returns a bucket's usage, if it has a quota.
///
/// # Errors
/// As [`set_bucket_quota`].
pub async fn load_usage_if_bucket_has_quota(client: &Client, bucket: &str) -> Result<Option<BucketUsage>, S3Error> {
    let entry = require_active_bucket(client, bucket).await?;
    let usage = client.read(entry.group, queries::Usage { bucket: entry.id }).await?;
    // A bucket without limits is counted only for its owner's quota.
    Ok(usage.filter(|usage| usage.quota != Quota::default()))
}

pub(super) async fn require_active_bucket(client: &Client, bucket: &str) -> Result<DirectoryEntry, S3Error> {
    let entry = client
        .read(ROOT_GROUP, queries::Directory { name: bucket.to_owned() })
        .await?
        .filter(|entry| entry.state == DirectoryState::Active);
    entry.ok_or_else(|| no_such_bucket(bucket))
}

/// Describes a quota for the log.
fn describe_quota(quota: Option<Quota>) -> String {
    let Some(Quota { bytes, objects }) = quota else { return "none".to_owned() };
    let limit = |limit: Option<u64>| limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string());
    format!("{} bytes, {} objects", limit(bytes), limit(objects))
}
