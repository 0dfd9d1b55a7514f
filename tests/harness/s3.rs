//! A minimal S3 client for writing, reading and listing. Any unexpected response fails the test.

use base64::prelude::{BASE64_STANDARD, Engine};
use cairn_gateway::auth::SignatureRules;
use cairn_gateway::auth::sign::{
    RequestToSign, SigningCredentials, UNSIGNED_PAYLOAD, build_signature_headers, payload_hash,
};
use cairn_storage::types::now_ms;
use http::{HeaderMap, HeaderName, Method, StatusCode};
use md5::{Digest, Md5};

#[derive(Clone)]
pub struct TestS3Client {
    url: String,
    access_key: String,
    secret_key: String,
    http: reqwest::Client,
    /// How far the server's clock is ahead, in milliseconds.
    pub clock_offset_ms: u64,
}

impl TestS3Client {
    pub fn new(url: String, access_key: &str, secret_key: &str) -> Self {
        Self {
            url,
            access_key: access_key.to_owned(),
            secret_key: secret_key.to_owned(),
            http: super::http_client(),
            clock_offset_ms: 0,
        }
    }

    /// The signed headers of a request.
    fn signed_headers(
        &self,
        method: &str,
        path: &str,
        query: &str,
        extra_headers: &[(&str, &str)],
        payload_hash: &str,
    ) -> HeaderMap {
        let host = self.url.trim_start_matches("http://");
        let mut headers = HeaderMap::new();
        headers.insert("host", host.parse().expect("a host"));
        for (name, value) in extra_headers {
            headers.insert(name.parse::<HeaderName>().expect("a name"), value.parse().expect("a value"));
        }
        let method: Method = method.parse().expect("a method");
        let request = RequestToSign { method: &method, raw_path: path, raw_query: query, headers: &headers };
        let credentials = SigningCredentials { access_key: &self.access_key, secret_key: &self.secret_key };
        let signature_headers = build_signature_headers(
            &request,
            payload_hash,
            credentials,
            &SignatureRules::for_s3("us-east-1"),
            now_ms() + self.clock_offset_ms,
        );
        headers.extend(signature_headers.expect("the keys fit into a header"));
        headers
    }

