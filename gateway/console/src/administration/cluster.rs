//! Cluster page: shows the same status as `cairn status`, with buttons to drain, undrain and remove.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_gateway_admin::api;
use cairn_gateway_admin_types::status::{
    HealthReport, ReportedDisk, ReportedDiskState, ReportedGroup, ReportedNode, ReportedReplica,
};
use cairn_gateway_protocol::error::S3Error;
use maud::{Markup, html};

use super::summary::{HealthSummary, summarize_health};
use super::{
    DECOMMISSION, ROOT_ONLY, SERVER_INFO, authorize_admin_action, is_admin_action_allowed, plots,
    render_refresh_heading,
};
use crate::formatting::format_size;
use crate::language::{format_number, t, tf, tn};
use crate::{ConsolePage, ConsoleRequest, console_url};

/// Timeout for the cluster status, after which the page reports that the cluster is not responding.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// With more disks than this, the disk lists of healthy nodes are collapsed.
const MAX_EXPANDED_DISKS: usize = 12;

/// The changes that the user is allowed to make. Only these get buttons.
#[derive(Clone, Copy)]
struct AllowedChanges {
    drain: bool,
    remove: bool,
}

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let pass = authorize_admin_action(request, SERVER_INFO)?;
    let allowed = AllowedChanges {
        drain: is_admin_action_allowed(request, DECOMMISSION),
        remove: is_admin_action_allowed(request, ROOT_ONLY),
    };
    // Do not log auto-refresh polls: an open tab would fill the audit log.
    if request.query_param_or_empty("poll") == "1" {
        request.trail().suppress_line();
    }
    let status = tokio::time::timeout(STATUS_TIMEOUT, api::fetch_health_report(&request.gateway, pass)).await;
    Ok(ConsolePage {
        title: t("Cluster").to_owned(),
        content: render_status(status.ok().and_then(Result::ok).as_ref(), allowed),
    })
}

/// Renders the page. A script refreshes the elements marked `data-live`.
fn render_status(status: Option<&HealthReport>, allowed: AllowedChanges) -> Markup {
    html! {
        (render_live_heading(t("Cluster"), status))
        div id="advice" data-live { @if let Some(status) = status { (render_advice(status, allowed)) (render_totals(status)) } }
        div id="traffic" data-live { (plots::render_traffic_plots()) }
        div id="nodes" data-live { @if let Some(status) = status { (render_racks(status, allowed)) } }
        div id="groups" data-live { @if let Some(status) = status { (render_groups(status)) } }
        p.pages { a.button href=(crate::console_url("protection", &[])) { (t("Backup and replication")) } }
    }
}

/// Renders the heading of a page that refreshes itself, and the summary of the cluster's health.
pub(super) fn render_live_heading(title: &str, status: Option<&HealthReport>) -> Markup {
    let no_response = || {
        let advice = t(
            "Start the nodes that are down, and check the network. A majority of the nodes must be able to reach each other.",
        );
        HealthSummary {
            severity: "bad",
            headline: t("The cluster is not responding."),
            detail_lines: vec![advice.to_owned()],
        }
    };
    let HealthSummary { severity, headline, detail_lines } = status.map_or_else(no_response, summarize_health);
    html! {
        (render_refresh_heading(title))
        div id="glance" data-live role="status" { section class={ "card glance " (severity) } { h2 { (headline) } @for line in &detail_lines { p { (line) } } @if let Some(status) = status { (render_tolerance(status)) } } }
    }
}

/// Renders the failures that the cluster survives now, in the words of `cairn status`.
fn render_tolerance(status: &HealthReport) -> Markup {
    html! {
        p { (t("Tolerance")) ": " span lang="en" { (status.tolerance.text) "." @if let Some(shortfall) = &status.tolerance.shortfall { " " (shortfall) } } }
    }
}

/// A node or a disk, as the target of a drain or removal.
pub(super) struct NodeOrDisk<'a> {
    /// The admin API's path segment for the target: `nodes` or `disks`.
    pub kind: &'static str,
    pub id: String,
    pub name: String,
    pub is_up: bool,
    pub disks: Vec<&'a ReportedDisk>,
}

