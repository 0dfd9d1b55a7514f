//! Finds the names in a request that may be secret keys, pasted in the place of an access key or another name, so that
//! the audit log and the trace can mask them. Does no I/O.
//!
//! Names are not compared with the real secrets. Users can choose their secrets, so they could hide any name that way,
//! and a mask would confirm a guessed secret to a reader of the log.

use std::collections::BTreeMap;

use cairn_gateway_protocol::error::Code;

use super::AuditSubject;

/// The length of the shortest secret that a user can have, in bytes.
const MIN_SECRET_LEN: usize = 8;

/// The length, in bytes, from which a name without punctuation is taken for a generated secret.
const MIN_GENERATED_LEN: usize = 32;

/// The admin routes that continue with an access key.
const KEY_ROUTES: [&str; 3] = ["admin/v1/keys/", "admin/v1/site/keys/", "admin/v1/site/secrets/"];

/// The admin routes that continue with the name of a user.
const USER_ROUTES: [&str; 4] =
    ["admin/v1/users/", "admin/v1/user-quota/", "admin/v1/applications/", "admin/v1/site/users/"];

/// The admin routes that continue with the name of a group or policy.
const OTHER_IDENTITY_ROUTES: [&str; 3] = ["admin/v1/groups/", "admin/v1/policies/", "admin/v1/site/groups/"];

/// The last segments of routes that act on a user or an access key.
const ACTION_SUFFIXES: [&str; 5] = ["/disable", "/enable", "/keys", "/secret", "/verify"];

/// The names that a request has recorded, and its result.
pub(super) struct RecordedNames<'a> {
    pub bucket: &'a str,
    pub key: &'a str,
    /// By [`AuditSubject::field_name`].
    pub subjects: &'a BTreeMap<&'static str, String>,
    /// An access key that is known to exist, or empty.
    pub existing_key: &'a str,
    pub has_succeeded: bool,
    /// The error code, or empty.
    pub error: &'a str,
}

impl RecordedNames<'_> {
    /// Returns the texts that must not be logged, longest first.
    pub fn suspected_secrets(&self) -> Vec<String> {
        let path = if self.bucket == "_cairn" { self.key } else { "" };
        let subjects = |subject: AuditSubject| self.subjects.get(subject.field_name()).map(String::as_str);
        // Only an access key that exists or is being created becomes a subject.
        let is_unknown = |key: &&str| *key != self.existing_key && Some(*key) != subjects(AuditSubject::AccessKey);
        let unknown_key = access_key_in_path(path).filter(is_unknown);
        let mut suspects = Vec::from_iter(unknown_key);
        if !self.has_succeeded {
            suspects.extend(signature_in_key(self.key));
            let user_path = name_after_route(&USER_ROUTES, path);
            if [Code::NoSuchUser, Code::XMinioAdminNoSuchUser].iter().any(|code| code.as_str() == self.error) {
                suspects.extend(user_path.and_then(|rest| rest.split('/').next()));
                suspects.extend(subjects(AuditSubject::User));
            } else if self.error == Code::MethodNotAllowed.as_str() {
                // A secret with a slash matches no route.
                suspects.extend(user_path);
            }
            // The member is not looked up if the group is missing, or if a slash in it matches no route.
            if [Code::NoSuchUser, Code::NoSuchEntity, Code::MethodNotAllowed]
                .iter()
                .any(|code| code.as_str() == self.error)
            {
                suspects.extend(group_member_in_path(path));
            }
            let in_path = user_path.or_else(|| name_after_route(&OTHER_IDENTITY_ROUTES, path));
            let in_path = in_path.into_iter().flat_map(|names| names.split('/').chain([names]));
            let identities = [AuditSubject::User, AuditSubject::Group, AuditSubject::Role, AuditSubject::Policy];
            let identities = identities.into_iter().filter_map(subjects).flat_map(|names| names.split(','));
            // Bucket names and the ids of disks and nodes have no capital letters.
            let has_capital = |name: &&str| name.bytes().any(|byte| byte.is_ascii_uppercase());
            let others = path.split('/').chain([self.bucket]).filter(has_capital);
            suspects.extend(in_path.chain(identities).chain(others).filter(|name| looks_generated(name)));
        }
        suspects.retain(|name| name.len() >= MIN_SECRET_LEN);
        suspects.sort_by_key(|name| std::cmp::Reverse(name.len()));
        suspects.into_iter().map(str::to_owned).collect()
    }
}

