//! Periodic Raft maintenance: purges long logs, flushes memtables, detects stopped replicas and records each disk's
//! fsynced position in its watermark file.

use std::collections::HashMap;
use std::sync::Weak;
use std::sync::atomic::Ordering;

use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use cairn_storage_base::{runtime, timer};

use super::replica::{Replica, StoppedLocalReplica};
use super::replicas::ReplicaRegistry;
use super::space::SpaceLevel;
use crate::retention::LogUsage;
use crate::settings::RaftSettings;

/// The number of maintenance rounds between updates of the watermark files, which record each disk's fsynced position.
const ROUNDS_PER_WATERMARK: u32 = 6;
/// The number of maintenance rounds between checks of the write-ahead logs' sizes: two minutes by default.
const ROUNDS_PER_WRITE_AHEAD_LOG_CHECK: u32 = 240;

pub(crate) async fn run(registry: Weak<ReplicaRegistry>) {
    let mut round = 0u32;
    let mut leaders: HashMap<GroupId, (u64, ReplicaId)> = HashMap::new();
    loop {
        let interval = match registry.upgrade() {
            Some(registry) => registry.settings.upkeep_every,
            None => return,
        };
        tokio::time::sleep(timer::until_next_tick(interval)).await;
        let Some(registry) = registry.upgrade() else { return };
        let tight_settings = tightened_log_limits(&registry.settings);
        round = round.wrapping_add(1);
        let log_bytes = log_bytes_by_disk(&registry);
        for replica in registry.all_replicas() {
            let failed =
                replica.detect_unexpected_stop().inspect(|StoppedLocalReplica { group, replica, why, .. }| {
                    tracing::error!(%group, %replica, why, "replica stopped unexpectedly");
                });
            if let Some(stopped) = failed.or_else(|| replica.stop_reason_if_resigned()) {
                registry.record_stopped(stopped);
                registry.stop_replicas(|candidate| std::ptr::eq(candidate, &*replica)).await;
            } else {
                let space_level = registry.space_levels.level_of(replica.db.disk());
                if space_level != SpaceLevel::Starved {
                    replica.commit_watch.reset();
                }
                // Keep logs shorter on a disk that is short of space.
                let is_short = space_level != SpaceLevel::Ample;
                let log_bytes = log_bytes.get(&replica.db.disk()).copied().unwrap_or(0);
                let is_tight = is_short || !replica.db.has_space_to_compact_logs(log_bytes);
                purge_if_too_long(&replica, if is_tight { &tight_settings } else { &registry.settings }, is_short)
                    .await;
                registry.spawn_starved_member_resignations(&replica);
                replica.snapshot_receiver.remove_abandoned();
                replica.log.age_cache();
                replica.sample_request_rates(interval);
                replica.sample_voter_lags();
                log_leader_change(&replica, &mut leaders);
            }
        }
        // These replicas stopped on full disks, where a spool may be what takes the space.
        registry
            .space_levels
            .read_only_replicas
            .read()
            .iter()
            .for_each(|replica| replica.snapshot_receiver.remove_abandoned());
        registry.stalls.lock().sample(&registry.all_replicas(), interval);
        if round.is_multiple_of(ROUNDS_PER_WATERMARK) {
            spawn_watermark_saves(&registry);
            spawn_tombstone_flushes(&registry);
        }
        if round.is_multiple_of(ROUNDS_PER_WRITE_AHEAD_LOG_CHECK) {
            spawn_write_ahead_log_flushes(&registry);
        }
    }
}

fn log_bytes_by_disk(registry: &ReplicaRegistry) -> HashMap<DiskId, u64> {
    let mut disks = HashMap::new();
    for replica in registry.all_replicas() {
        *disks.entry(replica.db.disk()).or_default() += replica.log.size_bytes();
    }
    disks
}

