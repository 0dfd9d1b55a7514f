//! Hashes an incoming body: BLAKE3 per chunk, and MD5, SHA-256 and the checksum over the whole body. Encryption or
//! compression happens after the body hashes and before BLAKE3. Long work runs off the async workers, one batch of the
//! body's buffers at a time, in order. While CPUs are idle, the hashes of one batch run in parallel.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_protocol::checksum::ChecksumHasher;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::payload_hash::PayloadHasher;
use cairn_storage_api::meta::record::{Checksum, ChecksumAlgorithm, ChecksumKind};
use cairn_storage_base::queue::{FairSemaphore, SizeClass};
use cairn_storage_base::runtime;
use futures::stream::{BoxStream, StreamExt};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::JoinError;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::cipher::{CIPHER_SEGMENT_LEN, DataKey};
use super::pool::UploadBlock;
use crate::compression::{self, ChunkCompressor};
use crate::error::ReadError;
use crate::multi_md5::BatchedMd5;
use crate::parallel;

/// Batches of body data up to this many bytes are hashed on the calling thread. Their MD5 takes 0.2 ms, which is little
/// more than waking another thread.
const MAX_IN_PLACE_LEN: usize = 128 << 10;
/// Shorter batches are not worth waking threads for.
const MIN_PARALLEL_LEN: usize = 512 << 10;

/// Limits hashing to one job per CPU. More threads would be no faster, and would delay the async workers that serve
/// small requests by a time slice each.
#[derive(Clone)]
pub(crate) struct HashScheduler {
    permits: Arc<FairSemaphore>,
    cpus: usize,
    /// The jobs that wait or run. Permits do not show these, since MD5 runs without one.
    jobs: TaskTracker,
}

/// Permission to run one hashing job. `None` for a batch that is hashed on the calling thread.
type HashPermit = Option<OwnedSemaphorePermit>;

type HashJob<T> = AbortOnDropHandle<Result<T, JoinError>>;

impl HashScheduler {
    pub(super) fn for_cpus(cpus: usize) -> Self {
        Self { permits: FairSemaphore::new(cpus), cpus, jobs: TaskTracker::new() }
    }

    /// Whether a new job of `len` bytes should run its hashes in parallel. That needs two CPUs for every job. On a
    /// busier machine, multi-buffer MD5 saves more.
    fn allows_parallel(&self, len: usize) -> bool {
        len >= MIN_PARALLEL_LEN && 2 * (self.jobs.len() + 1) <= self.cpus
    }

    /// Hashes a body of `len` bytes that is already stored. Drops each buffer before it requests the next.
    pub(super) async fn hash_stream(
        &self,
        mut buffers: BoxStream<'static, Result<Bytes, ReadError>>,
        len: u64,
        mut body_hasher: Box<BodyHasher>,
    ) -> Result<BodyHashes, S3Error> {
        while let Some(buffer) = buffers.next().await.transpose()? {
            let job = self.spawn_job(SizeClass::for_len(len), buffer.len(), move |permit| {
                body_hasher.update_batch(&[buffer], permit);
                body_hasher
            });
            body_hasher = job.await.flatten().map_err(log_hash_job_error)?;
        }
        Ok(body_hasher.finish())
    }

    /// Runs the hashing job `work` on a blocking thread once a permit is available. The job's length (`bytes`) and the
    /// size of its whole body (`size`) determine its place in the queue. A separate task waits for the permit, because
    /// otherwise a request future that is not being polled could receive the permit and hold it.
    fn spawn_job<T: Send + 'static>(
        &self,
        size: SizeClass,
        bytes: usize,
        work: impl FnOnce(HashPermit) -> T + Send + 'static,
    ) -> HashJob<T> {
        let permits = self.permits.clone();
        let job = self.jobs.token();
        AbortOnDropHandle::new(runtime::spawn(async move {
            let _job = job;
            let permit = permits.acquire(1, size, bytes).await;
            runtime::spawn_blocking(move || work(permit)).await
        }))
    }
}

fn log_hash_job_error(error: JoinError) -> S3Error {
    tracing::error!(%error, "hashing task panicked or was cancelled");
    Code::InternalError.into()
}

/// The running hashes of a whole body.
pub(crate) struct BodyHasher {
    md5: BatchedMd5,
    sha256: Option<PayloadHasher>,
    checksum: Option<ChecksumHasher>,
    /// An additional CRC64NVME; see [`Self::for_part`].
    crc64: Option<ChecksumHasher>,
    /// The requested checksum algorithm, if it is MD5 or SHA-256 and that hash is computed anyway. One computation then
    /// serves both purposes.
    reused_algorithm: Option<ChecksumAlgorithm>,
}

