//! Writes objects into a bucket that is in service. These are ordinary S3 requests, so the bucket's policy, quota,
//! versioning, history and replication all apply to them.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_cli_backup::task::retry_transient;
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_gateway_maintenance::restore::wire::RestoreData;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::{attributes, checksum};
use cairn_gateway_remote::{RemoteRequest, RemoteStore, for_each_xml_child, read_short_body};
use cairn_gateway_sse::offline::request_same_encryption;
use cairn_storage::types::UserId;
use cairn_storage_api::meta::record::{ChunkEntry, ObjectAttributes, VersionLabel};
use futures::channel::mpsc;
use futures::{SinkExt, TryStreamExt};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use reqwest::{Body, Response};

use super::reader::{BackupObject, BackupObjectReader};
use crate::api;

/// S3's limits on the size of a part, in bytes. The last part may be smaller.
const MIN_PART_LEN: u64 = 5 << 20;
const MAX_PART_LEN: u64 = 5 << 30;

pub struct RestoreBucketClient {
    store: RemoteStore,
    pub name: String,
}

impl RestoreBucketClient {
    /// Checks that the bucket exists, and that it belongs to `owner` if one is given.
    pub async fn connect(endpoint: &AdminEndpoint, name: &str, owner: Option<UserId>) -> Result<Self> {
        let bucket = Self { store: endpoint.create_client()?, name: name.to_owned() };
        let request = RemoteRequest { query: vec![("acl", String::new())], ..bucket.build_request(Method::GET, "") };
        let acl = bucket.store.fetch_document(&request).await.map_err(|error| {
            let advice = match error_status(&error) {
                Some(StatusCode::NOT_FOUND) => "create it with `cairn mb`, or choose another with --as",
                _ => "--to DIR needs no cluster",
            };
            error.context(format!("cannot restore into bucket {name} ({advice})"))
        })?;
        let actual_owner = parse_acl_owner(&acl)?;
        ensure!(
            owner.is_none_or(|owner| owner.to_string() == actual_owner),
            "bucket {name} has another owner than in the backup; to give the objects to that owner, add `--as {name}`"
        );
        Ok(bucket)
    }

    fn build_request<'a>(&'a self, method: Method, key: &'a str) -> RemoteRequest<'a> {
        RemoteRequest { method, bucket: &self.name, key, ..RemoteRequest::default() }
    }

    pub async fn has_object(&self, key: &str) -> Result<bool> {
        let Err(error) = self.store.send_with_retries(&self.build_request(Method::HEAD, key), b"").await else {
            return Ok(true);
        };
        match error_status(&error) {
            Some(StatusCode::NOT_FOUND) => Ok(false),
            // The response for an SSE-C object without its key.
            Some(StatusCode::BAD_REQUEST) => Ok(true),
            _ => Err(error),
        }
    }

    pub async fn write_object(
        &self,
        reader: &BackupObjectReader<'_>,
        object: &BackupObject,
        replaces: bool,
    ) -> Result<()> {
        let record = &object.record;
        let mut headers = attribute_headers(&object.record.attributes)?;
        let condition =
            HeaderMap::from_iter((!replaces).then(|| (header::IF_NONE_MATCH, HeaderValue::from_static("*"))));
        let (_, parts) = reader.source.record_and_parts(&object.key, record.version)?;
        if let RestoreData::Chunks(chunks) = &object.data
            && (!parts.is_empty() || record.size > MAX_PART_LEN)
        {
            let parts = split_into_parts(chunks, parts.iter().map(|part| part.size));
            return Box::pin(self.write_parts(reader, object, parts, headers, condition)).await;
        }
        if let Some(stored) = record.checksum.as_ref().filter(|_| record.etag.parts.is_none()) {
            headers.insert(
                checksum::header_name(stored.algorithm),
                checksum::format_checksum_base64(stored, None).try_into()?,
            );
        }
        headers.extend(condition);
        let request = RemoteRequest { headers, ..self.build_request(Method::PUT, &object.key) };
        self.put_streaming(&request, reader, object, &object.data, record.size).await.map(drop)
    }

