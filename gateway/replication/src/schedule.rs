//! Decides which keys of a queue to send, and when. Does no I/O.
//!
//! The queue is read in passes, one page at a time. The only state of a failed key is the flag in its entry: such keys
//! are tried in retry passes, whose interval grows. Memory therefore does not depend on the length of the queue.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use cairn_storage_api::meta::replication::{ReplicationChange, ReplicationEntry};
use cairn_storage_base::backoff::Backoff;
use tokio::time::Instant;

/// How many keys of one queue are sent at once.
const MAX_CONCURRENT_KEYS: usize = 32;

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// If this many keys fail for the first time and none succeeds, the target counts as down.
const OUTAGE_THRESHOLD: u32 = 3;

/// Bounds on the pause between attempts while the target is down.
const MIN_PROBE_DELAY: Duration = Duration::from_millis(250);
const MAX_PROBE_DELAY: Duration = Duration::from_secs(10);

/// How the entries of a key ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeySendOutcome {
    Sent,
    /// An entry failed for a reason of its own.
    Refused,
    /// An entry failed as all would in an outage. `is_first_failure` tells that it had not failed before.
    Outage {
        is_first_failure: bool,
    },
}

pub(crate) struct SendSchedule {
    /// The entries of keys that are yet to be started, from the last page.
    ready_keys: VecDeque<Vec<ReplicationEntry>>,
    /// The keys in flight.
    busy_keys: HashSet<String>,
    /// The last key of the last page, while a pass is under way.
    cursor: Option<String>,
    /// Whether the queue may have changed since the last pass began.
    is_dirty: bool,
    is_retry_pass: bool,
    /// Whether this pass has seen a failed entry.
    saw_failed: bool,
    /// When the next retry pass is due. `None` if no entry is known to have failed.
    retry_at: Option<Instant>,
    retry_delay: Duration,
    /// Keys that failed for the first time since the last success.
    outage_failures: u32,
    down_since: Option<Instant>,
    paused_until: Instant,
}