impl<'a> NodeOrDisk<'a> {
    pub fn from_node(status: &'a HealthReport, node: &ReportedNode) -> Self {
        let disks = status.disks.iter().filter(|disk| disk.node == node.id).collect();
        let name = node.address.clone();
        Self { kind: "nodes", id: node.id.to_string(), name, is_up: node.up, disks }
    }

    pub fn from_disk(disk: &'a ReportedDisk) -> Self {
        let id = disk.id.clone();
        Self { kind: "disks", name: id.chars().take(8).collect(), id, is_up: disk.up, disks: vec![disk] }
    }

    pub fn title(&self) -> String {
        match self.kind {
            "nodes" => tf("Node {name}", &[("name", &self.name)]),
            _ => tf("Disk {name}", &[("name", &self.name)]),
        }
    }

    pub fn change_url(&self, action: &str) -> String {
        console_url("change", &[("kind", self.kind), ("id", &self.id), ("action", action)])
    }

    fn is_in_state(&self, state: ReportedDiskState) -> bool {
        !self.disks.is_empty() && self.disks.iter().all(|disk| disk.state == state)
    }

    /// Describes the problem of this node or disk and the remedy, if it has a problem.
    fn problem_text(&self) -> Option<&'static str> {
        if self.is_in_state(ReportedDiskState::Out) {
            Some(t(
                "Marked out after being down too long. Bring it back online, or remove it once repair has finished.",
            ))
        } else if !self.is_up {
            Some(t(
                "Not responding. Bring it back online and it catches up automatically. Remove it only if it is permanently lost.",
            ))
        } else {
            self.is_in_state(ReportedDiskState::Draining).then(|| {
                t("Its data is moving to other disks. Remove it when that is done, or undrain it to use it again.")
            })
        }
    }

    pub fn state_badge(&self) -> Markup {
        html! {
            @if self.is_in_state(ReportedDiskState::Out) { span.badge.bad { (t("marked out")) } }
            @else if !self.is_up { span.badge.bad { (t("not responding")) } }
            @else if self.is_in_state(ReportedDiskState::Draining) { span.badge.fair { (t("draining")) } }
            @else { span.badge.good { (t("up")) } }
        }
    }

    fn change_buttons(&self, allowed: AllowedChanges) -> Markup {
        let has_disk_in = |state: ReportedDiskState| self.disks.iter().any(|disk| disk.state == state);
        let actions = [
            ("drain", t("Drain…"), allowed.drain && has_disk_in(ReportedDiskState::Active)),
            ("undrain", t("Undrain…"), allowed.drain && has_disk_in(ReportedDiskState::Draining)),
            ("remove", t("Remove…"), allowed.remove && (!self.is_up || !has_disk_in(ReportedDiskState::Active))),
        ];
        html! { span.actions { @for (action, label, _) in actions.iter().filter(|(.., is_offered)| *is_offered) {
            a.button.compact href=(self.change_url(action)) aria-label={ (label) " " (self.title()) } { (label) }
        } } }
    }
}

/// Renders the cluster's problems and their remedies, without buttons.
pub(super) fn render_problems(status: &HealthReport) -> Markup {
    render_advice(status, AllowedChanges { drain: false, remove: false })
}

fn render_advice(status: &HealthReport, allowed: AllowedChanges) -> Markup {
    let nodes = status.nodes.iter().map(|node| NodeOrDisk::from_node(status, node));
    let units = nodes.flat_map(|node| match node.problem_text() {
        Some(_) => vec![node],
        None => node.disks.into_iter().map(NodeOrDisk::from_disk).collect(),
    });
    let troubled: Vec<_> = units.filter_map(|unit| Some((unit.problem_text()?, unit))).collect();
    html! {
        @if !troubled.is_empty() {
            section.card {
                h2 { (t("What to do next")) }
                ul.entries { @for (trouble, unit) in troubled { li { span { strong { (unit.title()) } br; (trouble) } (unit.change_buttons(allowed)) } } }
            }
        }
        @for problem in &status.problems {
            p.notice.caution.long lang="en" { (problem.cause) " " (render_backticks_as_code(&problem.action)) }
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
pub(super) fn render_backticks_as_code(text: &str) -> Markup {
    html! { @for (index, part) in text.split('`').enumerate() {
        @if index.is_multiple_of(2) { (part) } @else { code { (part) } }
    } }
}

/// Renders the cluster totals. A total is omitted if a Raft group has not reported its part.
pub(super) fn render_totals(status: &HealthReport) -> Markup {
    let sum = |field: fn(&ReportedGroup) -> Option<u64>| status.groups.iter().map(field).sum::<Option<u64>>();
    let totals = [
        (t("Buckets"), sum(|group| group.buckets).map(format_number)),
        (t("Objects"), sum(|group| group.objects).map(format_number)),
        (t("Stored"), status.space.logical_bytes.map(format_size)),
        (t("Chunks on the disks"), status.space.physical_bytes.map(format_size)),
        match status.scheme() {
            Some(scheme) => (t("Erasure coding"), Some(scheme.to_owned())),
            None => (t("Copies of each chunk"), Some(format_number(status.copies))),
        },
    ];
    html! { dl.totals { @for (name, value) in totals { div.card { dt { (name) } dd { (value.as_deref().unwrap_or("–")) } } } } }
}

fn render_racks(status: &HealthReport, allowed: AllowedChanges) -> Markup {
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
                div.machines { @for node in nodes { (render_node_card(status, node, allowed)) } }
            }
        } }
    }
}

