//! Generates one inventory report: the data files, then the manifests that list them. `manifest.checksum` is written
//! last and marks the report as complete.
//!
//! All files are under `PREFIX/SOURCE-BUCKET/ID/`, in S3's layout, with about 60,000 rows in each data file. The
//! encryption, lock and replication columns cost one more metadata read per version.
//!
//! The report runs as the bucket's owner, without `aws:SourceIp`. It fails if a policy denies the owner the listing,
//! the write or `s3:GetInventoryConfiguration`.

use std::time::Duration;

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::{ByteSelection, ListEntry, ListFrom, VersionEntry};
use cairn_storage_api::meta::record::{ObjectAttributes, VersionRecord, VersionSelector};
use cairn_storage_base::runtime;
use cairn_storage_base::types::now_ms;
use futures::{StreamExt, TryStreamExt, stream};
use md5::{Digest, Md5};
use serde::Serialize;
use serde_json::json;

use super::columns::InventoryRow;
use super::schedule::ReportLease;
use super::{BUCKET_ARN_PREFIX, InventoryConfig};
use crate::as_owner;

/// Number of versions fetched per query.
const PAGE_SIZE: u32 = 1_000;
/// Maximum concurrent queries for the encryption and Object Lock state of versions, which listings omit.
const MAX_CONCURRENT_LOOKUPS: usize = 16;
/// Memory that buffered rows may use before they are written as one data file, in bytes: about 60,000 rows. The limit
/// is checked after each page.
const MAX_BUFFERED_ROW_BYTES: usize = 32 << 20;
/// How many times a page is retried while the metadata is unavailable, so that an election does not restart the report.
const MAX_RETRIES: usize = 10;
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The key and version after which a page begins.
type ReportPosition = (ListFrom, Option<VersionSelector>);

#[derive(Serialize)]
struct ReportFile {
    key: String,
    size: usize,
    #[serde(rename = "MD5checksum")]
    md5: String,
}

pub struct InventoryReport<'a> {
    pub access: &'a BucketAccess,
    pub inventory: &'a InventoryConfig,
}

