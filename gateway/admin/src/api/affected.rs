//! Names the objects, noncurrent versions, parts of open uploads and history that need given chunks.

use std::collections::{BTreeSet, HashSet};

use cairn_gateway_admin_types::chunks::{Affected, SearchCursor};
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{S3Error, invalid_argument};
use cairn_gateway_protocol::operation::version_name;
use cairn_storage_api::client::{Client, undelete};
use cairn_storage_api::meta::history::SavedState;
use cairn_storage_api::meta::queries::Page;
use cairn_storage_api::meta::query::{ListFrom, UploadEntry, VersionEntry};
use cairn_storage_api::meta::record::{Body, DirectoryEntry, UploadRecord, VersionRecord, VersionSelector};
use cairn_storage_api::meta::{TypedQuery, queries};
use cairn_storage_base::types::{BucketId, ChunkId, GroupId, Level, ManifestId, UploadId};

/// The most entries (manifests, versions, chunks or parts) that one metadata query returns.
const PAGE: u32 = 10_000;
/// The number of metadata queries after which a page of versions ends, and the maximum number of uploads per page.
const MAX_QUERIES: usize = 1000;
/// The maximum size of the request body, which is the JSON list of chunks, in bytes.
const MAX_CHUNKS_LEN: usize = 1 << 20;
/// The prefix of a `version` cursor that holds an upload ID. A bucket's uploads are searched after its versions.
const UPLOAD_PREFIX: &str = "upload-";
/// The prefix of a `version` cursor that holds a position in a key's history, which is searched last.
const HISTORY_PREFIX: &str = "history-";
/// Joins the name and the id of a deleted bucket, in cursors and results. No bucket name contains it.
const DELETED: &str = "_deleted_";

/// A bucket to search. Deleted buckets that are still retained come after all others.
struct Searched {
    name: String,
    id: BucketId,
    group: GroupId,
}

impl From<DirectoryEntry> for Searched {
    fn from(DirectoryEntry { name, id, group, .. }: DirectoryEntry) -> Self {
        Self { name, id, group }
    }
}

/// Searches one page of a bucket for the objects and parts that need the chunks listed in the request body.
///
/// # Errors
/// `InvalidArgument`, or the error of a Raft group that does not respond.
pub async fn objects(gateway: &Gateway, pass: Pass, mut request: Request) -> Result<Affected, S3Error> {
    request.document_len = MAX_CHUNKS_LEN;
    let document = request.read_document(gateway).await?;
    let texts: Vec<String> =
        serde_json::from_slice(&document).map_err(|_| invalid_argument("The body must be a JSON list of chunks."))?;
    drop(document);
    let chunks: Result<Vec<ChunkId>, _> = texts.iter().map(|text| text.parse().map(ChunkId::chunk)).collect();
    let chunks = chunks.map_err(|_| invalid_argument("The list contains an invalid chunk ID."))?;

    let bucket = match request.query.get("bucket") {
        Some(name) => match deleted_id(name) {
            Some(id) => deleted_after(gateway, pass, id.saturating_sub(1)).await?,
            None => gateway.directory_entry(pass, name).await?.map(Searched::from),
        },
        None => bucket_after(gateway, pass, None).await?,
    };
    let Some(bucket) = bucket else {
        return Ok(Affected::default());
    };
    let hashes = chunks.iter().filter(|id| id.group == bucket.group).map(|id| id.hash).collect();
    let mut search = Search::new(gateway.client(pass), &bucket, hashes).await?;
    let from = request.query.get("after").map_or(ListFrom::Start, |key| ListFrom::AfterKey(key.to_owned()));
    let position = request.query.get("version").unwrap_or_default();
    let in_history = request.query.get("after").zip(position.strip_prefix(HISTORY_PREFIX));
    let in_history = in_history.and_then(|(key, position)| Some((key.to_owned(), position.parse::<u128>().ok()?)));
    let last = match position.strip_prefix(UPLOAD_PREFIX) {
        _ if search.manifests.is_empty() || in_history.is_some() => None,
        Some(upload) => search.uploads(from, upload.parse().ok()).await?,
        None => match search.versions(from, position.parse().ok().map(VersionSelector::Id)).await? {
            None => search.uploads(ListFrom::Start, None).await?,
            last => last,
        },
    };
    let last = match last {
        None if !search.manifests.is_empty() && gateway.level() >= Level::V4 => search.history(in_history).await?,
        last => last,
    };
    let next = match last {
        Some((key, position)) => {
            Some(SearchCursor { bucket: bucket.name.clone(), after: Some(key), version: Some(position) })
        }
        None => bucket_after(gateway, pass, Some(bucket.name.clone())).await?.map(|next| SearchCursor {
            bucket: next.name,
            after: None,
            version: None,
        }),
    };
    let more = search.manifests.len() >= PAGE as usize;
    Ok(Affected { checked: search.checked as u64, next, objects: search.found, more })
}

/// The search through one page of a bucket.
struct Search<'a> {
    client: &'a Client,
    bucket: &'a Searched,
    hashes: HashSet<[u8; 32]>,
    /// The manifests (chunk lists) that list one of the requested chunks directly. This excludes the manifest of a
    /// multipart or appended object, which lists only the object's parts.
    manifests: BTreeSet<ManifestId>,
    queries: usize,
    checked: usize,
    found: Vec<String>,
}

/// The cursor of the next page: the last object key examined, and its version or upload. `None` at the end.
type Next = Option<(String, String)>;

