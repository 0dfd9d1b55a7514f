//! Writes the current state as a file that `cairn apply` accepts and finds no change in. Does no I/O.

use anyhow::Result;
use cairn_gateway_core::identity::{NO_OWN_BUCKETS_KEY_PREFIX, PLACEHOLDER_KEY_PREFIX};
use cairn_gateway_policy::public_read;
use cairn_gateway_protocol::bucket_settings::setting_name_and_subresource;
use cairn_storage_api::meta::record::{BucketSetting, Versioning};

use super::model::{BucketSubresource, CurrentBucket, CurrentState, CurrentUserOrGroup};
use super::rules::{self, TomlSettings, toml_list_if_any, toml_retention, toml_size, toml_string};
use super::section::dotted_key;
use super::{bucket_policy, names, public_access, storage_rules};

const HEADER: &str = "\
# Written by `cairn export`, for `cairn apply` and `cairn server --apply`.
# Secrets are not exported: to create a key in another cluster, add its `secret_env` or `secret_file`.
# Also not exported: the root user, roles, identity providers, user quotas and tags, and the owner, history window and
# snapshots of a bucket. A comment under each bucket names any other setting that is left out.
# For cluster settings, such as minio-defaults, see `cairn config show`.
";

pub(super) fn render(current: &CurrentState) -> ExportFile {
    let mut file = ExportFile { text: HEADER.to_owned(), warnings: Vec::new() };
    if current.may_lack_buckets {
        file.note_omission("buckets", "any buckets that the caller, who is not root, may not list");
    }
    for (name, bucket) in &current.buckets {
        file.write_bucket(name, bucket);
    }
    for (name, policy) in current.policies.iter().filter(|(_, policy)| !policy.builtin) {
        file.write_table_if_name_valid(
            "policies",
            name,
            names::check_group_or_policy_name,
            vec![("document", Some(quote_document(&policy.policy)))],
        );
    }
    for (name, group) in &current.groups {
        file.write_user_or_group("groups", name, names::check_group_or_policy_name, group);
    }
    for (name, user) in &current.users {
        if file.write_user_or_group("users", name, names::check_user_name, user) {
            file.write_keys(name, user);
        }
    }
    file
}

/// Describes the settings of a bucket that the file leaves out.
fn describe_omissions(bucket: &CurrentBucket) -> Vec<String> {
    let mut omissions = Vec::new();
    if !bucket.denied_settings.is_empty() {
        omissions.push(format!("the settings that the caller may not read ({})", bucket.denied_settings.join(", ")));
    }
    if !bucket.undeclarable.is_empty() {
        let names: Vec<_> =
            bucket.undeclarable.iter().map(|setting| setting_name_and_subresource(*setting).name).collect();
        omissions.push(format!("the settings that a file cannot declare ({})", names.join(", ")));
    }
    if is_policy_withheld(bucket) {
        omissions.push("the public policy, because a setting that is left out may restrict it".to_owned());
    }
    if bucket.lifecycle.iter().any(|rule| rules::lifecycle_rule_to_toml(rule).is_none()) {
        omissions.push("the lifecycle rules, because one has a transition, a date or no effect".to_owned());
    }
    omissions
}

/// Returns whether the policy could make a copy of the bucket more public than the bucket is.
fn is_policy_withheld(bucket: &CurrentBucket) -> bool {
    let is_unknown =
        [BucketSubresource::PublicAccessBlock.query_name(), setting_name_and_subresource(BucketSetting::Abac).name]
            .iter()
            .any(|name| bucket.denied_settings.contains(name));
    (is_unknown || bucket.undeclarable.contains(&BucketSetting::Abac))
        && bucket.policy.as_deref().is_some_and(bucket_policy::is_public_policy)
}

pub(super) struct ExportFile {
    pub text: String,
    /// Repeats the comments that name an omission, which JSON and redirected output would hide.
    pub warnings: Vec<String>,
}

impl ExportFile {
    fn write_table(&mut self, header: &str, settings: TomlSettings) {
        self.text.push_str(&format!("\n{header}\n"));
        for (key, value) in settings {
            self.text.extend(value.map(|value| format!("{key} = {value}\n")));
        }
    }

    fn note_omission(&mut self, path: &str, omission: &str) {
        self.warnings.push(format!("{path}: not exported: {omission}"));
        self.text.push_str(&format!("# Not exported: {omission}.\n"));
    }

    /// Writes the table `[KIND.NAME]`. Returns false, and writes a comment, if a file cannot declare this name.
    fn write_table_if_name_valid(
        &mut self,
        kind: &str,
        name: &str,
        check_name: fn(&str) -> Result<()>,
        settings: TomlSettings,
    ) -> bool {
        let is_valid = check_name(name).is_ok();
        if is_valid {
            self.write_table(&format!("[{}]", dotted_key(kind, name)), settings);
        } else {
            self.text.push('\n');
            self.note_omission(kind, &format!("{kind}.{}, because of its name", toml_string(name)));
        }
        is_valid
    }

