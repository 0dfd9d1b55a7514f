//! Cluster page: shows the same status as `cairn status`, with buttons to drain, undrain and remove.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_gateway_admin::api;
use cairn_gateway_admin_types::status::{Disk, DiskState, Group, Node, Replica, Status};
use cairn_gateway_protocol::error::S3Error;
use maud::{Markup, html};

use super::summary::summarize;
use super::{DECOMMISSION, ROOT_ONLY, SERVER_INFO, admit, is_allowed, plots};
use crate::formatting::size;
use crate::language::{grouped, t, tf, tn};
use crate::{ConsoleRequest, Page, link};

/// Timeout for the cluster status, after which the page reports that the cluster is not responding.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// With more disks than this, the disk lists of healthy nodes are collapsed.
const UNFOLDED_DISKS: usize = 12;

/// The changes that the user is allowed to make. Only these get buttons.
#[derive(Clone, Copy)]
struct Allowed {
    drain: bool,
    remove: bool,
}

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let pass = admit(visit, SERVER_INFO)?;
    let allowed = Allowed { drain: is_allowed(visit, DECOMMISSION), remove: is_allowed(visit, ROOT_ONLY) };
    // Do not log auto-refresh polls: an open tab would fill the audit log.
    if visit.param("poll") == "1" {
        visit.trail().forget();
    }
    let status = tokio::time::timeout(TIMEOUT, api::status(&visit.gateway, pass)).await;
    Ok(Page { title: t("Cluster").to_owned(), content: page(status.ok().and_then(Result::ok).as_ref(), allowed) })
}

/// Renders the page. A script refreshes the elements marked `data-live`.
fn page(status: Option<&Status>, allowed: Allowed) -> Markup {
    html! {
        (live_heading(t("Cluster"), status))
        div id="advice" data-live { @if let Some(status) = status { (advice(status, allowed)) (figures(status)) } }
        div id="traffic" data-live { (plots::show()) }
        div id="nodes" data-live { @if let Some(status) = status { (racks(status, allowed)) } }
        div id="groups" data-live { @if let Some(status) = status { (groups(status)) } }
        p.pages { a.button href=(crate::link("protection", &[])) { (t("Backup and replication")) } }
    }
}

/// Renders the heading of a page that refreshes itself, and the summary of the cluster's health.
pub(super) fn live_heading(title: &str, status: Option<&Status>) -> Markup {
    let silent = || {
        let advice = t(
            "Start the nodes that are down, and check the network. A majority of the nodes must be able to reach each other.",
        );
        ("bad", t("The cluster is not responding."), vec![advice.to_owned()])
    };
    let (severity, headline, more) = status.map_or_else(silent, summarize);
    html! {
        div.head { h1 { (title) } label.check { input id="live" type="checkbox" checked; (t("Auto-refresh")) } }
        p.notice.bad id="stale" role="alert" hidden { (t("This page is out of date: the gateway is not responding.")) }
        div id="glance" data-live role="status" { section class={ "card glance " (severity) } { h2 { (headline) } @for line in &more { p { (line) } } @if let Some(status) = status { (tolerance(status)) } } }
    }
}

/// Renders the failures that the cluster survives now, in the words of `cairn status`.
fn tolerance(status: &Status) -> Markup {
    html! {
        p { (t("Tolerance")) ": " span lang="en" { (status.tolerance.text) "." @if let Some(shortfall) = &status.tolerance.shortfall { " " (shortfall) } } }
    }
}

/// A node or a disk, as the target of a drain or removal.
pub(super) struct Unit<'a> {
    /// The admin API's path segment for the target: `nodes` or `disks`.
    pub kind: &'static str,
    pub id: String,
    pub name: String,
    pub is_up: bool,
    pub disks: Vec<&'a Disk>,
}

impl<'a> Unit<'a> {
    pub fn node(status: &'a Status, node: &Node) -> Self {
        let disks = status.disks.iter().filter(|disk| disk.node == node.id).collect();
        let name = node.address.clone();
        Self { kind: "nodes", id: node.id.to_string(), name, is_up: node.up, disks }
    }