/// The final hashes of a body.
pub(crate) struct BodyHashes {
    pub md5: [u8; 16],
    /// The body's SHA-256, if the payload is signed as a whole.
    pub sha256: Option<[u8; 32]>,
    pub checksum: Option<Checksum>,
    pub crc64: Option<[u8; 8]>,
}

impl BodyHasher {
    pub(super) fn new(payload_is_signed: bool, checksum: Option<ChecksumAlgorithm>) -> Self {
        let reused_algorithm = checksum.filter(|algorithm| match algorithm {
            ChecksumAlgorithm::Md5 => true,
            ChecksumAlgorithm::Sha256 => payload_is_signed,
            _ => false,
        });
        Self {
            md5: BatchedMd5::new(),
            sha256: payload_is_signed.then(PayloadHasher::default),
            checksum: checksum.filter(|_| reused_algorithm.is_none()).map(ChecksumHasher::new),
            crc64: None,
            reused_algorithm,
        }
    }

    /// Like [`Self::new`], but always computes the CRC64NVME. A copy of a part needs that by default, and would
    /// otherwise read the part again.
    pub(super) fn for_part(payload_is_signed: bool, checksum: Option<ChecksumAlgorithm>) -> Self {
        let crc64 =
            (checksum != Some(ChecksumAlgorithm::Crc64Nvme)).then(|| ChecksumHasher::new(ChecksumAlgorithm::Crc64Nvme));
        Self { crc64, ..Self::new(payload_is_signed, checksum) }
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        self.update_except_md5(bytes);
    }

    /// Adds the buffers to all hashes of the body. Batches above `MAX_IN_PLACE_LEN` may wait for other bodies' MD5, so
    /// they never run on an async worker.
    fn update_batch(&mut self, buffers: &[Bytes], permit: HashPermit) {
        if buffers.iter().map(Bytes::len).sum::<usize>() > MAX_IN_PLACE_LEN {
            buffers.iter().for_each(|buffer| self.update_except_md5(buffer));
            // MD5 has its own concurrency limit, and its lanes fill only while many jobs wait for it.
            drop(permit);
            self.md5.update_batched(buffers);
        } else {
            buffers.iter().for_each(|buffer| self.update(buffer));
        }
    }

    /// Adds the buffers to all hashes of the body, with a thread each for MD5 and SHA-256. The calling thread first
    /// runs `caller_work`, and then computes the checksums.
    fn update_in_parallel(&mut self, buffers: &[&[u8]], caller_work: &mut dyn FnMut()) {
        let Self { md5, sha256, checksum, crc64, .. } = self;
        let mut checksums = || {
            caller_work();
            for checksum in checksum.iter_mut().chain(&mut *crc64) {
                buffers.iter().for_each(|buffer| checksum.update(buffer));
            }
        };
        let mut others = || match sha256 {
            Some(sha256) => parallel::run_both_in_parallel(&mut checksums, &mut || {
                buffers.iter().for_each(|buffer| sha256.update(buffer))
            }),
            None => checksums(),
        };
        parallel::run_both_in_parallel(&mut others, &mut || buffers.iter().for_each(|buffer| md5.update(buffer)));
    }

    /// Updates every hash except MD5.
    fn update_except_md5(&mut self, bytes: &[u8]) {
        if let Some(sha256) = &mut self.sha256 {
            sha256.update(bytes);
        }
        for checksum in self.checksum.iter_mut().chain(&mut self.crc64) {
            checksum.update(bytes);
        }
    }

    pub(super) fn finish(self) -> BodyHashes {
        let sha256 = self.sha256.map(PayloadHasher::finish);
        let md5 = self.md5.finish();
        let reused_hash = match self.reused_algorithm {
            Some(ChecksumAlgorithm::Md5) => Some((ChecksumAlgorithm::Md5, &md5[..])),
            Some(algorithm) => sha256.as_ref().map(|sha256| (algorithm, &sha256[..])),
            None => None,
        };
        let checksum = match reused_hash {
            Some((algorithm, value)) => {
                let value = Bytes::copy_from_slice(value);
                Some(Checksum { algorithm, kind: ChecksumKind::FullObject, value })
            }
            None => self.checksum.map(ChecksumHasher::finish),
        };
        let extra = self.crc64.map(ChecksumHasher::finish);
        let crc64 = extra.iter().chain(&checksum).find(|checksum| checksum.algorithm == ChecksumAlgorithm::Crc64Nvme);
        let crc64 = crc64.and_then(|checksum| checksum.value[..].try_into().ok());
        BodyHashes { md5, sha256, checksum, crc64 }
    }
}

