//! The rules for deduplication and compression.

use cairn_gateway_admin_types::call::encode;
use cairn_gateway_admin_types::settings::{NewRules, StorageRules};
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_core::routing::extract::Path;
use cairn_gateway_core::routing::response::{Json, JsonReply};
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket, unexpected_rejection};
use cairn_storage_api::meta::record::Setting;
use cairn_storage_api::meta::{Command, Rejection, queries};
use cairn_storage_base::types::{BucketRules, InvalidRule, Level, StorageRule};

use super::quota::entry;

/// The cluster-wide settings that make up the default rule.
pub(super) const SETTINGS: [&str; 3] = ["dedup", "average-chunk", "compression"];

pub(super) async fn show(gateway: Gateway, pass: Pass, Path([bucket]): Path<1>) -> JsonReply<StorageRules> {
    get(&gateway, pass, &bucket).await.map(Json)
}

pub(super) async fn replace(
    gateway: Gateway,
    pass: Pass,
    Path([bucket]): Path<1>,
    mut request: Request,
) -> JsonReply<StorageRules> {
    let change = serde_json::from_slice::<NewRules>(&request.read_document(&gateway).await?);
    let invalid = |error| S3Error::with(Code::InvalidArgument, format!("The rules are not valid: {error}"));
    set(&gateway, pass, &bucket, &change.map_err(invalid)?.rules).await?;
    get(&gateway, pass, &bucket).await.map(Json)
}

/// Reads a bucket's rules.
///
/// # Errors
/// `NoSuchBucket`, `InternalError` if the stored rules are malformed, or the error of a Raft group that does not respond.
pub async fn get(gateway: &Gateway, pass: Pass, bucket: &str) -> Result<StorageRules, S3Error> {
    let (entry, client) = (entry(gateway.client(pass), bucket).await?, gateway.client(pass));
    let settings = client.read(entry.group, queries::BucketSettings { bucket: entry.id }).await?;
    let rules = settings.get(Setting::StorageRules).map(|json| decode(bucket, json)).transpose()?.unwrap_or_default();
    let encrypted = gateway.settings().encrypt || settings.get(Setting::Encryption).is_some();
    Ok(StorageRules { bucket: bucket.to_owned(), rules, default: client.map().storage_rule, encrypted })
}

fn decode(bucket: &str, json: &[u8]) -> Result<BucketRules, S3Error> {
    serde_json::from_slice(json).map_err(|error| {
        let message = format!(
            "The stored rules of {bucket} are malformed, so writes ignore them: {error}. \
             Replace them with PUT /_cairn/admin/v1/storage-rules/{bucket}."
        );
        S3Error::with(Code::InternalError, message)
    })
}

/// Replaces a bucket's rules.
///
/// # Errors
/// `NoSuchBucket`, `InvalidRequest` below cluster level 4, or the error of a Raft group that does not respond.
pub async fn set(gateway: &Gateway, pass: Pass, bucket: &str, rules: &BucketRules) -> Result<(), S3Error> {
    check_level(gateway.level())?;
    let (entry, text) = (entry(gateway.client(pass), bucket).await?, encode(rules));
    let value = (!rules.rules().is_empty()).then(|| text.clone().into());
    let command = Command::SetBucketSetting { bucket: entry.id, setting: Setting::StorageRules, value };
    match gateway.client(pass).submit(entry.group, command).await? {
        Ok(_) => tracing::info!(bucket, rules = text, "the storage rules of a bucket were changed"),
        Err(Rejection::UnknownBucket) => return Err(no_such_bucket(bucket)),
        Err(rejection) => return Err(unexpected_rejection(rejection)),
    }
    gateway.forget_bucket(bucket);
    Ok(())
}

pub(super) fn check_level(level: Level) -> Result<(), S3Error> {
    let available = level.require(Level::V4, "A storage rule");
    available.map_err(|error| S3Error::with(Code::InvalidRequest, format!("{error}.")))
}

/// Sets the part of `rule` that one of [`SETTINGS`] names.
pub(super) fn change_default(rule: &mut StorageRule, name: &str, value: &str) -> Result<(), S3Error> {
    let invalid = |error: InvalidRule| S3Error::with(Code::InvalidArgument, error.to_string());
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
        assert!(decode("logs", b"[]").unwrap().rules().is_empty());
        let error = format!("{:?}", decode("logs", b"[{").unwrap_err());
        assert!(error.contains("rules of logs are malformed"), "{error}");
    }
}
