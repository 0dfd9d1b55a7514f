//! Authorization: the single step between authentication and dispatch that decides who may do what.
//!
//! It runs before any of the body is read, and returns a [`BucketAccess`] or an [`AuthorizedPass`]. These two types
//! are the only way to reach the metadata groups, so an operation cannot skip it. An operation that needs further
//! permissions (the source of a copy, each key of a DeleteObjects) requests them from this module.
//!
//! Only forms are read earlier, because they contain the credentials or the signature covers them: a console login (4
//! KiB), a POST upload's fields (20 KiB), a signed IAM or STS call whose access key exists (128 KiB), and an unsigned
//! STS call (32 KiB).

pub mod abac;
mod access;
mod admin_routes;
mod administration;
mod anonymous;
mod bucket_evaluation;
mod cluster;
mod directory;
mod envelope;
mod evaluation;
pub mod history;
mod identities;
mod listener;
mod load_bucket;
pub mod owner;
mod quota;
mod request_context;
mod responses;
mod simulation;
mod untyped;
pub mod upload;
mod view;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use cairn_gateway_policy::{AccessDecision, DecisionReason};
use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::copy_source::CopySource;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_upload};
use cairn_gateway_protocol::operation::{Operation, RequestedVersion, ResourceLevel};
use cairn_gateway_protocol::router::unimplemented_operation_error;
use cairn_gateway_protocol::table::{OPERATION_TABLE, OperationSelector, OperationSpec};
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{ByteSelection, UploadState};
use cairn_storage_api::meta::record::{VersionLabel, VersionSelector};
use cairn_storage_base::types::{UploadId, UserId};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

pub use self::access::BucketAccess;
use self::access::{AccessPurpose, AccessScope, HistoryView};
pub use self::admin_routes::{required_admin_action, split_admin_path};
pub use self::administration::{
    authorize_admin_action, authorize_admin_action_as, check_admin_not_denied, check_iam_equivalent_not_denied,
};
pub use self::anonymous::get_or_load_bucket_rate_limited;
pub use self::directory::{VisibleBuckets, policy_allows_create_bucket};
pub use self::evaluation::ExplainedDecision;
use self::evaluation::ObjectFacts;
pub use self::identities::{
    AdminReach, PolicyOutcome, authorize_assume_role, authorize_federation_token, authorize_iam_action,
    authorize_minio_admin_call, authorize_user_table_read, check_own_session_not_denied,
    check_own_session_not_denied_as, simulate_caller_policies,
};
pub use self::listener::{authorize_bucket_listener, authorize_event_object, authorize_global_listener};
use self::request_context::AuthorizationContext;
pub use self::request_context::{
    POLICY_CLAIMS, SESSION_DURATION_KEY, UNKNOWN_KEY_FACT, is_known_condition_key, is_known_trust_policy_key,
};
pub use self::request_context::{check_policy_level, check_policy_text_level};
pub use self::simulation::PolicySimulation;
use self::upload::upload_initiator;
use crate::audit::AuditTrail;
use crate::bucket::Bucket;
use crate::gateway::Gateway;
use crate::identity::CallerIdentity;
use crate::request::{GatewayRequest, HandlerResult};

/// The header that makes a request fail unless the user that it names owns the bucket.
pub const EXPECTED_OWNER_HEADER: HeaderName = HeaderName::from_static("x-amz-expected-bucket-owner");
const EXPECTED_SOURCE_OWNER_HEADER: &str = "x-amz-source-expected-bucket-owner";

