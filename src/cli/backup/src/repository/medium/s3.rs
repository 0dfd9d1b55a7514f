//! A repository below a prefix in a bucket of any S3 store whose listings are strongly consistent.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli_common::alias;
use cairn_cli_common::endpoint::{ConnectOptions, parse};
use cairn_cli_common::store::{S3Request, Store, code_of, elements, is_transient, status_of, with_md5};
use cairn_gateway_protocol::lineage::CLUSTER;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use http::{HeaderValue, Method, StatusCode, header};
use reqwest::{Response, Url};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::Entry;
use crate::repository::RepositoryOptions;
use crate::repository::layout::LOCKS;
use crate::task::{blocking, retry_if};

const MAX_PAGE_LEN: usize = 8 << 20;

/// How often a response is requested before its truncation is an error.
const READ_ATTEMPTS: u32 = 5;

pub(in crate::repository) struct Bucket {
    store: Store,
    url: Url,
    bucket: String,
    /// Empty, or ends with `/`.
    prefix: String,
}

impl Bucket {
    /// `place` is `BUCKET` or `BUCKET/PREFIX`. The cluster's endpoint and credentials are never used.
    pub fn new(place: &str, options: &RepositoryOptions) -> Result<Self> {
        let (bucket, prefix) = split(place)?;
        let url = options.s3_endpoint.as_deref().filter(|url| !url.is_empty());
        let url = url.with_context(|| format!("s3://{place} needs the URL of its store: pass `--s3-endpoint URL`"))?;
        let parsed = parse(url)?;
        ensure!(
            parsed.username().is_empty() && parsed.password().is_none(),
            "`--s3-endpoint` must not include credentials"
        );
        let variable =
            |name| std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
        let Some(credentials) = variable("CAIRN_BACKUP_ACCESS_KEY").zip(variable("CAIRN_BACKUP_SECRET_KEY")) else {
            bail!("set CAIRN_BACKUP_ACCESS_KEY and CAIRN_BACKUP_SECRET_KEY to the keys of the store at {url}");
        };
        let connection = ConnectOptions { ca: options.s3_ca.clone(), timeout: None };
        let store = cairn_cli_common::store::connect(url, &connection, credentials, options.s3_region.clone())?;
        Ok(Self {
            store: store.with_session_token(variable("CAIRN_BACKUP_SESSION_TOKEN")),
            url: parsed,
            bucket,
            prefix,
        })
    }

    /// Like [`Self::new`], with the URL and the credentials of an alias.
    pub fn of_alias(name: &str, place: &str, options: &RepositoryOptions) -> Result<Self> {
        let ((bucket, prefix), alias) = (split(place)?, alias::find(name)?);
        let (url, keys) = (parse(&alias.url)?, alias.keys()?);
        ensure!(
            url.username().is_empty() && url.password().is_none(),
            "the URL of alias {name} must not include credentials"
        );
        let connection = ConnectOptions { ca: options.s3_ca.clone().or(alias.ca), timeout: None };
        let region = alias.region.unwrap_or_else(|| options.s3_region.clone());
        let store = cairn_cli_common::store::connect(&alias.url, &connection, keys.pair, region)?;
        Ok(Self { store: store.with_session_token(keys.session_token), url, bucket, prefix })
    }

    pub fn address(&self) -> String {
        format!("{}/{}/{}", self.url.as_str().trim_end_matches('/'), self.bucket, self.prefix)
    }

