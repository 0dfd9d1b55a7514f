//! The signed import report: lists both stores again and compares them version by version, without writing to either.
//!
//! The report has one JSON value per line. Its signature can be checked with `openssl dgst -sha256 -verify`.
//!
//! Each version and delete marker of the source has a line with its version ID, size and ETag in both stores, and with
//! SHA-256 hashes if both were read. A current object that only the target has is a `difference`, but earlier versions
//! that only it has are just counted in `only_in_target`. `not_copied` names a time, ETag, storage class, checksum or
//! KMS key that the copy lacks, and does not affect `complete`. The last line also has the URLs, the buckets, the time,
//! and the settings that the target rejected or that only it has.

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::digest::{self, SHA256};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use cairn_gateway_remote::plan::pair_with_copies;
use cairn_storage_base::runtime;
use cairn_storage_base::text_file;
use futures::TryStreamExt;
use http::Method;
use indicatif::{HumanCount, ProgressBar};
use serde::Serialize;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::ImportTotals;
use super::attributes::VersionRef;
use super::copy::BucketPair;
use super::list::{ImportListOptions, RemoteVersion, list_source_and_target};

#[derive(Default, Serialize)]
pub struct ImportReportTotals {
    /// Number of versions in the source, including delete markers.
    pub versions: u64,
    pub bytes: u64,
    pub differences: u64,
    /// Number of versions in the target that the source does not have, or no longer has.
    only_in_target: u64,
}

pub struct SignedImportReport {
    path: PathBuf,
    key: EcdsaKeyPair,
    file: BufWriter<NamedTempFile>,
    signature: NamedTempFile,
    hash: digest::Context,
    read_all: bool,
    totals: ImportReportTotals,
}

impl SignedImportReport {
    /// Loads the signing key, and creates the temporary files for the report and its signature.
    ///
    /// # Errors
    /// The key is not a P-256 key, or no file can be created in the directory of `path`.
    pub fn create(path: &Path, key: &Path, read_all: bool) -> Result<Self> {
        let pem = text_file::read_pem(key)?;
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())
            .ok()
            .and_then(|der| EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_ASN1_SIGNING, der.secret_der()).ok())
            .with_context(|| format!("{} is not an unencrypted ECDSA P-256 key in PEM format", key.display()))?;
        let path = std::path::absolute(path)?;
        let directory =
            path.parent().filter(|_| !path.is_dir()).context("--report must name a file, not a directory")?;
        let file = BufWriter::new(NamedTempFile::new_in(directory)?);
        let signature = NamedTempFile::new_in(directory)?;
        Ok(Self {
            path,
            key,
            file,
            signature,
            hash: digest::Context::new(&SHA256),
            read_all,
            totals: ImportReportTotals::default(),
        })
    }

    fn write_line(&mut self, line: &Value) -> Result<()> {
        let line = format!("{line}\n");
        self.hash.update(line.as_bytes());
        self.file.write_all(line.as_bytes()).context("cannot write the report")
    }

    /// Adds a line for each version in a bucket. An unreadable version counts as a difference.
    ///
    /// # Errors
    /// A listing fails, or the report cannot be written.
    pub(super) async fn compare_bucket_and_write_lines(
        &mut self,
        pair: &BucketPair,
        workers: usize,
        counts: &ImportTotals,
        bar: &ProgressBar,
    ) -> Result<()> {
        let read_all = self.read_all;
        let keys = list_source_and_target(pair, ImportListOptions::default()).await?;
        // Spawn tasks, so that hashing uses all cores.
        let keys = keys.map_ok(|(key, versions, target_versions)| {
            let pair = pair.clone();
            async move { anyhow::Ok(runtime::spawn(compare_key(pair, key, versions, target_versions, read_all)).await?) }
        });
        let mut keys = pin!(keys.try_buffered(workers));
        while let Some((lines, totals)) = keys.try_next().await? {
            self.totals.versions += totals.versions;
            self.totals.bytes = self.totals.bytes.saturating_add(totals.bytes);
            self.totals.only_in_target += totals.only_in_target;
            for line in lines {
                if let (Some(key), Some(difference)) = (line["key"].as_str(), line["difference"].as_str()) {
                    self.totals.differences += 1;
                    counts.record_problem(format!("{}/{key}: {difference}", pair.bucket));
                }
                self.write_line(&line)?;
            }
            bar.set_message(format!("{}: {} versions compared", pair.bucket, HumanCount(self.totals.versions)));
        }
        Ok(())
    }

    /// Appends `summary` with the totals and whether the import is complete, signs the report, and renames the report
    /// and its signature into place.
    pub(super) fn sign_and_save(mut self, mut summary: Value, counts: &ImportTotals) -> Result<ImportReportTotals> {
        summary["time"] = json!(humantime::format_rfc3339_seconds(SystemTime::now()).to_string());
        summary["read_all"] = json!(self.read_all);
        summary["import"] = counts.to_json();
        summary["compared"] = json!(self.totals);
        summary["complete"] = json!(self.totals.differences == 0 && summary["import"]["failed"] == 0);
        self.write_line(&summary)?;
        let signature = self.key.sign_digest(&self.hash.finish()).ok().context("failed to sign the report")?;
        self.signature.write_all(signature.as_ref())?;
        self.file.into_inner()?.persist(&self.path)?;
        self.signature.persist(self.path.with_added_extension("sig"))?;
        Ok(self.totals)
    }
}