impl InventoryReport<'_> {
    /// Lists the bucket and writes the report's data files and manifests, renewing `lease`, this gateway's exclusive
    /// claim on the report, as needed.
    ///
    /// # Errors
    /// Any read or write error, or loss of the lease. Files already written remain, but no manifest lists them.
    pub async fn generate_and_upload(&self, lease: &mut ReportLease<'_>) -> Result<(), S3Error> {
        let started_ms = now_ms();
        let mut files = Vec::new();
        let mut rows = Vec::new();
        let mut len = 0;
        let mut next = Some((ListFrom::Start, None));
        while let Some(position) = next {
            lease.renew_if_due().await?;
            let page;
            (page, next) = retry_transient(|| self.read_page_with_labels(position.clone())).await?;
            len += page.iter().map(row_memory_size).sum::<usize>();
            rows.extend(page);
            if len >= MAX_BUFFERED_ROW_BYTES || next.is_none() && !rows.is_empty() {
                files.push(self.put_data_file(std::mem::take(&mut rows)).await?);
                len = 0;
            }
        }
        self.put_manifests(&files, started_ms).await
    }

    /// Returns one page of rows with their labels, and the position of the next page, if any.
    async fn read_page_with_labels(
        &self,
        (from, after): ReportPosition,
    ) -> Result<(Vec<InventoryRow>, Option<ReportPosition>), S3Error> {
        let (page, more) = self.read_page(from, after).await?;
        let position_after = |last: &InventoryRow| {
            (ListFrom::AfterKey(last.key.clone()), Some(VersionSelector::Id(last.record.version)))
        };
        let next = page.last().filter(|_| more).map(position_after);
        let rows = stream::iter(page).map(|row| self.load_labels_if_needed(row)).buffered(MAX_CONCURRENT_LOOKUPS);
        Ok((rows.try_collect::<Vec<_>>().await?.into_iter().flatten().collect(), next))
    }

    /// Returns one page of rows, and whether more follow.
    async fn read_page(
        &self,
        from: ListFrom,
        after: Option<VersionSelector>,
    ) -> Result<(Vec<InventoryRow>, bool), S3Error> {
        let prefix = || self.inventory.filter_prefix.clone();
        let from = || from.clone();
        let limit = PAGE_SIZE;
        let row = |key, record: VersionRecord, is_latest| {
            Some(InventoryRow { bucket: self.access.bucket_name().to_owned(), key, record, is_latest })
        };
        let object_row = |entry| match entry {
            ListEntry::Key(key, record) => row(key, record, true),
            ListEntry::CommonPrefix(_) => None,
        };
        let version_row = |entry| match entry {
            VersionEntry::Version { key, record, is_latest } => row(key, *record, is_latest),
            VersionEntry::CommonPrefix(_) => None,
        };
        if self.inventory.all_versions {
            let query =
                |bucket| queries::Versions { bucket, prefix: prefix(), delimiter: None, from: from(), after, limit };
            let (_, ListingPage { entries, more }) = self.access.query_bucket_group(query).await?;
            return Ok((entries.into_iter().filter_map(version_row).collect(), more));
        }
        let query = |bucket| queries::List { bucket, prefix: prefix(), delimiter: None, from: from(), limit };
        let (_, ListingPage { entries, more }) = self.access.query_bucket_group(query).await?;
        Ok((entries.into_iter().filter_map(object_row).collect(), more))
    }

    /// Adds the version's labels (its encryption and Object Lock state) to `row` if a column needs them. Returns `None`
    /// if the version was deleted after it was listed.
    async fn load_labels_if_needed(&self, row: InventoryRow) -> Result<Option<InventoryRow>, S3Error> {
        if row.record.is_delete_marker() || !self.inventory.columns.iter().any(|column| column.needs_labels) {
            return Ok(Some(row));
        }
        // Look up a null version as such, so that a key that was overwritten meanwhile is still found.
        let selector = if row.record.null { VersionSelector::Null } else { VersionSelector::Id(row.record.version) };
        let query = |bucket| queries::Object {
            bucket,
            key: row.key.clone(),
            which: selector,
            wanted: ByteSelection::Nothing,
            limit: 0,
        };
        let object = self.access.query_bucket_group(query).await?.1.object;
        Ok(object.map(|object| {
            let mut record = object.record;
            record.attributes = ObjectAttributes { labels: record.attributes.labels, ..ObjectAttributes::default() };
            InventoryRow { record, ..row }
        }))
    }

    async fn put_data_file(&self, rows: Vec<InventoryRow>) -> Result<ReportFile, S3Error> {
        let format = self.inventory.format;
        let columns = self.inventory.columns.clone();
        let encoded = runtime::spawn_blocking(move || format.encode_rows(&columns, &rows)).await;
        let bytes = encoded.unwrap_or_else(|error| Err(error.into()));
        let bytes = bytes.map_err(|error| S3Error::with_message(Code::InternalError, error.to_string()))?;
        self.put_report_file(&format!("data/{:032x}.{}", rand::random::<u128>(), format.extension()), bytes).await
    }

    async fn put_manifests(&self, files: &[ReportFile], started_ms: u64) -> Result<(), S3Error> {
        let InventoryConfig { destination_bucket: target, format, columns, .. } = self.inventory;
        let minute: String =
            format_iso_8601(started_ms).replace(':', "-").chars().take("YYYY-MM-DDTHH-MM".len()).collect();
        let links: Vec<String> = files.iter().map(|file| format!("s3://{target}/{}", file.key)).collect();
        self.put_report_file(&format!("hive/dt={}/symlink.txt", minute.replace('T', "-")), links.join("\n").into())
            .await?;
        let manifest = json!({
            "sourceBucket": self.access.bucket_name(),
            "destinationBucket": format!("{BUCKET_ARN_PREFIX}{target}"),
            "version": "2016-11-30",
            "creationTimestamp": started_ms.to_string(),
            "fileFormat": format.name(),
            "fileSchema": format.file_schema(columns),
            "files": files,
        });
        let manifest =
            self.put_report_file(&format!("{minute}Z/manifest.json"), format!("{manifest:#}").into()).await?;
        self.put_report_file(&format!("{minute}Z/manifest.checksum"), manifest.md5.into()).await.map(drop)
    }

    async fn put_report_file(&self, name: &str, bytes: Vec<u8>) -> Result<ReportFile, S3Error> {
        let Self { access, inventory } = self;
        let key = inventory.report_key(access.bucket_name(), name);
        let file = ReportFile { key, size: bytes.len(), md5: hex::encode(Md5::digest(&bytes)) };
        let destination = (inventory.destination_bucket.as_str(), file.key.as_str());
        as_owner::put_object_as_owner(
            access.gateway(),
            access.bucket_owner(),
            destination,
            inventory.encryption_headers.clone(),
            bytes.into(),
        )
        .await?;
        Ok(file)
    }
}

/// Estimates a row's memory use, in bytes.
fn row_memory_size(row: &InventoryRow) -> usize {
    let labels: usize = row.record.attributes.labels.iter().map(|(_, label)| label.len()).sum();
    size_of::<InventoryRow>() + row.bucket.len() + row.key.len() + labels
}

/// Repeats a read after temporary failures, at most [`MAX_RETRIES`] times.
async fn retry_transient<T, F: Future<Output = Result<T, S3Error>>>(read: impl Fn() -> F) -> Result<T, S3Error> {
    for _ in 0..MAX_RETRIES {
        match read().await {
            Err(error) if matches!(error.code, Code::ServiceUnavailable | Code::SlowDown) => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    read().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_page_is_retried_only_after_temporary_failures() {
        for (code, expected) in [(Code::ServiceUnavailable, MAX_RETRIES + 1), (Code::AccessDenied, 1)] {
            let reads = Cell::new(0);
            let read = || {
                reads.set(reads.get() + 1);
                std::future::ready(Err::<(), S3Error>(code.into()))
            };
            assert_eq!((retry_transient(read).await.unwrap_err().code, reads.get()), (code, expected));
        }
    }
}
