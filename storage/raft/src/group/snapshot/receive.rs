//! The receiving side of a snapshot transfer: spools the frames, and then installs them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::runtime;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;

use crate::consensus::{LogId, Snapshot, SnapshotMeta, Vote};
use crate::group::message::{RaftMessageBody, RaftReply};
use crate::group::replica::Replica;
use crate::retention::SNAPSHOT_STALL_TIMEOUT;
use crate::state_machine::SnapshotData;
use crate::transfer::{SnapshotSpool, SnapshotTotals};

/// How long a snapshot's sender waits for the installation before it is told to poll again.
pub(crate) const INSTALL_RESPONSE_TIMEOUT: Duration =
    if cfg!(test) { Duration::from_millis(20) } else { Duration::from_secs(20) };

/// The outcome of an installation, however long that takes.
type SnapshotInstallation = Shared<BoxFuture<'static, Result<Vote, String>>>;

/// A replica's incoming snapshot.
#[derive(Default)]
pub(crate) struct SnapshotReceiver {
    /// The blocking call that writes a frame owns the lock, so a cancelled request loses nothing.
    spool: Arc<tokio::sync::Mutex<Option<SnapshotSpool>>>,
    /// The last transfer that has arrived completely.
    installation: Mutex<Option<(u64, SnapshotInstallation)>>,
    /// Whether a transfer has run out of space, so that the estimates of its size cannot be trusted.
    pub(crate) has_overflowed: AtomicBool,
}

impl SnapshotReceiver {
    /// Removes the spool of a transfer that its sender has abandoned.
    pub(crate) fn remove_abandoned(&self) {
        if let Ok(mut spool) = self.spool.try_lock()
            && let Some(abandoned) = spool.take_if(|incoming| incoming.idle_for() > SNAPSHOT_STALL_TIMEOUT)
        {
            drop(runtime::spawn_blocking(move || drop(abandoned)));
        }
    }

    /// Removes the spool of an unfinished transfer. Returns false, and does nothing, during an installation.
    pub(crate) async fn discard_spool_unless_installing(&self) -> bool {
        let mut spool = self.spool.clone().lock_owned().await;
        !self.is_installing() && runtime::spawn_blocking(move || drop(spool.take())).await.is_ok()
    }

    fn is_installing(&self) -> bool {
        self.installation
            .lock()
            .as_ref()
            .is_some_and(|(_, install_result)| install_result.clone().now_or_never().is_none())
    }
}

/// The place of a frame in its snapshot.
#[derive(Clone, Copy)]
enum FramePosition {
    Number(u64),
    Offset(u64),
}

impl Replica {
    /// Handles a message of a snapshot transfer. After an error, the sender has to start over.
    pub(crate) async fn receive_snapshot(&self, body: RaftMessageBody) -> io::Result<RaftReply> {
        match body {
            RaftMessageBody::SnapshotFrame { transfer, number, frame } => {
                self.receive_frame(transfer, FramePosition::Number(number), frame.into_vec().into()).await
            }
            RaftMessageBody::SnapshotFrameAt { transfer, offset, frame } => {
                self.receive_frame(transfer, FramePosition::Offset(offset), frame).await
            }
            RaftMessageBody::SnapshotProgress { transfer } => {
                let spool = self.snapshot_receiver.spool.lock().await;
                let progress = spool.as_ref().and_then(|incoming| incoming.progress(transfer));
                progress.cloned().map(RaftReply::SnapshotProgress).ok_or_else(frames_missing_error)
            }
            RaftMessageBody::SnapshotEnd { transfer, frames, digest, vote, last, membership } => {
                self.db.snapshot_reservations.renew_and_deduct_arrived(self.group, u64::MAX);
                let meta = SnapshotMeta { last_log_id: last.map(LogId::from), last_membership: membership.try_into()? };
                let install_result =
                    self.start_install(transfer, SnapshotTotals { frames, digest }, vote.into(), meta).await?;
                match tokio::time::timeout(INSTALL_RESPONSE_TIMEOUT, install_result).await {
                    Ok(vote) => Ok(RaftReply::SnapshotEnd((&vote.map_err(io::Error::other)?).into())),
                    Err(_) => Ok(RaftReply::Installing),
                }
            }
            _ => Ok(RaftReply::Refused("not a Raft message".to_owned())),
        }
    }

    /// Spools one frame. The first frame of a new transfer discards any unfinished one.
    async fn receive_frame(&self, transfer: u64, position: FramePosition, frame: Bytes) -> io::Result<RaftReply> {
        let mut spool = self.snapshot_receiver.spool.clone().lock_owned().await;
        if self.snapshot_receiver.is_installing() {
            return Err(io::Error::other("a snapshot is still being installed"));
        }
        let current = spool.as_ref().filter(|incoming| incoming.progress(transfer).is_some());
        let offset = match (position, current) {
            (FramePosition::Number(0) | FramePosition::Offset(0), _) => 0,
            (FramePosition::Offset(offset), Some(_)) => offset,
            (FramePosition::Number(number), Some(current)) if current.has_frame_count(transfer, number) => {
                current.first_missing()
            }
            _ => return Err(frames_missing_error()),
        };
        let space = self.check_space_for_snapshot();
        self.snapshot_receiver.has_overflowed.fetch_or(space.is_err(), Ordering::Relaxed);
        self.db.snapshot_reservations.renew_and_deduct_arrived(self.group, frame.len() as u64);
        let path = self.db.incoming_dir().join(format!("{}-{}-{transfer:x}", self.group, self.id));
        let write = move || -> io::Result<RaftReply> {
            // Any error removes the spool, which may be what has filled the disk.
            let current = spool.take().filter(|incoming| incoming.progress(transfer).is_some());
            space?;
            let mut incoming = current.map_or_else(|| SnapshotSpool::create(path, transfer), Ok)?;
            incoming.write_frame(offset, &frame)?;
            *spool = Some(incoming);
            Ok(RaftReply::SnapshotFrame)
        };
        runtime::spawn_blocking(write).await.map_err(io::Error::other)?
    }

    /// Starts installing the received snapshot, unless that has already begun.
    async fn start_install(
        &self,
        transfer: u64,
        totals: SnapshotTotals,
        vote: Vote,
        meta: SnapshotMeta,
    ) -> io::Result<SnapshotInstallation> {
        let mut spool = self.snapshot_receiver.spool.lock().await;
        let mut installation = self.snapshot_receiver.installation.lock();
        if let Some((_, install_result)) = installation.as_ref().filter(|(current, _)| *current == transfer) {
            return Ok(install_result.clone());
        }
        let incoming = spool
            .take_if(|incoming| incoming.has_frame_count(transfer, totals.frames))
            .ok_or_else(frames_missing_error)?;
        let raft = self.raft.clone();
        let task = runtime::spawn(async move {
            let received = runtime::spawn_blocking(move || incoming.verify_digest_into_reader(totals.digest)).await;
            let received = received.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
            let snapshot: Snapshot<SnapshotData> = Snapshot { meta, snapshot: Box::new(received) };
            let response = raft.install_full_snapshot(vote, snapshot).await;
            response.map(|response| response.vote).map_err(|error| error.to_string())
        });
        let install_result = async move { task.await.unwrap_or_else(|error| Err(error.to_string())) }.boxed().shared();
        *installation = Some((transfer, install_result.clone()));
        Ok(install_result)
    }
}

fn frames_missing_error() -> io::Error {
    io::Error::other("snapshot frames are missing")
}
