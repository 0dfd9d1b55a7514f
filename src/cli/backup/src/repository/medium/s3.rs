//! A repository below a prefix in a bucket of any S3 store whose listings are strongly consistent.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli_common::alias;
use cairn_cli_common::endpoint::{ConnectOptions, parse_http_url};
use cairn_cli_common::store::{
    RemoteRequest, RemoteStore, content_md5_headers, error_status, for_each_xml_child, is_transient, s3_error_code,
};
use cairn_gateway_protocol::lineage::CLUSTER_HEADER;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use http::{HeaderValue, Method, StatusCode, header};
use reqwest::{Response, Url};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::MediumEntry;
use crate::repository::RepositoryOptions;
use crate::repository::layout::LOCKS_DIR;
use crate::task::{retry_if, run_blocking};

const MAX_LIST_RESPONSE_LEN: usize = 8 << 20;

/// How often a response is requested before its truncation is an error.
const MAX_READ_ATTEMPTS: u32 = 5;

pub(in crate::repository) struct S3Medium {
    store: RemoteStore,
    url: Url,
    bucket: String,
    /// Empty, or ends with `/`.
    prefix: String,
}

impl S3Medium {
    /// `location` is `BUCKET` or `BUCKET/PREFIX`. The cluster's endpoint and credentials are never used.
    pub fn new(location: &str, options: &RepositoryOptions) -> Result<Self> {
        let (bucket, prefix) = split_bucket_and_prefix(location)?;
        let url = options.s3_endpoint.as_deref().filter(|url| !url.is_empty());
        let url =
            url.with_context(|| format!("s3://{location} needs the URL of its store: pass `--s3-endpoint URL`"))?;
        let parsed = parse_http_url(url)?;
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
        let store = cairn_cli_common::store::create_client(url, &connection, credentials, options.s3_region.clone())?;
        Ok(Self {
            store: store.with_session_token(variable("CAIRN_BACKUP_SESSION_TOKEN")),
            url: parsed,
            bucket,
            prefix,
        })
    }

    /// Like [`Self::new`], with the URL and the credentials of an alias.
    pub fn from_alias(name: &str, location: &str, options: &RepositoryOptions) -> Result<Self> {
        let (bucket, prefix) = split_bucket_and_prefix(location)?;
        let alias = alias::load_by_name(name)?;
        let url = parse_http_url(&alias.url)?;
        let keys = alias.resolve_credentials()?;
        ensure!(
            url.username().is_empty() && url.password().is_none(),
            "the URL of alias {name} must not include credentials"
        );
        let connection = ConnectOptions { ca: options.s3_ca.clone().or(alias.ca), timeout: None };
        let region = alias.region.unwrap_or_else(|| options.s3_region.clone());
        let store = cairn_cli_common::store::create_client(&alias.url, &connection, keys.pair, region)?;
        Ok(Self { store: store.with_session_token(keys.session_token), url, bucket, prefix })
    }

    pub fn address(&self) -> String {
        format!("{}/{}/{}", self.url.as_str().trim_end_matches('/'), self.bucket, self.prefix)
    }

    pub async fn fetch_hosting_cluster_id(&self) -> Result<Option<String>> {
        // Every backup lists the locks, so its keys may.
        let prefix = self.object_key(LOCKS_DIR) + "/";
        let query = vec![("delimiter", "/".to_owned()), ("list-type", "2".to_owned()), ("prefix", prefix)];
        let mut request = RemoteRequest { query, ..self.build_request(Method::GET, "") };
        request.headers.insert(CLUSTER_HEADER, HeaderValue::from_static("true"));
        let response = self.store.send_with_retries(&request, b"").await?;
        Ok(response.headers().get(CLUSTER_HEADER).and_then(|id| id.to_str().ok()).map(str::to_owned))
    }

    fn object_key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn build_request<'a>(&'a self, method: Method, key: &'a str) -> RemoteRequest<'a> {
        RemoteRequest { method, bucket: &self.bucket, key, ..RemoteRequest::default() }
    }

    pub async fn read_up_to(&self, name: &str, limit: usize) -> Result<Option<Vec<u8>>> {
        match self.download(&self.build_request(Method::GET, &self.object_key(name)), limit).await {
            Err(error) if s3_error_code(&error) == Some("NoSuchKey") => Ok(None),
            result => result.map(Some),
        }
    }

