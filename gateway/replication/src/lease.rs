//! The exclusive right to send a bucket's queue. The command that renews it also carries the results of sending.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::Rejection;
use cairn_storage_api::meta::replication::{REPLICATION_LEASE_MS, SendReport};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::failure::ReplicationFailure;

/// How long the metadata group reserves a queue for its holder.
pub(crate) const LEASE_DURATION: Duration = Duration::from_millis(REPLICATION_LEASE_MS);

/// How long before the lease ends its holder stops sending. It allows for differences between clocks.
pub(crate) const LEASE_MARGIN: Duration = Duration::from_secs(5);

const RENEW_INTERVAL: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Maximum reports in one command.
const MAX_REPORTS: usize = 256;

/// The result of `ReplicationCommand::Serve`.
pub(crate) type RenewalResult = Result<Result<(), Rejection>, ServiceError>;

/// A report, and the signal that it has been committed.
type PendingReport = (SendReport, oneshot::Sender<()>);

/// The senders' view of a lease.
#[derive(Clone)]
pub(crate) struct QueueLease {
    deadline: Arc<Mutex<Instant>>,
    reports: mpsc::Sender<PendingReport>,
}

/// Renews a [`QueueLease`] with `submit_renewal`, which sends `ReplicationCommand::Serve`.
pub(crate) struct LeaseRenewer<F> {
    submit_renewal: F,
    deadline: Arc<Mutex<Instant>>,
    reports: mpsc::Receiver<PendingReport>,
}

/// Takes the lease. Returns `None` if another process holds it, or if the metadata group is unavailable.
pub(crate) async fn acquire_lease<F, R>(submit_renewal: F) -> Option<(QueueLease, LeaseRenewer<F>)>
where
    F: Fn(Vec<SendReport>) -> R,
    R: Future<Output = RenewalResult>,
{
    let deadline = Instant::now() + (LEASE_DURATION - LEASE_MARGIN);
    timeout_at(deadline, submit_renewal(Vec::new())).await.ok()?.ok()?.ok()?;
    let deadline = Arc::new(Mutex::new(deadline));
    let (sender, reports) = mpsc::channel(MAX_REPORTS);
    Some((
        QueueLease { deadline: deadline.clone(), reports: sender },
        LeaseRenewer { submit_renewal, deadline, reports },
    ))
}

impl QueueLease {
    /// Checks that a request may still be sent. A process that was paused learns here that it must not go on.
    pub(crate) fn ensure_held(&self) -> Result<(), ReplicationFailure> {
        if Instant::now() < *self.deadline.lock() { Ok(()) } else { Err(ReplicationFailure::LeaseLost) }
    }

    /// Reports the result of an entry, and waits until the metadata group has committed it.
    pub(crate) async fn commit_report(&self, report: SendReport) -> Result<(), ReplicationFailure> {
        let (sender, committed) = oneshot::channel();
        self.reports.send((report, sender)).await.map_err(|_| ReplicationFailure::LeaseLost)?;
        committed.await.map_err(|_| ReplicationFailure::LeaseLost)
    }
}

impl<F, R> LeaseRenewer<F>
where
    F: Fn(Vec<SendReport>) -> R,
    R: Future<Output = RenewalResult>,
{
    /// Commits reports in batches and renews the lease. Returns when it cannot be renewed, or when every [`QueueLease`] has
    /// been dropped.
    pub(crate) async fn run(mut self) {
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
    async fn renew(&mut self, reports: Vec<SendReport>) -> bool {
        let deadline = *self.deadline.lock();
        loop {
            // The new term counts from before the command is sent, so it ends here no later than in the group.
            let sent_at = Instant::now();
            if sent_at >= deadline {
                return false;
            }
            match timeout_at(deadline, (self.submit_renewal)(reports.clone())).await {
                Ok(Ok(Ok(()))) => {
                    *self.deadline.lock() = sent_at + (LEASE_DURATION - LEASE_MARGIN);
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

    /// Takes a lease from a group that grants it for `healthy_for` and then responds with `later_response`, or not at all. Returns
    /// how long the lease was kept.
    async fn measure_lease_duration(healthy_for: Duration, later_response: fn() -> Option<RenewalResult>) -> Duration {
        let start = Instant::now();
        let submit_renewal = |_| match if start.elapsed() <= healthy_for { Some(Ok(Ok(()))) } else { later_response() }
        {
            Some(result) => ready(result).left_future(),
            None => pending().right_future(),
        };
        let (lease, renewer) = acquire_lease(submit_renewal).await.unwrap();
        assert!(lease.ensure_held().is_ok());
        renewer.run().await;
        assert!(lease.ensure_held().is_err());
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn sending_stops_before_a_lease_that_cannot_be_renewed_ends() {
        let healthy_for = 20 * RENEW_INTERVAL;
        let failures: [fn() -> Option<RenewalResult>; 2] = [|| None, || Some(Err(ServiceError::Unavailable))];
        for later_response in failures {
            let held_for = measure_lease_duration(healthy_for, later_response).await;
            assert!(
                held_for > healthy_for && held_for <= healthy_for + LEASE_DURATION - LEASE_MARGIN + RETRY_DELAY,
                "{held_for:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sending_stops_at_once_when_another_process_has_the_lease() {
        assert_eq!(measure_lease_duration(Duration::ZERO, || Some(Ok(Err(Rejection::InUse)))).await, RENEW_INTERVAL);
        assert!(acquire_lease(|_| ready(Ok(Err(Rejection::InUse)))).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_was_paused_does_not_send() {
        let (lease, _renewer) = acquire_lease(|_| ready(Ok(Ok(())))).await.unwrap();
        tokio::time::advance(LEASE_DURATION - LEASE_MARGIN).await;
        assert!(lease.ensure_held().is_err());
    }
}
