//! openraft's log storage for one replica. Recent entries are cached in memory, and all entries and the vote are stored
//! in the disk's database. This module orders changes; the disk's writer batches and fsyncs them.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{GroupId, ReplicaId};
use futures::{Stream, StreamExt, stream};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use rocksdb::ReadOptions;

use crate::consensus::codec::{self, FormatError};
use crate::consensus::{Entry, LogId, Payload, RaftTypes, Vote};
use crate::disk_db::writer::RaftDbChange;
use crate::disk_db::{DiskDb, keys};
use crate::lease::ReadLeases;
use crate::log_cache::{LogCache, LogSizeTracker};
use crate::retention::LogHolds;
use crate::settings::RaftSettings;

/// A replica's log. Clones share the same state.
#[derive(Clone)]
pub struct RaftLogStore {
    shared: Arc<SharedLogStore>,
}

struct SharedLogStore {
    db: Arc<DiskDb>,
    group: GroupId,
    replica: ReplicaId,
    max_append_bytes: u64,
    state: Mutex<LogStoreState>,
    leases: Arc<ReadLeases>,
    holds: Arc<LogHolds>,
}

/// The log's state, including changes that are not yet on disk.
struct LogStoreState {
    vote: Option<Vote>,
    /// Whether `vote` was saved since the replica started, rather than loaded from disk.
    vote_is_new: bool,
    committed: Option<LogId>,
    /// Whether `committed` has changed and must be written with the log's next write to disk.
    committed_changed: bool,
    purged: Option<LogId>,
    /// The index of the first entry, or of the first that will be appended.
    first_index: u64,
    last: Option<LogId>,
    flushed_index: Option<u64>,
    /// The index of the newest membership entry that was appended since startup and not truncated.
    membership_index: Option<u64>,
    cache: LogCache,
    size: LogSizeTracker,
    /// The number of truncations and purges so far.
    removal_count: u64,
    is_damaged: bool,
}

/// A consistent snapshot of the log state that a linearizable read needs.
pub(crate) struct LogReadState {
    /// The vote, if it was saved since the replica started.
    new_vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    /// The index of the newest membership entry that was appended since startup and not truncated.
    pub(crate) membership_index: Option<u64>,
}

impl LogReadState {
    /// Returns the vote that made `replica` the leader. `None` if the newest vote is for another replica, is not yet
    /// granted by a majority, or was saved before the last restart.
    pub(crate) fn elected_vote(&self, replica: ReplicaId) -> Option<Vote> {
        self.new_vote.filter(|vote| vote.committed && vote.leader_id.node_id == replica)
    }
}

fn next_index(id: Option<&LogId>) -> u64 {
    id.map_or(0, |id| id.index() + 1)
}

