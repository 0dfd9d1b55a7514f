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

use cairn_gateway_core::gate::history::check_available;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::Code;
use futures::future::BoxFuture;
use http::Method;

use crate::response::json_response;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route<'a> {
    Overview,
    CreateSnapshot,
    DeleteSnapshot(&'a str),
    PutWindow,
    PutSchedule(&'a str),
    DeleteSchedule(&'a str),
    Diff,
    Activity,
    DeletedKeys,
    Previous,
    Restore,
    Fork,
    AbortFork,
    Purge,
    Undelete,
    PurgeDeleted,
}

impl<'a> Route<'a> {
    fn of(method: &Method, path: &'a str) -> Option<Self> {
        Some(match (method.as_str(), path.split_once('/').unwrap_or((path, ""))) {
            ("GET", ("", "")) => Self::Overview,
            ("POST", ("snapshots", "")) => Self::CreateSnapshot,
            ("DELETE", ("snapshots", name)) => Self::DeleteSnapshot(name),
            ("PUT", ("window", "")) => Self::PutWindow,
            ("PUT", ("schedules", name)) => Self::PutSchedule(name),
            ("DELETE", ("schedules", name)) => Self::DeleteSchedule(name),
            ("GET", ("diff", "")) => Self::Diff,
            ("GET", ("activity", "")) => Self::Activity,
            ("GET", ("deleted-keys", "")) => Self::DeletedKeys,
            ("GET", ("previous", "")) => Self::Previous,
            ("POST", ("restore", "")) => Self::Restore,
            ("POST", ("fork", "")) => Self::Fork,
            ("DELETE", ("fork", "")) => Self::AbortFork,
            ("POST", ("purge", "")) => Self::Purge,
            ("POST", ("undelete", "")) => Self::Undelete,
            ("POST", ("purge-deleted", "")) => Self::PurgeDeleted,
            _ => return None,
        })
    }
}

/// Returns the operation's name in the audit log and in metrics. `path` is the part of the path after the bucket.
pub fn operation(method: &Method, path: &str) -> &'static str {
    match Route::of(method, path) {
        Some(Route::Overview) => "ListSnapshots",
        Some(Route::CreateSnapshot) => "CreateSnapshot",
        Some(Route::DeleteSnapshot(_)) => "DeleteSnapshot",
        Some(Route::PutWindow) => "PutHistoryWindow",
        Some(Route::PutSchedule(_)) => "PutSnapshotSchedule",
        Some(Route::DeleteSchedule(_)) => "DeleteSnapshotSchedule",
        Some(Route::Diff) => "DiffBucket",
        Some(Route::Activity) => "GetHistoryActivity",
        Some(Route::DeletedKeys) => "ListDeletedKeys",
        Some(Route::Previous) => "GetPreviousState",
        Some(Route::Restore) => "RestoreBucket",
        Some(Route::Fork) => "ForkBucket",
        Some(Route::AbortFork) => "AbortFork",
        Some(Route::Purge) => "PurgeHistory",
        Some(Route::Undelete) => "UndeleteBucket",
        Some(Route::PurgeDeleted) => "PurgeDeletedBucket",
        None => "History",
    }
}

/// Authorizes and handles a request. `request.bucket` is the bucket, and `request.key` the rest of the path.
#[inline(never)]
pub fn handle(gateway: &Gateway, request: Request) -> BoxFuture<'_, Reply> {
    Box::pin(handle_unboxed(gateway, request))
}

async fn handle_unboxed(gateway: &Gateway, mut request: Request) -> Reply {
    let path = std::mem::take(&mut request.key);
    request.trail.place(&request.bucket, "");
    check_available(gateway, &request.caller)?;
    if request.bucket.is_empty() && Route::of(&request.method, &path) == Some(Route::Overview) {
        return Box::pin(deleted_buckets::list(gateway, request)).await.map(json_response);
    }
    let route = Route::of(&request.method, &path).filter(|_| !request.bucket.is_empty());
    match route.ok_or(Code::MethodNotAllowed)? {
        Route::Overview => Box::pin(overview::get(gateway, request)).await.map(json_response),
        Route::CreateSnapshot => Box::pin(snapshots::create(gateway, request)).await.map(json_response),
        Route::DeleteSnapshot(name) => Box::pin(snapshots::delete(gateway, request, name)).await.map(json_response),
        Route::PutWindow => Box::pin(overview::put_window(gateway, request)).await.map(json_response),
        Route::PutSchedule(name) => Box::pin(overview::put_schedule(gateway, request, name)).await.map(json_response),
        Route::DeleteSchedule(name) => {
            Box::pin(overview::delete_schedule(gateway, request, name)).await.map(json_response)
        }
        Route::Diff => Box::pin(diff::get(gateway, request)).await.map(json_response),
        Route::Activity => Box::pin(changes::activity(gateway, request)).await.map(json_response),
        Route::DeletedKeys => Box::pin(changes::deleted_keys(gateway, request)).await.map(json_response),
        Route::Previous => Box::pin(changes::previous(gateway, request)).await.map(json_response),
        Route::Restore => Box::pin(restore::step(gateway, request)).await.map(json_response),
        Route::Fork => Box::pin(fork::step(gateway, request)).await.map(json_response),
        Route::AbortFork => Box::pin(fork::abort(gateway, request)).await.map(json_response),
        Route::Undelete => Box::pin(deleted_buckets::undelete(gateway, request)).await.map(json_response),
        Route::PurgeDeleted => Box::pin(deleted_buckets::purge(gateway, request)).await.map(json_response),
        Route::Purge => Box::pin(purge::step(gateway, request)).await.map(json_response),
    }
}

#[cfg(test)]
mod flow_test;
#[cfg(test)]
mod rights_test;
#[cfg(test)]
mod testing;
