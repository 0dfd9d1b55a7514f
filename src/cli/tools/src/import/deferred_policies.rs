//! Keeps bucket policies out of the target while it is filled, because their Deny statements apply to the import too.
//! That is safe only while no client can reach the target.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use bytes::Bytes;
use cairn_cli_common::store::{RemoteRequest, RemoteStore, content_md5_headers, s3_error_code};
use http::Method;
use parking_lot::Mutex;

/// The policies that the target has accepted, by bucket.
#[derive(Default)]
pub struct DeferredPolicies(Mutex<BTreeMap<String, Bytes>>);

impl DeferredPolicies {
    /// Removes the bucket's policy from the target, if it has one, and keeps it for [`Self::restore_all`].
    pub async fn lift(&self, target: &RemoteStore, bucket: &str) -> Result<()> {
        let policy = match target.fetch_document(&policy_request(Method::GET, bucket)).await {
            Err(error) if s3_error_code(&error) == Some("NoSuchBucketPolicy") => return Ok(()),
            policy => policy?,
        };
        self.0.lock().insert(bucket.to_owned(), policy);
        target.send_with_retries(&policy_request(Method::DELETE, bucket), b"").await.map(drop)
    }

    /// # Errors
    /// A policy cannot be written. The target must then not serve.
    pub async fn restore_all(&self, target: &RemoteStore) -> Result<()> {
        let policies = std::mem::take(&mut *self.0.lock());
        for (bucket, policy) in &policies {
            let request =
                RemoteRequest { headers: content_md5_headers(policy)?, ..policy_request(Method::PUT, bucket) };
            target.send_with_retries(&request, policy).await.with_context(|| format!("{bucket}: policy"))?;
        }
        Ok(())
    }
}

fn policy_request(method: Method, bucket: &str) -> RemoteRequest<'_> {
    RemoteRequest { method, bucket, query: vec![("policy", String::new())], ..RemoteRequest::default() }
}