    /// Sends one request; no retries. `path` and `query` are percent-encoded already.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        query: &str,
        body: Vec<u8>,
    ) -> reqwest::Result<reqwest::Response> {
        self.send_with_headers(method, path, query, &[], body).await
    }

    /// Like `send`, with extra headers.
    pub async fn send_with_headers(
        &self,
        method: &str,
        path: &str,
        query: &str,
        extra_headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> reqwest::Result<reqwest::Response> {
        let headers = self.signed_headers(method, path, query, extra_headers, &payload_hash(&body));
        let separator = if query.is_empty() { "" } else { "?" };
        let url = format!("{}{path}{separator}{query}", self.url);
        let request = self.http.request(method.parse().expect("a method"), url).headers(headers);
        // reqwest omits `Content-Length` for an empty body, but S3 requires it on every upload.
        request.header("content-length", body.len()).body(body).send().await
    }

    /// The head of an HTTP/1.1 request whose body is not signed, for a test that writes to the socket itself.
    pub fn unsigned_payload_head(&self, method: &str, path: &str, length: u64) -> String {
        let mut head = format!("{method} {path} HTTP/1.1\r\ncontent-length: {length}\r\n");
        for (name, value) in &self.signed_headers(method, path, "", &[], UNSIGNED_PAYLOAD) {
            head.push_str(&format!("{name}: {}\r\n", value.to_str().expect("text")));
        }
        head + "\r\n"
    }

    pub async fn create_bucket(&self, bucket: &str) {
        let response = self.send("PUT", &format!("/{bucket}"), "", Vec::new()).await.expect("a response");
        assert!(response.status().is_success(), "{}", response.text().await.unwrap_or_default());
    }

    /// Puts the document of one of the bucket's subresources.
    pub async fn put_bucket_subresource(&self, bucket: &str, subresource: &str, xml: &str) {
        let path = format!("/{bucket}");
        let digest = content_md5(xml.as_bytes());
        let response = self.send_with_headers("PUT", &path, subresource, &[("content-md5", &digest)], xml.into()).await;
        let response = response.expect("a response");
        assert!(response.status().is_success(), "{}", response.text().await.unwrap_or_default());
    }

    pub async fn try_put(&self, bucket: &str, key: &str, bytes: Vec<u8>) -> reqwest::Result<StatusCode> {
        Ok(self.send("PUT", &format!("/{bucket}/{key}"), "", bytes).await?.status())
    }

    pub async fn put(&self, bucket: &str, key: &str, bytes: Vec<u8>) {
        let response = self.send("PUT", &format!("/{bucket}/{key}"), "", bytes).await.expect("a response");
        assert!(response.status().is_success(), "{}", response.text().await.unwrap_or_default());
    }

    pub async fn try_delete(&self, bucket: &str, key: &str) -> reqwest::Result<StatusCode> {
        Ok(self.send("DELETE", &format!("/{bucket}/{key}"), "", Vec::new()).await?.status())
    }

    pub async fn delete(&self, bucket: &str, key: &str) {
        let status = self.try_delete(bucket, key).await.expect("a response");
        assert_eq!(status, StatusCode::NO_CONTENT);
    }

    /// Returns the object's bytes, or `None` if the key does not exist.
    pub async fn get(&self, bucket: &str, key: &str) -> Option<Vec<u8>> {
        self.try_get(bucket, key).await.expect("a response")
    }

    /// Like `get`, but returns an error instead of panicking.
    pub async fn try_get(&self, bucket: &str, key: &str) -> Result<Option<Vec<u8>>, String> {
        let describe = |error: reqwest::Error| error.to_string();
        let response = self.send("GET", &format!("/{bucket}/{key}"), "", Vec::new()).await.map_err(describe)?;
        let status = response.status();
        let bytes = response.bytes().await.map_err(describe)?;
        match status {
            StatusCode::OK => Ok(Some(bytes.into())),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(format!("GET {bucket}/{key} returned {status}: {}", String::from_utf8_lossy(&bytes))),
        }
    }

    /// Returns every key in the bucket, in listing order.
    pub async fn list(&self, bucket: &str) -> Vec<String> {
        self.try_list(bucket).await.expect("a response")
    }

    /// Like `list`, but returns an error instead of panicking.
    pub async fn try_list(&self, bucket: &str) -> Result<Vec<String>, String> {
        let describe = |error: reqwest::Error| error.to_string();
        let mut keys = Vec::new();
        let mut query = "list-type=2".to_owned();
        loop {
            let response = self.send("GET", &format!("/{bucket}"), &query, Vec::new()).await.map_err(describe)?;
            let status = response.status();
            let text = response.text().await.map_err(describe)?;
            if status != StatusCode::OK {
                return Err(format!("listing {bucket} returned {status}: {text}"));
            }
            keys.extend(xml_elements(&text, "Key").map(str::to_owned));
            let Some(token) = xml_elements(&text, "NextContinuationToken").next() else { return Ok(keys) };
            query = format!("continuation-token={}&list-type=2", token.replace('=', "%3D").replace('+', "%2B"));
        }
    }
}

/// The value of `Content-MD5`.
pub fn content_md5(body: &[u8]) -> String {
    BASE64_STANDARD.encode(Md5::digest(body))
}

/// Returns the text of each element called `name`. Sufficient for keys that contain no markup.
pub fn xml_elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let open = format!("<{name}>");
    let close = format!("</{name}>");
    let mut rest = xml;
    std::iter::from_fn(move || {
        let start = rest.find(&open)? + open.len();
        let end = start + rest[start..].find(&close)?;
        let text = &rest[start..end];
        rest = &rest[end..];
        Some(text)
    })
}
