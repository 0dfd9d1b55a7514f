//! The cluster's health report, `GET /_cairn/admin/v1/status`.
//!
//! This module gathers an [`ClusterObservation`] from the nodes, disks and Raft groups, and `model` computes the report from it
//! without I/O. Only chunks that are in flight, queued for repair or damaged are looked up, and only a few are read.

mod damage;
mod deleted_buckets;
mod events;
mod evidence;
mod members;
mod memory;
mod metrics;
mod model;
#[cfg(test)]
mod model_test;
mod work;

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use cairn_gateway_admin_types::deleted_buckets::DeletedBucketTotals;
use cairn_gateway_admin_types::status::{EventQueue, Health, HealthReport, ReplicationQueue, ReportedBackup};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::space::{MinioFiles, SpaceMeasurement};
use cairn_gateway_data::in_flight;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_sse::key_check;
use cairn_storage_api::client::load::fetch_group_loads;
use cairn_storage_api::client::{Client, ServiceError, backup};
use cairn_storage_api::cluster::diagnosis::{ClusterProblem, task_problem};
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::meta::backup::UnfinishedRestore;
use cairn_storage_api::meta::load::GroupLoad;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::GroupStatistics;
use cairn_storage_api::meta::record::RepairEntry;
use cairn_storage_api::status::{ClusterOverview, DiskCondition, DiskHeartbeatState};
use cairn_storage_base::supervisor;
use cairn_storage_base::types::{ChunkId, ClusterLevel, ClusterMap, DiskId, DiskState, Epoch, GroupId, ROOT_GROUP};
use futures::future::{BoxFuture, OptionFuture, join_all};
use tokio::time::timeout;

use self::evidence::SuspectChunkSummary;
pub use self::metrics::run_health_metrics_loop;
pub(super) use self::model::count_with_noun;
use super::replication;

/// Timeout for a Raft group, so that a group without a leader does not block the status of the others.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// The facts from which the report is computed.
pub(super) struct ClusterObservation {
    pub overview: ClusterOverview,
    /// Whether each disk is up, with its last heartbeat in `overview`.
    heartbeats: HashMap<DiskId, (bool, DiskHeartbeatState)>,
    /// Nodes of older releases send none.
    pub reports: Vec<NodeReport>,
    /// Of the groups that respond.
    pub statistics: HashMap<GroupId, GroupStatistics>,
    /// Empty in the periodic report for the metrics.
    loads: HashMap<GroupId, GroupLoad>,
    pending_writes: HashMap<GroupId, Vec<RepairEntry>>,
    /// The chunks of pending writes that may lack a piece.
    overdue_chunks: BTreeSet<ChunkId>,
    /// Of the disks that respond; `None` for a disk whose release does not report damage.
    pub disk_conditions: HashMap<DiskId, Option<DiskCondition>>,
    /// The bytes of the pieces on all disks, if all respond.
    physical_bytes: Option<u64>,
    /// The epoch of the root group's cluster map, which may be newer than that of `overview`.
    newest_epoch: Option<Epoch>,
    level: ClusterLevel,
    suspects: SuspectChunkSummary,
    /// A problem of the responding gateway that makes its requests fail.
    fatal_gateway_problem: Option<ClusterProblem>,
    /// The problems of the responding gateway that make the cluster degraded.
    gateway_problems: Vec<ClusterProblem>,
    /// Whether the responding gateway has yet to check that it can decrypt the keys of some buckets.
    has_unchecked_keys: bool,
    memory_shortages: Vec<memory::MemoryShortage>,
    events: Vec<EventQueue>,
    replication: Vec<ReplicationQueue>,
    backup: Option<ReportedBackup>,
    restore: Result<Option<UnfinishedRestore>, ServiceError>,
    deleted_buckets: Option<DeletedBucketTotals>,
    /// `None` in the periodic report for the metrics, which must cause no scans.
    space: Option<SpaceMeasurement>,
    minio_files: Option<MinioFiles>,
    import_warnings: Vec<String>,
}

