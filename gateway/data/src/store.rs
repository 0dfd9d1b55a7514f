//! The write path: splits a body into chunks, hashes and writes them while more arrives, and verifies it at the end.

use std::pin::pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::PartDigests;
use cairn_storage_base::queue::SizeClass;
use cairn_storage_base::request_context::inherit_context;
use cairn_storage_base::types::{
    ChunkId, Compression, DedupMode, GroupId, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, ManifestId, StorageRule, now_ms,
};
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::cipher::{CIPHER_SEGMENT_LEN, encrypted_len, max_plaintext_len};
use super::hash::{BodyHasher, BodyHashes, ChunkTransform, HashPipeline, HashedChunk};
use super::incoming_body::BodySource;
use super::pool::{ChunkAllocator, NextBlockError, UPLOAD_BLOCK_LEN, UploadBlock, UploadBufferReservation};
use super::write::{DescribedBody, PendingPieces, WrittenChunk};
use super::{AgeTimer, DataPathState, UploadedBody};
use crate::boundaries::{BoundaryFinder, SEARCH_WINDOW_LEN, can_afford_short_chunk};
use crate::compression::{COMPRESSION_FRAME_LEN, ChunkCompressor};
use crate::incoming_body::BodySpec;
use crate::protection::{GcProtection, ProtectedTransfer};

/// A chunk may end at any length while the rest of its body still fits into chunks of this many bytes. For a body of
/// 5 GiB, that leaves over 6,000 chunks to spare.
const RESERVE_CHUNK_LEN: u64 = 512 << 10;

/// A client gets full blocks even when memory is short if it has sent [`RATE_SAMPLE_BYTES`] bytes at this many per
/// second.
const FAST_CLIENT_RATE: f64 = UPLOAD_BLOCK_LEN as f64;
const RATE_SAMPLE_BYTES: u64 = 256 << 10;

/// At most this many times more content-defined chunks are in flight than chunks of a fixed length.
const MAX_SHORT_CHUNK_FACTOR: usize = 8;

/// When a stored body is returned for its commit.
#[derive(Clone, Copy)]
pub(crate) enum CommitTiming {
    /// After a brief wait for the last copies or shards. None is pending then.
    AfterAllPieces,
    AtQuorum,
}

/// Reads, verifies and stores a whole body. Implements `DataPath::store_body`, which lists the errors.
pub(crate) async fn store_body(
    shared: &Arc<DataPathState>,
    group: GroupId,
    mut source: BodySource,
    spec: BodySpec,
    rule: StorageRule,
    commit_timing: CommitTiming,
) -> Result<(UploadedBody, PartDigests, PendingPieces), S3Error> {
    shared.writer.require_second_node()?;
    let new_hasher = if spec.may_inline || spec.key.is_some() { BodyHasher::new } else { BodyHasher::for_part };
    let body_hasher = new_hasher(spec.sha256.is_some(), spec.checksum.algorithm);
    let inline = spec.may_inline && shared.is_short_enough_to_inline(group, spec.length);
    let mut nonce_and_tag = None;
    let mut pending = PendingPieces::default();
    let (hashes, size, DescribedBody { body, age_timer }) = if inline || spec.length == 0 {
        let (hashes, mut bytes) = read_and_hash_inline_body(shared, &mut source, body_hasher, &spec).await?;
        spec.verify(source, &hashes)?;
        let size = bytes.len() as u64;
        if let Some(key) = spec.key.as_ref().filter(|_| size > 0) {
            nonce_and_tag = Some(key.encrypt_inline(&mut bytes).ok_or(Code::InternalError)?);
        }
        let inline = NewBody::Inline { id: ManifestId::time_ordered(now_ms()), bytes: bytes.freeze() };
        (hashes, size, DescribedBody::without_chunks(if size == 0 { NewBody::Empty } else { inline }))
    } else {
        let mut chunker = BodyChunker::new(shared.clone(), group, body_hasher, &spec, rule);
        chunker.read_source_and_write_chunks(&mut source, spec.is_exact).await?;
        let BodyChunker { pipeline, writes, consumed: size, .. } = chunker;
        let hashes = pipeline.finish().await?;
        spec.verify(source, &hashes)?;
        let _protection = writes.protection.clone();
        let written = writes.finish().await?;
        let min_wait = shared.settings.third_copy_wait;
        let body;
        match commit_timing {
            _ if size == 0 => body = DescribedBody::without_chunks(NewBody::Empty),
            CommitTiming::AfterAllPieces => {
                body = shared.writer.await_stragglers_and_build_body(written, min_wait).await?
            }
            CommitTiming::AtQuorum => {
                (body, pending) = shared.writer.build_body_deferring_stragglers(written, min_wait).await?
            }
        }
        (hashes, size, body)
    };
    metrics::counter!("cairn_received_bytes_total").increment(size);
    let md5 = spec.key.as_ref().map_or(hashes.md5, |key| key.etag_digest(hashes.md5));
    let stored = UploadedBody { size, md5, checksum: hashes.checksum, body, since: age_timer, seal: nonce_and_tag };
    Ok((stored, PartDigests { md5, crc64: hashes.crc64 }, pending))
}

