//! Bytes in: cuts a body into chunks, has them hashed and written while more of it arrives, and judges it at its end.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_storage::meta::command::NewBody;
use cairn_storage::queue::Size;
use cairn_storage::types::{ChunkId, GroupId, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, ManifestId};
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::checksum::Asked;
use super::cipher::{DataKey, sealed_len, text_len};
use super::hash::{Digests, Hashed, Hashes, Lane};
use super::intake::Source;
use super::pool::{Block, Reservation};
use super::write::Written;
use super::{Shared, Since, Stored};
use crate::error::{Code, S3Error};

/// The first chunk after one that was cut because its client was slow, in bytes. It doubles from chunk to chunk.
const SLOW_CHUNK: usize = 256 << 10;

/// A client that fills a chunk slower than in so many stall times is taken for one that stalls.
const SLOW_STALLS: u32 = 6;

/// What a body must be.
pub(super) struct Terms {
    /// In bytes.
    pub length: u64,
    /// Otherwise it may be shorter.
    pub is_exact: bool,
    pub sha256: Option<[u8; 32]>,
    pub md5: Option<[u8; 16]>,
    pub checksum: Asked,
    pub may_inline: bool,
    /// Of what is to be encrypted.
    pub key: Option<DataKey>,
}

/// See `DataPath::store`.
pub(super) async fn store(
    shared: &Arc<Shared>,
    group: GroupId,
    mut source: Source,
    terms: Terms,
) -> Result<Stored, S3Error> {
    let digests = Digests::new(terms.sha256.is_some(), terms.checksum.algorithm);
    let inline = terms.may_inline && terms.length <= shared.settings.inline_max as u64;
    let mut seal = None;
    let (hashes, size, (body, since)) = if inline || terms.length == 0 {
        let (hashes, mut bytes) = whole(shared, &mut source, digests, &terms).await?;
        terms.judge(source, &hashes)?;
        let size = bytes.len() as u64;
        if let Some(key) = terms.key.as_ref().filter(|_| size > 0) {
            seal = Some(key.seal_inline(&mut bytes).ok_or(Code::InternalError)?);
        }
        let inline = NewBody::Inline { id: ManifestId::random(), bytes: bytes.freeze() };
        (hashes, size, (if size == 0 { NewBody::Empty } else { inline }, Since::now()))
    } else {
        let mut cutter = Cutter::new(shared.clone(), group, digests, &terms);
        cutter.take_all(&mut source, terms.is_exact).await?;
        let Cutter { lane, writes, taken: size, .. } = cutter;
        let hashes = lane.finish().await?;
        terms.judge(source, &hashes)?;
        let written = writes.finish().await?;
        let body = match size {
            0 => (NewBody::Empty, Since::now()),
            _ => shared.writer.body(written, shared.settings.third_copy_wait).await?,
        };
        (hashes, size, body)
    };
    metrics::counter!("cairn_received_bytes_total").increment(size);
    let md5 = terms.key.as_ref().map_or(hashes.md5, |key| key.etag(hashes.md5));
    Ok(Stored { size, md5, checksum: hashes.checksum, body, since, seal })
}

impl Terms {
    /// The end of the body was reached: is it what was announced?
    fn judge(&self, source: Source, hashes: &Hashes) -> Result<(), S3Error> {
        let trailers = source.finish()?;
        if self.sha256.is_some() && self.sha256 != hashes.sha256 {
            return Err(Code::XAmzContentSHA256Mismatch.into());
        }
        if self.md5.is_some_and(|md5| md5 != hashes.md5) {
            return Err(S3Error::with(
                Code::BadDigest,
                "The Content-MD5 you specified did not match what we received.",
            ));
        }
        self.checksum.check(hashes.checksum.as_ref(), &trailers)
    }
}

/// A short body in one buffer of its own: the client's pieces may be small parts of large buffers.
async fn whole(
    shared: &Shared,
    source: &mut Source,
    mut digests: Digests,
    terms: &Terms,
) -> Result<(Hashes, BytesMut), S3Error> {
    let expected = usize::try_from(terms.length).map_err(|_| Code::InternalError)?;
    let mut bytes = BytesMut::with_capacity(expected);
    let read = async {
        while let Some(piece) = source.next().await? {
            if bytes.len() + piece.len() > expected {
                return Err(too_long(terms.is_exact));
            }
            bytes.extend_from_slice(&piece);
        }
        Ok::<_, S3Error>(())
    };
    // A bound for all of it: so few bytes are no reason to keep a request open.
    match timeout(shared.settings.idle, read).await {
        Ok(result) => result?,
        Err(_) => return Err(source.timed_out()),
    }
    if terms.is_exact && bytes.len() < expected {
        return Err(Code::IncompleteBody.into());
    }
    digests.update(&bytes);
    Ok((digests.finish(), bytes))
}

fn too_long(is_exact: bool) -> S3Error {
    if !is_exact {
        return Code::EntityTooLarge.into();
    }
    S3Error::with(Code::IncompleteBody, "The body is longer than its headers said.")
}