/// Proof that a request was authorized. Only this module can create one, and the cluster client requires one:
///
/// ```
/// use cairn_gateway_core::{gate::AuthorizedPass, gateway::Gateway};
///
/// fn operation(gateway: &Gateway, pass: AuthorizedPass) {
///     let _ = gateway.client(pass);
/// }
/// ```
///
/// Other code cannot forge a pass:
///
/// ```compile_fail,E0423
/// use cairn_gateway_core::{gate::AuthorizedPass, gateway::Gateway};
///
/// fn operation(gateway: &Gateway, pass: AuthorizedPass) {
///     let _ = gateway.client(AuthorizedPass(()));
/// }
/// ```
///
/// Nor can it reach the client without one:
///
/// ```compile_fail,E0616
/// use cairn_gateway_core::{gate::AuthorizedPass, gateway::Gateway};
///
/// fn operation(gateway: &Gateway, pass: AuthorizedPass) {
///     let _ = &gateway.0.client;
/// }
/// ```
#[derive(Debug, Clone, Copy)]
pub struct AuthorizedPass(());

/// The function that handles an operation.
pub enum OperationHandler {
    /// For operations that have no bucket, or that create one.
    Service(for<'a> fn(&'a Gateway, AuthorizedPass, GatewayRequest) -> BoxFuture<'a, HandlerResult>),
    /// For operations on an existing bucket or its objects.
    Bucket(fn(BucketAccess, GatewayRequest) -> BoxFuture<'static, HandlerResult>),
    NotImplemented,
}

/// Authorizes a request and runs `handler`. `spec` is the operation table's entry for the handler's operation.
pub async fn authorize_and_run(
    gateway: &Gateway,
    spec: &'static OperationSpec,
    handler: OperationHandler,
    mut request: GatewayRequest,
) -> HandlerResult {
    let is_copy = matches!(spec.mark, OperationSelector::Header(_));
    if !is_copy && request.headers.keys().any(|name| name.as_str() == EXPECTED_SOURCE_OWNER_HEADER) {
        return Err(S3Error::with_message(
            Code::InvalidArgument,
            "An expected source bucket owner is valid only for copy requests.",
        )
        .with_detail("ArgumentName", EXPECTED_SOURCE_OWNER_HEADER));
    }
    // A row without actions would authorize anybody.
    let reply = match if spec.is_implemented() { handler } else { OperationHandler::NotImplemented } {
        // Anonymous callers are not told which operations are implemented.
        OperationHandler::NotImplemented if request.caller.is_anonymous() => Err(Code::AccessDenied.into()),
        OperationHandler::NotImplemented => Err(unimplemented_operation_error(spec)),
        OperationHandler::Service(handle) => {
            let pass = authorize_service_operation(gateway, spec, &request, None)?;
            handle(gateway, pass, request).await
        }
        OperationHandler::Bucket(handle) => {
            let version = if spec.versioned {
                RequestedVersion::parse(request.query.get("versionId"))
            } else {
                Ok(RequestedVersion::Current)
            };
            // An invalid version id is reported only to callers who may access versions.
            let access =
                authorize_bucket_request(gateway, spec, &request, version.as_ref().unwrap_or(&RequestedVersion::Null))
                    .await?;
            request.version = version?;
            handle(access, request).await
        }
    };
    match reply {
        Err(error) if error.code == Code::StorageFull && error.message.is_none() => {
            Err(S3Error { message: gateway.space_cache().storage_full_message(&gateway.0.client).await, ..error })
        }
        reply => reply,
    }
}

/// Authorizes a request that has no bucket, or that creates one.
///
/// # Errors
/// `AccessDenied`.
fn authorize_service_operation(
    gateway: &Gateway,
    spec: &OperationSpec,
    request: &GatewayRequest,
    tags: Option<&TagSet>,
) -> Result<AuthorizedPass, S3Error> {
    if spec.operation == Operation::ListBuckets {
        return VisibleBuckets::authorize_listing(gateway, request).map(|_| AuthorizedPass(()));
    }
    let mut request_context = AuthorizationContext::for_operation(spec, request, RequestedVersion::Current);
    if let Some(tags) = tags {
        request_context = request_context.with_tags(tags.clone());
    }
    request_context.check_value_lengths()?;
    let context = OnceLock::new();
    let build_context = || request_context.condition_values(gateway.settings());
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
    let extra_actions = extra_actions.into_iter().filter_map(|(is_needed, action)| is_needed.then_some(action));
    let own_buckets = gateway.own_buckets_setting();
    for action in spec.required_actions(&RequestedVersion::Current).iter().copied().chain(extra_actions) {
        let context = || context.get_or_init(build_context);
        if !evaluation::authorize_service_action(
            &request.caller,
            own_buckets,
            action,
            &request.bucket,
            context,
            Some(&request.trail),
        ) {
            return Err(Code::AccessDenied.into());
        }
    }
    if let Some(expected_owner) =
        request.headers.get(EXPECTED_OWNER_HEADER).filter(|_| spec.level == ResourceLevel::Bucket)
    {
        check_expected_owner(expected_owner, request.caller.owner)?;
    }
    Ok(AuthorizedPass(()))
}

/// Authorizes CreateBucket again once the tags in its body are known, even if there are none.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_create_bucket(
    gateway: &Gateway,
    request: &GatewayRequest,
    tags: &TagSet,
) -> Result<AuthorizedPass, S3Error> {
    let spec =
        OPERATION_TABLE.iter().find(|spec| spec.operation == Operation::CreateBucket).ok_or(Code::InternalError)?;
    authorize_service_operation(gateway, spec, request, Some(tags))
}

