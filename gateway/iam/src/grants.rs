//! Grants API: bucket owners give users access to individual object keys. It is a JSON API under `/_cairn/grants`,
//! signed like the admin API, and requires permission to read and change the bucket's policy.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::LazyLock;
use std::time::Duration;

use cairn_gateway_admin_types::identities::{GrantDetails, GrantPage, GrantRight, NewGrant};
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::audit::AuditSubject;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::bucket::grants::{GrantScope, ObjectGrant, ObjectGrantRight, ObjectGrants};
use cairn_gateway_core::gate::{self, BucketAccess, VisibleBuckets};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::gateway::document::DocumentReservation;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::extract::to_routable_request;
use cairn_gateway_core::routing::response::{json_response, no_content};
use cairn_gateway_core::routing::{ApiRouter, RouterBuilder};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::MAX_KEY_LEN;
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::record::{BucketSetting, DirectoryEntry, MAX_SETTING_LEN};
use cairn_storage_base::types::{UserId, now_ms};
use futures::future::BoxFuture;
use rand::Rng;

use crate::identities::parse_expiry;

/// The maximum number of buckets scanned per response.
const BUCKETS_PER_PAGE: u32 = 100;
/// The number of grants after which a page ends.
const GRANTS_PER_PAGE: usize = 1_000;

/// Approximate memory needed to render one grant in a response, in bytes.
const GRANT_JSON_LEN: usize = 1_024;

/// The maximum number of attempts to change a bucket's grants when concurrent changes conflict.
const MAX_CHANGE_ATTEMPTS: usize = 10;

/// Each handler authorizes its request, and takes the bucket from it.
static ROUTER: LazyLock<ApiRouter> = LazyLock::new(|| {
    RouterBuilder::default()
        .bind(ROUTES.all_grants, list_all_grants)
        .bind(ROUTES.grants, list_bucket_grants)
        .bind(ROUTES.grant, put_grant)
        .bind(ROUTES.revoke, revoke_grant)
        .build()
});

/// Handles a grants request for one bucket, or for all buckets if the request names none.
#[inline(never)]
pub fn handle(gateway: &Gateway, request: GatewayRequest) -> BoxFuture<'_, HandlerResult> {
    ROUTER.dispatch(
        if request.bucket.is_empty() { "grants" } else { "grants/BUCKET" },
        to_routable_request(gateway, None, request),
    )
}

async fn list_bucket_grants(gateway: Gateway, request: GatewayRequest) -> HandlerResult {
    let access = gate::authorize_grants_request(&gateway, &request, &request.bucket).await?;
    let (grants, _reservation) =
        GrantFilter::resolve_from_request(&gateway, &request).await?.load_matching_grants(&gateway, &access).await?;
    Ok(json_response(GrantPage { grants, next: None }))
}

async fn put_grant(gateway: Gateway, mut request: GatewayRequest) -> HandlerResult {
    let access = gate::authorize_grants_request(&gateway, &request, &request.bucket).await?;
    let message = "The body must be JSON: {\"user\", \"key\", \"right\": \"read\" or \"write\", \"until\"}.";
    let new_grant: NewGrant = serde_json::from_slice(&request.read_verified_body(&gateway).await?)
        .map_err(|_| S3Error::with_message(Code::InvalidArgument, message))?;
    request.trail.record_subject(AuditSubject::User, &new_grant.user);
    let right = if new_grant.right == GrantRight::Write { ObjectGrantRight::Write } else { ObjectGrantRight::Read };
    let grant = ObjectGrant { right, until_ms: parse_expiry(new_grant.until.as_deref())? };
    let user = refresh_and_require_user_id(&gateway, &new_grant.user, false).await?;
    set_or_revoke_grant(&gateway, &access, user, &new_grant.key, Some(grant)).await?;
    Ok(json_response(to_grant_details(
        access.bucket_name(),
        user,
        GrantScope::parse(&new_grant.key),
        grant,
        Some(&new_grant.user),
    )))
}

