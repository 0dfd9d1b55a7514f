//! The admin API under `/_cairn/admin/v1`: JSON, signed like S3. The caller of [`handle`] has authorized the request
//! for the route's `admin:` action (`gate/admin_routes.rs`).
//!
//! - `POST /_cairn/admin/v1/users` with `{"name": "…", "display_name": "…"}` (the latter is optional) creates a user
//!   with a key pair: `{"user_id", "name", "display_name", "access_key", "secret_key"}`. The secret is shown only here.
//! - `GET /_cairn/admin/v1/users` lists users by name, without secrets: `{"users": [{"user_id", "name", "display_name",
//!   "access_key", "root", "created"}]}`.
//! - `DELETE /_cairn/admin/v1/users/NAME` removes a user who owns no buckets, and returns 204.
//!
//! Submodules handle the other routes: `health` (the status), `cluster` (nodes and disks), `clock` (the Raft groups' time), `config` and
//! `redundancy` (settings), `explain`, `fsck`, `gc` and `scrub` (chunks), `quota`, `access` and `identities`
//! (permissions), `rotate` (the master key), `backup`, `restore`, `replication`, `storage_rules`, and `faults` (fault
//! injection).

mod access;
mod affected;
pub mod backup;
mod capacity;
mod clock;
mod cluster;
mod config;
mod copies;
mod explain;
mod faults;
mod fsck;
mod gc;
mod health;
pub(crate) mod identities;
pub mod quota;
mod redundancy;
pub mod replication;
pub mod restore;
mod rotate;
#[cfg(test)]
mod samples;
mod scrub;
pub mod storage_rules;
mod upgrade;

use axum::body::Body;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::record::UserRecord;
use cairn_storage_api::meta::{Answer, Outcome, Query, Rejection, RootCommand};
use cairn_storage_base::types::{NodeId, UnixMillis};
use futures::future::BoxFuture;
use http::{HeaderValue, Response, StatusCode, header};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub use self::cluster::preview;
pub use self::health::{export_metrics, status};
use crate::new_user::{NewUser, new_user};
use cluster::{Change, Target};

/// Maximum size of a request body, in bytes.
pub const MAX_BODY_LEN: usize = 48 << 10;

#[inline(never)]
pub fn handle(gateway: &Gateway, pass: Pass, request: Request) -> BoxFuture<'_, Reply> {
    Box::pin(handle_unboxed(gateway, pass, request))
}

