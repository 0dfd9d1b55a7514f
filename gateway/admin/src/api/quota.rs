//! Bucket and user quotas. `GET /_cairn/admin/v1/quota/BUCKET` returns `{"bucket", "bytes", "objects", "used_bytes",
//! "used_objects", "counted"}`; without a quota, all but the first are `null`. `POST` with `?bytes=N&objects=N` sets
//! the quota (an omitted limit is unlimited) and `DELETE` removes it; both return the same as `GET`. A quota is not
//! enforced until the existing objects have been counted. `"history_bytes"` and `"history_objects"` are the past
//! versions that snapshots and the history window hold, with or without a quota; they are `null` below cluster level 4.
//!
//! `/_cairn/admin/v1/user-quota/NAME` does the same for all buckets that a user owns, with `"user"` for `"bucket"`.

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_core::shares;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket, unexpected};
use cairn_storage_api::meta::history::{HistoryAnswer, HistoryQuery, Overview};
use cairn_storage_api::meta::record::{DirectoryEntry, DirectoryState, Quota, Usage};
use cairn_storage_api::meta::{Answer, Command, Query, Rejection};
use cairn_storage_base::types::Level;
use serde_json::{Value, json};

/// Sets or removes a bucket's quota if the request asks for that, and returns the quota and usage.
///
/// # Errors
/// `NoSuchBucket`, `InvalidArgument`, or the error of a Raft group that does not respond.
pub async fn handle(gateway: &Gateway, pass: Pass, request: &Request, bucket: &str) -> Result<Value, S3Error> {
    if let Some(quota) = requested_quota(request)? {
        set(gateway, pass, bucket, quota).await?;
    }
    let usage = usage(gateway, pass, bucket).await?;
    let history = history(gateway, pass, bucket).await?;
    let of = |field: fn(&Usage) -> Option<u64>| usage.as_ref().and_then(field);
    Ok(json!({
        "bucket": bucket,
        "bytes": of(|usage| usage.quota.bytes),
        "objects": of(|usage| usage.quota.objects),
        "used_bytes": of(|usage| Some(usage.bytes)),
        "used_objects": of(|usage| Some(usage.objects)),
        "counted": usage.as_ref().map(|usage| usage.counts_from.is_none()),
        "history_bytes": history.as_ref().map(|history| history.bytes),
        "history_objects": history.as_ref().map(|history| history.objects),
    }))
}

/// Fetches the overview of a bucket's history. Returns `None` if the cluster level has no history.
async fn history(gateway: &Gateway, pass: Pass, bucket: &str) -> Result<Option<Overview>, S3Error> {
    if gateway.level() < Level::V4 {
        return Ok(None);
    }
    let entry = entry(gateway, pass, bucket).await?;
    let query = Query::History(Box::new(HistoryQuery::Overview { bucket: entry.id }));
    let Answer::History(answer) = gateway.client(pass).query(entry.group, query).await? else {
        return Err(unexpected("Overview"));
    };
    match *answer {
        HistoryAnswer::Overview { settings: Some(_), overview } => Ok(Some(overview)),
        answer if answer.settings() == Some(None) => Err(no_such_bucket(bucket)),
        _ => Err(unexpected("Overview")),
    }
}

/// Sets or removes a user's quota if the request asks for that, and returns the quota and usage.
///
/// # Errors
/// `NoSuchEntity`, `InvalidArgument`, `AccessDenied` if another user changes root's quota, or the error of a Raft group
/// that does not respond.
pub async fn of_user(gateway: &Gateway, pass: Pass, request: &Request, name: &str) -> Result<Value, S3Error> {
    gateway.forget_users().await;
    let unknown = || S3Error::with(Code::NoSuchEntity, format!("There is no user {name}."));
    let (owner, _) = gateway.user_by_name(name).await?.ok_or_else(unknown)?;
    let (client, user) = (gateway.client(pass), owner.id);
    if let Some(quota) = requested_quota(request)? {
        if owner.is_root() && !request.caller.is_root() {
            return Err(S3Error::with(Code::AccessDenied, "Only root can change the quota of the root user."));
        }
        shares::set(client, user, quota).await?;
        tracing::info!(user = name, quota = describe(quota), "the quota of a user was changed");
    }
    let all = shares::all(client, user).await?;
    let (quota, (objects, bytes)) = (all.iter().flatten().next().map(|share| share.quota), shares::held(&all));
    Ok(json!({
        "user": name,
        "bytes": quota.and_then(|quota| quota.bytes),
        "objects": quota.and_then(|quota| quota.objects),
        "used_bytes": quota.and(Some(bytes)),
        "used_objects": quota.and(Some(objects)),
        "counted": quota.map(|quota| shares::are_counted(&all, quota)),
    }))
}

/// Parses the requested quota: `None` for a read, `Some(None)` for a removal.
fn requested_quota(request: &Request) -> Result<Option<Option<Quota>>, S3Error> {
    let number = |name: &str| match request.query.get(name).map(str::parse::<u64>) {
        None => Ok(None),
        Some(Ok(number)) => Ok(Some(number)),
        Some(Err(_)) => Err(S3Error::with(Code::InvalidArgument, format!("The parameter {name} must be a number."))),
    };
    match request.method.as_str() {
        "GET" => Ok(None),
        "POST" => match (number("bytes")?, number("objects")?) {
            (None, None) => {
                Err(S3Error::with(Code::InvalidArgument, "A quota needs a limit on bytes, on objects, or on both."))
            }
            (bytes, objects) => Ok(Some(Some(Quota { bytes, objects }))),
        },
        "DELETE" => Ok(Some(None)),
        _ => Err(Code::MethodNotAllowed.into()),
    }
}

/// Sets or removes a bucket's quota.
///
/// # Errors
/// `NoSuchBucket`, or the error of a Raft group that does not respond.
pub async fn set(gateway: &Gateway, pass: Pass, bucket: &str, quota: Option<Quota>) -> Result<(), S3Error> {
    let entry = entry(gateway, pass, bucket).await?;
    let command = Command::SetQuota { bucket: entry.id, quota };
    match gateway.client(pass).command(entry.group, command).await? {
        Ok(_) => {
            tracing::info!(bucket, quota = describe(quota), "the quota of a bucket was changed");
            Ok(())
        }
        Err(Rejection::UnknownBucket) => Err(no_such_bucket(bucket)),
        Err(_) => Err(unexpected("SetQuota")),
    }
}

/// Returns a bucket's usage, if it has a quota.
///
/// # Errors
/// As [`set`].
pub async fn usage(gateway: &Gateway, pass: Pass, bucket: &str) -> Result<Option<Usage>, S3Error> {
    let entry = entry(gateway, pass, bucket).await?;
    match gateway.client(pass).query(entry.group, Query::Usage { bucket: entry.id }).await? {
        // A bucket without limits is counted only for its owner's quota.
        Answer::Usage(usage) => Ok(usage.filter(|usage| usage.quota != Quota::default())),
        _ => Err(unexpected("Usage")),
    }
}

pub(super) async fn entry(gateway: &Gateway, pass: Pass, bucket: &str) -> Result<DirectoryEntry, S3Error> {
    let entry = gateway.directory_entry(pass, bucket).await?.filter(|entry| entry.state == DirectoryState::Active);
    entry.ok_or_else(|| no_such_bucket(bucket))
}

/// Describes a quota for the log.
fn describe(quota: Option<Quota>) -> String {
    let Some(Quota { bytes, objects }) = quota else { return "none".to_owned() };
    let limit = |limit: Option<u64>| limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string());
    format!("{} bytes, {} objects", limit(bytes), limit(objects))
}