impl RaftLogStore {
    /// Opens a replica's log, and checks that it has no gaps and ends at the recorded last entry. Blocks the thread.
    ///
    /// A log that fails the check must not be used: the replica would have lost entries that it acknowledged, and could
    /// help elect a leader that lacks committed entries.
    pub(crate) fn open(
        db: Arc<DiskDb>,
        group: GroupId,
        replica: ReplicaId,
        settings: &RaftSettings,
    ) -> io::Result<Self> {
        let read = |kind| db.read_state_record(&keys::state_key(group, replica, kind));
        let log_id = |kind| -> io::Result<Option<LogId>> {
            Ok(read(kind)?.map(|bytes| codec::decode_log_id(&bytes)).transpose()?.flatten())
        };
        let purged = log_id(keys::PURGED)?;
        let mut state = LogStoreState {
            vote: read(keys::VOTE)?.map(|bytes| codec::decode_vote(&bytes)).transpose()?,
            vote_is_new: false,
            committed: log_id(keys::COMMITTED)?,
            committed_changed: false,
            first_index: next_index(purged.as_ref()),
            last: purged,
            purged,
            flushed_index: None,
            membership_index: None,
            cache: LogCache::new(settings.log_cache_bytes),
            size: LogSizeTracker::new(settings.log_bytes),
            removal_count: 0,
            is_damaged: false,
        };
        let acknowledged = log_id(keys::LAST_LOG_ID)?;
        let first = state.first_index;
        scan_entries(&db, group, replica, first..u64::MAX, |index, bytes| {
            let expected = next_index(state.last.as_ref());
            if index != expected {
                return Err(FormatError::new(
                    "the log",
                    format_args!("expected entry {expected}, found entry {index}"),
                )
                .into());
            }
            state.last = Some(codec::decode_entry_id(bytes)?);
            state.flushed_index = Some(index);
            state.size.add(index, bytes.len() as u64);
            Ok(true)
        })?;
        // Start the cache empty, after the last entry, because most stored entries are never read again.
        state.cache.truncate_from(next_index(state.last.as_ref()));
        if state.last != acknowledged {
            let last = next_index(state.last.as_ref());
            let acknowledged = next_index(acknowledged.as_ref());
            let why = format_args!("{acknowledged} Raft log entries were acknowledged, but {last} were found on disk");
            return Err(FormatError::new("the log", why).into());
        }
        let shared = SharedLogStore {
            db,
            group,
            replica,
            max_append_bytes: settings.append_bytes,
            state: Mutex::new(state),
            leases: Arc::default(),
            holds: Arc::default(),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Returns the replica's leases. The log owns them because it sees every vote and membership before any peer does.
    pub(crate) fn leases(&self) -> &Arc<ReadLeases> {
        &self.shared.leases
    }

    /// Returns the holds that keep entries from being purged.
    pub(crate) fn holds(&self) -> &Arc<LogHolds> {
        &self.shared.holds
    }

    /// Whether the log has neither a vote nor an entry.
    pub(crate) fn is_empty(&self) -> bool {
        let state = self.shared.state.lock();
        state.vote.is_none() && state.last.is_none()
    }

    /// Whether a read has found a log entry missing or undecodable.
    pub(crate) fn is_damaged(&self) -> bool {
        self.shared.state.lock().is_damaged
    }

    pub(crate) fn state_for_reads(&self) -> LogReadState {
        let state = self.shared.state.lock();
        let new_vote = state.vote.filter(|_| state.vote_is_new);
        LogReadState { new_vote, committed: state.committed, membership_index: state.membership_index }
    }

    /// Returns the latest vote. It is updated before any response that mentions it is sent.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.shared.state.lock().vote
    }

    /// Whether a vote was saved since the replica started.
    pub(crate) fn has_new_vote(&self) -> bool {
        self.shared.state.lock().vote_is_new
    }

    /// The id of the last entry that was appended or purged, durable or not.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.shared.state.lock().last
    }

    /// Runs the cache's periodic maintenance.
    pub(crate) fn age_cache(&self) {
        let state = &mut *self.shared.state.lock();
        state.cache.count_idle_round_and_evict(state.flushed_index);
    }

    /// Bytes of the entries in the log, to within a mebibyte.
    pub fn size_bytes(&self) -> u64 {
        self.shared.state.lock().size.bytes()
    }

    /// Bytes of the committed entries from `index` on, to within a mebibyte.
    pub(crate) fn committed_bytes_from(&self, index: u64) -> u64 {
        let state = self.shared.state.lock();
        state.committed.map_or(0, |committed| state.size.bytes_between(index, committed.index()))
    }

    /// Returns the last index to purge so that the log shrinks to no less than half of its size and entry limits, or
    /// `None` if no purge is due.
    pub(crate) fn index_due_for_purge(&self, settings: &RaftSettings) -> Option<u64> {
        let state = self.shared.state.lock();
        let next = next_index(state.last.as_ref());
        let entries = next - next_index(state.purged.as_ref());
        let bytes = state.size.bytes();
        if bytes > 4 * settings.log_bytes {
            return state.size.highest_purgeable_index(settings.log_bytes / 2, next);
        }
        if bytes <= settings.log_bytes || entries <= settings.log_entries {
            return None;
        }
        state.size.highest_purgeable_index(settings.log_bytes / 2, next.saturating_sub(settings.log_entries / 2))
    }

