//! openraft's state machine adapter for a group's store on one disk. Applies committed entries in batches on the
//! blocking pool, and exports and installs snapshots. The store interprets the commands.
//!
//! # Invariants
//! - A command that meets a bad block is skipped only by a group's sole replica, and no other replica then replays that
//!   part of the log.
//! - A failure of a state machine stops only its group, not the disk.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use cairn_storage_api::meta::StoreError;
use cairn_storage_base::runtime;
use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use tokio::sync::watch;

use crate::apply_gate::ApplyGate;
use crate::consensus::{
    AppliedResults, LogId, Payload, ProposedBatch, RaftTypes, Snapshot, SnapshotMeta, StoredMembership, codec,
};
use crate::disk_db::DiskDb;
use crate::entry_limit::EntryCommandLimit;
use crate::preload::{BlockReads, ColdRowDetector, preload_rows};
use crate::store::{SnapshotFrames, StateMachineStore};

/// The openraft instance of one replica.
pub(crate) type Raft = openraft::Raft<RaftTypes, StateMachineAdapter>;

/// The contents of a snapshot, for both sender and receiver.
pub type SnapshotData = Box<dyn SnapshotFrames>;

/// Limits on the log entries that are applied in one database write.
const MAX_BATCH_ENTRIES: usize = 256;
const MAX_BATCH_BYTES: usize = 4 << 20;

/// Adapts a [`StateMachineStore`] to openraft's state machine interface.
pub struct StateMachineAdapter {
    db: Arc<DiskDb>,
    store: Arc<dyn StateMachineStore>,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The index after the last applied entry.
    next_apply_index: watch::Sender<u64>,
    /// How many snapshots were installed.
    installed_snapshots: Arc<AtomicU64>,
    state_error: StateErrorCell,
    apply_gate: Arc<ApplyGate>,
    entry_limit: Arc<EntryCommandLimit>,
    cold_rows: ColdRowDetector,
    /// The index of the last entry whose commands may have been rejected because of damage on this disk; 0 if none. A
    /// new replica would accept those commands, so it must not replay the log up to this index.
    unrepeatable_index: Arc<AtomicU64>,
}

/// Holds the error once a command or query fails because of the state's contents, rather than the disk.
pub(crate) type StateErrorCell = Arc<OnceLock<String>>;

impl StateMachineAdapter {
    /// Opens the state machine at the last entry that the store has applied. Blocks the thread.
    pub(crate) fn open(db: Arc<DiskDb>, store: Arc<dyn StateMachineStore>) -> Result<Self, StoreError> {
        db.register_store(&store);
        let marker = store.applied()?;
        let (applied, membership) = match marker {
            Some(marker) => codec::decode_marker(&marker).map_err(|error| StoreError::State(error.to_string()))?,
            None => Default::default(),
        };
        let next_apply_index = watch::Sender::new(applied.map_or(0, |id| id.index() + 1));
        let (installed_snapshots, state_error, apply_gate, entry_limit) = Default::default();
        // Before the restart, commands may have been rejected for damage without their entries being purged.
        let may_have_skipped = applied.filter(|_| db.is_damaged() && is_only_member(&membership, &db));
        let unrepeatable_index = Arc::new(AtomicU64::new(may_have_skipped.map_or(0, |id| id.index())));
        Ok(Self {
            db,
            store,
            applied,
            membership,
            next_apply_index,
            installed_snapshots,
            state_error,
            apply_gate,
            entry_limit,
            cold_rows: ColdRowDetector::default(),
            unrepeatable_index,
        })
    }

    /// Subscribes to the index after the last applied entry.
    pub(crate) fn watch_next_apply_index(&self) -> watch::Receiver<u64> {
        self.next_apply_index.subscribe()
    }

    /// Returns the shared counter of installed snapshots.
    pub(crate) fn installed_snapshots(&self) -> Arc<AtomicU64> {
        self.installed_snapshots.clone()
    }

    pub(crate) fn state_error(&self) -> StateErrorCell {
        self.state_error.clone()
    }

    pub(crate) fn apply_gate(&self) -> Arc<ApplyGate> {
        self.apply_gate.clone()
    }

    pub(crate) fn entry_limit(&self) -> Arc<EntryCommandLimit> {
        self.entry_limit.clone()
    }

    pub(crate) fn unrepeatable_index(&self) -> Arc<AtomicU64> {
        self.unrepeatable_index.clone()
    }

