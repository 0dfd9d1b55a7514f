//! Requests to the admin API of the cluster that is restored into.

use anyhow::{Context, Error, Result};
use cairn_cli_backup::task::retry;
use cairn_cli_common::endpoint::{Endpoint, call, call_long, call_with, status_of};
use cairn_gateway_admin::api::restore::wire;
use cairn_storage::types::ChunkId;
use http::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const API: &str = "/_cairn/admin/v1";

/// Classifies an error for [`retry`]: only the cluster's transient errors and failed connections are worth another try.
pub fn retry_status(error: &Error) -> Option<StatusCode> {
    let is_of_transport = error.chain().any(|cause| cause.is::<reqwest::Error>());
    if is_of_transport { None } else { status_of(error).or(Some(StatusCode::BAD_REQUEST)) }
}

/// Returns the cluster's status. Not retried, so that a wrong endpoint or key is reported at once.
pub async fn status(endpoint: &Endpoint) -> Result<Value> {
    call(endpoint, Method::GET, &format!("{API}/status"), Vec::new()).await
}

/// Returns the page after `after` of one of fsck's checks, such as `groups/1`. With `verify` it reads the data.
pub async fn fsck(endpoint: &Endpoint, check: &str, after: Option<&str>, verify: bool) -> Result<Value> {
    let after = after.map(|after| format!("after={after}"));
    let query: Vec<String> = after.into_iter().chain(verify.then(|| "verify=".to_owned())).collect();
    let (path, query) = (format!("{API}/fsck/{check}"), query.join("&"));
    retry(retry_status, || call_long(endpoint, Method::POST, &path, &query, Vec::new())).await
}

pub async fn put_chunk(endpoint: &Endpoint, id: ChunkId, bytes: &[u8]) -> Result<()> {
    let path = format!("{API}/restore/chunks/{}/{}", id.group, hex::encode(id.hash));
    let put = retry(retry_status, || call_with(endpoint, Method::PUT, &path, "", bytes.to_vec())).await;
    put.map(drop).with_context(|| format!("failed to store chunk {id}"))
}

/// Sends a request of [`wire`] to a route below `restore`. Not retried, because most steps are not idempotent.
pub async fn post<T: DeserializeOwned>(endpoint: &Endpoint, route: &str, request: &impl Serialize) -> Result<T> {
    let (path, body) = (format!("{API}/restore/{route}"), wire::encode(request)?);
    let response = call_long(endpoint, Method::POST, &path, "", body).await?;
    serde_json::from_value(response).context("unexpected response; run `cairn` of the same release as the server")
}

pub async fn delete(endpoint: &Endpoint, route: &str) -> Result<()> {
    call(endpoint, Method::DELETE, &format!("{API}/restore/{route}"), Vec::new()).await.map(drop)
}
