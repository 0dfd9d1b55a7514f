//! PutBucketVersioning: enables or suspends versioning.

use axum::body::Body;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{invalid_element_error, parse_versioning_xml};
use cairn_storage_api::meta::record::{BucketSetting, Versioning};
use http::Response;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketVersioning.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let (status, mfa_delete) = {
        let document = request.read_verified_body(access.gateway()).await?;
        parse_versioning_xml(&document)?
    };
    match mfa_delete.as_deref() {
        None | Some("" | "Disabled") => {}
        Some("Enabled") => {
            return Err(S3Error::with_message(Code::NotImplemented, "Cairn does not implement this yet: MfaDelete"));
        }
        Some(_) => return Err(invalid_element_error("MfaDelete")),
    }
    let status = status.ok_or(Code::IllegalVersioningConfigurationException)?;
    let versioning = Versioning::from_setting(status.as_bytes()).ok_or_else(|| invalid_element_error("Status"))?;
    let check = |bucket: &Bucket| match versioning {
        Versioning::Suspended if bucket.lock.is_some() => {
            let problem =
                "An Object Lock configuration is present on this bucket, so the versioning state cannot be changed.";
            Err(S3Error::with_message(Code::InvalidBucketState, problem))
        }
        Versioning::Suspended if bucket.replicates => {
            let problem = "A replication configuration is present on this bucket, so versioning cannot be suspended. \
                           Delete the replication configuration first.";
            Err(S3Error::with_message(Code::InvalidBucketState, problem))
        }
        _ => Ok(()),
    };
    access.set_bucket_setting(BucketSetting::Versioning, Some(status.into()), check).await?;
    Ok(Response::new(Body::empty()))
}
