//! Test helpers for Raft: a toy state machine, disks in temporary directories, and the replicas of a process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::MetaService;
use cairn_storage_api::meta::backup::{BackupHold, BackupStatus};
use cairn_storage_api::meta::query::GroupStatistics;
use cairn_storage_api::meta::{
    Command, CommandBatch, CommandEnvelope, CommandOutcome, Query, QueryResponse, StoreError,
};
use cairn_storage_base::types::{ClusterId, DiskId, GroupId, OperationId, ReplicaId, now_ms};
use futures::FutureExt;
use futures::future::BoxFuture;
use rocksdb::{Cache, DB, IteratorMode, Options, WriteBatch, WriteBufferManager};

use super::*;
use crate::group::message;

pub(crate) const GROUP: GroupId = GroupId(7);

/// Operation numbers that make the toy state machine fail (`FAILING_OPERATION`) or panic (`PANICKING_OPERATION`).
pub(crate) const FAILING_OPERATION: u64 = 0xbbbb_0001;
pub(crate) const PANICKING_OPERATION: u64 = 0xbbbb_0002;
/// The number of an operation that makes the toy's exports hit a damaged block.
pub(crate) const EXPORT_DAMAGING_OPERATION: u64 = 0xbbbb_0003;

/// A toy state machine that records the operations that it has applied. `Query::Referenced` looks up single operations,
/// and `Query::Statistics` counts them. It fails on `Query::Users` and panics on `Query::Map`. Each
/// operation also counts as the hold of the backup with its number.
pub(crate) struct ToyStore {
    db: Arc<DB>,
    group: GroupId,
}

pub(crate) const TOY_FAMILY: &str = "toy";

impl ToyStore {
    fn key(&self, kind: u8, rest: &[u8]) -> Vec<u8> {
        [&self.group.0.to_be_bytes()[..], &[kind], rest].concat()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let family = self.db.cf_handle(TOY_FAMILY).expect("the toy's column family");
        self.db.get_cf(&family, key).map_err(|error| StoreError::Disk(error.to_string()))
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StoreError> {
        self.db.write(batch).map_err(|error| StoreError::Disk(error.to_string()))
    }

    fn scan_operation_ids(&self) -> Vec<Vec<u8>> {
        let family = self.db.cf_handle(TOY_FAMILY).expect("the toy's column family");
        let prefix = self.key(b'o', b"");
        self.db
            .iterator_cf(&family, IteratorMode::From(&prefix, rocksdb::Direction::Forward))
            .map(|item| item.expect("a readable database").0.to_vec())
            .take_while(|key| key.starts_with(&prefix))
            .map(|key| key[prefix.len()..].to_vec())
            .collect()
    }
}

impl StateMachineStore for ToyStore {
    fn applied(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.get(&self.key(b'm', b""))
    }

    fn apply(&self, entries: &[(u64, &CommandBatch)], marker: &[u8]) -> Result<Vec<AppliedResults>, StoreError> {
        let family = self.db.cf_handle(TOY_FAMILY).expect("the toy's column family");
        let mut batch = WriteBatch::default();
        batch.put_cf(&family, self.key(b'm', b""), marker);
        let mut results = Vec::new();
        for (index, entry) in entries {
            for envelope in &entry.envelopes {
                match envelope.operation.random {
                    FAILING_OPERATION => return Err(StoreError::State("a corrupt toy".to_owned())),
                    PANICKING_OPERATION => panic!("a toy that panics"),
                    _ => {}
                }
                let key = self.key(b'o', &envelope.operation.random.to_be_bytes());
                batch.put_cf(&family, key, index.to_be_bytes());
            }
            results.push(vec![Ok(CommandOutcome::Done); entry.envelopes.len()]);
        }
        self.write(batch)?;
        Ok(results)
    }

