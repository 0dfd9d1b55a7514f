//! In-memory disks and groups with fault injection, for data path tests.

mod lookup;

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{
    Client, ClusterDisks, CommandResult, DiskError, DiskService, MetaService, RepairService, ServiceError,
};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::garbage::GarbageState;
use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_api::meta::{Command, CommandEnvelope, CommandOutcome, Query, QueryResponse};
use cairn_storage_api::status::ClusterOverview;
use cairn_storage_base::buffer::BUFFER_LEN;
use cairn_storage_base::shard::is_piece_intact;
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupId, ManifestId, NodeId,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{DataPath, DataSettings};
use crate::response_budget::attach_guard;

pub(crate) const GROUP: GroupId = GroupId(1);

/// A cluster of disks in memory. Chunks are placed in the order of the map.
pub(crate) struct FakeDataCluster {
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
    pub traffic: Arc<TrafficMeter>,
}

/// Tracks the in-flight writes to all disks, and the memory of their responses.
#[derive(Default)]
pub(super) struct TrafficMeter {
    in_flight: Mutex<HashMap<ChunkId, (usize, usize)>>,
    /// Peak total size of distinct chunks being written concurrently.
    pub peak_bytes: AtomicUsize,
    /// Total size of the buffers that were read and are still referenced.
    pub pinned_bytes: AtomicUsize,
}

/// One disk in memory.
pub(super) struct FakeDisk {
    pub id: DiskId,
    pub chunks: Mutex<HashMap<ChunkId, Vec<u8>>>,
    pub faults: Mutex<InjectedDiskFaults>,
    pub puts: AtomicUsize,
    pub touched: Mutex<Vec<ChunkId>>,
    pub gets: Mutex<Vec<(ChunkId, Range<u32>)>>,
    traffic: Arc<TrafficMeter>,
}

