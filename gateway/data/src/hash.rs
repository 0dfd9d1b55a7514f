//! Hashes an incoming body: BLAKE3 per chunk, and MD5, SHA-256 and the checksum over the whole body. Encryption or
//! compression happens after the body hashes and before BLAKE3. Long work runs off the async workers, one batch of the
//! body's buffers at a time, in order. While CPUs are idle, the hashes of one batch run in parallel.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_protocol::checksum::Hasher;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::payload_hash::PayloadHash;
use cairn_storage_api::meta::record::{Checksum, ChecksumAlgorithm, ChecksumKind};
use cairn_storage_base::queue::{Permits, Size};
use cairn_storage_base::runtime;
use futures::stream::{BoxStream, StreamExt};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::JoinError;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::cipher::{DataKey, SEGMENT};
use super::pool::Block;
use crate::compression::{self, Packer};
use crate::error::ReadError;
use crate::multi_md5::Md5;
use crate::parallel;

/// Batches of body data up to this many bytes are hashed on the calling thread. Their MD5 takes 0.2 ms, which is little
/// more than waking another thread.
const MAX_IN_PLACE_LEN: usize = 128 << 10;
/// Shorter batches are not worth starting threads for.
const MIN_PARALLEL_LEN: usize = 512 << 10;

/// Limits hashing to one job per CPU. More threads would be no faster, and would delay the async workers that serve
/// small requests by a time slice each.
#[derive(Clone)]
pub(crate) struct HashPermits {
    permits: Arc<Permits>,
    cpus: usize,
    /// The jobs that wait or run. Permits do not show these, since MD5 runs without one.
    jobs: TaskTracker,
}

/// Permission to run one hashing job. `None` for a batch that is hashed on the calling thread.
type HashPermit = Option<OwnedSemaphorePermit>;

type Job<T> = AbortOnDropHandle<Result<T, JoinError>>;

impl HashPermits {
    pub(super) fn new() -> Self {
        Self::for_cpus(runtime::cpus())
    }

    fn for_cpus(cpus: usize) -> Self {
        Self { permits: Permits::new(cpus), cpus, jobs: TaskTracker::new() }
    }

    /// Whether a new job of `len` bytes should run its hashes in parallel. That needs two CPUs for every job. On a
    /// busier machine, multi-buffer MD5 saves more.
    fn allows_parallel(&self, len: usize) -> bool {
        len >= MIN_PARALLEL_LEN && 2 * (self.jobs.len() + 1) <= self.cpus
    }

    /// Hashes a body of `len` bytes that is already stored. Drops each piece before it requests the next.
    pub(super) async fn digest(
        &self,
        mut pieces: BoxStream<'static, Result<Bytes, ReadError>>,
        len: u64,
        mut digests: Box<Digests>,
    ) -> Result<Hashes, S3Error> {
        while let Some(piece) = pieces.next().await.transpose()? {
            let job = self.run(Size::of(len), piece.len(), move |turn| {
                digests.take(&[piece], turn);
                digests
            });
            digests = job.await.flatten().map_err(job_failed)?;
        }
        Ok(digests.finish())
    }

    /// Runs the hashing job `work` on a blocking thread once a permit is available. The job's length (`bytes`) and the
    /// size of its whole body (`size`) determine its place in the queue. A separate task waits for the permit, because
    /// otherwise a request future that is not being polled could receive the permit and hold it.
    fn run<T: Send + 'static>(
        &self,
        size: Size,
        bytes: usize,
        work: impl FnOnce(HashPermit) -> T + Send + 'static,
    ) -> Job<T> {
        let (turns, job) = (self.permits.clone(), self.jobs.token());
        AbortOnDropHandle::new(tokio::spawn(async move {
            let _job = job;
            let turn = turns.acquire(1, size, bytes).await;
            runtime::spawn_blocking(move || work(turn)).await
        }))
    }
}

fn job_failed(error: JoinError) -> S3Error {
    tracing::error!(%error, "hashing task panicked or was cancelled");
    Code::InternalError.into()
}