    pub fn disk(disk: &'a Disk) -> Self {
        let id = disk.id.clone();
        Self { kind: "disks", name: id.chars().take(8).collect(), id, is_up: disk.up, disks: vec![disk] }
    }

    pub fn title(&self) -> String {
        match self.kind {
            "nodes" => tf("Node {name}", &[("name", &self.name)]),
            _ => tf("Disk {name}", &[("name", &self.name)]),
        }
    }

    pub fn link(&self, action: &str) -> String {
        link("change", &[("kind", self.kind), ("id", &self.id), ("action", action)])
    }

    fn is(&self, state: DiskState) -> bool {
        !self.disks.is_empty() && self.disks.iter().all(|disk| disk.state == state)
    }

    /// Describes the problem of this node or disk and the remedy, if it has a problem.
    fn trouble(&self) -> Option<&'static str> {
        if self.is(DiskState::Out) {
            Some(t(
                "Marked out after being down too long. Bring it back online, or remove it once repair has finished.",
            ))
        } else if !self.is_up {
            Some(t(
                "Not responding. Bring it back online and it catches up automatically. Remove it only if it is permanently lost.",
            ))
        } else {
            self.is(DiskState::Draining).then(|| {
                t("Its data is moving to other disks. Remove it when that is done, or undrain it to use it again.")
            })
        }
    }

    pub fn badge(&self) -> Markup {
        html! {
            @if self.is(DiskState::Out) { span.badge.bad { (t("marked out")) } }
            @else if !self.is_up { span.badge.bad { (t("not responding")) } }
            @else if self.is(DiskState::Draining) { span.badge.fair { (t("draining")) } }
            @else { span.badge.good { (t("up")) } }
        }
    }

    fn buttons(&self, allowed: Allowed) -> Markup {
        let has = |state: DiskState| self.disks.iter().any(|disk| disk.state == state);
        let actions = [
            ("drain", t("Drain…"), allowed.drain && has(DiskState::Active)),
            ("undrain", t("Undrain…"), allowed.drain && has(DiskState::Draining)),
            ("remove", t("Remove…"), allowed.remove && (!self.is_up || !has(DiskState::Active))),
        ];
        html! { span.actions { @for (action, label, _) in actions.iter().filter(|(.., fits)| *fits) {
            a.button.compact href=(self.link(action)) aria-label={ (label) " " (self.title()) } { (label) }
        } } }
    }
}

/// Renders the cluster's problems and their remedies, without buttons.
pub(super) fn problems(status: &Status) -> Markup {
    advice(status, Allowed { drain: false, remove: false })
}

fn advice(status: &Status, allowed: Allowed) -> Markup {
    let nodes = status.nodes.iter().map(|node| Unit::node(status, node));
    let units = nodes.flat_map(|node| match node.trouble() {
        Some(_) => vec![node],
        None => node.disks.into_iter().map(Unit::disk).collect(),
    });
    let troubled: Vec<_> = units.filter_map(|unit| Some((unit.trouble()?, unit))).collect();
    html! {
        @if !troubled.is_empty() {
            section.card {
                h2 { (t("What to do next")) }
                ul.entries { @for (trouble, unit) in troubled { li { span { strong { (unit.title()) } br; (trouble) } (unit.buttons(allowed)) } } }
            }
        }
        @for problem in &status.problems {
            p.notice.caution.long lang="en" { (problem.cause) " " (with_commands(&problem.action)) }
        }
        @for warning in &status.warnings {
            p.notice.caution { (t("Warning")) ": " span lang="en" { (warning) "." } }
        }
        @for refused in &status.refused {
            p.notice.bad { (tf("The node at {address} was rejected: {why}", &[("address", &refused.address), ("why", &refused.why)])) }
        }
    }
}

/// Renders a text whose commands are in backticks.
pub(super) fn with_commands(text: &str) -> Markup {
    html! { @for (at, part) in text.split('`').enumerate() {
        @if at.is_multiple_of(2) { (part) } @else { code { (part) } }
    } }
}

