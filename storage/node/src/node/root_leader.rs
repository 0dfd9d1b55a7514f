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
use cairn_storage_base::types::{ClusterMap, DiskId, Level, ROOT_GROUP};
use cairn_storage_base::{runtime, timer};
use futures::StreamExt;
use tokio::sync::watch;
use tokio::time::Instant;

use super::control::{RECONCILE_INTERVAL, replace_map};
use super::form::{self, SettleError};
use super::inner::View;
use super::space::ClusterSpace;

const POLL_TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENT_POLLS: usize = 64;
/// While no report changes, the pause between polls grows to this fraction of the time since one did, up to a limit.
const POLL_BACKOFF_DIVISOR: u32 = 20;
const MAX_POLL_BACKOFF: Duration = Duration::from_secs(2);
/// After a step, the tables rest for at least this many times its duration. Other writers of the map compare and set
/// it too, and would never succeed if it changed all the time.
const REST_FACTOR: u32 = 4;
const MAX_REST: Duration = Duration::from_secs(10);

/// The nonempty reports of the last poll, ordered by disk.
type Reports = Arc<Vec<(DiskId, RangeReport)>>;

/// Updates the cluster map whenever this node leads the root group. Runs until cancelled.
pub async fn run(view: Arc<View>) {
    let (work, reports) = (watch::Sender::default(), watch::Sender::default());
    let polling = poll(&view, work.subscribe(), &reports);
    tokio::join!(polling, lead(&view, &work, reports.subscribe()));
}

async fn lead(view: &View, work: &watch::Sender<Vec<DiskId>>, mut reports: watch::Receiver<Reports>) {
    let mut epoch = view.inner.epoch.subscribe();
    let mut leader = Leader::default();
    loop {
        if view.inner.leads(ROOT_GROUP) {
            let latest = reports.borrow_and_update().clone();
            if let Err(error) = leader.step(view, latest).await {
                tracing::debug!(%error, "failed to update the cluster map; will retry");
            }
        } else {
            leader = Leader::default();
        }
        work.send_if_modified(|disks| {
            let is_modified = *disks != leader.work;
            disks.clone_from(&leader.work);
            is_modified
        });
        let tick = Instant::now() + timer::until_next(RECONCILE_INTERVAL);
        let rest_end = leader.rest_until.filter(|_| leader.is_deferred);
        tokio::select! {
            _ = epoch.changed() => {}
            _ = reports.changed() => {}
            () = tokio::time::sleep_until(rest_end.map_or(tick, |end| end.min(tick))) => {}
        }
    }
}

/// What the leader remembers between steps.
#[derive(Default)]
struct Leader {
    /// The last map and reports that the balancer has seen and left as they are. While neither changes, it is not run.
    planned: Option<(Arc<ClusterMap>, Option<Reports>)>,
    /// The disks to poll.
    work: Vec<DiskId>,
    /// Until then, only a plan of the controller changes the map.
    rest_until: Option<Instant>,
    /// Whether the balancer is to run when the rest ends.
    is_deferred: bool,
    space: ClusterSpace,
}

