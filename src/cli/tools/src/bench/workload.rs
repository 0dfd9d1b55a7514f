//! Benchmark workloads: their requests and the objects that they use.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_cli_common::store::{S3Request, Store, code_of, elements, with_md5};
use cairn_gateway_protocol::xml::Document;
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderValue, Method, header};
use memchr::memmem;
use parking_lot::Mutex;
use rand::{RngCore, random_range};
use reqwest::{Body, Response};
use serde::{Deserialize, Serialize};

/// Size of the random buffer. Bodies are assembled from random slices of it, so they do not compress, and share no
/// chunks unless a storage rule splits them by content.
const NOISE: usize = 64 << 20;
/// Size in bytes of each slice of the random buffer, and of a range request.
const PIECE: u64 = 1 << 20;
const PART: u64 = 8 << 20;
/// Number of keys in each measured DeleteObjects request.
const BATCH: u64 = 100;
/// Number of prefixes over which the objects uploaded before a measurement are spread.
const FOLDERS: u64 = 10;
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
    /// Delete objects one by one until none is left.
    Delete,
    /// Delete 100 objects per request until none is left.
    DeleteMany,
}

/// The keys and bytes that one operation processed.
#[derive(Debug, Default)]
pub struct Done {
    pub keys: u64,
    /// Object bytes downloaded.
    pub read: u64,
    pub stored: u64,
}

/// Per-connection state that persists between requests.
#[derive(Default)]
pub struct Connection {
    /// Continuation token of the listing in progress.
    token: Option<String>,
    /// Keys that this connection uploaded in the mixed workload. They are never read, so it can delete them.
    own: Vec<String>,
}

/// The benchmark's objects of one size under one prefix, and the operations on them.
pub struct Objects {
    store: Arc<Store>,
    bucket: String,
    prefix: String,
    size: u64,
    count: u64,
    /// The objects that [`Self::prepare`] uploads are numbered from 0. Those below this number do not exist, because
    /// they are not yet uploaded or were claimed for deletion.
    missing: AtomicU64,
    noise: Bytes,
    /// IDs of incomplete multipart uploads, by key.
    uploads: Mutex<HashMap<String, String>>,
    is_stopped: AtomicBool,
}

impl Objects {
    pub fn new(store: Arc<Store>, (bucket, prefix): (&str, &str), size: u64, count: u64) -> Self {
        let mut noise = vec![0; NOISE];
        rand::rng().fill_bytes(&mut noise);
        let (bucket, prefix) = (bucket.to_owned(), format!("{prefix}/"));
        Self {
            store,
            bucket,
            prefix,
            size,
            count,
            missing: count.into(),
            noise: noise.into(),
            uploads: Mutex::default(),
            is_stopped: false.into(),
        }
    }

    /// Uploads the objects that the workload needs and that do not exist yet.
    pub async fn prepare(&self, workload: Workload) -> Result<()> {
        if matches!(workload, Workload::Put | Workload::Multipart) {
            return Ok(());
        }
        let put = |number| async move { self.put(&self.prepared(number)).await.map(drop) };
        let at_once = if self.size > PART { 4 } else { 32 };
        let missing = 0..self.missing.swap(0, Relaxed).min(self.count);
        stream::iter(missing.take_while(|_| !self.is_stopped())).map(Ok).try_for_each_concurrent(at_once, put).await
    }

    /// Stops all connections after their current operation.
    pub fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    /// Deletes all objects under the prefix and aborts incomplete uploads. Retries after `SlowDown`.
    pub async fn clear(&self) -> Result<()> {
        let uploads = std::mem::take(&mut *self.uploads.lock());
        for (key, id) in uploads {
            // Ignore errors, because the upload may have been completed after all.
            drop(
                self.store
                    .send(&S3Request { query: vec![("uploadId", id)], ..self.request(Method::DELETE, &key) }, b"")
                    .await,
            );
        }
        for _ in 1..CLEANUP_ATTEMPTS {
            match self.delete_all().await {
                Err(error) if code_of(&error) == Some("SlowDown") => tokio::time::sleep(Duration::from_secs(1)).await,
                ended => return ended,
            }
        }
        self.delete_all().await
    }