    fn state_key(&self, kind: u8) -> [u8; 13] {
        keys::state_key(self.shared.group, self.shared.replica, kind)
    }

    fn entry_key(&self, index: u64) -> [u8; 20] {
        keys::log_entry_key(self.shared.group, self.shared.replica, index)
    }

    fn last_log_id_change(&self, last: Option<&LogId>) -> Result<RaftDbChange, FormatError> {
        Ok(RaftDbChange::PutState { key: self.state_key(keys::LAST_LOG_ID), value: codec::encode_log_id(last)? })
    }

    /// Adds the committed index to a batch of changes that is written anyway. The index needs no fsync of its own,
    /// because the state machine's last applied entry, in the same write-ahead log, is known to be committed.
    fn push_committed_change(
        &self,
        state: &mut LogStoreState,
        changes: &mut Vec<RaftDbChange>,
    ) -> Result<(), FormatError> {
        if std::mem::take(&mut state.committed_changed) {
            let value = codec::encode_log_id(state.committed.as_ref())?;
            changes.push(RaftDbChange::PutState { key: self.state_key(keys::COMMITTED), value });
        }
        Ok(())
    }

    /// Reads the entries in `start..end`, up to `limit` bytes but at least one. Stops early at the end of the log.
    ///
    /// Entries that have left the cache are fsynced. They may be truncated during the read, because openraft does not
    /// wait for a deposed leader's replication to finish. The read then restarts.
    async fn read_entries(&self, start: u64, end: u64, limit: u64) -> io::Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut read_bytes = 0;
        let mut removal_count = 0;
        loop {
            let (next, end) = {
                let state = self.shared.state.lock();
                if state.removal_count != removal_count {
                    (entries, read_bytes, removal_count) = (Vec::new(), 0, state.removal_count);
                }
                let next = match entries.last() {
                    Some(entry) => entry.log_id.index() + 1,
                    None => start.max(state.first_index),
                };
                let end = end.min(next_index(state.last.as_ref()));
                if next >= end || read_bytes >= limit {
                    return Ok(entries);
                }
                if next >= state.cache.first_index() {
                    state.cache.copy_entries(next, end, read_bytes, limit, &mut entries);
                    return Ok(entries);
                }
                (next, end.min(state.cache.first_index()))
            };
            let log = self.clone();
            let scanned = runtime::spawn_blocking(move || log.scan_into(entries, read_bytes, next..end, limit)).await;
            let mut state = self.shared.state.lock();
            (entries, read_bytes) = match scanned.map_err(io::Error::other)? {
                Ok(progress) => progress,
                Err(_) if state.removal_count != removal_count => (Vec::new(), 0),
                Err(error) => {
                    state.is_damaged |= error.kind() == io::ErrorKind::InvalidData;
                    return Err(error);
                }
            };
        }
    }

    /// Appends the stored entries in `range` to `entries`, until `read_bytes` reaches `limit` bytes. A missing entry is an
    /// error. Blocks the thread.
    fn scan_into(
        &self,
        mut entries: Vec<Entry>,
        mut read_bytes: u64,
        range: Range<u64>,
        limit: u64,
    ) -> io::Result<(Vec<Entry>, u64)> {
        let missing = |index| FormatError::new("the log", format_args!("entry {index} is missing"));
        let mut expected = range.start;
        scan_entries(&self.shared.db, self.shared.group, self.shared.replica, range.clone(), |index, bytes| {
            if index != expected {
                return Err(missing(expected).into());
            }
            expected += 1;
            read_bytes += bytes.len() as u64;
            entries.push(codec::decode_entry(&Bytes::copy_from_slice(bytes))?);
            Ok(read_bytes < limit)
        })?;
        if expected < range.end && read_bytes < limit {
            return Err(missing(expected).into());
        }
        Ok((entries, read_bytes))
    }
}

