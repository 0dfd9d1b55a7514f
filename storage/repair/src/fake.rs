//! In-memory cluster for tests of the repair tasks: Raft groups with chunk references and a repair queue, and disks
//! with chunks. Each group and disk can be made unresponsive.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use cairn_storage_api::client::blocks::BLOCK_LEN;
use cairn_storage_api::client::{
    Client, CommandResult, DiskError, DiskService, Disks, MetaService, RangeService, RepairService, ServiceError,
};
use cairn_storage_api::meta::backup::UnfinishedRestore;
use cairn_storage_api::meta::garbage::{GarbageCommand, GarbageQuery, GarbageState};
use cairn_storage_api::meta::record::RepairEntry;
use cairn_storage_api::meta::{Answer, Command, Envelope, Outcome, Query};
use cairn_storage_api::status::{
    DamagedCopy, Listed, Overview, PieceInfo, RangeReport, Release, ScrubStatus, Stat, WalkStatus,
};
use cairn_storage_base::disk_share::Io;
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupEntry, GroupId, Leaver, NodeEntry, NodeId, Pressure,
    Row, Scheme, ShardTable, Slot, Table,
};
use cairn_storage_erasure::stripe;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;

use crate::hard_disk_test::HardDisk;
use crate::{Pace, World};

pub const GRACE_MS: u64 = 2;

#[derive(Default)]
pub struct Disk {
    pub chunks: Mutex<BTreeMap<ChunkId, Bytes>>,
    /// If set, successful gets and puts take time.
    pub timing: OnceLock<HardDisk>,
    pub is_silent: Mutex<bool>,
    pub is_full: Mutex<bool>,
    /// Copies that appear to exist, but give an I/O error when read, until they are stored again.
    pub unreadable: Mutex<HashSet<ChunkId>>,
    /// The pieces that garbage collection has marked.
    pub marked: Mutex<HashSet<ChunkId>>,
    /// The masks of the bad blocks of damaged pieces, until they are stored again.
    pub bad_blocks: Mutex<HashMap<ChunkId, u128>>,
    pub reads: AtomicUsize,
    pub verifications: AtomicUsize,
    /// The number of calls of `list_spans`, and of the pieces that they returned.
    pub listings: AtomicUsize,
    pub listed_pieces: AtomicUsize,
    /// The delivered hints of garbage, each with whether its chunk was still referenced.
    pub hints: Mutex<Vec<(ChunkId, bool)>>,
    pub time_per_hint: Mutex<std::time::Duration>,
    referenced: Arc<Mutex<HashSet<[u8; 32]>>>,
}

#[derive(Default)]
pub struct Cluster {
    map: Mutex<Arc<ClusterMap>>,
    pub down: Mutex<HashSet<DiskId>>,
    pub disks: HashMap<DiskId, Arc<Disk>>,
    pub silent_groups: Mutex<HashSet<GroupId>>,
    pub referenced: Arc<Mutex<HashSet<[u8; 32]>>>,
    /// The referenced chunks that no object needs, until garbage collection removes their references.
    pub deleted: Mutex<HashSet<[u8; 32]>>,
    pub restore: Mutex<Option<UnfinishedRestore>>,
    /// The chunks that the restore awaits, if the groups list them.
    pub awaited: Mutex<Option<Vec<[u8; 32]>>>,
    pub pressure: Mutex<Pressure>,
    pub garbage: Mutex<GarbageState>,
    /// The number of hashes in each query for references.
    pub lookups: Mutex<Vec<usize>>,
    /// The chunks that a listing of references returns.
    pub references: Mutex<std::collections::BTreeSet<ChunkId>>,
    pub queue: Mutex<Vec<RepairEntry>>,
    /// The hashes of all chunks that were queued for repair as damaged.
    pub damaged: Mutex<Vec<[u8; 32]>>,
    /// Whether the Raft groups' clock lags, and whether the groups have noticed. They notice when they apply a command.
    pub lags: Mutex<bool>,
    knows_of_lag: Mutex<bool>,
}

pub struct Fake {
    client: Client,
    pub cluster: Arc<Cluster>,
    pub pace: Pace,
    pressure: Mutex<Pressure>,
}