async fn revoke_grant(gateway: Gateway, request: GatewayRequest) -> HandlerResult {
    let access = gate::authorize_grants_request(&gateway, &request, &request.bucket).await?;
    let parameter = |name| request.query.get(name).filter(|value| !value.is_empty());
    let (Some(user), Some(key)) = (parameter("user"), parameter("key")) else {
        return Err(S3Error::with_message(Code::InvalidArgument, "The user and key parameters are required."));
    };
    request.trail.record_subject(AuditSubject::User, user);
    let user = refresh_and_require_user_id(&gateway, user, true).await?;
    set_or_revoke_grant(&gateway, &access, user, key, None).await?;
    Ok(no_content())
}

/// Resolves a user name, bypassing the cache. With `may_be_id`, also accepts an id, even that of a deleted user.
async fn refresh_and_require_user_id(gateway: &Gateway, name: &str, may_be_id: bool) -> Result<UserId, S3Error> {
    gateway.refresh_users().await;
    if let Some((user, _)) = gateway.find_user_with_disabled_flag(name).await? {
        return Ok(user.id);
    }
    let id = name.parse().ok().filter(|_| may_be_id);
    id.ok_or_else(|| Code::NoSuchUser.into())
}

/// Sets or revokes a user's grant, preserving concurrent changes to other grants.
async fn set_or_revoke_grant(
    gateway: &Gateway,
    access: &BucketAccess,
    user: UserId,
    key: &str,
    grant: Option<ObjectGrant>,
) -> Result<(), S3Error> {
    let scope = GrantScope::parse(key);
    if key.is_empty() || scope.key_or_prefix().len() > MAX_KEY_LEN {
        return Err(S3Error::with_message(Code::InvalidArgument, "The object key must be 1 to 1024 bytes long."));
    }
    let _reservation = gateway.document_budget().reserve(access.caller().id, 2 * MAX_SETTING_LEN).await?;
    // Read the grants before the users. A grantee is always older than the grant, so a user missing then was deleted.
    let settings = access.refresh_bucket().await?;
    let deleted_users =
        match gateway.refresh_and_find_deleted_users(settings.grants.iter().flat_map(ObjectGrants::users)).await {
            // A revocation must succeed even if the user lookup fails.
            Err(_) if grant.is_none() => Vec::new(),
            deleted_users => deleted_users?,
        };
    let value = |bucket: &Bucket| {
        let mut grants = bucket.grants.clone().ok_or(Code::InternalError)?;
        if !grants.set_or_remove(user, scope, grant) && grant.is_none() {
            let message = "The user has no grant for exactly this object key.";
            return Err(S3Error::with_message(Code::NoSuchEntity, message));
        }
        grants.prune(now_ms(), &deleted_users);
        let value = grants.encode();
        let fits = value.as_ref().is_none_or(|value| value.len() <= MAX_SETTING_LEN);
        // Revoking is allowed even when the number of grants is over the limit.
        if fits && (grants.is_within_limit() || grant.is_none()) {
            Ok(value)
        } else {
            Err(S3Error::with_message(Code::LimitExceeded, ObjectGrants::describe_limits()))
        }
    };
    let mut attempts_left = MAX_CHANGE_ATTEMPTS;
    loop {
        attempts_left -= 1;
        match access.update_bucket_setting(BucketSetting::Grants, value).await {
            Err(error) if error.code == Code::OperationAborted && attempts_left > 0 => {
                let pause = rand::rng().random_range(5..100);
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
            result => return result,
        }
    }
}

/// The filters of a request that lists grants.
struct GrantFilter<'a> {
    user: Option<UserId>,
    scope: Option<GrantScope<'a>>,
}

