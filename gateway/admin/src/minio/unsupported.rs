//! Responses to the calls of MinIO's admin API that Cairn does not implement.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use http::Method;
use serde_json::json;

use super::input;

/// Cairn's alternative to a call, by the first segment of the call's name.
const ALTERNATIVES: &[(&[&str], &str)] = &[
    (&["trace"], "Use the audit log"),
    (&["log"], "Read the server's standard error"),
    (&["heal", "background-heal"], "Repair is automatic; see `cairn status` and `cairn fsck`"),
    (&["config", "get-config-kv", "set-config-kv", "del-config-kv"], "Use the server's flags and `cairn config`"),
    (&["service", "update"], "Use the service manager or container runtime that runs Cairn"),
    (&["pools"], "Use `cairn node drain` or `cairn disk drain`"),
    (&["rebalance"], "Rebalancing is automatic; see `cairn status`"),
    (&["metrics"], "Start the server with `--metrics ADDR`, and scrape that address"),
];

/// Returns whether a path below `/minio/` is one of MinIO's Prometheus endpoints.
pub fn is_metrics(path: &str) -> bool {
    ["v2/metrics/", "metrics/v3", "prometheus/metrics"].iter().any(|prefix| path.starts_with(prefix))
}

/// Returns the `NotImplemented` error for a path below `/minio/`. It names Cairn's alternative, if there is one.
pub fn error(method: &Method, path: &str) -> S3Error {
    let name = if is_metrics(path) { "metrics" } else { path.split('/').nth(2).unwrap_or_default() };
    let alternative = ALTERNATIVES.iter().find(|(names, _)| names.contains(&name));
    let advice = alternative.map(|(_, advice)| format!(" {advice}.")).unwrap_or_default();
    let call = format!("{method} /minio/{}", input::start(path));
    S3Error::with(
        Code::NotImplemented,
        format!("Cairn does not implement this call of MinIO's admin API ({call}).{advice}"),
    )
}

/// Returns the body of a 200 response that makes `mc admin trace` fail with an explanation, if this is its request.
///
/// `mc` discards the body of an error response to this call. It does print a trace record's invalid time, and then
/// exits with 1. Releases that do not send `scanner` would instead reconnect forever, so they get the usual error.
pub fn trace_refusal(method: &Method, path: &str, params: &Params) -> Option<String> {
    let is_trace = method == Method::GET && matches!(path, "admin/v3/trace" | "admin/v4/trace");
    (is_trace && params.get("scanner").is_some())
        .then(|| json!({ "time": "Cairn does not implement tracing. Use the audit log." }).to_string())
}
