//! Requests to the admin API of the cluster that is restored into.

use anyhow::{Context, Error, Result, ensure};
use bytes::Bytes;
use cairn_cli_backup::task::{retry_transient, run_as_task};
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_gateway_admin_types::call::{AdminCall, RawBody, parse_json_body};
use cairn_gateway_admin_types::chunks::FsckPage;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::HealthReport;
use cairn_gateway_maintenance::restore::wire;
use cairn_storage::types::{ChunkId, GroupId, ROOT_GROUP};
use http::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Classifies an error for [`retry_transient`]: only the cluster's transient errors and failed connections are worth another try.
pub fn status_for_retry(error: &Error) -> Option<StatusCode> {
    let is_transport_error = error.chain().any(|cause| cause.is::<reqwest::Error>());
    if is_transport_error { None } else { error_status(error).or(Some(StatusCode::BAD_REQUEST)) }
}

/// Returns the page after `after` of one of fsck's checks. With `verify` it reads the data.
pub async fn fetch_fsck_page(
    endpoint: &AdminEndpoint,
    check: AdminCall<FsckPage>,
    after: Option<&str>,
    verify: bool,
) -> Result<FsckPage> {
    let call = check.with_optional_query("after", after).with_flag("verify", verify);
    retry_transient(status_for_retry, || endpoint.call_with_long_timeout(call.clone())).await
}

/// Stores a chunk from a task of its own, so that copying the bodies is not limited to one core.
pub async fn put_chunk(endpoint: &AdminEndpoint, id: ChunkId, bytes: Bytes) -> Result<()> {
    let endpoint = endpoint.clone();
    let call = move || {
        let mut call = routes::restore_chunk(&id.group.to_string(), &hex::encode(id.hash), &RawBody(Vec::new()));
        call.request.body = bytes.to_vec();
        call
    };
    let result =
        run_as_task(Box::pin(
            async move { retry_transient(status_for_retry, || endpoint.call(call())).await.map(drop) },
        ))
        .await;
    result.with_context(|| format!("failed to store chunk {id}"))
}

/// Returns the groups that hold buckets.
pub fn require_metadata_groups(endpoint: &AdminEndpoint, status: &HealthReport) -> Result<Vec<GroupId>> {
    let groups = status.groups.iter().map(|group| GroupId(group.group));
    let groups: Vec<_> = groups.filter(|group| *group != ROOT_GROUP).collect();
    ensure!(
        !groups.is_empty(),
        "the cluster reports no metadata groups; see `cairn status{}`",
        endpoint.flags_for_suggested_command()
    );
    Ok(groups)
}

/// Sends a request of [`wire`] to a route below `restore`. Not retried, because most steps are not idempotent.
pub async fn post_restore_request<T: DeserializeOwned>(
    endpoint: &AdminEndpoint,
    route: impl FnOnce(&RawBody) -> AdminCall<RawBody>,
    request: &impl Serialize,
) -> Result<T> {
    let request = route(&RawBody(wire::encode_request(request)?)).request;
    endpoint.call_with_long_timeout(AdminCall { request, decode: parse_json_body }).await
}
