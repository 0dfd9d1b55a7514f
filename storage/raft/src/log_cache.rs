//! In-memory cache of recent log entries, which saves replication and apply from reading the database. Also tracks the
//! log's size in bytes, so that it can be purged by size.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use cairn_storage_base::memory::{self, MemoryCharge, MemoryPart};

use crate::consensus::{Entry, Payload};

/// The number of caches in the process, which have equal shares of [`MemoryPart::RaftLog`].
static CACHE_COUNT: AtomicUsize = AtomicUsize::new(0);
/// A busy cache keeps this many entries even beyond its share, because replication and apply are about to read them.
const MIN_ENTRIES_WHILE_BUSY: usize = 4;
/// A cache is idle after this many rounds of maintenance without an append.
const IDLE_ROUNDS: u8 = 4;

/// Estimates the memory of an entry that encodes to `len` bytes. It holds its commands both encoded and decoded.
fn entry_memory_bytes(entry: &Entry, len: u64) -> usize {
    let decoded = match &entry.payload {
        // Boxed fields take about as much again as the envelopes.
        Payload::Normal(proposal) => proposal.encoded().len() + 2 * size_of_val(&proposal.batch().envelopes[..]),
        _ => 0,
    };
    size_of::<Entry>() + len as usize + decoded
}

/// The newest entries of a log, without gaps. Entries that are not yet fsynced are never evicted.
pub(crate) struct LogCache {
    /// Each entry with its encoded length and its memory.
    entries: VecDeque<(Entry, u64, MemoryCharge)>,
    /// The index of the first of `entries`.
    first_index: u64,
    /// The memory of all entries.
    bytes: u64,
    max_bytes: u64,
    idle_rounds: u8,
}

impl Drop for LogCache {
    fn drop(&mut self) {
        CACHE_COUNT.fetch_sub(1, Relaxed);
    }
}

impl LogCache {
    pub(crate) fn new(max_bytes: u64) -> Self {
        CACHE_COUNT.fetch_add(1, Relaxed);
        Self { entries: VecDeque::new(), first_index: 0, bytes: 0, max_bytes, idle_rounds: 0 }
    }

    /// Returns the index of the oldest cached entry. All later entries are cached too.
    pub(crate) fn first_index(&self) -> u64 {
        self.first_index
    }

    /// The index after the newest entry.
    fn next_index(&self) -> u64 {
        self.first_index + self.entries.len() as u64
    }

    /// Appends an entry. If it does not directly follow the newest entry, the cache is cleared first.
    pub(crate) fn push(&mut self, entry: Entry, bytes: u64) {
        let index = entry.log_id.index();
        if index != self.next_index() {
            self.entries.clear();
            self.bytes = 0;
            self.first_index = index;
        }
        self.idle_rounds = 0;
        let charge = MemoryCharge::new(MemoryPart::RaftLog, entry_memory_bytes(&entry, bytes));
        self.bytes += charge.bytes() as u64;
        self.entries.push_back((entry, bytes, charge));
    }

    /// Evicts the oldest entries until the cache is within its size limit, but none after index `flushed`.
    pub(crate) fn evict_excess(&mut self, flushed: Option<u64>) {
        self.evict_to((memory::limit(MemoryPart::RaftLog) / CACHE_COUNT.load(Relaxed).max(1)) as u64, flushed);
    }

    fn evict_to(&mut self, share: u64, flushed: Option<u64>) {
        let min_entries = if self.idle_rounds < IDLE_ROUNDS { MIN_ENTRIES_WHILE_BUSY } else { 0 };
        while (self.bytes > self.max_bytes || (self.bytes > share && self.entries.len() > min_entries))
            && flushed.is_some_and(|flushed| self.first_index <= flushed)
        {
            self.pop_front();
        }
    }

    /// Counts a round of maintenance, so that an idle cache returns to its share.
    pub(crate) fn count_idle_round_and_evict(&mut self, flushed: Option<u64>) {
        self.idle_rounds = self.idle_rounds.saturating_add(1);
        self.evict_excess(flushed);
    }