/// Authorizes a request on a bucket or an object, and returns access to the bucket.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn authorize_bucket_request(
    gateway: &Gateway,
    spec: &OperationSpec,
    request: &GatewayRequest,
    version: &RequestedVersion,
) -> Result<BucketAccess, S3Error> {
    if !spec.is_implemented() {
        return Err(unimplemented_operation_error(spec));
    }
    if let Some(view) = HistoryView::from_name(&request.bucket) {
        return Box::pin(view::authorize_view_request(gateway, spec, request, version, view)).await;
    }
    let request_context = AuthorizationContext::for_operation(spec, request, version.clone());
    let scope = AccessScope::new(spec.required_actions(version), &request.bucket, &request.key)
        .with_expected_owner(request.headers.get(EXPECTED_OWNER_HEADER));
    match BucketAccess::load_and_authorize(gateway, &request.caller, request_context, scope).await {
        Err(error) if error.code == Code::AccessDenied && !request.caller.is_anonymous() => match spec.operation {
            Operation::AbortMultipartUpload | Operation::ListParts => {
                Box::pin(authorize_as_upload_initiator(gateway, spec, request)).await
            }
            _ => Err(error),
        },
        result => result,
    }
}

/// Authorizes a request on a multipart upload, as [`authorize_bucket_request`] does, except that the upload's initiator
/// needs no other permission to list its parts or abort it. An explicit Deny still applies.
async fn authorize_as_upload_initiator(
    gateway: &Gateway,
    spec: &OperationSpec,
    request: &GatewayRequest,
) -> Result<BucketAccess, S3Error> {
    let upload_id = request.query.get("uploadId").unwrap_or_default();
    let upload: UploadId = upload_id.parse().map_err(|_| Code::AccessDenied)?;
    let request_context = AuthorizationContext::from_request(request, RequestedVersion::Current);
    let scope = AccessScope::new(spec.required_actions(&RequestedVersion::Current), &request.bucket, &request.key)
        .with_expected_owner(request.headers.get(EXPECTED_OWNER_HEADER))
        .with_purpose(AccessPurpose::OwnUpload);
    let access = BucketAccess::load_and_authorize(gateway, &request.caller, request_context, scope).await?;
    match upload::fetch_upload_state(&access, upload).await?.1 {
        UploadState::Open(upload) if upload_initiator(&upload) == request.caller.id => Ok(access),
        UploadState::Open(_) => Err(Code::AccessDenied.into()),
        // A caller who may initiate uploads could have initiated this one, and may learn that it is gone.
        UploadState::Unknown | UploadState::Completed(_) => {
            access.authorize_extra_action_on("s3:PutObject", &request.key).await?;
            Err(no_such_upload(upload_id))
        }
    }
}

