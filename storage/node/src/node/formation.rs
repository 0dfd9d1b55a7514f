//! Decides whether this node formed its cluster by mistake, and refuses writes if so. See
//! [`cairn_storage_net::cluster::formation`] for the terms.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::client::{ClusterDisks, CommandResult, MetaService, ServiceError};
use cairn_storage_api::cluster::diagnosis::address_conflict_problem;
use cairn_storage_api::cluster::report::AddressConflict;
use cairn_storage_api::meta::{Command, CommandEnvelope, RootCommand, queries};
use cairn_storage_base::types::{ClusterId, GroupId, now_ms};
use cairn_storage_base::{runtime, timer};
use cairn_storage_net::cluster::formation::{AddressClaim, FormationRecord, FormationStatus};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::state::{NodeContext, NodeState};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a cluster stays provisional after its formation, and after a conflict.
const PROVISIONAL_PERIOD_MS: u64 = 24 * 3_600_000;
/// How often a lasting conflict extends the stored provisional time.
const EXTENSION_INTERVAL_MS: u64 = 3_600_000;
/// How long a node runs before time alone establishes its cluster. It cannot hear a claim while it is stopped.
const MIN_UPTIME: Duration = Duration::from_secs(10);
/// How long a conflict lasts after it was last confirmed, and how often it is logged.
const CONFLICT_LIFETIME: Duration = Duration::from_secs(30);
/// How long the disks may take to store the record.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The evidence from which this node derives its [`FormationStatus`].
pub struct FormationTracker {
    record: Mutex<FormationRecord>,
    /// The address of a node of another cluster that sent a heartbeat since the last check.
    foreign_caller: Mutex<Option<String>>,
    foreign_caller_available: Notify,
    conflict: Mutex<Option<(Instant, AddressConflict)>>,
}

impl FormationTracker {
    /// Reads the stored record. Blocks on the file system.
    pub fn load(directories: &[PathBuf], cluster: ClusterId) -> Self {
        let record = Mutex::new(FormationRecord::load(directories, cluster));
        Self {
            record,
            foreign_caller: Mutex::default(),
            foreign_caller_available: Notify::new(),
            conflict: Mutex::default(),
        }
    }

    /// Records a heartbeat from a node of another cluster.
    pub fn record_foreign_caller(&self, address: &str) {
        *self.foreign_caller.lock() = Some(address.to_owned());
        self.foreign_caller_available.notify_one();
    }

    pub fn recent_address_conflict(&self) -> Option<AddressConflict> {
        let conflict = self.conflict.lock();
        conflict.as_ref().filter(|(at, _)| at.elapsed() < CONFLICT_LIFETIME).map(|(_, conflict)| conflict.clone())
    }

    pub fn status(&self) -> FormationStatus {
        match self.current_record() {
            FormationRecord::Established => FormationStatus::Established,
            FormationRecord::Restored => FormationStatus::Restored,
            FormationRecord::MISSING => FormationStatus::Unknown,
            FormationRecord::ProvisionalUntil(_) => {
                self.recent_address_conflict().map_or(FormationStatus::Provisional, FormationStatus::Mistaken)
            }
        }
    }

    fn current_record(&self) -> FormationRecord {
        *self.record.lock()
    }
}

/// Records how this node is forming its cluster. A restore and an election by `--bootstrap-expect` are deliberate.
pub async fn record_formation(state: &NodeState) {
    let record = match state.options.bootstrap_expect {
        _ if state.options.is_restoring => FormationRecord::Restored,
        Some(2..) => FormationRecord::Established,
        _ => provisional_for(PROVISIONAL_PERIOD_MS),
    };
    set_and_save_record_on_disks(state, record).await;
}