    pub async fn cluster(&self) -> Result<Option<String>> {
        // Every backup lists the locks, so its keys may.
        let prefix = self.key(LOCKS) + "/";
        let query = vec![("delimiter", "/".to_owned()), ("list-type", "2".to_owned()), ("prefix", prefix)];
        let mut request = S3Request { query, ..self.request(Method::GET, "") };
        request.headers.insert(CLUSTER, HeaderValue::from_static("true"));
        let response = self.store.send(&request, b"").await?;
        Ok(response.headers().get(CLUSTER).and_then(|id| id.to_str().ok()).map(str::to_owned))
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn request<'a>(&'a self, method: Method, key: &'a str) -> S3Request<'a> {
        S3Request { method, bucket: &self.bucket, key, ..S3Request::default() }
    }

    pub async fn get(&self, name: &str, limit: usize) -> Result<Option<Vec<u8>>> {
        match self.download(&self.request(Method::GET, &self.key(name)), limit).await {
            Err(error) if code_of(&error) == Some("NoSuchKey") => Ok(None),
            result => result.map(Some),
        }
    }

    pub async fn exists(&self, name: &str) -> Result<bool> {
        match self.store.send(&self.request(Method::HEAD, &self.key(name)), b"").await {
            Err(error) if status_of(&error) == Some(StatusCode::NOT_FOUND) => Ok(false),
            result => result.map(|_| true),
        }
    }

    async fn download(&self, request: &S3Request<'_>, limit: usize) -> Result<Vec<u8>> {
        for _ in 1..READ_ATTEMPTS {
            if let Ok(bytes) = read_body(self.store.send(request, b"").await?, limit).await {
                return Ok(bytes);
            }
        }
        read_body(self.store.send(request, b"").await?, limit).await
    }

    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.upload(name, bytes, false).await
    }

    pub async fn put_if_absent(&self, name: &str, bytes: Bytes) -> Result<()> {
        let Err(error) = self.upload(name, bytes.clone(), true).await else { return Ok(()) };
        match status_of(&error) {
            Some(StatusCode::PRECONDITION_FAILED) => Ok(()),
            // A backup compares the header again before it completes, which covers stores without conditional writes.
            Some(StatusCode::NOT_IMPLEMENTED) => self.put(name, bytes).await,
            _ => Err(error),
        }
    }

    async fn upload(&self, name: &str, bytes: Bytes, only_if_absent: bool) -> Result<()> {
        let (key, body) = (self.key(name), bytes.clone());
        // The store verifies the digest, and requires it if the bucket has Object Lock.
        let mut headers = blocking(move || with_md5(&body)).await?;
        if only_if_absent {
            headers.insert(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
        let request = S3Request { headers, ..self.request(Method::PUT, &key) };
        retry_if(is_transient, || self.store.put(request.clone(), bytes.len() as u64, bytes.clone().into()))
            .await
            .map(drop)
    }

    pub async fn delete(&self, name: &str) -> Result<()> {
        match self.store.send(&self.request(Method::DELETE, &self.key(name)), b"").await {
            Err(error) if code_of(&error) == Some("NoSuchKey") => Ok(()),
            result => result.map(drop),
        }
    }

    pub fn list(self: Arc<Self>, name: &str) -> BoxStream<'static, Result<Vec<Entry>>> {
        let prefix = if name.is_empty() { self.key("") } else { self.key(name) + "/" };
        stream::try_unfold(Some(String::new()), move |token| self.clone().page(prefix.clone(), token)).boxed()
    }

    /// Fetches one page, and returns it with the token of the next. The token of the first page is empty.
    async fn page(self: Arc<Self>, prefix: String, token: Option<String>) -> Result<Option<Page>> {
        let Some(token) = token else { return Ok(None) };
        let mut query = vec![("delimiter", "/".to_owned()), ("list-type", "2".to_owned()), ("prefix", prefix.clone())];
        if !token.is_empty() {
            query.insert(0, ("continuation-token", token.clone()));
        }
        let document = self.download(&S3Request { query, ..self.request(Method::GET, "") }, MAX_PAGE_LEN).await?;
        let (entries, next) = parse_page(&document, &prefix)?;
        ensure!(next.as_ref() != Some(&token), "the listing does not terminate");
        Ok(Some((entries, next)))
    }
}

impl std::fmt::Display for Bucket {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "s3://{}", format!("{}/{}", self.bucket, self.prefix).trim_end_matches('/'))
    }
}

type Page = (Vec<Entry>, Option<String>);

fn split(place: &str) -> Result<(String, String)> {
    let mut segments = place.trim_end_matches('/').split('/');
    let is_usable = |segment: &str| !matches!(segment, "" | "." | "..") && !segment.contains(char::is_control);
    ensure!(
        segments.clone().all(is_usable),
        "s3://{place} has an empty, `.` or `..` segment; write s3://BUCKET/PREFIX"
    );
    let bucket = segments.next().unwrap_or_default().to_owned();
    Ok((bucket, segments.map(|segment| format!("{segment}/")).collect()))
}

