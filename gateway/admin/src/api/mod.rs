//! The admin API under `/_cairn/admin/v1`: JSON, signed like S3. `cairn-gateway-admin-types` has its routes and bodies. The
//! caller of [`handle`] has authorized the request for the route's `admin:` action (`gate/admin_routes.rs`).

mod access;
mod affected;
mod backup;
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
mod replication;
mod replication_approval;
pub mod restore;
mod rotate;
#[cfg(test)]
mod samples;
mod scrub;
mod site;
pub mod storage_rules;
mod upgrade;

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::NodeId;
use futures::future::BoxFuture;

pub use self::cluster::preview;
pub use self::health::{export_metrics, status};
use cluster::{Change, Target};

use crate::response::json_response;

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
    let client = gateway.client(pass);
    match (request.method.as_str(), path.split_once('/').unwrap_or((path, ""))) {
        ("POST", ("keys", "rotate")) => {
            let replaces_lost = request.query.has("replace-lost");
            rotate::rotate(gateway, pass, replaces_lost).await.map(json_response)
        }
        (_, (kind @ ("users" | "groups" | "policies" | "keys"), rest)) => {
            let (kind, rest) = (kind.to_owned(), rest.to_owned());
            identities::handle(gateway, pass, request, &kind, &rest).await
        }
        ("GET", ("status", "")) => status(gateway, pass).await.map(json_response),
        ("POST", (kind @ ("nodes" | "disks"), rest)) => {
            let (target, mut change) = cluster_change(kind, rest, request.query.has("force"))?;
            if matches!(change, Change::Remove { .. }) && request.query.has("accept-data-loss") {
                change = Change::RemoveWithLoss;
            }
            cluster::change(gateway, pass, target, change).await.map(json_response)
        }
        ("GET", ("explain", "")) => explain::explain(client, &request).await.map(json_response),
        ("GET", ("access", "")) => access::explain(gateway, &request).await.map(json_response),
        ("GET", ("clock", "")) => Ok(json_response(clock::clock(client, false).await)),
        ("POST", ("clock", "reset")) => Ok(json_response(clock::clock(client, true).await)),
        ("GET", ("upgrade", "")) => Ok(json_response(upgrade::status(client).await)),
        ("POST", ("upgrade", "finish")) => upgrade::finish(client).await.map(json_response),
        ("GET", ("config", "")) => config::show(client).await.map(json_response),
        ("POST", ("config", name @ ("failures" | "placement" | "redundancy"))) => {
            let mode =
                redundancy::Mode { is_dry_run: request.query.has("dry-run"), is_forced: request.query.has("force") };
            redundancy::set(client, name, request.query.get("value").unwrap_or_default(), mode).await.map(json_response)
        }
        ("POST", ("config", name)) => {
            let parameter = match name {
                "gc-pressure" => "percent",
                "minio-defaults" => "value",
                name if storage_rules::SETTINGS.contains(&name) => "value",
                _ => "ms",
            };
            config::set(client, name, request.query.get(parameter)).await.map(json_response)
        }
        (_, ("backup", rest)) => Box::pin(backup::handle(gateway, pass, request, rest)).await,
        (_, ("site", rest)) => Box::pin(site::handle(gateway, pass, request, rest)).await,
        (_, ("restore", rest)) => Box::pin(restore::handle(gateway, pass, request, rest)).await,
        ("GET", ("replication", "")) => {
            Ok(json_response(replication::status(client, &gateway.settings().replication).await))
        }
        ("POST", ("replication", rest)) => match rest.strip_prefix("approve/") {
            Some(bucket) => Box::pin(replication_approval::approve(gateway, pass, request, bucket)).await,
            None => Box::pin(replication::compare(gateway, pass, request, rest)).await.map(json_response),
        },
        (_, ("quota", bucket)) => quota::handle(client, &request, bucket).await.map(json_response),
        (_, ("storage-rules", bucket)) => {
            storage_rules::handle(gateway, pass, request, bucket).await.map(json_response)
        }
        (_, ("user-quota", name)) => quota::of_user(gateway, pass, &request, name).await.map(json_response),
        (_, ("faults", id)) => faults::handle(gateway, request, id).await,
        ("GET", ("gc", "")) => gc::status(client, false).await.map(json_response),
        ("POST", ("gc", "groups")) => gc::collect(client).await.map(json_response),
        ("POST", ("gc", "disks")) => gc::status(client, true).await.map(json_response),
        ("GET", ("scrub", "")) => Ok(json_response(scrub::scrub(client, false).await)),
        ("POST", ("scrub", "start")) => Ok(json_response(scrub::scrub(client, true).await)),
        ("POST", ("fsck", rest)) => {
            if rest == "objects" {
                return affected::objects(gateway, pass, request).await.map(json_response);
            }
            let after = request.query.get("after");
            let options =
                fsck::CheckOptions { verify: request.query.has("verify"), repair: request.query.has("repair") };
            match rest.split_once('/') {
                Some(("groups", group)) => fsck::group(client, group, after, options).await.map(json_response),
                Some(("metadata", disk)) => fsck::metadata(client, disk, after, options).await.map(json_response),
                Some(("disks", disk)) => fsck::disk(client, disk, after).await.map(json_response),
                _ => Err(Code::MethodNotAllowed.into()),
            }
        }
        _ => Err(Code::MethodNotAllowed.into()),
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
