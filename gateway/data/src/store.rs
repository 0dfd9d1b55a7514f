//! The write path: splits a body into chunks, hashes and writes them while more arrives, and verifies it at the end.

use std::pin::pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::PartDigests;
use cairn_storage_base::queue::Size;
use cairn_storage_base::request_context::inherit;
use cairn_storage_base::types::{
    ChunkId, Compression, Dedup, GroupId, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, ManifestId, StorageRule, now_ms,
};
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::cipher::{SEGMENT, plaintext_len, sealed_len};
use super::hash::{Digests, Hashed, Hashes, Lane, Transform};
use super::intake::Source;
use super::pool::{BLOCK, Block, ChunkMemory, NoBlock, Reservation};
use super::write::{PendingPieces, Written};
use super::{Shared, Since, Stored};
use crate::boundaries::{Boundaries, WINDOW, can_afford_short_chunk};
use crate::compression::{FRAME, Packer};
use crate::intake::BodySpec;
use crate::protection::{Protection, Transfer};

/// A chunk may end at any length while the rest of its body still fits into chunks of this many bytes. For a body of
/// 5 GiB, that leaves over 6,000 chunks to spare.
const RESERVE_CHUNK_LEN: u64 = 512 << 10;

/// A client gets full blocks even when memory is short if it has sent [`RATE_SAMPLE`] bytes at this many per second.
const FAST_RATE: f64 = BLOCK as f64;
const RATE_SAMPLE: u64 = 256 << 10;

/// At most this many times more content-defined chunks are in flight than chunks of a fixed length.
const MAX_SHORT_CHUNK_FACTOR: usize = 8;

/// When a stored body is returned for its commit.
#[derive(Clone, Copy)]
pub(crate) enum Commit {
    /// After a brief wait for the last copies or shards. None is pending then.
    AfterAllPieces,
    AtQuorum,
}

/// Reads, verifies and stores a whole body. Implements `DataPath::store`, which lists the errors.
pub(crate) async fn store(
    shared: &Arc<Shared>,
    group: GroupId,
    mut source: Source,
    spec: BodySpec,
    rule: StorageRule,
    commit: Commit,
) -> Result<(Stored, PartDigests, PendingPieces), S3Error> {
    shared.writer.check_second_node()?;
    let new_digests = if spec.may_inline || spec.key.is_some() { Digests::new } else { Digests::of_part };
    let digests = new_digests(spec.sha256.is_some(), spec.checksum.algorithm);
    let inline = spec.may_inline && spec.length <= shared.settings.inline_max as u64;
    let (mut seal, mut pending) = (None, PendingPieces::default());
    let (hashes, size, (body, since)) = if inline || spec.length == 0 {
        let (hashes, mut bytes) = whole(shared, &mut source, digests, &spec).await?;
        spec.verify(source, &hashes)?;
        let size = bytes.len() as u64;
        if let Some(key) = spec.key.as_ref().filter(|_| size > 0) {
            seal = Some(key.seal_inline(&mut bytes).ok_or(Code::InternalError)?);
        }
        let inline = NewBody::Inline { id: ManifestId::ascending(now_ms()), bytes: bytes.freeze() };
        (hashes, size, (if size == 0 { NewBody::Empty } else { inline }, Since::now()))
    } else {
        let mut chunker = Chunker::new(shared.clone(), group, digests, &spec, rule);
        chunker.take_all(&mut source, spec.is_exact).await?;
        let Chunker { lane, writes, taken: size, .. } = chunker;
        let hashes = lane.finish().await?;
        spec.verify(source, &hashes)?;
        let _protection = writes.protection.clone();
        let written = writes.finish().await?;
        let min_wait = shared.settings.third_copy_wait;
        let body;
        match commit {
            _ if size == 0 => body = (NewBody::Empty, Since::now()),
            Commit::AfterAllPieces => body = shared.writer.body(written, min_wait).await?,
            Commit::AtQuorum => (body, pending) = shared.writer.body_at_quorum(written, min_wait).await?,
        }
        (hashes, size, body)
    };
    metrics::counter!("cairn_received_bytes_total").increment(size);
    let md5 = spec.key.as_ref().map_or(hashes.md5, |key| key.etag(hashes.md5));
    let stored = Stored { size, md5, checksum: hashes.checksum, body, since, seal };
    Ok((stored, PartDigests { md5, crc64: hashes.crc64 }, pending))
}