async fn handle_unboxed(gateway: &Gateway, pass: Pass, request: Request) -> Reply {
    let path = request.key.clone();
    let Some(path) = path.strip_prefix("admin/v1/") else {
        return Err(Code::MethodNotAllowed.into());
    };
    let _permit = identities::check_read(gateway, pass, &request).await?;
    match (request.method.as_str(), path.split_once('/').unwrap_or((path, ""))) {
        ("POST", ("users", "")) => add_user(gateway, pass, request).await,
        ("GET", ("users", "")) => list_users(gateway, pass, request.caller.is_root()).await,
        ("DELETE", ("users", name)) if !name.is_empty() && !name.contains('/') => {
            remove_user(gateway, pass, &request, name).await
        }
        ("POST", ("keys", "rotate")) => {
            let replaces_lost = request.query.has("replace-lost");
            rotate::rotate(gateway, pass, replaces_lost).await.map(json_response)
        }
        (_, (kind @ ("users" | "groups" | "policies" | "keys"), rest)) => {
            let (kind, rest) = (kind.to_owned(), rest.to_owned());
            identities::handle(gateway, pass, request, &kind, &rest).await
        }
        ("GET", ("status", "")) => status(gateway, pass).await.map(|status| json_response(json!(status))),
        ("POST", (kind @ ("nodes" | "disks"), rest)) => {
            let (target, mut change) = cluster_change(kind, rest, request.query.has("force"))?;
            if matches!(change, Change::Remove { .. }) && request.query.has("accept-data-loss") {
                change = Change::RemoveWithLoss;
            }
            cluster::change(gateway, pass, target, change).await.map(|status| json_response(json!(status)))
        }
        ("GET", ("explain", "")) => explain::explain(gateway, pass, &request).await.map(json_response),
        ("GET", ("access", "")) => access::explain(gateway, &request).await.map(json_response),
        ("GET", ("clock", "")) => Ok(json_response(clock::clock(gateway, pass, false).await)),
        ("POST", ("clock", "reset")) => Ok(json_response(clock::clock(gateway, pass, true).await)),
        ("GET", ("upgrade", "")) => Ok(json_response(upgrade::status(gateway.client(pass)).await)),
        ("POST", ("upgrade", "finish")) => upgrade::finish(gateway.client(pass)).await.map(json_response),
        ("GET", ("config", "")) => config::show(gateway, pass).await.map(json_response),
        ("POST", ("config", name @ ("failures" | "placement" | "redundancy"))) => {
            let mode =
                redundancy::Mode { is_dry_run: request.query.has("dry-run"), is_forced: request.query.has("force") };
            redundancy::set(gateway, pass, name, request.query.get("value").unwrap_or_default(), mode)
                .await
                .map(json_response)
        }
        ("POST", ("config", name)) => {
            let parameter = match name {
                "gc-pressure" => "percent",
                name if storage_rules::SETTINGS.contains(&name) => "value",
                _ => "ms",
            };
            config::set(gateway, pass, name, request.query.get(parameter)).await.map(json_response)
        }
        (_, ("backup", rest)) => Box::pin(backup::handle(gateway, pass, request, rest)).await,
        (_, ("restore", rest)) => Box::pin(restore::handle(gateway, pass, request, rest)).await,
        ("GET", ("replication", "")) => replication::status(gateway, pass).await.map(json_response),
        (_, ("quota", bucket)) => quota::handle(gateway, pass, &request, bucket).await.map(json_response),
        (_, ("storage-rules", bucket)) => {
            storage_rules::handle(gateway, pass, request, bucket).await.map(json_response)
        }
        (_, ("user-quota", name)) => quota::of_user(gateway, pass, &request, name).await.map(json_response),
        (_, ("faults", id)) => faults::handle(gateway, request, id).await.map(json_response),
        ("GET", ("gc", "")) => gc::status(gateway, pass, false).await.map(json_response),
        ("POST", ("gc", "groups")) => gc::collect(gateway, pass).await.map(json_response),
        ("POST", ("gc", "disks")) => gc::status(gateway, pass, true).await.map(json_response),
        ("GET", ("scrub", "")) => Ok(json_response(scrub::scrub(gateway, pass, false).await)),
        ("POST", ("scrub", "start")) => Ok(json_response(scrub::scrub(gateway, pass, true).await)),
        ("POST", ("fsck", rest)) => {
            if rest == "objects" {
                return affected::objects(gateway, pass, request).await.map(json_response);
            }
            let after = request.query.get("after");
            let options =
                fsck::CheckOptions { verify: request.query.has("verify"), repair: request.query.has("repair") };
            match rest.split_once('/') {
                Some(("groups", group)) => fsck::group(gateway, pass, group, after, options).await.map(json_response),
                Some(("metadata", disk)) => {
                    fsck::metadata(gateway.client(pass), disk, after, options).await.map(json_response)
                }
                Some(("disks", disk)) => fsck::disk(gateway, pass, disk, after).await.map(json_response),
                _ => Err(Code::MethodNotAllowed.into()),
            }
        }
        _ => Err(Code::MethodNotAllowed.into()),
    }
}

/// Parses an optional expiry time, which must be an RFC 3339 time in the future. `None` means no expiry.
pub(crate) fn parse_expiry(text: Option<&str>) -> Result<Option<UnixMillis>, S3Error> {
    match text.map(|text| OffsetDateTime::parse(text, &Rfc3339)) {
        None => Ok(None),
        Some(Ok(at)) if at <= OffsetDateTime::now_utc() => {
            Err(S3Error::with(Code::InvalidArgument, "The expiry time is in the past."))
        }
        Some(Ok(at)) => Ok(Some(u64::try_from(at.unix_timestamp()).unwrap_or(0).saturating_mul(1000))),
        Some(Err(_)) => Err(S3Error::with(Code::InvalidArgument, "The expiry time must be in RFC 3339 format.")),
    }
}

/// Parses `ID/ACTION` into a node or disk and the change to apply to it.
pub fn cluster_change(kind: &str, path: &str, force: bool) -> Result<(Target, Change), S3Error> {
    let (id, action) = path.split_once('/').unwrap_or((path, ""));
    let target = match kind {
        "nodes" => id.parse().ok().map(|id| Target::Node(NodeId(id))),
        _ => id.parse().ok().map(Target::Disk),
    };
    let target = target.ok_or_else(|| S3Error::with(Code::InvalidArgument, "The node or disk ID is not valid."))?;
    let change = match action {
        "drain" if force => Change::ForceDrain,
        "drain" => Change::Drain,
        "undrain" => Change::Undrain,
        "remove" => Change::Remove { force },
        _ => return Err(Code::MethodNotAllowed.into()),
    };
    Ok((target, change))
}

