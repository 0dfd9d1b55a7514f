//! Benchmark workloads: their requests and the objects that they use.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_cli_common::store::{RemoteRequest, RemoteStore, content_md5_headers, for_each_xml_child, s3_error_code};
use cairn_gateway_protocol::xml::XmlDocument;
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderValue, Method, header};
use memchr::memmem;
use parking_lot::Mutex;
use rand::{RngCore, random_range};
use reqwest::{Body, Response};
use serde::{Deserialize, Serialize};

/// Size of the random buffer. Bodies are assembled from random slices of it, so they do not compress, and share no
/// chunks unless a storage rule splits them by content.
const RANDOM_BUFFER_LEN: usize = 64 << 20;
/// Size in bytes of each slice of the random buffer, and of a range request.
const SLICE_LEN: u64 = 1 << 20;
const PART_LEN: u64 = 8 << 20;
/// Number of keys in each measured DeleteObjects request.
const DELETE_BATCH_KEYS: u64 = 100;
/// Number of prefixes over which the objects uploaded before a measurement are spread.
const FOLDER_COUNT: u64 = 10;
/// Maximum attempts to delete the benchmark's objects while the store responds with `SlowDown`.
const CLEANUP_ATTEMPTS: u32 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Upload new objects.
    Put,
    /// Upload new objects in parts of 8 MiB.
    Multipart,
    /// Download random whole objects.
    Get,
    /// Download random whole objects with presigned URLs.
    Presigned,
    /// Download whole objects by Zipf's law: the n-th is read 1/n as often as the first.
    Zipf,
    /// Like zipf, but 1% of requests overwrite the object.
    ZipfMixed,
    /// Download ranges of 1 MiB.
    Range,
    /// HeadObject.
    Head,
    /// CopyObject.
    Copy,
    /// List all objects repeatedly, in pages of 1,000 keys.
    List,
    /// List the ten top-level prefixes with a delimiter.
    Browse,
    /// 45% GET, 30% HEAD, 15% PUT, 10% DELETE.
    Mixed,
    /// 50% GET, 30% HEAD, 20% overwrites, so that garbage accrues while the live data stays constant.
    Churn,
    /// Delete objects one by one until none is left.
    Delete,
    /// Delete 100 objects per request until none is left.
    DeleteMany,
}

/// The keys and bytes that one operation processed.
#[derive(Debug, Default)]
pub struct OperationCounts {
    pub keys: u64,
    /// Object bytes downloaded.
    pub bytes_read: u64,
    pub bytes_stored: u64,
}

/// Per-connection state that persists between requests.
#[derive(Default)]
pub struct BenchConnectionState {
    /// Continuation token of the listing in progress.
    continuation_token: Option<String>,
    /// Keys that this connection uploaded in the mixed workload. They are never read, so it can delete them.
    uploaded_keys: Vec<String>,
}

/// The benchmark's objects of one size under one prefix, and the operations on them.
pub struct BenchObjects {
    store: Arc<RemoteStore>,
    bucket: String,
    prefix: String,
    size: u64,
    count: u64,
    /// The objects that [`Self::upload_missing`] uploads are numbered from 0. Those below this number do not exist, because
    /// they are not yet uploaded or were claimed for deletion.
    first_existing: AtomicU64,
    random_bytes: Bytes,
    /// IDs of incomplete multipart uploads, by key.
    uploads: Mutex<HashMap<String, String>>,
    is_stopped: AtomicBool,
}

impl BenchObjects {
    pub fn new(store: Arc<RemoteStore>, bucket: &str, prefix: &str, size: u64, count: u64) -> Self {
        let mut random_bytes = vec![0; RANDOM_BUFFER_LEN];
        rand::rng().fill_bytes(&mut random_bytes);
        let bucket = bucket.to_owned();
        let prefix = format!("{prefix}/");
        Self {
            store,
            bucket,
            prefix,
            size,
            count,
            first_existing: count.into(),
            random_bytes: random_bytes.into(),
            uploads: Mutex::default(),
            is_stopped: false.into(),
        }
    }