    /// Runs `work` on the blocking pool. A panic is reported as a state error.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn StateMachineStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.store.clone();
        match runtime::spawn_blocking(move || work(&*store)).await {
            Ok(result) => result,
            Err(error) => Err(StoreError::State(error.to_string())),
        }
    }

    /// Marks the whole disk as failed after a database error, because nothing on it can be trusted any more.
    fn fail_disk_on_disk_error(&self, error: &StoreError) {
        if let StoreError::Disk(why) = error {
            self.db.mark_failed_with_kind(error.database_error_kind(), &format!("a state machine failed: {why}"));
        }
    }

    async fn apply_batch(&mut self, pending: &mut ApplyBatch) -> io::Result<()> {
        let Some(applied) = pending.last else { return Ok(()) };
        let is_sole_member = pending.membership.is_none() && is_only_member(&self.membership, &self.db);
        let db = self.db.clone();
        let unrepeatable_index = self.unrepeatable_index.clone();
        if let Some(membership) = pending.membership.take() {
            self.membership = membership;
        }
        let marker = codec::encode_marker(Some(&applied), &self.membership)?;
        let entries = std::mem::take(&mut pending.entries);
        let commands = entries.iter().map(|(_, proposal)| proposal.batch().envelopes.len()).sum();
        let started = Instant::now();
        let mut preloaded = Vec::new();
        if self.cold_rows.should_preload() {
            let batches: Vec<_> = entries.iter().map(|(_, proposal)| &**proposal.batch()).collect();
            preloaded = Box::pin(preload_rows(&self.db.preload_threads, &self.store, &batches)).await;
        }
        let is_timed = self.cold_rows.should_time_reads();
        let (results, reads) = self
            .run_blocking(move |store| {
                let entries: Vec<_> = entries.iter().map(|(index, proposal)| (*index, &**proposal.batch())).collect();
                let apply = || db.with_tombstone_count(|| store.apply(&entries, &marker));
                let (result, reads) = BlockReads::measure(commands, is_timed, apply);
                let results = match result {
                    // Reject the command instead: no other replica can take over, and a restart would hit it again.
                    Err(ref error @ StoreError::Disk(ref why))
                        if is_sole_member && db.record_if_damage(error.database_error_kind(), why) =>
                    {
                        tracing::error!(disk = %db.disk(), %why, "rejecting commands that need damaged metadata");
                        unrepeatable_index.store(applied.index(), Ordering::Release);
                        store.apply_around_damage(&entries, &marker)
                    }
                    result => result,
                };
                Ok((results?, reads))
            })
            .await
            .map_err(|error| {
                self.fail_disk_on_disk_error(&error);
                if let StoreError::State(why) = &error {
                    tracing::error!(disk = %self.db.disk(), %why, "failed to apply a command; the group's state machine stops");
                    metrics::counter!("cairn_raft_broken_total").increment(1);
                    let _ = self.state_error.set(why.clone());
                }
                io::Error::other(error)
            })?;
        self.applied = Some(applied);
        // Update readers first: once a caller gets its response, it may immediately read what it changed.
        self.next_apply_index.send_replace(applied.index() + 1);
        pending.send_results_to_responders(results);
        *pending = ApplyBatch::default();
        if commands > 0 {
            self.adapt_to_block_reads(preloaded, reads, started);
        }
        Ok(())
    }

    /// Decides from a batch's reads how large the next entries may be, and whether their rows are preloaded.
    fn adapt_to_block_reads(&mut self, preloaded: Vec<BlockReads>, applied: BlockReads, started: Instant) {
        let preloaded_count: u64 = preloaded.iter().map(|reads| reads.count).sum();
        for (phase, count) in [("preload", preloaded_count), ("apply", applied.count)] {
            if count > 0 {
                metrics::counter!("cairn_raft_block_reads_total", "phase" => phase).increment(count);
            }
        }
        self.entry_limit.adjust_limit_after_apply(applied.commands, preloaded_count + applied.count, started.elapsed());
        let mut threads = preloaded;
        threads.push(applied);
        self.cold_rows.record_batch(&threads);
    }

    fn current_snapshot(&self) -> io::Result<Snapshot<SnapshotData>> {
        let frames = self.store.snapshot().map_err(io::Error::other)?;
        let (last_log_id, last_membership) = match frames.marker() {
            Some(marker) => codec::decode_marker(marker)?,
            None => Default::default(),
        };
        Ok(Snapshot { meta: SnapshotMeta { last_log_id, last_membership }, snapshot: frames })
    }
}

