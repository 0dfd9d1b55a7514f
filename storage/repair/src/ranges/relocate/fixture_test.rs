//! A cluster of real chunk stores for the tests of `relocate`, with a map that the test changes.

use std::collections::HashSet;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use cairn_storage_api::client::{
    Client, ClusterDisks, CommandResult, DiskError, DiskService, MetaService, RangeService, RepairService, ServiceError,
};
use cairn_storage_api::meta::{Command, CommandEnvelope, CommandOutcome, Query, QueryResponse};
use cairn_storage_api::status::{
    ChunkCopyStat, ClusterOverview, ListedChunk, PieceRelease, PieceStat, RangeReport, ScanStatus, ScrubStatus,
};
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupEntry, GroupId, NodeId, SpacePressure,
};
use cairn_storage_chunk::{ChunkStore, ChunkStoreOptions};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;

use crate::fake::StoreDirectory;
use crate::{MaintenanceNode, RangeProgress, RepairLimiter};

type FixtureFuture<'a, T> = BoxFuture<'a, Result<T, DiskError>>;

/// Implements disk operations that the code under test must not call.
macro_rules! unused {
    ($($name:ident($($argument:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $(_: $argument),*) -> FixtureFuture<'_, $result> {
            panic!("unexpected call of {}", stringify!($name))
        }
    )*};
}

pub fn disk_id(number: usize) -> DiskId {
    DiskId([number as u8; 16])
}

pub struct FixtureDisk {
    pub id: DiskId,
    pub store: Arc<ChunkStore>,
    pub progress: Arc<RangeProgress>,
    pub is_down: AtomicBool,
    pub is_full: AtomicBool,
    pub refuses_to_confirm: AtomicBool,
    pub reads: AtomicU64,
    pub puts: AtomicU64,
    map: Arc<Mutex<Arc<ClusterMap>>>,
    _directory: StoreDirectory,
}

pub struct FixtureCluster {
    pub disks: Vec<Arc<FixtureDisk>>,
    pub referenced: Mutex<HashSet<[u8; 32]>>,
    pub queued: Mutex<Vec<[u8; 32]>>,
    map: Arc<Mutex<Arc<ClusterMap>>>,
}

pub struct RelocationFixture {
    pub cluster: Arc<FixtureCluster>,
    client: Client,
    pub limiter: RepairLimiter,
    pub limiter_calls: AtomicU64,
    pressure: Mutex<SpacePressure>,
}

impl RelocationFixture {
    pub fn new(disks: usize) -> Arc<Self> {
        let entry =
            |index| DiskEntry { id: disk_id(index), node: NodeId(index as u64), weight: 1, state: DiskState::Active };
        let groups = (0..=2).map(|group| GroupEntry::new(GroupId(group), Vec::new())).collect();
        let map = ClusterMap { disks: (0..disks).map(entry).collect(), groups, ..ClusterMap::default() };
        let map = Arc::new(Mutex::new(Arc::new(map)));
        let open = |index| {
            let directory = StoreDirectory::new();
            let options = ChunkStoreOptions { reserve_bytes: 0, segment_len: 16 << 20, ..ChunkStoreOptions::default() };
            let store = ChunkStore::open(directory.path(), options).unwrap();
            store.enable_worklists().unwrap();
            Arc::new(FixtureDisk {
                id: disk_id(index),
                store,
                progress: Arc::default(),
                is_down: false.into(),
                is_full: false.into(),
                refuses_to_confirm: false.into(),
                reads: 0.into(),
                puts: 0.into(),
                map: map.clone(),
                _directory: directory,
            })
        };
        let disks = (0..disks).map(open).collect();
        let cluster = Arc::new(FixtureCluster { disks, referenced: Mutex::default(), queued: Mutex::default(), map });
        let client = Client::new(cluster.clone(), cluster.clone());
        let limiter = RepairLimiter::new(1 << 30, 1 << 30);
        Arc::new(Self { cluster, client, limiter, limiter_calls: 0.into(), pressure: Mutex::default() })
    }

    /// Changes the map, whose epoch is already the next one.
    pub fn change_map(&self, change: impl FnOnce(&mut ClusterMap)) {
        let mut map = self.cluster.map.lock();
        let map = Arc::make_mut(&mut map);
        map.epoch.0 += 1;
        change(map);
    }
}

impl FixtureCluster {
    fn disk_by_id(&self, id: DiskId) -> &Arc<FixtureDisk> {
        &self.disks[usize::from(id.0[0])]
    }
}

impl MaintenanceNode for RelocationFixture {
    fn client(&self) -> &Client {
        &self.client
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.client.repair_service(id).filter(|_| self.client.is_up(id))
    }

