//! Fetches the loads of the metadata groups, and chooses the lightest group for a new bucket.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage_base::types::{ClusterLevel, GroupId};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;

use super::Client;
use crate::meta::load::GroupLoad;
use crate::meta::queries;

/// A new bucket does not go to a group that takes longer to respond.
const CHOICE_TIMEOUT: Duration = Duration::from_millis(500);
/// While all groups together have less, their sizes and rates count for proportionally less than their buckets.
const SIGNIFICANT_BYTES: u64 = 1 << 30;
const SIGNIFICANT_REQUESTS_PER_SECOND: u64 = 100;
/// Groups whose weights differ by less than one step are equally light.
const WEIGHT_STEPS: u128 = 1000;

/// Returns the loads of the metadata groups that respond within `timeout`; none below cluster level 7.
pub fn fetch_group_loads(client: &Client, timeout: Duration) -> BoxFuture<'_, HashMap<GroupId, GroupLoad>> {
    Box::pin(async move {
        if client.level() < ClusterLevel::V7 {
            return HashMap::new();
        }
        let fetch = |group| async move {
            Some((group, tokio::time::timeout(timeout, client.read(group, queries::Load {})).await.ok()?.ok()?))
        };
        join_all(client.map().metadata_groups().map(fetch)).await.into_iter().flatten().collect()
    })
}

/// Chooses the groups of the buckets that one process creates.
#[derive(Default)]
pub struct BucketGroupChooser {
    /// The group of each bucket that is being created. Those buckets count too, so that concurrent ones spread.
    pending: Mutex<Vec<GroupId>>,
}

/// The group of a bucket that is being created. Drop it when the creation has ended.
pub struct ChosenGroup<'a> {
    pub group: GroupId,
    chooser: &'a BucketGroupChooser,
}

impl BucketGroupChooser {
    /// Chooses the lightest group that responds, or any group if none does. The bucket's `name` breaks ties. Returns
    /// `None` if the cluster map has no groups yet.
    pub async fn choose_group(&self, client: &Client, name: &str) -> Option<ChosenGroup<'_>> {
        let loads = fetch_group_loads(client, CHOICE_TIMEOUT).await;
        let map = client.map();
        let mut pending = self.pending.lock();
        let with_pending = |group: GroupId| {
            let load = loads.get(&group).copied().or(loads.is_empty().then(GroupLoad::default))?;
            let new_buckets = pending.iter().filter(|chosen| **chosen == group).count() as u64;
            Some((group, GroupLoad { buckets: load.buckets.saturating_add(new_buckets), ..load }))
        };
        let candidates: Vec<_> = map.metadata_groups().filter_map(with_pending).collect();
        let group = pick_lightest_group(&candidates, name)?;
        pending.push(group);
        Some(ChosenGroup { group, chooser: self })
    }
}

impl Drop for ChosenGroup<'_> {
    fn drop(&mut self) {
        let mut pending = self.chooser.pending.lock();
        if let Some(position) = pending.iter().position(|group| *group == self.group) {
            pending.swap_remove(position);
        }
    }
}

/// A group's weight is the sum of its shares of all bytes, all requests and all buckets.
fn pick_lightest_group(loads: &[(GroupId, GroupLoad)], name: &str) -> Option<GroupId> {
    let measures =
        |load: &GroupLoad| [load.size.unwrap_or_default().total_bytes, load.requests_per_second(), load.buckets];
    let mut totals = [0u128; 3];
    for (_, load) in loads {
        totals.iter_mut().zip(measures(load)).for_each(|(total, measure)| *total += u128::from(measure));
    }
    let floors = [SIGNIFICANT_BYTES, SIGNIFICANT_REQUESTS_PER_SECOND, 1];
    let weight = |load: &GroupLoad| -> u128 {
        let shares = measures(load).into_iter().zip(totals).zip(floors);
        shares.map(|((measure, total), floor)| u128::from(measure) * WEIGHT_STEPS / total.max(floor.into())).sum()
    };
    let least = loads.iter().map(|(_, load)| weight(load)).min()?;
    let lightest: Vec<GroupId> =
        loads.iter().filter(|(_, load)| weight(load) == least).map(|(group, _)| *group).collect();
    let hash = u64::from_le_bytes(*blake3::hash(name.as_bytes()).as_bytes().first_chunk()?);
    lightest.get((hash % lightest.len() as u64) as usize).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::load::GroupSize;

    /// Returns how many of `count` new buckets each group gets.
    fn place_buckets(loads: &[GroupLoad], count: usize) -> Vec<u64> {
        let mut groups: Vec<_> = (0..).map(GroupId).zip(loads.iter().copied()).collect();
        for number in 0..count {
            let group = pick_lightest_group(&groups, &format!("bucket-{number}")).unwrap();
            groups[group.0 as usize].1.buckets += 1;
        }
        groups.iter().zip(loads).map(|((_, after), before)| after.buckets - before.buckets).collect()
    }

    fn one_bucket_of(total_bytes: u64, reads_per_second: u64) -> GroupLoad {
        let size = Some(GroupSize { total_bytes, inline_bytes: 0 });
        GroupLoad { buckets: 1, size, reads_per_second, writes_per_second: 0 }
    }

    #[test]
    fn new_buckets_spread_evenly_over_small_and_quiet_groups() {
        assert_eq!(place_buckets(&[GroupLoad::default(); 16], 16), [1; 16]);
        assert_eq!(place_buckets(&[one_bucket_of(0, 0), one_bucket_of(9 << 20, 0), one_bucket_of(0, 2)], 6), [2; 3]);
    }

    #[test]
    fn a_large_group_and_a_busy_one_get_no_new_buckets() {
        let loads = [one_bucket_of(u64::MAX, 0), one_bucket_of(0, 5000), one_bucket_of(0, 0), one_bucket_of(0, 0)];
        assert_eq!(place_buckets(&loads, 100), [0, 0, 50, 50]);
    }
}