fn render_node_card(status: &HealthReport, node: &ReportedNode, allowed: AllowedChanges) -> Markup {
    let unit = NodeOrDisk::from_node(status, node);
    let disks: Vec<_> = unit.disks.iter().copied().map(NodeOrDisk::from_disk).collect();
    let all_disks = status.disks.len();
    let is_open = all_disks <= MAX_EXPANDED_DISKS
        || unit.problem_text().is_none() && disks.iter().any(|disk| disk.problem_text().is_some());
    html! {
        div.card.machine {
            h4 { (unit.name) " " (unit.state_badge()) }
            p.hint { "ID " (unit.id) @if let Some(version) = &node.version { " · v" (version) } }
            // Disks may share a file system, so their sizes are not added up.
            @if let Some(fullest) = unit.disks.iter().max_by_key(|disk| disk.used.unwrap_or(0) / (disk.capacity.unwrap_or(0) / 1_000).max(1)).filter(|_| !is_open) {
                span.hint { (t("Fullest disk")) } (render_usage_bar(fullest))
            }
            details id={ "node-" (unit.id) } open[is_open] {
                summary { (tn("{count} disk", "{count} disks", disks.len() as u64)) }
                ul { @for (disk, report) in disks.iter().zip(&unit.disks) { li {
                    div.row { code { (disk.name) } (disk.state_badge()) @if disks.len() > 1 { (disk.change_buttons(allowed)) } }
                    @if let Some(path) = &report.path {
                        p.hint.long { code { (path) } @if let Some(reason) = &report.reason { ": " span lang="en" { (reason) } } }
                    }
                    (render_usage_bar(report))
                } } }
            }
            @if status.nodes.len() > 1 { (unit.change_buttons(allowed)) }
        }
    }
}

pub(super) fn node_address(status: &HealthReport, node: u64) -> &str {
    status.node(node).map_or("", |node| &node.address)
}

pub(super) fn render_usage_bar(disk: &ReportedDisk) -> Markup {
    let used = disk.used.unwrap_or(0);
    let capacity = disk.capacity.unwrap_or(0);
    html! { @if capacity > 0 {
        progress.full[disk.nearly_full == Some(true)] max=(capacity) value=(used) aria-label=(NodeOrDisk::from_disk(disk).title()) {}
        span.hint { (tf("{used} of {capacity} used", &[("used", &format_size(used)), ("capacity", &format_size(capacity))])) }
    } }
}