    fn query(&self, query: &Query) -> Result<QueryResponse, StoreError> {
        match query {
            Query::Referenced { hashes } => hashes
                .iter()
                .map(|hash| Ok(self.get(&self.key(b'o', &hash[..8]))?.is_some()))
                .collect::<Result<_, _>>()
                .map(QueryResponse::Referenced),
            Query::Statistics => {
                let objects = self.scan_operation_ids().len() as u64;
                Ok(QueryResponse::Statistics(GroupStatistics { objects, ..Default::default() }))
            }
            Query::Backup => {
                let hold =
                    |id: Vec<u8>| BackupHold { id: u64::from_be_bytes(id.try_into().unwrap()), until_ms: u64::MAX };
                let holds = self.scan_operation_ids().into_iter().map(hold).collect();
                Ok(QueryResponse::Backup(Box::new(BackupStatus { holds, last_completed: None })))
            }
            Query::Users => Err(StoreError::State("a corrupt toy".to_owned())),
            Query::Map => panic!("a toy that panics"),
            _ => Ok(QueryResponse::Invalid),
        }
    }

    fn query_in_memory(&self, query: &Query) -> Result<Option<QueryResponse>, StoreError> {
        // Exercise the failures on the in-memory path too.
        match query {
            Query::Users | Query::Map if self.group != GROUP => self.query(query).map(Some),
            _ => Ok(None),
        }
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        let frames = self.scan_operation_ids().chunks(16).map(|chunk| chunk.concat()).collect::<Vec<_>>();
        Ok(Box::new(ToyFrames { marker: self.applied()?, frames: frames.into_iter() }))
    }

    fn export(&self) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        match self.get(&self.key(b'o', &EXPORT_DAMAGING_OPERATION.to_be_bytes()))? {
            Some(_) => Ok(Box::new(DamagedFrames)),
            None => self.snapshot(),
        }
    }

    fn install(&self, frames: &mut dyn SnapshotFrames, marker: &[u8]) -> Result<(), StoreError> {
        self.wipe()?;
        // Take longer than the sender waits for one response.
        #[allow(clippy::disallowed_methods, reason = "stores may block")]
        std::thread::sleep(4 * crate::group::snapshot::receive::INSTALL_RESPONSE_TIMEOUT);
        let family = self.db.cf_handle(TOY_FAMILY).expect("the toy's column family");
        let mut batch = WriteBatch::default();
        while let Some(frame) = frames.next_frame()? {
            for operation in frame.chunks(8) {
                batch.put_cf(&family, self.key(b'o', operation), b"");
            }
        }
        batch.put_cf(&family, self.key(b'm', b""), marker);
        self.write(batch)
    }

    fn wipe(&self) -> Result<(), StoreError> {
        let family = self.db.cf_handle(TOY_FAMILY).expect("the toy's column family");
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(&family, self.key(0, b""), self.key(255, b""));
        self.write(batch)
    }
}

struct ToyFrames {
    marker: Option<Vec<u8>>,
    frames: std::vec::IntoIter<Vec<u8>>,
}

impl SnapshotFrames for ToyFrames {
    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.frames.next())
    }

    fn marker(&self) -> Option<&[u8]> {
        self.marker.as_deref()
    }
}

struct DamagedFrames;

impl SnapshotFrames for DamagedFrames {
    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        Err(StoreError::Disk("Corruption: block checksum mismatch".to_owned()))
    }

    fn marker(&self) -> Option<&[u8]> {
        None
    }
}

pub(crate) fn toy_store_factory() -> Arc<dyn StateMachineFactory> {
    Arc::new(|db: Arc<DB>, group: GroupId| Ok(Arc::new(ToyStore { db, group }) as Arc<dyn StateMachineStore>))
}

pub(crate) fn try_open_db(disk: DiskId, path: &Path) -> Result<Arc<DiskDb>, DiskDbOpenError> {
    let cache = Cache::new_lru_cache(4 << 20);
    let write_buffers = WriteBufferManager::new_write_buffer_manager(64 << 20, false);
    let column_families = vec![(TOY_FAMILY, Options::default())];
    DiskDb::open(
        disk,
        path,
        DiskDbOptions { cache: &cache, write_buffers: &write_buffers, column_families, reserve: 1 << 30 },
    )
}