/// Compares the versions of one object key, and returns their report lines and totals. The caller counts the
/// differences.
async fn compare_key(
    pair: BucketPair,
    key: String,
    versions: Vec<RemoteVersion>,
    target_versions: Vec<RemoteVersion>,
    read_all: bool,
) -> (Vec<Value>, ImportReportTotals) {
    let line = |version: Option<&RemoteVersion>, copy: Option<&RemoteVersion>| json!({ "bucket": pair.bucket, "key": key, "source": version.map(version_to_json), "target": copy.map(version_to_json) });
    let mut totals =
        ImportReportTotals { only_in_target: target_versions.len() as u64, ..ImportReportTotals::default() };
    let mut lines = Vec::new();
    if let Some(current) = target_versions.last().filter(|newest| versions.is_empty() && !newest.is_marker) {
        let mut line = line(None, Some(current));
        line["difference"] = json!("it is not in the source");
        lines.push(line);
    }
    for (version, copy) in versions.iter().zip(pair_with_copies(&versions, &target_versions)) {
        totals.versions += 1;
        totals.bytes = totals.bytes.saturating_add(version.size);
        totals.only_in_target -= u64::from(copy.is_some());
        let mut line = line(Some(version), copy);
        let check = async {
            let copy = copy.context("a version is not in the target")?;
            ensure!(version.is_marker == copy.is_marker, "it is deleted in one store only");
            if version.is_marker {
                return Ok(());
            }
            ensure!(version.size == copy.size, "the size differs");
            let from = pair.source_version(&key, &version.id);
            let to = pair.target_version(&key, &copy.id);
            if read_all || version.etag != copy.etag {
                let (source_hash, target_hash) =
                    tokio::try_join!(download_and_hash(from, version.size), download_and_hash(to, copy.size))?;
                line["source"]["sha256"] = json!(source_hash);
                line["target"]["sha256"] = json!(target_hash);
                ensure!(source_hash == target_hash, "the content differs");
            }
            let (source_attributes, target_attributes) = from.fetch_both_attributes(to).await?;
            let missing = [
                source_attributes.extras.describe_missing_from(&target_attributes.extras),
                pair.preservation.missing_from_copy(version, copy),
            ]
            .concat();
            if !missing.is_empty() {
                line["not_copied"] = json!(missing);
            }
            match source_attributes.first_difference(&target_attributes) {
                Some(difference) => bail!(difference),
                None => Ok(()),
            }
        };
        if let Err(error) = check.await {
            line["difference"] = json!(format!("{error:#}"));
        }
        lines.push(line);
    }
    (lines, totals)
}

fn version_to_json(version: &RemoteVersion) -> Value {
    match version.is_marker {
        true => json!({ "version_id": version.id, "delete_marker": true }),
        false => json!({ "version_id": version.id, "size": version.size, "etag": version.etag }),
    }
}

pub(super) async fn download_and_hash(version: VersionRef<'_>, size: u64) -> Result<String> {
    let mut response = version.store.send_expecting_len(&version.build_request(Method::GET, None), size).await?;
    let mut hash = digest::Context::new(&SHA256);
    while let Some(bytes) = response.chunk().await? {
        hash.update(&bytes);
    }
    Ok(hex::encode(hash.finish()))
}
