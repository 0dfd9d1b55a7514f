//! Decides which backups a prune keeps; pure.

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

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(last: Option<u32>, within_ms: Option<u64>, now_ms: u64) -> Vec<u64> {
        let backups = [("old", 10), ("old", 20), ("new", 30), ("new", 40), ("new", 50)];
        let keeps = Retention { last, within: within_ms.map(Duration::from_millis) }.keeps(&backups, now_ms);
        backups.iter().zip(keeps).filter(|(_, keep)| *keep).map(|(backup, _)| backup.1).collect()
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