fn tightened_log_limits(settings: &RaftSettings) -> RaftSettings {
    let log_bytes = settings.log_bytes / 16;
    let log_entries = settings.log_entries / 16;
    RaftSettings { log_bytes, log_entries, ..settings.clone() }
}

/// Purges a log that exceeds its limits. Purged entries must be covered by a snapshot, so if the last snapshot is too
/// old, this purges what it covers, and takes a new one for a later round. openraft defers the purge while those entries
/// are being replicated.
async fn purge_if_too_long(replica: &Replica, settings: &RaftSettings, is_disk_short: bool) {
    let purged = replica.with_metrics(|metrics| metrics.purged.as_ref().map_or(0, |id| id.index()));
    let unrepeatable = Some(replica.unrepeatable_index.load(Ordering::Acquire)).filter(|index| *index > purged);
    let purge_index = replica.log.index_due_for_purge(settings).max(unrepeatable);
    let usage =
        LogUsage { bytes: replica.log.size_bytes(), base_limit: settings.log_held_bytes, purge_index, is_disk_short };
    let matched = |receiver: ReplicaId| {
        replica.with_metrics(|metrics| Some(metrics.replication.as_ref()?.get(&receiver)?.map_or(0, |id| id.index())))
    };
    let Some(index) = replica.log.holds().update_holds_and_get_purge_index(usage, &matched) else { return };
    if replica.db.is_space_exhausted() {
        // A purge is a write too, but a long log is worth a part of the ballast.
        if usage.bytes > 4 * settings.log_bytes {
            replica.db.ballast_demand.request_space();
        }
        return;
    }
    let snapshot = replica.with_metrics(|metrics| metrics.snapshot.as_ref().map(|id| id.index()));
    let mut result = Ok(());
    // Under fast writes, no snapshot is still recent enough in the next round.
    if let Some(covered) = snapshot {
        result = replica.raft.trigger().purge_log(covered.min(index)).await;
    }
    if snapshot < Some(index) {
        result = result.and(replica.raft.trigger().snapshot().await);
    }
    if let Err(error) = result {
        tracing::warn!(group = %replica.group, replica = %replica.id, %error, "failed to purge the Raft log");
    }
}

fn log_leader_change(replica: &Replica, leaders: &mut HashMap<GroupId, (u64, ReplicaId)>) {
    let Some((term, leader, disk)) = replica.known_leader() else { return };
    let known = leaders.entry(replica.group).or_default();
    if (term, leader) > *known {
        // Every start finds a first leader. Only a change of leader concerns the operator.
        if std::mem::replace(known, (term, leader)) == Default::default() {
            tracing::debug!(group = %replica.group, term, %leader, %disk, "a leader was elected");
        } else {
            tracing::info!(group = %replica.group, term, %leader, %disk, "a leader was elected");
        }
        metrics::counter!("cairn_raft_elections_total", "group" => replica.group.to_string()).increment(1);
    }
}

fn spawn_tombstone_flushes(registry: &ReplicaRegistry) {
    for db in registry.disk_dbs() {
        // A disk that is short of space is flushed by `DiskDb::reclaim_space`, in steps that fit.
        if db.has_tombstones_to_flush() && registry.space_levels.level_of(db.disk()) == SpaceLevel::Ample {
            drop(runtime::spawn_blocking(move || db.flush_tombstone_heavy_memtables()));
        }
    }
}

fn spawn_write_ahead_log_flushes(registry: &ReplicaRegistry) {
    for db in registry.disk_dbs() {
        if registry.space_levels.level_of(db.disk()) == SpaceLevel::Ample {
            drop(runtime::spawn_blocking(move || db.flush_if_write_ahead_log_is_long()));
        }
    }
}

fn spawn_watermark_saves(registry: &ReplicaRegistry) {
    for db in registry.disk_dbs().into_iter().filter(|db| db.has_unsaved_watermark()) {
        // Not awaited: it reports its own failure, and a hung disk must not delay the others.
        drop(runtime::spawn_blocking(move || db.save_watermark_if_advanced()));
    }
}
