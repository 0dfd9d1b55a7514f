//! Object and upload queries and commands to a bucket's Raft group, quota checks, and the mapping of the group's
//! rejections to S3 errors.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::encryption::CustomerKey;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::shares;
use cairn_gateway_data::{AgeTimer, DataPath, IncomingBody, PendingPieces, UploadedBody, with_current_age};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, record_lost_race_error};
use cairn_gateway_protocol::lock::RequestedLock;
use cairn_gateway_sse::{self as sse, DecryptedObject};
use cairn_storage_api::meta::command::{NewBody, WriteCondition};
use cairn_storage_api::meta::queries::ObjectLookup;
use cairn_storage_api::meta::query::{ByteSelection, LocatedBytes, LocatedObject};
use cairn_storage_api::meta::record::{
    AnnotationSet, BucketUsage, DirectoryEntry, ETag, PartDigests, Quota, UsageAmount, VersionLabel, VersionRecord,
    VersionSelector, Versioning,
};
use cairn_storage_api::meta::{Command, CommandOutcome, Rejection, TypedCommand, queries};
use cairn_storage_base::request_context::record_failure_cause;
use cairn_storage_base::types::{BucketId, GroupId, MAX_CHUNK_LEN, UploadId, now_ms};
use futures::future::{BoxFuture, try_join};
use futures::{StreamExt, TryStreamExt};
use http::HeaderMap;

use super::response::no_such_part_error;
use super::{conditions, version};

/// Maximum number of chunks listed in the response to the initial object query. The reader of the object's bytes
/// fetches the rest of the list.
const INITIAL_SPAN_LIMIT: u32 = 64;

/// Maximum attempts to commit an object or part. A commit is retried if its chunks' protection from garbage collection
/// had to be renewed, or if its bucket was recreated.
const MAX_COMMIT_ATTEMPTS: usize = 4;
/// How many bodies of one command are touched concurrently.
const MAX_CONCURRENT_RETOUCHES: usize = 32;

/// Fetches the requested version and the location of the `selection` bytes. A missing version is `NoSuchKey` or
/// `NoSuchVersion`, or `AccessDenied` if the caller may not list the bucket. A delete marker requested by id is
/// `MethodNotAllowed`.
pub async fn load_version(
    access: &BucketAccess,
    selection: ByteSelection,
) -> Result<(Arc<DirectoryEntry>, LocatedObject), S3Error> {
    let selector = access.requested_version().to_selector()?;
    let query = |bucket| queries::Object {
        bucket,
        key: access.key().to_owned(),
        which: selector,
        wanted: selection,
        limit: INITIAL_SPAN_LIMIT,
    };
    match access.query_bucket_group(query).await? {
        (entry, ObjectLookup { object: Some(object), .. }) => Ok((entry, *object)),
        (_, ObjectLookup { marker, .. }) => {
            Err(Box::pin(version::missing_version_or_denied_error(access, marker)).await)
        }
    }
}

/// Fetches the requested version with [`load_version`], and decrypts its metadata. `customer_key` is the request's
/// SSE-C key, if any.
///
/// # Errors
/// `InvalidRequest` if the SSE-C key is wrong, missing or unexpected; `InvalidPartNumber`.
pub async fn load_and_unseal(
    access: &BucketAccess,
    selection: ByteSelection,
    customer_key: Option<&CustomerKey>,
) -> Result<(Arc<DirectoryEntry>, DecryptedObject), S3Error> {
    let (entry, object) = load_version_requiring_part(access, selection).await?;
    Ok((entry, sse::authorize_and_decrypt_object(access, object, customer_key).await?))
}

/// Fetches the requested version and decrypts its metadata with [`sse::decrypt_metadata`], for a response without the
/// object's bytes or checksums.
pub async fn load_and_unseal_metadata(
    access: &BucketAccess,
    selection: ByteSelection,
    customer_key: Option<&CustomerKey>,
) -> Result<DecryptedObject, S3Error> {
    sse::decrypt_metadata(access, load_version_requiring_part(access, selection).await?.1, customer_key).await
}

