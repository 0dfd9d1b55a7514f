//! In-memory disks and groups with fault injection, for data path tests.

mod lookup;

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{
    Client, CommandResult, DiskError, DiskService, Disks, MetaService, RepairService, ServiceError,
};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::garbage::GarbageState;
use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_api::meta::{Answer, Command, Envelope, Outcome, Query};
use cairn_storage_api::status::Overview;
use cairn_storage_base::buffer::BUFFER;
use cairn_storage_base::shard::is_intact;
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupId, ManifestId, NodeId,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{DataPath, DataSettings};
use crate::response_budget::attach;

pub(crate) const GROUP: GroupId = GroupId(1);

/// A cluster of disks in memory. Chunks are placed in the order of the map.
pub(crate) struct Fake {
    pub disks: Vec<Arc<FakeDisk>>,
    map: Mutex<Arc<ClusterMap>>,
    down: Mutex<HashSet<DiskId>>,
    local: Mutex<HashSet<DiskId>>,
    pub commands: Mutex<Vec<(GroupId, Command)>>,
    pub command_delay: Mutex<Duration>,
    manifests: Mutex<HashMap<ManifestId, Vec<ChunkSpan>>>,
    /// The map that the next refresh fetches.
    pub newer_map: Mutex<Option<Arc<ClusterMap>>>,
    pub queries: AtomicUsize,
    pub garbage: Mutex<GarbageState>,
    pub traffic: Arc<Traffic>,
}

/// Tracks the in-flight writes to all disks, and the memory of their responses.
#[derive(Default)]
pub(super) struct Traffic {
    under_way: Mutex<HashMap<ChunkId, (usize, usize)>>,
    /// Peak total size of distinct chunks being written concurrently.
    pub peak_bytes: AtomicUsize,
    /// Total size of the pieces that were read and are still referenced.
    pub pinned_bytes: AtomicUsize,
}

/// One disk in memory.
pub(super) struct FakeDisk {
    pub id: DiskId,
    pub chunks: Mutex<HashMap<ChunkId, Vec<u8>>>,
    pub faults: Mutex<Faults>,
    pub puts: AtomicUsize,
    pub touched: Mutex<Vec<ChunkId>>,
    pub gets: Mutex<Vec<(ChunkId, Range<u32>)>>,
    traffic: Arc<Traffic>,
}

/// The faults and delays injected into a disk.
#[derive(Clone, Default)]
pub(super) struct Faults {
    pub put_error: Option<DiskError>,
    pub get_error: Option<DiskError>,
    /// Number of upcoming gets that fail with `Busy`.
    pub busy_gets: usize,
    /// Number of upcoming puts that fail with `Busy`.
    pub busy_puts: usize,
    pub put_delay: Duration,
    pub get_delay: Duration,
    pub touch_delay: Duration,
}

/// Longer than any test waits.
pub(crate) const FOREVER: Duration = Duration::from_secs(1 << 30);

impl Fake {
    pub(super) fn new(disks: usize) -> Arc<Self> {
        let traffic = Arc::new(Traffic::default());
        let disks: Vec<_> = (0..disks)
            .map(|number| {
                Arc::new(FakeDisk {
                    id: DiskId([number as u8; 16]),
                    chunks: Mutex::default(),
                    faults: Mutex::default(),
                    puts: AtomicUsize::new(0),
                    touched: Mutex::default(),
                    gets: Mutex::default(),
                    traffic: traffic.clone(),
                })
            })
            .collect();
        let entry =
            |disk: &Arc<FakeDisk>| DiskEntry { id: disk.id, node: NodeId(1), weight: 1, state: DiskState::Active };
        let map = ClusterMap { epoch: Epoch(1), disks: disks.iter().map(entry).collect(), ..ClusterMap::default() };
        Arc::new(Self {
            disks,
            map: Mutex::new(Arc::new(map)),
            down: Mutex::default(),
            local: Mutex::default(),
            commands: Mutex::default(),
            command_delay: Mutex::default(),
            manifests: Mutex::default(),
            newer_map: Mutex::default(),
            garbage: Mutex::default(),
            queries: AtomicUsize::new(0),
            traffic,
        })
    }