/// Renders the cluster totals. A total is omitted if a Raft group has not reported its part.
pub(super) fn figures(status: &Status) -> Markup {
    let sum = |field: fn(&Group) -> Option<u64>| status.groups.iter().map(field).sum::<Option<u64>>();
    let figures = [
        (t("Buckets"), sum(|group| group.buckets).map(grouped)),
        (t("Objects"), sum(|group| group.objects).map(grouped)),
        (t("Stored"), status.space.logical_bytes.map(size)),
        (t("Chunks on the disks"), status.space.physical_bytes.map(size)),
        match status.scheme() {
            Some(scheme) => (t("Erasure coding"), Some(scheme.to_owned())),
            None => (t("Copies of each chunk"), Some(grouped(status.copies))),
        },
    ];
    html! { dl.totals { @for (name, figure) in figures { div.card { dt { (name) } dd { (figure.as_deref().unwrap_or("–")) } } } } }
}

fn racks(status: &Status, allowed: Allowed) -> Markup {
    let mut racks = BTreeMap::<_, Vec<_>>::new();
    for node in &status.nodes {
        racks.entry(node.rack.as_str()).or_default().push(node);
    }
    racks.values_mut().for_each(|nodes| nodes.sort_by_key(|node| (node.address.len(), node.address.as_str())));
    html! {
        h2.part { (t("Nodes and disks")) }
        div.machines { @for (rack, nodes) in racks {
            section.rack.several[nodes.len() > 1] {
                h3.hint { (tf("Rack {name}", &[("name", &rack)])) }
                div.machines { @for node in nodes { (node_card(status, node, allowed)) } }
            }
        } }
    }
}

fn node_card(status: &Status, node: &Node, allowed: Allowed) -> Markup {
    let unit = Unit::node(status, node);
    let disks: Vec<_> = unit.disks.iter().copied().map(Unit::disk).collect();
    let all_disks = status.disks.len();
    let is_open =
        all_disks <= UNFOLDED_DISKS || unit.trouble().is_none() && disks.iter().any(|disk| disk.trouble().is_some());
    html! {
        div.card.machine {
            h4 { (unit.name) " " (unit.badge()) }
            p.hint { "ID " (unit.id) @if let Some(version) = &node.version { " · v" (version) } }
            // Disks may share a file system, so their sizes are not added up.
            @if let Some(fullest) = unit.disks.iter().max_by_key(|disk| disk.used.unwrap_or(0) / (disk.capacity.unwrap_or(0) / 1_000).max(1)).filter(|_| !is_open) {
                span.hint { (t("Fullest disk")) } (fill(fullest))
            }
            details id={ "node-" (unit.id) } open[is_open] {
                summary { (tn("{count} disk", "{count} disks", disks.len() as u64)) }
                ul { @for (disk, figures) in disks.iter().zip(&unit.disks) { li {
                    div.row { code { (disk.name) } (disk.badge()) @if disks.len() > 1 { (disk.buttons(allowed)) } }
                    @if let Some(path) = &figures.path {
                        p.hint.long { code { (path) } @if let Some(reason) = &figures.reason { ": " span lang="en" { (reason) } } }
                    }
                    (fill(figures))
                } } }
            }
            @if status.nodes.len() > 1 { (unit.buttons(allowed)) }
        }
    }
}

pub(super) fn address(status: &Status, node: u64) -> &str {
    status.node(node).map_or("", |node| &node.address)
}

pub(super) fn fill(disk: &Disk) -> Markup {
    let (used, capacity) = (disk.used.unwrap_or(0), disk.capacity.unwrap_or(0));
    html! { @if capacity > 0 {
        progress.full[disk.nearly_full == Some(true)] max=(capacity) value=(used) aria-label=(Unit::disk(disk).title()) {}
        span.hint { (tf("{used} of {capacity} used", &[("used", &size(used)), ("capacity", &size(capacity))])) }
    } }
}

