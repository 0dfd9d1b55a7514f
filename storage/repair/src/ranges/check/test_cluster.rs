//! An in-memory cluster around the disk under test, which is disk 1.

use std::collections::{HashMap, HashSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::{
    Client, DiskError, DiskService, Disks, MetaService, RangeService, RepairService, ServiceError,
};
use cairn_storage_api::meta::{Answer, Command, Envelope, Outcome, Query, Rejection};
use cairn_storage_api::status::{Listed, Overview, PieceInfo, RangeReport, Release, ScrubStatus, Stat, WalkStatus};
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupEntry, GroupId, NodeId, Pressure, Row, Slot, Table,
};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;

use crate::{Pace, World};

pub fn disk_id(number: u8) -> DiskId {
    DiskId([number; 16])
}

/// Returns a table of one row.
pub fn table(epoch: u64, disks: &[u8], filling: &[u8]) -> Arc<Table> {
    let slots = disks.iter().map(|disk| Slot { disk: disk_id(*disk), filling: filling.contains(disk) }).collect();
    Arc::new(Table::new(vec![Row { epoch: Epoch(epoch), slots, leaving: Vec::new() }]).unwrap())
}

/// Returns a map of five disks, with all copies on the first three.
pub fn map() -> ClusterMap {
    let disk = |id: u8| DiskEntry { id: disk_id(id), node: NodeId(id.into()), weight: 1, state: DiskState::Active };
    let groups = (0..=2).map(|group| GroupEntry::new(GroupId(group), Vec::new())).collect();
    let mut map = ClusterMap { epoch: Epoch(1), disks: (1..=5).map(disk).collect(), groups, ..ClusterMap::default() };
    (map.layout.epoch, map.layout.copies) = (Epoch(1), Some(table(1, &[1, 2, 3], &[])));
    // The shortest `walk_every`, and a scheduled scan every 84 seconds.
    map.settings.gc_grace_ms = Some(1_000);
    map
}

#[derive(Default)]
pub struct State {
    pub map: Arc<ClusterMap>,
    /// The referenced chunks, each with whether it is needed.
    pub references: HashMap<ChunkId, bool>,
    pub silent_groups: HashSet<GroupId>,
    pub queued: HashSet<ChunkId>,
    pub pressure: Pressure,
    pub pieces: HashMap<(DiskId, ChunkId), Bytes>,
    pub down: HashSet<DiskId>,
    /// The delivered hints, each with whether its chunk was still referenced.
    pub hints: Vec<(DiskId, ChunkId, bool)>,
}

#[derive(Clone)]
struct Services(Arc<Mutex<State>>);

struct Peer(DiskId, Arc<Mutex<State>>);

pub struct Cluster {
    pub state: Arc<Mutex<State>>,
    client: Client,
    pace: Pace,
    pressure: Mutex<Pressure>,
}

impl Cluster {
    pub fn new() -> Arc<Self> {
        let state = Arc::new(Mutex::new(State { map: Arc::new(map()), ..State::default() }));
        let services = Arc::new(Services(state.clone()));
        let client = Client::new(services.clone(), services);
        Arc::new(Self { state, client, pace: Pace::new(1, 1), pressure: Mutex::default() })
    }

    pub fn change_map(&self, change: impl FnOnce(&mut ClusterMap)) {
        let mut state = self.state.lock();
        let map = Arc::make_mut(&mut state.map);
        map.epoch.0 += 1;
        change(map);
    }
}

