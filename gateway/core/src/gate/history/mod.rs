//! Authorizes requests on a bucket's history: snapshots, the window, restores and forks.
//!
//! Each kind of request has an action of its own on the bucket. A request that reveals the past also needs
//! `s3:ReadSnapshot`, and one that reveals key names also needs `s3:ListBucket`. [`KeyTransfer`] authorizes each key that
//! a restore or a fork copies.
//!
//! Counting writes and deletes over time needs only `s3:ListSnapshots`. Listing deleted keys, or showing a previous
//! state, needs it besides the two actions above.
//!
//! An Allow by `s3:ExistingObjectTag` is evaluated with a past object's old tags. A Deny also matches the key's current
//! tags and, from level 5, those that its current object had when it was deleted or replaced. The tags of a copy do not
//! protect the original. As in S3, tags restrict neither listing nor deleting, and so neither a diff nor a purge. A
//! restore that would change only tags obeys a Deny of `s3:PutObjectTagging` or `s3:DeleteObjectTagging`.

pub mod deleted_buckets;
mod transfer;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_rfc_3339;
use cairn_storage_api::meta::history::{HistoryError, HistoryPoint};
use cairn_storage_base::types::{ClusterLevel, now_ms};

pub use self::transfer::KeyTransfer;
use super::access::{AccessPurpose, AccessScope};
use super::owner::expected_owner_header;
use super::request_context::AuthorizationContext;
use super::{AuthorizedPass, BucketAccess, EXPECTED_OWNER_HEADER, evaluation};
use crate::gateway::Gateway;
use crate::identity::CallerIdentity;
use crate::request::GatewayRequest;

pub(super) const READ_SNAPSHOT: &str = "s3:ReadSnapshot";
const LIST_BUCKET: &str = "s3:ListBucket";

/// The first byte of `BucketSetting::Fork` in a bucket that is being restored from a backup.
pub const RESTORING_FROM_BACKUP: u8 = b'R';

/// What a request does with a bucket's history.
#[derive(Debug, Clone, Copy)]
pub enum HistoryAction<'a> {
    ListSnapshots,
    CreateSnapshot,
    DeleteSnapshot,
    /// Changing the window or a schedule.
    Configure,
    Purge,
    Diff {
        prefix: &'a str,
    },
    /// Listing past states, with the names of the snapshots that hold them.
    FindChanges {
        prefix: &'a str,
    },
    /// A restore or a rewind.
    Restore {
        prefix: &'a str,
    },
    Fork {
        is_of_past: bool,
    },
}

impl<'a> HistoryAction<'a> {
    /// Returns the policy actions. The most specific one comes last, where the audit log records it.
    fn policy_actions(self) -> &'static [&'static str] {
        match self {
            Self::ListSnapshots => &["s3:ListSnapshots"],
            Self::CreateSnapshot => &["s3:CreateSnapshot"],
            Self::DeleteSnapshot => &["s3:DeleteSnapshot"],
            Self::Configure => &["s3:ConfigureHistory"],
            Self::Purge => &["s3:PurgeHistory"],
            Self::Diff { .. } => &[LIST_BUCKET, READ_SNAPSHOT],
            Self::FindChanges { .. } => &[LIST_BUCKET, "s3:ListSnapshots", READ_SNAPSHOT],
            Self::Restore { .. } => &[LIST_BUCKET, READ_SNAPSHOT, "s3:RewindBucket"],
            Self::Fork { is_of_past: true } => &[LIST_BUCKET, READ_SNAPSHOT, "s3:ForkBucket"],
            Self::Fork { is_of_past: false } => &[LIST_BUCKET, "s3:ForkBucket"],
        }
    }

    /// Returns the prefix that the request lists, if it lists keys.
    fn listed_prefix(self) -> Option<&'a str> {
        match self {
            Self::ListSnapshots | Self::CreateSnapshot | Self::DeleteSnapshot | Self::Configure | Self::Purge => None,
            Self::Diff { prefix } | Self::FindChanges { prefix } | Self::Restore { prefix } => Some(prefix),
            Self::Fork { .. } => Some(""),
        }
    }
}

/// Authorizes a request on the history of `request.bucket`.
///
/// # Errors
/// Those of [`check_history_available`], `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn authorize_history_action(
    gateway: &Gateway,
    request: &GatewayRequest,
    action: HistoryAction<'_>,
) -> Result<BucketAccess, S3Error> {
    check_history_available(gateway, &request.caller)?;
    let mut request_context = AuthorizationContext::for_history(request);
    if let Some(prefix) = action.listed_prefix() {
        request_context = request_context.for_listing_prefix(prefix);
    }
    let scope = AccessScope::new(action.policy_actions(), &request.bucket, "")
        .with_expected_owner(request.headers.get(EXPECTED_OWNER_HEADER));
    Box::pin(BucketAccess::load_and_authorize(gateway, &request.caller, request_context, scope)).await
}

/// Checks that no policy denies deleting `key` or its versions, for a purge of that key.
///
/// # Errors
/// `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn check_key_deletion_not_denied(access: &BucketAccess, key: &str) -> Result<(), S3Error> {
    let bucket = access.refresh_bucket().await?;
    let context = access.request_context().condition_values(access.gateway().settings());
    let is_denied =
        |action: &&str| evaluation::is_explicitly_denied(access.caller(), action, &bucket, key, None, || &context);
    match ["s3:DeleteObject", "s3:DeleteObjectVersion"].into_iter().find(is_denied) {
        Some(action) => Err(S3Error::with_message(
            Code::AccessDenied,
            format!("Access Denied: a policy denies {action} for this key."),
        )),
        None => Ok(()),
    }
}

