//! Authorization: the single step between authentication and dispatch that decides who may do what.
//!
//! It runs before any of the body is read, and returns an [`Access`] or a [`Pass`]. These two types are the only way to
//! reach the metadata groups, so an operation cannot skip it. An operation that needs further permissions (the source
//! of a copy, each key of a DeleteObjects) requests them from this module.
//!
//! Only forms are read earlier, because they contain the credentials or the signature covers them: a console login (4
//! KiB), a POST upload's fields (20 KiB), a signed IAM or STS call whose access key exists (128 KiB), and an unsigned
//! STS call (32 KiB).

pub mod abac;
mod access;
mod admin_routes;
mod administration;
mod anonymous;
mod author;
mod bucket_evaluation;
mod cluster;
mod directory;
mod evaluation;
pub mod history;
mod identities;
mod listener;
mod load_bucket;
pub mod owner;
mod quota;
mod rehearsal;
mod request_context;
mod responses;
mod untyped;
pub mod upload;
mod view;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use cairn_gateway_policy::{Because, Decision};
use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::copy_source::CopySource;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_upload};
use cairn_gateway_protocol::operation::{Level, Operation, Version};
use cairn_gateway_protocol::router::is_not_built;
use cairn_gateway_protocol::table::{Mark, OperationSpec, ROWS};
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{UploadState, Wanted};
use cairn_storage_api::meta::record::{Label, VersionSelector};
use cairn_storage_base::types::{UploadId, UserId};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

pub use self::access::Access;
use self::access::{AccessScope, Purpose, View};
pub use self::admin_routes::{admin_action, split_admin_path};
pub use self::administration::{
    admit_caller_to_admin_action, admit_to_admin_action, check_admin_not_denied, check_iam_equivalent,
};
pub use self::anonymous::bucket_for_browsers;
pub use self::directory::{VisibleBuckets, policy_allows_creating};
pub use self::evaluation::Explained;
use self::evaluation::ObjectFacts;
pub use self::identities::{
    PolicyOutcome, Reach, admit_by_minio, admit_to_session, admit_to_session_as, admit_to_table, authorize_assume_role,
    authorize_federation_token, authorize_iam_action, would,
};
pub use self::listener::{admit_listener, admit_listener_to_all, authorize_event_object};
pub use self::rehearsal::Rehearsal;
use self::request_context::RequestContext;
pub use self::request_context::{CLAIMS, SESSION_DURATION, UNKNOWN_KEY, is_key, is_key_of_trust};
pub use self::request_context::{check_policy_level, check_policy_text_level};
use self::upload::initiator;
use crate::audit::Trail;
use crate::bucket::Bucket;
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::request::{Reply, Request};

/// The header that makes a request fail unless the user that it names owns the bucket.
pub const EXPECTED_OWNER: HeaderName = HeaderName::from_static("x-amz-expected-bucket-owner");
const EXPECTED_SOURCE_OWNER: &str = "x-amz-source-expected-bucket-owner";

/// Proof that a request was authorized. Only this module can create one, and the cluster client requires one:
///
/// ```
/// use cairn_gateway_core::{gate::Pass, gateway::Gateway};
///
/// fn operation(gateway: &Gateway, pass: Pass) {
///     let _ = gateway.client(pass);
/// }
/// ```
///
/// Other code cannot forge a pass:
///
/// ```compile_fail,E0423
/// use cairn_gateway_core::{gate::Pass, gateway::Gateway};
///
/// fn operation(gateway: &Gateway, pass: Pass) {
///     let _ = gateway.client(Pass(()));
/// }
/// ```
///
/// Nor can it reach the client without one:
///
/// ```compile_fail,E0616
/// use cairn_gateway_core::{gate::Pass, gateway::Gateway};
///
/// fn operation(gateway: &Gateway, pass: Pass) {
///     let _ = &gateway.0.client;
/// }
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Pass(());

