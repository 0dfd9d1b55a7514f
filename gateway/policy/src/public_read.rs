//! Edits the grant in a bucket policy that lets anyone read every object, for the console and for declared state.
//!
//! The grant is recognized by its content, whichever tool wrote it. Wildcard actions and conditional statements are
//! left alone, so a policy without the grant can still be [public](crate::is_public).

use serde_json::{Map, Value, json};

const ACTION: &str = "s3:GetObject";
const STATEMENT_ID: &str = "PublicRead";

/// Returns whether the policy has the grant. `None` stands for no policy.
///
/// # Errors
/// The policy is not a JSON object.
pub fn is_granted(policy: Option<&str>, bucket: &str) -> serde_json::Result<bool> {
    Ok(split(policy)?.1.iter().any(|statement| grants(statement, bucket)))
}

/// Returns the policy with or without the grant, and with every other permission as it was. `None` stands for no
/// policy. A policy that needs no change keeps its text.
///
/// # Errors
/// The policy is not a JSON object.
pub fn set(policy: Option<&str>, bucket: &str, is_wanted: bool) -> serde_json::Result<Option<String>> {
    let (mut document, mut statements) = split(policy)?;
    if statements.iter().any(|statement| grants(statement, bucket)) == is_wanted {
        return Ok(policy.map(str::to_owned));
    }
    if is_wanted {
        let mut new = json!({ "Effect": "Allow", "Principal": "*", "Action": ACTION, "Resource": objects(bucket) });
        if statements.iter().all(|statement| statement["Sid"] != STATEMENT_ID) {
            new["Sid"] = json!(STATEMENT_ID);
        }
        statements.push(new);
    } else {
        statements = statements.into_iter().flat_map(|statement| without_grant(statement, bucket)).collect();
    }
    if statements.is_empty() {
        return Ok(None);
    }
    document.insert("Statement".to_owned(), statements.into());
    Ok(Some(Value::Object(document).to_string()))
}

/// Splits a policy into its other fields and its statements.
fn split(policy: Option<&str>) -> serde_json::Result<(Map<String, Value>, Vec<Value>)> {
    let mut document: Map<String, Value> = serde_json::from_str(policy.unwrap_or(r#"{"Version": "2012-10-17"}"#))?;
    let statements = document.remove("Statement").map(|found| list(&found).to_vec()).unwrap_or_default();
    Ok((document, statements))
}

/// Keeps every other pair of action and resource. A statement that has both other actions and other resources becomes
/// two.
fn without_grant(mut statement: Value, bucket: &str) -> Vec<Value> {
    if !grants(&statement, bucket) {
        return vec![statement];
    }
    let (reads, actions): (Vec<_>, Vec<_>) = list(&statement["Action"]).iter().cloned().partition(is_read);
    // The action does not apply to the bucket itself, so a statement with only that resource would be invalid.
    let removed = [json!(objects(bucket)), json!(format!("arn:aws:s3:::{bucket}"))];
    let mut resources = list(&statement["Resource"]).to_vec();
    resources.retain(|resource| !removed.contains(resource));
    let mut kept = Vec::new();
    let Some(fields) = statement.as_object_mut() else { return kept };
    if !actions.is_empty() {
        fields.insert("Action".to_owned(), actions.into());
        kept.push(fields.clone().into());
        // Statement IDs must be unique.
        fields.remove("Sid");
    }
    if !resources.is_empty() {
        fields.insert("Action".to_owned(), reads.into());
        fields.insert("Resource".to_owned(), resources.into());
        kept.push(statement);
    }
    kept
}

/// Whether a statement names [`ACTION`] and allows it on all objects to everyone, without conditions.
fn grants(statement: &Value, bucket: &str) -> bool {
    let is_everyone = |principal: &Value| matches!(list(principal), [only] if *only == "*");
    statement["Effect"] == "Allow"
        && (is_everyone(&statement["Principal"]) || is_everyone(&statement["Principal"]["AWS"]))
        && list(&statement["Action"]).iter().any(is_read)
        && list(&statement["Resource"]).contains(&json!(objects(bucket)))
        && statement["Condition"].as_object().is_none_or(Map::is_empty)
}

/// Returns the items of a policy element, which is either an array or a single value.
fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn is_read(action: &Value) -> bool {
    action.as_str().is_some_and(|action| action.eq_ignore_ascii_case(ACTION))
}

fn objects(bucket: &str) -> String {
    format!("arn:aws:s3:::{bucket}/*")
}