/// The running hashes of a whole body.
pub(crate) struct Digests {
    md5: Md5,
    sha256: Option<PayloadHash>,
    checksum: Option<Hasher>,
    /// An additional CRC64NVME; see [`Self::of_part`].
    crc64: Option<Hasher>,
    /// The requested checksum algorithm, if it is MD5 or SHA-256 and that hash is computed anyway. One computation then
    /// serves both purposes.
    shared: Option<ChecksumAlgorithm>,
}

/// The final hashes of a body.
pub(crate) struct Hashes {
    pub md5: [u8; 16],
    /// The body's SHA-256, if the payload is signed as a whole.
    pub sha256: Option<[u8; 32]>,
    pub checksum: Option<Checksum>,
    pub crc64: Option<[u8; 8]>,
}

impl Digests {
    pub(super) fn new(payload_is_signed: bool, checksum: Option<ChecksumAlgorithm>) -> Self {
        let shared = checksum.filter(|algorithm| match algorithm {
            ChecksumAlgorithm::Md5 => true,
            ChecksumAlgorithm::Sha256 => payload_is_signed,
            _ => false,
        });
        Self {
            md5: Md5::new(),
            sha256: payload_is_signed.then(PayloadHash::default),
            checksum: checksum.filter(|_| shared.is_none()).map(Hasher::new),
            crc64: None,
            shared,
        }
    }

    /// Like [`Self::new`], but always computes the CRC64NVME. A copy of a part needs that by default, and would
    /// otherwise read the part again.
    pub(super) fn of_part(payload_is_signed: bool, checksum: Option<ChecksumAlgorithm>) -> Self {
        let crc64 = (checksum != Some(ChecksumAlgorithm::Crc64Nvme)).then(|| Hasher::new(ChecksumAlgorithm::Crc64Nvme));
        Self { crc64, ..Self::new(payload_is_signed, checksum) }
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        self.update_others(bytes);
    }

    /// Adds the pieces to all hashes of the body. Batches above `MAX_IN_PLACE_LEN` may wait for other bodies' MD5, so
    /// they never run on an async worker.
    fn take(&mut self, pieces: &[Bytes], turn: HashPermit) {
        if pieces.iter().map(Bytes::len).sum::<usize>() > MAX_IN_PLACE_LEN {
            pieces.iter().for_each(|piece| self.update_others(piece));
            // MD5 has its own concurrency limit, and its lanes fill only while many jobs wait for it.
            drop(turn);
            self.md5.update_batched(pieces);
        } else {
            pieces.iter().for_each(|piece| self.update(piece));
        }
    }

    /// Adds the pieces to all hashes of the body, with a thread each for MD5 and SHA-256. The calling thread first runs
    /// `meanwhile`, and then computes the checksums.
    fn update_in_parallel(&mut self, pieces: &[&[u8]], meanwhile: &mut dyn FnMut()) {
        let Self { md5, sha256, checksum, crc64, .. } = self;
        let mut checksums = || {
            meanwhile();
            for checksum in checksum.iter_mut().chain(&mut *crc64) {
                pieces.iter().for_each(|piece| checksum.update(piece));
            }
        };
        let mut others = || match sha256 {
            Some(sha256) => {
                parallel::join(&mut checksums, &mut || pieces.iter().for_each(|piece| sha256.update(piece)))
            }
            None => checksums(),
        };
        parallel::join(&mut others, &mut || pieces.iter().for_each(|piece| md5.update(piece)));
    }

    /// Updates every hash except MD5.
    fn update_others(&mut self, bytes: &[u8]) {
        if let Some(sha256) = &mut self.sha256 {
            sha256.update(bytes);
        }
        for checksum in self.checksum.iter_mut().chain(&mut self.crc64) {
            checksum.update(bytes);
        }
    }

    pub(super) fn finish(self) -> Hashes {
        let sha256 = self.sha256.map(PayloadHash::finish);
        let md5 = self.md5.finish();
        let shared = match self.shared {
            Some(ChecksumAlgorithm::Md5) => Some((ChecksumAlgorithm::Md5, &md5[..])),
            Some(algorithm) => sha256.as_ref().map(|sha256| (algorithm, &sha256[..])),
            None => None,
        };
        let checksum = match shared {
            Some((algorithm, value)) => {
                let value = Bytes::copy_from_slice(value);
                Some(Checksum { algorithm, kind: ChecksumKind::FullObject, value })
            }
            None => self.checksum.map(Hasher::finish),
        };
        let extra = self.crc64.map(Hasher::finish);
        let crc64 = extra.iter().chain(&checksum).find(|checksum| checksum.algorithm == ChecksumAlgorithm::Crc64Nvme);
        let crc64 = crc64.and_then(|checksum| checksum.value[..].try_into().ok());
        Hashes { md5, sha256, checksum, crc64 }
    }
}

