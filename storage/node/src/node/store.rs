//! Connects the state machine of `cairn-storage-meta` to `cairn-storage-raft`; neither crate knows the other.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{SyncSender, sync_channel};

use cairn_storage_api::meta::load::GroupSize;
use cairn_storage_api::meta::{Command, CommandBatch, Query, QueryResponse, StoreError};
use cairn_storage_base::runtime;
use cairn_storage_base::scrape::GaugeCollector;
use cairn_storage_base::types::{GroupId, ROOT_GROUP};
use cairn_storage_meta::{GroupStore, MetaError};
use cairn_storage_raft::{AppliedResults, SnapshotFrames, StateMachineStore, UnreadableRange};
use parking_lot::Mutex;
use rocksdb::DB;
use tokio::sync::mpsc;

/// Adapts a Raft group's `GroupStore` to the [`StateMachineStore`] trait.
struct GroupStoreAdapter {
    state: Arc<GroupStore>,
    /// Exports the time of the last completed backup while this replica is open.
    backup_gauge: Mutex<Option<GaugeCollector>>,
}

/// Opens the state of a group in a disk's database. Blocks the thread.
pub fn open_group_store(db: Arc<DB>, group: GroupId) -> Result<Arc<dyn StateMachineStore>, StoreError> {
    let store = GroupStoreAdapter { state: Arc::new(GroupStore::open(db, group)?), backup_gauge: Mutex::default() };
    store.update_last_backup_gauge();
    Ok(Arc::new(store))
}

impl GroupStoreAdapter {
    /// Sets the metric of the last completed backup, on every replica of the root group.
    fn update_last_backup_gauge(&self) {
        if self.state.group() == ROOT_GROUP
            && let Ok(QueryResponse::Backup(status)) = self.state.query(&Query::Backup)
            && let Some(last) = status.last_completed
        {
            let seconds = (last.time_ms / 1000) as f64;
            *self.backup_gauge.lock() = Some(GaugeCollector::register(move |scrape| {
                scrape.set_gauge("cairn_backup_last_completed_timestamp_seconds", &[], seconds);
            }));
        }
    }
}

impl StateMachineStore for GroupStoreAdapter {
    fn applied(&self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.state.applied_marker())
    }

    fn apply(&self, entries: &[(u64, &CommandBatch)], marker: &[u8]) -> Result<Vec<AppliedResults>, StoreError> {
        let results = self.state.apply(entries, marker)?;
        let mut commands = entries.iter().flat_map(|(_, batch)| &batch.envelopes).map(|envelope| &envelope.command);
        if self.state.group() == ROOT_GROUP && commands.any(|command| matches!(command, Command::Backup(_))) {
            self.update_last_backup_gauge();
        }
        Ok(results)
    }

    fn apply_around_damage(
        &self,
        entries: &[(u64, &CommandBatch)],
        marker: &[u8],
    ) -> Result<Vec<AppliedResults>, StoreError> {
        Ok(self.state.apply_rejecting_damaged_commands(entries, marker)?)
    }

    fn key_prefix(&self) -> Vec<u8> {
        self.state.key_prefix()
    }

    fn local_records(&self) -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
        self.state.local_records()
    }

    fn objects_in(&self, holes: &[UnreadableRange], limit: usize) -> Vec<String> {
        let ranges: Vec<_> = holes.iter().map(|hole| (hole.family, &hole.from[..], &hole.to[..])).collect();
        self.state.urls_of_unreadable_inline_objects(&ranges, limit)
    }

    fn query(&self, query: &Query) -> Result<QueryResponse, StoreError> {
        Ok(self.state.query(query)?)
    }

    fn needs_prefetch(&self, command: &Command) -> bool {
        command.needs_prefetch()
    }

    fn prefetch(&self, batch: &CommandBatch, cancelled: &AtomicBool) {
        self.state.prefetch(batch, cancelled);
    }

    fn query_until(&self, query: &Query, cancelled: &AtomicBool) -> Result<Option<QueryResponse>, StoreError> {
        let result = self.state.query_cancellable(query, cancelled);
        if let (Err(error), Query::Object { bucket, key, .. }) = (&result, query) {
            tracing::error!(object = self.state.object_url(*bucket, key), %error, "failed to read an object's metadata");
        }
        Ok(result?)
    }

    fn estimate_size(&self) -> GroupSize {
        self.state.estimate_size()
    }

    fn query_in_memory(&self, query: &Query) -> Result<Option<QueryResponse>, StoreError> {
        Ok(self.state.try_query_without_disk_io(query)?)
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        let store = self.state.clone();
        ThreadedSnapshotFrames::spawn_reader_and_await_open(move |sender| match store.snapshot_reader() {
            Ok(reader) => sender.send_all(reader.marker().map(<[u8]>::to_vec), reader),
            Err(error) => drop(sender.opened.send(Err(error))),
        })
    }

    fn export(&self) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        let store = self.state.clone();
        ThreadedSnapshotFrames::spawn_reader_and_await_open(move |sender| sender.send_all(None, store.export_reader()))
    }

    fn install(&self, frames: &mut dyn SnapshotFrames, marker: &[u8]) -> Result<(), StoreError> {
        let frames = std::iter::from_fn(|| frames.next_frame().map_err(std::io::Error::other).transpose());
        self.state.install_snapshot(frames, marker)?;
        self.update_last_backup_gauge();
        Ok(())
    }

    fn wipe(&self) -> Result<(), StoreError> {
        Ok(self.state.wipe()?)
    }
}