    pub(super) fn client(self: &Arc<Self>) -> Client {
        Client::new(self.clone(), self.clone())
    }

    pub(super) fn path(self: &Arc<Self>, settings: DataSettings) -> DataPath {
        DataPath::with_placement(self.client(), settings, map_order)
    }

    pub(super) fn set_down(&self, disk: usize) {
        self.down.lock().insert(self.disks[disk].id);
    }

    pub(super) fn set_local(&self, disk: usize) {
        self.local.lock().insert(self.disks[disk].id);
    }

    pub(super) fn set_state(&self, disk: usize, state: DiskState) {
        self.change_map(|map| map.disks[disk].state = state);
    }

    pub(super) fn change_map(&self, change: impl FnOnce(&mut ClusterMap)) {
        let mut map = self.map.lock();
        let map = Arc::make_mut(&mut map);
        change(map);
        map.epoch.0 += 1;
    }

    /// A cluster with one disk on each of these nodes.
    pub(super) fn on_nodes(nodes: &[u64]) -> Arc<Self> {
        let fake = Self::new(nodes.len());
        for (disk, node) in Arc::make_mut(&mut fake.map.lock()).disks.iter_mut().zip(nodes) {
            disk.node = NodeId(*node);
        }
        fake
    }

    pub(super) fn faults(&self, disk: usize, change: impl FnOnce(&mut Faults)) {
        change(&mut self.disks[disk].faults.lock());
    }

    /// Puts `chunks` on all disks and makes a manifest of them.
    pub(super) fn manifest(&self, chunks: &[Vec<u8>]) -> (ManifestId, Vec<ChunkSpan>) {
        let mut spans = Vec::new();
        let mut offset = 0;
        for chunk in chunks {
            let id = ChunkId::of(GROUP, chunk);
            for disk in &self.disks {
                disk.chunks.lock().insert(id, chunk.clone());
            }
            spans.push(ChunkSpan { offset, hash: id.hash, len: chunk.len() as u32, compressed_len: None });
            offset += chunk.len() as u64;
        }
        let id = ManifestId::random();
        self.manifests.lock().insert(id, spans.clone());
        (id, spans)
    }

    /// The chunks of a body, as its manifest would have them.
    pub(super) fn spans(body: &NewBody) -> Vec<ChunkSpan> {
        let NewBody::Chunks { chunks, .. } = body else { return Vec::new() };
        let mut offset = 0;
        let span = |chunk: &cairn_storage_api::meta::record::ChunkEntry| {
            offset += u64::from(chunk.len);
            chunk.at(offset - u64::from(chunk.len))
        };
        chunks.iter().map(span).collect()
    }
}

/// Placement for tests: all disks with a nonzero weight, in map order.
fn map_order(_: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    map.disks.iter().filter(|disk| disk.weight > 0).map(|disk| disk.id).collect()
}

impl Disks for Fake {
    fn map(&self) -> Arc<ClusterMap> {
        self.map.lock().clone()
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        let disk = self.disks.iter().find(|disk| disk.id == id)?;
        Some(disk.clone())
    }

    fn refresh_map(&self) -> BoxFuture<'_, ()> {
        if let Some(newer) = self.newer_map.lock().take() {
            *self.map.lock() = newer;
        }
        std::future::ready(()).boxed()
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        let disk = self.disks.iter().find(|disk| disk.id == id)?;
        Some(disk.clone())
    }

    fn is_up(&self, id: DiskId) -> bool {
        !self.down.lock().contains(&id)
    }

    fn is_local(&self, id: DiskId) -> bool {
        self.local.lock().contains(&id)
    }

    fn overview(&self) -> BoxFuture<'_, Result<Overview, ServiceError>> {
        std::future::ready(Err(ServiceError::Unavailable)).boxed()
    }
}

