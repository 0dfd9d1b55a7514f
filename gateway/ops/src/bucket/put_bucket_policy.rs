//! PutBucketPolicy: sets a bucket's policy, which is in effect by the time the response is sent.

use bytes::Bytes;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::{BucketAccess, check_policy_level, is_known_condition_key};
use cairn_gateway_core::identity::ACCOUNT_ID;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_policy::{Policy, PolicyError, PolicyKind, is_policy_public};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::BucketSetting;

use crate::no_content;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketPolicy.html>
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let document = {
        let document = request.read_verified_body(access.gateway()).await?;
        Bytes::copy_from_slice(&document)
    };
    let policy = validate_bucket_policy(&document, access.bucket_name())?;
    check_policy_level(&policy, access.gateway().cluster_level())?;
    let is_public = is_policy_public(&policy);
    access
        .set_bucket_setting(BucketSetting::Policy, Some(document), |bucket| {
            check_block_public_policy(bucket, is_public)
        })
        .await?;
    Ok(no_content())
}

/// Parses a bucket policy and checks its resources, principals and condition keys.
///
/// # Errors
/// `MalformedPolicy` if the document is not a valid policy for this bucket.
pub fn validate_bucket_policy(document: &[u8], bucket: &str) -> Result<Policy, S3Error> {
    let policy = Policy::parse(document, PolicyKind::Bucket).map_err(|fault| malformed_policy_error(&fault))?;
    policy.validate_for_bucket(bucket).map_err(|fault| malformed_policy_error(&fault))?;
    policy.validate_principals(ACCOUNT_ID).map_err(|fault| malformed_policy_error(&fault))?;
    policy.validate_condition_keys(is_known_condition_key).map_err(|fault| malformed_policy_error(&fault))?;
    Ok(policy)
}

/// Checks a new policy against the bucket's `BlockPublicPolicy` setting.
///
/// # Errors
/// `AccessDenied` if the policy is public and the setting is on.
pub fn check_block_public_policy(bucket: &Bucket, is_public: bool) -> Result<(), S3Error> {
    if is_public && bucket.block.is_some_and(|block| block.block_public_policy) {
        let problem = "Access Denied: public policies are prevented by the BlockPublicPolicy setting of the bucket.";
        return Err(S3Error::with_message(Code::AccessDenied, problem));
    }
    Ok(())
}

/// Returns a `MalformedPolicy` error that includes the location of the problem.
fn malformed_policy_error(fault: &PolicyError) -> S3Error {
    S3Error::with_message(Code::MalformedPolicy, fault.to_string())
}