/// Opens a disk's database, retrying while its previous user is still closing it.
pub(crate) async fn open_db(disk: DiskId, path: &Path) -> Arc<DiskDb> {
    let mut attempts = 0;
    loop {
        match try_open_db(disk, path) {
            Ok(db) => return db,
            Err(DiskDbOpenError::Database { .. }) if attempts < 1000 => {
                tokio::time::sleep(Duration::from_millis(10)).await
            }
            Err(error) => panic!("{error}"),
        }
        attempts += 1;
    }
}

/// Returns settings with shorter timeouts than in production, so that tests wait less for elections.
pub(crate) fn test_settings() -> RaftSettings {
    RaftSettings {
        heartbeat_ms: 100,
        election_min_ms: 300,
        election_max_ms: 500,
        upkeep_every: Duration::from_millis(50),
        retry_for: Duration::from_secs(30),
        ..RaftSettings::default()
    }
}

/// A process with three disks, and a replica of `GROUP` on each: replica n on disk n.
pub(crate) struct RaftTestProcess {
    pub(crate) cluster: ClusterId,
    pub(crate) dir: tempfile::TempDir,
    pub(crate) replicas: LocalReplicas,
    pub(crate) dbs: BTreeMap<u64, Arc<DiskDb>>,
}

pub(crate) fn disk(number: u64) -> DiskId {
    DiskId([number as u8; 16])
}

pub(crate) fn members(numbers: &[u64]) -> BTreeMap<ReplicaId, DiskId> {
    numbers.iter().map(|number| (ReplicaId(*number), disk(*number))).collect()
}

impl RaftTestProcess {
    /// A process without replicas.
    pub(crate) fn empty(settings: RaftSettings) -> Self {
        let cluster = ClusterId::random();
        Self::new(cluster, tempfile::tempdir().expect("a temporary directory"), None, settings)
    }

    pub(crate) fn new(
        cluster: ClusterId,
        dir: tempfile::TempDir,
        transport: Option<Arc<dyn RaftTransport>>,
        settings: RaftSettings,
    ) -> Self {
        let replicas = LocalReplicas::new(cluster, transport, settings, toy_store_factory()).expect("good settings");
        Self { cluster, dir, replicas, dbs: BTreeMap::new() }
    }

    /// Starts and initializes a group of these voters, and waits for a leader.
    pub(crate) async fn with_group(numbers: &[u64], settings: RaftSettings) -> Self {
        let mut process = Self::empty(settings);
        for number in numbers {
            process.start_replica(*number, ReplicaOrigin::New).await;
        }
        process.replicas.initialize_group(GROUP, members(numbers)).await.expect("a new group");
        process.wait_until("a leader", |process| process.replicas.has_leader(GROUP)).await;
        process
    }

    pub(crate) fn path(&self, number: u64) -> PathBuf {
        self.dir.path().join(number.to_string())
    }

    pub(crate) async fn start_replica(&mut self, number: u64, origin: ReplicaOrigin) {
        let db = open_db(disk(number), &self.path(number)).await;
        self.dbs.insert(number, db.clone());
        self.replicas.start_replica(db, GROUP, ReplicaId(number), origin).await.expect("a replica that starts");
    }

    /// Removes a disk, as if it were unplugged.
    pub(crate) async fn remove_disk(&mut self, number: u64) {
        self.dbs.remove(&number);
        self.replicas.stop_disk_replicas_and_close(disk(number)).await;
    }

