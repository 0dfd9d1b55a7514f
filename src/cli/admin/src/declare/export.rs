//! Writes the current state as a file that `cairn apply` accepts and finds no change in. Does no I/O.

use anyhow::Result;
use cairn_gateway_core::identity::{NO_KEY, NO_KEY_NOR_BUCKETS};
use cairn_gateway_policy::public_read;
use cairn_gateway_protocol::bucket_settings::describe;
use cairn_storage_api::meta::record::{Setting, Versioning};

use super::model::{BucketState, Current, HolderState, Subresource};
use super::rules::{self, Settings, quote, quote_list, quote_retention, quote_size};
use super::section::join;
use super::{bucket_policy, names, public_access, storage_rules};

const HEADER: &str = "\
# Written by `cairn export`, for `cairn apply` and `cairn server --apply`.
# Secrets are not exported: to create a key in another cluster, add its `secret_env` or `secret_file`.
# Also not exported: the root user, roles, identity providers, user quotas and tags, and the owner, history window and
# snapshots of a bucket. A comment under each bucket names any other setting that is left out.
# For cluster settings, such as minio-defaults, see `cairn config show`.
";

pub(super) fn render(current: &Current) -> File {
    let mut file = File { text: HEADER.to_owned(), warnings: Vec::new() };
    if current.may_lack_buckets {
        file.omitted("buckets", "any buckets that the caller, who is not root, may not list");
    }
    for (name, bucket) in &current.buckets {
        file.bucket(name, bucket);
    }
    for (name, policy) in current.policies.iter().filter(|(_, policy)| !policy.builtin) {
        file.named("policies", name, names::group_or_policy, vec![("document", Some(document(&policy.policy)))]);
    }
    for (name, group) in &current.groups {
        file.holder("groups", name, names::group_or_policy, group);
    }
    for (name, user) in &current.users {
        if file.holder("users", name, names::user, user) {
            file.keys(name, user);
        }
    }
    file
}

/// Describes the settings of a bucket that the file leaves out.
fn omissions(bucket: &BucketState) -> Vec<String> {
    let mut omissions = Vec::new();
    if !bucket.denied.is_empty() {
        omissions.push(format!("the settings that the caller may not read ({})", bucket.denied.join(", ")));
    }
    if !bucket.undeclarable.is_empty() {
        let names: Vec<_> = bucket.undeclarable.iter().map(|setting| describe(*setting).name).collect();
        omissions.push(format!("the settings that a file cannot declare ({})", names.join(", ")));
    }
    if is_policy_withheld(bucket) {
        omissions.push("the public policy, because a setting that is left out may restrict it".to_owned());
    }
    if bucket.lifecycle.iter().any(|rule| rules::lifecycle_settings(rule).is_none()) {
        omissions.push("the lifecycle rules, because one has a transition, a date or no effect".to_owned());
    }
    omissions
}

/// Returns whether the policy could make a copy of the bucket more public than the bucket is.
fn is_policy_withheld(bucket: &BucketState) -> bool {
    let is_unknown =
        [Subresource::Block.query(), describe(Setting::Abac).name].iter().any(|name| bucket.denied.contains(name));
    (is_unknown || bucket.undeclarable.contains(&Setting::Abac))
        && bucket.policy.as_deref().is_some_and(bucket_policy::is_public_policy)
}

pub(super) struct File {
    pub text: String,
    /// Repeats the comments that name an omission, which JSON and redirected output would hide.
    pub warnings: Vec<String>,
}

impl File {
    fn table(&mut self, header: &str, settings: Settings) {
        self.text.push_str(&format!("\n{header}\n"));
        for (key, value) in settings {
            self.text.extend(value.map(|value| format!("{key} = {value}\n")));
        }
    }

    fn omitted(&mut self, path: &str, what: &str) {
        self.warnings.push(format!("{path}: not exported: {what}"));
        self.text.push_str(&format!("# Not exported: {what}.\n"));
    }

