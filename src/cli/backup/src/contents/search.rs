//! Searches a bucket of a backup for the versions, annotations, uploads and history that need faulty chunks.

use std::collections::{HashMap, HashSet};
use std::fmt;

use anyhow::{Context, Result};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{ListFrom, UploadEntry, VersionEntry};
use cairn_storage_api::meta::record::{Body, DirectoryEntry, VersionRecord, VersionSelector};
use serde::Serialize;
use tokio::task::yield_now;

use super::group::{Group, PAGE, version_name};
use crate::repository::Fault;

/// The most parts of an upload.
const MAX_PARTS: u32 = 10_000;

/// Data that cannot be restored. Its `Display` does not escape the key.
#[derive(Debug, Serialize)]
pub struct Loss {
    pub bucket: Option<String>,
    pub key: Option<String>,
    #[serde(flatten)]
    pub place: Place,
    /// The first file of the repository that the data lacks.
    pub fault: Fault,
}

/// The kind of the lost data.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum Place {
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

impl fmt::Display for Loss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(bucket) = &self.bucket {
            write!(formatter, "s3://{bucket}/{}", self.key.as_deref().unwrap_or_default())?;
        }
        match &self.place {
            Place::Bucket => write!(formatter, " (the whole bucket)")?,
            Place::Object => {}
            Place::Version { version_id } => write!(formatter, " (noncurrent version {version_id})")?,
            Place::Annotation { version_id, name } => {
                write!(formatter, " (annotation {name} of version {version_id})")?
            }
            Place::Part { upload_id, number } => write!(formatter, " (part {number} of open upload {upload_id})")?,
            Place::History => write!(formatter, " (in a snapshot or the history window)")?,
            Place::Unlisted => write!(formatter, "no listed object, but possibly a deleted bucket")?,
        }
        write!(formatter, ": {}", self.fault)
    }
}

pub(super) struct Search<'a> {
    pub group: &'a Group,
    pub bucket: &'a DirectoryEntry,
    pub faults: &'a HashMap<[u8; 32], Fault>,
    /// The faulty chunks that the losses so far account for.
    pub named: &'a mut HashSet<[u8; 32]>,
    pub each: &'a mut dyn FnMut(Loss),
}

impl Search<'_> {
    pub async fn run(mut self) -> Result<()> {
        self.versions().await?;
        self.uploads().await?;
        self.history().await
    }

    async fn versions(&mut self) -> Result<()> {
        let mut listing = self.group.list(self.bucket.id, "").versions(true);
        while let Some(page) = listing.next_page().await? {
            for entry in page {
                let VersionEntry::Version { key, record, is_latest } = entry else { continue };
                let place =
                    if is_latest { Place::Object } else { Place::Version { version_id: version_name(&record) } };
                self.check(&key, &record.body, record.size, place)?;
                self.annotations(&key, &record)?;
            }
        }
        Ok(())
    }

    fn annotations(&mut self, key: &str, record: &VersionRecord) -> Result<()> {
        let mut next = Some(String::new());
        while let Some(after) = next.take() {
            let query = queries::Annotations {
                bucket: self.bucket.id,
                key: key.to_owned(),
                which: VersionSelector::Id(record.version),
                prefix: String::new(),
                after,
                limit: PAGE,
                with_bytes: false,
            };
            let Ok((_, page)) = self.group.query(query)? else { break };
            for (name, annotation) in page.entries {
                next = page.more.then(|| name.clone());
                let place = Place::Annotation { version_id: version_name(record), name };
                self.check(key, &annotation.record.body, annotation.record.size, place)?;
            }
        }
        Ok(())
    }

    async fn uploads(&mut self) -> Result<()> {
        let (bucket, mut next) = (self.bucket.id, Some((ListFrom::Start, None)));
        while let Some((from, after_upload)) = next.take() {
            let (prefix, delimiter) = (String::new(), None);
            let page =
                self.group.query(queries::Uploads { bucket, prefix, delimiter, from, after_upload, limit: PAGE })?;
            for entry in page.entries {
                let UploadEntry::Upload(open) = entry else { continue };
                let query =
                    queries::Parts { bucket, key: open.key.clone(), upload: open.id, after: 0, limit: MAX_PARTS };
                for part in self.group.query(query)?.1.entries {
                    let place = Place::Part { upload_id: open.id.to_string(), number: part.number };
                    self.check(&open.key, &part.body, part.size, place)?;
                }
                next = page.more.then_some((ListFrom::AfterKey(open.key), Some(open.id)));
                yield_now().await;
            }
        }
        Ok(())
    }

    async fn history(&mut self) -> Result<()> {
        let mut after = None;
        loop {
            let page = self.group.query(queries::Saved { bucket: self.bucket.id, after: after.take(), limit: PAGE })?;
            for saved in page.entries {
                if let Some(record) = &saved.record {
                    self.check(&saved.key, &record.body, record.size, Place::History)?;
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
    fn check(&mut self, key: &str, body: &Body, size: u64, place: Place) -> Result<()> {
        let Body::Manifest(manifest) = *body else { return Ok(()) };
        let (mut offset, mut first_fault) = (0, None);
        while offset < size {
            let spans = self.group.query(queries::Chunks { manifest, offset, limit: PAGE })?;
            for (hash, fault) in spans.iter().filter_map(|span| self.faults.get_key_value(&span.hash)) {
                self.named.insert(*hash);
                first_fault = first_fault.or(Some(fault));
            }
            let end = spans.last().map(|span| span.offset.saturating_add(span.len.into()));
            offset = end.filter(|end| *end > offset).context("the backup's list of chunks is incomplete")?;
        }
        if let Some(fault) = first_fault.cloned() {
            (self.each)(Loss { bucket: Some(self.bucket.name.clone()), key: Some(key.to_owned()), place, fault });
        }
        Ok(())
    }
}