pub fn disk_id(number: u8) -> DiskId {
    DiskId([number; 16])
}

/// Returns a row with these disks, of which `filling` are filling. Each leaver comes with its former slot.
pub fn row(slots: &[u8], filling: &[u8], leaving: &[(u8, u8)]) -> Row {
    Row {
        epoch: Epoch(1),
        slots: slots.iter().map(|disk| Slot { disk: disk_id(*disk), filling: filling.contains(disk) }).collect(),
        leaving: leaving.iter().map(|&(disk, position)| Leaver { disk: disk_id(disk), position }).collect(),
    }
}

/// Returns a table of one row.
pub fn table(epoch: u64, disks: &[u8], filling: &[u8]) -> Arc<Table> {
    Arc::new(Table::new(vec![Row { epoch: Epoch(epoch), ..row(disks, filling, &[]) }]).unwrap())
}

impl Fake {
    /// Creates a cluster of five disks, with all copies on the first three.
    pub fn with_one_row() -> Arc<Self> {
        let fake = Self::new(5);
        fake.change_map(|map| {
            (map.epoch, map.layout.epoch, map.layout.copies) = (Epoch(1), Epoch(1), Some(table(1, &[1, 2, 3], &[])));
            // The shortest `walk_every`, and a scheduled scan every 84 seconds.
            map.settings.gc_grace_ms = Some(1_000);
        });
        fake
    }

    /// Creates a cluster with `disks` disks, each on a node of its own, and two metadata groups besides the root group.
    pub fn new(disks: u8) -> Arc<Self> {
        let numbers = 1..=disks;
        let node = |number: u8| NodeEntry {
            id: NodeId(number.into()),
            address: format!("node{number}:1"),
            rack: String::new(),
        };
        let disk = |number: u8| DiskEntry {
            id: disk_id(number),
            node: NodeId(number.into()),
            weight: 1,
            state: DiskState::Active,
        };
        let map = ClusterMap {
            epoch: Epoch(1),
            nodes: numbers.clone().map(node).collect(),
            disks: numbers.clone().map(disk).collect(),
            groups: (0..=2).map(|group| GroupEntry::new(GroupId(group), Vec::new())).collect(),
            ..ClusterMap::default()
        };
        let referenced = Arc::default();
        let disks = numbers
            .map(|number| (disk_id(number), Disk { referenced: Arc::clone(&referenced), ..Disk::default() }.into()))
            .collect();
        let cluster = Arc::new(Cluster { map: Mutex::new(Arc::new(map)), disks, referenced, ..Cluster::default() });
        let client = Client::new(cluster.clone(), cluster.clone());
        Arc::new(Self { client, cluster, pace: Pace::new(1 << 30, 1 << 30), pressure: Mutex::default() })
    }

    /// Creates a cluster whose tables each have 256 equal rows.
    pub fn with_ranges(disks: u8, copies: Row, shards: Option<(Scheme, Row)>) -> Arc<Self> {
        let table = |row: Row| Arc::new(Table::new(vec![row; 256]).unwrap());
        let fake = Self::new(disks);
        fake.change_map(|map| {
            map.layout.copies = Some(table(copies));
            map.layout.shards = shards.map(|(scheme, row)| ShardTable { scheme, table: table(row) });
        });
        fake
    }

    pub fn change_map(&self, change: impl FnOnce(&mut ClusterMap)) {
        let mut map = self.cluster.map.lock();
        let map = Arc::make_mut(&mut *map);
        map.epoch.0 += 1;
        change(map);
    }

    /// Returns the bytes of a chunk that is long enough for shards.
    pub fn long_chunk(seed: u8) -> Bytes {
        (0..300_001u32).map(|at| (at % 251) as u8 ^ seed).collect()
    }

