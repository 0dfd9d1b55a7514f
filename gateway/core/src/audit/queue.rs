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
const MAX_QUEUED_BYTES: usize = 16 << 20;

/// Minimum interval between log messages about dropped lines.
const DROP_REPORT_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct SinkQueue {
    /// The sink's name in logs and metrics.
    pub(super) sink_name: &'static str,
    backlog: Mutex<Backlog>,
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

impl SinkQueue {
    pub(super) fn new(sink_name: &'static str) -> Self {
        Self { sink_name, backlog: Mutex::default(), changed: Notify::new() }
    }

    pub(super) fn push_dropping_oldest(&self, line: Bytes) {
        let mut backlog = self.backlog.lock();
        backlog.len += line.len();
        backlog.lines.push_back(line);
        let dropped_before = backlog.dropped;
        while backlog.len > memory::scale_to_budget(MAX_QUEUED_BYTES, MAX_QUEUED_BYTES / 4)
            && let Some(oldest) = backlog.lines.pop_front()
        {
            backlog.len -= oldest.len();
            backlog.dropped += 1;
        }
        let dropped = backlog.dropped;
        let should_report = dropped > dropped_before
            && backlog.reported_at.is_none_or(|reported_at| reported_at.elapsed() >= DROP_REPORT_INTERVAL);
        if should_report {
            (backlog.dropped, backlog.reported_at) = (0, Some(Instant::now()));
        }
        drop(backlog);
        self.changed.notify_one();
        if dropped > dropped_before {
            metrics::counter!("cairn_audit_dropped_total", "sink" => self.sink_name)
                .increment(dropped - dropped_before);
        }
        if should_report {
            tracing::error!(sink = self.sink_name, lines = dropped, "audit log sink is too slow: lines are lost");
        }
    }

    /// Closes the queue, so that the sink's task ends once it has delivered the remaining lines.
    pub(super) fn close(&self) {
        self.backlog.lock().is_closed = true;
        self.changed.notify_one();
    }

    /// Waits for a line, then for up to `linger` or until `batch_len` bytes are queued. Returns false if the queue is closed
    /// and empty.
    pub(super) async fn wait_for_batch(&self, batch_len: usize, linger: Duration) -> bool {
        self.wait_until(|backlog| backlog.len > 0 || backlog.is_closed).await;
        let _ = timeout(linger, self.wait_until(|backlog| backlog.len >= batch_len || backlog.is_closed)).await;
        self.backlog.lock().len > 0
    }

    async fn wait_until(&self, condition: impl Fn(&Backlog) -> bool) {
        while !condition(&self.backlog.lock()) {
            self.changed.notified().await;
        }
    }

    /// Removes the oldest lines, up to `max_len` bytes in total, but at least one line unless the queue is empty.
    pub(super) fn take_batch(&self, max_len: usize) -> VecDeque<Bytes> {
        let mut backlog = self.backlog.lock();
        let mut batch_len = 0;
        let fits = |line: &&Bytes| {
            batch_len += line.len();
            batch_len <= max_len
        };
        let count = backlog.lines.iter().take_while(fits).count().max(1).min(backlog.lines.len());
        let lines: VecDeque<Bytes> = backlog.lines.drain(..count).collect();
        backlog.len -= lines.iter().map(Bytes::len).sum::<usize>();
        lines
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn past_the_bound_the_oldest_lines_are_dropped() {
        let queue = SinkQueue::new("test");
        for number in 0..20_u8 {
            queue.push_dropping_oldest(Bytes::from(vec![number; 1 << 20]));
        }
        assert!(queue.wait_for_batch(1, Duration::ZERO).await);
        let numbers: Vec<u8> = queue.take_batch(MAX_QUEUED_BYTES).iter().map(|line| line[0]).collect();
        assert_eq!(numbers, (4..20).collect::<Vec<u8>>());
        queue.close();
        assert!(!queue.wait_for_batch(1, Duration::ZERO).await);
    }

    #[tokio::test]
    async fn lines_are_batched_in_order_and_an_oversized_line_goes_alone() {
        let queue = SinkQueue::new("test");
        for len in [10, 3, 3, 3] {
            queue.push_dropping_oldest(Bytes::from(vec![0; len]));
        }
        let batch_sizes = [(); 4].map(|()| queue.take_batch(6).len());
        assert_eq!((batch_sizes, queue.backlog.lock().len), ([1, 2, 1, 0], 0));
    }
}