/// Checks heartbeats from other clusters for an address conflict, until this node's cluster is established.
pub async fn run_conflict_checks(context: Arc<NodeContext>) {
    let state = &*context.state;
    let tracker = &context.state.formation;
    let started_at = Instant::now();
    let mut logged_at: Option<Instant> = None;
    while let FormationRecord::ProvisionalUntil(until_ms) = tracker.current_record() {
        if state.map().nodes.len() > 1 {
            *tracker.conflict.lock() = None;
            set_and_save_record_on_disks(state, FormationRecord::Established).await;
        } else if let Some(conflict) = probe_foreign_caller_for_conflict(&context).await {
            if logged_at.is_none_or(|at| at.elapsed() >= CONFLICT_LIFETIME) {
                logged_at = Some(Instant::now());
                let problem = address_conflict_problem(&state.node_entry.address, &conflict);
                tracing::error!(cause = problem.cause, action = problem.action, "this node is in the wrong cluster");
            }
            *tracker.conflict.lock() = Some((Instant::now(), conflict));
            if tracker.current_record() < provisional_for(PROVISIONAL_PERIOD_MS - EXTENSION_INTERVAL_MS) {
                set_and_save_record_on_disks(state, provisional_for(PROVISIONAL_PERIOD_MS)).await;
            }
        } else if now_ms() >= until_ms
            && started_at.elapsed() >= MIN_UPTIME
            && tracker.recent_address_conflict().is_none()
        {
            set_and_save_record_on_disks(state, FormationRecord::Established).await;
        }
        let _ =
            tokio::time::timeout(timer::until_next_tick(POLL_INTERVAL), tracker.foreign_caller_available.notified())
                .await;
    }
}

fn provisional_for(duration_ms: u64) -> FormationRecord {
    FormationRecord::ProvisionalUntil(now_ms().saturating_add(duration_ms))
}

async fn set_and_save_record_on_disks(state: &NodeState, record: FormationRecord) {
    *state.formation.record.lock() = record;
    let mut saves = Vec::new();
    for disk in state.open_local_disks().iter().filter(|disk| disk.is_up()) {
        let path = disk.path().to_owned();
        let cluster = state.cluster;
        saves.push(runtime::spawn_blocking(move || {
            if let Err(error) = record.save(&path, cluster) {
                tracing::warn!(path = %path.display(), %error, "failed to save the record of the cluster's formation");
            }
        }));
    }
    // Do not wait for a hung disk; its supervisor handles it.
    let _ = tokio::time::timeout(SAVE_TIMEOUT, join_all(saves)).await;
}

/// Returns a conflict if another cluster that sent a heartbeat lists this node's address in its cluster map. The
/// heartbeat alone is no proof, because nodes also contact former members, whose addresses may be reused. A cluster
/// without a record may be old or restored, so it is in conflict only if it holds no objects.
async fn probe_foreign_caller_for_conflict(context: &NodeContext) -> Option<AddressConflict> {
    let state = &context.state;
    let caller = state.formation.foreign_caller.lock().take()?;
    let claimant = state.rpc.fetch_view(&caller).await.ok()?;
    let claim = AddressClaim::from_view(state.cluster, &state.node_entry.address, &caller, &claimant)?;
    (state.formation.current_record() != FormationRecord::MISSING || query_cluster_has_no_objects(context).await)
        .then_some(claim.conflict)
}

async fn query_cluster_has_no_objects(context: &NodeContext) -> bool {
    let groups: Vec<GroupId> = context.state.map().metadata_groups().collect();
    for group in groups {
        if !context.client.read(group, queries::Statistics {}).await.is_ok_and(|statistics| statistics.objects == 0) {
            return false;
        }
    }
    true
}

/// Sends a command to its group, unless it is a write to a cluster that was formed by mistake.
pub fn submit_unless_wrong_cluster(
    state: &NodeState,
    group: GroupId,
    envelope: CommandEnvelope,
) -> BoxFuture<'_, CommandResult> {
    match state.formation.recent_address_conflict() {
        Some(conflict) if !is_maintenance(&envelope.command) => {
            let problem = address_conflict_problem(&state.node_entry.address, &conflict);
            let error = ServiceError::WrongCluster(format!("{} {}", problem.cause, problem.action));
            std::future::ready(Err(error)).boxed()
        }
        _ => state.replicas.command(group, envelope),
    }
}

/// Whether the node needs the command to start, to keep its data readable, or to let it be copied out.
fn is_maintenance(command: &Command) -> bool {
    matches!(
        command,
        Command::Nothing
            | Command::Root(
                RootCommand::ReplaceMap { .. } | RootCommand::SetRootUser { .. } | RootCommand::ChangePressure(_)
            )
            | Command::SetLevel { .. }
            | Command::SetGrace { .. }
            | Command::CollectGarbage { .. }
            | Command::Garbage(_)
            | Command::Pending(_)
            | Command::QueueRepair { .. }
            | Command::FinishRepair { .. }
            | Command::Share { .. }
            | Command::ServeEvents { .. }
            | Command::RemoveEvents(_)
            | Command::Backup(_)
    )
}
