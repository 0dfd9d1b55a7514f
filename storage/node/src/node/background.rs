//! Starts and stops a node's background tasks.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_storage_api::cluster::RootCredentials;
use cairn_storage_base::scrape::GaugeCollector;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_repair::{self as repair, MaintenanceNode};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::disk::LocalDisk;
use super::stage::{StartStage, StartStageObserver};
use super::state::{NodeContext, NodeState};
use super::{
    control, form, formation, gauges, heartbeat, level, reachability, replace, report, rollback, root_leader, space,
    status, supervise,
};

/// How long startup waits for the metadata groups before it continues without them.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a starting node checks whether its metadata groups have leaders.
const STAGE_REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// How long shutdown waits for the tasks, which stop at their next await.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The background tasks, which hold references to disks. Dropping this cancels them.
#[derive(Default)]
pub struct BackgroundTasks {
    stop: CancellationToken,
    tracker: TaskTracker,
    gauges: OnceLock<GaugeCollector>,
}

impl BackgroundTasks {
    pub fn start_space_monitor(&self, state: &Arc<NodeState>) {
        self.spawn(tasks::SPACE_MONITOR.run(state.clone(), space::run_space_monitor));
    }

    /// Starts the other tasks. Returns when the node has registered with the cluster, or after [`REGISTRATION_TIMEOUT`].
    pub async fn start_and_await_registration(
        &self,
        context: &Arc<NodeContext>,
        disks: &[Arc<LocalDisk>],
        root_credentials: Option<RootCredentials>,
        forming: bool,
        observer: &StartStageObserver,
    ) {
        let state = &context.state;
        self.gauges.get_or_init(|| gauges::register_collector(state));
        if !forming {
            self.spawn(
                tasks::FIRST_ELECTIONS
                    .run(state.clone(), |state| async move { state.replicas.elect_local_groups().await }),
            );
        }
        for path in state.options.directories.clone() {
            let disk = disks.iter().find(|disk| disk.path() == path).cloned();
            self.spawn(Box::pin(supervise::supervise_disk(context.clone(), path, disk)));
        }
        let seeds = watch::Sender::default();
        self.spawn(tasks::SEED_LOOKUP.run((state.clone(), seeds.clone()), heartbeat::run_seed_lookup));
        self.spawn(tasks::HEARTBEATS.run((state.clone(), seeds.subscribe()), heartbeat::run_heartbeats));
        self.spawn(tasks::REACHABILITY.run(state.clone(), reachability::run_reachability_checks));
        self.spawn(tasks::MAP_REFRESH.run(context.clone(), heartbeat::run_map_refresh));
        self.spawn(tasks::MAP_SAVE.run(state.clone(), heartbeat::run_map_saver));
        self.spawn(tasks::LEVEL.run(context.clone(), level::run_level_polling));
        self.spawn(tasks::REPORTS.run(state.clone(), report::run_report_caching));
        self.spawn(tasks::FORMATION.run(context.clone(), formation::run_conflict_checks));
        self.spawn(tasks::REPLICA_PLACEMENT.run(context.clone(), control::run_replica_placement));
        let registration =
            self.spawn(tasks::REGISTRATION.run(context.clone(), move |context| {
                form::register_node_until_success(context, root_credentials.clone())
            }));
        let report_stage = async {
            loop {
                tokio::time::sleep(STAGE_REPORT_INTERVAL).await;
                observer(if state.is_ready() { StartStage::Opening } else { StartStage::NoMajority });
            }
        };
        tokio::select! {
            biased;
            _ = registration => {}
            _ = tokio::time::timeout(REGISTRATION_TIMEOUT, report_stage) => {
                tracing::warn!("this node is not registered in the cluster yet; continuing startup while it retries");
            }
        }
        status::export_absent_disks(state);
        self.spawn(tasks::MEMBERSHIP.run(context.clone(), control::run_membership_changes));
        self.spawn(tasks::CONTROLLER.run(context.clone(), root_leader::run));
        self.spawn(tasks::LEADER_BALANCE.run(context.clone(), control::run_leader_balancing));
        self.spawn(tasks::DISK_REPLACEMENT.run(context.clone(), replace::run_disk_replacement));
        self.spawn(tasks::ROLLBACK_AUDIT.run(context.clone(), rollback::audit_if_due));
        if !state.options.is_restoring {
            let node: Arc<dyn MaintenanceNode> = context.clone();
            repair::start_maintenance(&node, &state.options.repair, &self.stop);
        }
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) -> JoinHandle<Option<()>> {
        self.tracker.spawn(self.stop.clone().run_until_cancelled_owned(task))
    }

    pub async fn stop(&self) {
        self.stop.cancel();
        self.tracker.close();
        if tokio::time::timeout(STOP_TIMEOUT, self.tracker.wait()).await.is_err() {
            tracing::warn!("timed out waiting for a background task to stop");
        }
    }
}

impl Drop for BackgroundTasks {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
