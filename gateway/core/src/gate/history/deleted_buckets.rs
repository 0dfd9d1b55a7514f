//! Authorizes requests on deleted buckets.
//!
//! A policy names a bucket by its name, which may belong to someone else by now. So no policy is enough: the caller
//! must be root, or act for the deleted bucket's owner. The caller's policies and the bucket's last policy then apply.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::undelete;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting, DirectoryEntry, DirectoryState};
use cairn_storage_api::meta::undelete::DeletedBucket;
use cairn_storage_base::types::{BucketId, ClusterLevel, GroupId};

use crate::bucket::Bucket;
use crate::gate::evaluation::{self, ActionVerdict};
use crate::gate::request_context::AuthorizationContext;
use crate::gate::{AuthorizedPass, EXPECTED_OWNER_HEADER, check_expected_owner};
use crate::gateway::Gateway;
use crate::request::GatewayRequest;

/// The number of deleted buckets that one listing examines.
const MAX_PAGE_LEN: u16 = 1_000;

/// A deleted bucket on which a request was authorized.
pub struct AuthorizedDeletedBucket {
    pub pass: AuthorizedPass,
    pub group: GroupId,
    pub bucket: DeletedBucket,
    pub settings: Vec<(BucketSetting, Bytes)>,
}

/// Returns a page of the deleted buckets that the caller may see, and the id after which the next page starts.
///
/// # Errors
/// `InvalidRequest` below cluster level 5, or an error if a metadata group is unavailable.
pub async fn list_visible_deleted_buckets(
    gateway: &Gateway,
    request: &GatewayRequest,
    after: BucketId,
) -> Result<(Vec<DeletedBucket>, Option<BucketId>), S3Error> {
    check_undelete_available(gateway, request)?;
    let page = undelete::list_deleted_buckets(gateway.client(AuthorizedPass(())), after, MAX_PAGE_LEN).await?;
    let next = page.last().filter(|_| page.len() == usize::from(MAX_PAGE_LEN)).map(|(_, last)| last.record.id);
    let request_context = AuthorizationContext::for_history(request);
    let context = request_context.condition_values(gateway.settings());
    // As in ListBuckets, bucket policies are not evaluated, because each would cost a query.
    let visible =
        page.into_iter().filter(|(_, bucket)| is_visible_to_caller(request, bucket)).filter(|(group, bucket)| {
            let evaluable = to_evaluable_bucket(gateway, *group, bucket, &[]);
            evaluation::authorize_on_bucket(&request.caller, "s3:ListSnapshots", &evaluable, "", || &context, None)
                == ActionVerdict::Allowed
        });
    Ok((visible.map(|(_, bucket)| bucket).collect(), next))
}

/// Authorizes undeleting the bucket `id`, which was called `request.bucket`, as `name`.
///
/// # Errors
/// Those of [`authorize_bucket_purge`].
pub async fn authorize_undelete(
    gateway: &Gateway,
    request: &GatewayRequest,
    id: BucketId,
    name: &str,
    sets_owner: bool,
) -> Result<AuthorizedDeletedBucket, S3Error> {
    let authorized = authorize_on_deleted_bucket(gateway, request, id, &["s3:RewindBucket"]).await?;
    let caller = &request.caller;
    let request_context = AuthorizationContext::for_history(request);
    let context = request_context.condition_values(gateway.settings());
    let own_buckets = gateway.own_buckets_setting();
    let problem = if !evaluation::authorize_service_action(
        caller,
        own_buckets,
        "s3:CreateBucket",
        name,
        || &context,
        Some(&request.trail),
    ) {
        "an undelete needs s3:CreateBucket"
    } else if sets_owner && !is_unrestricted_root(request) {
        "only root can give a deleted bucket another owner"
    } else if name != request.bucket && !caller.rights().is_empty() {
        "your policies would not cover the bucket under another name, so only root can rename it"
    } else {
        return Ok(authorized);
    };
    Err(S3Error::with_message(Code::AccessDenied, format!("Access Denied: {problem}.")))
}