    fn write_bucket(&mut self, name: &str, bucket: &CurrentBucket) {
        let policy = bucket.policy.as_deref().filter(|_| !is_policy_withheld(bucket));
        let is_blocked = bucket.block.block_public_policy || bucket.block.restrict_public_buckets;
        let private_policy = public_read::policy_with_public_read_set(policy, name, false).ok().filter(|_| !is_blocked);
        let private_policy = private_policy.as_ref().map_or(policy, Option::as_deref);
        let is_versioned = bucket.versioning == Versioning::Enabled;
        let settings = vec![
            ("versioning", (bucket.versioning != Versioning::Unversioned).then(|| is_versioned.to_string())),
            ("lock", true_or_omit(bucket.lock.is_some())),
            ("retention", bucket.lock.as_ref().and_then(|lock| lock.default).map(toml_retention)),
            ("quota", bucket.quota.bytes.map(toml_size)),
            // TOML's integers are signed.
            ("quota_objects", bucket.quota.objects.and_then(|count| i64::try_from(count).ok()).map(|n| n.to_string())),
            ("public_access_block", public_access::to_toml(bucket.block)),
            ("public_read", true_or_omit(private_policy != policy)),
            ("policy", policy.filter(|_| private_policy.is_some()).map(quote_document)),
        ];
        if !self.write_table_if_name_valid("buckets", name, names::check_bucket_name, settings) {
            return;
        }
        let path = dotted_key("buckets", name);
        for omission in describe_omissions(bucket) {
            self.note_omission(&path, &omission);
        }
        for rule in bucket.storage.rules() {
            self.write_table(&format!("[[{path}.storage]]"), storage_rules::to_toml_settings(rule));
        }
        // A partial list would remove the other rules.
        for rule in
            bucket.lifecycle.iter().map(rules::lifecycle_rule_to_toml).collect::<Option<Vec<_>>>().unwrap_or_default()
        {
            self.write_table(&format!("[[{path}.lifecycle]]"), rule);
        }
        for rule in &bucket.cors {
            self.write_table(&format!("[[{path}.cors]]"), rules::cors_settings(rule));
        }
    }

    fn write_user_or_group(
        &mut self,
        kind: &str,
        name: &str,
        check_name: fn(&str) -> Result<()>,
        holder: &CurrentUserOrGroup,
    ) -> bool {
        let settings = vec![
            ("policies", toml_list_if_any(&holder.policies)),
            ("groups", toml_list_if_any(&holder.groups)),
            ("disabled", true_or_omit(holder.disabled)),
            ("policy_only", true_or_omit(holder.is_policy_only)),
        ];
        let is_written = self.write_table_if_name_valid(kind, name, check_name, settings);
        if is_written && !holder.inline_policies.is_empty() {
            self.write_table(&format!("[{}.inline_policies]", dotted_key(kind, name)), Vec::new());
            for (policy, text) in &holder.inline_policies {
                self.text.push_str(&format!("{} = {}\n", toml_string(policy), quote_document(text)));
            }
        }
        is_written
    }

    fn write_keys(&mut self, name: &str, user: &CurrentUserOrGroup) {
        // MinIO's API also creates users who need a policy. It names their first key after them.
        if !user.access_key.starts_with(NO_OWN_BUCKETS_KEY_PREFIX) && user.access_key != name && !user.is_policy_only {
            self.note_omission(&dotted_key("users", name), "the right to create and own buckets without a policy");
        }
        let settings = || vec![("user", Some(toml_string(name)))];
        if !user.access_key.starts_with(PLACEHOLDER_KEY_PREFIX) {
            self.write_table_if_name_valid("keys", &user.access_key, names::check_access_key_name, settings());
        }
        for key in &user.keys {
            // A copy of such a key would have more rights than the original.
            if key.disabled || key.expires.is_some() || key.policy.is_some() {
                self.text.push('\n');
                self.note_omission(
                    &dotted_key("users", name),
                    &format!("the key {}, which is disabled, expires or has a policy", toml_string(&key.access_key)),
                );
            } else {
                self.write_table_if_name_valid("keys", &key.access_key, names::check_access_key_name, settings());
            }
        }
    }
}

fn true_or_omit(is_set: bool) -> Option<String> {
    is_set.then(|| "true".to_owned())
}

/// Returns a JSON document as a TOML string that needs as few escapes as possible.
fn quote_document(text: &str) -> String {
    toml::Value::from(text).to_string()
}
