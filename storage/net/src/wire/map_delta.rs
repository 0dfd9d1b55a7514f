//! The messages that transfer a cluster map as its changes (cluster level 3), and the pure functions that compute and
//! apply them.
//!
//! A cluster map that is built from changes equals the sender's.

use std::sync::Arc;

use cairn_storage_base::types::{
    ClusterMap, DataLayout, DiskEntry, DiskId, Epoch, GroupEntry, Leaver, NodeEntry, PlacementRow, PlacementTable,
    ShardTable, Slot, StorageForm,
};
use serde::{Deserialize, Serialize};

use super::{DiskLocation, encode};

/// The BLAKE3 hash of an encoded value.
pub type MessageDigest = [u8; 32];

/// Returns the digest of a value.
pub fn message_digest<T: Serialize>(value: &T) -> MessageDigest {
    let (digest, _) = digest_and_len(value);
    digest
}

/// Returns the digest of a value, and the length of its encoding in bytes.
pub fn digest_and_len<T: Serialize>(value: &T) -> (MessageDigest, usize) {
    let bytes = encode(value).unwrap_or_default();
    (blake3::hash(&bytes).into(), bytes.len())
}

/// What a node does before it responds with its cluster map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapFreshness {
    /// Nothing.
    Cached,
    /// It tries to fetch the newest map, through another node if that is cheaper.
    Refreshed,
    /// It reads the map from the root group, and fails if it cannot.
    Committed,
}

/// A request for a node's cluster map. The request's context ensures that both sides have the same generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapRequest {
    /// The epoch of the caller's map; `None` requests the whole map.
    pub known: Option<Epoch>,
    pub freshness: MapFreshness,
}

/// The response to a [`MapRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapUpdate {
    /// The node's map is not newer than the caller's.
    Unchanged,
    /// The changes to apply in order, and the digest of the result.
    Changes(Vec<Arc<MapDelta>>, MessageDigest),
    Whole(Arc<ClusterMap>),
}

/// A gateway's request for the changes of a node's [`super::RoutingView`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewRequest {
    pub map: MapRequest,
    /// The digest of the caller's [`DiskRoutes`].
    pub routes: Option<MessageDigest>,
}

/// The response to a [`ViewRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewUpdate {
    pub map: MapUpdate,
    /// `None` if the caller's are current.
    pub routes: Option<DiskRoutes>,
}

/// Which disks are up, and where all disks are. Sync positions are zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskRoutes {
    pub up: Vec<DiskId>,
    pub places: Vec<DiskLocation>,
}

/// The difference between two cluster maps. It assigns final values, so it usually also applies to a version between
/// the two; the digest of the result shows whether it did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapDelta {
    /// The new map, without nodes, disks and groups, and with one empty row in each table.
    outline: ClusterMap,
    nodes: ListDelta<NodeEntry>,
    disks: ListDelta<DiskEntry>,
    groups: ListDelta<GroupEntry>,
    /// One for each table of `outline`: copies, shards, then the retiring ones.
    tables: Vec<ListDelta<EncodedRow>>,
}

/// A row's epoch, slots and leavers.
type EncodedRow = (Epoch, Vec<(DiskId, bool)>, Vec<(DiskId, u8)>);

/// The new length of a list, and its changed and appended items in ascending order of index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ListDelta<T> {
    len: usize,
    items: Vec<(usize, T)>,
}

impl<T> ListDelta<T> {
    fn between<I: PartialEq>(old: &[I], new: &[I], encode: impl Fn(&I) -> T) -> Self {
        let changed = new.iter().enumerate().filter(|(index, item)| old.get(*index) != Some(item));
        Self { len: new.len(), items: changed.map(|(index, item)| (index, encode(item))).collect() }
    }

    fn apply<I: Clone>(&self, old: &[I], decode: impl Fn(&T) -> I) -> Option<Vec<I>> {
        let mut list: Vec<I> = old.iter().take(self.len).cloned().collect();
        for (index, item) in &self.items {
            if *index == list.len() {
                list.push(decode(item));
            } else {
                *list.get_mut(*index)? = decode(item);
            }
        }
        (list.len() == self.len).then_some(list)
    }
}