/// Whether the replica on `db` is the group's only member. False for a new replica that replays entries from a time
/// when another replica was the only member.
fn is_only_member(membership: &StoredMembership, db: &DiskDb) -> bool {
    membership.nodes().map(|(_, member)| *member).eq([db.disk()])
}

/// Log entries that are applied in one database write.
#[derive(Default)]
struct ApplyBatch {
    entries: Vec<(u64, ProposedBatch)>,
    bytes: usize,
    last: Option<LogId>,
    membership: Option<StoredMembership>,
    /// One responder per log entry, in log order, each with whether its entry has commands and so is in `entries`.
    responders: Vec<(bool, Option<ApplyResponder<RaftTypes>>)>,
}

impl ApplyBatch {
    fn push(&mut self, (entry, responder): EntryResponder<RaftTypes>) {
        self.last = Some(entry.log_id);
        let mut has_commands = false;
        match entry.payload {
            Payload::Blank => {}
            Payload::Normal(proposal) => {
                has_commands = true;
                self.bytes += proposal.encoded().len();
                self.entries.push((entry.log_id.index(), proposal));
            }
            Payload::Membership(membership) => {
                self.membership = Some(StoredMembership::new(Some(entry.log_id), membership));
            }
        }
        self.responders.push((has_commands, responder));
    }

    fn is_full(&self) -> bool {
        self.responders.len() >= MAX_BATCH_ENTRIES || self.bytes >= MAX_BATCH_BYTES
    }

    fn send_results_to_responders(&mut self, results: Vec<AppliedResults>) {
        let mut results = results.into_iter();
        for (has_commands, responder) in self.responders.drain(..) {
            let result = if has_commands { results.next().unwrap_or_default() } else { AppliedResults::new() };
            if let Some(responder) = responder {
                responder.send(result);
            }
        }
    }
}

impl RaftStateMachine<RaftTypes> for StateMachineAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = MarkerSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<RaftTypes>, io::Error>> + Unpin + OptionalSend,
    {
        let mut pending = ApplyBatch::default();
        while let Some(entry) = entries.next().await {
            let entry = entry?;
            let index = entry.0.log_id.index();
            if self.apply_gate.allow_apply_unless_paused(index).is_err() {
                self.apply_batch(&mut pending).await?;
                self.apply_gate.wait_until_apply_allowed(index).await;
            }
            pending.push(entry);
            if pending.is_full() {
                self.apply_batch(&mut pending).await?;
            }
        }
        self.apply_batch(&mut pending).await
    }

    async fn get_snapshot_builder(&mut self) -> MarkerSnapshotBuilder {
        MarkerSnapshotBuilder(SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() })
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, mut snapshot: SnapshotData) -> Result<(), io::Error> {
        let marker = codec::encode_marker(meta.last_log_id.as_ref(), &meta.last_membership)?;
        self.run_blocking(move |store| store.install(&mut *snapshot, &marker)).await.map_err(|error| {
            self.fail_disk_on_disk_error(&error);
            io::Error::other(error)
        })?;
        self.db.record_dropped_state();
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.next_apply_index.send_replace(self.applied.map_or(0, |id| id.index() + 1));
        self.installed_snapshots.fetch_add(1, Ordering::Relaxed);
        metrics::counter!("cairn_raft_snapshots_installed_total").increment(1);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<SnapshotData>>, io::Error> {
        Ok(Some(self.current_snapshot()?).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

/// The snapshot that openraft builds before it purges the log. The state is already in the database, so this holds only
/// the last applied log id and membership.
pub struct MarkerSnapshotBuilder(SnapshotMeta);

impl RaftSnapshotBuilder<RaftTypes> for MarkerSnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot<SnapshotData>, io::Error> {
        Ok(Snapshot { meta: self.0.clone(), snapshot: Box::new(NoFrames) })
    }
}

/// Empty snapshot data. openraft uses only the metadata of a built snapshot, and requests a fresh view to send one.
struct NoFrames;

impl SnapshotFrames for NoFrames {
    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        Err(StoreError::State("a snapshot built for purging the log has no frames".to_owned()))
    }

    fn marker(&self) -> Option<&[u8]> {
        None
    }
}
