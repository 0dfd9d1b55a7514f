//! The policies that confine an access key or an application's user to chosen buckets.

use std::collections::BTreeSet;

use serde_json::{Value, json};

/// The name of the inline policy of an application's user.
pub const APPLICATION_POLICY: &str = "application";

const ARN_PREFIX: &str = "arn:aws:s3:::";

const READ_ACTIONS: &[&str] = &[
    "s3:GetBucketLocation",
    "s3:ListBucket",
    "s3:ListBucketVersions",
    "s3:GetObject",
    "s3:GetObjectAttributes",
    "s3:GetObjectTagging",
    "s3:GetObjectVersion",
];

/// None of these changes a bucket's settings, publishes an object or removes an earlier version.
const WRITE_ACTIONS: &[&str] = &[
    "s3:PutObject",
    "s3:PutObjectTagging",
    "s3:DeleteObject",
    "s3:DeleteObjectTagging",
    "s3:AbortMultipartUpload",
    "s3:ListBucketMultipartUploads",
    "s3:ListMultipartUploadParts",
];

/// Clients such as rclone create the bucket before they upload, and stop if that is denied. It never changes a bucket
/// that exists.
const CREATE_ACTIONS: &[&str] = &["s3:CreateBucket"];

/// Access to the objects of some buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketScope {
    /// Valid bucket names. A wildcard or a variable in a name would widen the policies.
    pub buckets: BTreeSet<String>,
    pub may_write: bool,
}

impl BucketScope {
    /// Returns the policy that restricts one key of a user who may do more.
    pub fn key_policy(&self) -> String {
        policy_document(&[self.allow_statement(&self.actions())]).to_string()
    }

    /// Returns the only policy of an application's own user.
    pub fn user_policy(&self) -> String {
        // By default, users can add keys for themselves, which would outlive the revocation of a leaked one.
        let deny_new_keys = json!({ "Effect": "Deny", "Action": "admin:*ServiceAccount", "Resource": "*" });
        format!("{:#}", policy_document(&[self.allow_statement(&self.actions()), deny_new_keys]))
    }

    /// Recognizes a [key policy](Self::key_policy), including those of releases that did not allow `s3:CreateBucket`.
    pub fn from_key_policy(text: &str) -> Option<Self> {
        let stored: Value = serde_json::from_str(text).ok()?;
        let resources = stored.pointer("/Statement/0/Resource")?.as_array()?;
        let names = resources.iter().filter_map(|arn| arn.as_str()?.strip_prefix(ARN_PREFIX)?.strip_suffix("/*"));
        let scope = Self { buckets: names.map(str::to_owned).collect(), may_write: true };
        let allows_only = |actions: &[&str]| stored == policy_document(&[scope.allow_statement(actions)]);
        let may_write = allows_only(&scope.actions()) || allows_only(&[READ_ACTIONS, WRITE_ACTIONS].concat());
        (may_write || allows_only(READ_ACTIONS)).then_some(Self { may_write, ..scope })
    }

    /// Returns the names of the buckets, separated by commas.
    pub fn bucket_list_text(&self) -> String {
        self.buckets.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
    }

    fn actions(&self) -> Vec<&'static str> {
        if self.may_write { [READ_ACTIONS, WRITE_ACTIONS, CREATE_ACTIONS].concat() } else { READ_ACTIONS.to_vec() }
    }

    fn resources(&self) -> Vec<String> {
        self.buckets.iter().flat_map(|name| [format!("{ARN_PREFIX}{name}"), format!("{ARN_PREFIX}{name}/*")]).collect()
    }

    fn allow_statement(&self, actions: &[&str]) -> Value {
        json!({ "Effect": "Allow", "Action": actions, "Resource": self.resources() })
    }
}

fn policy_document(statements: &[Value]) -> Value {
    json!({ "Version": "2012-10-17", "Statement": statements })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_generated_key_policies_are_recognized() {
        for may_write in [false, true] {
            let scope = BucketScope { buckets: ["logs".to_owned(), "photos".to_owned()].into(), may_write };
            let policy = scope.key_policy();
            assert_eq!(BucketScope::from_key_policy(&policy).as_ref(), Some(&scope));
            assert_eq!(BucketScope::from_key_policy(&policy.replace(",\"s3:CreateBucket\"", "")), Some(scope));
            assert_eq!(BucketScope::from_key_policy(&policy.replace("s3:GetObjectTagging", "s3:*")), None);
        }
    }
}