/// Authorizes reading or changing a bucket's grants. This needs the same permission as reading or changing its policy.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn authorize_grants_request(
    gateway: &Gateway,
    request: &GatewayRequest,
    bucket: &str,
) -> Result<BucketAccess, S3Error> {
    let actions: &[_] = if request.method == Method::GET { &["s3:GetBucketPolicy"] } else { &["s3:PutBucketPolicy"] };
    let scope = AccessScope::new(actions, bucket, "").with_expected_owner(request.headers.get(EXPECTED_OWNER_HEADER));
    BucketAccess::load_and_authorize(
        gateway,
        &request.caller,
        AuthorizationContext::from_request(request, RequestedVersion::Current),
        scope,
    )
    .await
}

/// Authorizes a listing of buckets.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_list_buckets(gateway: &Gateway, request: &GatewayRequest) -> Result<AuthorizedPass, S3Error> {
    let spec =
        OPERATION_TABLE.iter().find(|spec| spec.operation == Operation::ListBuckets).ok_or(Code::InternalError)?;
    authorize_service_operation(gateway, spec, request, None)
}

/// Authorizes reading the source of a copy. `target` proves that the caller may write the copy, so a caller without
/// that permission cannot probe the source.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn authorize_copy_source(
    target: &BucketAccess,
    source: &CopySource,
    request: &GatewayRequest,
) -> Result<BucketAccess, S3Error> {
    let view = HistoryView::from_name(&source.bucket);
    let bucket_name = view.as_ref().map_or(&source.bucket, |view| &view.bucket_name);
    let scope = AccessScope::new(get_object_actions(&source.version), bucket_name, &source.key)
        .with_expected_owner(request.headers.get(EXPECTED_SOURCE_OWNER_HEADER));
    let request_context = target.request_context().for_source_read(source.version.clone());
    authorize_related_read(target, request_context, scope, view.as_ref()).await
}

/// Authorizes reading an entry of a listing that was just returned, as if the caller had requested that object.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn authorize_listed_object(
    listing: &BucketAccess,
    key: &str,
    version: &RequestedVersion,
) -> Result<BucketAccess, S3Error> {
    let actions = get_object_actions(version);
    let request_context = listing.request_context().for_listed_object(version.clone());
    // The listing has just confirmed the bucket's settings, so a denial needs no further query per key.
    let context = request_context.condition_values(listing.gateway().settings());
    if evaluation::authorize_on_bucket(listing.caller(), actions[0], &listing.loaded_bucket(), key, || &context, None)
        == evaluation::ActionVerdict::Denied
    {
        return Err(Code::AccessDenied.into());
    }
    let bucket_name = listing.history_view().map_or(listing.bucket_name(), |view| &view.bucket_name);
    authorize_related_read(
        listing,
        request_context,
        AccessScope::new(actions, bucket_name, key),
        listing.history_view(),
    )
    .await
}

/// Authorizes the caller of `access` for another scope, which is in `view` if there is one.
async fn authorize_related_read(
    access: &BucketAccess,
    request_context: AuthorizationContext,
    scope: AccessScope,
    view: Option<&Arc<HistoryView>>,
) -> Result<BucketAccess, S3Error> {
    let gateway = access.gateway();
    match view {
        Some(view) => Box::pin(view::authorize_in_view(gateway, access.caller(), request_context, scope, view)).await,
        None => BucketAccess::load_and_authorize(gateway, access.caller(), request_context, scope).await,
    }
}

fn get_object_actions(version: &RequestedVersion) -> &'static [&'static str; 1] {
    match version {
        RequestedVersion::Current => &["s3:GetObject"],
        RequestedVersion::Null | RequestedVersion::Id(_) => &["s3:GetObjectVersion"],
    }
}

