//! Decides which backups a prune keeps; pure.
//!
//! A partial or damaged backup never displaces the newest complete one in a prune.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage_base::types::UnixMillis;

/// A backup is kept if either rule keeps it, or if there is no rule.
pub(crate) struct Retention {
    pub last: Option<u32>,
    pub within: Option<Duration>,
}

impl Retention {
    /// Takes the cluster and the time of each backup, oldest first, and returns whether to keep it.
    ///
    /// Clusters are counted separately, and each keeps its newest backup. Otherwise the scheduled backups of an empty
    /// replacement cluster, or a long outage, would delete the last backup of the lost one.
    pub fn keeps(&self, backups: &[(&str, UnixMillis)], now_ms: UnixMillis) -> Vec<bool> {
        let mut counts = HashMap::new();
        let keep = |&(cluster, time_ms): &(&str, UnixMillis)| {
            let rank: &mut u32 = counts.entry(cluster.to_owned()).or_default();
            *rank = rank.saturating_add(1);
            let age = Duration::from_millis(now_ms.saturating_sub(time_ms));
            (self.last.is_none() && self.within.is_none())
                || *rank <= self.last.unwrap_or(1)
                || self.within.is_some_and(|within| age <= within)
        };
        let mut kept: Vec<bool> = backups.iter().rev().map(keep).collect();
        kept.reverse();
        kept
    }
}

/// The state of a backup that is not damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Complete,
    /// It lacks only the chunks that the cluster had lost.
    Partial,
}

/// Counts one cluster's undamaged backups, newest first, until enough good ones are kept.
///
/// Only complete backups reach the goal. Partial ones are counted separately, so that they do not accumulate while a
/// lost chunk cannot be deleted.
pub(crate) struct Tally {
    goal: u32,
    complete: u32,
    /// Complete or partial.
    undamaged: u32,
}

impl Tally {
    pub fn new(retention: &Retention) -> Self {
        Self { goal: retention.last.unwrap_or(1), complete: 0, undamaged: 0 }
    }

    /// Returns how many of the counted backups are at least as good as one in `condition`.
    pub fn rank(&self, condition: Condition) -> u32 {
        if condition == Condition::Complete { self.complete } else { self.undamaged }
    }

    /// Returns whether the next backup must be kept if it is in `condition`.
    pub fn needs(&self, condition: Condition) -> bool {
        self.rank(condition) < self.goal
    }

    pub fn add(&mut self, condition: Condition) {
        self.complete += u32::from(condition == Condition::Complete);
        self.undamaged += 1;
    }

    pub fn are_all_damaged(&self) -> bool {
        self.undamaged == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(last: Option<u32>, within_ms: Option<u64>, now_ms: u64) -> Vec<u64> {
        let backups = [("old", 10), ("old", 20), ("new", 30), ("new", 40), ("new", 50)];
        let keeps = Retention { last, within: within_ms.map(Duration::from_millis) }.keeps(&backups, now_ms);
        backups.iter().zip(keeps).filter(|(_, keep)| *keep).map(|(backup, _)| backup.1).collect()
    }

    #[test]
    fn partial_backups_replace_each_other_but_no_complete_one() {
        use Condition::{Complete, Partial};
        let mut tally = Tally::new(&Retention { last: Some(2), within: None });
        let needed = [Partial, Partial, Partial, Complete, Complete, Complete].map(|condition| {
            let is_needed = tally.needs(condition);
            tally.add(condition);
            is_needed
        });
        assert_eq!(needed, [true, true, false, true, true, false]);
    }

    #[test]
    fn each_cluster_keeps_its_own_newest_backups() {
        assert_eq!(kept(Some(1), None, 60), [20, 50]);
        assert_eq!(kept(Some(2), None, 60), [10, 20, 40, 50]);
        assert_eq!(kept(None, Some(1), 1000), [20, 50]);
    }

    #[test]
    fn a_backup_stays_if_any_rule_keeps_it() {
        assert_eq!(kept(None, None, 60), [10, 20, 30, 40, 50]);
        assert_eq!(kept(Some(1), Some(20), 60), [20, 40, 50]);
        assert_eq!(kept(Some(3), Some(1), 60), [10, 20, 30, 40, 50]);
        assert_eq!(kept(None, Some(0), 35), [20, 40, 50]);
    }
}
