//! Translates MinIO policies to AWS semantics, which Cairn follows. Copied verbatim, some would deny less in Cairn.
//!
//! A Deny, and the `NotAction` or `NotResource` of an Allow, are extended to the versions and buckets that they cover
//! in MinIO. An Allow is extended to buckets, but not to versions: few applications name one, and the operator
//! should decide who may delete them permanently. `cairn import s3` does not translate.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use cairn_gateway_policy::{PolicyKind, minio};
use globset::{Glob, GlobSet};
use serde_json::{Value, json};

/// Actions that, in MinIO, also cover requests that name a version. AWS has a separate `ObjectVersion` action for each.
const VERSIONED_ACTIONS: &[&str] = &[
    "s3:DeleteObject",
    "s3:DeleteObjectTagging",
    "s3:GetObject",
    "s3:GetObjectAttributes",
    "s3:GetObjectTagging",
    "s3:PutObjectTagging",
];

/// The actions on a bucket that MinIO implements. A wildcard must not gain others, such as those on ACLs and history.
const BUCKET_ACTIONS: &[&str] = &[
    "s3:CreateBucket",
    "s3:DeleteBucket",
    "s3:DeleteBucketPolicy",
    "s3:GetBucketLocation",
    "s3:GetBucketNotification",
    "s3:GetBucketObjectLockConfiguration",
    "s3:GetBucketPolicy",
    "s3:GetBucketPolicyStatus",
    "s3:GetBucketTagging",
    "s3:GetBucketVersioning",
    "s3:GetEncryptionConfiguration",
    "s3:GetLifecycleConfiguration",
    "s3:GetReplicationConfiguration",
    "s3:ListBucket",
    "s3:ListBucketMultipartUploads",
    "s3:ListBucketVersions",
    "s3:ListenBucketNotification",
    "s3:PutBucketNotification",
    "s3:PutBucketObjectLockConfiguration",
    "s3:PutBucketPolicy",
    "s3:PutBucketTagging",
    "s3:PutBucketVersioning",
    "s3:PutEncryptionConfiguration",
    "s3:PutLifecycleConfiguration",
    "s3:PutReplicationConfiguration",
];

const FIX_IN_MINIO_ADVICE: &str = "in MinIO, and import with --overwrite";

/// Translates a policy in the form that MinIO returns, where statements, actions and resources are always arrays.
///
/// # Errors
/// One condition operator has both `aws:userid` and `aws:username`, which become the same condition key.
pub fn translate_minio_policy(policy: &Value, kind: PolicyKind) -> Result<Value> {
    // In MinIO, a user's ID is its name.
    let mut policy: Value = serde_json::from_str(&policy.to_string().replace("${aws:userid}", "${aws:username}"))?;
    if let Some(fields) = policy.as_object_mut()
        && let Some(id) = fields.remove("ID")
    {
        fields.insert("Id".to_owned(), id);
    }
    if kind != PolicyKind::Bucket {
        minio::standardize_policy(&mut policy);
    }
    for statement in policy.get_mut("Statement").and_then(Value::as_array_mut).into_iter().flatten() {
        // Extend only the lists that restrict access.
        let (actions, resources) =
            if statement["Effect"] == "Deny" { ("Action", "Resource") } else { ("NotAction", "NotResource") };
        // In MinIO, `s3:GetObjectVersion` also covers the current version, but a pattern that matches it does not.
        append_implied(statement.get_mut(actions), |action| {
            (action == "s3:GetObjectVersion").then(|| "s3:GetObject".to_owned())
        });
        append_implied(statement.get_mut(actions), implied_version_actions);
        if kind != PolicyKind::Bucket {
            append_implied(statement.get_mut(resources), implied_bucket_resource);
        }
        let operators = statement.get_mut("Condition").and_then(Value::as_object_mut).into_iter().flatten();
        for keys in operators.filter_map(|(_, keys)| keys.as_object_mut()) {
            if let Some(values) = keys.remove("aws:userid") {
                let other = keys.insert("aws:username".to_owned(), values);
                ensure!(other.is_none(), "a condition has both aws:userid and aws:username");
            }
        }
    }
    Ok(policy)
}

