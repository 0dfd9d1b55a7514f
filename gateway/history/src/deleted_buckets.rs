//! Lists, undeletes and purges the deleted buckets that their history windows still keep.

use bytes::Bytes;
use cairn_gateway_admin_types::call::Empty;
use cairn_gateway_admin_types::deleted_buckets::{DeletedBucket, DeletedBuckets, PurgeDeleted, Undelete, Undeleted};
use cairn_gateway_admin_types::history::Usage;
use cairn_gateway_core::gate::history::deleted_buckets::{self as gate, Admitted};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_policy::{Kind, Policy};
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::xml::rfc_3339;
use cairn_storage_api::client::{Client, ServiceError, undelete};
use cairn_storage_api::meta::changes::Bin;
use cairn_storage_api::meta::history::HistoryCommand;
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry, DirectoryState, Setting};
use cairn_storage_api::meta::undelete::{SNAPSHOT, rename_in_policy};
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::{BucketId, UserId};

use super::input;
use super::step::{MAX_TRIES, rejected};

pub async fn list(gateway: &Gateway, request: Request) -> Result<DeletedBuckets, S3Error> {
    let after = request.query.get("after").unwrap_or("0").parse();
    let after = after.map_err(|_| invalid_argument("`after` must be the `next` of the previous page."))?;
    let (mut page, next) = gate::list(gateway, &request, BucketId(after)).await?;
    page.retain(|bucket| request.query.get("bucket").is_none_or(|name| name == bucket.record.name));
    let mut buckets = Vec::new();
    for bucket in page {
        buckets.push(DeletedBucket {
            id: bucket.record.id.0,
            owner: gateway.user_by_id(bucket.record.owner).await?.map(|owner| owner.name.clone()),
            name: bucket.record.name,
            deleted: rfc_3339(bucket.deleted_ms),
            expires: rfc_3339(bucket.expires_ms),
            emptied: bucket.emptied_ms.map(rfc_3339),
            usage: Usage { objects: bucket.objects, bytes: bucket.bytes },
        });
    }
    Ok(DeletedBuckets { buckets, next: next.map(|id| id.0.to_string()) })
}

