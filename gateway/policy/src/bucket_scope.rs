//! The policies that confine an access key or an application's user to chosen buckets, or to a folder in them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

/// The name of the inline policy of an application's user.
pub const APPLICATION_POLICY: &str = "application";

const ARN_PREFIX: &str = "arn:aws:s3:::";
const MAX_FOLDER_LEN: usize = 256;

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

/// The aws CLI copies an object's annotations with it. Keys of release 0.4 lack these actions.
const READ_ANNOTATION_ACTIONS: &[&str] = &["s3:GetObjectAnnotation", "s3:ListObjectAnnotations"];
const WRITE_ANNOTATION_ACTIONS: &[&str] = &["s3:PutObjectAnnotation", "s3:DeleteObjectAnnotation"];

/// The actions that reveal keys outside a folder, unless their prefix is limited.
const LISTING_ACTIONS: &[&str] = &["s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads"];

/// A key prefix that ends with `/`, and has no character that a policy would interpret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScopeFolder(String);

impl ScopeFolder {
    /// Parses a folder's path, with or without the slashes at its ends.
    ///
    /// # Errors
    /// The rule that the text breaks.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let path = text.trim_matches('/');
        if path.is_empty() || path.len() > MAX_FOLDER_LEN {
            return Err("a folder must have 1 to 256 bytes");
        }
        if path.contains(['*', '?', '$']) || path.contains(char::is_control) {
            return Err("a folder cannot contain *, ?, $ or control characters; write a policy for such a name");
        }
        if path.contains("://") || path.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err("a folder is a path within the bucket, such as uploads/2026, without s3://, . or ..");
        }
        Ok(Self(format!("{path}/")))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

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
        self.key_policy_within(None)
    }

    /// Like [`Self::key_policy`], but only for the objects in `folder`, if there is one.
    pub fn key_policy_within(&self, folder: Option<&ScopeFolder>) -> String {
        policy_document(&self.allow_statements(folder)).to_string()
    }

    /// Returns the only policy of an application's own user.
    pub fn user_policy(&self) -> String {
        self.user_policy_within(None)
    }

    /// Like [`Self::user_policy`], but only for the objects in `folder`, if there is one.
    pub fn user_policy_within(&self, folder: Option<&ScopeFolder>) -> String {
        let mut statements = self.allow_statements(folder);
        // By default, users can add keys for themselves, which would outlive the revocation of a leaked one.
        statements.push(json!({ "Effect": "Deny", "Action": "admin:*ServiceAccount", "Resource": "*" }));
        format!("{:#}", policy_document(&statements))
    }

    /// Recognizes a [key policy](Self::key_policy), including those of releases that allowed fewer actions.
    pub fn from_key_policy(text: &str) -> Option<Self> {
        let stored: Value = serde_json::from_str(text).ok()?;
        let resources = stored.pointer("/Statement/0/Resource")?.as_array()?;
        let names = resources.iter().filter_map(|arn| arn.as_str()?.strip_prefix(ARN_PREFIX)?.strip_suffix("/*"));
        let scope = Self { buckets: names.map(str::to_owned).collect(), may_write: true };
        let allows_only = |actions: &[&str]| stored == policy_document(&[scope.allow_statement(actions)]);
        let may_write = allows_only(&scope.actions())
            || allows_only(&[READ_ACTIONS, WRITE_ACTIONS, CREATE_ACTIONS].concat())
            || allows_only(&[READ_ACTIONS, WRITE_ACTIONS].concat());
        let may_read = allows_only(&[READ_ACTIONS, READ_ANNOTATION_ACTIONS].concat()) || allows_only(READ_ACTIONS);
        (may_write || may_read).then_some(Self { may_write, ..scope })
    }

    /// Returns the names of the buckets, separated by commas.
    pub fn bucket_list_text(&self) -> String {
        self.buckets.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
    }

    fn actions(&self) -> Vec<&'static str> {
        match self.may_write {
            true => [READ_ACTIONS, WRITE_ACTIONS, CREATE_ACTIONS, READ_ANNOTATION_ACTIONS, WRITE_ANNOTATION_ACTIONS]
                .concat(),
            false => [READ_ACTIONS, READ_ANNOTATION_ACTIONS].concat(),
        }
    }

    fn allow_statements(&self, folder: Option<&ScopeFolder>) -> Vec<Value> {
        let Some(ScopeFolder(folder)) = folder else { return vec![self.allow_statement(&self.actions())] };
        let (listings, others): (Vec<_>, Vec<_>) =
            self.actions().into_iter().partition(|action| LISTING_ACTIONS.contains(action));
        let buckets: Vec<_> = self.buckets.iter().map(|name| format!("{ARN_PREFIX}{name}")).collect();
        let resources: Vec<_> = buckets.iter().flat_map(|arn| [arn.clone(), format!("{arn}/{folder}*")]).collect();
        let in_folder = json!({ "StringLike": { "s3:prefix": format!("{folder}*") } });
        vec![
            json!({ "Effect": "Allow", "Action": others, "Resource": resources }),
            json!({ "Effect": "Allow", "Action": listings, "Resource": buckets, "Condition": in_folder }),
        ]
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
            let mut older = policy.clone();
            for added in [[READ_ANNOTATION_ACTIONS, WRITE_ANNOTATION_ACTIONS].concat(), CREATE_ACTIONS.to_vec()] {
                older = added.iter().fold(older, |older, action| older.replace(&format!(",\"{action}\""), ""));
                assert_eq!(BucketScope::from_key_policy(&older).as_ref(), Some(&scope));
            }
            let folder = ScopeFolder::parse("/a").unwrap();
            assert_eq!(BucketScope::from_key_policy(&scope.key_policy_within(Some(&folder))), None);
            assert_eq!(BucketScope::from_key_policy(&policy.replace("s3:GetObjectTagging", "s3:*")), None);
        }
    }

    #[test]
    fn a_url_or_a_relative_path_is_no_folder() {
        for text in ["s3://docs/inbox", "./inbox", "a/../b"] {
            assert!(ScopeFolder::parse(text).is_err(), "{text}");
        }
    }
}