/// Returns the cluster's health report.
///
/// # Errors
/// No storage node responds.
#[inline(never)]
pub fn fetch_health_report(gateway: &Gateway, pass: AuthorizedPass) -> BoxFuture<'_, Result<HealthReport, S3Error>> {
    let client = gateway.client(pass);
    Box::pin(gather_health_report(gateway, client, Duration::ZERO, Some(gateway.space_cache().get_or_measure(client))))
}

/// `max_probe_age` is how old the last check of a replication target may be.
async fn gather_health_report(
    gateway: &Gateway,
    client: &Client,
    max_probe_age: Duration,
    space: Option<BoxFuture<'static, SpaceMeasurement>>,
) -> Result<HealthReport, S3Error> {
    let loads = OptionFuture::from(space.is_some().then(|| fetch_group_loads(client, GROUP_TIMEOUT)));
    let (
        (observation, loads),
        space,
        memory_shortages,
        deleted_buckets,
        events,
        (replication, _),
        backup,
        has_unchecked_keys,
    ) = tokio::join!(
        futures::future::join(observe_cluster(client), loads),
        OptionFuture::from(space),
        memory::find_memory_shortages(client),
        async { timeout(GROUP_TIMEOUT, deleted_buckets::sum_deleted_buckets(client)).await.ok().flatten() },
        events::sum_event_queues(client),
        replication::collect_and_probe_backlogs(client, &gateway.settings().replication, max_probe_age),
        timeout(GROUP_TIMEOUT, backup::fetch_backup_overview(client)),
        key_check::check_keys_then_has_unchecked(gateway, client, GROUP_TIMEOUT),
    );
    let backup = backup.ok().and_then(Result::ok).map(|backup| ReportedBackup {
        running: !backup.status.holds.is_empty(),
        lost_chunks: backup.newest_partial_backup().map(|newest_map| newest_map.lost_chunks),
        last_completed_ms: backup.status.last_completed.map(|last| last.time_ms),
    });
    let clock_problem = timeout(GROUP_TIMEOUT, client.detect_unset_clock()).await.ok().flatten();
    let fatal_gateway_problem = gateway.all_master_keys_missing_problem().or(clock_problem);
    let mut observation = ClusterObservation {
        fatal_gateway_problem,
        loads: loads.unwrap_or_default(),
        space,
        memory_shortages,
        deleted_buckets,
        events,
        replication,
        backup,
        has_unchecked_keys,
        minio_files: gateway.space_cache().minio_files(),
        import_warnings: gateway.space_cache().import_warnings(),
        ..observation?
    };
    observation.gateway_problems.extend(gateway.missing_master_key_problems());
    observation.gateway_problems.extend(gateway.server_errors().problems());
    // A server's tasks are in the report of its node.
    if !client.map().disks.iter().any(|disk| client.is_local(disk.id)) {
        observation
            .gateway_problems
            .extend(supervisor::task_problems().iter().map(|task| task_problem("this gateway", task)));
    }
    // Under steady writes the repair queues are never empty, because a commit does not wait for a chunk's last piece.
    let status = model::compute_report(&observation);
    let map = &observation.overview.map;
    let pending = std::mem::take(&mut observation.pending_writes);
    let is_in_flight = async {
        status.queued_repairs == 0
            || status.health == Health::Healthy && in_flight::wait_for_queued_repairs(client, map).await
    };
    let (is_in_flight, overdue) =
        tokio::join!(is_in_flight, in_flight::await_arrival_and_list_overdue(client, map, pending));
    observation.overdue_chunks = overdue;
    observation.suspects = evidence::examine_suspect_chunks(client, &observation, !is_in_flight).await;
    let is_unchanged = observation.suspects == SuspectChunkSummary::default() && observation.overdue_chunks.is_empty();
    Ok(if is_unchanged { status } else { model::compute_report(&observation) })
}

