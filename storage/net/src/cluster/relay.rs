//! The heartbeats of large clusters, in which a node learns of most others through the relays.
//!
//! A node keeps a versioned [`NodeSummary`] of itself. A relay keeps a feed with the latest summary of each node that it
//! hears from, and whether that node is up; the other nodes read the changes in each relay's feed. A relay publishes only
//! what it has heard itself, so reports cannot circulate.
//!
//! A node is up if it responded recently. Otherwise it is down if calls to it keep failing, and up if any relay says so.
//! While no relay responds, nodes keep their last state. Handling a heartbeat takes time proportional to its length.
//!
//! The relays are the nodes with a replica of the root group. They need no leader, and one is enough. Above 16 nodes,
//! from cluster level 3, a node calls only the relays, its Raft peers and three random nodes. All nodes learn of a
//! failure within about six seconds.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::cluster::heartbeat_plan;
use cairn_storage_api::status::DiskHeartbeatState;
use cairn_storage_base::types::{ClusterLevel, ClusterMap, DiskId, GroupId, NodeId};
use rand::Rng;
use rand::seq::IteratorRandom;
use tokio::time::Instant;

use super::peers::{HeartbeatConflict, LIVENESS_TIMEOUT, PeerTable};
use crate::wire::FullHeartbeat;
use crate::wire::beat::{
    DeltaHeartbeat, HeartbeatDiskCounters, NodeSummary, RelayFeed, RelayFeedEntry, SessionVersion,
};

/// How long calls to a node must have failed before that outweighs the relays' reports.
const FAILURE_TIMEOUT: Duration = Duration::from_millis(2500);
/// The most nodes that are called in one round, beyond the plan, because they seem up but have not responded.
const MAX_PROBES: usize = 64;
/// The most silent nodes that a relay calls in one round, to find out why they are silent.
const MAX_SILENT_PROBES: usize = 8;

/// A node's state for heartbeats through relays.
#[derive(Debug, Default)]
pub(super) struct RelayState {
    /// Whether the cluster is too large for a full mesh.
    is_active: bool,
    /// Since when this node is a relay.
    relay_since: Option<Instant>,
    /// The relays and this node's Raft peers, whose counters it receives every second.
    watched_nodes: BTreeSet<NodeId>,
    own_summary: Option<Arc<NodeSummary>>,
    links: HashMap<NodeId, PeerLink>,
    /// The relays that this node reads.
    relay_feeds: HashMap<NodeId, RelayFeedState>,
    /// This node's feed: the latest entry for each node, by its position.
    feed: BTreeMap<u64, RelayFeedEntry>,
    last_position: u64,
}

/// The state of the exchange with one node.
#[derive(Debug, Default)]
struct PeerLink {
    summary: Option<Arc<NodeSummary>>,
    /// The version of this node's summary that the other node has.
    acknowledged: Option<SessionVersion>,
    /// The other node's disks that are stale copies.
    stale_disks: Vec<DiskId>,
    /// The position of the node's entry in this node's feed.
    position: Option<u64>,
    /// When the first of the calls failed that have all failed since.
    failing_since: Option<Instant>,
    /// Whether the node must be called although the plan omits it.
    needs_probe: bool,
}

/// What has been read from one relay's feed.
#[derive(Debug)]
struct RelayFeedState {
    cursor: SessionVersion,
    read_at: Instant,
    is_complete: bool,
    up_nodes: HashSet<NodeId>,
}

/// An address to call, and the node that is expected there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatTarget {
    pub address: String,
    pub node: Option<NodeId>,
    pub is_relay: bool,
}

/// The disks whose state or location a heartbeat may have changed, and the groups whose leader it may have changed.
#[derive(Debug, Default)]
pub struct HeartbeatChanges {
    pub disks: Vec<DiskId>,
    pub groups: Vec<GroupId>,
}

impl RelayState {
    fn has_relayed_for_liveness_timeout(&self) -> bool {
        self.relay_since.is_some_and(|since| since.elapsed() >= LIVENESS_TIMEOUT)
    }

    /// Whether this node may not have heard from every node that is up.
    pub(super) fn has_partial_view(&self) -> bool {
        self.is_active && !self.has_relayed_for_liveness_timeout()
    }

