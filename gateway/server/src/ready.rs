//! Cached readiness check. The endpoint is unauthenticated, so the cluster is queried at most once per second.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the result of a readiness check is cached.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// A cluster that does not respond within this time is not ready. Shorter than the five seconds after which readiness
/// probes give up.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

type Check = Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

pub(crate) struct Ready {
    check: Check,
    last: Mutex<Option<CachedCheck>>,
}

struct CachedCheck {
    since: Instant,
    answer: Shared<BoxFuture<'static, bool>>,
}

impl Ready {
    pub(crate) fn new(check: Check) -> Self {
        Self { check, last: Mutex::default() }
    }

    /// Returns whether the cluster is ready. Concurrent callers share one check.
    pub(crate) async fn get(&self) -> bool {
        let answer = {
            let mut last = self.last.lock();
            match &*last {
                Some(asked) if asked.since.elapsed() < CACHE_TTL || asked.answer.peek().is_none() => {
                    asked.answer.clone()
                }
                _ => {
                    // Spawn a task, so that a client's disconnect does not force the next caller to start a new check.
                    let task = tokio::spawn(tokio::time::timeout(CHECK_TIMEOUT, (self.check)()));
                    let answer = async { matches!(task.await, Ok(Ok(true))) }.boxed().shared();
                    *last = Some(CachedCheck { since: Instant::now(), answer: answer.clone() });
                    answer
                }
            }
        };
        answer.await
    }
}

#[cfg(test)]
mod tests {

    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    fn counting(took: Duration) -> (Ready, Arc<AtomicUsize>) {
        let asked = Arc::new(AtomicUsize::new(0));
        let count = asked.clone();
        let check = move || {
            count.fetch_add(1, Ordering::Relaxed);
            sleep(took).map(|()| true).boxed()
        };
        (Ready::new(Arc::new(check)), asked)
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_one_check() {
        let (ready, asked) = counting(Duration::from_millis(1_500));
        assert!(join_all((0..100).map(|_| ready.get())).await.into_iter().all(|ready| ready));
        assert_eq!(asked.load(Ordering::Relaxed), 1);
        assert!(ready.get().await);
        assert_eq!(asked.load(Ordering::Relaxed), 2, "the first result must expire after a second");
    }

    #[tokio::test(start_paused = true)]
    async fn the_cluster_is_checked_at_most_once_per_second() {
        let (ready, asked) = counting(Duration::ZERO);
        for _ in 0..40 {
            assert!(ready.get().await);
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(asked.load(Ordering::Relaxed), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_caller_does_not_restart_the_check() {
        let (ready, asked) = counting(Duration::from_millis(900));
        for _ in 0..8 {
            let gone = tokio::time::timeout(Duration::from_millis(100), ready.get()).await;
            assert!(gone.is_err());
        }
        assert!(ready.get().await);
        assert_eq!(asked.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_cluster_is_not_ready() {
        let (ready, _) = counting(Duration::from_secs(60));
        let began = Instant::now();
        assert!(!ready.get().await);
        assert_eq!(began.elapsed(), CHECK_TIMEOUT);
    }
}
