//! Parses MinIO's IAM export (`mc admin cluster iam export`), a zip archive of JSON files. It holds secret keys, so it
//! stays in memory and no type here implements `Debug`.
//!
//! Users and service accounts keep their names, with which applications sign. Groups and policies get names that IAM
//! allows.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use anyhow::{Context, Result, ensure};
use cairn_gateway_policy::names::{MAX_ENTITY_NAME_LEN, escape_entity_name, is_valid_entity_name};
use cairn_storage_api::meta::record::MAX_KEY_DESCRIPTION_LEN;
use md5::{Digest, Md5};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Maximum size in bytes of the archive, and of each file in it.
pub const MAX_EXPORT_LEN: usize = 64 << 20;
/// Maximum length in bytes of a service account's name.
const MAX_ACCOUNT_NAME_LEN: usize = 32;

#[derive(Default)]
pub struct MinioIamExport {
    pub policies: BTreeMap<String, Value>,
    pub users: BTreeMap<String, MinioExportedUser>,
    pub groups: BTreeMap<String, MinioExportedGroup>,
    pub service_accounts: BTreeMap<String, MinioExportedServiceAccount>,
    pub user_mappings: BTreeMap<String, MinioPolicyMapping>,
    pub group_mappings: BTreeMap<String, MinioPolicyMapping>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MinioExportedUser {
    pub secret_key: String,
    pub status: String,
}

#[derive(Deserialize)]
pub struct MinioExportedGroup {
    pub status: String,
    pub members: Option<BTreeSet<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MinioExportedServiceAccount {
    pub parent: String,
    pub secret_key: String,
    pub status: String,
    pub session_policy: Option<Value>,
    pub expiration: Option<String>,
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub description: String,
}

#[derive(Deserialize)]
pub struct MinioPolicyMapping {
    /// Comma-separated policy names.
    pub policy: String,
}

impl MinioIamExport {
    /// Downloads and parses the archive in the response to an export request.
    ///
    /// # Errors
    /// The response is truncated, too large, or not an IAM export.
    pub async fn from_response(mut response: reqwest::Response) -> Result<Self> {
        let mut zip = Vec::new();
        while let Some(bytes) = response.chunk().await? {
            zip.extend_from_slice(&bytes);
            ensure!(zip.len() <= MAX_EXPORT_LEN, "the export is longer than {MAX_EXPORT_LEN} bytes");
        }
        Ok(Self {
            policies: read_zipped_json(&zip, "policies")?,
            users: read_zipped_json(&zip, "users")?,
            groups: read_zipped_json(&zip, "groups")?,
            service_accounts: read_zipped_json(&zip, "svcaccts")?,
            user_mappings: read_zipped_json(&zip, "user_mappings")?,
            group_mappings: read_zipped_json(&zip, "group_mappings")?,
        })
    }

