//! The heartbeats of large clusters, in which a node learns of most others through the relays.
//!
//! A node keeps a versioned [`Summary`] of itself. A relay keeps a feed with the latest summary of each node that it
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
use cairn_storage_api::status::DiskNews;
use cairn_storage_base::types::{ClusterMap, DiskId, GroupId, Level, NodeId};
use rand::Rng;
use rand::seq::IteratorRandom;
use tokio::time::Instant;

use super::peers::{Conflict, LIVENESS_TIMEOUT, Peers};
use crate::wire::Hello;
use crate::wire::beat::{Beat, Counters, Feed, FeedEntry, Summary, Version};

/// How long calls to a node must have failed before that outweighs the relays' reports.
const FAILURE_TIMEOUT: Duration = Duration::from_millis(2500);
/// The most nodes that are called in one round, beyond the plan, because they seem up but have not responded.
const MAX_PROBES: usize = 64;
/// The most silent nodes that a relay calls in one round, to find out why they are silent.
const MAX_SILENT_PROBES: usize = 8;

/// A node's state for heartbeats through relays.
#[derive(Debug, Default)]
pub(super) struct Relaying {
    /// Whether the cluster is too large for a full mesh.
    is_active: bool,
    /// Since when this node is a relay.
    relay_since: Option<Instant>,
    /// The relays and this node's Raft peers, whose counters it receives every second.
    watched: BTreeSet<NodeId>,
    own: Option<Arc<Summary>>,
    links: HashMap<NodeId, Link>,
    /// The relays that this node reads.
    sources: HashMap<NodeId, Source>,
    /// This node's feed: the latest entry for each node, by its position.
    feed: BTreeMap<u64, FeedEntry>,
    last_position: u64,
}

/// The state of the exchange with one node.
#[derive(Debug, Default)]
struct Link {
    summary: Option<Arc<Summary>>,
    /// The version of this node's summary that the other node has.
    acknowledged: Option<Version>,
    /// The other node's disks that are stale copies.
    rejected: Vec<DiskId>,
    /// The position of the node's entry in this node's feed.
    position: Option<u64>,
    /// When the first of the calls failed that have all failed since.
    failing_since: Option<Instant>,
    /// Whether the node must be called although the plan omits it.
    needs_probe: bool,
}

/// What has been read from one relay's feed.
#[derive(Debug)]
struct Source {
    cursor: Version,
    read_at: Instant,
    is_complete: bool,
    up: HashSet<NodeId>,
}

/// An address to call, and the node that is expected there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub address: String,
    pub node: Option<NodeId>,
    pub is_relay: bool,
}

/// The disks whose state or location a heartbeat may have changed, and the groups whose leader it may have changed.
#[derive(Debug, Default)]
pub struct Touched {
    pub disks: Vec<DiskId>,
    pub groups: Vec<GroupId>,
}

impl Relaying {
    fn is_complete_relay(&self) -> bool {
        self.relay_since.is_some_and(|since| since.elapsed() >= LIVENESS_TIMEOUT)
    }

    /// Whether this node may not have heard from every node that is up.
    pub(super) fn has_partial_view(&self) -> bool {
        self.is_active && !self.is_complete_relay()
    }

    /// Whether no relay can tell this node which nodes are down.
    fn is_cut_off(&self) -> bool {
        let is_current = |source: &Source| source.is_complete && source.read_at.elapsed() < LIVENESS_TIMEOUT;
        !self.is_complete_relay() && !self.sources.values().any(is_current)
    }