fn render_groups(status: &HealthReport) -> Markup {
    html! {
        h2.part { (t("Metadata groups")) }
        p.hint { (t("Each bucket belongs to one group, which is available while a majority of its voters is up. Group 0 holds the users and the list of buckets.")) }
        table {
            thead { tr { th { (t("Group")) } th { (t("Leader")) } th { (t("Voters")) } th.number.wide { (t("Buckets")) } th.number.wide { (t("Objects")) } th.number.wide { (t("Size")) } } }
            tbody { @for group in &status.groups {
                @let voters = &group.voters;
                 @let leader = group.leader.as_ref().and_then(|leader| status.disk(&leader.disk));
                @let has_ended = |voter: &ReportedReplica| group.ended.iter().any(|ended| ended.replica == voter.replica);
                @let up = voters.iter().filter(|voter| status.disk(&voter.disk).is_some_and(|disk| disk.up) && !has_ended(voter)).count();
                tr {
                    td { (group.group) }
                    td.long {
                        @if group.objects.is_none() { span.badge.bad { (t("not responding")) } }
                        @else if let Some(leader) = leader { (node_address(status, leader.node)) " " code.wide { (NodeOrDisk::from_disk(leader).name) } }
                    }
                    td.long {
                        span.badge.fair[up < voters.len()] { (up) " / " (voters.len()) }
                        @if group.changing { " " span.badge.fair { (t("moving")) } }
                        @for ended in &group.ended { p.hint { (ended.why) } }
                        @if !group.pinned_disks.is_empty() { p.hint { (t("Pinned to chosen disks")) } }
                        @if group.at_inline_limit { p.hint { (t("At its inline limit: new objects over 1 KiB are stored as chunks")) } }
                    }
                    @for count in [group.buckets, group.objects] { td.number.wide { (count.map(format_number).unwrap_or_default()) } }
                    td.number.wide { (group.metadata_bytes.map(format_size).unwrap_or_default()) }
                }
            } }
        }
    }
}

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;

    const ALL_ALLOWED: AllowedChanges = AllowedChanges { drain: true, remove: true };

    fn status_from_json(json: serde_json::Value) -> HealthReport {
        let mut merged = json!(HealthReport::default());
        merged.as_object_mut().unwrap().extend(json.as_object().unwrap().clone());
        serde_json::from_value(merged).unwrap()
    }

    #[test]
    fn a_warning_is_shown_though_the_cluster_is_healthy() {
        let page = render_status(
            Some(&status_from_json(json!({ "health": "healthy", "warnings": ["add a node"] }))),
            ALL_ALLOWED,
        )
        .into_string();
        assert!(page.contains("add a node.") && !page.contains("The cluster is healthy."), "{page}");
    }

    #[test]
    fn the_page_shows_the_scheme_the_tolerance_and_the_conversion() {
        let status = json!({
            "health": "degraded", "copies": 3, "redundancy_in_effect": "4+2", "misplaced": 7, "rows": 512, "rows_filling": 3,
            "tolerance": { "text": "survives the loss of any 2 nodes" }, "conversion": { "to": "4+2", "pieces_left": 7 },
        });
        let page = render_status(Some(&status_from_json(status)), ALL_ALLOWED).into_string();
        for part in ["<dd>4+2</dd>", "any 2 nodes.", "to 4+2: at least 7", "3 of 512 ranges"] {
            assert!(page.contains(part), "{part} is not in {page}");
        }
        assert!(!page.contains("Copies of each chunk"), "{page}");
    }

    #[test]
    fn buttons_are_shown_only_for_allowed_changes() {
        let disk = ReportedDisk::default();
        for (drain, remove) in [(false, false), (true, false), (true, true)] {
            let buttons = NodeOrDisk::from_disk(&disk).change_buttons(AllowedChanges { drain, remove }).into_string();
            assert_eq!((buttons.contains("action=drain"), buttons.contains("action=remove")), (drain, remove));
        }
    }

    #[test]
    fn among_thirty_nodes_only_the_one_with_a_bad_disk_is_expanded() {
        let nodes: Vec<_> = (0..30).map(|id| json!({ "id": id, "rack": format!("r{}", id % 3), "up": true })).collect();
        let disk = |id: u64| json!({ "id": format!("d{id}"), "node": id / 12, "state": "active", "up": id != 100, "capacity": 9, "used": 1 });
        let status = status_from_json(json!({ "nodes": nodes, "disks": (0..360).map(disk).collect::<Vec<_>>() }));
        let page = render_status(Some(&status), ALL_ALLOWED).into_string();
        let advice = render_advice(&status, ALL_ALLOWED).into_string();
        assert_eq!(["<details", " open>", "Rack r"].map(|part| page.matches(part).count()), [30, 1, 3]);
        assert!(advice.matches("<li>").count() == 1 && advice.contains("Disk d100"), "{advice}");
        assert!(page.len() < 256 << 10, "{}", page.len());
    }
}
