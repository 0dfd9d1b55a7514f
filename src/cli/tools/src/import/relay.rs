//! Passes a body from the source on to the target, and checks that it arrived.

use std::sync::Arc;

use anyhow::{Result, ensure};
use futures::TryStreamExt;
use http::header;
use md5::{Digest, Md5};
use parking_lot::Mutex;
use reqwest::{Body, Response};

use super::disks::UnreadableOnDisk;

/// The hash of the bytes that have passed so far, and any error in reading them.
#[derive(Clone, Default)]
pub struct RelayedBody(Arc<Mutex<RelayState>>);

#[derive(Default)]
struct RelayState {
    md5: Md5,
    read_error: Option<UnreadableOnDisk>,
}

impl RelayedBody {
    /// Returns the response's body as that of a request.
    pub fn start(response: Response) -> (Body, Self) {
        let relayed = Self::default();
        let [on_bytes, on_error] = [relayed.clone(), relayed.clone()];
        let stream = response
            .bytes_stream()
            .inspect_ok(move |bytes| on_bytes.0.lock().md5.update(bytes))
            .inspect_err(move |error| on_error.0.lock().read_error = UnreadableOnDisk::find_in(error));
        (Body::wrap_stream(stream), relayed)
    }

    /// Replaces the error of a PUT with its cause, if MinIO's directories could not supply the whole body.
    pub fn prefer_read_error(&self, put: Result<Response>) -> Result<Response> {
        put.map_err(|error| self.0.lock().read_error.take().map_or(error, UnreadableOnDisk::into_store_error))
    }

    /// The MD5 of the bytes that have passed.
    pub fn md5(&self) -> [u8; 16] {
        self.0.lock().md5.clone().finalize().into()
    }

    /// Checks the ETag of a PUT response against the MD5 of the bytes sent, and returns the ETag. Skips the check for
    /// SSE-KMS, whose ETags are not MD5 hashes.
    pub fn verify_put_etag<'a>(&self, put: &'a Response) -> Result<&'a str> {
        let uses_kms = put.headers().contains_key("x-amz-server-side-encryption-aws-kms-key-id");
        ensure!(
            uses_kms || response_etag(put) == hex::encode(self.md5()),
            "the target's ETag does not match the data that was sent"
        );
        Ok(response_etag(put))
    }
}

/// Returns the response's ETag without its quotes.
pub fn response_etag(response: &Response) -> &str {
    let etag = response.headers().get(header::ETAG).and_then(|etag| etag.to_str().ok());
    etag.unwrap_or_default().trim_matches('"')
}
