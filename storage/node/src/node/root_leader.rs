//! The root group's leader keeps the cluster map current. It commits the plans of the controller (disk states and
//! voters) and of the balancer (placement tables) in one change, with the weights and shares that follow from the disks'
//! space. It also polls the disks for the work they have finished.
//!
//! All state here is a cache: a new leader polls the same reports and computes the same plans.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::cluster::{controller, space};
use cairn_storage_api::status::RangeReport;
use cairn_storage_balance as balance;
use cairn_storage_base::types::{ClusterLevel, ClusterMap, DiskId, ROOT_GROUP};
use cairn_storage_base::{runtime, timer};
use futures::StreamExt;
use tokio::sync::watch;
use tokio::time::Instant;

use super::control::{RECONCILE_INTERVAL, replace_map};
use super::form::{self, ClusterUpdateError};
use super::space::ClusterSpaceCache;
use super::state::NodeContext;

const POLL_TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENT_POLLS: usize = 64;
/// While no report changes, the pause between polls grows to this fraction of the time since one did, up to a limit.
const POLL_BACKOFF_DIVISOR: u32 = 20;
const MAX_POLL_BACKOFF: Duration = Duration::from_secs(2);
/// After a step, the tables rest for at least this many times its duration. Other writers of the map compare and set
/// it too, and would never succeed if it changed all the time.
const COOLDOWN_FACTOR: u32 = 4;
const MAX_COOLDOWN: Duration = Duration::from_secs(10);

/// The nonempty reports of the last poll, ordered by disk.
type RangeReports = Arc<Vec<(DiskId, RangeReport)>>;

/// Updates the cluster map whenever this node leads the root group. Runs until cancelled.
pub async fn run(context: Arc<NodeContext>) {
    let disks_to_poll = watch::Sender::default();
    let reports = watch::Sender::default();
    let polling = run_range_polling(&context, disks_to_poll.subscribe(), &reports);
    let growth = super::group_growth::run_group_growth_tracking(&context);
    tokio::join!(polling, growth, run_map_updates(&context, &disks_to_poll, reports.subscribe()));
}

async fn run_map_updates(
    context: &NodeContext,
    disks_to_poll: &watch::Sender<Vec<DiskId>>,
    mut reports: watch::Receiver<RangeReports>,
) {
    let mut epoch = context.state.epoch.subscribe();
    let mut updater = MapUpdater::default();
    loop {
        if context.state.leads_group(ROOT_GROUP) {
            let latest = reports.borrow_and_update().clone();
            if let Err(error) = updater.plan_and_commit_next_map(context, latest).await {
                tracing::debug!(%error, "failed to update the cluster map; will retry");
            }
        } else {
            updater = MapUpdater::default();
        }
        disks_to_poll.send_if_modified(|disks| {
            let is_modified = *disks != updater.disks_to_poll;
            disks.clone_from(&updater.disks_to_poll);
            is_modified
        });
        let tick = Instant::now() + timer::until_next_tick(RECONCILE_INTERVAL);
        let cooldown_end = updater.cooldown_until.filter(|_| updater.is_deferred);
        tokio::select! {
            _ = epoch.changed() => {}
            _ = reports.changed() => {}
            () = tokio::time::sleep_until(cooldown_end.map_or(tick, |end| end.min(tick))) => {}
        }
    }
}

/// What the leader remembers between steps.
#[derive(Default)]
struct MapUpdater {
    /// The last map and reports that the balancer has seen and left as they are. While neither changes, it is not run.
    last_planned: Option<(Arc<ClusterMap>, Option<RangeReports>)>,
    /// The disks to poll.
    disks_to_poll: Vec<DiskId>,
    /// Until then, only a plan of the controller changes the map.
    cooldown_until: Option<Instant>,
    /// Whether the balancer is to run when the rest ends.
    is_deferred: bool,
    space: ClusterSpaceCache,
}

impl MapUpdater {
    /// Plans all changes but those of the placement tables.
    async fn plan_controller_changes(&mut self, context: &NodeContext, map: &ClusterMap) -> Option<ClusterMap> {
        let state = &*context.state;
        let overview = context.state.own_overview();
        let is_level_5 = context.client.level() >= ClusterLevel::V5;
        let mut planned = controller::plan_next_map(map, state);
        let mut shares = None;
        // Only the reports show which disks share a metadata device, and how full it is.
        if planned.as_ref().is_some_and(|new| new.groups != map.groups)
            || super::report::has_metadata_directories(state)
            || ClusterSpaceCache::is_tight(state, &overview)
            || self.space.claim_due_space_check()
        {
            let spaces = self.space.get_or_fetch(state, &overview).await;
            planned = controller::plan_next_map_with_space(map, state, spaces);
            shares = spaces.next_shares_if_change_due(map).filter(|_| is_level_5 && map.layout.uses_ranges());
        }
        let mut new = planned.unwrap_or_else(|| map.clone());
        // Shares are relative to the weights, so they wait for the next step if those change.
        if !space::update_weights_from_capacity(&mut new, &overview)
            && let Some(shares) = shares
        {
            tracing::info!(reduced = shares.len(), "adjusting the disks' shares of the chunks to their free space");
            new.layout.shares = shares;
        }
        if is_level_5 {
            balance::match_copies_to_parity(&mut new);
        }
        (new != *map).then_some(new)
    }