/// The function that handles an operation.
pub enum Handler {
    /// For operations that have no bucket, or that create one.
    Service(for<'a> fn(&'a Gateway, Pass, Request) -> BoxFuture<'a, Reply>),
    /// For operations on an existing bucket or its objects.
    Bucket(fn(Access, Request) -> BoxFuture<'static, Reply>),
    NotBuilt,
}

/// Authorizes a request and runs `handler`. `row` is the operation table's entry for the handler's operation.
pub async fn run(gateway: &Gateway, row: &'static OperationSpec, handler: Handler, mut request: Request) -> Reply {
    let is_copy = matches!(row.mark, Mark::Header(_));
    if !is_copy && request.headers.keys().any(|name| name.as_str() == EXPECTED_SOURCE_OWNER) {
        return Err(S3Error::with(
            Code::InvalidArgument,
            "An expected source bucket owner is valid only for copy requests.",
        )
        .detail("ArgumentName", EXPECTED_SOURCE_OWNER));
    }
    // A row without actions would authorize anybody.
    let reply = match if row.is_built() { handler } else { Handler::NotBuilt } {
        // Anonymous callers are not told which operations are implemented.
        Handler::NotBuilt if request.caller.is_anonymous() => Err(Code::AccessDenied.into()),
        Handler::NotBuilt => Err(is_not_built(row)),
        Handler::Service(handle) => {
            let pass = admit_to_service(gateway, row, &request, None)?;
            handle(gateway, pass, request).await
        }
        Handler::Bucket(handle) => {
            let version =
                if row.versioned { Version::parse(request.query.get("versionId")) } else { Ok(Version::Current) };
            // An invalid version id is reported only to callers who may access versions.
            let access = admit(gateway, row, &request, version.as_ref().unwrap_or(&Version::Null)).await?;
            request.version = version?;
            handle(access, request).await
        }
    };
    match reply {
        Err(error) if error.code == Code::StorageFull && error.message.is_none() => {
            Err(S3Error { message: gateway.space().explain_full(&gateway.0.client).await, ..error })
        }
        reply => reply,
    }
}

/// Authorizes a request that has no bucket, or that creates one.
///
/// # Errors
/// `AccessDenied`.
fn admit_to_service(
    gateway: &Gateway,
    row: &OperationSpec,
    request: &Request,
    tags: Option<&Tags>,
) -> Result<Pass, S3Error> {
    if row.operation == Operation::ListBuckets {
        return VisibleBuckets::of(gateway, request).map(|_| Pass(()));
    }
    let mut request_context = RequestContext::of_operation(row, request, Version::Current);
    if let Some(tags) = tags {
        request_context = request_context.with_tags(tags.clone());
    }
    request_context.check_lengths()?;
    let context = OnceLock::new();
    let make = || request_context.context_for(gateway.settings());
    // Settings given at bucket creation need the same permissions as setting them afterwards.
    let headers = &request.headers;
    // S3 API Reference, CreateBucket, "Permissions": the `private` ACL is exempt. An empty header sets no ACL.
    let sets_acl = headers.get_all("x-amz-acl").iter().any(|acl| !acl.is_empty() && acl != "private")
        || headers.keys().any(|name| name.as_str().starts_with("x-amz-grant-"));
    let sets_ownership = headers.contains_key("x-amz-object-ownership");
    let lock = headers.get("x-amz-bucket-object-lock-enabled");
    let sets_lock = lock.is_some_and(|enabled| enabled.as_bytes().eq_ignore_ascii_case(b"true"));
    let extra_actions = [
        (tags.is_some_and(|tags| !tags.is_empty()), "s3:TagResource"),
        (sets_acl, "s3:PutBucketAcl"),
        (sets_ownership, "s3:PutBucketOwnershipControls"),
        (sets_lock, "s3:PutBucketVersioning"),
        (sets_lock, "s3:PutBucketObjectLockConfiguration"),
    ];
    let extra_actions = extra_actions.into_iter().filter_map(|(is_asked, action)| is_asked.then_some(action));
    let creation = gateway.bucket_creation();
    for action in row.actions(&Version::Current).iter().copied().chain(extra_actions) {
        let context = || context.get_or_init(make);
        if !evaluation::of_service(&request.caller, creation, action, &request.bucket, context, Some(&request.trail)) {
            return Err(Code::AccessDenied.into());
        }
    }
    if let Some(expected) = request.headers.get(EXPECTED_OWNER).filter(|_| row.level == Level::Bucket) {
        check_owner(expected, request.caller.owner)?;
    }
    Ok(Pass(()))
}

/// Authorizes CreateBucket again once the tags in its body are known, even if there are none.
///
/// # Errors
/// `AccessDenied`.
pub fn admit_to_new_bucket(gateway: &Gateway, request: &Request, tags: &Tags) -> Result<Pass, S3Error> {
    let row = ROWS.iter().find(|row| row.operation == Operation::CreateBucket).ok_or(Code::InternalError)?;
    admit_to_service(gateway, row, request, Some(tags))
}

/// Authorizes a request on a bucket or an object, and returns access to the bucket.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn admit(
    gateway: &Gateway,
    row: &OperationSpec,
    request: &Request,
    version: &Version,
) -> Result<Access, S3Error> {
    if !row.is_built() {
        return Err(is_not_built(row));
    }
    if let Some(view) = View::named(&request.bucket) {
        return Box::pin(view::admit(gateway, row, request, version, view)).await;
    }
    let request_context = RequestContext::of_operation(row, request, version.clone());
    let scope = AccessScope::new(row.actions(version), &request.bucket, &request.key)
        .with_expected_owner(request.headers.get(EXPECTED_OWNER));
    match Access::authorize(gateway, &request.caller, request_context, scope).await {
        Err(error) if error.code == Code::AccessDenied && !request.caller.is_anonymous() => match row.operation {
            Operation::AbortMultipartUpload | Operation::ListParts => {
                Box::pin(admit_initiator(gateway, row, request)).await
            }
            _ => Err(error),
        },
        result => result,
    }
}

