//! The puts of one chunk's copies or shards that are in flight, and their outcomes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_base::request_context::{PhaseTimer, record_failure_cause};
use cairn_storage_base::types::{ChunkId, DiskId};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::locations::PieceOnDisk;

/// Maximum attempts to write one chunk to a busy disk.
const MAX_BUSY_ATTEMPTS: u32 = 4;
/// The delay before the first retry of a write on a busy disk.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(20);

/// How often a write that waits for slow disks checks whether they are still up, and whether to stop waiting.
pub(super) const SLOW_DISK_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct PiecePuts {
    client: Client,
    calls: FuturesUnordered<BoxFuture<'static, (PieceOnDisk, Result<(), DiskError>)>>,
    /// The disks to which `calls` has a write in flight.
    pub(super) pending_disks: Vec<DiskId>,
    /// The pieces that disks have fsynced.
    pub(super) stored_pieces: Arc<Mutex<Vec<PieceOnDisk>>>,
    /// The disk error that best explains why too few disks accepted the chunk.
    worst_error: Option<DiskError>,
    /// Whether a disk rejected a piece only because it was busy.
    pub(super) was_busy: bool,
    /// The disks that rejected a piece for lack of space.
    pub(super) full_disks: Vec<DiskId>,
}

impl PiecePuts {
    pub(super) fn new(client: Client) -> Self {
        let calls = FuturesUnordered::new();
        let stored_pieces = Arc::default();
        Self {
            client,
            calls,
            pending_disks: Vec::new(),
            stored_pieces,
            worst_error: None,
            was_busy: false,
            full_disks: Vec::new(),
        }
    }

    /// Returns the disks that have fsynced their piece.
    pub(super) fn acknowledged_disks(&self) -> Vec<DiskId> {
        self.stored_pieces.lock().iter().map(|(disk, _)| *disk).collect()
    }

    /// Returns the disks that have fsynced their piece, and the pending ones that `is_expected` selects.
    pub(super) fn acked_and_expected_disks(&self, is_expected: impl Fn(DiskId) -> bool) -> Vec<DiskId> {
        let mut disks = self.acknowledged_disks();
        disks.extend(self.pending_disks.iter().filter(|disk| is_expected(**disk)));
        disks
    }

    /// Starts writing a piece to a disk, with the timeout `put_timeout` for each attempt.
    pub(super) fn start_put(&mut self, disk: DiskId, id: ChunkId, data: Vec<Bytes>, put_timeout: Duration) {
        let Some(service) = self.client.disk_service(disk) else { return };
        self.pending_disks.push(disk);
        self.calls.push(Box::pin(async move {
            let _timer = PhaseTimer::start_disk_call(disk);
            let mut attempt = 1;
            loop {
                match timeout(put_timeout, service.put(id, data.clone())).await {
                    Ok(Err(DiskError::Busy)) if attempt < MAX_BUSY_ATTEMPTS => sleep(BUSY_RETRY_DELAY * attempt).await,
                    Ok(response) => return ((disk, id), response),
                    Err(_) => return ((disk, id), Err(DiskError::Unavailable("request timed out".into()))),
                }
                attempt += 1;
            }
        }));
    }

    /// Waits for one write to finish, and records its outcome. Returns false if none is in flight. Cancel-safe.
    pub(super) async fn await_and_record_next_put(&mut self) -> bool {
        let Some((piece, result)) = self.calls.next().await else { return false };
        self.pending_disks.retain(|pending| *pending != piece.0);
        match result {
            Ok(()) => self.stored_pieces.lock().push(piece),
            Err(error) => self.record_failure(piece, error),
        }
        true
    }

    fn record_failure(&mut self, (disk, id): PieceOnDisk, error: DiskError) {
        metrics::counter!("cairn_chunk_write_failures_total").increment(1);
        // Status reports a full disk, and each write that waits for space would repeat this line.
        if !matches!(error, DiskError::Full) {
            tracing::warn!(%disk, chunk = %id, %error, "failed to write a chunk to a disk");
        }
        record_failure_cause(format_args!("disk {disk}: {error}"));
        self.was_busy |= matches!(error, DiskError::Busy);
        self.full_disks.extend(matches!(error, DiskError::Full).then_some(disk));
        let severity = |error: &DiskError| match error {
            DiskError::Full => 3,
            DiskError::Busy => 2,
            _ => 1,
        };
        if self.worst_error.as_ref().is_none_or(|worst| severity(&error) > severity(worst)) {
            self.worst_error = Some(error);
        }
    }

    pub(super) fn to_s3_error(&self) -> S3Error {
        match self.worst_error {
            Some(DiskError::Full) => Code::StorageFull.into(),
            Some(DiskError::Busy) => Code::SlowDown.into(),
            _ => Code::ServiceUnavailable.into(),
        }
    }
}
