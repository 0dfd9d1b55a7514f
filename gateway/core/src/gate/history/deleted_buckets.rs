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
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry, DirectoryState, Setting};
use cairn_storage_api::meta::undelete::DeletedBucket;
use cairn_storage_base::types::{BucketId, GroupId, Level};

use crate::bucket::Bucket;
use crate::gate::evaluation::{self, Verdict};
use crate::gate::request_context::RequestContext;
use crate::gate::{EXPECTED_OWNER, Pass, check_owner};
use crate::gateway::Gateway;
use crate::request::Request;

/// The number of deleted buckets that one listing examines.
const PAGE: u16 = 1_000;

/// A deleted bucket on which a request was authorized.
pub struct Admitted {
    pub pass: Pass,
    pub group: GroupId,
    pub bucket: DeletedBucket,
    pub settings: Vec<(Setting, Bytes)>,
}

/// Returns a page of the deleted buckets that the caller may see, and the id after which the next page starts.
///
/// # Errors
/// `InvalidRequest` below cluster level 5, or an error if a metadata group is unavailable.
pub async fn list(
    gateway: &Gateway,
    request: &Request,
    after: BucketId,
) -> Result<(Vec<DeletedBucket>, Option<BucketId>), S3Error> {
    check_available(gateway, request)?;
    let page = undelete::list(gateway.client(Pass(())), after, PAGE).await?;
    let next = page.last().filter(|_| page.len() == usize::from(PAGE)).map(|(_, last)| last.record.id);
    let request_context = RequestContext::of_history(request);
    let context = request_context.context_for(gateway.settings());
    // As in ListBuckets, bucket policies are not evaluated, because each would cost a query.
    let visible = page.into_iter().filter(|(_, bucket)| is_own(request, bucket)).filter(|(group, bucket)| {
        let found = as_bucket(gateway, *group, bucket, &[]);
        evaluation::of_bucket(&request.caller, "s3:ListSnapshots", &found, "", || &context, None) == Verdict::Allowed
    });
    Ok((visible.map(|(_, bucket)| bucket).collect(), next))
}

/// Authorizes undeleting the bucket `id`, which was called `request.bucket`, as `name`.
///
/// # Errors
/// Those of [`admit_to_purge`].
pub async fn admit_to_undelete(
    gateway: &Gateway,
    request: &Request,
    id: BucketId,
    name: &str,
    sets_owner: bool,
) -> Result<Admitted, S3Error> {
    let admitted = admit(gateway, request, id, &["s3:RewindBucket"]).await?;
    let (caller, request_context) = (&request.caller, RequestContext::of_history(request));
    let context = request_context.context_for(gateway.settings());
    let creation = gateway.bucket_creation();
    let problem =
        if !evaluation::of_service(caller, creation, "s3:CreateBucket", name, || &context, Some(&request.trail)) {
            "an undelete needs s3:CreateBucket"
        } else if sets_owner && !is_unrestricted_root(request) {
            "only root can give a deleted bucket another owner"
        } else if name != request.bucket && !caller.rights().is_empty() {
            "your policies would not cover the bucket under another name, so only root can rename it"
        } else {
            return Ok(admitted);
        };
    Err(S3Error::with(Code::AccessDenied, format!("Access Denied: {problem}.")))
}

/// Authorizes purging the deleted bucket `id`, which was called `request.bucket`.
///
/// # Errors
/// Those of [`list`], `AccessDenied`, or `NoSuchBucket`, also if the bucket is another user's.
pub async fn admit_to_purge(gateway: &Gateway, request: &Request, id: BucketId) -> Result<Admitted, S3Error> {
    admit(gateway, request, id, &["s3:DeleteBucket", "s3:PurgeHistory"]).await
}

/// Returns the error for a deleted bucket that is not retained.
pub fn not_found(name: &str) -> S3Error {
    let problem = "You have no deleted bucket with this name and id. See `cairn bucket deleted`.";
    S3Error::with(Code::NoSuchBucket, problem).detail("BucketName", name)
}

async fn admit(gateway: &Gateway, request: &Request, id: BucketId, actions: &[&str]) -> Result<Admitted, S3Error> {
    check_available(gateway, request)?;
    let client = gateway.client(Pass(()));
    let groups: Vec<GroupId> = client.map().metadata_groups().collect();
    for group in groups {
        let Some((bucket, settings)) = client.read(group, queries::DeletedBucket { bucket: id }).await? else {
            continue;
        };
        if bucket.record.name != request.bucket || !is_own(request, &bucket) {
            break;
        }
        // Root can replace the policy of any other bucket. This one cannot be changed, so it must not lock root out.
        let binding = if is_unrestricted_root(request) { &[] } else { settings.as_slice() };
        let (found, request_context) =
            (as_bucket(gateway, group, &bucket, binding), RequestContext::of_history(request));
        let context = request_context.context_for(gateway.settings());
        for action in actions {
            let verdict = evaluation::of_bucket(&request.caller, action, &found, "", || &context, Some(&request.trail));
            if verdict != Verdict::Allowed {
                return Err(S3Error::with(Code::AccessDenied, format!("Access Denied: this needs {action}.")));
            }
        }
        if let Some(expected) = request.headers.get(EXPECTED_OWNER) {
            check_owner(expected, bucket.record.owner)?;
        }
        return Ok(Admitted { pass: Pass(()), group, bucket, settings });
    }
    Err(not_found(&request.bucket))
}

fn check_available(gateway: &Gateway, request: &Request) -> Result<(), S3Error> {
    super::check_available(gateway, &request.caller)?;
    let available = gateway.level().require(Level::V5, "Keeping deleted buckets");
    available.map_err(|error| S3Error::with(Code::InvalidRequest, format!("{error}.")))
}

fn is_unrestricted_root(request: &Request) -> bool {
    request.caller.is_root() && request.caller.rights().is_empty()
}

fn is_own(request: &Request, bucket: &DeletedBucket) -> bool {
    request.caller.is_root() || request.caller.owner == bucket.record.owner
}

/// Returns a deleted bucket in the form that policy evaluation needs. It must not be cached.
fn as_bucket(gateway: &Gateway, group: GroupId, bucket: &DeletedBucket, settings: &[(Setting, Bytes)]) -> Bucket {
    let BucketRecord { id, name, owner, region, created_ms, .. } = bucket.record.clone();
    let entry = DirectoryEntry { name, id, group, owner, region, created_ms, state: DirectoryState::Active };
    let generation = gateway.client(Pass(())).map().generation.stamp();
    Bucket::read(Arc::new(entry), None, settings, (Instant::now(), generation))
}
