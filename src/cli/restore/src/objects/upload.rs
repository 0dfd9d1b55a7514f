//! Writes objects into a bucket that is in service. These are ordinary S3 requests, so the bucket's policy, quota,
//! versioning, history and replication all apply to them.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_cli_backup::task::retry;
use cairn_cli_common::endpoint::{Endpoint, status_of};
use cairn_gateway_maintenance::restore::wire::Data;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_protocol::{attributes, checksum};
use cairn_gateway_remote::{S3Request, Store, elements, short_body};
use cairn_gateway_sse::offline::request_same_encryption;
use cairn_storage::types::UserId;
use cairn_storage_api::meta::record::{Attributes, ChunkEntry, Label};
use futures::channel::mpsc;
use futures::{SinkExt, TryStreamExt};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use reqwest::{Body, Response};

use super::reader::{Object, Reader};
use crate::api;

/// S3's limits on the size of a part, in bytes. The last part may be smaller.
const MIN_PART_LEN: u64 = 5 << 20;
const MAX_PART_LEN: u64 = 5 << 30;

pub struct Bucket {
    store: Store,
    pub name: String,
}

impl Bucket {
    /// Checks that the bucket exists, and that it belongs to `owner` if one is given.
    pub async fn connect(endpoint: &Endpoint, name: &str, owner: Option<UserId>) -> Result<Self> {
        let bucket = Self { store: endpoint.connect()?, name: name.to_owned() };
        let request = S3Request { query: vec![("acl", String::new())], ..bucket.request(Method::GET, "") };
        let acl = bucket.store.document(&request).await.map_err(|error| {
            let advice = match status_of(&error) {
                Some(StatusCode::NOT_FOUND) => "create it with `cairn mb`, or choose another with --as",
                _ => "--to DIR needs no cluster",
            };
            error.context(format!("cannot restore into bucket {name} ({advice})"))
        })?;
        let found = owner_in(&acl)?;
        ensure!(
            owner.is_none_or(|owner| owner.to_string() == found),
            "bucket {name} has another owner than in the backup; to give the objects to that owner, add `--as {name}`"
        );
        Ok(bucket)
    }

    fn request<'a>(&'a self, method: Method, key: &'a str) -> S3Request<'a> {
        S3Request { method, bucket: &self.name, key, ..S3Request::default() }
    }

    pub async fn exists(&self, key: &str) -> Result<bool> {
        let Err(error) = self.store.send(&self.request(Method::HEAD, key), b"").await else { return Ok(true) };
        match status_of(&error) {
            Some(StatusCode::NOT_FOUND) => Ok(false),
            // The response for an SSE-C object without its key.
            Some(StatusCode::BAD_REQUEST) => Ok(true),
            _ => Err(error),
        }
    }

    pub async fn write(&self, reader: &Reader<'_>, object: &Object, replaces: bool) -> Result<()> {
        let (record, mut headers) = (&object.record, headers_of(&object.record.attributes)?);
        let condition =
            HeaderMap::from_iter((!replaces).then(|| (header::IF_NONE_MATCH, HeaderValue::from_static("*"))));
        let (_, parts) = reader.source.version(&object.key, record.version)?;
        if let Data::Chunks(chunks) = &object.data
            && (!parts.is_empty() || record.size > MAX_PART_LEN)
        {
            let parts = split(chunks, parts.iter().map(|part| part.size));
            return Box::pin(self.write_parts(reader, object, parts, headers, condition)).await;
        }
        if let Some(stored) = record.checksum.as_ref().filter(|_| record.etag.parts.is_none()) {
            headers.insert(checksum::header(stored.algorithm), checksum::encode(stored, None).try_into()?);
        }
        headers.extend(condition);
        let request = S3Request { headers, ..self.request(Method::PUT, &object.key) };
        self.put(&request, reader, object, &object.data, record.size).await.map(drop)
    }

    async fn write_parts(
        &self,
        reader: &Reader<'_>,
        object: &Object,
        parts: Vec<(Vec<ChunkEntry>, u64)>,
        headers: HeaderMap,
        condition: HeaderMap,
    ) -> Result<()> {
        let query = vec![("uploads", String::new())];
        let created =
            self.store.send(&S3Request { query, headers, ..self.request(Method::POST, &object.key) }, b"").await?;
        let id = field(created, "InitiateMultipartUploadResult", "UploadId").await?;
        let of_upload =
            |method| S3Request { query: vec![("uploadId", id.clone())], ..self.request(method, &object.key) };
        let upload = async {
            let mut list = String::new();
            for (number, (chunks, len)) in (1_u32..).zip(parts) {
                let mut request = of_upload(Method::PUT);
                request.query.insert(0, ("partNumber", number.to_string()));
                let response = self.put(&request, reader, object, &Data::Chunks(chunks), len).await?;
                let etag = response.headers().get(header::ETAG).context("the response has no ETag")?.to_str()?;
                list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
            }
            let document = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
            let request = S3Request { headers: condition, ..of_upload(Method::POST) };
            // A slow completion gets status 200 before it finishes, so the body may still be an error.
            field(self.store.send(&request, document.as_bytes()).await?, "CompleteMultipartUploadResult", "ETag").await
        };
        let Err(error) = upload.await else { return Ok(()) };
        match self.store.send(&of_upload(Method::DELETE), b"").await {
            Ok(_) => Err(error),
            Err(_) => Err(error.context(format!("upload {id} failed, and could not be aborted"))),
        }
    }

