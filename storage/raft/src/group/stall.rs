//! Tracks the leaders that have commands waiting, and apply none. Their groups can still serve reads, so a query does not
//! reveal this. Nothing is written to find it out: an idle group shows as stalled from its next command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::cluster::report::StalledLeader;
use cairn_storage_base::types::{GroupId, ReplicaId};

use super::replica::Replica;
use super::replicas::Replicas;

/// Longer than a hung disk takes to be closed, and than a request is retried.
const STALL_THRESHOLD: Duration = Duration::from_secs(10);

/// For each leader with waiting commands, the next index to apply, and for how long that has not changed.
#[derive(Default)]
pub(crate) struct Stalls(BTreeMap<(GroupId, ReplicaId), (u64, Duration)>);

impl Stalls {
    /// Samples those `replicas` that lead their groups. Adding up `interval` leaves out the pauses of this process.
    pub(crate) fn sample(&mut self, replicas: &[Arc<Replica>], interval: Duration) {
        let before = std::mem::take(&mut self.0);
        for replica in replicas.iter().filter(|replica| replica.leads().is_some()) {
            let (key, next) = ((replica.group, replica.id), *replica.next.borrow());
            if replica.proposer.has_queued() || replica.metrics(|metrics| metrics.last_log_index) >= Some(next) {
                let unchanged = before.get(&key).filter(|(index, _)| *index == next);
                self.0.insert(key, (next, unchanged.map_or(Duration::ZERO, |(_, time)| *time + interval)));
            }
        }
    }
}

impl Replicas {
    /// Returns the leaders in this process that cannot commit.
    pub fn stalled_leaders(&self) -> Vec<StalledLeader> {
        let stalls = self.inner.stalls.lock();
        let stalled = stalls.0.iter().filter(|(_, (_, time))| *time >= STALL_THRESHOLD);
        stalled
            .map(|(&(group, replica), (_, time))| StalledLeader { group, replica, seconds: time.as_secs() })
            .collect()
    }
}
