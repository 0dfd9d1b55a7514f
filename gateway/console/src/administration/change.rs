//! Drain, undrain and remove pages. They preview the change with the code that applies it, then call the admin API.

use std::collections::HashSet;

use cairn_gateway_admin::api;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::{self, HealthReport, ReportedDisk};
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState};
use maud::{Markup, html};

use super::cluster::NodeOrDisk;
use super::{DECOMMISSION, ROOT_ONLY, authorize_admin_action, render_breadcrumbs, text_input};
use crate::language::{t, tf, tn};
use crate::{ConsolePage, ConsoleRequest, FormOutcome, console_url, form};

fn find_requested_unit<'a>(request: &ConsoleRequest, status: &'a HealthReport) -> Result<NodeOrDisk<'a>, S3Error> {
    let nodes = status.nodes.iter().map(|node| NodeOrDisk::from_node(status, node));
    let mut units = nodes.chain(status.disks.iter().map(NodeOrDisk::from_disk));
    let requested_unit = units.find(|unit| {
        unit.kind == request.query_param_or_empty("kind") && unit.id == request.query_param_or_empty("id")
    });
    requested_unit
        .ok_or_else(|| S3Error::with_message(Code::InvalidArgument, t("The cluster has no such node or disk.")))
}

fn authorize_change(request: &ConsoleRequest) -> Result<AuthorizedPass, S3Error> {
    authorize_admin_action(
        request,
        if matches!(request.query_param_or_empty("action"), "drain" | "undrain") { DECOMMISSION } else { ROOT_ONLY },
    )
}

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let pass = authorize_change(request)?;
    let action = request.query_param_or_empty("action");
    let status = api::fetch_health_report(&request.gateway, pass).await?;
    let unit = find_requested_unit(request, &status)?;
    let preview = |force| {
        let parsed = api::parse_cluster_change(unit.kind, &unit.id, action, force);
        parsed.map(|(target, change)| api::preview_disk_change(&request.gateway, pass, target, change))
    };
    let mut new_map = preview(false)?.await;
    let is_forced = action == "remove" && !unit.is_up && new_map.is_err();
    if is_forced {
        new_map = preview(true)?.await;
    }
    let (verb, effect) = match action {
        "drain" => (
            t("Drain"),
            t(
                "The node or disk stops receiving new data, and its chunks and metadata move to the other disks. The cluster keeps serving requests. Undrain reverses this.",
            ),
        ),
        "undrain" => {
            (t("Undrain"), t("The node or disk accepts data again, and its share of the chunks is copied back to it."))
        }
        _ => (t("Remove"), t("The node or disk leaves the cluster, and its data is no longer read.")),
    };
    let title = format!("{verb}: {}", unit.title());
    let back = console_url("cluster", &[]);
    let chunks = unit.disks.iter().map(|disk| disk.chunks.unwrap_or(0)).sum();
    let content = html! {
        (render_breadcrumbs(&back, t("Cluster"), &unit.title()))
        h1 { (title) }
        section.card {
            h2 { (t("What will happen")) }
            p { (effect) }
            @if action == "drain" && unit.is_up { p { (tn("It currently holds {count} chunk.", "It currently holds {count} chunks.", chunks)) } }
            @match &new_map {
                Err(error) => {
                    div.notice.bad { p { (t("The cluster cannot make this change right now.")) } p lang="en" { (error.message()) } }
                    a.button href=(unit.change_url(action)) { (t("Check again")) }
                }
                Ok(new_map) => {
                    (render_consequences(&status, new_map))
                    (form::render_post_form(&unit.change_url(action), "", html! {
                        @if is_forced {
                            p.notice.bad { (t("This node or disk was not drained. Its data will be rebuilt from the other disks.")) }
                            (text_input(request, &tf("Type {name} to confirm", &[("name", &unit.name)]), "force"))
                        }
                        div.actions { button class=(if action == "remove" { "bad" } else { "main" }) { (verb) } a.button href=(back) { (t("Cancel")) } }
                    }))
                }
            }
        }
        p.hint.long { (t("Equivalent command:")) " " code { "cairn " (unit.kind.trim_end_matches('s')) " " (action) " " (unit.id) @if is_forced { " --force" } } }
    };
    Ok(ConsolePage { title, content })
}

