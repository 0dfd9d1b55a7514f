//! Receives the body of a chunk.
//!
//! The whole chunk is reserved first, so that under overload some chunks complete instead of all arriving by halves. A
//! slow sender gives that reservation up when others wait, and is then charged block by block in a separate pool.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use axum::body::{Body, Bytes};
use cairn_storage_api::client::place_in_page;
use cairn_storage_base::buffer::{BUFFER, Gathered};
use cairn_storage_base::claims::Claim;
use cairn_storage_base::direct::ALIGNMENT;
use cairn_storage_base::shard::PieceCheck;
use cairn_storage_base::types::{ChunkId, DiskId};
use http_body_util::BodyExt;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::chunk_memory::{ChunkMemory, Reservation, Sender, grow_slow_claim};
use super::reply::Refusal;

/// Timeout for receiving the whole body of a chunk.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for each piece of the body, so that a stalled upload releases its memory.
const PIECE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a chunk in a disk's queue stays charged, so that disks that hang for good do not keep the node's memory.
pub(super) const MAX_CHARGE_TIME: Duration = Duration::from_secs(30);
/// The length of a disk's queue bounds the memory of chunks shorter than this many bytes.
const MIN_ATTACHED_LEN: usize = 128 << 10;

/// The memory that an uploaded chunk occupies, held until dropped.
pub(super) enum UploadMemory {
    Reserved(Reservation),
    Slow(Claim<Sender>),
}

impl UploadMemory {
    /// Keeps the memory of a long chunk charged until `data` is dropped, because a disk's queue holds the bytes even if
    /// the request is cancelled. Returns the memory of a short chunk, for the request to hold.
    pub(super) fn attach_to(self, data: &mut [Bytes]) -> Option<Self> {
        let is_long = data.iter().map(Bytes::len).sum::<usize>() >= MIN_ATTACHED_LEN;
        let Some(first) = data.first_mut().filter(|_| is_long) else { return Some(self) };
        let (alive, dropped) = oneshot::channel();
        *first = Bytes::from_owner(WatchedPiece { bytes: std::mem::take(first), _alive: alive });
        tokio::spawn(async move {
            let _ = timeout(MAX_CHARGE_TIME, dropped).await;
            drop(self);
        });
        None
    }
}

/// A piece of a chunk that closes a channel when it is dropped.
struct WatchedPiece {
    bytes: Bytes,
    _alive: oneshot::Sender<()>,
}

impl AsRef<[u8]> for WatchedPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads the body, and returns it if it is `len` bytes long and has the hash of `chunk`.
pub(super) async fn receive(
    memory: &ChunkMemory,
    sender: Sender,
    (disk, chunk): (DiskId, ChunkId),
    body: Body,
    len: usize,
) -> Result<(Vec<Bytes>, UploadMemory), Refusal> {
    let reservation = memory.reserve(disk, Gathered::memory(len)).await.ok_or_else(Refusal::busy)?;
    let collected = timeout(BODY_TIMEOUT, collect(memory, sender, reservation, chunk, body, len)).await;
    collected.map_err(|_| Refusal::late("timed out receiving the chunk"))?
}

async fn collect(
    memory: &ChunkMemory,
    sender: Sender,
    reservation: Reservation,
    chunk: ChunkId,
    mut body: Body,
    len: usize,
) -> Result<(Vec<Bytes>, UploadMemory), Refusal> {
    let mut gathered = Gathered::new(len, place_in_page(len));
    let (mut check, received) = (PieceCheck::new(&chunk, len), AtomicUsize::new(0));
    let mut held = UploadMemory::Reserved(reservation);
    let mut delays_others = pin!(memory.until_delaying_others(|| received.load(Relaxed)));
    loop {
        let piece = match &mut held {
            UploadMemory::Slow(_) => next_piece(&mut body).await,
            UploadMemory::Reserved(reservation) => tokio::select! {
                biased;
                piece = next_piece(&mut body) => piece,
                () = &mut delays_others => {
                    let used = occupied(len, received.load(Relaxed));
                    reservation.shrink_to(used);
                    let claim = memory.claim_for_slow_sender(sender, used, Gathered::memory(len)).await;
                    held = UploadMemory::Slow(claim.ok_or_else(Refusal::busy)?);
                    continue;
                }
            },
        };
        let Some(piece) = piece? else { break };
        let total = received.fetch_add(piece.len(), Relaxed) + piece.len();
        if total > len {
            return Err(Refusal::malformed("the chunk is longer than its Content-Length"));
        }
        if let UploadMemory::Slow(claim) = &mut held {
            grow_slow_claim(claim, occupied(len, total)).await;
        }
        check.update(&piece);
        gathered.push(piece);
    }
    if !check.passes() {
        return Err(Refusal::malformed("the body does not match the chunk's hash"));
    }
    Ok((gathered.finish(), held))
}

async fn next_piece(body: &mut Body) -> Result<Option<Bytes>, Refusal> {
    let frame = timeout(PIECE_TIMEOUT, body.frame()).await;
    let Some(frame) = frame.map_err(|_| Refusal::malformed("the chunk transfer stalled"))? else { return Ok(None) };
    let piece = frame.ok().and_then(|frame| frame.into_data().ok());
    piece.map(Some).ok_or_else(|| Refusal::malformed("the chunk was truncated"))
}

/// Returns the most memory that the first `received` bytes of a chunk of `len` bytes occupy in a [`Gathered`].
fn occupied(len: usize, received: usize) -> usize {
    if len < BUFFER || received == 0 { received } else { (ALIGNMENT + received).next_multiple_of(BUFFER) }
}
