//! Periodic Raft maintenance: purges long logs, detects stopped replicas and records each disk's fsynced position in
//! its promise file.

use std::collections::HashMap;
use std::sync::Weak;
use std::sync::atomic::Ordering;

use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use cairn_storage_base::{runtime, timer};

use super::replica::{Ended, Replica};
use super::replicas::Inner;
use super::space::SpaceLevel;
use crate::retention::LogUsage;
use crate::settings::Settings;

/// The number of maintenance rounds between updates of the promise files, which record each disk's fsynced position.
const ROUNDS_PER_PROMISE: u32 = 6;

pub(crate) async fn run(inner: Weak<Inner>) {
    let mut round = 0u32;
    let mut leaders: HashMap<GroupId, (u64, ReplicaId)> = HashMap::new();
    loop {
        let every = match inner.upgrade() {
            Some(inner) => inner.settings.upkeep_every,
            None => return,
        };
        tokio::time::sleep(timer::until_next(every)).await;
        let Some(inner) = inner.upgrade() else { return };
        let tight = tight(&inner.settings);
        round = round.wrapping_add(1);
        let log_bytes = log_bytes_by_disk(&inner);
        for replica in inner.all() {
            let failed = replica.has_ended().inspect(|Ended { group, replica, why, .. }| {
                tracing::error!(%group, %replica, why, "replica stopped unexpectedly");
            });
            if let Some(ended) = failed.or_else(|| replica.resignation()) {
                inner.note_ended(ended);
                inner.stop_replicas(|candidate| std::ptr::eq(candidate, &*replica)).await;
            } else {
                // Keep logs shorter on a disk that is short of space.
                let short = inner.rooms.of(replica.disk.disk()) != SpaceLevel::Ample;
                let log_bytes = log_bytes.get(&replica.disk.disk()).copied().unwrap_or(0);
                let is_tight = short || !replica.disk.has_space_to_compact_logs(log_bytes);
                purge_if_too_long(&replica, if is_tight { &tight } else { &inner.settings }, short).await;
                inner.check_starved_members(&replica);
                replica.receiver.remove_abandoned();
                replica.log.age_cache();
                note_leader(&replica, &mut leaders);
            }
        }
        // These replicas stopped on full disks, where a spool may be what takes the space.
        inner.rooms.retained.read().iter().for_each(|replica| replica.receiver.remove_abandoned());
        inner.lags.lock().sample(inner.all().iter().map(|replica| &**replica));
        inner.stalls.lock().sample(&inner.all(), every);
        if round.is_multiple_of(ROUNDS_PER_PROMISE) {
            note_promises(&inner);
            flush_tombstones(&inner);
        }
    }
}

fn log_bytes_by_disk(inner: &Inner) -> HashMap<DiskId, u64> {
    let mut disks = HashMap::new();
    for replica in inner.all() {
        *disks.entry(replica.disk.disk()).or_default() += replica.log.bytes();
    }
    disks
}

fn tight(settings: &Settings) -> Settings {
    let (log_bytes, log_entries) = (settings.log_bytes / 16, settings.log_entries / 16);
    Settings { log_bytes, log_entries, ..settings.clone() }
}

/// Purges a log that exceeds its limits. Purged entries must be covered by a snapshot, so if the last snapshot is too
/// old, this purges what it covers, and takes a new one for a later round. openraft defers the purge while those entries
/// are being replicated.
async fn purge_if_too_long(replica: &Replica, settings: &Settings, is_disk_short: bool) {
    let purged = replica.metrics(|metrics| metrics.purged.as_ref().map_or(0, |id| id.index()));
    let unrepeatable = Some(replica.unrepeatable.load(Ordering::Acquire)).filter(|index| *index > purged);
    let purge_index = replica.log.purge_index(settings).max(unrepeatable);
    let usage =
        LogUsage { bytes: replica.log.bytes(), base_limit: settings.log_held_bytes, purge_index, is_disk_short };
    let matched = |receiver: ReplicaId| {
        replica.metrics(|metrics| Some(metrics.replication.as_ref()?.get(&receiver)?.map_or(0, |id| id.index())))
    };
    let Some(index) = replica.log.holds().review(usage, &matched) else { return };
    if replica.disk.is_exhausted() {
        // A purge is a write too, but a long log is worth a part of the ballast.
        if usage.bytes > 4 * settings.log_bytes {
            replica.disk.ballast.request();
        }
        return;
    }
    let snapshot = replica.metrics(|metrics| metrics.snapshot.as_ref().map(|id| id.index()));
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

fn note_leader(replica: &Replica, leaders: &mut HashMap<GroupId, (u64, ReplicaId)>) {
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

fn flush_tombstones(inner: &Inner) {
    for db in inner.disks() {
        // A disk that is short of space is flushed by `DiskDb::reclaim`, in steps that fit.
        if db.has_tombstones_to_flush() && inner.rooms.of(db.disk()) == SpaceLevel::Ample {
            drop(runtime::spawn_blocking(move || db.flush_tombstones()));
        }
    }
}

fn note_promises(inner: &Inner) {
    for db in inner.disks().into_iter().filter(|db| db.has_promise_to_note()) {
        // Not awaited: it reports its own failure, and a hung disk must not delay the others.
        drop(runtime::spawn_blocking(move || db.note_promise()));
    }
}
