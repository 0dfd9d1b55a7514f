//! The token for Vault, which may change while the process runs.

use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_protocol::error::S3Error;
use cairn_storage_base::runtime;
use http::HeaderValue;
use tokio::sync::Mutex;

use super::service::unavailable;
use crate::cache::Cache;

/// How long a token is used before it is fetched again.
const TOKEN_LIFE: Duration = Duration::from_secs(1);

/// A function that returns the current Vault token, or the reason why there is none. It may block.
pub type Token = Arc<dyn Fn() -> Result<String, String> + Send + Sync>;

pub(super) struct Tokens {
    fetch: Token,
    last: Cache<HeaderValue>,
    /// Held for the whole fetch, so that a hanging fetch blocks only one thread.
    fetching: Arc<Mutex<()>>,
}

impl Tokens {
    pub(super) fn new(fetch: Token) -> Self {
        Self { fetch, last: Cache::new(1), fetching: Arc::default() }
    }

    pub(super) async fn header(&self) -> Result<HeaderValue, S3Error> {
        let alone = self.fetching.clone().lock_owned().await;
        if let Some(known) = self.last.get("") {
            return Ok(known);
        }
        let fetch = self.fetch.clone();
        let (token, _alone) = runtime::spawn_blocking(move || (fetch(), alone)).await.map_err(unavailable)?;
        let token = token.map_err(unavailable)?;
        let mut token = HeaderValue::from_str(token.trim())
            .map_err(|_| unavailable("the Vault token is not a valid header value"))?;
        token.set_sensitive(true);
        self.last.insert("", token.clone(), TOKEN_LIFE);
        Ok(token)
    }
}