    /// Writes the table `[KIND.NAME]`. Returns false, and writes a comment, if a file cannot declare this name.
    fn named(&mut self, kind: &str, name: &str, check: fn(&str) -> Result<()>, settings: Settings) -> bool {
        let is_valid = check(name).is_ok();
        if is_valid {
            self.table(&format!("[{}]", join(kind, name)), settings);
        } else {
            self.text.push('\n');
            self.omitted(kind, &format!("{kind}.{}, because of its name", quote(name)));
        }
        is_valid
    }

    fn bucket(&mut self, name: &str, bucket: &BucketState) {
        let policy = bucket.policy.as_deref().filter(|_| !is_policy_withheld(bucket));
        let is_blocked = bucket.block.block_public_policy || bucket.block.restrict_public_buckets;
        let rest = public_read::set(policy, name, false).ok().filter(|_| !is_blocked);
        let rest = rest.as_ref().map_or(policy, Option::as_deref);
        let is_versioned = bucket.versioning == Versioning::Enabled;
        let settings = vec![
            ("versioning", (bucket.versioning != Versioning::Unversioned).then(|| is_versioned.to_string())),
            ("lock", flag(bucket.lock.is_some())),
            ("retention", bucket.lock.as_ref().and_then(|lock| lock.default).map(quote_retention)),
            ("quota", bucket.quota.bytes.map(quote_size)),
            // TOML's integers are signed.
            ("quota_objects", bucket.quota.objects.and_then(|count| i64::try_from(count).ok()).map(|n| n.to_string())),
            ("public_access_block", public_access::quote(bucket.block)),
            ("public_read", flag(rest != policy)),
            ("policy", policy.filter(|_| rest.is_some()).map(document)),
        ];
        if !self.named("buckets", name, names::bucket, settings) {
            return;
        }
        let path = join("buckets", name);
        for omission in omissions(bucket) {
            self.omitted(&path, &omission);
        }
        for rule in bucket.storage.rules() {
            self.table(&format!("[[{path}.storage]]"), storage_rules::settings(rule));
        }
        // A partial list would remove the other rules.
        for rule in
            bucket.lifecycle.iter().map(rules::lifecycle_settings).collect::<Option<Vec<_>>>().unwrap_or_default()
        {
            self.table(&format!("[[{path}.lifecycle]]"), rule);
        }
        for rule in &bucket.cors {
            self.table(&format!("[[{path}.cors]]"), rules::cors_settings(rule));
        }
    }

    fn holder(&mut self, kind: &str, name: &str, check: fn(&str) -> Result<()>, holder: &HolderState) -> bool {
        let settings = vec![
            ("policies", quote_list(&holder.policies)),
            ("groups", quote_list(&holder.groups)),
            ("disabled", flag(holder.disabled)),
        ];
        let is_written = self.named(kind, name, check, settings);
        if let Some(inline) = quote_list(holder.inline.keys()).filter(|_| is_written) {
            self.omitted(&join(kind, name), &format!("the inline policies {inline}"));
        }
        is_written
    }

    fn keys(&mut self, name: &str, user: &HolderState) {
        // MinIO's API also creates users who need a policy. It names their first key after them.
        if !user.access_key.starts_with(NO_KEY_NOR_BUCKETS) && user.access_key != name && !user.is_policy_only {
            self.omitted(&join("users", name), "the right to create and own buckets without a policy");
        }
        let settings = || vec![("user", Some(quote(name)))];
        if !user.access_key.starts_with(NO_KEY) {
            self.named("keys", &user.access_key, names::access_key, settings());
        }
        for key in &user.keys {
            // A copy of such a key would have more rights than the original.
            if key.disabled || key.expires.is_some() || key.policy.is_some() {
                self.text.push('\n');
                self.omitted(
                    &join("users", name),
                    &format!("the key {}, which is disabled, expires or has a policy", quote(&key.access_key)),
                );
            } else {
                self.named("keys", &key.access_key, names::access_key, settings());
            }
        }
    }
}

fn flag(is_set: bool) -> Option<String> {
    is_set.then(|| "true".to_owned())
}

/// Returns a JSON document as a TOML string that needs as few escapes as possible.
fn document(text: &str) -> String {
    toml::Value::from(text).to_string()
}