/// A hashed chunk, ready to be written.
pub(crate) struct Hashed {
    pub hash: [u8; 32],
    /// The chunk's bytes, in order.
    pub pieces: Vec<Bytes>,
    pub is_compressed: bool,
}

/// The transformation applied to a body's bytes before they are stored.
pub(crate) enum Transform {
    None,
    Encrypt(DataKey),
    Compress(Packer),
}

struct Hashers {
    chunk: ChunkBuilder,
    body: Digests,
}

impl Hashers {
    fn new(body: Digests, transform: Transform) -> Self {
        let hasher = blake3::Hasher::new();
        Self { chunk: ChunkBuilder { hasher, pieces: Vec::new(), length: 0, transform, is_broken: false }, body }
    }

    /// Hashes a batch of buffers. If they are stored unchanged the chunk hash comes first, so that the chunk is written
    /// while the slower hashes run. Otherwise the body hashes must see the original bytes first.
    fn take(
        &mut self,
        blocks: Vec<Block>,
        mut end: Option<oneshot::Sender<Hashed>>,
        turn: HashPermit,
        in_parallel: bool,
    ) {
        let Self { chunk, body } = self;
        if chunk.would_change(&blocks) {
            if in_parallel {
                body.update_in_parallel(&Vec::from_iter(blocks.iter().map(Block::as_ref)), &mut || {});
            }
            for block in blocks {
                if !in_parallel {
                    body.update(block.as_ref());
                }
                chunk.add_transformed(block);
            }
            return chunk.send_to(end);
        }
        let pieces = Vec::from_iter(blocks.into_iter().map(Block::freeze));
        let mut hash_chunk = || {
            pieces.iter().for_each(|piece| chunk.add_unchanged(piece.clone()));
            chunk.send_to(end.take());
        };
        if in_parallel {
            body.update_in_parallel(&Vec::from_iter(pieces.iter().map(|piece| &piece[..])), &mut hash_chunk);
        } else {
            hash_chunk();
            body.take(&pieces, turn);
        }
    }
}

/// Transforms, hashes and collects the pieces of one chunk after another.
struct ChunkBuilder {
    hasher: blake3::Hasher,
    /// The pieces of the current chunk that have been hashed.
    pieces: Vec<Bytes>,
    /// Total length of `pieces`, in bytes.
    length: usize,
    transform: Transform,
    /// Whether encryption has failed, after which no further chunk is completed.
    is_broken: bool,
}

impl ChunkBuilder {
    fn would_change(&self, blocks: &[Block]) -> bool {
        match &self.transform {
            Transform::None => false,
            Transform::Encrypt(_) => true,
            Transform::Compress(_) => blocks.iter().any(|block| compression::may_shrink(block.as_ref())),
        }
    }

    fn add_transformed(&mut self, mut block: Block) {
        match &mut self.transform {
            Transform::None => {}
            Transform::Encrypt(key) => {
                if !block.seal(key, self.length / SEGMENT) {
                    tracing::error!("failed to encrypt a chunk");
                    self.is_broken = true;
                }
            }
            Transform::Compress(packer) => {
                let len = packer.compress(block.as_mut());
                block.truncate(len);
            }
        }
        self.add(block.freeze());
    }

    fn add_unchanged(&mut self, piece: Bytes) {
        if let Transform::Compress(packer) = &mut self.transform {
            packer.skip(piece.len());
        }
        self.add(piece);
    }

    /// Ends the chunk, if `end` is set.
    fn send_to(&mut self, end: Option<oneshot::Sender<Hashed>>) {
        if let Some(end) = end.filter(|_| !self.is_broken) {
            // A dropped receiver means that the upload has already failed.
            let _ = end.send(self.end_chunk());
        }
    }