impl MetaService for Fake {
    fn command(&self, group: GroupId, envelope: Envelope) -> BoxFuture<'_, CommandResult> {
        self.commands.lock().push((group, envelope.command));
        let delay = *self.command_delay.lock();
        async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            Ok(Ok(Outcome::Done))
        }
        .boxed()
    }

    fn query(&self, _: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        self.queries.fetch_add(1, Ordering::Relaxed);
        if let Query::Garbage(_) = query {
            return std::future::ready(Ok(Answer::Garbage(Box::new(self.garbage.lock().clone())))).boxed();
        }
        let Query::Chunks { manifest, offset, limit } = query else {
            return async { Err(ServiceError::Unavailable) }.boxed();
        };
        let manifests = self.manifests.lock();
        let spans = manifests.get(&manifest).map(Vec::as_slice).unwrap_or_default();
        // Return short pages, so that tests with few chunks still cross page boundaries.
        let limit = limit.min(3) as usize;
        let spans = spans.iter().filter(|span| span.offset + u64::from(span.len) > offset).take(limit);
        let spans = spans.cloned().collect();
        async { Ok(Answer::Chunks(spans)) }.boxed()
    }
}

impl DiskService for FakeDisk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        self.puts.fetch_add(1, Ordering::Relaxed);
        let faults = {
            let mut faults = self.faults.lock();
            let mut now = faults.clone();
            if faults.busy_puts > 0 {
                faults.busy_puts -= 1;
                now.put_error = Some(DiskError::Busy);
            }
            now
        };
        async move {
            let _passing = self.traffic.enter(id, data.iter().map(Bytes::len).sum());
            tokio::time::sleep(faults.put_delay).await;
            if let Some(error) = faults.put_error {
                return Err(error);
            }
            let bytes = data.concat();
            assert!(is_intact(&id, &data), "the bytes do not match the id");
            self.chunks.lock().insert(id, bytes);
            Ok(())
        }
        .boxed()
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        self.gets.lock().push((id, range.clone()));
        let faults = {
            let mut faults = self.faults.lock();
            let mut now = faults.clone();
            if faults.busy_gets > 0 {
                faults.busy_gets -= 1;
                now.get_error = Some(DiskError::Busy);
            }
            now
        };
        async move {
            tokio::time::sleep(faults.get_delay).await;
            if let Some(error) = faults.get_error {
                return Err(error);
            }
            let chunks = self.chunks.lock();
            let bytes = chunks.get(&id).ok_or(DiskError::NotFound)?;
            let bytes = bytes.get(range.start as usize..range.end as usize);
            let bytes = bytes.ok_or_else(|| DiskError::Refused("a bad range".into()))?;
            let pieces = bytes.chunks(bytes.len().div_ceil(2).clamp(1, BUFFER));
            Ok(pieces.map(|piece| self.traffic.pin(piece)).collect())
        }
        .boxed()
    }

    fn touch(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        let chunks = self.chunks.lock();
        self.touched.lock().extend(&ids);
        let there = ids.iter().map(|id| chunks.contains_key(id)).collect();
        tokio::time::sleep(self.faults.lock().touch_delay).map(|()| Ok(there)).boxed()
    }
}

struct Pinned(Arc<Traffic>, usize);

impl Drop for Pinned {
    fn drop(&mut self) {
        self.0.pinned_bytes.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Traffic {
    fn pin(self: &Arc<Self>, piece: &[u8]) -> Bytes {
        self.pinned_bytes.fetch_add(piece.len(), Ordering::Relaxed);
        attach(Bytes::copy_from_slice(piece), Pinned(self.clone(), piece.len()))
    }

    fn enter(self: &Arc<Self>, id: ChunkId, len: usize) -> impl Drop + use<> {
        let mut under_way = self.under_way.lock();
        under_way.entry(id).or_insert((0, len)).0 += 1;
        let total: usize = under_way.values().map(|(_, len)| len).sum();
        self.peak_bytes.fetch_max(total, Ordering::Relaxed);
        InFlight { traffic: self.clone(), id }
    }
}

struct InFlight {
    traffic: Arc<Traffic>,
    id: ChunkId,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut under_way = self.traffic.under_way.lock();
        if let Some(entry) = under_way.get_mut(&self.id) {
            entry.0 -= 1;
            if entry.0 == 0 {
                under_way.remove(&self.id);
            }
        }
    }
}
