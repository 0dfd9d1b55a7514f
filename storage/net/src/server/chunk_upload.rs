//! Receives the body of a chunk.
//!
//! The whole chunk is reserved first, so that under overload some chunks complete instead of all arriving by halves. A
//! slow sender gives that reservation up when others wait, and is then charged block by block in a separate pool.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use axum::body::{Body, Bytes};
use cairn_storage_api::client::chunk_page_offset;
use cairn_storage_base::buffer::{BUFFER_LEN, ChunkAssembler};
use cairn_storage_base::direct::ALIGNMENT;
use cairn_storage_base::incremental_budget::IncrementalReservation;
use cairn_storage_base::runtime;
use cairn_storage_base::shard::PieceVerifier;
use cairn_storage_base::types::{ChunkId, DiskId};
use http_body_util::BodyExt;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::chunk_memory::{PeerChunkBudget, PeerChunkReservation, SenderAddress, grow_slow_claim};
use super::reply::RpcRejection;

/// Timeout for receiving the whole body of a chunk.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for each piece of the body, so that a stalled upload releases its memory.
const FRAME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a chunk in a disk's queue stays charged, so that disks that hang for good do not keep the node's memory.
pub(super) const MAX_CHARGE_TIME: Duration = Duration::from_secs(30);
/// The length of a disk's queue bounds the memory of chunks shorter than this many bytes.
const MIN_ATTACHED_LEN: usize = 128 << 10;

/// The memory that an uploaded chunk occupies, held until dropped.
pub(super) enum UploadReservation {
    Reserved(PeerChunkReservation),
    Slow(IncrementalReservation<SenderAddress>),
}

impl UploadReservation {
    /// Keeps the memory of a long chunk charged until `data` is dropped, because a disk's queue holds the bytes even if
    /// the request is cancelled. Returns the memory of a short chunk, for the request to hold.
    pub(super) fn attach_if_long_chunk(self, data: &mut [Bytes]) -> Option<Self> {
        let is_long = data.iter().map(Bytes::len).sum::<usize>() >= MIN_ATTACHED_LEN;
        let Some(first) = data.first_mut().filter(|_| is_long) else { return Some(self) };
        let (alive, dropped) = oneshot::channel();
        *first = Bytes::from_owner(DropNotifyingBytes { bytes: std::mem::take(first), _alive: alive });
        runtime::spawn(async move {
            let _ = timeout(MAX_CHARGE_TIME, dropped).await;
            drop(self);
        });
        None
    }
}

/// A piece of a chunk that closes a channel when it is dropped.
struct DropNotifyingBytes {
    bytes: Bytes,
    _alive: oneshot::Sender<()>,
}

impl AsRef<[u8]> for DropNotifyingBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads the body, and returns it if it is `len` bytes long and has the hash of `chunk`.
pub(super) async fn receive_and_verify_chunk(
    budget: &PeerChunkBudget,
    sender: SenderAddress,
    disk: DiskId,
    chunk: ChunkId,
    body: Body,
    len: usize,
) -> Result<(Vec<Bytes>, UploadReservation), RpcRejection> {
    let reservation = budget.reserve(disk, ChunkAssembler::max_memory_for(len)).await.ok_or_else(RpcRejection::busy)?;
    let collected = timeout(BODY_TIMEOUT, collect_and_verify_body(budget, sender, reservation, chunk, body, len)).await;
    collected.map_err(|_| RpcRejection::timed_out("timed out receiving the chunk"))?
}

async fn collect_and_verify_body(
    budget: &PeerChunkBudget,
    sender: SenderAddress,
    reservation: PeerChunkReservation,
    chunk: ChunkId,
    mut body: Body,
    len: usize,
) -> Result<(Vec<Bytes>, UploadReservation), RpcRejection> {
    let mut buffers = ChunkAssembler::new(len, chunk_page_offset(len));
    let mut check = PieceVerifier::new(&chunk, len);
    let received = AtomicUsize::new(0);
    let mut charge = UploadReservation::Reserved(reservation);
    let mut delays_others = pin!(budget.wait_until_slow_and_contended(|| received.load(Relaxed)));
    loop {
        let bytes = match &mut charge {
            UploadReservation::Slow(_) => next_data_frame(&mut body).await,
            UploadReservation::Reserved(reservation) => tokio::select! {
                biased;
                bytes = next_data_frame(&mut body) => bytes,
                () = &mut delays_others => {
                    let used = occupied_bytes(len, received.load(Relaxed));
                    reservation.shrink_to(used);
                    let claim = budget.claim_for_slow_sender(sender, used, ChunkAssembler::max_memory_for(len)).await;
                    charge = UploadReservation::Slow(claim.ok_or_else(RpcRejection::busy)?);
                    continue;
                }
            },
        };
        let Some(bytes) = bytes? else { break };
        let total = received.fetch_add(bytes.len(), Relaxed) + bytes.len();
        if total > len {
            return Err(RpcRejection::malformed("the chunk is longer than its Content-Length"));
        }
        if let UploadReservation::Slow(claim) = &mut charge {
            grow_slow_claim(claim, occupied_bytes(len, total)).await;
        }
        check.update(&bytes);
        buffers.push(bytes);
    }
    if !check.is_intact() {
        return Err(RpcRejection::malformed("the body does not match the chunk's hash"));
    }
    Ok((buffers.finish(), charge))
}

async fn next_data_frame(body: &mut Body) -> Result<Option<Bytes>, RpcRejection> {
    let frame = timeout(FRAME_TIMEOUT, body.frame()).await;
    let Some(frame) = frame.map_err(|_| RpcRejection::malformed("the chunk transfer stalled"))? else {
        return Ok(None);
    };
    let bytes = frame.ok().and_then(|frame| frame.into_data().ok());
    bytes.map(Some).ok_or_else(|| RpcRejection::malformed("the chunk was truncated"))
}

/// Returns the most memory that the first `received` bytes of a chunk of `len` bytes occupy in a [`ChunkAssembler`].
fn occupied_bytes(len: usize, received: usize) -> usize {
    if len < BUFFER_LEN || received == 0 { received } else { (ALIGNMENT + received).next_multiple_of(BUFFER_LEN) }
}