async fn read_body(mut response: Response, limit: usize) -> Result<Vec<u8>> {
    let expected = response.content_length().and_then(|len| usize::try_from(len).ok()).unwrap_or(0);
    let mut bytes = Vec::with_capacity(expected.min(limit));
    while bytes.len() < limit
        && let Some(piece) = response.chunk().await.context("the response was truncated")?
    {
        bytes.extend_from_slice(&piece);
    }
    bytes.truncate(limit);
    Ok(bytes)
}

/// Parses a page of ListObjectsV2. A value that cannot be parsed is an error, because pruning and locking rely on it.
fn parse_page(document: &[u8], prefix: &str) -> Result<Page> {
    let (mut listed, mut token, mut is_truncated) = (Vec::new(), String::new(), false);
    elements(document, "ListBucketResult", |element, reader| {
        match element {
            "IsTruncated" => is_truncated = reader.text()?.trim() == "true",
            "NextContinuationToken" => token = reader.text()?,
            "Contents" | "CommonPrefixes" => {
                let [mut key, mut size, mut modified] = <[String; 3]>::default();
                while let Some(field) = reader.child()? {
                    match field.as_str() {
                        "Key" | "Prefix" => key = reader.text()?,
                        "Size" => size = reader.text()?,
                        "LastModified" => modified = reader.text()?,
                        _ => reader.skip()?,
                    }
                }
                listed.push((key, size, modified));
            }
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    ensure!(!is_truncated || !token.is_empty(), "the store truncated a listing without a continuation token");
    let entry = |key: &str, size: &str, modified: &str| {
        let name = key.strip_prefix(prefix)?;
        if let Some(name) = name.strip_suffix('/') {
            return Some(Entry { name: name.to_owned(), is_directory: true, ..Entry::default() });
        }
        let modified = OffsetDateTime::parse(modified, &Rfc3339).ok()?.unix_timestamp();
        let modified_ms = u64::try_from(modified).ok()?.checked_mul(1000)?;
        Some(Entry { name: name.to_owned(), is_directory: false, size: size.parse().ok()?, modified_ms })
    };
    // Consoles create an object with the name of the prefix to show an empty folder.
    let children = listed.iter().filter(|(key, ..)| key != prefix);
    let entries = children.map(|(key, size, modified)| {
        entry(key, size, modified).with_context(|| format!("the listing has an invalid entry for {key:?}"))
    });
    Ok((entries.collect::<Result<_>>()?, is_truncated.then_some(token)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(body: &str) -> Result<Page> {
        parse_page(format!("<ListBucketResult><Prefix>p/</Prefix>{body}</ListBucketResult>").as_bytes(), "p/")
    }

    fn object(key: &str, size: &str) -> String {
        format!(
            "<Contents><Key>{key}</Key><Size>{size}</Size>\
             <LastModified>1970-01-01T00:00:02.000Z</LastModified></Contents>"
        )
    }

    #[test]
    fn a_page_has_objects_directories_and_the_next_token() {
        let rest = "<CommonPrefixes><Prefix>p/d/</Prefix></CommonPrefixes><IsTruncated>true</IsTruncated>\
                    <NextContinuationToken>t</NextContinuationToken>";
        let (entries, token) = page(&(object("p/", "0") + &object("p/a", "7") + rest)).unwrap();
        let file = Entry { name: "a".into(), is_directory: false, size: 7, modified_ms: 2000 };
        assert_eq!(entries, [file, Entry { name: "d".into(), is_directory: true, ..Entry::default() }]);
        assert_eq!(token.as_deref(), Some("t"));
    }

    #[test]
    fn a_listing_that_may_be_incomplete_is_an_error() {
        for body in ["<IsTruncated>true</IsTruncated>", &object("p/a", "x"), &object("q/a", "1"), "<Contents>"] {
            assert!(page(body).is_err(), "{body}");
        }
    }

    #[test]
    fn a_location_has_a_bucket_and_an_optional_prefix() {
        for (place, prefix) in [("b", ""), ("b/", ""), ("b/x", "x/"), ("b/x/y z/", "x/y z/")] {
            assert_eq!(split(place).unwrap(), ("b".to_owned(), prefix.to_owned()));
        }
        assert!(["", "/x", "b//x", "b/../x"].iter().all(|place| split(place).is_err()));
    }
}