    /// Stores shard `i` of a referenced [`Self::long_chunk`] on `disks[i]`, unless that is 0. Returns all shards.
    pub fn stripe(&self, seed: u8, scheme: Scheme, disks: &[u8]) -> (ChunkId, Vec<Bytes>) {
        let data = Self::long_chunk(seed);
        let chunk = ChunkId::of(GroupId(1), &data);
        let shards = stripe::encode(chunk, scheme, &[data]).unwrap();
        let shards: Vec<Bytes> = shards.into_iter().map(|parts| parts.concat().into()).collect();
        for ((shard, data), disk) in scheme.shards().zip(&shards).zip(disks).filter(|(_, disk)| **disk != 0) {
            self.store(*disk, chunk.with_shard(shard), data.clone());
        }
        self.cluster.referenced.lock().insert(chunk.hash);
        self.cluster.references.lock().insert(chunk);
        (chunk, shards)
    }

    pub fn store(&self, disk: u8, id: ChunkId, data: impl Into<Bytes>) {
        self.disk(disk_id(disk)).chunks.lock().insert(id, data.into());
    }

    pub fn disk(&self, id: DiskId) -> &Disk {
        &self.cluster.disks[&id]
    }
}

impl MetaService for Cluster {
    fn command(&self, _: GroupId, envelope: Envelope) -> BoxFuture<'_, CommandResult> {
        *self.knows_of_lag.lock() = *self.lags.lock();
        match envelope.command {
            Command::QueueRepair { hashes, known } if known.is_empty() => self.damaged.lock().extend(hashes),
            Command::FinishRepair { done } => {
                self.queue.lock().retain(|entry| !done.contains(&(entry.hash, entry.queued_ms)));
            }
            Command::Garbage(GarbageCommand::RequestRounds) => {
                return ready(Ok(Ok(Outcome::Round(self.garbage.lock().rounds.current)))).boxed();
            }
            Command::CollectGarbage { .. } => {
                let deleted = std::mem::take(&mut *self.deleted.lock());
                self.referenced.lock().retain(|hash| !deleted.contains(hash));
                return ready(Ok(Ok(Outcome::Progress { taken: deleted.len() as _, more: false }))).boxed();
            }
            _ => {}
        }
        ready(Ok(Ok(Outcome::Done))).boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        if self.silent_groups.lock().contains(&group) {
            return ready(Err(ServiceError::Unavailable)).boxed();
        }
        let (known, deleted) = (self.referenced.lock(), self.deleted.lock());
        let referenced = |hashes: Vec<[u8; 32]>| {
            self.lookups.lock().push(hashes.len());
            hashes.iter().map(|hash| known.contains(hash)).collect()
        };
        let grace_ms = if *self.knows_of_lag.lock() { u64::MAX } else { GRACE_MS };
        let answer = match query {
            Query::Collectable { hashes } => Answer::Collectable { referenced: referenced(hashes), grace_ms },
            Query::Referenced { hashes } => Answer::Referenced(referenced(hashes)),
            Query::Needed { hashes } => {
                Answer::Referenced(hashes.iter().map(|hash| known.contains(hash) && !deleted.contains(hash)).collect())
            }
            Query::DueGarbage { limit, .. } => Answer::DueGarbage { hashes: deleted.iter().copied().collect(), limit },
            Query::Garbage(GarbageQuery::State { .. }) => Answer::Garbage(Box::new(self.garbage.lock().clone())),
            Query::UnfinishedRestore => Answer::UnfinishedRestore(self.restore.lock().clone()),
            Query::AwaitedChunks { .. } => Answer::AwaitedChunks(self.awaited.lock().clone()),
            Query::PendingWrites => Answer::PendingWrites(0),
            Query::Pressure => Answer::Pressure(*self.pressure.lock()),
            Query::References { after, limit } => {
                let listed = self.references.lock();
                let hashes = listed.iter().filter(|chunk| chunk.group == group && Some(chunk.hash) > after);
                Answer::References(hashes.take(limit as usize).map(|chunk| chunk.hash).collect())
            }
            Query::Repairs { .. } => Answer::Repairs(self.queue.lock().clone()),
            other => panic!("{other:?}"),
        };
        ready(Ok(answer)).boxed()
    }
}

impl Disks for Cluster {
    fn map(&self) -> Arc<ClusterMap> {
        self.map.lock().clone()
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        Some(self.disks.get(&id)?.clone())
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        Some(self.disks.get(&id)?.clone())
    }

