//! Decides which backups a prune keeps; pure.
//!
//! A partial or damaged backup never displaces the newest complete one in a prune.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage_base::types::UnixMillis;

/// A backup is kept if either rule keeps it, or if there is no rule.
pub(crate) struct BackupRetention {
    pub keep_last: Option<u32>,
    pub keep_within: Option<Duration>,
}

impl BackupRetention {
    /// Takes the cluster and the time of each backup, oldest first, and returns whether to keep it.
    ///
    /// Clusters are counted separately, and each keeps its newest backup. Otherwise the scheduled backups of an empty
    /// replacement cluster, or a long outage, would delete the last backup of the lost one.
    pub fn decide_which_to_keep(&self, backups: &[(&str, UnixMillis)], now_ms: UnixMillis) -> Vec<bool> {
        let mut counts = HashMap::new();
        let keep = |&(cluster, time_ms): &(&str, UnixMillis)| {
            let rank: &mut u32 = counts.entry(cluster.to_owned()).or_default();
            *rank = rank.saturating_add(1);
            let age = Duration::from_millis(now_ms.saturating_sub(time_ms));
            (self.keep_last.is_none() && self.keep_within.is_none())
                || *rank <= self.keep_last.unwrap_or(1)
                || self.keep_within.is_some_and(|within| age <= within)
        };
        let mut keep_flags: Vec<bool> = backups.iter().rev().map(keep).collect();
        keep_flags.reverse();
        keep_flags
    }
}

/// The state of a backup that is not damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackupCondition {
    Complete,
    /// It lacks only the chunks that the cluster had lost.
    Partial,
}

/// Counts one cluster's undamaged backups, newest first, until enough good ones are kept.
///
/// Only complete backups reach the goal. Partial ones are counted separately, so that they do not accumulate while a
/// lost chunk cannot be deleted.
pub(crate) struct KeptBackupTally {
    goal: u32,
    complete: u32,
    /// Complete or partial.
    undamaged: u32,
}

impl KeptBackupTally {
    pub fn new(retention: &BackupRetention) -> Self {
        Self { goal: retention.keep_last.unwrap_or(1), complete: 0, undamaged: 0 }
    }

    /// Returns how many of the counted backups are at least as good as one in `condition`.
    pub fn count_at_least_as_good(&self, condition: BackupCondition) -> u32 {
        if condition == BackupCondition::Complete { self.complete } else { self.undamaged }
    }

    /// Returns whether the next backup must be kept if it is in `condition`.
    pub fn needs_another(&self, condition: BackupCondition) -> bool {
        self.count_at_least_as_good(condition) < self.goal
    }

    pub fn add(&mut self, condition: BackupCondition) {
        self.complete += u32::from(condition == BackupCondition::Complete);
        self.undamaged += 1;
    }

    pub fn are_all_damaged(&self) -> bool {
        self.undamaged == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept_backup_times(last: Option<u32>, within_ms: Option<u64>, now_ms: u64) -> Vec<u64> {
        let backups = [("old", 10), ("old", 20), ("new", 30), ("new", 40), ("new", 50)];
        let keeps = BackupRetention { keep_last: last, keep_within: within_ms.map(Duration::from_millis) }
            .decide_which_to_keep(&backups, now_ms);
        backups.iter().zip(keeps).filter(|(_, keep)| *keep).map(|(backup, _)| backup.1).collect()
    }

    #[test]
    fn partial_backups_replace_each_other_but_no_complete_one() {
        use BackupCondition::{Complete, Partial};
        let mut tally = KeptBackupTally::new(&BackupRetention { keep_last: Some(2), keep_within: None });
        let needed = [Partial, Partial, Partial, Complete, Complete, Complete].map(|condition| {
            let is_needed = tally.needs_another(condition);
            tally.add(condition);
            is_needed
        });
        assert_eq!(needed, [true, true, false, true, true, false]);
    }

    #[test]
    fn each_cluster_keeps_its_own_newest_backups() {
        assert_eq!(kept_backup_times(Some(1), None, 60), [20, 50]);
        assert_eq!(kept_backup_times(Some(2), None, 60), [10, 20, 40, 50]);
        assert_eq!(kept_backup_times(None, Some(1), 1000), [20, 50]);
    }

    #[test]
    fn a_backup_stays_if_any_rule_keeps_it() {
        assert_eq!(kept_backup_times(None, None, 60), [10, 20, 30, 40, 50]);
        assert_eq!(kept_backup_times(Some(1), Some(20), 60), [20, 40, 50]);
        assert_eq!(kept_backup_times(Some(3), Some(1), 60), [10, 20, 30, 40, 50]);
        assert_eq!(kept_backup_times(None, Some(0), 35), [20, 40, 50]);
    }
}