fn encode_row(row: &PlacementRow) -> EncodedRow {
    let slots = row.slots.iter().map(|slot| (slot.disk, slot.filling));
    (row.epoch, slots.collect(), row.leaving.iter().map(|leaver| (leaver.disk, leaver.position)).collect())
}

fn decode_row((epoch, slots, leaving): &EncodedRow) -> PlacementRow {
    let slots = slots.iter().map(|&(disk, filling)| Slot { disk, filling }).collect();
    PlacementRow {
        epoch: *epoch,
        slots,
        leaving: leaving.iter().map(|&(disk, position)| Leaver { disk, position }).collect(),
    }
}

fn tables_mut(layout: &mut DataLayout) -> impl Iterator<Item = (StorageForm, &mut Arc<PlacementTable>)> {
    let shards = layout.shards.iter_mut().chain(&mut layout.retiring);
    let shards = shards.map(|ShardTable { scheme, table }| (StorageForm::Shards(*scheme), table));
    layout.copies.iter_mut().map(|table| (StorageForm::Copies, table)).chain(shards)
}

fn rows_of(map: &ClusterMap, form: StorageForm) -> &[PlacementRow] {
    map.layout.table(form).map_or(&[], PlacementTable::rows)
}

/// Whether two maps are equal apart from their epochs and the rows of their placement tables.
pub fn differ_only_in_rows(old: &ClusterMap, new: &ClusterMap) -> bool {
    let mut old = ClusterMap { epoch: new.epoch, ..old.clone() };
    for ((_, table), (_, replacement)) in tables_mut(&mut old.layout).zip(tables_mut(&mut new.layout.clone())) {
        *table = replacement.clone();
    }
    old == *new
}

impl MapDelta {
    pub fn between(old: &ClusterMap, new: &ClusterMap) -> Self {
        let mut outline = ClusterMap { nodes: Vec::new(), disks: Vec::new(), groups: Vec::new(), ..new.clone() };
        let mut tables = Vec::new();
        for (form, table) in tables_mut(&mut outline.layout) {
            tables.push(ListDelta::between(rows_of(old, form), table.rows(), encode_row));
            if let Some(empty) = PlacementTable::new(vec![PlacementRow::default()]) {
                *table = Arc::new(empty);
            }
        }
        Self {
            outline,
            nodes: ListDelta::between(&old.nodes, &new.nodes, Clone::clone),
            disks: ListDelta::between(&old.disks, &new.disks, Clone::clone),
            groups: ListDelta::between(&old.groups, &new.groups, Clone::clone),
            tables,
        }
    }

    /// The epoch of the resulting map.
    pub fn epoch(&self) -> Epoch {
        self.outline.epoch
    }

    /// Returns the changed map, or `None` if the changes do not fit `old`.
    pub fn apply(&self, old: &ClusterMap) -> Option<ClusterMap> {
        let mut new = ClusterMap {
            nodes: self.nodes.apply(&old.nodes, Clone::clone)?,
            disks: self.disks.apply(&old.disks, Clone::clone)?,
            groups: self.groups.apply(&old.groups, Clone::clone)?,
            ..self.outline.clone()
        };
        let mut changes = self.tables.iter();
        let mut forms = Vec::new();
        for (form, table) in tables_mut(&mut new.layout) {
            // Each old table is copied at most once, so a short message cannot take much memory.
            if forms.contains(&form) {
                return None;
            }
            forms.push(form);
            *table = Arc::new(PlacementTable::new(changes.next()?.apply(rows_of(old, form), decode_row)?)?);
        }
        Some(new)
    }
}

impl MapUpdate {
    /// Returns the updated map, or `None` if the changes do not lead from `known_map` to the sender's map.
    pub fn apply(self, known_map: &Arc<ClusterMap>) -> Option<Arc<ClusterMap>> {
        match self {
            Self::Unchanged => Some(known_map.clone()),
            Self::Whole(map) => Some(map),
            Self::Changes(deltas, expected) => {
                let map = deltas.iter().try_fold(known_map.clone(), |map, delta| delta.apply(&map).map(Arc::new))?;
                (message_digest(&*map) == expected).then_some(map)
            }
        }
    }
}