impl Leader {
    /// Plans all changes but those of the placement tables.
    async fn control(&mut self, view: &View, map: &ClusterMap) -> Option<ClusterMap> {
        let (inner, overview) = (&*view.inner, view.inner.own_overview());
        let is_level_5 = view.client.level() >= Level::V5;
        let mut planned = controller::plan(map, inner);
        let mut shares = None;
        // Only the reports show which disks share a metadata device, and how full it is.
        if planned.as_ref().is_some_and(|new| new.groups != map.groups)
            || super::report::has_metadata_directories(inner)
            || ClusterSpace::is_tight(inner, &overview)
            || self.space.is_check_due()
        {
            let spaces = self.space.get(inner, &overview).await;
            planned = controller::plan_with_space(map, inner, spaces);
            shares = spaces.next_shares(map).filter(|_| is_level_5 && map.layout.uses_ranges());
        }
        let mut new = planned.unwrap_or_else(|| map.clone());
        // Shares are relative to the weights, so they wait for the next step if those change.
        if !space::follow_capacities(&mut new, &overview)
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

    async fn step(&mut self, view: &View, reports: Reports) -> Result<(), SettleError> {
        self.is_deferred = false;
        // The map may have been changed through another node.
        let map = Arc::new(form::refresh_map(view).await?);
        let controlled = self.control(view, &map).await;
        if controlled.is_none() {
            let is_planned = |(seen, with): &(Arc<ClusterMap>, Option<Reports>)| {
                seen.epoch == map.epoch && with.as_ref().is_some_and(|with| Arc::ptr_eq(with, &reports))
            };
            if !map.layout.uses_ranges() || self.planned.as_ref().is_some_and(is_planned) {
                return Ok(());
            }
            if self.rest_until.is_some_and(|end| Instant::now() < end) {
                self.is_deferred = true;
                return Ok(());
            }
        }
        let started = Instant::now();
        let earlier = self.planned.as_ref().map(|(seen, _)| seen.clone());
        let inputs = (map.clone(), controlled.clone(), reports.clone());
        let planning = runtime::spawn_blocking(move || {
            let (map, controlled, reports) = inputs;
            let new = plan_tables(earlier.as_deref(), &map, controlled, &reports);
            (balance::disks_with_work(new.as_ref().unwrap_or(&map)), new)
        });
        let (work, new) = planning.await.map_err(|error| ServiceError::Refused(error.to_string()))?;
        self.work = work;
        let Some(new) = new else {
            self.planned = Some((map, Some(reports)));
            return Ok(());
        };
        let result = replace_map(view, map.epoch, new.clone()).await;
        let rest = (started.elapsed() * REST_FACTOR).min(MAX_REST).max(balance::step_interval(&map));
        self.rest_until = Some(Instant::now() + rest);
        match (result, controlled) {
            (Ok(()), _) => {
                self.planned = Some((Arc::new(new), None));
                Ok(())
            }
            // Tables that cannot be committed, such as those of an oversized map, must not block the controller.
            (Err(SettleError::Service(ServiceError::Refused(why))), controlled) => {
                tracing::warn!(%why, "the root group refused the next cluster map; will retry");
                match controlled {
                    Some(controlled) => replace_map(view, map.epoch, controlled).await,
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
    controlled: Option<ClusterMap>,
    reports: &[(DiskId, RangeReport)],
) -> Option<ClusterMap> {
    let mut new = controlled.unwrap_or_else(|| map.clone());
    for before in earlier.into_iter().chain([map]) {
        balance::refill_returned(before, &mut new);
    }
    balance::plan(&new, reports).or_else(|| (new != *map).then_some(new))
}

/// Polls the disks in `work` and publishes their reports. It sleeps while there are none.
async fn poll(view: &View, mut work: watch::Receiver<Vec<DiskId>>, reports: &watch::Sender<Reports>) {
    let mut last_change = Instant::now();
    loop {
        let disks = work.borrow_and_update().clone();
        let is_idle = disks.is_empty();
        let polls = futures::stream::iter(disks).map(|disk| report_of(view, disk)).buffer_unordered(CONCURRENT_POLLS);
        let mut latest: Vec<_> = polls.filter_map(std::future::ready).collect().await;
        latest.sort_unstable_by_key(|(disk, _)| *disk);
        if **reports.borrow() != latest {
            reports.send_replace(Arc::new(latest));
            last_change = Instant::now();
        }
        let interval = balance::step_interval(&view.client.map());
        let backoff = (last_change.elapsed() / POLL_BACKOFF_DIVISOR).min(MAX_POLL_BACKOFF);
        if is_idle {
            let _ = work.changed().await;
            last_change = Instant::now();
        } else if tokio::time::timeout(backoff.saturating_sub(interval), work.changed()).await.is_ok() {
            last_change = Instant::now();
        }
        tokio::time::sleep(interval).await;
    }
}

/// Returns a disk's report, unless the disk is down, does not respond, or has finished nothing.
async fn report_of(view: &View, id: DiskId) -> Option<(DiskId, RangeReport)> {
    let disk = view.client.repair_disk(id).filter(|_| view.client.is_up(id))?;
    match tokio::time::timeout(POLL_TIMEOUT, disk.ranges().ok()?.range_report()).await {
        Ok(Ok(report)) => return (report != RangeReport::default()).then_some((id, report)),
        Ok(Err(error)) => tracing::debug!(disk = %id, %error, "failed to poll a disk's progress; will retry"),
        Err(_) => tracing::debug!(disk = %id, "timed out polling a disk's progress; will retry"),
    }
    None
}
