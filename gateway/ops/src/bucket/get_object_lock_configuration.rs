//! GetObjectLockConfiguration: returns a bucket's Object Lock status and default retention.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::lock::lock_mode_name;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::record::RetentionPeriod;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectLockConfiguration.html>
pub async fn handle(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let bucket = access.refresh_bucket().await?;
    let lock = bucket.lock.as_ref().ok_or(Code::ObjectLockConfigurationNotFoundError)?;
    let mut document = XmlDocument::new("ObjectLockConfiguration");
    document.text_element("ObjectLockEnabled", "Enabled");
    if let Some(default) = lock.default {
        document.open("Rule").open("DefaultRetention").text_element("Mode", lock_mode_name(default.mode));
        match default.period {
            RetentionPeriod::Days(days) => document.display_element("Days", days),
            RetentionPeriod::Years(years) => document.display_element("Years", years),
        };
        document.close().close();
    }
    Ok(document.into_response())
}