    async fn delete_all(&self) -> Result<()> {
        let mut token = None;
        loop {
            let page = self.page(vec![("prefix", self.prefix.clone())], &mut token).await?;
            let keys: Vec<String> = texts(&page, "<Key>").collect();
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
    pub async fn step(&self, workload: Workload, connection: &mut Connection) -> Result<Option<Done>> {
        let is_skewed = matches!(workload, Workload::Zipf | Workload::ZipfMixed);
        let any = self.prepared(if is_skewed { zipf(self.count) } else { random_range(0..self.count) });
        let new = || format!("{}new/{:016x}", self.prefix, rand::random::<u64>());
        let mut get = self.request(Method::GET, &any);
        Ok(Some(match workload {
            Workload::Put => self.put(&new()).await?,
            Workload::Multipart => Box::pin(self.multipart(&new())).await?,
            Workload::ZipfMixed if rand::random_ratio(1, 100) => self.put(&any).await?,
            Workload::Get | Workload::Zipf | Workload::ZipfMixed => {
                drain(self.store.once(&get).await?, self.size).await?
            }
            Workload::Presigned => drain(self.store.presigned(&get).await?, self.size).await?,
            Workload::Range => {
                let len = self.size.min(PIECE);
                let first = random_range(0..=self.size - len);
                let range = format!("bytes={first}-{}", (first + len).saturating_sub(1));
                get.headers.insert(header::RANGE, HeaderValue::try_from(range)?);
                drain(self.store.once(&get).await?, len).await?
            }
            Workload::Head => self.bare(Method::HEAD, &any).await?,
            Workload::Copy => self.copy(&any, &new()).await?,
            Workload::List | Workload::Browse => {
                let mut query = vec![("prefix", format!("{}old/", self.prefix))];
                query.extend((workload == Workload::Browse).then(|| ("delimiter", "/".to_owned())));
                let page = self.page(query, &mut connection.token).await?;
                let tag = if workload == Workload::Browse { "<CommonPrefixes>" } else { "<Key>" };
                Done { keys: memmem::find_iter(&page, tag).count() as u64, ..Done::default() }
            }
            Workload::Mixed => match random_range(0..100) {
                0..45 => drain(self.store.once(&get).await?, self.size).await?,
                45..75 => self.bare(Method::HEAD, &any).await?,
                90.. if let Some(key) = connection.own.pop() => self.bare(Method::DELETE, &key).await?,
                _ => {
                    let key = new();
                    self.put(&key).await.inspect(|_| connection.own.push(key.clone()))?
                }
            },
            Workload::Delete => match self.take(1).first() {
                Some(key) => self.bare(Method::DELETE, key).await?,
                None => return Ok(None),
            },
            Workload::DeleteMany => match &self.take(BATCH)[..] {
                [] => return Ok(None),
                keys => self.delete_many(keys).await?,
            },
        }))
    }

    fn prepared(&self, number: u64) -> String {
        format!("{}old/{}/{number:010}", self.prefix, number % FOLDERS)
    }

    /// Claims up to `most` prepared objects for deletion by one connection.
    fn take(&self, most: u64) -> Vec<String> {
        let first = self.missing.fetch_add(most, Relaxed);
        (first..self.count.min(first + most)).map(|number| self.prepared(number)).collect()
    }

    fn request<'a>(&'a self, method: Method, key: &'a str) -> S3Request<'a> {
        S3Request { method, bucket: &self.bucket, key, ..S3Request::default() }
    }

    fn body(&self, len: u64) -> Body {
        let piece = |at: u64| {
            let start = random_range(0..NOISE - PIECE as usize);
            self.noise.slice(start..start + (len - at).min(PIECE) as usize)
        };
        if len <= PIECE {
            return piece(0).into();
        }
        let pieces: Vec<Result<Bytes, Infallible>> = (0..len).step_by(PIECE as usize).map(piece).map(Ok).collect();
        Body::wrap_stream(stream::iter(pieces))
    }

    async fn bare(&self, method: Method, key: &str) -> Result<Done> {
        drain(self.store.once(&self.request(method, key)).await?, 0).await
    }

    async fn put(&self, key: &str) -> Result<Done> {
        self.store.put(self.request(Method::PUT, key), self.size, self.body(self.size)).await?.bytes().await?;
        Ok(Done { keys: 1, read: 0, stored: self.size })
    }

    async fn copy(&self, source: &str, key: &str) -> Result<Done> {
        let mut ask = self.request(Method::PUT, key);
        ask.headers.insert("x-amz-copy-source", HeaderValue::try_from(format!("/{}/{source}", self.bucket))?);
        self.exchange(ask, String::new(), ("CopyObjectResult", "ETag")).await?;
        Ok(Done { keys: 1, read: 0, stored: self.size })
    }

    async fn multipart(&self, key: &str) -> Result<Done> {
        let with = |method, query| S3Request { query, ..self.request(method, key) };
        let create = with(Method::POST, vec![("uploads", String::new())]);
        let upload = self.exchange(create, String::new(), ("InitiateMultipartUploadResult", "UploadId")).await?;
        let upload = ("uploadId", upload.context("the response has no upload ID")?);
        self.uploads.lock().insert(key.to_owned(), upload.1.clone());
        let mut parts = Document::new("CompleteMultipartUpload");
        for number in 1..=self.size.div_ceil(PART).max(1) {
            let len = (self.size - (number - 1) * PART).min(PART);
            let part = with(Method::PUT, vec![("partNumber", number.to_string()), upload.clone()]);
            let response = self.store.put(part, len, self.body(len)).await?;
            let etag = response.headers().get(header::ETAG).context("a part has no ETag")?.to_str()?;
            parts.open("Part").display("PartNumber", number).text("ETag", etag).close();
        }
        self.exchange(with(Method::POST, vec![upload]), parts.finish(), ("CompleteMultipartUploadResult", "ETag"))
            .await?;
        self.uploads.lock().remove(key);
        Ok(Done { keys: 1, read: 0, stored: self.size })
    }

    async fn delete_many(&self, keys: &[String]) -> Result<Done> {
        let mut document = Document::new("Delete");
        for key in keys {
            document.open("Object").text("Key", key).close();
        }
        document.text("Quiet", "true");
        let text = document.finish();
        let (query, headers) = (vec![("delete", String::new())], with_md5(text.as_bytes())?);
        let ask = S3Request { query, headers, ..self.request(Method::POST, "") };
        let response = self.store.put(ask, text.len() as u64, text.into()).await?.text().await?;
        ensure!(!response.contains("<Error>"), "some keys were not deleted: DeleteObjects reported errors");
        Ok(Done { keys: keys.len() as u64, ..Done::default() })
    }

    /// Sends an XML document, and returns the text of the response's element `wanted`. Fails unless the response's root
    /// element is `root`, because S3 may send an error with a success status.
    async fn exchange(&self, ask: S3Request<'_>, text: String, (root, wanted): (&str, &str)) -> Result<Option<String>> {
        let response = self.store.put(ask, text.len() as u64, text.into()).await?.bytes().await?;
        let mut found = None;
        elements(response.trim_ascii_start(), root, |name, reader| match name == wanted {
            true => reader.text().map(|text| found = Some(text)),
            false => reader.skip(),
        })?;
        Ok(found)
    }

    /// Returns the next listing page unparsed, because parsing would cost more than most servers spend on the listing.
    async fn page(&self, mut query: Vec<(&str, String)>, token: &mut Option<String>) -> Result<Bytes> {
        query.push(("list-type", "2".to_owned()));
        query.extend(token.take().map(|token| ("continuation-token", token)));
        query.sort();
        let page = self.store.once(&S3Request { query, ..self.request(Method::GET, "") }).await?.bytes().await?;
        ensure!(memmem::find(&page, b"<ListBucketResult").is_some(), "the response is not an object listing");
        *token = texts(&page, "<NextContinuationToken>").next().filter(|token| !token.is_empty());
        Ok(page)
    }
}

/// Returns the text after each occurrence of `tag`. Benchmark keys need no unescaping.
fn texts(page: &[u8], tag: &str) -> impl Iterator<Item = String> {
    memmem::find_iter(page, tag).filter_map(move |at| {
        let rest = &page[at + tag.len()..];
        Some(String::from_utf8_lossy(&rest[..memchr::memchr(b'<', rest)?]).into_owned())
    })
}

/// Returns a random number below `count`, by Zipf's law with the exponent 1. Uses rejection sampling: rank n is drawn
/// in proportion to ln(1 + 1/n), and accepted with the probability that makes its share proportional to 1/n.
fn zipf(count: u64) -> u64 {
    loop {
        let rank = (count as f64 + 1.0).powf(rand::random()).floor();
        if rand::random::<f64>() * rank * rank.recip().ln_1p() <= std::f64::consts::LN_2 {
            return (rank as u64).clamp(1, count) - 1;
        }
    }
}

/// Reads and discards a response body, and checks that it has `len` bytes.
async fn drain(mut response: Response, len: u64) -> Result<Done> {
    let mut read = 0;
    while let Some(piece) = response.chunk().await? {
        read += piece.len() as u64;
    }
    ensure!(read == len, "the response has {read} bytes; expected {len}");
    Ok(Done { keys: 1, read, stored: 0 })
}
