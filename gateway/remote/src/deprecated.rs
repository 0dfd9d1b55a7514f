//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::HeaderMap;
use reqwest::{Body, Response};

use crate::{RawRequest, RemoteRequest, RemoteStore, StoreProduct};

impl RemoteStore {
    #[deprecated(note = "renamed to `send_raw_correcting_signature`")]
    pub fn send_raw<'a>(
        &'a self,
        request: &'a RawRequest,
        timeout: Duration,
        may_learn_region: bool,
    ) -> BoxFuture<'a, Result<Response>> {
        self.send_raw_correcting_signature(request, timeout, may_learn_region)
    }

    #[deprecated(note = "renamed to `send_with_retries`")]
    pub async fn send(&self, request: &RemoteRequest<'_>, body: &[u8]) -> Result<Response> {
        self.send_with_retries(request, body).await
    }

    #[deprecated(note = "renamed to `send_expecting_len`")]
    pub async fn read(&self, request: &RemoteRequest<'_>, len: u64) -> Result<Response> {
        self.send_expecting_len(request, len).await
    }

    #[deprecated(note = "renamed to `get_once`")]
    pub async fn read_once(&self, request: &RemoteRequest<'_>, _len: u64) -> Result<Response> {
        self.get_once(request, _len).await
    }

    #[deprecated(note = "renamed to `fetch_document`")]
    pub async fn document(&self, request: &RemoteRequest<'_>) -> Result<Bytes> {
        self.fetch_document(request).await
    }

    #[deprecated(note = "renamed to `send_streaming`")]
    pub async fn put(&self, request: RemoteRequest<'_>, len: u64, body: Body) -> Result<Response> {
        self.send_streaming(request, len, body).await
    }

    #[deprecated(note = "renamed to `send_bodiless_once`")]
    pub async fn once(&self, request: &RemoteRequest<'_>) -> Result<Response> {
        self.send_bodiless_once(request).await
    }

    #[deprecated(note = "renamed to `send_presigned`")]
    pub async fn presigned(&self, request: &RemoteRequest<'_>) -> Result<Response> {
        self.send_presigned(request).await
    }

    #[deprecated(note = "renamed to `with_credentials`")]
    pub fn signing_as(&self, access_key: &str, secret_key: &str, region: Option<&str>) -> Self {
        self.with_credentials(access_key, secret_key, region)
    }

    #[deprecated(note = "renamed to `endpoint`")]
    pub fn name(&self) -> String {
        self.endpoint()
    }

    #[deprecated(note = "renamed to `discover_region`")]
    pub async fn signing_region(&self, timeout: Duration) -> Result<String> {
        self.discover_region(timeout).await
    }

    #[deprecated(note = "renamed to `probe_bucket`")]
    pub async fn probe(&self, bucket: &str) -> Result<StoreProduct> {
        self.probe_bucket(bucket).await
    }
}

impl StoreProduct {
    #[deprecated(note = "renamed to `from_headers`")]
    pub fn of(headers: &HeaderMap) -> Self {
        Self::from_headers(headers)
    }
}
