//! Validates a bucket policy, and adds or removes the one statement that `public_read` stands for.

use anyhow::{Context, Result};
use cairn_gateway_core::gate::is_key;
use cairn_gateway_core::identity::ACCOUNT;
use cairn_gateway_policy::{Fault, Kind, Policy, Principal, is_public};
use serde_json::{Value, json};

const STATEMENT_ID: &str = "PublicRead";

/// Makes the checks of PutBucketPolicy.
pub(super) fn validate(text: &str, bucket: &str) -> Result<Policy, Fault> {
    let policy = Policy::parse(text.as_bytes(), Kind::Bucket)?;
    policy.check_bucket(bucket)?;
    policy.check_principals(ACCOUNT)?;
    policy.check_keys(is_key)?;
    Ok(policy)
}

/// Returns whether a public statement may let anonymous callers read at least some objects.
pub(super) fn allows_public_reads(text: &str) -> bool {
    let policy = Policy::parse(text.as_bytes(), Kind::Bucket);
    policy.is_ok_and(|policy| is_public(&policy) && policy.could_allow(&Principal::Anonymous, "s3:GetObject"))
}

/// Returns whether Block Public Access counts the policy as public.
pub(super) fn is_public_policy(text: &str) -> bool {
    Policy::parse(text.as_bytes(), Kind::Bucket).is_ok_and(|policy| is_public(&policy))
}

/// Returns whether two JSON documents are equal but for white space and the order of fields.
pub(super) fn is_same_json(left: &str, right: &str) -> bool {
    let parse = |text: &str| serde_json::from_str::<Value>(text).ok();
    left == right || parse(left).is_some_and(|left| Some(left) == parse(right))
}

/// Returns the policy with or without the public-read statement; `None` stands for no policy. Other statements are
/// kept, and a policy that needs no change keeps its text.
pub(super) fn with_public_read(text: Option<&str>, bucket: &str, is_wanted: bool) -> Result<Option<String>> {
    let mut policy = match text {
        Some(text) => serde_json::from_str(text).context("the bucket's policy is not a JSON object")?,
        None => serde_json::Map::from_iter([("Version".to_owned(), json!("2012-10-17"))]),
    };
    let mut statements = match policy.remove("Statement") {
        Some(Value::Array(statements)) => statements,
        one => one.into_iter().collect(),
    };
    if statements.iter().any(|statement| is_public_read(statement, bucket)) == is_wanted {
        return Ok(text.map(str::to_owned));
    }
    if is_wanted {
        let mut new =
            json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": objects(bucket) });
        if statements.iter().all(|statement| statement["Sid"] != STATEMENT_ID) {
            new["Sid"] = json!(STATEMENT_ID);
        }
        statements.push(new);
    } else {
        statements.retain(|statement| !is_public_read(statement, bucket));
    }
    if statements.is_empty() {
        return Ok(None);
    }
    policy.insert("Statement".to_owned(), statements.into());
    Ok(Some(Value::Object(policy).to_string()))
}

/// Returns whether a statement lets everyone read every object and does nothing else, whichever tool wrote it.
fn is_public_read(statement: &Value, bucket: &str) -> bool {
    let is = |value: &Value, text: &str| *value == json!(text) || *value == json!([text]);
    let principal = &statement["Principal"];
    statement["Effect"] == "Allow"
        && statement.get("Condition").is_none()
        && (is(principal, "*") || is(&principal["AWS"], "*"))
        && is(&statement["Action"], "s3:GetObject")
        && is(&statement["Resource"], &objects(bucket))
}

fn objects(bucket: &str) -> String {
    format!("arn:aws:s3:::{bucket}/*")
}