    pub(crate) async fn wait_until(&self, description: &str, condition: impl Fn(&Self) -> bool) {
        for _ in 0..6000 {
            if condition(self) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("timed out waiting for {description}; {:#?}", self.replicas.replica_statuses());
    }

    /// Waits until the replica has applied every entry that any local replica has committed.
    pub(crate) async fn wait_until_caught_up(&self, number: u64) {
        let index = self.replicas.replica_statuses().iter().filter_map(|status| status.committed_index).max();
        self.wait_until("the replica to catch up", |process| process.status(number).applied_index >= index).await;
    }

    pub(crate) fn status(&self, number: u64) -> ReplicaStatus {
        let all = self.replicas.replica_statuses();
        all.into_iter().find(|status| status.replica == ReplicaId(number)).expect("a replica that runs")
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        self.replicas.leader(GROUP).map(|(replica, _)| replica.0)
    }

    pub(crate) async fn submit_operation(&self, number: u64) {
        submit_operation(&self.replicas, number).await;
    }

    pub(crate) async fn has_operation(&self, number: u64) -> bool {
        has_operation(&self.replicas, number).await
    }

    /// Counts the operations in the replica's own store, without going through the leader.
    pub(crate) fn operation_count_on(&self, number: u64) -> u64 {
        let toy = ToyStore { db: self.dbs[&number].database().clone(), group: GROUP };
        toy.scan_operation_ids().len() as u64
    }
}

pub(crate) fn envelope(number: u64, padding: usize) -> CommandEnvelope {
    let command = match padding {
        0 => Command::Nothing,
        _ => Command::QueueRepair { hashes: vec![[9; 32]; padding / 32], known: Vec::new() },
    };
    CommandEnvelope {
        operation: OperationId { issued_ms: now_ms(), random: number },
        command,
        judged: Vec::new(),
        author: None,
    }
}

pub(crate) async fn submit_operation(service: &dyn MetaService, number: u64) {
    let result = service.command(GROUP, envelope(number, 0)).await;
    assert_eq!(result.expect("an answer"), Ok(CommandOutcome::Done));
}

pub(crate) async fn has_operation(service: &dyn MetaService, number: u64) -> bool {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&number.to_be_bytes());
    match service.query(GROUP, Query::Referenced { hashes: vec![hash] }).await {
        Ok(QueryResponse::Referenced(referenced)) => referenced == [true],
        other => panic!("{other:?}"),
    }
}

/// Processes that reach each other by messages, as over a network.
#[derive(Default)]
pub(crate) struct TestNetwork {
    endpoints: parking_lot::Mutex<BTreeMap<DiskId, LocalReplicas>>,
    /// How many commands and queries were sent.
    pub(crate) requests: std::sync::atomic::AtomicUsize,
    /// Queries to this disk hang forever, regardless of their timeout.
    pub(crate) hung_query_disk: parking_lot::Mutex<Option<DiskId>>,
    /// The delay for each snapshot frame.
    pub(crate) snapshot_frame_delay: parking_lot::Mutex<Duration>,
}

impl TestNetwork {
    pub(crate) fn connect(&self, disk: DiskId, replicas: &LocalReplicas) {
        self.endpoints.lock().insert(disk, replicas.clone());
    }

    pub(crate) fn disconnect(&self, disk: DiskId) -> Option<LocalReplicas> {
        self.endpoints.lock().remove(&disk)
    }
}

impl RaftTransport for TestNetwork {
    fn send(
        &self,
        _from: Option<DiskId>,
        disk: DiskId,
        message: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, RaftTransportError>> {
        async move {
            let body = message::RaftMessage::decode(&message).expect("a message of ours").body;
            if matches!(body, message::RaftMessageBody::Command(_) | message::RaftMessageBody::Query(_)) {
                self.requests.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            }
            if matches!(body, message::RaftMessageBody::Query(_)) && *self.hung_query_disk.lock() == Some(disk) {
                return std::future::pending().await;
            }
            let endpoint = self.endpoints.lock().get(&disk).cloned();
            let endpoint = endpoint.ok_or_else(|| RaftTransportError("cut".to_owned()))?;
            if matches!(body, message::RaftMessageBody::SnapshotFrame { .. }) {
                let delay = *self.snapshot_frame_delay.lock();
                tokio::time::sleep(delay).await;
            }
            tokio::time::timeout(timeout, endpoint.handle_message(message))
                .await
                .map_err(|_| RaftTransportError("late".to_owned()))
        }
        .boxed()
    }
}
