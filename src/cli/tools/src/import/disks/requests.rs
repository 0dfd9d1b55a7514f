//! Responds to the importer's requests from MinIO's directories. Nothing here is reachable over a network.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, Result};
use cairn_cli_common::store::StoreTransport;
use cairn_cli_minio_disks::{ContentReader, StoredObject};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_base::runtime;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use reqwest::Body;

use super::error::{UnreadableOnDisk, store_error};
use super::headers::{TAGS_HEADER, response_headers};
use super::source::{DiskSource, VANISHED_MESSAGE};

type QueryParameters = HashMap<String, String>;

impl StoreTransport for DiskSource {
    fn describe(&self) -> String {
        self.label.clone()
    }

    fn send(&self, request: Request<Body>) -> BoxFuture<'_, Result<Response<Body>>> {
        let (head, _) = request.into_parts();
        Box::pin(async move {
            let response = self.respond(&head).await;
            response.map_err(|error| UnreadableOnDisk::from(error).into_store_error())?
        })
    }
}

/// A response, or the error with which MinIO would have rejected the request.
type StoreResponse = Result<Response<Body>>;

fn reject(status: StatusCode, code: &str) -> Result<StoreResponse> {
    Ok(Err(store_error(status, code, String::new())))
}

fn respond_with(document: impl Into<Body>) -> Result<StoreResponse> {
    Ok(Ok(Response::new(document.into())))
}

impl DiskSource {
    /// # Errors
    /// The directories cannot be read.
    async fn respond(&self, head: &Parts) -> Result<StoreResponse> {
        let path = percent_decode_str(head.uri.path().trim_start_matches('/')).decode_utf8()?;
        let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
        let query: QueryParameters = parse_pairs(head.uri.query().unwrap_or_default()).collect();
        match (bucket, key, query.get("bucket")) {
            _ if !matches!(head.method, Method::GET | Method::HEAD) => {
                reject(StatusCode::NOT_IMPLEMENTED, "NotImplemented")
            }
            ("", ..) => self.list_buckets().await,
            ("minio", "admin/v3/get-bucket-quota", Some(bucket)) => {
                respond_with(self.bucket_settings(bucket).await?.document("quota").unwrap_or("{}").to_owned())
            }
            (_, "", _) => self.get_bucket_subresource(bucket, &query).await,
            _ => self.get_object(bucket, key, &query, head).await,
        }
    }

    async fn list_buckets(&self) -> Result<StoreResponse> {
        let mut document = XmlDocument::new("ListAllMyBucketsResult");
        document.open("Buckets");
        for name in self.bucket_names().await? {
            document.open("Bucket").text_element("Name", name).close();
        }
        document.close();
        respond_with(document.finish())
    }

    async fn get_bucket_subresource(&self, bucket: &str, query: &QueryParameters) -> Result<StoreResponse> {
        // The importer lists a bucket this way only to see that it exists.
        if query.contains_key("list-type") {
            let exists = self.bucket_names().await?.binary_search_by(|name| name.as_str().cmp(bucket)).is_ok();
            return if exists { respond_with("") } else { reject(StatusCode::NOT_FOUND, "NoSuchBucket") };
        }
        let settings = self.bucket_settings(bucket).await?;
        match query.keys().find_map(|subresource| settings.document(subresource)) {
            Some(document) => respond_with(document.to_owned()),
            None => reject(StatusCode::NOT_FOUND, "NoSuchConfiguration"),
        }
    }

    async fn get_object(
        &self,
        bucket: &str,
        key: &str,
        query: &QueryParameters,
        head: &Parts,
    ) -> Result<StoreResponse> {
        let id = query.get("versionId").map(String::as_str);
        let object = match self.find_object(bucket, key, id).await? {
            None if id.is_none() => return reject(StatusCode::NOT_FOUND, "404 Not Found"),
            object => object.context(VANISHED_MESSAGE)?,
        };
        if query.contains_key("tagging") {
            return respond_with(tagging_document(&object));
        }
        // The headers show every lock, so the importer asks only for those that a version lacks.
        if query.contains_key("retention") || query.contains_key("legal-hold") {
            return reject(StatusCode::NOT_FOUND, "NoSuchObjectLockConfiguration");
        }
        let part = query.get("partNumber").and_then(|number| number.parse::<usize>().ok()?.checked_sub(1));
        let Some(range) = requested_range(&object, part, head.headers.get(header::RANGE)) else {
            return reject(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange");
        };
        let mut headers = response_headers(&object, part);
        headers.try_insert(header::CONTENT_LENGTH, (range.end - range.start).into())?;
        let mut response = Response::new(match head.method {
            Method::GET => stream_content(self, ContentReader::new(object, range)?).await?,
            _ => Body::default(),
        });
        *response.headers_mut() = headers;
        Ok(Ok(response))
    }
}

/// Splits a query, or tags in the same form.
fn parse_pairs(text: &str) -> impl Iterator<Item = (String, String)> {
    let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let pairs = text.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(move |(name, value)| (decode(name), decode(value)))
}

fn tagging_document(object: &StoredObject) -> String {
    let mut document = XmlDocument::new("Tagging");
    document.open("TagSet");
    for (name, value) in parse_pairs(object.header_text(TAGS_HEADER)) {
        document.open("Tag").text_element("Key", &name).text_element("Value", &value).close();
    }
    document.close();
    document.finish()
}

/// Returns the offsets of a part, counted from 0, or of a `Range` header of the form `bytes=FIRST-LAST`.
fn requested_range(object: &StoredObject, part: Option<usize>, range: Option<&HeaderValue>) -> Option<Range<u64>> {
    match (part, range) {
        (Some(part), _) => {
            let start = object.part_sizes().take(part).sum();
            Some(start..start + object.part_sizes().nth(part)?)
        }
        (None, Some(range)) => {
            let (first, last) = range.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
            let last = last.parse::<u64>().ok().filter(|last| *last < object.size())?;
            Some(first.parse().ok().filter(|first| *first <= last)?..last + 1)
        }
        (None, None) => Some(0..object.size()),
    }
}

/// Reads the first block, so that most unreadable objects fail before the target sees a request.
async fn stream_content(source: &DiskSource, reader: ContentReader) -> Result<Body> {
    let has_reconstructed = source.has_reconstructed.clone();
    let buffers = source.buffers.clone();
    let read_block = move |mut reader: ContentReader| {
        let has_reconstructed = has_reconstructed.clone();
        let buffers = buffers.clone();
        let read = runtime::spawn_blocking(move || {
            let block = buffers.hand_over(reader.read_next_block()?.unwrap_or_default());
            has_reconstructed.fetch_or(reader.has_reconstructed(), Relaxed);
            anyhow::Ok((block, Some(reader).filter(|reader| !reader.is_finished())))
        });
        async move { read.await? }
    };
    let (first, reader) = read_block(reader).await?;
    if reader.is_none() {
        return Ok(first.into());
    }
    let rest = stream::try_unfold(reader, move |reader| {
        let next = reader.map(&read_block);
        async move { futures::future::OptionFuture::from(next).await.transpose().map_err(UnreadableOnDisk::from) }
    });
    Ok(Body::wrap_stream(stream::once(async { Ok(first) }).chain(rest)))
}
