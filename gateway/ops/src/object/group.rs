//! Object and upload queries and commands to a bucket's Raft group, quota checks, and the mapping of the group's
//! rejections to S3 errors.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::encryption::Customer;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::shares;
use cairn_gateway_data::{DataPath, Intake, PendingPieces, Since, Stored, aged};
use cairn_gateway_protocol::error::{Code, S3Error, lost_race, unexpected_rejection};
use cairn_gateway_protocol::lock::Asked;
use cairn_gateway_sse::{self as sse, Opened};
use cairn_storage_api::meta::command::{NewBody, WriteCondition};
use cairn_storage_api::meta::queries::Lookup;
use cairn_storage_api::meta::query::{ObjectAnswer, Wanted, WantedBytes};
use cairn_storage_api::meta::record::{
    Amount, AnnotationSet, DirectoryEntry, ETag, Label, PartDigests, Quota, Usage, VersionRecord, VersionSelector,
    Versioning,
};
use cairn_storage_api::meta::{Command, Outcome, Rejection, TypedCommand, queries};
use cairn_storage_base::request_context::note_failure;
use cairn_storage_base::types::{BucketId, GroupId, MAX_CHUNK_LEN, UploadId, now_ms};
use futures::future::{BoxFuture, try_join};
use futures::{StreamExt, TryStreamExt};
use http::HeaderMap;

use super::response::no_such_part;
use super::{conditions, version};

/// Maximum number of chunks listed in the response to the initial object query. The reader of the object's bytes
/// fetches the rest of the list.
const FIRST_SPANS: u32 = 64;

/// Maximum attempts to commit an object or part. A commit is retried if its chunks' protection from garbage collection
/// had to be renewed, or if its bucket was recreated.
const MAX_TRIES: usize = 4;
/// How many bodies of one command are touched concurrently.
const CONCURRENT_RETOUCHES: usize = 32;

/// Fetches the requested version and the location of the `wanted` bytes. A missing version is `NoSuchKey` or
/// `NoSuchVersion`, or `AccessDenied` if the caller may not list the bucket. A delete marker requested by id is
/// `MethodNotAllowed`.
pub async fn get(access: &Access, wanted: Wanted) -> Result<(Arc<DirectoryEntry>, ObjectAnswer), S3Error> {
    let which = access.version().which()?;
    let query = |bucket| queries::Object { bucket, key: access.key().to_owned(), which, wanted, limit: FIRST_SPANS };
    match access.read(query).await? {
        (entry, Lookup { object: Some(object), .. }) => Ok((entry, *object)),
        (_, Lookup { marker, .. }) => Err(Box::pin(version::missing(access, marker)).await),
    }
}

/// Fetches the requested version with [`get`], and decrypts its metadata. `customer` is the request's SSE-C key, if
/// any.
///
/// # Errors
/// `InvalidRequest` if the SSE-C key is wrong, missing or unexpected; `InvalidPartNumber`.
pub async fn open(
    access: &Access,
    wanted: Wanted,
    customer: Option<&Customer>,
) -> Result<(Arc<DirectoryEntry>, Opened), S3Error> {
    let (entry, object) = get_existing_part(access, wanted).await?;
    Ok((entry, sse::open(access, object, customer).await?))
}

/// Fetches the requested version and decrypts its metadata with [`sse::open_metadata`], for a response without the
/// object's bytes or checksums.
pub async fn open_metadata(access: &Access, wanted: Wanted, customer: Option<&Customer>) -> Result<Opened, S3Error> {
    sse::open_metadata(access, get_existing_part(access, wanted).await?.1, customer).await
}

/// Fetches the requested version with [`get`]. Fails with `InvalidPartNumber` if it lacks the requested part.
async fn get_existing_part(access: &Access, wanted: Wanted) -> Result<(Arc<DirectoryEntry>, ObjectAnswer), S3Error> {
    let (entry, object) = get(access, wanted).await?;
    if let (Wanted::Part(number) | Wanted::PartHead(number), WantedBytes::Unsatisfiable) = (wanted, &object.bytes) {
        // This needs no SSE-C key: the ETag in any listing already reveals the part count.
        return Err(no_such_part(number, &object.record));
    }
    Ok((entry, object))
}

/// Fetches the ETag of the object's current version, if there is one.
pub async fn current_etag(access: &Access) -> Result<Option<ETag>, S3Error> {
    let (which, wanted) = (VersionSelector::Current, Wanted::Nothing);
    let query = |bucket| queries::Object { bucket, key: access.key().to_owned(), which, wanted, limit: 0 };
    Ok(access.read(query).await?.1.object.map(|object| object.record.etag))
}