    /// Whether no relay can tell this node which nodes are down.
    fn is_cut_off_from_relays(&self) -> bool {
        let is_current = |source: &RelayFeedState| source.is_complete && source.read_at.elapsed() < LIVENESS_TIMEOUT;
        !self.has_relayed_for_liveness_timeout() && !self.relay_feeds.values().any(is_current)
    }

    /// Appends a node's entry to the feed, unless the feed has it already.
    fn publish_to_feed(&mut self, entry: RelayFeedEntry) {
        let link = self.links.entry(entry.summary.node()).or_default();
        if let Some(position) = link.position {
            if self.feed.get(&position) == Some(&entry) {
                return;
            }
            self.feed.remove(&position);
        }
        self.last_position += 1;
        link.position = Some(self.last_position);
        self.feed.insert(self.last_position, entry);
    }
}

impl PeerTable {
    /// Whether this node relies on relays, and so lacks the counters of most nodes.
    pub fn depends_on_relays(&self) -> bool {
        self.relaying.is_active && self.relaying.relay_since.is_none()
    }

    /// Begins a round of heartbeats: adopts this node's role in `map`, and expires old reports. Returns the targets, or
    /// `None` if the cluster is a full mesh.
    pub fn update_relay_role_and_pick_targets(
        &mut self,
        map: &ClusterMap,
        level: ClusterLevel,
        join_addresses: &[String],
        rng: &mut impl Rng,
    ) -> Option<Vec<HeartbeatTarget>> {
        let now = Instant::now();
        if heartbeat_plan::is_full_mesh(map, level) {
            if std::mem::take(&mut self.relaying.is_active) {
                // Give the nodes that were known through relays the usual time to respond.
                for peer in self.nodes.values_mut() {
                    if std::mem::take(&mut peer.is_presumed_up) {
                        peer.last_response_at = Some(now);
                    }
                }
                self.relaying.relay_since = None;
                self.relaying.relay_feeds.clear();
            }
            return None;
        }
        let relays = heartbeat_plan::relay_nodes(map);
        let relaying = &mut self.relaying;
        relaying.is_active = true;
        relaying.watched_nodes = &relays | &heartbeat_plan::raft_peers(map, self.own_node);
        relaying.relay_since = relays.contains(&self.own_node).then(|| relaying.relay_since.unwrap_or(now));
        relaying.relay_feeds.retain(|_, source| source.read_at.elapsed() < LIVENESS_TIMEOUT);
        self.refresh_liveness_and_publish_down();

        let mut nodes = heartbeat_plan::heartbeat_targets(map, level, self.own_node, rng);
        let probes = self.relaying.links.iter().filter(|(_, link)| link.needs_probe).map(|(node, _)| *node);
        nodes.extend(probes.choose_multiple(rng, MAX_PROBES));
        if self.relaying.relay_since.is_some() {
            let silent = map
                .nodes
                .iter()
                .map(|node| node.id)
                .filter(|node| *node != self.own_node && !self.is_node_responding(*node));
            nodes.extend(silent.choose_multiple(rng, MAX_SILENT_PROBES));
        }
        let mut targets = Vec::new();
        for node in nodes {
            let addresses = self.candidate_addresses(map, node).into_iter();
            targets.extend(addresses.map(|address| HeartbeatTarget {
                address,
                node: Some(node),
                is_relay: relays.contains(&node),
            }));
        }
        if self.relaying.is_cut_off_from_relays() {
            // The relays may have moved or been replaced.
            let unknown =
                join_addresses.iter().filter(|address| targets.iter().all(|target| target.address != **address));
            let unknown = unknown.cloned().choose_multiple(rng, heartbeat_plan::RANDOM_TARGET_COUNT);
            targets.extend(unknown.into_iter().map(|address| HeartbeatTarget { address, node: None, is_relay: false }));
        }
        Some(targets)
    }

