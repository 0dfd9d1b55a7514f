//! The exclusive right to send a bucket's queue. The command that renews it also carries the results of sending.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::Rejection;
use cairn_storage_api::meta::replication::{LEASE_MS, Report};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::failure::Failure;

/// How long the metadata group reserves a queue for its holder.
pub(crate) const LEASE: Duration = Duration::from_millis(LEASE_MS);

/// How long before the lease ends its holder stops sending. It allows for differences between clocks.
pub(crate) const MARGIN: Duration = Duration::from_secs(5);

const RENEW_INTERVAL: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Maximum reports in one command.
const MAX_REPORTS: usize = 256;

/// The result of `ReplicationCommand::Serve`.
pub(crate) type Served = Result<Result<(), Rejection>, ServiceError>;

/// A report, and the signal that it has been committed.
type Pending = (Report, oneshot::Sender<()>);

/// The senders' view of a lease.
#[derive(Clone)]
pub(crate) struct Lease {
    deadline: Arc<Mutex<Instant>>,
    reports: mpsc::Sender<Pending>,
}

/// Renews a [`Lease`] with `serve`, which sends `ReplicationCommand::Serve`.
pub(crate) struct Keeper<F> {
    serve: F,
    deadline: Arc<Mutex<Instant>>,
    reports: mpsc::Receiver<Pending>,
}

/// Takes the lease. Returns `None` if another process holds it, or if the metadata group is unavailable.
pub(crate) async fn acquire<F, R>(serve: F) -> Option<(Lease, Keeper<F>)>
where
    F: Fn(Vec<Report>) -> R,
    R: Future<Output = Served>,
{
    let deadline = Instant::now() + (LEASE - MARGIN);
    timeout_at(deadline, serve(Vec::new())).await.ok()?.ok()?.ok()?;
    let (deadline, (sender, reports)) = (Arc::new(Mutex::new(deadline)), mpsc::channel(MAX_REPORTS));
    Some((Lease { deadline: deadline.clone(), reports: sender }, Keeper { serve, deadline, reports }))
}

impl Lease {
    /// Checks that a request may still be sent. A process that was paused learns here that it must not go on.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if Instant::now() < *self.deadline.lock() { Ok(()) } else { Err(Failure::LeaseLost) }
    }

    /// Reports the result of an entry, and waits until the metadata group has committed it.
    pub(crate) async fn report(&self, report: Report) -> Result<(), Failure> {
        let (sender, committed) = oneshot::channel();
        self.reports.send((report, sender)).await.map_err(|_| Failure::LeaseLost)?;
        committed.await.map_err(|_| Failure::LeaseLost)
    }
}

impl<F, R> Keeper<F>
where
    F: Fn(Vec<Report>) -> R,
    R: Future<Output = Served>,
{
    /// Commits reports in batches and renews the lease. Returns when it cannot be renewed, or when every [`Lease`] has
    /// been dropped.
    pub(crate) async fn keep(mut self) {
        let mut batch = Vec::new();
        while timeout(RENEW_INTERVAL, self.reports.recv_many(&mut batch, MAX_REPORTS)).await != Ok(0) {
            let (reports, waiters): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
            if !self.renew(reports).await {
                *self.deadline.lock() = Instant::now();
                return;
            }
            for waiter in waiters {
                let _ = waiter.send(());
            }
        }
    }

    /// Sends `reports` until they are committed. Returns false if the lease was refused, or expired first.
    async fn renew(&mut self, reports: Vec<Report>) -> bool {
        let deadline = *self.deadline.lock();
        loop {
            // The new term counts from before the command is sent, so it ends here no later than in the group.
            let sent = Instant::now();
            if sent >= deadline {
                return false;
            }
            match timeout_at(deadline, (self.serve)(reports.clone())).await {
                Ok(Ok(Ok(()))) => {
                    *self.deadline.lock() = sent + (LEASE - MARGIN);
                    return true;
                }
                Ok(Ok(Err(_))) | Err(_) => return false,
                Ok(Err(_)) => sleep(RETRY_DELAY).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;

    use super::*;

    /// Takes a lease from a group that grants it for `healthy` and then responds with `later`, or not at all. Returns
    /// how long the lease was kept.
    async fn kept(healthy: Duration, later: fn() -> Option<Served>) -> Duration {
        let start = Instant::now();
        let serve = |_| match if start.elapsed() <= healthy { Some(Ok(Ok(()))) } else { later() } {
            Some(served) => ready(served).left_future(),
            None => pending().right_future(),
        };
        let (lease, keeper) = acquire(serve).await.unwrap();
        assert!(lease.check().is_ok());
        keeper.keep().await;
        assert!(lease.check().is_err());
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn sending_stops_before_a_lease_that_cannot_be_renewed_ends() {
        let healthy = 20 * RENEW_INTERVAL;
        let failures: [fn() -> Option<Served>; 2] = [|| None, || Some(Err(ServiceError::Unavailable))];
        for later in failures {
            let kept = kept(healthy, later).await;
            assert!(kept > healthy && kept <= healthy + LEASE - MARGIN + RETRY_DELAY, "{kept:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sending_stops_at_once_when_another_process_has_the_lease() {
        assert_eq!(kept(Duration::ZERO, || Some(Ok(Err(Rejection::InUse)))).await, RENEW_INTERVAL);
        assert!(acquire(|_| ready(Ok(Err(Rejection::InUse)))).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_was_paused_does_not_send() {
        let (lease, _keeper) = acquire(|_| ready(Ok(Ok(())))).await.unwrap();
        tokio::time::advance(LEASE - MARGIN).await;
        assert!(lease.check().is_err());
    }
}
