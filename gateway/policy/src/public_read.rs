//! Edits the grant in a bucket policy that lets anyone read every object, for the console and for declared state.
//!
//! The grant is recognized by its content, whichever tool wrote it. Wildcard actions and conditional statements are
//! left alone, so a policy without the grant can still be [public](crate::is_public).

use serde_json::{Map, Value, json};

const GET_OBJECT: &str = "s3:GetObject";
const STATEMENT_ID: &str = "PublicRead";

/// Returns whether the policy has the grant. `None` stands for no policy.
///
/// # Errors
/// The policy is not a JSON object.
pub fn has_public_read(policy: Option<&str>, bucket: &str) -> serde_json::Result<bool> {
    Ok(split_statements(policy)?.1.iter().any(|statement| grants_public_read(statement, bucket)))
}

/// Returns the policy with or without the grant, and with every other permission as it was. `None` stands for no
/// policy. A policy that needs no change keeps its text.
///
/// # Errors
/// The policy is not a JSON object.
pub fn policy_with_public_read_set(
    policy: Option<&str>,
    bucket: &str,
    is_enabled: bool,
) -> serde_json::Result<Option<String>> {
    let (mut document, mut statements) = split_statements(policy)?;
    if statements.iter().any(|statement| grants_public_read(statement, bucket)) == is_enabled {
        return Ok(policy.map(str::to_owned));
    }
    if is_enabled {
        let mut public_read =
            json!({ "Effect": "Allow", "Principal": "*", "Action": GET_OBJECT, "Resource": all_objects_arn(bucket) });
        if statements.iter().all(|statement| statement["Sid"] != STATEMENT_ID) {
            public_read["Sid"] = json!(STATEMENT_ID);
        }
        statements.push(public_read);
    } else {
        statements =
            statements.into_iter().flat_map(|statement| statements_without_public_read(statement, bucket)).collect();
    }
    if statements.is_empty() {
        return Ok(None);
    }
    document.insert("Statement".to_owned(), statements.into());
    Ok(Some(Value::Object(document).to_string()))
}

/// Splits a policy into its other fields and its statements.
fn split_statements(policy: Option<&str>) -> serde_json::Result<(Map<String, Value>, Vec<Value>)> {
    let mut document: Map<String, Value> = serde_json::from_str(policy.unwrap_or(r#"{"Version": "2012-10-17"}"#))?;
    let statements = document.remove("Statement").map(|element| element_items(&element).to_vec()).unwrap_or_default();
    Ok((document, statements))
}

/// Keeps every other pair of action and resource. A statement that has both other actions and other resources becomes
/// two.
fn statements_without_public_read(mut statement: Value, bucket: &str) -> Vec<Value> {
    if !grants_public_read(&statement, bucket) {
        return vec![statement];
    }
    let (read_actions, actions): (Vec<_>, Vec<_>) =
        element_items(&statement["Action"]).iter().cloned().partition(is_get_object);
    // The action does not apply to the bucket itself, so a statement with only that resource would be invalid.
    let removed = [json!(all_objects_arn(bucket)), json!(format!("arn:aws:s3:::{bucket}"))];
    let mut resources = element_items(&statement["Resource"]).to_vec();
    resources.retain(|resource| !removed.contains(resource));
    let mut remaining = Vec::new();
    let Some(fields) = statement.as_object_mut() else { return remaining };
    if !actions.is_empty() {
        fields.insert("Action".to_owned(), actions.into());
        remaining.push(fields.clone().into());
        // Statement IDs must be unique.
        fields.remove("Sid");
    }
    if !resources.is_empty() {
        fields.insert("Action".to_owned(), read_actions.into());
        fields.insert("Resource".to_owned(), resources.into());
        remaining.push(statement);
    }
    remaining
}

/// Whether a statement names [`GET_OBJECT`] and allows it on all objects to everyone, without conditions.
fn grants_public_read(statement: &Value, bucket: &str) -> bool {
    let is_everyone = |principal: &Value| matches!(element_items(principal), [only] if *only == "*");
    statement["Effect"] == "Allow"
        && (is_everyone(&statement["Principal"]) || is_everyone(&statement["Principal"]["AWS"]))
        && element_items(&statement["Action"]).iter().any(is_get_object)
        && element_items(&statement["Resource"]).contains(&json!(all_objects_arn(bucket)))
        && statement["Condition"].as_object().is_none_or(Map::is_empty)
}

/// Returns the items of a policy element, which is either an array or a single value.
fn element_items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn is_get_object(action: &Value) -> bool {
    action.as_str().is_some_and(|action| action.eq_ignore_ascii_case(GET_OBJECT))
}

fn all_objects_arn(bucket: &str) -> String {
    format!("arn:aws:s3:::{bucket}/*")
}
