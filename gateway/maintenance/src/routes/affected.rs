//! Names the objects, noncurrent versions, parts of open uploads and history that need given chunks.

use std::collections::{BTreeSet, HashSet};

use cairn_gateway_admin_types::chunks::{AffectedObjects, SearchCursor};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{S3Error, invalid_argument};
use cairn_gateway_protocol::operation::format_version_id;
use cairn_storage_api::client::{Client, undelete};
use cairn_storage_api::meta::history::SavedState;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::{ListFrom, UploadEntry, VersionEntry};
use cairn_storage_api::meta::record::{DirectoryEntry, StoredBody, UploadRecord, VersionRecord, VersionSelector};
use cairn_storage_api::meta::{TypedQuery, queries};
use cairn_storage_base::types::{BucketId, ChunkId, ClusterLevel, GroupId, ManifestId, UploadId};

/// The most entries (manifests, versions, chunks or parts) that one metadata query returns.
const PAGE_SIZE: u32 = 10_000;
/// The number of metadata queries after which a page of versions ends, and the maximum number of uploads per page.
const MAX_QUERIES: usize = 1000;
/// The maximum size of the request body, which is the JSON list of chunks, in bytes.
const MAX_BODY_LEN: usize = 1 << 20;
/// The prefix of a `version` cursor that holds an upload ID. A bucket's uploads are searched after its versions.
const UPLOAD_CURSOR_PREFIX: &str = "upload-";
/// The prefix of a `version` cursor that holds a position in a key's history, which is searched last.
const HISTORY_CURSOR_PREFIX: &str = "history-";
/// Joins the name and the id of a deleted bucket, in cursors and results. No bucket name contains it.
const DELETED_SEPARATOR: &str = "_deleted_";

/// A bucket to search. Deleted buckets that are still retained come after all others.
struct SearchedBucket {
    name: String,
    id: BucketId,
    group: GroupId,
}

impl From<DirectoryEntry> for SearchedBucket {
    fn from(DirectoryEntry { name, id, group, .. }: DirectoryEntry) -> Self {
        Self { name, id, group }
    }
}

/// Searches one page of a bucket for the objects and parts that need the chunks listed in the request body.
///
/// # Errors
/// `InvalidArgument`, or the error of a Raft group that does not respond.
pub async fn search_page_for_affected_objects(
    gateway: &Gateway,
    pass: AuthorizedPass,
    mut request: GatewayRequest,
) -> Result<AffectedObjects, S3Error> {
    request.document_len = MAX_BODY_LEN;
    let document = request.read_verified_body(gateway).await?;
    let chunk_ids: Vec<String> =
        serde_json::from_slice(&document).map_err(|_| invalid_argument("The body must be a JSON list of chunks."))?;
    drop(document);
    let chunks: Result<Vec<ChunkId>, _> = chunk_ids.iter().map(|text| text.parse().map(ChunkId::chunk_id)).collect();
    let chunks = chunks.map_err(|_| invalid_argument("The list contains an invalid chunk ID."))?;

    let bucket = match request.query.get("bucket") {
        Some(name) => match parse_deleted_id(name) {
            Some(id) => next_deleted_bucket(gateway, pass, id.saturating_sub(1)).await?,
            None => gateway.read_directory_entry(pass, name).await?.map(SearchedBucket::from),
        },
        None => next_live_or_deleted_bucket(gateway, pass, None).await?,
    };
    let Some(bucket) = bucket else {
        return Ok(AffectedObjects::default());
    };
    let hashes = chunks.iter().filter(|id| id.group == bucket.group).map(|id| id.hash).collect();
    let mut search = AffectedSearch::new(gateway.client(pass), &bucket, hashes).await?;
    let from = request.query.get("after").map_or(ListFrom::Start, |key| ListFrom::AfterKey(key.to_owned()));
    let position = request.query.get("version").unwrap_or_default();
    let history_cursor = request.query.get("after").zip(position.strip_prefix(HISTORY_CURSOR_PREFIX));
    let history_cursor =
        history_cursor.and_then(|(key, position)| Some((key.to_owned(), position.parse::<u128>().ok()?)));
    let cursor = match position.strip_prefix(UPLOAD_CURSOR_PREFIX) {
        _ if search.manifests.is_empty() || history_cursor.is_some() => None,
        Some(upload) => search.collect_affected_upload_parts(from, upload.parse().ok()).await?,
        None => match search.collect_affected_versions(from, position.parse().ok().map(VersionSelector::Id)).await? {
            None => search.collect_affected_upload_parts(ListFrom::Start, None).await?,
            cursor => cursor,
        },
    };
    let cursor = match cursor {
        None if !search.manifests.is_empty() && gateway.cluster_level() >= ClusterLevel::V4 => {
            search.collect_affected_history(history_cursor).await?
        }
        cursor => cursor,
    };
    let next =
        match cursor {
            Some((key, position)) => {
                Some(SearchCursor { bucket: bucket.name.clone(), after: Some(key), version: Some(position) })
            }
            None => next_live_or_deleted_bucket(gateway, pass, Some(bucket.name.clone()))
                .await?
                .map(|next| SearchCursor { bucket: next.name, after: None, version: None }),
        };
    let more = search.manifests.len() >= PAGE_SIZE as usize;
    Ok(AffectedObjects { checked: search.checked_count as u64, next, objects: search.affected_urls, more })
}