/// Adds to an identity or session policy the bucket actions that an Allow on `BUCKET/*` gives in MinIO.
pub fn with_bucket_statements(policy: &Value) -> Value {
    let mut policy = policy.clone();
    if let Some(statements) = policy.get_mut("Statement").and_then(Value::as_array_mut) {
        let added: Vec<_> = statements.iter().filter_map(implied_bucket_statement).collect();
        statements.extend(added);
    }
    policy
}

fn implied_bucket_statement(statement: &Value) -> Option<Value> {
    let is_named = |action: &&str| match statement.get("NotAction") {
        Some(_) => !element_matches(statement, "NotAction", action),
        None => element_matches(statement, "Action", action),
    };
    let actions: Vec<_> = BUCKET_ACTIONS.iter().copied().filter(is_named).collect();
    let buckets = element_strings(statement, "Resource").filter_map(implied_bucket_resource);
    let buckets: BTreeSet<_> = buckets.filter(|bucket| !element_matches(statement, "Resource", bucket)).collect();
    if statement["Effect"] != "Allow" || actions.is_empty() || buckets.is_empty() {
        return None;
    }
    let mut added = json!({ "Effect": "Allow", "Action": actions, "Resource": buckets });
    if let Some(condition) = statement.get("Condition") {
        added["Condition"] = condition.clone();
    }
    Some(added)
}

/// Describes the rights that an identity policy gives in MinIO but not after its import, and how to restore each. The
/// change belongs in MinIO, because `--overwrite` replaces the policy in the target.
pub fn describe_lost_rights(policy: &Value) -> BTreeSet<String> {
    let policy = with_bucket_statements(policy);
    let statements = policy["Statement"].as_array().into_iter().flatten();
    let allows: Vec<_> = statements.filter(|statement| statement["Effect"] == "Allow").collect();
    let is_allowed = |action: &str, resource: &str| {
        allows.iter().any(|statement| {
            element_matches(statement, "Action", action) && element_matches(statement, "Resource", resource)
        })
    };
    let mut lost = BTreeSet::new();
    for statement in &allows {
        for resource in element_strings(statement, "Resource") {
            if !resource.contains('/')
                && element_matches(statement, "Action", "s3:ListBucket")
                && !is_allowed("s3:ListBucketVersions", resource)
            {
                lost.insert(format!(
                    "listing versions, which MinIO allows without s3:ListBucketVersions (add that action {FIX_IN_MINIO_ADVICE})"
                ));
            }
            for action in element_strings(statement, "Action").flat_map(implied_version_actions) {
                if resource.contains(['/', '*']) && !is_allowed(&action, resource) {
                    lost.insert(format!(
                        "access by version ID, which MinIO allows without {action} (add that action {FIX_IN_MINIO_ADVICE})"
                    ));
                }
            }
        }
    }
    lost
}

fn element_strings<'a>(statement: &'a Value, element: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    statement[element].as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Whether a pattern of a statement's element matches `name`. Variables are compared as text.
fn element_matches(statement: &Value, element: &str, name: &str) -> bool {
    element_strings(statement, element).any(|pattern| {
        let glob = Glob::new(&pattern.replace('{', "[{]").replace('}', "[}]"));
        pattern == name || glob.is_ok_and(|glob| glob.compile_matcher().is_match(name))
    })
}

