//! The puts of one chunk's copies or shards that are in flight, and their outcomes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_base::request_context::{Timer, note_failure};
use cairn_storage_base::types::{ChunkId, DiskId};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::naming::Piece;

/// Maximum attempts to write one chunk to a busy disk.
const BUSY_ATTEMPTS: u32 = 4;
/// The delay before the first retry of a write on a busy disk.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// How often a write that waits for slow disks checks whether they are still up, and whether to stop waiting.
pub(super) const POLL: Duration = Duration::from_millis(200);

pub(super) struct Puts {
    client: Client,
    calls: FuturesUnordered<BoxFuture<'static, (Piece, Result<(), DiskError>)>>,
    /// The disks to which `calls` has a write in flight.
    pub(super) pending: Vec<DiskId>,
    /// The pieces that disks have fsynced.
    pub(super) stored: Arc<Mutex<Vec<Piece>>>,
    /// The disk error that best explains why too few disks accepted the chunk.
    worst: Option<DiskError>,
    /// Whether a disk rejected a piece only because it was busy.
    pub(super) was_busy: bool,
    /// The disks that rejected a piece for lack of space.
    pub(super) full: Vec<DiskId>,
}

impl Puts {
    pub(super) fn new(client: Client) -> Self {
        let (calls, stored) = (FuturesUnordered::new(), Arc::default());
        Self { client, calls, pending: Vec::new(), stored, worst: None, was_busy: false, full: Vec::new() }
    }

    /// Returns the disks that have fsynced their piece.
    pub(super) fn acknowledged(&self) -> Vec<DiskId> {
        self.stored.lock().iter().map(|(disk, _)| *disk).collect()
    }

    /// Returns the disks that have fsynced their piece, and the pending ones that `counts` selects.
    pub(super) fn expected(&self, counts: impl Fn(DiskId) -> bool) -> Vec<DiskId> {
        let mut disks = self.acknowledged();
        disks.extend(self.pending.iter().filter(|disk| counts(**disk)));
        disks
    }

    /// Starts writing a piece to a disk, with the timeout `limit` for each attempt.
    pub(super) fn start(&mut self, disk: DiskId, id: ChunkId, data: Vec<Bytes>, limit: Duration) {
        let Some(service) = self.client.disk(disk) else { return };
        self.pending.push(disk);
        self.calls.push(Box::pin(async move {
            let _timer = Timer::disk(disk);
            let mut attempt = 1;
            loop {
                match timeout(limit, service.put(id, data.clone())).await {
                    Ok(Err(DiskError::Busy)) if attempt < BUSY_ATTEMPTS => sleep(BUSY_PAUSE * attempt).await,
                    Ok(response) => return ((disk, id), response),
                    Err(_) => return ((disk, id), Err(DiskError::Unavailable("request timed out".into()))),
                }
                attempt += 1;
            }
        }));
    }

    /// Waits for one write to finish, and records its outcome. Returns false if none is in flight. Cancel-safe.
    pub(super) async fn next_response(&mut self) -> bool {
        let Some((piece, result)) = self.calls.next().await else { return false };
        self.pending.retain(|pending| *pending != piece.0);
        match result {
            Ok(()) => self.stored.lock().push(piece),
            Err(error) => self.note(piece, error),
        }
        true
    }

    fn note(&mut self, (disk, id): Piece, error: DiskError) {
        metrics::counter!("cairn_chunk_write_failures_total").increment(1);
        // Status reports a full disk, and each write that waits for space would repeat this line.
        if !matches!(error, DiskError::Full) {
            tracing::warn!(%disk, chunk = %id, %error, "failed to write a chunk to a disk");
        }
        note_failure(format_args!("disk {disk}: {error}"));
        self.was_busy |= matches!(error, DiskError::Busy);
        self.full.extend(matches!(error, DiskError::Full).then_some(disk));
        let weight = |error: &DiskError| match error {
            DiskError::Full => 3,
            DiskError::Busy => 2,
            _ => 1,
        };
        if self.worst.as_ref().is_none_or(|worst| weight(&error) > weight(worst)) {
            self.worst = Some(error);
        }
    }

    pub(super) fn failure(&self) -> S3Error {
        match self.worst {
            Some(DiskError::Full) => Code::StorageFull.into(),
            Some(DiskError::Busy) => Code::SlowDown.into(),
            _ => Code::ServiceUnavailable.into(),
        }
    }
}