    /// Uploads the objects that the workload needs and that do not exist yet.
    pub async fn upload_missing(&self, workload: Workload) -> Result<()> {
        if matches!(workload, Workload::Put | Workload::Multipart) {
            return Ok(());
        }
        let put = |number| async move { self.put_random_object(&self.prepared_key(number)).await.map(drop) };
        let concurrency = if self.size > PART_LEN { 4 } else { 32 };
        let missing = 0..self.first_existing.swap(0, Relaxed).min(self.count);
        stream::iter(missing.take_while(|_| !self.is_stopped())).map(Ok).try_for_each_concurrent(concurrency, put).await
    }

    /// Stops all connections after their current operation.
    pub fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    /// Deletes all objects under the prefix and aborts incomplete uploads. Retries after `SlowDown`.
    pub async fn delete_objects_and_uploads(&self) -> Result<()> {
        let uploads = std::mem::take(&mut *self.uploads.lock());
        for (key, id) in uploads {
            // Ignore errors, because the upload may have been completed after all.
            drop(
                self.store
                    .send_with_retries(
                        &RemoteRequest { query: vec![("uploadId", id)], ..self.build_request(Method::DELETE, &key) },
                        b"",
                    )
                    .await,
            );
        }
        for _ in 1..CLEANUP_ATTEMPTS {
            match self.delete_all().await {
                Err(error) if s3_error_code(&error) == Some("SlowDown") => {
                    tokio::time::sleep(Duration::from_secs(1)).await
                }
                result => return result,
            }
        }
        self.delete_all().await
    }

    async fn delete_all(&self) -> Result<()> {
        let mut token = None;
        loop {
            let page = self.fetch_list_page(vec![("prefix", self.prefix.clone())], &mut token).await?;
            let keys: Vec<String> = texts_after_tag(&page, "<Key>").collect();
            ensure!(
                keys.iter().all(|key| key.starts_with(&self.prefix)),
                "the listing contains keys outside the requested prefix"
            );
            if !keys.is_empty() {
                self.delete_many(&keys).await?;
            }
            if token.is_none() {
                return Ok(());
            }
        }
    }

    /// Performs one operation. Returns `None` if the workload has nothing left to do.
    pub async fn run_operation(
        &self,
        workload: Workload,
        connection: &mut BenchConnectionState,
    ) -> Result<Option<OperationCounts>> {
        let is_skewed = matches!(workload, Workload::Zipf | Workload::ZipfMixed);
        let existing_key =
            self.prepared_key(if is_skewed { sample_zipf(self.count) } else { random_range(0..self.count) });
        let new_key = || format!("{}new/{:016x}", self.prefix, rand::random::<u64>());
        let mut get = self.build_request(Method::GET, &existing_key);
        Ok(Some(match workload {
            Workload::Put => self.put_random_object(&new_key()).await?,
            Workload::Multipart => Box::pin(self.put_multipart(&new_key())).await?,
            Workload::ZipfMixed if rand::random_ratio(1, 100) => self.put_random_object(&existing_key).await?,
            Workload::Get | Workload::Zipf | Workload::ZipfMixed => {
                drain_body_and_check_len(self.store.send_bodiless_once(&get).await?, self.size).await?
            }
            Workload::Presigned => drain_body_and_check_len(self.store.send_presigned(&get).await?, self.size).await?,
            Workload::Range => {
                let len = self.size.min(SLICE_LEN);
                let first = random_range(0..=self.size - len);
                let range = format!("bytes={first}-{}", (first + len).saturating_sub(1));
                get.headers.insert(header::RANGE, HeaderValue::try_from(range)?);
                drain_body_and_check_len(self.store.send_bodiless_once(&get).await?, len).await?
            }
            Workload::Head => self.send_without_body(Method::HEAD, &existing_key).await?,
            Workload::Copy => self.copy(&existing_key, &new_key()).await?,
            Workload::List | Workload::Browse => {
                let mut query = vec![("prefix", format!("{}old/", self.prefix))];
                query.extend((workload == Workload::Browse).then(|| ("delimiter", "/".to_owned())));
                let page = self.fetch_list_page(query, &mut connection.continuation_token).await?;
                let tag = if workload == Workload::Browse { "<CommonPrefixes>" } else { "<Key>" };
                OperationCounts { keys: memmem::find_iter(&page, tag).count() as u64, ..OperationCounts::default() }
            }
            Workload::Mixed => match random_range(0..100) {
                0..45 => drain_body_and_check_len(self.store.send_bodiless_once(&get).await?, self.size).await?,
                45..75 => self.send_without_body(Method::HEAD, &existing_key).await?,
                90.. if let Some(key) = connection.uploaded_keys.pop() => {
                    self.send_without_body(Method::DELETE, &key).await?
                }
                _ => {
                    let key = new_key();
                    self.put_random_object(&key).await.inspect(|_| connection.uploaded_keys.push(key.clone()))?
                }
            },
            Workload::Churn => match random_range(0..100) {
                0..50 => drain_body_and_check_len(self.store.send_bodiless_once(&get).await?, self.size).await?,
                50..80 => self.send_without_body(Method::HEAD, &existing_key).await?,
                _ => self.put_random_object(&existing_key).await?,
            },
            Workload::Delete => match self.claim_for_deletion(1).first() {
                Some(key) => self.send_without_body(Method::DELETE, key).await?,
                None => return Ok(None),
            },
            Workload::DeleteMany => match &self.claim_for_deletion(DELETE_BATCH_KEYS)[..] {
                [] => return Ok(None),
                keys => self.delete_many(keys).await?,
            },
        }))
    }