/// Reads a short body into its own buffer, since the incoming buffers may be slices that pin larger ones.
async fn read_and_hash_inline_body(
    shared: &DataPathState,
    source: &mut BodySource,
    mut body_hasher: BodyHasher,
    spec: &BodySpec,
) -> Result<(BodyHashes, BytesMut), S3Error> {
    let expected = usize::try_from(spec.length).map_err(|_| Code::InternalError)?;
    let mut bytes = BytesMut::with_capacity(expected);
    let read = async {
        while let Some(buffer) = source.next_bytes().await? {
            if bytes.len() + buffer.len() > expected {
                return Err(body_too_long_error(spec.is_exact));
            }
            bytes.extend_from_slice(&buffer);
        }
        Ok::<_, S3Error>(())
    };
    // One timeout for the whole body: so few bytes do not justify keeping a request open.
    match timeout(shared.settings.idle, read).await {
        Ok(result) => result?,
        Err(_) => return Err(source.timeout_error()),
    }
    if spec.is_exact && bytes.len() < expected {
        return Err(Code::IncompleteBody.into());
    }
    body_hasher.update(&bytes);
    Ok((body_hasher.finish(), bytes))
}

fn body_too_long_error(is_exact: bool) -> S3Error {
    if !is_exact {
        return Code::EntityTooLarge.into();
    }
    S3Error::with_message(Code::IncompleteBody, "The request body is longer than the length declared in its headers.")
}

/// Returns the next chunk's length in bytes, at most `max_chunk_len`, given the `remaining` bytes and the `chunk_count`
/// written so far. Aims to use half of the maximum chunk count, leaving slack for chunks that end early. Returns `None`
/// if the rest of the body cannot fit.
pub(crate) fn next_chunk_len(
    preferred: usize,
    max_chunk_len: usize,
    remaining: u64,
    chunk_count: usize,
) -> Option<usize> {
    let fits = |chunks_left: usize| {
        (chunks_left > 0).then(|| remaining.div_ceil(chunks_left as u64)).filter(|len| *len <= max_chunk_len as u64)
    };
    let chunks_left = MAX_CHUNKS_PER_BODY.saturating_sub(chunk_count);
    let min_len = fits(chunks_left.saturating_sub(MAX_CHUNKS_PER_BODY / 2)).or_else(|| fits(chunks_left))?;
    let len = min_len.max(preferred.min(max_chunk_len) as u64).min(remaining);
    usize::try_from(len).ok()
}

/// Returns the length below which the next chunk must not end, so that the `remaining` bytes fit into the body's chunk
/// list however often memory is short. It never exceeds [`next_chunk_len`].
fn min_chunk_len(remaining: u64, chunk_count: usize) -> usize {
    let chunks_left = MAX_CHUNKS_PER_BODY.saturating_sub(chunk_count).max(1) as u64;
    if remaining.div_ceil(RESERVE_CHUNK_LEN) < chunks_left { 0 } else { remaining.div_ceil(chunks_left) as usize }
}

