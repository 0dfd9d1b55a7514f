//! The token for Vault, which may change while the process runs.

use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_protocol::error::S3Error;
use cairn_storage_base::runtime;
use http::HeaderValue;
use tokio::sync::Mutex;

use super::service::log_key_service_unavailable;
use crate::cache::ExpiringCache;

/// How long a token is used before it is fetched again.
const TOKEN_TTL: Duration = Duration::from_secs(1);

/// A function that returns the current Vault token, or the reason why there is none. It may block.
pub type VaultTokenSource = Arc<dyn Fn() -> Result<String, String> + Send + Sync>;

pub(super) struct VaultTokenCache {
    fetch: VaultTokenSource,
    cached: ExpiringCache<HeaderValue>,
    /// Held for the whole fetch, so that a hanging fetch blocks only one thread.
    fetch_lock: Arc<Mutex<()>>,
}

impl VaultTokenCache {
    pub(super) fn new(fetch: VaultTokenSource) -> Self {
        Self { fetch, cached: ExpiringCache::new(1), fetch_lock: Arc::default() }
    }

    pub(super) async fn get_or_fetch_header(&self) -> Result<HeaderValue, S3Error> {
        let guard = self.fetch_lock.clone().lock_owned().await;
        if let Some(cached) = self.cached.get_unexpired("") {
            return Ok(cached);
        }
        let fetch = self.fetch.clone();
        let (token, _guard) =
            runtime::spawn_blocking(move || (fetch(), guard)).await.map_err(log_key_service_unavailable)?;
        let token = token.map_err(log_key_service_unavailable)?;
        let mut token = HeaderValue::from_str(token.trim())
            .map_err(|_| log_key_service_unavailable("the Vault token is not a valid header value"))?;
        token.set_sensitive(true);
        self.cached.insert("", token.clone(), TOKEN_TTL);
        Ok(token)
    }
}
