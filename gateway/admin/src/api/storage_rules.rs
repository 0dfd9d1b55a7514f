//! The rules for deduplication and compression.

use cairn_gateway_admin_types::call::to_sorted_json;
use cairn_gateway_admin_types::settings::{NewStorageRules, StorageRules};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_core::routing::response::{JsonResult, SortedJson};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, no_such_bucket};
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_api::meta::{Command, Rejection, queries};
use cairn_storage_base::types::{BucketStorageRules, ClusterLevel, InvalidStorageRule, StorageRule};

use super::quota::require_active_bucket;

/// The cluster-wide settings that make up the default rule.
pub(super) const DEFAULT_RULE_SETTINGS: [&str; 3] = ["dedup", "average-chunk", "compression"];

pub(super) async fn get_rules(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([bucket]): PathParams<1>,
) -> JsonResult<StorageRules> {
    load_bucket_rules(&gateway, pass, &bucket).await.map(SortedJson)
}

pub(super) async fn put_rules(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([bucket]): PathParams<1>,
    mut request: GatewayRequest,
) -> JsonResult<StorageRules> {
    let change = serde_json::from_slice::<NewStorageRules>(&request.read_verified_body(&gateway).await?);
    let invalid = |error| S3Error::with_message(Code::InvalidArgument, format!("The rules are not valid: {error}"));
    store_bucket_rules(&gateway, pass, &bucket, &change.map_err(invalid)?.rules).await?;
    load_bucket_rules(&gateway, pass, &bucket).await.map(SortedJson)
}

/// Reads a bucket's rules.
///
/// # Errors
/// `NoSuchBucket`, `InternalError` if the stored rules are malformed, or the error of a Raft group that does not respond.
pub async fn load_bucket_rules(gateway: &Gateway, pass: AuthorizedPass, bucket: &str) -> Result<StorageRules, S3Error> {
    let entry = require_active_bucket(gateway.client(pass), bucket).await?;
    let client = gateway.client(pass);
    let settings = client.read(entry.group, queries::BucketSettings { bucket: entry.id }).await?;
    let rules = settings
        .get(BucketSetting::StorageRules)
        .map(|json| decode_rules(bucket, json))
        .transpose()?
        .unwrap_or_default();
    let encrypted = gateway.settings().encrypt || settings.get(BucketSetting::Encryption).is_some();
    Ok(StorageRules { bucket: bucket.to_owned(), rules, default: client.map().storage_rule, encrypted })
}

fn decode_rules(bucket: &str, json: &[u8]) -> Result<BucketStorageRules, S3Error> {
    serde_json::from_slice(json).map_err(|error| {
        let message = format!(
            "The stored rules of {bucket} are malformed, so writes ignore them: {error}. \
             Replace them with PUT /_cairn/admin/v1/storage-rules/{bucket}."
        );
        S3Error::with_message(Code::InternalError, message)
    })
}

/// Replaces a bucket's rules.
///
/// # Errors
/// `NoSuchBucket`, `InvalidRequest` below cluster level 4, or the error of a Raft group that does not respond.
pub async fn store_bucket_rules(
    gateway: &Gateway,
    pass: AuthorizedPass,
    bucket: &str,
    rules: &BucketStorageRules,
) -> Result<(), S3Error> {
    check_level(gateway.cluster_level())?;
    let entry = require_active_bucket(gateway.client(pass), bucket).await?;
    let text = to_sorted_json(rules);
    let value = (!rules.rules().is_empty()).then(|| text.clone().into());
    let command = Command::SetBucketSetting { bucket: entry.id, setting: BucketSetting::StorageRules, value };
    match gateway.client(pass).submit(entry.group, command).await? {
        Ok(_) => tracing::info!(bucket, rules = text, "the storage rules of a bucket were changed"),
        Err(Rejection::UnknownBucket) => return Err(no_such_bucket(bucket)),
        Err(rejection) => return Err(log_unexpected_rejection(rejection)),
    }
    gateway.invalidate_bucket(bucket);
    Ok(())
}

pub(super) fn check_level(level: ClusterLevel) -> Result<(), S3Error> {
    let level_check = level.require(ClusterLevel::V4, "A storage rule");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, format!("{error}.")))
}

/// Sets the part of `rule` that one of [`DEFAULT_RULE_SETTINGS`] names.
pub(super) fn change_default_rule(rule: &mut StorageRule, name: &str, value: &str) -> Result<(), S3Error> {
    let invalid = |error: InvalidStorageRule| S3Error::with_message(Code::InvalidArgument, error.to_string());
    match name {
        "dedup" => rule.dedup = value.parse().map_err(invalid)?,
        "compression" => rule.compression = value.parse().map_err(invalid)?,
        _ => rule.average_chunk = value.parse().map_err(invalid)?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_stored_rules_are_an_error_and_not_an_empty_list() {
        assert!(decode_rules("logs", b"[]").unwrap().rules().is_empty());
        let error = format!("{:?}", decode_rules("logs", b"[{").unwrap_err());
        assert!(error.contains("rules of logs are malformed"), "{error}");
    }
}