/// The length of the next chunk, in bytes, of a body of which `remaining` bytes are still to come after `chunks`
/// chunks, of which none can have more than `longest`. Aims at half of the chunks that a body may have, so that there is
/// room for chunks that are cut short. `None` where what remains does not fit any more.
fn chunk_len((preferred, longest): (usize, usize), remaining: u64, chunks: usize) -> Option<usize> {
    let fits = |left: usize| (left > 0).then(|| remaining.div_ceil(left as u64)).filter(|len| *len <= longest as u64);
    let left = MAX_CHUNKS_PER_BODY.saturating_sub(chunks);
    let least = fits(left.saturating_sub(MAX_CHUNKS_PER_BODY / 2)).or_else(|| fits(left))?;
    let len = least.max(preferred.min(longest) as u64).min(remaining);
    usize::try_from(len).ok()
}

/// The chunk that is being filled.
struct Open {
    room: Reservation,
    block: Option<Block>,
    filled: usize,
    /// The chunk is complete at this length, in bytes.
    goal: usize,
    since: Instant,
}

/// A body on its way into chunks.
struct Cutter {
    shared: Arc<Shared>,
    /// Of the body, in bytes.
    length: u64,
    /// How many of them were put into chunks.
    taken: u64,
    chunks: usize,
    is_sealed: bool,
    /// How long its chunks should be, and may be. Encryption takes some of the room.
    chunk_size: usize,
    longest: usize,
    /// How long this client's chunks should be: less, after it has stalled.
    appetite: usize,
    open: Option<Open>,
    /// Full blocks of the open chunk that were not handed to the lane yet.
    unhashed: Vec<Block>,
    lane: Lane,
    writes: Writes,
}

impl Cutter {
    fn new(shared: Arc<Shared>, group: GroupId, digests: Digests, terms: &Terms) -> Self {
        let is_sealed = terms.key.is_some();
        let [chunk_size, longest] =
            [shared.settings.chunk_size, MAX_CHUNK_LEN].map(|room| if is_sealed { text_len(room) } else { room });
        Self {
            writes: Writes::new(shared.clone(), group),
            length: terms.length,
            taken: 0,
            chunks: 0,
            is_sealed,
            chunk_size,
            longest,
            appetite: chunk_size,
            open: None,
            unhashed: Vec::new(),
            lane: Lane::new(digests, terms.key.clone(), shared.turns.clone(), Size::of(terms.length)),
            shared,
        }
    }

    /// Reads the source to its end. All its bytes are then in chunks that are written or under way.
    async fn take_all(&mut self, source: &mut Source, is_exact: bool) -> Result<(), S3Error> {
        while let Some(mut piece) = self.next_piece(source).await? {
            if piece.len() as u64 > self.length - self.taken {
                return Err(too_long(is_exact));
            }
            self.writes.keep()?;
            while !piece.is_empty() {
                self.fill(&mut piece).await?;
            }
        }
        if is_exact && self.taken < self.length {
            return Err(Code::IncompleteBody.into());
        }
        // One is still open where there were fewer bytes than there could be.
        self.end_chunk().await
    }

    /// The next bytes from the source. While it is silent, and others wait for the pool, the open chunk is cut where
    /// it stands.
    async fn next_piece(&mut self, source: &mut Source) -> Result<Option<Bytes>, S3Error> {
        let (stall, idle) = (self.shared.settings.stall, self.shared.settings.idle);
        let mut silent = Duration::ZERO;
        loop {
            if let Ok(piece) = timeout(stall, source.next()).await {
                let piece = piece?;
                let slow = |open: &Open| open.since.elapsed() > stall * SLOW_STALLS;
                if piece.is_some() && self.open.as_ref().is_some_and(slow) {
                    self.cut_if_others_wait().await?;
                }
                return Ok(piece);
            }
            silent += stall;
            if silent >= idle {
                return Err(source.timed_out());
            }
            self.cut_if_others_wait().await?;
        }
    }

    async fn cut_if_others_wait(&mut self) -> Result<(), S3Error> {
        if self.open.is_none() || !self.shared.pool.is_contended() {
            return Ok(());
        }
        if chunk_len((SLOW_CHUNK, self.longest), self.length - self.taken, self.chunks + 1).is_none() {
            // So many chunks of this body were cut already that the rest would not fit.
            return Err(Code::SlowDown.into());
        }
        metrics::counter!("cairn_stalled_chunks_total").increment(1);
        self.appetite = SLOW_CHUNK.min(self.chunk_size);
        self.end_chunk().await
    }