/// The chunk that is being filled.
struct OpenChunk {
    allocator: ChunkAllocator,
    block: Option<UploadBlock>,
    filled: usize,
    /// The chunk is complete at this length, in bytes.
    target_len: usize,
    /// Set if the chunk ends earlier at a boundary in its content.
    boundary_finder: Option<BoundaryFinder>,
}

impl OpenChunk {
    /// Searches the window that has just been filled. If it has a boundary, removes and returns the bytes after it.
    fn split_at_boundary(&mut self) -> Option<Bytes> {
        let block = self.block.as_mut()?;
        let (_, window) = block.as_ref().split_last_chunk::<SEARCH_WINDOW_LEN>()?;
        let rest = self.boundary_finder?.find_boundary(self.filled, window)?;
        let retained_len = block.as_ref().len() - rest;
        let rest = Bytes::copy_from_slice(&block.as_ref()[retained_len..]);
        block.truncate(retained_len);
        self.block.take_if(|_| retained_len == 0);
        self.filled -= rest.len();
        Some(rest)
    }
}

/// Splits one body into chunks.
struct BodyChunker {
    shared: Arc<DataPathState>,
    /// Length of the body in bytes, or an upper bound if the length is not known.
    length: u64,
    /// Number of bytes put into chunks so far.
    consumed: u64,
    chunk_count: usize,
    is_encrypted: bool,
    boundary_finder: Option<BoundaryFinder>,
    /// Preferred and maximum plaintext bytes per chunk, after subtracting encryption overhead.
    chunk_size: usize,
    max_chunk_len: usize,
    /// The length of a slow client's blocks: one unit of compression or encryption.
    short_block_len: usize,
    started: Instant,
    /// Whether a chunk has ended early for lack of memory.
    was_evicted: bool,
    current_chunk: Option<OpenChunk>,
    /// Full blocks of the open chunk that have not been submitted for hashing yet.
    unhashed: Vec<UploadBlock>,
    pipeline: HashPipeline,
    writes: ChunkWrites,
}

impl BodyChunker {
    fn new(
        shared: Arc<DataPathState>,
        group: GroupId,
        body_hasher: BodyHasher,
        spec: &BodySpec,
        rule: StorageRule,
    ) -> Self {
        let is_encrypted = spec.key.is_some();
        // The lengths of compressed and of content-defined chunks would reveal something about encrypted content.
        let boundary_finder =
            (rule.dedup == DedupMode::Content && !is_encrypted).then(|| BoundaryFinder::new(rule.average_chunk));
        let transform = match (&spec.key, rule.compression) {
            (Some(key), _) => ChunkTransform::Encrypt(key.clone()),
            (None, Compression::Zstd) => ChunkTransform::Compress(ChunkCompressor::default()),
            (None, Compression::Off) => ChunkTransform::None,
        };
        let [chunk_size, max_chunk_len] = [shared.settings.chunk_size, MAX_CHUNK_LEN]
            .map(|stored_len| if is_encrypted { max_plaintext_len(stored_len) } else { stored_len });
        let chunk_size = boundary_finder.map_or(chunk_size, BoundaryFinder::max_chunk_len);
        let factor = boundary_finder.map_or(1, |_| (MAX_CHUNK_LEN / chunk_size).min(MAX_SHORT_CHUNK_FACTOR));
        Self {
            writes: ChunkWrites::new(shared.clone(), group, shared.settings.chunks_in_flight.saturating_mul(factor)),
            length: spec.length,
            consumed: 0,
            chunk_count: 0,
            is_encrypted,
            boundary_finder,
            chunk_size,
            max_chunk_len,
            short_block_len: if matches!(transform, ChunkTransform::Compress(_)) {
                COMPRESSION_FRAME_LEN
            } else {
                CIPHER_SEGMENT_LEN
            },
            started: Instant::now(),
            was_evicted: false,
            current_chunk: None,
            unhashed: Vec::new(),
            pipeline: HashPipeline::new(
                body_hasher,
                transform,
                shared.hash_scheduler.clone(),
                SizeClass::for_len(spec.length),
            ),
            shared,
        }
    }