    /// Appends a node's entry to the feed, unless the feed has it already.
    fn publish(&mut self, entry: FeedEntry) {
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

impl Peers {
    /// Whether this node relies on relays, and so lacks the counters of most nodes.
    pub fn depends_on_relays(&self) -> bool {
        self.relaying.is_active && self.relaying.relay_since.is_none()
    }

    /// Begins a round of heartbeats: adopts this node's role in `map`, and expires old reports. Returns the targets, or
    /// `None` if the cluster is a full mesh.
    pub fn begin_round(
        &mut self,
        map: &ClusterMap,
        level: Level,
        joins: &[String],
        random: &mut impl Rng,
    ) -> Option<Vec<Target>> {
        let now = Instant::now();
        if heartbeat_plan::is_full_mesh(map, level) {
            if std::mem::take(&mut self.relaying.is_active) {
                // Give the nodes that were known through relays the usual time to respond.
                for peer in self.nodes.values_mut() {
                    if std::mem::take(&mut peer.is_presumed_up) {
                        peer.answered = Some(now);
                    }
                }
                self.relaying.relay_since = None;
                self.relaying.sources.clear();
            }
            return None;
        }
        let relays = heartbeat_plan::relays(map);
        let relaying = &mut self.relaying;
        relaying.is_active = true;
        relaying.watched = &relays | &heartbeat_plan::raft_peers(map, self.own);
        relaying.relay_since = relays.contains(&self.own).then(|| relaying.relay_since.unwrap_or(now));
        relaying.sources.retain(|_, source| source.read_at.elapsed() < LIVENESS_TIMEOUT);
        self.expire();

        let mut nodes = heartbeat_plan::targets(map, level, self.own, random);
        let probes = self.relaying.links.iter().filter(|(_, link)| link.needs_probe).map(|(node, _)| *node);
        nodes.extend(probes.choose_multiple(random, MAX_PROBES));
        if self.relaying.relay_since.is_some() {
            let silent = map.nodes.iter().map(|node| node.id).filter(|node| *node != self.own && !self.responds(*node));
            nodes.extend(silent.choose_multiple(random, MAX_SILENT_PROBES));
        }
        let mut targets = Vec::new();
        for node in nodes {
            let addresses = self.addresses_of(map, node).into_iter();
            targets.extend(addresses.map(|address| Target {
                address,
                node: Some(node),
                is_relay: relays.contains(&node),
            }));
        }
        if self.relaying.is_cut_off() {
            // The relays may have moved or been replaced.
            let unknown = joins.iter().filter(|address| targets.iter().all(|target| target.address != **address));
            let unknown = unknown.cloned().choose_multiple(random, heartbeat_plan::RANDOM_TARGETS);
            targets.extend(unknown.into_iter().map(|address| Target { address, node: None, is_relay: false }));
        }
        Some(targets)
    }

    /// Returns a node's address if it responds, and otherwise all addresses at which it may be.
    fn addresses_of(&self, map: &ClusterMap, node: NodeId) -> Vec<String> {
        let mut addresses: Vec<String> = self.nodes.get(&node).map(|peer| peer.address.clone()).into_iter().collect();
        if !self.nodes.get(&node).is_some_and(|peer| peer.is_up()) {
            addresses.extend(map.node(node).map(|entry| entry.address.clone()));
            for disk in map.disks.iter().filter(|disk| disk.node == node) {
                let place = self.place_of(disk.id).filter(|place| place.node == node);
                addresses.extend(place.map(|place| place.address.clone()));
                addresses.extend(self.reported_addresses.get(&disk.id).cloned());
            }
            addresses.sort();
            addresses.dedup();
        }
        addresses
    }

    fn responds(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|peer| peer.responds())
    }

    /// Applies the passage of time to every node.
    fn expire(&mut self) {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in nodes {
            self.evaluate(node);
        }
        let silent = self.relaying.feed.values().filter(|entry| entry.up && !self.responds(entry.summary.node()));
        for entry in silent.cloned().collect::<Vec<_>>() {
            self.relaying.publish(FeedEntry { up: false, ..entry });
        }
    }

    /// Decides whether a node counts as up without a recent response.
    fn evaluate(&mut self, node: NodeId) {
        let Some(peer) = self.nodes.get_mut(&node).filter(|_| self.relaying.is_active) else { return };
        let is_reported = self.relaying.sources.values().any(|source| source.up.contains(&node));
        let is_plausible = is_reported || (peer.is_up() && self.relaying.is_cut_off());
        let link = self.relaying.links.entry(node).or_default();
        let has_failed = link.failing_since.is_some_and(|since| since.elapsed() >= FAILURE_TIMEOUT);
        link.needs_probe |= is_plausible && link.failing_since.is_some();
        peer.is_presumed_up = is_plausible && !has_failed;
        if peer.is_presumed_up {
            let now = Instant::now();
            self.seen.extend(peer.disks.iter().filter(|disk| disk.up).map(|disk| (disk.id, now)));
        }
    }

    /// Records that a call to `node` at `address` got no valid response from that node.
    pub fn note_failure(&mut self, node: NodeId, address: &str) {
        if self.nodes.get(&node).is_some_and(|peer| peer.address != address) {
            return;
        }
        let link = self.relaying.links.entry(node).or_default();
        link.failing_since.get_or_insert_with(Instant::now);
        link.needs_probe = false;
    }

    /// Builds the heartbeat for `target` from this node's state `own`.
    pub fn request(&mut self, own: &Hello, target: &Target) -> Beat {
        let read = target.node.and_then(|node| self.relaying.sources.get(&node)).map(|source| source.cursor);
        let cursor = target.is_relay.then(|| read.unwrap_or(Version { session: own.session, number: 0 }));
        Beat { cursor, ..self.beat(own, target.node) }
    }

    /// Builds the response to `request`, which has been passed to [`Self::hear_beat`].
    pub fn response(&mut self, own: &Hello, request: &Beat) -> Beat {
        let relaying = &self.relaying;
        let feed = request.cursor.filter(|_| relaying.relay_since.is_some()).map(|cursor| {
            let is_full = cursor.session != own.session || cursor.number > relaying.last_position;
            let after = if is_full { 0 } else { cursor.number };
            Feed {
                cursor: Version { session: own.session, number: relaying.last_position },
                is_full,
                is_complete: relaying.is_complete_relay(),
                entries: relaying.feed.range(after + 1..).map(|(_, entry)| entry.clone()).collect(),
            }
        });
        Beat { feed, ..self.beat(own, Some(request.node.id)) }
    }

    fn beat(&mut self, own: &Hello, to: Option<NodeId>) -> Beat {
        let summary = Summary::of(own, self.relaying.own.as_ref());
        self.relaying.own = Some(summary.clone());
        let (link, version) = (to.and_then(|node| self.relaying.links.get(&node)), summary.version());
        let rejected = link.into_iter().flat_map(|link| &link.rejected);
        Beat {
            cluster: own.cluster,
            generation: own.generation,
            node: own.node.clone(),
            epoch: own.epoch,
            version,
            summary: (link.and_then(|link| link.acknowledged) != Some(version)).then_some(summary),
            counters: own.disks.iter().map(Counters::of).collect(),
            settled_per_minute: own.settled_per_minute,
            acknowledged: link.and_then(|link| Some(link.summary.as_ref()?.version())),
            corrections: rejected.filter_map(|disk| self.place_of(*disk).cloned()).collect(),
            cursor: None,
            feed: None,
        }
    }

    /// Processes a heartbeat or, if `answers` is set, the response to one. If it omits a summary that this node lacks,
    /// the next heartbeat to the sender reveals that, and the sender repeats the summary.
    ///
    /// # Errors
    /// See [`Conflict`]. The whole heartbeat is then ignored.
    pub fn hear_beat(&mut self, beat: &Beat, answers: bool) -> Result<Touched, Conflict> {
        let (node, mut touched) = (beat.node.id, Touched::default());
        self.check_sender(&beat.node, beat.version.session)?;
        if node == self.own {
            return Ok(touched);
        }
        beat.corrections.iter().for_each(|place| self.check_own_disk(place));
        let is_relay = self.relaying.relay_since.is_some();
        let link = self.relaying.links.entry(node).or_default();
        link.acknowledged = beat.acknowledged;
        let is_new_process = link.summary.as_ref().is_none_or(|known| known.hello.session != beat.version.session);
        if answers || is_new_process {
            link.failing_since = None;
        }
        // A relay counts requests as signs of life, unless its own calls to the node fail. It calls each process once,
        // to detect one that can make connections but not accept them.
        let is_alive = answers || (is_relay && link.failing_since.is_none());
        link.needs_probe =
            !answers && (link.needs_probe || link.failing_since.is_some() || (is_relay && is_new_process));
        // A heartbeat may have been overtaken by a later one.
        let is_outdated =
            !is_new_process && link.summary.as_ref().is_some_and(|known| known.number > beat.version.number);
        let summary = if is_outdated { link.summary.clone() } else { beat.summary.clone().or(link.summary.clone()) };
        if let Some(summary) = summary
            && let Some(hello) = if is_outdated { Some(summary.hello.clone()) } else { summary.expand(beat) }
            && !self.awaits_relays(&hello)
        {
            let rejected = self.take_state(&hello, summary.clone(), is_alive, &mut touched)?;
            let up = self.responds(node);
            self.relaying.publish(FeedEntry { summary, up, rejected });
        }
        if let Some(feed) = &beat.feed {
            self.read_feed(node, feed, &mut touched);
        }
        Ok(touched)
    }

    /// Whether `hello` announces a new incarnation that the relays must check first. Only a node that knows a disk's
    /// latest sync position can recognize a copy that was taken during the previous incarnation.
    fn awaits_relays(&self, hello: &Hello) -> bool {
        self.depends_on_relays()
            && !self.relaying.is_cut_off()
            && !self.relaying.watched.contains(&hello.node.id)
            && self.has_new_incarnation(hello)
    }

    fn has_new_incarnation(&self, hello: &Hello) -> bool {
        let mut lives = hello.disks.iter().filter_map(|disk| Some((self.place_of(disk.id)?.life, disk.lives.last()?)));
        lives.any(|(known, life)| life.incarnation > known.incarnation)
    }

    /// Records a node's state, and returns those of its disks that are stale copies.
    fn take_state(
        &mut self,
        hello: &Hello,
        summary: Arc<Summary>,
        is_alive: bool,
        touched: &mut Touched,
    ) -> Result<Vec<DiskId>, Conflict> {
        let node = hello.node.id;
        let rejected: Vec<_> = hello.disks.iter().filter(|disk| self.is_stale(disk)).map(|disk| disk.id).collect();
        let before = self.nodes.get(&node);
        touched.disks.extend(before.into_iter().flat_map(|peer| &peer.disks).chain(&hello.disks).map(|disk| disk.id));
        if before.is_none_or(|peer| peer.leads != hello.leads) {
            touched.groups.extend(hello.leads.iter().map(|lead| lead.group));
        }
        self.hear(hello, is_alive)?;
        let link = self.relaying.links.entry(node).or_default();
        (link.summary, link.rejected) = (Some(summary), rejected.clone());
        self.evaluate(node);
        Ok(rejected)
    }

    fn read_feed(&mut self, relay: NodeId, feed: &Feed, touched: &mut Touched) {
        let before = self.relaying.sources.remove(&relay);
        let mut up = match before {
            _ if feed.is_full => HashSet::new(),
            Some(source) if source.cursor.session == feed.cursor.session => source.up,
            // The earlier entries expired while the request was under way. The next request starts over.
            _ => return,
        };
        for entry in &feed.entries {
            if entry.up {
                up.insert(entry.summary.node());
            } else {
                up.remove(&entry.summary.node());
            }
        }
        let source = Source { cursor: feed.cursor, read_at: Instant::now(), is_complete: feed.is_complete, up };
        self.relaying.sources.insert(relay, source);
        for entry in &feed.entries {
            let node = entry.summary.node();
            if node != self.own {
                self.read_entry(entry, touched);
                self.evaluate(node);
                touched
                    .disks
                    .extend(self.nodes.get(&node).into_iter().flat_map(|peer| &peer.disks).map(|disk| disk.id));
            }
        }
    }

    /// Adopts a relayed summary if it is news. It has the disks' histories, so it is checked like the node's own word.
    fn read_entry(&mut self, entry: &FeedEntry, touched: &mut Touched) {
        let (node, version) = (entry.summary.node(), entry.summary.version());
        let known = self.relaying.links.get(&node).and_then(|link| Some(link.summary.as_ref()?.version()));
        let is_other_process = known.is_some_and(|known| known.session != version.session);
        let is_news = if is_other_process { entry.up } else { known.is_none_or(|known| known.number < version.number) };
        if !is_news {
            return;
        }
        let mut hello = entry.summary.hello.clone();
        hello.disks.retain(|disk| !entry.rejected.contains(&disk.id));
        // Stale disks of another process mean that either the relay lags or the disks are copies.
        let is_doubtful = is_other_process
            && !self.has_new_incarnation(&hello)
            && hello.disks.iter().any(|disk: &DiskNews| self.is_stale(disk));
        // A relay that hears from the node itself keeps the counters, which a summary lacks.
        let is_heard = self.relaying.relay_since.is_some() && self.responds(node);
        if is_other_process && !is_doubtful && !is_heard {
            // The relay has already decided between the two processes.
            self.note_exit(node, known.map_or(0, |known| known.session));
            self.relaying.links.entry(node).or_default().failing_since = None;
        }
        if is_doubtful || is_heard || self.take_state(&hello, entry.summary.clone(), false, touched).is_err() {
            self.relaying.links.entry(node).or_default().needs_probe = true;
        }
    }
}

#[cfg(test)]
#[path = "relay_test.rs"]
mod tests;
