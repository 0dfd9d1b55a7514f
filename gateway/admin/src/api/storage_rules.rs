//! The rules for deduplication and compression, and the space that they save.
//!
//! `GET /_cairn/admin/v1/storage-rules/BUCKET` returns `{"bucket", "rules", "default", "encrypted"}`. Each rule is
//! `{"prefix", "suffix", "dedup", "average_chunk", "compression"}`, with `null` for an inherited setting. `default` is
//! the cluster's rule, and `encrypted` says whether new objects are encrypted by default. `PUT` with `{"rules"}`
//! replaces all rules, and returns the same as `GET`.

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket, unexpected};
use cairn_storage_api::meta::record::Setting;
use cairn_storage_api::meta::{Answer, Command, Query, Rejection};
use cairn_storage_base::types::{BucketRules, InvalidRule, Level, StorageRule};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::quota::entry;

/// The cluster-wide settings that make up the default rule.
pub(super) const SETTINGS: [&str; 3] = ["dedup", "average-chunk", "compression"];

/// A bucket's rules, with what else decides how its objects are stored.
#[derive(Debug, Serialize)]
pub struct Overview {
    pub bucket: String,
    pub rules: BucketRules,
    pub default: StorageRule,
    pub encrypted: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    rules: BucketRules,
}

pub(super) async fn handle(
    gateway: &Gateway,
    pass: Pass,
    mut request: Request,
    bucket: &str,
) -> Result<Value, S3Error> {
    match request.method.as_str() {
        "GET" => {}
        "PUT" => {
            let change = serde_json::from_slice::<Change>(&request.read_document(gateway).await?);
            let invalid = |error| S3Error::with(Code::InvalidArgument, format!("The rules are not valid: {error}"));
            set(gateway, pass, bucket, &change.map_err(invalid)?.rules).await?;
        }
        _ => return Err(Code::MethodNotAllowed.into()),
    }
    Ok(json!(get(gateway, pass, bucket).await?))
}

/// Reads a bucket's rules.
///
/// # Errors
/// `NoSuchBucket`, `InternalError` if the stored rules are malformed, or the error of a Raft group that does not respond.
pub async fn get(gateway: &Gateway, pass: Pass, bucket: &str) -> Result<Overview, S3Error> {
    let (entry, client) = (entry(gateway, pass, bucket).await?, gateway.client(pass));
    let query = Query::BucketSettings { bucket: entry.id };
    let Answer::BucketSettings { values, .. } = client.query(entry.group, query).await? else {
        return Err(unexpected("BucketSettings"));
    };
    let of = |wanted| values.iter().find(|(setting, _)| *setting == wanted).map(|(_, value)| value);
    let rules = of(Setting::StorageRules).map(|json| decode(bucket, json)).transpose()?.unwrap_or_default();
    let encrypted = gateway.settings().encrypt || of(Setting::Encryption).is_some();
    Ok(Overview { bucket: bucket.to_owned(), rules, default: client.map().storage_rule, encrypted })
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
    check_level(gateway)?;
    let (entry, text) = (entry(gateway, pass, bucket).await?, json!(rules).to_string());
    let value = (!rules.rules().is_empty()).then(|| text.clone().into());
    let command = Command::SetBucketSetting { bucket: entry.id, setting: Setting::StorageRules, value };
    match gateway.client(pass).command(entry.group, command).await? {
        Ok(_) => tracing::info!(bucket, rules = text, "the storage rules of a bucket were changed"),
        Err(Rejection::UnknownBucket) => return Err(no_such_bucket(bucket)),
        Err(_) => return Err(unexpected("SetBucketSetting")),
    }
    gateway.forget_bucket(bucket);
    Ok(())
}

pub(super) fn check_level(gateway: &Gateway) -> Result<(), S3Error> {
    let available = gateway.level().require(Level::V4, "A storage rule");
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
