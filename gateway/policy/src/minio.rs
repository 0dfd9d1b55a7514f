//! Rewrites the forms that only MinIO accepts in an identity policy. The result is in IAM's grammar, so every API and
//! every release can read what is stored.

use std::borrow::Cow;
use std::collections::HashSet;

use serde_json::{Map, Value};

use super::MAX_POLICY_LEN;
use super::json::PolicyJson;

/// Rewrites the policy of a user, IAM group or access key in place. Anything else that is invalid is left for the
/// parser to report.
///
/// - `Principal` is removed: MinIO ignores it there.
/// - A `Sid` keeps only its letters and digits, and is removed if an earlier statement has that `Sid`.
/// - A statement for `sts:` actions without a resource gets `*`.
/// - `ID` becomes `Id`.
pub fn standardize_policy(policy: &mut Value) {
    let Some(fields) = policy.as_object_mut() else { return };
    if let Some(id) = fields.remove("ID") {
        fields.insert("Id".to_owned(), id);
    }
    let statements = match fields.get_mut("Statement") {
        Some(Value::Array(statements)) => statements.as_mut_slice(),
        Some(statement) => std::slice::from_mut(statement),
        None => return,
    };
    let mut sids = HashSet::new();
    for statement in statements.iter_mut().filter_map(Value::as_object_mut) {
        statement.remove("Principal");
        if let Some(Value::String(sid)) = statement.get_mut("Sid") {
            sid.retain(|char| char.is_ascii_alphanumeric());
            if !sid.is_empty() && !sids.insert(sid.clone()) {
                statement.remove("Sid");
            }
        }
        if is_for_sts(statement) && !statement.contains_key("NotResource") {
            statement.entry("Resource").or_insert_with(|| vec!["*"].into());
        }
    }
}

/// Rewrites the JSON text of a MinIO policy into standard form with [`standardize_policy`]. A policy that needs no change is
/// returned byte for byte.
pub fn standardize_policy_text(document: &[u8]) -> Cow<'_, [u8]> {
    let original = (document.len() <= MAX_POLICY_LEN).then(|| serde_json::from_slice::<Value>(document).ok()).flatten();
    let Some(original) = original else { return document.into() };
    // `Value` keeps only the last of two equal names, which could drop a Deny or a condition. The parser refuses them.
    if serde_json::from_slice::<PolicyJson>(document).is_ok_and(|json| has_repeated_name(&json)) {
        return document.into();
    }
    let mut policy = original.clone();
    standardize_policy(&mut policy);
    if policy == original { document.into() } else { policy.to_string().into_bytes().into() }
}

fn has_repeated_name(json: &PolicyJson) -> bool {
    match json {
        PolicyJson::List(items) => items.iter().any(has_repeated_name),
        PolicyJson::Map(fields) => {
            let mut names = HashSet::new();
            fields.iter().any(|(name, value)| !names.insert(name) || has_repeated_name(value))
        }
        PolicyJson::Null | PolicyJson::Bool(_) | PolicyJson::Number(_) | PolicyJson::Text(_) => false,
    }
}

/// Whether a statement has an `sts:` action, and no action that needs a resource in MinIO.
fn is_for_sts(statement: &Map<String, Value>) -> bool {
    let Some(actions) = statement.get("Action") else { return false };
    let actions = actions.as_array().map_or(std::slice::from_ref(actions), Vec::as_slice);
    let services = || actions.iter().map(|action| Some(action.as_str()?.split_once(':')?.0));
    services().any(|service| service == Some("sts"))
        && services().all(|service| matches!(service, Some("admin" | "kms" | "sts")))
}
