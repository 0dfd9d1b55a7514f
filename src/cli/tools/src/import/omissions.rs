//! Records everything that an import skips without failing, for its output and its report.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use cairn_cli_common::store::{RemoteRequest, RemoteStore, StoreProduct, s3_error_code};
use http::Method;
use parking_lot::Mutex;
use serde_json::Value;

use super::settings;
use super::treatment::{self, CairnOnlySetting};

/// Maximum number of (bucket, attribute) pairs that are counted separately. The rest count as "further attributes".
const MAX_TRACKED_ATTRIBUTES: usize = 10_000;

const MINIO_DEFAULTS_NOTE: &str = "MinIO's defaults, which allow browser requests from every origin and ignore ACLs such as \
                              public-read; if your applications rely on them, run `cairn config set minio-defaults on`";

#[derive(Default)]
pub struct ImportOmissions {
    lines: Mutex<Vec<String>>,
    /// Those of `lines` that describe what the source may have without showing it.
    unseen: Mutex<BTreeSet<String>>,
    attributes: Mutex<BTreeMap<OmittedAttribute, AffectedVersions>>,
}

/// An attribute that was not copied for some versions of a bucket.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct OmittedAttribute {
    bucket: String,
    attribute: String,
}

struct AffectedVersions {
    count: u64,
    smallest_key: String,
}

impl ImportOmissions {
    /// Records a description of something that was not copied, unless it is a duplicate.
    pub fn add(&self, line: impl Into<String>) {
        let line = line.into();
        let mut lines = self.lines.lock();
        if !lines.contains(&line) {
            lines.push(line);
        }
    }

    /// Records a description of data that the source may have without showing it.
    pub fn add_unseen(&self, line: impl Into<String>) {
        let line = line.into();
        if self.unseen.lock().insert(line.clone()) {
            self.add(line);
        }
    }

    pub fn unseen_lines(&self) -> BTreeSet<String> {
        self.unseen.lock().clone()
    }

    /// Counts a version whose copy lacks these attributes.
    pub fn add_missing_attributes(&self, bucket: &str, key: &str, missing: Vec<String>) {
        for attribute in missing {
            let mut attributes = self.attributes.lock();
            let mut map_key = OmittedAttribute { bucket: bucket.to_owned(), attribute };
            if attributes.len() >= MAX_TRACKED_ATTRIBUTES && !attributes.contains_key(&map_key) {
                "further attributes".clone_into(&mut map_key.attribute);
            }
            let affected = attributes
                .entry(map_key)
                .or_insert_with(|| AffectedVersions { count: 0, smallest_key: key.to_owned() });
            affected.count += 1;
            if key < affected.smallest_key.as_str() {
                key.clone_into(&mut affected.smallest_key);
            }
        }
    }

    /// Records the never-copied bucket settings that the source has and the target lacks, and those that cannot be
    /// read.
    pub async fn probe_and_add_uncopied_settings(
        &self,
        source: &RemoteStore,
        target: &RemoteStore,
        bucket: &str,
        product: StoreProduct,
    ) {
        let uncopied = treatment::uncopied_settings();
        let checks = uncopied.iter().map(|(setting, _)| async move {
            let is_set = settings::read_setting(source, bucket, *setting).await?.is_some();
            anyhow::Ok(is_set && !matches!(settings::read_setting(target, bucket, *setting).await, Ok(Some(_))))
        });
        let mut unreadable = Vec::new();
        for ((setting, description), is_missing) in uncopied.iter().zip(futures::future::join_all(checks).await) {
            match is_missing {
                Ok(true) => self.add(format!("{bucket}: {description}")),
                Ok(false) => {}
                Err(_) => unreadable.push(setting.subresource),
            }
        }
        for extension in if product == StoreProduct::Cairn { treatment::cairn_only_settings() } else { Vec::new() } {
            match fetch_has_cairn_setting(source, bucket, extension).await {
                Ok(true) if !matches!(fetch_has_cairn_setting(target, bucket, extension).await, Ok(true)) => {
                    self.add(format!("{bucket}: {}", extension.description));
                }
                Ok(_) => {}
                Err(_) => unreadable.push(extension.description),
            }
        }
        match fetch_quota_flags(source, bucket, product).await {
            Ok(flags) if flags.is_empty() => {}
            Ok(flags)
                if fetch_quota_flags(target, bucket, StoreProduct::Cairn)
                    .await
                    .is_ok_and(|target_flags| target_flags == flags) => {}
            Ok(flags) => self.add(format!("{bucket}: the quota; set it with `cairn quota {bucket}{flags}`")),
            Err(_) => unreadable.push("quota"),
        }
        unreadable.dedup();
        if !unreadable.is_empty() {
            self.add(format!("{bucket}: any settings that the source refuses to show: {}", unreadable.join(", ")));
        }
    }