    fn add(&mut self, piece: Bytes) {
        self.hasher.update(&piece);
        self.length += piece.len();
        self.pieces.push(piece);
    }

    fn end_chunk(&mut self) -> Hashed {
        let index = if let Transform::Compress(packer) = &mut self.transform { packer.finish() } else { None };
        let is_compressed = index.is_some();
        if let Some(index) = index {
            self.add(index);
        }
        let hash = *self.hasher.finalize().as_bytes();
        self.hasher.reset();
        self.length = 0;
        Hashed { hash, pieces: std::mem::take(&mut self.pieces), is_compressed }
    }
}

/// The hashing pipeline of one body. It hashes at most one batch of buffers ([`Block`]) at a time.
pub(crate) struct Lane {
    state: State,
    turns: HashPermits,
    size: Size,
}

enum State {
    Idle(Box<Hashers>),
    Busy(Job<Box<Hashers>>),
    /// A hashing job never returned: it panicked, or the process is shutting down.
    Broken,
}

impl Lane {
    /// Creates the hashing pipeline for a body. It also applies `transform` to the chunks.
    pub(super) fn new(body: Digests, transform: Transform, turns: HashPermits, size: Size) -> Self {
        Self { state: State::Idle(Box::new(Hashers::new(body, transform))), turns, size }
    }

    /// Whether more buffers can be submitted for hashing without waiting for the previous ones.
    pub(super) fn is_idle(&self) -> bool {
        match &self.state {
            State::Busy(job) => job.is_finished(),
            State::Idle(_) | State::Broken => true,
        }
    }

    /// Submits a chunk's next buffers for hashing, after waiting for the previous ones.
    pub(super) async fn feed(&mut self, blocks: Vec<Block>) -> Result<(), S3Error> {
        self.start(blocks, None).await
    }

    /// Submits a chunk's last buffers for hashing. The returned receiver yields the hashed chunk.
    pub(super) async fn end_chunk(&mut self, blocks: Vec<Block>) -> Result<oneshot::Receiver<Hashed>, S3Error> {
        let (end, hashed) = oneshot::channel();
        self.start(blocks, Some(end)).await?;
        Ok(hashed)
    }

    /// Waits until all submitted buffers are hashed, and returns the hashes of the whole body.
    pub(super) async fn finish(mut self) -> Result<Hashes, S3Error> {
        Ok(self.idle().await?.body.finish())
    }

    async fn start(&mut self, blocks: Vec<Block>, end: Option<oneshot::Sender<Hashed>>) -> Result<(), S3Error> {
        let mut hashers = self.idle().await?;
        let length: usize = blocks.iter().map(|block| block.as_ref().len()).sum();
        self.state = if length <= MAX_IN_PLACE_LEN {
            hashers.take(blocks, end, None, false);
            State::Idle(hashers)
        } else {
            let in_parallel = self.turns.allows_parallel(length);
            State::Busy(self.turns.run(self.size, length, move |turn| {
                hashers.take(blocks, end, turn, in_parallel);
                hashers
            }))
        };
        Ok(())
    }

    async fn idle(&mut self) -> Result<Box<Hashers>, S3Error> {
        match std::mem::replace(&mut self.state, State::Broken) {
            State::Idle(hashers) => Ok(hashers),
            State::Busy(job) => job.await.flatten().map_err(job_failed),
            State::Broken => Err(Code::InternalError.into()),
        }
    }
}

#[cfg(test)]
mod tests {

    use std::time::Duration;

    use cairn_storage_base::types::Form;
    use futures::FutureExt;
    use tokio::time::timeout;

    use super::super::pool::{BLOCK, Pool};
    use super::*;

    async fn batch(mut bytes: Bytes) -> Vec<Block> {
        let len = bytes.len();
        let mut chunk = Pool::new(len, 0, Duration::ZERO).open(len, 0, Form::Copies);
        let mut block = chunk.next_block(len, false).await.unwrap();
        assert_eq!(block.fill(&mut bytes, len), len);
        vec![block]
    }

    /// The paused clock does not advance while a thread hashes, so anything still pending after this is blocked.
    const BLOCKED_TIMEOUT: Duration = Duration::from_secs(1);