/// Fetches the requested version with [`load_version`]. Fails with `InvalidPartNumber` if it lacks the requested part.
async fn load_version_requiring_part(
    access: &BucketAccess,
    selection: ByteSelection,
) -> Result<(Arc<DirectoryEntry>, LocatedObject), S3Error> {
    let (entry, object) = load_version(access, selection).await?;
    if let (ByteSelection::Part(number) | ByteSelection::PartHead(number), LocatedBytes::Unsatisfiable) =
        (selection, &object.bytes)
    {
        // This needs no SSE-C key: the ETag in any listing already reveals the part count.
        return Err(no_such_part_error(number, &object.record));
    }
    Ok((entry, object))
}

/// Fetches the ETag of the object's current version, if there is one.
pub async fn load_current_etag(access: &BucketAccess) -> Result<Option<ETag>, S3Error> {
    let selector = VersionSelector::Current;
    let selection = ByteSelection::Nothing;
    let query =
        |bucket| queries::Object { bucket, key: access.key().to_owned(), which: selector, wanted: selection, limit: 0 };
    Ok(access.query_bucket_group(query).await?.1.object.map(|object| object.record.etag))
}

/// Checks that the caller may use a write condition. `If-Match` and conditions on an ETag require read permission,
/// because their outcome reveals information about the existing object.
///
/// Source: S3 User Guide, "How to prevent object overwrites with conditional writes", which requires both
/// `s3:PutObject` and `s3:GetObject`.
///
/// # Errors
/// `AccessDenied`.
pub async fn authorize_write_condition(access: &BucketAccess, condition: &WriteCondition) -> Result<(), S3Error> {
    match condition {
        WriteCondition::Always | WriteCondition::Absent => Ok(()),
        WriteCondition::Exists | WriteCondition::ETag(_) | WriteCondition::NotETag(_) => {
            access.authorize_read(access.key()).await
        }
    }
}

/// Parses and authorizes the Object Lock settings requested for a new object.
///
/// # Errors
/// `InvalidArgument`, `AccessDenied`, or `InvalidRequest` if the bucket does not have Object Lock enabled.
pub async fn parse_and_authorize_lock(access: &BucketAccess, headers: &HeaderMap) -> Result<RequestedLock, S3Error> {
    let mut lock = RequestedLock::from_headers(headers, now_ms())?;
    let level = access.gateway().cluster_level();
    lock.retention = lock.retention.map(|retention| super::lock::retention_to_store(retention, None, level));
    if lock.retention.is_some() {
        access.authorize_extra_action_on("s3:PutObjectRetention", access.key()).await?;
    }
    if lock.legal_hold.is_some() {
        access.authorize_extra_action_on("s3:PutObjectLegalHold", access.key()).await?;
    }
    if lock != RequestedLock::default() {
        access.require_object_lock().await?;
    }
    Ok(lock)
}

/// Rejects an object or part that exceeds a quota before storing it, because its chunks would otherwise occupy the
/// disks until garbage collection. Bodies under 1 MiB are not worth the query. The state machine checks again at
/// commit.
///
/// # Errors
/// `QuotaExceeded`.
pub async fn precheck_quota_if_large(
    access: &BucketAccess,
    length: u64,
    part: Option<(UploadId, u16)>,
) -> Result<(), S3Error> {
    if length < 1 << 20 {
        return Ok(());
    }
    let Some(usage) = access.query_bucket_group(|bucket| queries::Usage { bucket }).await?.1 else {
        access.loaded_bucket().record_no_quota();
        return Ok(());
    };
    let added = UsageAmount { objects: part.is_none().into(), bytes: length };
    if quotas_allow(access, &usage, added).await
        || quotas_allow(access, &usage, added.saturating_sub(fetch_overwritten_usage(access, part).await?)).await
    {
        return Ok(());
    }
    Err(rejection_to_error(Rejection::QuotaExceeded, access.key()))
}