fn takes_data(disk: &ReportedDisk) -> bool {
    disk.state == status::ReportedDiskState::Active && disk.up
}

fn render_consequences(status: &HealthReport, new_map: &ClusterMap) -> Markup {
    let is_up = |id: DiskId| status.disk(&id.to_string()).is_some_and(|disk| disk.up);
    let active: Vec<_> =
        new_map.disks.iter().filter(|disk| disk.state == DiskState::Active && is_up(disk.id)).collect();
    let nodes = active.iter().map(|disk| disk.node).collect::<HashSet<_>>().len();
    let copies_before = status.copies;
    let copies_after = new_map.achievable_copy_count() as u64;
    let scheme = new_map.layout.scheme();
    html! {
        dl.outcome {
            @if let Some(scheme) = scheme { div { dt { (t("Erasure coding")) } dd { (scheme.to_string()) } } }
            @else { div { dt { (t("Copies of each chunk")) } dd { (copies_before) " → " (copies_after) } } }
            div { dt { (t("Disks accepting data")) } dd { (status.disks.iter().filter(|disk| takes_data(disk)).count()) " → " (active.len()) } }
        }
        @if scheme.is_some_and(|scheme| active.len() < scheme.width()) {
            p.notice.caution { (t("Afterwards, too few disks remain for all shards. Add a replacement first if you can.")) }
        }
        @if copies_after < copies_before || active.len() < new_map.achievable_copy_count() || nodes < 3 && status.nodes.len() >= 3 {
            p.notice.caution { (t("Afterwards, one more failure can stop the cluster. Add a replacement first if you can.")) }
        }
    }
}

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let status = api::fetch_health_report(&request.gateway, authorize_change(request)?).await?;
    let unit = find_requested_unit(request, &status)?;
    let mut call = match request.query_param_or_empty("action") {
        "drain" => routes::drain(unit.kind, &unit.id),
        "undrain" => routes::undrain(unit.kind, &unit.id),
        "remove" => routes::remove(unit.kind, &unit.id),
        _ => return Err(Code::MethodNotAllowed.into()),
    };
    if let Some(typed) = request.form.get("force") {
        if typed.trim() != unit.name {
            return Err(S3Error::with_message(
                Code::InvalidArgument,
                t("The name does not match. Nothing was changed."),
            ));
        }
        // Do not force out a node or disk that has come back since the page was shown.
        if !unit.is_up && request.query_param_or_empty("action") != "undrain" {
            call = call.with_query("force", "");
        }
    }
    request.call_api(call).await?;
    Ok(FormOutcome::Redirect(console_url("cluster", &[("done", "saved")])))
}

#[cfg(test)]
mod tests {

    use cairn_storage_base::types::{DiskEntry, NodeId};

    use super::*;

    #[test]
    fn a_disk_that_is_down_takes_no_data() {
        let entry = |node| DiskEntry { id: DiskId::random(), node: NodeId(node), weight: 1, state: DiskState::Active };
        let mut new_map = ClusterMap { disks: (0..4).map(entry).collect(), ..ClusterMap::default() };
        new_map.disks[0].state = DiskState::Draining;
        let disk = |disk: &DiskEntry| ReportedDisk { id: disk.id.to_string(), up: true, ..ReportedDisk::default() };
        let mut status =
            HealthReport { copies: 3, disks: new_map.disks.iter().map(disk).collect(), ..HealthReport::default() };
        for (is_down, disks) in [(false, "4 → 3"), (true, "3 → 2")] {
            status.disks[3].up = !is_down;
            let html = render_consequences(&status, &new_map).into_string();
            assert!(html.contains(disks) && html.contains("one more failure") == is_down, "{html}");
        }
    }
}
