//! Requests to the admin API of the cluster that is restored into.

use anyhow::{Context, Error, Result, ensure};
use bytes::Bytes;
use cairn_cli_backup::task::{retry, spawned};
use cairn_cli_common::endpoint::{Endpoint, status_of};
use cairn_gateway_admin_types::call::{Call, Raw};
use cairn_gateway_admin_types::chunks::Check;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::Status;
use cairn_gateway_maintenance::restore::wire;
use cairn_storage::types::{ChunkId, GroupId, ROOT_GROUP};
use http::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Classifies an error for [`retry`]: only the cluster's transient errors and failed connections are worth another try.
pub fn retry_status(error: &Error) -> Option<StatusCode> {
    let is_of_transport = error.chain().any(|cause| cause.is::<reqwest::Error>());
    if is_of_transport { None } else { status_of(error).or(Some(StatusCode::BAD_REQUEST)) }
}

/// Returns the page after `after` of one of fsck's checks. With `verify` it reads the data.
pub async fn fsck(endpoint: &Endpoint, check: Call<Check>, after: Option<&str>, verify: bool) -> Result<Check> {
    let request = check.with_some("after", after).flag("verify", verify).request;
    retry(retry_status, || endpoint.call_long(request.clone().into())).await
}

/// Stores a chunk from a task of its own, so that copying the bodies is not limited to one core.
pub async fn put_chunk(endpoint: &Endpoint, id: ChunkId, bytes: Bytes) -> Result<()> {
    let endpoint = endpoint.clone();
    let call = move || {
        let mut call = routes::restore_chunk(&id.group.to_string(), &hex::encode(id.hash), &Raw(Vec::new()));
        call.request.body = bytes.to_vec();
        call
    };
    let put = spawned(Box::pin(async move { retry(retry_status, || endpoint.call(call())).await.map(drop) })).await;
    put.with_context(|| format!("failed to store chunk {id}"))
}

/// Returns the groups that hold buckets.
pub fn metadata_groups(endpoint: &Endpoint, status: &Status) -> Result<Vec<GroupId>> {
    let groups = status.groups.iter().map(|group| GroupId(group.group));
    let groups: Vec<_> = groups.filter(|group| *group != ROOT_GROUP).collect();
    ensure!(!groups.is_empty(), "the cluster reports no metadata groups; see `cairn status{}`", endpoint.flags());
    Ok(groups)
}

/// Sends a request of [`wire`] to a route below `restore`. Not retried, because most steps are not idempotent.
pub async fn post<T: DeserializeOwned>(
    endpoint: &Endpoint,
    route: impl FnOnce(&Raw) -> Call<Raw>,
    request: &impl Serialize,
) -> Result<T> {
    endpoint.call_long(route(&Raw(wire::encode(request)?)).request.into()).await
}