/// Authorizes a destination to which Cairn will deliver objects on behalf of a bucket's owner. The caller must be
/// allowed to put objects there with these encryption headers.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn authorize_delivery_target(
    source: &BucketAccess,
    bucket: &str,
    key: &str,
    request: &GatewayRequest,
    encryption: HeaderMap,
) -> Result<BucketAccess, S3Error> {
    let scope = AccessScope::new(&["s3:PutObject"], bucket, key);
    BucketAccess::load_and_authorize(
        source.gateway(),
        source.caller(),
        AuthorizationContext::for_delivery(request, encryption),
        scope,
    )
    .await
}

/// Whether the request was safe from eavesdropping in transit.
pub fn is_transport_confidential(gateway: &Gateway, request: &GatewayRequest) -> bool {
    AuthorizationContext::from_request(request, RequestedVersion::Current)
        .is_transport_confidential(&gateway.settings().trusted_proxies)
}

/// Authorizes an operation that is reserved to root. Root must use an access key that no policy restricts, not
/// temporary credentials.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_root_only(
    caller: &CallerIdentity,
    action: &str,
    trail: &AuditTrail,
) -> Result<AuthorizedPass, S3Error> {
    let is_unrestricted = caller.rights().narrowing.is_empty() && caller.session().is_none();
    let allowed = caller.is_root() && is_unrestricted;
    trail.record_authorization(
        action,
        &AccessDecision { allowed, because: if allowed { DecisionReason::Root } else { DecisionReason::Nothing } },
    );
    if allowed { Ok(AuthorizedPass(())) } else { Err(Code::AccessDenied.into()) }
}

/// Explains the decision that a caller at address `source_address` would get for an action on a bucket or object.
///
/// # Errors
/// `NoSuchBucket`, or an error if a metadata group is unavailable.
pub async fn explain_access(
    gateway: &Gateway,
    caller: &CallerIdentity,
    action: &str,
    bucket_name: &str,
    key: &str,
    source_address: Option<IpAddr>,
) -> Result<ExplainedDecision, S3Error> {
    let context = AuthorizationContext::without_request(source_address).condition_values(gateway.settings());
    let own_buckets = gateway.own_buckets_setting();
    match action {
        "s3:ListAllMyBuckets" => {
            return Ok(evaluation::explain_service_action(caller, own_buckets, action, "", &context));
        }
        "s3:CreateBucket" => {
            return Ok(evaluation::explain_service_action(caller, own_buckets, action, bucket_name, &context));
        }
        _ => {}
    }
    let loaded_bucket = Bucket::load_by_name(gateway, bucket_name).await?;
    if evaluation::depends_on_object(caller, &loaded_bucket, action, key) {
        let bucket_name = loaded_bucket.entry.id;
        let selector = VersionSelector::Current;
        let query = queries::Object {
            bucket: bucket_name,
            key: key.to_owned(),
            which: selector,
            wanted: ByteSelection::Nothing,
            limit: 1,
        };
        if let Some(object) = gateway.client(AuthorizedPass(())).read(loaded_bucket.entry.group, query).await?.object {
            let owner = object.record.owner;
            let attributes = object.record.attributes;
            let acl = Acl::decode_or_owner_only_if_absent(attributes.label(VersionLabel::Acl), owner);
            let tags = TagSet::decode(attributes.label(VersionLabel::Tags))?;
            let facts = ObjectFacts { owner, acl: &acl, tags: &tags };
            let bucket_decision =
                evaluation::explain_bucket_action(caller, action, &loaded_bucket, key, None, &context);
            // A denial at the bucket level applies regardless of who owns the object.
            return Ok(match bucket_decision.allowed {
                true => evaluation::explain_bucket_action(caller, action, &loaded_bucket, key, Some(facts), &context),
                false => bucket_decision,
            });
        }
    }
    Ok(evaluation::explain_bucket_action(caller, action, &loaded_bucket, key, None, &context))
}

fn check_expected_owner(expected: &HeaderValue, owner: UserId) -> Result<(), S3Error> {
    if expected.as_bytes() == owner.to_string().as_bytes() { Ok(()) } else { Err(Code::AccessDenied.into()) }
}
