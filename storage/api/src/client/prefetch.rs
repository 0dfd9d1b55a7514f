//! Repeats a command while its leader prefetches rows; see [`Command::needs_prefetch`].

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use super::{CommandResult, ServiceError};
use crate::meta::command::PREFETCH_TIMEOUT;
use crate::meta::{Command, CommandEnvelope};

/// Enough for a seek for each part of the largest upload, and far less than the lifetime of an operation id.
const PREFETCH_RETRY_TIMEOUT: Duration = Duration::from_secs(120);

#[inline(never)]
pub(super) fn retry_while_prefetching<'a>(
    envelope: CommandEnvelope,
    send: impl Fn(CommandEnvelope) -> BoxFuture<'a, CommandResult> + Send + 'a,
) -> BoxFuture<'a, CommandResult> {
    Box::pin(async move {
        let started_at = Instant::now();
        let mut sent_at = started_at;
        loop {
            let mut attempt = envelope.clone();
            if let Command::CollectGarbage { grace_ms, .. } = &mut attempt.command {
                // The disks have no hints for the manifests that became due meanwhile.
                *grace_ms = grace_ms.saturating_add((sent_at - started_at).as_millis() as u64);
            }
            match send(attempt).await {
                // A full queue responds immediately, and must not get more requests.
                Err(ServiceError::Busy)
                    if sent_at.elapsed() >= PREFETCH_TIMEOUT / 2 && started_at.elapsed() < PREFETCH_RETRY_TIMEOUT => {}
                result => return result,
            }
            sent_at = Instant::now();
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
    async fn grace_of_each_attempt(delay: Duration) -> Vec<u64> {
        let operation = OperationId::new();
        let command = Command::CollectGarbage { limit: 1, grace_ms: 5 };
        let (sender, receiver) = channel();
        let result = retry_while_prefetching(
            CommandEnvelope { operation, command, judged: Vec::new(), author: None },
            move |envelope| {
                assert_eq!(envelope.operation, operation);
                let Command::CollectGarbage { grace_ms, .. } = envelope.command else { unreachable!() };
                sender.send(grace_ms).unwrap();
                tokio::time::sleep(delay).map(|()| Err(ServiceError::Busy)).boxed()
            },
        );
        assert!(matches!(result.await, Err(ServiceError::Busy)));
        receiver.try_iter().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_prefetch_is_awaited_for_a_bounded_time_and_a_full_queue_is_not() {
        assert_eq!(grace_of_each_attempt(Duration::from_secs(50)).await, [5, 50_005, 100_005]);
        assert_eq!(grace_of_each_attempt(Duration::from_millis(30)).await, [5]);
    }
}
