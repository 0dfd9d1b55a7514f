//! Bounds the memory of one task's transfers.
//!
//! The window is wide enough to keep the disks busy, and narrows while transfers are slow, so that a slow link or a
//! crowded source builds no long queue. All windows of a node also draw on one pool.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::memory::{self, MemoryPart};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The memory for all transfers of a node, in bytes, before scaling. One window may have half.
const NODE_BUDGET_BYTES: usize = 256 << 20;
/// A transfer that takes longer than this narrows the window, and a faster one widens it.
const TARGET_LATENCY: Duration = Duration::from_secs(3);

/// The memory that the windows of a node share.
/// See the [table of budgets](cairn_storage_base::memory#budgets).
pub struct NodeRepairBudget {
    bytes: Arc<Semaphore>,
    capacity: usize,
}

impl NodeRepairBudget {
    pub fn new() -> Self {
        let capacity = memory::scale_to_budget(NODE_BUDGET_BYTES, NODE_BUDGET_BYTES / 16);
        Self { bytes: memory::metered_semaphore(MemoryPart::Queues, capacity, 1), capacity }
    }
}

/// One task's share of the node's budget. See the [table of budgets](cairn_storage_base::memory#budgets).
pub struct RepairTaskBudget<'a> {
    node_budget: &'a NodeRepairBudget,
    usage: Mutex<TaskBudgetUsage>,
    /// Held by the transfer that is next. The lock is fair.
    queue: tokio::sync::Mutex<()>,
    released: Notify,
}

struct TaskBudgetUsage {
    used: usize,
    limit: usize,
}

impl<'a> RepairTaskBudget<'a> {
    pub fn new(node_budget: &'a NodeRepairBudget) -> Self {
        let usage = Mutex::new(TaskBudgetUsage { used: 0, limit: node_budget.capacity / 8 });
        Self { node_budget, usage, queue: tokio::sync::Mutex::default(), released: Notify::new() }
    }

    /// Waits until a transfer may hold `len` bytes. An empty window admits any one transfer.
    pub async fn reserve(&self, len: u32) -> RepairReservation<'_> {
        let len = (len as usize).min(self.node_budget.capacity);
        let _queue_guard = self.queue.lock().await;
        loop {
            let released = self.released.notified();
            if self.fits(len) {
                break;
            }
            released.await;
        }
        // The semaphore is never closed.
        let permit = self.node_budget.bytes.acquire_many(len as u32).await.ok();
        self.usage.lock().used += len;
        RepairReservation { budget: self, permit, initial_bytes: len, started: Instant::now() }
    }

    fn fits(&self, len: usize) -> bool {
        let usage = self.usage.lock();
        usage.used == 0 || usage.used + len <= usage.limit
    }
}

/// The memory of one transfer, held until dropped.
pub struct RepairReservation<'a> {
    budget: &'a RepairTaskBudget<'a>,
    permit: Option<SemaphorePermit<'a>>,
    initial_bytes: usize,
    started: Instant,
}

impl RepairReservation<'_> {
    /// Releases all but `len` bytes.
    pub fn shrink_to(&mut self, len: usize) {
        let Some(permit) = &mut self.permit else { return };
        let excess = permit.num_permits().saturating_sub(len);
        drop(permit.split(excess));
        self.budget.usage.lock().used -= excess;
        self.budget.released.notify_waiters();
    }
}

impl Drop for RepairReservation<'_> {
    fn drop(&mut self) {
        let mut usage = self.budget.usage.lock();
        let step = self.initial_bytes / 2;
        usage.limit = match self.started.elapsed() > TARGET_LATENCY {
            true => usage.limit.saturating_sub(step),
            false => (usage.limit + step).min(self.budget.node_budget.capacity / 2),
        };
        drop(usage);
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    /// Sends chunks over a link that takes `per_chunk` for each, and returns the most that were queued at once.
    async fn simulate_longest_queue(budgets: usize, per_chunk: Duration) -> u32 {
        let node_budget = NodeRepairBudget::new();
        let link = tokio::sync::Mutex::new(());
        let budgets: Vec<_> = (0..budgets).map(|_| RepairTaskBudget::new(&node_budget)).collect();
        let transfer = async |number: usize| {
            let _reservation = budgets[number % budgets.len()].reserve(8 << 20).await;
            let started = Instant::now();
            let _link = link.lock().await;
            tokio::time::sleep(per_chunk).await;
            started.elapsed().div_duration_f64(per_chunk).round() as u32
        };
        let longest = join_all((0..500).map(transfer)).await.into_iter().max().unwrap();
        assert_eq!(node_budget.bytes.available_permits(), NODE_BUDGET_BYTES);
        longest
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_budget_follows_the_link_and_all_fit_the_node_budget() {
        assert_eq!(simulate_longest_queue(1, Duration::from_millis(50)).await, 16);
        assert_eq!(simulate_longest_queue(20, Duration::from_millis(50)).await, 32);
        assert!(simulate_longest_queue(1, Duration::from_secs(1)).await <= 6);
    }
}