    /// Reads the source to its end. On return, every byte is in a chunk that is written or being written.
    async fn read_source_and_write_chunks(&mut self, source: &mut BodySource, is_exact: bool) -> Result<(), S3Error> {
        while let Some(mut buffer) = self.next_bytes(source).await? {
            if buffer.len() as u64 > self.length - self.consumed {
                return Err(body_too_long_error(is_exact));
            }
            self.writes.touch_if_due()?;
            while !buffer.is_empty() {
                // These bytes are fewer than the shortest chunk, so they contain no further boundary.
                let mut after_boundary = self.fill_chunk_and_write_if_complete(&mut buffer).await?;
                while !after_boundary.is_empty() {
                    self.fill_chunk_and_write_if_complete(&mut after_boundary).await?;
                }
            }
        }
        if is_exact && self.consumed < self.length {
            return Err(Code::IncompleteBody.into());
        }
        // A chunk is still open if the body was shorter than its upper bound.
        self.end_chunk_and_start_write().await
    }

    /// Returns the next bytes from the source. Ends the open chunk if the pool evicts it meanwhile.
    async fn next_bytes(&mut self, source: &mut BodySource) -> Result<Option<Bytes>, S3Error> {
        let next = {
            let mut next = pin!(timeout(self.shared.settings.idle, source.next_bytes()));
            loop {
                let Some(chunk) = &self.current_chunk else { break next.await };
                tokio::select! {
                    biased;
                    next = &mut next => break next,
                    () = chunk.allocator.wait_for_eviction_and_min_age(self.shared.settings.stall) => self.end_and_write_evicted_chunk().await?,
                }
            }
        };
        next.map_err(|_| source.timeout_error())?
    }

    async fn end_and_write_evicted_chunk(&mut self) -> Result<(), S3Error> {
        metrics::counter!("cairn_stalled_chunks_total").increment(1);
        self.was_evicted = true;
        self.end_chunk_and_start_write().await
    }

    /// Moves bytes from the front of `buffer` into the open chunk, at most to the end of a block. If the chunk then
    /// turns out to have ended earlier, returns the bytes that belong to the next one.
    async fn fill_chunk_and_write_if_complete(&mut self, buffer: &mut Bytes) -> Result<Bytes, S3Error> {
        let chunk = match &mut self.current_chunk {
            Some(chunk) => chunk,
            None => {
                let chunk = self.open_chunk().await?;
                self.current_chunk.insert(chunk)
            }
        };
        let block = match &mut chunk.block {
            Some(block) => block,
            None => {
                let is_fast = self.consumed >= RATE_SAMPLE_BYTES
                    && self.consumed as f64 >= FAST_CLIENT_RATE * self.started.elapsed().as_secs_f64();
                let len = if is_fast || self.shared.upload_budget.has_ample_memory() {
                    UPLOAD_BLOCK_LEN
                } else {
                    self.short_block_len
                };
                match chunk.allocator.allocate_next_block(len, self.is_encrypted).await {
                    Ok(block) => chunk.block.insert(block),
                    Err(NextBlockError::Evicted) => {
                        return self.end_and_write_evicted_chunk().await.map(|()| Bytes::new());
                    }
                    Err(NextBlockError::TimedOut) => return Err(Code::SlowDown.into()),
                    Err(NextBlockError::Complete) => return Err(Code::InternalError.into()),
                }
            }
        };
        let search_at =
            chunk.boundary_finder.map_or(usize::MAX, |boundary_finder| boundary_finder.next_search_len(chunk.filled));
        let count = block.fill_from(buffer, chunk.target_len.min(search_at) - chunk.filled);
        let is_full = block.is_full();
        chunk.filled += count;
        let rest = if chunk.filled == search_at { chunk.split_at_boundary().unwrap_or_default() } else { Bytes::new() };
        self.consumed = self.consumed + count as u64 - rest.len() as u64;
        let is_complete = chunk.filled >= chunk.target_len || !rest.is_empty();
        if is_full {
            self.unhashed.extend(chunk.block.take());
        }
        if is_complete {
            self.end_chunk_and_start_write().await?;
        } else if is_full && self.pipeline.is_idle() && !self.writes.collect_and_check_backed_up()? {
            self.pipeline.submit_blocks(std::mem::take(&mut self.unhashed)).await?;
        }
        Ok(rest)
    }