    fn prepared_key(&self, number: u64) -> String {
        format!("{}old/{}/{number:010}", self.prefix, number % FOLDER_COUNT)
    }

    /// Claims up to `max_keys` prepared objects for deletion by one connection.
    fn claim_for_deletion(&self, max_keys: u64) -> Vec<String> {
        let first = self.first_existing.fetch_add(max_keys, Relaxed);
        (first..self.count.min(first + max_keys)).map(|number| self.prepared_key(number)).collect()
    }

    fn build_request<'a>(&'a self, method: Method, key: &'a str) -> RemoteRequest<'a> {
        RemoteRequest { method, bucket: &self.bucket, key, ..RemoteRequest::default() }
    }

    fn random_body(&self, len: u64) -> Body {
        let slice = |at: u64| {
            let start = random_range(0..RANDOM_BUFFER_LEN - SLICE_LEN as usize);
            self.random_bytes.slice(start..start + (len - at).min(SLICE_LEN) as usize)
        };
        if len <= SLICE_LEN {
            return slice(0).into();
        }
        let slices: Vec<Result<Bytes, Infallible>> = (0..len).step_by(SLICE_LEN as usize).map(slice).map(Ok).collect();
        Body::wrap_stream(stream::iter(slices))
    }

    async fn send_without_body(&self, method: Method, key: &str) -> Result<OperationCounts> {
        drain_body_and_check_len(self.store.send_bodiless_once(&self.build_request(method, key)).await?, 0).await
    }

    async fn put_random_object(&self, key: &str) -> Result<OperationCounts> {
        self.store
            .send_streaming(self.build_request(Method::PUT, key), self.size, self.random_body(self.size))
            .await?
            .bytes()
            .await?;
        Ok(OperationCounts { keys: 1, bytes_read: 0, bytes_stored: self.size })
    }

    async fn copy(&self, source: &str, key: &str) -> Result<OperationCounts> {
        let mut request = self.build_request(Method::PUT, key);
        request.headers.insert("x-amz-copy-source", HeaderValue::try_from(format!("/{}/{source}", self.bucket))?);
        self.send_xml_and_read_field(request, String::new(), "CopyObjectResult", "ETag").await?;
        Ok(OperationCounts { keys: 1, bytes_read: 0, bytes_stored: self.size })
    }

    async fn put_multipart(&self, key: &str) -> Result<OperationCounts> {
        let request_with = |method, query| RemoteRequest { query, ..self.build_request(method, key) };
        let create = request_with(Method::POST, vec![("uploads", String::new())]);
        let upload =
            self.send_xml_and_read_field(create, String::new(), "InitiateMultipartUploadResult", "UploadId").await?;
        let upload = ("uploadId", upload.context("the response has no upload ID")?);
        self.uploads.lock().insert(key.to_owned(), upload.1.clone());
        let mut parts = XmlDocument::new("CompleteMultipartUpload");
        for number in 1..=self.size.div_ceil(PART_LEN).max(1) {
            let len = (self.size - (number - 1) * PART_LEN).min(PART_LEN);
            let part = request_with(Method::PUT, vec![("partNumber", number.to_string()), upload.clone()]);
            let response = self.store.send_streaming(part, len, self.random_body(len)).await?;
            let etag = response.headers().get(header::ETAG).context("a part has no ETag")?.to_str()?;
            parts.open("Part").display_element("PartNumber", number).text_element("ETag", etag).close();
        }
        self.send_xml_and_read_field(
            request_with(Method::POST, vec![upload]),
            parts.finish(),
            "CompleteMultipartUploadResult",
            "ETag",
        )
        .await?;
        self.uploads.lock().remove(key);
        Ok(OperationCounts { keys: 1, bytes_read: 0, bytes_stored: self.size })
    }

