//! Tracks the leaders that have commands waiting, and apply none. Their groups can still serve reads, so a query does not
//! reveal this. Nothing is written to find it out: an idle group shows as stalled from its next command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::cluster::report::StalledLeader;
use cairn_storage_base::types::{GroupId, ReplicaId};

use super::replica::Replica;
use super::replicas::LocalReplicas;

/// Longer than a hung disk takes to be closed, and than a request is retried.
const STALL_THRESHOLD: Duration = Duration::from_secs(10);

/// For each leader with waiting commands, the next index to apply, and for how long that has not changed.
#[derive(Default)]
pub(crate) struct StallTracker(BTreeMap<(GroupId, ReplicaId), ApplyProgress>);

struct ApplyProgress {
    next_index: u64,
    stalled_for: Duration,
}

impl StallTracker {
    /// Samples those `replicas` that lead their groups. Adding up `interval` leaves out the pauses of this process.
    pub(crate) fn sample(&mut self, replicas: &[Arc<Replica>], interval: Duration) {
        let previous = std::mem::take(&mut self.0);
        for replica in replicas.iter().filter(|replica| replica.term_if_leader().is_some()) {
            let key = (replica.group, replica.id);
            let next = *replica.next_apply_index.borrow();
            if replica.proposer.has_queued_commands()
                || replica.with_metrics(|metrics| metrics.last_log_index) >= Some(next)
            {
                let unchanged = previous.get(&key).filter(|progress| progress.next_index == next);
                let stalled_for = unchanged.map_or(Duration::ZERO, |progress| progress.stalled_for + interval);
                self.0.insert(key, ApplyProgress { next_index: next, stalled_for });
            }
        }
    }
}

impl LocalReplicas {
    /// Returns the leaders in this process that cannot commit.
    pub fn stalled_leaders(&self) -> Vec<StalledLeader> {
        let stalls = self.registry.stalls.lock();
        let stalled = stalls.0.iter().filter(|(_, progress)| progress.stalled_for >= STALL_THRESHOLD);
        stalled
            .map(|(&(group, replica), progress)| StalledLeader {
                group,
                replica,
                seconds: progress.stalled_for.as_secs(),
            })
            .collect()
    }
}
