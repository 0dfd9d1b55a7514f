//! Repairs damaged metadata by fetching the records of unreadable key ranges from each Raft group's other replicas.
//!
//! Records are taken only from a peer whose last applied entry is the same as the damaged replica's. Pausing the peers'
//! state machines makes that likely; correctness does not depend on the pauses.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ClusterId, DiskId, GroupId, ReplicaId};
use futures::future::join_all;
use openraft::storage::RaftLogStorage;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tokio::sync::OwnedMutexGuard;

use super::message::{RaftMessageBody, RaftReply};
use super::replica::Replica;
use super::replicas::{LocalReplicas, ReplicaRegistry};
use crate::consensus::codec::{self, ReplicaRecord};
use crate::disk_db::damage::scan::{END_KEY, uncached_iterator, write_successor_key};
use crate::disk_db::damage::{DbRecord, RepairPatch};
use crate::disk_db::{DiskDb, STATE_FAMILY, keys};
use crate::hole::UnreadableRange;

/// How long a replica may take to apply the log up to the entry at which the repair reads the state, including an
/// election. Shorter than `PAUSE_TIMEOUT`, after which a peer resumes by itself.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// A reply to a repair's read request is full after this many bytes of database records.
const MAX_PAGE_BYTES: usize = 1 << 20;
/// The maximum bytes of database records, fetched from peers, that one repair holds in memory.
const MAX_PATCH_BYTES: usize = 256 << 20;

/// Another member of a damaged replica's group.
#[derive(Clone, Copy)]
struct RepairPeer {
    replica: ReplicaId,
    disk: DiskId,
}