/// Checks that the caller may use a write condition. `If-Match` and conditions on an ETag require read permission,
/// because their outcome reveals information about the existing object.
///
/// Source: S3 User Guide, "How to prevent object overwrites with conditional writes", which requires both
/// `s3:PutObject` and `s3:GetObject`.
///
/// # Errors
/// `AccessDenied`.
pub async fn admit_condition(access: &Access, condition: &WriteCondition) -> Result<(), S3Error> {
    match condition {
        WriteCondition::Always | WriteCondition::Absent => Ok(()),
        WriteCondition::Exists | WriteCondition::ETag(_) | WriteCondition::NotETag(_) => {
            access.admit_to_read(access.key()).await
        }
    }
}

/// Parses and authorizes the Object Lock settings requested for a new object.
///
/// # Errors
/// `InvalidArgument`, `AccessDenied`, or `InvalidRequest` if the bucket does not have Object Lock enabled.
pub async fn requested_lock(access: &Access, headers: &HeaderMap) -> Result<Asked, S3Error> {
    let mut asked = Asked::from_headers(headers, now_ms())?;
    let level = access.gateway().level();
    asked.retention = asked.retention.map(|retention| super::lock::retention_to_store(retention, None, level));
    if asked.retention.is_some() {
        access.also("s3:PutObjectRetention", access.key()).await?;
    }
    if asked.legal_hold.is_some() {
        access.also("s3:PutObjectLegalHold", access.key()).await?;
    }
    if asked != Asked::default() {
        access.admit_lock().await?;
    }
    Ok(asked)
}

/// Rejects an object or part that exceeds a quota before storing it, because its chunks would otherwise occupy the
/// disks until garbage collection. Bodies under 1 MiB are not worth the query. The state machine checks again at
/// commit.
///
/// # Errors
/// `QuotaExceeded`.
pub async fn check_quota(access: &Access, length: u64, part: Option<(UploadId, u16)>) -> Result<(), S3Error> {
    if length < 1 << 20 {
        return Ok(());
    }
    let Some(usage) = access.read(|bucket| queries::Usage { bucket }).await?.1 else {
        access.found().record_no_quota();
        return Ok(());
    };
    let added = Amount { objects: part.is_none().into(), bytes: length };
    if allows(access, &usage, added).await || allows(access, &usage, added.minus(replaced(access, part).await?)).await {
        return Ok(());
    }
    Err(rejected(Rejection::QuotaExceeded, access.key()))
}

/// Rejects an append of `length` bytes that exceeds a quota, before the bytes are stored; see [`check_quota`].
///
/// # Errors
/// `QuotaExceeded`.
pub async fn check_growth(access: &Access, length: u64) -> Result<(), S3Error> {
    if length < 1 << 20 {
        return Ok(());
    }
    match access.read(|bucket| queries::Usage { bucket }).await?.1 {
        Some(usage) if !allows(access, &usage, Amount::bytes(length)).await => {
            Err(rejected(Rejection::QuotaExceeded, access.key()))
        }
        _ => Ok(()),
    }
}

/// Returns the data path, set to the storage rule for the request's key.
pub fn data_path(access: &Access) -> DataPath {
    let data = access.gateway().data();
    data.with_rule(access.found().storage_rules.resolve(access.key(), data.default_rule()))
}

/// Stores the body of an object or part after [`check_quota`]. A body of unknown length is aborted when it exceeds the
/// quota, but never within its first 1 MiB.
///
/// # Errors
/// `QuotaExceeded`, or any error from reading the body or writing to the disks.
pub async fn store(
    access: &Access,
    group: GroupId,
    mut intake: Intake,
    part: Option<(UploadId, u16)>,
) -> Result<(Stored, PartDigests, PendingPieces), S3Error> {
    let quota_check = Box::pin(check_quota(access, intake.length, part));
    // Saves a round trip, and a quota that was set just now costs at most one chunk.
    if intake.limit.is_none() && intake.length <= MAX_CHUNK_LEN as u64 && access.found().recently_had_no_quota() {
        let data = data_path(access);
        return Ok(try_join(quota_check, data.store_to_quorum(group, intake)).await?.1);
    }
    quota_check.await?;
    let mut is_capped = false;
    if let Some(limit) = intake.limit {
        let room = Box::pin(quota_headroom(access, part)).await?.max(1 << 20);
        is_capped = room < limit;
        intake.limit = Some(limit.min(room));
    }
    data_path(access).store_to_quorum(group, intake).await.map_err(|error| match error.code {
        Code::EntityTooLarge if is_capped => rejected(Rejection::QuotaExceeded, access.key()),
        _ => error,
    })
}

