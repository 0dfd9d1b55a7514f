//! Searches a bucket of a backup for the versions, annotations, uploads and history that need faulty chunks.

use std::collections::{HashMap, HashSet};
use std::fmt;

use anyhow::{Context, Result};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{ListFrom, UploadEntry, VersionEntry};
use cairn_storage_api::meta::record::{DirectoryEntry, StoredBody, VersionRecord, VersionSelector};
use serde::Serialize;
use tokio::task::yield_now;

use super::group::{QUERY_PAGE_LEN, UnpackedGroup, s3_version_id};
use crate::repository::RepositoryFault;

/// The most parts of an upload.
const MAX_PARTS: u32 = 10_000;

/// Data that cannot be restored. Its `Display` does not escape the key.
#[derive(Debug, Serialize)]
pub struct BackupLoss {
    pub bucket: Option<String>,
    pub key: Option<String>,
    #[serde(flatten)]
    pub place: LossKind,
    /// The first file of the repository that the data lacks.
    pub fault: RepositoryFault,
}

/// The kind of the lost data.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum LossKind {
    Bucket,
    Object,
    Version {
        version_id: String,
    },
    Annotation {
        version_id: String,
        name: String,
    },
    Part {
        upload_id: String,
        number: u16,
    },
    History,
    /// No listing shows the data, for example because its bucket is deleted.
    Unlisted,
}

impl fmt::Display for BackupLoss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(bucket) = &self.bucket {
            write!(formatter, "s3://{bucket}/{}", self.key.as_deref().unwrap_or_default())?;
        }
        match &self.place {
            LossKind::Bucket => write!(formatter, " (the whole bucket)")?,
            LossKind::Object => {}
            LossKind::Version { version_id } => write!(formatter, " (noncurrent version {version_id})")?,
            LossKind::Annotation { version_id, name } => {
                write!(formatter, " (annotation {name} of version {version_id})")?
            }
            LossKind::Part { upload_id, number } => write!(formatter, " (part {number} of open upload {upload_id})")?,
            LossKind::History => write!(formatter, " (in a snapshot or the history window)")?,
            LossKind::Unlisted => write!(formatter, "no listed object, but possibly a deleted bucket")?,
        }
        write!(formatter, ": {}", self.fault)
    }
}

pub(super) struct LossSearch<'a> {
    pub group: &'a UnpackedGroup,
    pub bucket: &'a DirectoryEntry,
    pub faults: &'a HashMap<[u8; 32], RepositoryFault>,
    /// The faulty chunks that the losses so far account for.
    pub reported_chunks: &'a mut HashSet<[u8; 32]>,
    pub on_loss: &'a mut dyn FnMut(BackupLoss),
}

impl LossSearch<'_> {
    pub async fn run(mut self) -> Result<()> {
        self.search_versions().await?;
        self.report_damaged_upload_parts().await?;
        self.search_history().await
    }

    async fn search_versions(&mut self) -> Result<()> {
        let mut listing = self.group.start_listing(self.bucket.id, "").with_versions(true);
        while let Some(page) = listing.next_page().await? {
            for entry in page {
                let VersionEntry::Version { key, record, is_latest } = entry else { continue };
                let place =
                    if is_latest { LossKind::Object } else { LossKind::Version { version_id: s3_version_id(&record) } };
                self.report_if_faulty(&key, &record.body, record.size, place)?;
                self.report_damaged_annotations(&key, &record)?;
            }
        }
        Ok(())
    }

    fn report_damaged_annotations(&mut self, key: &str, record: &VersionRecord) -> Result<()> {
        let mut next = Some(String::new());
        while let Some(after) = next.take() {
            let query = queries::Annotations {
                bucket: self.bucket.id,
                key: key.to_owned(),
                which: VersionSelector::Id(record.version),
                prefix: String::new(),
                after,
                limit: QUERY_PAGE_LEN,
                with_bytes: false,
            };
            let Ok((_, page)) = self.group.query(query)? else { break };
            for (name, annotation) in page.entries {
                next = page.more.then(|| name.clone());
                let place = LossKind::Annotation { version_id: s3_version_id(record), name };
                self.report_if_faulty(key, &annotation.record.body, annotation.record.size, place)?;
            }
        }
        Ok(())
    }

    async fn report_damaged_upload_parts(&mut self) -> Result<()> {
        let bucket = self.bucket.id;
        let mut next = Some((ListFrom::Start, None));
        while let Some((from, after_upload)) = next.take() {
            let prefix = String::new();
            let delimiter = None;
            let page = self.group.query(queries::Uploads {
                bucket,
                prefix,
                delimiter,
                from,
                after_upload,
                limit: QUERY_PAGE_LEN,
            })?;
            for entry in page.entries {
                let UploadEntry::Upload(upload) = entry else { continue };
                let query =
                    queries::Parts { bucket, key: upload.key.clone(), upload: upload.id, after: 0, limit: MAX_PARTS };
                for part in self.group.query(query)?.1.entries {
                    let place = LossKind::Part { upload_id: upload.id.to_string(), number: part.number };
                    self.report_if_faulty(&upload.key, &part.body, part.size, place)?;
                }
                next = page.more.then_some((ListFrom::AfterKey(upload.key), Some(upload.id)));
                yield_now().await;
            }
        }
        Ok(())
    }

    async fn search_history(&mut self) -> Result<()> {
        let mut after = None;
        loop {
            let page = self.group.query(queries::Saved {
                bucket: self.bucket.id,
                after: after.take(),
                limit: QUERY_PAGE_LEN,
            })?;
            for saved in page.entries {
                if let Some(record) = &saved.record {
                    self.report_if_faulty(&saved.key, &record.body, record.size, LossKind::History)?;
                }
                after = Some((saved.key, saved.position));
            }
            if !page.more || after.is_none() {
                return Ok(());
            }
            yield_now().await;
        }
    }

    /// Reports a body if one of its chunks is faulty.
    fn report_if_faulty(&mut self, key: &str, body: &StoredBody, size: u64, place: LossKind) -> Result<()> {
        let StoredBody::Manifest(manifest) = *body else { return Ok(()) };
        let mut offset = 0;
        let mut first_fault = None;
        while offset < size {
            let spans = self.group.query(queries::Chunks { manifest, offset, limit: QUERY_PAGE_LEN })?;
            for (hash, fault) in spans.iter().filter_map(|span| self.faults.get_key_value(&span.hash)) {
                self.reported_chunks.insert(*hash);
                first_fault = first_fault.or(Some(fault));
            }
            let end = spans.last().map(|span| span.offset.saturating_add(span.len.into()));
            offset = end.filter(|end| *end > offset).context("the backup's list of chunks is incomplete")?;
        }
        if let Some(fault) = first_fault.cloned() {
            (self.on_loss)(BackupLoss {
                bucket: Some(self.bucket.name.clone()),
                key: Some(key.to_owned()),
                place,
                fault,
            });
        }
        Ok(())
    }
}