pub async fn purge(gateway: &Gateway, mut request: Request) -> Result<Empty, S3Error> {
    let PurgeDeleted { id } = input::body(gateway, &mut request, r#"{"id"}"#).await?;
    let Admitted { pass, group, bucket, .. } = gate::admit_to_purge(gateway, &request, BucketId(id)).await?;
    let discard = HistoryCommand::DiscardDeleted { bucket: bucket.record.id, incarnation: bucket.incarnation };
    gateway.client(pass).submit(group, discard).await?.map_err(|rejection| refused(&request, rejection))?;
    Ok(Empty {})
}

pub async fn undelete(gateway: &Gateway, mut request: Request) -> Result<Undeleted, S3Error> {
    let Undelete { id, name, owner } = input::body(gateway, &mut request, r#"{"id", "name", "owner"}"#).await?;
    let name = name.unwrap_or_else(|| request.bucket.clone());
    let deleted = gate::admit_to_undelete(gateway, &request, BucketId(id), &name, owner.is_some()).await?;
    check_name(&deleted, &name)?;
    let owner = match owner {
        Some(owner) => match gateway.user_by_name(&owner).await? {
            Some((user, _)) => user.id,
            None => return Err(S3Error::with(Code::NoSuchEntity, format!("There is no user {owner}."))),
        },
        None => deleted.bucket.record.owner,
    };

    let (client, entry) = (gateway.client(deleted.pass), reserve(gateway, &deleted, &name, owner).await?);
    undelete::finish(client, entry).await?.map_err(|rejection| refused(&request, rejection))?;
    gateway.forget_bucket(&name);
    let settings = client.read(deleted.group, queries::BucketSettings { bucket: BucketId(id) }).await?;
    let snapshot = deleted.bucket.emptied_ms.map(|_| SNAPSHOT.to_owned());
    let mut warnings = snapshot_warnings(client, &deleted, &name).await?;
    warnings.extend(setting_warnings(&deleted, &name, &settings));
    Ok(Undeleted { warnings, bucket: name, snapshot })
}

fn refused(request: &Request, rejection: Rejection) -> S3Error {
    if rejection == Rejection::UnknownBucket { gate::not_found(&request.bucket) } else { rejected(rejection) }
}

fn setting(deleted: &Admitted, wanted: Setting) -> Option<&Bytes> {
    deleted.settings.iter().find(|(setting, _)| *setting == wanted).map(|(_, value)| value)
}

/// Checks that a new name is valid, and that every statement of the bucket's policy would apply to it.
fn check_name(deleted: &Admitted, name: &str) -> Result<(), S3Error> {
    let old = &deleted.bucket.record.name;
    if name == old {
        return Ok(());
    }
    if !bucket_name::is_valid(name) {
        return Err(S3Error::new(Code::InvalidBucketName).detail("BucketName", name));
    }
    let Some(policy) = setting(deleted, Setting::Policy) else { return Ok(()) };
    let renamed = Policy::parse(&rename_in_policy(policy, old, name), Kind::Bucket);
    renamed.and_then(|policy| policy.check_bucket(name)).map_err(|fault| {
        invalid_argument(format!("The bucket's policy cannot be adapted to the name {name}: {fault}. Choose another."))
    })
}

/// Reserves the name, or finds the reservation of an earlier attempt.
async fn reserve(gateway: &Gateway, deleted: &Admitted, name: &str, owner: UserId) -> Result<DirectoryEntry, S3Error> {
    let (pass, group, incarnation) = (deleted.pass, deleted.group, deleted.bucket.incarnation);
    let bucket = BucketRecord { name: name.to_owned(), owner, ..deleted.bucket.record.clone() };
    for _ in 0..MAX_TRIES {
        let reclaim = commands::ReclaimBucket { bucket: bucket.clone(), group, incarnation };
        let taken = match gateway.submit_to_root(pass, reclaim).await? {
            Ok(entry) => return Ok(entry),
            Err(Rejection::BucketTaken(taken)) => *taken,
            Err(Rejection::NoSuchUser) => {
                let problem = "The bucket's owner was removed. Name a new one with `cairn bucket undelete --owner`.";
                return Err(S3Error::with(Code::NoSuchEntity, problem));
            }
            Err(rejection) => return Err(rejected(rejection)),
        };
        if (taken.id, taken.owner, taken.state) == (bucket.id, owner, DirectoryState::Undeleting { incarnation }) {
            return Ok(taken);
        }
        let exists = gateway.client(pass).read(taken.group, queries::Bucket { bucket: taken.id }).await?.is_some();
        if exists || taken.state != DirectoryState::Active {
            let problem =
                format!("A bucket named {name} exists. Choose another name with `cairn bucket undelete --as`.");
            return Err(S3Error::with(Code::BucketAlreadyExists, problem));
        }
        // An interrupted delete has left the name behind.
        gateway.free_bucket_name(pass, &taken).await?;
    }
    Err(Code::OperationAborted.into())
}

/// Reports the changes that a restore of [`SNAPSHOT`] misses, because its time is only an estimate.
async fn snapshot_warnings(client: &Client, deleted: &Admitted, name: &str) -> Result<Vec<String>, ServiceError> {
    let (bucket, mut warnings) = (&deleted.bucket, Vec::new());
    let changes = |from_s, to_s| async move {
        let query = queries::Activity { bucket: bucket.record.id, from_s, to_s, bins: 1 };
        client.read(deleted.group, query).await.map(|mut activity| activity.bins.pop().unwrap_or_default())
    };
    let end_s = bucket.deleted_ms / 1000 + 1;
    let emptied_s = bucket.emptied_ms.map_or(end_s, |emptied_ms| emptied_ms / 1000);
    if bucket.emptied_ms.is_some() {
        warnings.push(format!(
            "The time of the snapshot {SNAPSHOT} is an estimate: the start of the last run of deletes. Objects that \
             were deleted on purpose in that run return too. `cairn rewind` chooses another time."
        ));
    }
    // The activity also has the writes in the second of the first delete. With versioning, however, it counts each
    // version that a delete made current.
    let writes = match setting(deleted, Setting::Versioning) {
        None => changes(emptied_s, end_s).await?.writes.max(bucket.later_writes),
        Some(_) => bucket.later_writes,
    };
    if writes > 0 {
        warnings.push(format!(
            "Writes after that time: {writes}. Their objects are missing from the snapshot, or have older contents, \
             tags or ACLs."
        ));
    }
    if let Bin { deletes, first_delete_s: Some(first_s), .. } = changes(0, emptied_s).await? {
        warnings.push(format!(
            "Earlier deletes, which are not undone: {deletes}. To list the objects that are missing since the first: \
             `cairn rewind s3://{name} --to {} --missing-only --dry-run`",
            rfc_3339(first_s.saturating_mul(1000))
        ));
    }
    Ok(warnings)
}

fn setting_warnings(deleted: &Admitted, name: &str, now: &queries::Settings) -> Vec<String> {
    let (bucket, mut warnings) = (&deleted.bucket, Vec::new());
    if setting(deleted, Setting::Versioning).is_some() {
        warnings
            .push("History holds only the current version of each key, so older versions do not return.".to_owned());
    }
    if setting(deleted, Setting::Replication) != now.get(Setting::Replication) {
        warnings.push("The replication rules are disabled, because the name, owner or cluster has changed.".to_owned());
    }
    if name != bucket.record.name {
        warnings
            .push(format!("Policies of users, groups and roles that name {} do not cover {name}.", bucket.record.name));
    }
    warnings
}
