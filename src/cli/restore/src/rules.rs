//! Rewrites the stored settings of a restored bucket. No I/O.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_storage_api::meta::lifecycle;
use cairn_storage_api::meta::replication::ReplicationConfig;
use serde_json::Value;

/// Returns a lifecycle configuration with all rules disabled; `None` if it has no rule that could act.
pub fn disable_lifecycle(setting: &[u8]) -> Result<Option<Bytes>> {
    let Some(mut rules) =
        lifecycle::decode_lifecycle_rules(setting).filter(|rules| rules.iter().any(|rule| rule.enabled))
    else {
        return Ok(None);
    };
    rules.iter_mut().for_each(|rule| rule.enabled = false);
    Ok(Some(serde_json::to_vec(&rules)?.into()))
}

/// Returns a replication configuration with all rules disabled.
pub fn disable_replication(setting: &[u8]) -> Result<Bytes> {
    let mut configuration = ReplicationConfig::decode(setting).context("its replication rules cannot be decoded")?;
    configuration.rules.iter_mut().for_each(|rule| rule.enabled = false);
    Ok(configuration.encode())
}

/// Returns the policy of the bucket `old` for the bucket `new`. Without this, its Deny statements would cover nothing.
///
/// # Errors
/// A resource is a pattern whose meaning for `new` is unclear.
pub fn rename_bucket_in_policy(policy: &[u8], old: &str, new: &str) -> Result<Bytes> {
    let mut policy: Value = serde_json::from_slice(policy).context("the policy is not JSON")?;
    for statement in policy.get_mut("Statement").map_or(&mut [][..], as_mut_slice) {
        for element in ["Resource", "NotResource"] {
            for resource in statement.get_mut(element).map_or(&mut [][..], as_mut_slice) {
                if let Value::String(arn) = resource {
                    *arn = rename_bucket_in_arn(arn, old, new)?;
                }
            }
        }
    }
    Ok(serde_json::to_vec(&policy)?.into())
}

fn as_mut_slice(value: &mut Value) -> &mut [Value] {
    match value {
        Value::Array(many) => many,
        one => std::slice::from_mut(one),
    }
}

fn rename_bucket_in_arn(arn: &str, old: &str, new: &str) -> Result<String> {
    // The path follows `arn:PARTITION:SERVICE:REGION:ACCOUNT:`.
    let path = arn.splitn(6, ':').nth(5).unwrap_or(arn);
    let start = arn.strip_suffix(path).unwrap_or_default();
    if let Some(rest) = path.strip_prefix(old).filter(|rest| rest.is_empty() || rest.starts_with(['/', '*'])) {
        return Ok(format!("{start}{new}{rest}"));
    }
    let bucket = path.split('/').next().unwrap_or_default();
    ensure!(bucket == "*" || !bucket.contains(['*', '?', '$']), "its resource {arn} is a pattern of bucket names");
    Ok(arn.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_resources_of_the_old_bucket_are_renamed() {
        let policy = |bucket: &str| {
            json!({ "Statement": [
                { "Resource": [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/old/a:b")] },
                { "NotResource": format!("arn:aws:s3:::{bucket}*") },
                { "NotResource": ["*", "arn:aws:s3:::*/x", "arn:aws:s3:::older/*"] },
            ]})
        };
        let renamed = rename_bucket_in_policy(policy("old").to_string().as_bytes(), "old", "new").unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&renamed).unwrap(), policy("new"));
    }

    #[test]
    fn a_pattern_of_bucket_names_is_refused() {
        for arn in ["arn:aws:s3:::o*/x", "arn:aws:s3:::ol?", "arn:aws:s3:::${aws:username}/*", "arn:*"] {
            let policy = json!({ "Statement": { "Resource": arn } }).to_string();
            let error = rename_bucket_in_policy(policy.as_bytes(), "old", "new").unwrap_err();
            assert!(error.to_string().contains(arn), "{error}");
        }
    }

    #[test]
    fn disabled_lifecycle_rules_keep_their_other_fields() {
        let rule = lifecycle::LifecycleRule {
            enabled: true,
            abort_after_days: Some(3),
            ..lifecycle::LifecycleRule::default()
        };
        let disabled = disable_lifecycle(&serde_json::to_vec(&[&rule]).unwrap()).unwrap().unwrap();
        assert_eq!(
            lifecycle::decode_lifecycle_rules(&disabled).unwrap(),
            [lifecycle::LifecycleRule { enabled: false, ..rule }]
        );
        assert_eq!(disable_lifecycle(&disabled).unwrap(), None);
    }
}