/// Calls `visit` with the stored entries in `range` until it returns `false`. Blocks the thread.
fn scan_entries(
    db: &DiskDb,
    group: GroupId,
    replica: ReplicaId,
    range: Range<u64>,
    mut visit: impl FnMut(u64, &[u8]) -> io::Result<bool>,
) -> io::Result<()> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(keys::log_entry_key(group, replica, range.end));
    let from = keys::log_entry_key(group, replica, range.start);
    let family = db.log_family()?;
    let mut iterator = db.database().raw_iterator_cf_opt(&family, options);
    iterator.seek(from);
    while let Some((key, value)) = iterator.item() {
        let index = keys::parse_log_index(key).ok_or_else(|| FormatError::new("the log", "a key is damaged"))?;
        if !visit(index, value)? {
            break;
        }
        iterator.next();
    }
    let status = iterator.status();
    if let Err(error) = &status {
        let kind = DatabaseErrorKind::from_status(error);
        if db.record_if_damage(kind, error.as_ref()) {
            // The log is rebuilt when the disk is opened again.
            db.mark_failed_with_kind(kind, error.as_ref());
        }
    }
    status.map_err(io::Error::other)
}

fn to_start_and_end(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<RaftTypes> for RaftLogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = to_start_and_end(&range);
        self.read_entries(start, end, u64::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self.read_entries(start, end, self.shared.max_append_bytes).await?;
        let commands_len = |entry: &Entry| match &entry.payload {
            Payload::Normal(proposal) => proposal.encoded().len() as u64,
            Payload::Blank | Payload::Membership(_) => 0,
        };
        // `read` includes the entry that crosses the limit.
        if entries.len() > 1 && entries.iter().map(commands_len).sum::<u64>() > self.shared.max_append_bytes {
            entries.pop();
        }
        Ok(entries)
    }

    /// Reads in batches of bounded size, for `cairn recover`, which scans the whole log. openraft collects the stream.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = to_start_and_end(&range);
        let log = self.clone();
        let batches = stream::try_unfold(start, move |next| {
            let log = log.clone();
            async move {
                let batch = log.read_entries(next, end, log.shared.max_append_bytes).await?;
                let Some(last) = batch.last() else { return io::Result::Ok(None) };
                let after = last.log_id.index() + 1;
                Ok(Some((batch, after)))
            }
        });
        let entries = batches.flat_map(|batch| {
            let entries: Vec<io::Result<Entry>> = match batch {
                Ok(batch) => batch.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            };
            stream::iter(entries)
        });
        Box::pin(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.vote())
    }
}

