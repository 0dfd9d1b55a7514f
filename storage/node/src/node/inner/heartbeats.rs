//! Builds this node's heartbeats, applies those of other nodes, and derives the overview of the cluster from them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_storage_api::client::Disks;
use cairn_storage_api::cluster::report::OLD_COPY;
use cairn_storage_api::status::{DiskNews, NodeNews, Overview, RefusedNode};
use cairn_storage_base::types::{ClusterId, DiskId, GroupId, NodeEntry, ROOT_GROUP, Relation, Stamp};
use cairn_storage_net::wire::beat::Beat;
use cairn_storage_net::wire::{Hello, Stale};

use super::Inner;
use crate::node::disk::LocalDisk;

/// How many relays are asked for their overview, one after the other.
const OVERVIEW_ATTEMPTS: usize = 2;

/// The error code and message with which a heartbeat is rejected.
type Rejection = (&'static str, String);

impl Inner {
    /// Builds this node's heartbeat for a full mesh, with the locations of all disks.
    pub fn own_hello(&self) -> Hello {
        let own = self.own_state();
        Hello { places: self.peers.lock().places(), ..own }
    }

    /// Builds this node's heartbeat without the locations of disks.
    pub fn own_state(&self) -> Hello {
        let map = self.map();
        let ended = self.ended(&map);
        let news = |disk: &Arc<LocalDisk>| {
            let usage = disk.store.usage();
            let ended = ended.iter().filter(|(on, _)| *on == disk.id()).map(|(_, ended)| ended.clone());
            let (misplaced, settled) = disk.placement(&map, self.generation.load(Ordering::Acquire));
            DiskNews {
                id: disk.id(),
                lives: disk.identity().lives.clone(),
                began: disk.db.began(),
                synced: disk.db.synced(),
                up: disk.is_up(),
                capacity: usage.capacity,
                free: disk.writable_bytes(),
                chunks: usage.chunks,
                misplaced,
                settled,
                ended: ended.collect(),
            }
        };
        let disks = self.local_disks();
        {
            let mut peers = self.peers.lock();
            disks.iter().for_each(|disk| peers.note_own(self.place_of(disk)));
        }
        Hello {
            cluster: self.cluster,
            node: self.entry.clone(),
            session: self.session,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            epoch: map.epoch,
            generation: map.generation.stamp(),
            disks: disks.iter().map(news).collect(),
            old_copies: self.old_copies(),
            places: Vec::new(),
            settled_per_minute: self.pace.per_minute(),
            leads: self.locally_led_groups(&map),
        }
    }

    /// Processes another node's heartbeat or, if `answers` is set, its response to this node's heartbeat.
    ///
    /// # Errors
    /// The error code and message with which the heartbeat is rejected.
    pub fn hear(&self, hello: &Hello, answers: bool) -> Result<(), Rejection> {
        self.check_sender(&hello.node, hello.cluster, hello.generation)?;
        let heard = self.peers.lock().hear(hello, answers);
        heard.map_err(|conflict| self.refuse(&hello.node, "refused", conflict.to_string()))?;
        self.publish_places();
        self.check_all_incarnations();
        self.publish_up();
        self.prefer_leaders(self.map().groups.iter().map(|group| group.id));
        self.note_epoch(hello.epoch, &hello.node.address);
        Ok(())
    }

    /// Like [`Self::hear`], for the heartbeat of a large cluster. Looks only at the disks that the heartbeat names.
    ///
    /// # Errors
    /// See [`Self::hear`].
    pub fn hear_beat(&self, beat: &Beat, answers: bool) -> Result<(), Rejection> {
        self.check_sender(&beat.node, beat.cluster, beat.generation)?;
        let heard = self.peers.lock().hear_beat(beat, answers);
        let touched = heard.map_err(|conflict| self.refuse(&beat.node, "refused", conflict.to_string()))?;
        self.publish_disks(&touched.disks);
        self.check_all_incarnations();
        self.prefer_leaders(touched.groups.into_iter());
        self.note_epoch(beat.epoch, &beat.node.address);
        Ok(())
    }

    /// Checks that the sender of a heartbeat belongs to this cluster and its generation.
    fn check_sender(&self, node: &NodeEntry, cluster: ClusterId, generation: Stamp) -> Result<(), Rejection> {
        if cluster != self.cluster {
            self.formation.note_foreign_caller(&node.address);
            let why = format!("the sender belongs to cluster {cluster}, not to cluster {}", self.cluster);
            return Err(self.refuse(node, Stale::OtherCluster.code(), why));
        }
        let relation = self.map().generation.of_stamp(generation);
        if relation == Relation::Newer {
            self.remote.note_newer(&node.address);
            self.refresh.notify_one();
        }
        Stale::judge(relation).map_err(|stale| self.refuse(node, stale.code(), stale.to_string()))
    }

    fn refuse(&self, node: &NodeEntry, code: &'static str, why: String) -> Rejection {
        self.peers.lock().note_refused(node, &why);
        (code, why)
    }

    /// Updates the set of remote disks that are up.
    pub fn publish_up(&self) {
        // Hold the lock, so that an older set cannot replace a newer one.
        let peers = self.peers.lock();
        self.set_up(peers.up());
    }

    /// Updates the locations of some disks, and whether they are up.
    fn publish_disks(&self, disks: &[DiskId]) {
        let peers = self.peers.lock();
        for &disk in disks {
            if let Some(place) = peers.place_of(disk) {
                self.remote.set_place(place, place.node != self.node);
            }
            let up = peers.is_up(disk);
            let has_changed = if up { self.up.write().insert(disk) } else { self.up.write().remove(&disk) };
            if has_changed {
                tracing::info!(%disk, up, "a remote disk changed state");
                self.generation.fetch_add(1, Ordering::AcqRel);
            }
        }
    }

    /// Directs the requests for `groups` to the leaders that heartbeats report.
    pub fn prefer_leaders(&self, groups: impl Iterator<Item = GroupId>) {
        for group in groups {
            let leader = self.peers.lock().leader(group);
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
        voters.filter(|disk| self.is_up(*disk)).filter_map(|disk| self.remote.responsive_address(disk)).collect()
    }

    /// Returns a relay's overview if this node depends on relays and one responds, and otherwise its own.
    pub(super) async fn complete_overview(&self) -> Overview {
        for address in self.relay_addresses().into_iter().take(OVERVIEW_ATTEMPTS) {
            match self.remote.relay_overview(&address).await {
                Ok(mut overview) => {
                    // `cairn recover` expects a node to be first in its own overview.
                    overview.nodes.sort_by_key(|news| news.id != self.node);
                    // The caller may just have changed the map through this node.
                    let own = self.map();
                    return if own.supersedes(&overview.map) { Overview { map: own, ..overview } } else { overview };
                }
                Err(error) => tracing::debug!(%address, %error, "failed to fetch the overview from a relay"),
            }
        }
        self.own_overview()
    }

    /// Returns the cluster as this node sees it. A disk that is known only through relays appears as not settled.
    pub fn own_overview(&self) -> Overview {
        let own = self.own_state();
        let mut nodes = vec![NodeNews {
            id: self.node,
            up: true,
            version: own.version,
            epoch: own.epoch,
            settled_per_minute: own.settled_per_minute,
            disks: own.disks,
        }];
        let refused = {
            let peers = self.peers.lock();
            nodes.extend(peers.news());
            let own = own.old_copies.iter().map(|path| RefusedNode {
                node: self.node,
                address: self.entry.address.clone(),
                why: format!("{path}: {OLD_COPY}"),
            });
            peers.refused().into_iter().chain(own).collect()
        };
        Overview { map: Disks::map(self), nodes, leaders: self.leaders(), refused }
    }
}
