//! Starts and stops a node's background tasks.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_storage_api::cluster::RootCredentials;
use cairn_storage_base::scrape::Collector;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_repair::{self as repair, World};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::disk::LocalDisk;
use super::inner::View;
use super::stage::{StageObserver, StartStage};
use super::{
    control, form, formation, gauges, heartbeat, level, reachability, replace, report, rollback, root_leader, space,
    status, supervise,
};

/// How long startup waits for the metadata groups before it continues without them.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a starting node checks whether its metadata groups have leaders.
const STAGE_INTERVAL: Duration = Duration::from_millis(100);
/// How long shutdown waits for the tasks, which stop at their next await.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The background tasks, which hold references to disks. Dropping this cancels them.
#[derive(Default)]
pub struct Background {
    stop: CancellationToken,
    tracker: TaskTracker,
    gauges: OnceLock<Collector>,
}

impl Background {
    /// Starts the tasks. Returns when the node has registered with the cluster, or after [`SETTLE_TIMEOUT`].
    pub async fn start(
        &self,
        view: &Arc<View>,
        disks: &[Arc<LocalDisk>],
        root: Option<RootCredentials>,
        forming: bool,
        observer: &StageObserver,
    ) {
        let inner = &view.inner;
        self.gauges.get_or_init(|| gauges::register(inner));
        if !forming {
            self.spawn(
                tasks::FIRST_ELECTIONS
                    .run(inner.clone(), |inner| async move { inner.replicas.elect_local_groups().await }),
            );
        }
        for path in inner.options.directories.clone() {
            let disk = disks.iter().find(|disk| disk.path() == path).cloned();
            self.spawn(Box::pin(supervise::supervise(view.clone(), path, disk)));
        }
        let seeds = watch::Sender::default();
        self.spawn(tasks::SEED_LOOKUP.run((inner.clone(), seeds.clone()), heartbeat::resolve_seeds));
        self.spawn(tasks::HEARTBEATS.run((inner.clone(), seeds.subscribe()), heartbeat::run));
        self.spawn(tasks::REACHABILITY.run(inner.clone(), reachability::watch));
        self.spawn(tasks::MAP_REFRESH.run(view.clone(), heartbeat::follow_map));
        self.spawn(tasks::MAP_SAVE.run(inner.clone(), heartbeat::keep));
        self.spawn(tasks::LEVEL.run(view.clone(), level::follow));
        self.spawn(tasks::REPORTS.run(inner.clone(), report::follow));
        self.spawn(tasks::FORMATION.run(view.clone(), formation::follow));
        self.spawn(tasks::SPACE_MONITOR.run(inner.clone(), space::watch));
        self.spawn(tasks::REPLICA_PLACEMENT.run(view.clone(), control::follow));
        let settle = self.spawn(tasks::REGISTRATION.run(view.clone(), move |view| form::settle(view, root.clone())));
        let report_stage = async {
            loop {
                tokio::time::sleep(STAGE_INTERVAL).await;
                observer(if inner.is_ready() { StartStage::Opening } else { StartStage::NoMajority });
            }
        };
        tokio::select! {
            biased;
            _ = settle => {}
            _ = tokio::time::timeout(SETTLE_TIMEOUT, report_stage) => {
                tracing::warn!("the metadata groups have no leader yet; continuing startup without them");
            }
        }
        status::export_absent_disks(inner);
        self.spawn(tasks::MEMBERSHIP.run(view.clone(), control::lead));
        self.spawn(tasks::CONTROLLER.run(view.clone(), root_leader::run));
        self.spawn(tasks::LEADER_BALANCE.run(view.clone(), control::spread_leaders));
        self.spawn(tasks::DISK_REPLACEMENT.run(view.clone(), replace::follow));
        self.spawn(tasks::ROLLBACK_AUDIT.run(view.clone(), rollback::audit_if_due));
        if !inner.options.is_restoring {
            let world: Arc<dyn World> = view.clone();
            repair::start(&world, &inner.options.repair, &self.stop);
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

impl Drop for Background {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
