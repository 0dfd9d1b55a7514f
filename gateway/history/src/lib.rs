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
use cairn_gateway_core::gate::history::check_history_available;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::extract::{PathParams, to_routable_request};
use cairn_gateway_core::routing::response::SortedJson;
use cairn_gateway_core::routing::{ApiRouter, RouterBuilder};
use cairn_gateway_protocol::error::Code;
use futures::future::BoxFuture;
use http::Method;

static ROUTER: LazyLock<ApiRouter> = LazyLock::new(|| routes().build());

/// Each handler authorizes its request.
fn routes() -> RouterBuilder {
    /// Adapts a function of the gateway, the request and perhaps a name from the path.
    macro_rules! json {
        ($function:path) => {
            async |gateway: Gateway, request: GatewayRequest| {
                Box::pin($function(&gateway, request)).await.map(SortedJson)
            }
        };
        ($function:path, name) => {
            async |gateway: Gateway, PathParams([_bucket, name]): PathParams<2>, request: GatewayRequest| {
                Box::pin($function(&gateway, request, &name)).await.map(SortedJson)
            }
        };
    }
    RouterBuilder::default()
        .with_min_segments(4)
        .bind(ROUTES.overview, json!(overview::get_overview))
        .bind(ROUTES.set_window, json!(overview::put_window))
        .bind_with_rest(ROUTES.put_schedule, json!(overview::put_schedule, name))
        .bind_with_rest(ROUTES.remove_schedule, json!(overview::delete_schedule, name))
        .bind(ROUTES.add_snapshot, json!(snapshots::create_snapshot))
        .bind_with_rest(ROUTES.remove_snapshot, json!(snapshots::delete_snapshot, name))
        .bind(ROUTES.diff, json!(diff::get_diff))
        .bind(ROUTES.activity, json!(changes::get_activity))
        .bind(ROUTES.deleted_keys, json!(changes::list_deleted_keys))
        .bind(ROUTES.previous, json!(changes::get_current_and_previous_state))
        .bind(ROUTES.restore, json!(restore::run_restore_step))
        .bind(ROUTES.fork, json!(fork::run_fork_step))
        .bind(ROUTES.abort_fork, json!(fork::run_abort_fork_step))
        .bind(ROUTES.purge, json!(purge::run_purge_step))
        .bind(ROUTES.deleted_buckets, json!(deleted_buckets::list_deleted_buckets))
        .bind(ROUTES.undelete_bucket, json!(deleted_buckets::undelete_bucket))
        .bind(ROUTES.purge_deleted_bucket, json!(deleted_buckets::purge_deleted_bucket))
}

/// Returns the operation's name in the audit log and in metrics, which also count the requests that are refused before
/// they are routed. `path` is the part of the path after the bucket.
pub fn operation_name(method: &Method, path: &str) -> &'static str {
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
pub fn handle(gateway: &Gateway, mut request: GatewayRequest) -> BoxFuture<'_, HandlerResult> {
    Box::pin(async move {
        let rest = std::mem::take(&mut request.key);
        request.trail.record_bucket_and_key(&request.bucket, "");
        check_history_available(gateway, &request.caller)?;
        // The handlers take the bucket from the request. Its name may contain slashes, which must not select a route.
        let path = match (request.bucket.as_str(), rest.as_str()) {
            ("", "" | "/") => "history".to_owned(),
            ("", _) => return Err(Code::MethodNotAllowed.into()),
            _ => format!("history/BUCKET/{rest}"),
        };
        ROUTER.dispatch(&path, to_routable_request(gateway, None, request)).await
    })
}

#[test]
fn every_listed_history_route_has_a_handler_and_a_name() {
    let routes = routes();
    for route in cairn_gateway_admin_types::routes::ALL.iter().filter(|route| route.path.starts_with("history")) {
        assert!(routes.contains(route), "{route:?}");
        let rest = route.path.splitn(3, '/').nth(2).unwrap_or_default();
        assert_ne!(operation_name(&route.method.parse().unwrap(), rest), "History", "{route:?}");
    }
}

#[cfg(test)]
mod flow_test;
#[cfg(test)]
mod rights_test;
#[cfg(test)]
mod testing;
