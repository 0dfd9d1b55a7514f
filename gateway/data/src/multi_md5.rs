//! Multi-buffer MD5. MD5 costs more CPU than all other processing of a body, and its steps are serially dependent. But
//! hashing sixteen bodies in parallel SIMD lanes takes less time than hashing two in sequence. A job starts immediately
//! if a hashing slot is free; otherwise it joins a running batch of jobs when that batch starts its next buffers of
//! input.

use std::collections::VecDeque;
use std::hint::black_box;
use std::sync::{LazyLock, mpsc};

use bytes::Bytes;
use cairn_storage_base::runtime;
use fearless_simd::prelude::*;
use fearless_simd::{Level, Simd, dispatch, u32x8, u32x16};
use md5::block_api::compress;
use parking_lot::Mutex;

const MAX_LANES: usize = 16;

type Md5Block = [u8; 64];
type Md5State = [u32; 4];

/// Incremental MD5 state for one body (RFC 1321).
#[derive(Clone)]
pub(crate) struct BatchedMd5 {
    state: Md5State,
    /// The number of bytes hashed so far.
    length: u64,
    /// Buffered input, less than one block.
    partial_block: Vec<u8>,
}

impl BatchedMd5 {
    pub(super) fn new() -> Self {
        Self { state: [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476], length: 0, partial_block: Vec::new() }
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        let (blocks, rest) = self.complete_partial_block(bytes).as_chunks();
        compress(&mut self.state, blocks);
        self.partial_block.extend_from_slice(rest);
    }

    /// Hashes `buffers`, batched with other bodies if any are waiting. Blocks for milliseconds.
    pub(super) fn update_batched(&mut self, buffers: &[Bytes]) {
        match MD5_QUEUE.run_job(Md5Job { md5: self.clone(), buffers: buffers.iter().cloned().collect() }) {
            Some(md5) => *self = md5,
            None => buffers.iter().for_each(|buffer| self.update(buffer)),
        }
    }

    /// Counts `bytes` as input, uses the first of them to complete the buffered partial block, and returns the rest.
    fn complete_partial_block<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        self.length = self.length.wrapping_add(bytes.len() as u64);
        if self.partial_block.is_empty() {
            return bytes;
        }
        let (first, others) = bytes.split_at(bytes.len().min(size_of::<Md5Block>() - self.partial_block.len()));
        self.partial_block.extend_from_slice(first);
        if let ([block], []) = self.partial_block.as_chunks() {
            compress(&mut self.state, &[*block]);
            self.partial_block.clear();
        }
        others
    }

    pub(super) fn finish(mut self) -> [u8; 16] {
        let bits = self.length.wrapping_mul(8);
        let mut end = vec![0x80];
        end.resize(1 + (119 - self.partial_block.len()) % 64, 0);
        end.extend_from_slice(&bits.to_le_bytes());
        self.update(&end);
        let mut out = [0; 16];
        for (word_bytes, word) in out.as_chunks_mut().0.iter_mut().zip(self.state) {
            *word_bytes = word.to_le_bytes();
        }
        out
    }
}

/// The hash state and remaining input of one body.
struct Md5Job {
    md5: BatchedMd5,
    buffers: VecDeque<Bytes>,
}

/// A queued job, and the channel that wakes its thread.
type QueuedJob = (Md5Job, mpsc::SyncSender<Wakeup>);

/// The message that wakes a thread whose job was queued.
enum Wakeup {
    Done(BatchedMd5),
    /// The thread now has a hashing slot. It must continue the job itself, and batch other waiting jobs with it.
    Lead(Md5Job),
}

/// The process's queue of MD5 jobs. It has a hashing slot for every second CPU, since MD5 is half of the work on a
/// body. With more slots, no jobs would queue up to be batched.
static MD5_QUEUE: LazyLock<Md5Queue> = LazyLock::new(|| Md5Queue::new(runtime::cpu_count().div_ceil(2)));

/// Hands out hashing slots, and queues the jobs that find none free.
struct Md5Queue(Mutex<Md5QueueState>);

struct Md5QueueState {
    waiting: VecDeque<QueuedJob>,
    free_slots: usize,
}

impl Md5Queue {
    fn new(threads: usize) -> Self {
        Self(Mutex::new(Md5QueueState { waiting: VecDeque::new(), free_slots: threads }))
    }

