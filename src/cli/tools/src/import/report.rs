//! The signed import report: lists both stores again and compares them version by version, without writing to either.
//!
//! The report has one JSON value per line. Its signature can be checked with `openssl dgst -sha256 -verify`.
//!
//! Each version and delete marker of the source has a line with its version ID, size and ETag in both stores, and with
//! SHA-256 hashes if both were read. A current object that only the target has is a `difference`, but earlier versions
//! that only it has are just counted in `only_in_target`. `not_copied` names a time, ETag, storage class, checksum or
//! KMS key that the copy lacks, and does not affect `complete`. The last line also has the URLs, the buckets, the time,
//! and the settings that the target rejected or that only it has.
//!
//! A difference of a key that `--give-up` names is written as `given_up`. If the source is MinIO's directories, `evidence`
//! names what confirms the version's content.

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::digest::{self, SHA256};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use cairn_cli_minio_disks::Evidence;
use cairn_gateway_remote::plan::pair_with_copies;
use cairn_storage_base::runtime;
use cairn_storage_base::text_file;
use futures::TryStreamExt;
use indicatif::{HumanCount, ProgressBar};
use serde::Serialize;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::ImportTotals;
use super::content::download_and_hash;
use super::copy::BucketPair;
use super::evidence::{EvidenceTotals, evidence_name};
use super::list::{ImportListOptions, RemoteVersion, list_source_and_target};

#[derive(Default, Serialize)]
pub struct ImportReportTotals {
    /// Number of versions in the source, including delete markers.
    pub versions: u64,
    pub bytes: u64,
    pub differences: u64,
    /// Number of versions in the target that the source does not have, or no longer has.
    only_in_target: u64,
    /// Present if the source is MinIO's directories.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evidence: Option<EvidenceTotals>,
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
        while let Some((key, lines, totals)) = keys.try_next().await? {
            self.totals.versions += totals.versions;
            self.totals.bytes = self.totals.bytes.saturating_add(totals.bytes);
            self.totals.only_in_target += totals.only_in_target;
            for ComparedVersion { mut line, evidence, difference } in lines {
                if let Some(evidence) = evidence {
                    line["evidence"] = json!(evidence_name(evidence));
                    self.totals.evidence.get_or_insert_default().add(evidence);
                }
                match difference {
                    Some(difference) if counts.is_given_up(&pair.bucket, &key) => line["given_up"] = json!(difference),
                    Some(difference) => {
                        self.totals.differences += 1;
                        counts.record_problem(format!("{}/{key}: {difference}", pair.bucket));
                        line["difference"] = json!(difference);
                    }
                    None => {}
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
        let is_complete_as_seen = self.totals.differences == 0 && summary["import"]["failed"] == 0;
        let unseen = counts.omissions.unseen_lines();
        summary["complete_as_seen"] = json!(is_complete_as_seen);
        summary["complete"] = json!(is_complete_as_seen && unseen.is_empty());
        summary["not_seen"] = json!(unseen);
        self.write_line(&summary)?;
        let signature = self.key.sign_digest(&self.hash.finish()).ok().context("failed to sign the report")?;
        self.signature.write_all(signature.as_ref())?;
        self.file.into_inner()?.persist(&self.path)?;
        self.signature.persist(self.path.with_added_extension("sig"))?;
        Ok(self.totals)
    }
}

struct ComparedVersion {
    line: Value,
    evidence: Option<Evidence>,
    difference: Option<String>,
}

/// Compares the versions of one object key, and returns the key with their results and totals. The caller counts the
/// differences.
async fn compare_key(
    pair: BucketPair,
    key: String,
    versions: Vec<RemoteVersion>,
    target_versions: Vec<RemoteVersion>,
    read_all: bool,
) -> (String, Vec<ComparedVersion>, ImportReportTotals) {
    let line = |version: Option<&RemoteVersion>, copy: Option<&RemoteVersion>| json!({ "bucket": pair.bucket, "key": key, "source": version.map(version_to_json), "target": copy.map(version_to_json) });
    let mut totals =
        ImportReportTotals { only_in_target: target_versions.len() as u64, ..ImportReportTotals::default() };
    let mut lines = Vec::new();
    if let Some(current) = target_versions.last().filter(|newest| versions.is_empty() && !newest.is_marker) {
        let difference = Some("it is not in the source".to_owned());
        lines.push(ComparedVersion { line: line(None, Some(current)), evidence: None, difference });
    }
    for (version, copy) in versions.iter().zip(pair_with_copies(&versions, &target_versions)) {
        totals.versions += 1;
        totals.bytes = totals.bytes.saturating_add(version.size);
        totals.only_in_target -= u64::from(copy.is_some());
        let mut line = line(Some(version), copy);
        let mut evidence = None;
        let check = async {
            let copy = copy.context("a version is not in the target")?;
            ensure!(version.is_marker == copy.is_marker, "it is deleted in one store only");
            if version.is_marker {
                return Ok(());
            }
            ensure!(version.size == copy.size, "the size differs");
            let from = pair.source_version(&key, &version.id);
            let to = pair.target_version(&key, &copy.id);
            if read_all || !pair.is_confirmed_by_digests(&key, version, copy).await {
                let (source_hash, target_hash) =
                    tokio::try_join!(download_and_hash(from, version.size), download_and_hash(to, copy.size))?;
                line["source"]["sha256"] = json!(source_hash);
                line["target"]["sha256"] = json!(target_hash);
                ensure!(source_hash == target_hash, "the content differs");
                if let Some(disks) = &pair.disks {
                    let object = disks.require_object(&pair.bucket, &key, &version.id).await?;
                    evidence = Some(disks.verify(object).await?.evidence);
                }
            } else if pair.disks.is_some() {
                evidence = Some(Evidence::ETag);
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
            if let Some(difference) = source_attributes.first_difference(&target_attributes) {
                bail!(difference);
            }
            let mut annotations = pair.list_source_annotations(&key, version).await?;
            match pair.take_next_annotation_difference(&key, (version, copy), &mut annotations).await? {
                Some(annotation) => bail!("the annotation {} differs", annotation.name),
                None => Ok(()),
            }
        };
        let difference = check.await.err().map(|error| format!("{error:#}"));
        lines.push(ComparedVersion { line, evidence, difference });
    }
    (key, lines, totals)
}

fn version_to_json(version: &RemoteVersion) -> Value {
    match version.is_marker {
        true => json!({ "version_id": version.id, "delete_marker": true }),
        false => json!({ "version_id": version.id, "size": version.size, "etag": version.etag }),
    }
}