impl RaftLogStorage<RaftTypes> for RaftLogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<RaftTypes>, io::Error> {
        let state = self.shared.state.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let is_own = |vote: Vote| vote.leader_id.node_id == self.shared.replica;
        let elects_successor = self.vote().is_some_and(is_own) && !is_own(*vote) && !vote.committed;
        self.leases().relinquish_and_wait_to_vote(elects_successor).await;
        let mut changes =
            vec![RaftDbChange::PutState { key: self.state_key(keys::VOTE), value: codec::encode_vote(vote)? }];
        let write = {
            let mut state = self.shared.state.lock();
            state.vote = Some(*vote);
            state.vote_is_new = true;
            self.push_committed_change(&mut state, &mut changes)?;
            self.shared.db.writer().write(changes, true)
        };
        write.await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut state = self.shared.state.lock();
        state.committed_changed |= state.committed != committed;
        state.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.state.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<RaftTypes>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.shared.db.writer().wait_for_capacity().await;
        let mut encoded = Vec::new();
        for entry in entries {
            encoded.push((codec::encode_entry_parts(&entry)?, entry));
        }
        let Some(last) = encoded.last().map(|(_, entry)| entry.log_id) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        if encoded.iter().any(|(_, entry)| matches!(entry.payload, Payload::Membership(_))) {
            self.leases().relinquish_and_await_expiry().await;
        }
        let mut changes = Vec::with_capacity(encoded.len() + 2);
        let mut state = self.shared.state.lock();
        if next_index(state.last.as_ref()) <= state.first_index {
            // The log is empty. openraft appends right after the purged entry, but its interface allows a gap.
            state.first_index = encoded.first().map_or(state.first_index, |(_, entry)| entry.log_id.index());
        }
        for ((head, commands), entry) in encoded {
            let index = entry.log_id.index();
            let len = (head.len() + commands.len()) as u64;
            if matches!(entry.payload, Payload::Membership(_)) {
                state.membership_index = Some(index);
            }
            changes.push(RaftDbChange::PutEntry { key: self.entry_key(index), head, commands });
            state.size.add(index, len);
            state.cache.push(entry, len);
        }
        state.last = Some(last);
        changes.push(self.last_log_id_change(Some(&last))?);
        self.push_committed_change(&mut state, &mut changes)?;
        let shared = self.shared.clone();
        // Submit under the lock, so that the writer's queue has the same order as the log in memory.
        self.shared.db.writer().enqueue_with_callback(changes, true, move |result| {
            if result.is_ok() {
                let mut state = shared.state.lock();
                // The entries may have been truncated in the meantime. Count only those that remain.
                let flushed = state.last.map(|end| end.index().min(last.index()));
                state.flushed_index = state.flushed_index.max(flushed);
                let flushed = state.flushed_index;
                state.cache.evict_excess(flushed);
            }
            // Release the log first: the callback's receiver may close the disk.
            drop(shared);
            callback.io_completed(result);
        });
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = next_index(last_log_id.as_ref());
        let mut changes = vec![
            RaftDbChange::DeleteEntries { from: self.entry_key(from), to: self.entry_key(u64::MAX) },
            self.last_log_id_change(last_log_id.as_ref())?,
        ];
        let write = {
            let mut state = self.shared.state.lock();
            if next_index(state.last.as_ref()) <= from {
                return Ok(());
            }
            state.last = last_log_id;
            state.flushed_index =
                state.flushed_index.and_then(|flushed| flushed.min(from).checked_sub(u64::from(flushed >= from)));
            state.membership_index = state.membership_index.filter(|index| *index < from);
            state.removal_count += 1;
            state.cache.truncate_from(from);
            state.size.record_truncate_from(from);
            self.push_committed_change(&mut state, &mut changes)?;
            self.shared.db.writer().write(changes, true)
        };
        write.await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let index = log_id.index();
        let mut changes = vec![
            RaftDbChange::PutState { key: self.state_key(keys::PURGED), value: codec::encode_log_id(Some(&log_id))? },
            RaftDbChange::DeleteEntries { from: self.entry_key(0), to: self.entry_key(index + 1) },
        ];
        let write = {
            let mut state = self.shared.state.lock();
            if next_index(state.purged.as_ref()) > index {
                return Ok(());
            }
            state.purged = Some(log_id);
            state.first_index = index + 1;
            state.removal_count += 1;
            state.cache.purge_through(index);
            if next_index(state.last.as_ref()) <= index + 1 {
                // The purge covers the whole log, as after installing a snapshot that is ahead of it.
                state.last = Some(log_id);
                state.size.clear();
                changes.push(self.last_log_id_change(Some(&log_id))?);
            } else {
                state.size.record_purge_through(index);
            }
            self.push_committed_change(&mut state, &mut changes)?;
            self.shared.db.writer().write(changes, false)
        };
        write.await
    }
}

#[cfg(test)]
#[path = "log_store_test.rs"]
mod tests;