impl<'a> GrantFilter<'a> {
    async fn resolve_from_request(gateway: &Gateway, request: &'a GatewayRequest) -> Result<Self, S3Error> {
        // Bypass the cache so that the response has current user names.
        gateway.refresh_users().await;
        let parameter = |name| request.query.get(name).filter(|value| !value.is_empty());
        let user = match parameter("user") {
            Some(name) => Some(refresh_and_require_user_id(gateway, name, true).await?),
            None => None,
        };
        Ok(Self { user, scope: parameter("key").map(GrantScope::parse) })
    }

    /// Returns a bucket's matching grants and the memory reservation that covers them.
    async fn load_matching_grants(
        &self,
        gateway: &Gateway,
        access: &BucketAccess,
    ) -> Result<(Vec<GrantDetails>, DocumentReservation), S3Error> {
        let settings = access.refresh_bucket().await?;
        let grants =
            settings.grants.as_ref().ok_or(Code::InternalError)?.list_unexpired(now_ms(), self.user, self.scope);
        let reservation = gateway.document_budget().reserve(access.caller().id, grants.len() * GRANT_JSON_LEN).await?;
        let mut names = HashMap::new();
        for (user, ..) in &grants {
            if let Entry::Vacant(slot) = names.entry(*user) {
                slot.insert(gateway.user_by_id(*user).await?);
            }
        }
        let name = |user: &UserId| names.get(user)?.as_ref().map(|user| user.name.as_str());
        let details = grants
            .into_iter()
            .map(|(user, scope, grant)| to_grant_details(access.bucket_name(), user, scope, grant, name(&user)));
        Ok((details.collect(), reservation))
    }
}

fn to_grant_details(
    bucket: &str,
    user: UserId,
    scope: GrantScope<'_>,
    grant: ObjectGrant,
    name: Option<&str>,
) -> GrantDetails {
    GrantDetails {
        bucket: bucket.to_owned(),
        key: scope.to_string(),
        right: if grant.right == ObjectGrantRight::Write { GrantRight::Write } else { GrantRight::Read },
        until: grant.until_ms.map(format_iso_8601),
        user: name.map(str::to_owned),
        user_id: user.to_string(),
    }
}

/// Lists one page of grants across the caller's buckets, or across all buckets if the caller may list them all. Buckets
/// whose policy the caller may not read are skipped.
async fn list_all_grants(gateway: Gateway, request: GatewayRequest) -> HandlerResult {
    let gateway = &gateway;
    let request = &request;
    let pass = gate::authorize_list_buckets(gateway, request)?;
    let filter = GrantFilter::resolve_from_request(gateway, request).await?;
    let sees_all = matches!(VisibleBuckets::authorize_listing(gateway, request)?, VisibleBuckets::All);
    let owner = (!sees_all).then_some(request.caller.id);
    let after = request.query.get("after").map(str::to_owned);
    let query = queries::DirectoryList { owner, prefix: String::new(), after, limit: BUCKETS_PER_PAGE };
    let ListingPage { entries, mut more } = gateway.query_root_group(pass, query).await?;
    let mut grants = Vec::new();
    let mut reservations = Vec::new();
    let mut last = None;
    for DirectoryEntry { name, .. } in &entries {
        let bucket_grants = async {
            let access = gate::authorize_grants_request(gateway, request, name).await?;
            filter.load_matching_grants(gateway, &access).await
        };
        match bucket_grants.await {
            Ok((bucket_grants, reservation)) => {
                grants.extend(bucket_grants);
                reservations.push(reservation);
            }
            Err(error) if matches!(error.code, Code::AccessDenied | Code::NoSuchBucket) => {}
            // An unfinished fork has no grants.
            Err(error) if error.code == Code::InvalidBucketState => {}
            Err(error) => return Err(error),
        }
        last = Some(name);
        if grants.len() >= GRANTS_PER_PAGE {
            more |= entries.last().is_some_and(|entry| entry.name != *name);
            break;
        }
    }
    Ok(json_response(GrantPage { grants, next: last.filter(|_| more).cloned() }))
}
