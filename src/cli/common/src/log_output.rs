//! The output of a server process, which never blocks or fails its caller.
//!
//! Standard error and standard output each have a bounded queue and a thread that writes it. Lines that do not fit the
//! queue, or that the stream refuses, are dropped and counted. A process that is killed loses the lines still queued.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use cairn_storage_base::supervisor::{self, tasks};
use rustix::io::Errno;

/// The most bytes, and the most entries, that wait for one stream.
const MAX_QUEUED_BYTES: usize = 2 << 20;
const MAX_QUEUED_ENTRIES: usize = 8192;
/// How long [`flush`] waits for a blocked stream.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static STDERR_QUEUE: OnceLock<LogOutputQueue> = OnceLock::new();
static STDOUT_QUEUE: OnceLock<LogOutputQueue> = OnceLock::new();

/// Starts the writing threads.
///
/// # Errors
/// A thread cannot be created.
pub fn start() -> io::Result<()> {
    // After a second call, the new queues are dropped, which ends their threads.
    let _ = STDERR_QUEUE.set(LogOutputQueue::start(io::stderr())?);
    let _ = STDOUT_QUEUE.set(LogOutputQueue::start(io::stdout())?);
    Ok(())
}

/// Queues whole lines for standard error. Before [`start`], it writes them directly.
pub fn queue_for_stderr(lines: &[u8]) {
    match STDERR_QUEUE.get() {
        Some(queue) => queue.push_or_drop(lines),
        None => drop(write_until_error(io::stderr().as_fd(), lines)),
    }
}

/// Queues whole lines for standard output. Before [`start`], it writes them directly.
pub fn queue_for_stdout(lines: &[u8]) {
    match STDOUT_QUEUE.get() {
        Some(queue) => queue.push_or_drop(lines),
        None => drop(write_until_error(io::stdout().as_fd(), lines)),
    }
}

/// Blocks the thread until the queued lines are written, for at most a second.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    queues().for_each(|queue| queue.flush(deadline));
}

/// Returns the number of lines dropped since the process started.
pub fn dropped_lines() -> u64 {
    queues().map(|queue| queue.counts.dropped_lines.load(Ordering::Relaxed)).sum()
}

fn queues() -> impl Iterator<Item = &'static LogOutputQueue> {
    STDERR_QUEUE.get().into_iter().chain(STDOUT_QUEUE.get())
}

struct LogOutputQueue {
    entries: mpsc::SyncSender<LogQueueEntry>,
    counts: Arc<LogQueueCounters>,
}

enum LogQueueEntry {
    Lines(Box<[u8]>),
    /// Dropped once all earlier entries are written.
    Flush(mpsc::Sender<()>),
}

#[derive(Default)]
struct LogQueueCounters {
    queued_bytes: AtomicUsize,
    dropped_lines: AtomicU64,
}

impl LogQueueCounters {
    fn count_dropped(&self, lines: &[u8]) {
        self.dropped_lines.fetch_add(lines.split_inclusive(|byte| *byte == b'\n').count() as u64, Ordering::Relaxed);
    }
}

impl LogOutputQueue {
    fn start(stream: impl AsFd + Send + 'static) -> io::Result<Self> {
        let (entries, receiver) = mpsc::sync_channel(MAX_QUEUED_ENTRIES);
        let queue = Self { entries, counts: Arc::default() };
        let counts = queue.counts.clone();
        tasks::LOG.spawn_thread(move || drain_queue(&receiver, stream.as_fd(), &counts))?;
        Ok(queue)
    }

    fn push_or_drop(&self, lines: &[u8]) {
        let queued = self.counts.queued_bytes.fetch_add(lines.len(), Ordering::Relaxed) + lines.len();
        if queued > MAX_QUEUED_BYTES || self.entries.try_send(LogQueueEntry::Lines(lines.into())).is_err() {
            self.counts.queued_bytes.fetch_sub(lines.len(), Ordering::Relaxed);
            self.counts.count_dropped(lines);
        }
    }

    fn flush(&self, deadline: Instant) {
        let (flush_sender, flush_receiver) = mpsc::channel();
        if self.entries.try_send(LogQueueEntry::Flush(flush_sender)).is_ok() {
            let _ = flush_receiver.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        }
    }
}

/// Writes the entries of a queue. Once the stream has caught up after a loss, it logs the number of dropped lines.
fn drain_queue(entries: &mpsc::Receiver<LogQueueEntry>, stream: BorrowedFd<'_>, counts: &LogQueueCounters) {
    let mut reported_drops = 0;
    let mut is_mid_line = false;
    for entry in entries {
        // A blocked stream shows as dropped lines, not as a stuck task.
        supervisor::mark_thread_idle();
        let lines = match entry {
            LogQueueEntry::Lines(lines) => lines,
            LogQueueEntry::Flush(flush_sender) => {
                drop(flush_sender);
                continue;
            }
        };
        // End a truncated line, so that it does not corrupt the next one.
        is_mid_line = is_mid_line && write_until_error(stream, b"\n") == 0;
        let (written, lost) = lines.split_at(if is_mid_line { 0 } else { write_until_error(stream, &lines) });
        is_mid_line |= written.last().is_some_and(|byte| *byte != b'\n');
        counts.count_dropped(lost);
        let is_idle = counts.queued_bytes.fetch_sub(lines.len(), Ordering::Relaxed) == lines.len();
        let dropped = counts.dropped_lines.load(Ordering::Relaxed);
        if lost.is_empty() && is_idle && dropped > reported_drops {
            tracing::warn!(lines = dropped - reported_drops, "dropped log lines, because the log was full or blocked");
            reported_drops = dropped;
        }
    }
}

/// Returns how many of `bytes` the stream took. Bypasses the standard library's lock, which a blocked write would hold.
fn write_until_error(stream: BorrowedFd<'_>, bytes: &[u8]) -> usize {
    let mut written = 0;
    while written < bytes.len() {
        match rustix::io::write(stream, &bytes[written..]) {
            Err(Errno::INTR) => {}
            Ok(0) | Err(_) => break,
            Ok(len) => written += len,
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_for_a_blocked_stream_is_delivered_in_order_or_counted() {
        for width in [20, 1000] {
            let (reader, writer) = io::pipe().unwrap();
            let queue = LogOutputQueue::start(writer).unwrap();
            (0..100_000).for_each(|number| queue.push_or_drop(format!("{number:0width$}\n").as_bytes()));
            let dropped = queue.counts.dropped_lines.load(Ordering::Relaxed) as usize;
            drop(queue);
            let output = io::read_to_string(reader).unwrap();
            assert!(dropped > 0 && output.len() < 2 * MAX_QUEUED_BYTES);
            assert!(output.lines().is_sorted() && output.lines().all(|line| line.len() == width));
            assert_eq!(output.lines().count() + dropped, 100_000);
        }
    }

    #[test]
    fn lines_that_the_stream_refuses_are_counted() {
        let queue = LogOutputQueue::start(std::fs::File::options().write(true).open("/dev/full").unwrap()).unwrap();
        queue.push_or_drop(b"one\n");
        queue.push_or_drop(b"two\nthree\n");
        queue.flush(Instant::now() + Duration::from_secs(60));
        assert_eq!(queue.counts.dropped_lines.load(Ordering::Relaxed), 3);
    }
}