/// Authorizes purging the deleted bucket `id`, which was called `request.bucket`.
///
/// # Errors
/// Those of [`list_deleted_buckets`], `AccessDenied`, or `NoSuchBucket`, also if the bucket is another user's.
pub async fn authorize_bucket_purge(
    gateway: &Gateway,
    request: &GatewayRequest,
    id: BucketId,
) -> Result<AuthorizedDeletedBucket, S3Error> {
    authorize_on_deleted_bucket(gateway, request, id, &["s3:DeleteBucket", "s3:PurgeHistory"]).await
}

/// Returns the error for a deleted bucket that is not retained.
pub fn no_such_deleted_bucket(name: &str) -> S3Error {
    let problem = "You have no deleted bucket with this name and id. See `cairn bucket deleted`.";
    S3Error::with_message(Code::NoSuchBucket, problem).with_detail("BucketName", name)
}

async fn authorize_on_deleted_bucket(
    gateway: &Gateway,
    request: &GatewayRequest,
    id: BucketId,
    actions: &[&str],
) -> Result<AuthorizedDeletedBucket, S3Error> {
    check_undelete_available(gateway, request)?;
    let client = gateway.client(AuthorizedPass(()));
    let groups: Vec<GroupId> = client.map().metadata_groups().collect();
    for group in groups {
        let Some((bucket, settings)) = client.read(group, queries::DeletedBucket { bucket: id }).await? else {
            continue;
        };
        if bucket.record.name != request.bucket || !is_visible_to_caller(request, &bucket) {
            break;
        }
        // Root can replace the policy of any other bucket. This one cannot be changed, so it must not lock root out.
        let binding_settings = if is_unrestricted_root(request) { &[] } else { settings.as_slice() };
        let evaluable = to_evaluable_bucket(gateway, group, &bucket, binding_settings);
        let request_context = AuthorizationContext::for_history(request);
        let context = request_context.condition_values(gateway.settings());
        for action in actions {
            let verdict = evaluation::authorize_on_bucket(
                &request.caller,
                action,
                &evaluable,
                "",
                || &context,
                Some(&request.trail),
            );
            if verdict != ActionVerdict::Allowed {
                return Err(S3Error::with_message(Code::AccessDenied, format!("Access Denied: this needs {action}.")));
            }
        }
        if let Some(expected) = request.headers.get(EXPECTED_OWNER_HEADER) {
            check_expected_owner(expected, bucket.record.owner)?;
        }
        return Ok(AuthorizedDeletedBucket { pass: AuthorizedPass(()), group, bucket, settings });
    }
    Err(no_such_deleted_bucket(&request.bucket))
}

fn check_undelete_available(gateway: &Gateway, request: &GatewayRequest) -> Result<(), S3Error> {
    super::check_history_available(gateway, &request.caller)?;
    let available = gateway.cluster_level().require(ClusterLevel::V5, "Keeping deleted buckets");
    available.map_err(|error| S3Error::with_message(Code::InvalidRequest, format!("{error}.")))
}

fn is_unrestricted_root(request: &GatewayRequest) -> bool {
    request.caller.is_root() && request.caller.rights().is_empty()
}

fn is_visible_to_caller(request: &GatewayRequest, bucket: &DeletedBucket) -> bool {
    request.caller.is_root() || request.caller.owner == bucket.record.owner
}

/// Returns a deleted bucket in the form that policy evaluation needs. It must not be cached.
fn to_evaluable_bucket(
    gateway: &Gateway,
    group: GroupId,
    bucket: &DeletedBucket,
    settings: &[(BucketSetting, Bytes)],
) -> Bucket {
    let BucketRecord { id, name, owner, region, created_ms, .. } = bucket.record.clone();
    let entry = DirectoryEntry { name, id, group, owner, region, created_ms, state: DirectoryState::Active };
    let generation = gateway.client(AuthorizedPass(())).map().generation.stamp();
    Bucket::from_settings(Arc::new(entry), None, settings, Instant::now(), generation)
}
