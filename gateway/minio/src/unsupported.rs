//! Responses to the calls of MinIO's admin API that Cairn does not implement.

use cairn_gateway_protocol::error::{Code, S3Error};
use http::Method;

use super::input;

/// Cairn's alternative to a call, by the first segment of the call's name.
const ALTERNATIVES: &[(&[&str], &str)] = &[
    (&["log"], "Read the server's standard error"),
    (&["heal", "background-heal"], "Repair is automatic; see `cairn status` and `cairn fsck`"),
    (&["config", "get-config-kv", "set-config-kv", "del-config-kv"], "Use the server's flags and `cairn config`"),
    (&["service", "update"], "Use the service manager or container runtime that runs Cairn"),
    (&["pools"], "Use `cairn node drain` or `cairn disk drain`"),
    (&["rebalance"], "Rebalancing is automatic; see `cairn status`"),
    (&["metrics"], "Start the server with `--metrics ADDR`, and scrape that address"),
];

/// Returns whether a path below `/minio/` is one of MinIO's Prometheus endpoints.
pub fn is_metrics_path(path: &str) -> bool {
    ["v2/metrics/", "metrics/v3", "prometheus/metrics"].iter().any(|prefix| path.starts_with(prefix))
}

/// Returns the `NotImplemented` error for a path below `/minio/`. It names Cairn's alternative, if there is one.
pub fn unsupported_call_error(method: &Method, path: &str) -> S3Error {
    let name = if is_metrics_path(path) { "metrics" } else { path.split('/').nth(2).unwrap_or_default() };
    let alternative = ALTERNATIVES.iter().find(|(names, _)| names.contains(&name));
    let advice = alternative.map(|(_, advice)| format!(" {advice}.")).unwrap_or_default();
    let call = format!("{method} /minio/{}", input::truncate_for_message(path));
    S3Error::with_message(
        Code::NotImplemented,
        format!("Cairn does not implement this call of MinIO's admin API ({call}).{advice}"),
    )
}