    /// Returns a node's address if it responds, and otherwise all addresses at which it may be.
    fn candidate_addresses(&self, map: &ClusterMap, node: NodeId) -> Vec<String> {
        let mut addresses: Vec<String> = self.nodes.get(&node).map(|peer| peer.address.clone()).into_iter().collect();
        if !self.nodes.get(&node).is_some_and(|peer| peer.is_up()) {
            addresses.extend(map.node(node).map(|entry| entry.address.clone()));
            for disk in map.disks.iter().filter(|disk| disk.node == node) {
                let location = self.disk_location(disk.id).filter(|location| location.node == node);
                addresses.extend(location.map(|location| location.address.clone()));
                addresses.extend(self.reported_addresses.get(&disk.id).cloned());
            }
            addresses.sort();
            addresses.dedup();
        }
        addresses
    }

    fn is_node_responding(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|peer| peer.is_responding())
    }

    /// Applies the passage of time to every node.
    fn refresh_liveness_and_publish_down(&mut self) {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in nodes {
            self.update_presumed_liveness(node);
        }
        let silent =
            self.relaying.feed.values().filter(|entry| entry.up && !self.is_node_responding(entry.summary.node()));
        for entry in silent.cloned().collect::<Vec<_>>() {
            self.relaying.publish_to_feed(RelayFeedEntry { up: false, ..entry });
        }
    }

    /// Decides whether a node counts as up without a recent response.
    fn update_presumed_liveness(&mut self, node: NodeId) {
        let Some(peer) = self.nodes.get_mut(&node).filter(|_| self.relaying.is_active) else { return };
        let is_reported = self.relaying.relay_feeds.values().any(|source| source.up_nodes.contains(&node));
        let is_plausible = is_reported || (peer.is_up() && self.relaying.is_cut_off_from_relays());
        let link = self.relaying.links.entry(node).or_default();
        let has_failed = link.failing_since.is_some_and(|since| since.elapsed() >= FAILURE_TIMEOUT);
        link.needs_probe |= is_plausible && link.failing_since.is_some();
        peer.is_presumed_up = is_plausible && !has_failed;
        if peer.is_presumed_up {
            let now = Instant::now();
            self.last_up_at.extend(peer.disks.iter().filter(|disk| disk.up).map(|disk| (disk.id, now)));
        }
    }

    /// Records that a call to `node` at `address` got no valid response from that node.
    pub fn record_call_failure(&mut self, node: NodeId, address: &str) {
        if self.nodes.get(&node).is_some_and(|peer| peer.address != address) {
            return;
        }
        let link = self.relaying.links.entry(node).or_default();
        link.failing_since.get_or_insert_with(Instant::now);
        link.needs_probe = false;
    }

    /// Builds the heartbeat for `target` from this node's state `own_state`.
    pub fn build_heartbeat_request(&mut self, own_state: &FullHeartbeat, target: &HeartbeatTarget) -> DeltaHeartbeat {
        let read_cursor = target.node.and_then(|node| self.relaying.relay_feeds.get(&node)).map(|source| source.cursor);
        let cursor =
            target.is_relay.then(|| read_cursor.unwrap_or(SessionVersion { session: own_state.session, number: 0 }));
        DeltaHeartbeat { cursor, ..self.build_delta_heartbeat(own_state, target.node) }
    }

    /// Builds the response to `request`, which has been passed to [`Self::process_delta_heartbeat`].
    pub fn build_heartbeat_response(&mut self, own_state: &FullHeartbeat, request: &DeltaHeartbeat) -> DeltaHeartbeat {
        let relaying = &self.relaying;
        let feed = request.cursor.filter(|_| relaying.relay_since.is_some()).map(|cursor| {
            let is_full = cursor.session != own_state.session || cursor.number > relaying.last_position;
            let after = if is_full { 0 } else { cursor.number };
            RelayFeed {
                cursor: SessionVersion { session: own_state.session, number: relaying.last_position },
                is_full,
                is_complete: relaying.has_relayed_for_liveness_timeout(),
                entries: relaying.feed.range(after + 1..).map(|(_, entry)| entry.clone()).collect(),
            }
        });
        DeltaHeartbeat { feed, ..self.build_delta_heartbeat(own_state, Some(request.node.id)) }
    }

    fn build_delta_heartbeat(&mut self, own_state: &FullHeartbeat, to: Option<NodeId>) -> DeltaHeartbeat {
        let summary = NodeSummary::from_heartbeat(own_state, self.relaying.own_summary.as_ref());
        self.relaying.own_summary = Some(summary.clone());
        let link = to.and_then(|node| self.relaying.links.get(&node));
        let version = summary.version();
        let rejected = link.into_iter().flat_map(|link| &link.stale_disks);
        DeltaHeartbeat {
            cluster: own_state.cluster,
            generation: own_state.generation,
            node: own_state.node.clone(),
            epoch: own_state.epoch,
            version,
            summary: (link.and_then(|link| link.acknowledged) != Some(version)).then_some(summary),
            counters: own_state.disks.iter().map(HeartbeatDiskCounters::from_report).collect(),
            settled_per_minute: own_state.settled_per_minute,
            acknowledged: link.and_then(|link| Some(link.summary.as_ref()?.version())),
            corrections: rejected.filter_map(|disk| self.disk_location(*disk).cloned()).collect(),
            cursor: None,
            feed: None,
        }
    }

    /// Processes a heartbeat or, if `is_response` is set, the response to one. If it omits a summary that this node lacks,
    /// the next heartbeat to the sender reveals that, and the sender repeats the summary.
    ///
    /// # Errors
    /// See [`HeartbeatConflict`]. The whole heartbeat is then ignored.
    pub fn process_delta_heartbeat(
        &mut self,
        beat: &DeltaHeartbeat,
        is_response: bool,
    ) -> Result<HeartbeatChanges, HeartbeatConflict> {
        let node = beat.node.id;
        let mut changes = HeartbeatChanges::default();
        self.reject_duplicate_process(&beat.node, beat.version.session)?;
        if node == self.own_node {
            return Ok(changes);
        }
        beat.corrections.iter().for_each(|location| self.mark_local_disk_if_stale(location));
        let is_relay = self.relaying.relay_since.is_some();
        let link = self.relaying.links.entry(node).or_default();
        link.acknowledged = beat.acknowledged;
        let is_new_process = link.summary.as_ref().is_none_or(|known| known.hello.session != beat.version.session);
        if is_response || is_new_process {
            link.failing_since = None;
        }
        // A relay counts requests as signs of life, unless its own calls to the node fail. It calls each process once,
        // to detect one that can make connections but not accept them.
        let is_alive = is_response || (is_relay && link.failing_since.is_none());
        link.needs_probe =
            !is_response && (link.needs_probe || link.failing_since.is_some() || (is_relay && is_new_process));
        // A heartbeat may have been overtaken by a later one.
        let is_outdated =
            !is_new_process && link.summary.as_ref().is_some_and(|known| known.number > beat.version.number);
        let summary = if is_outdated { link.summary.clone() } else { beat.summary.clone().or(link.summary.clone()) };
        if let Some(summary) = summary
            && let Some(node_state) =
                if is_outdated { Some(summary.hello.clone()) } else { summary.to_full_heartbeat(beat) }
            && !self.needs_relay_check(&node_state)
        {
            let rejected =
                self.record_node_and_list_stale_disks(&node_state, summary.clone(), is_alive, &mut changes)?;
            let up = self.is_node_responding(node);
            self.relaying.publish_to_feed(RelayFeedEntry { summary, up, rejected });
        }
        if let Some(feed) = &beat.feed {
            self.apply_relay_feed(node, feed, &mut changes);
        }
        Ok(changes)
    }

    /// Whether `node_state` announces a new incarnation that the relays must check first. Only a node that knows a disk's
    /// latest sync position can recognize a copy that was taken during the previous incarnation.
    fn needs_relay_check(&self, node_state: &FullHeartbeat) -> bool {
        self.depends_on_relays()
            && !self.relaying.is_cut_off_from_relays()
            && !self.relaying.watched_nodes.contains(&node_state.node.id)
            && self.has_new_incarnation(node_state)
    }

    fn has_new_incarnation(&self, node_state: &FullHeartbeat) -> bool {
        let mut incarnations =
            node_state.disks.iter().filter_map(|disk| Some((self.disk_location(disk.id)?.life, disk.lives.last()?)));
        incarnations.any(|(known, current)| current.incarnation > known.incarnation)
    }

    /// Records a node's state, and returns those of its disks that are stale copies.
    fn record_node_and_list_stale_disks(
        &mut self,
        node_state: &FullHeartbeat,
        summary: Arc<NodeSummary>,
        is_alive: bool,
        changes: &mut HeartbeatChanges,
    ) -> Result<Vec<DiskId>, HeartbeatConflict> {
        let node = node_state.node.id;
        let rejected: Vec<_> =
            node_state.disks.iter().filter(|disk| self.is_stale_disk_copy(disk)).map(|disk| disk.id).collect();
        let previous = self.nodes.get(&node);
        changes
            .disks
            .extend(previous.into_iter().flat_map(|peer| &peer.disks).chain(&node_state.disks).map(|disk| disk.id));
        if previous.is_none_or(|peer| peer.leads != node_state.leads) {
            changes.groups.extend(node_state.leads.iter().map(|lead| lead.group));
        }
        self.update_peer_from_heartbeat(node_state, is_alive)?;
        let link = self.relaying.links.entry(node).or_default();
        (link.summary, link.stale_disks) = (Some(summary), rejected.clone());
        self.update_presumed_liveness(node);
        Ok(rejected)
    }

    fn apply_relay_feed(&mut self, relay: NodeId, feed: &RelayFeed, changes: &mut HeartbeatChanges) {
        let previous = self.relaying.relay_feeds.remove(&relay);
        let mut up_nodes = match previous {
            _ if feed.is_full => HashSet::new(),
            Some(source) if source.cursor.session == feed.cursor.session => source.up_nodes,
            // The earlier entries expired while the request was under way. The next request starts over.
            _ => return,
        };
        for entry in &feed.entries {
            if entry.up {
                up_nodes.insert(entry.summary.node());
            } else {
                up_nodes.remove(&entry.summary.node());
            }
        }
        let source =
            RelayFeedState { cursor: feed.cursor, read_at: Instant::now(), is_complete: feed.is_complete, up_nodes };
        self.relaying.relay_feeds.insert(relay, source);
        for entry in &feed.entries {
            let node = entry.summary.node();
            if node != self.own_node {
                self.apply_feed_entry_or_flag_probe(entry, changes);
                self.update_presumed_liveness(node);
                changes
                    .disks
                    .extend(self.nodes.get(&node).into_iter().flat_map(|peer| &peer.disks).map(|disk| disk.id));
            }
        }
    }

    /// Adopts a relayed summary if it is news. It has the disks' histories, so it is checked like the node's own word.
    fn apply_feed_entry_or_flag_probe(&mut self, entry: &RelayFeedEntry, changes: &mut HeartbeatChanges) {
        let node = entry.summary.node();
        let version = entry.summary.version();
        let known = self.relaying.links.get(&node).and_then(|link| Some(link.summary.as_ref()?.version()));
        let is_other_process = known.is_some_and(|known| known.session != version.session);
        let is_newer =
            if is_other_process { entry.up } else { known.is_none_or(|known| known.number < version.number) };
        if !is_newer {
            return;
        }
        let mut node_state = entry.summary.hello.clone();
        node_state.disks.retain(|disk| !entry.rejected.contains(&disk.id));
        // Stale disks of another process mean that either the relay lags or the disks are copies.
        let is_doubtful = is_other_process
            && !self.has_new_incarnation(&node_state)
            && node_state.disks.iter().any(|disk: &DiskHeartbeatState| self.is_stale_disk_copy(disk));
        // A relay that hears from the node itself keeps the counters, which a summary lacks.
        let is_heard_directly = self.relaying.relay_since.is_some() && self.is_node_responding(node);
        if is_other_process && !is_doubtful && !is_heard_directly {
            // The relay has already decided between the two processes.
            self.record_process_exit(node, known.map_or(0, |known| known.session));
            self.relaying.links.entry(node).or_default().failing_since = None;
        }
        if is_doubtful
            || is_heard_directly
            || self.record_node_and_list_stale_disks(&node_state, entry.summary.clone(), false, changes).is_err()
        {
            self.relaying.links.entry(node).or_default().needs_probe = true;
        }
    }
}

#[cfg(test)]
#[path = "relay_test.rs"]
mod tests;
