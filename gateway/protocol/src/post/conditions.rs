//! The POST policy of a form: its expiration, and the conditions on its fields and file. Unrelated to IAM policies.
//!
//! Source: API Reference, "Creating a POST Policy".

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::Fields;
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
pub fn check(policy: &str, fields: &Fields, now_ms: u64) -> Result<RangeInclusive<u64>, S3Error> {
    let invalid = |problem: &str| S3Error::with(Code::InvalidPolicyDocument, format!("Invalid Policy: {problem}"));
    let denied =
        |problem: String| Err(S3Error::with(Code::AccessDenied, format!("Invalid according to Policy: {problem}")));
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
    let (mut lengths, mut named) = (0..=u64::MAX, Vec::new());
    for condition in conditions {
        let read = Condition::read(condition).ok_or_else(|| invalid(&format!("Invalid Condition: {condition}.")))?;
        for one in read {
            let holds = match &one {
                Condition::Equal(name, value) => fields.get(name).unwrap_or_default() == value,
                // A comma-separated value is a list of types, each of which must match.
                Condition::Start(name, value) if name == "content-type" => {
                    let mut types = fields.get(name).unwrap_or_default().split(',');
                    types.all(|one| one.trim().starts_with(value.as_str()))
                }
                Condition::Start(name, value) => fields.get(name).unwrap_or_default().starts_with(value),
                Condition::Length(min, max) => {
                    lengths = *lengths.start().max(min)..=*lengths.end().min(max);
                    continue;
                }
            };
            if !holds {
                return denied(format!("Policy Condition failed: {condition}"));
            }
            if let Condition::Equal(name, _) | Condition::Start(name, _) = one {
                named.push(name);
            }
        }
    }
    let has_none = |name: &&str| !is_exempt(name) && !named.iter().any(|named| named == name);
    match fields.iter().map(|(name, _)| name).find(has_none) {
        Some(name) => denied(format!("Extra input fields: {name}")),
        None => Ok(lengths),
    }
}

enum Condition {
    /// The field has this value.
    Equal(String, String),
    /// The field's value has this prefix.
    Start(String, String),
    /// The file's size in bytes is within this inclusive range.
    Length(u64, u64),
}

impl Condition {
    /// Parses one entry of `conditions`: `["eq", "$acl", "private"]`, `["content-length-range", 0, 10]`, or an object
    /// with one or more pairs, such as `{"acl": "private"}`.
    fn read(value: &Value) -> Option<Vec<Self>> {
        if let Value::Object(pairs) = value {
            let pairs = pairs.iter().map(|(name, value)| Some(Self::Equal(name.to_ascii_lowercase(), text(value)?)));
            return pairs.collect::<Option<Vec<_>>>().filter(|pairs| !pairs.is_empty());
        }
        let [operator, first, second] = value.as_array()?.as_slice() else { return None };
        let field = || Some(first.as_str()?.strip_prefix('$')?.to_ascii_lowercase());
        let one = match operator.as_str()?.to_ascii_lowercase().as_str() {
            "eq" => Self::Equal(field()?, text(second)?),
            "starts-with" => Self::Start(field()?, text(second)?),
            "content-length-range" => Self::Length(text(first)?.parse().ok()?, text(second)?.parse().ok()?),
            _ => return None,
        };
        Some(vec![one])
    }
}

fn text(value: &Value) -> Option<String> {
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
    let moment = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(u64::try_from(moment.unix_timestamp()).unwrap_or(0) * 1000 + u64::from(moment.millisecond()))
}

#[cfg(test)]
mod tests {

    use super::*;

    /// 2013-05-24.
    const NOW: u64 = 1_369_353_600_000;

    fn ask(policy: &str, sent: &[(&str, &str)]) -> Result<RangeInclusive<u64>, Code> {
        let sent = sent.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let fields = Fields::new(sent, "b", "").unwrap();
        check(&BASE64.encode(policy), &fields, NOW).map_err(|error| error.code)
    }

    fn with(conditions: &str, sent: &[(&str, &str)]) -> Result<RangeInclusive<u64>, Code> {
        ask(&format!(r#"{{"expiration": "2013-05-25T00:00:00.000Z", "conditions": [{conditions}]}}"#), sent)
    }

    #[test]
    fn every_field_needs_a_condition_that_holds() {
        let conditions =
            r#"{"bucket": "b"}, ["StArTs-WiTh", "$KeY", "user/"], {"AcL": "private"}, ["eq", "$x-amz-meta-a", ""]"#;
        let all = 0..=u64::MAX;
        assert_eq!(with(conditions, &[("key", "user/k"), ("acl", "private")]), Ok(all.clone()));
        let free = [("x-ignore-me", "1"), ("policy", "p"), ("AWSAccessKeyId", "k"), ("signature", "s")];
        assert_eq!(with(conditions, &[&[("key", "user/k"), ("acl", "private")], &free[..]].concat()), Ok(all));
        for sent in [
            &[("key", "other/k"), ("acl", "private")][..],
            &[("key", "user/k"), ("acl", "public-read")],
            &[("key", "user/k")],
            &[("key", "user/k"), ("acl", "private"), ("x-amz-meta-a", "a")],
            &[("key", "user/k"), ("acl", "private"), ("x-amz-meta-b", "b")],
            &[("key", "user/k"), ("acl", "private"), ("submit", "Go")],
        ] {
            assert_eq!(with(conditions, sent), Err(Code::AccessDenied), "{sent:?}");
        }
        assert_eq!(with(r#"{"bucket": "other"}"#, &[]), Err(Code::AccessDenied));
        assert_eq!(with("", &[]), Err(Code::AccessDenied), "the bucket also needs a condition");
    }

    #[test]
    fn the_length_of_the_file_is_in_all_ranges() {
        let bucket = r#"{"bucket": "b"}"#;
        assert_eq!(with(&format!(r#"{bucket}, ["content-length-range", 1, "9"]"#), &[]), Ok(1..=9));
        let two = r#"["content-length-range", 1, 9], ["content-length-range", 3, 99]"#;
        assert_eq!(with(&format!("{bucket}, {two}"), &[]), Ok(3..=9));
        for bad in
            [r#"["content-length-range", 0]"#, r#"["content-length-range", -1, 0]"#, "{}", "7", r#"["eq", "acl", ""]"#]
        {
            assert_eq!(with(&format!("{bucket}, {bad}"), &[]), Err(Code::InvalidPolicyDocument), "{bad}");
        }
    }

    #[test]
    fn a_policy_needs_a_future_expiration() {
        let until = |expiration: &str| {
            ask(&format!(r#"{{"expiration": "{expiration}", "conditions": [{{"bucket": "b"}}]}}"#), &[]).map(drop)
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
            assert_eq!(ask(bad, &[]), Err(Code::InvalidPolicyDocument), "{bad}");
        }
    }
}