    /// Moves bytes from the front of `piece` into the open chunk, at most to the end of a block.
    async fn fill(&mut self, piece: &mut Bytes) -> Result<(), S3Error> {
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let open = self.open_chunk().await?;
                self.open.insert(open)
            }
        };
        let block = match &mut open.block {
            Some(block) => block,
            None => open.block.insert(open.room.block(self.is_sealed).ok_or(Code::InternalError)?),
        };
        let count = block.fill(piece, open.goal - open.filled);
        open.filled += count;
        self.taken += count as u64;
        let (is_full, is_complete) = (block.is_full(), open.filled >= open.goal);
        if is_full {
            self.unhashed.extend(open.block.take());
        }
        if is_complete {
            self.appetite = self.appetite.saturating_mul(2).min(self.chunk_size);
            return self.end_chunk().await;
        }
        if is_full && self.lane.is_idle() && !self.writes.is_backed_up()? {
            self.lane.feed(std::mem::take(&mut self.unhashed)).await?;
        }
        Ok(())
    }

    async fn open_chunk(&mut self) -> Result<Open, S3Error> {
        let lengths = (self.appetite, self.longest);
        let goal = chunk_len(lengths, self.length - self.taken, self.chunks).ok_or(Code::EntityTooLarge)?;
        let room = if self.is_sealed { sealed_len(goal) } else { goal };
        let room = self.shared.pool.reserve(room, self.shared.settings.pool_wait).await.ok_or(Code::SlowDown)?;
        Ok(Open { room, block: None, filled: 0, goal, since: Instant::now() })
    }

    /// The open chunk goes on its way as it is.
    async fn end_chunk(&mut self) -> Result<(), S3Error> {
        let Some(Open { block, room, filled, .. }) = self.open.take() else { return Ok(()) };
        drop(room);
        self.unhashed.extend(block);
        self.chunks += 1;
        if self.writes.is_backed_up()? {
            // The disks set the pace, so its hashes are not needed yet. The first upload that can go on takes all that
            // wait along: together they fill the SIMD lanes of MD5.
            tokio::select! {
                written = self.writes.wait_for_one() => written.map(|()| self.shared.hash_now.notify_waiters())?,
                () = self.shared.hash_now.notified() => {}
            }
        }
        let hashed = self.lane.end_chunk(std::mem::take(&mut self.unhashed)).await?;
        self.writes.start(hashed, filled).await
    }
}

/// The chunks of one body on their way to the disks. Dropped, they are given up.
struct Writes {
    shared: Arc<Shared>,
    group: GroupId,
    tasks: JoinSet<Result<(usize, Written), S3Error>>,
    started: usize,
    done: Vec<(usize, Written)>,
    /// When those that are done were last touched, and by which task.
    kept: (Since, Option<AbortOnDropHandle<()>>),
    keep_every_ms: u64,
}

impl Writes {
    fn new(shared: Arc<Shared>, group: GroupId) -> Self {
        let (kept, keep_every_ms) = ((Since::now(), None), shared.writer.keep_every_ms());
        Self { shared, group, tasks: JoinSet::new(), started: 0, done: Vec::new(), kept, keep_every_ms }
    }

    /// Keeps the first chunks of a slow upload from being taken for garbage.
    fn keep(&mut self) -> Result<(), S3Error> {
        if self.kept.0.age_ms() >= self.keep_every_ms {
            self.note_ended()?;
            let task = self.shared.writer.keep(self.done.iter().map(|(_, written)| written));
            self.kept = (Since::now(), Some(AbortOnDropHandle::new(task)));
        }
        Ok(())
    }

    /// Starts the next chunk, of so many bytes of the body, when there is room among those under way.
    async fn start(&mut self, hashed: oneshot::Receiver<Hashed>, length: usize) -> Result<(), S3Error> {
        let length = u32::try_from(length).map_err(|_| Code::InternalError)?;
        while self.tasks.len() >= self.shared.settings.chunks_in_flight {
            self.wait_for_one().await?;
        }
        let (shared, group, place) = (self.shared.clone(), self.group, self.started);
        self.started += 1;
        self.tasks.spawn(async move {
            let Hashed { hash, pieces } = hashed.await.map_err(|_| Code::InternalError)?;
            let id = ChunkId { group, hash };
            shared.reader.recent.keep(id, &pieces);
            Ok((place, shared.writer.write(id, pieces, length).await?))
        });
        Ok(())
    }

    /// Whether another chunk would have to wait while the disks have several to write.
    fn is_backed_up(&mut self) -> Result<bool, S3Error> {
        self.note_ended()?;
        Ok(self.tasks.len() >= self.shared.settings.chunks_in_flight.max(2))
    }

    fn note_ended(&mut self) -> Result<(), S3Error> {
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
            tracing::error!(%error, "the task of a chunk did not come back");
            Code::InternalError
        })?;
        self.done.push(written?);
        Ok(())
    }

    /// All the chunks, in order, when the last of them is written.
    async fn finish(mut self) -> Result<Vec<Written>, S3Error> {
        while !self.tasks.is_empty() {
            self.wait_for_one().await?;
        }
        self.done.sort_unstable_by_key(|(place, _)| *place);
        Ok(self.done.into_iter().map(|(_, written)| written).collect())
    }
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