/// A hashed chunk, ready to be written.
pub(crate) struct HashedChunk {
    pub hash: [u8; 32],
    /// The chunk's bytes, in order.
    pub buffers: Vec<Bytes>,
    pub is_compressed: bool,
}

/// The transformation applied to a body's bytes before they are stored.
pub(crate) enum ChunkTransform {
    None,
    Encrypt(DataKey),
    Compress(ChunkCompressor),
}

struct PipelineHashers {
    chunk: ChunkBuilder,
    body: BodyHasher,
}

impl PipelineHashers {
    fn new(body: BodyHasher, transform: ChunkTransform) -> Self {
        let hasher = blake3::Hasher::new();
        Self { chunk: ChunkBuilder { hasher, buffers: Vec::new(), length: 0, transform, has_failed: false }, body }
    }

    /// Hashes a batch of buffers. If they are stored unchanged the chunk hash comes first, so that the chunk is written
    /// while the slower hashes run. Otherwise the body hashes must see the original bytes first.
    fn hash_batch(
        &mut self,
        blocks: Vec<UploadBlock>,
        mut chunk_sender: Option<oneshot::Sender<HashedChunk>>,
        permit: HashPermit,
        in_parallel: bool,
    ) {
        let Self { chunk, body } = self;
        if chunk.would_transform(&blocks) {
            if in_parallel {
                body.update_in_parallel(&Vec::from_iter(blocks.iter().map(UploadBlock::as_ref)), &mut || {});
            }
            for block in blocks {
                if !in_parallel {
                    body.update(block.as_ref());
                }
                chunk.add_transformed(block);
            }
            return chunk.end_chunk_if_requested(chunk_sender);
        }
        let buffers = Vec::from_iter(blocks.into_iter().map(UploadBlock::freeze));
        let mut hash_chunk = || {
            buffers.iter().for_each(|buffer| chunk.add_unchanged(buffer.clone()));
            chunk.end_chunk_if_requested(chunk_sender.take());
        };
        if in_parallel {
            body.update_in_parallel(&Vec::from_iter(buffers.iter().map(|buffer| &buffer[..])), &mut hash_chunk);
        } else {
            hash_chunk();
            body.update_batch(&buffers, permit);
        }
    }
}

/// Transforms, hashes and collects the buffers of one chunk after another.
struct ChunkBuilder {
    hasher: blake3::Hasher,
    /// The buffers of the current chunk that have been hashed.
    buffers: Vec<Bytes>,
    /// Total length of `buffers`, in bytes.
    length: usize,
    transform: ChunkTransform,
    /// Whether encryption has failed, after which no further chunk is completed.
    has_failed: bool,
}

impl ChunkBuilder {
    fn would_transform(&self, blocks: &[UploadBlock]) -> bool {
        match &self.transform {
            ChunkTransform::None => false,
            ChunkTransform::Encrypt(_) => true,
            ChunkTransform::Compress(_) => blocks.iter().any(|block| compression::looks_compressible(block.as_ref())),
        }
    }

    fn add_transformed(&mut self, mut block: UploadBlock) {
        match &mut self.transform {
            ChunkTransform::None => {}
            ChunkTransform::Encrypt(key) => {
                if !block.encrypt(key, self.length / CIPHER_SEGMENT_LEN) {
                    tracing::error!("failed to encrypt a chunk");
                    self.has_failed = true;
                }
            }
            ChunkTransform::Compress(compressor) => {
                let len = compressor.compress_in_place(block.as_mut());
                block.truncate(len);
            }
        }
        self.append(block.freeze());
    }

    fn add_unchanged(&mut self, buffer: Bytes) {
        if let ChunkTransform::Compress(compressor) = &mut self.transform {
            compressor.record_uncompressed_len(buffer.len());
        }
        self.append(buffer);
    }

    /// Ends the chunk, if `chunk_sender` is set.
    fn end_chunk_if_requested(&mut self, chunk_sender: Option<oneshot::Sender<HashedChunk>>) {
        if let Some(chunk_sender) = chunk_sender.filter(|_| !self.has_failed) {
            // A dropped receiver means that the upload has already failed.
            let _ = chunk_sender.send(self.end_chunk());
        }
    }

    fn append(&mut self, buffer: Bytes) {
        self.hasher.update(&buffer);
        self.length += buffer.len();
        self.buffers.push(buffer);
    }

    fn end_chunk(&mut self) -> HashedChunk {
        let index = if let ChunkTransform::Compress(compressor) = &mut self.transform {
            compressor.finish_index()
        } else {
            None
        };
        let is_compressed = index.is_some();
        if let Some(index) = index {
            self.append(index);
        }
        let hash = *self.hasher.finalize().as_bytes();
        self.hasher.reset();
        self.length = 0;
        HashedChunk { hash, buffers: std::mem::take(&mut self.buffers), is_compressed }
    }
}