/// The frames of an outgoing snapshot or an export. Their reader borrows the database, so a dedicated thread owns both. The
/// thread exits when this value is dropped.
struct ThreadedSnapshotFrames {
    marker: Option<Vec<u8>>,
    frames: mpsc::Receiver<Result<Vec<u8>, MetaError>>,
}

/// The reading thread's ends of the channels to a [`ThreadedSnapshotFrames`].
struct FrameSender {
    opened: SyncSender<Result<Option<Vec<u8>>, MetaError>>,
    frames: mpsc::Sender<Result<Vec<u8>, MetaError>>,
}

impl FrameSender {
    fn send_all(self, marker: Option<Vec<u8>>, reader: impl Iterator<Item = Result<Vec<u8>, MetaError>>) {
        // A closed channel means that the frames were abandoned.
        if self.opened.send(Ok(marker)).is_err() {
            return;
        }
        for frame in reader {
            let read_error = frame.is_err();
            if runtime::block_on(self.frames.send(frame)).is_err() || read_error {
                return;
            }
        }
    }
}

impl ThreadedSnapshotFrames {
    /// Runs `read` on a new thread, and returns once it has opened its view of the state.
    fn spawn_reader_and_await_open(
        read: impl FnOnce(FrameSender) + Send + 'static,
    ) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        let (opened, opened_receiver) = sync_channel(1);
        let (sender, frames) = mpsc::channel(1);
        let read_error =
            |error: &dyn std::fmt::Display| StoreError::Disk(format!("failed to read a snapshot: {error}"));
        let body = Box::new(move || read(FrameSender { opened, frames: sender }));
        runtime::spawn_thread("meta-snapshot", body).map_err(|error| read_error(&error))?;
        let marker = opened_receiver.recv().map_err(|error| read_error(&error))??;
        Ok(Box::new(Self { marker, frames }))
    }
}

impl SnapshotFrames for ThreadedSnapshotFrames {
    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        // The sender is gone after the last frame.
        Ok(runtime::block_on(self.frames.recv()).transpose()?)
    }

    fn marker(&self) -> Option<&[u8]> {
        self.marker.as_deref()
    }
}

#[cfg(test)]
#[path = "backup_test.rs"]
mod backup_tests;