/// Authorizes creating the bucket `name` as a fork of `source`.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_create_fork(source: &BucketAccess, name: &str) -> Result<AuthorizedPass, S3Error> {
    let request_context = source.request_context();
    let context = request_context.condition_values(source.gateway().settings());
    let own_buckets = source.gateway().own_buckets_setting();
    let may_create = |trail| {
        evaluation::authorize_service_action(source.caller(), own_buckets, "s3:CreateBucket", name, || &context, trail)
    };
    // The audit line keeps `s3:ForkBucket` as its action, unless this is the reason for a denial.
    if may_create(None) || may_create(Some(request_context.trail())) {
        return Ok(AuthorizedPass(()));
    }
    Err(S3Error::with_message(
        Code::AccessDenied,
        format!("Access Denied: creating the fork {name} needs s3:CreateBucket."),
    ))
}

/// Authorizes filling the unfinished fork `name`. The caller must own it, and be allowed to create it. Each key still
/// needs a [`KeyTransfer`].
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or `InvalidBucketState` if the bucket is not an unfinished fork.
pub async fn authorize_fill_fork(source: &BucketAccess, name: &str) -> Result<BucketAccess, S3Error> {
    authorize_create_fork(source, name)?;
    // Expecting an owner also bypasses the cache, which may hold an earlier bucket of this name.
    let owner = expected_owner_header(source.caller().owner)?;
    let scope =
        AccessScope::new(&[], name, "").with_expected_owner(Some(&owner)).with_purpose(AccessPurpose::UnfinishedFork);
    Box::pin(BucketAccess::load_and_authorize(
        source.gateway(),
        source.caller(),
        source.request_context().clone(),
        scope,
    ))
    .await
}

/// Authorizes emptying and deleting the unfinished fork `request.bucket`.
///
/// # Errors
/// As [`authorize_history_action`], or `InvalidBucketState` if the bucket is not an unfinished fork.
pub async fn authorize_abort_fork(gateway: &Gateway, request: &GatewayRequest) -> Result<BucketAccess, S3Error> {
    check_history_available(gateway, &request.caller)?;
    // The access is bound to the bucket that it finds first, which must not be an earlier bucket of this name.
    gateway.invalidate_bucket(&request.bucket);
    let scope = AccessScope::new(&["s3:DeleteBucket"], &request.bucket, "")
        .with_expected_owner(request.headers.get(EXPECTED_OWNER_HEADER))
        .with_purpose(AccessPurpose::UnfinishedFork);
    Box::pin(BucketAccess::load_and_authorize(
        gateway,
        &request.caller,
        AuthorizationContext::for_history(request),
        scope,
    ))
    .await
}

/// Checks that this caller can use history at all.
///
/// # Errors
/// `AccessDenied` for an anonymous caller, and `InvalidRequest` below cluster level 4.
pub fn check_history_available(gateway: &Gateway, caller: &CallerIdentity) -> Result<(), S3Error> {
    if caller.is_anonymous() {
        return Err(Code::AccessDenied.into());
    }
    let level_check = gateway.cluster_level().require(ClusterLevel::V4, "Bucket history");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, format!("{error}.")))
}

/// Checks that a point is not in the future. A metadata group has no clock for queries, and would show the present.
///
/// # Errors
/// `OutsideHistoryWindow`.
pub fn check_not_in_future(point: &HistoryPoint) -> Result<(), S3Error> {
    let now = now_ms();
    match point {
        HistoryPoint::Time(time) if *time > now => {
            let problem = format!("The time is in the future: the server's time is {}.", format_rfc_3339(now));
            Err(S3Error::with_message(Code::OutsideHistoryWindow, problem))
        }
        _ => Ok(()),
    }
}

/// Returns the error that clients see for a failed command or query about history.
pub fn to_s3_error(error: HistoryError) -> S3Error {
    match error {
        HistoryError::NoSuchSnapshot => Code::NoSuchSnapshot.into(),
        HistoryError::NoSuchSchedule => Code::NoSuchSchedule.into(),
        HistoryError::OutsideWindow { oldest_ms } => {
            let problem = match oldest_ms {
                Some(oldest_ms) => format!(
                    "The time is outside the bucket's history window, which reaches from {} to now.",
                    format_rfc_3339(oldest_ms)
                ),
                None => "The bucket has no history window, so only its snapshots can be read. `cairn history window` \
                         keeps history from now on."
                    .to_owned(),
            };
            S3Error::with_message(Code::OutsideHistoryWindow, problem)
        }
        HistoryError::HasSnapshots { count } => {
            let (snapshots, them) = if count == 1 { ("snapshot", "it") } else { ("snapshots", "them") };
            let problem = format!(
                "The bucket you tried to delete has {count} {snapshots}. Delete {them} first: see `cairn snapshot \
                 list` and `cairn snapshot delete`."
            );
            S3Error::with_message(Code::BucketNotEmpty, problem)
        }
    }
}

/// Returns the error for a request on a bucket that is still being filled. `fork` is its `BucketSetting::Fork`.
pub fn unfinished_fork_error(bucket: &str, fork: &[u8]) -> S3Error {
    let problem = match fork.first() {
        Some(&RESTORING_FROM_BACKUP) => "The bucket is still being restored from a backup. Repeat `cairn restore \
                                         --bucket` to resume, or add --abandon to open the bucket as it is."
            .to_owned(),
        _ => format!(
            "The bucket {bucket} is an unfinished fork. Repeat the `cairn fork` command to resume it, or add --abort \
             to delete it."
        ),
    };
    S3Error::with_message(Code::InvalidBucketState, problem).with_detail("BucketName", bucket)
}