    fn has_room(&self, id: DiskId, _: u32) -> bool {
        !self.cluster.disk_by_id(id).is_full.load(Ordering::Relaxed)
    }

    fn release(&self, _: DiskId, _: ChunkId, _: Epoch) -> FixtureFuture<'_, bool> {
        unreachable!()
    }

    fn set_checked(&self, _: DiskId, _: u64, _: Option<u64>) {}

    fn leads(&self, _: GroupId) -> bool {
        false
    }

    fn pressure(&self) -> &Mutex<SpacePressure> {
        &self.pressure
    }

    fn pace(&self) -> &RepairLimiter {
        self.limiter_calls.fetch_add(1, Ordering::Relaxed);
        &self.limiter
    }

    fn generation(&self) -> u64 {
        self.client.map().epoch.0
    }
}

impl MetaService for FixtureCluster {
    fn command(&self, _: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        let Command::QueueRepair { hashes, .. } = envelope.command else { unreachable!() };
        self.queued.lock().extend(hashes);
        ready(Ok(Ok(CommandOutcome::Done))).boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        assert!(group.0 <= 2, "a shard's tag is no group");
        let (Query::Referenced { hashes } | Query::Needed { hashes }) = query else { unreachable!() };
        let referenced = self.referenced.lock();
        ready(Ok(QueryResponse::Referenced(hashes.iter().map(|hash| referenced.contains(hash)).collect()))).boxed()
    }
}

impl ClusterDisks for FixtureCluster {
    fn map(&self) -> Arc<ClusterMap> {
        self.map.lock().clone()
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        Some(self.disk_by_id(id).clone())
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        Some(self.disk_by_id(id).clone())
    }

    fn is_up(&self, id: DiskId) -> bool {
        !self.disk_by_id(id).is_down.load(Ordering::Relaxed)
    }

    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview, ServiceError>> {
        unreachable!()
    }
}

impl DiskService for FixtureDisk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> FixtureFuture<'_, ()> {
        self.puts.fetch_add(1, Ordering::Relaxed);
        self.store.put(id, data).boxed()
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> FixtureFuture<'_, Vec<Bytes>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.store.get(id, range).boxed()
    }

    fn touch(&self, _: Vec<ChunkId>) -> FixtureFuture<'_, Vec<bool>> {
        unreachable!()
    }
}

impl RepairService for FixtureDisk {
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Ok(self)
    }

    fn verify(&self, id: ChunkId) -> FixtureFuture<'_, ()> {
        self.store.verify_without_repair(id).boxed()
    }

    unused! {
        list(Option<ChunkId>, u32) -> Vec<ListedChunk>;
        stat(Vec<ChunkId>) -> Vec<Option<ChunkCopyStat>>;
        scrub(bool) -> ScrubStatus;
        walk(bool) -> ScanStatus;
        hold(ChunkId, Epoch) -> ();
    }
}

impl RangeService for FixtureDisk {
    fn lookup(&self, ids: Vec<ChunkId>) -> FixtureFuture<'_, Vec<Option<PieceStat>>> {
        let describe = |id| Some(self.progress.fence.piece_info(id, self.store.stat(&id).unwrap()?));
        ready(Ok(ids.into_iter().map(describe).collect())).boxed()
    }

    fn confirm(&self, pieces: Vec<(ChunkId, Epoch)>) -> FixtureFuture<'_, Vec<bool>> {
        if self.refuses_to_confirm.load(Ordering::Relaxed) {
            return ready(Ok(vec![false; pieces.len()])).boxed();
        }
        self.store.touch(pieces.into_iter().map(|(id, _)| id).collect()).boxed()
    }

    fn release(&self, pieces: Vec<PieceRelease>) -> FixtureFuture<'_, Vec<bool>> {
        let layout = self.map.lock().layout.clone();
        let deletion = |piece: PieceRelease| {
            let info = self.store.stat(&piece.id).unwrap();
            let is_current = layout.assignment_epoch(&piece.id) == piece.epoch;
            assert!(!is_current || info.is_none_or(|info| !layout.belongs_on(&piece.id, info.len, self.id)));
            (piece.id, if is_current { piece.touched_ms } else { 0 })
        };
        self.store.delete_untouched(pieces.into_iter().map(deletion).collect()).boxed()
    }

    unused! {
        list_spans(Vec<RangeInclusive<ChunkId>>, u32) -> Vec<PieceStat>;
        fetch(Vec<(ChunkId, u32)>) -> Vec<Option<Bytes>>;
        hint_garbage(Vec<ChunkId>) -> ();
        range_report() -> RangeReport;
    }
}