/// Returns the text in the place of the access key, if `path`, which is below `/_cairn/`, is a route that takes one.
pub fn access_key_in_path(path: &str) -> Option<&str> {
    name_after_route(&KEY_ROUTES, path)
}

/// Returns the signature of a presigned URL whose query has become part of the object key, because its `?` was encoded.
fn signature_in_key(key: &str) -> Option<&str> {
    key.split_once('?')?.1.split_once("Signature=")?.1.split('&').next()
}

fn group_member_in_path(path: &str) -> Option<&str> {
    Some(path.strip_prefix("admin/v1/groups/")?.split_once("/members/")?.1)
}

/// Returns all that follows one of `routes`, up to a final verb. A secret may contain slashes.
fn name_after_route<'p>(routes: &[&str], path: &'p str) -> Option<&'p str> {
    let rest = routes.iter().find_map(|route| path.strip_prefix(route))?;
    Some(ACTION_SUFFIXES.iter().find_map(|verb| rest.strip_suffix(verb)).unwrap_or(rest))
}

/// Whether a name is long, and consists of the characters of base64 or hexadecimal text.
fn looks_generated(name: &str) -> bool {
    let is_route = ["/policies/", "/inline/", "/members/"].iter().any(|part| name.contains(part));
    name.len() >= MIN_GENERATED_LEN
        && !is_route
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
}

/// Replaces each of `secrets` in `text` with `*`.
pub(super) fn mask_secrets(text: &str, secrets: &[String]) -> String {
    secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "*"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GENERATED_SECRET: &str = "thBEcDbqgPMTpAVYjCsG059CjYfdH60voEXAMPLE";

    /// Returns the path as it is logged, if `AKIAEXISTING` is the request's only subject.
    fn logged_path(bucket: &str, key: &str, error: &str) -> String {
        let subjects = &BTreeMap::from([(AuditSubject::AccessKey.field_name(), "AKIAEXISTING".to_owned())]);
        let names = RecordedNames { bucket, key, subjects, existing_key: "", has_succeeded: error.is_empty(), error };
        mask_secrets(&format!("{bucket}/{key}"), &names.suspected_secrets())
    }

    #[test]
    fn names_that_may_be_secrets_are_masked() {
        for (path, error, expected) in [
            ("keys/chosen/secret!/disable", "AccessDenied", "keys/*/disable"),
            ("keys/chosen-secret/verify", "", "keys/*/verify"),
            ("site/secrets/chosen-secret", "NoSuchEntity", "site/secrets/*"),
            ("users/chosen-secret/policies/readonly", "NoSuchUser", "users/*/policies/readonly"),
            ("users/chosen/phrase", "MethodNotAllowed", "users/*"),
            (&format!("quota/{GENERATED_SECRET}"), "NoSuchBucket", "quota/*"),
            ("users/chosen-secret/keys", "NoSuchUser", "users/*/keys"),
            (&format!("users/{GENERATED_SECRET}/disable"), "AccessDenied", "users/*/disable"),
            (&format!("groups/staff/members/{GENERATED_SECRET}"), "NoSuchEntity", "groups/staff/members/*"),
            ("groups/staff/members/chosen/phrase", "MethodNotAllowed", "groups/staff/members/*"),
            ("groups/none/members/chosen-secret", "NoSuchEntity", "groups/none/members/*"),
        ] {
            assert_eq!(
                logged_path("_cairn", &format!("admin/v1/{path}"), error),
                format!("_cairn/admin/v1/{expected}")
            );
        }
        assert_eq!(logged_path(GENERATED_SECRET, "key", "InvalidBucketName"), "*/key");
    }

    #[test]
    fn other_names_are_kept() {
        for (bucket, key, error) in [
            ("_cairn", "admin/v1/keys/AKIAEXISTING/disable", "AccessDenied"),
            ("_cairn", "admin/v1/keys/rotate", "AccessDenied"),
            ("_cairn", "admin/v1/users/alexandra/policies/AmazonS3ReadOnlyAccess", "AccessDenied"),
            ("_cairn", &format!("admin/v1/policies/{GENERATED_SECRET}"), ""),
            ("photos", "admin/v1/keys/holiday.jpg", "NoSuchKey"),
            ("photos", GENERATED_SECRET, "AccessDenied"),
        ] {
            assert_eq!(logged_path(bucket, key, error), format!("{bucket}/{key}"));
        }
    }
}