    pub async fn exists(&self, name: &str) -> Result<bool> {
        match self.store.send_with_retries(&self.build_request(Method::HEAD, &self.object_key(name)), b"").await {
            Err(error) if error_status(&error) == Some(StatusCode::NOT_FOUND) => Ok(false),
            result => result.map(|_| true),
        }
    }

    async fn download(&self, request: &RemoteRequest<'_>, limit: usize) -> Result<Vec<u8>> {
        for _ in 1..MAX_READ_ATTEMPTS {
            if let Ok(bytes) = read_body_truncated(self.store.send_with_retries(request, b"").await?, limit).await {
                return Ok(bytes);
            }
        }
        read_body_truncated(self.store.send_with_retries(request, b"").await?, limit).await
    }

    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.upload(name, bytes, false).await
    }

    pub async fn put_if_absent(&self, name: &str, bytes: Bytes) -> Result<()> {
        let Err(error) = self.upload(name, bytes.clone(), true).await else { return Ok(()) };
        match error_status(&error) {
            Some(StatusCode::PRECONDITION_FAILED) => Ok(()),
            // A backup compares the header again before it completes, which covers stores without conditional writes.
            Some(StatusCode::NOT_IMPLEMENTED) => self.put(name, bytes).await,
            _ => Err(error),
        }
    }

    async fn upload(&self, name: &str, bytes: Bytes, only_if_absent: bool) -> Result<()> {
        let key = self.object_key(name);
        let body = bytes.clone();
        // The store verifies the digest, and requires it if the bucket has Object Lock.
        let mut headers = run_blocking(move || content_md5_headers(&body)).await?;
        if only_if_absent {
            headers.insert(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
        let request = RemoteRequest { headers, ..self.build_request(Method::PUT, &key) };
        retry_if(is_transient, || self.store.send_streaming(request.clone(), bytes.len() as u64, bytes.clone().into()))
            .await
            .map(drop)
    }

    pub async fn delete(&self, name: &str) -> Result<()> {
        match self.store.send_with_retries(&self.build_request(Method::DELETE, &self.object_key(name)), b"").await {
            Err(error) if s3_error_code(&error) == Some("NoSuchKey") => Ok(()),
            result => result.map(drop),
        }
    }

    pub fn list(self: Arc<Self>, name: &str) -> BoxStream<'static, Result<Vec<MediumEntry>>> {
        let prefix = if name.is_empty() { self.object_key("") } else { self.object_key(name) + "/" };
        stream::try_unfold(Some(String::new()), move |token| self.clone().fetch_page(prefix.clone(), token)).boxed()
    }

    /// Fetches one page, and returns it with the token of the next. The token of the first page is empty.
    async fn fetch_page(self: Arc<Self>, prefix: String, token: Option<String>) -> Result<Option<MediumPage>> {
        let Some(token) = token else { return Ok(None) };
        let mut query = vec![("delimiter", "/".to_owned()), ("list-type", "2".to_owned()), ("prefix", prefix.clone())];
        if !token.is_empty() {
            query.insert(0, ("continuation-token", token.clone()));
        }
        let document = self
            .download(&RemoteRequest { query, ..self.build_request(Method::GET, "") }, MAX_LIST_RESPONSE_LEN)
            .await?;
        let (entries, next) = parse_page(&document, &prefix)?;
        ensure!(next.as_ref() != Some(&token), "the listing does not terminate");
        Ok(Some((entries, next)))
    }
}

impl std::fmt::Display for S3Medium {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "s3://{}", format!("{}/{}", self.bucket, self.prefix).trim_end_matches('/'))
    }
}

type MediumPage = (Vec<MediumEntry>, Option<String>);

fn split_bucket_and_prefix(location: &str) -> Result<(String, String)> {
    let mut segments = location.trim_end_matches('/').split('/');
    let is_usable = |segment: &str| !matches!(segment, "" | "." | "..") && !segment.contains(char::is_control);
    ensure!(
        segments.clone().all(is_usable),
        "s3://{location} has an empty, `.` or `..` segment; write s3://BUCKET/PREFIX"
    );
    let bucket = segments.next().unwrap_or_default().to_owned();
    Ok((bucket, segments.map(|segment| format!("{segment}/")).collect()))
}

async fn read_body_truncated(mut response: Response, limit: usize) -> Result<Vec<u8>> {
    let expected_len = response.content_length().and_then(|len| usize::try_from(len).ok()).unwrap_or(0);
    let mut bytes = Vec::with_capacity(expected_len.min(limit));
    while bytes.len() < limit
        && let Some(data) = response.chunk().await.context("the response was truncated")?
    {
        bytes.extend_from_slice(&data);
    }
    bytes.truncate(limit);
    Ok(bytes)
}

