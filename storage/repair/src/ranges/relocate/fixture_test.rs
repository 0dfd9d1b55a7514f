//! A cluster of real chunk stores for the tests of `relocate`, with a map that the test changes.

use std::collections::HashSet;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use cairn_storage_api::client::{
    Client, CommandResult, DiskError, DiskService, Disks, MetaService, RangeService, RepairService, ServiceError,
};
use cairn_storage_api::meta::{Answer, Command, Envelope, Outcome, Query};
use cairn_storage_api::status::{Listed, Overview, PieceInfo, RangeReport, Release, ScrubStatus, Stat, WalkStatus};
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupEntry, GroupId, NodeId, Pressure,
};
use cairn_storage_chunk::{ChunkStore, Options};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;

use crate::fake::StoreDirectory;
use crate::{Pace, RangeProgress, World};

type Reply<'a, T> = BoxFuture<'a, Result<T, DiskError>>;

/// Implements disk operations that the code under test must not call.
macro_rules! unused {
    ($($name:ident($($argument:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $(_: $argument),*) -> Reply<'_, $result> {
            panic!("unexpected call of {}", stringify!($name))
        }
    )*};
}

pub fn disk_id(number: usize) -> DiskId {
    DiskId([number as u8; 16])
}

pub struct Disk {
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

pub struct Cluster {
    pub disks: Vec<Arc<Disk>>,
    pub referenced: Mutex<HashSet<[u8; 32]>>,
    pub queued: Mutex<Vec<[u8; 32]>>,
    map: Arc<Mutex<Arc<ClusterMap>>>,
}

pub struct Fixture {
    pub cluster: Arc<Cluster>,
    client: Client,
    pub pace: Pace,
    pub pace_calls: AtomicU64,
    pressure: Mutex<Pressure>,
}

impl Fixture {
    pub fn new(disks: usize) -> Arc<Self> {
        let entry = |at| DiskEntry { id: disk_id(at), node: NodeId(at as u64), weight: 1, state: DiskState::Active };
        let groups = (0..=2).map(|group| GroupEntry::new(GroupId(group), Vec::new())).collect();
        let map = ClusterMap { disks: (0..disks).map(entry).collect(), groups, ..ClusterMap::default() };
        let map = Arc::new(Mutex::new(Arc::new(map)));
        let open = |at| {
            let directory = StoreDirectory::new();
            let options = Options { reserve_bytes: 0, segment_len: 16 << 20, ..Options::default() };
            let store = ChunkStore::open(directory.path(), options).unwrap();
            store.start_worklists().unwrap();
            Arc::new(Disk {
                id: disk_id(at),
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
        let cluster = Arc::new(Cluster { disks, referenced: Mutex::default(), queued: Mutex::default(), map });
        let client = Client::new(cluster.clone(), cluster.clone());
        let pace = Pace::new(1 << 30, 1 << 30);
        Arc::new(Self { cluster, client, pace, pace_calls: 0.into(), pressure: Mutex::default() })
    }

    /// Changes the map, whose epoch is already the next one.
    pub fn change(&self, change: impl FnOnce(&mut ClusterMap)) {
        let mut map = self.cluster.map.lock();
        let map = Arc::make_mut(&mut map);
        map.epoch.0 += 1;
        change(map);
    }
}

impl Cluster {
    fn find(&self, id: DiskId) -> &Arc<Disk> {
        &self.disks[usize::from(id.0[0])]
    }
}

impl World for Fixture {
    fn client(&self) -> &Client {
        &self.client
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.client.repair_disk(id).filter(|_| self.client.is_up(id))
    }

    fn has_room(&self, id: DiskId, _: u32) -> bool {
        !self.cluster.find(id).is_full.load(Ordering::Relaxed)
    }

    fn release(&self, _: DiskId, _: ChunkId, _: Epoch) -> Reply<'_, bool> {
        unreachable!()
    }

    fn set_checked(&self, _: DiskId, _: u64, _: Option<u64>) {}

    fn leads(&self, _: GroupId) -> bool {
        false
    }

    fn pressure(&self) -> &Mutex<Pressure> {
        &self.pressure
    }

    fn pace(&self) -> &Pace {
        self.pace_calls.fetch_add(1, Ordering::Relaxed);
        &self.pace
    }

    fn generation(&self) -> u64 {
        self.client.map().epoch.0
    }
}

impl MetaService for Cluster {
    fn command(&self, _: GroupId, sent: Envelope) -> BoxFuture<'_, CommandResult> {
        let Command::QueueRepair { hashes, .. } = sent.command else { unreachable!() };
        self.queued.lock().extend(hashes);
        ready(Ok(Ok(Outcome::Done))).boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        assert!(group.0 <= 2, "a shard's tag is no group");
        let (Query::Referenced { hashes } | Query::Needed { hashes }) = query else { unreachable!() };
        let referenced = self.referenced.lock();
        ready(Ok(Answer::Referenced(hashes.iter().map(|hash| referenced.contains(hash)).collect()))).boxed()
    }
}

impl Disks for Cluster {
    fn map(&self) -> Arc<ClusterMap> {
        self.map.lock().clone()
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        Some(self.find(id).clone())
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        Some(self.find(id).clone())
    }

