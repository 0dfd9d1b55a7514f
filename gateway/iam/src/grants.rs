//! Grants API: bucket owners give users access to individual object keys. It is a JSON API under `/_cairn/grants`,
//! signed like the admin API, and requires permission to read and change the bucket's policy.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::LazyLock;
use std::time::Duration;

use cairn_gateway_admin_types::identities::{self as shown, NewGrant};
use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::audit::Subject;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::bucket::grants::{Grant, Grants, Of, Right};
use cairn_gateway_core::gate::{self, Access, VisibleBuckets};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::gateway::document::Reservation;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::extract::routable;
use cairn_gateway_core::routing::response::{json_response, no_content};
use cairn_gateway_core::routing::{Router, Routes};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::MAX_KEY_LEN;
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::Page;
use cairn_storage_api::meta::record::{DirectoryEntry, MAX_SETTING_LEN, Setting};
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
const MAX_TRIES: usize = 10;

/// Each handler authorizes its request, and takes the bucket from it.
static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    Routes::default()
        .bind(ROUTES.all_grants, list_all)
        .bind(ROUTES.grants, list)
        .bind(ROUTES.grant, grant)
        .bind(ROUTES.revoke, revoke)
        .build()
});

/// Handles a grants request for one bucket, or for all buckets if the request names none.
#[inline(never)]
pub fn handle(gateway: &Gateway, request: Request) -> BoxFuture<'_, Reply> {
    ROUTER.call(if request.bucket.is_empty() { "grants" } else { "grants/BUCKET" }, routable(gateway, None, request))
}

async fn list(gateway: Gateway, request: Request) -> Reply {
    let access = gate::admit_to_grants(&gateway, &request, &request.bucket).await?;
    let (grants, _reservation) = ListFilter::of(&gateway, &request).await?.list(&gateway, &access).await?;
    Ok(json_response(shown::Grants { grants, next: None }))
}

async fn grant(gateway: Gateway, mut request: Request) -> Reply {
    let access = gate::admit_to_grants(&gateway, &request, &request.bucket).await?;
    let problem = "The body must be JSON: {\"user\", \"key\", \"right\": \"read\" or \"write\", \"until\"}.";
    let wanted: NewGrant = serde_json::from_slice(&request.read_document(&gateway).await?)
        .map_err(|_| S3Error::with(Code::InvalidArgument, problem))?;
    request.trail.subject(Subject::User, &wanted.user);
    let right = if wanted.right == shown::Right::Write { Right::Write } else { Right::Read };
    let grant = Grant { right, until_ms: parse_expiry(wanted.until.as_deref())? };
    let user = find_user(&gateway, &wanted.user, false).await?;
    change(&gateway, &access, (user, &wanted.key), Some(grant)).await?;
    Ok(json_response(render(access.bucket(), (user, Of::named(&wanted.key), grant), Some(&wanted.user))))
}

async fn revoke(gateway: Gateway, request: Request) -> Reply {
    let access = gate::admit_to_grants(&gateway, &request, &request.bucket).await?;
    let parameter = |name| request.query.get(name).filter(|value| !value.is_empty());
    let (Some(user), Some(key)) = (parameter("user"), parameter("key")) else {
        return Err(S3Error::with(Code::InvalidArgument, "The user and key parameters are required."));
    };
    request.trail.subject(Subject::User, user);
    let user = find_user(&gateway, user, true).await?;
    change(&gateway, &access, (user, key), None).await?;
    Ok(no_content())
}

/// Resolves a user name, bypassing the cache. With `may_be_id`, also accepts an id, even that of a deleted user.
async fn find_user(gateway: &Gateway, name: &str, may_be_id: bool) -> Result<UserId, S3Error> {
    gateway.refresh_users().await;
    if let Some((user, _)) = gateway.user_by_name(name).await? {
        return Ok(user.id);
    }
    let id = name.parse().ok().filter(|_| may_be_id);
    id.ok_or_else(|| Code::NoSuchUser.into())
}