    fn pop_front(&mut self) {
        if let Some((_, _, charge)) = self.entries.pop_front() {
            self.bytes -= charge.bytes() as u64;
            self.first_index += 1;
        }
    }

    /// Drops the entries from `index` on.
    pub(crate) fn truncate_from(&mut self, index: u64) {
        while self.next_index() > index && !self.entries.is_empty() {
            if let Some((_, _, charge)) = self.entries.pop_back() {
                self.bytes -= charge.bytes() as u64;
            }
        }
        if self.entries.is_empty() {
            self.first_index = index;
        }
    }

    /// Drops the entries up to `index`, inclusive.
    pub(crate) fn purge_through(&mut self, index: u64) {
        while self.first_index <= index && !self.entries.is_empty() {
            self.pop_front();
        }
        if self.entries.is_empty() {
            // Never move back: the entries before `first` are not cached.
            self.first_index = self.first_index.max(index + 1);
        }
    }

    /// Appends the cached entries in `start..end` to `out`, stopping once `copied_bytes` reaches `limit` bytes. Returns the
    /// new total of bytes in `out`. `start` must not be before [`LogCache::first_index`].
    pub(crate) fn copy_entries(
        &self,
        start: u64,
        end: u64,
        mut copied_bytes: u64,
        limit: u64,
        out: &mut Vec<Entry>,
    ) -> u64 {
        let skip = start.saturating_sub(self.first_index);
        let count = end.min(self.next_index()).saturating_sub(start);
        for (entry, bytes, _) in self.entries.iter().skip(skip as usize).take(count as usize) {
            if copied_bytes >= limit {
                break;
            }
            copied_bytes += bytes;
            out.push(entry.clone());
        }
        copied_bytes
    }
}

/// The cumulative size of a log, sampled at one log index (a mark) about every mebibyte.
#[derive(Default)]
pub(crate) struct LogSizeTracker {
    /// The bytes of all entries ever added, and of those since purged.
    added: u64,
    removed: u64,
    /// In ascending order.
    marks: VecDeque<LogSizeMark>,
    /// The distance between marks.
    mark_bytes: u64,
}

/// A log index, and the value of [`LogSizeTracker::added`] right after its entry.
struct LogSizeMark {
    index: u64,
    added: u64,
}

const MARK_BYTES: u64 = 1 << 20;

impl LogSizeTracker {
    /// Tracks a log that is purged from `limit` bytes on.
    pub(crate) fn new(limit: u64) -> Self {
        Self { mark_bytes: MARK_BYTES.min(limit), ..Self::default() }
    }

    /// Returns the size of the log's entries in bytes, to within [`MARK_BYTES`].
    pub(crate) fn bytes(&self) -> u64 {
        self.added - self.removed
    }

    pub(crate) fn add(&mut self, index: u64, bytes: u64) {
        self.added += bytes;
        let last = self.marks.back().map_or(self.removed, |mark| mark.added);
        if self.added - last >= self.mark_bytes {
            self.marks.push_back(LogSizeMark { index, added: self.added });
        }
    }

    /// Records the removal of the entries from `index` on.
    pub(crate) fn record_truncate_from(&mut self, index: u64) {
        while self.marks.back().is_some_and(|mark| mark.index >= index) {
            self.marks.pop_back();
        }
        self.added = self.marks.back().map_or(self.removed, |mark| mark.added);
    }

    /// Records the removal of the entries up to and including `index`.
    pub(crate) fn record_purge_through(&mut self, index: u64) {
        while let Some(mark) = self.marks.front().filter(|mark| mark.index <= index) {
            self.removed = mark.added;
            self.marks.pop_front();
        }
    }

    /// Records the removal of all entries.
    pub(crate) fn clear(&mut self) {
        self.removed = self.added;
        self.marks.clear();
    }

    /// Returns the size of the entries from index `first` to `last`, to within [`MARK_BYTES`].
    pub(crate) fn bytes_between(&self, first: u64, last: u64) -> u64 {
        let added_before = |index| {
            let marks_before = self.marks.partition_point(|mark| mark.index < index);
            marks_before.checked_sub(1).map_or(self.removed, |at| self.marks[at].added)
        };
        added_before(last + 1).saturating_sub(added_before(first))
    }