/// Parses a page of ListObjectsV2. A value that cannot be parsed is an error, because pruning and locking rely on it.
fn parse_page(document: &[u8], prefix: &str) -> Result<MediumPage> {
    let mut raw_entries = Vec::new();
    let mut token = String::new();
    let mut is_truncated = false;
    for_each_xml_child(document, "ListBucketResult", |element, reader| {
        match element {
            "IsTruncated" => is_truncated = reader.read_text_and_leave()?.trim() == "true",
            "NextContinuationToken" => token = reader.read_text_and_leave()?,
            "Contents" | "CommonPrefixes" => {
                let [mut key, mut size, mut modified] = <[String; 3]>::default();
                while let Some(field) = reader.enter_next_child()? {
                    match field.as_str() {
                        "Key" | "Prefix" => key = reader.read_text_and_leave()?,
                        "Size" => size = reader.read_text_and_leave()?,
                        "LastModified" => modified = reader.read_text_and_leave()?,
                        _ => reader.skip_element()?,
                    }
                }
                raw_entries.push((key, size, modified));
            }
            _ => reader.skip_element()?,
        }
        Ok(())
    })?;
    ensure!(!is_truncated || !token.is_empty(), "the store truncated a listing without a continuation token");
    let entry = |key: &str, size: &str, modified: &str| {
        let name = key.strip_prefix(prefix)?;
        if let Some(name) = name.strip_suffix('/') {
            return Some(MediumEntry { name: name.to_owned(), is_directory: true, ..MediumEntry::default() });
        }
        let modified = OffsetDateTime::parse(modified, &Rfc3339).ok()?.unix_timestamp();
        let modified_ms = u64::try_from(modified).ok()?.checked_mul(1000)?;
        Some(MediumEntry { name: name.to_owned(), is_directory: false, size: size.parse().ok()?, modified_ms })
    };
    // Consoles create an object with the name of the prefix to show an empty folder.
    let children = raw_entries.iter().filter(|(key, ..)| key != prefix);
    let entries = children.map(|(key, size, modified)| {
        entry(key, size, modified).with_context(|| format!("the listing has an invalid entry for {key:?}"))
    });
    Ok((entries.collect::<Result<_>>()?, is_truncated.then_some(token)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_body(body: &str) -> Result<MediumPage> {
        parse_page(format!("<ListBucketResult><Prefix>p/</Prefix>{body}</ListBucketResult>").as_bytes(), "p/")
    }

    fn contents_xml(key: &str, size: &str) -> String {
        format!(
            "<Contents><Key>{key}</Key><Size>{size}</Size>\
             <LastModified>1970-01-01T00:00:02.000Z</LastModified></Contents>"
        )
    }

    #[test]
    fn a_page_has_objects_directories_and_the_next_token() {
        let rest = "<CommonPrefixes><Prefix>p/d/</Prefix></CommonPrefixes><IsTruncated>true</IsTruncated>\
                    <NextContinuationToken>t</NextContinuationToken>";
        let (entries, token) = parse_body(&(contents_xml("p/", "0") + &contents_xml("p/a", "7") + rest)).unwrap();
        let file = MediumEntry { name: "a".into(), is_directory: false, size: 7, modified_ms: 2000 };
        assert_eq!(entries, [file, MediumEntry { name: "d".into(), is_directory: true, ..MediumEntry::default() }]);
        assert_eq!(token.as_deref(), Some("t"));
    }

    #[test]
    fn a_listing_that_may_be_incomplete_is_an_error() {
        for body in
            ["<IsTruncated>true</IsTruncated>", &contents_xml("p/a", "x"), &contents_xml("q/a", "1"), "<Contents>"]
        {
            assert!(parse_body(body).is_err(), "{body}");
        }
    }

    #[test]
    fn a_location_has_a_bucket_and_an_optional_prefix() {
        for (location, prefix) in [("b", ""), ("b/", ""), ("b/x", "x/"), ("b/x/y z/", "x/y z/")] {
            assert_eq!(split_bucket_and_prefix(location).unwrap(), ("b".to_owned(), prefix.to_owned()));
        }
        assert!(["", "/x", "b//x", "b/../x"].iter().all(|location| split_bucket_and_prefix(location).is_err()));
    }
}
