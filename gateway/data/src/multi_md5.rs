//! Multi-buffer MD5. MD5 costs more CPU than all other processing of a body, and its steps are serially dependent. But
//! hashing sixteen bodies in parallel SIMD lanes takes less time than hashing two in sequence. A job starts immediately
//! if a hashing slot is free; otherwise it joins a running batch of jobs when that batch starts its next buffers of
//! input.

use std::collections::VecDeque;
use std::sync::{LazyLock, mpsc};

use bytes::Bytes;
use cairn_storage_base::runtime;
use cairn_storage_digest::md5_lanes::{MAX_LANES, Md5Block, Md5State, hash_lanes};
use md5::block_api::compress;
use parking_lot::Mutex;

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