/// Returns the maximum size that the bucket's and its owner's quotas allow for a new object or part.
async fn quota_headroom(access: &Access, part: Option<(UploadId, u16)>) -> Result<u64, S3Error> {
    let Some(usage) = access.read(|bucket| queries::Usage { bucket }).await?.1 else {
        return Ok(u64::MAX);
    };
    let removed = replaced(access, part).await?;
    let owner = access.found().entry.owner;
    // Ignore groups that do not respond: the write may not need their share of the quota.
    let all = shares::all(access.gateway().client(access.pass()), owner).await.unwrap_or_default();
    let left = |quota: Quota, held: Amount| {
        let bytes =
            quota.bytes.map_or(u64::MAX, |bytes| bytes.saturating_sub(held.bytes).saturating_add(removed.bytes));
        if quota.allows(held, Amount { objects: part.is_none().into(), bytes: 0 }.minus(removed)) { bytes } else { 0 }
    };
    let of_owner = all.iter().flatten().next().map_or(u64::MAX, |share| left(share.quota, shares::held(&all)));
    let of_bucket = left(usage.quota, Amount { objects: usage.objects, bytes: usage.bytes });
    Ok(if usage.counts_from.is_some() { of_owner } else { of_owner.min(of_bucket) })
}

/// Returns whether the bucket's and its owner's quotas allow `growth`.
async fn allows(access: &Access, usage: &Usage, growth: Amount) -> bool {
    let (client, found) = (access.gateway().client(access.pass()), access.found());
    // Ignore groups that do not respond: the write may not need their share of the quota.
    let of_owner = shares::allows(client, found.entry.owner, found.entry.group, growth);
    usage.allows(growth, Amount::default()) && of_owner.await.unwrap_or(true)
}

/// Returns the quota usage of the object or part that a new one would overwrite.
async fn replaced(access: &Access, part: Option<(UploadId, u16)>) -> Result<Amount, S3Error> {
    let key = || access.key().to_owned();
    if let Some((upload, number)) = part {
        let query = |bucket| queries::Parts { bucket, key: key(), upload, after: number.saturating_sub(1), limit: 1 };
        let (_, (_, parts)) = access.read(query).await?;
        return Ok(Amount::bytes(parts.entries.first().filter(|old| number == old.number).map_or(0, |old| old.size)));
    }
    let (which, wanted) = (VersionSelector::Null, Wanted::Nothing);
    let (_, found) = access.read(|bucket| queries::Object { bucket, key: key(), which, wanted, limit: 0 }).await?;
    Ok(found.object.filter(|_| access.found().versioning != Versioning::Enabled).map_or(Amount::default(), |object| {
        let annotations = AnnotationSet::of(&object.record.attributes).map_or(0, |set| set.bytes);
        Amount::object(object.record.size.saturating_add(annotations))
    }))
}

/// Sends the command that makes a stored body visible. If the Raft group rejects it with `TouchTooOld`, renews the
/// chunks' protection from garbage collection and retries. `since` ([`Stored::since`]) measures the time that has
/// passed since the chunks' age was recorded in `body`.
///
/// `opened` is the bucket for which the body was stored. Chunks belong to a Raft group, so if that bucket was deleted
/// and its name reused, the new bucket gets the body only if both buckets are in the same group.
///
/// # Errors
/// `ServiceUnavailable` if the body cannot be committed; the client must upload it again.
pub async fn publish<C: TypedCommand>(
    access: &Access,
    opened: &DirectoryEntry,
    body: NewBody,
    since: Since,
    command: impl Fn(BucketId, NewBody) -> C,
) -> Result<Result<C::Response, Rejection>, S3Error> {
    let in_group = matches!(body, NewBody::Chunks { .. });
    let mut expected = opened.id;
    let data = access.gateway().data();
    let _protection = data.protect(opened.group, &body);
    let mut retouched: Vec<(NewBody, Since)> = Vec::new();
    for _ in 0..MAX_TRIES {
        let guarded = |bucket| {
            if in_group && bucket != expected {
                return Command::Nothing;
            }
            with_bodies(command(bucket, aged(&body, &since)).encode(), &retouched)
        };
        let (entry, result) = access.submit(guarded).await?;
        match result {
            Ok(Outcome::Done) if entry.id != expected && entry.group == opened.group => expected = entry.id,
            Ok(Outcome::Done) if entry.id != expected => return Err(lost_race(None)),
            Err(Rejection::TouchTooOld) => retouched = retouch(data, opened.group, guarded(entry.id)).await?,
            result => return Ok(C::decode_applied(result)?),
        }
    }
    Err(Code::ServiceUnavailable.into())
}

