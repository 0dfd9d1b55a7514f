//! Drain, undrain and remove pages. They preview the change with the code that applies it, then call the admin API.

use std::collections::HashSet;

use cairn_gateway_admin::api;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::{self, Disk, Status};
use cairn_gateway_core::gate::Pass;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState};
use maud::{Markup, html};

use super::cluster::Unit;
use super::{DECOMMISSION, ROOT_ONLY, admit, crumbs, input};
use crate::language::{t, tf, tn};
use crate::{ConsoleRequest, Done, Page, form, link};

fn named<'a>(visit: &ConsoleRequest, status: &'a Status) -> Result<Unit<'a>, S3Error> {
    let nodes = status.nodes.iter().map(|node| Unit::node(status, node));
    let mut units = nodes.chain(status.disks.iter().map(Unit::disk));
    let found = units.find(|unit| unit.kind == visit.param("kind") && unit.id == visit.param("id"));
    found.ok_or_else(|| S3Error::with(Code::InvalidArgument, t("The cluster has no such node or disk.")))
}

fn admit_to_change(visit: &ConsoleRequest) -> Result<Pass, S3Error> {
    admit(visit, if matches!(visit.param("action"), "drain" | "undrain") { DECOMMISSION } else { ROOT_ONLY })
}

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let (pass, action) = (admit_to_change(visit)?, visit.param("action"));
    let status = api::status(&visit.gateway, pass).await?;
    let unit = named(visit, &status)?;
    let preview = |force| {
        let asked = api::cluster_change(unit.kind, &unit.id, action, force);
        asked.map(|(target, change)| api::preview(&visit.gateway, pass, target, change))
    };
    let mut after = preview(false)?.await;
    let is_forced = action == "remove" && !unit.is_up && after.is_err();
    if is_forced {
        after = preview(true)?.await;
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
    let (title, back) = (format!("{verb}: {}", unit.title()), link("cluster", &[]));
    let chunks = unit.disks.iter().map(|disk| disk.chunks.unwrap_or(0)).sum();
    let content = html! {
        (crumbs(&back, t("Cluster"), &unit.title()))
        h1 { (title) }
        section.card {
            h2 { (t("What will happen")) }
            p { (effect) }
            @if action == "drain" && unit.is_up { p { (tn("It currently holds {count} chunk.", "It currently holds {count} chunks.", chunks)) } }
            @match &after {
                Err(error) => {
                    div.notice.bad { p { (t("The cluster cannot make this change right now.")) } p lang="en" { (error.message()) } }
                    a.button href=(unit.link(action)) { (t("Check again")) }
                }
                Ok(after) => {
                    (consequences(&status, after))
                    (form::post(&unit.link(action), "", html! {
                        @if is_forced {
                            p.notice.bad { (t("This node or disk was not drained. Its data will be rebuilt from the other disks.")) }
                            (input(visit, &tf("Type {name} to confirm", &[("name", &unit.name)]), "force"))
                        }
                        div.actions { button class=(if action == "remove" { "bad" } else { "main" }) { (verb) } a.button href=(back) { (t("Cancel")) } }
                    }))
                }
            }
        }
        p.hint.long { (t("Equivalent command:")) " " code { "cairn " (unit.kind.trim_end_matches('s')) " " (action) " " (unit.id) @if is_forced { " --force" } } }
    };
    Ok(Page { title, content })
}

fn takes_data(disk: &Disk) -> bool {
    disk.state == status::DiskState::Active && disk.up
}

fn consequences(status: &Status, after: &ClusterMap) -> Markup {
    let is_up = |id: DiskId| status.disk(&id.to_string()).is_some_and(|disk| disk.up);
    let active: Vec<_> = after.disks.iter().filter(|disk| disk.state == DiskState::Active && is_up(disk.id)).collect();
    let nodes = active.iter().map(|disk| disk.node).collect::<HashSet<_>>().len();
    let (now, then) = (status.copies, after.copies() as u64);
    let scheme = after.layout.scheme();
    html! {
        dl.outcome {
            @if let Some(scheme) = scheme { div { dt { (t("Erasure coding")) } dd { (scheme.to_string()) } } }
            @else { div { dt { (t("Copies of each chunk")) } dd { (now) " → " (then) } } }
            div { dt { (t("Disks accepting data")) } dd { (status.disks.iter().filter(|disk| takes_data(disk)).count()) " → " (active.len()) } }
        }
        @if scheme.is_some_and(|scheme| active.len() < scheme.width()) {
            p.notice.caution { (t("Afterwards, too few disks remain for all shards. Add a replacement first if you can.")) }
        }
        @if then < now || active.len() < after.copies() || nodes < 3 && status.nodes.len() >= 3 {
            p.notice.caution { (t("Afterwards, one more failure can stop the cluster. Add a replacement first if you can.")) }
        }
    }
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let status = api::status(&visit.gateway, admit_to_change(visit)?).await?;
    let unit = named(visit, &status)?;
    let mut call = match visit.param("action") {
        "drain" => routes::drain(unit.kind, &unit.id),
        "undrain" => routes::undrain(unit.kind, &unit.id),
        "remove" => routes::remove(unit.kind, &unit.id),
        _ => return Err(Code::MethodNotAllowed.into()),
    };
    if let Some(typed) = visit.form.get("force") {
        if typed.trim() != unit.name {
            return Err(S3Error::with(Code::InvalidArgument, t("The name does not match. Nothing was changed.")));
        }
        // Do not force out a node or disk that has come back since the page was shown.
        if !unit.is_up && visit.param("action") != "undrain" {
            call = call.with("force", "");
        }
    }
    visit.api(call).await?;
    Ok(Done::Next(link("cluster", &[("done", "saved")])))
}

#[cfg(test)]
mod tests {

    use cairn_storage_base::types::{DiskEntry, NodeId};

    use super::*;

    #[test]
    fn a_disk_that_is_down_takes_no_data() {
        let entry = |node| DiskEntry { id: DiskId::random(), node: NodeId(node), weight: 1, state: DiskState::Active };
        let mut after = ClusterMap { disks: (0..4).map(entry).collect(), ..ClusterMap::default() };
        after.disks[0].state = DiskState::Draining;
        let disk = |disk: &DiskEntry| Disk { id: disk.id.to_string(), up: true, ..Disk::default() };
        let mut status = Status { copies: 3, disks: after.disks.iter().map(disk).collect(), ..Status::default() };
        for (is_down, disks) in [(false, "4 → 3"), (true, "3 → 2")] {
            status.disks[3].up = !is_down;
            let shown = consequences(&status, &after).into_string();
            assert!(shown.contains(disks) && shown.contains("one more failure") == is_down, "{shown}");
        }
    }
}