/// Reads a short body into its own buffer, since the incoming pieces may be slices that pin large buffers.
async fn whole(
    shared: &Shared,
    source: &mut Source,
    mut digests: Digests,
    spec: &BodySpec,
) -> Result<(Hashes, BytesMut), S3Error> {
    let expected = usize::try_from(spec.length).map_err(|_| Code::InternalError)?;
    let mut bytes = BytesMut::with_capacity(expected);
    let read = async {
        while let Some(piece) = source.next().await? {
            if bytes.len() + piece.len() > expected {
                return Err(too_long(spec.is_exact));
            }
            bytes.extend_from_slice(&piece);
        }
        Ok::<_, S3Error>(())
    };
    // One timeout for the whole body: so few bytes do not justify keeping a request open.
    match timeout(shared.settings.idle, read).await {
        Ok(result) => result?,
        Err(_) => return Err(source.timed_out()),
    }
    if spec.is_exact && bytes.len() < expected {
        return Err(Code::IncompleteBody.into());
    }
    digests.update(&bytes);
    Ok((digests.finish(), bytes))
}

fn too_long(is_exact: bool) -> S3Error {
    if !is_exact {
        return Code::EntityTooLarge.into();
    }
    S3Error::with(Code::IncompleteBody, "The request body is longer than the length declared in its headers.")
}

/// Returns the next chunk's length in bytes, at most `longest`, given the `remaining` bytes and the `chunks` written so
/// far. Aims to use half of the maximum chunk count, leaving slack for chunks that end early. Returns `None` if the
/// rest of the body cannot fit.
pub(crate) fn chunk_len((preferred, longest): (usize, usize), remaining: u64, chunks: usize) -> Option<usize> {
    let fits = |left: usize| (left > 0).then(|| remaining.div_ceil(left as u64)).filter(|len| *len <= longest as u64);
    let left = MAX_CHUNKS_PER_BODY.saturating_sub(chunks);
    let least = fits(left.saturating_sub(MAX_CHUNKS_PER_BODY / 2)).or_else(|| fits(left))?;
    let len = least.max(preferred.min(longest) as u64).min(remaining);
    usize::try_from(len).ok()
}

/// Returns the length below which the next chunk must not end, so that the `remaining` bytes fit into the body's chunk
/// list however often memory is short. It never exceeds [`chunk_len`].
fn min_chunk_len(remaining: u64, chunks: usize) -> usize {
    let left = MAX_CHUNKS_PER_BODY.saturating_sub(chunks).max(1) as u64;
    if remaining.div_ceil(RESERVE_CHUNK_LEN) < left { 0 } else { remaining.div_ceil(left) as usize }
}

/// The chunk that is being filled.
struct OpenChunk {
    memory: ChunkMemory,
    block: Option<Block>,
    filled: usize,
    /// The chunk is complete at this length, in bytes.
    goal: usize,
    /// Set if the chunk ends earlier at a boundary in its content.
    boundaries: Option<Boundaries>,
}

impl OpenChunk {
    /// Searches the window that has just been filled. If it has a boundary, removes and returns the bytes after it.
    fn split_at_boundary(&mut self) -> Option<Bytes> {
        let block = self.block.as_mut()?;
        let (_, window) = block.as_ref().split_last_chunk::<WINDOW>()?;
        let rest = self.boundaries?.search(self.filled, window)?;
        let kept = block.as_ref().len() - rest;
        let rest = Bytes::copy_from_slice(&block.as_ref()[kept..]);
        block.truncate(kept);
        self.block.take_if(|_| kept == 0);
        self.filled -= rest.len();
        Some(rest)
    }
}

/// Splits one body into chunks.
struct Chunker {
    shared: Arc<Shared>,
    /// Length of the body in bytes, or an upper bound if the length is not known.
    length: u64,
    /// Number of bytes put into chunks so far.
    taken: u64,
    chunks: usize,
    is_sealed: bool,
    boundaries: Option<Boundaries>,
    /// Preferred and maximum plaintext bytes per chunk, after subtracting encryption overhead.
    chunk_size: usize,
    longest: usize,
    /// The length of a slow client's blocks: one unit of compression or encryption.
    short_block: usize,
    started: Instant,
    /// Whether a chunk has ended early for lack of memory.
    was_evicted: bool,
    open: Option<OpenChunk>,
    /// Full blocks of the open chunk that have not been submitted for hashing yet.
    unhashed: Vec<Block>,
    lane: Lane,
    writes: Writes,
}