    async fn write_parts(
        &self,
        reader: &BackupObjectReader<'_>,
        object: &BackupObject,
        parts: Vec<(Vec<ChunkEntry>, u64)>,
        headers: HeaderMap,
        condition: HeaderMap,
    ) -> Result<()> {
        let query = vec![("uploads", String::new())];
        let response = self
            .store
            .send_with_retries(&RemoteRequest { query, headers, ..self.build_request(Method::POST, &object.key) }, b"")
            .await?;
        let id = read_xml_field(response, "InitiateMultipartUploadResult", "UploadId").await?;
        let upload_request =
            |method| RemoteRequest { query: vec![("uploadId", id.clone())], ..self.build_request(method, &object.key) };
        let upload = async {
            let mut list = String::new();
            for (number, (chunks, len)) in (1_u32..).zip(parts) {
                let mut request = upload_request(Method::PUT);
                request.query.insert(0, ("partNumber", number.to_string()));
                let response = self.put_streaming(&request, reader, object, &RestoreData::Chunks(chunks), len).await?;
                let etag = response.headers().get(header::ETAG).context("the response has no ETag")?.to_str()?;
                list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
            }
            let document = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
            let request = RemoteRequest { headers: condition, ..upload_request(Method::POST) };
            // A slow completion gets status 200 before it finishes, so the body may still be an error.
            read_xml_field(
                self.store.send_with_retries(&request, document.as_bytes()).await?,
                "CompleteMultipartUploadResult",
                "ETag",
            )
            .await
        };
        let Err(error) = upload.await else { return Ok(()) };
        match self.store.send_with_retries(&upload_request(Method::DELETE), b"").await {
            Ok(_) => Err(error),
            Err(_) => Err(error.context(format!("upload {id} failed, and could not be aborted"))),
        }
    }

    /// Streams `data` as the body of `request`. A failed read truncates the body, so the server stores nothing.
    async fn put_streaming(
        &self,
        request: &RemoteRequest<'_>,
        reader: &BackupObjectReader<'_>,
        object: &BackupObject,
        data: &RestoreData,
        len: u64,
    ) -> Result<Response> {
        let attempt = || async {
            let (mut sender, body) = mpsc::channel::<std::io::Result<Bytes>>(1);
            let feed = async move {
                let mut chunks = reader.stream_plaintext(object, data);
                while let Some(buffers) = chunks.try_next().await? {
                    for buffer in buffers {
                        if sender.send(Ok(buffer)).await.is_err() {
                            // The request has ended, and reports why.
                            return Ok(());
                        }
                    }
                }
                anyhow::Ok(())
            };
            let put = self.store.send_streaming(request.clone(), len, Body::wrap_stream(body));
            futures::future::try_join(feed, put).await.map(|((), response)| response)
        };
        retry_transient(api::status_for_retry, || Box::pin(attempt())).await
    }
}

fn attribute_headers(stored_attributes: &ObjectAttributes) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    attributes::insert_attribute_headers(stored_attributes, &mut headers);
    request_same_encryption(&mut headers, stored_attributes);
    let tags = TagSet::decode(stored_attributes.label(VersionLabel::Tags))?;
    if !tags.is_empty() {
        let pairs: Vec<_> =
            tags.iter().map(|(key, value)| format!("{}={}", uri_encode(key), uri_encode(value))).collect();
        headers.insert("x-amz-tagging", pairs.join("&").try_into()?);
    }
    if let Some(class) = stored_attributes.label(VersionLabel::StorageClass) {
        headers.insert("x-amz-storage-class", HeaderValue::from_bytes(class)?);
    }
    // With ACLs enabled, the bucket's owner could otherwise not read what root restores.
    headers.insert("x-amz-acl", HeaderValue::from_static("bucket-owner-full-control"));
    Ok(headers)
}

/// Splits an object into parts, each with its length. The original parts are kept where S3's limits allow, so that the
/// ETag stays the same. Appends create smaller ones.
fn split_into_parts(
    chunks: &[ChunkEntry],
    mut original_sizes: impl Iterator<Item = u64>,
) -> Vec<(Vec<ChunkEntry>, u64)> {
    let mut parts = Vec::<(Vec<ChunkEntry>, u64)>::new();
    let mut remaining = 0;
    for chunk in chunks {
        let len = u64::from(chunk.len);
        let starts_part = remaining == 0;
        if starts_part {
            remaining = original_sizes.find(|size| *size > 0).unwrap_or(u64::MAX);
        }
        remaining = remaining.saturating_sub(len);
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

async fn read_xml_field(response: Response, root: &str, element: &str) -> Result<String> {
    let mut value = None;
    for_each_xml_child(&read_short_body(response).await?, root, |name, reader| {
        if name == element {
            reader.read_text_and_leave().map(|text| value = Some(text))
        } else {
            reader.skip_element()
        }
    })?;
    value.with_context(|| format!("the response has no {element}"))
}

fn parse_acl_owner(acl: &[u8]) -> Result<String> {
    let mut id = None;
    for_each_xml_child(acl, "AccessControlPolicy", |parent, reader| {
        while let Some(name) = reader.enter_next_child()? {
            if parent == "Owner" && name == "ID" {
                id = Some(reader.read_text_and_leave()?)
            } else {
                reader.skip_element()?
            }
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
            split_into_parts(&chunks, original.iter().map(|size| size << 20)).iter().map(|(_, len)| len >> 20).collect()
        };
        assert_eq!(sizes_in_mib(14, &[8, 5, 1]), [8, 5, 1]);
        assert_eq!(sizes_in_mib(9, &[2, 0, 2, 2, 2, 1]), [6, 3]);
        assert_eq!(sizes_in_mib(5121, &[1, 5120]), [5120, 1]);
        assert_eq!(sizes_in_mib(6000, &[]), [5120, 880]);
    }
}