/// The search through one page of a bucket.
struct AffectedSearch<'a> {
    client: &'a Client,
    bucket: &'a SearchedBucket,
    hashes: HashSet<[u8; 32]>,
    /// The manifests (chunk lists) that list one of the requested chunks directly. This excludes the manifest of a
    /// multipart or appended object, which lists only the object's parts.
    manifests: BTreeSet<ManifestId>,
    query_count: usize,
    checked_count: usize,
    affected_urls: Vec<String>,
}

/// The cursor of the next page: the last object key examined, and its version or upload. `None` at the end.
type NextCursor = Option<(String, String)>;

impl<'a> AffectedSearch<'a> {
    async fn new(client: &'a Client, bucket: &'a SearchedBucket, hashes: HashSet<[u8; 32]>) -> Result<Self, S3Error> {
        let mut manifests = BTreeSet::new();
        if !hashes.is_empty() {
            let query = queries::Referrers { hashes: hashes.iter().copied().collect(), limit: PAGE_SIZE };
            manifests = client.read(bucket.group, query).await?;
        }
        Ok(Self { client, bucket, hashes, manifests, query_count: 0, checked_count: 0, affected_urls: Vec::new() })
    }

    async fn query<Q: TypedQuery>(&mut self, query: Q) -> Result<Q::Response, S3Error> {
        self.query_count += 1;
        Ok(self.client.read(self.bucket.group, query).await?)
    }

    async fn collect_affected_versions(
        &mut self,
        from: ListFrom,
        after: Option<VersionSelector>,
    ) -> Result<NextCursor, S3Error> {
        let bucket = self.bucket.id;
        let prefix = String::new();
        let delimiter = None;
        let query = queries::Versions { bucket, prefix, delimiter, from, after, limit: PAGE_SIZE };
        let ListingPage { entries, more } = self.query(query).await?;
        let mut cursor = None;
        for entry in entries {
            let VersionEntry::Version { key, record, is_latest } = entry else { continue };
            self.checked_count += 1;
            if self.is_affected(&record).await? {
                let version = format_version_id(record.version, record.null);
                let suffix = if is_latest { String::new() } else { format!("?versionId={version}") };
                self.affected_urls.push(format!("s3://{}/{key}{suffix}", self.bucket.name));
            }
            cursor = Some((key, record.version.to_string()));
            if self.query_count >= MAX_QUERIES {
                return Ok(cursor);
            }
        }
        Ok(cursor.filter(|_| more))
    }

