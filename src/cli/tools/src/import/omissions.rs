//! Records everything that an import skips without failing, for its output and its report.

use std::collections::BTreeMap;

use anyhow::Result;
use cairn_cli_common::store::{Product, S3Request, Store, code_of};
use http::Method;
use parking_lot::Mutex;
use serde_json::Value;

use super::settings;
use super::treatment::{self, Extension};

/// Maximum number of (bucket, attribute) pairs that are counted separately. The rest count as "further attributes".
const MAX_ATTRIBUTES: usize = 10_000;

const MINIO_DEFAULTS: &str = "MinIO's defaults, which allow browser requests from every origin and ignore ACLs such as \
                              public-read; if your applications rely on them, run `cairn config set minio-defaults on`";

#[derive(Default)]
pub struct Omissions {
    lines: Mutex<Vec<String>>,
    /// For each bucket and attribute that was not copied: the number of versions affected, and their smallest key.
    attributes: Mutex<BTreeMap<(String, String), (u64, String)>>,
}

impl Omissions {
    /// Records a description of something that was not copied, unless it is a duplicate.
    pub fn add(&self, line: impl Into<String>) {
        let (line, mut lines) = (line.into(), self.lines.lock());
        if !lines.contains(&line) {
            lines.push(line);
        }
    }

    /// Counts a version whose copy lacks these attributes.
    pub fn add_version(&self, bucket: &str, key: &str, missing: Vec<String>) {
        for attribute in missing {
            let mut attributes = self.attributes.lock();
            let mut slot = (bucket.to_owned(), attribute);
            if attributes.len() >= MAX_ATTRIBUTES && !attributes.contains_key(&slot) {
                "further attributes".clone_into(&mut slot.1);
            }
            let (count, first) = attributes.entry(slot).or_insert_with(|| (0, key.to_owned()));
            *count += 1;
            if key < first.as_str() {
                key.clone_into(first);
            }
        }
    }

    /// Records the never-copied bucket settings that the source has and the target lacks, and those that cannot be
    /// read.
    pub async fn add_settings(&self, source: &Store, target: &Store, bucket: &str, product: Product) {
        let named = treatment::named();
        let checks = named.iter().map(|(setting, _)| async move {
            let is_set = settings::read(source, bucket, *setting).await?.is_some();
            anyhow::Ok(is_set && !matches!(settings::read(target, bucket, *setting).await, Ok(Some(_))))
        });
        let mut unreadable = Vec::new();
        for (((subresource, _), description), is_missing) in named.iter().zip(futures::future::join_all(checks).await) {
            match is_missing {
                Ok(true) => self.add(format!("{bucket}: {description}")),
                Ok(false) => {}
                Err(_) => unreadable.push(*subresource),
            }
        }
        for extension in if product == Product::Cairn { treatment::extensions() } else { Vec::new() } {
            match has_extension(source, bucket, extension).await {
                Ok(true) if !matches!(has_extension(target, bucket, extension).await, Ok(true)) => {
                    self.add(format!("{bucket}: {}", extension.description));
                }
                Ok(_) => {}
                Err(_) => unreadable.push(extension.description),
            }
        }
        match quota(source, bucket, product).await {
            Ok(flags) if flags.is_empty() => {}
            Ok(flags) if quota(target, bucket, Product::Cairn).await.is_ok_and(|own| own == flags) => {}
            Ok(flags) => self.add(format!("{bucket}: the quota; set it with `cairn quota {bucket}{flags}`")),
            Err(_) => unreadable.push("quota"),
        }
        unreadable.dedup();
        if !unreadable.is_empty() {
            self.add(format!("{bucket}: any settings that the source refuses to show: {}", unreadable.join(", ")));
        }
    }

    /// Recommends the setting for MinIO's defaults, unless the target reports that it is on.
    pub async fn add_minio_defaults(&self, target: &Store) {
        let request =
            S3Request { method: Method::GET, bucket: "_cairn", key: "admin/v1/config", ..S3Request::default() };
        let config = target.document(&request).await.ok().and_then(|body| serde_json::from_slice::<Value>(&body).ok());
        if config.and_then(|config| config["minio_defaults"].as_bool()) != Some(true) {
            self.add(MINIO_DEFAULTS);
        }
    }

    pub fn lines(&self) -> Vec<String> {
        let mut lines = self.lines.lock().clone();
        for ((bucket, attribute), (count, key)) in &*self.attributes.lock() {
            lines.push(match count {
                1 => format!("{bucket}: {attribute} of {key}"),
                _ => format!("{bucket}: {attribute} of {count} versions, such as {key}"),
            });
        }
        lines
    }
}

async fn has_extension(store: &Store, bucket: &str, Extension { route, field, .. }: Extension) -> Result<bool> {
    let key = format!("{route}/{bucket}");
    let request = S3Request { method: Method::GET, bucket: "_cairn", key: &key, ..S3Request::default() };
    let response: Value = serde_json::from_slice(&store.document(&request).await?)?;
    Ok(response[field].as_array().is_some_and(|entries| !entries.is_empty()))
}

/// Returns a bucket's quota as flags of `cairn quota`, each preceded by a space; empty if the bucket has no quota.
///
/// Quotas are not copied, because Cairn counts all versions exactly, so the source's limit could reject the import
/// itself.
async fn quota(store: &Store, bucket: &str, product: Product) -> Result<String> {
    let document = match product {
        Product::Cairn => {
            let key = format!("admin/v1/quota/{bucket}");
            store
                .document(&S3Request { method: Method::GET, bucket: "_cairn", key: &key, ..S3Request::default() })
                .await?
        }
        Product::Minio => {
            let (key, query) = ("admin/v3/get-bucket-quota", vec![("bucket", bucket.to_owned())]);
            match store
                .document(&S3Request { method: Method::GET, bucket: "minio", key, query, ..S3Request::default() })
                .await
            {
                Err(error) if code_of(&error) == Some("XMinioAdminNoSuchQuotaConfiguration") => "{}".into(),
                document => document?,
            }
        }
        // S3 has no API for quotas.
        Product::Seaweedfs | Product::Other => return Ok(String::new()),
    };
    let quota: Value = serde_json::from_slice(&document)?;
    let limit = |name: &str| quota[name].as_u64().filter(|limit| *limit > 0 || product == Product::Cairn);
    let bytes = ["bytes", "size", "quota"].into_iter().find_map(limit).map(|bytes| format!(" --bytes {bytes}"));
    let objects = limit("objects").map(|objects| format!(" --objects {objects}"));
    Ok(bytes.into_iter().chain(objects).collect())
}