    fn is_up(&self, id: DiskId) -> bool {
        !self.down.lock().contains(&id)
    }

    fn overview(&self) -> BoxFuture<'_, Result<Overview, ServiceError>> {
        ready(Err(ServiceError::Unavailable)).boxed()
    }
}

impl Disk {
    fn after<'a, T: 'a>(
        &'a self,
        io: Io,
        response: BoxFuture<'a, Result<T, DiskError>>,
    ) -> BoxFuture<'a, Result<T, DiskError>> {
        let Some(timing) = self.timing.get() else { return response };
        Box::pin(async move {
            timing.perform(io).await?;
            response.await
        })
    }

    fn respond<T: Send + 'static>(&self, what: impl FnOnce(&Self) -> T) -> BoxFuture<'static, Result<T, DiskError>> {
        let silent = || DiskError::Unavailable("it is silent".to_owned());
        ready(if *self.is_silent.lock() { Err(silent()) } else { Ok(what(self)) }).boxed()
    }

    fn info(&self, id: ChunkId, data: &Bytes) -> PieceInfo {
        PieceInfo {
            id,
            len: data.len() as u32,
            stored_ms: 0,
            touched_ms: 0,
            is_marked: self.marked.lock().contains(&id),
        }
    }

    pub fn has(&self, chunk: &ChunkId) -> bool {
        self.chunks.lock().contains_key(chunk)
    }
}

impl DiskService for Disk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        if *self.is_full.lock() {
            return ready(Err(DiskError::Full)).boxed();
        }
        self.unreadable.lock().remove(&id);
        self.bad_blocks.lock().remove(&id);
        let io = Io::Write(data.iter().map(Bytes::len).sum());
        self.after(io, self.respond(|disk| drop(disk.chunks.lock().insert(id, data.concat().into()))))
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if self.unreadable.lock().contains(&id) {
            return ready(Err(DiskError::Unreadable("a bad sector".to_owned()))).boxed();
        }
        let bad = self.bad_blocks.lock().get(&id).copied().unwrap_or(0);
        if (range.start / BLOCK_LEN..range.end.div_ceil(BLOCK_LEN)).any(|block| bad >> block & 1 == 1) {
            return ready(Err(DiskError::Corrupt)).boxed();
        }
        let found = self.chunks.lock().get(&id).map(|data| data.slice(range.start as usize..range.end as usize));
        self.after(Io::Read(range.len()), ready(found.map(|piece| vec![piece]).ok_or(DiskError::NotFound)).boxed())
    }

    fn touch(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.respond(|disk| ids.iter().map(|id| disk.has(id)).collect())
    }
}

