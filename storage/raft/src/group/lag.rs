//! Tracks, on a leader, how long each voter has lacked a committed entry. Such a voter counts in no quorum until it has
//! caught up, although it responds.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cairn_storage_api::cluster::report::LaggingVoter;
use cairn_storage_base::types::{GroupId, ReplicaId};
use parking_lot::Mutex;

use super::replica::Replica;
use super::replicas::LocalReplicas;
use super::service::local_leader;

/// A voter lags once it has lacked an entry for this long after the entry was committed.
const LAG_THRESHOLD: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct LagTracker(Mutex<HashMap<ReplicaId, VoterLag>>);

#[derive(Clone, Copy)]
struct VoterLag {
    /// The committed index that the voter has yet to reach, and when it was noted.
    target: (u64, Instant),
    /// Since when the voter has missed every target.
    late_since: Option<Instant>,
    missing_entries: u64,
}

impl LagTracker {
    pub(super) fn is_lagging(&self, voter: ReplicaId) -> bool {
        self.0.lock().get(&voter).is_some_and(|lag| lag.late_since.is_some())
    }
}

impl Replica {
    /// Samples the followers, if this replica leads. Otherwise it forgets them.
    pub(super) fn sample_voter_lags(&self) {
        let now = Instant::now();
        let previous = self.lags.0.lock().clone();
        let sampled = self.with_metrics(|metrics| {
            let committed = metrics.local_committed.as_ref().map_or(0, |id| id.index());
            let sample = |voter| {
                let matched = metrics.replication.as_ref()?.get(&voter)?.as_ref().map_or(0, |id| id.index());
                Some((voter, next_voter_lag(previous.get(&voter).copied(), matched, committed, now)?))
            };
            metrics.membership_config.voter_ids().filter_map(sample).collect()
        });
        *self.lags.0.lock() = sampled;
    }
}

impl LocalReplicas {
    /// Whether a replica is catching up by a snapshot of `group` from this process. Another leader would start over.
    pub fn is_sending_snapshot(&self, group: GroupId) -> bool {
        local_leader(&self.registry.group_replicas(group))
            .is_some_and(|leader| leader.log.holds().has_catching_up_receiver())
    }

    /// Returns the voters that lag in the groups which this process leads.
    pub fn lagging_voters(&self) -> Vec<LaggingVoter> {
        let mut late = Vec::new();
        for leader in self.registry.all_replicas() {
            late.extend(leader.lags.0.lock().iter().filter_map(|(&replica, lag)| {
                let seconds = lag.late_since?.elapsed().as_secs();
                Some(LaggingVoter { group: leader.group, replica, entries: lag.missing_entries, seconds })
            }));
        }
        late.sort_unstable_by_key(|voter| (voter.group, voter.replica));
        late
    }
}

/// Returns a voter's lag after a sample, or `None` if the voter has all committed entries.
fn next_voter_lag(last: Option<VoterLag>, matched: u64, committed: u64, now: Instant) -> Option<VoterLag> {
    let missing_entries = committed.checked_sub(matched).filter(|missing_entries| *missing_entries > 0)?;
    let Some(last @ VoterLag { target: (index, recorded_at), .. }) = last else {
        return Some(VoterLag { target: (committed, now), late_since: None, missing_entries });
    };
    let is_late = now - recorded_at >= LAG_THRESHOLD;
    let late_since =
        if is_late { last.late_since.or(Some(recorded_at)) } else { last.late_since.filter(|_| matched < index) };
    Some(VoterLag { target: if matched < index { last.target } else { (committed, now) }, late_since, missing_entries })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns, for each second, whether a voter with these matched indexes lags. The leader commits ten entries a second.
    fn lagging_by_second(matched: &[u64]) -> Vec<bool> {
        let start = Instant::now();
        let mut lag = None;
        let sample = |(matched, second): (&u64, u64)| {
            lag = next_voter_lag(lag, *matched, 10 * (second + 1), start + Duration::from_secs(second));
            lag.is_some_and(|lag| lag.late_since.is_some())
        };
        matched.iter().zip(0..).map(sample).collect()
    }

    #[test]
    fn a_voter_lags_from_missing_an_entry_for_seconds_until_it_keeps_up() {
        assert_eq!(lagging_by_second(&[5, 15, 25, 35, 45]), [false; 5], "it is always a moment behind");
        assert_eq!(
            lagging_by_second(&[1, 2, 3, 4, 12, 13, 65, 80]),
            [false, false, false, true, true, true, false, false]
        );
    }
}
