//! Coalesces concurrent queries into one request, as a group commit does with writes. A batch accepts no more queries
//! once it is sent, and each query has its own result, so no result is older than its query.
//!
//! An internal request costs more than an object lookup, so batching pays, although a batch returns only when its
//! slowest query finishes. Small commands are batched in the same way.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::runtime;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Number of requests in flight (slots) below which a query is sent immediately instead of being batched. With only one
/// slot, callers would wait an extra round trip.
const MAX_IN_FLIGHT: usize = 2;
/// How long a batch of queries waits for one of the [`MAX_IN_FLIGHT`] before it is sent without one. The wait is limited
/// because the node may be far away, or a request may hang.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(1);

type PendingQuery<Q, A> = (Q, oneshot::Sender<A>);

/// Batches queries `Q` to one destination, with results `A`.
pub(super) struct QueryBatcher<Q, A> {
    max_len: usize,
    slots: Arc<Semaphore>,
    /// The newest batch of queries, which takes more until it is full or closed.
    open_batch: Mutex<Option<mpsc::Sender<PendingQuery<Q, A>>>>,
}

impl<Q: Send + 'static, A: Send + 'static> QueryBatcher<Q, A> {
    /// Creates a batcher for batches of at most `max_len` queries, which must not be 0.
    pub(super) fn new(max_len: usize) -> Self {
        Self::with_slots(max_len, MAX_IN_FLIGHT)
    }

    /// Like [`Self::new`], with `slots` in place of [`MAX_IN_FLIGHT`].
    pub(super) fn with_slots(max_len: usize, slots: usize) -> Self {
        Self { max_len, slots: Arc::new(Semaphore::new(slots)), open_batch: Mutex::new(None) }
    }

    /// Submits a query and returns its result. A batch is sent with the `send` of its first query, which must return
    /// the results in order; a query left without a result gets `None`. Cancelling a query does not affect the others,
    /// and the request is cancelled once all its callers are gone.
    pub(super) async fn submit<S, F>(&self, query: Q, send: S) -> Option<A>
    where
        S: FnOnce(Vec<Q>) -> F + Send + 'static,
        F: Future<Output = Vec<A>> + Send + 'static,
    {
        if let Ok(_slot) = self.slots.try_acquire() {
            return send(vec![query]).await.pop();
        }
        let (reply, response) = oneshot::channel();
        if let Some(batch) = self.join_batch_or_start_new((query, reply)) {
            runtime::spawn(wait_for_slot_and_send_batch(self.slots.clone(), batch, send));
        }
        response.await.ok()
    }

    /// Adds a query to the newest batch. If that batch is full or closed, starts a new one and returns it to be sent.
    fn join_batch_or_start_new(&self, mut pending: PendingQuery<Q, A>) -> Option<mpsc::Receiver<PendingQuery<Q, A>>> {
        let mut newest = self.open_batch.lock();
        if let Some(batch) = newest.as_ref() {
            pending = batch.try_send(pending).err()?.into_inner();
        }
        let (sender, batch) = mpsc::channel(self.max_len);
        newest.insert(sender).try_send(pending).ok()?;
        Some(batch)
    }
}

async fn wait_for_slot_and_send_batch<Q, A, F: Future<Output = Vec<A>>>(
    slots: Arc<Semaphore>,
    mut batch: mpsc::Receiver<PendingQuery<Q, A>>,
    send: impl FnOnce(Vec<Q>) -> F,
) {
    let slot = tokio::time::timeout(MAX_BATCH_DELAY, slots.acquire_owned()).await;
    batch.close();
    let mut queries = Vec::with_capacity(batch.len());
    let mut replies = Vec::with_capacity(batch.len());
    while let Some((query, reply)) = batch.recv().await {
        if !reply.is_closed() {
            queries.push(query);
            replies.push(reply);
        }
    }
    let responses = tokio::select! {
        biased;
        () = wait_until_all_cancelled(&mut replies) => return,
        responses = send(queries) => responses,
    };
    drop(slot);
    for (reply, response) in replies.into_iter().zip(responses) {
        // Its caller may have gone.
        let _ = reply.send(response);
    }
}

async fn wait_until_all_cancelled<A>(replies: &mut [oneshot::Sender<A>]) {
    for reply in replies {
        reply.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join_all;
    use tokio::time::{Instant, sleep, timeout};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_secs(1);

    /// Returns each query as its own response.
    struct EchoBatcher {
        batcher: QueryBatcher<u32, u32>,
        sent: Arc<Mutex<Vec<Vec<u32>>>>,
    }

    impl EchoBatcher {
        fn new() -> Self {
            Self { batcher: QueryBatcher::new(3), sent: Arc::default() }
        }

        async fn submit_and_assert_echo(&self, query: u32) {
            let sent = self.sent.clone();
            let send = move |queries: Vec<u32>| async move {
                sent.lock().push(queries.clone());
                sleep(ROUND_TRIP).await;
                queries
            };
            assert_eq!(self.batcher.submit(query, send).await, Some(query));
        }

        fn sent_batches(&self) -> Vec<Vec<u32>> {
            let mut sent = self.sent.lock().clone();
            sent.sort();
            sent
        }

        fn block_all_slots(&self) {
            self.batcher.slots.forget_permits(MAX_IN_FLIGHT);
        }
    }

    #[test]
    fn a_lone_query_needs_neither_timer_nor_task() {
        let batcher = QueryBatcher::<u32, u32>::new(3);
        for query in 0..5 {
            assert_eq!(batcher.submit(query, std::future::ready).now_or_never(), Some(Some(query)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_queries_form_bounded_batches_that_do_not_wait_out_a_long_round_trip() {
        let echo = EchoBatcher::new();
        let started = Instant::now();
        join_all((0..7).map(|query| echo.submit_and_assert_echo(query))).await;
        assert_eq!(echo.sent_batches(), [vec![0], vec![1], vec![2, 3, 4], vec![5, 6]]);
        assert!(started.elapsed() < ROUND_TRIP + 5 * MAX_BATCH_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_goes_as_soon_as_a_slot_is_free() {
        let batcher = QueryBatcher::<u32, u32>::new(3);
        let started = Instant::now();
        let send = |queries: Vec<u32>| tokio::spawn(std::future::ready(queries)).map(Result::unwrap);
        assert_eq!(join_all((0..4).map(|query| batcher.submit(query, send))).await, [0, 1, 2, 3].map(Some));
        assert_eq!(started.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_never_joins_a_batch_that_was_sent() {
        let echo = EchoBatcher::new();
        echo.block_all_slots();
        tokio::join!(
            echo.submit_and_assert_echo(7),
            echo.submit_and_assert_echo(7),
            sleep(ROUND_TRIP / 2).then(|()| echo.submit_and_assert_echo(7))
        );
        assert_eq!(echo.sent_batches(), [vec![7], vec![7, 7]]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_lives_as_long_as_any_of_its_callers() {
        let echo = EchoBatcher::new();
        echo.block_all_slots();
        assert!(echo.submit_and_assert_echo(0).now_or_never().is_none());
        let (cancelled, ()) =
            tokio::join!(timeout(ROUND_TRIP / 2, echo.submit_and_assert_echo(1)), echo.submit_and_assert_echo(1));
        assert!(cancelled.is_err());
        assert!(timeout(ROUND_TRIP / 2, echo.submit_and_assert_echo(2)).await.is_err());
        sleep(MAX_BATCH_DELAY).await;
        assert_eq!(echo.sent_batches(), [vec![1, 1], vec![2]]);
        assert_eq!(Arc::strong_count(&echo.sent), 1, "no request is left");
    }
}
