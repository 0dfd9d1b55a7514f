//! Bucket quotas in MinIO's format: bytes only, with 0 for no limit.

use cairn_gateway_admin::api::quota;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::Quota;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use super::response::{MinioResponse, not_implemented};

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
pub(super) async fn get_or_set_bucket_quota(
    gateway: &Gateway,
    pass: AuthorizedPass,
    request: &GatewayRequest,
    body: &[u8],
) -> Result<MinioResponse, S3Error> {
    let bucket = request.query.get("bucket").unwrap_or_default();
    let current = quota::load_usage_if_bucket_has_quota(gateway.client(pass), bucket)
        .await?
        .map(|usage| usage.quota)
        .unwrap_or_default();
    if request.method == Method::GET {
        let bytes = current.bytes.unwrap_or(0);
        let response = json!({ "quota": bytes, "size": bytes, "rate": 0, "requests": 0, "quotatype": "hard" });
        return Ok(MinioResponse::Json(response.to_string()));
    }
    let message = "The JSON you provided has an incorrect format.";
    let requested: QuotaRequest =
        serde_json::from_slice(body).map_err(|_| S3Error::with_message(Code::XMinioAdminConfigBadJSON, message))?;
    if requested.rate > 0 || requested.requests > 0 || !matches!(requested.quotatype.as_str(), "hard" | "") {
        return Err(not_implemented("rate quotas or quota types other than hard"));
    }
    let bytes = Some(requested.quota.max(requested.size)).filter(|bytes| *bytes > 0);
    let quota = Quota { bytes, ..current };
    quota::set_bucket_quota(gateway.client(pass), bucket, (quota != Quota::default()).then_some(quota)).await?;
    Ok(MinioResponse::EmptyOk)
}