impl SendSchedule {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            ready_keys: VecDeque::new(),
            busy_keys: HashSet::new(),
            cursor: None,
            is_dirty: true,
            is_retry_pass: false,
            saw_failed: false,
            retry_at: Some(now),
            retry_delay: RETRY_BACKOFF.first,
            outage_failures: 0,
            down_since: None,
            paused_until: now,
        }
    }

    /// Notes that the queue has changed.
    pub(crate) fn mark_dirty(&mut self) {
        self.is_dirty = true;
    }

    pub(crate) fn is_busy(&self, key: &str) -> bool {
        self.busy_keys.contains(key)
    }

    pub(crate) fn has_ready_keys(&self) -> bool {
        !self.ready_keys.is_empty()
    }

    /// Whether the next page is the first of a pass.
    pub(crate) fn is_between_passes(&self) -> bool {
        self.cursor.is_none()
    }

    /// Whether another key may be started. While the target is down, one key at a time probes it.
    pub(crate) fn can_start_key(&self, now: Instant) -> bool {
        self.busy_keys.len() < if self.down_since.is_some() { 1 } else { MAX_CONCURRENT_KEYS }
            && now >= self.paused_until
    }

    /// Returns the key after which to read the next page (`Some(None)` for the first page), if one is needed now. No
    /// key may be started or ended between this call and [`Self::enqueue_due_keys_of_page`], or the page could repeat sent entries.
    pub(crate) fn claim_next_page_start(&mut self, now: Instant) -> Option<Option<String>> {
        if !self.ready_keys.is_empty() || !self.can_start_key(now) {
            return None;
        }
        if self.cursor.is_none() {
            self.is_retry_pass = self.down_since.is_some() || self.retry_at.is_some_and(|due| due <= now);
            if !std::mem::take(&mut self.is_dirty) && !self.is_retry_pass {
                return None;
            }
            self.saw_failed = false;
        }
        Some(self.cursor.clone())
    }

    /// Takes a page. The next one starts after this page's last key, whose remaining entries wait for the next pass, so
    /// every page begins with a key's oldest entry.
    pub(crate) fn enqueue_due_keys_of_page(&mut self, entries: &[ReplicationEntry], has_more: bool, now: Instant) {
        for key_entries in entries.chunk_by(|one, next| one.id.key == next.id.key) {
            self.saw_failed |= key_entries.iter().any(|entry| entry.failed);
            // A failed change of tags or lock creates no version, so later entries need not wait for it.
            let is_due = |entry: &&ReplicationEntry| self.is_retry_pass || !entry.failed;
            let ordered =
                key_entries.iter().filter(|entry| is_due(entry) || entry.change != ReplicationChange::Metadata);
            let due: Vec<ReplicationEntry> = ordered.take_while(is_due).cloned().collect();
            if due.first().is_some_and(|first| !self.busy_keys.contains(&first.id.key)) {
                self.ready_keys.push_back(due);
            }
        }
        self.cursor = entries.last().filter(|_| has_more).map(|last| last.id.key.clone());
        if self.cursor.is_some() {
            return;
        }
        if self.is_retry_pass {
            self.retry_delay =
                if self.saw_failed { RETRY_BACKOFF.next_delay(self.retry_delay) } else { RETRY_BACKOFF.first };
            self.retry_at = None;
        }
        if self.saw_failed {
            self.retry_at.get_or_insert(now + self.retry_delay);
        }
        // With nothing to probe the target with, forget the outage.
        if self.ready_keys.is_empty() && self.busy_keys.is_empty() && !self.saw_failed {
            (self.outage_failures, self.down_since) = (0, None);
        }
    }

    /// Returns the entries of the next key to send, and marks the key as busy.
    pub(crate) fn start_next_key(&mut self, now: Instant) -> Option<Vec<ReplicationEntry>> {
        let entries = self.can_start_key(now).then(|| self.ready_keys.pop_front())??;
        self.busy_keys.extend(entries.first().map(|entry| entry.id.key.clone()));
        Some(entries)
    }

    /// Marks `key` as busy with other work than its entries. They are read again afterwards.
    pub(crate) fn reserve_key(&mut self, key: &str) {
        self.ready_keys.retain(|entries| entries.first().is_none_or(|entry| entry.id.key != key));
        self.busy_keys.insert(key.to_owned());
    }

    /// Undoes [`Self::reserve_key`].
    pub(crate) fn release_key(&mut self, key: &str) {
        self.busy_keys.remove(key);
        self.is_dirty = true;
    }

    /// Records how the entries from [`Self::start_next_key`] ended.
    pub(crate) fn finish_key(&mut self, key: &str, outcome: KeySendOutcome, now: Instant) {
        self.release_key(key);
        match outcome {
            KeySendOutcome::Sent => {
                self.outage_failures = 0;
                if self.down_since.take().is_some() {
                    (self.retry_at, self.retry_delay, self.paused_until) = (Some(now), RETRY_BACKOFF.first, now);
                }
                return;
            }
            // A key that failed before is no evidence: otherwise a few bad keys would slow down all others.
            KeySendOutcome::Outage { is_first_failure } => {
                self.outage_failures = self.outage_failures.saturating_add(is_first_failure.into())
            }
            KeySendOutcome::Refused => {}
        }
        self.retry_at.get_or_insert(now + self.retry_delay);
        if self.outage_failures >= OUTAGE_THRESHOLD {
            let down_for = now - *self.down_since.get_or_insert(now);
            self.paused_until = now + (down_for / 2).clamp(MIN_PROBE_DELAY, MAX_PROBE_DELAY);
            // Entries must not wait here through an outage, during which the rules may change.
            self.ready_keys.clear();
            self.cursor = Some(key.to_owned());
        }
    }
}

#[cfg(test)]
#[path = "schedule_test.rs"]
pub(crate) mod tests;