/// Rejects an append of `length` bytes that exceeds a quota, before the bytes are stored; see [`precheck_quota_if_large`].
///
/// # Errors
/// `QuotaExceeded`.
pub async fn precheck_append_quota_if_large(access: &BucketAccess, length: u64) -> Result<(), S3Error> {
    if length < 1 << 20 {
        return Ok(());
    }
    match access.query_bucket_group(|bucket| queries::Usage { bucket }).await?.1 {
        Some(usage) if !quotas_allow(access, &usage, UsageAmount::from_bytes(length)).await => {
            Err(rejection_to_error(Rejection::QuotaExceeded, access.key()))
        }
        _ => Ok(()),
    }
}

/// Returns the data path, set to the storage rule for the request's key.
pub fn data_path_for_key(access: &BucketAccess) -> DataPath {
    let data_path = access.gateway().data_path();
    data_path
        .with_storage_rule(access.loaded_bucket().storage_rules.resolve(access.key(), data_path.default_storage_rule()))
}

/// Stores the body of an object or part after [`precheck_quota_if_large`]. A body of unknown length is aborted when it exceeds the
/// quota, but never within its first 1 MiB.
///
/// # Errors
/// `QuotaExceeded`, or any error from reading the body or writing to the disks.
pub async fn store_body_within_quota(
    access: &BucketAccess,
    group: GroupId,
    mut incoming: IncomingBody,
    part: Option<(UploadId, u16)>,
) -> Result<(UploadedBody, PartDigests, PendingPieces), S3Error> {
    let quota_check = Box::pin(precheck_quota_if_large(access, incoming.length, part));
    // Saves a round trip, and a quota that was set just now costs at most one chunk.
    if incoming.limit.is_none()
        && incoming.length <= MAX_CHUNK_LEN as u64
        && access.loaded_bucket().recently_had_no_quota()
    {
        let data_path = data_path_for_key(access);
        return Ok(try_join(quota_check, data_path.store_to_quorum(group, incoming)).await?.1);
    }
    quota_check.await?;
    let mut is_capped = false;
    if let Some(limit) = incoming.limit {
        let headroom = Box::pin(fetch_quota_headroom(access, part)).await?.max(1 << 20);
        is_capped = headroom < limit;
        incoming.limit = Some(limit.min(headroom));
    }
    data_path_for_key(access).store_to_quorum(group, incoming).await.map_err(|error| match error.code {
        Code::EntityTooLarge if is_capped => rejection_to_error(Rejection::QuotaExceeded, access.key()),
        _ => error,
    })
}

/// Returns the maximum size that the bucket's and its owner's quotas allow for a new object or part.
async fn fetch_quota_headroom(access: &BucketAccess, part: Option<(UploadId, u16)>) -> Result<u64, S3Error> {
    let Some(usage) = access.query_bucket_group(|bucket| queries::Usage { bucket }).await?.1 else {
        return Ok(u64::MAX);
    };
    let removed = fetch_overwritten_usage(access, part).await?;
    let owner = access.loaded_bucket().entry.owner;
    // Ignore groups that do not respond: the write may not need their share of the quota.
    let owner_shares =
        shares::read_all_shares(access.gateway().client(access.authorized_pass()), owner).await.unwrap_or_default();
    let remaining = |quota: Quota, used: UsageAmount| {
        let bytes =
            quota.bytes.map_or(u64::MAX, |bytes| bytes.saturating_sub(used.bytes).saturating_add(removed.bytes));
        if quota.allows_growth(used, UsageAmount { objects: part.is_none().into(), bytes: 0 }.saturating_sub(removed)) {
            bytes
        } else {
            0
        }
    };
    let owner_quota = owner_shares
        .iter()
        .flatten()
        .next()
        .map_or(u64::MAX, |share| remaining(share.quota, shares::total_usage(&owner_shares)));
    let bucket_quota = remaining(usage.quota, UsageAmount { objects: usage.objects, bytes: usage.bytes });
    Ok(if usage.counts_from.is_some() { owner_quota } else { owner_quota.min(bucket_quota) })
}

/// Returns whether the bucket's and its owner's quotas allow `growth`.
async fn quotas_allow(access: &BucketAccess, usage: &BucketUsage, growth: UsageAmount) -> bool {
    let client = access.gateway().client(access.authorized_pass());
    let bucket_state = access.loaded_bucket();
    // Ignore groups that do not respond: the write may not need their share of the quota.
    let owner_quota = shares::query_quota_allows(client, bucket_state.entry.owner, bucket_state.entry.group, growth);
    usage.quota_allows_change(growth, UsageAmount::default()) && owner_quota.await.unwrap_or(true)
}

