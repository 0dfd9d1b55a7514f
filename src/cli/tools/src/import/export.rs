//! Parses MinIO's IAM export (`mc admin cluster iam export`), a zip archive of JSON files. It holds secret keys, so it
//! stays in memory and no type here implements `Debug`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Maximum size in bytes of the archive, and of each file in it.
pub const MAX_EXPORT_LEN: usize = 64 << 20;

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