impl<'a> Search<'a> {
    async fn new(client: &'a Client, bucket: &'a Searched, hashes: HashSet<[u8; 32]>) -> Result<Self, S3Error> {
        let mut manifests = BTreeSet::new();
        if !hashes.is_empty() {
            let query = queries::Referrers { hashes: hashes.iter().copied().collect(), limit: PAGE };
            manifests = client.read(bucket.group, query).await?;
        }
        Ok(Self { client, bucket, hashes, manifests, queries: 0, checked: 0, found: Vec::new() })
    }

    async fn query<Q: TypedQuery>(&mut self, query: Q) -> Result<Q::Response, S3Error> {
        self.queries += 1;
        Ok(self.client.read(self.bucket.group, query).await?)
    }

    async fn versions(&mut self, from: ListFrom, after: Option<VersionSelector>) -> Result<Next, S3Error> {
        let (bucket, prefix, delimiter) = (self.bucket.id, String::new(), None);
        let query = queries::Versions { bucket, prefix, delimiter, from, after, limit: PAGE };
        let Page { entries, more } = self.query(query).await?;
        let mut last = None;
        for entry in entries {
            let VersionEntry::Version { key, record, is_latest } = entry else { continue };
            self.checked += 1;
            if self.is_affected(&record).await? {
                let version = version_name(record.version, record.null);
                let suffix = if is_latest { String::new() } else { format!("?versionId={version}") };
                self.found.push(format!("s3://{}/{key}{suffix}", self.bucket.name));
            }
            last = Some((key, record.version.to_string()));
            if self.queries >= MAX_QUERIES {
                return Ok(last);
            }
        }
        Ok(last.filter(|_| more))
    }

    /// Searches the past versions that snapshots and the history window hold.
    async fn history(&mut self, after: Option<(String, u128)>) -> Result<Next, S3Error> {
        let query = queries::Saved { bucket: self.bucket.id, after, limit: PAGE };
        let Page { entries, more } = self.query(query).await?;
        let mut last = None;
        for SavedState { key, position, record } in entries {
            if let Some(record) = record {
                self.checked += 1;
                if self.is_affected(&record).await? {
                    self.found.push(format!("s3://{}/{key}?history", self.bucket.name));
                }
            }
            last = Some((key, format!("{HISTORY_PREFIX}{position}")));
            if self.queries >= MAX_QUERIES {
                return Ok(last);
            }
        }
        Ok(last.filter(|_| more))
    }

    async fn is_affected(&mut self, record: &VersionRecord) -> Result<bool, S3Error> {
        let Body::Manifest(manifest) = record.body else { return Ok(false) };
        // Completing an upload and appending both put a number of parts into the ETag.
        if self.manifests.contains(&manifest) || record.etag.parts.is_none() {
            return Ok(self.manifests.contains(&manifest));
        }
        let mut offset = 0;
        while offset < record.size {
            let spans = self.query(queries::Chunks { manifest, offset, limit: PAGE }).await?;
            if spans.iter().any(|span| self.hashes.contains(&span.hash)) {
                return Ok(true);
            }
            let end = spans.last().map(|span| span.offset.saturating_add(span.len.into()));
            let Some(end) = end.filter(|end| *end > offset) else { break };
            offset = end;
        }
        Ok(false)
    }

    async fn uploads(&mut self, from: ListFrom, after_upload: Option<UploadId>) -> Result<Next, S3Error> {
        let (bucket, prefix, delimiter) = (self.bucket.id, String::new(), None);
        let query = queries::Uploads { bucket, prefix, delimiter, from, after_upload, limit: MAX_QUERIES as u32 };
        let Page { entries, more } = self.query(query).await?;
        let mut last = None;
        for entry in entries {
            let UploadEntry::Upload(UploadRecord { id, key, .. }) = entry else { continue };
            self.checked += 1;
            let query = queries::Parts { bucket, key: key.clone(), upload: id, after: 0, limit: PAGE };
            let (_, parts) = self.query(query).await?;
            for part in parts.entries {
                if matches!(part.body, Body::Manifest(manifest) if self.manifests.contains(&manifest)) {
                    self.found
                        .push(format!("s3://{}/{key}?uploadId={id}&partNumber={}", self.bucket.name, part.number));
                }
            }
            last = Some((key, format!("{UPLOAD_PREFIX}{id}")));
        }
        Ok(last.filter(|_| more))
    }
}

async fn bucket_after(gateway: &Gateway, pass: Pass, after: Option<String>) -> Result<Option<Searched>, S3Error> {
    if let Some(id) = after.as_deref().and_then(deleted_id) {
        return deleted_after(gateway, pass, id).await;
    }
    let query = queries::DirectoryList { owner: None, prefix: String::new(), after, limit: 1 };
    match gateway.read_root(pass, query).await?.entries.pop() {
        Some(entry) => Ok(Some(entry.into())),
        None => deleted_after(gateway, pass, 0).await,
    }
}

fn deleted_id(name: &str) -> Option<u64> {
    name.split_once(DELETED)?.1.parse().ok()
}

async fn deleted_after(gateway: &Gateway, pass: Pass, id: u64) -> Result<Option<Searched>, S3Error> {
    let next = undelete::list(gateway.client(pass), BucketId(id), 1).await?.pop();
    Ok(next.map(|(group, bucket)| {
        let id = bucket.record.id;
        Searched { name: format!("{}{DELETED}{}", bucket.record.name, id.0), id, group }
    }))
}