/// The hashing pipeline of one body. It hashes at most one batch of buffers ([`UploadBlock`]) at a time.
pub(crate) struct HashPipeline {
    state: PipelineState,
    scheduler: HashScheduler,
    size: SizeClass,
}

enum PipelineState {
    Idle(Box<PipelineHashers>),
    Busy(HashJob<Box<PipelineHashers>>),
    /// A hashing job never returned: it panicked, or the process is shutting down.
    Broken,
}

impl HashPipeline {
    /// Creates the hashing pipeline for a body. It also applies `transform` to the chunks.
    pub(super) fn new(body: BodyHasher, transform: ChunkTransform, scheduler: HashScheduler, size: SizeClass) -> Self {
        Self { state: PipelineState::Idle(Box::new(PipelineHashers::new(body, transform))), scheduler, size }
    }

    /// Whether more buffers can be submitted for hashing without waiting for the previous ones.
    pub(super) fn is_idle(&self) -> bool {
        match &self.state {
            PipelineState::Busy(job) => job.is_finished(),
            PipelineState::Idle(_) | PipelineState::Broken => true,
        }
    }

    /// Submits a chunk's next buffers for hashing, after waiting for the previous ones.
    pub(super) async fn submit_blocks(&mut self, blocks: Vec<UploadBlock>) -> Result<(), S3Error> {
        self.start_batch(blocks, None).await
    }

    /// Submits a chunk's last buffers for hashing. The returned receiver yields the hashed chunk.
    pub(super) async fn end_chunk(
        &mut self,
        blocks: Vec<UploadBlock>,
    ) -> Result<oneshot::Receiver<HashedChunk>, S3Error> {
        let (chunk_sender, hashed) = oneshot::channel();
        self.start_batch(blocks, Some(chunk_sender)).await?;
        Ok(hashed)
    }

    /// Waits until all submitted buffers are hashed, and returns the hashes of the whole body.
    pub(super) async fn finish(mut self) -> Result<BodyHashes, S3Error> {
        Ok(self.take_hashers_when_idle().await?.body.finish())
    }

    async fn start_batch(
        &mut self,
        blocks: Vec<UploadBlock>,
        chunk_sender: Option<oneshot::Sender<HashedChunk>>,
    ) -> Result<(), S3Error> {
        let mut hashers = self.take_hashers_when_idle().await?;
        let length: usize = blocks.iter().map(|block| block.as_ref().len()).sum();
        self.state = if length <= MAX_IN_PLACE_LEN {
            hashers.hash_batch(blocks, chunk_sender, None, false);
            PipelineState::Idle(hashers)
        } else {
            let in_parallel = self.scheduler.allows_parallel(length);
            PipelineState::Busy(self.scheduler.spawn_job(self.size, length, move |permit| {
                hashers.hash_batch(blocks, chunk_sender, permit, in_parallel);
                hashers
            }))
        };
        Ok(())
    }

    async fn take_hashers_when_idle(&mut self) -> Result<Box<PipelineHashers>, S3Error> {
        match std::mem::replace(&mut self.state, PipelineState::Broken) {
            PipelineState::Idle(hashers) => Ok(hashers),
            PipelineState::Busy(job) => job.await.flatten().map_err(log_hash_job_error),
            PipelineState::Broken => Err(Code::InternalError.into()),
        }
    }
}

#[cfg(test)]
mod tests {

    use std::time::Duration;

    use cairn_storage_base::types::StorageForm;
    use futures::FutureExt;
    use tokio::time::timeout;

    use super::super::pool::{UPLOAD_BLOCK_LEN, UploadBufferBudget};
    use super::*;

    async fn single_block_batch(mut bytes: Bytes) -> Vec<UploadBlock> {
        let len = bytes.len();
        let mut chunk = UploadBufferBudget::new(len, 0, Duration::ZERO).open_chunk(len, 0, StorageForm::Copies);
        let mut block = chunk.allocate_next_block(len, false).await.unwrap();
        assert_eq!(block.fill_from(&mut bytes, len), len);
        vec![block]
    }

    /// The paused clock does not advance while a thread hashes, so anything still pending after this is blocked.
    const BLOCKED_TIMEOUT: Duration = Duration::from_secs(1);

    fn pipeline(scheduler: &HashScheduler, size: SizeClass) -> HashPipeline {
        HashPipeline::new(BodyHasher::new(false, None), ChunkTransform::None, scheduler.clone(), size)
    }