    /// Runs a job to completion. Returns `None` if another thread took the job into its batch and then panicked.
    fn run_job(&self, job: Md5Job) -> Option<BatchedMd5> {
        let mut own_job = match self.acquire_slot(job)? {
            Wakeup::Done(md5) => return Some(md5),
            Wakeup::Lead(job) => job,
        };
        let mut slot = HashingSlot { queue: self, batch: Vec::new() };
        while !own_job.buffers.is_empty() {
            slot.fill_lanes();
            hash_next_buffers(slot.batch.iter_mut().map(|(job, _)| job).chain([&mut own_job]));
            for (job, waker) in slot.batch.extract_if(.., |(job, _)| job.buffers.is_empty()) {
                // The thread is blocked on this channel only.
                let _ = waker.send(Wakeup::Done(job.md5));
            }
        }
        Some(own_job.md5)
    }

    /// Takes a hashing slot for the job. If none is free, queues the job and waits until another thread has finished it
    /// or passes a slot on.
    fn acquire_slot(&self, job: Md5Job) -> Option<Wakeup> {
        let (waker, receiver) = mpsc::sync_channel(1);
        {
            let Md5QueueState { waiting, free_slots } = &mut *self.0.lock();
            if *free_slots > 0 {
                *free_slots -= 1;
                return Some(Wakeup::Lead(job));
            }
            waiting.push_back((job, waker));
        }
        receiver.recv().ok()
    }
}

/// A hashing slot and the jobs batched in it. On drop, the slot passes to the first unfinished job of the batch, or
/// else to the first waiting job.
struct HashingSlot<'a> {
    queue: &'a Md5Queue,
    batch: Vec<QueuedJob>,
}

impl HashingSlot<'_> {
    /// Fills the free SIMD lanes with waiting jobs.
    fn fill_lanes(&mut self) {
        let waiting = &mut self.queue.0.lock().waiting;
        let count = waiting.len().min(MAX_LANES - 1 - self.batch.len());
        self.batch.extend(waiting.drain(..count));
    }
}

impl Drop for HashingSlot<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Their jobs may be in the middle of a buffer.
            self.batch.clear();
        }
        let Md5QueueState { waiting, free_slots } = &mut *self.queue.0.lock();
        self.batch.drain(..).rev().for_each(|unfinished| waiting.push_front(unfinished));
        *free_slots += 1;
        while *free_slots > 0
            && let Some((job, waker)) = waiting.pop_front()
        {
            *free_slots -= usize::from(waker.send(Wakeup::Lead(job)).is_ok());
        }
    }
}

/// Hashes one buffer of each of at most [`MAX_LANES`] jobs.
fn hash_next_buffers<'a>(jobs: impl Iterator<Item = &'a mut Md5Job>) {
    let mut next: Vec<_> = jobs.filter_map(|job| Some((job.buffers.pop_front()?, &mut job.md5))).collect();
    let lanes = next.iter_mut().map(|(buffer, md5)| {
        let (blocks, rest) = md5.complete_partial_block(buffer).as_chunks();
        md5.partial_block.extend_from_slice(rest);
        (&mut md5.state, blocks)
    });
    hash_lanes(lanes.collect());
}

/// The input of one SIMD lane: a body's MD5 state, and the blocks that are to be added to it.
type SimdLane<'a> = (&'a mut Md5State, &'a [Md5Block]);

fn hash_lanes(mut lanes: Vec<SimdLane<'_>>) {
    while lanes.len() > 1 {
        let count = lanes.iter().map(|(_, blocks)| blocks.len()).min().unwrap_or(0);
        dispatch!(Level::new(), simd => compress_all(simd, &mut lanes, count));
        lanes.iter_mut().for_each(|(_, blocks)| *blocks = &blocks[count..]);
        lanes.retain(|(_, blocks)| !blocks.is_empty());
    }
    lanes.into_iter().for_each(|(state, blocks)| compress(state, blocks));
}

