//! Bounded queue of audit lines for one sink. Requests never block on it: when it is full, the oldest lines are
//! dropped, counted and reported in the server log.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_storage_base::memory;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Maximum number of bytes queued for one sink.
const MAX_LEN: usize = 16 << 20;

/// Minimum interval between log messages about dropped lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Queue {
    /// The sink's name in logs and metrics.
    pub(super) name: &'static str,
    waiting: Mutex<Backlog>,
    changed: Notify,
}

#[derive(Default)]
struct Backlog {
    lines: VecDeque<Bytes>,
    /// Total size of the lines in bytes.
    len: usize,
    is_closed: bool,
    /// The number of lines dropped since the server log last reported dropped lines.
    dropped: u64,
    reported_at: Option<Instant>,
}

impl Queue {
    pub(super) fn new(name: &'static str) -> Self {
        Self { name, waiting: Mutex::default(), changed: Notify::new() }
    }

    pub(super) fn push(&self, line: Bytes) {
        let mut waiting = self.waiting.lock();
        waiting.len += line.len();
        waiting.lines.push_back(line);
        let before = waiting.dropped;
        while waiting.len > memory::scaled(MAX_LEN, MAX_LEN / 4)
            && let Some(oldest) = waiting.lines.pop_front()
        {
            waiting.len -= oldest.len();
            waiting.dropped += 1;
        }
        let dropped = waiting.dropped;
        let should_report =
            dropped > before && waiting.reported_at.is_none_or(|reported_at| reported_at.elapsed() >= REPORT_INTERVAL);
        if should_report {
            (waiting.dropped, waiting.reported_at) = (0, Some(Instant::now()));
        }
        drop(waiting);
        self.changed.notify_one();
        if dropped > before {
            metrics::counter!("cairn_audit_dropped_total", "sink" => self.name).increment(dropped - before);
        }
        if should_report {
            tracing::error!(sink = self.name, lines = dropped, "audit log sink is too slow: lines are lost");
        }
    }

    /// Closes the queue, so that the sink's task ends once it has delivered the remaining lines.
    pub(super) fn close(&self) {
        self.waiting.lock().is_closed = true;
        self.changed.notify_one();
    }

    /// Waits for a line, then for up to `linger` or until `len` bytes are queued. Returns false if the queue is closed
    /// and empty.
    pub(super) async fn wait(&self, len: usize, linger: Duration) -> bool {
        self.wait_until(|waiting| waiting.len > 0 || waiting.is_closed).await;
        let _ = timeout(linger, self.wait_until(|waiting| waiting.len >= len || waiting.is_closed)).await;
        self.waiting.lock().len > 0
    }

    async fn wait_until(&self, is_wanted: impl Fn(&Backlog) -> bool) {
        while !is_wanted(&self.waiting.lock()) {
            self.changed.notified().await;
        }
    }

    /// Removes the oldest lines, up to `len` bytes in total, but at least one line unless the queue is empty.
    pub(super) fn take(&self, len: usize) -> VecDeque<Bytes> {
        let mut waiting = self.waiting.lock();
        let mut taken = 0;
        let fits = |line: &&Bytes| {
            taken += line.len();
            taken <= len
        };
        let count = waiting.lines.iter().take_while(fits).count().max(1).min(waiting.lines.len());
        let lines: VecDeque<Bytes> = waiting.lines.drain(..count).collect();
        waiting.len -= lines.iter().map(Bytes::len).sum::<usize>();
        lines
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn past_the_bound_the_oldest_lines_are_dropped() {
        let queue = Queue::new("test");
        for number in 0..20_u8 {
            queue.push(Bytes::from(vec![number; 1 << 20]));
        }
        assert!(queue.wait(1, Duration::ZERO).await);
        let numbers: Vec<u8> = queue.take(MAX_LEN).iter().map(|line| line[0]).collect();
        assert_eq!(numbers, (4..20).collect::<Vec<u8>>());
        queue.close();
        assert!(!queue.wait(1, Duration::ZERO).await);
    }

    #[tokio::test]
    async fn lines_are_batched_in_order_and_an_oversized_line_goes_alone() {
        let queue = Queue::new("test");
        for len in [10, 3, 3, 3] {
            queue.push(Bytes::from(vec![0; len]));
        }
        let taken = [(); 4].map(|()| queue.take(6).len());
        assert_eq!((taken, queue.waiting.lock().len), ([1, 2, 1, 0], 0));
    }
}