async fn add_user(gateway: &Gateway, pass: Pass, mut request: Request) -> Reply {
    let document = request.read_document(gateway).await?;
    let wanted: NewUser = serde_json::from_slice(&document)
        .map_err(|_| S3Error::with(Code::InvalidArgument, "The body must be JSON: {\"name\": \"...\"}."))?;
    drop(document);
    let user = new_user(wanted)?;
    let command = RootCommand::AddUser { user: user.clone() };
    identities::check_change(gateway, pass, &request, &command).await?;
    let limit_exceeded = cairn_gateway_protocol::limits::identity_limits(&command);
    match gateway.root_command(pass, command).await? {
        Err(Rejection::LimitExceeded) => return Err(limit_exceeded),
        Ok(Outcome::User(_) | Outcome::Done) => {}
        Err(Rejection::Exists) => return Err(Code::UserAlreadyExists.into()),
        _ => return Err(unexpected("AddUser")),
    }
    gateway.forget_users().await;
    tracing::info!(user = user.name, access_key = user.access_key, "user added");
    Ok(json_response(json!({
        "user_id": user.id.to_string(),
        "name": user.name,
        "display_name": user.display_name,
        "access_key": user.access_key,
        "secret_key": user.secret_key,
    })))
}

async fn list_users(gateway: &Gateway, pass: Pass, with_root: bool) -> Reply {
    let Answer::Users(users) = gateway.root_query(pass, Query::Users).await? else {
        return Err(unexpected("Users"));
    };
    let users: Vec<Value> = users.iter().filter(|user| with_root || !user.root).map(without_secret).collect();
    Ok(json_response(json!({ "users": users })))
}

async fn remove_user(gateway: &Gateway, pass: Pass, request: &Request, name: &str) -> Reply {
    let command = RootCommand::RemoveUser { name: name.to_owned() };
    identities::check_change(gateway, pass, request, &command).await?;
    match gateway.root_command(pass, command).await? {
        Ok(_) => {}
        Err(Rejection::NoSuchUser) => return Err(Code::NoSuchUser.into()),
        Err(Rejection::UserHasBuckets) => return Err(Code::UserHasBuckets.into()),
        Err(Rejection::Invalid) => {
            return Err(S3Error::with(Code::AccessDenied, "The root user cannot be removed."));
        }
        Err(_) => return Err(unexpected("RemoveUser")),
    }
    gateway.forget_users().await;
    tracing::info!(user = name, "user removed");
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

fn without_secret(user: &UserRecord) -> Value {
    json!({
        "user_id": user.id.to_string(),
        "name": user.name,
        "display_name": user.display_name,
        "access_key": user.access_key,
        "root": user.root,
        "created": iso_8601(user.created_ms),
    })
}

pub(crate) fn json_response(value: Value) -> Response<Body> {
    let mut response = Response::new(Body::from(value.to_string()));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {

    use super::*;

    fn wanted(name: &str) -> NewUser {
        NewUser { name: name.to_owned(), display_name: None }
    }

    #[test]
    fn a_new_user_has_keys_of_its_own_and_is_not_root() {
        let (first, second) = (new_user(wanted("anna")).unwrap(), new_user(wanted("anna")).unwrap());
        assert_ne!((first.id, &first.access_key), (second.id, &second.access_key));
        assert_ne!(first.secret_key, second.secret_key);
        assert_eq!((first.access_key.len(), first.secret_key.len()), (20, 40));
        assert!(first.access_key.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit()));
        assert_eq!((first.display_name.as_str(), first.root), ("anna", false));
    }

    #[test]
    fn names_are_plain() {
        for name in ["", "a b", "a/b", "ü", &"x".repeat(65)] {
            assert!(new_user(wanted(name)).is_err(), "{name}");
        }
        let display_name = Some("Anna\n".to_owned());
        assert!(new_user(NewUser { name: "anna".to_owned(), display_name }).is_err());
    }

    #[test]
    fn a_list_has_no_secrets() {
        let user = new_user(wanted("anna")).unwrap();
        let shown = without_secret(&user).to_string();
        assert!(shown.contains(&user.access_key) && !shown.contains(&user.secret_key));
    }
}