impl RangeService for Disk {
    fn list_spans(
        &self,
        spans: Vec<RangeInclusive<ChunkId>>,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<PieceInfo>, DiskError>> {
        self.respond(|disk| {
            let chunks = disk.chunks.lock();
            let pieces = spans.into_iter().flat_map(|span| chunks.range(span)).take(limit as usize);
            let pieces: Vec<_> = pieces.map(|(id, data)| disk.info(*id, data)).collect();
            disk.listings.fetch_add(1, Ordering::Relaxed);
            disk.listed_pieces.fetch_add(pieces.len(), Ordering::Relaxed);
            pieces
        })
    }

    fn lookup(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<PieceInfo>>, DiskError>> {
        let is_intact = |id: &ChunkId| !self.bad_blocks.lock().contains_key(id);
        let info = |id: &ChunkId| Some(self.info(*id, self.chunks.lock().get(id).filter(|_| is_intact(id))?));
        self.respond(|_| ids.iter().map(info).collect())
    }

    fn fetch(&self, pieces: Vec<(ChunkId, u32)>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, DiskError>> {
        self.reads.fetch_add(pieces.len(), Ordering::Relaxed);
        let read = |id| self.chunks.lock().get(id).filter(|_| !self.unreadable.lock().contains(id)).cloned();
        self.respond(|_| pieces.iter().map(|(id, _)| read(id)).collect())
    }

    fn confirm(&self, pieces: Vec<(ChunkId, Epoch)>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.touch(pieces.into_iter().map(|(id, _)| id).collect())
    }

    fn release(&self, pieces: Vec<Release>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.respond(|disk| pieces.iter().map(|piece| disk.chunks.lock().remove(&piece.id).is_some()).collect())
    }

    fn hint_garbage(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<(), DiskError>> {
        let delay = *self.time_per_hint.lock() * ids.len() as u32;
        let hints = ids.into_iter().map(|id| (id, self.referenced.lock().contains(&id.hash)));
        let response = self.respond(|_| self.hints.lock().extend(hints));
        tokio::time::sleep(delay).then(|()| response).boxed()
    }

    fn range_report(&self) -> BoxFuture<'_, Result<RangeReport, DiskError>> {
        self.respond(|_| RangeReport::default())
    }
}

impl RepairService for Disk {
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Ok(self)
    }

    fn list(&self, _: Option<ChunkId>, _: u32) -> BoxFuture<'_, Result<Vec<Listed>, DiskError>> {
        self.respond(|_| Vec::new())
    }

    fn stat(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<Stat>>, DiskError>> {
        let stat = |data: &Bytes| Stat { len: data.len() as u32, stored_ms: u64::MAX };
        self.respond(|disk| ids.iter().map(|id| disk.chunks.lock().get(id).map(stat)).collect())
    }

    fn damaged(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<DamagedCopy>>, DiskError>> {
        let damaged = |id: &ChunkId| {
            let bad_blocks = *self.bad_blocks.lock().get(id)?;
            Some(DamagedCopy { len: self.chunks.lock().get(id)?.len() as u32, bad_blocks })
        };
        self.respond(|_| ids.iter().map(damaged).collect())
    }

    fn scrub(&self, _: bool) -> BoxFuture<'_, Result<ScrubStatus, DiskError>> {
        self.respond(|_| ScrubStatus::default())
    }

    fn walk(&self, _: bool) -> BoxFuture<'_, Result<WalkStatus, DiskError>> {
        self.respond(|_| WalkStatus::default())
    }

    fn verify(&self, id: ChunkId) -> BoxFuture<'_, Result<(), DiskError>> {
        self.verifications.fetch_add(1, Ordering::Relaxed);
        if self.unreadable.lock().contains(&id) {
            return ready(Err(DiskError::Unreadable("a bad sector".to_owned()))).boxed();
        }
        self.respond(|_| ())
    }

    fn hold(&self, id: ChunkId, _: Epoch) -> BoxFuture<'_, Result<(), DiskError>> {
        if self.unreadable.lock().contains(&id) {
            return self.verify(id);
        }
        let held = self.has(&id);
        ready(if held { Ok(()) } else { Err(DiskError::NotFound) }).boxed()
    }
}

impl World for Fake {
    fn client(&self) -> &Client {
        &self.client
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.client.repair_disk(id).filter(|_| self.client.is_up(id))
    }

    fn has_room(&self, id: DiskId, _: u32) -> bool {
        !*self.disk(id).is_full.lock()
    }

    fn release(&self, _: DiskId, _: ChunkId, _: Epoch) -> BoxFuture<'_, Result<bool, DiskError>> {
        ready(Ok(false)).boxed()
    }

    fn set_checked(&self, _: DiskId, _: u64, _: Option<u64>) {}

    fn leads(&self, _: GroupId) -> bool {
        true
    }

    fn pressure(&self) -> &Mutex<Pressure> {
        &self.pressure
    }

    fn pace(&self) -> &Pace {
        &self.pace
    }

    fn generation(&self) -> u64 {
        0
    }
}

/// The temporary directory of a chunk store. The threads of a dropped store may still create files, so the removal is
/// repeated until it succeeds.
pub struct StoreDirectory(tempfile::TempDir);

impl StoreDirectory {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self) -> &std::path::Path {
        self.0.path()
    }
}

impl Drop for StoreDirectory {
    #[allow(clippy::disallowed_methods, reason = "a destructor cannot await, and the test has ended")]
    fn drop(&mut self) {
        for _ in 0..100 {
            if std::fs::remove_dir_all(self.path()).is_ok() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}
