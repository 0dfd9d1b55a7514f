//! The recent changes of a node's cluster map, from which it brings other processes up to date.

use std::collections::VecDeque;
use std::sync::Arc;

use cairn_storage_base::types::{ClusterMap, Epoch};

use crate::wire::map_delta::{MapDelta, MapUpdate, MessageDigest, digest_and_len};

/// Limits of the history: the number of changes, and their total encoded size in bytes.
const MAX_CHANGES: usize = 64;
const MAX_HISTORY_BYTES: usize = 1 << 20;

/// A cluster map with the changes that led to it.
#[derive(Debug)]
pub struct MapHistory {
    map: Arc<ClusterMap>,
    /// The digest and encoded length of `map`, once a caller has needed them.
    digest: Option<(MessageDigest, usize)>,
    /// Oldest first.
    changes: VecDeque<MapChange>,
}

#[derive(Debug)]
struct MapChange {
    /// The epoch before the change.
    from_epoch: Epoch,
    delta: Arc<MapDelta>,
    encoded_len: usize,
}

impl MapHistory {
    pub fn new(map: Arc<ClusterMap>) -> Self {
        Self { map, digest: None, changes: VecDeque::new() }
    }

    /// Records the next map that the node has adopted.
    pub fn push(&mut self, map: Arc<ClusterMap>) {
        if map.generation == self.map.generation && self.map.epoch > Epoch(0) {
            let delta = MapDelta::between(&self.map, &map);
            let (_, encoded_len) = digest_and_len(&delta);
            self.changes.push_back(MapChange { from_epoch: self.map.epoch, delta: Arc::new(delta), encoded_len });
        } else {
            self.changes.clear();
        }
        while self.changes.len() > MAX_CHANGES
            || self.changes.iter().map(|change| change.encoded_len).sum::<usize>() > MAX_HISTORY_BYTES
        {
            self.changes.pop_front();
        }
        self.map = map;
        self.digest = None;
    }

    /// Returns the shortest update for a caller whose map has the epoch `known_epoch`.
    pub fn update_since(&mut self, known_epoch: Option<Epoch>) -> MapUpdate {
        if known_epoch.is_some_and(|known_epoch| known_epoch >= self.map.epoch) {
            return MapUpdate::Unchanged;
        }
        let Some(known_epoch) = known_epoch
            .filter(|known_epoch| self.changes.front().is_some_and(|oldest| oldest.from_epoch <= *known_epoch))
        else {
            return MapUpdate::Whole(self.map.clone());
        };
        let (digest, whole_len) = *self.digest.get_or_insert_with(|| digest_and_len(&*self.map));
        let missed = self.changes.iter().filter(|change| change.delta.epoch() > known_epoch);
        if missed.clone().map(|change| change.encoded_len).sum::<usize>() >= whole_len {
            return MapUpdate::Whole(self.map.clone());
        }
        MapUpdate::Changes(missed.map(|change| change.delta.clone()).collect(), digest)
    }
}

#[cfg(test)]
#[path = "map_history_test.rs"]
mod tests;