impl MetaService for Services {
    fn command(
        &self,
        group: GroupId,
        sent: Envelope,
    ) -> BoxFuture<'_, Result<Result<Outcome, Rejection>, ServiceError>> {
        let mut state = self.0.lock();
        match sent.command {
            Command::QueueRepair { hashes, .. } => {
                state.queued.extend(hashes.into_iter().map(|hash| ChunkId { group, hash }));
            }
            Command::CollectGarbage { .. } => state.references.retain(|_, needed| *needed),
            _ => {}
        }
        ready(Ok(Ok(Outcome::Done))).boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        let state = self.0.lock();
        let find =
            |hashes: Vec<[u8; 32]>| hashes.into_iter().map(|hash| state.references.get(&ChunkId { group, hash }));
        let answer = match query {
            _ if state.silent_groups.contains(&group) => return ready(Err(ServiceError::Unavailable)).boxed(),
            Query::Collectable { hashes } => {
                Answer::Collectable { referenced: find(hashes).map(|found| found.is_some()).collect(), grace_ms: 2 }
            }
            Query::Needed { hashes } => Answer::Referenced(find(hashes).map(|found| found == Some(&true)).collect()),
            Query::DueGarbage { limit, .. } => {
                let deleted = state.references.iter().filter(|(_, needed)| !**needed);
                Answer::DueGarbage { hashes: deleted.map(|(id, _)| id.hash).collect(), limit }
            }
            Query::Pressure => Answer::Pressure(state.pressure),
            other => panic!("{other:?}"),
        };
        ready(Ok(answer)).boxed()
    }
}

impl Disks for Services {
    fn map(&self) -> Arc<ClusterMap> {
        self.0.lock().map.clone()
    }

    fn disk(&self, id: DiskId) -> Option<Arc<dyn DiskService>> {
        Some(Arc::new(Peer(id, self.0.clone())))
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        Some(Arc::new(Peer(id, self.0.clone())))
    }

    fn is_up(&self, id: DiskId) -> bool {
        !self.0.lock().down.contains(&id)
    }

    fn overview(&self) -> BoxFuture<'_, Result<Overview, ServiceError>> {
        ready(Err(ServiceError::Unavailable)).boxed()
    }
}

/// Implements disk operations that the code under test must not call.
macro_rules! unused {
    ($($name:ident($($argument:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $(_: $argument),*) -> BoxFuture<'_, Result<$result, DiskError>> {
            panic!("unexpected call of {}", stringify!($name))
        }
    )*};
}

impl DiskService for Peer {
    fn get(&self, id: ChunkId, _: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        ready(self.1.lock().pieces.get(&(self.0, id)).map(|data| vec![data.clone()]).ok_or(DiskError::NotFound)).boxed()
    }

    unused! {
        put(ChunkId, Vec<Bytes>) -> ();
        touch(Vec<ChunkId>) -> Vec<bool>;
    }
}

impl RepairService for Peer {
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Ok(self)
    }

    unused! {
        list(Option<ChunkId>, u32) -> Vec<Listed>;
        stat(Vec<ChunkId>) -> Vec<Option<Stat>>;
        scrub(bool) -> ScrubStatus;
        walk(bool) -> WalkStatus;
        verify(ChunkId) -> ();
        hold(ChunkId, Epoch) -> ();
    }
}

impl RangeService for Peer {
    fn lookup(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<PieceInfo>>, DiskError>> {
        let state = self.1.lock();
        let info = |id| {
            let len = state.pieces.get(&(self.0, id))?.len() as u32;
            Some(PieceInfo { id, len, stored_ms: 0, touched_ms: 0, is_marked: false })
        };
        ready(Ok(ids.into_iter().map(info).collect())).boxed()
    }

    fn hint_garbage(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<(), DiskError>> {
        let mut state = self.1.lock();
        for id in ids {
            let is_referenced = state.references.contains_key(&id.chunk());
            state.hints.push((self.0, id, is_referenced));
        }
        ready(Ok(())).boxed()
    }

    unused! {
        list_spans(Vec<RangeInclusive<ChunkId>>, u32) -> Vec<PieceInfo>;
        fetch(Vec<(ChunkId, u32)>) -> Vec<Option<Bytes>>;
        confirm(Vec<(ChunkId, Epoch)>) -> Vec<bool>;
        release(Vec<Release>) -> Vec<bool>;
        range_report() -> RangeReport;
    }
}

impl World for Cluster {
    fn client(&self) -> &Client {
        &self.client
    }

    fn repair_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        self.client.repair_disk(id).filter(|_| self.client.is_up(id))
    }

    fn has_room(&self, _: DiskId, _: u32) -> bool {
        true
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
