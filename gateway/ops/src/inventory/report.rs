//! Generates one inventory report: the data files, then the manifests that list them. `manifest.checksum` is written
//! last and marks the report as complete.
//!
//! All files are under `PREFIX/SOURCE-BUCKET/ID/`, in S3's layout, with about 60,000 rows in each data file. The
//! encryption, lock and replication columns cost one more metadata read per version.
//!
//! The report runs as the bucket's owner, without `aws:SourceIp`. It fails if a policy denies the owner the listing,
//! the write or `s3:GetInventoryConfiguration`.

use std::time::Duration;

use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::Page;
use cairn_storage_api::meta::query::{ListEntry, ListFrom, VersionEntry, Wanted};
use cairn_storage_api::meta::record::{Attributes, VersionRecord, VersionSelector};
use cairn_storage_base::runtime;
use cairn_storage_base::types::now_ms;
use futures::{StreamExt, TryStreamExt, stream};
use md5::{Digest, Md5};
use serde::Serialize;
use serde_json::json;

use super::columns::Row;
use super::schedule::Lease;
use super::{BUCKET_ARN, Inventory};
use crate::as_owner;

/// Number of versions fetched per query.
const PAGE: u32 = 1_000;
/// Maximum concurrent queries for the encryption and Object Lock state of versions, which listings omit.
const CONCURRENT_LOOKUPS: usize = 16;
/// Memory that buffered rows may use before they are written as one data file, in bytes: about 60,000 rows. The limit
/// is checked after each page.
const FILE_LEN: usize = 32 << 20;
/// How many times a page is retried while the metadata is unavailable, so that an election does not restart the report.
const RETRIES: usize = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The key and version after which a page begins.
type Position = (ListFrom, Option<VersionSelector>);

#[derive(Serialize)]
struct File {
    key: String,
    size: usize,
    #[serde(rename = "MD5checksum")]
    md5: String,
}

pub struct Report<'a> {
    pub access: &'a Access,
    pub inventory: &'a Inventory,
}