    /// Changes the names and descriptions that Cairn cannot store, and returns a line about each change.
    pub fn adapt_names(&mut self) -> Vec<String> {
        let mut changes = Vec::new();
        let policy_names = rename_invalid_entries(&mut self.policies, "policy", &mut changes);
        let group_names = rename_invalid_entries(&mut self.groups, "group", &mut changes);
        // MinIO ignores attachments of groups and policies that do not exist. Those must not apply to a renamed one.
        let group_mappings = std::mem::take(&mut self.group_mappings).into_iter();
        self.group_mappings =
            group_mappings.filter_map(|(name, mapping)| Some((group_names.get(&name)?.clone(), mapping))).collect();
        for mapping in self.user_mappings.values_mut().chain(self.group_mappings.values_mut()) {
            let names = split_names(&mapping.policy).into_iter().filter_map(|name| policy_names.get(name));
            mapping.policy = Vec::from_iter(names.map(String::as_str)).join(",");
        }
        for (key, account) in &mut self.service_accounts {
            // Cairn stores both as `NAME: DESCRIPTION`.
            let name = fit_on_one_line(&account.name, MAX_ACCOUNT_NAME_LEN).replace(": ", "; ");
            let description = fit_on_one_line(&account.description, MAX_KEY_DESCRIPTION_LEN - name.len() - ": ".len());
            if name != account.name || description != account.description {
                changes.push(format!(
                    "service account {key}: is named {name:?} in Cairn, and described as {description:?}"
                ));
                (account.name, account.description) = (name, description);
            }
        }
        changes
    }
}

/// Gives every entry a valid name of its own, and returns the new names of all entries by their old ones.
fn rename_invalid_entries<T>(
    entries: &mut BTreeMap<String, T>,
    kind: &str,
    changes: &mut Vec<String>,
) -> BTreeMap<String, String> {
    let mut new_names = BTreeMap::new();
    for old in Vec::from_iter(entries.keys().cloned()) {
        let mut new = escape_entity_name(&old);
        if !is_valid_entity_name(&old) {
            while !is_valid_entity_name(&new) || entries.contains_key(&new) {
                let suffix = format!("-{}", hex::encode(&Md5::digest(format!("{old}{new}"))[..4]));
                new.truncate(MAX_ENTITY_NAME_LEN - suffix.len());
                new += &suffix;
            }
            let entry = entries.remove(&old);
            entries.extend(entry.map(|entry| (new.clone(), entry)));
            changes.push(format!("{kind} {old:?}: is named {new} in Cairn"));
        }
        new_names.insert(old, new);
    }
    new_names
}

fn fit_on_one_line(text: &str, max_len: usize) -> String {
    text[..text.floor_char_boundary(max_len)].replace(char::is_control, " ")
}

/// Splits a comma-separated list of policy names.
pub fn split_names(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
}

fn read_zipped_json<T: DeserializeOwned>(zip: &[u8], name: &str) -> Result<T> {
    let path = format!("iam-assets/{name}.json");
    let mut archive = zip::ZipArchive::new(std::io::Cursor::new(zip))?;
    let mut text = Vec::new();
    let entry = archive.by_name(&path).with_context(|| format!("the export has no {path}"))?;
    entry.take(MAX_EXPORT_LEN as u64).read_to_end(&mut text)?;
    // Drop the parser's message, because it could quote a secret.
    serde_json::from_slice(&text).ok().with_context(|| format!("cannot parse {path} in the export"))
}

/// Normalizes a policy for comparison. MinIO returns actions and resources in a different order each time.
pub fn normalize_policy(policy: &Value) -> BTreeSet<String> {
    let mut rules = BTreeSet::new();
    for statement in as_json_slice(&policy["Statement"]) {
        let mut rest = statement.as_object().cloned().unwrap_or_default();
        rest.remove("Sid");
        for action in as_json_slice(&statement["Action"]) {
            let mut rule = rest.clone();
            if action.as_str().is_some_and(|action| action.starts_with("admin:") || action == "kms:*") {
                rule.retain(|name, value| {
                    name != "Resource" || !matches!(&*canonical_text(value), "\"*\"" | "\"arn:aws:s3:::*\"")
                });
            }
            rule.insert("Action".to_owned(), action.clone());
            rules.insert(canonical_text(&rule.into()));
        }
    }
    rules
}

fn as_json_slice(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn canonical_text(value: &Value) -> String {
    let parts: BTreeSet<String> = match value {
        Value::Array(values) => values.iter().map(canonical_text).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| format!("{name:?}({})", canonical_text(value))).collect()
        }
        _ => return value.to_string(),
    };
    Vec::from_iter(parts).join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mapping(holder: &str, policy: &str) -> (String, MinioPolicyMapping) {
        (holder.to_owned(), MinioPolicyMapping { policy: policy.to_owned() })
    }

    #[test]
    fn every_policy_gets_a_valid_name_of_its_own_and_keeps_its_holders() {
        let long = "ü".repeat(100);
        let names = ["a b", "a+b", "c d", "e f+g", "e+f g", "Büro", &long, &format!("{long}x")];
        let mut export = MinioIamExport {
            policies: names.map(|name| (name.to_owned(), json!(name))).into(),
            user_mappings: names.map(|name| mapping(name, name)).into(),
            ..MinioIamExport::default()
        };
        assert_eq!(export.adapt_names().len(), names.len() - 1);
        for name in names {
            let new = &export.user_mappings[name].policy;
            assert!(is_valid_entity_name(new) && export.policies[new] == name, "{name} as {new}");
        }
        // A later import must arrive at the same names.
        let new_names = ["a b", "a+b", "c d", "Büro"].map(|name| &export.user_mappings[name].policy);
        assert_eq!(new_names, ["a+b-f75f33af", "a+b", "c+d", "B=C3=BCro"]);
    }

    #[test]
    fn a_stale_attachment_does_not_apply_to_a_renamed_group_or_policy() {
        let group = MinioExportedGroup { status: "enabled".to_owned(), members: None };
        let mut export = MinioIamExport {
            policies: [("a b".to_owned(), json!({}))].into(),
            groups: [("c d".to_owned(), group)].into(),
            user_mappings: [mapping("user", "a+b")].into(),
            group_mappings: [mapping("c+d", "a b")].into(),
            ..MinioIamExport::default()
        };
        export.adapt_names();
        assert!(export.user_mappings["user"].policy.is_empty() && export.group_mappings.is_empty());
    }
}