/// Returns the quota usage of the object or part that a new one would overwrite.
async fn fetch_overwritten_usage(access: &BucketAccess, part: Option<(UploadId, u16)>) -> Result<UsageAmount, S3Error> {
    let key = || access.key().to_owned();
    if let Some((upload, number)) = part {
        let query = |bucket| queries::Parts { bucket, key: key(), upload, after: number.saturating_sub(1), limit: 1 };
        let (_, (_, parts)) = access.query_bucket_group(query).await?;
        return Ok(UsageAmount::from_bytes(
            parts.entries.first().filter(|old| number == old.number).map_or(0, |old| old.size),
        ));
    }
    let selector = VersionSelector::Null;
    let selection = ByteSelection::Nothing;
    let (_, lookup) = access
        .query_bucket_group(|bucket| queries::Object {
            bucket,
            key: key(),
            which: selector,
            wanted: selection,
            limit: 0,
        })
        .await?;
    Ok(lookup.object.filter(|_| access.loaded_bucket().versioning != Versioning::Enabled).map_or(
        UsageAmount::default(),
        |object| {
            let annotations = AnnotationSet::from_attributes(&object.record.attributes).map_or(0, |set| set.bytes);
            UsageAmount::one_object(object.record.size.saturating_add(annotations))
        },
    ))
}

/// Sends the command that makes a stored body visible. If the Raft group rejects it with `TouchTooOld`, renews the
/// chunks' protection from garbage collection and retries. `age_timer` ([`UploadedBody::since`]) measures the time that
/// has passed since the chunks' age was recorded in `body`.
///
/// `bucket_entry` is the bucket for which the body was stored. Chunks belong to a Raft group, so if that bucket was
/// deleted and its name reused, the new bucket gets the body only if both buckets are in the same group.
///
/// # Errors
/// `ServiceUnavailable` if the body cannot be committed; the client must upload it again.
pub async fn commit_body<C: TypedCommand>(
    access: &BucketAccess,
    bucket_entry: &DirectoryEntry,
    body: NewBody,
    age_timer: AgeTimer,
    command: impl Fn(BucketId, NewBody) -> C,
) -> Result<Result<C::Response, Rejection>, S3Error> {
    let is_group_bound = matches!(body, NewBody::Chunks { .. });
    let mut expected_bucket = bucket_entry.id;
    let data_path = access.gateway().data_path();
    let _protection = data_path.protect_from_gc(bucket_entry.group, &body);
    let mut retouched: Vec<(NewBody, AgeTimer)> = Vec::new();
    for _ in 0..MAX_COMMIT_ATTEMPTS {
        let guarded_command = |bucket| {
            if is_group_bound && bucket != expected_bucket {
                return Command::Nothing;
            }
            replace_bodies(command(bucket, with_current_age(&body, &age_timer)).encode(), &retouched)
        };
        let (entry, result) = access.submit_command(guarded_command).await?;
        match result {
            Ok(CommandOutcome::Done) if entry.id != expected_bucket && entry.group == bucket_entry.group => {
                expected_bucket = entry.id
            }
            Ok(CommandOutcome::Done) if entry.id != expected_bucket => return Err(record_lost_race_error(None)),
            Err(Rejection::TouchTooOld) => {
                retouched = retouch_bodies(data_path, bucket_entry.group, guarded_command(entry.id)).await?
            }
            result => return Ok(C::decode_applied(result)?),
        }
    }
    Err(Code::ServiceUnavailable.into())
}

/// Touches the chunks of all of the command's bodies, such as those of annotations, and returns the updated bodies.
#[inline(never)]
fn retouch_bodies(
    data_path: &DataPath,
    group: GroupId,
    mut command: Command,
) -> BoxFuture<'_, Result<Vec<(NewBody, AgeTimer)>, S3Error>> {
    let bodies: Vec<NewBody> = command.bodies_mut().into_iter().map(|body| body.clone()).collect();
    let touches = futures::stream::iter(bodies).map(move |mut body| async move {
        let age_timer = data_path.retouch_chunks(group, &mut body).await?;
        Ok((body, age_timer))
    });
    Box::pin(touches.buffered(MAX_CONCURRENT_RETOUCHES).try_collect())
}