/// Sets or revokes a user's grant, preserving concurrent changes to other grants.
async fn change(
    gateway: &Gateway,
    access: &Access,
    (user, key): (UserId, &str),
    grant: Option<Grant>,
) -> Result<(), S3Error> {
    let of = Of::named(key);
    if key.is_empty() || of.text().len() > MAX_KEY_LEN {
        return Err(S3Error::with(Code::InvalidArgument, "The object key must be 1 to 1024 bytes long."));
    }
    let _reservation = gateway.documents().reserve(access.caller().id, 2 * MAX_SETTING_LEN).await?;
    // Read the grants before the users. A grantee is always older than the grant, so a user missing then was deleted.
    let known = access.settings().await?;
    let gone = match gateway.gone(known.grants.iter().flat_map(Grants::users)).await {
        // A revocation must succeed even if the user lookup fails.
        Err(_) if grant.is_none() => Vec::new(),
        gone => gone?,
    };
    let value = |bucket: &Bucket| {
        let mut grants = bucket.grants.clone().ok_or(Code::InternalError)?;
        if !grants.set(user, of, grant) && grant.is_none() {
            let problem = "The user has no grant for exactly this object key.";
            return Err(S3Error::with(Code::NoSuchEntity, problem));
        }
        grants.tidy(now_ms(), &gone);
        let value = grants.encode();
        let is_short = value.as_ref().is_none_or(|value| value.len() <= MAX_SETTING_LEN);
        // Revoking is allowed even when the number of grants is over the limit.
        if is_short && (grants.has_room() || grant.is_none()) {
            Ok(value)
        } else {
            Err(S3Error::with(Code::LimitExceeded, Grants::limits()))
        }
    };
    let mut tries = MAX_TRIES;
    loop {
        tries -= 1;
        match access.change(Setting::Grants, value).await {
            Err(error) if error.code == Code::OperationAborted && tries > 0 => {
                let pause = rand::rng().random_range(5..100);
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
            result => return result,
        }
    }
}

/// The filters of a request that lists grants.
struct ListFilter<'a> {
    user: Option<UserId>,
    of: Option<Of<'a>>,
}

impl<'a> ListFilter<'a> {
    async fn of(gateway: &Gateway, request: &'a Request) -> Result<Self, S3Error> {
        // Bypass the cache so that the response has current user names.
        gateway.refresh_users().await;
        let of = |name| request.query.get(name).filter(|value| !value.is_empty());
        let user = match of("user") {
            Some(name) => Some(find_user(gateway, name, true).await?),
            None => None,
        };
        Ok(Self { user, of: of("key").map(Of::named) })
    }

    /// Returns a bucket's matching grants and the memory reservation that covers them.
    async fn list(&self, gateway: &Gateway, access: &Access) -> Result<(Vec<shown::Grant>, Reservation), S3Error> {
        let found = access.settings().await?;
        let grants = found.grants.as_ref().ok_or(Code::InternalError)?.list(now_ms(), self.user, self.of);
        let reservation = gateway.documents().reserve(access.caller().id, grants.len() * GRANT_JSON_LEN).await?;
        let mut names = HashMap::new();
        for (user, ..) in &grants {
            if let Entry::Vacant(place) = names.entry(*user) {
                place.insert(gateway.user_by_id(*user).await?);
            }
        }
        let name = |user: &UserId| names.get(user)?.as_ref().map(|user| user.name.as_str());
        Ok((grants.into_iter().map(|grant| render(access.bucket(), grant, name(&grant.0))).collect(), reservation))
    }
}

fn render(bucket: &str, (user, of, grant): (UserId, Of<'_>, Grant), name: Option<&str>) -> shown::Grant {
    shown::Grant {
        bucket: bucket.to_owned(),
        key: of.to_string(),
        right: if grant.right == Right::Write { shown::Right::Write } else { shown::Right::Read },
        until: grant.until_ms.map(iso_8601),
        user: name.map(str::to_owned),
        user_id: user.to_string(),
    }
}

/// Lists one page of grants across the caller's buckets, or across all buckets if the caller may list them all. Buckets
/// whose policy the caller may not read are skipped.
async fn list_all(gateway: Gateway, request: Request) -> Reply {
    let (gateway, request) = (&gateway, &request);
    let pass = gate::admit_to_buckets(gateway, request)?;
    let filter = ListFilter::of(gateway, request).await?;
    let sees_all = matches!(VisibleBuckets::of(gateway, request)?, VisibleBuckets::All);
    let owner = (!sees_all).then_some(request.caller.id);
    let after = request.query.get("after").map(str::to_owned);
    let query = queries::DirectoryList { owner, prefix: String::new(), after, limit: BUCKETS_PER_PAGE };
    let Page { entries, mut more } = gateway.read_root(pass, query).await?;
    let (mut grants, mut reservations, mut last) = (Vec::new(), Vec::new(), None);
    for DirectoryEntry { name, .. } in &entries {
        let listed = async {
            let access = gate::admit_to_grants(gateway, request, name).await?;
            filter.list(gateway, &access).await
        };
        match listed.await {
            Ok((listed, reservation)) => {
                grants.extend(listed);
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
    Ok(json_response(shown::Grants { grants, next: last.filter(|_| more).cloned() }))
}
