//! Repeats a command while its leader prefetches rows; see [`Command::needs_prefetch`].

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use super::{CommandResult, ServiceError};
use crate::meta::command::PREFETCH_WAIT;
use crate::meta::{Command, Envelope};

/// Enough for a seek for each part of the largest upload, and far less than the lifetime of an operation id.
const TIMEOUT: Duration = Duration::from_secs(120);

#[inline(never)]
pub(super) fn repeat<'a>(
    envelope: Envelope,
    send: impl Fn(Envelope) -> BoxFuture<'a, CommandResult> + Send + 'a,
) -> BoxFuture<'a, CommandResult> {
    Box::pin(async move {
        let begun = Instant::now();
        let mut sent = begun;
        loop {
            let mut attempt = envelope.clone();
            if let Command::CollectGarbage { grace_ms, .. } = &mut attempt.command {
                // The disks have no hints for the manifests that became due meanwhile.
                *grace_ms = grace_ms.saturating_add((sent - begun).as_millis() as u64);
            }
            match send(attempt).await {
                // A full queue responds immediately, and must not get more requests.
                Err(ServiceError::Busy) if sent.elapsed() >= PREFETCH_WAIT / 2 && begun.elapsed() < TIMEOUT => {}
                result => return result,
            }
            sent = Instant::now();
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use cairn_storage_base::types::OperationId;
    use futures::FutureExt;

    use super::*;

    /// Returns the grace period of each attempt, if the leader always responds `Busy` after `delay`.
    async fn attempts(delay: Duration) -> Vec<u64> {
        let (operation, command) = (OperationId::new(), Command::CollectGarbage { limit: 1, grace_ms: 5 });
        let (sender, sent) = channel();
        let result = repeat(Envelope { operation, command, judged: Vec::new(), author: None }, move |envelope| {
            assert_eq!(envelope.operation, operation);
            let Command::CollectGarbage { grace_ms, .. } = envelope.command else { unreachable!() };
            sender.send(grace_ms).unwrap();
            tokio::time::sleep(delay).map(|()| Err(ServiceError::Busy)).boxed()
        });
        assert!(matches!(result.await, Err(ServiceError::Busy)));
        sent.try_iter().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_prefetch_is_awaited_for_a_bounded_time_and_a_full_queue_is_not() {
        assert_eq!(attempts(Duration::from_secs(50)).await, [5, 50_005, 100_005]);
        assert_eq!(attempts(Duration::from_millis(30)).await, [5]);
    }
}
