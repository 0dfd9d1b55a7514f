//! The root group's leader follows the sizes of the metadata groups, and commits the group layout that follows from them.
//!
//! It polls the groups when the heartbeats show that a disk's free space has changed, so an idle cluster stays idle.

use std::collections::HashMap;
use std::time::Duration;

use cairn_storage_api::client::load::fetch_group_loads;
use cairn_storage_api::cluster::growth;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ClusterLevel, ClusterMap, DiskId, GroupEntry, ROOT_GROUP};
use tokio::time::Instant;

use super::control::{RECONCILE_INTERVAL, replace_map};
use super::form::{self, ClusterUpdateError};
use super::space::ClusterSpaceCache;
use super::state::NodeContext;

const GROUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The groups are polled at least this often, because their growth may be on a separate metadata directory, or be
/// balanced by deletions.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The facts at the last poll. The next one is due when they change.
struct LastPoll {
    at: Instant,
    inline_limit_bytes: Option<u64>,
    groups: Vec<GroupEntry>,
    free_bytes: HashMap<DiskId, u64>,
}

/// Runs until cancelled.
pub(super) async fn run_group_growth_tracking(context: &NodeContext) {
    let mut last_poll: Option<LastPoll> = None;
    let mut space = ClusterSpaceCache::default();
    loop {
        tokio::time::sleep(timer::until_next_tick(RECONCILE_INTERVAL)).await;
        if !context.state.leads_group(ROOT_GROUP) || context.client.level() < ClusterLevel::V7 {
            last_poll = None;
            continue;
        }
        let overview = context.state.own_overview();
        let layout = &overview.map.group_layout;
        let disks = overview.nodes.iter().filter(|node| node.up).flat_map(|node| &node.disks).filter(|disk| disk.up);
        let is_current = |last: &LastPoll| {
            last.at.elapsed() < MAX_POLL_INTERVAL
                && last.inline_limit_bytes == layout.inline_limit_bytes
                && last.groups == overview.map.groups
                && disks.clone().all(|disk| {
                    let change = last.free_bytes.get(&disk.id).map(|free| free.abs_diff(disk.free));
                    change.is_some_and(|change| change < growth::significant_change_bytes(layout, disk.capacity))
                })
        };
        if last_poll.as_ref().is_some_and(is_current) {
            continue;
        }
        let poll = LastPoll {
            at: Instant::now(),
            inline_limit_bytes: layout.inline_limit_bytes,
            groups: overview.map.groups.clone(),
            free_bytes: disks.map(|disk| (disk.id, disk.free)).collect(),
        };
        match Box::pin(poll_groups_and_commit_layout(context, &mut space)).await {
            Ok(()) => last_poll = Some(poll),
            Err(error) => tracing::debug!(%error, "failed to record the sizes of the metadata groups; will retry"),
        }
    }
}

async fn poll_groups_and_commit_layout(
    context: &NodeContext,
    space: &mut ClusterSpaceCache,
) -> Result<(), ClusterUpdateError> {
    let spaces = space.get_or_fetch(&context.state, &context.state.own_overview()).await;
    let loads = fetch_group_loads(&context.client, GROUP_TIMEOUT).await;
    let sizes = loads.into_iter().filter_map(|(group, load)| Some((group, load.size?))).collect();
    let map = form::refresh_map(context).await?;
    let group_layout = growth::plan_group_layout(&map, &sizes, spaces);
    if group_layout == map.group_layout {
        return Ok(());
    }
    let [before, after] = [&map.group_layout, &group_layout].map(|layout| layout.at_inline_limit.clone());
    replace_map(context, map.epoch, ClusterMap { group_layout, ..map }).await?;
    for group in after.iter().filter(|group| !before.contains(group)) {
        tracing::info!(%group, "a metadata group has reached its inline limit; new objects over 1 KiB become chunks");
    }
    for group in before.iter().filter(|group| !after.contains(group)) {
        tracing::info!(%group, "a metadata group is below its inline limit again");
    }
    Ok(())
}
