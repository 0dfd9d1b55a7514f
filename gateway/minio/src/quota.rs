//! Bucket quotas in MinIO's format: bytes only, with 0 for no limit.

use cairn_gateway_admin::api::quota;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::Quota;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use super::response::{CallResponse, not_implemented};

#[derive(Deserialize)]
#[serde(default)]
struct QuotaRequest {
    /// The limit in bytes. Older clients send `quota`; newer ones send `size` or both.
    quota: u64,
    size: u64,
    rate: u64,
    requests: u64,
    quotatype: String,
}

impl Default for QuotaRequest {
    fn default() -> Self {
        Self { quota: 0, size: 0, rate: 0, requests: 0, quotatype: "hard".to_owned() }
    }
}

/// Handles `get-bucket-quota` and `set-bucket-quota`. Setting the byte limit keeps an existing object limit.
pub(super) async fn respond(
    gateway: &Gateway,
    pass: Pass,
    request: &Request,
    body: &[u8],
) -> Result<CallResponse, S3Error> {
    let bucket = request.query.get("bucket").unwrap_or_default();
    let known = quota::usage(gateway.client(pass), bucket).await?.map(|usage| usage.quota).unwrap_or_default();
    if request.method == Method::GET {
        let bytes = known.bytes.unwrap_or(0);
        let said = json!({ "quota": bytes, "size": bytes, "rate": 0, "requests": 0, "quotatype": "hard" });
        return Ok(CallResponse::Plain(said.to_string()));
    }
    let problem = "The JSON you provided has an incorrect format.";
    let wanted: QuotaRequest =
        serde_json::from_slice(body).map_err(|_| S3Error::with(Code::XMinioAdminConfigBadJSON, problem))?;
    if wanted.rate > 0 || wanted.requests > 0 || !matches!(wanted.quotatype.as_str(), "hard" | "") {
        return Err(not_implemented("rate quotas or quota types other than hard"));
    }
    let bytes = Some(wanted.quota.max(wanted.size)).filter(|bytes| *bytes > 0);
    let quota = Quota { bytes, ..known };
    quota::set(gateway.client(pass), bucket, (quota != Quota::default()).then_some(quota)).await?;
    Ok(CallResponse::Done)
}