impl Report<'_> {
    /// Lists the bucket and writes the report's data files and manifests, renewing `lease`, this gateway's exclusive
    /// claim on the report, as needed.
    ///
    /// # Errors
    /// Any read or write error, or loss of the lease. Files already written remain, but no manifest lists them.
    pub async fn generate(&self, lease: &mut Lease<'_>) -> Result<(), S3Error> {
        let began_ms = now_ms();
        let (mut files, mut rows, mut len) = (Vec::new(), Vec::new(), 0);
        let mut next = Some((ListFrom::Start, None));
        while let Some(position) = next {
            lease.keep().await?;
            let page;
            (page, next) = retry(|| self.labelled_page(position.clone())).await?;
            len += page.iter().map(weight).sum::<usize>();
            rows.extend(page);
            if len >= FILE_LEN || next.is_none() && !rows.is_empty() {
                files.push(self.put_rows(std::mem::take(&mut rows)).await?);
                len = 0;
            }
        }
        self.put_manifests(&files, began_ms).await
    }

    /// Returns one page of rows with their labels, and the position of the next page, if any.
    async fn labelled_page(&self, (from, after): Position) -> Result<(Vec<Row>, Option<Position>), S3Error> {
        let (page, more) = self.page(from, after).await?;
        let behind =
            |last: &Row| (ListFrom::AfterKey(last.key.clone()), Some(VersionSelector::Id(last.record.version)));
        let next = page.last().filter(|_| more).map(behind);
        let rows = stream::iter(page).map(|row| self.with_labels(row)).buffered(CONCURRENT_LOOKUPS);
        Ok((rows.try_collect::<Vec<_>>().await?.into_iter().flatten().collect(), next))
    }

    /// Returns one page of rows, and whether more follow.
    async fn page(&self, from: ListFrom, after: Option<VersionSelector>) -> Result<(Vec<Row>, bool), S3Error> {
        let (prefix, from, limit) = (|| self.inventory.filter.clone(), || from.clone(), PAGE);
        let row = |key, record: VersionRecord, is_latest| {
            Some(Row { bucket: self.access.bucket().to_owned(), key, record, is_latest })
        };
        let of_object = |entry| match entry {
            ListEntry::Key(key, record) => row(key, record, true),
            ListEntry::CommonPrefix(_) => None,
        };
        let of_version = |entry| match entry {
            VersionEntry::Version { key, record, is_latest } => row(key, *record, is_latest),
            VersionEntry::CommonPrefix(_) => None,
        };
        if self.inventory.all_versions {
            let query =
                |bucket| queries::Versions { bucket, prefix: prefix(), delimiter: None, from: from(), after, limit };
            let Page { entries, more } = self.access.read(query).await?.1;
            return Ok((entries.into_iter().filter_map(of_version).collect(), more));
        }
        let query = |bucket| queries::List { bucket, prefix: prefix(), delimiter: None, from: from(), limit };
        let Page { entries, more } = self.access.read(query).await?.1;
        Ok((entries.into_iter().filter_map(of_object).collect(), more))
    }

    /// Adds the version's labels (its encryption and Object Lock state) to `row` if a column needs them. Returns `None`
    /// if the version was deleted after it was listed.
    async fn with_labels(&self, row: Row) -> Result<Option<Row>, S3Error> {
        if row.record.is_delete_marker() || !self.inventory.columns.iter().any(|column| column.needs_labels) {
            return Ok(Some(row));
        }
        // Look up a null version as such, so that a key that was overwritten meanwhile is still found.
        let which = if row.record.null { VersionSelector::Null } else { VersionSelector::Id(row.record.version) };
        let query = |bucket| queries::Object { bucket, key: row.key.clone(), which, wanted: Wanted::Nothing, limit: 0 };
        let object = self.access.read(query).await?.1.object;
        Ok(object.map(|object| {
            let mut record = object.record;
            record.attributes = Attributes { labels: record.attributes.labels, ..Attributes::default() };
            Row { record, ..row }
        }))
    }

    async fn put_rows(&self, rows: Vec<Row>) -> Result<File, S3Error> {
        let (format, columns) = (self.inventory.format, self.inventory.columns.clone());
        let written = runtime::spawn_blocking(move || format.write(&columns, &rows)).await;
        let bytes = written.unwrap_or_else(|error| Err(error.into()));
        let bytes = bytes.map_err(|error| S3Error::with(Code::InternalError, error.to_string()))?;
        self.put(&format!("data/{:032x}.{}", rand::random::<u128>(), format.extension()), bytes).await
    }

    async fn put_manifests(&self, files: &[File], began_ms: u64) -> Result<(), S3Error> {
        let Inventory { target, format, columns, .. } = self.inventory;
        let minute: String = iso_8601(began_ms).replace(':', "-").chars().take("YYYY-MM-DDTHH-MM".len()).collect();
        let links: Vec<String> = files.iter().map(|file| format!("s3://{target}/{}", file.key)).collect();
        self.put(&format!("hive/dt={}/symlink.txt", minute.replace('T', "-")), links.join("\n").into()).await?;
        let manifest = json!({
            "sourceBucket": self.access.bucket(),
            "destinationBucket": format!("{BUCKET_ARN}{target}"),
            "version": "2016-11-30",
            "creationTimestamp": began_ms.to_string(),
            "fileFormat": format.name(),
            "fileSchema": format.schema(columns),
            "files": files,
        });
        let manifest = self.put(&format!("{minute}Z/manifest.json"), format!("{manifest:#}").into()).await?;
        self.put(&format!("{minute}Z/manifest.checksum"), manifest.md5.into()).await.map(drop)
    }

    async fn put(&self, name: &str, bytes: Vec<u8>) -> Result<File, S3Error> {
        let Self { access, inventory } = self;
        let key = inventory.key(access.bucket(), name);
        let file = File { key, size: bytes.len(), md5: hex::encode(Md5::digest(&bytes)) };
        let place = (inventory.target.as_str(), file.key.as_str());
        as_owner::put(access.gateway(), access.owner(), place, inventory.encryption.clone(), bytes.into()).await?;
        Ok(file)
    }
}

/// Estimates a row's memory use, in bytes.
fn weight(row: &Row) -> usize {
    let labels: usize = row.record.attributes.labels.iter().map(|(_, label)| label.len()).sum();
    size_of::<Row>() + row.bucket.len() + row.key.len() + labels
}

/// Repeats a read after temporary failures, at most [`RETRIES`] times.
async fn retry<T, F: Future<Output = Result<T, S3Error>>>(read: impl Fn() -> F) -> Result<T, S3Error> {
    for _ in 0..RETRIES {
        match read().await {
            Err(error) if matches!(error.code, Code::ServiceUnavailable | Code::SlowDown) => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    read().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_page_is_retried_only_after_temporary_failures() {
        for (code, expected) in [(Code::ServiceUnavailable, RETRIES + 1), (Code::AccessDenied, 1)] {
            let reads = Cell::new(0);
            let read = || {
                reads.set(reads.get() + 1);
                std::future::ready(Err::<(), S3Error>(code.into()))
            };
            assert_eq!((retry(read).await.unwrap_err().code, reads.get()), (code, expected));
        }
    }
}
