//! Lists, undeletes and purges the deleted buckets that their history windows still keep.

use bytes::Bytes;
use cairn_gateway_admin_types::call::EmptyResponse;
use cairn_gateway_admin_types::deleted_buckets::{
    DeletedBucket, DeletedBuckets, PurgeDeletedRequest, UndeleteRequest, UndeleteResponse,
};
use cairn_gateway_admin_types::history::HistoryUsageReport;
use cairn_gateway_core::gate::history::deleted_buckets::{self as gate, AuthorizedDeletedBucket};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_policy::{Policy, PolicyKind};
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::xml::format_rfc_3339;
use cairn_storage_api::client::{Client, ServiceError, undelete};
use cairn_storage_api::meta::changes::ChangeCountBin;
use cairn_storage_api::meta::history::HistoryCommand;
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting, DirectoryEntry, DirectoryState};
use cairn_storage_api::meta::undelete::{BEFORE_DELETE_SNAPSHOT, rename_bucket_in_policy};
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::{BucketId, UserId};

use super::input;
use super::step::{MAX_ATTEMPTS, history_rejection_to_s3};

pub async fn list_deleted_buckets(gateway: &Gateway, request: GatewayRequest) -> Result<DeletedBuckets, S3Error> {
    let after = request.query.get("after").unwrap_or("0").parse();
    let after = after.map_err(|_| invalid_argument("`after` must be the `next` of the previous page."))?;
    let (mut page, next) = gate::list_visible_deleted_buckets(gateway, &request, BucketId(after)).await?;
    page.retain(|bucket| request.query.get("bucket").is_none_or(|name| name == bucket.record.name));
    let mut buckets = Vec::new();
    for bucket in page {
        buckets.push(DeletedBucket {
            id: bucket.record.id.0,
            owner: gateway.user_by_id(bucket.record.owner).await?.map(|owner| owner.name.clone()),
            name: bucket.record.name,
            deleted: format_rfc_3339(bucket.deleted_ms),
            expires: format_rfc_3339(bucket.expires_ms),
            emptied: bucket.emptied_ms.map(format_rfc_3339),
            usage: HistoryUsageReport { objects: bucket.objects, bytes: bucket.bytes },
        });
    }
    Ok(DeletedBuckets { buckets, next: next.map(|id| id.0.to_string()) })
}