    async fn open_chunk(&mut self) -> Result<OpenChunk, S3Error> {
        let remaining = self.length - self.consumed;
        let boundary_finder = self.boundary_finder.filter(|_| can_afford_short_chunk(remaining, self.chunk_count));
        let (target_len, min_len) = if boundary_finder.is_some() {
            (remaining.min(self.chunk_size as u64) as usize, 0)
        } else {
            // Return to the usual boundaries after an eviction, so that the later chunks deduplicate.
            let past_boundary = if self.was_evicted { (self.consumed % self.chunk_size as u64) as usize } else { 0 };
            let target_len =
                next_chunk_len(self.chunk_size - past_boundary, self.max_chunk_len, remaining, self.chunk_count);
            (target_len.ok_or(Code::EntityTooLarge)?, min_chunk_len(remaining, self.chunk_count))
        };
        let [len, min_len] = [target_len, min_len].map(|len| if self.is_encrypted { encrypted_len(len) } else { len });
        let min_len = min_len.next_multiple_of(self.short_block_len).min(len);
        self.writes.drain_while_borrowing().await?;
        let form = self.shared.client.map().layout.form_for(u32::try_from(len).map_err(|_| Code::InternalError)?);
        let allocator = self.shared.upload_budget.open_chunk(len, min_len, form);
        Ok(OpenChunk { allocator, block: None, filled: 0, target_len, boundary_finder })
    }

    /// Ends the open chunk and starts writing it.
    async fn end_chunk_and_start_write(&mut self) -> Result<(), S3Error> {
        let Some(OpenChunk { block, allocator, filled, .. }) = self.current_chunk.take() else { return Ok(()) };
        let parity = allocator.into_parity_reservation();
        if let Some(mut block) = block {
            block.truncate(block.as_ref().len());
            self.unhashed.push(block);
        }
        self.chunk_count += 1;
        if self.writes.collect_and_check_backed_up()? {
            // The disks are the bottleneck, so hashing can wait. The first upload that can continue wakes all the
            // others, and together they fill MD5's SIMD lanes.
            tokio::select! {
                written = self.writes.wait_for_one() => written.map(|()| self.shared.hashing_resumed.notify_waiters())?,
                () = self.shared.hashing_resumed.notified() => {}
            }
        }
        let hashed_chunk = self.pipeline.end_chunk(std::mem::take(&mut self.unhashed)).await?;
        self.writes.start_write(hashed_chunk, filled, parity).await
    }
}

/// The in-flight chunk writes of one body. Dropping this cancels them.
struct ChunkWrites {
    shared: Arc<DataPathState>,
    group: GroupId,
    tasks: JoinSet<Result<(usize, WrittenChunk), S3Error>>,
    max_in_flight: usize,
    started_count: usize,
    finished: Vec<(usize, WrittenChunk)>,
    /// When the finished chunks' protection from garbage collection was last renewed.
    last_touch: AgeTimer,
    /// The task that renews the protection. Dropping it cancels the task.
    touch_task: Option<AbortOnDropHandle<()>>,
    touch_interval_ms: u64,
    protection: Arc<GcProtection>,
    upload_started: Instant,
    /// Whether the disks have refused a chunk.
    was_refused: bool,
}

impl Drop for ChunkWrites {
    fn drop(&mut self) {
        // On a disk that is really full, refused uploads would keep waiting for each other's chunks.
        if self.collect_finished().is_ok() && !self.was_refused && !self.finished.is_empty() {
            self.shared.writer.space_waiter.record_abandoned_upload(self.group);
        }
    }
}

impl ChunkWrites {
    fn new(shared: Arc<DataPathState>, group: GroupId, max_in_flight: usize) -> Self {
        let last_touch = AgeTimer::start();
        let touch_interval_ms = shared.writer.touch_interval_ms();
        Self {
            protection: Arc::new(shared.protector.protect(group, ProtectedTransfer::Upload(Vec::new()))),
            shared,
            group,
            tasks: JoinSet::new(),
            max_in_flight,
            started_count: 0,
            finished: Vec::new(),
            last_touch,
            touch_task: None,
            touch_interval_ms,
            upload_started: Instant::now(),
            was_refused: false,
        }
    }