    async fn plan_and_commit_next_map(
        &mut self,
        context: &NodeContext,
        reports: RangeReports,
    ) -> Result<(), ClusterUpdateError> {
        self.is_deferred = false;
        // The map may have been changed through another node.
        let map = Arc::new(form::refresh_map(context).await?);
        let controller_plan = self.plan_controller_changes(context, &map).await;
        if controller_plan.is_none() {
            let is_planned = |(planned_map, planned_reports): &(Arc<ClusterMap>, Option<RangeReports>)| {
                planned_map.epoch == map.epoch
                    && planned_reports.as_ref().is_some_and(|planned_reports| Arc::ptr_eq(planned_reports, &reports))
            };
            if !map.layout.uses_ranges() || self.last_planned.as_ref().is_some_and(is_planned) {
                return Ok(());
            }
            if self.cooldown_until.is_some_and(|end| Instant::now() < end) {
                self.is_deferred = true;
                return Ok(());
            }
        }
        let started = Instant::now();
        let earlier = self.last_planned.as_ref().map(|(planned_map, _)| planned_map.clone());
        let inputs = (map.clone(), controller_plan.clone(), reports.clone());
        let planning = runtime::spawn_blocking(move || {
            let (map, controller_plan, reports) = inputs;
            let new = plan_tables(earlier.as_deref(), &map, controller_plan, &reports);
            (balance::disks_with_pending_moves(new.as_ref().unwrap_or(&map)), new)
        });
        let (disks_to_poll, new) = planning.await.map_err(|error| ServiceError::Refused(error.to_string()))?;
        self.disks_to_poll = disks_to_poll;
        let Some(new) = new else {
            self.last_planned = Some((map, Some(reports)));
            return Ok(());
        };
        let result = replace_map(context, map.epoch, new.clone()).await;
        let cooldown =
            (started.elapsed() * COOLDOWN_FACTOR).min(MAX_COOLDOWN).max(balance::placement_step_interval(&map));
        self.cooldown_until = Some(Instant::now() + cooldown);
        match (result, controller_plan) {
            (Ok(()), _) => {
                self.last_planned = Some((Arc::new(new), None));
                Ok(())
            }
            // Tables that cannot be committed, such as those of an oversized map, must not block the controller.
            (Err(ClusterUpdateError::Service(ServiceError::Refused(why))), controller_plan) => {
                tracing::warn!(%why, "the root group refused the next cluster map; will retry");
                match controller_plan {
                    Some(controller_plan) => replace_map(context, map.epoch, controller_plan).await,
                    None => Ok(()),
                }
            }
            (Err(error), _) => Err(error),
        }
    }
}

/// Adds the next step of the tables to the controller's plan for `map`, if it has one. `earlier` is the last map that
/// the balancer has seen.
fn plan_tables(
    earlier: Option<&ClusterMap>,
    map: &ClusterMap,
    controller_plan: Option<ClusterMap>,
    reports: &[(DiskId, RangeReport)],
) -> Option<ClusterMap> {
    let mut new = controller_plan.unwrap_or_else(|| map.clone());
    for before in earlier.into_iter().chain([map]) {
        balance::refill_returned_disks(before, &mut new);
    }
    balance::plan_placement_step(&new, reports).or_else(|| (new != *map).then_some(new))
}

/// Polls the disks in `disks_to_poll` and publishes their reports. It sleeps while there are none.
async fn run_range_polling(
    context: &NodeContext,
    mut disks_to_poll: watch::Receiver<Vec<DiskId>>,
    reports: &watch::Sender<RangeReports>,
) {
    let mut last_change = Instant::now();
    loop {
        let disks = disks_to_poll.borrow_and_update().clone();
        let is_idle = disks.is_empty();
        let polls = futures::stream::iter(disks)
            .map(|disk| fetch_range_report(context, disk))
            .buffer_unordered(CONCURRENT_POLLS);
        let mut latest: Vec<_> = polls.filter_map(std::future::ready).collect().await;
        latest.sort_unstable_by_key(|(disk, _)| *disk);
        if **reports.borrow() != latest {
            reports.send_replace(Arc::new(latest));
            last_change = Instant::now();
        }
        let interval = balance::placement_step_interval(&context.client.map());
        let backoff = (last_change.elapsed() / POLL_BACKOFF_DIVISOR).min(MAX_POLL_BACKOFF);
        if is_idle {
            let _ = disks_to_poll.changed().await;
            last_change = Instant::now();
        } else if tokio::time::timeout(backoff.saturating_sub(interval), disks_to_poll.changed()).await.is_ok() {
            last_change = Instant::now();
        }
        tokio::time::sleep(interval).await;
    }
}

/// Returns a disk's report, unless the disk is down, does not respond, or has finished nothing.
async fn fetch_range_report(context: &NodeContext, id: DiskId) -> Option<(DiskId, RangeReport)> {
    let disk = context.client.repair_service(id).filter(|_| context.client.is_up(id))?;
    match tokio::time::timeout(POLL_TIMEOUT, disk.ranges().ok()?.range_report()).await {
        Ok(Ok(report)) => return (report != RangeReport::default()).then_some((id, report)),
        Ok(Err(error)) => tracing::debug!(disk = %id, %error, "failed to poll a disk's progress; will retry"),
        Err(_) => tracing::debug!(disk = %id, "timed out polling a disk's progress; will retry"),
    }
    None
}