impl Chunker {
    fn new(shared: Arc<Shared>, group: GroupId, digests: Digests, spec: &BodySpec, rule: StorageRule) -> Self {
        let is_sealed = spec.key.is_some();
        // The lengths of compressed and of content-defined chunks would reveal something about encrypted content.
        let boundaries = (rule.dedup == Dedup::Content && !is_sealed).then(|| Boundaries::new(rule.average_chunk));
        let transform = match (&spec.key, rule.compression) {
            (Some(key), _) => Transform::Encrypt(key.clone()),
            (None, Compression::Zstd) => Transform::Compress(Packer::default()),
            (None, Compression::Off) => Transform::None,
        };
        let [chunk_size, longest] =
            [shared.settings.chunk_size, MAX_CHUNK_LEN].map(|room| if is_sealed { plaintext_len(room) } else { room });
        let chunk_size = boundaries.map_or(chunk_size, Boundaries::max_len);
        let factor = boundaries.map_or(1, |_| (MAX_CHUNK_LEN / chunk_size).min(MAX_SHORT_CHUNK_FACTOR));
        Self {
            writes: Writes::new(shared.clone(), group, shared.settings.chunks_in_flight.saturating_mul(factor)),
            length: spec.length,
            taken: 0,
            chunks: 0,
            is_sealed,
            boundaries,
            chunk_size,
            longest,
            short_block: if matches!(transform, Transform::Compress(_)) { FRAME } else { SEGMENT },
            started: Instant::now(),
            was_evicted: false,
            open: None,
            unhashed: Vec::new(),
            lane: Lane::new(digests, transform, shared.turns.clone(), Size::of(spec.length)),
            shared,
        }
    }

    /// Reads the source to its end. On return, every byte is in a chunk that is written or being written.
    async fn take_all(&mut self, source: &mut Source, is_exact: bool) -> Result<(), S3Error> {
        while let Some(mut piece) = self.next_piece(source).await? {
            if piece.len() as u64 > self.length - self.taken {
                return Err(too_long(is_exact));
            }
            self.writes.keep()?;
            while !piece.is_empty() {
                // These bytes are fewer than the shortest chunk, so they contain no further boundary.
                let mut after_boundary = self.fill(&mut piece).await?;
                while !after_boundary.is_empty() {
                    self.fill(&mut after_boundary).await?;
                }
            }
        }
        if is_exact && self.taken < self.length {
            return Err(Code::IncompleteBody.into());
        }
        // A chunk is still open if the body was shorter than its upper bound.
        self.end_chunk().await
    }

    /// Returns the next bytes from the source. Ends the open chunk if the pool evicts it meanwhile.
    async fn next_piece(&mut self, source: &mut Source) -> Result<Option<Bytes>, S3Error> {
        let next = {
            let mut next = pin!(timeout(self.shared.settings.idle, source.next()));
            loop {
                let Some(open) = &self.open else { break next.await };
                tokio::select! {
                    biased;
                    next = &mut next => break next,
                    () = open.memory.evicted(self.shared.settings.stall) => self.end_evicted_chunk().await?,
                }
            }
        };
        next.map_err(|_| source.timed_out())?
    }

    async fn end_evicted_chunk(&mut self) -> Result<(), S3Error> {
        metrics::counter!("cairn_stalled_chunks_total").increment(1);
        self.was_evicted = true;
        self.end_chunk().await
    }

