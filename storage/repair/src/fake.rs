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
    Client, ClusterDisks, CommandResult, DiskError, DiskService, MetaService, RangeService, RepairService, ServiceError,
};
use cairn_storage_api::meta::backup::UnfinishedRestore;
use cairn_storage_api::meta::garbage::{GarbageCommand, GarbageQuery, GarbageState};
use cairn_storage_api::meta::record::RepairEntry;
use cairn_storage_api::meta::{Command, CommandEnvelope, CommandOutcome, Query, QueryResponse};
use cairn_storage_api::status::{
    ChunkCopyStat, ClusterOverview, DamagedCopy, ListedChunk, PieceRelease, PieceStat, RangeReport, ScanStatus,
    ScrubStatus,
};
use cairn_storage_base::disk_share::DiskIo;
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, ErasureScheme, GroupEntry, GroupId, Leaver, NodeEntry,
    NodeId, PlacementRow, PlacementTable, ShardTable, Slot, SpacePressure,
};
use cairn_storage_erasure::stripe;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;

use crate::hard_disk_test::TimedHardDisk;
use crate::{MaintenanceNode, RepairLimiter};

pub const GRACE_MS: u64 = 2;

#[derive(Default)]
pub struct FakeRepairDisk {
    pub chunks: Mutex<BTreeMap<ChunkId, Bytes>>,
    /// If set, successful gets and puts take time.
    pub timing: OnceLock<TimedHardDisk>,
    pub is_unresponsive: Mutex<bool>,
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
pub struct FakeRepairCluster {
    map: Mutex<Arc<ClusterMap>>,
    pub down: Mutex<HashSet<DiskId>>,
    pub disks: HashMap<DiskId, Arc<FakeRepairDisk>>,
    pub unresponsive_groups: Mutex<HashSet<GroupId>>,
    pub referenced: Arc<Mutex<HashSet<[u8; 32]>>>,
    /// The referenced chunks that no object needs, until garbage collection removes their references.
    pub deleted: Mutex<HashSet<[u8; 32]>>,
    pub restore: Mutex<Option<UnfinishedRestore>>,
    /// The chunks that the restore awaits, if the groups list them.
    pub awaited: Mutex<Option<Vec<[u8; 32]>>>,
    pub pressure: Mutex<SpacePressure>,
    pub garbage: Mutex<GarbageState>,
    /// The number of hashes in each query for references.
    pub lookup_sizes: Mutex<Vec<usize>>,
    /// The chunks that a listing of references returns.
    pub references: Mutex<std::collections::BTreeSet<ChunkId>>,
    pub repair_queue: Mutex<Vec<RepairEntry>>,
    /// The hashes of all chunks that were queued for repair as damaged.
    pub queued_as_damaged: Mutex<Vec<[u8; 32]>>,
    /// Whether the Raft groups' clock lags, and whether the groups have noticed. They notice when they apply a command.
    pub clock_lags: Mutex<bool>,
    has_noticed_lag: Mutex<bool>,
}

pub struct FakeRepairNode {
    client: Client,
    pub cluster: Arc<FakeRepairCluster>,
    pub limiter: RepairLimiter,
    pressure: Mutex<SpacePressure>,
}

pub fn disk_id(number: u8) -> DiskId {
    DiskId([number; 16])
}

/// Returns a row with these disks, of which `filling` are filling. Each leaver comes with its former slot.
pub fn placement_row(slots: &[u8], filling: &[u8], leaving: &[(u8, u8)]) -> PlacementRow {
    PlacementRow {
        epoch: Epoch(1),
        slots: slots.iter().map(|disk| Slot { disk: disk_id(*disk), filling: filling.contains(disk) }).collect(),
        leaving: leaving.iter().map(|&(disk, position)| Leaver { disk: disk_id(disk), position }).collect(),
    }
}

/// Returns a table of one row.
pub fn one_row_table(epoch: u64, disks: &[u8], filling: &[u8]) -> Arc<PlacementTable> {
    Arc::new(
        PlacementTable::new(vec![PlacementRow { epoch: Epoch(epoch), ..placement_row(disks, filling, &[]) }]).unwrap(),
    )
}

impl FakeRepairNode {
    /// Creates a cluster of five disks, with all copies on the first three.
    pub fn with_one_row() -> Arc<Self> {
        let fake = Self::new(5);
        fake.change_map_and_bump_epoch(|map| {
            (map.epoch, map.layout.epoch, map.layout.copies) =
                (Epoch(1), Epoch(1), Some(one_row_table(1, &[1, 2, 3], &[])));
            // The shortest `scan_interval`, and a scheduled scan every 84 seconds.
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
            .map(|number| {
                (
                    disk_id(number),
                    FakeRepairDisk { referenced: Arc::clone(&referenced), ..FakeRepairDisk::default() }.into(),
                )
            })
            .collect();
        let cluster = Arc::new(FakeRepairCluster {
            map: Mutex::new(Arc::new(map)),
            disks,
            referenced,
            ..FakeRepairCluster::default()
        });
        let client = Client::new(cluster.clone(), cluster.clone());
        Arc::new(Self { client, cluster, limiter: RepairLimiter::new(1 << 30, 1 << 30), pressure: Mutex::default() })
    }

    /// Creates a cluster of one disk, whose commands and queries go to `meta`.
    pub fn with_meta_service(meta: Arc<dyn MetaService>) -> Self {
        let cluster = Self::new(1).cluster.clone();
        let client = Client::new(meta, cluster.clone());
        Self { client, cluster, limiter: RepairLimiter::new(1 << 30, 1 << 30), pressure: Mutex::default() }
    }

    /// Creates a cluster whose tables each have 256 equal rows.
    pub fn with_ranges(disks: u8, copies: PlacementRow, shards: Option<(ErasureScheme, PlacementRow)>) -> Arc<Self> {
        let table = |row: PlacementRow| Arc::new(PlacementTable::new(vec![row; 256]).unwrap());
        let fake = Self::new(disks);
        fake.change_map_and_bump_epoch(|map| {
            map.layout.copies = Some(table(copies));
            map.layout.shards = shards.map(|(scheme, row)| ShardTable { scheme, table: table(row) });
        });
        fake
    }

    pub fn change_map_and_bump_epoch(&self, change: impl FnOnce(&mut ClusterMap)) {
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
    pub fn store_stripe(&self, seed: u8, scheme: ErasureScheme, disks: &[u8]) -> (ChunkId, Vec<Bytes>) {
        let data = Self::long_chunk(seed);
        let chunk = ChunkId::from_content(GroupId(1), &data);
        let shards = stripe::encode_shards(chunk, scheme, &[data]).unwrap();
        let shards: Vec<Bytes> = shards.into_iter().map(|parts| parts.concat().into()).collect();
        for ((shard, data), disk) in scheme.shards().zip(&shards).zip(disks).filter(|(_, disk)| **disk != 0) {
            self.store_piece(*disk, chunk.with_shard(shard), data.clone());
        }
        self.cluster.referenced.lock().insert(chunk.hash);
        self.cluster.references.lock().insert(chunk);
        (chunk, shards)
    }

    pub fn store_piece(&self, disk: u8, id: ChunkId, data: impl Into<Bytes>) {
        self.disk(disk_id(disk)).chunks.lock().insert(id, data.into());
    }

    pub fn disk(&self, id: DiskId) -> &FakeRepairDisk {
        &self.cluster.disks[&id]
    }
}

impl MetaService for FakeRepairCluster {
    fn command(&self, _: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        *self.has_noticed_lag.lock() = *self.clock_lags.lock();
        match envelope.command {
            Command::QueueRepair { hashes, known } if known.is_empty() => self.queued_as_damaged.lock().extend(hashes),
            Command::FinishRepair { done } => {
                self.repair_queue.lock().retain(|entry| !done.contains(&(entry.hash, entry.queued_ms)));
            }
            Command::Garbage(GarbageCommand::RequestRounds) => {
                return ready(Ok(Ok(CommandOutcome::Round(self.garbage.lock().rounds.current)))).boxed();
            }
            Command::CollectGarbage { .. } => {
                let deleted = std::mem::take(&mut *self.deleted.lock());
                self.referenced.lock().retain(|hash| !deleted.contains(hash));
                return ready(Ok(Ok(CommandOutcome::Progress { taken: deleted.len() as _, more: false }))).boxed();
            }
            _ => {}
        }
        ready(Ok(Ok(CommandOutcome::Done))).boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        if self.unresponsive_groups.lock().contains(&group) {
            return ready(Err(ServiceError::Unavailable)).boxed();
        }
        let known = self.referenced.lock();
        let deleted = self.deleted.lock();
        let referenced = |hashes: Vec<[u8; 32]>| {
            self.lookup_sizes.lock().push(hashes.len());
            hashes.iter().map(|hash| known.contains(hash)).collect()
        };
        let grace_ms = if *self.has_noticed_lag.lock() { u64::MAX } else { GRACE_MS };
        let response = match query {
            Query::Collectable { hashes } => QueryResponse::Collectable { referenced: referenced(hashes), grace_ms },
            Query::Referenced { hashes } => QueryResponse::Referenced(referenced(hashes)),
            Query::Needed { hashes } => QueryResponse::Referenced(
                hashes.iter().map(|hash| known.contains(hash) && !deleted.contains(hash)).collect(),
            ),
            Query::DueGarbage { limit, .. } => {
                QueryResponse::DueGarbage { hashes: deleted.iter().copied().collect(), limit }
            }
            Query::Garbage(GarbageQuery::State { .. }) => QueryResponse::Garbage(Box::new(self.garbage.lock().clone())),
            Query::UnfinishedRestore => QueryResponse::UnfinishedRestore(self.restore.lock().clone()),
            Query::AwaitedChunks { .. } => QueryResponse::AwaitedChunks(self.awaited.lock().clone()),
            Query::PendingWrites => QueryResponse::PendingWrites(0),
            Query::Pressure => QueryResponse::Pressure(*self.pressure.lock()),
            Query::References { after, limit } => {
                let listed = self.references.lock();
                let hashes = listed.iter().filter(|chunk| chunk.group == group && Some(chunk.hash) > after);
                QueryResponse::References(hashes.take(limit as usize).map(|chunk| chunk.hash).collect())
            }
            Query::Repairs { .. } => QueryResponse::Repairs(self.repair_queue.lock().clone()),
            other => panic!("{other:?}"),
        };
        ready(Ok(response)).boxed()
    }
}

impl ClusterDisks for FakeRepairCluster {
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

    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview, ServiceError>> {
        ready(Err(ServiceError::Unavailable)).boxed()
    }
}

impl FakeRepairDisk {
    fn after_io_delay<'a, T: 'a>(
        &'a self,
        io: DiskIo,
        response: BoxFuture<'a, Result<T, DiskError>>,
    ) -> BoxFuture<'a, Result<T, DiskError>> {
        let Some(timing) = self.timing.get() else { return response };
        Box::pin(async move {
            timing.perform_io(io).await?;
            response.await
        })
    }

    fn respond_unless_unresponsive<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&Self) -> T,
    ) -> BoxFuture<'static, Result<T, DiskError>> {
        let unresponsive = || DiskError::Unavailable("it is silent".to_owned());
        ready(if *self.is_unresponsive.lock() { Err(unresponsive()) } else { Ok(operation(self)) }).boxed()
    }