/// Touches the chunks of all of the command's bodies, such as those of annotations, and returns the updated bodies.
#[inline(never)]
fn retouch(
    data: &DataPath,
    group: GroupId,
    mut command: Command,
) -> BoxFuture<'_, Result<Vec<(NewBody, Since)>, S3Error>> {
    let bodies: Vec<NewBody> = command.bodies_mut().into_iter().map(|body| body.clone()).collect();
    let touches = futures::stream::iter(bodies).map(move |mut body| async move {
        let since = data.retouch(group, &mut body).await?;
        Ok((body, since))
    });
    Box::pin(touches.buffered(CONCURRENT_RETOUCHES).try_collect())
}

/// Replaces the command's bodies with their `retouched` forms.
fn with_bodies(mut command: Command, retouched: &[(NewBody, Since)]) -> Command {
    if !retouched.is_empty() {
        for (body, (new, since)) in command.bodies_mut().into_iter().zip(retouched) {
            if matches!((&*body, new), (NewBody::Chunks { id, .. }, NewBody::Chunks { id: same, .. }) if id == same) {
                *body = aged(new, since);
            }
        }
    }
    command
}

/// Maps a Raft group's rejection of a command to an S3 error. `key` is the object key to report in `NoSuchKey`.
pub fn rejected(rejection: Rejection, key: &str) -> S3Error {
    match rejection {
        Rejection::NoSuchKey => no_such_key(key),
        Rejection::PreconditionFailed => Code::PreconditionFailed.into(),
        Rejection::NoSuchUpload => Code::NoSuchUpload.into(),
        Rejection::UnknownBucket => Code::NoSuchBucket.into(),
        Rejection::Locked => {
            S3Error::with(Code::AccessDenied, "Access Denied because object protected by object lock.")
        }
        Rejection::UploadChanged => Code::InvalidPart.into(),
        Rejection::QuotaExceeded => Code::QuotaExceeded.into(),
        Rejection::SourceChanged => lost_race(Some("The copy source kept changing during the copy. Please try again.")),
        Rejection::TouchTooOld | Rejection::OperationTooOld => {
            note_failure(format_args!("{rejection}"));
            Code::ServiceUnavailable.into()
        }
        rejection => unexpected_rejection(rejection),
    }
}

/// Maps the rejection of a conditional write as [`rejected`] does, and names the condition if it failed.
pub(crate) fn rejected_write(rejection: Rejection, key: &str, condition: &WriteCondition) -> S3Error {
    match (rejection, conditions::header_name(condition)) {
        (Rejection::PreconditionFailed, Some(header)) => conditions::precondition_failed(header),
        (rejection, _) => rejected(rejection, key),
    }
}

pub fn no_such_key(key: &str) -> S3Error {
    S3Error::from(Code::NoSuchKey).detail("Key", key)
}

/// Replaces a label of the version `record`, which was read under the settings `found`. Returns false if the label or
/// the settings have changed since, so that the caller starts again.
pub async fn set_label(
    access: &Access,
    found: &Bucket,
    record: &VersionRecord,
    label: Label,
    value: Option<Bytes>,
) -> Result<bool, S3Error> {
    cairn_gateway_protocol::limits::check_label_change(&record.attributes, label, value.as_ref())?;
    let command = |bucket| {
        let (key, expected) = (access.key().to_owned(), record.attributes.label(label).cloned());
        Command::SetLabel { bucket, key, version: record.version, label, expected, value: value.clone() }
    };
    submit_change(access, found, command).await
}

/// Submits the change of a label. Returns `false` if the label or the bucket's settings have changed meanwhile.
pub(super) async fn submit_change(
    access: &Access,
    found: &Bucket,
    command: impl Fn(BucketId) -> Command,
) -> Result<bool, S3Error> {
    match access.submit_under(found, command).await? {
        Ok(_) => Ok(true),
        Err(Rejection::SourceChanged | Rejection::SettingsChanged) => Ok(false),
        Err(Rejection::NoSuchKey) => Err(version::missing(access, None).await),
        Err(rejection) => Err(rejected(rejection, access.key())),
    }
}

#[cfg(test)]
#[path = "group_test.rs"]
mod tests;