    fn is_up(&self, id: DiskId) -> bool {
        !self.find(id).is_down.load(Ordering::Relaxed)
    }

    fn overview(&self) -> BoxFuture<'_, Result<Overview, ServiceError>> {
        unreachable!()
    }
}

impl DiskService for Disk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> Reply<'_, ()> {
        self.puts.fetch_add(1, Ordering::Relaxed);
        self.store.put(id, data).boxed()
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> Reply<'_, Vec<Bytes>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.store.get(id, range).boxed()
    }

    fn touch(&self, _: Vec<ChunkId>) -> Reply<'_, Vec<bool>> {
        unreachable!()
    }
}

impl RepairService for Disk {
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Ok(self)
    }

    fn verify(&self, id: ChunkId) -> Reply<'_, ()> {
        self.store.inspect(id).boxed()
    }

    unused! {
        list(Option<ChunkId>, u32) -> Vec<Listed>;
        stat(Vec<ChunkId>) -> Vec<Option<Stat>>;
        scrub(bool) -> ScrubStatus;
        walk(bool) -> WalkStatus;
        hold(ChunkId, Epoch) -> ();
    }
}

impl RangeService for Disk {
    fn lookup(&self, ids: Vec<ChunkId>) -> Reply<'_, Vec<Option<PieceInfo>>> {
        let describe = |id| Some(self.progress.fence.describe(id, self.store.stat(&id).unwrap()?));
        ready(Ok(ids.into_iter().map(describe).collect())).boxed()
    }

    fn confirm(&self, pieces: Vec<(ChunkId, Epoch)>) -> Reply<'_, Vec<bool>> {
        if self.refuses_to_confirm.load(Ordering::Relaxed) {
            return ready(Ok(vec![false; pieces.len()])).boxed();
        }
        self.store.touch(pieces.into_iter().map(|(id, _)| id).collect()).boxed()
    }

    fn release(&self, pieces: Vec<Release>) -> Reply<'_, Vec<bool>> {
        let layout = self.map.lock().layout.clone();
        let deletion = |piece: Release| {
            let info = self.store.stat(&piece.id).unwrap();
            let is_current = layout.assignment_epoch(&piece.id) == piece.epoch;
            assert!(!is_current || info.is_none_or(|info| !layout.belongs_on(&piece.id, info.len, self.id)));
            (piece.id, if is_current { piece.touched_ms } else { 0 })
        };
        self.store.delete_untouched(pieces.into_iter().map(deletion).collect()).boxed()
    }

    unused! {
        list_spans(Vec<RangeInclusive<ChunkId>>, u32) -> Vec<PieceInfo>;
        fetch(Vec<(ChunkId, u32)>) -> Vec<Option<Bytes>>;
        hint_garbage(Vec<ChunkId>) -> ();
        range_report() -> RangeReport;
    }
}