    /// Recommends the setting for MinIO's defaults, unless the target reports that it is on.
    pub async fn add_note_if_minio_defaults_off(&self, target: &RemoteStore) {
        let request =
            RemoteRequest { method: Method::GET, bucket: "_cairn", key: "admin/v1/config", ..RemoteRequest::default() };
        let config =
            target.fetch_document(&request).await.ok().and_then(|body| serde_json::from_slice::<Value>(&body).ok());
        if config.and_then(|config| config["minio_defaults"].as_bool()) != Some(true) {
            self.add(MINIO_DEFAULTS_NOTE);
        }
    }

    pub fn lines(&self) -> Vec<String> {
        let mut lines = self.lines.lock().clone();
        for (OmittedAttribute { bucket, attribute }, AffectedVersions { count, smallest_key: key }) in
            &*self.attributes.lock()
        {
            lines.push(match count {
                1 => format!("{bucket}: {attribute} of {key}"),
                _ => format!("{bucket}: {attribute} of {count} versions, such as {key}"),
            });
        }
        lines
    }
}

async fn fetch_has_cairn_setting(
    store: &RemoteStore,
    bucket: &str,
    CairnOnlySetting { route, field, .. }: CairnOnlySetting,
) -> Result<bool> {
    let key = format!("{route}/{bucket}");
    let request = RemoteRequest { method: Method::GET, bucket: "_cairn", key: &key, ..RemoteRequest::default() };
    let response: Value = serde_json::from_slice(&store.fetch_document(&request).await?)?;
    Ok(response[field].as_array().is_some_and(|entries| !entries.is_empty()))
}

/// Returns a bucket's quota as flags of `cairn quota`, each preceded by a space; empty if the bucket has no quota.
///
/// Quotas are not copied, because Cairn counts all versions exactly, so the source's limit could reject the import
/// itself.
async fn fetch_quota_flags(store: &RemoteStore, bucket: &str, product: StoreProduct) -> Result<String> {
    let document = match product {
        StoreProduct::Cairn => {
            let key = format!("admin/v1/quota/{bucket}");
            store
                .fetch_document(&RemoteRequest {
                    method: Method::GET,
                    bucket: "_cairn",
                    key: &key,
                    ..RemoteRequest::default()
                })
                .await?
        }
        StoreProduct::Minio => {
            let key = "admin/v3/get-bucket-quota";
            let query = vec![("bucket", bucket.to_owned())];
            match store
                .fetch_document(&RemoteRequest {
                    method: Method::GET,
                    bucket: "minio",
                    key,
                    query,
                    ..RemoteRequest::default()
                })
                .await
            {
                Err(error) if s3_error_code(&error) == Some("XMinioAdminNoSuchQuotaConfiguration") => "{}".into(),
                document => document?,
            }
        }
        // S3 has no API for quotas.
        StoreProduct::Seaweedfs | StoreProduct::Other => return Ok(String::new()),
    };
    let quota: Value = serde_json::from_slice(&document)?;
    let limit = |name: &str| quota[name].as_u64().filter(|limit| *limit > 0 || product == StoreProduct::Cairn);
    let bytes = ["bytes", "size", "quota"].into_iter().find_map(limit).map(|bytes| format!(" --bytes {bytes}"));
    let objects = limit("objects").map(|objects| format!(" --objects {objects}"));
    Ok(bytes.into_iter().chain(objects).collect())
}