/// Authorizes a request on a multipart upload, as [`admit`] does, except that the upload's initiator needs no other
/// permission to list its parts or abort it. An explicit Deny still applies.
async fn admit_initiator(gateway: &Gateway, row: &OperationSpec, request: &Request) -> Result<Access, S3Error> {
    let id = request.query.get("uploadId").unwrap_or_default();
    let upload: UploadId = id.parse().map_err(|_| Code::AccessDenied)?;
    let request_context = RequestContext::of(request, Version::Current);
    let scope = AccessScope::new(row.actions(&Version::Current), &request.bucket, &request.key)
        .with_expected_owner(request.headers.get(EXPECTED_OWNER))
        .with_purpose(Purpose::OwnUpload);
    let access = Access::authorize(gateway, &request.caller, request_context, scope).await?;
    match upload::upload(&access, upload).await?.1 {
        UploadState::Open(upload) if initiator(&upload) == request.caller.id => Ok(access),
        UploadState::Open(_) => Err(Code::AccessDenied.into()),
        // A caller who may initiate uploads could have initiated this one, and may learn that it is gone.
        UploadState::Unknown | UploadState::Completed(_) => {
            access.also("s3:PutObject", &request.key).await?;
            Err(no_such_upload(id))
        }
    }
}

/// Authorizes reading or changing a bucket's grants. This needs the same permission as reading or changing its policy.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn admit_to_grants(gateway: &Gateway, request: &Request, bucket: &str) -> Result<Access, S3Error> {
    let actions: &[_] = if request.method == Method::GET { &["s3:GetBucketPolicy"] } else { &["s3:PutBucketPolicy"] };
    let scope = AccessScope::new(actions, bucket, "").with_expected_owner(request.headers.get(EXPECTED_OWNER));
    Access::authorize(gateway, &request.caller, RequestContext::of(request, Version::Current), scope).await
}

/// Authorizes a listing of buckets.
///
/// # Errors
/// `AccessDenied`.
pub fn admit_to_buckets(gateway: &Gateway, request: &Request) -> Result<Pass, S3Error> {
    let row = ROWS.iter().find(|row| row.operation == Operation::ListBuckets).ok_or(Code::InternalError)?;
    admit_to_service(gateway, row, request, None)
}

/// Authorizes reading the source of a copy. `target` proves that the caller may write the copy, so a caller without
/// that permission cannot probe the source.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn admit_to_source(target: &Access, source: &CopySource, request: &Request) -> Result<Access, S3Error> {
    let view = View::named(&source.bucket);
    let bucket_name = view.as_ref().map_or(&source.bucket, |view| &view.bucket);
    let scope = AccessScope::new(read_actions(&source.version), bucket_name, &source.key)
        .with_expected_owner(request.headers.get(EXPECTED_SOURCE_OWNER));
    let request_context = target.request_context().of_source(source.version.clone());
    authorize_related_read(target, request_context, scope, view.as_ref()).await
}

/// Authorizes reading an entry of a listing that was just returned, as if the caller had requested that object.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn admit_to_entry(list: &Access, key: &str, version: &Version) -> Result<Access, S3Error> {
    let (actions, request_context) = (read_actions(version), list.request_context().of_entry(version.clone()));
    // The listing has just confirmed the bucket's settings, so a denial needs no further query per key.
    let context = request_context.context_for(list.gateway().settings());
    if evaluation::of_bucket(list.caller(), actions[0], &list.found(), key, || &context, None)
        == evaluation::Verdict::Denied
    {
        return Err(Code::AccessDenied.into());
    }
    let bucket_name = list.view().map_or(list.bucket(), |view| &view.bucket);
    authorize_related_read(list, request_context, AccessScope::new(actions, bucket_name, key), list.view()).await
}