    /// Moves bytes from the front of `piece` into the open chunk, at most to the end of a block. If the chunk then turns
    /// out to have ended earlier, returns the bytes that belong to the next one.
    async fn fill(&mut self, piece: &mut Bytes) -> Result<Bytes, S3Error> {
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let open = self.open_chunk().await?;
                self.open.insert(open)
            }
        };
        let block = match &mut open.block {
            Some(block) => block,
            None => {
                let is_fast =
                    self.taken >= RATE_SAMPLE && self.taken as f64 >= FAST_RATE * self.started.elapsed().as_secs_f64();
                let len = if is_fast || self.shared.pool.is_ample() { BLOCK } else { self.short_block };
                match open.memory.next_block(len, self.is_sealed).await {
                    Ok(block) => open.block.insert(block),
                    Err(NoBlock::Evicted) => return self.end_evicted_chunk().await.map(|()| Bytes::new()),
                    Err(NoBlock::TimedOut) => return Err(Code::SlowDown.into()),
                    Err(NoBlock::Complete) => return Err(Code::InternalError.into()),
                }
            }
        };
        let search_at = open.boundaries.map_or(usize::MAX, |boundaries| boundaries.next_search(open.filled));
        let count = block.fill(piece, open.goal.min(search_at) - open.filled);
        let is_full = block.is_full();
        open.filled += count;
        let rest = if open.filled == search_at { open.split_at_boundary().unwrap_or_default() } else { Bytes::new() };
        self.taken = self.taken + count as u64 - rest.len() as u64;
        let is_complete = open.filled >= open.goal || !rest.is_empty();
        if is_full {
            self.unhashed.extend(open.block.take());
        }
        if is_complete {
            self.end_chunk().await?;
        } else if is_full && self.lane.is_idle() && !self.writes.is_backed_up()? {
            self.lane.feed(std::mem::take(&mut self.unhashed)).await?;
        }
        Ok(rest)
    }

    async fn open_chunk(&mut self) -> Result<OpenChunk, S3Error> {
        let remaining = self.length - self.taken;
        let boundaries = self.boundaries.filter(|_| can_afford_short_chunk(remaining, self.chunks));
        let (goal, min_len) = if boundaries.is_some() {
            (remaining.min(self.chunk_size as u64) as usize, 0)
        } else {
            // Return to the usual boundaries after an eviction, so that the later chunks deduplicate.
            let past_boundary = if self.was_evicted { (self.taken % self.chunk_size as u64) as usize } else { 0 };
            let goal = chunk_len((self.chunk_size - past_boundary, self.longest), remaining, self.chunks);
            (goal.ok_or(Code::EntityTooLarge)?, min_chunk_len(remaining, self.chunks))
        };
        let [len, min_len] = [goal, min_len].map(|len| if self.is_sealed { sealed_len(len) } else { len });
        let min_len = min_len.next_multiple_of(self.short_block).min(len);
        self.writes.drain_while_borrowing().await?;
        let form = self.shared.client.map().layout.form_for(u32::try_from(len).map_err(|_| Code::InternalError)?);
        let memory = self.shared.pool.open(len, min_len, form);
        Ok(OpenChunk { memory, block: None, filled: 0, goal, boundaries })
    }

    /// Ends the open chunk and starts writing it.
    async fn end_chunk(&mut self) -> Result<(), S3Error> {
        let Some(OpenChunk { block, memory, filled, .. }) = self.open.take() else { return Ok(()) };
        let parity = memory.close();
        if let Some(mut block) = block {
            block.truncate(block.as_ref().len());
            self.unhashed.push(block);
        }
        self.chunks += 1;
        if self.writes.is_backed_up()? {
            // The disks are the bottleneck, so hashing can wait. The first upload that can continue wakes all the
            // others, and together they fill MD5's SIMD lanes.
            tokio::select! {
                written = self.writes.wait_for_one() => written.map(|()| self.shared.hash_now.notify_waiters())?,
                () = self.shared.hash_now.notified() => {}
            }
        }
        let hashed = self.lane.end_chunk(std::mem::take(&mut self.unhashed)).await?;
        self.writes.start(hashed, filled, parity).await
    }
}

/// The in-flight chunk writes of one body. Dropping this cancels them.
struct Writes {
    shared: Arc<Shared>,
    group: GroupId,
    tasks: JoinSet<Result<(usize, Written), S3Error>>,
    max_in_flight: usize,
    started: usize,
    done: Vec<(usize, Written)>,
    /// When the finished chunks' protection from garbage collection was last renewed, and the task that renews it.
    kept: (Since, Option<AbortOnDropHandle<()>>),
    touch_interval_ms: u64,
    protection: Arc<Protection>,
    began: Instant,
    /// Whether the disks have refused a chunk.
    was_refused: bool,
}

