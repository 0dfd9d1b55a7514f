//! Limits and waits that the leader and the follower of a pipeline share.

use std::sync::Arc;

use cairn_storage_base::memory::{self, MemoryPart};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftDataMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::consensus::{LogId, RaftTypes};

const BUDGET_BYTES: usize = 32 << 20;
const MIN_BUDGET_BYTES: usize = 4 << 20;
/// Appends are charged in units of this many bytes, which limits them to half of a node's 1,024 slots for Raft messages.
const BUDGET_UNIT_BYTES: usize = 64 << 10;

/// Limits the pipelined appends between a process and all others, in one direction. Other appends need no budget, so a
/// stalled follower stops no replication but its own.
/// See the [table of budgets](cairn_storage_base::memory#budgets).
#[derive(Clone)]
pub(crate) struct PipelinedAppendBudget(pub(super) Arc<Semaphore>);

impl PipelinedAppendBudget {
    pub(crate) fn for_outgoing() -> Self {
        Self(memory::metered_semaphore(MemoryPart::Queues, Self::total_units(), BUDGET_UNIT_BYTES))
    }

    /// The transport already reports the memory of incoming messages.
    pub(crate) fn for_incoming() -> Self {
        Self(Arc::new(Semaphore::new(Self::total_units())))
    }

    fn total_units() -> usize {
        memory::scale_to_budget(BUDGET_BYTES, MIN_BUDGET_BYTES) / BUDGET_UNIT_BYTES
    }

    pub(super) fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_many_owned(u32::try_from(bytes / BUDGET_UNIT_BYTES + 1).ok()?).ok()
    }
}

/// Waits until the last id in a replica's log is `condition`, or the replica has stopped. Unlike the log store, the metrics
/// show an entry only after openraft has offered it for replication.
pub(crate) async fn wait_for_log(
    mut metrics: WatchReceiverOf<RaftTypes, RaftDataMetrics<RaftTypes>>,
    condition: impl Fn(Option<LogId>) -> bool,
) {
    loop {
        let last = metrics.borrow_watched().last_log;
        if condition(last) || metrics.changed().await.is_err() {
            return;
        }
    }
}