/// A damaged replica's request to a peer. Sent to other processes only at cluster level 2 or higher.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum MetadataRepairRequest {
    Pause {
        holder: u64,
    },
    /// Asks the peer to apply its log up to the entry in `marker`, and return a key range of that state. Keys omit the
    /// Raft group's prefix.
    Read {
        holder: u64,
        marker: ByteBuf,
        family: String,
        from: ByteBuf,
        to: Option<ByteBuf>,
    },
    Resume {
        holder: u64,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum MetadataRepairReply {
    /// The peer has paused applying log entries. Holds the index of the last entry that it will apply.
    Paused(u64),
    /// The first records of the range. `is_complete` is false if the reply is full, or the peer's own copy is damaged
    /// beyond these records.
    Records {
        records: Vec<(ByteBuf, ByteBuf)>,
        is_complete: bool,
    },
    Resumed,
    /// The peer is paused for another repair.
    Busy,
    /// The peer's last applied log entry is not the requested one.
    Unavailable,
}

/// A metadata repair for which the other replicas have paused applying entries. Stop the damaged disk's replicas, then
/// call [`PreparedMetadataRepair::fetch_patch_and_resume_peers`].
pub struct PreparedMetadataRepair {
    registry: Arc<ReplicaRegistry>,
    db: Arc<DiskDb>,
    holder: u64,
    holes: Vec<UnreadableRange>,
    /// Each replica on the disk, with its paused peers.
    replicas: Vec<(Arc<Replica>, Vec<RepairPeer>)>,
    /// Keeps the process's other disks from stopping for a repair until they can see that this disk has stopped.
    _repair_guard: OwnedMutexGuard<()>,
}

impl LocalReplicas {
    /// Prepares a repair by pausing the other replicas of every Raft group that has state in `holes`. `may_contact` selects
    /// the disks that may be contacted.
    ///
    /// # Errors
    /// Returns the reason if stopping the disk now would repair nothing. No replica stays paused in that case.
    pub async fn pause_peers_for_repair(
        &self,
        db: &Arc<DiskDb>,
        holes: Vec<UnreadableRange>,
        may_contact: impl Fn(DiskId) -> bool,
    ) -> Result<PreparedMetadataRepair, String> {
        let repair_guard = self
            .registry
            .repair_lock
            .clone()
            .try_lock_owned()
            .map_err(|_| "another disk is being repaired; will retry")?;
        let disk_replicas = self.registry.all_replicas().into_iter().filter(|replica| replica.db.disk() == db.disk());
        let replicas = disk_replicas.map(|replica| (replica, Vec::new())).collect();
        let registry = self.registry.clone();
        let db = db.clone();
        let holder = rand::random();
        let mut repair = PreparedMetadataRepair { registry, db, holder, holes, replicas, _repair_guard: repair_guard };
        match repair.pause_peers(may_contact).await {
            Ok(()) => Ok(repair),
            Err(obstacle) => {
                repair.resume_peers().await;
                Err(obstacle)
            }
        }
    }
}

impl PreparedMetadataRepair {
    async fn pause_peers(&mut self, may_contact: impl Fn(DiskId) -> bool) -> Result<(), String> {
        let mut repairable: BTreeSet<_> = self.holes.iter().map(|hole| hole.family).collect();
        let mut obstacle = String::new();
        for (replica, paused) in &mut self.replicas {
            let affected: Vec<_> = damaged_state_ranges(replica, &self.holes).map(|(hole, ..)| hole.family).collect();
            if affected.is_empty() {
                continue;
            }
            let membership = replica.membership();
            let peers: Vec<_> = membership
                .nodes()
                .map(|(id, disk)| RepairPeer { replica: *id, disk: *disk })
                .filter(|peer| peer.replica != replica.id)
                .collect();
            let pause = MetadataRepairRequest::Pause { holder: self.holder };
            let contacted: Vec<_> = peers.iter().copied().filter(|peer| may_contact(peer.disk)).collect();
            let replies = join_all(
                contacted.iter().map(|peer| self.registry.request_from_peer(replica.group, *peer, pause.clone())),
            )
            .await;
            let mut last = 0;
            let mut is_busy = false;
            for (peer, reply) in contacted.into_iter().zip(replies) {
                is_busy |= matches!(reply, MetadataRepairReply::Busy);
                if let MetadataRepairReply::Paused(index) = reply {
                    paused.push(peer);
                    last = last.max(index);
                }
            }
            if is_busy {
                return Err("another disk is being repaired; will retry".to_owned());
            }
            if paused.is_empty() {
                repairable.retain(|family| !affected.contains(family));
                obstacle = match peers.is_empty() {
                    true => "this disk has the only copy of the damaged metadata".to_owned(),
                    false => format!("no other replica of group {} can be contacted", replica.group),
                };
            } else if !matches!(
                tokio::time::timeout(CATCH_UP_TIMEOUT, replica.wait_until_applied(last)).await,
                Ok(Ok(()))
            ) {
                return Err(format!("the replica of group {} has not caught up", replica.group));
            }
        }
        if repairable.is_empty() { Err(obstacle) } else { Ok(()) }
    }

    async fn resume_peers(&self) {
        let peers = self.replicas.iter().flat_map(|(replica, peers)| peers.iter().map(|peer| (replica.group, *peer)));
        let resume = MetadataRepairRequest::Resume { holder: self.holder };
        join_all(peers.map(|(group, peer)| self.registry.request_from_peer(group, peer, resume.clone()))).await;
    }

    /// Fetches the records of the unreadable key ranges from the paused peers, and resumes those peers. The disk's
    /// replicas must have stopped.
    pub async fn fetch_patch_and_resume_peers(self) -> RepairPatch {
        let sequence = self.db.database().latest_sequence_number();
        let mut families: BTreeSet<_> = self.holes.iter().map(|hole| hole.family).collect();
        let mut records = Vec::new();
        let mut obstacle = None;
        let mut remaining_bytes = MAX_PATCH_BYTES;
        for (replica, peers) in &self.replicas {
            let prefix = replica.store.key_prefix();
            for (hole, from, to) in damaged_state_ranges(replica, &self.holes) {
                if !families.contains(hole.family) {
                    continue;
                }
                match self.fetch_range(replica, peers, hole.family, from, to, &mut remaining_bytes).await {
                    Ok(fetched) => records.extend(
                        fetched
                            .into_iter()
                            .map(|(key, value)| (hole.family, [&prefix, &key[..]].concat(), value.into_vec())),
                    ),
                    Err(cause) => {
                        families.remove(hole.family);
                        obstacle = Some(format!("group {}: {cause}", replica.group));
                    }
                }
            }
            let is_lost =
                |family, key: &[u8]| self.holes.iter().any(|hole| hole.family == family && hole.contains(key));
            records.extend(replica.store.local_records().into_iter().filter(|(family, key, _)| is_lost(*family, key)));
        }
        self.resume_peers().await;
        // The in-memory log state matches the disk only if the writer has not failed.
        let mut has_raft_records = !self.db.writer().has_failed();
        for (replica, _) in self.replicas.iter().filter(|_| families.contains(STATE_FAMILY)) {
            match rebuild_raft_records(self.registry.cluster, replica).await {
                Ok(fetched) => records.extend(fetched),
                Err(_) => has_raft_records = false,
            }
        }
        families.retain(|family| !DiskDb::is_raft_family(family) || (*family == STATE_FAMILY && has_raft_records));
        let groups = self.replicas.iter().map(|(replica, _)| replica.group).collect();
        RepairPatch { sequence, holes: self.holes, groups, families, records, obstacle }
    }

    /// Reads a key range from the peers page by page, switching to another peer when one cannot continue.
    async fn fetch_range(
        &self,
        replica: &Replica,
        peers: &[RepairPeer],
        family: &str,
        mut from: Vec<u8>,
        to: Option<Vec<u8>>,
        remaining_bytes: &mut usize,
    ) -> Result<Vec<(ByteBuf, ByteBuf)>, &'static str> {
        let marker = replica.store.applied().ok().flatten().ok_or("the replica has applied no log entry yet")?;
        let mut fetched = Vec::new();
        'pages: loop {
            let request = MetadataRepairRequest::Read {
                holder: self.holder,
                marker: marker.clone().into(),
                family: family.to_owned(),
                from: from.clone().into(),
                to: to.clone().map(Into::into),
            };
            let mut cause = "no other replica could supply the records as of this replica's last applied log entry";
            for peer in peers {
                let reply = self.registry.request_from_peer(replica.group, *peer, request.clone()).await;
                let MetadataRepairReply::Records { records, is_complete } = reply else { continue };
                let len = records.iter().map(|(key, value)| key.len() + value.len() + 64).sum();
                *remaining_bytes =
                    remaining_bytes.checked_sub(len).ok_or("the unreadable ranges are too large to repair in place")?;
                let has_advanced = records.last().inspect(|(key, _)| write_successor_key(key, &mut from)).is_some();
                fetched.extend(records);
                if is_complete {
                    return Ok(fetched);
                }
                if has_advanced {
                    continue 'pages;
                }
                cause = "the records to be repaired are damaged on the other replicas too";
            }
            return Err(cause);
        }
    }
}

