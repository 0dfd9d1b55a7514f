//! The POST policy of a form: its expiration, and the conditions on its fields and file. Unrelated to IAM policies.
//!
//! Source: API Reference, "Creating a POST Policy".

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::FormFields;
use crate::checksum;
use crate::error::{Code, S3Error};

/// Whether a form field may be sent without a policy condition, because it does not affect the object or only adds an
/// integrity check.
fn is_exempt(name: &str) -> bool {
    matches!(name, "awsaccesskeyid" | "signature" | "x-amz-signature" | "policy" | "content-md5")
        || name.starts_with("x-ignore-")
        || checksum::is_header(name)
}

/// Checks a form against its Base64-encoded policy. Returns the allowed range of file sizes, in bytes.
///
/// # Errors
/// `InvalidPolicyDocument` for a malformed policy. `AccessDenied` for an expired policy, a failed condition, or a field
/// without a condition.
pub fn check_post_policy(policy: &str, fields: &FormFields, now_ms: u64) -> Result<RangeInclusive<u64>, S3Error> {
    let invalid =
        |problem: &str| S3Error::with_message(Code::InvalidPolicyDocument, format!("Invalid Policy: {problem}"));
    let denied = |problem: String| {
        Err(S3Error::with_message(Code::AccessDenied, format!("Invalid according to Policy: {problem}")))
    };
    let document = BASE64.decode(policy.trim()).map_err(|_| invalid("the policy is not Base64."))?;
    let document: Value = serde_json::from_slice(&document).map_err(|_| invalid("Invalid JSON."))?;
    let expiration = document.get("expiration").ok_or_else(|| invalid("Policy missing expiration."))?;
    let expiration =
        expiration.as_str().and_then(parse_time_ms).ok_or_else(|| invalid("Invalid 'expiration' value."))?;
    let conditions = document.get("conditions").ok_or_else(|| invalid("Policy missing conditions."))?;
    let conditions = conditions.as_array().ok_or_else(|| invalid("Invalid 'conditions' value: must be a List."))?;
    if now_ms > expiration {
        return denied("Policy expired.".to_owned());
    }
    let mut allowed_lengths = 0..=u64::MAX;
    let mut covered_fields = Vec::new();
    for condition in conditions {
        let parsed =
            PostCondition::parse(condition).ok_or_else(|| invalid(&format!("Invalid Condition: {condition}.")))?;
        for one in parsed {
            let is_met = match &one {
                PostCondition::Equal(name, value) => fields.get(name).unwrap_or_default() == value,
                // A comma-separated value is a list of types, each of which must match.
                PostCondition::StartsWith(name, value) if name == "content-type" => {
                    let mut types = fields.get(name).unwrap_or_default().split(',');
                    types.all(|one| one.trim().starts_with(value.as_str()))
                }
                PostCondition::StartsWith(name, value) => fields.get(name).unwrap_or_default().starts_with(value),
                PostCondition::LengthRange(min, max) => {
                    allowed_lengths = *allowed_lengths.start().max(min)..=*allowed_lengths.end().min(max);
                    continue;
                }
            };
            if !is_met {
                return denied(format!("Policy Condition failed: {condition}"));
            }
            if let PostCondition::Equal(name, _) | PostCondition::StartsWith(name, _) = one {
                covered_fields.push(name);
            }
        }
    }
    let is_uncovered =
        |name: &&str| !is_exempt(name) && !covered_fields.iter().any(|covered_fields| covered_fields == name);
    match fields.iter().map(|(name, _)| name).find(is_uncovered) {
        Some(name) => denied(format!("Extra input fields: {name}")),
        None => Ok(allowed_lengths),
    }
}

enum PostCondition {
    /// The field has this value.
    Equal(String, String),
    /// The field's value has this prefix.
    StartsWith(String, String),
    /// The file's size in bytes is within this inclusive range.
    LengthRange(u64, u64),
}

impl PostCondition {
    /// Parses one entry of `conditions`: `["eq", "$acl", "private"]`, `["content-length-range", 0, 10]`, or an object
    /// with one or more pairs, such as `{"acl": "private"}`.
    fn parse(value: &Value) -> Option<Vec<Self>> {
        if let Value::Object(pairs) = value {
            let pairs = pairs
                .iter()
                .map(|(name, value)| Some(Self::Equal(name.to_ascii_lowercase(), json_scalar_text(value)?)));
            return pairs.collect::<Option<Vec<_>>>().filter(|pairs| !pairs.is_empty());
        }
        let [operator, first, second] = value.as_array()?.as_slice() else { return None };
        let field = || Some(first.as_str()?.strip_prefix('$')?.to_ascii_lowercase());
        let one = match operator.as_str()?.to_ascii_lowercase().as_str() {
            "eq" => Self::Equal(field()?, json_scalar_text(second)?),
            "starts-with" => Self::StartsWith(field()?, json_scalar_text(second)?),
            "content-length-range" => {
                Self::LengthRange(json_scalar_text(first)?.parse().ok()?, json_scalar_text(second)?.parse().ok()?)
            }
            _ => return None,
        };
        Some(vec![one])
    }
}