/// Authorizes the caller of `access` for another scope, which is in `view` if there is one.
async fn authorize_related_read(
    access: &Access,
    request_context: RequestContext,
    scope: AccessScope,
    view: Option<&Arc<View>>,
) -> Result<Access, S3Error> {
    let gateway = access.gateway();
    match view {
        Some(view) => Box::pin(view::authorize_in_view(gateway, access.caller(), request_context, scope, view)).await,
        None => Access::authorize(gateway, access.caller(), request_context, scope).await,
    }
}

fn read_actions(version: &Version) -> &'static [&'static str; 1] {
    match version {
        Version::Current => &["s3:GetObject"],
        Version::Null | Version::Id(_) => &["s3:GetObjectVersion"],
    }
}

/// Authorizes a destination to which Cairn will deliver objects on behalf of a bucket's owner. The caller must be
/// allowed to put objects there with these encryption headers.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn authorize_delivery_target(
    source: &Access,
    bucket: &str,
    key: &str,
    request: &Request,
    encryption: HeaderMap,
) -> Result<Access, S3Error> {
    let scope = AccessScope::new(&["s3:PutObject"], bucket, key);
    Access::authorize(source.gateway(), source.caller(), RequestContext::of_delivery(request, encryption), scope).await
}

/// Whether the request was safe from eavesdropping in transit.
pub fn is_confidential(gateway: &Gateway, request: &Request) -> bool {
    RequestContext::of(request, Version::Current).is_confidential(&gateway.settings().trusted_proxies)
}

/// Authorizes an operation that is reserved to root. Root must use an access key that no policy restricts, not
/// temporary credentials.
///
/// # Errors
/// `AccessDenied`.
pub fn admit_to_admin(caller: &Identity, action: &str, trail: &Trail) -> Result<Pass, S3Error> {
    let is_unrestricted = caller.rights().narrowing.is_empty() && caller.session().is_none();
    let allowed = caller.is_root() && is_unrestricted;
    trail.record_authorization(
        action,
        &Decision { allowed, because: if allowed { Because::Root } else { Because::Nothing } },
    );
    if allowed { Ok(Pass(())) } else { Err(Code::AccessDenied.into()) }
}

/// Explains the decision that a caller at address `from` would get for an action on a bucket or object.
///
/// # Errors
/// `NoSuchBucket`, or an error if a metadata group is unavailable.
pub async fn explain_access(
    gateway: &Gateway,
    caller: &Identity,
    action: &str,
    bucket: &str,
    key: &str,
    from: Option<IpAddr>,
) -> Result<Explained, S3Error> {
    let context = RequestContext::from(from).context_for(gateway.settings());
    let creation = gateway.bucket_creation();
    match action {
        "s3:ListAllMyBuckets" => return Ok(evaluation::explain_service(caller, creation, action, "", &context)),
        "s3:CreateBucket" => return Ok(evaluation::explain_service(caller, creation, action, bucket, &context)),
        _ => {}
    }
    let found = Bucket::find(gateway, bucket).await?;
    if evaluation::is_of_object(caller, &found, action, key) {
        let (bucket, which) = (found.entry.id, VersionSelector::Current);
        let query = queries::Object { bucket, key: key.to_owned(), which, wanted: Wanted::Nothing, limit: 1 };
        if let Some(object) = gateway.client(Pass(())).read(found.entry.group, query).await?.object {
            let (owner, attributes) = (object.record.owner, object.record.attributes);
            let list = Acl::decode(attributes.label(Label::Acl), owner);
            let tags = Tags::decode(attributes.label(Label::Tags))?;
            let facts = ObjectFacts { owner, acl: &list, tags: &tags };
            let denied = evaluation::explain(caller, action, &found, key, None, &context);
            // A denial at the bucket level applies regardless of who owns the object.
            return Ok(match denied.allowed {
                true => evaluation::explain(caller, action, &found, key, Some(facts), &context),
                false => denied,
            });
        }
    }
    Ok(evaluation::explain(caller, action, &found, key, None, &context))
}

fn check_owner(expected: &HeaderValue, owner: UserId) -> Result<(), S3Error> {
    if expected.as_bytes() == owner.to_string().as_bytes() { Ok(()) } else { Err(Code::AccessDenied.into()) }
}