    /// Periodically renews the finished chunks' protection from garbage collection, so that a slow upload does not lose
    /// its first chunks.
    fn touch_if_due(&mut self) -> Result<(), S3Error> {
        if self.last_touch.age_ms() >= self.touch_interval_ms {
            self.collect_finished()?;
            let task = self.shared.writer.spawn_touch(self.finished.iter().map(|(_, written)| written));
            self.last_touch = AgeTimer::start();
            self.touch_task = Some(AbortOnDropHandle::new(task));
        }
        Ok(())
    }

    /// Starts writing the next chunk, which holds `length` body bytes, once the limit on concurrent chunk writes
    /// allows.
    async fn start_write(
        &mut self,
        hashed_chunk: oneshot::Receiver<HashedChunk>,
        length: usize,
        parity: Option<UploadBufferReservation>,
    ) -> Result<(), S3Error> {
        let length = u32::try_from(length).map_err(|_| Code::InternalError)?;
        while self.tasks.len() >= self.max_in_flight {
            self.wait_for_one().await?;
        }
        let shared = self.shared.clone();
        let group = self.group;
        let chunk_index = self.started_count;
        let protection = self.protection.clone();
        let upload_started = self.upload_started;
        self.started_count += 1;
        self.tasks.spawn(inherit_context(async move {
            let HashedChunk { hash, buffers, is_compressed } = hashed_chunk.await.map_err(|_| Code::InternalError)?;
            let id = ChunkId { group, hash };
            if !shared.upload_budget.is_contended() {
                shared.reader.chunk_cache.cache_upload_if_small(id, &buffers);
            }
            let written = shared.writer.write_chunk(id, buffers, length, parity, upload_started).await?;
            protection.add_chunk(written.to_touch_target());
            Ok((chunk_index, if is_compressed { written.into_compressed() } else { written }))
        }));
        Ok(())
    }

    /// Whether the disks are the bottleneck: this body has as many chunk writes in flight as are allowed, and at least
    /// two.
    fn collect_and_check_backed_up(&mut self) -> Result<bool, S3Error> {
        self.collect_finished()?;
        Ok(self.tasks.len() >= self.max_in_flight.max(2))
    }

    /// Waits until at most a third of the allowed writes are in flight, if the pool holds memory of the caches. A
    /// longer queue for the disks is not worth evicting cached data.
    async fn drain_while_borrowing(&mut self) -> Result<(), S3Error> {
        while self.shared.upload_budget.is_borrowing() && self.tasks.len() > self.max_in_flight.div_ceil(3) {
            self.wait_for_one().await?;
        }
        Ok(())
    }

    fn collect_finished(&mut self) -> Result<(), S3Error> {
        while let Some(join_result) = self.tasks.try_join_next() {
            self.record_result(join_result)?;
        }
        Ok(())
    }

    async fn wait_for_one(&mut self) -> Result<(), S3Error> {
        self.tasks.join_next().await.map_or(Ok(()), |join_result| self.record_result(join_result))
    }

    fn record_result(
        &mut self,
        join_result: Result<Result<(usize, WrittenChunk), S3Error>, JoinError>,
    ) -> Result<(), S3Error> {
        let written = join_result.map_err(|error| {
            tracing::error!(%error, "chunk write task panicked or was cancelled");
            Code::InternalError
        })?;
        self.was_refused |= written.is_err();
        self.finished.push(written?);
        Ok(())
    }

    /// Waits for all writes, and returns the chunks in order.
    async fn finish(mut self) -> Result<Vec<WrittenChunk>, S3Error> {
        while !self.tasks.is_empty() {
            self.wait_for_one().await?;
        }
        self.finished.sort_unstable_by_key(|(chunk_index, _)| *chunk_index);
        Ok(self.finished.drain(..).map(|(_, written)| written).collect())
    }
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
