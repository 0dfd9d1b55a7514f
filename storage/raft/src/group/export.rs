//! A replica's part in a backup: pausing as the leader, opening the paused state, and serving its frames.
//! `cairn_storage_api::client::backup` explains why these steps capture one moment.
//!
//! An export stays open for as long as its backup holds the group, so the limit on holds bounds the exports too.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::meta::backup::{ExportRequest, ExportResponse, ExportStep, PausePosition};
use cairn_storage_api::meta::{Query, QueryResponse};
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::runtime;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{DiskId, ReplicaId, now_ms};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;

use super::read::confirm_read_index;
use super::replica::Replica;
use crate::proposer::GroupRequestError;
use crate::store::SnapshotFrames;

/// The longest pause that an export may request.
const MAX_EXPORT_PAUSE: Duration = Duration::from_secs(3);
/// How long a request waits for a frame before the caller must retry. Below the timeouts of remote calls.
const FRAME_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a replica with an open export checks whether the backup has ended.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long past its end, by this node's clock, a hold still keeps its export open. Exceeds the allowed clock skew.
const HOLD_SLACK_MS: u64 = 6 * 60 * 1000;

/// A replica's open exports.
#[derive(Default)]
pub(super) struct BackupExports(Mutex<OpenExports>);

#[derive(Default)]
struct OpenExports {
    by_backup: BTreeMap<u64, BackupExport>,
    /// Set when the replica stops, because an export keeps the database open.
    is_closed: bool,
}

struct BackupExport {
    attempt: u32,
    frames: Arc<Mutex<Box<dyn SnapshotFrames>>>,
    /// The number of the last requested frame, and its read.
    current: Option<(u64, FrameRead)>,
}

type FrameRead = Shared<BoxFuture<'static, ExportResponse>>;

impl BackupExports {
    /// Drops all exports, and accepts no more.
    pub(super) fn close(&self) {
        *self.0.lock() = OpenExports { is_closed: true, ..OpenExports::default() };
    }

    fn attempt_of_open_export(&self, id: u64) -> Option<u32> {
        self.0.lock().by_backup.get(&id).map(|export| export.attempt)
    }

    /// Adds an export in place of that of an earlier attempt. Returns whether this attempt's export is now open.
    fn insert_if_newer_attempt(&self, id: u64, attempt: u32, frames: Box<dyn SnapshotFrames>) -> bool {
        let mut open = self.0.lock();
        if !open.is_closed && open.by_backup.get(&id).is_none_or(|export| export.attempt < attempt) {
            open.by_backup.insert(id, BackupExport { attempt, frames: Arc::new(Mutex::new(frames)), current: None });
        }
        open.by_backup.get(&id).is_some_and(|export| export.attempt == attempt)
    }

    /// Returns the read of frame `number`, after starting it if that is the next frame.
    fn get_or_start_frame_read(&self, id: u64, attempt: u32, number: u64) -> Result<FrameRead, &'static str> {
        let mut open = self.0.lock();
        let export = open.by_backup.get_mut(&id).filter(|export| export.attempt == attempt);
        let export = export.ok_or("its export is no longer open")?;
        let is_next = match &export.current {
            Some((current, read)) if *current == number => return Ok(read.clone()),
            Some((current, read)) => *current + 1 == number && matches!(read.peek(), Some(ExportResponse::Frame(_))),
            None => number == 0,
        };
        if !is_next {
            return Err("its frames must be requested in order");
        }
        let frames = export.frames.clone();
        let read = runtime::spawn_blocking(move || frames.lock().next_frame()).map(|read| match read {
            Ok(Ok(Some(frame))) => ExportResponse::Frame(Bytes::from(frame)),
            Ok(Ok(None)) => ExportResponse::End,
            Ok(Err(error)) => ExportResponse::Failed(error.to_string()),
            Err(error) => ExportResponse::Failed(error.to_string()),
        });
        Ok(export.current.insert((number, read.boxed().shared())).1.clone())
    }
}

/// Returns the replica that must serve `query`, if it requests a frame. The leader serves all other queries.
pub(super) fn frame_source(query: &Query) -> Option<(ReplicaId, DiskId)> {
    let Query::Export(request) = query else { return None };
    let ExportStep::Frame { replica, disk, .. } = request.step else { return None };
    Some((replica, disk))
}

/// Serves the steps of an export that go to the leader.
pub(super) async fn serve_export_step(
    leader: &Arc<Replica>,
    replicas: &[Arc<Replica>],
    ExportRequest { id, attempt, step }: ExportRequest,
) -> Result<ExportResponse, GroupRequestError> {
    let holder = id.wrapping_add(attempt.into());
    let response = match step {
        ExportStep::Pause { pause_ms } => {
            return pause_for_export(
                leader,
                replicas,
                holder,
                MAX_EXPORT_PAUSE.min(Duration::from_millis(pause_ms.into())),
            )
            .await;
        }
        ExportStep::Open(paused) => open_export(leader, replicas, id, attempt, paused).await,
        ExportStep::Resume => Ok(ExportResponse::Done),
        ExportStep::Frame { .. } => {
            return Err(GroupRequestError::Refused("only its source serves a frame".to_owned()));
        }
    };
    leader.apply_gate.resume_after_export(holder);
    response
}

