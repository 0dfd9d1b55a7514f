//! Helpers for asynchronous work: retries, and blocking calls.

use std::time::Duration;

use anyhow::{Context, Error, Result};
use cairn_storage_base::backoff::{Backoff, with_jitter};
use cairn_storage_base::runtime;
use futures::future::BoxFuture;
use http::StatusCode;
use tokio_util::task::AbortOnDropHandle;

/// The delays between these attempts add up to about a minute, which outlasts an election or the restart of a node.
const MAX_ATTEMPTS: u32 = 10;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(15));

/// Repeats an idempotent request while it fails with a server error, throttling or no response. `status_of` returns
/// the HTTP status of an error, if it has one.
pub async fn retry_transient<T, F: Future<Output = Result<T>>>(
    status_of: fn(&Error) -> Option<StatusCode>,
    request: impl FnMut() -> F,
) -> Result<T> {
    retry_if(move |error| status_of(error).is_none_or(is_transient), request).await
}

/// Repeats an idempotent request while `is_retryable` holds for its error.
pub(crate) async fn retry_if<T, F: Future<Output = Result<T>>>(
    is_retryable: impl Fn(&Error) -> bool,
    mut request: impl FnMut() -> F,
) -> Result<T> {
    let mut delay = RETRY_BACKOFF.first;
    for _ in 1..MAX_ATTEMPTS {
        match request().await {
            Err(error) if is_retryable(&error) => {}
            result => return result,
        }
        tokio::time::sleep(with_jitter(delay)).await;
        delay = RETRY_BACKOFF.next_delay(delay);
    }
    request().await
}

/// Whether a request that failed with `status` is worth repeating.
pub fn is_transient(status: StatusCode) -> bool {
    let is_permanent = matches!(status, StatusCode::NOT_IMPLEMENTED | StatusCode::INSUFFICIENT_STORAGE);
    status == StatusCode::TOO_MANY_REQUESTS || (status.is_server_error() && !is_permanent)
}

/// Runs file I/O or a long computation outside the runtime's workers.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.context("a background task failed")?
}

/// Runs `work` as a task of its own, so that it can use another core. Dropping the future cancels it.
pub async fn run_as_task(work: BoxFuture<'static, Result<()>>) -> Result<()> {
    AbortOnDropHandle::new(runtime::spawn(work)).await.context("a background task failed")?
}