/// Rebuilds a stopped replica's records from memory: its identity, vote and log positions.
async fn rebuild_raft_records(cluster: ClusterId, replica: &Replica) -> io::Result<Vec<DbRecord>> {
    let group = replica.group;
    let log = &replica.log;
    let bounds = log.clone().get_log_state().await?;
    let mut records = vec![
        (
            keys::REPLICA_RECORD,
            codec::encode_replica(&ReplicaRecord { cluster, group, replica: replica.id, retired: false })?,
        ),
        (keys::COMMITTED, codec::encode_log_id(log.state_for_reads().committed.as_ref())?),
        (keys::PURGED, codec::encode_log_id(bounds.last_purged_log_id.as_ref())?),
        (keys::LAST_LOG_ID, codec::encode_log_id(bounds.last_log_id.as_ref())?),
    ];
    if let Some(floor) = replica.db.load_recovery_floor(group, replica.id)? {
        records.push((keys::RECOVERY_FLOOR, codec::encode_log_id(Some(&floor))?));
    }
    if let Some(vote) = log.vote() {
        records.push((keys::VOTE, codec::encode_vote(&vote)?));
    }
    Ok(records
        .into_iter()
        .map(|(kind, value)| (STATE_FAMILY, keys::state_key(group, replica.id, kind).to_vec(), value))
        .collect())
}