    fn lane(turns: &HashPermits, size: Size) -> Lane {
        Lane::new(Digests::new(false, None), Transform::None, turns.clone(), size)
    }

    #[tokio::test]
    async fn parallel_hashes_equal_serial_ones() {
        let body: Bytes = (0..2 * BLOCK).map(|at| (at % 251) as u8).collect();
        for (is_signed, is_compressed) in [(false, false), (true, false), (true, true)] {
            let mut results = Vec::new();
            for cpus in [1, 8] {
                let transform = if is_compressed { Transform::Compress(Packer::default()) } else { Transform::None };
                let digests = Digests::of_part(is_signed, Some(ChecksumAlgorithm::Crc32));
                let mut lane = Lane::new(digests, transform, HashPermits::for_cpus(cpus), Size::Large);
                assert_eq!(lane.turns.allows_parallel(BLOCK), cpus > 1);
                lane.feed(batch(body.slice(..BLOCK)).await).await.unwrap();
                let chunk = lane.end_chunk(batch(body.slice(BLOCK..)).await).await.unwrap().await.unwrap();
                let Hashes { md5, sha256, checksum, crc64 } = lane.finish().await.unwrap();
                results.push((chunk.hash, md5, sha256, checksum, crc64));
            }
            assert_eq!(results[0], results[1]);
        }
    }

    #[tokio::test]
    async fn hashes_run_in_parallel_only_while_cpus_are_idle() {
        let permits = HashPermits::for_cpus(2);
        let other = permits.run(Size::Large, BLOCK, drop);
        assert!(!permits.allows_parallel(BLOCK));
        other.await.unwrap().unwrap();
        assert!(permits.allows_parallel(BLOCK));
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_body_is_hashed_before_most_of_the_large_ones_that_wait() {
        let turns = HashPermits::for_cpus(1);
        let taken = turns.permits.try_acquire(1).unwrap();
        let mut waiting = Vec::new();
        for size in [[Size::Large; 12].as_slice(), &[Size::Small]].concat() {
            let mut lane = lane(&turns, size);
            let mut hashed = lane.end_chunk(batch(vec![7; BLOCK].into()).await).await.unwrap();
            assert!(timeout(BLOCKED_TIMEOUT, &mut hashed).await.is_err());
            waiting.push((lane, hashed));
        }
        // This waiter is behind the small body, but ahead of the large ones that have not been admitted yet.
        let next = turns.permits.acquire(1, Size::Small, 1);
        let mut next = std::pin::pin!(next);
        assert!(timeout(BLOCKED_TIMEOUT, &mut next).await.is_err());
        drop(taken);
        let _turn = next.await;
        let are_hashed: Vec<bool> = waiting.iter_mut().map(|(_, hashed)| hashed.try_recv().is_ok()).collect();
        assert_eq!(are_hashed, [&[true; 8][..], &[false; 4], &[true]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_batch_waits_for_a_permit_and_releases_it_without_being_polled() {
        let turns = HashPermits::for_cpus(1);
        let mut lane = lane(&turns, Size::Small);
        let body: Bytes = (0..=2 * MAX_IN_PLACE_LEN).map(|at| (at % 251) as u8).collect();
        let (short, long) = (batch(body.slice(..MAX_IN_PLACE_LEN)).await, batch(body.slice(MAX_IN_PLACE_LEN..)).await);
        let taken = turns.permits.try_acquire(1).unwrap();
        lane.feed(short).await.unwrap();
        assert!(lane.is_idle(), "a short batch needs no permit");
        let mut hashed = lane.end_chunk(long).now_or_never().unwrap().unwrap();
        assert!(timeout(BLOCKED_TIMEOUT, &mut hashed).await.is_err());
        drop(taken);
        assert_eq!(hashed.await.unwrap().hash, *blake3::hash(&body).as_bytes());
        assert!(timeout(BLOCKED_TIMEOUT, turns.permits.acquire(1, Size::Small, 1)).await.is_ok());
        assert_eq!(lane.finish().await.unwrap().md5[..], <md5::Md5 as md5::Digest>::digest(&body)[..]);
    }
}