pub async fn purge_deleted_bucket(gateway: &Gateway, mut request: GatewayRequest) -> Result<EmptyResponse, S3Error> {
    let PurgeDeletedRequest { id } = input::read_json_body(gateway, &mut request, r#"{"id"}"#).await?;
    let AuthorizedDeletedBucket { pass, group, bucket, .. } =
        gate::authorize_bucket_purge(gateway, &request, BucketId(id)).await?;
    let discard = HistoryCommand::DiscardDeleted { bucket: bucket.record.id, incarnation: bucket.incarnation };
    gateway
        .client(pass)
        .submit(group, discard)
        .await?
        .map_err(|rejection| undelete_rejection_to_s3(&request, rejection))?;
    Ok(EmptyResponse {})
}

pub async fn undelete_bucket(gateway: &Gateway, mut request: GatewayRequest) -> Result<UndeleteResponse, S3Error> {
    let UndeleteRequest { id, name, owner } =
        input::read_json_body(gateway, &mut request, r#"{"id", "name", "owner"}"#).await?;
    let name = name.unwrap_or_else(|| request.bucket.clone());
    let deleted = gate::authorize_undelete(gateway, &request, BucketId(id), &name, owner.is_some()).await?;
    check_new_name_and_policy(&deleted, &name)?;
    let owner = match owner {
        Some(owner) => match gateway.find_user_with_disabled_flag(&owner).await? {
            Some((user, _)) => user.id,
            None => return Err(S3Error::with_message(Code::NoSuchEntity, format!("There is no user {owner}."))),
        },
        None => deleted.bucket.record.owner,
    };

    let client = gateway.client(deleted.pass);
    let entry = reserve_bucket_name(gateway, &deleted, &name, owner).await?;
    undelete::finish_undelete(client, entry)
        .await?
        .map_err(|rejection| undelete_rejection_to_s3(&request, rejection))?;
    gateway.invalidate_bucket(&name);
    let settings = client.read(deleted.group, queries::BucketSettings { bucket: BucketId(id) }).await?;
    let snapshot = deleted.bucket.emptied_ms.map(|_| BEFORE_DELETE_SNAPSHOT.to_owned());
    let mut warnings = fetch_missed_change_warnings(client, &deleted, &name).await?;
    warnings.extend(setting_warnings(&deleted, &name, &settings));
    Ok(UndeleteResponse { warnings, bucket: name, snapshot })
}

fn undelete_rejection_to_s3(request: &GatewayRequest, rejection: Rejection) -> S3Error {
    if rejection == Rejection::UnknownBucket {
        gate::no_such_deleted_bucket(&request.bucket)
    } else {
        history_rejection_to_s3(rejection)
    }
}

fn find_setting(deleted: &AuthorizedDeletedBucket, kind: BucketSetting) -> Option<&Bytes> {
    deleted.settings.iter().find(|(setting, _)| *setting == kind).map(|(_, value)| value)
}

/// Checks that a new name is valid, and that every statement of the bucket's policy would apply to it.
fn check_new_name_and_policy(deleted: &AuthorizedDeletedBucket, name: &str) -> Result<(), S3Error> {
    let old = &deleted.bucket.record.name;
    if name == old {
        return Ok(());
    }
    bucket_name::validate(name)?;
    let Some(policy) = find_setting(deleted, BucketSetting::Policy) else { return Ok(()) };
    let renamed = Policy::parse(&rename_bucket_in_policy(policy, old, name), PolicyKind::Bucket);
    renamed.and_then(|policy| policy.validate_for_bucket(name)).map_err(|error| {
        invalid_argument(format!("The bucket's policy cannot be adapted to the name {name}: {error}. Choose another."))
    })
}

/// Reserves the name, or finds the reservation of an earlier attempt.
async fn reserve_bucket_name(
    gateway: &Gateway,
    deleted: &AuthorizedDeletedBucket,
    name: &str,
    owner: UserId,
) -> Result<DirectoryEntry, S3Error> {
    let pass = deleted.pass;
    let group = deleted.group;
    let incarnation = deleted.bucket.incarnation;
    let bucket = BucketRecord { name: name.to_owned(), owner, ..deleted.bucket.record.clone() };
    for _ in 0..MAX_ATTEMPTS {
        let reclaim = commands::ReclaimBucket { bucket: bucket.clone(), group, incarnation };
        let existing = match gateway.submit_to_root(pass, reclaim).await? {
            Ok(entry) => return Ok(entry),
            Err(Rejection::BucketTaken(existing)) => *existing,
            Err(Rejection::NoSuchUser) => {
                let message = "The bucket's owner was removed. Name a new one with `cairn bucket undelete --owner`.";
                return Err(S3Error::with_message(Code::NoSuchEntity, message));
            }
            Err(rejection) => return Err(history_rejection_to_s3(rejection)),
        };
        if (existing.id, existing.owner, existing.state)
            == (bucket.id, owner, DirectoryState::Undeleting { incarnation })
        {
            return Ok(existing);
        }
        let exists =
            gateway.client(pass).read(existing.group, queries::Bucket { bucket: existing.id }).await?.is_some();
        if exists || existing.state != DirectoryState::Active {
            let message =
                format!("A bucket named {name} exists. Choose another name with `cairn bucket undelete --as`.");
            return Err(S3Error::with_message(Code::BucketAlreadyExists, message));
        }
        // An interrupted delete has left the name behind.
        gateway.free_bucket_name(pass, &existing).await?;
    }
    Err(Code::OperationAborted.into())
}

/// Reports the changes that a restore of [`BEFORE_DELETE_SNAPSHOT`] misses, because its time is only an estimate.
async fn fetch_missed_change_warnings(
    client: &Client,
    deleted: &AuthorizedDeletedBucket,
    name: &str,
) -> Result<Vec<String>, ServiceError> {
    let bucket = &deleted.bucket;
    let mut warnings = Vec::new();
    let activity_between = |from_s, to_s| async move {
        let query = queries::Activity { bucket: bucket.record.id, from_s, to_s, bins: 1 };
        client.read(deleted.group, query).await.map(|mut activity| activity.bins.pop().unwrap_or_default())
    };
    let end_s = bucket.deleted_ms / 1000 + 1;
    let emptied_s = bucket.emptied_ms.map_or(end_s, |emptied_ms| emptied_ms / 1000);
    if bucket.emptied_ms.is_some() {
        warnings.push(format!(
            "The time of the snapshot {BEFORE_DELETE_SNAPSHOT} is an estimate: the start of the last run of deletes. Objects that \
             were deleted on purpose in that run return too. `cairn rewind` chooses another time."
        ));
    }
    // The activity also has the writes in the second of the first delete. With versioning, however, it counts each
    // version that a delete made current.
    let writes = match find_setting(deleted, BucketSetting::Versioning) {
        None => activity_between(emptied_s, end_s).await?.writes.max(bucket.later_writes),
        Some(_) => bucket.later_writes,
    };
    if writes > 0 {
        warnings.push(format!(
            "Writes after that time: {writes}. Their objects are missing from the snapshot, or have older contents, \
             tags or ACLs."
        ));
    }
    if let ChangeCountBin { deletes, first_delete_s: Some(first_s), .. } = activity_between(0, emptied_s).await? {
        warnings.push(format!(
            "Earlier deletes, which are not undone: {deletes}. To list the objects that are missing since the first: \
             `cairn rewind s3://{name} --to {} --missing-only --dry-run`",
            format_rfc_3339(first_s.saturating_mul(1000))
        ));
    }
    Ok(warnings)
}

fn setting_warnings(
    deleted: &AuthorizedDeletedBucket,
    name: &str,
    current: &queries::BucketSettingValues,
) -> Vec<String> {
    let bucket = &deleted.bucket;
    let mut warnings = Vec::new();
    if find_setting(deleted, BucketSetting::Versioning).is_some() {
        warnings
            .push("History holds only the current version of each key, so older versions do not return.".to_owned());
    }
    if find_setting(deleted, BucketSetting::Replication) != current.get(BucketSetting::Replication) {
        warnings.push("The replication rules are disabled, because the name, owner or cluster has changed.".to_owned());
    }
    if name != bucket.record.name {
        warnings
            .push(format!("Policies of users, groups and roles that name {} do not cover {name}.", bucket.record.name));
    }
    warnings
}