    #[tokio::test]
    async fn parallel_hashes_equal_serial_ones() {
        let body: Bytes = (0..2 * UPLOAD_BLOCK_LEN).map(|at| (at % 251) as u8).collect();
        for (is_signed, is_compressed) in [(false, false), (true, false), (true, true)] {
            let mut results = Vec::new();
            for cpus in [1, 8] {
                let transform = if is_compressed {
                    ChunkTransform::Compress(ChunkCompressor::default())
                } else {
                    ChunkTransform::None
                };
                let body_hasher = BodyHasher::for_part(is_signed, Some(ChecksumAlgorithm::Crc32));
                let mut pipeline =
                    HashPipeline::new(body_hasher, transform, HashScheduler::for_cpus(cpus), SizeClass::Large);
                assert_eq!(pipeline.scheduler.allows_parallel(UPLOAD_BLOCK_LEN), cpus > 1);
                pipeline.submit_blocks(single_block_batch(body.slice(..UPLOAD_BLOCK_LEN)).await).await.unwrap();
                let chunk = pipeline
                    .end_chunk(single_block_batch(body.slice(UPLOAD_BLOCK_LEN..)).await)
                    .await
                    .unwrap()
                    .await
                    .unwrap();
                let BodyHashes { md5, sha256, checksum, crc64 } = pipeline.finish().await.unwrap();
                results.push((chunk.hash, md5, sha256, checksum, crc64));
            }
            assert_eq!(results[0], results[1]);
        }
    }

    #[tokio::test]
    async fn hashes_run_in_parallel_only_while_cpus_are_idle() {
        let permits = HashScheduler::for_cpus(2);
        let other = permits.spawn_job(SizeClass::Large, UPLOAD_BLOCK_LEN, drop);
        assert!(!permits.allows_parallel(UPLOAD_BLOCK_LEN));
        other.await.unwrap().unwrap();
        assert!(permits.allows_parallel(UPLOAD_BLOCK_LEN));
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_body_is_hashed_before_most_of_the_large_ones_that_wait() {
        let scheduler = HashScheduler::for_cpus(1);
        let held_permit = scheduler.permits.try_acquire(1).unwrap();
        let mut waiting = Vec::new();
        for size in [[SizeClass::Large; 12].as_slice(), &[SizeClass::Small]].concat() {
            let mut pipeline = pipeline(&scheduler, size);
            let mut hashed =
                pipeline.end_chunk(single_block_batch(vec![7; UPLOAD_BLOCK_LEN].into()).await).await.unwrap();
            assert!(timeout(BLOCKED_TIMEOUT, &mut hashed).await.is_err());
            waiting.push((pipeline, hashed));
        }
        // This waiter is behind the small body, but ahead of the large ones that have not been admitted yet.
        let next = scheduler.permits.acquire(1, SizeClass::Small, 1);
        let mut next = std::pin::pin!(next);
        assert!(timeout(BLOCKED_TIMEOUT, &mut next).await.is_err());
        drop(held_permit);
        let _permit = next.await;
        let are_hashed: Vec<bool> = waiting.iter_mut().map(|(_, hashed)| hashed.try_recv().is_ok()).collect();
        assert_eq!(are_hashed, [&[true; 8][..], &[false; 4], &[true]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_batch_waits_for_a_permit_and_releases_it_without_being_polled() {
        let scheduler = HashScheduler::for_cpus(1);
        let mut pipeline = pipeline(&scheduler, SizeClass::Small);
        let body: Bytes = (0..=2 * MAX_IN_PLACE_LEN).map(|at| (at % 251) as u8).collect();
        let short = single_block_batch(body.slice(..MAX_IN_PLACE_LEN)).await;
        let long = single_block_batch(body.slice(MAX_IN_PLACE_LEN..)).await;
        let held_permit = scheduler.permits.try_acquire(1).unwrap();
        pipeline.submit_blocks(short).await.unwrap();
        assert!(pipeline.is_idle(), "a short batch needs no permit");
        let mut hashed = pipeline.end_chunk(long).now_or_never().unwrap().unwrap();
        assert!(timeout(BLOCKED_TIMEOUT, &mut hashed).await.is_err());
        drop(held_permit);
        assert_eq!(hashed.await.unwrap().hash, *blake3::hash(&body).as_bytes());
        assert!(timeout(BLOCKED_TIMEOUT, scheduler.permits.acquire(1, SizeClass::Small, 1)).await.is_ok());
        assert_eq!(pipeline.finish().await.unwrap().md5[..], <md5::Md5 as md5::Digest>::digest(&body)[..]);
    }
}