/// Compresses the first `count` blocks of each lane. Uses 16 SIMD lanes only for more than 8 bodies and with registers
/// of at least 256 bits, because a 16-lane pass is slower than an 8-lane one.
#[inline(always)]
fn compress_all<S: Simd>(simd: S, lanes: &mut [SimdLane<'_>], count: usize) {
    if lanes.len() > 8 && size_of::<S::u32s>() >= size_of::<[u32; 8]>() {
        return compress_lanes::<S, u32x16<S>, 16>(simd, lanes, count);
    }
    for lanes in lanes.chunks_mut(8) {
        compress_lanes::<S, u32x8<S>, 8>(simd, lanes, count);
    }
}

/// MD5's step constants (RFC 1321, 3.4): the integer parts of 2^32 times the absolute sines of 1 to 64.
#[rustfmt::skip]
const SINES: [u32; 64] = [
    0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee, 0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
    0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be, 0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa, 0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
    0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed, 0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c, 0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
    0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05, 0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039, 0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
    0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1, 0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
];

/// Adds the first `count` blocks of each of 1 to `N` bodies to that body's MD5 state. `V` is a vector of `N` lanes, 8
/// or 16.
#[inline(always)]
fn compress_lanes<S: Simd, V: SimdInt<S, Element = u32>, const N: usize>(
    simd: S,
    bodies: &mut [SimdLane<'_>],
    count: usize,
) {
    // Unused lanes hash the last body again; their result is discarded.
    let body = |lane: usize| &bodies[lane.min(bodies.len() - 1)];
    let lanes: [&[Md5Block]; N] = std::array::from_fn(|lane| &body(lane).1[..count]);
    let mut state = [0, 1, 2, 3].map(|word| V::from_fn(simd, |lane| body(lane).0[word]));
    // The compiler would add a known constant last in each step, which puts it on the critical path.
    let sines = black_box(&SINES);
    for at in 0..count {
        let words = &transpose_block(simd, &lanes, at);
        let mut next = state;
        run_round(&mut next, words, &sines[..16], |step| step, [7, 12, 17, 22], |b, c, d| d ^ (b & (c ^ d)));
        run_round(&mut next, words, &sines[16..32], |step| 5 * step + 1, [5, 9, 14, 20], |b, c, d| c ^ (d & (b ^ c)));
        run_round(&mut next, words, &sines[32..48], |step| 3 * step + 5, [4, 11, 16, 23], |b, c, d| b ^ c ^ d);
        run_round(&mut next, words, &sines[48..], |step| 7 * step, [6, 10, 15, 21], |b, c, d| c ^ (b | !d));
        for (word, next) in state.iter_mut().zip(next) {
            *word += next;
        }
    }
    for (lane, (lane_state, _)) in bodies.iter_mut().enumerate() {
        **lane_state = state.map(|words| words[lane]);
    }
}

/// Returns the sixteen words of block `at`, each gathered from all lanes. A square of `N` rows is transposed by
/// interleaving its upper half with its lower half log2(`N`) times.
#[inline(always)]
fn transpose_block<S: Simd, V: SimdInt<S, Element = u32>, const N: usize>(
    simd: S,
    lanes: &[&[Md5Block]; N],
    at: usize,
) -> [V; 16] {
    let mut words = [V::splat(simd, 0); 16];
    for (square, rows) in words.as_chunks_mut::<N>().0.iter_mut().enumerate() {
        for (row, blocks) in rows.iter_mut().zip(lanes) {
            let mut numbers = [0; N];
            for (number, word_bytes) in numbers.iter_mut().zip(&blocks[at].as_chunks().0[square * N..]) {
                *number = u32::from_le_bytes(*word_bytes);
            }
            *row = V::from_slice(simd, &numbers);
        }
        for _ in 0..N.ilog2() {
            let before = *rows;
            for row in 0..N / 2 {
                (rows[2 * row], rows[2 * row + 1]) = before[row].interleave(before[row + N / 2]);
            }
        }
    }
    words
}

/// Runs one of MD5's four rounds. `word` selects each step's input word, `shifts` gives the rotations, and `mix`
/// combines three words of the state.
#[inline(always)]
fn run_round<S: Simd, V: SimdInt<S, Element = u32>>(
    state: &mut [V; 4],
    words: &[V; 16],
    sines: &[u32],
    word: impl Fn(usize) -> usize,
    shifts: [u32; 4],
    mix: impl Fn(V, V, V) -> V,
) {
    let [mut a, mut b, mut c, mut d] = *state;
    // Unrolled, so that every index and shift is a compile-time constant.
    macro_rules! step {
        ($a:ident, $b:ident, $c:ident, $d:ident, $step:expr) => {
            let sum = $a + (words[word($step) % 16] + sines[$step]) + mix($b, $c, $d);
            $a = $b + ((sum << shifts[$step % 4]) | (sum >> (32 - shifts[$step % 4])));
        };
    }
    macro_rules! four_steps {
        ($first:expr) => {
            step!(a, b, c, d, $first);
            step!(d, a, b, c, $first + 1);
            step!(c, d, a, b, $first + 2);
            step!(b, c, d, a, $first + 3);
        };
    }
    four_steps!(0);
    four_steps!(4);
    four_steps!(8);
    four_steps!(12);
    *state = [a, b, c, d];
}

#[cfg(test)]
mod tests {

    use md5::Digest;

    use super::*;

    fn sample_bytes(length: usize, seed: usize) -> Bytes {
        (0..length).map(|at| (at * 31 + at / 251 + seed * 7) as u8).collect()
    }

    fn reference_md5(bytes: &[u8]) -> [u8; 16] {
        md5::Md5::digest(bytes).into()
    }

    #[test]
    fn bodies_of_every_length_have_their_md5_however_they_are_cut() {
        for length in (0..200).chain([4095, 4096, 70_000]) {
            let all = sample_bytes(length, 1);
            for cut in [1, 55, 64, 65, 1000] {
                let mut serial = BatchedMd5::new();
                let mut batched = BatchedMd5::new();
                for buffer in all.chunks(cut) {
                    serial.update(buffer);
                    batched.update_batched(&[all.slice_ref(buffer)]);
                }
                assert_eq!(serial.finish(), reference_md5(&all), "{length} bytes, cut every {cut}");
                assert_eq!(batched.finish(), reference_md5(&all), "{length} bytes, cut every {cut}");
            }
        }
    }

    #[test]
    fn lanes_do_not_mix_whatever_their_number_and_their_lengths() {
        for count in 1..=MAX_LANES {
            for lengths in [[64; 8], [640, 64, 0, 6400, 64_000, 640, 128, 1024]] {
                let bodies: Vec<Bytes> = (0..count).map(|lane| sample_bytes(lengths[lane % 8], lane)).collect();
                let mut states = vec![BatchedMd5::new().state; count];
                hash_lanes(states.iter_mut().zip(&bodies).map(|(state, body)| (state, body.as_chunks().0)).collect());
                for (body, state) in bodies.iter().zip(states) {
                    let whole = BatchedMd5 { state, length: body.len() as u64, partial_block: Vec::new() };
                    assert_eq!(whole.finish(), reference_md5(body), "{count} lanes, {} bytes", body.len());
                }
            }
        }
    }

    #[test]
    fn concurrent_bodies_each_get_their_own_md5() {
        std::thread::scope(|scope| {
            for thread in 0..20 {
                scope.spawn(move || {
                    let body = sample_bytes(1_000_000 + thread * 1001, thread);
                    let mut md5 = BatchedMd5::new();
                    let buffers: Vec<_> = body.chunks(100_000 + thread).map(|buffer| body.slice_ref(buffer)).collect();
                    buffers.chunks(1 + thread % 4).for_each(|buffers| md5.update_batched(buffers));
                    assert_eq!(md5.finish(), reference_md5(&body), "thread {thread}");
                });
            }
        });
    }

    fn job(buffers: &[Bytes]) -> Md5Job {
        Md5Job { md5: BatchedMd5::new(), buffers: buffers.iter().cloned().collect() }
    }

    /// Queues a job although a slot is free, as if it had arrived just after the next call to `run_job`.
    fn enqueue_job(queue: &Md5Queue, buffers: &[Bytes]) -> mpsc::Receiver<Wakeup> {
        let (waker, receiver) = mpsc::sync_channel(1);
        queue.0.lock().waiting.push_back((job(buffers), waker));
        receiver
    }

    #[test]
    fn the_leader_finishes_shorter_jobs_and_passes_its_slot_to_a_longer_one() {
        let queue = Md5Queue::new(1);
        let buffers: Vec<Bytes> = (0..5).map(|seed| sample_bytes(1000 + seed, seed)).collect();
        let longer = enqueue_job(&queue, &buffers);
        let shorter = enqueue_job(&queue, &buffers[4..]);
        assert_eq!(queue.run_job(job(&buffers[1..3])).unwrap().finish(), reference_md5(&buffers[1..3].concat()));
        let Ok(Wakeup::Done(md5)) = shorter.try_recv() else { panic!("the shorter job was not batched") };
        assert_eq!(md5.finish(), reference_md5(&buffers[4]));
        let Ok(Wakeup::Lead(Md5Job { mut md5, buffers: left })) = longer.try_recv() else {
            panic!("the longer job did not get the slot")
        };
        assert_eq!((left.len(), queue.0.lock().free_slots), (3, 0));
        left.iter().for_each(|buffer| md5.update(buffer));
        assert_eq!(md5.finish(), reference_md5(&buffers.concat()));
    }

    #[test]
    fn a_leader_that_panics_frees_its_slot_and_drops_its_batch() {
        let queue = Md5Queue::new(0);
        let receiver = enqueue_job(&queue, &[sample_bytes(64, 1)]);
        let lead = || {
            let mut slot = HashingSlot { queue: &queue, batch: Vec::new() };
            slot.fill_lanes();
            panic!("in the middle of a piece");
        };
        assert!(std::thread::scope(|scope| scope.spawn(lead).join()).is_err());
        assert!(receiver.recv().is_err());
        assert_eq!(queue.0.lock().free_slots, 1);
    }
}