/// Gathers the facts about nodes, disks and groups. Looks up no chunk.
pub(super) async fn observe_cluster(client: &Client) -> Result<ClusterObservation, S3Error> {
    let overview = client.fetch_overview().await?;
    let map = overview.map.clone();
    let groups = join_all(map.groups.iter().map(|group| timeout(GROUP_TIMEOUT, observe_group(client, group.id))));
    let newest_map = timeout(GROUP_TIMEOUT, client.read(ROOT_GROUP, queries::Map {}));
    let restore = timeout(GROUP_TIMEOUT, backup::fetch_unfinished_restore(client));
    let (groups, newest_map, restore, reports, disk_conditions, physical_bytes) = tokio::join!(
        groups,
        newest_map,
        restore,
        client.node_reports(),
        query_disk_conditions(client, &map),
        sum_physical_bytes(client, &map)
    );
    let mut statistics = HashMap::new();
    let mut pending_writes = HashMap::new();
    for (group, response) in map.groups.iter().zip(groups) {
        if let Ok(Some((pending, counts))) = response {
            pending_writes.insert(group.id, pending);
            statistics.insert(group.id, counts);
        }
    }
    // By now the nodes may have detected which node failed.
    let overview =
        if statistics.len() == map.groups.len() { overview } else { client.fetch_overview().await.unwrap_or(overview) };
    let newest_epoch = if let Ok(Ok(Some(map))) = newest_map { Some(map.epoch) } else { None };
    let level = client.level();
    Ok(ClusterObservation {
        reports,
        statistics,
        pending_writes,
        disk_conditions,
        physical_bytes,
        newest_epoch,
        restore: restore.unwrap_or(Err(ServiceError::Unavailable)),
        level,
        ..ClusterObservation::from_overview(overview)
    })
}

/// Reads the pending writes first, so that one which moves to the repair queue meanwhile is not missed.
async fn observe_group(client: &Client, group: GroupId) -> Option<(Vec<RepairEntry>, GroupStatistics)> {
    let pending = in_flight::read_pending_writes(client, group).await?;
    Some((pending, client.read(group, queries::Statistics {}).await.ok()?))
}

impl ClusterObservation {
    /// Returns an observation in which nothing else has responded.
    fn from_overview(overview: ClusterOverview) -> Self {
        let mut heartbeats = HashMap::new();
        for (node, disk) in overview.nodes.iter().flat_map(|node| node.disks.iter().map(move |disk| (node, disk))) {
            // A disk that was moved is also in the last heartbeat of its former node.
            if !matches!(heartbeats.get(&disk.id), Some((true, _))) {
                heartbeats.insert(disk.id, (node.up && disk.up, disk.clone()));
            }
        }
        Self {
            heartbeats,
            overview,
            reports: Vec::new(),
            statistics: HashMap::new(),
            loads: HashMap::new(),
            pending_writes: HashMap::new(),
            overdue_chunks: BTreeSet::new(),
            disk_conditions: HashMap::new(),
            physical_bytes: None,
            newest_epoch: None,
            level: ClusterLevel::V1,
            suspects: SuspectChunkSummary::default(),
            fatal_gateway_problem: None,
            gateway_problems: Vec::new(),
            has_unchecked_keys: false,
            memory_shortages: Vec::new(),
            events: Vec::new(),
            replication: Vec::new(),
            backup: None,
            restore: Ok(None),
            deleted_buckets: None,
            space: None,
            minio_files: None,
            import_warnings: Vec::new(),
        }
    }
}

async fn query_disk_conditions(client: &Client, map: &ClusterMap) -> HashMap<DiskId, Option<DiskCondition>> {
    let up_disks = map.disks.iter().filter(|disk| disk.state != DiskState::Removed && client.is_up(disk.id));
    let queries = up_disks.map(|disk| async move {
        let service = client.repair_service(disk.id)?;
        Some((disk.id, timeout(DISK_TIMEOUT, service.condition()).await.ok()?.ok()?))
    });
    join_all(queries).await.into_iter().flatten().collect()
}

async fn sum_physical_bytes(client: &Client, map: &ClusterMap) -> Option<u64> {
    let queries = map.disks.iter().filter(|disk| disk.state != DiskState::Removed).map(|disk| async move {
        let service = client.repair_service(disk.id).filter(|_| client.is_up(disk.id))?;
        timeout(DISK_TIMEOUT, service.chunk_bytes()).await.ok()?.ok()?
    });
    join_all(queries).await.into_iter().try_fold(0u64, |sum, bytes| sum.checked_add(bytes?))
}
