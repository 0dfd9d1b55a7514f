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

use super::message::{Body, Reply};
use super::replica::Replica;
use super::replicas::{Inner, Replicas};
use crate::consensus::codec::{self, ReplicaRecord};
use crate::disk_db::damage::scan::{END, iterator, key_after};
use crate::disk_db::damage::{Patch, Record};
use crate::disk_db::{DiskDb, STATE, keys};
use crate::hole::Hole;

/// How long a replica may take to apply the log up to the entry at which the repair reads the state, including an
/// election. Shorter than `PAUSE_TIMEOUT`, after which a peer resumes by itself.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// A reply to a repair's read request is full after this many bytes of database records.
const PAGE_LEN: usize = 1 << 20;
/// The maximum bytes of database records, fetched from peers, that one repair holds in memory.
const MAX_PATCH_LEN: usize = 256 << 20;

type Peer = (ReplicaId, DiskId);

/// A damaged replica's request to a peer. Sent to other processes only at cluster level 2 or higher.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum RepairRequest {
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
pub(crate) enum RepairReply {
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
/// call [`PreparedRepair::fetch`].
pub struct PreparedRepair {
    inner: Arc<Inner>,
    db: Arc<DiskDb>,
    holder: u64,
    holes: Vec<Hole>,
    /// Each replica on the disk, with its paused peers.
    replicas: Vec<(Arc<Replica>, Vec<Peer>)>,
    /// Keeps the process's other disks from stopping for a repair until they can see that this disk has stopped.
    _turn: OwnedMutexGuard<()>,
}

impl Replicas {
    /// Prepares a repair by pausing the other replicas of every Raft group that has state in `holes`. `may_ask` selects
    /// the disks that may be contacted.
    ///
    /// # Errors
    /// Returns the reason if stopping the disk now would repair nothing. No replica stays paused in that case.
    pub async fn prepare_repair(
        &self,
        db: &Arc<DiskDb>,
        holes: Vec<Hole>,
        may_ask: impl Fn(DiskId) -> bool,
    ) -> Result<PreparedRepair, String> {
        let turn = self
            .inner
            .repair_turn
            .clone()
            .try_lock_owned()
            .map_err(|_| "another disk is being repaired; will retry")?;
        let own = self.inner.all().into_iter().filter(|replica| replica.disk.disk() == db.disk());
        let replicas = own.map(|replica| (replica, Vec::new())).collect();
        let (inner, db, holder) = (self.inner.clone(), db.clone(), rand::random());
        let mut repair = PreparedRepair { inner, db, holder, holes, replicas, _turn: turn };
        match repair.pause_peers(may_ask).await {
            Ok(()) => Ok(repair),
            Err(obstacle) => {
                repair.resume_peers().await;
                Err(obstacle)
            }
        }
    }
}

impl PreparedRepair {
    async fn pause_peers(&mut self, may_ask: impl Fn(DiskId) -> bool) -> Result<(), String> {
        let mut repairable: BTreeSet<_> = self.holes.iter().map(|hole| hole.family).collect();
        let mut obstacle = String::new();
        for (replica, paused) in &mut self.replicas {
            let affected: Vec<_> = state_ranges(replica, &self.holes).map(|(hole, ..)| hole.family).collect();
            if affected.is_empty() {
                continue;
            }
            let membership = replica.membership();
            let peers: Vec<_> =
                membership.nodes().map(|(id, disk)| (*id, *disk)).filter(|peer| peer.0 != replica.id).collect();
            let pause = RepairRequest::Pause { holder: self.holder };
            let asked: Vec<_> = peers.iter().copied().filter(|peer| may_ask(peer.1)).collect();
            let replies =
                join_all(asked.iter().map(|peer| self.inner.request_from_peer(replica.group, *peer, pause.clone())))
                    .await;
            let (mut last, mut is_busy) = (0, false);
            for (peer, reply) in asked.into_iter().zip(replies) {
                is_busy |= matches!(reply, RepairReply::Busy);
                if let RepairReply::Paused(index) = reply {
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
            } else if !matches!(tokio::time::timeout(CATCH_UP_TIMEOUT, replica.applied(last)).await, Ok(Ok(()))) {
                return Err(format!("the replica of group {} has not caught up", replica.group));
            }
        }
        if repairable.is_empty() { Err(obstacle) } else { Ok(()) }
    }

    async fn resume_peers(&self) {
        let peers = self.replicas.iter().flat_map(|(replica, peers)| peers.iter().map(|peer| (replica.group, *peer)));
        let resume = RepairRequest::Resume { holder: self.holder };
        join_all(peers.map(|(group, peer)| self.inner.request_from_peer(group, peer, resume.clone()))).await;
    }

    /// Fetches the records of the unreadable key ranges from the paused peers, and resumes those peers. The disk's
    /// replicas must have stopped.
    pub async fn fetch(self) -> Patch {
        let sequence = self.db.database().latest_sequence_number();
        let mut families: BTreeSet<_> = self.holes.iter().map(|hole| hole.family).collect();
        let (mut records, mut obstacle, mut budget) = (Vec::new(), None, MAX_PATCH_LEN);
        for (replica, peers) in &self.replicas {
            let prefix = replica.store.key_prefix();
            for (hole, from, to) in state_ranges(replica, &self.holes) {
                if !families.contains(hole.family) {
                    continue;
                }
                match self.fetch_range(replica, peers, hole.family, (from, to), &mut budget).await {
                    Ok(found) => records.extend(
                        found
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
        for (replica, _) in self.replicas.iter().filter(|_| families.contains(STATE)) {
            match raft_records(self.inner.cluster, replica).await {
                Ok(found) => records.extend(found),
                Err(_) => has_raft_records = false,
            }
        }
        families.retain(|family| !DiskDb::is_raft_family(family) || (*family == STATE && has_raft_records));
        let groups = self.replicas.iter().map(|(replica, _)| replica.group).collect();
        Patch { sequence, holes: self.holes, groups, families, records, obstacle }
    }

    /// Reads a key range from the peers page by page, switching to another peer when one cannot continue.
    async fn fetch_range(
        &self,
        replica: &Replica,
        peers: &[Peer],
        family: &str,
        (mut from, to): (Vec<u8>, Option<Vec<u8>>),
        budget: &mut usize,
    ) -> Result<Vec<(ByteBuf, ByteBuf)>, &'static str> {
        let marker = replica.store.applied().ok().flatten().ok_or("the replica has applied no log entry yet")?;
        let mut all = Vec::new();
        'pages: loop {
            let request = RepairRequest::Read {
                holder: self.holder,
                marker: marker.clone().into(),
                family: family.to_owned(),
                from: from.clone().into(),
                to: to.clone().map(Into::into),
            };
            let mut cause = "no other replica could supply the records as of this replica's last applied log entry";
            for peer in peers {
                let reply = self.inner.request_from_peer(replica.group, *peer, request.clone()).await;
                let RepairReply::Records { records, is_complete } = reply else { continue };
                let len = records.iter().map(|(key, value)| key.len() + value.len() + 64).sum();
                *budget = budget.checked_sub(len).ok_or("the unreadable ranges are too large to repair in place")?;
                let has_advanced = records.last().inspect(|(key, _)| key_after(key, &mut from)).is_some();
                all.extend(records);
                if is_complete {
                    return Ok(all);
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
async fn raft_records(cluster: ClusterId, replica: &Replica) -> io::Result<Vec<Record>> {
    let (group, log) = (replica.group, &replica.log);
    let bounds = log.clone().get_log_state().await?;
    let mut records = vec![
        (keys::RECORD, codec::encode_replica(&ReplicaRecord { cluster, group, replica: replica.id, retired: false })?),
        (keys::COMMITTED, codec::encode_log_id(log.standing().committed.as_ref())?),
        (keys::PURGED, codec::encode_log_id(bounds.last_purged_log_id.as_ref())?),
        (keys::PROMISED, codec::encode_log_id(bounds.last_log_id.as_ref())?),
    ];
    if let Some(floor) = replica.disk.recovery_floor(group, replica.id)? {
        records.push((keys::RECOVERY_FLOOR, codec::encode_log_id(Some(&floor))?));
    }
    if let Some(vote) = log.vote() {
        records.push((keys::VOTE, codec::encode_vote(&vote)?));
    }
    Ok(records.into_iter().map(|(kind, value)| (STATE, keys::state(group, replica.id, kind).to_vec(), value)).collect())
}

/// Returns the parts of `holes` that hold a replica's state, as key ranges without the replica's key prefix.
fn state_ranges<'a>(
    replica: &Replica,
    holes: &'a [Hole],
) -> impl Iterator<Item = (&'a Hole, Vec<u8>, Option<Vec<u8>>)> + use<'a> {
    let prefix = replica.store.key_prefix();
    let in_state = holes.iter().filter(|hole| !DiskDb::is_raft_family(hole.family));
    in_state.filter_map(move |hole| hole.within(&prefix).map(|(from, to)| (hole, from, to)))
}

impl Inner {
    async fn request_from_peer(&self, group: GroupId, (peer, disk): Peer, request: RepairRequest) -> RepairReply {
        if let Some(local) = self.find(group, peer) {
            return local.serve_repair(request).await;
        }
        match self.send_request_within(group, peer, disk, Body::Repair(request), REQUEST_TIMEOUT).await {
            Ok(Reply::Repair(reply)) => reply,
            _ => RepairReply::Unavailable,
        }
    }
}

impl Replica {
    /// Handles a repair request from a replica whose metadata is damaged.
    pub(crate) async fn serve_repair(&self, request: RepairRequest) -> RepairReply {
        match request {
            RepairRequest::Pause { holder } => {
                let applied = self.next.borrow().saturating_sub(1);
                self.gate.pause_after(holder, applied).map_or(RepairReply::Busy, RepairReply::Paused)
            }
            RepairRequest::Resume { holder } => {
                self.gate.resume(Some(holder));
                RepairReply::Resumed
            }
            RepairRequest::Read { holder, marker, family, from, to } => {
                self.read_range(holder, marker, family, from, to).await.unwrap_or(RepairReply::Unavailable)
            }
        }
    }

    async fn read_range(
        &self,
        holder: u64,
        marker: ByteBuf,
        family: String,
        from: ByteBuf,
        to: Option<ByteBuf>,
    ) -> Option<RepairReply> {
        let index = codec::decode_marker(&marker).ok()?.0?.index();
        self.gate.pause_after(holder, index)?;
        // A leader that has just stopped may not have announced its last commit.
        let caught_up = async { tokio::join!(self.wake(), self.applied(index)).1 };
        if *self.next.borrow() <= index {
            tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await.ok()?.ok()?;
        }
        let (store, db) = (self.store.clone(), self.disk.clone());
        let permit = db.readers().clone().acquire_owned().await.ok()?;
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

fn read_page(db: &DiskDb, family: &str, prefix: &[u8], from: &[u8], to: Option<&[u8]>) -> io::Result<RepairReply> {
    let end = to.map_or_else(|| after_prefix(prefix), |to| [prefix, to].concat());
    let mut found = iterator(db.database(), family, &end)?;
    found.seek([prefix, from].concat());
    let (mut records, mut len) = (Vec::new(), 0);
    while let Some((key, value)) = found.item().filter(|_| len < PAGE_LEN) {
        len += key.len() + value.len();
        records.push((ByteBuf::from(key.get(prefix.len()..).unwrap_or_default()), ByteBuf::from(value)));
        found.next();
    }
    let status = found.status();
    if let Err(error) = &status {
        db.record_if_damage(DatabaseErrorKind::from_status(error), error.as_ref());
    }
    Ok(RepairReply::Records { records, is_complete: status.is_ok() && !found.valid() })
}

/// The least key after all keys that start with `prefix`.
fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let Some(last) = prefix.iter().rposition(|byte| *byte < 0xff) else { return END.to_vec() };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end
}