    /// Returns the highest marked index, up to `max_index`, through which a purge would leave at least `keep_bytes` bytes.
    pub(crate) fn highest_purgeable_index(&self, keep_bytes: u64, max_index: u64) -> Option<u64> {
        self.marks
            .iter()
            .take_while(|mark| self.added - mark.added >= keep_bytes && mark.index <= max_index)
            .last()
            .map(|mark| mark.index)
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::ReplicaId;
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::consensus::{LeaderId, LogId};

    fn entry(index: u64) -> Entry {
        Entry { log_id: LogId::new(LeaderId::new(1, ReplicaId(1)), index), payload: Payload::Blank }
    }

    fn cached_indexes(cache: &LogCache, start: u64, end: u64) -> Vec<u64> {
        let mut out = Vec::new();
        cache.copy_entries(start, end, 0, u64::MAX, &mut out);
        out.iter().map(|entry| entry.log_id.index()).collect()
    }

    #[test]
    fn only_flushed_entries_are_evicted() {
        let mut cache = LogCache::new(3 * entry_memory_bytes(&entry(0), 10) as u64);
        (5..15).for_each(|index| cache.push(entry(index), 10));
        cache.evict_excess(None);
        assert_eq!(cache.first_index(), 5);
        cache.evict_excess(Some(7));
        assert_eq!(cache.first_index(), 8);
        cache.evict_excess(Some(14));
        assert_eq!(cached_indexes(&cache, 12, 100), [12, 13, 14]);
    }

    #[test]
    fn only_a_busy_cache_keeps_its_newest_entries_beyond_its_share() {
        let mut cache = LogCache::new(1 << 20);
        (0..10).for_each(|index| cache.push(entry(index), 10));
        cache.evict_to(0, Some(9));
        assert_eq!(cache.first_index(), 6);
        (0..IDLE_ROUNDS).for_each(|_| cache.count_idle_round_and_evict(Some(9)));
        cache.evict_to(0, Some(9));
        assert_eq!((cache.first_index(), cache.bytes), (10, 0));
    }

    #[test]
    fn a_cache_follows_truncation_purge_and_gaps() {
        let mut cache = LogCache::new(1000);
        (0..10).for_each(|index| cache.push(entry(index), 10));
        cache.truncate_from(6);
        cache.push(entry(6), 10);
        cache.purge_through(2);
        assert_eq!(cached_indexes(&cache, 3, 100), [3, 4, 5, 6]);
        assert_eq!(cached_indexes(&cache, 4, 6), [4, 5]);
        cache.push(entry(20), 10);
        assert_eq!((cache.first_index(), cached_indexes(&cache, 20, 30)), (20, vec![20]));
        cache.purge_through(25);
        assert_eq!((cache.first_index(), cache.bytes), (26, 0));
    }

    #[test]
    fn a_copy_ends_after_the_entry_that_reaches_the_limit() {
        let mut cache = LogCache::new(1000);
        (0..10).for_each(|index| cache.push(entry(index), 10));
        let mut out = Vec::new();
        assert_eq!(cache.copy_entries(2, 10, 0, 25, &mut out), 30);
        assert_eq!(out.len(), 3);
        let mut out = Vec::new();
        cache.copy_entries(2, 10, 0, 1, &mut out);
        assert_eq!(out.len(), 1, "one entry at least");
    }

    #[test]
    fn a_log_is_purged_by_size() {
        let mut size = LogSizeTracker::new(64 << 20);
        (0..100).for_each(|index| size.add(index, 512 << 10));
        assert_eq!(size.bytes(), 50 << 20);
        let index = size.highest_purgeable_index(20 << 20, u64::MAX).unwrap();
        assert_eq!(index, 59);
        assert_eq!(size.highest_purgeable_index(20 << 20, 30), Some(29));
        assert_eq!(size.highest_purgeable_index(50 << 20, u64::MAX), None);
        size.record_purge_through(index);
        assert_eq!(size.bytes(), 20 << 20);
        size.record_truncate_from(80);
        assert_eq!(size.bytes(), 10 << 20);
        size.clear();
        assert_eq!(size.bytes(), 0);
    }
}