    fn piece_info(&self, id: ChunkId, data: &Bytes) -> PieceStat {
        PieceStat {
            id,
            len: data.len() as u32,
            stored_ms: 0,
            touched_ms: 0,
            is_marked: self.marked.lock().contains(&id),
        }
    }

    pub fn has_piece(&self, chunk: &ChunkId) -> bool {
        self.chunks.lock().contains_key(chunk)
    }
}

impl DiskService for FakeRepairDisk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        if *self.is_full.lock() {
            return ready(Err(DiskError::Full)).boxed();
        }
        self.unreadable.lock().remove(&id);
        self.bad_blocks.lock().remove(&id);
        let io = DiskIo::Write(data.iter().map(Bytes::len).sum());
        self.after_io_delay(
            io,
            self.respond_unless_unresponsive(|disk| drop(disk.chunks.lock().insert(id, data.concat().into()))),
        )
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
        let slice = self.chunks.lock().get(&id).map(|data| data.slice(range.start as usize..range.end as usize));
        self.after_io_delay(
            DiskIo::Read(range.len()),
            ready(slice.map(|piece| vec![piece]).ok_or(DiskError::NotFound)).boxed(),
        )
    }

    fn touch(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.respond_unless_unresponsive(|disk| ids.iter().map(|id| disk.has_piece(id)).collect())
    }
}