fn groups(status: &Status) -> Markup {
    html! {
        h2.part { (t("Metadata groups")) }
        p.hint { (t("Each bucket belongs to one group, which is available while a majority of its voters is up. Group 0 holds the users and the list of buckets.")) }
        table {
            thead { tr { th { (t("Group")) } th { (t("Leader")) } th { (t("Voters")) } th.number.wide { (t("Buckets")) } th.number.wide { (t("Objects")) } } }
            tbody { @for group in &status.groups {
                @let (voters, leader) = (&group.voters, group.leader.as_ref().and_then(|leader| status.disk(&leader.disk)));
                @let has_ended = |voter: &Replica| group.ended.iter().any(|ended| ended.replica == voter.replica);
                @let up = voters.iter().filter(|voter| status.disk(&voter.disk).is_some_and(|disk| disk.up) && !has_ended(voter)).count();
                tr {
                    td { (group.group) }
                    td.long {
                        @if group.objects.is_none() { span.badge.bad { (t("not responding")) } }
                        @else if let Some(leader) = leader { (address(status, leader.node)) " " code.wide { (Unit::disk(leader).name) } }
                    }
                    td.long {
                        span.badge.fair[up < voters.len()] { (up) " / " (voters.len()) }
                        @if group.changing { " " span.badge.fair { (t("moving")) } }
                        @for ended in &group.ended { p.hint { (ended.why) } }
                    }
                    @for count in [group.buckets, group.objects] { td.number.wide { (count.map(grouped).unwrap_or_default()) } }
                }
            } }
        }
    }
}

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;

    const ROOT: Allowed = Allowed { drain: true, remove: true };

    fn parse(json: serde_json::Value) -> Status {
        let mut whole = json!(Status::default());
        whole.as_object_mut().unwrap().extend(json.as_object().unwrap().clone());
        serde_json::from_value(whole).unwrap()
    }

    #[test]
    fn a_warning_is_shown_though_the_cluster_is_healthy() {
        let page = page(Some(&parse(json!({ "health": "healthy", "warnings": ["add a node"] }))), ROOT).into_string();
        assert!(page.contains("add a node.") && !page.contains("The cluster is healthy."), "{page}");
    }

    #[test]
    fn the_page_shows_the_scheme_the_tolerance_and_the_conversion() {
        let status = json!({
            "health": "degraded", "copies": 3, "redundancy_in_effect": "4+2", "misplaced": 7, "rows": 512, "rows_filling": 3,
            "tolerance": { "text": "survives the loss of any 2 nodes" }, "conversion": { "to": "4+2", "pieces_left": 7 },
        });
        let page = page(Some(&parse(status)), ROOT).into_string();
        for part in ["<dd>4+2</dd>", "any 2 nodes.", "to 4+2: at least 7", "3 of 512 ranges"] {
            assert!(page.contains(part), "{part} is not in {page}");
        }
        assert!(!page.contains("Copies of each chunk"), "{page}");
    }

    #[test]
    fn buttons_are_shown_only_for_allowed_changes() {
        let disk = Disk::default();
        for (drain, remove) in [(false, false), (true, false), (true, true)] {
            let buttons = Unit::disk(&disk).buttons(Allowed { drain, remove }).into_string();
            assert_eq!((buttons.contains("action=drain"), buttons.contains("action=remove")), (drain, remove));
        }
    }

    #[test]
    fn among_thirty_nodes_only_the_one_with_a_bad_disk_is_unfolded() {
        let nodes: Vec<_> = (0..30).map(|id| json!({ "id": id, "rack": format!("r{}", id % 3), "up": true })).collect();
        let disk = |id: u64| json!({ "id": format!("d{id}"), "node": id / 12, "state": "active", "up": id != 100, "capacity": 9, "used": 1 });
        let status = parse(json!({ "nodes": nodes, "disks": (0..360).map(disk).collect::<Vec<_>>() }));
        let (page, advice) = (page(Some(&status), ROOT).into_string(), advice(&status, ROOT).into_string());
        assert_eq!(["<details", " open>", "Rack r"].map(|part| page.matches(part).count()), [30, 1, 3]);
        assert!(advice.matches("<li>").count() == 1 && advice.contains("Disk d100"), "{advice}");
        assert!(page.len() < 256 << 10, "{}", page.len());
    }
}
