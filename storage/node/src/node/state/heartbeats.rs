//! Builds this node's heartbeats, applies those of other nodes, and derives the overview of the cluster from them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_storage_api::client::ClusterDisks;
use cairn_storage_api::cluster::report::STALE_COPY_MESSAGE;
use cairn_storage_api::status::{ClusterOverview, DiskHeartbeatState, NodeHeartbeatState, RefusedNode};
use cairn_storage_base::types::{
    ClusterId, DiskId, GenerationRelation, GenerationStamp, GroupId, NodeEntry, ROOT_GROUP,
};
use cairn_storage_net::wire::beat::DeltaHeartbeat;
use cairn_storage_net::wire::{FullHeartbeat, StaleContextError};

use super::NodeState;
use crate::node::disk::{DiskPlacementStatus, LocalDisk};

/// How many relays are queried for their overview, one after the other.
const MAX_OVERVIEW_ATTEMPTS: usize = 2;

/// The error code and message with which a heartbeat is rejected.
type HeartbeatRejection = (&'static str, String);

impl NodeState {
    /// Builds this node's heartbeat for a full mesh, with the locations of all disks.
    pub fn build_full_heartbeat(&self) -> FullHeartbeat {
        let own = self.build_own_status();
        FullHeartbeat { places: self.peers.lock().disk_locations(), ..own }
    }

    /// Builds this node's heartbeat without the locations of disks.
    pub fn build_own_status(&self) -> FullHeartbeat {
        let map = self.map();
        let stopped = self.stopped_replicas(&map);
        let status = |disk: &Arc<LocalDisk>| {
            let usage = disk.store.usage();
            let stopped =
                stopped.iter().filter(|(disk_id, _)| *disk_id == disk.id()).map(|(_, stopped)| stopped.clone());
            let DiskPlacementStatus { misplaced, settled } =
                disk.placement_status(&map, self.cluster_change_count.load(Ordering::Acquire));
            DiskHeartbeatState {
                id: disk.id(),
                lives: disk.identity().lives.clone(),
                began: disk.db.sequence_at_open(),
                synced: disk.db.synced_sequence(),
                up: disk.is_up(),
                capacity: usage.capacity,
                free: disk.writable_bytes(),
                chunks: usage.chunks,
                misplaced,
                settled,
                ended: stopped.collect(),
            }
        };
        let disks = self.open_local_disks();
        {
            let mut peers = self.peers.lock();
            disks.iter().for_each(|disk| peers.record_local_sync_position(self.local_disk_location(disk)));
        }
        FullHeartbeat {
            cluster: self.cluster,
            node: self.node_entry.clone(),
            session: self.session,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            epoch: map.epoch,
            generation: map.generation.stamp(),
            disks: disks.iter().map(status).collect(),
            old_copies: self.stale_copy_paths(),
            places: Vec::new(),
            settled_per_minute: self.repair_limiter.repaired_last_minute(),
            leads: self.locally_led_groups(&map),
        }
    }

    /// Processes another node's heartbeat or, if `is_response` is set, its response to this node's heartbeat.
    ///
    /// # Errors
    /// The error code and message with which the heartbeat is rejected.
    pub fn process_heartbeat(&self, heartbeat: &FullHeartbeat, is_response: bool) -> Result<(), HeartbeatRejection> {
        self.require_same_cluster_generation(&heartbeat.node, heartbeat.cluster, heartbeat.generation)?;
        let result = self.peers.lock().update_peer_from_heartbeat(heartbeat, is_response);
        result.map_err(|conflict| self.record_heartbeat_rejection(&heartbeat.node, "refused", conflict.to_string()))?;
        self.copy_disk_locations_to_rpc();
        self.stop_stale_disks();
        self.refresh_remote_disks_up();
        self.prefer_reported_leaders(self.map().groups.iter().map(|group| group.id));
        self.request_map_fetch_if_newer(heartbeat.epoch, &heartbeat.node.address);
        Ok(())
    }

    /// Like [`Self::process_heartbeat`], for the heartbeat of a large cluster. Looks only at the disks that the heartbeat names.
    ///
    /// # Errors
    /// See [`Self::process_heartbeat`].
    pub fn process_delta_heartbeat(&self, beat: &DeltaHeartbeat, is_response: bool) -> Result<(), HeartbeatRejection> {
        self.require_same_cluster_generation(&beat.node, beat.cluster, beat.generation)?;
        let result = self.peers.lock().process_delta_heartbeat(beat, is_response);
        let changes =
            result.map_err(|conflict| self.record_heartbeat_rejection(&beat.node, "refused", conflict.to_string()))?;
        self.refresh_disks_from_peer_table(&changes.disks);
        self.stop_stale_disks();
        self.prefer_reported_leaders(changes.groups.into_iter());
        self.request_map_fetch_if_newer(beat.epoch, &beat.node.address);
        Ok(())
    }

    /// Checks that the sender of a heartbeat belongs to this cluster and its generation.
    fn require_same_cluster_generation(
        &self,
        node: &NodeEntry,
        cluster: ClusterId,
        generation: GenerationStamp,
    ) -> Result<(), HeartbeatRejection> {
        if cluster != self.cluster {
            self.formation.record_foreign_caller(&node.address);
            let why = format!("the sender belongs to cluster {cluster}, not to cluster {}", self.cluster);
            return Err(self.record_heartbeat_rejection(node, StaleContextError::OtherCluster.code(), why));
        }
        let relation = self.map().generation.compare_stamp(generation);
        if relation == GenerationRelation::Newer {
            self.rpc.record_recovered_node(&node.address);
            self.map_refresh_due.notify_one();
        }
        StaleContextError::require_same_generation(relation)
            .map_err(|stale| self.record_heartbeat_rejection(node, stale.code(), stale.to_string()))
    }

    fn record_heartbeat_rejection(&self, node: &NodeEntry, code: &'static str, why: String) -> HeartbeatRejection {
        self.peers.lock().record_refused_node(node, &why);
        (code, why)
    }

    /// Updates the set of remote disks that are up.
    pub fn refresh_remote_disks_up(&self) {
        // Hold the lock, so that an older set cannot replace a newer one.
        let peers = self.peers.lock();
        self.set_remote_disks_up(peers.remote_disks_up());
    }

    /// Updates the locations of some disks, and whether they are up.
    fn refresh_disks_from_peer_table(&self, disks: &[DiskId]) {
        let peers = self.peers.lock();
        for &disk in disks {
            if let Some(location) = peers.disk_location(disk) {
                self.rpc.set_disk_location(location, location.node != self.node_id);
            }
            let up = peers.is_disk_up(disk);
            let has_changed =
                if up { self.remote_disks_up.write().insert(disk) } else { self.remote_disks_up.write().remove(&disk) };
            if has_changed {
                tracing::info!(%disk, up, "a remote disk changed state");
                self.cluster_change_count.fetch_add(1, Ordering::AcqRel);
            }
        }
    }

    /// Directs the requests for `groups` to the leaders that heartbeats report.
    pub fn prefer_reported_leaders(&self, groups: impl Iterator<Item = GroupId>) {
        for group in groups {
            let leader = self.peers.lock().reported_leader(group);
            if let Some((leader, _)) = leader {
                self.replicas.prefer_member(group, leader);
            }
        }
    }

    /// Returns the addresses of the root group's voters that are up, if this node depends on relays.
    pub fn relay_addresses(&self) -> Vec<String> {
        if !self.peers.lock().depends_on_relays() {
            return Vec::new();
        }
        let map = self.map();
        let voters = map.group(ROOT_GROUP).into_iter().flat_map(|root| &root.replicas).map(|(_, disk)| *disk);
        voters.filter(|disk| self.is_up(*disk)).filter_map(|disk| self.rpc.disk_address_unless_avoided(disk)).collect()
    }

    /// Returns a relay's overview if this node depends on relays and one responds, and otherwise its own.
    pub(super) async fn fetch_relay_or_own_overview(&self) -> ClusterOverview {
        for address in self.relay_addresses().into_iter().take(MAX_OVERVIEW_ATTEMPTS) {
            match self.rpc.fetch_relay_overview(&address).await {
                Ok(mut overview) => {
                    // `cairn recover` expects a node to be first in its own overview.
                    overview.nodes.sort_by_key(|status| status.id != self.node_id);
                    // The caller may just have changed the map through this node.
                    let own = self.map();
                    return if own.supersedes(&overview.map) {
                        ClusterOverview { map: own, ..overview }
                    } else {
                        overview
                    };
                }
                Err(error) => tracing::debug!(%address, %error, "failed to fetch the overview from a relay"),
            }
        }
        self.own_overview()
    }

    /// Returns the cluster as this node sees it. A disk that is known only through relays appears as not settled.
    pub fn own_overview(&self) -> ClusterOverview {
        let own = self.build_own_status();
        let mut nodes = vec![NodeHeartbeatState {
            id: self.node_id,
            up: true,
            version: own.version,
            epoch: own.epoch,
            settled_per_minute: own.settled_per_minute,
            disks: own.disks,
        }];
        let refused = {
            let peers = self.peers.lock();
            nodes.extend(peers.heartbeat_states());
            let own = own.old_copies.iter().map(|path| RefusedNode {
                node: self.node_id,
                address: self.node_entry.address.clone(),
                why: format!("{path}: {STALE_COPY_MESSAGE}"),
            });
            peers.refused_nodes().into_iter().chain(own).collect()
        };
        ClusterOverview { map: ClusterDisks::map(self), nodes, leaders: self.known_leaders(), refused }
    }
}