    /// Streams `data` as the body of `request`. A failed read truncates the body, so the server stores nothing.
    async fn put(
        &self,
        request: &S3Request<'_>,
        reader: &Reader<'_>,
        object: &Object,
        data: &Data,
        len: u64,
    ) -> Result<Response> {
        let attempt = || async {
            let (mut sender, body) = mpsc::channel::<std::io::Result<Bytes>>(1);
            let feed = async move {
                let mut chunks = reader.read(object, data);
                while let Some(pieces) = chunks.try_next().await? {
                    for piece in pieces {
                        if sender.send(Ok(piece)).await.is_err() {
                            // The request has ended, and reports why.
                            return Ok(());
                        }
                    }
                }
                anyhow::Ok(())
            };
            let put = self.store.put(request.clone(), len, Body::wrap_stream(body));
            futures::future::try_join(feed, put).await.map(|((), response)| response)
        };
        retry(api::retry_status, || Box::pin(attempt())).await
    }
}

fn headers_of(stored: &Attributes) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    attributes::to_headers(stored, &mut headers);
    request_same_encryption(&mut headers, stored);
    let tags = Tags::decode(stored.label(Label::Tags))?;
    if !tags.is_empty() {
        let pairs: Vec<_> =
            tags.iter().map(|(key, value)| format!("{}={}", uri_encode(key), uri_encode(value))).collect();
        headers.insert("x-amz-tagging", pairs.join("&").try_into()?);
    }
    if let Some(class) = stored.label(Label::StorageClass) {
        headers.insert("x-amz-storage-class", HeaderValue::from_bytes(class)?);
    }
    // With ACLs enabled, the bucket's owner could otherwise not read what root restores.
    headers.insert("x-amz-acl", HeaderValue::from_static("bucket-owner-full-control"));
    Ok(headers)
}

/// Splits an object into parts, each with its length. The original parts are kept where S3's limits allow, so that the
/// ETag stays the same. Appends create smaller ones.
fn split(chunks: &[ChunkEntry], mut original_sizes: impl Iterator<Item = u64>) -> Vec<(Vec<ChunkEntry>, u64)> {
    let (mut parts, mut left) = (Vec::<(Vec<ChunkEntry>, u64)>::new(), 0);
    for chunk in chunks {
        let (len, starts_part) = (u64::from(chunk.len), left == 0);
        if starts_part {
            left = original_sizes.find(|size| *size > 0).unwrap_or(u64::MAX);
        }
        left = left.saturating_sub(len);
        match parts.last_mut() {
            Some((part, size)) if (!starts_part || *size < MIN_PART_LEN) && *size + len <= MAX_PART_LEN => {
                part.push(chunk.clone());
                *size += len;
            }
            _ => parts.push((vec![chunk.clone()], len)),
        }
    }
    parts
}

async fn field(response: Response, root: &str, wanted: &str) -> Result<String> {
    let mut found = None;
    elements(&short_body(response).await?, root, |name, reader| {
        if name == wanted { reader.text().map(|text| found = Some(text)) } else { reader.skip() }
    })?;
    found.with_context(|| format!("the response has no {wanted}"))
}

fn owner_in(acl: &[u8]) -> Result<String> {
    let mut id = None;
    elements(acl, "AccessControlPolicy", |parent, reader| {
        while let Some(name) = reader.child()? {
            if parent == "Owner" && name == "ID" { id = Some(reader.text()?) } else { reader.skip()? }
        }
        Ok(())
    })?;
    id.context("the bucket's ACL names no owner")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_keep_their_sizes_within_the_limits_of_s3() {
        let sizes_in_mib = |total: usize, original: &[u64]| -> Vec<u64> {
            let chunks = vec![ChunkEntry::new([0; 32], 1 << 20); total];
            split(&chunks, original.iter().map(|size| size << 20)).iter().map(|(_, len)| len >> 20).collect()
        };
        assert_eq!(sizes_in_mib(14, &[8, 5, 1]), [8, 5, 1]);
        assert_eq!(sizes_in_mib(9, &[2, 0, 2, 2, 2, 1]), [6, 3]);
        assert_eq!(sizes_in_mib(5121, &[1, 5120]), [5120, 1]);
        assert_eq!(sizes_in_mib(6000, &[]), [5120, 880]);
    }
}