    /// Searches the past versions that snapshots and the history window hold.
    async fn collect_affected_history(&mut self, after: Option<(String, u128)>) -> Result<NextCursor, S3Error> {
        let query = queries::Saved { bucket: self.bucket.id, after, limit: PAGE_SIZE };
        let ListingPage { entries, more } = self.query(query).await?;
        let mut cursor = None;
        for SavedState { key, position, record } in entries {
            if let Some(record) = record {
                self.checked_count += 1;
                if self.is_affected(&record).await? {
                    self.affected_urls.push(format!("s3://{}/{key}?history", self.bucket.name));
                }
            }
            cursor = Some((key, format!("{HISTORY_CURSOR_PREFIX}{position}")));
            if self.query_count >= MAX_QUERIES {
                return Ok(cursor);
            }
        }
        Ok(cursor.filter(|_| more))
    }

    async fn is_affected(&mut self, record: &VersionRecord) -> Result<bool, S3Error> {
        let StoredBody::Manifest(manifest) = record.body else { return Ok(false) };
        // Completing an upload and appending both put a number of parts into the ETag.
        if self.manifests.contains(&manifest) || record.etag.parts.is_none() {
            return Ok(self.manifests.contains(&manifest));
        }
        let mut offset = 0;
        while offset < record.size {
            let spans = self.query(queries::Chunks { manifest, offset, limit: PAGE_SIZE }).await?;
            if spans.iter().any(|span| self.hashes.contains(&span.hash)) {
                return Ok(true);
            }
            let end = spans.last().map(|span| span.offset.saturating_add(span.len.into()));
            let Some(end) = end.filter(|end| *end > offset) else { break };
            offset = end;
        }
        Ok(false)
    }

    async fn collect_affected_upload_parts(
        &mut self,
        from: ListFrom,
        after_upload: Option<UploadId>,
    ) -> Result<NextCursor, S3Error> {
        let bucket = self.bucket.id;
        let prefix = String::new();
        let delimiter = None;
        let query = queries::Uploads { bucket, prefix, delimiter, from, after_upload, limit: MAX_QUERIES as u32 };
        let ListingPage { entries, more } = self.query(query).await?;
        let mut cursor = None;
        for entry in entries {
            let UploadEntry::Upload(UploadRecord { id, key, .. }) = entry else { continue };
            self.checked_count += 1;
            let query = queries::Parts { bucket, key: key.clone(), upload: id, after: 0, limit: PAGE_SIZE };
            let (_, parts) = self.query(query).await?;
            for part in parts.entries {
                if matches!(part.body, StoredBody::Manifest(manifest) if self.manifests.contains(&manifest)) {
                    self.affected_urls
                        .push(format!("s3://{}/{key}?uploadId={id}&partNumber={}", self.bucket.name, part.number));
                }
            }
            cursor = Some((key, format!("{UPLOAD_CURSOR_PREFIX}{id}")));
        }
        Ok(cursor.filter(|_| more))
    }
}

async fn next_live_or_deleted_bucket(
    gateway: &Gateway,
    pass: AuthorizedPass,
    after: Option<String>,
) -> Result<Option<SearchedBucket>, S3Error> {
    if let Some(id) = after.as_deref().and_then(parse_deleted_id) {
        return next_deleted_bucket(gateway, pass, id).await;
    }
    let query = queries::DirectoryList { owner: None, prefix: String::new(), after, limit: 1 };
    match gateway.query_root_group(pass, query).await?.entries.pop() {
        Some(entry) => Ok(Some(entry.into())),
        None => next_deleted_bucket(gateway, pass, 0).await,
    }
}

fn parse_deleted_id(name: &str) -> Option<u64> {
    name.split_once(DELETED_SEPARATOR)?.1.parse().ok()
}

async fn next_deleted_bucket(
    gateway: &Gateway,
    pass: AuthorizedPass,
    id: u64,
) -> Result<Option<SearchedBucket>, S3Error> {
    let next = undelete::list_deleted_buckets(gateway.client(pass), BucketId(id), 1).await?.pop();
    Ok(next.map(|(group, bucket)| {
        let id = bucket.record.id;
        SearchedBucket { name: format!("{}{DELETED_SEPARATOR}{}", bucket.record.name, id.0), id, group }
    }))
}