/// Appends to a JSON array the items that `implied` returns for its existing items, skipping duplicates.
fn append_implied<I: IntoIterator<Item = String>>(list: Option<&mut Value>, implied: impl Fn(&str) -> I) {
    let Some(Value::Array(list)) = list else { return };
    let more: Vec<_> = list.iter().filter_map(Value::as_str).flat_map(implied).map(Value::from).collect();
    for item in more {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

/// Returns the `ObjectVersion` actions that an action pattern covers in MinIO but not in AWS. Returns none for a
/// pattern that is not a valid glob, which Cairn rejects anyway.
fn implied_version_actions(pattern: &str) -> Vec<String> {
    let Ok(glob) = Glob::new(pattern).and_then(|glob| GlobSet::builder().add(glob).build()) else {
        return Vec::new();
    };
    let covered = VERSIONED_ACTIONS.iter().filter(|action| glob.is_match(action));
    covered.map(|action| action.replace("Object", "ObjectVersion")).filter(|action| !glob.is_match(action)).collect()
}

/// Returns `BUCKET` if the resource is `BUCKET/*`. In MinIO such a resource also covers the bucket itself, because a
/// user's request for a bucket is matched as `BUCKET/`.
fn implied_bucket_resource(resource: &str) -> Option<String> {
    let (bucket, key) = resource.split_once('/')?;
    key.bytes().all(|byte| byte == b'*').then(|| bucket.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Translates a statement with one list, checks that it gains no other field, and returns the list.
    fn translate_list(effect: &str, field: &str, items: &[&str], kind: PolicyKind) -> Value {
        let policy =
            translate_minio_policy(&json!({ "Statement": [{ "Effect": effect, field: items }] }), kind).unwrap();
        assert_eq!(policy["Statement"][0].as_object().unwrap().len(), 2);
        policy["Statement"][0][field].clone()
    }

    #[test]
    fn only_actions_that_are_withheld_grow() {
        for (original, added) in [
            (vec!["s3:DeleteObject"], vec!["s3:DeleteObjectVersion"]),
            (vec!["s3:*Object"], vec!["s3:DeleteObjectVersion", "s3:GetObjectVersion"]),
            (vec!["s3:GetObjectT*"], vec!["s3:GetObjectVersionTagging"]),
            (vec!["s3:GetObjectVersion"], vec!["s3:GetObject"]),
            (vec!["s3:GetObject", "s3:GetObjectVersion"], vec![]),
            (vec!["s3:Get*", "s3:PutObject"], vec![]),
        ] {
            let extended = [original.clone(), added].concat();
            for kind in [PolicyKind::Identity, PolicyKind::Session, PolicyKind::Bucket] {
                assert_eq!(translate_list("Allow", "NotAction", &original, kind), json!(extended));
                assert_eq!(translate_list("Deny", "Action", &original, kind), json!(extended));
                assert_eq!(translate_list("Deny", "NotAction", &original, kind), json!(original));
                assert_eq!(translate_list("Allow", "Action", &original, kind), json!(original));
            }
        }
    }

    #[test]
    fn an_allow_gains_only_minios_actions_on_its_bucket_under_the_same_condition() {
        for (action, resource, added) in [
            ("s3:*", "a/*", Some((BUCKET_ACTIONS, "a"))),
            ("s3:ListBucket", "*-logs/*", Some((&["s3:ListBucket"][..], "*-logs"))),
            ("s3:PutObject", "a/*", None),
            ("s3:*", "a/x/*", None),
        ] {
            let allow = |actions: &[&str], on: &str| json!({ "Effect": "Allow", "Action": actions, "Resource": [on], "Condition": 1 });
            let expected = added.map(|(actions, bucket)| allow(actions, bucket));
            assert_eq!(implied_bucket_statement(&allow(&[action], resource)), expected);
        }
    }

    #[test]
    fn only_resources_that_are_withheld_gain_their_bucket() {
        let original = ["arn:aws:s3:::a/*", "arn:aws:s3:::b/x/*", "arn:aws:s3:::c"];
        let extended = [original[0], original[1], original[2], "arn:aws:s3:::a"];
        for kind in [PolicyKind::Identity, PolicyKind::Session] {
            assert_eq!(translate_list("Allow", "NotResource", &original, kind), json!(extended));
            assert_eq!(translate_list("Deny", "Resource", &original, kind), json!(extended));
            assert_eq!(translate_list("Deny", "NotResource", &original, kind), json!(original));
            assert_eq!(translate_list("Allow", "Resource", &original, kind), json!(original));
        }
        assert_eq!(translate_list("Allow", "NotResource", &original, PolicyKind::Bucket), json!(original));
    }
}