/// Returns the parts of `holes` that hold a replica's state, as key ranges without the replica's key prefix.
fn damaged_state_ranges<'a>(
    replica: &Replica,
    holes: &'a [UnreadableRange],
) -> impl Iterator<Item = (&'a UnreadableRange, Vec<u8>, Option<Vec<u8>>)> + use<'a> {
    let prefix = replica.store.key_prefix();
    let in_state = holes.iter().filter(|hole| !DiskDb::is_raft_family(hole.family));
    in_state.filter_map(move |hole| hole.within_prefix(&prefix).map(|(from, to)| (hole, from, to)))
}

impl ReplicaRegistry {
    async fn request_from_peer(
        &self,
        group: GroupId,
        peer: RepairPeer,
        request: MetadataRepairRequest,
    ) -> MetadataRepairReply {
        if let Some(local) = self.find_replica(group, peer.replica) {
            return local.serve_repair(request).await;
        }
        match self
            .send_request_within(group, peer.replica, peer.disk, RaftMessageBody::Repair(request), REQUEST_TIMEOUT)
            .await
        {
            Ok(RaftReply::Repair(reply)) => reply,
            _ => MetadataRepairReply::Unavailable,
        }
    }
}

impl Replica {
    /// Handles a repair request from a replica whose metadata is damaged.
    pub(crate) async fn serve_repair(&self, request: MetadataRepairRequest) -> MetadataRepairReply {
        match request {
            MetadataRepairRequest::Pause { holder } => {
                let applied = self.next_apply_index.borrow().saturating_sub(1);
                self.apply_gate
                    .pause_for_repair(holder, applied)
                    .map_or(MetadataRepairReply::Busy, MetadataRepairReply::Paused)
            }
            MetadataRepairRequest::Resume { holder } => {
                self.apply_gate.resume(Some(holder));
                MetadataRepairReply::Resumed
            }
            MetadataRepairRequest::Read { holder, marker, family, from, to } => self
                .read_range_for_repair(holder, marker, family, from, to)
                .await
                .unwrap_or(MetadataRepairReply::Unavailable),
        }
    }

    async fn read_range_for_repair(
        &self,
        holder: u64,
        marker: ByteBuf,
        family: String,
        from: ByteBuf,
        to: Option<ByteBuf>,
    ) -> Option<MetadataRepairReply> {
        let index = codec::decode_marker(&marker).ok()?.0?.index();
        self.apply_gate.pause_for_repair(holder, index)?;
        // A leader that has just stopped may not have announced its last commit.
        let caught_up = async { tokio::join!(self.wake_from_quiescence(), self.wait_until_applied(index)).1 };
        if *self.next_apply_index.borrow() <= index {
            tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await.ok()?.ok()?;
        }
        let store = self.store.clone();
        let db = self.db.clone();
        let permit = db.reader_permits().clone().acquire_owned().await.ok()?;
        let read = move || {
            let _permit = permit;
            // Every change to the state changes the marker.
            let is_at_marker = || store.applied().ok().flatten().is_some_and(|applied| applied == *marker);
            if DiskDb::is_raft_family(&family) || !is_at_marker() {
                return None;
            }
            let page = read_page(&db, &family, &store.key_prefix(), &from, to.as_deref().map(Vec::as_slice)).ok()?;
            is_at_marker().then_some(page)
        };
        runtime::spawn_blocking(read).await.ok()?
    }
}

fn read_page(
    db: &DiskDb,
    family: &str,
    prefix: &[u8],
    from: &[u8],
    to: Option<&[u8]>,
) -> io::Result<MetadataRepairReply> {
    let end = to.map_or_else(|| key_after_prefix(prefix), |to| [prefix, to].concat());
    let mut cursor = uncached_iterator(db.database(), family, &end)?;
    cursor.seek([prefix, from].concat());
    let mut records = Vec::new();
    let mut len = 0;
    while let Some((key, value)) = cursor.item().filter(|_| len < MAX_PAGE_BYTES) {
        len += key.len() + value.len();
        records.push((ByteBuf::from(key.get(prefix.len()..).unwrap_or_default()), ByteBuf::from(value)));
        cursor.next();
    }
    let status = cursor.status();
    if let Err(error) = &status {
        db.record_if_damage(DatabaseErrorKind::from_status(error), error.as_ref());
    }
    Ok(MetadataRepairReply::Records { records, is_complete: status.is_ok() && !cursor.valid() })
}

/// The least key after all keys that start with `prefix`.
fn key_after_prefix(prefix: &[u8]) -> Vec<u8> {
    let Some(last) = prefix.iter().rposition(|byte| *byte < 0xff) else { return END_KEY.to_vec() };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end
}
