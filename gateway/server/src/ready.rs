//! Cached readiness check. The endpoint is unauthenticated, so the cluster is queried at most once per second.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::runtime;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the result of a readiness check is cached.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// A cluster that does not respond within this time is not ready. Shorter than the five seconds after which readiness
/// probes give up.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

type ReadinessFn = Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

pub(crate) struct ReadinessCache {
    check: ReadinessFn,
    last: Mutex<Option<CachedCheck>>,
}

struct CachedCheck {
    started: Instant,
    result: Shared<BoxFuture<'static, bool>>,
}

impl ReadinessCache {
    pub(crate) fn new(check: ReadinessFn) -> Self {
        Self { check, last: Mutex::default() }
    }

    /// Returns whether the cluster is ready. Concurrent callers share one check.
    pub(crate) async fn check_ready_cached(&self) -> bool {
        let result = {
            let mut last = self.last.lock();
            match &*last {
                Some(cached) if cached.started.elapsed() < CACHE_TTL || cached.result.peek().is_none() => {
                    cached.result.clone()
                }
                _ => {
                    // Spawn a task, so that a client's disconnect does not force the next caller to start a new check.
                    let task = runtime::spawn(tokio::time::timeout(CHECK_TIMEOUT, (self.check)()));
                    let result = async { matches!(task.await, Ok(Ok(true))) }.boxed().shared();
                    *last = Some(CachedCheck { started: Instant::now(), result: result.clone() });
                    result
                }
            }
        };
        result.await
    }
}

#[cfg(test)]
mod tests {

    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    fn counting_cache(duration: Duration) -> (ReadinessCache, Arc<AtomicUsize>) {
        let checks = Arc::new(AtomicUsize::new(0));
        let count = checks.clone();
        let check = move || {
            count.fetch_add(1, Ordering::Relaxed);
            sleep(duration).map(|()| true).boxed()
        };
        (ReadinessCache::new(Arc::new(check)), checks)
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_one_check() {
        let (ready, checks) = counting_cache(Duration::from_millis(1_500));
        assert!(join_all((0..100).map(|_| ready.check_ready_cached())).await.into_iter().all(|ready| ready));
        assert_eq!(checks.load(Ordering::Relaxed), 1);
        assert!(ready.check_ready_cached().await);
        assert_eq!(checks.load(Ordering::Relaxed), 2, "the first result must expire after a second");
    }

    #[tokio::test(start_paused = true)]
    async fn the_cluster_is_checked_at_most_once_per_second() {
        let (ready, checks) = counting_cache(Duration::ZERO);
        for _ in 0..40 {
            assert!(ready.check_ready_cached().await);
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(checks.load(Ordering::Relaxed), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_caller_does_not_restart_the_check() {
        let (ready, checks) = counting_cache(Duration::from_millis(900));
        for _ in 0..8 {
            let cancelled = tokio::time::timeout(Duration::from_millis(100), ready.check_ready_cached()).await;
            assert!(cancelled.is_err());
        }
        assert!(ready.check_ready_cached().await);
        assert_eq!(checks.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_cluster_is_not_ready() {
        let (ready, _) = counting_cache(Duration::from_secs(60));
        let started = Instant::now();
        assert!(!ready.check_ready_cached().await);
        assert_eq!(started.elapsed(), CHECK_TIMEOUT);
    }
}