impl Drop for Writes {
    fn drop(&mut self) {
        // On a disk that is really full, refused uploads would keep waiting for each other's chunks.
        if self.collect_finished().is_ok() && !self.was_refused && !self.done.is_empty() {
            self.shared.writer.space.note_abandoned(self.group);
        }
    }
}

impl Writes {
    fn new(shared: Arc<Shared>, group: GroupId, max_in_flight: usize) -> Self {
        let (kept, touch_interval_ms) = ((Since::now(), None), shared.writer.touch_interval_ms());
        Self {
            protection: Arc::new(shared.protector.protect(group, Transfer::Upload(Vec::new()))),
            shared,
            group,
            tasks: JoinSet::new(),
            max_in_flight,
            started: 0,
            done: Vec::new(),
            kept,
            touch_interval_ms,
            began: Instant::now(),
            was_refused: false,
        }
    }

    /// Periodically renews the finished chunks' protection from garbage collection, so that a slow upload does not lose
    /// its first chunks.
    fn keep(&mut self) -> Result<(), S3Error> {
        if self.kept.0.age_ms() >= self.touch_interval_ms {
            self.collect_finished()?;
            let task = self.shared.writer.keep(self.done.iter().map(|(_, written)| written));
            self.kept = (Since::now(), Some(AbortOnDropHandle::new(task)));
        }
        Ok(())
    }

    /// Starts writing the next chunk, which holds `length` body bytes, once the limit on concurrent chunk writes
    /// allows.
    async fn start(
        &mut self,
        hashed: oneshot::Receiver<Hashed>,
        length: usize,
        parity: Option<Reservation>,
    ) -> Result<(), S3Error> {
        let length = u32::try_from(length).map_err(|_| Code::InternalError)?;
        while self.tasks.len() >= self.max_in_flight {
            self.wait_for_one().await?;
        }
        let (shared, group, place) = (self.shared.clone(), self.group, self.started);
        let (protection, began) = (self.protection.clone(), self.began);
        self.started += 1;
        self.tasks.spawn(inherit(async move {
            let Hashed { hash, pieces, is_compressed } = hashed.await.map_err(|_| Code::InternalError)?;
            let id = ChunkId { group, hash };
            if !shared.pool.is_contended() {
                shared.reader.recent.keep(id, &pieces);
            }
            let written = shared.writer.write(id, pieces, length, parity, began).await?;
            protection.add(written.sought());
            Ok((place, if is_compressed { written.compressed() } else { written }))
        }));
        Ok(())
    }

    /// Whether the disks are the bottleneck: this body has as many chunk writes in flight as are allowed, and at least
    /// two.
    fn is_backed_up(&mut self) -> Result<bool, S3Error> {
        self.collect_finished()?;
        Ok(self.tasks.len() >= self.max_in_flight.max(2))
    }

    /// Waits until at most a third of the allowed writes are in flight, if the pool holds memory of the caches. A longer
    /// queue for the disks is not worth evicting cached data.
    async fn drain_while_borrowing(&mut self) -> Result<(), S3Error> {
        while self.shared.pool.is_borrowing() && self.tasks.len() > self.max_in_flight.div_ceil(3) {
            self.wait_for_one().await?;
        }
        Ok(())
    }

    fn collect_finished(&mut self) -> Result<(), S3Error> {
        while let Some(ended) = self.tasks.try_join_next() {
            self.note(ended)?;
        }
        Ok(())
    }

    async fn wait_for_one(&mut self) -> Result<(), S3Error> {
        self.tasks.join_next().await.map_or(Ok(()), |ended| self.note(ended))
    }

    fn note(&mut self, ended: Result<Result<(usize, Written), S3Error>, JoinError>) -> Result<(), S3Error> {
        let written = ended.map_err(|error| {
            tracing::error!(%error, "chunk write task panicked or was cancelled");
            Code::InternalError
        })?;
        self.was_refused |= written.is_err();
        self.done.push(written?);
        Ok(())
    }

    /// Waits for all writes, and returns the chunks in order.
    async fn finish(mut self) -> Result<Vec<Written>, S3Error> {
        while !self.tasks.is_empty() {
            self.wait_for_one().await?;
        }
        self.done.sort_unstable_by_key(|(place, _)| *place);
        Ok(self.done.drain(..).map(|(_, written)| written).collect())
    }
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