async fn pause_for_export(
    leader: &Replica,
    replicas: &[Arc<Replica>],
    holder: u64,
    timeout: Duration,
) -> Result<ExportResponse, GroupRequestError> {
    let term = leader.term_if_leader().ok_or(GroupRequestError::NotLeader(None))?;
    let barrier = confirm_read_index(leader, replicas).await?;
    let Some(index) = leader.apply_gate.pause_for_export(holder, barrier, timeout) else {
        return Ok(ExportResponse::Interrupted);
    };
    leader.wait_until_applied(index).await?;
    Ok(ExportResponse::Paused(PausePosition { replica: leader.id, disk: leader.db.disk(), term, index }))
}

async fn open_export(
    leader: &Arc<Replica>,
    replicas: &[Arc<Replica>],
    id: u64,
    attempt: u32,
    paused: PausePosition,
) -> Result<ExportResponse, GroupRequestError> {
    if leader.id != paused.replica {
        return Ok(ExportResponse::Interrupted);
    }
    if leader.exports.attempt_of_open_export(id) == Some(attempt) {
        return Ok(ExportResponse::Done);
    }
    confirm_read_index(leader, replicas).await?;
    if !leader.prune_exports_and_list_holds().await?.contains(&id) {
        return Ok(ExportResponse::Failed("the backup does not hold it".to_owned()));
    }
    let store = leader.store.clone();
    let frames = match runtime::spawn_blocking(move || store.export()).await {
        Ok(Ok(frames)) => frames,
        Ok(Err(error)) => return Ok(ExportResponse::Failed(error.to_string())),
        Err(_) => return Err(GroupRequestError::Unavailable),
    };
    // Checked last, so that it covers the view and the confirmation above. A pause that has expired does no harm as
    // long as no entry has passed it.
    let is_intact =
        leader.term_if_leader() == Some(paused.term) && !leader.apply_gate.has_allowed_entry_after(paused.index);
    if !is_intact || !leader.exports.insert_if_newer_attempt(id, attempt, frames) {
        return Ok(ExportResponse::Interrupted);
    }
    tasks::BACKUP_HOLD.spawn(Arc::downgrade(leader), move |leader| drop_export_when_hold_ends(leader, id, attempt));
    Ok(ExportResponse::Done)
}

/// Drops an export once its backup has ended or was abandoned.
async fn drop_export_when_hold_ends(replica: Weak<Replica>, id: u64, attempt: u32) {
    loop {
        tokio::time::sleep(HOLD_CHECK_INTERVAL).await;
        let replica = replica.upgrade().filter(|replica| replica.exports.attempt_of_open_export(id) == Some(attempt));
        let Some(replica) = replica else { return };
        if replica.prune_exports_and_list_holds().await.is_err() {
            replica.exports.0.lock().by_backup.remove(&id);
        }
    }
}

impl Replica {
    /// Drops the exports of backups that no longer hold the group. Returns the ids of those that do.
    async fn prune_exports_and_list_holds(&self) -> Result<Vec<u64>, GroupRequestError> {
        // An export that opens during the query may have a newer hold.
        let open_before: Vec<u64> = self.exports.0.lock().by_backup.keys().copied().collect();
        let QueryResponse::Backup(status) = self.query(Query::Backup).await? else {
            return Err(GroupRequestError::Refused("the state machine does not support backups".to_owned()));
        };
        // A replica that is cut off from its group never learns that a hold has ended, so the clock counts too.
        let active = status.holds.iter().filter(|hold| hold.until_ms.saturating_add(HOLD_SLACK_MS) > now_ms());
        let held_ids: Vec<u64> = active.map(|hold| hold.id).collect();
        self.exports.0.lock().by_backup.retain(|id, _| held_ids.contains(id) || !open_before.contains(id));
        Ok(held_ids)
    }

    /// Serves a query for which [`frame_source`] names this replica.
    pub(super) async fn serve_export_frame(&self, query: &Query) -> QueryResponse {
        let Query::Export(request) = query else { return QueryResponse::Invalid };
        let ExportStep::Frame { number, .. } = request.step else { return QueryResponse::Invalid };
        let response = match self.exports.get_or_start_frame_read(request.id, request.attempt, number) {
            Ok(read) => tokio::time::timeout(FRAME_POLL_TIMEOUT, read).await.unwrap_or(ExportResponse::Pending),
            Err(cause) => ExportResponse::Failed(cause.to_owned()),
        };
        // An export reads records that no client may read for days. Start their repair, and let the next backup use
        // another replica.
        if let ExportResponse::Failed(cause) = &response
            && self.db.record_if_damage(DatabaseErrorKind::from_wrapped_status(cause), cause)
        {
            self.transfer_leadership_if_leader(|_| true).await;
        }
        QueryResponse::Export(response)
    }
}

#[cfg(test)]
#[path = "export_test.rs"]
mod tests;