impl RangeService for FakeRepairDisk {
    fn list_spans(
        &self,
        spans: Vec<RangeInclusive<ChunkId>>,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<PieceStat>, DiskError>> {
        self.respond_unless_unresponsive(|disk| {
            let chunks = disk.chunks.lock();
            let pieces = spans.into_iter().flat_map(|span| chunks.range(span)).take(limit as usize);
            let pieces: Vec<_> = pieces.map(|(id, data)| disk.piece_info(*id, data)).collect();
            disk.listings.fetch_add(1, Ordering::Relaxed);
            disk.listed_pieces.fetch_add(pieces.len(), Ordering::Relaxed);
            pieces
        })
    }

    fn lookup(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<PieceStat>>, DiskError>> {
        let is_intact = |id: &ChunkId| !self.bad_blocks.lock().contains_key(id);
        let info = |id: &ChunkId| Some(self.piece_info(*id, self.chunks.lock().get(id).filter(|_| is_intact(id))?));
        self.respond_unless_unresponsive(|_| ids.iter().map(info).collect())
    }

    fn fetch(&self, pieces: Vec<(ChunkId, u32)>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, DiskError>> {
        self.reads.fetch_add(pieces.len(), Ordering::Relaxed);
        let read = |id| self.chunks.lock().get(id).filter(|_| !self.unreadable.lock().contains(id)).cloned();
        self.respond_unless_unresponsive(|_| pieces.iter().map(|(id, _)| read(id)).collect())
    }

    fn confirm(&self, pieces: Vec<(ChunkId, Epoch)>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.touch(pieces.into_iter().map(|(id, _)| id).collect())
    }

    fn release(&self, pieces: Vec<PieceRelease>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.respond_unless_unresponsive(|disk| {
            pieces.iter().map(|piece| disk.chunks.lock().remove(&piece.id).is_some()).collect()
        })
    }

    fn hint_garbage(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<(), DiskError>> {
        let delay = *self.time_per_hint.lock() * ids.len() as u32;
        let hints = ids.into_iter().map(|id| (id, self.referenced.lock().contains(&id.hash)));
        let response = self.respond_unless_unresponsive(|_| self.hints.lock().extend(hints));
        tokio::time::sleep(delay).then(|()| response).boxed()
    }

    fn range_report(&self) -> BoxFuture<'_, Result<RangeReport, DiskError>> {
        self.respond_unless_unresponsive(|_| RangeReport::default())
    }
}

impl RepairService for FakeRepairDisk {
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Ok(self)
    }

    fn list(&self, _: Option<ChunkId>, _: u32) -> BoxFuture<'_, Result<Vec<ListedChunk>, DiskError>> {
        self.respond_unless_unresponsive(|_| Vec::new())
    }

    fn stat(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<ChunkCopyStat>>, DiskError>> {
        let stat = |data: &Bytes| ChunkCopyStat { len: data.len() as u32, stored_ms: u64::MAX };
        self.respond_unless_unresponsive(|disk| ids.iter().map(|id| disk.chunks.lock().get(id).map(stat)).collect())
    }

    fn damaged(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<DamagedCopy>>, DiskError>> {
        let damaged = |id: &ChunkId| {
            let bad_blocks = *self.bad_blocks.lock().get(id)?;
            Some(DamagedCopy { len: self.chunks.lock().get(id)?.len() as u32, bad_blocks })
        };
        self.respond_unless_unresponsive(|_| ids.iter().map(damaged).collect())
    }

    fn scrub(&self, _: bool) -> BoxFuture<'_, Result<ScrubStatus, DiskError>> {
        self.respond_unless_unresponsive(|_| ScrubStatus::default())
    }

    fn walk(&self, _: bool) -> BoxFuture<'_, Result<ScanStatus, DiskError>> {
        self.respond_unless_unresponsive(|_| ScanStatus::default())
    }

    fn verify(&self, id: ChunkId) -> BoxFuture<'_, Result<(), DiskError>> {
        self.verifications.fetch_add(1, Ordering::Relaxed);
        if self.unreadable.lock().contains(&id) {
            return ready(Err(DiskError::Unreadable("a bad sector".to_owned()))).boxed();
        }
        self.respond_unless_unresponsive(|_| ())
    }

    fn hold(&self, id: ChunkId, _: Epoch) -> BoxFuture<'_, Result<(), DiskError>> {
        if self.unreadable.lock().contains(&id) {
            return self.verify(id);
        }
        let is_present = self.has_piece(&id);
        ready(if is_present { Ok(()) } else { Err(DiskError::NotFound) }).boxed()
    }
}

impl MaintenanceNode for FakeRepairNode {
    fn client(&self) -> &Client {
        &self.client
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.client.repair_service(id).filter(|_| self.client.is_up(id))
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

    fn pressure(&self) -> &Mutex<SpacePressure> {
        &self.pressure
    }

    fn pace(&self) -> &RepairLimiter {
        &self.limiter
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