fn json_scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Parses a time like `2007-12-01T12:00:00.000Z` into Unix milliseconds. Times before 1970 count as the epoch.
fn parse_time_ms(text: &str) -> Option<u64> {
    if text.as_bytes().get(10) != Some(&b'T') || !text.ends_with('Z') {
        return None;
    }
    let date_time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(u64::try_from(date_time.unix_timestamp()).unwrap_or(0) * 1000 + u64::from(date_time.millisecond()))
}

#[cfg(test)]
mod tests {

    use super::*;

    /// 2013-05-24.
    const NOW: u64 = 1_369_353_600_000;

    fn check_form(policy: &str, form_fields: &[(&str, &str)]) -> Result<RangeInclusive<u64>, Code> {
        let form_fields = form_fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let fields = FormFields::new(form_fields, "b", "").unwrap();
        check_post_policy(&BASE64.encode(policy), &fields, NOW).map_err(|error| error.code)
    }

    fn check_conditions(conditions: &str, form_fields: &[(&str, &str)]) -> Result<RangeInclusive<u64>, Code> {
        check_form(
            &format!(r#"{{"expiration": "2013-05-25T00:00:00.000Z", "conditions": [{conditions}]}}"#),
            form_fields,
        )
    }

    #[test]
    fn every_field_needs_a_condition_that_holds() {
        let conditions =
            r#"{"bucket": "b"}, ["StArTs-WiTh", "$KeY", "user/"], {"AcL": "private"}, ["eq", "$x-amz-meta-a", ""]"#;
        let all = 0..=u64::MAX;
        assert_eq!(check_conditions(conditions, &[("key", "user/k"), ("acl", "private")]), Ok(all.clone()));
        let exempt = [("x-ignore-me", "1"), ("policy", "p"), ("AWSAccessKeyId", "k"), ("signature", "s")];
        assert_eq!(
            check_conditions(conditions, &[&[("key", "user/k"), ("acl", "private")], &exempt[..]].concat()),
            Ok(all)
        );
        for form_fields in [
            &[("key", "other/k"), ("acl", "private")][..],
            &[("key", "user/k"), ("acl", "public-read")],
            &[("key", "user/k")],
            &[("key", "user/k"), ("acl", "private"), ("x-amz-meta-a", "a")],
            &[("key", "user/k"), ("acl", "private"), ("x-amz-meta-b", "b")],
            &[("key", "user/k"), ("acl", "private"), ("submit", "Go")],
        ] {
            assert_eq!(check_conditions(conditions, form_fields), Err(Code::AccessDenied), "{form_fields:?}");
        }
        assert_eq!(check_conditions(r#"{"bucket": "other"}"#, &[]), Err(Code::AccessDenied));
        assert_eq!(check_conditions("", &[]), Err(Code::AccessDenied), "the bucket also needs a condition");
    }

    #[test]
    fn the_length_of_the_file_is_in_all_ranges() {
        let bucket = r#"{"bucket": "b"}"#;
        assert_eq!(check_conditions(&format!(r#"{bucket}, ["content-length-range", 1, "9"]"#), &[]), Ok(1..=9));
        let two = r#"["content-length-range", 1, 9], ["content-length-range", 3, 99]"#;
        assert_eq!(check_conditions(&format!("{bucket}, {two}"), &[]), Ok(3..=9));
        for bad in
            [r#"["content-length-range", 0]"#, r#"["content-length-range", -1, 0]"#, "{}", "7", r#"["eq", "acl", ""]"#]
        {
            assert_eq!(check_conditions(&format!("{bucket}, {bad}"), &[]), Err(Code::InvalidPolicyDocument), "{bad}");
        }
    }

    #[test]
    fn a_policy_needs_a_future_expiration() {
        let until = |expiration: &str| {
            check_form(&format!(r#"{{"expiration": "{expiration}", "conditions": [{{"bucket": "b"}}]}}"#), &[])
                .map(drop)
        };
        assert_eq!(until("2013-05-24T00:00:00Z"), Ok(()));
        assert_eq!(until("2013-05-23T23:59:59.999Z"), Err(Code::AccessDenied));
        for bad in ["2013-05-25 00:00:00+00:00", "soon", ""] {
            assert_eq!(until(bad), Err(Code::InvalidPolicyDocument), "{bad}");
        }
        for bad in [
            r#"{"conditions": [{"bucket": "b"}]}"#,
            r#"{"expiration": "2013-05-25T00:00:00Z"}"#,
            r#"{"expiration": "2013-05-25T00:00:00Z", "CONDITIONS": []}"#,
            "[]",
            "?",
        ] {
            assert_eq!(check_form(bad, &[]), Err(Code::InvalidPolicyDocument), "{bad}");
        }
    }
}
