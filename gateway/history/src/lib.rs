//! The history API under `/_cairn/history/BUCKET`: snapshots, the history window, restores and forks. It is JSON,
//! signed like the admin API, and authorized against the bucket (`gate/history`).
//! A restore, a fork and a purge each do about a second of work per request, and the client repeats the request.

mod attempts;
mod changes;
mod deleted_buckets;
mod diff;
mod fork;
mod input;
mod overview;
mod purge;
mod restore;
mod snapshots;
mod step;

use std::sync::LazyLock;

use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::gate::history::check_available;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::extract::{Path, routable};
use cairn_gateway_core::routing::response::Json;
use cairn_gateway_core::routing::{Router, Routes};
use cairn_gateway_protocol::error::Code;
use futures::future::BoxFuture;
use http::Method;

static ROUTER: LazyLock<Router> = LazyLock::new(|| routes().build());

/// Each handler authorizes its request.
fn routes() -> Routes {
    /// Adapts a function of the gateway, the request and perhaps a name from the path.
    macro_rules! json {
        ($function:path) => {
            async |gateway: Gateway, request: Request| Box::pin($function(&gateway, request)).await.map(Json)
        };
        ($function:path, name) => {
            async |gateway: Gateway, Path([_bucket, name]): Path<2>, request: Request| {
                Box::pin($function(&gateway, request, &name)).await.map(Json)
            }
        };
    }
    Routes::default()
        .min_segments(4)
        .bind(ROUTES.overview, json!(overview::get))
        .bind(ROUTES.set_window, json!(overview::put_window))
        .bind_with_rest(ROUTES.put_schedule, json!(overview::put_schedule, name))
        .bind_with_rest(ROUTES.remove_schedule, json!(overview::delete_schedule, name))
        .bind(ROUTES.add_snapshot, json!(snapshots::create))
        .bind_with_rest(ROUTES.remove_snapshot, json!(snapshots::delete, name))
        .bind(ROUTES.diff, json!(diff::get))
        .bind(ROUTES.activity, json!(changes::activity))
        .bind(ROUTES.deleted_keys, json!(changes::deleted_keys))
        .bind(ROUTES.previous, json!(changes::previous))
        .bind(ROUTES.restore, json!(restore::step))
        .bind(ROUTES.fork, json!(fork::step))
        .bind(ROUTES.abort_fork, json!(fork::abort))
        .bind(ROUTES.purge, json!(purge::step))
        .bind(ROUTES.deleted_buckets, json!(deleted_buckets::list))
        .bind(ROUTES.undelete_bucket, json!(deleted_buckets::undelete))
        .bind(ROUTES.purge_deleted_bucket, json!(deleted_buckets::purge))
}

/// Returns the operation's name in the audit log and in metrics, which also count the requests that are refused before
/// they are routed. `path` is the part of the path after the bucket.
pub fn operation(method: &Method, path: &str) -> &'static str {
    match (method.as_str(), path.split_once('/').unwrap_or((path, ""))) {
        ("GET", ("", "")) => "ListSnapshots",
        ("POST", ("snapshots", "")) => "CreateSnapshot",
        ("DELETE", ("snapshots", _)) => "DeleteSnapshot",
        ("PUT", ("window", "")) => "PutHistoryWindow",
        ("PUT", ("schedules", _)) => "PutSnapshotSchedule",
        ("DELETE", ("schedules", _)) => "DeleteSnapshotSchedule",
        ("GET", ("diff", "")) => "DiffBucket",
        ("GET", ("activity", "")) => "GetHistoryActivity",
        ("GET", ("deleted-keys", "")) => "ListDeletedKeys",
        ("GET", ("previous", "")) => "GetPreviousState",
        ("POST", ("restore", "")) => "RestoreBucket",
        ("POST", ("fork", "")) => "ForkBucket",
        ("DELETE", ("fork", "")) => "AbortFork",
        ("POST", ("purge", "")) => "PurgeHistory",
        ("POST", ("undelete", "")) => "UndeleteBucket",
        ("POST", ("purge-deleted", "")) => "PurgeDeletedBucket",
        _ => "History",
    }
}

/// Authorizes and handles a request. `request.bucket` is the bucket, and `request.key` the rest of the path.
#[inline(never)]
pub fn handle(gateway: &Gateway, mut request: Request) -> BoxFuture<'_, Reply> {
    Box::pin(async move {
        let rest = std::mem::take(&mut request.key);
        request.trail.place(&request.bucket, "");
        check_available(gateway, &request.caller)?;
        // The handlers take the bucket from the request. Its name may contain slashes, which must not select a route.
        let path = match (request.bucket.as_str(), rest.as_str()) {
            ("", "" | "/") => "history".to_owned(),
            ("", _) => return Err(Code::MethodNotAllowed.into()),
            _ => format!("history/BUCKET/{rest}"),
        };
        ROUTER.call(&path, routable(gateway, None, request)).await
    })
}

#[test]
fn every_history_route_of_the_list_has_a_handler_and_a_name() {
    let routes = routes();
    for route in cairn_gateway_admin_types::routes::ALL.iter().filter(|route| route.path.starts_with("history")) {
        assert!(routes.contains(route), "{route:?}");
        let rest = route.path.splitn(3, '/').nth(2).unwrap_or_default();
        assert_ne!(operation(&route.method.parse().unwrap(), rest), "History", "{route:?}");
    }
}

#[cfg(test)]
mod flow_test;
#[cfg(test)]
mod rights_test;
#[cfg(test)]
mod testing;