/// Replaces the command's bodies with their `retouched` forms.
fn replace_bodies(mut command: Command, retouched: &[(NewBody, AgeTimer)]) -> Command {
    if !retouched.is_empty() {
        for (body, (retouched_body, age_timer)) in command.bodies_mut().into_iter().zip(retouched) {
            if matches!((&*body, retouched_body), (NewBody::Chunks { id, .. }, NewBody::Chunks { id: retouched_id, .. }) if id == retouched_id)
            {
                *body = with_current_age(retouched_body, age_timer);
            }
        }
    }
    command
}

/// Maps a Raft group's rejection of a command to an S3 error. `key` is the object key to report in `NoSuchKey`.
pub fn rejection_to_error(rejection: Rejection, key: &str) -> S3Error {
    match rejection {
        Rejection::NoSuchKey => no_such_key(key),
        Rejection::PreconditionFailed => Code::PreconditionFailed.into(),
        Rejection::NoSuchUpload => Code::NoSuchUpload.into(),
        Rejection::UnknownBucket => Code::NoSuchBucket.into(),
        Rejection::Locked => {
            S3Error::with_message(Code::AccessDenied, "Access Denied because object protected by object lock.")
        }
        Rejection::UploadChanged => Code::InvalidPart.into(),
        Rejection::QuotaExceeded => Code::QuotaExceeded.into(),
        Rejection::SourceChanged => {
            record_lost_race_error(Some("The copy source kept changing during the copy. Please try again."))
        }
        Rejection::TouchTooOld | Rejection::OperationTooOld => {
            record_failure_cause(format_args!("{rejection}"));
            Code::ServiceUnavailable.into()
        }
        rejection => log_unexpected_rejection(rejection),
    }
}

/// Maps the rejection of a conditional write as [`rejection_to_error`] does, and names the condition if it failed.
pub(crate) fn write_rejection_to_error(rejection: Rejection, key: &str, condition: &WriteCondition) -> S3Error {
    match (rejection, conditions::condition_header_name(condition)) {
        (Rejection::PreconditionFailed, Some(header)) => conditions::precondition_failed_error(header),
        (rejection, _) => rejection_to_error(rejection, key),
    }
}

pub fn no_such_key(key: &str) -> S3Error {
    S3Error::from(Code::NoSuchKey).with_detail("Key", key)
}

/// Replaces a label of the version `record`, which was read under the settings `bucket_state`. Returns false if the
/// label or the settings have changed since, so that the caller starts again.
pub async fn compare_and_set_label(
    access: &BucketAccess,
    bucket_state: &Bucket,
    record: &VersionRecord,
    label: VersionLabel,
    value: Option<Bytes>,
) -> Result<bool, S3Error> {
    cairn_gateway_protocol::limits::check_label_change_size(&record.attributes, label, value.as_ref())?;
    let command = |bucket| {
        let key = access.key().to_owned();
        let expected = record.attributes.label(label).cloned();
        Command::SetLabel { bucket, key, version: record.version, label, expected, value: value.clone() }
    };
    try_submit_label_change(access, bucket_state, command).await
}

/// Submits the change of a label. Returns `false` if the label or the bucket's settings have changed meanwhile.
pub(super) async fn try_submit_label_change(
    access: &BucketAccess,
    bucket_state: &Bucket,
    command: impl Fn(BucketId) -> Command,
) -> Result<bool, S3Error> {
    match access.submit_unless_settings_changed(bucket_state, command).await? {
        Ok(_) => Ok(true),
        Err(Rejection::SourceChanged | Rejection::SettingsChanged) => Ok(false),
        Err(Rejection::NoSuchKey) => Err(version::missing_version_or_denied_error(access, None).await),
        Err(rejection) => Err(rejection_to_error(rejection, access.key())),
    }
}

#[cfg(test)]
#[path = "metadata_test.rs"]
mod tests;
