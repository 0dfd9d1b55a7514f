//! Connects the state machine of `cairn-storage-meta` to `cairn-storage-raft`; neither crate knows the other.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{SyncSender, sync_channel};

use cairn_storage_api::meta::{Answer, Batch, Command, Query, StoreError};
use cairn_storage_base::runtime;
use cairn_storage_base::scrape::Collector;
use cairn_storage_base::types::{GroupId, ROOT_GROUP};
use cairn_storage_meta::{GroupStore, MetaError};
use cairn_storage_raft::{Applied, Hole, SnapshotFrames, StateMachineStore};
use parking_lot::Mutex;
use rocksdb::DB;
use tokio::sync::mpsc;

/// Adapts a Raft group's `GroupStore` to the [`StateMachineStore`] trait.
struct Store {
    state: Arc<GroupStore>,
    /// Exports the time of the last completed backup while this replica is open.
    backup_gauge: Mutex<Option<Collector>>,
}

/// Opens the state of a group in a disk's database. Blocks the thread.
pub fn open(db: Arc<DB>, group: GroupId) -> Result<Arc<dyn StateMachineStore>, StoreError> {
    let store = Store { state: Arc::new(GroupStore::open(db, group)?), backup_gauge: Mutex::default() };
    store.report_last_backup();
    Ok(Arc::new(store))
}

impl Store {
    /// Sets the metric of the last completed backup, on every replica of the root group.
    fn report_last_backup(&self) {
        if self.state.group() == ROOT_GROUP
            && let Ok(Answer::Backup(status)) = self.state.query(&Query::Backup)
            && let Some(last) = status.last_completed
        {
            let seconds = (last.time_ms / 1000) as f64;
            *self.backup_gauge.lock() = Some(Collector::register(move |scrape| {
                scrape.gauge("cairn_backup_last_completed_timestamp_seconds", &[], seconds);
            }));
        }
    }
}

impl StateMachineStore for Store {
    fn applied(&self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.state.applied())
    }

    fn apply(&self, entries: &[(u64, &Batch)], marker: &[u8]) -> Result<Vec<Applied>, StoreError> {
        let results = self.state.apply(entries, marker)?;
        let mut commands = entries.iter().flat_map(|(_, batch)| &batch.envelopes).map(|envelope| &envelope.command);
        if self.state.group() == ROOT_GROUP && commands.any(|command| matches!(command, Command::Backup(_))) {
            self.report_last_backup();
        }
        Ok(results)
    }

    fn apply_around_damage(&self, entries: &[(u64, &Batch)], marker: &[u8]) -> Result<Vec<Applied>, StoreError> {
        Ok(self.state.apply_around_damage(entries, marker)?)
    }

    fn key_prefix(&self) -> Vec<u8> {
        self.state.key_prefix()
    }

    fn local_records(&self) -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
        self.state.local_records()
    }

    fn objects_in(&self, holes: &[Hole], limit: usize) -> Vec<String> {
        let ranges: Vec<_> = holes.iter().map(|hole| (hole.family, &hole.from[..], &hole.to[..])).collect();
        self.state.objects_in(&ranges, limit)
    }

    fn query(&self, query: &Query) -> Result<Answer, StoreError> {
        Ok(self.state.query(query)?)
    }

    fn needs_prefetch(&self, command: &Command) -> bool {
        command.needs_prefetch()
    }

    fn prefetch(&self, batch: &Batch, cancelled: &AtomicBool) {
        self.state.prefetch(batch, cancelled);
    }

    fn query_until(&self, query: &Query, cancelled: &AtomicBool) -> Result<Option<Answer>, StoreError> {
        let result = self.state.query_until(query, cancelled);
        if let (Err(error), Query::Object { bucket, key, .. }) = (&result, query) {
            tracing::error!(object = self.state.object_url(*bucket, key), %error, "failed to read an object's metadata");
        }
        Ok(result?)
    }

    fn query_in_memory(&self, query: &Query) -> Result<Option<Answer>, StoreError> {
        Ok(self.state.query_in_memory(query)?)
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        let store = self.state.clone();
        Frames::start(move |sender| match store.snapshot_reader() {
            Ok(reader) => sender.send(reader.marker().map(<[u8]>::to_vec), reader),
            Err(error) => drop(sender.opened.send(Err(error))),
        })
    }

    fn export(&self) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        let store = self.state.clone();
        Frames::start(move |sender| sender.send(None, store.export_reader()))
    }

    fn install(&self, frames: &mut dyn SnapshotFrames, marker: &[u8]) -> Result<(), StoreError> {
        let frames = std::iter::from_fn(|| frames.next_frame().map_err(std::io::Error::other).transpose());
        self.state.install(frames, marker)?;
        self.report_last_backup();
        Ok(())
    }

    fn wipe(&self) -> Result<(), StoreError> {
        Ok(self.state.wipe()?)
    }
}

/// The frames of an outgoing snapshot or an export. Their reader borrows the database, so a dedicated thread owns both. The
/// thread exits when this value is dropped.
struct Frames {
    marker: Option<Vec<u8>>,
    frames: mpsc::Receiver<Result<Vec<u8>, MetaError>>,
}

/// The reading thread's ends of the channels to a [`Frames`].
struct FrameSender {
    opened: SyncSender<Result<Option<Vec<u8>>, MetaError>>,
    frames: mpsc::Sender<Result<Vec<u8>, MetaError>>,
}

impl FrameSender {
    fn send(self, marker: Option<Vec<u8>>, reader: impl Iterator<Item = Result<Vec<u8>, MetaError>>) {
        // A closed channel means that the frames were abandoned.
        if self.opened.send(Ok(marker)).is_err() {
            return;
        }
        for frame in reader {
            let failed = frame.is_err();
            if runtime::block_on(self.frames.send(frame)).is_err() || failed {
                return;
            }
        }
    }
}

impl Frames {
    /// Runs `read` on a new thread, and returns once it has opened its view of the state.
    fn start(read: impl FnOnce(FrameSender) + Send + 'static) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        let (opened, open) = sync_channel(1);
        let (sender, frames) = mpsc::channel(1);
        let failed = |error: &dyn std::fmt::Display| StoreError::Disk(format!("failed to read a snapshot: {error}"));
        let body = Box::new(move || read(FrameSender { opened, frames: sender }));
        runtime::spawn_thread("meta-snapshot", body).map_err(|error| failed(&error))?;
        let marker = open.recv().map_err(|error| failed(&error))??;
        Ok(Box::new(Self { marker, frames }))
    }
}

impl SnapshotFrames for Frames {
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