    async fn delete_many(&self, keys: &[String]) -> Result<OperationCounts> {
        let mut document = XmlDocument::new("Delete");
        for key in keys {
            document.open("Object").text_element("Key", key).close();
        }
        document.text_element("Quiet", "true");
        let text = document.finish();
        let query = vec![("delete", String::new())];
        let headers = content_md5_headers(text.as_bytes())?;
        let request = RemoteRequest { query, headers, ..self.build_request(Method::POST, "") };
        let response = self.store.send_streaming(request, text.len() as u64, text.into()).await?.text().await?;
        ensure!(!response.contains("<Error>"), "some keys were not deleted: DeleteObjects reported errors");
        Ok(OperationCounts { keys: keys.len() as u64, ..OperationCounts::default() })
    }

    /// Sends an XML document, and returns the text of the response's element `element`. Fails unless the response's root
    /// element is `root`, because S3 may send an error with a success status.
    async fn send_xml_and_read_field(
        &self,
        request: RemoteRequest<'_>,
        text: String,
        root: &str,
        element: &str,
    ) -> Result<Option<String>> {
        let response = self.store.send_streaming(request, text.len() as u64, text.into()).await?.bytes().await?;
        let mut value = None;
        for_each_xml_child(response.trim_ascii_start(), root, |name, reader| match name == element {
            true => reader.read_text_and_leave().map(|text| value = Some(text)),
            false => reader.skip_element(),
        })?;
        Ok(value)
    }

    /// Returns the next listing page unparsed, because parsing would cost more than most servers spend on the listing.
    async fn fetch_list_page(&self, mut query: Vec<(&str, String)>, token: &mut Option<String>) -> Result<Bytes> {
        query.push(("list-type", "2".to_owned()));
        query.extend(token.take().map(|token| ("continuation-token", token)));
        query.sort();
        let page = self
            .store
            .send_bodiless_once(&RemoteRequest { query, ..self.build_request(Method::GET, "") })
            .await?
            .bytes()
            .await?;
        ensure!(memmem::find(&page, b"<ListBucketResult").is_some(), "the response is not an object listing");
        *token = texts_after_tag(&page, "<NextContinuationToken>").next().filter(|token| !token.is_empty());
        Ok(page)
    }
}

/// Returns the text after each occurrence of `tag`. Benchmark keys need no unescaping.
fn texts_after_tag(page: &[u8], tag: &str) -> impl Iterator<Item = String> {
    memmem::find_iter(page, tag).filter_map(move |at| {
        let rest = &page[at + tag.len()..];
        Some(String::from_utf8_lossy(&rest[..memchr::memchr(b'<', rest)?]).into_owned())
    })
}

/// Returns a random number below `count`, by Zipf's law with the exponent 1. Uses rejection sampling: rank n is drawn
/// in proportion to ln(1 + 1/n), and accepted with the probability that makes its share proportional to 1/n.
fn sample_zipf(count: u64) -> u64 {
    loop {
        let rank = (count as f64 + 1.0).powf(rand::random()).floor();
        if rand::random::<f64>() * rank * rank.recip().ln_1p() <= std::f64::consts::LN_2 {
            return (rank as u64).clamp(1, count) - 1;
        }
    }
}

/// Reads and discards a response body, and checks that it has `len` bytes.
async fn drain_body_and_check_len(mut response: Response, len: u64) -> Result<OperationCounts> {
    let mut bytes_read = 0;
    while let Some(slice) = response.chunk().await? {
        bytes_read += slice.len() as u64;
    }
    ensure!(bytes_read == len, "the response has {bytes_read} bytes; expected {len}");
    Ok(OperationCounts { keys: 1, bytes_read, bytes_stored: 0 })
}