/// The faults and delays injected into a disk.
#[derive(Clone, Default)]
pub(super) struct InjectedDiskFaults {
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

impl FakeDataCluster {
    pub(super) fn new(disks: usize) -> Arc<Self> {
        let traffic = Arc::new(TrafficMeter::default());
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

    pub(super) fn data_path(self: &Arc<Self>, settings: DataSettings) -> DataPath {
        self.data_path_with_cpus(settings, 2)
    }

    pub(super) fn data_path_with_cpus(self: &Arc<Self>, settings: DataSettings, cpus: usize) -> DataPath {
        DataPath::with_placement_and_cpus(self.client(), settings, place_in_map_order, cpus)
    }

    pub(super) fn set_down(&self, disk: usize) {
        self.down.lock().insert(self.disks[disk].id);
    }

    pub(super) fn set_local(&self, disk: usize) {
        self.local.lock().insert(self.disks[disk].id);
    }

    pub(super) fn set_disk_state(&self, disk: usize, state: DiskState) {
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

    pub(super) fn set_faults(&self, disk: usize, change: impl FnOnce(&mut InjectedDiskFaults)) {
        change(&mut self.disks[disk].faults.lock());
    }

    /// Puts `chunks` on all disks and makes a manifest of them.
    pub(super) fn store_manifest(&self, chunks: &[Vec<u8>]) -> (ManifestId, Vec<ChunkSpan>) {
        let mut spans = Vec::new();
        let mut offset = 0;
        for chunk in chunks {
            let id = ChunkId::from_content(GROUP, chunk);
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
    pub(super) fn spans_of_body(body: &NewBody) -> Vec<ChunkSpan> {
        let NewBody::Chunks { chunks, .. } = body else { return Vec::new() };
        let mut offset = 0;
        let span = |chunk: &cairn_storage_api::meta::record::ChunkEntry| {
            offset += u64::from(chunk.len);
            chunk.to_span(offset - u64::from(chunk.len))
        };
        chunks.iter().map(span).collect()
    }
}

/// Placement for tests: all disks with a nonzero weight, in map order.
fn place_in_map_order(_: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    map.disks.iter().filter(|disk| disk.weight > 0).map(|disk| disk.id).collect()
}

impl ClusterDisks for FakeDataCluster {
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

    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview, ServiceError>> {
        std::future::ready(Err(ServiceError::Unavailable)).boxed()
    }
}

impl MetaService for FakeDataCluster {
    fn command(&self, group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        self.commands.lock().push((group, envelope.command));
        let delay = *self.command_delay.lock();
        async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            Ok(Ok(CommandOutcome::Done))
        }
        .boxed()
    }

    fn query(&self, _: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        self.queries.fetch_add(1, Ordering::Relaxed);
        if let Query::Garbage(_) = query {
            return std::future::ready(Ok(QueryResponse::Garbage(Box::new(self.garbage.lock().clone())))).boxed();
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
        async { Ok(QueryResponse::Chunks(spans)) }.boxed()
    }
}

impl DiskService for FakeDisk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        self.puts.fetch_add(1, Ordering::Relaxed);
        let faults = {
            let mut faults = self.faults.lock();
            let mut current_faults = faults.clone();
            if faults.busy_puts > 0 {
                faults.busy_puts -= 1;
                current_faults.put_error = Some(DiskError::Busy);
            }
            current_faults
        };
        async move {
            let _in_flight = self.traffic.track_put(id, data.iter().map(Bytes::len).sum());
            tokio::time::sleep(faults.put_delay).await;
            if let Some(error) = faults.put_error {
                return Err(error);
            }
            let bytes = data.concat();
            assert!(is_piece_intact(&id, &data), "the bytes do not match the id");
            self.chunks.lock().insert(id, bytes);
            Ok(())
        }
        .boxed()
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        self.gets.lock().push((id, range.clone()));
        let faults = {
            let mut faults = self.faults.lock();
            let mut current_faults = faults.clone();
            if faults.busy_gets > 0 {
                faults.busy_gets -= 1;
                current_faults.get_error = Some(DiskError::Busy);
            }
            current_faults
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
            let buffers = bytes.chunks(bytes.len().div_ceil(2).clamp(1, BUFFER_LEN));
            Ok(buffers.map(|buffer| self.traffic.track_buffer(buffer)).collect())
        }
        .boxed()
    }

    fn touch(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        let chunks = self.chunks.lock();
        self.touched.lock().extend(&ids);
        let present = ids.iter().map(|id| chunks.contains_key(id)).collect();
        tokio::time::sleep(self.faults.lock().touch_delay).map(|()| Ok(present)).boxed()
    }
}

struct PinnedBytesGuard(Arc<TrafficMeter>, usize);

impl Drop for PinnedBytesGuard {
    fn drop(&mut self) {
        self.0.pinned_bytes.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl TrafficMeter {
    fn track_buffer(self: &Arc<Self>, buffer: &[u8]) -> Bytes {
        self.pinned_bytes.fetch_add(buffer.len(), Ordering::Relaxed);
        attach_guard(Bytes::copy_from_slice(buffer), PinnedBytesGuard(self.clone(), buffer.len()))
    }

    fn track_put(self: &Arc<Self>, id: ChunkId, len: usize) -> impl Drop + use<> {
        let mut in_flight = self.in_flight.lock();
        in_flight.entry(id).or_insert((0, len)).0 += 1;
        let total: usize = in_flight.values().map(|(_, len)| len).sum();
        self.peak_bytes.fetch_max(total, Ordering::Relaxed);
        InFlightPutGuard { traffic: self.clone(), id }
    }
}

struct InFlightPutGuard {
    traffic: Arc<TrafficMeter>,
    id: ChunkId,
}

impl Drop for InFlightPutGuard {
    fn drop(&mut self) {
        let mut in_flight = self.traffic.in_flight.lock();
        if let Some(entry) = in_flight.get_mut(&self.id) {
            entry.0 -= 1;
            if entry.0 == 0 {
                in_flight.remove(&self.id);
            }
        }
    }
}
